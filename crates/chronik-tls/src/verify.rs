//! Verifies a peer's certificate. It is accepted in three cases: it is itself in the trust store (such as a self-signed
//! one from keytool); webpki validates its path; or the fallback validator in [`crate::path`] accepts it.
//!
//! A trusted certificate that is not a CA cannot be the issuer of another certificate.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use crate::certificate::{Certificate, Purpose};
use crate::host_name;
use crate::path::{PathError, Search, check_validity, unsupported};
use crate::signature::{self, ALGORITHMS};

/// The certificates of a trust store.
#[derive(Debug)]
pub(crate) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    /// The trusted certificates that may sign other certificates.
    roots: Arc<RootCertStore>,
    /// webpki's verifier for client certificates; `None` if the trust store has no CA.
    client_paths: Option<Arc<dyn ClientCertVerifier>>,
}

impl Trust {
    pub(crate) fn new(
        certificates: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Self {
        let may_issue =
            |der: &&CertificateDer<'_>| parse(der).is_ok_and(|certificate| certificate.may_issue());
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().filter(may_issue).cloned());
        let roots = Arc::new(roots);
        let provider = Arc::clone(provider);
        let client_paths =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider);
        Self {
            certificates,
            roots,
            client_paths: client_paths.build().ok(),
        }
    }

    /// Trusts Mozilla's root certificates, for verifying servers only.
    pub(crate) fn of_public_roots() -> Self {
        Self {
            certificates: Vec::new(),
            roots: Arc::new(webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect()),
            client_paths: None,
        }
    }

    fn parsed(&self) -> impl Iterator<Item = Certificate<'_>> {
        self.certificates.iter().filter_map(|der| parse(der).ok())
    }

    /// Verifies everything but the host name.
    pub(crate) fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = parse(der)?;
        if signature::has_short_key(&certificate) {
            return Err(unsupported("its RSA key has fewer than 2048 bits").into());
        }
        if self.certificates.iter().any(|trusted| trusted == der) {
            return Ok(check_validity(&certificate, now)?);
        }
        let Err(of_webpki) = self.verify_with_webpki(der, intermediates, purpose, now) else {
            return Ok(());
        };
        let anchors: Vec<_> = self.parsed().filter(Certificate::may_issue).collect();
        let intermediates = intermediates.iter().filter_map(|der| parse(der).ok());
        let intermediates: Vec<_> = intermediates.collect();
        let search = Search {
            anchors: &anchors,
            intermediates: &intermediates,
            purpose,
            now,
        };
        search.validate(&certificate).map_err(|error| match error {
            PathError::NotApplicable => of_webpki,
            PathError::Invalid(error) => error.into(),
        })
    }

    /// Whether a CA that could be part of the certificate's path has name constraints.
    fn may_constrain_names(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> bool {
        let intermediates = intermediates.iter().map(|der| Certificate::parse(der));
        let sent: Option<Vec<_>> = intermediates.chain([Certificate::parse(der)]).collect();
        sent.is_none_or(|sent| {
            let is_issuer =
                |subject: &[u8]| sent.iter().any(|certificate| certificate.issuer == subject);
            sent.iter()
                .any(|certificate| certificate.has_name_constraints)
                || self
                    .parsed()
                    .any(|ca| ca.has_name_constraints && is_issuer(ca.subject))
        })
    }

    fn verify_with_webpki(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        match (purpose, &self.client_paths) {
            (Purpose::Server, _) => {
                let parsed = ParsedCertificate::try_from(der)?;
                let roots = &self.roots;
                let all = ALGORITHMS.all;
                verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)
            }
            (Purpose::Client, Some(paths)) => {
                paths.verify_client_cert(der, intermediates, now).map(drop)
            }
            (Purpose::Client, None) => Err(CertificateError::UnknownIssuer.into()),
        }
    }
}

/// The verifier with which a client checks the server's certificate.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trust: Trust,
    pub(crate) skip_host_name_check: bool,
}

/// Returns a verifier that accepts a server whose certificate has the right host name, and is in `trusted` or signed by
/// a certificate in `trusted`.
#[must_use]
pub fn server_verifier(
    trusted: Vec<CertificateDer<'static>>,
    provider: &Arc<CryptoProvider>,
) -> Arc<dyn ServerCertVerifier> {
    Arc::new(ServerVerifier {
        trust: Trust::new(trusted, provider),
        skip_host_name_check: false,
    })
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust
            .verify(der, intermediates, Purpose::Server, now)?;
        if !self.skip_host_name_check {
            // Name constraints do not cover the common name, so the common name is accepted only if no issuer has name
            // constraints.
            host_name::verify_strictly(der, name).or_else(|error| {
                if self.trust.may_constrain_names(der, intermediates) {
                    Err(error)
                } else {
                    host_name::verify(der, name)
                }
            })?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, der, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13(message, der, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature::schemes()
    }
}

/// The verifier with which a server checks a client's certificate.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trust: Trust,
    /// The issuer names that the server sends in its certificate request. A Java client presents a certificate only if
    /// its chain has one of these issuers.
    issuers: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientVerifier {
    pub(crate) fn new(trust: Trust, is_required: bool) -> Self {
        let issuers = trust.parsed().map(|trusted| {
            if trusted.may_issue() {
                DistinguishedName::in_sequence(trusted.subject)
            } else {
                DistinguishedName::in_sequence(trusted.issuer)
            }
        });
        Self {
            issuers: issuers.collect(),
            trust,
            is_required,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust
            .verify(der, intermediates, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, der, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13(message, der, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature::schemes()
    }
}

fn parse(der: &[u8]) -> Result<Certificate<'_>, Error> {
    Certificate::parse(der).ok_or_else(|| CertificateError::BadEncoding.into())
}

fn verify_tls12(
    message: &[u8],
    der: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let signer = parse(der)?;
    if signature::has_signed_handshake(&signer, signed.scheme, message, signed.signature()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Verifies the signature of a TLS 1.3 handshake. rustls does this, because TLS 1.3 allows fewer schemes than TLS 1.2.
/// The exception is a key that is restricted to RSASSA-PSS, which is verified in the same way in both versions.
fn verify_tls13(
    message: &[u8],
    der: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let signer = parse(der)?;
    if signature::has_pss_key(&signer) {
        return verify_tls12(message, der, signed);
    }
    let key = signer.key_info.into();
    rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
}
