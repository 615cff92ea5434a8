//! The target assignment: when it is computed, by which assignor, and from which topics.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_protocol::Str;
use chronik_types::{CollectBTree, GroupProtocol, Timestamp};

use super::draft::Draft;
use super::member::Member;
use super::state::State;
use crate::assignor::{Assignor, Input, Partitions, Subscriber, Topic, simple};
use crate::cluster::ClusterMetadata;
use crate::membership::state::TargetEpoch;

impl Draft<'_> {
    /// Computes the target assignment if it is stale and `consumer.assignment.interval.ms` has passed.
    pub(super) fn update_target(&mut self) {
        if !self.state.is_target_stale() || !self.may_assign() {
            return;
        }
        let assignor = self.state.assignor(&self.shared.settings.assignors);
        let assign = |input: &Input<'_>| {
            if self.protocol == GroupProtocol::Share {
                simple::assign(input)
            } else {
                assignor.assign(input)
            }
        };
        let changed = self.state.assign(&assign, &*self.shared.cluster);
        if self.write_targets(changed) {
            self.write_target_epoch();
        }
    }

    fn may_assign(&self) -> bool {
        let timing = self
            .shared
            .cluster
            .timing(self.protocol, &self.outcome.group);
        self.state
            .may_assign(self.now.wall, timing.assignment_interval)
    }
}

impl State {
    /// Whether the minimum interval between two assignments has passed.
    pub(super) fn may_assign(&self, now: Timestamp, interval: Duration) -> bool {
        // Use the absolute difference, because the stored time may be in the future if the previous coordinator's wall
        // clock was ahead.
        let has_passed = |target: TargetEpoch| {
            u128::from(now.as_millis().abs_diff(target.at.as_millis())) >= interval.as_millis()
        };
        self.members.len() == 1 || self.target_epoch.is_none_or(has_passed)
    }

    /// The assignor that most members request. A tie goes to the first in `configured`.
    pub(super) fn assignor(&self, configured: &[Assignor]) -> Assignor {
        let votes = |assignor: &Assignor| {
            let named = self
                .members
                .values()
                .filter_map(|member| member.assignor.as_ref());
            named.filter(|name| **name == assignor.name()).count()
        };
        let winner = configured.iter().copied().rev().max_by_key(votes);
        winner.unwrap_or(Assignor::Uniform)
    }

    /// Returns an FNV-1a hash of the ids and partition counts of the subscribed topics. The hash is stored in the log.
    /// If a coordinator that computes it differently loads the group, the group rebalances once.
    pub(super) fn topics_hash(&self, cluster: &dyn ClusterMetadata) -> i64 {
        let topics = self
            .subscribed_topics()
            .filter_map(|name| cluster.topic(name));
        let bytes = topics.flat_map(|(id, partitions)| {
            let id = *id.get().as_bytes();
            id.into_iter().chain((partitions as u64).to_be_bytes())
        });
        chronik_types::fnv1a(bytes).cast_signed()
    }

    /// Runs the assignor, and returns the targets that differ from the stored ones.
    fn assign(
        &self,
        assign: &dyn Fn(&Input<'_>) -> Vec<Partitions>,
        cluster: &dyn ClusterMetadata,
    ) -> Vec<(Str, Partitions)> {
        let members = self.members.iter().map(|(id, member)| {
            let order = (member.instance.is_none(), member.instance.as_ref(), id);
            (order, member)
        });
        let members: BTreeMap<_, &Member> = members.collect_btree();
        let mut index_of = BTreeMap::new();
        let mut subscriptions: Vec<Vec<Topic>> = Vec::new();
        let mut subscribers = Vec::new();
        for ((.., id), member) in &members {
            // Use the address of the topic list as the key. Equal lists share one allocation, so they have the same
            // address.
            let key = (member.topics.as_ptr(), member.pattern.as_ref());
            let subscription = *index_of.entry(key).or_insert_with(|| {
                let names = member.topics.iter().chain(self.matches_of(member));
                let topics = names.filter_map(|name| cluster.topic(name));
                let topics = topics.map(|(id, partitions)| Topic { id, partitions });
                subscriptions.push(topics.collect());
                subscriptions.len() - 1
            });
            subscribers.push(Subscriber {
                subscription,
                previous: self.target(id),
            });
        }
        let topics = subscriptions
            .iter()
            .flatten()
            .map(|topic| (topic.id, *topic));
        let topics: BTreeMap<_, Topic> = topics.collect_btree();
        let topics: Vec<Topic> = topics.into_values().collect();
        let subscriptions = subscriptions.iter().map(|subscribed| {
            let index = |topic: &Topic| topics.partition_point(|other| other.id < topic.id);
            let mut indexes: Vec<usize> = subscribed.iter().map(index).collect();
            indexes.sort_unstable();
            indexes.dedup();
            indexes
        });
        let input = Input {
            subscriptions: subscriptions.collect(),
            topics,
            members: subscribers,
        };
        let ids = members.keys().map(|(.., id)| *id);
        let targets = ids.zip(assign(&input));
        let changed = targets.filter(|(id, target)| self.targets.get(*id) != Some(target));
        changed.map(|(id, target)| (id.clone(), target)).collect()
    }
}
