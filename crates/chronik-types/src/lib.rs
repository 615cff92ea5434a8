//! Chronik's basic types: ids, positions, epochs, time, Kafka's error codes, and the primitives of its own formats.
//!
//! This crate depends on no other Chronik crate, so every crate can use it. The sentinels of the wire protocol (`-1`,
//! the empty string, the zero uuid) do not exist here; they are represented as `Option`. Absent on purpose: I/O,
//! clocks, and any `From<i64>` that would let one kind of id become another.

mod byte_rate;
mod chronik_version;
pub mod codec;
mod collect;
mod debug;
mod decimal;
mod disk_fault;
mod error_code;
pub mod group_event;
mod group_protocol;
mod hash;
mod id;
mod progress_fault;
mod security;
mod time;
mod topic_name;
mod transaction;
pub mod units;
pub mod words;

pub use byte_rate::ByteRate;
pub use chronik_version::ChronikVersion;
pub use collect::CollectBTree;
pub use debug::IS_DEBUG_BUILD;
pub use decimal::Decimal;
pub use disk_fault::DiskFault;
pub use error_code::ErrorCode;
pub use group_protocol::GroupProtocol;
pub use hash::fnv1a;
pub use id::{
    BrokerEpoch, ClusterId, DirectoryId, Durability, LeaderEpoch, LogIndex, NodeId, Offset,
    PartitionEpoch, PartitionId, ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition,
    Uuid,
};
pub use progress_fault::{AsideCause, Holdup, Holdups, LinkFailure};
pub use security::{AclBinding, Groups, Principal, SecurityProtocol};
pub use time::{Instant, Timestamp};
pub use topic_name::{CONSUMER_OFFSETS, InvalidTopicName, TopicName};
pub use transaction::{
    IsolationLevel, TRANSACTION_STATE, TransactionMarker, TransactionResult, TransactionVersion,
};

/// An error whose text is only logged, or sent to a peer or a user. An error that a caller acts on has its own type.
pub type AnyError = Box<dyn std::error::Error + Send + Sync>;
