//! Decodes, searches, filters and exports records. The commands and the console share this code, so that both give the
//! same results.
//!
//! ```text
//! Record ─► Encodings, Decodings ─► Decoded ─┬─► Search
//!    │                                       └─► fields ─► Filter, Columns ─► csv
//!    └─► json_line (the bytes, unchanged, and the Decodings beside them)
//! ```
//! Search, filters and columns see a key or value only as [`Decoded`], so a new format needs a new
//! variant of that enum. Out of scope: reading and writing topics, and schemas; `chronik-registry-client`
//! supplies the [`Decodings`].

mod columns;
pub mod csv;
mod decoding;
mod encoding;
mod field;
mod filter;
pub mod json_line;
mod search;
mod syntax;
pub mod time;

use chronik_protocol::RecordHeader;

pub use columns::Columns;
pub use decoding::{Decoding, Decodings};
pub use encoding::{Decoded, Encoding, Encodings};
pub use filter::Filter;
pub use search::{Search, SearchIn};
pub use syntax::SyntaxError;

/// A record that was read, and how its key and value are decoded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Record<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key's bytes.
    pub key: Option<&'a [u8]>,
    /// The value's bytes.
    pub value: Option<&'a [u8]>,
    /// The headers in order.
    pub headers: &'a [RecordHeader],
    /// The state of the record's transaction, if the transaction is known not to be committed.
    pub uncommitted: Option<&'static str>,
    /// How the key and the value are decoded.
    pub encodings: Encodings,
    /// The results of decoding the key and the value with their schemas. A result is used only if the encoding of that
    /// key or value is [`Encoding::Auto`].
    pub decodings: Option<&'a Decodings>,
}

impl<'a> Record<'a> {
    /// Returns the decoded key, or `None` if the key is null.
    pub fn decoded_key(&self) -> Option<Decoded<'a>> {
        let json = self
            .key_decoding()
            .zip(self.key)
            .map(|(decoding, bytes)| decoding.decoded(bytes));
        json.or_else(|| self.key.map(|bytes| self.encodings.key.decode(bytes)))
    }

    /// Returns the decoded value, or `None` if the value is null.
    pub fn decoded_value(&self) -> Option<Decoded<'a>> {
        let encoding = self.encodings.value;
        let json = self
            .value_decoding()
            .zip(self.value)
            .map(|(decoding, bytes)| decoding.decoded(bytes));
        json.or_else(|| self.value.map(|bytes| encoding.decode_payload(bytes)))
    }

    /// Returns the result of decoding the key with its schema, unless another encoding was chosen.
    pub fn key_decoding(&self) -> Option<&'a Decoding> {
        let decoding = self.decodings?.key.as_ref();
        decoding.filter(|_| self.encodings.key == Encoding::Auto)
    }

    /// Returns the result of decoding the value with its schema, unless another encoding was chosen.
    pub fn value_decoding(&self) -> Option<&'a Decoding> {
        let decoding = self.decodings?.value.as_ref();
        decoding.filter(|_| self.encodings.value == Encoding::Auto)
    }
}

#[cfg(test)]
impl<'a> Record<'a> {
    fn with_value(value: &'a str) -> Self {
        Self {
            value: Some(value.as_bytes()),
            ..Self::default()
        }
    }
}
