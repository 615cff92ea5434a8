//! The test kit: what end-to-end tests, acceptance runs and `xtask` need to drive real nodes.
//!
//! A [`Launcher`] starts one [`Node`] as a child process, a [`Cluster`] starts three. [`Metrics`]
//! parses `/metrics`, and [`stats`] has percentiles. Every call blocks.
//!
//! Out of scope: the Kafka protocol and an async runtime. Workloads and their history are in
//! `chronik-verify`.

#[cfg(feature = "launcher")]
mod cluster;
mod docs;
mod error;
pub mod http;
#[cfg(feature = "launcher")]
mod launcher;
mod metrics;
#[cfg(feature = "launcher")]
mod network;
#[cfg(feature = "launcher")]
mod node;
#[cfg(feature = "launcher")]
mod ports;
#[cfg(feature = "launcher")]
pub mod process;
pub mod stats;
mod status;

pub use docs::repository_file;
pub use error::Error;
pub use metrics::{Metrics, Sample};
pub use status::finding_texts;
#[cfg(feature = "launcher")]
pub use {
    cluster::{Addresses, Cluster},
    launcher::Launcher,
    network::Network,
    node::{Log, Node, field},
    ports::Reserved,
    rustix::process::Signal,
};
