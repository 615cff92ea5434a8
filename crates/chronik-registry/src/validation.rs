//! Decides whether the schema id of a produced record belongs to the subject of its topic.
//!
//! A soft-deleted version still belongs to its subject, because consumers can still read it by id. Out of scope:
//! reading ids from records, and caching. The broker does both.

use chronik_schema::wire::SchemaId;
use chronik_schema::{Format, Import, Invalid, Schema};

use crate::content::Guid;
use crate::outline::record_names;
use crate::parser::Parser;
use crate::route::context_name;
use crate::state::{State, Version};
use crate::subject::{DEFAULT_CONTEXT, Subject};

/// Where a schema id is used: in the key or the value of a topic's records.
#[derive(Clone, Copy, Debug)]
pub struct Usage<'a> {
    pub topic: &'a str,
    pub is_key: bool,
    pub strategy: Strategy,
    /// If `None`, the default context is tried first and then all other contexts, as for a read by id.
    pub context: Option<&'a str>,
}

/// How a serializer derives the subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Strategy {
    /// `TOPIC-key` or `TOPIC-value`.
    TopicName,
    /// The full name of the Avro record or of a Protobuf message, or the `title` of the JSON Schema.
    RecordName,
    /// `TOPIC-` followed by the name that `RecordName` uses.
    TopicRecordName,
}

/// Everything that is needed to parse a stored schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub format: Format,
    pub text: String,
    /// The direct and indirect references, dependencies first.
    pub imports: Vec<Import>,
}

impl Source {
    pub fn parse(&self) -> Result<Schema, Invalid> {
        Schema::parse(self.format, &self.text, &self.imports)
    }
}

impl State {
    /// Checks that the id is registered under the subject that `usage` implies. The error is the message for the
    /// producer. With a record name strategy, the check parses the schema, which can take a long time.
    pub fn check_id(&self, id: SchemaId, usage: Usage<'_>) -> Result<(), String> {
        self.find_in_subject(id, usage).map(drop)
    }

    /// Like [`State::check_id`], but also returns the schema.
    pub fn source(&self, id: SchemaId, usage: Usage<'_>) -> Result<Source, String> {
        let version = self.find_in_subject(id, usage)?;
        let source = Parser::new(self).source(&version.key.subject.context, &version.content);
        source.map_err(|error| format!("schema {id} cannot be used: {}", error.message))
    }

    fn find_in_subject(&self, id: SchemaId, usage: Usage<'_>) -> Result<&Version, String> {
        let context = usage.context.map(context_name).transpose();
        let context = context.map_err(|error| error.message)?;
        let contexts = self.used_contexts().map(|other| &**other);
        let contexts = contexts.filter(|other| context.as_deref().is_none_or(|c| c == *other));
        let parser = Parser::new(self);
        let mut refusal = None;
        for other in contexts {
            let Some(holder) = self.holder(id, &Subject::new(other, "")) else {
                continue;
            };
            let names = subject_names(&parser, holder, usage);
            for name in names.iter().flatten() {
                let subject = Subject::new(other, name);
                let subject = self.alias(&subject).unwrap_or(subject);
                let found = self.holder(id, &subject);
                if let Some(version) = found.filter(|_| !subject.is_context()) {
                    return Ok(version);
                }
            }
            refusal.get_or_insert(names);
        }
        let within = context.as_deref().unwrap_or(DEFAULT_CONTEXT);
        if usage.strategy == Strategy::TopicName {
            // Check whether the topic's subject is an alias. The loop above skips contexts that do not contain the id,
            // so it misses an alias in such a context whose target is in another context.
            let subject = Subject::new(within, &topic_subject(usage));
            let target = self.alias(&subject).filter(|target| !target.is_context());
            return target
                .and_then(|target| self.holder(id, &target))
                .ok_or_else(|| not_under(id, &subject));
        }
        Err(match refusal {
            None => format!("schema {id} is not registered"),
            Some(Err(cause)) => format!("schema {id} cannot be used: {cause}"),
            Some(Ok(names)) => match names.first() {
                Some(name) => not_under(id, &Subject::new(within, name)),
                None => format!("schema {id} has no record name to derive a subject from"),
            },
        })
    }

    /// The first version with this id in a subject or context.
    fn holder(&self, id: SchemaId, scope: &Subject) -> Option<&Version> {
        let first = match id {
            SchemaId::Id(id) => self.with_id(id, scope.clone()).next(),
            SchemaId::Guid(guid) => self
                .with_guid_from(Guid::from_bytes(guid), scope.at(i32::MIN))
                .next(),
        };
        first.filter(|version| scope.covers(&version.key.subject))
    }
}

fn not_under(id: SchemaId, subject: &Subject) -> String {
    format!("schema {id} is not registered under the subject '{subject}'")
}

fn topic_subject(usage: Usage<'_>) -> String {
    let part = if usage.is_key { "key" } else { "value" };
    format!("{}-{part}", usage.topic)
}

/// The subjects under which a serializer could have registered the schema.
fn subject_names(
    parser: &Parser<'_>,
    version: &Version,
    usage: Usage<'_>,
) -> Result<Vec<String>, String> {
    let prefix = match usage.strategy {
        Strategy::TopicName => return Ok(vec![topic_subject(usage)]),
        Strategy::RecordName => String::new(),
        Strategy::TopicRecordName => format!("{}-", usage.topic),
    };
    let schema = parser.parse(&version.key.subject.context, &version.content);
    let names = record_names(&schema.map_err(|error| error.message)?);
    Ok(names.iter().map(|name| format!("{prefix}{name}")).collect())
}
