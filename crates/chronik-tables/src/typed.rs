//! Decodes keys and values with their schemas, for one round.
//!
//! Keeps: a registry that cannot answer delays the record, and only a definite answer makes a bad row. Nothing
//! outlives the round, so a schema that is registered late is found by the next one.
//! Absent: Protobuf fields that the record's own schema does not declare, which are dropped.

mod binding;
mod columns;
mod convert;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_client::FetchedRecord;
use chronik_iceberg::data_file::Value;
use chronik_registry_client::{Deleted, Format, Registry, RegistryError, within_lookup_timeout};
use chronik_schema::Schema;
use chronik_schema::wire::{Framed, KEY_HEADER, SchemaId, VALUE_HEADER, may_be_plain_key};

use self::binding::Binding;
pub(crate) use self::columns::Columns;
use crate::Error;
use crate::rows::{self, Decoded};

/// Beyond either, a round forgets its schemas and looks them up again.
const SCHEMAS_MAX: usize = 256;
const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// A Protobuf schema has one for each message that records use.
const BINDINGS_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Key(SchemaId),
    Value(SchemaId),
    /// For a value without an id: the latest version of the topic's subject, if that is a JSON Schema.
    Latest,
}

#[derive(Clone)]
enum Lookup {
    Found(Arc<Schema>),
    Missing,
    Unusable(String),
}

/// Turns a topic's records into rows, and adds the columns that they need.
pub(crate) struct Converter<'a> {
    registry: Option<&'a Registry>,
    topic: &'a str,
    pub(crate) columns: Columns,
    schemas: BTreeMap<Source, Lookup>,
    schema_bytes: usize,
    /// By the schema and its message.
    bindings: BTreeMap<(Source, usize), Binding>,
}

/// A key or value as JSON, with the schema that has decoded it.
struct Payload {
    json: String,
    schema: Arc<Schema>,
    source: Source,
    /// Selects a value's columns. It is 0 for a key, which stays JSON.
    message: usize,
}

/// `Ok(None)` for a part without a schema; an error is the reason for a bad row.
type Decoding = Result<Option<Payload>, String>;

impl<'a> Converter<'a> {
    pub(crate) fn new(registry: Option<&'a Registry>, topic: &'a str, columns: Columns) -> Self {
        Self {
            registry,
            topic,
            columns,
            schemas: BTreeMap::new(),
            schema_bytes: 0,
            bindings: BTreeMap::new(),
        }
    }

    /// The row has the columns that [`Self::columns`] has afterwards.
    pub(crate) async fn row<'r>(
        &mut self,
        record: &'r FetchedRecord,
    ) -> Result<Vec<Value<'r>>, Error> {
        let mut decoded = Decoded::default();
        let key = self.decode(record, true).await?;
        let value = self.decode(record, false).await?;
        let may_be_plain = (record.key.as_deref())
            .is_some_and(|key| may_be_plain_key(header(record, KEY_HEADER), key));
        decoded.keeps_key_bytes = may_be_plain;
        match key {
            Ok(key) => decoded.key = key.map(|key| key.json),
            Err(_) if may_be_plain => {}
            Err(reason) => decoded.errors.push(format!("key: {reason}")),
        }
        let filled = value.and_then(|value| match value {
            Some(value) => self.fill(&value, &mut decoded),
            None => Ok(()),
        });
        if let Err(reason) = filled {
            decoded.errors.push(format!("value: {reason}"));
        }
        Ok(rows::of_record(record, decoded))
    }

    /// Looks up the schemas of a record, which is not held meanwhile.
    pub(crate) async fn prepare(&mut self, record: FetchedRecord) -> Result<(), Error> {
        let Some(registry) = self.registry else {
            return Ok(());
        };
        let sources = [true, false].map(|is_key| Some(source_of(&record, is_key).ok()??.0));
        drop(record);
        for source in sources.into_iter().flatten() {
            self.look_up(registry, source).await?;
        }
        Ok(())
    }

    fn fill(&mut self, value: &Payload, decoded: &mut Decoded) -> Result<(), String> {
        let key = (value.source, value.message);
        if !self.bindings.contains_key(&key) {
            let root = value.schema.column_type(value.message);
            let last_id = self.columns.last_id();
            let binding = self.columns.bind(&root.map_err(|cause| cause.to_string())?);
            // The others count the leaves of a narrower table.
            if self.columns.last_id() != last_id || self.bindings.len() >= BINDINGS_MAX {
                self.bindings.clear();
            }
            self.bindings.insert(key, binding);
        }
        let json = convert::parse(&value.json)?;
        let (typed, misfit) = convert::row(&self.bindings[&key], json);
        (decoded.typed, decoded.has_whole_value) = (typed, misfit.is_none());
        misfit.map_or(Ok(()), Err)
    }

    async fn decode(&mut self, record: &FetchedRecord, is_key: bool) -> Result<Decoding, Error> {
        let Some(registry) = self.registry else {
            return Ok(Ok(None));
        };
        let (source, payload) = match source_of(record, is_key) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(Ok(None)),
            Err(reason) => return Ok(Err(reason)),
        };
        let name = || match source {
            Source::Key(id) | Source::Value(id) => format!("schema {id}"),
            Source::Latest => "the subject's latest schema".to_owned(),
        };
        let schema = match self.look_up(registry, source).await? {
            Lookup::Found(schema) => schema,
            Lookup::Missing if source == Source::Latest => return Ok(Ok(None)),
            Lookup::Missing => return Ok(Err(format!("the registry has no {}", name()))),
            Lookup::Unusable(cause) => return Ok(Err(format!("{}: {cause}", name()))),
        };
        let decoded = schema.decode(&payload).and_then(|json| {
            Ok(Some(Payload {
                json,
                message: if is_key {
                    0
                } else {
                    schema.message_of(&payload)?
                },
                schema,
                source,
            }))
        });
        Ok(decoded.map_err(|cause| format!("the bytes do not match {}: {cause}", name())))
    }

    async fn look_up(&mut self, registry: &Registry, source: Source) -> Result<Lookup, Error> {
        if let Some(lookup) = self.schemas.get(&source) {
            return Ok(lookup.clone());
        }
        if self.schemas.len() >= SCHEMAS_MAX || self.schema_bytes > SCHEMA_BYTES_MAX {
            (self.schemas, self.schema_bytes) = (BTreeMap::new(), 0);
            self.bindings.clear();
        }
        let fetched = within_lookup_timeout(Box::pin(fetch(registry, self.topic, source))).await;
        let lookup = match fetched {
            Ok(Some((schema, bytes))) => {
                self.schema_bytes += bytes;
                Lookup::Found(Arc::new(schema))
            }
            Ok(None) => Lookup::Missing,
            Err(error) if error.is_not_found() => Lookup::Missing,
            // Binary data can begin like a GUID, for which older registries have no route.
            Err(error)
                if error.status() == Some(404)
                    && matches!(
                        source,
                        Source::Key(SchemaId::Guid(_)) | Source::Value(SchemaId::Guid(_))
                    ) =>
            {
                Lookup::Missing
            }
            Err(RegistryError::Schema(cause)) => Lookup::Unusable(cause),
            Err(error) => return Err(Error::Registry(error)),
        };
        self.schemas.insert(source, lookup.clone());
        Ok(lookup)
    }
}

/// Where the schema of a key or value comes from, and the bytes that it decodes.
type Sourced<'r> = (Source, Cow<'r, [u8]>);

fn source_of(record: &FetchedRecord, is_key: bool) -> Result<Option<Sourced<'_>>, String> {
    let (name, bytes) = match is_key {
        true => (KEY_HEADER, &record.key),
        false => (VALUE_HEADER, &record.value),
    };
    let Some(bytes) = bytes.as_deref() else {
        return Ok(None);
    };
    Ok(
        match Framed::detect(header(record, name), bytes).transpose()? {
            Some(framed) if is_key => Some((Source::Key(framed.id), framed.payload())),
            Some(framed) => Some((Source::Value(framed.id), framed.payload())),
            None if is_key => None,
            None => Some((Source::Latest, bytes.into())),
        },
    )
}

/// With the size of its texts.
async fn fetch(
    registry: &Registry,
    topic: &str,
    source: Source,
) -> Result<Option<(Schema, usize)>, RegistryError> {
    let (key, value) = (format!("{topic}-key"), format!("{topic}-value"));
    match source {
        Source::Key(id) => registry.schema_of_record(id, &key).await.map(Some),
        Source::Value(id) => registry.schema_of_record(id, &value).await.map(Some),
        Source::Latest => {
            let latest = registry
                .version(&value, None, Deleted::Hidden)
                .await?
                .definition;
            if latest.format()? != Format::Json {
                return Ok(None);
            }
            let schema = registry.parse(&value, &latest).await?;
            Ok(Some((schema, latest.schema.len())))
        }
    }
}

fn header<'r>(record: &'r FetchedRecord, name: &str) -> Option<&'r [u8]> {
    let header = record.headers.iter().rfind(|header| header.key == name);
    header?.value.as_deref()
}
