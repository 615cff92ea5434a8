//! The delivery state of one partition for one share group, as it is stored.

use std::sync::Arc;

use bytes::Bytes;
use chronik_protocol::{FailedPage, pack_varints, unpack_varints};
use chronik_types::{ErrorCode, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

use super::failed_jobs::FailedJobs;

/// Identifies one load of a delivery state by a partition leader. Only the current owner may write the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareOwner {
    /// The leader epoch of the node that loaded the state.
    pub leader_epoch: i32,
    /// The state epoch, which increases with each load and each reset.
    pub state_epoch: i32,
    /// When the state was created. This distinguishes it from a deleted state that had the same epochs.
    pub created_at: Timestamp,
}

impl ShareOwner {
    pub(crate) const fn first(now: Timestamp) -> Self {
        Self {
            leader_epoch: 0,
            state_epoch: 0,
            created_at: now,
        }
    }

    pub(crate) const fn successor(self, leader_epoch: i32) -> Self {
        Self {
            leader_epoch,
            state_epoch: self.state_epoch.wrapping_add(1),
            ..self
        }
    }
}

/// A partition's complete delivery state for one share group. Each snapshot replaces all earlier ones.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareSnapshot {
    /// The owner that wrote the snapshot.
    pub owner: ShareOwner,
    /// The sequence number that orders the snapshots of one owner. It wraps around.
    pub sequence: i32,
    /// The start offset. All records before it are finished (acknowledged or archived).
    pub start: Offset,
    /// The ranges in ascending order. A record that is in no range has not been delivered.
    pub ranges: Vec<StoredRange>,
    /// Pages of failed jobs. A load returns all, and a write has those that changed since the last confirmed write.
    pub failed: Vec<FailedPage>,
}

impl ShareSnapshot {
    pub(crate) const fn at(owner: ShareOwner, start: Offset) -> Self {
        Self {
            owner,
            sequence: 0,
            start,
            ranges: Vec::new(),
            failed: Vec::new(),
        }
    }

    /// How many records from the start offset on are finished.
    pub fn finished(&self) -> i64 {
        let finished = self.ranges.iter().filter(|range| {
            matches!(
                range.state,
                StoredState::Acknowledged | StoredState::Archived
            )
        });
        let lengths =
            finished.map(|range| range.last.saturating_sub(range.first).saturating_add(1));
        lengths.fold(0, i64::saturating_add)
    }
}

/// Consecutive offsets with the same state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredRange {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// The delivery state of these offsets.
    pub state: StoredState,
    /// The number of delivery attempts that have ended.
    pub count: i16,
}

impl StoredRange {
    /// Encodes each range as three zigzag varints: the distance from the previous range's last offset or from 0, the
    /// distance to its own last offset, and 8 * delivery count + state.
    pub fn pack(ranges: &[Self]) -> Bytes {
        let mut last = 0_i64;
        pack_varints(ranges.iter().flat_map(|range| {
            let distance = range
                .first
                .wrapping_sub(std::mem::replace(&mut last, range.last));
            [
                distance,
                range.last.wrapping_sub(range.first),
                8 * i64::from(range.count) + range.state as i64,
            ]
        }))
    }

    /// Decodes the result of [`Self::pack`]. Returns `None` if the input is malformed.
    pub fn unpack(bytes: &[u8]) -> Option<Vec<Self>> {
        let numbers = unpack_varints(bytes)?;
        let (ranges, []) = numbers.as_chunks() else {
            return None;
        };
        let mut last = 0_i64;
        let ranges = ranges.iter().map(|&[distance, length, state]| {
            let first = last.wrapping_add(distance);
            last = first.wrapping_add(length);
            Some(Self {
                first,
                last,
                state: StoredState::from_code(i8::try_from(state & 7).ok()?),
                count: i16::try_from(state >> 3).ok()?,
            })
        });
        ranges.collect()
    }
}

/// Kafka's delivery states. An acquired record is stored as available.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum StoredState {
    /// To be delivered.
    Available = 0,
    /// Accepted by a member. Only read: a leader stores every finished record as archived.
    Acknowledged = 2,
    /// Rejected or out of attempts, and not yet among the failed jobs.
    Archiving = 3,
    /// Finished: accepted, among the failed jobs, or an offset without a record to deliver.
    Archived = 4,
}

impl StoredState {
    /// Decodes a stored code. An unknown code counts as available, so that no record is skipped.
    pub const fn from_code(code: i8) -> Self {
        match code {
            2 => Self::Acknowledged,
            3 => Self::Archiving,
            4 => Self::Archived,
            _ => Self::Available,
        }
    }
}

/// An operation that a partition leader requests on a share group's delivery state for that partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareOperation {
    /// Become the owner, and read the state.
    Load {
        /// The leader epoch in which the sender became the leader.
        leader_epoch: LeaderEpoch,
        /// The start offset if there is no state yet.
        start: Offset,
    },
    /// Store a snapshot.
    Write(ShareSnapshot),
}

/// The result of a [`ShareOperation`]; a load returns the state.
pub type ShareResult = Result<Option<ShareSnapshot>, ErrorCode>;

/// The progress of a share group in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareOffset {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The start offset. All records before it are finished (acknowledged or archived).
    pub start: Offset,
    /// How many records from the start offset on are finished too.
    pub finished: i64,
    /// The leader epoch of the last owner; 0 after a reset.
    pub leader_epoch: i32,
    /// The failed jobs.
    pub failed: Arc<FailedJobs>,
}
