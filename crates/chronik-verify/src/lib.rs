//! Records a history of what clients did, and checks it against the guarantees of a Kafka log.
//!
//! [`history`] is the record of a run: every produce, poll and log-end query, with the interval in which it took effect
//! and the result that the client saw. [`checker`] is a pure function from a history to the anomalies in it. Both
//! depend only on Kafka's rules and not on Chronik, so the same checker works for simulated nodes, real processes and
//! other broker implementations.
//!
//! A [`Recorder`] collects the history, on a real or a simulated clock. A [`Workload`], the members of a [`group`] and
//! the clients of [`transactions`] report their operations to the recorder. [`run`] combines these clients for `chronik
//! verify`.
//!
//! Out of scope: processes, files and faults. The caller starts the nodes and injects the faults.

pub mod checker;
pub mod content;
pub mod group;
pub mod history;
mod recorder;
pub mod run;
mod share;
mod topic;
pub mod transactions;
pub mod workload;

pub use checker::{Anomaly, check};
pub use history::{Entry, History, Operation, Outcome};
pub use recorder::{Observation, Recorder, Violation};
pub use topic::{TemporaryTopic, TopicOptions};
pub use workload::{Reader, Workload, Writer};
