//! The JSON Lines format of records. `consume --json` and the console's export write it, and `produce --json` reads it.
//!
//! Invariant: reading a printed record yields the original bytes.
//!
//! - A key or value is printed as text if it is UTF-8, and otherwise as base64 in `key_base64` or `value_base64`.
//! - On input, a key or value may be any JSON. Unless it is a string or null, its JSON text is used byte for byte.
//! - Headers are printed as an object. If a header key repeats or a header is not text, they are printed as a list of
//!   objects instead.
//! - The timestamp is in milliseconds. RFC 3339 is accepted as input too.
//! - `topic`, `offset` and `transaction` are printed, but are not part of the record that is produced.
//! - A value with a schema also has `value_schema_id`, and either `value_decoded` or `value_error`. The original bytes
//!   are still printed, and the reader uses those bytes unless it re-encodes the value. The same applies to a key.

mod with_schema;

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chronik_protocol::RecordHeader;
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::ser::{SerializeMap, SerializeSeq};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::Record;
use crate::time::parse_time;
pub use with_schema::{Encode, Encoders, encode_key};
use with_schema::{decoding_entries, present};

/// A record parsed from an input line.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InputRecord {
    /// The partition to produce to.
    pub partition: Option<i32>,
    /// Whether the line has an offset. Such a line was consumed from a topic, so `partition` is a partition of that
    /// source topic.
    pub is_consumed: bool,
    /// The topic that the line was consumed from.
    pub topic: Option<String>,
    /// Whether the line marks the record's transaction as not committed.
    pub is_uncommitted: bool,
    /// Milliseconds since 1970.
    pub timestamp: Option<i64>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// The headers in order.
    pub headers: Vec<RecordHeader>,
}

fn offset_field<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    Option::deserialize(deserializer).map_err(|_| not_a_number("offset"))
}

fn partition_field<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i32>, D::Error> {
    Option::deserialize(deserializer).map_err(|_| not_a_number("partition"))
}

fn not_a_number<E: serde::de::Error>(field: &str) -> E {
    E::custom(format!(
        "the field {field} must be a whole number, without quotes"
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(default)]
    topic: Option<String>,
    #[serde(default)]
    transaction: Option<String>,
    #[serde(default, deserialize_with = "offset_field")]
    offset: Option<i64>,
    #[serde(default, deserialize_with = "partition_field")]
    partition: Option<i32>,
    #[serde(default)]
    timestamp: Option<Time>,
    #[serde(default, borrow)]
    key: Option<&'a RawValue>,
    #[serde(default)]
    key_base64: Option<String>,
    #[serde(default, borrow, deserialize_with = "present")]
    key_decoded: Option<&'a RawValue>,
    #[serde(default, rename = "key_schema_id")]
    _key_schema_id: IgnoredAny,
    #[serde(default)]
    key_error: Option<String>,
    #[serde(default, borrow)]
    value: Option<&'a RawValue>,
    #[serde(default)]
    value_base64: Option<String>,
    #[serde(default, borrow, deserialize_with = "present")]
    value_decoded: Option<&'a RawValue>,
    #[serde(default, rename = "value_schema_id")]
    _value_schema_id: IgnoredAny,
    #[serde(default)]
    value_error: Option<String>,
    #[serde(default)]
    headers: Headers,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "expected milliseconds since 1970 or a string such as 2026-11-21T16:00:00Z"
)]
enum Time {
    Millis(i64),
    Text(String),
}

/// The content of a JSON string, or the text of any other JSON value.
struct Text(String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(<&RawValue>::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

impl Text {
    fn new(json: &RawValue) -> Result<Self, serde_json::Error> {
        if json.get().starts_with('"') {
            serde_json::from_str(json.get()).map(Self)
        } else {
            Ok(Self(json.get().to_owned()))
        }
    }
}

/// Parses one line. Relative timestamps are resolved against `now`.
pub fn read(line: &[u8], now: i64) -> Result<InputRecord, String> {
    read_with(line, now, Encoders::default())
}

/// Like [`read`], but if `encoders` has a schema encoder for the key or the value, that part's JSON is encoded with the
/// schema.
pub fn read_with(line: &[u8], now: i64, encoders: Encoders<'_>) -> Result<InputRecord, String> {
    let line: Line<'_> = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let timestamp = match line.timestamp {
        None => None,
        Some(Time::Millis(millis)) => Some(millis),
        Some(Time::Text(text)) => Some(parse_time(&text, now)?),
    };
    let key = with_schema::Part {
        name: "key",
        json: line.key,
        base64: line.key_base64,
        decoded: line.key_decoded,
        error: line.key_error,
    };
    let value = with_schema::Part {
        name: "value",
        json: line.value,
        base64: line.value_base64,
        decoded: line.value_decoded,
        error: line.value_error,
    };
    let mut headers = line.headers.0;
    headers.retain(|header| !encoders.replaces(header));
    Ok(InputRecord {
        partition: line.partition,
        is_consumed: line.offset.is_some(),
        topic: line.topic,
        is_uncommitted: line.transaction.is_some_and(|state| state != "committed"),
        timestamp,
        key: key.into_bytes(encoders.key)?,
        value: value.into_bytes(encoders.value)?,
        headers,
    })
}

fn bytes(name: &str, text: Option<Text>, base64: Option<String>) -> Result<Option<Bytes>, String> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(format!("{name} and {name}_base64 cannot both be set")),
        (Some(text), None) => Ok(Some(text.0.into())),
        (None, Some(text)) => match STANDARD.decode(&text) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(format!("{name}_base64: {error}")),
        },
        (None, None) => Ok(None),
    }
}

#[derive(Default)]
struct Headers(Vec<RecordHeader>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderLine {
    #[serde(default)]
    key: Option<Text>,
    #[serde(default)]
    key_base64: Option<String>,
    #[serde(default)]
    value: Option<Text>,
    #[serde(default)]
    value_base64: Option<String>,
}

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(HeadersVisitor)
    }
}

/// The most members of an object of headers, which take many times their size in memory.
const HEADERS_MAX: usize = 200_000;

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Headers;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of strings, or an array of objects with key and value")
    }

    fn visit_unit<E>(self) -> Result<Headers, E> {
        Ok(Headers::default())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Headers, A::Error> {
        let mut headers = Vec::new();
        while let Some((key, value)) = map.next_entry::<String, Option<Text>>()? {
            if headers.len() == HEADERS_MAX {
                return Err(serde::de::Error::custom(format!(
                    "a record may have at most {HEADERS_MAX} headers"
                )));
            }
            headers.push(RecordHeader {
                key: key.into(),
                value: value.map(|text| text.0.into()),
            });
        }
        Ok(Headers(headers))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Headers, A::Error> {
        let custom = <A::Error as serde::de::Error>::custom::<String>;
        let mut headers = Vec::new();
        while let Some(line) = seq.next_element::<HeaderLine>()? {
            let key = bytes("key", line.key, line.key_base64).map_err(custom)?;
            headers.push(RecordHeader {
                key: key.ok_or_else(|| custom("a header without a key".to_owned()))?,
                value: bytes("value", line.value, line.value_base64).map_err(custom)?,
            });
        }
        Ok(Headers(headers))
    }
}

/// A wrapper that serializes a record in the JSON Lines format.
pub struct Printed<'a>(pub Record<'a>);

impl Serialize for Printed<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let record = self.0;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("topic", record.topic)?;
        map.serialize_entry("partition", &record.partition)?;
        map.serialize_entry("offset", &record.offset)?;
        map.serialize_entry("timestamp", &record.timestamp_ms)?;
        entry(&mut map, "key", "key_base64", record.key)?;
        decoding_entries(&mut map, "key", record.key_decoding())?;
        entry(&mut map, "value", "value_base64", record.value)?;
        decoding_entries(&mut map, "value", record.value_decoding())?;
        if !record.headers.is_empty() {
            map.serialize_entry("headers", &PrintedHeaders(record.headers))?;
        }
        if let Some(state) = record.uncommitted {
            map.serialize_entry("transaction", state)?;
        }
        map.end()
    }
}

fn entry<M: SerializeMap>(
    map: &mut M,
    name: &str,
    name_base64: &str,
    bytes: Option<&[u8]>,
) -> Result<(), M::Error> {
    match bytes.map(std::str::from_utf8) {
        None => map.serialize_entry(name, &None::<()>),
        Some(Ok(text)) => map.serialize_entry(name, text),
        Some(Err(_)) => map.serialize_entry(name_base64, &bytes.map(|b| STANDARD.encode(b))),
    }
}

struct PrintedHeaders<'a>(&'a [RecordHeader]);

impl PrintedHeaders<'_> {
    /// Returns the headers as pairs of strings, or `None` if a JSON object cannot represent them because a key repeats
    /// or a header is not UTF-8.
    fn texts(&self) -> Option<Vec<(&str, Option<&str>)>> {
        let mut texts = Vec::new();
        let mut keys = BTreeSet::new();
        for header in self.0 {
            let key = std::str::from_utf8(&header.key).ok()?;
            let value = match &header.value {
                None => None,
                Some(value) => Some(std::str::from_utf8(value).ok()?),
            };
            if !keys.insert(key) {
                return None;
            }
            texts.push((key, value));
        }
        Some(texts)
    }
}

impl Serialize for PrintedHeaders<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Some(texts) = self.texts() {
            return serializer.collect_map(texts);
        }
        let mut seq = serializer.serialize_seq(Some(self.0.len()))?;
        for header in self.0 {
            seq.serialize_element(&PrintedHeader(header))?;
        }
        seq.end()
    }
}

struct PrintedHeader<'a>(&'a RecordHeader);

impl Serialize for PrintedHeader<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        entry(&mut map, "key", "key_base64", Some(&self.0.key))?;
        entry(&mut map, "value", "value_base64", self.0.value.as_deref())?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(key: &'static [u8], value: Option<&'static [u8]>) -> RecordHeader {
        RecordHeader {
            key: Bytes::from_static(key),
            value: value.map(Bytes::from_static),
        }
    }

    fn record(headers: &[RecordHeader]) -> Record<'_> {
        Record {
            topic: "t",
            partition: 3,
            offset: 7,
            timestamp_ms: 1000,
            key: Some(b"\xff\x00"),
            headers,
            ..Record::with_value("a \"quoted\" line\n")
        }
    }

    #[test]
    fn a_printed_record_is_read_back_to_the_same_bytes() {
        for headers in [
            vec![],
            vec![
                header(b"z", Some(b"1")),
                header(b"a", None),
                header(b"", Some(b"")),
            ],
            vec![header(b"same", Some(b"1")), header(b"same", Some(b"2"))],
            vec![header(b"\xfe", Some(b"\xff")), header(b"a", None)],
        ] {
            let mut record = record(&headers);
            record.uncommitted = Some("aborted");
            let line = serde_json::to_vec(&Printed(record)).unwrap();
            let given = read(&line, 0).unwrap();
            assert_eq!(given.partition, Some(3));
            assert!(given.is_uncommitted);
            assert_eq!(given.timestamp, Some(1000));
            assert_eq!(given.key.as_deref(), record.key);
            assert_eq!(given.value.as_deref(), record.value);
            assert_eq!(given.headers, record.headers);
        }
    }

    #[test]
    fn a_line_looks_as_documented() {
        let headers = [header(b"h", Some(b"v"))];
        assert_eq!(
            serde_json::to_string(&Printed(record(&headers))).unwrap(),
            r#"{"topic":"t","partition":3,"offset":7,"timestamp":1000,"key_base64":"/wA=","value":"a \"quoted\" line\n","headers":{"h":"v"}}"#
        );
    }

    #[test]
    fn timestamps_may_be_strings_and_every_member_is_optional() {
        let given = read(br#"{"timestamp":"1970-01-01T00:00:01Z"}"#, 0).unwrap();
        assert_eq!(given.timestamp, Some(1000));
        assert_eq!(read(b"{}", 0), Ok(InputRecord::default()));
        let null = br#"{"key":null,"value":null,"headers":null,"timestamp":null}"#;
        assert_eq!(read(null, 0), Ok(InputRecord::default()));
    }

    #[test]
    fn an_invalid_line_is_rejected_with_the_reason() {
        for (line, reason) in [
            (&br#"{"valeu":"x"}"#[..], "unknown field `valeu`"),
            (
                br#"{"value":"x","value_base64":"eA=="}"#,
                "cannot both be set",
            ),
            (br#"{"key_base64":"!"}"#, "key_base64"),
            (br#"{"timestamp":"yesterday"}"#, "not a valid time"),
            (br#"{"timestamp":true}"#, "milliseconds since 1970"),
            (br#"{"headers":[{"value":"x"}]}"#, "without a key"),
            (br#"{"headers":7}"#, "an object of strings"),
            (br#"{"value":"x""#, "EOF"),
            (b"\xff", "expected value"),
        ] {
            let error = read(line, 0).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn json_that_is_not_a_string_is_taken_as_its_text() {
        let value = r#"{"z": 1.10,"a":[123456789012345678901234567890]}"#;
        let line = format!(r#"{{"key":7,"value": {value} ,"headers":{{"h":true}}}}"#);
        let given = read(line.as_bytes(), 0).unwrap();
        assert_eq!(given.key.unwrap(), "7");
        assert_eq!(given.value.unwrap(), value);
        assert_eq!(given.headers, [header(b"h", Some(b"true"))]);
    }
}
