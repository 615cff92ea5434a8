//! Builds the records that remove something, so that compaction neither brings it back nor forgets an id.
//!
//! - A context's highest id is recorded before any of its versions is removed or replaced.
//! - A version that lost its id to another gets a tombstone before the winner's record moves or goes.
//! - Every spelling of a key gets a tombstone.

use std::sync::Arc;

use super::{Filter, State, Version};
use crate::record::{Key, Record};
use crate::subject::{DEFAULT_CONTEXT, Subject, VersionKey};

/// With a topic id, it stands in place of the context in the record that counts skipped ids. No context has a colon.
pub(super) const LOSSES_PREFIX: &str = ":lost:";
/// More than a registry has given out, also if an import or a restore has skipped some.
const IDS_PER_LOSS: i32 = 1_000_000;
const VERSIONS_PER_LOSS: i32 = 1_000;

impl State {
    /// The records that a leader commits, in this order, after it has loaded the topic and before any other
    /// write. They keep compaction from changing the ids that another registry left.
    ///
    /// They also move the next id of every context ahead by `count`. After a restore from a backup, that
    /// keeps the ids that were assigned since the backup from being assigned again.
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

    /// The highest version number that a subject may have had, or 0. References and clients pin versions, so one that was
    /// last changed before a loss skips those that may be lost. Other subjects keep counting from 1.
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

    /// The records that move the next id of every context past those that the topic may have lost, unless the log has them
    /// for so many losses. If an earlier such record is lost too, its ids are skipped again.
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

    /// Writes a version, which may replace the record of one with the same id.
    pub(crate) fn write_version(&self, version: &Version) -> Vec<Record> {
        let duplicates = self.duplicates_of(&version.key);
        let tombstones = duplicates.flat_map(|key| self.tombstones(&Key::Schema(key.clone())));
        tombstones.chain([Record::schema(version)]).collect()
    }

    /// The record that keeps the context's highest id plus `skipped`, unless the log has it.
    pub(crate) fn record_max_id(&self, context: &Arc<str>, skipped: i32) -> Option<Record> {
        let ids = self.ids.get(context).copied().unwrap_or_default();
        let max_id = ids.max.saturating_add(skipped);
        (max_id > ids.recorded).then(|| Record::max_id(context, max_id))
    }

    /// Removes versions, all of one context, permanently.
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

    /// Soft-deletes all versions of the subject, of which `last` is the highest.
    pub(crate) fn soft_delete_subject(&self, last: &VersionKey) -> Vec<Record> {
        // Compaction removes the subject's previous DELETE_SUBJECT record, and without that record a
        // CLEAR_SUBJECT record no longer drops the versions that it dropped before.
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
