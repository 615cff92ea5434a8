//! Builds the records for deletions, in such a way that compaction neither restores deleted data nor loses track of a
//! used id.
//!
//! The records follow these rules:
//! - A context's highest id is recorded before any of its versions is removed or replaced.
//! - If replay dropped a version because another version had the same id, the dropped version gets a tombstone before
//!   the other version's record is rewritten or removed.
//! - Every spelling (serialized form) of a key gets its own tombstone.

use std::sync::Arc;

use super::{Filter, State, Version};
use crate::record::{Key, Record};
use crate::subject::{DEFAULT_CONTEXT, Subject, VersionKey};

/// Marks the NOOP record that counts the ids skipped after a loss of records. In place of a context name, its key has
/// this prefix followed by the topic id. That name cannot clash with a context, because context names have no colon.
pub(super) const LOSSES_PREFIX: &str = ":lost:";
/// The number of schema ids to skip each time that the topic loses records. The lost ids are unknown, so the number is
/// chosen to exceed the highest id that a registry has assigned, even if an import or a restore has left gaps.
const IDS_PER_LOSS: i32 = 1_000_000;
const VERSIONS_PER_LOSS: i32 = 1_000;

impl State {
    /// Returns records that store each context's highest id, followed by tombstones for the dropped versions and
    /// settings that could reappear after compaction. A leader commits them in this order, after it has loaded the
    /// topic and before any other write. They keep compaction from changing the ids that another registry assigned.
    ///
    /// The records advance the next id of every context by `count`, which may be 0. After a restore from a backup, this
    /// prevents reuse of the ids that were assigned since the backup.
    pub fn skip_ids(&self, count: i32) -> Vec<Record> {
        let default: Arc<str> = DEFAULT_CONTEXT.into();
        let named = self.used_contexts().filter(|context| **context != default);
        let contexts = std::iter::once(&default).chain(named);
        let max_ids = contexts.filter_map(|context| self.record_max_id(context, count.max(0)));
        let unstable = self.unstable.iter().cloned().map(Key::Schema);
        let keys = unstable.chain(self.dropped_settings.iter().cloned());
        max_ids
            .chain(keys.flat_map(|key| self.tombstones(&key)))
            .collect()
    }

    /// The highest version number that a subject may have used, or 0. References and clients pin version numbers, so a
    /// number must not be reused after the topic has lost records. For a subject that was last changed before such a
    /// loss, the result therefore covers the numbers that may have been lost. Other subjects are numbered from 1 as
    /// usual.
    pub(crate) fn last_used_version(&self, subject: &Subject) -> i32 {
        let last = self.versions(subject, Filter::All).next_back();
        let number = last.map_or(0, |last| last.key.version.max(0));
        let skipped = self.skipped_ids();
        let is_referred_to = || {
            self.referrers(&subject.at(number.saturating_add(1)))
                .next()
                .is_some()
        };
        if skipped > 0 && (last.is_some_and(|last| last.id <= skipped) || is_referred_to()) {
            return number.max(skipped / IDS_PER_LOSS * VERSIONS_PER_LOSS);
        }
        number
    }

    pub(super) fn skipped_ids(&self) -> i32 {
        self.skipped.values().copied().fold(0, i32::saturating_add)
    }

    /// Returns the records that advance the next id of every context past the ids that lost records may have assigned.
    /// `losses` is the number of times that the topic has lost records. Returns no records if the log already accounts
    /// for that many losses. If the record of an earlier skip was lost too, that skip is repeated.
    pub fn skip_lost_ids(&self, topic_id: &str, losses: u32) -> Vec<Record> {
        let name: Arc<str> = format!("{LOSSES_PREFIX}{topic_id}").into();
        let wanted = i32::try_from(losses)
            .unwrap_or(i32::MAX)
            .saturating_mul(IDS_PER_LOSS);
        let missing = wanted.saturating_sub(self.skipped.get(&name).copied().unwrap_or(0));
        if missing <= 0 {
            return Vec::new();
        }
        let mut records = self.skip_ids(missing);
        records.push(Record::max_id(&name, wanted));
        records
    }

    /// Returns the records that write a version. If this overwrites a stored version, its dropped duplicates (other
    /// schemas with the same id) get tombstones first, so that they cannot claim the id after compaction.
    pub(crate) fn write_version(&self, version: &Version) -> Vec<Record> {
        let duplicates = self.duplicates_of(&version.key);
        let tombstones = duplicates.flat_map(|key| self.tombstones(&Key::Schema(key.clone())));
        tombstones.chain([Record::schema(version)]).collect()
    }

    /// Returns the record that stores the context's highest id plus `skipped`, or `None` if the log already has that
    /// value.
    pub(crate) fn record_max_id(&self, context: &Arc<str>, skipped: i32) -> Option<Record> {
        let ids = self.ids.get(context).copied().unwrap_or_default();
        let max_id = ids.max.saturating_add(skipped);
        (max_id > ids.recorded).then(|| Record::max_id(context, max_id))
    }

    /// Returns the records that permanently remove versions. All versions must be in the same context.
    pub(crate) fn remove_versions<'a>(
        &self,
        keys: impl IntoIterator<Item = &'a VersionKey>,
    ) -> Vec<Record> {
        let mut records = Vec::new();
        for key in keys {
            if records.is_empty() {
                records.extend(self.record_max_id(&key.subject.context, 0));
            }
            for key in self.duplicates_of(key).chain([key]) {
                records.extend(self.tombstones(&Key::Schema(key.clone())));
            }
        }
        records
    }

    /// The dropped versions that would take over this version's id once its record is gone.
    pub(super) fn duplicates_of(&self, key: &VersionKey) -> impl Iterator<Item = &VersionKey> {
        let version = self.version(key).filter(|_| !self.duplicates.is_empty());
        let entries = version.map(|version| {
            let context = version.key.subject.whole_context();
            let entries = self.duplicates.range((version.id, context.at(i32::MIN))..);
            entries
                .take_while(move |(id, other)| *id == version.id && context.covers(&other.subject))
        });
        let keys = entries.into_iter().flatten().map(|(_, key)| key);
        keys.filter(|key| self.dropped.contains(*key))
    }

    /// Returns the records that soft-delete all versions of a subject. `last` is its highest version.
    pub(crate) fn soft_delete_subject(&self, last: &VersionKey) -> Vec<Record> {
        // First write tombstones for the subject's dropped versions. The new DELETE_SUBJECT record lets compaction
        // remove the previous one. A replay would then see those versions as live, and the CLEAR_SUBJECT record that
        // dropped them would no longer do so, because it drops only soft-deleted versions.
        let subject = &last.subject;
        let dropped = self
            .dropped
            .range(subject.at(i32::MIN)..=subject.at(i32::MAX));
        let mut records = self.remove_versions(dropped);
        records.push(Record::delete_subject(last));
        records
    }

    /// Removes the subject's own configuration and mode.
    pub(crate) fn remove_settings(&self, subject: &Subject) -> Vec<Record> {
        let keys = self.own_settings(subject).into_iter();
        keys.flat_map(|key| self.tombstones(&key)).collect()
    }

    pub(super) fn own_settings(&self, subject: &Subject) -> Vec<Key> {
        let config = self
            .own_config(subject)
            .map(|_| Key::Config(subject.clone()));
        let mode = self.own_mode(subject).map(|_| Key::Mode(subject.clone()));
        config.into_iter().chain(mode).collect()
    }

    pub(crate) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let spellings = self.spellings.range((key.clone(), Vec::new())..);
        spellings
            .take_while(|(other, _)| other == key)
            .map(|(_, spelling)| spelling.clone())
            .chain([key.encode()])
            .map(|key| Record { key, value: None })
            .collect()
    }
}
