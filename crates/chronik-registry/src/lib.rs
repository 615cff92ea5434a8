//! The schema registry without I/O: the records of `_schemas`, the state that replaying them builds, and Confluent's
//! REST API as a function from a request to a response and records.
//!
//! The caller must run [`respond`] on committed state, run one write at a time, and send a response only after its
//! records are committed. These rules guarantee that an id is never assigned to a second schema, even across failovers
//! and compaction.
//!
//! Out of scope: HTTP, authentication, and the parsers, which are in `chronik-schema`.

mod access;
mod api;
mod content;
mod error;
mod outline;
mod parser;
mod record;
mod request;
mod route;
mod settings;
mod state;
mod subject;
mod tags;
mod validation;

pub use access::{Access, Operation, Right, access};
pub use api::{Environment, Outcome, respond};
pub use record::Record;
pub use request::Request;
pub use state::State;
pub use validation::{Source, Strategy, Usage};

/// The topic that holds the registry's records.
pub const TOPIC: &str = "_schemas";

/// The media type of every response.
pub const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// The maximum size of a request body. It exceeds the limit for a record, because escapes and white space make a body
/// larger than the record that stores it.
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// The maximum combined size of a record's key and value. Such a record fits in a 1 MiB batch.
pub const RECORD_BYTES_MAX: usize = (1 << 20) - 1024;
