//! A client of any schema registry with Confluent's REST API, for the commands and the console.
//!
//! ```text
//! Transport (HttpTransport, or the console's) ─► Registry ─┬─► Decoder ─► chronik_records::Decodings
//!                                                          └─► Encoder
//! ```
//! Every wait, response and cache has a limit. Out of scope: rules, such as the encryption of fields.

mod decoder;
pub mod diff;
mod encoder;
mod error;
mod finding;
mod http;
mod references;
mod registry;
#[cfg(test)]
mod tests;
mod transport;
mod version;

pub use chronik_schema::Format;
pub use chronik_schema::wire::SchemaId;
pub use decoder::{Decoder, Resolved, within_lookup_timeout};
pub use encoder::Encoder;
pub use error::RegistryError;
pub use finding::Finding;
pub use http::{HttpTransport, Login, RenewedToken};
pub use registry::{COMPATIBILITY_LEVELS, Config, Deleted, Registry, escape};
pub use transport::{Request, Response, Transport};
pub use version::{Definition, Reference, Version, context_of, detect_format, qualify};
