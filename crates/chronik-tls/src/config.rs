//! Builds rustls configurations from loaded keys and certificates.
//!
//! Sessions are never resumed: every connection is verified against the current trust store.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};

use crate::error::TlsError;
use crate::settings::TlsSettings;
use crate::signature;
use crate::verify::{ClientVerifier, ServerVerifier, Trust};

/// `ssl.client.auth`: whether a server requests a client certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientAuth {
    /// The server does not request a certificate.
    None,
    /// A client may connect without a certificate, but a certificate that it presents must be valid.
    Requested,
    /// A client must present a valid certificate.
    Required,
}

/// The keys, certificates and protocol options that [`TlsSettings::load`] has read.
#[derive(Clone)]
pub struct Credentials {
    pub(crate) identity: Option<Arc<CertifiedKey>>,
    /// The trusted certificates. `None` means the system's root certificates.
    pub(crate) trusted: Option<Vec<CertificateDer<'static>>>,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    skip_host_name_check: bool,
}

impl Credentials {
    pub(crate) fn new(
        settings: &TlsSettings,
        identity: Option<CertifiedKey>,
        trusted: Option<Vec<CertificateDer<'static>>>,
    ) -> Result<Self, TlsError> {
        // The configured lists of protocols and cipher suites act only as filters. An entry that rustls does not
        // support, such as TLSv1.1, is therefore not an error.
        let allows = |list: &[String], name: &str| {
            list.is_empty() || list.iter().any(|item| item.eq_ignore_ascii_case(name))
        };
        let versions = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)].into_iter();
        let versions = versions.filter(|(name, _)| allows(&settings.protocols, name));
        let mut versions: Vec<_> = versions.map(|(_, version)| version).collect();
        if versions.is_empty() {
            let text = "ssl.enabled.protocols must include TLSv1.2 or TLSv1.3";
            return Err(TlsError(text.to_owned()));
        }
        let mut provider = signature::provider();
        let suites = &mut provider.cipher_suites;
        suites.retain(|suite| versions.contains(&suite.version()));
        let supported: Vec<_> = suites.iter().map(suite_name).collect();
        suites.retain(|suite| allows(&settings.cipher_suites, &suite_name(suite)));
        versions.retain(|version| suites.iter().any(|suite| suite.version() == *version));
        if versions.is_empty() {
            return Err(TlsError(format!(
                "ssl.cipher.suites must include one of {}",
                supported.join(", ")
            )));
        }
        Ok(Self {
            identity: identity.map(Arc::new),
            trusted,
            provider: Arc::new(provider),
            versions,
            skip_host_name_check: settings.skip_host_name_check,
        })
    }

    /// The key store's certificate and its issuers; empty without a key store.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        self.identity
            .as_ref()
            .map_or(&[], |identity| &identity.cert)
    }

    /// The certificates of the trust store; empty without one.
    pub fn trusted(&self) -> &[CertificateDer<'static>] {
        self.trusted.as_deref().unwrap_or_default()
    }

    /// Builds a client configuration. Without a trust store, it reads the system's root certificates.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        self.client_config_with(self.server_verifier()?)
    }

    /// See [`TlsSettings::web_client_config`].
    pub(crate) fn web_client_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        self.client_config_with(match self.server_verifier() {
            Err(_) if self.trusted.is_none() => ServerVerifier {
                trust: Trust::of_public_roots(),
                skip_host_name_check: self.skip_host_name_check,
            },
            verifier => verifier?,
        })
    }

    fn client_config_with(&self, verifier: ServerVerifier) -> Result<Arc<ClientConfig>, TlsError> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&self.versions)
            .map_err(|error| TlsError(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.resolver() {
            Some(resolver) => builder.with_client_cert_resolver(resolver),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    /// Builds a server configuration. A server never trusts the system's root certificates for client certificates.
    pub fn server_config(&self, client_auth: ClientAuth) -> Result<Arc<ServerConfig>, TlsError> {
        let Some(resolver) = self.resolver() else {
            let text = "TLS needs a certificate and its private key: set ssl.keystore.location, or create them with \
                        `chronik tls init`";
            return Err(TlsError(text.to_owned()));
        };
        let builder = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&self.versions)
            .map_err(|error| TlsError(error.to_string()))?;
        let builder = match (client_auth, &self.trusted) {
            (ClientAuth::None, _) => builder.with_no_client_auth(),
            (_, None) => {
                let text =
                    "ssl.client.auth needs the CA of the clients: set ssl.truststore.location";
                return Err(TlsError(text.to_owned()));
            }
            (_, Some(trusted)) => {
                let trust = Trust::new(trusted.clone(), &self.provider);
                let is_required = client_auth == ClientAuth::Required;
                let verifier = ClientVerifier::new(trust, is_required);
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
        };
        let mut config = builder.with_cert_resolver(resolver);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// Builds the verifier for server certificates. Without a trust store, it reads the system's root certificates.
    pub(crate) fn server_verifier(&self) -> Result<ServerVerifier, TlsError> {
        let trusted = self.trusted.clone();
        let trusted = trusted.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
        if trusted.is_empty() {
            let text = "the system has no root certificates; set ssl.truststore.location";
            return Err(TlsError(text.to_owned()));
        }
        Ok(ServerVerifier {
            trust: Trust::new(trusted, &self.provider),
            skip_host_name_check: self.skip_host_name_check,
        })
    }

    /// Whether a server with this key can use one of the allowed cipher suites.
    pub(crate) fn has_suite_for_key(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| {
            let mut suites = self.provider.cipher_suites.iter();
            suites.any(|suite| suite.usable_for_signature_algorithm(identity.key.algorithm()))
        })
    }

    fn resolver(&self) -> Option<Arc<SingleCertAndKey>> {
        Some(Arc::new(Arc::clone(self.identity.as_ref()?).into()))
    }
}

/// The IANA name, which Java uses.
fn suite_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}
