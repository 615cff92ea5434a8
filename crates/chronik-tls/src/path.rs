//! Validates the certification paths that webpki refuses for their form and that Java accepts:
//!
//! - the peer's certificate is of version 1 (`openssl x509 -req` without extensions), or has `CA:TRUE`
//!   (`openssl req -x509`);
//! - a certificate has critical policies or key identifiers, or the usage `anyExtendedKeyUsage`;
//! - a signature is RSASSA-PSS with other parameters than webpki's.
//!
//! Absent: name constraints. No path through a CA that has any is valid here.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, OtherError};

use crate::certificate::{Certificate, Purpose};
use crate::error::TlsError;
use crate::signature::has_signed_certificate;

/// Limits the work that an unauthenticated peer can cause, and so the length of a path.
const SIGNATURES_MAX: usize = 12;
const SUPPORTED: &str = "each signature in its chain must be Ed25519, or use SHA-256, SHA-384 or SHA-512 with P-256, P-384, P-521 or RSA of at least 2048 bits";

/// Why no path is valid.
pub(crate) enum PathError {
    /// An issuer has name constraints, so webpki's result stands.
    Constrained,
    Invalid(CertificateError),
}

impl From<CertificateError> for PathError {
    fn from(error: CertificateError) -> Self {
        Self::Invalid(error)
    }
}

/// The certificates from which a path is built, and what it must be valid for.
pub(crate) struct Search<'a> {
    /// The CAs of the trust store.
    pub(crate) anchors: &'a [Certificate<'a>],
    /// The further certificates that the peer has sent.
    pub(crate) intermediates: &'a [Certificate<'a>],
    pub(crate) purpose: Purpose,
    pub(crate) now: UnixTime,
}

impl Search<'_> {
    /// Succeeds if a valid path leads from the peer's certificate to an anchor.
    pub(crate) fn validate(&self, leaf: &Certificate<'_>) -> Result<(), PathError> {
        let mut signatures_left = SIGNATURES_MAX;
        self.find_issuer(leaf, 0, &mut signatures_left)?;
        Ok(self.check(leaf)?)
    }

    /// `depth` is the number of intermediates from the peer's certificate up to and with this one.
    fn find_issuer(
        &self,
        certificate: &Certificate<'_>,
        depth: u32,
        signatures_left: &mut usize,
    ) -> Result<(), PathError> {
        let anchors = self.anchors.iter().map(|anchor| (anchor, true));
        let sent = self.intermediates.iter().map(|sent| (sent, false));
        // A self-signed certificate would otherwise be its own issuer, again and again.
        let sent = sent
            .filter(|(sent, _)| sent.may_issue_below(depth) && sent.signed != certificate.signed);
        let issuers = anchors.chain(sent);
        let mut error = PathError::Invalid(CertificateError::UnknownIssuer);
        for (issuer, is_anchor) in issuers.filter(|(one, _)| one.subject == certificate.issuer) {
            let Some(left) = signatures_left.checked_sub(1) else {
                break;
            };
            *signatures_left = left;
            let outcome = match has_signed_certificate(issuer, certificate) {
                Some(false) => continue,
                None => Err(unsupported(SUPPORTED).into()),
                Some(true) if issuer.has_name_constraints => Err(PathError::Constrained),
                Some(true) if is_anchor => Ok(()),
                Some(true) => self
                    .find_issuer(issuer, depth + 1, signatures_left)
                    .and_then(|()| Ok(self.check(issuer)?)),
            };
            match outcome {
                Ok(()) => return Ok(()),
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
        match certificate.allows(self.purpose) {
            true => Ok(()),
            false => Err(CertificateError::InvalidPurpose),
        }
    }
}

pub(crate) fn check_validity(
    certificate: &Certificate<'_>,
    time: UnixTime,
) -> Result<(), CertificateError> {
    let (not_before, not_after) = (at(certificate.not_before), at(certificate.not_after));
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
