//! A node's three kinds of listeners: for Kafka clients, for other nodes, and for HTTP. They accept connections and
//! dispatch requests.
//!
//! Out of scope: any decision about data.

pub(crate) mod forwarded;
pub(crate) mod http;
pub(crate) mod internal_client;
pub(crate) mod kafka;
pub(crate) mod peer;
pub(crate) mod sessions;
