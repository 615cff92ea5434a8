//! Transactional offset commits. An offset is pending from the time its record is written until the producer's marker
//! arrives.
//!
//! ```text
//! TxnOffsetCommit ─► pending ─┬─ commit marker ─► committed
//!                             └─ abort marker, or a later committed record of the key ─► dropped
//! ```
//!
//! Upholds invariant I9: OffsetFetch never returns a pending offset. With `require_stable`, it also withholds a
//! committed offset that a pending offset may replace.

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_protocol::generated::offset_fetch_response::{
    OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use chronik_types::{ErrorCode, PartitionId, ProducerId, TransactionResult};

use super::record::GroupRecord;
use super::{GroupShard, record};
use crate::encoding::ReplayError;
use crate::group::offsets::Committed;
use crate::group::pending_offsets::{OffsetKey, PendingOffsets};

impl GroupShard {
    /// Adds an offset that was written in a transaction to the producer's pending offsets. Other records are ignored,
    /// because only offsets are written in transactions.
    pub(super) fn add_pending(
        &mut self,
        producer: ProducerId,
        key: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<(), ReplayError> {
        if let GroupRecord::Offset(key, Some(value)) = record::read(key, value)? {
            self.group_or_new(&key.group);
            let key = OffsetKey::new(&key.group, &key.topic, PartitionId::new(key.partition));
            let offset = Committed::from_value(&value);
            self.change_pending(|pending| pending.insert(producer, &key, offset));
        }
        Ok(())
    }

    pub(super) fn end_pending(&mut self, producer: ProducerId, result: TransactionResult) {
        for (key, offset) in self.change_pending(|pending| pending.end(producer, result)) {
            match result {
                TransactionResult::Commit => self.set_offset(&key, offset),
                TransactionResult::Abort => self.remove_if_gone(&key.group),
            }
        }
        self.expunge.extend(self.expunge_after_marker.drain(..));
        self.renames.on_marker();
    }

    /// Changes the pending offsets, and charges the difference to the memory budget.
    pub(super) fn change_pending<T>(&mut self, change: impl FnOnce(&mut PendingOffsets) -> T) -> T {
        let pending = &mut self.shared.pending_offsets;
        let before = pending.bytes();
        let result = change(pending);
        self.shared.charge.change(before, pending.bytes());
        result
    }

    /// Returns UNSTABLE_OFFSET_COMMIT instead of the offset for each partition that has a pending offset.
    pub(super) fn mark_unstable(&self, group: &Str, topics: &mut [OffsetFetchResponseTopics]) {
        for topic in topics {
            for fetched in &mut topic.partitions {
                let partition = PartitionId::new(fetched.partition_index);
                if self
                    .shared
                    .pending_offsets
                    .has(group, &topic.name, partition)
                {
                    *fetched = unstable(partition);
                }
            }
        }
    }

    /// Extends a sorted OffsetFetch response for all topics: adds UNSTABLE_OFFSET_COMMIT for each partition that has a
    /// pending offset but no committed one. Otherwise a client would conclude that the group has no offset for the
    /// partition, although its commit was acknowledged.
    pub(super) fn add_unstable(&self, group: &Str, topics: &mut Vec<OffsetFetchResponseTopics>) {
        for key in self.shared.pending_offsets.keys_of(group) {
            let found = topics.binary_search_by(|topic| topic.name.cmp(&key.topic));
            let index = found.unwrap_or_else(|index| {
                let topic = OffsetFetchResponseTopics {
                    name: key.topic.clone(),
                    ..OffsetFetchResponseTopics::default()
                };
                topics.insert(index, topic);
                index
            });
            let partitions = &mut topics[index].partitions;
            let found =
                partitions.binary_search_by_key(&key.partition.get(), |p| p.partition_index);
            if let Err(index) = found {
                partitions.insert(index, unstable(key.partition));
            }
        }
    }
}

fn unstable(partition: PartitionId) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition.get(),
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::EMPTY),
        error_code: ErrorCode::UnstableOffsetCommit.code(),
    }
}
