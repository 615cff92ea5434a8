//! The stored state of a consumer group: the latest value of each of its keys, and indexes over them.
//!
//! The state depends only on the last value of each key, and not on the order of the keys. So a
//! compacted log gives the same state, even if a partition has two holders while it is replayed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_protocol::Str;
use chronik_types::{CollectBTree, Timestamp};

use super::member::{Current, Held, Member};
use crate::assignor::{Partition, Partitions};
use crate::group::view::GroupState;

/// The epoch of a new group and of its empty target assignment.
const FIRST_EPOCH: i32 = 1;

static NO_ASSIGNMENT: Current = Current {
    epoch: 0,
    previous_epoch: 0,
    is_waiting: false,
    assigned: Held::new(),
    revoking: Held::new(),
};
static NO_TARGET: Partitions = Partitions::new();

/// The public fields change only in [`Self::apply`].
#[derive(PartialEq, Eq, Debug, Default)]
pub(super) struct State {
    pub(super) group_epoch: Option<GroupEpoch>,
    pub(super) target_epoch: Option<TargetEpoch>,
    pub(super) members: BTreeMap<Str, Member>,
    pub(super) currents: BTreeMap<Str, Current>,
    pub(super) targets: BTreeMap<Str, Partitions>,
    pub(super) patterns: BTreeMap<Str, Matches>,
    /// How many members have or are revoking each partition.
    holders: Counts<Partition>,
    /// Instance ids with their member ids.
    instances: BTreeSet<(Str, Str)>,
    /// How many members subscribe to each list of topics.
    lists: Counts<Arc<[Str]>>,
    /// How many members subscribe to each regular expression.
    pattern_users: Counts<Str>,
    /// How many of `lists` and `patterns` include each topic.
    topics: Counts<Str>,
    classic_members: usize,
    bytes: usize,
}

/// The new value of one key; `None` is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    GroupEpoch(Option<GroupEpoch>),
    TargetEpoch(Option<TargetEpoch>),
    Member(Str, Option<Box<Member>>),
    Current(Str, Option<Current>),
    Target(Str, Option<Partitions>),
    Pattern(Str, Option<Matches>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct GroupEpoch {
    pub(super) epoch: i32,
    /// Changes with the ids and partition counts of the subscribed topics.
    pub(super) topics_hash: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TargetEpoch {
    /// The group epoch for which the target assignment was computed.
    pub(super) epoch: i32,
    pub(super) at: Timestamp,
}

/// The topics that a regular expression matched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Matches {
    /// Sorted and without duplicates.
    pub(super) topics: Arc<[Str]>,
    pub(super) metadata_version: i64,
    pub(super) at: Timestamp,
}

impl Change {
    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::GroupEpoch(None)
                | Self::TargetEpoch(None)
                | Self::Member(_, None)
                | Self::Current(_, None)
                | Self::Target(_, None)
                | Self::Pattern(_, None)
        )
    }
}

impl State {
    /// Applies a change, and returns the change that undoes it.
    pub(super) fn apply(&mut self, change: Change) -> Change {
        match change {
            Change::GroupEpoch(new) => {
                Change::GroupEpoch(std::mem::replace(&mut self.group_epoch, new))
            }
            Change::TargetEpoch(new) => {
                Change::TargetEpoch(std::mem::replace(&mut self.target_epoch, new))
            }
            Change::Member(id, new) => {
                let (id, old) = take(&mut self.members, id);
                if let Some(old) = &old {
                    self.unindex_member(&id, old);
                }
                if let Some(mut new) = new {
                    self.index_member(&id, &mut new);
                    self.members.insert(id.clone(), *new);
                }
                Change::Member(id, old.map(Box::new))
            }
            Change::Current(id, new) => {
                let (id, old) = take(&mut self.currents, id);
                if let Some(old) = &old {
                    self.bytes -= current_weight(&id, old);
                    for partition in old.held() {
                        self.holders.remove(partition);
                    }
                }
                if let Some(new) = new {
                    self.bytes += current_weight(&id, &new);
                    for partition in new.held() {
                        self.holders.add(partition);
                    }
                    self.currents.insert(id.clone(), new);
                }
                Change::Current(id, old)
            }
            Change::Target(id, new) => {
                let (id, old) = take(&mut self.targets, id);
                self.bytes -= old.as_ref().map_or(0, |old| target_weight(&id, old));
                if let Some(new) = new {
                    self.bytes += target_weight(&id, &new);
                    self.targets.insert(id.clone(), new);
                }
                Change::Target(id, old)
            }
            Change::Pattern(pattern, new) => {
                let (pattern, old) = take(&mut self.patterns, pattern);
                if let Some(old) = &old {
                    self.bytes -= pattern.len();
                    self.unindex_topics(&old.topics);
                }
                if let Some(new) = new {
                    self.bytes += pattern.len();
                    self.index_topics(&new.topics);
                    self.patterns.insert(pattern.clone(), new);
                }
                Change::Pattern(pattern, old)
            }
        }
    }

    fn index_member(&mut self, id: &Str, member: &mut Member) {
        if let Some((shared, _)) = self.lists.0.get_key_value(&member.topics) {
            member.topics = Arc::clone(shared);
        }
        if self.lists.add(&member.topics) {
            self.index_topics(&member.topics);
        }
        if let Some(pattern) = &member.pattern {
            self.pattern_users.add(pattern);
        }
        if let Some(instance) = &member.instance {
            self.instances.insert((instance.clone(), id.clone()));
        }
        self.classic_members += usize::from(member.classic.is_some());
        self.bytes += id.len() + member.weight();
    }

    fn unindex_member(&mut self, id: &Str, member: &Member) {
        if self.lists.remove(&member.topics) {
            self.unindex_topics(&member.topics);
        }
        if let Some(pattern) = &member.pattern {
            self.pattern_users.remove(pattern);
        }
        if let Some(instance) = &member.instance {
            self.instances.remove(&(instance.clone(), id.clone()));
        }
        self.classic_members -= usize::from(member.classic.is_some());
        self.bytes -= id.len() + member.weight();
    }

    fn index_topics(&mut self, topics: &[Str]) {
        self.bytes += topics_weight(topics);
        for topic in topics {
            self.topics.add(topic);
        }
    }

    fn unindex_topics(&mut self, topics: &[Str]) {
        self.bytes -= topics_weight(topics);
        for topic in topics {
            self.topics.remove(topic);
        }
    }

    /// A tombstone for every key, in the order that Kafka's coordinator requires.
    pub(super) fn tombstones(&self) -> Vec<Change> {
        let mut all = Vec::new();
        all.extend((self.currents.keys()).map(|id| Change::Current(id.clone(), None)));
        all.extend((self.targets.keys()).map(|id| Change::Target(id.clone(), None)));
        all.extend(self.target_epoch.map(|_| Change::TargetEpoch(None)));
        all.extend((self.members.keys()).map(|id| Change::Member(id.clone(), None)));
        all.extend((self.patterns.keys()).map(|it| Change::Pattern(it.clone(), None)));
        all.extend(self.group_epoch.map(|_| Change::GroupEpoch(None)));
        all
    }

    /// Whether no key has a value.
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0 && self.group_epoch.is_none() && self.target_epoch.is_none()
    }

    /// An estimate of the memory that it holds.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn epoch(&self) -> i32 {
        self.group_epoch.map_or(FIRST_EPOCH, |group| group.epoch)
    }

    pub(super) fn assignment_epoch(&self) -> i32 {
        self.target_epoch.map_or(FIRST_EPOCH, |target| target.epoch)
    }

    /// Whether the group has changed since its target assignment was computed.
    pub(super) fn is_target_stale(&self) -> bool {
        self.epoch() > self.assignment_epoch()
    }

    pub(super) fn group_state(&self) -> GroupState {
        let is_reconciled = |id| self.current(id).is_reconciled(self.assignment_epoch());
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.is_target_stale() {
            GroupState::Assigning
        } else if self.members.keys().all(is_reconciled) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// The member ids of all keys.
    pub(super) fn member_ids(&self) -> BTreeSet<&Str> {
        let ids = self.members.keys().chain(self.currents.keys());
        ids.chain(self.targets.keys()).collect_btree()
    }

    pub(super) fn current(&self, id: &Str) -> &Current {
        self.currents.get(id).unwrap_or(&NO_ASSIGNMENT)
    }

    pub(super) fn target(&self, id: &Str) -> &Partitions {
        self.targets.get(id).unwrap_or(&NO_TARGET)
    }

    pub(super) fn is_classic(&self, id: &Str) -> bool {
        (self.members.get(id)).is_some_and(|member| member.classic.is_some())
    }

    pub(super) fn has_only_classic_members(&self) -> bool {
        self.classic_members > 0 && self.classic_members == self.members.len()
    }

    /// The member id of an instance.
    pub(super) fn static_member(&self, instance: &Str) -> Option<&Str> {
        let (found, id) = (self.instances.range((instance.clone(), Str::EMPTY)..)).next()?;
        (found == instance).then_some(id)
    }

    /// Whether a member other than the one with `own` has the partition or is revoking it.
    pub(super) fn is_held_by_other(&self, own: &Current, partition: &Partition) -> bool {
        let holders = self.holders.0.get(partition).copied().unwrap_or(0);
        holders > usize::from(own.held_since(partition).is_some())
    }

    pub(super) fn is_pattern_used(&self, pattern: &Str) -> bool {
        self.pattern_users.0.contains_key(pattern)
    }

    /// The topics that the regular expression of a member matched.
    pub(super) fn matches_of(&self, member: &Member) -> &[Str] {
        let matches = member.pattern.as_ref().and_then(|it| self.patterns.get(it));
        matches.map_or(&[], |matches| &matches.topics)
    }

    /// The names of all subscribed topics, sorted. They need not exist.
    pub(super) fn subscribed_topics(&self) -> impl Iterator<Item = &Str> {
        self.topics.0.keys()
    }

    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.topics.0.contains_key(topic)
    }

    /// Panics unless the indexes are those that the values give.
    pub(super) fn check_invariants(&self) {
        let mut rebuilt = Self::default();
        rebuilt.apply(Change::GroupEpoch(self.group_epoch));
        rebuilt.apply(Change::TargetEpoch(self.target_epoch));
        for (id, member) in &self.members {
            rebuilt.apply(Change::Member(id.clone(), Some(Box::new(member.clone()))));
        }
        for (id, current) in &self.currents {
            rebuilt.apply(Change::Current(id.clone(), Some(current.clone())));
        }
        for (id, target) in &self.targets {
            rebuilt.apply(Change::Target(id.clone(), Some(target.clone())));
        }
        for (pattern, matches) in &self.patterns {
            rebuilt.apply(Change::Pattern(pattern.clone(), Some(matches.clone())));
        }
        assert_eq!(*self, rebuilt, "an index of a consumer group is wrong");
    }
}

/// A multiset.
#[derive(PartialEq, Eq, Debug)]
struct Counts<K>(BTreeMap<K, usize>);

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Clone> Counts<K> {
    /// Returns whether the key is new.
    fn add(&mut self, key: &K) -> bool {
        let count = self.0.entry(key.clone()).or_default();
        *count += 1;
        *count == 1
    }

    /// Returns whether that was the last occurrence.
    fn remove(&mut self, key: &K) -> bool {
        let count = self.0.get_mut(key).expect("only added keys are removed");
        *count -= 1;
        *count == 0 && self.0.remove(key).is_some()
    }
}

/// Removes an entry. Returns the stored key if there is one, since `key` may share a large buffer.
fn take<V>(map: &mut BTreeMap<Str, V>, key: Str) -> (Str, Option<V>) {
    match map.remove_entry(&key) {
        Some((key, value)) => (key, Some(value)),
        None => (key.detached(), None),
    }
}

fn current_weight(id: &Str, current: &Current) -> usize {
    512 + id.len() + 96 * (current.assigned.len() + current.revoking.len())
}

fn target_weight(id: &Str, target: &Partitions) -> usize {
    384 + id.len() + 40 * target.len()
}

fn topics_weight(topics: &[Str]) -> usize {
    256 + topics.iter().map(|name| 128 + name.len()).sum::<usize>()
}
