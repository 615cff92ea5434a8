//! A table's columns, in the JSON form of Iceberg's metadata.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Every decimal column has this many digits, so that none ever needs a type promotion.
pub(crate) const DECIMAL_PRECISION: u8 = 38;

/// One version of a table's columns.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename = "struct")]
pub struct Schema {
    #[serde(rename = "schema-id")]
    pub id: i32,
    pub fields: Vec<Field>,
}

/// A column, or a member of a struct.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Field {
    /// Unique within the table, at every depth. Readers match the columns of a file by this id.
    pub id: i32,
    pub name: String,
    pub required: bool,
    #[serde(rename = "type")]
    pub kind: Type,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Type {
    Primitive(Primitive),
    Nested(Nested),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Primitive {
    Boolean,
    Int,
    Long,
    Double,
    Decimal {
        scale: u8,
    },
    /// Days since 1970.
    Date,
    /// Microseconds since 1970 in an unknown time zone.
    Timestamp,
    /// Microseconds since 1970 in UTC.
    TimestampTz,
    String,
    Binary,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(
    tag = "type",
    rename_all = "lowercase",
    rename_all_fields = "kebab-case"
)]
pub enum Nested {
    /// A struct. It must have at least one field, because Parquet does not allow an empty struct.
    Struct { fields: Vec<Field> },
    List {
        element_id: i32,
        element: Box<Type>,
        element_required: bool,
    },
    Map {
        key_id: i32,
        key: Box<Type>,
        value_id: i32,
        value: Box<Type>,
        value_required: bool,
    },
}

/// A struct field, a list element, or the key or value of a map.
#[derive(Clone, Copy)]
pub(crate) struct Member<'a> {
    pub(crate) id: i32,
    pub(crate) name: &'a str,
    pub(crate) required: bool,
    pub(crate) kind: &'a Type,
}

impl Schema {
    /// The greatest id at any depth.
    pub fn last_column_id(&self) -> i32 {
        let ids = self.fields.iter().map(|field| field.member().last_id());
        ids.max().unwrap_or(0)
    }
}

impl Field {
    pub fn optional(id: i32, name: &str, kind: impl Into<Type>) -> Self {
        Self {
            id,
            name: name.to_owned(),
            required: false,
            kind: kind.into(),
        }
    }

    pub fn required(id: i32, name: &str, kind: impl Into<Type>) -> Self {
        Self {
            required: true,
            ..Self::optional(id, name, kind)
        }
    }

    pub(crate) fn member(&self) -> Member<'_> {
        Member {
            id: self.id,
            name: &self.name,
            required: self.required,
            kind: &self.kind,
        }
    }
}

impl Member<'_> {
    fn last_id(self) -> i32 {
        let Type::Nested(nested) = self.kind else {
            return self.id;
        };
        let below = nested.members().into_iter().map(Member::last_id);
        below.fold(self.id, i32::max)
    }
}

impl Nested {
    /// Returns the members, using the names that Parquet gives to the parts of lists and maps.
    pub(crate) fn members(&self) -> Vec<Member<'_>> {
        let member = |id: &i32, name, required: &bool, kind| Member {
            id: *id,
            name,
            required: *required,
            kind,
        };
        match self {
            Self::Struct { fields } => fields.iter().map(Field::member).collect(),
            Self::List {
                element_id,
                element,
                element_required,
            } => vec![member(element_id, "element", element_required, element)],
            Self::Map {
                key_id,
                key,
                value_id,
                value,
                value_required,
            } => vec![
                member(key_id, "key", &true, key),
                member(value_id, "value", value_required, value),
            ],
        }
    }
}

impl From<Primitive> for Type {
    fn from(primitive: Primitive) -> Self {
        Self::Primitive(primitive)
    }
}

impl From<Nested> for Type {
    fn from(nested: Nested) -> Self {
        Self::Nested(nested)
    }
}

impl fmt::Display for Primitive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Double => "double",
            Self::Decimal { scale } => return write!(f, "decimal({DECIMAL_PRECISION}, {scale})"),
            Self::Date => "date",
            Self::Timestamp => "timestamp",
            Self::TimestampTz => "timestamptz",
            Self::String => "string",
            Self::Binary => "binary",
        })
    }
}

impl From<Primitive> for String {
    fn from(primitive: Primitive) -> Self {
        primitive.to_string()
    }
}

impl TryFrom<String> for Primitive {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let plain = [
            Self::Boolean,
            Self::Int,
            Self::Long,
            Self::Double,
            Self::Date,
            Self::Timestamp,
            Self::TimestampTz,
            Self::String,
            Self::Binary,
        ];
        let decimals = (0..=DECIMAL_PRECISION).map(|scale| Self::Decimal { scale });
        let mut all = plain.into_iter().chain(decimals);
        all.find(|primitive| primitive.to_string() == name)
            .ok_or_else(|| format!("unknown column type {name:?}"))
    }
}
