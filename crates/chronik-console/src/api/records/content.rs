//! The bytes of records in the API's JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chronik_client::FetchedRecord;
use chronik_records::{Columns, Decoded, Encoding, Encodings, Record};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::ApiError;

/// What a list shows of a key or a value, of a header, of a chosen field, and how many headers.
const PREVIEW_BYTES: usize = 2048;
const PREVIEW_HEADER_BYTES: usize = 128;
const PREVIEW_FIELD_BYTES: usize = 256;
const PREVIEW_HEADERS: usize = 16;
/// The memory of a JSON object beside its text, roughly.
const OBJECT_BYTES: usize = 700;
/// The same for a header of a record.
const HEADER_BYTES: usize = 128;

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

pub(super) fn view(record: &FetchedRecord, encodings: Encodings) -> Record<'_> {
    Record {
        topic: &record.topic,
        partition: record.partition.get(),
        offset: record.offset.get(),
        timestamp_ms: record.timestamp.as_millis(),
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: &record.headers,
        uncommitted: None,
        encodings,
        decodings: None,
    }
}

/// The bytes of a record's key, value and headers.
pub(super) fn size(record: &FetchedRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter();
    let headers = headers.map(|header| header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// The memory of a record that is kept whole.
pub(super) fn memory(record: &FetchedRecord) -> usize {
    size(record) + OBJECT_BYTES + HEADER_BYTES * record.headers.len()
}

/// A record as JSON, whole or as a preview, and the memory that this takes.
pub(super) fn render(record: &Record<'_>, columns: &Columns, is_full: bool) -> (Value, usize) {
    let limit = |preview| if is_full { usize::MAX } else { preview };
    let mut is_truncated = record.headers.len() > limit(PREVIEW_HEADERS);
    let mut memory = OBJECT_BYTES * (1 + record.headers.len().min(limit(PREVIEW_HEADERS)));
    let fields = columns.cells(record, PREVIEW_FIELD_BYTES);
    memory += fields.iter().flatten().map(String::len).sum::<usize>();
    let mut part = |bytes: Option<&[u8]>, decoded: Option<Decoded<'_>>, preview| {
        let (bytes, decoded) = bytes.zip(decoded)?;
        is_truncated |= bytes.len() > limit(preview);
        memory += OBJECT_BYTES + bytes.len().min(limit(preview));
        Some(payload(bytes, &decoded, limit(preview)))
    };
    let key = part(record.key, record.decoded_key(), PREVIEW_BYTES);
    let value = part(record.value, record.decoded_value(), PREVIEW_BYTES);
    let headers = record.headers.iter().take(limit(PREVIEW_HEADERS));
    let headers: Vec<_> = headers
        .map(|header| {
            let name = Encoding::Text.decode(&header.key);
            let key = part(Some(&header.key), Some(name), PREVIEW_HEADER_BYTES);
            let value = header.value.as_deref();
            let decoded = value.map(|bytes| Encoding::Auto.decode(bytes));
            json!({ "key": key, "value": part(value, decoded, PREVIEW_HEADER_BYTES) })
        })
        .collect();
    let json = json!({
        "partition": record.partition,
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        "key": key,
        "value": value,
        "headers": headers,
        "fields": fields,
        "truncated": is_truncated,
    });
    (json, memory)
}

/// The first bytes, as text if all are UTF-8 and few are control characters, which take six bytes in JSON.
fn payload(bytes: &[u8], decoded: &Decoded<'_>, bytes_max: usize) -> Value {
    let end = bytes.len().min(bytes_max);
    let is_control = |byte: &&u8| **byte < b' ' && !byte.is_ascii_whitespace();
    let is_binary = bytes[..end].iter().filter(is_control).count() > end / 8;
    let mut json = json!({ "size": bytes.len(), "format": decoded.name() });
    match str::from_utf8(bytes) {
        Ok(text) if !is_binary => {
            let end = (0..=end).rfind(|end| text.is_char_boundary(*end));
            json["text"] = text[..end.unwrap_or(0)].into();
        }
        Ok(_) | Err(_) => json["base64"] = STANDARD.encode(&bytes[..end]).into(),
    }
    // As a string, because JavaScript would round a large integer.
    if matches!(decoded, Decoded::Integer(_) | Decoded::Uuid(_)) {
        json["decoded"] = decoded.text().into();
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_with_many_control_characters_is_base64() {
        let payload = |bytes: &[u8]| payload(bytes, &Encoding::Auto.decode(bytes), 9);
        assert_eq!(
            payload(&[0; 3]),
            json!({ "size": 3, "format": "hex", "base64": "AAAA" })
        );
        assert_eq!(payload(b"\t\r\n")["text"], "\t\r\n");
        assert_eq!(payload(b"one\0null")["text"], "one\0null");
    }

    #[test]
    fn a_preview_is_cut_between_characters_and_says_so() {
        let value = "€".repeat(PREVIEW_BYTES);
        let long = Record {
            key: Some(&[0, 0, 1, 0]),
            value: Some(value.as_bytes()),
            ..Record::default()
        };
        let (preview, _) = render(&long, &Columns::default(), false);
        assert_eq!(preview["value"]["text"], "€".repeat(PREVIEW_BYTES / 3));
        assert_eq!(
            preview["key"],
            json!({ "size": 4, "format": "integer", "decoded": "256", "base64": "AAABAA==" })
        );
        assert_eq!(preview["truncated"], true);
        assert_eq!(
            render(&long, &Columns::default(), true).0["truncated"],
            false
        );
    }
}
