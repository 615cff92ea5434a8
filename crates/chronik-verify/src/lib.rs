//! Did the log keep its promises? A history of what clients did, and a checker that judges it.
//!
//! [`history`] is the record of a run: every produce, poll and log-end query with the times between
//! which it took effect and what the client learned. [`checker`] is a pure function from a history
//! to the anomalies in it. Both know Kafka's rules and nothing of Chronik, so the same judge serves
//! simulated nodes, real processes and brokers of others.
//!
//! A [`Recorder`] collects the history, on a real or a simulated clock. A [`Workload`], the members
//! of a [`group`] and the clients of [`transactions`] feed it. [`run`] puts them together for
//! `chronik verify`.
//!
//! Absent: processes, files and faults. The caller starts the nodes and breaks them.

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
