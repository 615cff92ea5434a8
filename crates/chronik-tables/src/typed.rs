//! Decodes keys and values with their schemas, for one round.
//!
//! Invariant: if the schema registry is unavailable, the record waits. It becomes a bad row (one with a `kafka_error`)
//! only on a definite response, such as an unknown schema id. Nothing is cached beyond the round, so the next round
//! finds a schema that was registered late. If the columns lack any part of a key or value, the row also contains the
//! original bytes and the reason.

mod binding;
mod columns;
mod convert;
mod listing;
mod origins;
mod scalar;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_client::FetchedRecord;
use chronik_iceberg::data_file::Value;
use chronik_registry_client::{Deleted, Format, Registry, RegistryError, within_lookup_timeout};
use chronik_schema::wire::{self, Framed, KEY_HEADER, SchemaId, VALUE_HEADER};
use chronik_schema::{ColumnType, Envelope, Schema};

use self::binding::Binding;
pub(crate) use self::columns::Columns;
use crate::Error;
use crate::rows::{self, Decoded};

/// When either limit is exceeded, a round clears its schema cache and looks the schemas up again.
const SCHEMAS_MAX: usize = 256;
const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// The maximum number of cached bindings. A Protobuf schema needs one for each message type that records use.
const BINDINGS_MAX: usize = 64;
const TYPE_NAME_CHARS_MAX: usize = 500;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Key(SchemaId),
    Value(SchemaId),
    /// The source for a key that [may be plain](wire::may_be_plain). It has no schema if the id is another topic's.
    DoubtfulKey(SchemaId),
    /// The source for a value without a schema id: the latest version of the topic's subject, if that is a JSON Schema.
    Latest,
}

#[derive(Clone)]
enum Lookup {
    Found(SchemaId, Arc<Schema>),
    Missing,
    Unusable(String),
}

/// The type that determines the columns of a value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ValueType {
    /// A registered schema, and the index of the message within it.
    Registered(Source, usize),
    /// The text of the schema in a Kafka Connect envelope.
    Embedded(String),
}

struct Bound {
    binding: Binding,
    type_name: Option<Arc<str>>,
}

/// Turns a topic's records into rows, and adds the columns that they need.
pub(crate) struct Converter<'a> {
    registry: Option<&'a Registry>,
    topic: &'a str,
    pub(crate) columns: Columns,
    schemas: BTreeMap<Source, Lookup>,
    schema_bytes: usize,
    bindings: BTreeMap<ValueType, Bound>,
}

/// A key or value as JSON, with the schema that decoded it.
struct Payload<'r> {
    bytes: Cow<'r, [u8]>,
    json: String,
    /// Describes the part of the original that the JSON lacks.
    loss: Option<String>,
    id: SchemaId,
    schema: Arc<Schema>,
    source: Source,
    /// The index of the message within the schema, which selects a value's columns. It is 0 for a key, because a key is
    /// stored as JSON.
    message: usize,
}

/// `Ok(None)` for a key or value without a schema; an error is the reason for a bad row.
type Decoding<'r> = Result<Option<Payload<'r>>, String>;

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

    /// Converts a record to a row, and adds any columns that it needs. The row matches the updated [`Self::columns`].
    pub(crate) async fn row<'r>(
        &mut self,
        record: &'r FetchedRecord,
    ) -> Result<Vec<Value<'r>>, Error> {
        let mut decoded = Decoded::default();
        let key = self.decode(record, true).await?;
        let value = self.decode(record, false).await?;
        let may_be_plain = record
            .key
            .as_deref()
            .is_some_and(|key| wire::may_be_plain(header(record, KEY_HEADER), key));
        decoded.keeps_key_bytes = may_be_plain;
        match key {
            Ok(Some(key)) => {
                decoded.key = Some(key.json);
                decoded.keeps_key_bytes |= key.loss.is_some();
                decoded.errors.extend(
                    key.loss
                        .filter(|_| !may_be_plain)
                        .map(|loss| format!("key: {loss}")),
                );
            }
            Ok(None) if self.columns.keeps_envelopes() => {}
            Ok(None) => {
                decoded.key = self
                    .envelope(record.key.as_deref())
                    .map(|key| key.payload.to_string())
            }
            Err(_) if may_be_plain => {}
            Err(reason) => decoded.errors.push(format!("key: {reason}")),
        }
        if value.is_err()
            && let Ok(Some((Source::Value(id), _))) = source_of(record, false)
        {
            decoded.schema_id = Some(id);
        }
        let filled = value.and_then(|value| match value {
            Some(value) => self.fill(value, &mut decoded),
            None => self
                .envelope(record.value.as_deref())
                .map_or(Ok(()), |envelope| {
                    self.fill_from_envelope(envelope, &mut decoded)
                }),
        });
        if let Err(reason) = filled {
            decoded.errors.push(format!("value: {reason}"));
        }
        Ok(rows::of_record(record, decoded, &self.columns.own))
    }

    /// Looks up the schemas of a record. The record is dropped first, so that it holds no memory during the lookup.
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

    fn fill(&mut self, value: Payload<'_>, decoded: &mut Decoded) -> Result<(), String> {
        let schema = &value.schema;
        let key = ValueType::Registered(value.source, value.message);
        decoded.schema_id = Some(value.id);
        if !self.bindings.contains_key(&key) {
            let is_whole = schema.format() == Format::Avro && self.columns.keeps_unions_whole();
            let root = schema.column_type(if is_whole { 0 } else { value.message });
            self.bind(
                key.clone(),
                &root.map_err(|cause| cause.to_string())?,
                schema.type_name(value.message),
            );
            self.columns.note_registry();
        }
        let bound = &self.bindings[&key];
        let is_text = schema.format() == Format::Json;
        decoded.type_name.clone_from(&bound.type_name);
        let (json, repeated) = convert::parse(&value.json)?;
        let (typed, losses) = convert::row(&bound.binding, json, is_text);
        let (allowed, forbidden) = match losses.undeclared {
            // An undeclared field that the schema allows gets only a note. A table of format 1 has no column for notes,
            // so there the field is an error.
            Some(field)
                if !self.columns.own.is_empty() && schema.validate(&value.bytes).is_ok() =>
            {
                (Some(field), None)
            }
            undeclared => (None, undeclared),
        };
        let error = value.loss.or(repeated).or(losses.misfit).or(forbidden);
        decoded.typed = typed;
        decoded.note = allowed
            .or(losses.inexact)
            .map(|note| format!("value: {note}"));
        decoded.has_whole_value = error.is_none() && decoded.note.is_none();
        decoded.value_json = (is_text && !decoded.has_whole_value).then_some(value.json);
        error.map_or(Ok(()), Err)
    }

    /// Parses a Kafka Connect envelope. Always returns `None` for a table of format 1.
    fn envelope(&self, bytes: Option<&[u8]>) -> Option<Envelope> {
        let bytes =
            bytes.filter(|bytes| !self.columns.own.is_empty() && Envelope::may_be(bytes))?;
        let (json, loss) = convert::parse(str::from_utf8(bytes).ok()?).ok()?;
        Envelope::of(json).filter(|_| loss.is_none())
    }

    fn fill_from_envelope(
        &mut self,
        envelope: Envelope,
        decoded: &mut Decoded,
    ) -> Result<(), String> {
        let text = envelope.schema.to_string();
        let bytes = text.len();
        let key = ValueType::Embedded(text);
        if !self.bindings.contains_key(&key) {
            self.clear_cache_if_full();
            self.schema_bytes += bytes;
            self.bind(key.clone(), &envelope.column_type(), envelope.type_name());
        }
        let bound = &self.bindings[&key];
        let (typed, losses) = convert::row(&bound.binding, envelope.payload, true);
        let error = losses.misfit.or(losses.undeclared);
        decoded.typed = typed;
        decoded.type_name = bound.type_name.clone();
        decoded.note = losses.inexact.map(|note| format!("value: {note}"));
        decoded.has_whole_value =
            error.is_none() && decoded.note.is_none() && !self.columns.keeps_envelopes();
        error.map_or(Ok(()), Err)
    }

    fn bind(&mut self, key: ValueType, root: &ColumnType, type_name: Option<&str>) {
        let last_id = self.columns.last_id();
        let binding = self.columns.bind(root);
        // Clear the cached bindings if columns were added, because each binding stores leaf column counts that may now
        // be too low.
        if self.columns.last_id() != last_id || self.bindings.len() >= BINDINGS_MAX {
            self.bindings.clear();
        }
        let type_name = type_name.map(|name| format!("{name:.TYPE_NAME_CHARS_MAX$}").into());
        self.bindings.insert(key, Bound { binding, type_name });
    }

    async fn decode<'r>(
        &mut self,
        record: &'r FetchedRecord,
        is_key: bool,
    ) -> Result<Decoding<'r>, Error> {
        let Some(registry) = self.registry else {
            return Ok(Ok(None));
        };
        let (source, payload) = match source_of(record, is_key) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(Ok(None)),
            Err(reason) => return Ok(Err(reason)),
        };
        let name = || match source {
            Source::Key(id) | Source::DoubtfulKey(id) | Source::Value(id) => format!("schema {id}"),
            Source::Latest => "the subject's latest schema".to_owned(),
        };
        let (id, schema) = match self.look_up(registry, source).await? {
            Lookup::Found(id, schema) => (id, schema),
            Lookup::Missing if source == Source::Latest => return Ok(Ok(None)),
            Lookup::Missing => return Ok(Err(format!("the registry has no {}", name()))),
            Lookup::Unusable(cause) => return Ok(Err(format!("{}: {cause}", name()))),
        };
        let decoded = schema.decode_with_loss(&payload).and_then(|(json, loss)| {
            Ok(Some(Payload {
                json,
                loss,
                id,
                message: if is_key {
                    0
                } else {
                    schema.message_of(&payload)?
                },
                schema,
                source,
                bytes: payload,
            }))
        });
        Ok(decoded.map_err(|cause| format!("the bytes do not match {}: {cause}", name())))
    }

    fn clear_cache_if_full(&mut self) {
        if self.schemas.len() >= SCHEMAS_MAX || self.schema_bytes > SCHEMA_BYTES_MAX {
            self.schemas = BTreeMap::new();
            self.schema_bytes = 0;
            self.bindings.clear();
        }
    }

    async fn look_up(&mut self, registry: &Registry, source: Source) -> Result<Lookup, Error> {
        if let Some(lookup) = self.schemas.get(&source) {
            return Ok(lookup.clone());
        }
        self.clear_cache_if_full();
        let fetched = within_lookup_timeout(Box::pin(fetch(registry, self.topic, source))).await;
        let lookup = match fetched {
            Ok(Some((id, (schema, bytes)))) => {
                self.schema_bytes += bytes;
                Lookup::Found(id, Arc::new(schema))
            }
            Ok(None) => Lookup::Missing,
            Err(error) if error.is_not_found() => Lookup::Missing,
            // Treat any 404 for a GUID as a missing schema. Older registries have no route for GUIDs, and binary data
            // can look as if it began with a schema GUID.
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

/// The source of the schema of a key or value, and the bytes to decode with that schema.
type Sourced<'r> = (Source, Cow<'r, [u8]>);

fn source_of(record: &FetchedRecord, is_key: bool) -> Result<Option<Sourced<'_>>, String> {
    let (name, bytes) = if is_key {
        (KEY_HEADER, &record.key)
    } else {
        (VALUE_HEADER, &record.value)
    };
    let Some(bytes) = bytes.as_deref() else {
        return Ok(None);
    };
    Ok(
        match Framed::detect(header(record, name), bytes).transpose()? {
            Some(framed) if is_key && wire::may_be_plain(header(record, name), bytes) => {
                Some((Source::DoubtfulKey(framed.id), framed.payload()))
            }
            Some(framed) if is_key => Some((Source::Key(framed.id), framed.payload())),
            Some(framed) => Some((Source::Value(framed.id), framed.payload())),
            None if is_key => None,
            None => Some((Source::Latest, bytes.into())),
        },
    )
}

/// Fetches a schema from the registry, and returns it with its id and the size of its definitions.
async fn fetch(
    registry: &Registry,
    topic: &str,
    source: Source,
) -> Result<Option<(SchemaId, (Schema, usize))>, RegistryError> {
    let key = format!("{topic}-key");
    let value = format!("{topic}-value");
    match source {
        Source::Key(id) => Ok(Some((id, registry.schema_of_record(id, &key).await?))),
        Source::Value(id) => Ok(Some((id, registry.schema_of_record(id, &value).await?))),
        Source::DoubtfulKey(id) => {
            let schema = registry.schema_of_record(id, &key).await?;
            Ok((!registry.is_foreign(id, &key).await?).then_some((id, schema)))
        }
        Source::Latest => {
            let version = registry.version(&value, None, Deleted::Hidden).await?;
            let latest = version.definition;
            if latest.format()? != Format::Json {
                return Ok(None);
            }
            let schema = registry.parse(&value, &latest).await?;
            Ok(Some((
                SchemaId::Id(version.id),
                (schema, latest.schema.len()),
            )))
        }
    }
}

fn header<'r>(record: &'r FetchedRecord, name: &str) -> Option<&'r [u8]> {
    let header = record.headers.iter().rfind(|header| header.key == name);
    header?.value.as_deref()
}
