//! Metrics, health and log levels.
//!
//! Out of scope: node state. Callers pass the values in.

pub(crate) mod client_metrics;
pub(crate) mod clients;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod log_levels;
pub(crate) mod log_metrics;
pub(crate) mod log_once;
pub(crate) mod metrics;
pub(crate) mod partition_changes;
pub(crate) mod process_metrics;
pub(crate) mod stalls;
pub(crate) mod topic_metrics;
