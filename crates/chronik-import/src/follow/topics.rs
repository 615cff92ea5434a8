//! Adds the source's new topics and partitions to a running copy, and repeats changes of their settings.
//!
//! Keeps: a setting is changed only when it changes at the source, so the operator's own values stay, and only
//! while the topic imports, so cleaning up the source after a promotion deletes nothing here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{ConfigChange, ConfigEntry, ConfigSource, Topic};
use chronik_types::{CollectBTree, Instant};

use super::{Warnings, may_pass};
use crate::copy::{Change, Changes};
use crate::endpoint::Partition;
use crate::topics::{TOPICS_PER_REQUEST, count, replication_factor};
use crate::{Error, IfAbsent, Migration, Selection, TopicCopy, settings};

/// How long a topic that was refused is left alone.
const REFUSAL_WAIT: Duration = Duration::from_secs(30);

/// The source's settings that are not its defaults.
type Overrides = BTreeMap<String, Option<String>>;

struct Known {
    copy: Arc<TopicCopy>,
    /// `None` until they were read.
    overrides: Option<Overrides>,
}

impl Known {
    fn lacks_partitions_of(&self, original: &Topic) -> bool {
        let copy = &self.copy;
        copy.is_copy_of(original) && !copy.is_promoted() && count(original) > copy.partitions
    }
}

pub(super) struct Topics {
    selection: Selection,
    if_absent: IfAbsent,
    known: BTreeMap<String, Known>,
    /// When to try each again, and the warning.
    refused: BTreeMap<String, (Instant, String)>,
    /// The replication factors at the target.
    replicas: BTreeMap<String, i16>,
    changes: Changes,
}

impl Topics {
    pub(super) fn new(
        selection: Selection,
        if_absent: IfAbsent,
        copies: Vec<Arc<TopicCopy>>,
        changes: Changes,
    ) -> Self {
        let known = copies.into_iter().map(|copy| {
            let overrides = None;
            (copy.name.clone(), Known { copy, overrides })
        });
        Self {
            selection,
            if_absent,
            known: known.collect_btree(),
            refused: BTreeMap::new(),
            replicas: BTreeMap::new(),
            changes,
        }
    }

    pub(super) fn copies(&self) -> Vec<Arc<TopicCopy>> {
        self.known.values().map(|it| Arc::clone(&it.copy)).collect()
    }

    pub(super) fn skipped(&self) -> usize {
        self.refused.len()
    }

    pub(super) async fn follow(
        &mut self,
        migration: &Migration<'_>,
        warnings: &mut Warnings<'_>,
    ) -> Result<(), Error> {
        let Migration { source, target, .. } = migration;
        let originals = source.client.all_topics().await.map_err(Error::Source)?;
        let existing = target.client.all_topics().await.map_err(Error::Target)?;
        let factors = existing
            .iter()
            .map(|(name, it)| (name.clone(), replication_factor(it)));
        self.replicas = factors.collect_btree();
        self.known.retain(|name, known| {
            let id = known.copy.target_id;
            let is_there = existing.get(name).is_some_and(|topic| topic.id == Some(id));
            (self.changes.borrow_mut()).extend((!is_there).then_some(Change::Remove(id)));
            is_there
        });
        let mut wanted = self.selection.among(&originals);
        wanted.retain(|name| {
            (self.known.get(name)).is_none_or(|known| known.lacks_partitions_of(&originals[name]))
        });
        let now = source.clock.now();
        (self.refused).retain(|name, _| wanted.binary_search(name).is_ok());
        let (mut singly, together): (Vec<_>, Vec<_>) =
            (wanted.into_iter()).partition(|name| self.refused.contains_key(name));
        singly.retain(|name| self.refused[name].0 <= now);
        // One topic that is refused would keep all from being created.
        if !together.is_empty() && self.add(migration, together.clone()).await.is_err() {
            singly.extend(together);
        }
        for name in singly {
            match self.add(migration, vec![name.clone()]).await {
                Ok(()) => drop(self.refused.remove(&name)),
                Err(Error::Source(error)) if may_pass(&error) => return Err(Error::Source(error)),
                Err(Error::Target(error)) if may_pass(&error) => return Err(Error::Target(error)),
                Err(error) => {
                    let warning = format!("{name} is skipped: {error}");
                    self.refused.insert(name, (now + REFUSAL_WAIT, warning));
                }
            }
        }
        for (_, warning) in self.refused.values() {
            warnings.add(warning.clone());
        }
        Ok(())
    }

    async fn add(&mut self, migration: &Migration<'_>, names: Vec<String>) -> Result<(), Error> {
        for copy in migration
            .open(&Selection::of(names), self.if_absent)
            .await?
        {
            let mut partitions = Partition::all_of(std::slice::from_ref(&copy));
            let (mut changes, mut overrides) = (self.changes.borrow_mut(), None);
            match self.known.remove(&copy.name) {
                Some(known) if known.copy.target_id == copy.target_id => {
                    partitions.retain(|it| it.id.get() >= known.copy.partitions);
                    overrides = known.overrides;
                }
                Some(known) => changes.push(Change::Remove(known.copy.target_id)),
                None => {}
            }
            changes.push(Change::Add(partitions));
            self.known
                .insert(copy.name.clone(), Known { copy, overrides });
        }
        Ok(())
    }

    /// Reads the settings of all topics, or of the new ones. With `catches_up`, a new one gets the source's
    /// retention if its own is shorter.
    pub(super) async fn follow_settings(
        &mut self,
        migration: &Migration<'_>,
        of_all: bool,
        catches_up: bool,
    ) -> Result<(), Error> {
        let (source, target) = (&migration.source.client, &migration.target.client);
        let (originals, mut result) = (source.cluster(), Ok(()));
        let followed = self.known.iter().filter(|(name, known)| {
            let is_same = originals
                .topics
                .get(*name)
                .is_some_and(|it| known.copy.is_copy_of(it));
            is_same && !known.copy.is_promoted() && (of_all || known.overrides.is_none())
        });
        let names: Vec<_> = followed.map(|(name, _)| name.clone()).collect();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let configs = source
                .configs_of_topics(names, None)
                .await
                .map_err(Error::Source)?;
            let mut retentions = Vec::new();
            if catches_up
                && names
                    .iter()
                    .any(|name| self.known[name].overrides.is_none())
            {
                let read = target
                    .configs_of_topics(names, Some(&settings::RETENTION))
                    .await;
                retentions = read.map_err(Error::Target)?;
            }
            for (at, (name, entries)) in names.iter().zip(configs).enumerate() {
                let keeps_less = retentions
                    .get(at)
                    .and_then(|it| settings::keeps_less(it, &entries));
                let repeated = self.repeat_changes(migration, name, entries, keeps_less.is_some());
                result = result.and(repeated.await);
            }
        }
        result
    }

    async fn repeat_changes(
        &mut self,
        migration: &Migration<'_>,
        name: &String,
        mut entries: Vec<ConfigEntry>,
        keeps_less: bool,
    ) -> Result<(), Error> {
        let (Some(known), Some(replicas)) = (self.known.get_mut(name), self.replicas.get(name))
        else {
            return Ok(());
        };
        let overrides = entries
            .iter()
            .filter(|it| it.source != ConfigSource::Default);
        let now: Overrides =
            (overrides.map(|it| (it.name.clone(), it.value.clone()))).collect_btree();
        entries.retain(|entry| match &known.overrides {
            Some(before) => before.get(&entry.name) != now.get(&entry.name),
            None => keeps_less && settings::RETENTION.contains(&entry.name.as_str()),
        });
        // The local retention must stay within the total one. Tiering itself is for the operator to change.
        entries.retain(|entry| entry.name != chronik_controller::tiering::ENABLED);
        let configs = settings::translate(&entries, &BTreeMap::new(), (*replicas, true)).configs;
        let target = &migration.target;
        if !configs.is_empty()
            && !target
                .importing(std::slice::from_ref(name))
                .await?
                .is_empty()
        {
            let texts: Vec<_> = configs
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            let changes = configs
                .into_iter()
                .map(|(key, value)| ConfigChange::Set(key, value));
            let changes = [(name.clone(), changes.collect())];
            (target.client.alter_topics(&changes).await).map_err(Error::Target)?;
            (migration.observer).notice(&format!("{name}: set {}", texts.join(", ")));
        }
        known.overrides = Some(now);
        Ok(())
    }
}
