//! A small Kafka client for the command line, tests, checks and simulation.
//!
//! [`Connection`] talks to one node, and [`Client`] to a cluster; [`Producer`], [`TransactionalProducer`] and
//! [`Fetcher`] write and read on top of it. Sockets come from `chronik-io` and time from tokio, so the same code runs
//! under simulation. Nothing here depends on hash order, and only TLS, SCRAM and the member id of a [`ShareConsumer`]
//! use random numbers. The client bounds the size of frames, arrays and uncompressed batches in the server's responses
//! (invariant I14). [`Membership`] sends the requests of a consumer group member. Out of scope: a consumer that
//! rebalances by itself.

mod backoff;
mod client;
mod connection;
pub mod diagnostics;
pub mod each_node;
mod error;
#[cfg(test)]
mod fake;
mod fetcher;
pub mod health;
pub mod jobs;
pub mod json;
pub mod lag;
mod membership;
mod metadata;
pub mod partitioners;
mod pool;
mod producer;
mod security;
mod share;
mod transactional;
pub mod trash;

pub use backoff::Retry;
pub use client::{
    ActiveProducer, DamageReport, DescribedTransaction, EndedTransaction, HangingReason,
    ListedTransaction, OpenTransaction, OpenTransactions, TransactionFilter,
};
pub use client::{
    Client, ClientOptions, CompactionProgress, CompactionState, ConfigChange, ConfigEntry,
    ConfigSource, ConfigTarget, CreatedTopic, DescribedGroup, DocumentedConfig, Election,
    FaultyLink, GroupEvent, GroupMember, GroupOffsets, IfMissing, ListedGroup, ListedOffset,
    NewTopic, NextDeletion, NodeBudget, NodeDisk, NodeImage, OffsetSpec, PartitionStorage,
    ProducerIdentity, Quorum, QuorumReplica, RegisteredNode, ReplicatedPartition, ReplicatedTopic,
};
pub use client::{Commit, Commits, Leader, PlannedTrim, Rights, TrimFailure, TrimTarget};
pub use client::{DelegationToken, QuotaEntity, QuotaLimits, ScramCredentials, StoredCredential};
pub use client::{
    DrainState, Move, MoveProgress, NodeBackup, NodeLoad, NodeState, Operation, Operations, Plan,
    PlannedNode, Unplaced,
};
pub use client::{
    GroupStates, JobAction, PlannedOffset, ResetPlan, ResetScope, ResetTarget, ShareDelivery,
};
pub use connection::{
    Connection, ConnectionOptions, Identities, Transport, address_of, node_at, node_transport,
};
pub use error::ClientError;
pub use fetcher::{
    AbortedTransactions, FetchedRecord, Fetcher, FetcherOptions, PartitionRange, Start, Stop,
    TransactionalBatch, check_crc,
};
pub use membership::{Assignor, Generation, Membership, MembershipOptions, Owned, Reconciliation};
pub use metadata::{Broker, Cluster, Partition, Topic};
pub use producer::{
    Acks, Delivered, Delivery, Producer, ProducerOptions, ProducerRecord, SendError,
    partition_for_key,
};
pub use security::{
    HostSigner, Sasl, ScramMechanism, Secret, Security, SecurityError, TokenError, TokenSource,
};
pub use share::{Acquire, AcquiredJob, JobResult, ShareConsumer, ShareQueue};
pub use transactional::{
    GroupMetadata, TransactionError, TransactionErrorKind, TransactionOptions,
    TransactionalProducer,
};
