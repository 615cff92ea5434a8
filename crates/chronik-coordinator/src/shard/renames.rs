//! Moves the offsets of a topic that enters or leaves the trash.
//!
//! Offsets are stored under their topic's name, and a new topic may take the name of a deleted one. The offsets
//! therefore follow the topic to its hidden name, and back. A group with an unfinished move serves no offsets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chronik_protocol::Str;
use chronik_types::{CollectBTree, ErrorCode, TopicId};

use super::GroupShard;
use super::group::TOMBSTONES_MAX;
use super::step::Step;
use crate::clock::Now;
use crate::encoding;
use crate::group::offsets::{self, Committed};

#[derive(Debug)]
struct Rename {
    group: Str,
    id: TopicId,
    from: Str,
    to: Str,
}

impl Rename {
    /// Whether the topic leaves the trash. A hidden name ends with the topic's id.
    fn is_return(&self) -> bool {
        !self.to.ends_with(&self.id.to_string())
    }
}

/// The moves in the order in which they must happen.
#[derive(Debug, Default)]
pub(super) struct Renames {
    due: VecDeque<Rename>,
    /// The moves of groups that have offsets of the topic in an open transaction.
    after_marker: Vec<Rename>,
}

impl Renames {
    pub(super) fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn on_marker(&mut self) {
        for rename in self.after_marker.drain(..).rev() {
            self.due.push_front(rename);
        }
    }

    /// Fails with an error that clients retry while offsets of the group may be missing or be overwritten.
    pub(super) fn check(&self, group: &Str) -> Result<(), ErrorCode> {
        let returns = self.after_marker.iter().filter(|rename| rename.is_return());
        let is_moving = self
            .due
            .iter()
            .chain(returns)
            .any(|rename| rename.group == *group);
        if is_moving {
            Err(ErrorCode::CoordinatorLoadInProgress)
        } else {
            Ok(())
        }
    }

    /// Topics give up their names before others take them.
    fn extend(&mut self, mut renames: Vec<Rename>) {
        renames.sort_by_cached_key(Rename::is_return);
        self.due.extend(renames);
    }
}

impl GroupShard {
    pub(super) fn queue_renames(&mut self, topics: &[(Str, TopicId, Str)]) {
        let by_name = topics
            .iter()
            .map(|(from, id, to)| (from.as_str(), (*id, to)));
        let by_name: BTreeMap<_, _> = by_name.collect_btree();
        let unfinished = self.renames.due.iter().chain(&self.renames.after_marker);
        let mut arriving = BTreeMap::<&Str, Vec<&str>>::new();
        for rename in unfinished {
            arriving.entry(&rename.group).or_default().push(&rename.to);
        }
        let mut renames = Vec::new();
        for group in self.groups.values() {
            let pending = self.shared.pending_offsets.keys_of(&group.id);
            let names = group.offsets.topics();
            let names = names.chain(pending.map(|key| key.topic.as_str()));
            let names = names.chain(arriving.get(&group.id).into_iter().flatten().copied());
            let names: BTreeSet<_> = names
                .filter(|name| by_name.contains_key(name))
                .collect_btree();
            renames.extend(names.into_iter().map(|from| Rename {
                group: group.id.clone(),
                id: by_name[from].0,
                from: from.into(),
                to: by_name[from].1.clone(),
            }));
        }
        self.renames.extend(renames);
    }

    pub(super) fn queue_missed_renames<'a>(
        &mut self,
        name_of: impl Fn(TopicId) -> Option<&'a str>,
    ) {
        let mut found = BTreeSet::new();
        for group in self.groups.values() {
            for topic in group.offsets.topics() {
                let mut last = None;
                let ids = group
                    .offsets
                    .of(topic)
                    .filter_map(|(_, offset)| offset.topic_id);
                let ids = ids.filter(|id| last.replace(*id) != Some(*id));
                let moved = ids.filter(|id| name_of(*id).is_some_and(|name| name != topic));
                found.extend(moved.map(|id| (&group.id, topic, id)));
            }
        }
        let pending = self.shared.pending_offsets.iter();
        found.extend(
            pending.filter_map(|(key, offset)| {
                Some((&key.group, key.topic.as_str(), offset.topic_id?))
            }),
        );
        let renames = found.into_iter().filter_map(|(group, from, id)| {
            Some(Rename {
                group: group.clone(),
                id,
                from: from.into(),
                to: name_of(id).filter(|name| *name != from)?.into(),
            })
        });
        self.renames.extend(renames.collect());
    }

    /// Adds the records of the next move to the decision.
    pub(super) fn rename_some(&mut self, now: Now) -> Option<Step> {
        if self.expunge_at > now.instant {
            return None;
        }
        while let Some(rename) = self.renames.due.pop_front() {
            let Some(group) = self.groups.get(&rename.group) else {
                continue;
            };
            // An offset without an id is from a release that stored none, and so is older than any rename.
            let is_own = |offset: &Committed| offset.topic_id.is_none_or(|id| id == rename.id);
            let pending = &self.shared.pending_offsets;
            let is_pending = pending
                .keys_of(&rename.group)
                .any(|key| key.topic == rename.from && pending.of_key(key).any(is_own));
            if is_pending
                || self
                    .renames
                    .after_marker
                    .iter()
                    .any(|waiting| waiting.group == rename.group)
            {
                self.renames.after_marker.push(rename);
                continue;
            }
            let moving = group
                .offsets
                .of(&rename.from)
                .filter(|(_, offset)| is_own(offset));
            for (partition, offset) in moving.take(TOMBSTONES_MAX).collect::<Vec<_>>() {
                let present = group.offsets.get(&rename.to, partition);
                let is_copied = present.is_some_and(|present| present.topic_id == Some(rename.id));
                let moved = Committed {
                    // The offset must not expire because no member subscribes to the hidden name.
                    committed_at: now.wall,
                    topic_id: Some(rename.id),
                    ..offset
                };
                let [from, to] = [&rename.from, &rename.to]
                    .map(|name| offsets::key(&rename.group, name, partition));
                let shared = &mut self.shared;
                let fits = (is_copied
                    || shared.record_if_it_fits(encoding::offset(&to, &moved.to_value())))
                    && shared.record_if_it_fits(encoding::offset_tombstone(&from));
                if !fits {
                    break;
                }
            }
            // The move stays queued until it finds no offsets, so that records whose append failed are written again.
            if !self.shared.records.is_empty() {
                self.renames.due.push_front(rename);
                return Some(Step::Expunge);
            }
        }
        None
    }
}
