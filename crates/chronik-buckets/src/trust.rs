//! The root certificates that verify the TLS server of a bucket.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

/// Builds a TLS configuration that trusts the certificates in `bundle`. Without a bundle, it trusts the system's root
/// certificates. If the system has none, as in the container image, it trusts Mozilla's root certificates.
pub(crate) fn tls_config(bundle: Option<&String>) -> Result<ClientConfig, String> {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange; see decision 0021"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let Some(path) = bundle else {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        }
        return Ok(builder.with_root_certificates(roots).with_no_client_auth());
    };
    let text = crate::credentials::read_text(path.as_ref())
        .map_err(|error| format!("AWS_CA_BUNDLE: {error}"))?;
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| format!("AWS_CA_BUNDLE: cannot read {path}: {error}"))?;
    if found.is_empty() {
        return Err(format!("AWS_CA_BUNDLE: {path} has no certificate in PEM"));
    }
    // A custom verifier is needed because webpki rejects a self-signed server certificate that is marked as a CA. MinIO
    // and OpenSSL create such certificates.
    let verifier = chronik_tls::server_verifier(found, &provider);
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth())
}
