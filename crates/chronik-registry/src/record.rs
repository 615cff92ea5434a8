//! The records of `_schemas`: JSON keys and values in Confluent's format. A null value is a tombstone, and so
//! is an empty one, which Karapace writes.
//!
//! ```text
//! keytype         other fields of the key     value
//! SCHEMA          subject, version, magic 1   subject, version, id, guid, schemaType, references,
//!                                             metadata, ruleSet, schema, ts, deleted
//! CONFIG          subject, magic 0            subject, compatibilityLevel, normalize, ...
//! MODE            subject, magic 0            subject, mode
//! DELETE_SUBJECT  subject, magic 0            subject, version: soft-deletes the versions up to it,
//!                                             or all without one
//! CLEAR_SUBJECT   subject, magic 0            subject: drops soft-deleted versions; only read
//! CONTEXT         tenant, context, magic 0    tenant, context
//! NOOP            magic 0, chronikMaxId       format 1, maxId: the highest id of the context that
//!                                             `chronikMaxId` names; Confluent's server skips it. With
//!                                             `:lost:TOPIC_ID`, the ids skipped for that topic's losses
//! ```
//!
//! Out of scope: the parsing of schemas. A stored schema need not be valid by today's rules.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::content::{AVRO, Content, Guid, Metadata, Reference, null_as_default};
use crate::settings::{Config, LEVEL_FIELD, Level, Mode};
use crate::state::Version;
use crate::subject::{Subject, VersionKey};

const TENANT: &str = "default";
const MAX_ID_FORMAT: u32 = 1;
const KEY_TYPES: [&str; 7] = [
    "SCHEMA",
    "CONFIG",
    "MODE",
    "DELETE_SUBJECT",
    "CLEAR_SUBJECT",
    "CONTEXT",
    "NOOP",
];

/// A record to append to `_schemas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

impl Record {
    pub(crate) fn schema(version: &Version) -> Self {
        let content = &*version.content;
        let value = SchemaValue {
            subject: Some(version.key.subject.to_string()),
            version: Some(version.key.version),
            id: version.id,
            guid: Some(version.guid.to_string()),
            schema_type: Some(content.schema_type.clone()),
            references: content.references.clone(),
            metadata: content.metadata.clone(),
            rule_set: content.rule_set.clone(),
            schema: Cow::Borrowed(&content.text),
            ts: version.timestamp_ms,
            deleted: version.is_deleted,
            unknown: version.unknown.clone(),
        };
        Self::new(&Key::Schema(version.key.clone()), &value)
    }

    pub(crate) fn config(scope: &Subject, config: &Config) -> Self {
        Self::of_scope(&Key::Config(scope.clone()), scope, config.0.clone())
    }

    pub(crate) fn mode(scope: &Subject, mode: Mode) -> Self {
        let fields = Map::from_iter([("mode".to_owned(), mode.name().into())]);
        Self::of_scope(&Key::Mode(scope.clone()), scope, fields)
    }

    pub(crate) fn delete_subject(last: &VersionKey) -> Self {
        let value = json!({ "subject": last.subject.to_string(), "version": last.version });
        Self::new(&Key::DeleteSubject(last.subject.clone()), &value)
    }

    pub(crate) fn context(context: &Arc<str>) -> Self {
        let value = json!({ "tenant": TENANT, "context": &**context });
        Self::new(&Key::Context(context.clone()), &value)
    }

    pub(crate) fn max_id(context: &Arc<str>, max_id: i32) -> Self {
        let value = json!({ "format": MAX_ID_FORMAT, "maxId": max_id });
        Self::new(&Key::MaxId(context.clone()), &value)
    }

    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }

    fn of_scope(key: &Key, scope: &Subject, mut fields: Map<String, Value>) -> Self {
        if !scope.is_top_level() {
            fields.insert("subject".to_owned(), scope.to_string().into());
        }
        Self::new(key, &fields)
    }

    fn new(key: &Key, value: &impl Serialize) -> Self {
        Self {
            key: key.encode(),
            value: Some(serde_json::to_vec(value).expect("all map keys are strings")),
        }
    }
}

/// A parsed record key. Other registries and releases can serialize the same key to different bytes. Each such byte
/// form is called a spelling of the key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(VersionKey),
    Config(Subject),
    Mode(Subject),
    DeleteSubject(Subject),
    ClearSubject(Subject),
    Context(Arc<str>),
    MaxId(Arc<str>),
}

impl Key {
    /// Serializes the key with the field order of Confluent's server, because compaction compares keys byte by byte.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let quoted = |subject: &Subject| {
            if subject.is_top_level() {
                Value::Null
            } else {
                subject.to_string().into()
            }
        };
        let scoped = |keytype: &str, scope: &Subject| {
            let subject = quoted(scope);
            format!(r#"{{"keytype":"{keytype}","subject":{subject},"magic":0}}"#)
        };
        let text = match self {
            Self::Schema(key) => format!(
                r#"{{"keytype":"SCHEMA","subject":{},"version":{},"magic":1}}"#,
                Value::from(key.subject.to_string()),
                key.version
            ),
            Self::Config(scope) => scoped("CONFIG", scope),
            Self::Mode(scope) => scoped("MODE", scope),
            Self::DeleteSubject(subject) => scoped("DELETE_SUBJECT", subject),
            Self::ClearSubject(scope) => scoped("CLEAR_SUBJECT", scope),
            Self::Context(context) => format!(
                r#"{{"keytype":"CONTEXT","tenant":"{TENANT}","context":{},"magic":0}}"#,
                Value::from(&**context)
            ),
            Self::MaxId(context) => format!(
                r#"{{"keytype":"NOOP","magic":0,"chronikMaxId":{}}}"#,
                Value::from(&**context)
            ),
        };
        text.into_bytes()
    }
}

/// The effect of a decoded record on the state.
pub(crate) enum Change {
    Schema(Version),
    Config(Subject, Config),
    Mode(Subject, Mode),
    DeleteSubject(VersionKey),
    ClearSubject(Subject),
    Context(Arc<str>),
    MaxId(Arc<str>, i32),
    /// The context and id of a schema record that lost a race between concurrent writers in Redpanda. The schema is
    /// ignored, but its id is never assigned again: if the topic was copied and its offsets changed, a valid record can
    /// be mistaken for one that lost a race.
    LostRace(Arc<str>, i32),
    Tombstone,
}

/// Whether Karapace treats this value as a tombstone.
pub(crate) fn is_empty(value: &[u8]) -> bool {
    matches!(value.trim_ascii(), b"" | b"null" | b"\"\"")
}

/// Decodes a record. Returns `None` if the record has no effect: its key type is unknown, or Redpanda discarded it
/// because it lost a race with a concurrent write.
pub(crate) fn decode(
    offset: i64,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<(Key, Change)>, String> {
    let fields: KeyFields = match from_json("key", key) {
        Ok(fields) => fields,
        Err(reason) => {
            let KeyType { keytype } = from_json("key", key)?;
            return if KEY_TYPES.contains(&&*keytype) {
                Err(reason)
            } else {
                Ok(None)
            };
        }
    };
    let subject = fields.subject.as_deref().map(Subject::parse);
    let scope = |subject: Option<Subject>| subject.unwrap_or_else(|| Subject::parse(""));
    let key = match &*fields.keytype {
        "SCHEMA" => subject
            .zip(fields.version)
            .map(|(subject, version)| Key::Schema(VersionKey { subject, version })),
        "CONFIG" => Some(Key::Config(scope(subject))),
        "MODE" => Some(Key::Mode(scope(subject))),
        "DELETE_SUBJECT" => subject.map(Key::DeleteSubject),
        "CLEAR_SUBJECT" => Some(Key::ClearSubject(scope(subject))),
        "CONTEXT" => fields.context.map(|context| Key::Context(context.into())),
        "NOOP" if fields.chronik_max_id.is_some() => fields
            .chronik_max_id
            .map(|context| Key::MaxId(context.into())),
        _ => return Ok(None),
    };
    let key = key.ok_or_else(|| format!("its {} key lacks a field", fields.keytype))?;
    let Some(value) = value else {
        return Ok(Some((key, Change::Tombstone)));
    };
    // Redpanda stores the offset that a write expects to get in the key (`seq`). A record at a higher offset lost a
    // race with a concurrent write, and does not count. A record at a lower offset is valid, because copying a
    // compacted topic lowers the offsets.
    let has_lost = fields.seq.is_some_and(|seq| seq < offset);
    Ok(match decode_value(key.clone(), value) {
        Ok(Change::Schema(lost)) if has_lost => {
            Some((key, Change::LostRace(lost.key.subject.context, lost.id)))
        }
        _ if has_lost => None,
        change => Some((key, change?)),
    })
}

fn decode_value(key: Key, bytes: &[u8]) -> Result<Change, String> {
    Ok(match key {
        Key::Schema(key) => Change::Schema(decode_version(key, bytes)?),
        Key::Config(scope) => {
            let mut fields: Map<String, Value> = from_json("value", bytes)?;
            fields.retain(|name, value| name != "subject" && !value.is_null());
            let level = fields.get(LEVEL_FIELD);
            if let Some(level) = level.filter(|l| l.as_str().and_then(Level::parse).is_none()) {
                return Err(format!("the compatibility level {level} is unknown"));
            }
            Change::Config(scope, Config(fields))
        }
        Key::Mode(scope) => {
            let ModeValue { mode } = from_json("value", bytes)?;
            // An unknown mode from a later release is treated as read-only until an operator sets another mode.
            Change::Mode(scope, Mode::parse(&mode).unwrap_or(Mode::ReadOnly))
        }
        Key::DeleteSubject(subject) => {
            let DeleteSubjectValue { version } = from_json("value", bytes)?;
            Change::DeleteSubject(subject.at(version.unwrap_or(i32::MAX)))
        }
        Key::ClearSubject(scope) => Change::ClearSubject(scope),
        Key::Context(context) => Change::Context(context),
        Key::MaxId(context) => {
            let MaxIdValue { format, max_id } = from_json("value", bytes)?;
            if format != MAX_ID_FORMAT {
                return Err(format!("its format {format} is unknown"));
            }
            Change::MaxId(context, max_id)
        }
    })
}

fn decode_version(key: VersionKey, bytes: &[u8]) -> Result<Version, String> {
    let value: SchemaValue = from_json("value", bytes)?;
    let content = Content {
        schema_type: value.schema_type.unwrap_or_else(|| AVRO.to_owned()),
        text: value.schema.into_owned(),
        references: value.references,
        metadata: value.metadata,
        rule_set: value.rule_set,
    };
    let mut version = Version::new(key, value.id, content, value.ts);
    let stored_guid = value.guid.as_deref().and_then(Guid::parse);
    version.guid = stored_guid.unwrap_or(version.guid);
    version.is_deleted = value.deleted;
    version.unknown = value.unknown;
    Ok(version)
}

fn from_json<'a, T: Deserialize<'a>>(part: &str, bytes: &'a [u8]) -> Result<T, String> {
    serde_json::from_slice(bytes).map_err(|error| format!("its {part} is not valid: {error}"))
}

#[derive(Deserialize)]
struct KeyType<'a> {
    #[serde(borrow)]
    keytype: Cow<'a, str>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyFields<'a> {
    #[serde(borrow)]
    keytype: Cow<'a, str>,
    subject: Option<String>,
    version: Option<i32>,
    context: Option<String>,
    chronik_max_id: Option<String>,
    /// The offset at which a Redpanda node expected its write to land.
    seq: Option<i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaValue<'a> {
    subject: Option<String>,
    version: Option<i32>,
    id: i32,
    guid: Option<String>,
    schema_type: Option<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<Value>,
    schema: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ts: Option<i64>,
    #[serde(default, deserialize_with = "null_as_default")]
    deleted: bool,
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

#[derive(Deserialize)]
struct ModeValue {
    mode: String,
}

#[derive(Deserialize)]
struct DeleteSubjectValue {
    version: Option<i32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MaxIdValue {
    format: u32,
    max_id: i32,
}
