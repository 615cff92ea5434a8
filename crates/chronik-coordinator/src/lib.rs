//! The state machines of coordinators, without I/O: what they have in common, groups with their
//! members and committed offsets, and [`transaction`]s.
//!
//! A [`CoordinatorShard`] is the state of one partition of the topic in which a coordinator keeps
//! its records. [`GroupShard`] is that of `__consumer_offsets`: every group whose id hashes to the
//! partition. A shell owns the shard and feeds it one thing at a time:
//!
//! ```text
//! request ──► handle(now, request, ticket) ─┐
//! time    ──► due(now) ─────────────────────┴─► Decision { records }
//!                                                   │ the shell appends the records as one batch
//!                    answers ◄── finish(now, decision, Ok | AppendFailed)
//! log     ──► replay(key, value) ..., loaded(now)      the same fold that finish uses
//! ```
//!
//! Between `handle` (or `due`) and `finish` nothing else is fed in. What the log says and what
//! the shard holds cannot differ: committed offsets and stored group metadata change only by
//! [`CoordinatorShard::replay`] (I9); who waits, sessions and a rebalance under way are soft state,
//! which a new coordinator starts without. A group has one generation at a time, and only its
//! current members commit, sync and own partitions (I10).
//! Absent on purpose: no runtime, no files, no clock, no entropy; `now` and random ids are handed in.

mod assignor;
mod classic;
mod cluster;
mod consumer;
mod coordinator_shard;
mod deadlines;
mod decision;
mod encoding;
mod events;
mod group;
mod names;
mod offsets;
mod pending_offsets;
mod placement;
mod refusal;
mod reply;
mod request;
mod room;
mod settings;
mod shard;
mod share;
mod shared;
mod streams;
pub mod transaction;

use chronik_types::{Instant, Timestamp};

pub use assignor::Assignor;
pub use cluster::{ClusterMetadata, GroupTiming, StreamsConfig};
pub use consumer::{ConsumerHeartbeat, PatternMatch};
pub use coordinator_shard::CoordinatorShard;
pub use decision::{AppendFailed, BatchKind, Decision, FollowUp};
pub use encoding::{Record, ReplayError};
pub use events::GroupEvent;
pub use group::GroupState;
pub use offsets::Committed;
pub use placement::partition_of;
pub use refusal::Refusal;
pub use reply::{After, Answer, Reply, Ticket};
pub use request::{
    Client, CommitPartition, CommitTopic, DeleteTopic, FetchTopic, Heartbeat, JoinGroup,
    LeaveGroup, Leaver, ListGroups, OffsetCommit, OffsetDelete, OffsetFetch, Protocol, Request,
    ShareRequest, SyncGroup, TxnOffsetCommit,
};
pub use room::CoordinatorMemory;
pub use settings::Settings;
pub use shard::{Facts, GroupShard, GroupView, MemberView};
pub use share::{
    Acknowledgement, AcquireLimit, Acquired, BatchSpan, DeadLetter, DeadLetterCause, Delivery,
    DeliverySettings, ShareOffset, ShareOperation, ShareOwner, ShareResult, ShareSnapshot,
    StoredRange, StoredState,
};
pub use streams::{InternalTopic, StreamsHeartbeat};

/// The moment of a call: sessions run on the monotonic clock, retention on the wall's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// The monotonic clock.
    pub instant: Instant,
    /// The wall clock.
    pub wall: Timestamp,
    /// Whether the wall clock may be far off, so that nothing may be deleted for its age.
    pub is_expiry_suspended: bool,
    /// When this process loaded its first shard of this kind; `None` stands for long ago.
    pub serving_since: Option<Instant>,
}

impl Now {
    /// How long a shard that is loaded now waits for its first check of what has expired. After a start,
    /// clients get the whole `interval` to return. Later there is no wait, because leadership may move
    /// more often than that.
    fn grace(self, interval: std::time::Duration) -> std::time::Duration {
        match self.serving_since {
            Some(since) if self.instant.since(since) < interval => interval,
            _ => std::time::Duration::ZERO,
        }
    }
}
