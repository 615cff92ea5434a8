//! The background loops of a broker.
//!
//! Out of scope: request handling (`api`).

pub(crate) mod alter_partition;
pub(crate) mod cleanup;
pub(crate) mod credentials;
pub(crate) mod elections;
pub(crate) mod full_disks;
pub(crate) mod history;
pub(crate) mod lifecycle;
pub(crate) mod liveness_probe;
pub(crate) mod memory;
pub(crate) mod merge;
pub(crate) mod metadata_publisher;
pub(crate) mod moves;
pub(crate) mod node_settings;
pub(crate) mod partition_maintenance;
pub(crate) mod protection_guard;
pub(crate) mod rebuilds;
pub(crate) mod repair;
pub(crate) mod retention;
pub(crate) mod scrub;
pub(crate) mod share;
pub(crate) mod tls_renewal;
pub(crate) mod transaction_markers;
pub(crate) mod trash;
pub(crate) mod vote_offer;
