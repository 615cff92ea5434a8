//! What the runtime has to know of a state machine to serve it: its topic, and its words for the
//! node's log.

use std::fmt;
use std::time::Duration;

use chronik_coordinator::{AppendFailed, CoordinatorShard};
use chronik_types::{Offset, PartitionId};

/// A state machine that the runtime serves.
pub(super) trait ServedShard: CoordinatorShard {
    /// The topic that keeps its records. No other state machine has the same.
    const TOPIC: &'static str;

    /// Called while the log is read: the next record, or the log's end, is at this offset.
    fn advance_to(&mut self, _offset: Offset) {}

    /// Called once the log is read, if it starts after offset 0. Compaction never moves the start.
    fn prefix_removed(&mut self, _log_start: Offset) {}

    /// Called while the log is read: records from this offset on are corrupt or unreadable.
    fn records_skipped(&mut self, _offset: Offset) {}

    /// Called while the log is read: a salvage or an unclean election has removed records before this point.
    fn records_lost(&mut self) {}

    /// Called after each request or deadline.
    fn log_notices(&mut self) {}

    /// Writes a line of the node's log about the shard of a partition: what an operator can do
    /// about it depends on what is coordinated.
    fn log_event(partition: PartitionId, event: ShardEvent<'_, Self>);
}

/// What there is to tell of a shard.
pub(super) enum ShardEvent<'a, S> {
    /// It is served here from now on.
    Loaded {
        shard: &'a S,
        /// Records that were read.
        records: u64,
        /// Those of them that were read while another node led.
        known: u64,
        /// Those of them that could not be understood.
        unreadable: u64,
        took: Duration,
    },
    /// It is not served here: another node leads, or the log cannot be used at all.
    Abandoned,
    /// The log is damaged at `offset`, and another replica is whole: that one is to lead.
    Unusable { offset: Offset },
    /// The log cannot be read at `offset` for now, and is tried again.
    Unread {
        offset: Offset,
        error: &'a dyn fmt::Display,
    },
    /// The log is damaged from `offset` up to `next`, which is passed over.
    Damaged { offset: Offset, next: Offset },
    /// A record cannot be understood and is passed over.
    Unreadable { error: &'a dyn fmt::Display },
    /// What was decided could not be stored and is taken back.
    AppendFailed { reason: AppendFailed },
}
