//! What the commands and the console do with a record's content, so that both give the same results.
//!
//! ```text
//! Record ─► Encodings ─► Decoded ─┬─► Search
//!    │                            └─► fields ─► Filter, Columns ─► csv
//!    └─► json_line (the bytes, unchanged)
//! ```
//! Search, filters and columns see a key or value only as [`Decoded`], so a new format is a new variant
//! there. Absent: reading and writing topics, and schemas.

mod columns;
pub mod csv;
mod decimal;
mod encoding;
mod field;
mod filter;
pub mod json_line;
mod search;
mod syntax;
pub mod time;

use chronik_protocol::RecordHeader;

pub use columns::Columns;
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
    /// The state of its transaction, if it is known not to be committed.
    pub uncommitted: Option<&'static str>,
    /// How the key and the value are decoded.
    pub encodings: Encodings,
}

impl<'a> Record<'a> {
    /// The key, unless it is null.
    pub fn decoded_key(&self) -> Option<Decoded<'a>> {
        self.key.map(|bytes| self.encodings.key.decode(bytes))
    }

    /// The value, unless it is null.
    pub fn decoded_value(&self) -> Option<Decoded<'a>> {
        let encoding = self.encodings.value;
        self.value.map(|bytes| encoding.decode_payload(bytes))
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
