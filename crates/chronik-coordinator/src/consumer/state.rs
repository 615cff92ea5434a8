//! The indexes over the stored state of a consumer group: subscriptions, and the holders of partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_protocol::Str;
use chronik_types::Timestamp;

use super::Consumers;
use super::member::{Current, Member};
use crate::assignor::Partition;
use crate::membership::state;

pub(super) type State = state::State<Consumers>;
pub(crate) type Change = state::Change<Consumers>;

#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct Index {
    /// How many members have or are revoking each partition.
    holders: Counts<Partition>,
    /// How many members subscribe to each list of topics.
    lists: Counts<Arc<[Str]>>,
    /// How many members subscribe to each regular expression.
    pattern_users: Counts<Str>,
    /// For each topic, how many of the topic lists and regular expressions include it.
    topics: Counts<Str>,
    topic_bytes: usize,
    classic_members: usize,
}

/// The topics that a regular expression matched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Matches {
    /// The topic names, sorted and without duplicates.
    pub(super) topics: Arc<[Str]>,
    pub(super) metadata_version: i64,
    pub(super) at: Timestamp,
}

impl State {
    pub(super) fn reindex(&mut self, old: &Change) {
        let index = &mut self.index;
        let before = index.topic_bytes;
        match old {
            Change::Member(id, old) => {
                if let Some(old) = old {
                    index.unindex_member(old);
                }
                if let Some(new) = self.members.get_mut(id) {
                    index.index_member(new);
                }
            }
            Change::Current(id, old) => {
                for (partition, _) in old.iter().flat_map(Current::held) {
                    index.holders.remove(partition);
                }
                for (partition, _) in self.currents.get(id).unwrap_or(Current::NONE).held() {
                    index.holders.add(partition);
                }
            }
            Change::Extra(pattern, old) => {
                if let Some(old) = old {
                    index.unindex_topics(&old.topics);
                }
                if let Some(new) = self.extras.get(pattern) {
                    index.index_topics(&new.topics);
                }
            }
            Change::GroupEpoch(_) | Change::TargetEpoch(_) | Change::Target(..) => {}
        }
        self.bytes = self.bytes + index.topic_bytes - before;
    }

    pub(super) const fn patterns(&self) -> &BTreeMap<Str, Matches> {
        &self.extras
    }

    pub(super) fn has_only_classic_members(&self) -> bool {
        self.index.classic_members > 0 && self.index.classic_members == self.members.len()
    }

    /// Whether another member has the partition or is revoking it. `own` is the assignment of the member that wants it.
    pub(super) fn is_held_by_other(&self, own: &Current, partition: &Partition) -> bool {
        let holders = self.index.holders.0.get(partition).copied().unwrap_or(0);
        holders > usize::from(own.held_since(partition).is_some())
    }

    pub(super) fn is_pattern_used(&self, pattern: &Str) -> bool {
        self.index.pattern_users.0.contains_key(pattern)
    }

    /// The topics that the regular expression of a member matched.
    pub(super) fn matches_of(&self, member: &Member) -> &[Str] {
        let matches = member
            .pattern
            .as_ref()
            .and_then(|pattern| self.patterns().get(pattern));
        matches.map_or(&[], |matches| &matches.topics)
    }

    /// The names of all subscribed topics, sorted. They need not exist.
    pub(super) fn subscribed_topics(&self) -> impl Iterator<Item = &Str> {
        self.index.topics.0.keys()
    }

    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.index.topics.0.contains_key(topic)
    }
}

impl Index {
    fn index_member(&mut self, member: &mut Member) {
        if let Some((shared, _)) = self.lists.0.get_key_value(&member.topics) {
            member.topics = Arc::clone(shared);
        }
        if self.lists.add(&member.topics) {
            self.index_topics(&member.topics);
        }
        if let Some(pattern) = &member.pattern {
            self.pattern_users.add(pattern);
        }
        self.classic_members += usize::from(member.classic.is_some());
    }

    fn unindex_member(&mut self, member: &Member) {
        if self.lists.remove(&member.topics) {
            self.unindex_topics(&member.topics);
        }
        if let Some(pattern) = &member.pattern {
            self.pattern_users.remove(pattern);
        }
        self.classic_members -= usize::from(member.classic.is_some());
    }

    fn index_topics(&mut self, topics: &[Str]) {
        self.topic_bytes += topics_weight(topics);
        for topic in topics {
            self.topics.add(topic);
        }
    }

    fn unindex_topics(&mut self, topics: &[Str]) {
        self.topic_bytes -= topics_weight(topics);
        for topic in topics {
            self.topics.remove(topic);
        }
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

    /// Removes one occurrence of the key, and returns whether it was the last.
    fn remove(&mut self, key: &K) -> bool {
        let count = self.0.get_mut(key).expect("only added keys are removed");
        *count -= 1;
        *count == 0 && self.0.remove(key).is_some()
    }
}

fn topics_weight(topics: &[Str]) -> usize {
    256 + topics.iter().map(|name| 128 + name.len()).sum::<usize>()
}
