//! The controller and its quorum: forming a cluster, membership, broker sessions, and requests to
//! the active controller.
//!
//! Out of scope: partitions and their logs.

pub(crate) mod broker_sessions;
pub(crate) mod change_log;
pub(crate) mod clock_check;
pub(crate) mod clock_jumps;
pub(crate) mod controller_client;
pub(crate) mod controller_error;
pub(crate) mod controller_runtime;
pub(crate) mod duplicate_node_id;
pub(crate) mod formation;
pub(crate) mod heartbeat_sender;
pub(crate) mod lost_voters;
pub(crate) mod membership;
pub(crate) mod quorum;
pub(crate) mod read_barrier;
pub(crate) mod recovery;
pub(crate) mod successor;
pub(crate) mod time_file;
