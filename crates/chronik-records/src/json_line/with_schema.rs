//! The JSON members for a key or value that was decoded with a schema, or that must be encoded with one.

use bytes::Bytes;
use chronik_protocol::RecordHeader;
use serde::ser::{Error as _, SerializeMap};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{Text, bytes};
use crate::Decoding;

/// Turns JSON into the bytes of a key or value.
pub type Encode<'a> = dyn Fn(&str) -> Result<Vec<u8>, String> + Send + Sync + 'a;

/// The schema encoders for the key and the value.
#[derive(Clone, Copy, Default)]
pub struct Encoders<'a> {
    /// The encoder for the key, if the key is encoded with a schema.
    pub key: Option<&'a Encode<'a>>,
    /// The encoder for the value, if the value is encoded with a schema.
    pub value: Option<&'a Encode<'a>>,
}

impl Encoders<'_> {
    /// Whether the header holds the old schema id of a key or value that is re-encoded. Such a header must be dropped,
    /// because a consumer would use the id in the header instead of the new schema id.
    pub(super) fn replaces(&self, header: &RecordHeader) -> bool {
        (self.key.is_some() && header.key == "__key_schema_id")
            || (self.value.is_some() && header.key == "__value_schema_id")
    }
}

/// Encodes a key that is given as text outside of JSON. The text is JSON, except that a string needs no quotes.
pub fn encode_key(encode: &Encode<'_>, text: &str) -> Result<Vec<u8>, String> {
    encode(text).or_else(|reason| {
        if text.trim_start().starts_with(['{', '[', '"']) {
            Err(reason)
        } else {
            encode(&serde_json::Value::from(text).to_string())
        }
    })
}

/// The members of a line that describe either its key or its value.
pub(super) struct Part<'a> {
    pub(super) name: &'static str,
    pub(super) json: Option<&'a RawValue>,
    pub(super) base64: Option<String>,
    pub(super) decoded: Option<&'a RawValue>,
    pub(super) error: Option<String>,
}

impl Part<'_> {
    pub(super) fn into_bytes(self, encode: Option<&Encode<'_>>) -> Result<Option<Bytes>, String> {
        let name = self.name;
        let text = self.json.map(Text::new).transpose();
        let text = text.map_err(|error| format!("{name}: {error}"))?;
        let Some(encode) = encode else {
            return match bytes(name, text, self.base64)? {
                None if self.decoded.is_some() => Err(format!(
                    "{name}_decoded needs a subject to encode it with, because the line has no bytes for the {name}"
                )),
                bytes => Ok(bytes),
            };
        };
        let encoded = match (self.decoded, self.error, self.json.zip(text)) {
            (Some(decoded), ..) => encode(decoded.get()),
            (None, Some(error), _) => Err(format!("it was not decoded: {error}")),
            // If a record's key or value is a JSON document, the printed line has that document inside a JSON string.
            // So if the string itself cannot be encoded, its content is tried next.
            (None, None, Some((json, Text(text)))) => encode(json.get()).or_else(|error| {
                let has_document = text != json.get() && text.trim_start().starts_with(['{', '[']);
                if has_document {
                    encode(&text)
                } else {
                    Err(error)
                }
            }),
            (None, None, None) if self.base64.is_some() => {
                Err(format!("the line has {name}_base64, but no JSON to encode"))
            }
            (None, None, None) => return Ok(None),
        };
        match encoded {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(reason) => Err(format!("{name}: {reason}")),
        }
    }
}

/// Deserializes `null` as `Some`, to distinguish it from a missing member. The difference matters because a schema can
/// encode `null` as a value.
pub(super) fn present<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

pub(super) fn decoding_entries<M: SerializeMap>(
    map: &mut M,
    part: &str,
    decoding: Option<&Decoding>,
) -> Result<(), M::Error> {
    let Some(decoding) = decoding else {
        return Ok(());
    };
    let id_name = format!("{part}_schema_id");
    match decoding.schema_id.parse::<i32>() {
        Ok(id) => map.serialize_entry(&id_name, &id)?,
        Err(_) => map.serialize_entry(&id_name, &decoding.schema_id)?,
    }
    match &decoding.json {
        Ok(json) => {
            let json: &RawValue = serde_json::from_str(json).map_err(M::Error::custom)?;
            map.serialize_entry(&format!("{part}_decoded"), json)
        }
        Err(reason) => map.serialize_entry(&format!("{part}_error"), reason),
    }
}
