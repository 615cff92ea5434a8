//! Avro, Protobuf and JSON schemas: parsing, canonical text, compatibility and payloads.
//!
//! A [`Schema`] is parsed from its text and the texts of the schemas that it refers to. The size,
//! the depth and the steps of every operation have a limit, and recursive schemas terminate.
//! Out of scope: I/O. No import or `$ref` is read from a file or the network.

mod avro;
mod columns;
mod connect;
mod decimal;
mod incompatibility;
mod invalid;
pub mod json;
mod json_schema;
mod limits;
mod payload;
mod protobuf;
pub mod wire;

pub use columns::{ColumnField, ColumnType, FieldIdentity};
pub use connect::Envelope;
pub use incompatibility::{CANNOT_READ, Incompatibility};
pub use invalid::Invalid;
pub(crate) use limits::Budget;
pub use limits::{DEPTH_MAX, IMPORT_BYTES_MAX, IMPORTS_MAX, TEXT_BYTES_MAX};

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    Avro,
    Protobuf,
    Json,
}

impl Format {
    /// The value of `schemaType` in the registry's API and records.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// The inverse of [`Format::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        let mut formats = [Self::Avro, Self::Protobuf, Self::Json].into_iter();
        formats.find(|format| format.name() == name)
    }
}

/// A schema that another one refers to, under the name that the reference gives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    pub name: String,
    pub text: String,
}

/// A valid schema with its references resolved.
pub struct Schema(Parsed);

enum Parsed {
    Avro(Box<avro::Parsed>),
    Protobuf(Box<protobuf::Parsed>),
    Json(Box<json_schema::Parsed>),
}

impl Schema {
    /// Parses a schema. `imports` holds all transitive references, each after the references that it depends on.
    pub fn parse(format: Format, text: &str, imports: &[Import]) -> Result<Self, Invalid> {
        limits::check_sizes(text, imports)?;
        let text = &clean(text);
        let imports = imports.iter().map(|import| Import {
            name: import.name.clone(),
            text: clean(&import.text),
        });
        let imports = &imports.collect::<Vec<_>>();
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(avro::Parsed::parse(text, imports)?.into()),
            Format::Protobuf => Parsed::Protobuf(protobuf::Parsed::parse(text, imports)?.into()),
            Format::Json => Parsed::Json(json_schema::Parsed::parse(text, imports)?.into()),
        }))
    }

    /// Checks the rules that apply only to new schemas: valid names and defaults in Avro. Stored and imported schemas
    /// can predate these rules, and their records must stay readable.
    pub fn check_new(&self) -> Result<(), Invalid> {
        match &self.0 {
            Parsed::Avro(schema) => schema.check_new(),
            Parsed::Protobuf(_) | Parsed::Json(_) => Ok(()),
        }
    }

    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// The text that the registry stores and returns.
    pub fn canonical(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => schema.canonical(),
            Parsed::Protobuf(schema) => schema.canonical(),
            Parsed::Json(schema) => schema.canonical(),
        }
    }

    /// The text for `normalize=true`, in which elements whose order has no meaning are sorted.
    pub fn normalized(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.normalized(),
            Parsed::Protobuf(schema) => schema.normalized(),
            Parsed::Json(schema) => schema.normalized(),
        }
    }

    /// The text of an Avro schema with the definitions of its referenced types inlined.
    pub fn resolved(&self) -> Result<Option<String>, Invalid> {
        match &self.0 {
            Parsed::Avro(schema) => schema.resolved().map(Some),
            Parsed::Protobuf(_) | Parsed::Json(_) => Ok(None),
        }
    }

    /// Returns the text of the Protobuf file that declares the message types of records. That file is the schema
    /// itself, or its public import if the schema has no messages.
    pub fn record_text(&self) -> Option<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => Some(schema.record_text()),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// The `FileDescriptorProto` of a Protobuf schema, in base64.
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.serialized(),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// Whether both schemas describe the same types once their references are resolved.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Parsed::Avro(one), Parsed::Avro(other)) => one.is_equivalent(other),
            (Parsed::Protobuf(one), Parsed::Protobuf(other)) => one.is_equivalent(other),
            (Parsed::Json(one), Parsed::Json(other)) => one.is_equivalent(other),
            _ => false,
        }
    }

    /// Whether `stored` is the form in which Karapace stores this schema, given the same references. In a schema
    /// written in JSON, Karapace sorts the keys and reformats the numbers. From a Protobuf descriptor, it drops the
    /// services and most options.
    pub fn is_rewritten_as(&self, stored: &Self) -> bool {
        let json = |of: &Self| serde_json::from_str::<serde_json::Value>(of.canonical()).ok();
        match (&self.0, &stored.0) {
            (Parsed::Protobuf(own), Parsed::Protobuf(stored)) => own.is_rewritten_as(stored),
            _ => {
                self.format() == stored.format()
                    && json(self).is_some_and(|own| Some(own) == json(stored))
            }
        }
    }

    /// Returns the reasons why a reader with this schema cannot read data written with `writer`. The list is empty if
    /// the reader can. Fails if the comparison exceeds its limits.
    pub fn incompatibilities(&self, writer: &Self) -> Result<Vec<Incompatibility>, Invalid> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.incompatibilities(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => {
                reader.incompatibilities(writer)
            }
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.incompatibilities(writer),
            _ => Ok(vec![Incompatibility {
                rule: "SCHEMA_TYPE_CHANGED",
                path: String::new(),
                message: format!(
                    "the reader's schema is of type {}, but the writer's is of type {}",
                    self.format().name(),
                    writer.format().name()
                ),
            }]),
        }
    }
}

impl std::fmt::Debug for Schema {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.format().name(), self.canonical())
    }
}

/// Removes what an editor on Windows adds: a byte order mark and carriage returns.
fn clean(text: &str) -> String {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    text.replace("\r\n", "\n")
}
