//! Reads a payload into the values that the validator works on.
//!
//! serde_json's own deserializer for `Value` is not used, for two reasons. First, it has no memory limit. Second, with
//! the feature `raw_value` it reserves a special object key: it parses the string under that key as JSON, and replaces
//! the whole object with the result.

use std::fmt;

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess};
use serde_json::{Map, Value};

use crate::Invalid;

/// The memory limit for the values of one payload, excluding the text of its strings.
const MEMORY_BYTES_MAX: usize = 128 << 20;

/// The estimated memory of a value in an array or object. `OBJECT_BYTES` is the overhead of a non-empty object.
const VALUE_BYTES: usize = 64;
const OBJECT_BYTES: usize = 640;

/// Returns the payload as text, without a byte order mark.
pub(super) fn text(payload: &[u8]) -> Result<&str, Invalid> {
    let text =
        str::from_utf8(payload).map_err(|cause| Invalid::new(format!("invalid JSON: {cause}")))?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
}

/// Parses a payload as JSON, within the memory limit. serde_json limits the nesting depth to 127.
pub(super) fn parse(payload: &[u8]) -> Result<Value, Invalid> {
    let mut parser = serde_json::Deserializer::from_str(text(payload)?);
    let value = Reader(&mut 0).deserialize(&mut parser);
    let value = value.and_then(|value| parser.end().map(|()| value));
    value.map_err(|cause| {
        if cause.is_data() {
            Invalid::new(format!(
                "the payload has too many values to validate in {} MiB of memory",
                MEMORY_BYTES_MAX >> 20
            ))
        } else {
            Invalid::new(format!("invalid JSON: {cause}"))
        }
    })
}

/// Builds a `Value` and counts the bytes of memory used so far.
struct Reader<'a>(&'a mut usize);

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        *self.0 += VALUE_BYTES;
        if *self.0 > MEMORY_BYTES_MAX {
            return Err(de::Error::custom("too many values"));
        }
        parser.deserialize_any(self)
    }
}

impl<'de> de::Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element_seed(Reader(self.0))? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some(key) = map.next_key()? {
            *self.0 += if members.is_empty() {
                OBJECT_BYTES
            } else {
                VALUE_BYTES
            };
            members.insert(key, map.next_value_seed(Reader(self.0))?);
        }
        Ok(Value::Object(members))
    }
}
