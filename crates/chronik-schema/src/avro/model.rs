//! The types of a schema and of its references, as a graph that can have cycles.

use std::fmt;
use std::ops::Index;

use indexmap::{IndexMap, IndexSet};

use crate::json::Json;

/// The members of a JSON object that Avro does not define, in their order.
pub(super) type Properties = IndexMap<String, Json>;

/// The position of a type in [`Types`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(pub usize);

pub(super) struct Types(pub Vec<Type>);

impl Index<Id> for Types {
    type Output = Type;

    fn index(&self, id: Id) -> &Type {
        &self.0[id.0]
    }
}

pub(super) struct Type {
    pub kind: Kind,
    /// Present for records, enums and fixed types, and for no others.
    pub named: Option<Box<Named>>,
    /// Absent if `logicalType` is unknown or does not suit the kind.
    pub logical: Option<Logical>,
    pub properties: Properties,
}

impl Type {
    pub(super) fn plain(kind: Kind) -> Self {
        Self {
            kind,
            named: None,
            logical: None,
            properties: Properties::new(),
        }
    }

    /// The name that is unique among the branches of a union.
    pub(super) fn full_name(&self) -> &str {
        match &self.named {
            Some(named) => named.name.full(),
            None => self.kind.keyword(),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.keyword())?;
        match &self.named {
            Some(named) => write!(f, " {:.200}", named.name.full()),
            None => Ok(()),
        }
    }
}

pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(Id),
    Map(Id),
    /// No branch is a union.
    Union(Vec<Id>),
    Record(Box<Record>),
    Enum(Box<Enum>),
    Fixed(usize),
}

impl Kind {
    pub(super) const PRIMITIVES: [Self; 8] = [
        Self::Null,
        Self::Boolean,
        Self::Int,
        Self::Long,
        Self::Float,
        Self::Double,
        Self::Bytes,
        Self::String,
    ];

    pub(super) fn primitive(name: &str) -> Option<Self> {
        let mut all = Self::PRIMITIVES.into_iter();
        all.find(|kind| kind.keyword() == name)
    }

    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum(_) => "enum",
            Self::Fixed(_) => "fixed",
        }
    }
}

pub(super) struct Named {
    pub name: Name,
    pub doc: Option<String>,
    pub aliases: IndexSet<Name>,
}

/// A namespace, if there is one, and a name, joined by a dot.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Name(String);

impl Name {
    /// Builds a full name. `namespace` applies only if `name` has no dot.
    pub(super) fn new(name: &str, namespace: Option<&str>) -> Self {
        match name.rsplit_once('.').or_else(|| Some((namespace?, name))) {
            None => Self(name.to_owned()),
            Some(("", name)) => Self(name.to_owned()),
            Some((namespace, name)) => Self(format!("{namespace}.{name}")),
        }
    }

    pub(super) fn full(&self) -> &str {
        &self.0
    }

    pub(super) fn simple(&self) -> &str {
        self.0.rsplit_once('.').map_or(&self.0, |(_, name)| name)
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        self.0.rsplit_once('.').map(|(namespace, _)| namespace)
    }
}

pub(super) struct Record {
    pub fields: IndexMap<String, Field>,
    /// The type was declared as `error`, which differs from `record` only in RPC.
    pub is_error: bool,
}

pub(super) struct Field {
    pub type_id: Id,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// `descending` or `ignore`; absent for `ascending`.
    pub order: Option<&'static str>,
    pub aliases: IndexSet<String>,
    pub properties: Properties,
}

pub(super) struct Enum {
    pub symbols: IndexSet<String>,
    /// The default symbol, which is one of `symbols`.
    pub default: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Logical {
    Decimal { precision: i32, scale: i32 },
    BigDecimal,
    Uuid,
    Duration,
    Temporal(Temporal),
}

/// A logical type that counts days or fractions of a second.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Temporal {
    Date,
    Time { fraction_digits: u32 },
    Timestamp { fraction_digits: u32 },
    LocalTimestamp { fraction_digits: u32 },
}

impl Logical {
    pub(super) fn of(kind: &Kind, properties: &Properties) -> Option<Self> {
        let time = |fraction_digits| Self::Temporal(Temporal::Time { fraction_digits });
        let utc = |fraction_digits| Self::Temporal(Temporal::Timestamp { fraction_digits });
        let local = |fraction_digits| Self::Temporal(Temporal::LocalTimestamp { fraction_digits });
        Some(match (properties.get("logicalType")?.as_str()?, kind) {
            ("decimal", Kind::Bytes) => Self::decimal(properties, f64::INFINITY)?,
            ("decimal", Kind::Fixed(size)) => {
                let bits = 8.0 * *size as f64 - 1.0;
                Self::decimal(properties, bits * std::f64::consts::LOG10_2)?
            }
            ("big-decimal", Kind::Bytes) => Self::BigDecimal,
            ("uuid", Kind::String | Kind::Fixed(16)) => Self::Uuid,
            ("duration", Kind::Fixed(12)) => Self::Duration,
            ("date", Kind::Int) => Self::Temporal(Temporal::Date),
            ("time-millis", Kind::Int) => time(3),
            ("time-micros", Kind::Long) => time(6),
            ("timestamp-millis", Kind::Long) => utc(3),
            ("timestamp-micros", Kind::Long) => utc(6),
            ("timestamp-nanos", Kind::Long) => utc(9),
            ("local-timestamp-millis", Kind::Long) => local(3),
            ("local-timestamp-micros", Kind::Long) => local(6),
            ("local-timestamp-nanos", Kind::Long) => local(9),
            _ => return None,
        })
    }

    fn decimal(properties: &Properties, precision_max: f64) -> Option<Self> {
        let precision: i32 = number(properties.get("precision")?)?;
        let scale = properties.get("scale").map_or(Some(0), number)?;
        let is_valid = precision > 0
            && f64::from(precision) <= precision_max
            && (0..=precision).contains(&scale);
        is_valid.then_some(Self::Decimal { precision, scale })
    }
}

/// The value of a JSON number, if `T` can be read from its text.
pub(super) fn number<T: std::str::FromStr>(json: &Json) -> Option<T> {
    match json {
        Json::Number(text) => text.parse().ok(),
        _ => None,
    }
}
