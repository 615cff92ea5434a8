//! Schemas and versions as the REST API represents them, and the names of subjects in contexts.

use std::path::Path;

use chronik_schema::Format;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::RegistryError;

/// One version of a subject.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Version {
    /// The subject's name. It includes the context, unless that is the default context.
    pub subject: String,
    /// The version number within the subject.
    pub version: i32,
    /// The schema id that records carry.
    pub id: i32,
    /// The schema's GUID. Older registries have no GUIDs.
    pub guid: Option<String>,
    /// Whether the version is soft-deleted. Older registries do not report this.
    pub deleted: Option<bool>,
    /// The schema.
    #[serde(flatten)]
    pub definition: Definition,
}

/// A schema with its type, references, metadata and rules, as it is registered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// The schema's text.
    pub schema: String,
    /// The schema's type. `None` means Avro.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// The schemas that the text imports.
    #[serde(
        default,
        deserialize_with = "null_as_empty",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub references: Vec<Reference>,
    /// The schema's metadata, which this client passes on unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// The schema's rules, which this client passes on unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

/// A version that a schema imports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The name that the schema's text uses.
    pub name: String,
    /// The referenced subject. A name without a context is in the context of the referring schema.
    pub subject: String,
    /// The referenced version. -1 means the latest.
    pub version: i32,
}

impl Definition {
    /// A schema without references.
    pub fn new(format: Format, schema: String) -> Self {
        Self {
            schema,
            schema_type: Some(format.name().to_owned()),
            ..Self::default()
        }
    }

    /// `AVRO`, `PROTOBUF`, `JSON`, or a type of another registry.
    pub fn type_name(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }

    /// The schema's format. Fails for a type that only other registries support.
    pub fn format(&self) -> Result<Format, RegistryError> {
        let name = self.type_name();
        let format = Format::from_name(name);
        format.ok_or_else(|| RegistryError::Schema(format!("the schema type {name} is unknown")))
    }
}

/// The prefix `:.name:` of a subject; empty in the default context.
pub fn context_of(subject: &str) -> &str {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    match end {
        Some(end @ 1..) => &subject[..end + 3],
        _ => "",
    }
}

/// Returns the full name of `subject` when it is referenced from a schema of the subject `referrer`.
pub fn qualify(subject: &str, referrer: &str) -> String {
    match subject.strip_prefix(":.:") {
        Some(name) => name.to_owned(),
        None if subject.starts_with(":.") => subject.to_owned(),
        None => format!("{}{subject}", context_of(referrer)),
    }
}

fn null_as_empty<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Reference>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Guesses the format of a schema from its file extension and its content. The extension is not enough, because many
/// Avro schemas are in `.json` files, and most of them would be invalid as JSON Schemas.
pub fn detect_format(path: &str, text: &str) -> Option<Format> {
    let extension = Path::new(path)
        .extension()
        .unwrap_or_default()
        .to_ascii_lowercase();
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    let kind = json["type"].as_str();
    match extension.to_str() {
        Some("avsc" | "avro") => Some(Format::Avro),
        Some("proto") => Some(Format::Protobuf),
        _ if matches!(kind, Some("record" | "enum" | "fixed" | "map"))
            || json.is_array()
            || json.is_string() =>
        {
            Some(Format::Avro)
        }
        Some("json") => Some(Format::Json),
        _ if json["$schema"].is_string() || kind == Some("object") => Some(Format::Json),
        _ if text.lines().any(|line| line.starts_with("syntax")) => Some(Format::Protobuf),
        _ => None,
    }
}
