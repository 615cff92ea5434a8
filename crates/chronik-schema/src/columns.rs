//! A schema as a finite tree of column types, which says how to read the JSON of [`Schema::decode`].
//!
//! What has no single type, refers to itself or is too large becomes [`ColumnType::Json`].

#[cfg(test)]
mod tests;

use crate::{Invalid, Parsed, Schema};

/// Records, lists and maps around a column.
const DEPTH_MAX: usize = 16;
/// A type that uses another twice, which does so too, doubles with each level.
const TYPES_MAX: usize = 20_000;
/// The digits of a decimal column.
const DECIMAL_PRECISION: i32 = 38;

/// Every column may be null.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ColumnType {
    Boolean,
    Long,
    /// A number, or the string `NaN`, `Infinity` or `-Infinity`.
    Double,
    /// At most 38 digits.
    Decimal {
        scale: u8,
    },
    /// ISO 8601, or days since 1970.
    Date,
    /// ISO 8601, or a count of such fractions of a second since 1970.
    Timestamp {
        is_utc: bool,
        fraction_digits: u32,
    },
    Text,
    /// A string or a number, kept as text: an enum, a time of day or a decimal without a fixed scale.
    Symbol,
    /// Base64.
    Bytes,
    /// Any value, kept as JSON text.
    Json,
    /// At least one field.
    Record(Vec<(String, ColumnType)>),
    List(Box<ColumnType>),
    /// Its keys are text.
    Map(Box<ColumnType>),
    /// The only type of an Avro union beside null. A value may be wrapped in an object with this one key.
    Branch(String, Box<ColumnType>),
}

impl Schema {
    /// Which of a Protobuf schema's messages a payload holds; 0 for the other formats.
    pub fn message_of(&self, payload: &[u8]) -> Result<usize, Invalid> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.message_of(payload),
            Parsed::Avro(_) | Parsed::Json(_) => Ok(0),
        }
    }

    /// The type of the payloads for which [`Schema::message_of`] returns `message`.
    pub fn column_type(&self, message: usize) -> Result<ColumnType, Invalid> {
        let walk = &mut Walk::default();
        match &self.0 {
            Parsed::Avro(schema) => Ok(schema.column_type(walk)),
            Parsed::Protobuf(schema) => schema.column_type(message, walk),
            Parsed::Json(schema) => Ok(schema.column_type(walk)),
        }
    }
}

impl ColumnType {
    pub(crate) fn decimal(precision: i32, scale: i32) -> Self {
        match u8::try_from(scale) {
            Ok(scale) if precision <= DECIMAL_PRECISION => Self::Decimal { scale },
            _ => Self::Symbol,
        }
    }

    pub(crate) fn record(fields: Vec<(String, Self)>) -> Self {
        match fields.is_empty() {
            true => Self::Json,
            false => Self::Record(fields),
        }
    }

    /// The type of a field that Kafka Connect or Debezium has given this name.
    pub(crate) fn of_connect_name(name: &str) -> Option<Self> {
        let timestamp = |is_utc, fraction_digits| Self::Timestamp {
            is_utc,
            fraction_digits,
        };
        Some(match name {
            "io.debezium.time.Date" | "org.apache.kafka.connect.data.Date" => Self::Date,
            "io.debezium.time.Timestamp" => timestamp(false, 3),
            "io.debezium.time.MicroTimestamp" => timestamp(false, 6),
            "io.debezium.time.NanoTimestamp" => timestamp(false, 9),
            "io.debezium.time.ZonedTimestamp" | "org.apache.kafka.connect.data.Timestamp" => {
                timestamp(true, 3)
            }
            _ => return None,
        })
    }
}

/// Bounds the expansion of a schema's graph into a tree.
#[derive(Default)]
pub(crate) struct Walk {
    /// The types that are being expanded.
    open: Vec<usize>,
    depth: usize,
    types: usize,
}

impl Walk {
    /// Expands the type with this id, unless it is within itself or a limit is reached.
    pub(crate) fn visit<T>(&mut self, id: usize, expand: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.types += 1;
        if self.types > TYPES_MAX || self.open.len() > crate::DEPTH_MAX || self.open.contains(&id) {
            return None;
        }
        self.open.push(id);
        let expanded = expand(self);
        self.open.pop();
        Some(expanded)
    }

    /// Counts the fields that are not visited one by one.
    pub(crate) fn count(&mut self, types: usize) {
        self.types += types;
    }

    /// Expands a record, a list or a map.
    pub(crate) fn nested(&mut self, expand: impl FnOnce(&mut Self) -> ColumnType) -> ColumnType {
        if self.depth == DEPTH_MAX {
            return ColumnType::Json;
        }
        self.depth += 1;
        let expanded = expand(self);
        self.depth -= 1;
        expanded
    }
}
