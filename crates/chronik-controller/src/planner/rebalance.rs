//! Rebalances a cluster with few moves. Each pass preserves the result of the earlier passes:
//!
//! 1. racks: a partition's replicas are spread over as many racks as possible;
//! 2. topics: each topic's replica counts differ by at most one between nodes;
//! 3. totals: the nodes' total replica counts differ by at most one;
//! 4. bytes: if the nodes differ widely in size, a large partition is exchanged for a small one;
//! 5. leaders: preferred leaders and their successors are spread evenly, which moves no data.
//!
//! No replica is moved from or to a node that is down.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use chronik_types::NodeId;

use super::{Index, Planner, ROUNDS_MAX};

/// Bytes count as balanced if the fullest and the emptiest node differ by at most this percentage of the mean.
const BYTES_TOLERANCE_PERCENT: u64 = 20;
/// An exchange must reduce the difference between two nodes by at least this many bytes.
const BYTES_GAIN_MIN: u64 = 1 << 20;
/// The maximum number of exchanges in one rebalance.
const EXCHANGES_MAX: usize = 256;
/// How many of a node's largest or smallest partitions are tried for an exchange.
const EXCHANGE_CANDIDATES: usize = 64;

impl Planner<'_> {
    pub(crate) fn rebalance(&mut self) {
        let targets: Vec<_> = self.targets().collect();
        for index in 0..self.partitions.len() {
            while self.spread_over_racks(index) {}
        }
        for level_totals in [false, true] {
            for _ in 0..ROUNDS_MAX {
                let mut has_moved = false;
                for topic in 0..self.topics.len() {
                    has_moved |= self.level_topic(topic, &targets, level_totals);
                }
                if !has_moved {
                    break;
                }
            }
        }
        for _ in 0..EXCHANGES_MAX {
            if !self.exchange(&targets) {
                break;
            }
        }
        self.level_leaders(|_| true);
        self.spread_successors(|_| true);
        self.report_uneven_topics(&targets);
    }

    /// Moves one replica to a rack that has fewer of the partition's replicas.
    fn spread_over_racks(&mut self, index: Index) -> bool {
        let crowd = |node: NodeId| self.in_rack_of(index, node, Some(node));
        let replicas = self.partitions[index].replicas.iter().copied();
        let movable = replicas.filter(|node| self.nodes[node].is_target && crowd(*node) > 0);
        let Some(from) = movable.max_by_key(|node| (crowd(*node), self.nodes[node].load.replicas))
        else {
            return false;
        };
        match self.pick(index, Some(from)) {
            Ok(to) if self.in_rack_of(index, to, Some(from)) < crowd(from) => {
                self.replace(index, from, to);
                true
            }
            Ok(_) | Err(_) => false,
        }
    }

    /// Whether a replica can move without making the spread over racks worse.
    fn can_move(&self, index: Index, from: NodeId, to: NodeId) -> bool {
        let partition = &self.partitions[index];
        partition.state.leader.is_some()
            && !partition.replicas.contains(&to)
            && self.in_rack_of(index, to, Some(from)) <= self.in_rack_of(index, from, Some(from))
            && self.capacity_problem(index, to).is_none()
    }

    /// Moves replicas of one topic until its per-node counts differ by at most one. Returns whether any replica moved.
    ///
    /// With `level_totals`, this also evens out the nodes' total replica counts. A replica then moves from a node with
    /// too many replicas in total to a node that has one replica fewer of this topic.
    fn level_topic(&mut self, topic: usize, targets: &[NodeId], level_totals: bool) -> bool {
        let mut exhausted = BTreeSet::new();
        let mut has_moved = false;
        loop {
            let counts = |id: NodeId| {
                let node = &self.nodes[&id];
                (node.count(topic) as i64, i64::from(node.load.replicas))
            };
            let total: i64 = targets.iter().map(|node| counts(*node).1).sum();
            let share = targets.len() as i64;
            let holders = targets.iter().filter(|node| counts(**node).0 > 0);
            let pairs = holders.flat_map(|from| targets.iter().map(|to| (*from, *to)));
            let best = pairs
                .filter(|pair| !exhausted.contains(pair))
                .filter_map(|(from, to)| {
                    let high = counts(from);
                    let low = counts(to);
                    let gap = (high.0 - low.0, high.1 - low.1);
                    let straddles_mean = high.1 * share >= total && low.1 * share <= total;
                    let evens_totals = level_totals && gap.0 == 1 && gap.1 >= 2 && straddles_mean;
                    (gap.0 >= 2 || evens_totals).then_some((gap, Reverse((from, to))))
                })
                .max();
            let Some((gap, Reverse((from, to)))) = best else {
                return has_moved;
            };
            match self.replica_to_move(topic, from, to, gap.0.unsigned_abs()) {
                Some(index) => {
                    self.replace(index, from, to);
                    has_moved = true;
                }
                None => {
                    exhausted.insert((from, to));
                }
            }
        }
    }

    /// Picks the replica of `topic` to move from `from` to `to`. It chooses by size, so that evening out the two nodes'
    /// replica counts also evens out their bytes. A follower is preferred, because clients do not notice when a
    /// follower moves.
    fn replica_to_move(&self, topic: usize, from: NodeId, to: NodeId, gap: u64) -> Option<Index> {
        let giver = &self.nodes[&from];
        let taker = &self.nodes[&to];
        let held = giver.held.get(&topic)?;
        let wanted = giver.load.bytes.saturating_sub(taker.load.bytes) / gap.max(1);
        let nearest = |may_lead: bool| {
            let fits = |(_, index): &&(u64, Index)| {
                (may_lead || self.partitions[*index].state.leader != Some(from))
                    && self.can_move(*index, from, to)
            };
            let above = held.range((wanted, 0)..).find(fits);
            let below = held.range(..(wanted, 0)).rev().find(fits);
            let both = above.into_iter().chain(below);
            both.min_by_key(|(bytes, _)| bytes.abs_diff(wanted))
        };
        let has_followers = self.partitions[held.first()?.1].replicas.len() > 1;
        let follower = has_followers.then(|| nearest(false)).flatten();
        follower.or_else(|| nearest(true)).map(|(_, index)| *index)
    }

    /// Exchanges a large replica of the fullest node for a small one of an emptier node.
    fn exchange(&mut self, targets: &[NodeId]) -> bool {
        let bytes = |node: &NodeId| self.nodes[node].load.bytes;
        let mut by_bytes = targets.to_vec();
        by_bytes.sort_by_key(bytes);
        let Some((fullest, others)) = by_bytes.split_last() else {
            return false;
        };
        let total = targets.iter().map(bytes).fold(0, u64::saturating_add);
        let tolerance = total / targets.len() as u64 / 100 * BYTES_TOLERANCE_PERCENT;
        let found = others.iter().find_map(|other| {
            let gap = bytes(fullest) - bytes(other);
            let pair = (gap > tolerance).then(|| self.best_exchange(*fullest, *other, gap));
            Some((*other, pair.flatten()?))
        });
        let Some((other, (large, small))) = found else {
            return false;
        };
        self.replace(large, *fullest, other);
        self.replace(small, other, *fullest);
        true
    }

    /// Picks one replica on each node to exchange, so that the remaining gap in bytes between the nodes is as small as
    /// possible. Returns `None` if the best exchange closes less than a tenth of the gap, or less than
    /// [`BYTES_GAIN_MIN`].
    fn best_exchange(&self, full: NodeId, other: NodeId, gap: u64) -> Option<(Index, Index)> {
        let count = |node: NodeId, topic| self.nodes[&node].count(topic);
        let movable = |from: NodeId, to: NodeId| {
            let held = self.nodes[&from].held.values().flatten().copied();
            held.filter(move |(_, index)| self.can_move(*index, from, to))
        };
        let mut large: Vec<_> = movable(full, other).collect();
        large.sort_unstable_by_key(|replica| Reverse(*replica));
        large.truncate(EXCHANGE_CANDIDATES);
        // Replicas of different topics are exchanged only if each topic's per-node counts still differ by at most one
        // afterwards.
        let has_spare = |topic, from, to| count(from, topic) > count(to, topic);
        let topic_of = |index: Index| self.partitions[index].topic;
        let mut spare: Vec<_> = movable(other, full)
            .filter(|(_, index)| has_spare(topic_of(*index), other, full))
            .collect();
        spare.sort_unstable();
        spare.truncate(EXCHANGE_CANDIDATES);
        let pairs = large.iter().flat_map(|(bytes, index)| {
            let topic = topic_of(*index);
            let same_topic = self.nodes[&other].held.get(&topic).into_iter().flatten();
            let same_topic = same_topic
                .filter(move |(_, small)| self.can_move(*small, other, full))
                .take(EXCHANGE_CANDIDATES);
            let can_cross = has_spare(topic, full, other);
            let across = spare.iter().filter(move |_| can_cross);
            same_topic.chain(across).map(move |(small_bytes, small)| {
                let shift = bytes.saturating_sub(*small_bytes).saturating_mul(2);
                (gap.abs_diff(shift), *index, *small)
            })
        });
        let (left, large, small) = pairs.min()?;
        (gap.saturating_sub(left) >= BYTES_GAIN_MIN.max(gap / 10)).then_some((large, small))
    }

    /// Reports the topics that stay unbalanced because a node lacks capacity. For each such topic, one replica that
    /// should have moved is marked as unplaced.
    fn report_uneven_topics(&mut self, targets: &[NodeId]) {
        for topic in 0..self.topics.len() {
            let count = |node: &&NodeId| self.nodes[*node].count(topic);
            let (Some(high), Some(low)) = (
                targets.iter().max_by_key(count),
                targets.iter().min_by_key(count),
            ) else {
                return;
            };
            if count(&high) < count(&low) + 2 {
                continue;
            }
            let mut held = self.nodes[high].held.get(&topic).into_iter().flatten();
            let stuck = held.find_map(|(_, index)| {
                let is_elsewhere = !self.partitions[*index].replicas.contains(low);
                let lack = self
                    .capacity_problem(*index, *low)
                    .filter(|_| is_elsewhere)?;
                Some((*index, format!("node {low} has {lack}")))
            });
            if let Some((index, reason)) = stuck {
                self.mark_unplaced(index, reason);
            }
        }
    }
}
