//! One version of a listener's key store and trust store, and the checks to run before it replaces the previous
//! version.
//!
//! No error message contains the current time, so a repeated check gives the same text. Out of scope: checking whether
//! other nodes accept a certificate, which the server does.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, Error, ServerConfig};

use crate::certificate::{Certificate, Purpose};
use crate::config::{ClientAuth, Credentials};
use crate::context::Role;
use crate::error::{TlsError, explain};
use crate::settings::{StoreKind, TlsSettings};
use crate::{host_name, path};

/// Loaded stores with their rustls configurations. They may be in use, or be waiting to replace the current ones.
pub struct Stores {
    /// The digests of the files, indexed by [`StoreKind`].
    digests: [Vec<u8>; 2],
    client_auth: ClientAuth,
    role: Role,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) server: Arc<ServerConfig>,
    /// Present for [`Role::Peer`].
    pub(crate) client: Option<Arc<ClientConfig>>,
}

impl Stores {
    pub(crate) fn read(
        settings: &TlsSettings,
        client_auth: ClientAuth,
        role: Role,
    ) -> Result<Self, TlsError> {
        // Compute the digests before loading. If a file changes during the load, the next check then sees a different
        // digest and reloads it.
        let digests = StoreKind::ALL.map(|kind| settings.digest(kind));
        Self::new(digests, settings.load()?, client_auth, role)
    }

    /// Returns a copy of these stores with the store of `kind` reloaded, or `None` if its files are unchanged.
    pub(crate) fn with_changed(
        &self,
        settings: &TlsSettings,
        kind: StoreKind,
    ) -> Result<Option<Self>, TlsError> {
        let mut digests = self.digests.clone();
        digests[kind as usize] = settings.digest(kind);
        if digests == self.digests {
            return Ok(None);
        }
        let mut credentials = Credentials::clone(&self.credentials);
        match kind {
            StoreKind::Key => credentials.identity = settings.load_identity()?.map(Arc::new),
            StoreKind::Trust => credentials.trusted = settings.load_trusted()?,
        }
        Self::new(digests, credentials, self.client_auth, self.role).map(Some)
    }

    fn new(
        digests: [Vec<u8>; 2],
        credentials: Credentials,
        client_auth: ClientAuth,
        role: Role,
    ) -> Result<Self, TlsError> {
        let server = credentials.server_config(client_auth)?;
        let client = (role == Role::Peer).then(|| credentials.client_config());
        Ok(Self {
            digests,
            client_auth,
            role,
            server,
            client: client.transpose()?,
            credentials: Arc::new(credentials),
        })
    }

    /// This node's certificate and its issuers.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        self.credentials.chain()
    }

    /// Whether this node's certificate has expired, or an intermediate has expired and neither store has a replacement
    /// for it. `now` is in seconds since 1970.
    pub fn has_expired(&self, now: u64) -> bool {
        let chain = parse(self.chain());
        let trusted = parse(self.credentials.trusted());
        let is_current = |subject: &[u8]| {
            let mut all = chain.iter().chain(&trusted);
            all.any(|certificate| certificate.subject == subject && certificate.not_after >= now)
        };
        let mut intermediates = chain[1..]
            .iter()
            .filter(|certificate| certificate.subject != certificate.issuer);
        chain[0].not_after < now
            || intermediates.any(|intermediate| !is_current(intermediate.subject))
    }

    /// Checks another node's certificate chain as a handshake would, with that node both as the server and as the
    /// client. Without `host`, the host name is not checked. The error text completes a sentence that begins with "the
    /// certificate". `now` is in seconds since 1970. Blocks on the file system if there is no trust store.
    pub fn check_peer(
        &self,
        chain: &[CertificateDer<'_>],
        host: Option<&str>,
        now: u64,
    ) -> Result<(), String> {
        let (leaf, issuers) = chain.split_first().ok_or("is missing")?;
        let mut verifier = self
            .credentials
            .server_verifier()
            .map_err(|error| format!("cannot be verified: {error}"))?;
        verifier.skip_host_name_check |= host.is_none();
        let name = ServerName::try_from(host.unwrap_or("any"));
        let name = name.map_err(|_| "cannot be verified for an invalid host name")?;
        let verified = verifier.verify_server_cert(leaf, issuers, &name, &[], path::at(now));
        verified.map_err(|error| describe(&error, "serverAuth"))?;
        if self.client_auth == ClientAuth::None {
            return Ok(());
        }
        let verified = verifier
            .trust
            .verify(leaf, issuers, Purpose::Client, path::at(now));
        verified.map_err(|error| describe(&error, "clientAuth"))
    }

    /// Checks this node's certificate as a client that connects to `host` would, but without checking its CA. `now` is
    /// in seconds since 1970.
    pub fn check_own(&self, host: Option<&str>, now: u64) -> Result<(), String> {
        let chain = parse(self.chain());
        let leaf = chain.first().expect("a server has a certificate");
        path::check_validity(leaf, path::at(now)).map_err(|error| explain(&error))?;
        if !leaf.allows(Purpose::Server) {
            let error = CertificateError::InvalidPurpose.into();
            return Err(describe(&error, "serverAuth"));
        }
        let Some(name) = host.and_then(|host| ServerName::try_from(host).ok()) else {
            return Ok(());
        };
        host_name::verify(&self.chain()[0], &name).map_err(|error| describe(&error, "serverAuth"))
    }

    /// Checks that the certificate in these stores can replace the one in `previous`. A client that accepted the
    /// previous certificate for one of `hosts` must also accept the new one, provided that it trusts the new CA. `now`
    /// is in seconds since 1970.
    pub fn check_can_replace(
        &self,
        previous: &Self,
        hosts: &[String],
        now: u64,
    ) -> Result<(), String> {
        let new = parse(self.chain());
        let old = parse(previous.chain());
        let leaf = new.first().expect("a server has a certificate");
        let validity = path::check_validity(leaf, path::at(now));
        validity.map_err(|error| explain(&error))?;
        let is_issuer = |certificate: &&Certificate<'_>| {
            certificate.subject == leaf.issuer && certificate.subject != certificate.issuer
        };
        let is_valid = |certificate: &Certificate<'_>| {
            path::check_validity(certificate, path::at(now)).is_ok()
        };
        let had_issuer = old[1..]
            .iter()
            .chain(&new[1..])
            .any(|certificate| is_issuer(&certificate));
        if had_issuer && !new[1..].iter().filter(is_issuer).any(is_valid) {
            let issuer = leaf.issuer();
            return Err(format!(
                "lacks a valid certificate of its issuer, {issuer}; add it to the key store"
            ));
        }
        if old[0].allows(Purpose::Server) && !leaf.allows(Purpose::Server) {
            return Err(describe(
                &CertificateError::InvalidPurpose.into(),
                "serverAuth",
            ));
        }
        for name in hosts
            .iter()
            .filter_map(|host| ServerName::try_from(host.as_str()).ok())
        {
            if host_name::verify(&previous.chain()[0], &name).is_ok() {
                let named = host_name::verify(&self.chain()[0], &name);
                named.map_err(|error| describe(&error, "serverAuth"))?;
            }
        }
        if self.credentials.has_suite_for_key() {
            Ok(())
        } else {
            Err("has a type of key that none of ssl.cipher.suites can use".to_owned())
        }
    }
}

fn parse<'a>(chain: &'a [CertificateDer<'_>]) -> Vec<Certificate<'a>> {
    let parse = |der: &'a CertificateDer<'_>| Certificate::parse(der);
    let all: Option<_> = chain.iter().map(parse).collect();
    all.expect("a store has only valid certificates")
}

/// Describes a verification error. `usage` is the extended key usage that was required.
fn describe(error: &Error, usage: &str) -> String {
    match error {
        Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) => format!("lacks the extended key usage {usage}"),
        Error::InvalidCertificate(error) => explain(error),
        error => format!("cannot be verified: {error}"),
    }
}
