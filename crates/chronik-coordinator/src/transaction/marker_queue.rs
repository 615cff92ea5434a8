//! Queues the transaction markers that this node's coordinators still have to write, and batches them by partition
//! leader.
//!
//! ```text
//! add ─► unrouted ─► queued for a destination ─► in flight ─► written
//!           ▲               │ metadata changes       │ any other error
//!           └───────────────┴──────── delayed ◄──────┘
//! ```
//!
//! A marker is retried until it is written (I8), and never has two attempts in flight. Each destination has its own
//! limit of batches in flight, with a separate limit for retries, so an unresponsive node does not delay the markers
//! for other nodes. A batch completes only when its slowest partition does. Out of scope: sending the batches, which
//! the caller does.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use chronik_types::{ErrorCode, Instant, NodeId, TopicPartition, TransactionMarker};

/// The maximum number of batches in flight per lane (the first attempts or the retries for one destination). Further
/// markers wait, and then share a batch.
const IN_FLIGHT_MAX: usize = 16;
/// The maximum number of partitions in one batch.
const BATCH_MAX: usize = 1024;
/// The first backoff, which doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Identifies a prepared transaction on this node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MarkerKey {
    /// A number, chosen by the caller, that identifies one shard during one leader epoch.
    pub source: u64,
    /// The transaction's sequence number in that shard.
    pub sequence: u64,
}

/// Where a partition's marker goes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Destination {
    /// The partition's leader.
    Leader(NodeId),
    /// The partition is not in this node's metadata. The caller must confirm that it was deleted before counting the
    /// marker as written.
    Deleted,
}

/// The unwritten transaction markers, by leader.
#[derive(Debug, Default)]
pub struct MarkerQueue {
    /// The number of partitions that still need each transaction's marker.
    remaining: BTreeMap<MarkerKey, usize>,
    unrouted: Vec<Write>,
    lanes: BTreeMap<LaneKey, Lane>,
    delayed: BTreeMap<Instant, Vec<Write>>,
    written: Vec<MarkerKey>,
}

/// One marker for one partition.
#[derive(Debug)]
struct Write {
    key: MarkerKey,
    marker: TransactionMarker,
    partition: TopicPartition,
    failures: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct LaneKey {
    destination: Destination,
    is_retry: bool,
}

#[derive(Debug, Default)]
struct Lane {
    queued: VecDeque<Write>,
    in_flight: usize,
}

/// Markers for one destination. The caller must pass the batch back to [`MarkerQueue::finish`].
#[derive(Debug)]
pub struct MarkerBatch {
    lane: LaneKey,
    /// The markers to write, sorted by transaction.
    writes: Vec<Write>,
}

impl MarkerBatch {
    /// Where the batch goes.
    pub const fn destination(&self) -> Destination {
        self.lane.destination
    }

    /// Each marker with its partitions.
    pub fn markers(&self) -> Vec<(TransactionMarker, Vec<TopicPartition>)> {
        let transactions = self.writes.chunk_by(|a, b| a.key == b.key);
        let markers = transactions.map(|writes| {
            let partitions = writes.iter().map(|write| write.partition.clone());
            (writes[0].marker, partitions.collect())
        });
        markers.collect()
    }

    /// The partitions of all markers, in the order of [`Self::markers`].
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.writes.iter().map(|write| &write.partition)
    }
}

impl MarkerQueue {
    /// Queues the markers of a prepared transaction.
    pub fn add(
        &mut self,
        key: MarkerKey,
        marker: TransactionMarker,
        partitions: Vec<TopicPartition>,
    ) {
        if partitions.is_empty() {
            self.written.push(key);
            return;
        }
        self.remaining.insert(key, partitions.len());
        let writes = partitions.into_iter().map(|partition| Write {
            key,
            marker,
            partition,
            failures: 0,
        });
        self.unrouted.extend(writes);
    }

    /// Drops the markers of a shard that this node no longer coordinates.
    pub fn cancel(&mut self, source: u64) {
        self.remaining.retain(|key, _| key.source != source);
    }

    /// Reroutes all queued and delayed markers at once, because partition leaders may have changed. Markers in flight
    /// are not affected.
    pub fn metadata_changed(&mut self) {
        for lane in self.lanes.values_mut() {
            self.unrouted.extend(lane.queued.drain(..));
        }
        for mut write in std::mem::take(&mut self.delayed).into_values().flatten() {
            write.failures = 1;
            self.unrouted.push(write);
        }
    }

    /// The batches to send now. `route` returns `None` for a partition without a leader.
    pub fn take_batches(
        &mut self,
        now: Instant,
        route: impl Fn(&TopicPartition) -> Option<Destination>,
    ) -> Vec<MarkerBatch> {
        while let Some(due) = self.delayed.first_entry().filter(|due| *due.key() <= now) {
            self.unrouted.extend(due.remove());
        }
        for write in std::mem::take(&mut self.unrouted) {
            match route(&write.partition) {
                Some(destination) => {
                    let key = LaneKey {
                        destination,
                        is_retry: write.failures > 0,
                    };
                    self.lanes.entry(key).or_default().queued.push_back(write);
                }
                None => self.delay(now, write),
            }
        }
        let mut batches = Vec::new();
        for (key, lane) in &mut self.lanes {
            while lane.in_flight < IN_FLIGHT_MAX && !lane.queued.is_empty() {
                let writes = lane.queued.drain(..lane.queued.len().min(BATCH_MAX));
                let writes = writes.filter(|write| self.remaining.contains_key(&write.key));
                let mut writes: Vec<_> = writes.collect();
                if !writes.is_empty() {
                    writes.sort_by_key(|write| write.key);
                    lane.in_flight += 1;
                    batches.push(MarkerBatch { lane: *key, writes });
                }
            }
        }
        batches
    }

    /// Handles the result of a batch. `codes` has an error code for each of [`MarkerBatch::partitions`], or is empty if
    /// the batch was abandoned. Returns the number of markers that will be retried.
    pub fn finish(&mut self, now: Instant, batch: MarkerBatch, codes: &[ErrorCode]) -> usize {
        let lane = self.lanes.get_mut(&batch.lane);
        lane.expect("lanes are never removed").in_flight -= 1;
        let mut retries = 0;
        for (index, write) in batch.writes.into_iter().enumerate() {
            let Some(remaining) = self.remaining.get_mut(&write.key) else {
                continue;
            };
            match codes.get(index) {
                // INVALID_PRODUCER_EPOCH counts as written, because a partition that has seen a later producer epoch
                // will never accept this marker.
                Some(ErrorCode::None | ErrorCode::InvalidProducerEpoch) => {
                    *remaining -= 1;
                    if *remaining == 0 {
                        self.remaining.remove(&write.key);
                        self.written.push(write.key);
                    }
                }
                // Stop sending this transaction's markers: a newer coordinator has taken over and will finish the
                // transaction.
                Some(ErrorCode::TransactionCoordinatorFenced) => {
                    self.remaining.remove(&write.key);
                }
                _ => {
                    retries += 1;
                    self.delay(now, write);
                }
            }
        }
        retries
    }

    /// The transactions whose markers have all been written since the last call.
    pub fn take_written(&mut self) -> Vec<MarkerKey> {
        std::mem::take(&mut self.written)
    }

    /// The earliest time at which [`Self::take_batches`] may return a retry.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.delayed.keys().next().copied()
    }

    /// The number of markers that are not written yet.
    pub fn pending(&self) -> usize {
        self.remaining.values().sum()
    }

    fn delay(&mut self, now: Instant, mut write: Write) {
        if !self.remaining.contains_key(&write.key) {
            return;
        }
        let backoff = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(write.failures));
        write.failures = write.failures.saturating_add(1);
        let due = now + backoff.min(BACKOFF_MAX);
        self.delayed.entry(due).or_default().push(write);
    }
}
