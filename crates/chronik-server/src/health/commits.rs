//! Samples how long commits wait for each follower, on the partitions that this node leads. Idle partitions are
//! skipped. The waits make no node step aside.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_types::{Instant, NodeId, Offset};

use crate::broker::Broker;
use crate::replica::replication::{TopicIdPartition, Transfer};

/// During a bulk transfer, a follower counts as delaying a partition only if it lags this many times as long as another
/// follower.
const FACTOR: u32 = 8;

/// The state from the most recent samples.
#[derive(Default)]
pub(super) struct Commits {
    /// For each partition with uncommitted records, the high watermark and the time since which the high watermark has
    /// not moved.
    pub(super) uncommitted: BTreeMap<TopicIdPartition, (Offset, Instant)>,
}

impl Commits {
    /// Returns the longest commit wait for each follower. Waits that a bulk transfer explains are ignored.
    pub(super) fn sample(&mut self, node: &Broker, now: Instant) -> BTreeMap<NodeId, Duration> {
        let replication = node.replicas.replication();
        let before = std::mem::take(&mut self.uncommitted);
        let mut keys = replication.unsampled.take();
        keys.extend(before.keys());
        let mut longest = BTreeMap::<NodeId, Duration>::new();
        for key in keys {
            let Some(waits) = node
                .replicas
                .get(key.0, key.1)
                .ok()
                .and_then(|partition| partition.sample_commit_waits(now))
            else {
                continue;
            };
            if let Some(offset) = waits.uncommitted_from {
                let unchanged = before.get(&key).filter(|(known, _)| *known == offset);
                self.uncommitted
                    .insert(key, unchanged.copied().unwrap_or((offset, now)));
            }
            for lag in waits.followers.iter().filter(|lag| lag.is_awaited) {
                let is_outlier = waits
                    .followers
                    .iter()
                    .any(|other| other.time * FACTOR < lag.time);
                if is_outlier || !replication.bulk.is_running(Transfer::To(lag.node), now) {
                    let known = longest.entry(lag.node).or_default();
                    *known = lag.time.max(*known);
                }
            }
        }
        longest
    }

    /// For each partition with uncommitted records, the time since its high watermark last advanced.
    pub(super) fn waiting(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = (TopicIdPartition, Duration)> {
        self.uncommitted
            .iter()
            .map(move |(key, (_, since))| (*key, now.since(*since)))
    }
}
