//! The state machines of the coordinators, without I/O: their common interface, groups with their members and committed
//! offsets, and [`transaction`]s.
//!
//! A [`CoordinatorShard`] is the state of one partition of the topic in which a coordinator keeps its records.
//! [`GroupShard`] is the shard for a partition of `__consumer_offsets`, and has every group whose id hashes to that
//! partition. A server task (the shell) owns the shard and passes it one event at a time:
//!
//! ```text
//! request ──► handle(now, request, ticket) ─┐
//! time    ──► due(now) ─────────────────────┴─► Decision { records }
//!                                                   │ the shell appends the records as one batch
//!                  responses ◄── finish(now, decision, Ok | AppendFailed)
//! log     ──► replay(key, value) ..., loaded(now)      finish replays records in the same way
//! ```
//!
//! No other call is made between `handle` (or `due`) and `finish`. The shard cannot diverge from the log, because
//! committed offsets and stored group metadata change only in [`CoordinatorShard::replay`] (I9). Parked requests,
//! sessions and a rebalance in progress are not stored, so a new coordinator starts without them. A group has one
//! generation at a time, and only its current members commit, sync and own partitions (I10). This crate deliberately
//! uses no runtime, files, clock or randomness: the caller passes in `now` and random ids.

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
pub use group::failed_jobs::FailedJobs;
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
pub use group::view::{GroupPositions, GroupState, GroupSubscriptionView, GroupView, MemberView};
pub use memory::CoordinatorMemory;
pub use placement::partition_of;
pub use shard::{FollowUp, GroupShard, Request, ShardCounts};
pub use share::{
    Acknowledgement, AcquireLimit, Acquired, BatchSpan, BlockingKey, DeadLetter, Delivery,
    DeliverySettings, Demand, JobChange, KeyReads, PlannedRead, RecordKey, ReleaseBackoff,
    SpanContent, UnfinishedRange,
};
pub use streams::StreamsHeartbeat;
