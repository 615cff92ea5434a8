//! Orders the replicas of partitions, which moves no data.
//!
//! The first replica is the preferred leader. The second is its successor, which is elected if the leader fails. Both
//! are spread evenly, within each topic and over all topics.

use std::collections::BTreeMap;

use chronik_types::NodeId;

use super::{Index, Partition, Planner, ROUNDS_MAX};

/// How often a node has a role, in one topic and in all topics.
type Counts = (i64, i64);

impl Planner<'_> {
    /// Gives preferred leaderships to replicas whose nodes have fewer of them. Changes only the selected partitions.
    pub(super) fn level_leaders(&mut self, is_selected: impl Fn(Index) -> bool) {
        self.level_position(0, is_selected);
    }

    /// Reorders followers, so that each leader has many different successors. Changes only the selected partitions.
    pub(super) fn spread_successors(&mut self, is_selected: impl Fn(Index) -> bool) {
        self.level_position(1, is_selected);
    }

    /// Evens out which nodes hold a position in the replica lists. Lists are counted separately for each sequence of
    /// nodes before that position.
    fn level_position(&mut self, position: usize, is_selected: impl Fn(Index) -> bool) {
        let mut total = count_prefixes(&self.partitions, position);
        for _ in 0..ROUNDS_MAX {
            let mut has_changed = false;
            for topic in 0..self.topics.len() {
                let range = self.topics[topic].1.clone();
                let mut of_topic = count_prefixes(&self.partitions[range.clone()], position);
                for index in range.filter(|index| is_selected(*index)) {
                    let replicas = &self.partitions[index].replicas;
                    let counts = |node| {
                        let prefix = prefix(replicas, position, node);
                        let count = |all: &Prefixes| all.get(&prefix).copied().unwrap_or(0);
                        (count(&of_topic), count(&total))
                    };
                    let Some(better) = self.better_replica(index, position, counts) else {
                        continue;
                    };
                    for (node, change) in [(replicas[position], -1), (replicas[better], 1)] {
                        for counts in [&mut of_topic, &mut total] {
                            *counts.entry(prefix(replicas, position, node)).or_default() += change;
                        }
                    }
                    let mut reordered = replicas.clone();
                    reordered[position..=better].rotate_right(1);
                    self.assign(index, reordered);
                    has_changed = true;
                }
            }
            if !has_changed {
                return;
            }
        }
    }

    /// Returns the position of a later replica that should take `position`, because its node has that role less often.
    fn better_replica(
        &self,
        index: Index,
        position: usize,
        counts: impl Fn(NodeId) -> Counts,
    ) -> Option<usize> {
        let Partition {
            replicas, state, ..
        } = &self.partitions[index];
        state.leader?;
        let current = replicas
            .get(position)
            .filter(|node| self.nodes[*node].is_target)?;
        // A successor in the leader's rack would often fail together with the leader.
        let leader_rack = self.nodes[&replicas[0]].rack.filter(|_| position > 0);
        let is_suitable = |at: &usize| {
            let node = &self.nodes[&replicas[*at]];
            node.is_target && (node.rack.is_none() || node.rack != leader_rack)
        };
        let best = (position + 1..replicas.len())
            .filter(is_suitable)
            .min_by_key(|at| counts(replicas[*at]))?;
        let high = counts(*current);
        let low = counts(replicas[best]);
        ((high.0 - low.0, high.1 - low.1) >= (1, 2)).then_some(best)
    }
}

/// How many partitions each leader has, or each pair of a leader and a successor.
type Prefixes = BTreeMap<(Option<NodeId>, NodeId), i64>;

/// The key in [`Prefixes`] that a partition would have with `node` at `position`.
fn prefix(replicas: &[NodeId], position: usize, node: NodeId) -> (Option<NodeId>, NodeId) {
    (replicas[..position].first().copied(), node)
}

fn count_prefixes(partitions: &[Partition<'_>], position: usize) -> Prefixes {
    let mut counts = Prefixes::new();
    for Partition { replicas, .. } in partitions {
        if let Some(node) = replicas.get(position) {
            *counts.entry(prefix(replicas, position, *node)).or_default() += 1;
        }
    }
    counts
}
