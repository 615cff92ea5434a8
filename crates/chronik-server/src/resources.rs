//! The node's limited resources: memory, disk space, its data directory and read bandwidth.
//!
//! Out of scope: partitions and requests.

pub(crate) mod client_budgets;
pub(crate) mod cold_read_throttle;
pub(crate) mod connection_slots;
pub(crate) mod data_dir;
pub(crate) mod disk_space;
pub(crate) mod memory_budget;
pub(crate) mod pace;
pub(crate) mod read_threads;
pub(crate) mod request_budget;
