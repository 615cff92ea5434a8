//! TLS for nodes and clients: Kafka's `ssl.*` settings as rustls configurations, and a node's connections.
//!
//! Key stores and trust stores are PEM, PKCS#12 or JKS; the format is detected from the content. No error and no
//! `Debug` output contains a key or a password. Out of scope: JCEKS stores, revocation lists and session resumption.

mod certificate;
mod config;
mod context;
mod der;
mod distinguished_name;
mod error;
mod handshake;
mod host_name;
mod jks;
mod keystore;
mod path;
mod pbe;
mod pem;
mod pkcs12;
mod private_key;
mod pss;
mod session;
mod settings;
mod signature;
mod stores;
mod stream;
mod verify;

pub use certificate::Certificate;
pub use config::{ClientAuth, Credentials};
pub use context::{Established, Role, TlsContext};
pub use error::{TlsError, UNKNOWN_ISSUER};
pub use handshake::{HandshakeError, looks_like_tls};
pub use rustls;
pub use session::RECORD_BYTES;
pub use settings::{Store, StoreKind, TlsSettings};
pub use stores::Stores;
pub use stream::{CHUNK_BYTES, ReadHalf, TlsReader, TlsWriter, WriteHalf};
pub use verify::server_verifier;
