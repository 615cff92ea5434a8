//! Why TLS settings cannot be used, and why a certificate is refused.

use std::fmt;

use rustls::CertificateError;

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
    /// The store is encrypted or signed with an unsupported algorithm.
    Algorithm,
    /// A PEM key has OpenSSL's traditional encryption.
    TraditionalEncryption,
    /// The store is a JCEKS store.
    Jceks,
}

/// Describes what is wrong with a certificate. The text completes a sentence that begins with "the certificate", for
/// example "has expired".
pub(crate) fn explain(error: &CertificateError) -> String {
    use CertificateError as E;
    match error {
        E::UnknownIssuer | E::BadSignature => UNKNOWN_ISSUER.to_owned(),
        E::Expired | E::ExpiredContext { .. } => "has expired".to_owned(),
        E::NotValidYet | E::NotValidYetContext { .. } => "is not valid yet".to_owned(),
        E::NotValidForNameContext { expected, .. } => {
            format!("does not name the host {}", expected.to_str())
        }
        E::Other(other) => format!("is not accepted: {other}"),
        error => format!("is not accepted: {error}"),
    }
}

/// The explanation for a certificate from an unknown CA. Nodes of different releases exchange it, so it must not
/// change.
pub const UNKNOWN_ISSUER: &str = "is not signed by a CA in the trust store";
