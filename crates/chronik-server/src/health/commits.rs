//! Samples how long commits wait for each follower, on the partitions that this node leads. Idle partitions are
//! skipped.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_types::{Instant, NodeId, Offset};

use crate::broker::Broker;
use crate::replica::replication::{TopicIdPartition, Transfer};

/// During a bulk transfer, a follower counts as delaying a partition only if it lags this many times as long as another
/// follower.
const FACTOR: u32 = 8;

/// If a leader's commits wait for less than this, the leader counts as keeping up with its load.
const PROMPT: Duration = Duration::from_millis(125);

/// The state from the most recent samples.
#[derive(Default)]
pub(super) struct Commits {
    /// For each partition with uncommitted records, the high watermark and the time since which the high watermark has
    /// not moved.
    pub(super) uncommitted: BTreeMap<TopicIdPartition, (Offset, Instant)>,
    sent: u64,
    /// The moving average of the bytes that are sent to followers per sample. `wait` is the moving average of the
    /// longest commit wait.
    throughput: u64,
    wait: Duration,
}

impl Commits {
    /// Returns the longest commit wait for each follower. Two kinds of followers are measured even if commits do not
    /// wait for them:
    /// - A follower that has stepped aside.
    /// - A replacement follower, which must catch up before the follower that has stepped aside can leave the ISR. If
    ///   both of these followers are slow, the cause is this leader.
    ///
    /// Waits during a bulk transfer are normally ignored, because the load explains them. They do count if another
    /// leader reaches the same throughput without commit waits. `best_throughput` is the highest throughput that any
    /// other leader reaches without commit waits.
    pub(super) fn sample(
        &mut self,
        node: &Broker,
        image: &MetadataImage,
        best_throughput: u64,
        now: Instant,
    ) -> BTreeMap<NodeId, Duration> {
        let replication = node.replicas.replication();
        let sent = replication.bulk.sent();
        self.throughput = (self.throughput * 3 + sent - self.sent) / 4;
        self.sent = sent;
        let mut longest_awaited = Duration::ZERO;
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
            let is_aside = |id| {
                image
                    .broker(id)
                    .is_some_and(|broker| broker.aside.is_some())
            };
            let needs_replacement = waits
                .followers
                .iter()
                .any(|lag| lag.is_awaited && lag.time >= PROMPT && is_aside(lag.node));
            for lag in waits.followers.iter().filter(|lag| !lag.time.is_zero()) {
                if lag.is_awaited {
                    longest_awaited = longest_awaited.max(lag.time);
                }
                let is_on_probation = lag.can_catch_up && is_aside(lag.node);
                let is_bulk = replication.bulk.is_running(Transfer::To(lag.node), now);
                let is_replacement = needs_replacement && lag.can_catch_up && !is_bulk;
                let is_outlier = best_throughput >= self.throughput
                    || waits
                        .followers
                        .iter()
                        .any(|other| other.time * FACTOR < lag.time);
                let is_explained =
                    is_bulk && !(is_outlier && (waits.has_waiting_writes || is_on_probation));
                if (lag.is_awaited || is_on_probation || is_replacement) && !is_explained {
                    let known = longest.entry(lag.node).or_default();
                    *known = lag.time.max(*known);
                }
            }
        }
        self.wait = (self.wait * 3 + longest_awaited) / 4;
        longest
    }

    /// Returns this leader's replication throughput if its commits wait for less than [`PROMPT`], and otherwise 0.
    pub(super) fn prompt_throughput(&self) -> u64 {
        if self.wait < PROMPT {
            self.throughput
        } else {
            0
        }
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
