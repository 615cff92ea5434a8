//! Converts the bytes of records to and from the API's JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chronik_client::FetchedRecord;
use chronik_records::{Columns, Decoded, Decoding, Decodings, Encoding, Encodings, Record};
use serde::Deserialize;

use crate::api::bodies;
use crate::error::ApiError;

/// The limits of a preview in a list: the bytes of a key or value, of a header and of a chosen field, and the number of
/// headers.
const PREVIEW_BYTES: usize = 2048;
const PREVIEW_HEADER_BYTES: usize = 128;
const PREVIEW_FIELD_BYTES: usize = 256;
const PREVIEW_HEADERS: usize = 16;
/// The approximate memory overhead of a JSON object, in addition to its text.
const OBJECT_BYTES: usize = 700;
/// The approximate memory overhead of a record header.
const HEADER_BYTES: usize = 128;

/// Bytes in a request body, given as text or as Base64.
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
            Self::Base64(text) => STANDARD
                .decode(text)
                .map(Bytes::from)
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

/// The size of the JSON that the key and value were decoded to, or of their decoding errors.
pub(super) fn decoded_size(decodings: &Decodings) -> usize {
    let parts = decodings.key.iter().chain(&decodings.value);
    parts
        .map(|part| part.json.as_ref().map_or_else(String::len, String::len))
        .sum()
}

/// The memory that a record takes when the scan keeps all of it.
pub(super) fn memory(record: &FetchedRecord) -> usize {
    size(record) + OBJECT_BYTES + HEADER_BYTES * record.headers.len()
}

/// Renders a record as JSON, in full or as a preview. Also returns the memory that the result takes.
pub(super) fn render(
    record: &Record<'_>,
    columns: &Columns,
    is_full: bool,
) -> (bodies::Record, usize) {
    let limit = |preview| if is_full { usize::MAX } else { preview };
    let mut is_truncated = record.headers.len() > limit(PREVIEW_HEADERS);
    let mut memory = OBJECT_BYTES * (1 + record.headers.len().min(limit(PREVIEW_HEADERS)));
    let fields = columns.cells(record, PREVIEW_FIELD_BYTES);
    memory += fields.iter().flatten().map(String::len).sum::<usize>();
    let mut part = |bytes: Option<&[u8]>, decoded: Option<Decoded<'_>>, preview| {
        let (bytes, decoded) = bytes.zip(decoded)?;
        let json_bytes = match decoded {
            Decoded::Json(json) => json.len(),
            _ => 0,
        };
        is_truncated |= bytes.len().max(json_bytes) > limit(preview);
        memory += OBJECT_BYTES + bytes.len().min(limit(preview)) + json_bytes.min(limit(preview));
        Some(payload(bytes, &decoded, limit(preview)))
    };
    let key = part(record.key, record.decoded_key(), PREVIEW_BYTES);
    let key = key.map(|json| with_schema(json, record.key_decoding()));
    let value = part(record.value, record.decoded_value(), PREVIEW_BYTES);
    let value = value.map(|json| with_schema(json, record.value_decoding()));
    let headers = record.headers.iter().take(limit(PREVIEW_HEADERS));
    let headers: Vec<_> = headers
        .map(|header| {
            let name = Encoding::Text.decode(&header.key);
            let key = part(Some(&header.key), Some(name), PREVIEW_HEADER_BYTES);
            let value = header.value.as_deref();
            let decoded = value.map(|bytes| Encoding::Auto.decode(bytes));
            bodies::Header {
                key,
                value: part(value, decoded, PREVIEW_HEADER_BYTES),
            }
        })
        .collect();
    let json = bodies::Record {
        partition: record.partition,
        offset: record.offset,
        timestamp_ms: record.timestamp_ms,
        key,
        value,
        headers,
        fields,
        truncated: is_truncated,
        transaction: None,
    };
    (json, memory)
}

/// Renders the first `bytes_max` bytes. They are rendered as text if all of `bytes` is UTF-8 and few of the rendered
/// bytes are control characters, and otherwise as Base64. Control characters matter because each takes six bytes in
/// JSON.
fn payload(bytes: &[u8], decoded: &Decoded<'_>, bytes_max: usize) -> bodies::Payload {
    let end = bytes.len().min(bytes_max);
    let is_control = |byte: &&u8| **byte < b' ' && !byte.is_ascii_whitespace();
    let is_binary = bytes[..end].iter().filter(is_control).count() > end / 8;
    let mut json = bodies::Payload {
        size: bytes.len(),
        format: decoded.name(),
        ..bodies::Payload::default()
    };
    match str::from_utf8(bytes) {
        Ok(text) if !is_binary => json.text = Some(beginning(text, bytes_max).into()),
        Ok(_) | Err(_) => json.base64 = Some(STANDARD.encode(&bytes[..end])),
    }
    // Decoded values are sent as strings, because JavaScript would round a large integer.
    match decoded {
        Decoded::Integer(_) | Decoded::Uuid(_) => json.decoded = Some(decoded.text().into()),
        Decoded::Json(text) => json.decoded = Some(beginning(text, bytes_max).into()),
        Decoded::Text(_) | Decoded::Hex(_) => {}
    }
    json
}

fn beginning(text: &str, bytes_max: usize) -> &str {
    let mut ends = (0..=text.len().min(bytes_max)).rev();
    ends.find_map(|end| text.get(..end)).unwrap_or_default()
}

/// Adds the schema and the decoding error, if there is one. The schema's subject is looked up later.
fn with_schema(mut json: bodies::Payload, decoding: Option<&Decoding>) -> bodies::Payload {
    let Some(decoding) = decoding else {
        return json;
    };
    if let Some(format) = decoding.format {
        json.schema = Some(bodies::SchemaLink {
            id: decoding.schema_id.clone(),
            type_name: format,
            subject: None,
            version: None,
        });
    }
    if let Err(reason) = &decoding.json {
        json.undecoded = Some(beginning(reason, PREVIEW_BYTES).into());
    }
    json
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_with_many_control_characters_is_base64() {
        let payload = |bytes: &[u8]| json!(payload(bytes, &Encoding::Auto.decode(bytes), 9));
        assert_eq!(
            payload(&[0; 3]),
            json!({ "size": 3, "format": "hex", "base64": "AAAA" })
        );
        assert_eq!(payload(b"\t\r\n")["text"], "\t\r\n");
        assert_eq!(payload(b"one\0null")["text"], "one\0null");
    }

    #[test]
    fn a_preview_is_cut_at_a_character_boundary_and_marked_as_truncated() {
        let value = "€".repeat(PREVIEW_BYTES);
        let long = Record {
            key: Some(&[0, 0, 1, 0]),
            value: Some(value.as_bytes()),
            ..Record::default()
        };
        let preview = json!(render(&long, &Columns::default(), false).0);
        assert_eq!(preview["value"]["text"], "€".repeat(PREVIEW_BYTES / 3));
        assert_eq!(
            preview["key"],
            json!({ "size": 4, "format": "integer", "decoded": "256", "base64": "AAABAA==" })
        );
        assert_eq!(preview["truncated"], true);
        assert!(!render(&long, &Columns::default(), true).0.truncated);
    }
}
