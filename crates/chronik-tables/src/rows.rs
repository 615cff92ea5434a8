//! The columns that every table has, and a record as a row of them.
//!
//! Keeps: every record has a row. A key or a value that is not wholly decoded keeps its bytes.

use std::borrow::Cow;

use chronik_client::FetchedRecord;
use chronik_iceberg::data_file::Value;
use chronik_iceberg::{Field, Nested, Primitive, Schema};
use chronik_protocol::RecordHeader;

/// The columns of [`first_schema`] have the ids up to this one.
pub(crate) const LAST_COLUMN_ID: i32 = 13;
pub(crate) const TIMESTAMP_COLUMN_ID: i32 = 3;
pub(crate) const ERROR_COLUMN_ID: i32 = 9;

/// What schemas have made of a record.
#[derive(Default)]
pub(crate) struct Decoded {
    /// As JSON.
    pub(crate) key: Option<String>,
    /// Whether the key may only look as if it had a schema.
    pub(crate) keeps_key_bytes: bool,
    /// By the positions of the table's columns; the first are null.
    pub(crate) typed: Vec<Value<'static>>,
    /// Whether `typed` has all of the value, which is then not stored again.
    pub(crate) has_whole_value: bool,
    pub(crate) errors: Vec<String>,
}

/// The columns of a new table, in the order of [`of_record`].
pub(crate) fn first_schema() -> Schema {
    let header = vec![
        Field::required(11, "key", Primitive::String),
        Field::optional(12, "value", Primitive::String),
        Field::optional(LAST_COLUMN_ID, "value_bytes", Primitive::Binary),
    ];
    let headers = Nested::List {
        element_id: 10,
        element: Box::new(Nested::Struct { fields: header }.into()),
        element_required: true,
    };
    let fields = vec![
        Field::required(1, "kafka_partition", Primitive::Int),
        Field::required(2, "kafka_offset", Primitive::Long),
        Field::optional(
            TIMESTAMP_COLUMN_ID,
            "kafka_timestamp",
            Primitive::TimestampTz,
        ),
        Field::required(4, "kafka_headers", headers),
        Field::optional(5, "kafka_key", Primitive::String),
        Field::optional(6, "kafka_key_bytes", Primitive::Binary),
        Field::optional(7, "kafka_value", Primitive::String),
        Field::optional(8, "kafka_value_bytes", Primitive::Binary),
        Field::optional(ERROR_COLUMN_ID, "kafka_error", Primitive::String),
    ];
    Schema { id: 0, fields }
}

/// The last millisecond of the year 9999. Python and Spark's Python API fail a whole query on a later time.
const TIMESTAMP_MS_MAX: i64 = 253_402_300_799_999;

pub(crate) fn of_record(record: &FetchedRecord, decoded: Decoded) -> Vec<Value<'_>> {
    let mut errors = decoded.errors;
    let timestamp = match record.timestamp.as_millis() {
        -1 => Value::Null,
        millis @ 0..=TIMESTAMP_MS_MAX => Value::Long(millis * 1_000),
        millis => {
            errors.push(format!("the timestamp {millis} is out of range"));
            Value::Null
        }
    };
    if (record.headers.iter()).any(|header| str::from_utf8(&header.key).is_err()) {
        errors.push("a header's key is not UTF-8".to_owned());
    }
    let [key, key_bytes] = match decoded.key {
        Some(json) => {
            let bytes = record.key.as_deref().filter(|_| decoded.keeps_key_bytes);
            [
                text(json.into()),
                bytes.map_or(Value::Null, |bytes| Value::Bytes(bytes.into())),
            ]
        }
        None => text_or_bytes(record.key.as_deref()),
    };
    let value = record.value.as_deref().filter(|_| !decoded.has_whole_value);
    let [value, value_bytes] = text_or_bytes(value);
    let own = [
        Value::Int(record.partition.get()),
        Value::Long(record.offset.get()),
        timestamp,
        Value::List(record.headers.iter().map(header).collect()),
        key,
        key_bytes,
        value,
        value_bytes,
        match errors.is_empty() {
            true => Value::Null,
            false => text(errors.join("; ").into()),
        },
    ];
    let mut row = decoded.typed;
    row.splice(..own.len().min(row.len()), own);
    row
}

fn header(header: &RecordHeader) -> Value<'_> {
    let [value, value_bytes] = text_or_bytes(header.value.as_deref());
    Value::Struct(vec![
        text(String::from_utf8_lossy(&header.key)),
        value,
        value_bytes,
    ])
}

fn text(text: Cow<'_, str>) -> Value<'_> {
    Value::Bytes(match text {
        Cow::Borrowed(text) => text.as_bytes().into(),
        Cow::Owned(text) => text.into_bytes().into(),
    })
}

/// Binary numbers and schema ids are often valid UTF-8, but have a zero byte.
fn text_or_bytes(bytes: Option<&[u8]>) -> [Value<'_>; 2] {
    match bytes {
        None => [Value::Null, Value::Null],
        Some(bytes) if !bytes.contains(&0) && str::from_utf8(bytes).is_ok() => {
            [Value::Bytes(bytes.into()), Value::Null]
        }
        Some(bytes) => [Value::Null, Value::Bytes(bytes.into())],
    }
}
