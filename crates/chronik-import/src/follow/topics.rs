//! Adds the source's new topics and partitions to a running copy, and checks the topics for changed settings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::Topic;
use chronik_types::{CollectBTree, Instant};

use super::{Warnings, may_pass};
use crate::copy::{Change, Changes};
use crate::error::Error;
use crate::migration::Migration;
use crate::route::Partition;
use crate::selection::Selection;
use crate::settings::Overrides;
use crate::topic_copy::{TOPICS_PER_REQUEST, TopicCopy, count};
use crate::topics::IfAbsent;

/// How long to wait before retrying a topic that could not be added.
const REFUSAL_WAIT: Duration = Duration::from_secs(30);

struct Known {
    copy: Arc<TopicCopy>,
    /// The settings that the topic overrides at the source. `None` until they have been read.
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
    /// The topics that could not be added, each with the time of its next attempt and the warning to show.
    refused: BTreeMap<String, (Instant, String)>,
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
            let overrides = copy.followed.clone();
            (copy.name.clone(), Known { copy, overrides })
        });
        Self {
            selection,
            if_absent,
            known: known.collect_btree(),
            refused: BTreeMap::new(),
            changes,
        }
    }

    pub(super) fn copies(&self) -> Vec<Arc<TopicCopy>> {
        self.known
            .values()
            .map(|known| Arc::clone(&known.copy))
            .collect()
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
        self.known.retain(|name, known| {
            let id = known.copy.target_id;
            let is_there = existing.get(name).is_some_and(|topic| topic.id == Some(id));
            self.changes
                .borrow_mut()
                .extend((!is_there).then_some(Change::Remove(id)));
            is_there
        });
        let present = self.known.values().map(|known| &known.copy);
        let present = present.filter(|copy| {
            originals
                .get(&copy.name)
                .is_some_and(|original| copy.is_copy_of(original))
        });
        self.changes.borrow_mut().push(Change::Resume(
            present.map(|copy| copy.target_id).collect_btree(),
        ));
        let mut wanted = self.selection.among(&originals);
        wanted.retain(|name| {
            self.known
                .get(name)
                .is_none_or(|known| known.lacks_partitions_of(&originals[name]))
        });
        let now = source.clock.now();
        self.refused
            .retain(|name, _| wanted.binary_search(name).is_ok());
        let (mut singly, together): (Vec<_>, Vec<_>) = wanted
            .into_iter()
            .partition(|name| self.refused.contains_key(name));
        singly.retain(|name| self.refused[name].0 <= now);
        // A single rejected topic fails the whole batch, so after a failure each topic is tried on its own.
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
            let mut changes = self.changes.borrow_mut();
            let mut overrides = copy.followed.clone();
            match self.known.remove(&copy.name) {
                Some(known) if known.copy.target_id == copy.target_id => {
                    partitions.retain(|partition| partition.id.get() >= known.copy.partitions);
                    overrides = overrides.or(known.overrides);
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

    /// Applies changes of the source's settings to all topics if `of_all` is set, and otherwise only to new topics.
    /// `catches_up` affects target topics that have not stored the source's settings yet: they also get the source's
    /// retention if their own is shorter.
    pub(super) async fn follow_settings(
        &mut self,
        migration: &Migration<'_>,
        of_all: bool,
        catches_up: bool,
    ) -> Result<(), Error> {
        let originals = migration.source.client.cluster();
        let mut result = Ok(());
        let followed = self.known.iter().filter(|(name, known)| {
            let is_same = originals
                .topics
                .get(*name)
                .is_some_and(|original| known.copy.is_copy_of(original));
            is_same && !known.copy.is_promoted() && (of_all || known.overrides.is_none())
        });
        let names: Vec<_> = followed.map(|(name, _)| name.clone()).collect();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let configs = migration.source.settings_of(names, None).await?;
            for (name, entries) in names.iter().zip(configs) {
                let Some(known) = self.known.get_mut(name) else {
                    continue;
                };
                let before = known.overrides.as_ref();
                let repeated = migration.repeat_settings(&known.copy, before, entries, catches_up);
                result = result.and(repeated.await.map(|now| known.overrides = Some(now)));
            }
        }
        result
    }
}
