//! Applies the records of `_schemas` to the state. Replay never fails and parses no schema.

use std::sync::Arc;

use imbl::OrdSet;
use serde_json::Value;

use super::{Filter, State, Version};
use crate::content::Metadata;
use crate::record::{self, Change, Key};
use crate::settings::Config;
use crate::subject::{Subject, VersionKey};

/// The estimated memory of one entry in the maps, excluding its strings.
const ENTRY_BYTES: usize = 832;

/// The maximum number of unreadable keys that are tracked. A topic with more unreadable keys cannot belong to a schema
/// registry, so it is marked as damaged.
const UNREADABLE_KEYS_MAX: usize = 1000;

impl State {
    /// Applies the next record. A record that cannot be read blocks writes.
    pub fn apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        let is_emptied = value.is_some_and(record::is_empty);
        let value = value.filter(|_| !is_emptied);
        let Some(spelling) = key else {
            if value.is_some() {
                self.mark_damaged(offset, "it has no key");
            }
            return;
        };
        self.unreadable.remove(spelling);
        match record::decode(offset, spelling, value) {
            Ok(Some((key, change))) => {
                self.track_spelling(&key, spelling, value.is_some());
                if is_emptied && let Key::Schema(key) = &key {
                    self.drop_settings_with_last_version(key);
                }
                self.change(key, change);
            }
            Ok(None) => {}
            Err(_) if value.is_none() => {}
            Err(reason) if self.unreadable.len() >= UNREADABLE_KEYS_MAX => {
                self.mark_damaged(offset, &reason);
            }
            Err(reason) => {
                let reason = describe_loss(offset, &reason);
                self.unreadable.insert(spelling.to_vec(), reason);
            }
        }
    }

    /// Blocks writes because the records at `offset` are lost.
    pub fn mark_damaged(&mut self, offset: i64, reason: &str) {
        self.damage
            .get_or_insert_with(|| describe_loss(offset, reason).into());
    }

    /// Panics unless the indexes and counters match the stored versions and settings. It reads the whole state.
    pub fn check_invariants(&self) {
        let mut by_id = OrdSet::new();
        let mut by_guid = OrdSet::new();
        let mut referrers = OrdSet::new();
        let mut bytes = ENTRY_BYTES * self.subjects.len();
        for (subject, versions) in &self.subjects {
            assert!(!versions.all.is_empty(), "a subject has no version");
            let live = versions
                .all
                .iter()
                .filter(|(_, version)| !version.is_deleted);
            assert!(
                live.map(|(number, _)| number).eq(&versions.live),
                "the live versions"
            );
            for (number, version) in &versions.all {
                let key = &version.key;
                assert!(
                    *key == subject.at(*number),
                    "{key} is stored under another key"
                );
                assert!(!self.dropped.contains(key), "{key} is present and dropped");
                let max_id = self.max_id(&subject.context);
                assert!(
                    version.id <= max_id,
                    "the id of {key} could be given out again"
                );
                by_id.insert((version.id, key.clone()));
                by_guid.extend([version.guid, version.digest].map(|guid| (guid, key.clone())));
                referrers.extend(version.targets().map(|target| (target, key.clone())));
                bytes += version_bytes(version);
            }
        }
        bytes += self
            .configs
            .iter()
            .map(|(scope, config)| config_bytes(scope, config))
            .sum::<usize>();
        bytes += self.modes.keys().map(entry_bytes).sum::<usize>();
        assert_eq!((self.version_count, self.bytes), (by_id.len(), bytes));
        assert!(self.by_id == by_id, "the index by id");
        assert!(self.by_guid == by_guid, "the index by GUID");
        assert!(self.referrers == referrers, "the index of references");
        assert!(self.ids.values().all(|ids| ids.recorded <= ids.max));
    }

    fn track_spelling(&mut self, key: &Key, spelling: &[u8], has_value: bool) {
        if key.encode() == spelling {
            return;
        }
        let entry = (key.clone(), spelling.to_vec());
        if has_value {
            self.spellings.insert(entry);
        } else {
            self.spellings.remove(&entry);
        }
    }

    /// Removes a subject's settings if `key` is its only remaining version. This mirrors Karapace, which drops the
    /// settings when the last version is deleted but writes no record for that.
    fn drop_settings_with_last_version(&mut self, key: &VersionKey) {
        let subject = &key.subject;
        let versions = self.versions(subject, Filter::All).take(2);
        if !versions.map(|version| &version.key).eq([key]) {
            return;
        }
        for setting in self.own_settings(subject) {
            self.remove(setting.clone());
            self.dropped_settings.insert(setting);
        }
    }

    fn change(&mut self, key: Key, change: Change) {
        match change {
            Change::Schema(version) => self.put_version(version),
            Change::Config(scope, config) => {
                self.remove(Key::Config(scope.clone()));
                self.bytes += config_bytes(&scope, &config);
                self.configs.insert(scope, Arc::new(config));
            }
            Change::Mode(scope, mode) => {
                self.remove(Key::Mode(scope.clone()));
                self.bytes += entry_bytes(&scope);
                self.modes.insert(scope, mode);
            }
            Change::DeleteSubject(last) => self.soft_delete_up_to(last),
            Change::ClearSubject(scope) => self.drop_soft_deleted(&scope),
            Change::Context(context) => _ = self.contexts.insert(context),
            Change::MaxId(name, skipped) if name.starts_with(super::removal::LOSSES_PREFIX) => {
                self.skipped.insert(name, skipped);
            }
            Change::MaxId(context, max_id) => {
                let ids = self.ids.entry(context).or_default();
                ids.max = ids.max.max(max_id);
                ids.recorded = max_id;
            }
            Change::LostRace(context, id) => _ = self.raise_max_id(&context, id),
            Change::Tombstone => self.remove(key),
        }
    }

    fn remove(&mut self, key: Key) {
        self.dropped_settings.remove(&key);
        match key {
            Key::Schema(key) => {
                self.remove_version(&key);
                self.dropped.remove(&key);
                self.unstable.remove(&key);
            }
            Key::Config(scope) => {
                if let Some(config) = self.configs.remove(&scope) {
                    self.bytes -= config_bytes(&scope, &config);
                }
            }
            Key::Mode(scope) => {
                if self.modes.remove(&scope).is_some() {
                    self.bytes -= entry_bytes(&scope);
                }
            }
            Key::Context(context) => _ = self.contexts.remove(&context),
            Key::MaxId(context) => {
                if let Some(ids) = self.ids.get_mut(&context) {
                    ids.recorded = 0;
                }
            }
            Key::DeleteSubject(_) | Key::ClearSubject(_) => {}
        }
    }

    /// Raises the context's highest id to `id`, and returns whether `id` is above all earlier ids.
    fn raise_max_id(&mut self, context: &Arc<str>, id: i32) -> bool {
        let ids = self.ids.entry(context.clone()).or_default();
        let is_new = id > ids.max;
        ids.max = ids.max.max(id);
        is_new
    }

    fn put_version(&mut self, mut version: Version) {
        if let Some((known, versions)) = self.subjects.get_key_value(&version.key.subject) {
            version.key.subject = known.clone();
            if versions.all.contains_key(&version.key.version) {
                self.remove_version(&version.key);
            }
        }
        let key = version.key.clone();
        self.dropped.remove(&key);
        self.unstable.remove(&key);

        // If the id is not new, check whether it already belongs to a different schema. That can happen if two leaders
        // of another registry both assigned it. The first schema keeps the id, and the later version is dropped.
        if !self.raise_max_id(&key.subject.context, version.id) {
            let holder = self.with_id(version.id, key.subject.whole_context()).next();
            match holder.map(|holder| holder.content.clone()) {
                Some(held) if held == version.content => version.content = held,
                Some(held) if !is_same_text(&held.text, &version.content.text) => {
                    self.duplicates.insert((version.id, key.clone()));
                    self.dropped.insert(key);
                    return;
                }
                _ => {}
            }
        }

        self.by_id.insert((version.id, key.clone()));
        self.by_guid.insert((version.guid, key.clone()));
        if version.digest != version.guid {
            self.by_guid.insert((version.digest, key.clone()));
        }
        for target in version.targets() {
            self.referrers.insert((target, key.clone()));
        }
        self.bytes += version_bytes(&version);
        self.version_count += 1;
        let versions = self.subjects.entry(key.subject).or_default();
        if versions.all.is_empty() {
            self.bytes += ENTRY_BYTES;
        }
        if !version.is_deleted {
            versions.live.insert(key.version);
        }
        versions.all.insert(key.version, Arc::new(version));
    }

    fn remove_version(&mut self, key: &VersionKey) {
        let duplicates: Vec<_> = self.duplicates_of(key).cloned().collect();
        self.unstable.extend(duplicates);
        let Some(versions) = self.subjects.get_mut(&key.subject) else {
            return;
        };
        let Some(version) = versions.all.remove(&key.version) else {
            return;
        };
        versions.live.remove(&key.version);
        if versions.all.is_empty() {
            self.subjects.remove(&key.subject);
            self.bytes -= ENTRY_BYTES;
        }
        self.by_id.remove(&(version.id, key.clone()));
        self.by_guid.remove(&(version.guid, key.clone()));
        self.by_guid.remove(&(version.digest, key.clone()));
        for target in version.targets() {
            self.referrers.remove(&(target, key.clone()));
        }
        self.bytes -= version_bytes(&version);
        self.version_count -= 1;
    }

    fn soft_delete_up_to(&mut self, last: VersionKey) {
        let Some(versions) = self.subjects.get_mut(&last.subject) else {
            return;
        };
        let numbers: Vec<_> = versions.live.range(..=last.version).copied().collect();
        for number in numbers {
            versions.live.remove(&number);
            if let Some(version) = versions.all.get_mut(&number) {
                Arc::make_mut(version).is_deleted = true;
            }
        }
    }

    fn drop_soft_deleted(&mut self, scope: &Subject) {
        let subjects = self.subjects_in(scope);
        let versions = subjects.flat_map(|subject| self.versions(subject, Filter::Deleted));
        let keys: Vec<_> = versions.map(|version| version.key.clone()).collect();
        for key in keys {
            self.remove_version(&key);
            self.dropped.insert(key.clone());
            self.unstable.insert(key);
        }
    }
}

/// Compares two schema texts, ignoring formatting. Another registry may store texts exactly as clients sent them, so
/// versions with the same id can differ in formatting.
fn is_same_text(one: &str, other: &str) -> bool {
    let json = |text| serde_json::from_str::<Value>(text).ok();
    match (json(one), json(other)) {
        (Some(one), Some(other)) => one == other,
        _ => {
            let dense = |text: &str| text.split_whitespace().collect::<String>();
            dense(one) == dense(other)
        }
    }
}

fn describe_loss(offset: i64, reason: &str) -> String {
    let topic = crate::TOPIC;
    format!("the record at offset {offset} of {topic} cannot be read: {reason}")
}

fn entry_bytes(scope: &Subject) -> usize {
    ENTRY_BYTES + scope.context.len() + scope.name.len()
}

fn config_bytes(scope: &Subject, config: &Config) -> usize {
    entry_bytes(scope) + json_bytes(config)
}

fn version_bytes(version: &Version) -> usize {
    let content = &version.content;
    let references = content.references.iter();
    entry_bytes(&version.key.subject)
        + content.text.len()
        + references
            .map(|reference| ENTRY_BYTES + reference.name.len() + reference.subject.len())
            .sum::<usize>()
        + content.metadata.as_ref().map_or(0, json_bytes::<Metadata>)
        + content.rule_set.as_ref().map_or(0, json_bytes)
}

fn json_bytes<T: serde::Serialize>(value: &T) -> usize {
    serde_json::to_vec(value).map_or(0, |bytes| bytes.len())
}
