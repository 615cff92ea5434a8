//! Translates the schema ids of records from the source's registry to the target's.
//!
//! The same id usually means another schema in another registry, so an unchanged copy could decode as other data.
//! Out of scope: the ids that Apicurio's serializers put into headers.

mod check;
mod subjects;

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_client::ProducerRecord;
use chronik_protocol::RecordHeader;
use chronik_registry_client::Registry;
use chronik_schema::Schema;
use chronik_schema::wire::{Framed, KEY_HEADER, SchemaId, VALUE_HEADER, frame, may_be_plain};

pub use self::check::SchemaCheck;
use self::subjects::{Original, Subjects};
use crate::{CopyError, CopyOptions};

/// The most ids that are remembered. Binary data can look like any id.
const IDS_MAX: usize = 10_000;

/// The registries of the source and the target, and the ids that are translated so far.
pub struct Schemas {
    source: Option<Registry>,
    target: Option<Registry>,
    subjects: Subjects,
    /// By the target's subject and the source's id. `None` if the source's registry does not have the id.
    translated: BTreeMap<(String, SchemaId), Option<Translated>>,
    /// Whether only the subjects of other topics have an id, by the source's subject and the id.
    foreign: BTreeMap<(String, SchemaId), bool>,
    /// Whether both topics have the same registry.
    is_shared: bool,
    /// The number of keys and values that look like they have a schema id, and were copied unchanged.
    pub(crate) untranslated: u64,
}

struct Translated {
    /// `None` if the id stays: a GUID that both registries share, or in a dry run an id that does not exist yet.
    id: Option<i32>,
    schema: Option<Schema>,
}

/// The key or the value of a record.
#[derive(Clone, Copy)]
struct Part {
    name: &'static str,
    header: &'static str,
}

const KEY: Part = Part {
    name: "key",
    header: KEY_HEADER,
};
const VALUE: Part = Part {
    name: "value",
    header: VALUE_HEADER,
};

impl Part {
    fn header_index(self, headers: &[RecordHeader]) -> Option<usize> {
        headers
            .iter()
            .rposition(|header| header.key == self.header && header.value.is_some())
    }

    /// Splits the data at its schema id. The flag is true if the data may as well be an integer or a UUID.
    fn framed<'a>(
        self,
        data: Option<&'a Bytes>,
        headers: &'a [RecordHeader],
    ) -> Option<(Framed<'a>, bool)> {
        let header = self
            .header_index(headers)
            .and_then(|index| headers[index].value.as_deref());
        Some((
            Framed::detect(header, data?)?.ok()?,
            may_be_plain(header, data?),
        ))
    }
}

/// Whether a record's key or value appears to have a schema id.
pub fn has_schema_id(record: &ProducerRecord) -> bool {
    KEY.framed(record.key.as_ref(), &record.headers)
        .is_some_and(|(_, may_be_plain)| !may_be_plain)
        || VALUE
            .framed(record.value.as_ref(), &record.headers)
            .is_some()
}

impl Schemas {
    /// Either cluster may have no known registry. A dry run registers nothing.
    pub fn new(
        source: Option<Registry>,
        target: Option<Registry>,
        is_dry_run: bool,
        options: &CopyOptions,
    ) -> Self {
        Self {
            source,
            target,
            subjects: Subjects::new(is_dry_run, options.is_forced),
            translated: BTreeMap::new(),
            foreign: BTreeMap::new(),
            is_shared: false,
            untranslated: 0,
        }
    }

    /// For a copy within a cluster. The ids stay, but the target's subjects get the schemas, because some deserializers
    /// look an id up under the topic's subject.
    pub fn within_cluster(registry: Registry, is_dry_run: bool, options: &CopyOptions) -> Self {
        Self {
            is_shared: true,
            ..Self::new(Some(registry.clone()), Some(registry), is_dry_run, options)
        }
    }

    /// Whether only the subjects of other topics have the id.
    async fn is_foreign(&mut self, id: SchemaId, subject: String) -> Result<bool, CopyError> {
        let cache_key = (subject, id);
        if let Some(is_foreign) = self.foreign.get(&cache_key) {
            return Ok(*is_foreign);
        }
        let source = self.source.as_ref().expect("the caller has checked it");
        let is_foreign = source
            .is_foreign(id, &cache_key.0)
            .await
            .map_err(CopyError::SourceRegistry)?;
        if self.foreign.len() >= IDS_MAX {
            self.foreign.clear();
        }
        self.foreign.insert(cache_key, is_foreign);
        Ok(is_foreign)
    }

    /// Gives the record the target's ids. `topics` has the topic whose subjects are copied, the destination, and the
    /// topic that the record was serialized for, which differs for a dead letter. Returns whether the key has changed.
    pub(crate) async fn translate(
        &mut self,
        record: &mut ProducerRecord,
        topics: [&str; 3],
    ) -> Result<bool, CopyError> {
        let ProducerRecord {
            key,
            value,
            headers,
            ..
        } = record;
        let is_key_changed = self.translate_part(KEY, key, headers, topics).await?;
        self.translate_part(VALUE, value, headers, topics).await?;
        Ok(is_key_changed)
    }

    /// Returns whether `data` has changed.
    async fn translate_part(
        &mut self,
        part: Part,
        data: &mut Option<Bytes>,
        headers: &mut [RecordHeader],
        [from, to, origin]: [&str; 3],
    ) -> Result<bool, CopyError> {
        let Some((framed, may_be_plain)) = part.framed(data.as_ref(), headers) else {
            return Ok(false);
        };
        let old = framed.id;
        if self.source.is_none() {
            if self.target.is_some() && !(may_be_plain && part.name == KEY.name) {
                return Err(unknown_registry(old, "source", "--registry-url"));
            }
            self.untranslated += u64::from(!may_be_plain);
            return Ok(false);
        }
        // The subjects of the topic, or of a dead letter's origin, decide. An id of another topic counts only if the
        // data cannot be a number or a UUID, and matches the schema.
        let mut is_foreign = part.header_index(headers).is_none();
        for topic in std::iter::once(from).chain((origin != from).then_some(origin)) {
            is_foreign = is_foreign
                && Box::pin(self.is_foreign(old, format!("{topic}-{}", part.name))).await?;
        }
        let cache_key = (format!("{to}-{}", part.name), old);
        let is_known = self.translated.contains_key(&cache_key);
        if is_foreign && may_be_plain && !is_known {
            return Ok(false);
        }
        let may_be_plain = may_be_plain || is_foreign;
        if !is_known {
            let payload = may_be_plain.then(|| framed.payload().into_owned());
            let Some(found) = Box::pin(self.resolve(old, part, [from, to], payload)).await? else {
                return Ok(false);
            };
            if self.translated.len() >= IDS_MAX {
                self.translated.clear();
            }
            self.translated.insert(cache_key.clone(), found);
        }
        let Some(Translated { id, schema }) = &self.translated[&cache_key] else {
            self.untranslated += u64::from(!may_be_plain && !self.is_shared);
            return Ok(false);
        };
        let is_plain = may_be_plain && !decodes(schema.as_ref(), &framed.payload());
        let Some(id) = id.filter(|id| !is_plain && !self.is_shared && old != SchemaId::Id(*id))
        else {
            return Ok(false);
        };
        let id_bytes = match old {
            SchemaId::Id(_) => 5,
            SchemaId::Guid(_) => 17,
        };
        let header = part.header_index(headers);
        let holder = header.map_or(data, |index| &mut headers[index].value);
        *holder = holder
            .as_ref()
            .map(|bytes| frame(id, &bytes[id_bytes..]).into());
        Ok(header.is_none())
    }

    /// Finds or registers the schema in the target's registry. `doubtful` is the payload of data that may be plain. The
    /// outer result is `None` if it is, so that nothing is registered for it.
    async fn resolve(
        &mut self,
        id: SchemaId,
        part: Part,
        [from, to]: [&str; 2],
        doubtful: Option<Vec<u8>>,
    ) -> Result<Option<Option<Translated>>, CopyError> {
        let source = self.source.as_ref().expect("the caller has checked it");
        let default_subject = format!("{from}-{}", part.name);
        let target_subject = format!("{to}-{}", part.name);
        let definition = match source.schema(id, &default_subject).await {
            Err(error) if error.is_not_found() => {
                return self
                    .check_unknown_id(id, &target_subject, doubtful)
                    .await
                    .map(|()| Some(None));
            }
            found => found.map_err(CopyError::SourceRegistry)?.0,
        };
        let schema = source.parse(&default_subject, &definition).await.ok();
        if doubtful.is_some_and(|payload| !decodes(schema.as_ref(), &payload)) {
            return Ok(None);
        }
        let target = self
            .target
            .as_ref()
            .ok_or_else(|| unknown_registry(id, "target", "--target-registry-url"))?;
        let original = Original::find(source, (id, definition), &default_subject, from).await;
        let subject = match original
            .subject
            .strip_prefix(from)
            .filter(|rest| rest.starts_with('-'))
        {
            Some(rest) => format!("{to}{rest}"),
            None => original.subject.clone(),
        };
        let found = self
            .subjects
            .register([source, target], original, &subject, 0)
            .await?;
        let is_same_guid = |guid: &Option<String>| guid.as_ref() == Some(&id.to_string());
        let id = found
            .filter(|found| !is_same_guid(&found.guid))
            .map(|found| found.id);
        Ok(Some(Some(Translated { id, schema })))
    }

    /// Fails if the target's registry has an id that the source's lacks, because consumers would decode the copy with
    /// it.
    async fn check_unknown_id(
        &self,
        id: SchemaId,
        subject: &str,
        doubtful: Option<Vec<u8>>,
    ) -> Result<(), CopyError> {
        let Some(target) = self.target.as_ref().filter(|_| !self.subjects.is_forced) else {
            return Ok(());
        };
        match target.schema_of_record(id, subject).await {
            Ok((schema, _)) if doubtful.is_none_or(|payload| decodes(Some(&schema), &payload)) => {
                Err(CopyError::Unsafe(format!(
                    "the source's registry lacks its schema id {id}, and the target's has a schema with that id. Check \
                     --registry-url, or pass --force to copy such records unchanged"
                )))
            }
            Err(error) if error.is_outage() => {
                Err(CopyError::TargetRegistry(subject.to_owned(), error))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The number of schemas that were registered, or that a dry run would register.
    pub(crate) fn registered(&self) -> usize {
        self.subjects.registered.len()
    }

    pub(crate) fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.subjects.warnings)
    }
}

/// Whether the payload matches the schema. A schema that cannot be parsed matches everything.
fn decodes(schema: Option<&Schema>, payload: &[u8]) -> bool {
    schema.is_none_or(|schema| schema.decode(payload).is_ok())
}

fn unknown_registry(id: SchemaId, cluster: &str, option: &str) -> CopyError {
    CopyError::Unsafe(format!(
        "it has the schema id {id}, which may mean another schema at the target, and the {cluster}'s registry is \
         unknown. Name that registry with {option}, or pass --keep-schema-ids if both clusters use the same one"
    ))
}
