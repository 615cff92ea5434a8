//! The registry's state and its queries. The maps are persistent data structures, which share memory between clones, so
//! a snapshot of the state is cheap. Every lookup by subject, id, GUID or content takes logarithmic time.
//!
//! The `replay` module applies records to the state, and the `removal` module builds the records that remove parts of
//! it.

mod removal;
mod replay;

use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, OrdSet};
use serde_json::{Map, Value};

use crate::content::{Content, Guid};
use crate::outline::Fingerprint;
use crate::record::Key;
use crate::settings::{Config, LEVEL_FIELD, Mode};
use crate::subject::{GLOBAL_CONTEXT, Subject, VersionKey};

/// The state that results from replaying `_schemas`. A clone shares all memory with the original.
#[derive(Clone, Default)]
pub struct State {
    /// The versions of each subject. This map and the indexes include soft-deleted versions.
    subjects: OrdMap<Subject, Versions>,
    version_count: usize,
    by_id: OrdSet<(i32, VersionKey)>,
    /// Indexes each version under its GUID, and also under its `digest` if that differs.
    by_guid: OrdSet<(Guid, VersionKey)>,
    /// Pairs of a referenced version and a version that refers to it.
    referrers: OrdSet<(VersionKey, VersionKey)>,
    /// The id counters of each context. An entry stays when its context is deleted, so that the context's ids are not
    /// reused.
    ids: OrdMap<Arc<str>, Ids>,
    /// The number of schema ids that were skipped because the `_schemas` topic lost records. Each key is
    /// `LOSSES_PREFIX` followed by the topic id.
    skipped: OrdMap<Arc<str>, i32>,
    /// The contexts that have a CONTEXT record.
    contexts: OrdSet<Arc<str>>,
    configs: OrdMap<Subject, Arc<Config>>,
    modes: OrdMap<Subject, Mode>,
    /// Record keys in the log whose bytes differ from the output of [`Key::encode`] and that have no tombstone yet.
    /// Compaction compares keys byte by byte, so each such spelling needs its own tombstone.
    spellings: OrdSet<(Key, Vec<u8>)>,
    /// Versions that replay left out of the state, although their records have no tombstone. Either another schema
    /// already had their id, or a CLEAR_SUBJECT record removed them.
    dropped: OrdSet<VersionKey>,
    /// Versions that were dropped because another schema already had their id. Entries can be stale, so a key counts
    /// only if it is still in `dropped`.
    duplicates: OrdSet<(i32, VersionKey)>,
    /// The dropped versions that could reappear, and claim their id, if the topic is replayed after compaction.
    /// Compaction can remove the record that caused them to be dropped.
    unstable: OrdSet<VersionKey>,
    /// Settings that replay removed together with their subject's last version, as Karapace does. Their records have no
    /// tombstone yet.
    dropped_settings: OrdSet<Key>,
    /// The reason why each unreadable record could not be read, by record key. A later record with the same key
    /// replaces the entry.
    unreadable: OrdMap<Vec<u8>, String>,
    /// Describes the first loss of records that no later record can repair. While it is set, writes are refused.
    damage: Option<Arc<str>>,
    bytes: usize,
}

impl State {
    /// The number of subjects, including soft-deleted subjects.
    pub fn subject_count(&self) -> usize {
        self.subjects.len()
    }

    /// The number of versions, including soft-deleted versions.
    pub fn version_count(&self) -> usize {
        self.version_count
    }

    /// Returns the reason why writes are refused, if they are. An unreadable or lost record blocks writes, because it
    /// may have assigned an id.
    pub fn write_block(&self) -> Option<String> {
        let damage = self.damage.as_deref().map(str::to_owned);
        damage.or_else(|| self.unreadable.values().next().cloned())
    }

    /// Returns the reason why Chronik should not take over the topic in its current state, if there is one: writes
    /// would be blocked, or a version would be lost.
    pub fn handover_block(&self) -> Option<String> {
        self.write_block().or_else(|| {
            let mut duplicates = self.duplicates.iter();
            let (id, key) = duplicates.find(|(_, key)| self.dropped.contains(key))?;
            let holder = self.with_id(*id, key.subject.whole_context()).next()?;
            Some(format!(
                "{} and {key} are different schemas with the id {id}",
                holder.key
            ))
        })
    }

    /// An estimate of the memory of the versions and settings.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn version(&self, key: &VersionKey) -> Option<&Version> {
        let versions = self.subjects.get(&key.subject)?;
        versions.all.get(&key.version).map(|version| &**version)
    }

    /// The versions of a subject in ascending order.
    pub(crate) fn versions(
        &self,
        subject: &Subject,
        filter: Filter,
    ) -> Box<dyn DoubleEndedIterator<Item = &Version> + '_> {
        let Some(Versions { all, live }) = self.subjects.get(subject) else {
            return Box::new(std::iter::empty());
        };
        if filter == Filter::Live {
            return Box::new(live.iter().filter_map(|number| Some(&**all.get(number)?)));
        }
        let all = all.values().map(|version| &**version);
        Box::new(all.filter(move |version| filter.admits(version)))
    }

    pub(crate) fn latest(&self, subject: &Subject) -> Option<&Version> {
        let Versions { all, live } = self.subjects.get(subject)?;
        all.get(live.get_max()?).map(|version| &**version)
    }

    /// Whether the subject exists and matches `filter`. A subject counts as soft-deleted when all its versions are
    /// soft-deleted.
    pub(crate) fn has_subject(&self, subject: &Subject, filter: Filter) -> bool {
        let versions = self.subjects.get(subject);
        versions.is_some_and(|versions| match filter {
            Filter::All => true,
            Filter::Live => !versions.live.is_empty(),
            Filter::Deleted => versions.live.is_empty(),
        })
    }

    /// The subjects of the prefix's context whose names start with the prefix's name.
    pub(crate) fn subjects_with_prefix(&self, prefix: Subject) -> impl Iterator<Item = &Subject> {
        let subjects = self.subjects.range(prefix.clone()..).map(|(key, _)| key);
        subjects.take_while(move |subject| {
            subject.context == prefix.context && subject.name.starts_with(&*prefix.name)
        })
    }

    /// Returns `scope` itself if it is a subject, or all of its subjects if it is a context.
    pub(crate) fn subjects_in<'a>(
        &'a self,
        scope: &'a Subject,
    ) -> impl Iterator<Item = &'a Subject> {
        let subjects = self.subjects_with_prefix(scope.clone());
        subjects.take_while(|subject| scope.covers(subject))
    }

    /// The versions with this id in the context of the subject `from`, in subject order and starting at `from`.
    pub(crate) fn with_id(&self, id: i32, from: Subject) -> impl Iterator<Item = &Version> {
        let entries = self.by_id.range((id, from.at(i32::MIN))..);
        entries
            .take_while(move |(other, key)| *other == id && key.subject.context == from.context)
            .filter_map(|(_, key)| self.version(key))
    }

    /// The versions with this GUID in all contexts.
    pub(crate) fn with_guid(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        self.with_guid_from(guid, Subject::new("", "").at(i32::MIN))
    }

    /// The versions with this content in a subject or context.
    pub(crate) fn with_content(
        &self,
        content: &Content,
        scope: &Subject,
    ) -> impl Iterator<Item = &Version> {
        self.with_guid_from(content.guid(), scope.at(i32::MIN))
            .take_while(|version| scope.covers(&version.key.subject))
            .filter(move |version| *version.content == *content)
    }

    pub(crate) fn with_guid_from(
        &self,
        guid: Guid,
        from: VersionKey,
    ) -> impl Iterator<Item = &Version> {
        let entries = self.by_guid.range((guid, from)..);
        entries
            .take_while(move |(other, _)| *other == guid)
            .filter_map(|(_, key)| self.version(key))
    }

    /// The versions that refer to `target` directly, including soft-deleted versions.
    pub(crate) fn referrers(&self, target: &VersionKey) -> impl Iterator<Item = &Version> {
        let first = (target.clone(), Subject::new("", "").at(i32::MIN));
        let pairs = self.referrers.range(first..);
        pairs
            .take_while(move |(other, _)| other == target)
            .filter_map(|(_, key)| self.version(key))
    }

    /// The highest schema id that the context has ever used, or 0. The result is at least the number of ids that were
    /// skipped after losses of records. This protects a context whose records were all lost, because it may have used
    /// any of the skipped ids.
    pub(crate) fn max_id(&self, context: &str) -> i32 {
        self.ids
            .get(context)
            .map_or(0, |ids| ids.max)
            .max(self.skipped_ids())
    }

    /// Every context that ever had a schema, in order. The default context is first.
    pub(crate) fn used_contexts(&self) -> impl Iterator<Item = &Arc<str>> {
        self.ids.keys()
    }

    pub(crate) fn recorded_contexts(&self) -> &OrdSet<Arc<str>> {
        &self.contexts
    }

    pub(crate) fn own_config(&self, scope: &Subject) -> Option<&Config> {
        self.configs.get(scope).map(|config| &**config)
    }

    /// Returns the target if `subject` is an alias. Only one level of aliases is followed.
    pub(crate) fn alias(&self, subject: &Subject) -> Option<Subject> {
        let config = self.own_config(subject).filter(|_| !subject.is_context())?;
        Some(Subject::parse_in(&subject.context, config.text("alias")?))
    }

    /// Every alias with its target.
    pub(crate) fn aliases(&self) -> impl Iterator<Item = (&Subject, Subject)> {
        let scopes = self.configs.keys();
        scopes.filter_map(|scope| Some((scope, self.alias(scope)?)))
    }

    /// The effective configuration of a scope. Each field comes from the narrowest scope that sets it. The result
    /// always has a compatibility level.
    pub(crate) fn config(&self, scope: &Subject) -> Config {
        let mut merged = Config::default();
        for enclosing in scopes(scope).iter().rev() {
            let fields = self.own_config(enclosing).into_iter().flat_map(|c| &c.0);
            let fields = fields.filter(|(name, _)| enclosing == scope || *name != "alias");
            merged
                .0
                .extend(fields.map(|(name, value)| (name.clone(), value.clone())));
        }
        let level = merged.level().name();
        merged.0.insert(LEVEL_FIELD.to_owned(), level.into());
        merged
    }

    pub(crate) fn own_mode(&self, scope: &Subject) -> Option<Mode> {
        self.modes.get(scope).copied()
    }

    pub(crate) fn mode(&self, scope: &Subject) -> Mode {
        let modes = scopes(scope).map(|scope| self.own_mode(&scope));
        if modes.contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        modes
            .into_iter()
            .flatten()
            .next()
            .unwrap_or(Mode::ReadWrite)
    }

    /// The scopes within `scope` that have a mode of their own.
    pub(crate) fn scopes_with_mode(&self, scope: &Subject) -> impl Iterator<Item = &Subject> {
        let scopes = self.modes.range(scope.clone()..).map(|(key, _)| key);
        scopes.take_while(|other| scope.covers(other))
    }
}

/// The scopes whose settings apply, narrowest first. A named context does not inherit from the default one.
fn scopes(scope: &Subject) -> [Subject; 3] {
    let global = Subject::new(GLOBAL_CONTEXT, "");
    [scope.clone(), scope.whole_context(), global]
}

/// The versions of one subject by version number. Never empty.
#[derive(Clone, Default)]
struct Versions {
    all: OrdMap<i32, Arc<Version>>,
    /// The numbers of the versions that are not soft-deleted.
    live: OrdSet<i32>,
}

#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) key: VersionKey,
    pub(crate) id: i32,
    pub(crate) content: Arc<Content>,
    /// The record's GUID, which another registry may have computed in another way.
    pub(crate) guid: Guid,
    /// The GUID that this registry computes for the content.
    digest: Guid,
    /// The registration time. Imported versions, and versions from some other registries, have none.
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) is_deleted: bool,
    /// Fields of the record that this release does not know.
    pub(crate) unknown: Map<String, Value>,
    /// The schema's fingerprint, which is cached when a lookup first parses the version.
    pub(crate) fingerprint: OnceLock<Fingerprint>,
}

impl Version {
    pub(crate) fn new(
        key: VersionKey,
        id: i32,
        content: Content,
        timestamp_ms: Option<i64>,
    ) -> Self {
        let digest = content.guid();
        Self {
            key,
            id,
            content: Arc::new(content),
            guid: digest,
            digest,
            timestamp_ms,
            is_deleted: false,
            unknown: Map::new(),
            fingerprint: OnceLock::new(),
        }
    }

    fn targets(&self) -> impl Iterator<Item = VersionKey> {
        let context = &self.key.subject.context;
        let references = self.content.references.iter();
        references
            .map(|reference| Subject::parse_in(context, &reference.subject).at(reference.version))
    }
}

/// Selects which versions a request applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    Live,
    All,
    Deleted,
}

impl Filter {
    pub(crate) fn admits(self, version: &Version) -> bool {
        match self {
            Self::Live => !version.is_deleted,
            Self::All => true,
            Self::Deleted => version.is_deleted,
        }
    }
}

/// The ids of one context.
#[derive(Clone, Copy, Default)]
struct Ids {
    max: i32,
    /// The highest id according to the context's NOOP record; at most `max`.
    recorded: i32,
}
