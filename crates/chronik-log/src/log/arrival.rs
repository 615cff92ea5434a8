//! When records reached the cluster. Retention counts a record's age from that time if its timestamp is older (I25).
//!
//! Each segment knows the arrival of its newest record. A follower that replicates a backlog takes over the leader's
//! times and segment boundaries, so that a move does not make records younger. If a time is lost, the segment counts as
//! newer than it is, and is only kept longer.

use chronik_types::{Offset, Timestamp};

use super::PartitionLog;

/// Times that are closer than this count as the same, so that live replication needs no arrival times.
pub const ARRIVAL_TOLERANCE_MS: i64 = 60_000;

/// The arrival of the records of one append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Arrival {
    /// All the records had arrived by this time.
    pub time: Timestamp,
    /// Whether the records begin a segment of the log that they are read from.
    pub starts_segment: bool,
}

impl Arrival {
    /// The arrival of records that are new at `time`.
    #[must_use]
    pub const fn at(time: Timestamp) -> Self {
        Self {
            time,
            starts_segment: false,
        }
    }
}

impl PartitionLog {
    /// The arrival of the records in `from..end`, or `None` if the log no longer has them.
    #[must_use]
    pub fn arrival(&self, from: Offset, end: Offset) -> Option<Arrival> {
        let state = self.lock();
        let count = state.segments.partition_point(|segment| segment.base < end);
        let last = state.segments.get(count.checked_sub(1)?)?;
        Some(Arrival {
            time: Timestamp::from_millis(last.arrived_at),
            starts_segment: last.base >= from,
        })
    }
}
