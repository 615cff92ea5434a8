//! The transaction coordinator's state machine: one partition of `__transaction_state`.
//!
//! ```text
//! InitProducerId ─► Empty ─ add partitions ─► Ongoing ─ EndTxn, timeout, InitProducerId ─► Prepare
//!                     ▲                          ▲                                            │ markers
//!                     └──── InitProducerId ──── Complete ◄────────────────────────────────────┘ written
//! ```
//!
//! The prepare record decides the result of a transaction. The markers are sent only after that record is committed.
//! After a failover, the new coordinator sends them again unless the log already has the record that completes the
//! transaction (I8). [`TransactionShard`] holds the state, and [`MarkerQueue`] batches and retries the markers. Out of
//! scope: two-phase commit (KIP-939).

mod eviction;
mod marker_queue;
mod metadata;
mod record;
mod request;
mod shard;
mod transitions;

use std::sync::Arc;
use std::time::Duration;

use chronik_types::ProducerEpoch;

pub use eviction::{EvictionPlan, Holdings, Owner};
pub use marker_queue::{Destination, MarkerBatch, MarkerKey, MarkerQueue};
pub use metadata::{Producer, TransactionMetadata, TransactionState};
pub use request::{
    EndCause, ListFilter, ListedTransaction, Operation, PreparedTransaction, ProducerRequest,
    Reply, Request,
};
pub use shard::{FollowUp, TransactionShard};

use crate::memory::CoordinatorMemory;

/// The settings and the memory budget that all transaction shards of a node share.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `transaction.max.timeout.ms`
    pub timeout_max: Duration,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`
    pub abort_retry_interval: Duration,
    /// `transactional.id.expiration.ms`
    pub id_expiration: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub id_expiration_check_interval: Duration,
    /// The epoch of a new producer id: 0, except in tests of epoch exhaustion.
    pub first_epoch: ProducerEpoch,
    /// The memory budget for all transactional ids and their partitions.
    pub memory: Arc<CoordinatorMemory>,
}
