//! TLS for nodes and clients: Kafka's `ssl.*` settings as rustls configurations.
//!
//! Key stores and trust stores are PEM or PKCS#12, and their content decides which. No error and no
//! `Debug` output contains a key or a password.
//! Absent: JKS stores, revocation lists and session resumption.

mod certificate;
mod config;
mod der;
mod distinguished_name;
mod error;
mod keystore;
mod pbe;
mod pem;
mod pkcs12;
mod settings;
mod verify;

pub use certificate::Certificate;
pub use config::{ClientAuth, Credentials};
pub use error::TlsError;
pub use rustls;
pub use settings::{Store, TlsSettings};
