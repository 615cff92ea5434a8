//! Deterministic simulation of whole nodes.
//!
//! A run is determined by its seed alone: turmoil simulates hosts, network and time, disks are simulated too, and every
//! random number comes from the seed.
//!
//! - [`node_scenario`]: one node and its clients, with faults drawn from the seed.
//! - [`cluster_scenario`]: a cluster and its clients, with faults drawn from the seed.
//! - [`cluster_scenario::transactions`]: a cluster with transactional clients.
//! - [`cluster_scenario::absences`]: transactional clients continue while a node stays down.
//! - [`cluster_scenario::groups`]: consumer, Streams and share groups.
//! - [`cluster_scenario::registry`]: clients register schemas.
//! - [`cluster_scenario::backup`]: a cluster with an object store.
//! - [`cluster_scenario::migration`]: a migration to a second cluster.
//! - [`liveness`]: a minority of the nodes has permanent faults.
//! - [`steered`]: a test controls the nodes step by step.
//!
//! Out of scope: threads, sendfile, HTTP and TLS.

#![cfg(feature = "sim")]

#[allow(unexpected_cfgs, reason = "Cargo does not know the cfg tokio_unstable")]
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
mod machine_fault;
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
pub mod slips;
pub mod steered;
mod target_cluster;
pub mod undo;
pub mod variants;
mod watch;
mod world;

pub use machine::{Entry, Variant};
pub use operation::{Operation, Response};
pub use run::Report;
pub use scenario::Scenario;
pub use world::Stuck;
