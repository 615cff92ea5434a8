//! A fallback validator for certification paths that Java accepts but webpki rejects. It accepts a valid path only if
//! the path has one of these forms:
//!
//! - the peer's certificate is of version 1 (`openssl x509 -req` without extensions), or has `CA:TRUE`
//!   (`openssl req -x509`);
//! - a certificate has critical policies or key identifiers, or the usage `anyExtendedKeyUsage`;
//! - a signature is RSASSA-PSS with other parameters than webpki's.
//!
//! For any other path, this module only helps to explain why it was rejected. Out of scope: name constraints. A path
//! through a CA with name constraints is never valid here.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, OtherError};

use crate::certificate::{Certificate, Purpose};
use crate::error::TlsError;
use crate::signature::has_signed_certificate;

/// The maximum number of signatures to verify. It limits the work that an unauthenticated peer can cause, and therefore
/// the length of a path.
const SIGNATURES_MAX: usize = 12;
const SUPPORTED: &str = "each signature in its chain must be Ed25519, or use SHA-256, SHA-384 or SHA-512 with P-256, \
                         P-384, P-521 or RSA of at least 2048 bits";

/// Why no path is valid.
pub(crate) enum PathError {
    /// The path has name constraints, or has none of the forms that this module lists, so webpki's result applies.
    NotApplicable,
    Invalid(CertificateError),
}

impl From<CertificateError> for PathError {
    fn from(error: CertificateError) -> Self {
        Self::Invalid(error)
    }
}

/// The certificates from which a path is built, and the purpose and time for which it must be valid.
pub(crate) struct Search<'a> {
    /// The CAs of the trust store.
    pub(crate) anchors: &'a [Certificate<'a>],
    /// The additional certificates that the peer has sent.
    pub(crate) intermediates: &'a [Certificate<'a>],
    pub(crate) purpose: Purpose,
    pub(crate) now: UnixTime,
}

impl Search<'_> {
    /// Succeeds if a valid path leads from the peer's certificate to an anchor.
    pub(crate) fn validate(&self, leaf: &Certificate<'_>) -> Result<(), PathError> {
        let mut signatures_left = SIGNATURES_MAX;
        let has_listed_issuer = self.find_issuer(leaf, 0, &mut signatures_left)?;
        self.check(leaf)?;
        if has_listed_issuer || leaf.has_java_only_form(true) {
            Ok(())
        } else {
            Err(PathError::NotApplicable)
        }
    }

    /// Finds a valid path from `certificate` to an anchor. Returns whether any intermediate above `certificate` has a
    /// form that only Java accepts (see the module doc). `depth` is the number of intermediates from the peer's
    /// certificate up to and including `certificate`.
    fn find_issuer(
        &self,
        certificate: &Certificate<'_>,
        depth: u32,
        signatures_left: &mut usize,
    ) -> Result<bool, PathError> {
        let anchors = self.anchors.iter().map(|anchor| (anchor, true));
        let sent = self.intermediates.iter().map(|sent| (sent, false));
        // Exclude the certificate itself, because a self-signed certificate would otherwise be its own issuer at every
        // level.
        let sent = sent
            .filter(|(sent, _)| sent.may_issue_below(depth) && sent.signed != certificate.signed);
        let issuers = anchors.chain(sent);
        let mut error = PathError::Invalid(CertificateError::UnknownIssuer);
        for (issuer, is_anchor) in
            issuers.filter(|(issuer, _)| issuer.subject == certificate.issuer)
        {
            let Some(left) = signatures_left.checked_sub(1) else {
                break;
            };
            *signatures_left = left;
            let outcome = match has_signed_certificate(issuer, certificate) {
                Some(false) => continue,
                None => Err(unsupported(SUPPORTED).into()),
                Some(true) if issuer.has_name_constraints => Err(PathError::NotApplicable),
                Some(true) if is_anchor => Ok(false),
                Some(true) => self
                    .find_issuer(issuer, depth + 1, signatures_left)
                    .and_then(|is_listed| {
                        self.check(issuer)?;
                        Ok(is_listed || issuer.has_java_only_form(false))
                    }),
            };
            match outcome {
                Ok(is_listed) => return Ok(is_listed),
                Err(PathError::Invalid(CertificateError::UnknownIssuer)) => {}
                Err(specific) => error = specific,
            }
        }
        Err(error)
    }

    /// The checks that do not depend on the issuer.
    fn check(&self, certificate: &Certificate<'_>) -> Result<(), CertificateError> {
        check_validity(certificate, self.now)?;
        if certificate.has_unknown_critical_extension {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
        if certificate.allows(self.purpose) {
            Ok(())
        } else {
            Err(CertificateError::InvalidPurpose)
        }
    }
}

pub(crate) fn check_validity(
    certificate: &Certificate<'_>,
    time: UnixTime,
) -> Result<(), CertificateError> {
    let not_before = at(certificate.not_before);
    let not_after = at(certificate.not_after);
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    Ok(())
}

pub(crate) fn at(seconds: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

pub(crate) fn unsupported(why: &str) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(TlsError(why.to_owned()))))
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    #[test]
    fn a_valid_path_is_left_to_webpki_unless_it_has_a_listed_form() {
        let read = |name: &str| -> Vec<_> {
            let path = format!(
                "{}/tests/data/chains/{name}.pem",
                env!("CARGO_MANIFEST_DIR")
            );
            let certificates = CertificateDer::pem_file_iter(path).unwrap();
            certificates.map(Result::unwrap).collect()
        };
        let cas = read("cas");
        let anchors: Vec<_> = cas.iter().flat_map(|der| Certificate::parse(der)).collect();
        let validate = |name: &str| {
            let chain = read(name);
            let leaf = Certificate::parse(&chain[0]).unwrap();
            let sent: Vec<_> = chain[1..]
                .iter()
                .flat_map(|der| Certificate::parse(der))
                .collect();
            let search = Search {
                anchors: &anchors,
                intermediates: &sent,
                purpose: Purpose::Client,
                now: at(leaf.not_before),
            };
            search.validate(&leaf)
        };
        assert!(validate("ca-true").is_ok());
        assert!(matches!(
            validate("rsa-sha512"),
            Err(PathError::NotApplicable)
        ));
    }
}
