//! The client's TLS handshake, and the meaning of its failures.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription as Alert, CertificateError, ClientConfig, Error};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::SecurityError;

/// Runs the handshake. The broker's certificate must be valid for the host of `addr`.
pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    config: &Arc<ClientConfig>,
    addr: &str,
    stream: S,
) -> io::Result<TlsStream<S>> {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let name = name.map_err(|error| io::Error::other(Error::General(error.to_string())))?;
    let connector = TlsConnector::from(Arc::clone(config));
    connector.connect(name, stream).await
}

/// Converts an I/O error into a [`SecurityError`] if the TLS settings caused it. This also applies to errors after the
/// handshake: with TLS 1.3, the rejection of a client certificate arrives as the error of the first read.
pub(crate) fn cause(error: &io::Error) -> Option<SecurityError> {
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidCertificate(error) => match error {
            // `BadSignature` occurs if a trusted CA has the same name as the issuer but a different key.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                SecurityError::UntrustedCertificate
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                SecurityError::WrongHostName(error.to_string())
            }
            _ => SecurityError::InvalidCertificate(error.to_string()),
        },
        Error::AlertReceived(Alert::CertificateRequired) => {
            SecurityError::ClientCertificateRequired
        }
        Error::AlertReceived(
            alert @ (Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::DecryptError
            | Alert::AccessDenied),
        ) => SecurityError::ClientCertificateRejected(format!("{alert:?}")),
        // These errors are not blamed on the TLS settings, because they may be transient and a new connection may
        // succeed.
        Error::AlertReceived(Alert::CloseNotify | Alert::UserCanceled | Alert::InternalError)
        | Error::DecryptError => return None,
        error => SecurityError::Tls(error.to_string()),
    })
}
