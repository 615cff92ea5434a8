//! Converts a schema to a finite tree of column types, which describes how to read the JSON of [`Schema::decode`].
//!
//! A part of the schema that has no single type, refers to itself or is too large becomes [`ColumnType::Json`].

#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::{Invalid, Parsed, Schema};

/// The maximum number of records, lists and maps that may enclose a column.
const DEPTH_MAX: usize = 16;
/// The maximum number of types to expand. A limit is needed because a small schema can yield a huge tree: if each type
/// uses the next type twice, the tree doubles with each level.
const TYPES_MAX: usize = 20_000;
/// The number of digits in a decimal column.
const DECIMAL_PRECISION: i32 = 38;

/// The type of a column. Every column may be null.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ColumnType {
    Boolean,
    Long,
    /// A number, or the string `NaN`, `Infinity` or `-Infinity`.
    Double,
    /// A decimal of at most 38 digits.
    Decimal {
        scale: u8,
    },
    /// Kafka Connect's decimal in JSON: a number, or its unscaled bytes in base64. `kind` is `Decimal` or `Symbol`.
    ConnectDecimal {
        scale: i32,
        kind: Box<ColumnType>,
    },
    /// Debezium's variable-scale decimal, which is a record with a `scale` and an unscaled `value`. The column holds
    /// the number as text.
    VariableDecimal(Vec<ColumnField>),
    /// An ISO 8601 date or, if `takes_days` is set, also a count of days since 1970.
    Date {
        takes_days: bool,
    },
    /// An ISO 8601 timestamp. If the schema gives the unit (`fraction_digits`), it may also be a count of that unit
    /// since 1970.
    Timestamp {
        is_utc: bool,
        fraction_digits: Option<u32>,
    },
    Text,
    /// A string or a number, kept as text: an enum, a time of day or a decimal without a fixed scale.
    Symbol,
    /// Bytes in base64.
    Bytes,
    /// Any value, kept as JSON text.
    Json,
    /// A record with at least one field.
    Record(Vec<ColumnField>),
    List(Box<ColumnType>),
    /// A map whose keys are text.
    Map(Box<ColumnType>),
    /// The only non-null type of an Avro union. A value may be wrapped in an object whose only key is the given branch
    /// name.
    Branch(String, Box<ColumnType>),
}

/// A field of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ColumnField {
    pub name: String,
    pub kind: ColumnType,
    pub identity: FieldIdentity,
}

/// How a field is recognized in another version of its schema.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FieldIdentity {
    Name,
    /// An Avro field is recognized by its name or its aliases.
    Aliases {
        record: Arc<str>,
        aliases: Vec<String>,
    },
    /// A Protobuf field is recognized by its number.
    Number {
        message: Arc<str>,
        number: u32,
    },
}

impl ColumnField {
    /// Creates a field that is identified only by its name.
    pub fn named(name: &str, kind: ColumnType) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            identity: FieldIdentity::Name,
        }
    }
}

impl Schema {
    /// Returns the index of the Protobuf message, or of the record in an Avro union, that a payload holds. Returns 0
    /// for other schemas.
    pub fn message_of(&self, payload: &[u8]) -> Result<usize, Invalid> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.message_of(payload),
            Parsed::Avro(schema) => schema.message_of(payload),
            Parsed::Json(_) => Ok(0),
        }
    }

    /// The full name of the Protobuf message or Avro record with this index, or the title of a JSON Schema.
    pub fn type_name(&self, message: usize) -> Option<&str> {
        match &self.0 {
            Parsed::Avro(schema) => Some(schema.type_name(message)),
            Parsed::Protobuf(schema) => schema.type_name(message),
            Parsed::Json(schema) => schema.type_name(),
        }
    }

    /// The type of the payloads for which [`Schema::message_of`] returns `message`.
    pub fn column_type(&self, message: usize) -> Result<ColumnType, Invalid> {
        let walk = &mut Walk::default();
        match &self.0 {
            Parsed::Avro(schema) => Ok(schema.column_type(message, walk)),
            Parsed::Protobuf(schema) => schema.column_type(message, walk),
            Parsed::Json(schema) => Ok(schema.column_type(walk)),
        }
    }
}

impl ColumnType {
    /// A timestamp that accepts only RFC 3339 text, because the unit of a number would be unknown.
    pub(crate) const ZONED_TEXT: Self = Self::Timestamp {
        is_utc: true,
        fraction_digits: None,
    };

    pub(crate) fn decimal(precision: i32, scale: i32) -> Self {
        match u8::try_from(scale) {
            Ok(scale) if precision <= DECIMAL_PRECISION => Self::Decimal { scale },
            _ => Self::Symbol,
        }
    }

    pub(crate) fn record(name: &str, fields: Vec<ColumnField>) -> Self {
        match &fields[..] {
            [] => Self::Json,
            [scale, value]
                if name.ends_with(".VariableScaleDecimal")
                    && scale.name == "scale"
                    && value.name == "value" =>
            {
                Self::VariableDecimal(fields)
            }
            _ => Self::Record(fields),
        }
    }

    /// Returns the column type for a logical type name of Kafka Connect or Debezium.
    pub(crate) fn of_connect_name(name: &str) -> Option<Self> {
        let timestamp = |is_utc, fraction_digits| Self::Timestamp {
            is_utc,
            fraction_digits: Some(fraction_digits),
        };
        Some(match name {
            "io.debezium.time.Date" | "org.apache.kafka.connect.data.Date" => {
                Self::Date { takes_days: true }
            }
            "io.debezium.time.Timestamp" => timestamp(false, 3),
            "io.debezium.time.MicroTimestamp" => timestamp(false, 6),
            "io.debezium.time.NanoTimestamp" => timestamp(false, 9),
            "io.debezium.time.ZonedTimestamp" => Self::ZONED_TEXT,
            "org.apache.kafka.connect.data.Timestamp" => timestamp(true, 3),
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
    /// Expands the type with this id. Returns `None` if the type is nested inside itself or a limit is reached.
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

    /// Adds `types` to the count of expanded types. Used for fields that do not go through `visit`, so that they also
    /// count towards the limit.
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
