//! Deterministic simulation of whole nodes.
//!
//! A run follows from its seed alone: hosts, network and time are turmoil's, disks are simulated,
//! and every random number comes from the seed. [`node_scenario`] is one node and its clients,
//! [`cluster_scenario`] a cluster and theirs, both with faults from the seed, and
//! [`cluster_scenario::transactions`] a cluster with transactional clients, which in
//! [`cluster_scenario::absences`] go on while a node stays away. [`cluster_scenario::groups`] has consumer,
//! Streams and share groups, and [`cluster_scenario::registry`] registers schemas. [`cluster_scenario::backup`] adds an object store,
//! and [`cluster_scenario::migration`] a second cluster.
//! In [`liveness`], the faults of a minority never end.
//! [`steered`] nodes do what a test says.
//! Absent: threads, sendfile, HTTP and TLS.

#![cfg(feature = "sim")]

#[allow(unexpected_cfgs, reason = "tokio's, which Cargo has not heard of")]
mod guards {
    #[cfg(not(tokio_unstable))]
    compile_error!("a seed repeats only with RUSTFLAGS=\"--cfg tokio_unstable\"");
    const _: () = assert!(
        chronik_types::IS_DEBUG_BUILD,
        "a simulation in a release profile checks too little"
    );
}

mod backup;
mod clients;
pub mod cluster_scenario;
pub mod damage;
pub mod event_log;
pub mod liveness;
mod lying_disk;
mod machine;
mod node_log;
pub mod node_scenario;
mod operation;
mod panics;
pub mod parallel;
mod recorder;
mod registry;
mod roster;
mod run;
mod scenario;
mod settings;
pub mod steered;
mod target_cluster;
mod trouble;
pub mod variants;
mod watch;
mod world;

pub use machine::{Entry, Variant};
pub use operation::{Operation, Response};
pub use run::Report;
pub use scenario::Scenario;
pub use world::Stuck;
