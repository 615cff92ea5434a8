//! The content that a schema id identifies: the schema's text, references, metadata and rules. Also computes the GUID
//! of that content.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use md5::{Digest, Md5};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

pub(crate) const AVRO: &str = "AVRO";
pub(crate) const JSON: &str = "JSON";
pub(crate) const PROTOBUF: &str = "PROTOBUF";

/// The metadata property that holds a schema's version number. It is present only if the schema was registered with a
/// version number.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Content {
    /// The schema type, such as `AVRO`. It is a string rather than an enum, because stored records can name a type that
    /// only a plug-in of another registry supports.
    pub(crate) schema_type: String,
    pub(crate) text: String,
    pub(crate) references: Vec<Reference>,
    pub(crate) metadata: Option<Metadata>,
    /// The data contract rules. The registry only stores them, and clients run them.
    pub(crate) rule_set: Option<Value>,
}

impl Content {
    /// Computes the GUID, an MD5 digest of the content. Different contents can have the same GUID, so a GUID match must
    /// be confirmed by comparing the contents.
    pub(crate) fn guid(&self) -> Guid {
        let mut digest = Md5::new();
        digest.update(&self.text);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            digest.update([1]);
            for (path, tags) in &metadata.tags {
                digest.update(path);
                tags.iter().for_each(|tag| digest.update(tag));
            }
            for (key, value) in &metadata.properties {
                digest.update(key);
                digest.update(value);
            }
            metadata.sensitive.iter().for_each(|key| digest.update(key));
        }
        if let Some(rule_set) = &self.rule_set {
            digest.update([2]);
            digest.update(rule_set.to_string());
        }
        Guid(u128::from_be_bytes(digest.finalize().into()))
    }

    /// Removes the rule set if it is empty. A request sends an empty rule set only to avoid inheriting the previous
    /// version's rules, so it need not be stored.
    pub(crate) fn drop_empty_rules(&mut self) {
        let is_empty =
            |rules: &Value| rules.is_null() || rules.as_array().is_some_and(Vec::is_empty);
        self.rule_set.take_if(|set| {
            set.as_object()
                .is_some_and(|set| set.values().all(is_empty))
        });
    }

    pub(crate) fn property(&self, key: &str) -> Option<&str> {
        let metadata = self.metadata.as_ref()?;
        metadata.properties.get(key).map(String::as_str)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    /// The referenced subject. It is in the context of the referring schema, unless it names another context.
    pub(crate) subject: String,
    /// The referenced version, or `-1` for the latest version. Registration replaces `-1` with the actual version
    /// number.
    pub(crate) version: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "null_as_default")]
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "scalars_as_strings")]
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) sensitive: BTreeSet<String>,
    /// Fields of a stored record that this release does not know.
    #[serde(flatten)]
    pub(crate) unknown: Map<String, Value>,
}

impl Metadata {
    /// Merges `later` into `self`. If both have an entry with the same key, the entry of `later` is kept.
    pub(crate) fn merge(mut self, later: Self) -> Self {
        self.tags.extend(later.tags);
        self.properties.extend(later.properties);
        self.sensitive.extend(later.sensitive);
        self
    }
}

/// Merges two rule sets. A rule in `later` replaces the rule of the same name in `earlier`.
pub(crate) fn merge_rule_sets(earlier: Value, later: Value) -> Value {
    let (Value::Object(mut merged), Value::Object(added)) = (earlier, later.clone()) else {
        return later;
    };
    let name = |rule: &Value| rule.get("name").map(Value::to_string);
    for (kind, value) in added {
        match (merged.get_mut(&kind), value) {
            (Some(Value::Array(rules)), Value::Array(added)) => {
                let replaced: BTreeSet<_> = added.iter().map(name).collect();
                rules.retain(|rule| !replaced.contains(&name(rule)));
                rules.extend(added);
            }
            (_, Value::Null) => {}
            (_, value) => _ = merged.insert(kind, value),
        }
    }
    Value::Object(merged)
}

/// Identifies a schema's content across all contexts and registries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Guid(u128);

impl Guid {
    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let groups = text.split('-').map(str::len);
        let digits = text.replace('-', "");
        let is_valid = groups.eq([8, 4, 4, 4, 12]) && digits.bytes().all(|b| b.is_ascii_hexdigit());
        let number = u128::from_str_radix(&digits, 16).ok();
        number.filter(|_| is_valid).map(Self)
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", self.0);
        let groups = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &hex[range]);
        f.write_str(&groups.join("-"))
    }
}

/// Deserializes `null` as the type's default value, because clients and old releases write `null` for an empty list.
pub(crate) fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

fn scalars_as_strings<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let values: BTreeMap<String, Value> = null_as_default(deserializer)?;
    let present = values.into_iter().filter(|(_, value)| !value.is_null());
    present
        .map(|(key, value)| match value {
            Value::String(text) => Ok((key, text)),
            Value::Number(_) | Value::Bool(_) => Ok((key, value.to_string())),
            _ => Err(serde::de::Error::custom(format!(
                "the property '{key}' is not a string"
            ))),
        })
        .collect()
}
