//! The bytes of records in JSON, and the search in them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chronik_client::FetchedRecord;
use memchr::memmem::Finder;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::ApiError;

/// What a list shows of a key or a value, of a header, and how many headers.
const PREVIEW_BYTES: usize = 2048;
const PREVIEW_HEADER_BYTES: usize = 128;
const PREVIEW_HEADERS: usize = 16;
/// The memory of a JSON object beside its text, roughly.
const OBJECT_BYTES: usize = 700;

/// Bytes in a request.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Payload {
    Text(String),
    Base64(String),
}

impl Payload {
    pub(super) fn into_bytes(self) -> Result<Bytes, ApiError> {
        match self {
            Self::Text(text) => Ok(text.into()),
            Self::Base64(text) => (STANDARD.decode(text).map(Bytes::from))
                .map_err(|error| ApiError::invalid(format!("invalid Base64: {error}"))),
        }
    }
}

/// The parts of a record that are searched.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Default)]
#[serde(rename_all = "lowercase")]
pub(super) enum SearchIn {
    #[default]
    All,
    Key,
    Value,
    Headers,
}

/// A search for a substring. The case of ASCII letters is ignored.
pub(super) struct Search {
    finder: Finder<'static>,
    within: SearchIn,
    lowercase: Vec<u8>,
}

impl Search {
    pub(super) fn new(text: &str, within: SearchIn) -> Self {
        Self {
            finder: Finder::new(&text.to_ascii_lowercase()).into_owned(),
            within,
            lowercase: Vec::new(),
        }
    }

    /// A header is searched as `key=value`. The empty search matches every record.
    pub(super) fn matches(&mut self, record: &FetchedRecord) -> bool {
        let within = self.within;
        let is_searched = |part| within == SearchIn::All || within == part;
        self.finder.needle().is_empty()
            || (is_searched(SearchIn::Key) && self.finds(&[or_empty(&record.key)]))
            || (is_searched(SearchIn::Value) && self.finds(&[or_empty(&record.value)]))
            || (is_searched(SearchIn::Headers)
                && (record.headers.iter())
                    .any(|header| self.finds(&[&header.key, b"=", or_empty(&header.value)])))
    }

    fn finds(&mut self, parts: &[&[u8]]) -> bool {
        self.lowercase.clear();
        for part in parts {
            self.lowercase.extend_from_slice(part);
        }
        self.lowercase.make_ascii_lowercase();
        self.finder.find(&self.lowercase).is_some()
    }
}

fn or_empty(bytes: &Option<Bytes>) -> &[u8] {
    bytes.as_deref().unwrap_or_default()
}

/// The bytes of a record's key, value and headers.
pub(super) fn size(record: &FetchedRecord) -> usize {
    let headers = record.headers.iter();
    let headers = headers.map(|header| header.key.len() + or_empty(&header.value).len());
    or_empty(&record.key).len() + or_empty(&record.value).len() + headers.sum::<usize>()
}

/// A record as JSON, whole or as a preview, and the memory that this takes.
pub(super) fn render(record: &FetchedRecord, is_full: bool) -> (Value, usize) {
    let limit = |preview| if is_full { usize::MAX } else { preview };
    let mut is_truncated = record.headers.len() > limit(PREVIEW_HEADERS);
    let mut memory = OBJECT_BYTES * (1 + record.headers.len().min(limit(PREVIEW_HEADERS)));
    let mut part = |bytes: Option<&Bytes>, preview| {
        let bytes = bytes?;
        is_truncated |= bytes.len() > limit(preview);
        memory += OBJECT_BYTES + bytes.len().min(limit(preview));
        Some(payload(bytes, limit(preview)))
    };
    let key = part(record.key.as_ref(), PREVIEW_BYTES);
    let value = part(record.value.as_ref(), PREVIEW_BYTES);
    let headers = record.headers.iter().take(limit(PREVIEW_HEADERS));
    let headers: Vec<_> = headers
        .map(|header| {
            let key = part(Some(&header.key), PREVIEW_HEADER_BYTES);
            json!({ "key": key, "value": part(header.value.as_ref(), PREVIEW_HEADER_BYTES) })
        })
        .collect();
    let json = json!({
        "partition": record.partition.get(),
        "offset": record.offset.get(),
        "timestamp_ms": record.timestamp.as_millis(),
        "key": key,
        "value": value,
        "headers": headers,
        "truncated": is_truncated,
    });
    (json, memory)
}

/// The first bytes, as text if all are UTF-8 and few are control characters, which take six bytes in JSON.
fn payload(bytes: &[u8], bytes_max: usize) -> Value {
    let end = bytes.len().min(bytes_max);
    let is_control = |byte: &&u8| **byte < b' ' && !byte.is_ascii_whitespace();
    let is_binary = bytes[..end].iter().filter(is_control).count() > end / 8;
    match str::from_utf8(bytes) {
        Ok(text) if !is_binary => {
            let end = (0..=end).rfind(|end| text.is_char_boundary(*end));
            json!({ "size": bytes.len(), "text": &text[..end.unwrap_or(0)] })
        }
        Ok(_) | Err(_) => json!({ "size": bytes.len(), "base64": STANDARD.encode(&bytes[..end]) }),
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::RecordHeader;
    use chronik_types::{Offset, PartitionId, Timestamp};

    use super::*;

    fn record(value: impl Into<Bytes>) -> FetchedRecord {
        FetchedRecord {
            topic: "t".into(),
            partition: PartitionId::new(0),
            offset: Offset::new(0),
            timestamp: Timestamp::from_millis(0),
            key: Some(Bytes::from_static(b"\xffKey")),
            value: Some(value.into()),
            headers: vec![RecordHeader {
                key: "Trace".into(),
                value: Some("abc".into()),
            }],
        }
    }

    #[test]
    fn a_search_covers_the_chosen_parts_and_ignores_case() {
        let parts = [
            SearchIn::All,
            SearchIn::Key,
            SearchIn::Value,
            SearchIn::Headers,
        ];
        let found = |text| parts.map(|within| Search::new(text, within).matches(&record("Value")));
        assert_eq!(found("kEY"), [true, true, false, false]);
        assert_eq!(found("value"), [true, false, true, false]);
        assert_eq!(found("trace=AB"), [true, false, false, true]);
        assert_eq!(found("keyvalue"), [false; 4]);
        assert_eq!(found(""), [true; 4]);
    }

    #[test]
    fn text_with_many_control_characters_is_base64() {
        assert_eq!(payload(&[0; 3], 9), json!({ "size": 3, "base64": "AAAA" }));
        assert_eq!(payload(b"\t\r\n", 9)["text"], "\t\r\n");
        assert_eq!(payload(b"one\0null", 9)["text"], "one\0null");
    }

    #[test]
    fn a_preview_is_cut_between_characters_and_says_so() {
        let long = record("€".repeat(PREVIEW_BYTES));
        let (preview, _) = render(&long, false);
        assert_eq!(preview["value"]["text"], "€".repeat(PREVIEW_BYTES / 3));
        assert_eq!(preview["key"], json!({ "size": 4, "base64": "/0tleQ==" }));
        assert_eq!(preview["truncated"], true);
        assert_eq!(render(&long, true).0["truncated"], false);
    }
}
