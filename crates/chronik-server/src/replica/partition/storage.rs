//! Gives other layers read access to a partition's log, and applies retention to the log.
//!
//! The log is private to `replica`, so that every append and truncation goes through the replica state.

use std::ops::Range;
use std::sync::Arc;

use chronik_log::{
    ActiveProducer, Compaction, LogError, LogOffsets, NextDeletion, ReadError, Retained,
};
use chronik_types::{LeaderEpoch, Offset, ProducerId, Timestamp, TopicPartition};

use super::Partition;

/// What compaction and retention have done to a replica, and will do next.
pub(crate) struct CleanupStatus {
    /// `None` unless the topic is compacted.
    pub(crate) compaction: Option<Compaction>,
    pub(crate) next_deletion: Option<NextDeletion>,
    /// On the leader of a tiered topic: the size of the records in the store, and the local log start offset.
    pub(crate) remote: Option<(u64, Offset)>,
}

/// Which record a search by time finds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeQuery {
    /// The first record with this timestamp or a later one.
    AtOrAfter(Timestamp),
    /// The first record with the greatest timestamp.
    Greatest,
}

impl Partition {
    pub(crate) fn topic_partition(&self) -> TopicPartition {
        TopicPartition {
            topic: self.topic.clone(),
            partition: self.partition,
        }
    }

    /// The offsets of this replica in any role, including records that are not committed.
    pub(crate) fn log_offsets(&self) -> LogOffsets {
        self.log.offsets()
    }

    /// Whether the topic's `cleanup.policy` has `compact`.
    pub(crate) fn is_compacted(&self) -> bool {
        self.log.config().cleanup_compact
    }

    /// Whether the topic was recovered so recently that none of its records expires.
    pub(crate) fn is_kept(&self) -> bool {
        let state = self.lock();
        // An importing topic counts too, because it may be promoted before the caller deletes anything.
        state.rules.is_importing
            || state.rules.kept_until > Some(self.replication.clock.steady_wall())
    }

    /// `retention.ms` and `retention.bytes`, where they apply.
    pub(crate) fn retention(&self) -> (Option<u64>, Option<u64>) {
        let config = self.log.config();
        if config.cleanup_delete {
            (
                config.retention_ms.filter(|_| !self.is_kept()),
                config.retention_bytes,
            )
        } else {
            (None, None)
        }
    }

    /// See [`PartitionLog::expiries`](chronik_log::PartitionLog::expiries). A tiered partition has none, because it
    /// evicts instead.
    pub(crate) fn expiries(&self) -> Vec<(Timestamp, Offset, u64)> {
        match self.store() {
            Some(_) => Vec::new(),
            None => self.log.expiries(),
        }
    }

    /// Returns the number of compactions since the node started, or `None` while one is running.
    pub(crate) fn ended_compactions(&self) -> Option<u64> {
        self.log.ended_compactions()
    }

    /// Estimates the size on disk of the records with these offsets.
    pub(crate) fn bytes_within(&self, offsets: Range<Offset>) -> u64 {
        self.log.bytes_within(offsets)
    }

    /// The time by which the records below `end` had reached the cluster.
    pub(crate) fn arrived_by(&self, end: Offset) -> Option<Timestamp> {
        self.log.arrival(end, end).map(|arrival| arrival.time)
    }

    /// The total size of this replica's segments.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.log.size_bytes()
    }

    /// The leader epoch in which the record at `offset` was written.
    pub(crate) fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.log.epoch_at(offset)
    }

    /// Lists the active producers. This may be slow, so call it on the thread pool.
    pub(crate) fn active_producers(&self) -> Vec<ActiveProducer> {
        self.log.producers()
    }

    pub(crate) fn producers_in_transactions(&self) -> Vec<ActiveProducer> {
        self.log.producers_in_transactions()
    }

    pub(crate) fn has_producer(&self, id: ProducerId) -> bool {
        self.log.has_producer(id)
    }

    /// Whether a transaction is open whose producer has not written here since `time`.
    pub(crate) fn has_transaction_idle_since(&self, time: Timestamp) -> bool {
        self.log.has_transaction_idle_since(time)
    }

    /// Returns the offset, timestamp and leader epoch of the record below `end` that matches `query`. The search runs
    /// on a read thread.
    pub(crate) async fn find_by_time(
        &self,
        query: TimeQuery,
        end: Offset,
    ) -> Result<Option<(Offset, Timestamp, Option<LeaderEpoch>)>, ReadError> {
        let log = Arc::clone(&self.log);
        self.replication
            .read_threads
            .run(move || match query {
                TimeQuery::AtOrAfter(wanted) => {
                    let found = log.offset_for_timestamp(wanted, end)?;
                    Ok(found.map(|(offset, timestamp, epoch)| (offset, timestamp, Some(epoch))))
                }
                TimeQuery::Greatest => {
                    let found = log.max_timestamp(end)?;
                    Ok(found.map(|(offset, timestamp)| (offset, timestamp, log.epoch_at(offset))))
                }
            })
            .await
    }

    pub(crate) fn cleanup_status(&self) -> CleanupStatus {
        CleanupStatus {
            compaction: self.is_compacted().then(|| self.log.compaction()),
            next_deletion: self.log.next_deletion().filter(|_| self.store().is_none()),
            remote: self
                .manifest()
                .map(|manifest| (manifest.bytes(), self.log.offsets().log_start)),
        }
    }

    /// Rolls an internal topic's active segment while the disk is full, so that compaction can reach the newest
    /// records. Internal topics need this because they keep growing into the disk reserve. Returns whether the segment
    /// was rolled. A rolled segment can be compacted after the next checkpoint.
    pub(crate) fn roll_if_in_reserve(&self) -> Result<bool, LogError> {
        let limit = self.replication.disk_space.active_segment_bytes_max();
        match limit.filter(|_| self.topic.is_internal()) {
            Some(bytes_max) => self
                .log
                .roll_for_compaction(self.replication.clock.wall(), bytes_max),
            None => Ok(false),
        }
    }

    /// Deletes committed segments that are past retention. A follower deletes only the segments below its log start
    /// offset, which it gets from the leader. The leader of a tiered partition also deletes only the segments below its
    /// own log start offset. `limit` bounds how far a leader moves the log start offset.
    pub(crate) async fn apply_retention(
        &self,
        now: Timestamp,
        limit: Option<Offset>,
    ) -> Result<Retained, LogError> {
        self.log.note_committed(self.high_watermark());
        let is_tiered = self.store().is_some();
        let upto = match self.positions(None) {
            Ok(positions) if !is_tiered => positions
                .high_watermark
                .min(self.removable_end())
                .min(limit.unwrap_or(positions.high_watermark))
                .max(positions.log_start),
            Ok(_) | Err(_) => self.log.offsets().log_start,
        };
        let retained = self.log.apply_retention(now, upto).await?;
        if is_tiered {
            self.log
                .roll_if_partly_evicted(self.replication.clock.wall())?;
        }
        if retained.freed > 0 {
            self.on_deleted();
        }
        Ok(retained)
    }
}
