//! Determines whether a listener closed a connection because it uses a different security protocol.
//!
//! A broker gives no reason when it disconnects a client that skips the login, or that starts TLS on a plaintext port.
//! To distinguish these cases from a broker that is shutting down, the client probes the listener with one more
//! connection, which carries no credentials.

use std::io::ErrorKind;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::SaslHandshakeRequest;
use chronik_types::ErrorCode;

use super::{Connection, ConnectionOptions};
use crate::{ClientError, SecurityError};

impl ClientError {
    /// Diagnoses why the first request on a connection failed. The result is one of the following:
    /// - [`ClientError::Security`], if the listener and `options` use different security protocols.
    /// - [`ClientError::NotKafka`], if the port does not serve the Kafka protocol.
    /// - The original error, in all other cases.
    pub fn diagnose(self, options: &ConnectionOptions) -> BoxFuture<'_, Self> {
        Box::pin(async move {
            let mut options = options.clone();
            options.request_timeout = options.request_timeout.min(options.connect_timeout);
            let has_sasl = options.security.sasl.take().is_some();
            let (addr, found) = match &self {
                Self::Closed { addr, .. } if !has_sasl => {
                    (addr, required_login(addr, options).await)
                }
                Self::Connect {
                    addr,
                    kind: ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset,
                    ..
                }
                | Self::Security {
                    addr,
                    error: SecurityError::Tls(_),
                } if options.security.tls.is_some() => {
                    options.security.tls = None;
                    match open(addr, options).await {
                        Err(other @ Self::NotKafka { .. }) => return other,
                        opened => (addr, opened.ok().map(|_| SecurityError::TlsNotEnabled)),
                    }
                }
                _ => return self,
            };
            let addr = addr.clone();
            found.map_or(self, |error| Self::Security { addr, error })
        })
    }
}

async fn open(addr: &str, options: ConnectionOptions) -> Result<Connection, ClientError> {
    let connection = Connection::connect_with(addr, options).await?;
    connection.negotiate().await?;
    Ok(connection)
}

/// Checks whether the listener requires SASL. A SASL listener responds to an unknown mechanism with the list of its
/// enabled mechanisms.
async fn required_login(addr: &str, options: ConnectionOptions) -> Option<SecurityError> {
    let connection = open(addr, options).await.ok()?;
    let version = connection.pick(ApiKey::SaslHandshake).ok()?;
    let request = SaslHandshakeRequest {
        mechanism: "NONE".into(),
    };
    let response = connection.call(&request, version).await.ok()?;
    let enabled = response.mechanisms.iter().map(ToString::to_string);
    (response.error_code == ErrorCode::UnsupportedSaslMechanism.code())
        .then(|| SecurityError::SaslRequired(enabled.collect()))
}
