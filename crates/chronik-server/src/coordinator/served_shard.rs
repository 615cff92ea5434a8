//! The trait that a state machine implements so that the runtime can serve it. The trait supplies the state machine's
//! topic and its log messages.

use std::fmt;
use std::time::Duration;

use chronik_coordinator::{AppendFailed, CoordinatorShard};
use chronik_types::{Offset, PartitionId};

/// A state machine that the runtime serves.
pub(super) trait ServedShard: CoordinatorShard {
    /// The topic that stores the state machine's records. Each state machine has its own topic.
    const TOPIC: &'static str;

    /// Called while the log is read. The argument is the offset of the next record, or the log end offset.
    fn advance_to(&mut self, _offset: Offset) {}

    /// Called after the log is read, if the log start offset is above 0. Such an offset means that retention or a trim
    /// has deleted records, because compaction never moves the log start offset.
    fn prefix_removed(&mut self, _log_start: Offset) {}

    /// Called while the log is read: records from this offset on are corrupt or unreadable.
    fn records_skipped(&mut self, _offset: Offset) {}

    /// Called while the log is read: a salvage or an unclean election has removed records before this point.
    fn records_lost(&mut self) {}

    /// Writes the state machine's pending notices to the node's log. Called after each request or deadline.
    fn log_notices(&mut self) {}

    /// Logs an event of a partition's shard. Each state machine words its own messages, because the operator's next
    /// step depends on the kind of coordinator.
    fn log_event(partition: PartitionId, event: ShardEvent<'_, Self>);
}

/// An event of a shard that is written to the node's log.
pub(super) enum ShardEvent<'a, S> {
    /// The shard is loaded, and this node now serves it.
    Loaded {
        shard: &'a S,
        /// Records that were read.
        records: u64,
        /// How many of the records were already replayed while this node was a follower.
        known: u64,
        /// How many of the records could not be decoded.
        unreadable: u64,
        took: Duration,
    },
    /// The load was abandoned, because another node is the leader or the log is unusable.
    Abandoned,
    /// The log is corrupt at `offset`, so another replica with a complete log should become the leader.
    Unusable { offset: Offset },
    /// The log cannot be read at `offset` for now, and the read is retried.
    Unread {
        offset: Offset,
        error: &'a dyn fmt::Display,
    },
    /// The log is corrupt from `offset` up to `next`, and that range is skipped.
    Damaged { offset: Offset, next: Offset },
    /// A record cannot be decoded and is skipped.
    Unreadable { error: &'a dyn fmt::Display },
    /// A decision's records could not be appended, so the decision is rolled back.
    AppendFailed { reason: AppendFailed },
}
