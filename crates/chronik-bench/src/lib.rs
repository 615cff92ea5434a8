//! The benchmark behind `chronik bench`: throughput and latency of any Kafka endpoint.
//!
//! ```text
//! Options ─► producers ─► topic ─► consumers ─► read-back ─► Report ─► table, JSON, HTML
//!               └─ acknowledged numbers ────────────┘
//! ```
//! Invariants: a fixed rate is open loop, so latency counts from the intended send time; every run
//! reads its topic back and counts lost, duplicated and corrupt records. Producers and consumers work
//! on whole batches and make no allocation or system call per record, except in the `txn` workload
//! and in a share group.
//! Out of scope: consumer groups (consumers are assigned their partitions).

mod alarm;
mod consumer;
mod environment;
mod failover;
mod ledger;
mod load;
mod local_cluster;
mod meter;
mod options;
mod payload;
mod producer;
pub mod report;
mod router;
mod run;
mod share;
mod transactions;

pub use failover::Fault;
pub use load::{Checked, Checker, Destination, Load, Written};
pub use local_cluster::LocalCluster;
pub use options::{Limit, Options, TransactionLoad, Workload};
pub use report::Report;
pub use run::{Progress, run};
