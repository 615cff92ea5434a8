//! Extracts the names that the registry needs from a parsed schema: record names and field names.

use chronik_schema::json::Json;
use chronik_schema::{Format, Schema};
use md5::{Digest, Md5};

/// The names from which the record name strategies derive a subject: the type name of an Avro schema, the `title` of a
/// JSON Schema, or the names of all Protobuf messages.
pub(crate) fn record_names(schema: &Schema) -> Vec<String> {
    match schema.record_text() {
        Some(protobuf) => Declarations::of(&protobuf).messages,
        None => Vec::from_iter(json_name(schema.format(), schema.canonical())),
    }
}

/// Returns the field names of the outermost Avro record, JSON object or Protobuf messages, or `None` for any other kind
/// of schema.
pub(crate) fn top_level_fields(schema: &Schema) -> Option<Vec<String>> {
    if schema.format() == Format::Protobuf {
        return Some(Declarations::of(schema.canonical()).fields);
    }
    let json = Json::parse(schema.canonical()).ok()?;
    match (schema.format(), json.get("fields"), json.get("properties")) {
        (Format::Avro, Some(Json::Array(fields)), _) => {
            let names = fields.iter().filter_map(|f| f.get("name")?.as_str());
            Some(names.map(str::to_owned).collect())
        }
        (Format::Json, _, Some(Json::Object(properties))) => {
            Some(properties.keys().cloned().collect())
        }
        _ => None,
    }
}

/// A digest that is equal for all spellings of the same schema. A lookup uses it to skip non-matching versions without
/// parsing them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint(Option<[u8; 16]>);

impl Fingerprint {
    pub(crate) fn of(schema: &Schema) -> Self {
        if schema.format() == Format::Json {
            let sorted = serde_json::from_str::<serde_json::Value>(schema.canonical()).ok();
            return Self(sorted.map(|json| Md5::digest(json.to_string()).into()));
        }
        let json = Json::parse(schema.canonical()).ok();
        let doc = json.as_ref().and_then(|json| json.get("doc")?.as_str());
        Self(top_level_fields(schema).map(|mut names| {
            names.sort();
            let digest = Md5::new_with_prefix(names.join(" "));
            digest
                .chain_update(doc.unwrap_or_default())
                .finalize()
                .into()
        }))
    }

    pub(crate) fn excludes(self, other: Self) -> bool {
        self.0.zip(other.0).is_some_and(|(own, other)| own != other)
    }
}

fn json_name(format: Format, canonical: &str) -> Option<String> {
    let json = Json::parse(canonical).ok()?;
    let text = |key| json.get(key).and_then(Json::as_str);
    match (format, text("namespace"), text("name")) {
        (Format::Json, ..) => text("title").map(str::to_owned),
        (_, Some(namespace), Some(name)) if !namespace.is_empty() => {
            Some(format!("{namespace}.{name}"))
        }
        (_, _, name) => {
            let primitive = text("type").or_else(|| json.as_str());
            name.or(primitive).map(str::to_owned)
        }
    }
}

/// The messages and fields that a Protobuf file declares.
#[derive(Default)]
struct Declarations {
    /// The full names of all messages, including nested messages.
    messages: Vec<String>,
    /// The field names of the top-level messages.
    fields: Vec<String>,
}

#[derive(Clone, Copy)]
enum Block<'a> {
    Message(&'a str),
    Oneof,
    Other,
}

impl Declarations {
    /// The maximum length of a message's full name. Longer names are skipped, because they cannot be subjects. The
    /// limit also keeps the total size of the names linear in the size of the text.
    const NAME_BYTES_MAX: usize = crate::subject::SUBJECT_BYTES_MAX;

    /// Scans canonical text, which has one declaration per line, indented by two spaces for each enclosing declaration.
    fn of(canonical: &str) -> Self {
        use Block::{Message, Oneof, Other};
        let mut found = Self::default();
        let mut package = None;
        let mut blocks = Vec::new();
        for line in canonical.lines().filter(|line| !line.trim().is_empty()) {
            let declaration = line.trim_start();
            blocks.truncate((line.len() - declaration.len()) / 2);
            let words: Vec<_> = declaration.split([' ', ';']).take(6).collect();
            let block = match (words.as_slice(), blocks.as_slice()) {
                (["message", name, "{" | "{}"], _) => Message(name),
                (["oneof", _, "{"], _) => Oneof,
                (["package", name, ..], []) => {
                    package = Some(*name);
                    Other
                }
                (["option" | "reserved", ..], _) => Other,
                (_, [Message(_)] | [Message(_), Oneof]) => {
                    let name = words.windows(2).find(|pair| pair[1] == "=");
                    found.fields.extend(name.map(|pair| pair[0].to_owned()));
                    Other
                }
                _ => Other,
            };
            blocks.push(block);
            if let Message(_) = block {
                let names = blocks.iter().filter_map(|block| match block {
                    Message(name) => Some(*name),
                    Oneof | Other => None,
                });
                let parts: Vec<_> = package.into_iter().chain(names).collect();
                if parts.iter().map(|part| part.len()).sum::<usize>() <= Self::NAME_BYTES_MAX {
                    found.messages.push(parts.join("."));
                }
            }
        }
        found
    }
}
