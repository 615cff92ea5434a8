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
mod clock;
mod cluster;
mod consumer;
mod coordinator_shard;
mod deadlines;
mod decision;
mod encoding;
mod group;
mod membership;
mod memory;
mod placement;
mod shard;
mod share;
mod streams;
pub mod transaction;

pub use assignor::Assignor;
pub use clock::Now;
pub use cluster::{ClusterMetadata, GroupTiming, StreamsConfig};
pub use consumer::{ConsumerHeartbeat, PatternMatch};
pub use coordinator_shard::CoordinatorShard;
pub use decision::{After, Answer, AppendFailed, BatchKind, Decision, Ticket};
pub use encoding::{Record, ReplayError};
pub use group::events::{GroupEvent, Notice};
pub use group::offsets::Committed;
pub use group::refusal::Refusal;
pub use group::reply::{InternalTopic, Reply};
pub use group::request::{
    Client, CommitPartition, CommitTopic, DeleteTopic, FetchTopic, Heartbeat, JoinGroup,
    LeaveGroup, Leaver, ListGroups, OffsetCommit, OffsetDelete, OffsetFetch, Protocol,
    ShareRequest, SyncGroup, TxnOffsetCommit,
};
pub use group::settings::Settings;
pub use group::share_state::{
    ShareOffset, ShareOperation, ShareOwner, ShareResult, ShareSnapshot, StoredRange, StoredState,
};
pub use group::view::{GroupReading, GroupState, GroupView, MemberView};
pub use memory::CoordinatorMemory;
pub use placement::partition_of;
pub use shard::{Facts, FollowUp, GroupShard, Request};
pub use share::{
    Acknowledgement, AcquireLimit, Acquired, BatchSpan, DeadLetter, DeadLetterCause, Delivery,
    DeliverySettings, ReleaseBackoff,
};
pub use streams::StreamsHeartbeat;
