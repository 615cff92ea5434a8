//! The columns that every table has, and the conversion of a record to a row.
//!
//! Invariant: every record has a row. A key or value that is not completely decoded is also stored as raw bytes.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use chronik_client::FetchedRecord;
use chronik_iceberg::data_file::{Selection, Value};
use chronik_iceberg::{Field, Invalid, Nested, Primitive, Schema};
use chronik_protocol::RecordHeader;
use chronik_schema::wire::SchemaId;
use serde::{Deserialize, Serialize};

/// The highest column id in [`first_schema`].
pub(crate) const LAST_COLUMN_ID: i32 = 13;
pub(crate) const TIMESTAMP_COLUMN_ID: i32 = 3;
pub(crate) const ERROR_COLUMN_ID: i32 = 9;
/// `kafka_key` and `kafka_key_bytes`.
pub(crate) const KEY_COLUMNS: [(i32, Primitive); 2] =
    [(5, Primitive::String), (6, Primitive::Binary)];

/// The `kafka_` columns that table format 2 adds. They have no fixed column ids, because a table that is upgraded from
/// format 1 appends them after its typed columns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OwnColumn {
    Note,
    Tombstone,
    SchemaId,
    SchemaGuid,
    Type,
}

impl OwnColumn {
    pub(crate) const ALL: [(Self, &str, Primitive); 5] = [
        (Self::Note, "kafka_note", Primitive::String),
        (Self::Tombstone, "kafka_tombstone", Primitive::Boolean),
        (Self::SchemaId, "kafka_schema_id", Primitive::Int),
        (Self::SchemaGuid, "kafka_schema_guid", Primitive::String),
        (Self::Type, "kafka_type", Primitive::String),
    ];

    fn value(self, record: &FetchedRecord, decoded: &Decoded) -> Option<Value<'static>> {
        match (self, decoded.schema_id) {
            (Self::Note, _) => Some(text(decoded.note.clone()?.into())),
            (Self::Tombstone, _) => Some(Value::Boolean(record.value.is_none())),
            (Self::SchemaId, Some(SchemaId::Id(id))) => Some(Value::Int(id)),
            (Self::SchemaGuid, Some(guid @ SchemaId::Guid(_))) => {
                Some(text(guid.to_string().into()))
            }
            (Self::SchemaId | Self::SchemaGuid, _) => None,
            (Self::Type, _) => Some(text(decoded.type_name.as_deref()?.to_owned().into())),
        }
    }
}

/// The result of decoding a record with its schemas.
#[derive(Default)]
pub(crate) struct Decoded {
    /// The decoded key as JSON.
    pub(crate) key: Option<String>,
    /// Whether the raw key is stored in addition to the JSON. This is the case if the JSON lacks part of the key, or if
    /// the key may be plain bytes that happen to start like a schema id.
    pub(crate) keeps_key_bytes: bool,
    /// The typed values, indexed by column position. The leading positions, those of the `kafka_` columns, are null.
    pub(crate) typed: Vec<Value<'static>>,
    /// Whether `typed` holds the complete value. If so, the raw value is not stored.
    pub(crate) has_whole_value: bool,
    /// A JSON value without its schema id, so that a query can read the fields that have no column.
    pub(crate) value_json: Option<String>,
    pub(crate) schema_id: Option<SchemaId>,
    pub(crate) type_name: Option<Arc<str>>,
    /// The reason why the columns hold only part of a valid value.
    pub(crate) note: Option<String>,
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

/// The last millisecond of the year 9999. A later timestamp is stored as null, because it would fail the whole query in
/// Python readers and in Spark's Python API.
const TIMESTAMP_MS_MAX: i64 = 253_402_300_799_999;

/// Builds the row for a record. `own_columns` lists the [`OwnColumn`]s that the table has, with their positions.
pub(crate) fn of_record<'r>(
    record: &'r FetchedRecord,
    mut decoded: Decoded,
    own_columns: &[(usize, OwnColumn)],
) -> Vec<Value<'r>> {
    let mut row = std::mem::take(&mut decoded.typed);
    let width = own_columns.last().map_or(0, |(position, _)| position + 1);
    row.resize(row.len().max(width), Value::Null);
    for (position, column) in own_columns {
        row[*position] = column.value(record, &decoded).unwrap_or(Value::Null);
    }
    let mut errors = decoded.errors;

    let timestamp = match record.timestamp.as_millis() {
        -1 => Value::Null,
        millis @ 0..=TIMESTAMP_MS_MAX => Value::Long(millis * 1_000),
        millis => {
            errors.push(format!("the timestamp {millis} is out of range"));
            Value::Null
        }
    };
    for header in record
        .headers
        .iter()
        .filter(|header| str::from_utf8(&header.key).is_err())
    {
        errors.push(format!(
            "a header's key is not UTF-8: {}",
            header.key.escape_ascii()
        ));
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
    let [value, value_bytes] = match (text_or_bytes(value), decoded.value_json) {
        ([Value::Null, bytes], Some(json)) => [text(json.into()), bytes],
        (original, _) => original,
    };
    let own = [
        Value::Int(record.partition.get()),
        Value::Long(record.offset.get()),
        timestamp,
        Value::List(record.headers.iter().map(header).collect()),
        key,
        key_bytes,
        value,
        value_bytes,
        if errors.is_empty() {
            Value::Null
        } else {
            text(errors.join("; ").into())
        },
    ];
    let mut row: Vec<Value<'r>> = row;
    row.splice(..own.len().min(row.len()), own);
    row
}

/// A record's partition, its offset, and its `kafka_timestamp` (-1 if that is null).
pub(crate) type Identity = [i64; 3];

pub(crate) fn identity(record: &FetchedRecord) -> Identity {
    let micros = match record.timestamp.as_millis() {
        millis @ 0..=TIMESTAMP_MS_MAX => millis * 1_000,
        _ => -1,
    };
    [record.partition.get().into(), record.offset.get(), micros]
}

pub(crate) fn identities(stored: &Bytes, rows: &Selection) -> Result<Vec<Identity>, Invalid> {
    let columns = [
        (1, Primitive::Int),
        (2, Primitive::Long),
        (TIMESTAMP_COLUMN_ID, Primitive::TimestampTz),
    ];
    let [partitions, offsets, times] = columns.map(|column| rows.integers(stored.clone(), column));
    let rows = partitions?.into_iter().zip(offsets?).zip(times?);
    Ok(rows
        .map(|((partition, offset), time)| [partition, offset, time])
        .collect())
}

/// Selects the rows of a file whose `kafka_timestamp` is before `cutoff`, in microseconds.
pub(crate) fn older_than(stored: Bytes, cutoff: i64) -> Result<Selection, Invalid> {
    let column = (TIMESTAMP_COLUMN_ID, Primitive::TimestampTz);
    Selection::of(
        stored,
        &[column],
        |value| matches!(value, Value::Long(time) if *time < cutoff),
    )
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

/// Returns the values for a text column and its bytes column. Data with a zero byte counts as binary, because binary
/// numbers and schema ids contain one but are often valid UTF-8.
fn text_or_bytes(bytes: Option<&[u8]>) -> [Value<'_>; 2] {
    match bytes {
        None => [Value::Null, Value::Null],
        Some(bytes) if !bytes.contains(&0) && str::from_utf8(bytes).is_ok() => {
            [Value::Bytes(bytes.into()), Value::Null]
        }
        Some(bytes) => [Value::Null, Value::Bytes(bytes.into())],
    }
}
