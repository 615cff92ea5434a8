//! Why TLS settings cannot be used.

use std::fmt;

/// A setting or file that cannot be used, and what to do about it. It never contains a secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsError(pub(crate) String);

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TlsError {}

/// Why the content of a store cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StoreError {
    /// The encoding is broken.
    Malformed,
    /// The password is wrong or missing.
    Password,
    /// It is encrypted or signed with an algorithm that is not supported.
    Algorithm,
    /// A PEM key has OpenSSL's traditional encryption.
    TraditionalEncryption,
    /// It is a JKS or JCEKS store.
    Jks,
}
