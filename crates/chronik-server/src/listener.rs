//! The three ways into a node: Kafka clients, other nodes, and HTTP. Accept loops and dispatch.
//!
//! Absent: any decision about data.

pub(crate) mod forwarded;
pub(crate) mod http;
pub(crate) mod internal_client;
pub(crate) mod kafka;
pub(crate) mod peer;
pub(crate) mod sessions;
