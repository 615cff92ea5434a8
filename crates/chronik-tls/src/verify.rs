//! Verifies a peer's certificate. webpki validates the path, except in three cases that it rejects and
//! that Kafka installations commonly have:
//!
//! - the certificate itself is in the trust store (self-signed, as keytool makes them);
//! - it is of version 1 (`openssl x509 -req` without extensions) and a trusted CA has signed it;
//! - it has no alternative names, and its common name is the host name.
//!
//! A trusted certificate that is not a CA vouches only for itself.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use crate::certificate::Certificate;

/// The certificates of a trust store.
#[derive(Debug)]
pub(crate) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    /// Those that may sign others.
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    pub(crate) fn new(
        certificates: Vec<CertificateDer<'static>>,
        provider: &CryptoProvider,
    ) -> Self {
        let may_issue = |der: &&CertificateDer<'_>| parse(der).is_ok_and(|one| one.may_issue());
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().filter(may_issue).cloned());
        Self {
            certificates,
            roots: Arc::new(roots),
            algorithms: provider.signature_verification_algorithms,
        }
    }

    fn parsed(&self) -> impl Iterator<Item = Certificate<'_>> {
        self.certificates.iter().filter_map(|der| parse(der).ok())
    }

    /// Verifies a certificate; `validate_path` is webpki's check, for the ordinary case.
    fn verify(
        &self,
        der: &CertificateDer<'_>,
        now: UnixTime,
        validate_path: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let certificate = parse(der)?;
        if self.certificates.iter().any(|trusted| trusted == der) {
            return check_validity(&certificate, now);
        }
        if !certificate.is_version_1 {
            return validate_path();
        }
        let has_signed = |issuer: Certificate<'_>| {
            let algorithms = self.algorithms.all.iter().copied();
            let mut algorithms = algorithms
                .filter(|one| *one.signature_alg_id() == *certificate.signature_algorithm);
            issuer.may_issue()
                && !issuer.has_name_constraints
                && issuer.subject == certificate.issuer
                && algorithms
                    .any(|one| is_signed(one, &issuer, certificate.signed, certificate.signature))
        };
        match self.parsed().any(has_signed) {
            true => check_validity(&certificate, now),
            false => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der)?;
        if !certificate.is_version_1 {
            return rustls::crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
        }
        let schemes = self.algorithms.mapping.iter();
        let of_scheme = schemes.filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter().copied());
        match algorithms.any(|one| is_signed(one, &certificate, message, signed.signature())) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = parse(der)?.key_info.into();
        rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

/// A client's check of its server.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trust: Trust,
    pub(crate) skip_host_name_check: bool,
}

impl ServerVerifier {
    fn verify_name(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
    ) -> Result<(), Error> {
        let certificate = parse(der)?;
        // Name constraints do not cover a common name, so it counts only where no CA has any.
        let sent = intermediates.iter().map(|der| parse(der).ok());
        let mut issuers = sent.chain(self.trust.parsed().map(Some));
        if certificate.has_alternative_names
            || issuers.any(|ca| ca.is_none_or(|ca| ca.has_name_constraints))
        {
            return verify_server_name(&ParsedCertificate::try_from(der)?, name);
        }
        match (name, certificate.common_name()) {
            (ServerName::DnsName(host), Some(common)) if is_host(&common, host.as_ref()) => Ok(()),
            (_, common) => Err(CertificateError::NotValidForNameContext {
                expected: name.to_owned(),
                presented: common.into_iter().collect(),
            }
            .into()),
        }
    }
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
        self.trust.verify(der, now, || {
            let (roots, algorithms) = (&self.trust.roots, self.trust.algorithms.all);
            let parsed = ParsedCertificate::try_from(der)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )
        })?;
        if !self.skip_host_name_check {
            self.verify_name(der, intermediates, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12(message, der, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13(message, der, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// A server's check of its client.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trust: Trust,
    /// `None` if the trust store has no CA.
    paths: Option<Arc<dyn ClientCertVerifier>>,
    /// Java presents only a certificate whose chain has one of these issuers.
    issuers: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientVerifier {
    pub(crate) fn new(trust: Trust, provider: &Arc<CryptoProvider>, is_required: bool) -> Self {
        let (roots, provider) = (Arc::clone(&trust.roots), Arc::clone(provider));
        let paths = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
        let issuers = trust.parsed().map(|trusted| match trusted.may_issue() {
            true => DistinguishedName::in_sequence(trusted.subject),
            false => DistinguishedName::in_sequence(trusted.issuer),
        });
        Self {
            issuers: issuers.collect(),
            paths: paths.ok(),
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
        self.trust.verify(der, now, || {
            let paths = self.paths.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            paths.verify_client_cert(der, intermediates, now).map(drop)
        })?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12(message, der, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13(message, der, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

fn parse(der: &[u8]) -> Result<Certificate<'_>, Error> {
    Certificate::parse(der).ok_or_else(|| CertificateError::BadEncoding.into())
}

fn check_validity(certificate: &Certificate<'_>, time: UnixTime) -> Result<(), Error> {
    let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    let (not_before, not_after) = (at(certificate.not_before), at(certificate.not_after));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }
    Ok(())
}

fn is_signed(
    algorithm: &dyn SignatureVerificationAlgorithm,
    signer: &Certificate<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    *algorithm.public_key_alg_id() == *signer.key_algorithm
        && algorithm
            .verify_signature(signer.key, message, signature)
            .is_ok()
}

/// Whether a common name covers a host. A leading `*` stands for one label.
fn is_host(common_name: &str, host: &str) -> bool {
    match common_name.strip_prefix("*.").zip(host.split_once('.')) {
        Some((domain, (_, rest))) => domain.contains('.') && domain.eq_ignore_ascii_case(rest),
        None => common_name.eq_ignore_ascii_case(host),
    }
}
