//! Translates the schema ids of records from the source's registry to the target's.
//!
//! The same id usually means another schema in another registry, so an unchanged copy could decode as other data.
//! Out of scope: the ids that Apicurio's serializers put into headers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chronik_client::ProducerRecord;
use chronik_protocol::RecordHeader;
use chronik_registry_client::{
    Definition, Deleted, Registry, RegistryError, Version, escape, qualify,
};
use chronik_schema::Schema;
use chronik_schema::wire::{Framed, KEY_HEADER, SchemaId, VALUE_HEADER, frame, may_be_plain_key};
use serde::Deserialize;

use crate::CopyError;

/// The most ids that are remembered. Binary data can look like any id.
const IDS_MAX: usize = 10_000;
const REFERENCE_DEPTH_MAX: usize = 64;

/// The registries of the source and the target, and the ids that are translated so far.
pub struct Schemas {
    source: Option<Registry>,
    target: Option<Registry>,
    /// Whether schemas are only checked, and not registered.
    is_dry_run: bool,
    /// By the target's subject and the source's id. `None` if the source's registry does not have the id.
    translated: BTreeMap<(String, SchemaId), Option<Translated>>,
    /// The target's version for each subject and version that a schema refers to. `None` if a dry run would register
    /// it.
    references: BTreeMap<(String, i32), Option<i32>>,
    /// The target's subjects that this copy has created, and fills in the order of the source's versions.
    created: BTreeSet<String>,
    pub(crate) registered: BTreeSet<(String, String)>,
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
            may_be_plain_key(header, data?),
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
    /// Either cluster may have no known registry.
    pub fn new(source: Option<Registry>, target: Option<Registry>, is_dry_run: bool) -> Self {
        Self {
            source,
            target,
            is_dry_run,
            translated: BTreeMap::new(),
            references: BTreeMap::new(),
            created: BTreeSet::new(),
            registered: BTreeSet::new(),
            untranslated: 0,
        }
    }

    /// Gives the record the target's ids. `topics` has the topic that it was serialized for, and its destination.
    /// Returns whether the key has changed.
    pub(crate) async fn translate(
        &mut self,
        record: &mut ProducerRecord,
        topics: [&str; 2],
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
        topics: [&str; 2],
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
        let cache_key = (format!("{}-{}", topics[1], part.name), old);
        if !self.translated.contains_key(&cache_key) {
            let payload = may_be_plain.then(|| framed.payload().into_owned());
            let Some(found) = Box::pin(self.resolve(old, part, topics, payload)).await? else {
                return Ok(false);
            };
            if self.translated.len() >= IDS_MAX {
                self.translated.clear();
            }
            self.translated.insert(cache_key.clone(), found);
        }
        let Some(Translated { id, schema }) = &self.translated[&cache_key] else {
            self.untranslated += u64::from(!may_be_plain);
            return Ok(false);
        };
        let is_plain = may_be_plain && !decodes(schema.as_ref(), &framed.payload());
        let Some(id) = id.filter(|id| !is_plain && old != SchemaId::Id(*id)) else {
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
        let source = self.source.clone().expect("the caller has checked it");
        let default_subject = format!("{from}-{}", part.name);
        let definition = match source.schema(id, &default_subject).await {
            Err(error) if error.is_not_found() => return Ok(Some(None)),
            found => found.map_err(CopyError::SourceRegistry)?.0,
        };
        let schema = source.parse(&default_subject, &definition).await.ok();
        if doubtful.is_some_and(|payload| !decodes(schema.as_ref(), &payload)) {
            return Ok(None);
        }
        let target = self
            .target
            .clone()
            .ok_or_else(|| unknown_registry(id, "target", "--target-registry-url"))?;
        let registries = [&source, &target];
        let holder = holder_of(&source, id, &default_subject, from).await;
        let subject = match &holder {
            Some(Holder { subject, .. }) => match subject
                .strip_prefix(from)
                .filter(|rest| rest.starts_with('-'))
            {
                Some(rest) => format!("{to}{rest}"),
                None => subject.clone(),
            },
            None => format!("{to}-{}", part.name),
        };
        if let Some(holder) = holder.filter(|_| !self.is_dry_run) {
            self.register_earlier_versions(registries, &holder, &subject)
                .await?;
        }
        let found = self
            .register(registries, (&default_subject, definition), &subject, 0)
            .await?;
        let is_same_guid = |guid: &Option<String>| guid.as_ref() == Some(&id.to_string());
        let id = found
            .filter(|found| !is_same_guid(&found.guid))
            .map(|found| found.id);
        Ok(Some(Some(Translated { id, schema })))
    }

    /// Fills a new subject in the source's order. Records come in any order, and an old version that is registered
    /// after a newer one would become the subject's latest.
    async fn register_earlier_versions(
        &mut self,
        [source, target]: [&Registry; 2],
        holder: &Holder,
        subject: &str,
    ) -> Result<(), CopyError> {
        if !self.created.contains(subject) {
            if !target
                .live_versions(subject)
                .await
                .map_err(at_target(subject))?
                .is_empty()
            {
                return Ok(());
            }
            self.created.insert(subject.to_owned());
        }
        let numbers = source
            .live_versions(&holder.subject)
            .await
            .map_err(CopyError::SourceRegistry)?;
        for number in numbers
            .into_iter()
            .filter(|number| *number < holder.version)
        {
            let version = source
                .version(&holder.subject, Some(number), Deleted::Hidden)
                .await;
            let definition = version.map_err(CopyError::SourceRegistry)?.definition;
            self.register([source, target], (&holder.subject, definition), subject, 0)
                .await?;
        }
        Ok(())
    }

    /// Returns the target's version of a schema of the source's subject `referrer`, and registers it and its references
    /// if necessary. Returns `None` if a dry run would register it.
    async fn register(
        &mut self,
        [source, target]: [&Registry; 2],
        (referrer, mut definition): (&str, Definition),
        subject: &str,
        depth: usize,
    ) -> Result<Option<Version>, CopyError> {
        if depth > REFERENCE_DEPTH_MAX {
            let cause = format!(
                "the references of {referrer} are nested more than {REFERENCE_DEPTH_MAX} deep"
            );
            return Err(CopyError::SourceRegistry(RegistryError::Schema(cause)));
        }
        let mut has_references = true;
        for reference in &mut definition.references {
            let name = qualify(&reference.subject, referrer);
            let cache_key = (name.clone(), reference.version);
            if !self.references.contains_key(&cache_key) {
                let number = Some(reference.version).filter(|number| *number != -1);
                let version = source.version(&name, number, Deleted::Included).await;
                let referenced = (
                    &*name,
                    version.map_err(CopyError::SourceRegistry)?.definition,
                );
                let found =
                    Box::pin(self.register([source, target], referenced, &name, depth + 1)).await?;
                self.references
                    .insert(cache_key.clone(), found.map(|found| found.version));
            }
            match self.references[&cache_key] {
                Some(version) => reference.version = version,
                None => has_references = false,
            }
        }
        let failed = at_target(subject);
        let look_up = || target.lookup(subject, &definition, false, Deleted::Hidden);
        if has_references && let Some(found) = look_up().await.map_err(&failed)? {
            return Ok(Some(found));
        }
        self.registered
            .insert((subject.to_owned(), definition.schema.clone()));
        if !self.is_dry_run {
            target
                .register(subject, &definition, false)
                .await
                .map_err(&failed)?;
            let missing = RegistryError::Schema(
                "the registry does not find the schema that it has registered".to_owned(),
            );
            return look_up()
                .await
                .and_then(|found| found.ok_or(missing))
                .map(Some)
                .map_err(failed);
        }
        if has_references
            && !target
                .live_versions(subject)
                .await
                .map_err(&failed)?
                .is_empty()
        {
            let reasons = target
                .check(subject, None, &definition, false)
                .await
                .map_err(&failed)?;
            if !reasons.is_empty() {
                return Err(failed(RegistryError::Schema(format!(
                    "it is incompatible: {}",
                    reasons.join("; ")
                ))));
            }
        }
        Ok(None)
    }
}

/// A version that has a schema.
#[derive(Deserialize)]
struct Holder {
    subject: String,
    version: i32,
}

/// Returns the source's version from which the target's subject is derived: that of the topic, or else one that is
/// named after a record type. Returns `None` if only the subjects of other topics have the schema.
async fn holder_of(
    source: &Registry,
    id: SchemaId,
    default_subject: &str,
    topic: &str,
) -> Option<Holder> {
    let SchemaId::Id(id) = id else {
        return None;
    };
    let path = format!(
        "/schemas/ids/{id}/versions?subject={}",
        escape(default_subject)
    );
    let holders: Vec<Holder> = source.get(path).await.ok()?;
    let prefix = format!("{topic}-");
    let rank = |subject: &str| {
        let is_of_a_topic = subject.ends_with("-key") || subject.ends_with("-value");
        match (subject == default_subject, is_of_a_topic) {
            (true, _) => Some(0),
            (false, true) => None,
            (false, false) => Some(if subject.starts_with(&prefix) { 1 } else { 2 }),
        }
    };
    let ranked = holders
        .into_iter()
        .filter_map(|holder| Some((rank(&holder.subject)?, holder)));
    ranked
        .min_by_key(|(rank, _)| *rank)
        .map(|(_, holder)| holder)
}

/// Whether the payload matches the schema. A schema that cannot be parsed matches everything.
fn decodes(schema: Option<&Schema>, payload: &[u8]) -> bool {
    schema.is_none_or(|schema| schema.decode(payload).is_ok())
}

fn at_target(subject: &str) -> impl Fn(RegistryError) -> CopyError {
    move |error| CopyError::TargetRegistry(subject.to_owned(), error)
}

fn unknown_registry(id: SchemaId, cluster: &str, option: &str) -> CopyError {
    CopyError::Unsafe(format!(
        "it has the schema id {id}, which may mean another schema at the target, and the {cluster}'s registry is \
         unknown. Name that registry with {option}, or pass --keep-schema-ids if both clusters use the same one"
    ))
}
