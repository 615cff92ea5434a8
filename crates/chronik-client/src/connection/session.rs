//! The SASL session of a connection: the login, and re-authentication before it expires (KIP-368).
//!
//! A broker closes the connection if another request arrives in the middle of a SASL exchange. Other requests are
//! therefore held back during the exchange, and then sent in their original order.
//! Out of scope: brokers older than Kafka 1.0, which lack SaslAuthenticate.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::generated::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use chronik_protocol::{ApiKey, Request};
use chronik_types::ErrorCode;

use super::{Shared, decode};
use crate::security::scram;
use crate::{ClientError, Sasl, SecurityError, TokenError};

const HANDSHAKE_VERSION: i16 = 1;
/// The minimum time between two re-authentications. Kafka refuses to re-authenticate a connection twice within a
/// second.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(1100);

pub(super) struct Session {
    pub(super) shared: Arc<Shared>,
    pub(super) sasl: Sasl,
    /// The version of SaslAuthenticate.
    pub(super) version: i16,
}

impl Session {
    /// Logs in. Returns the lifetime of the session, or `None` if it does not expire.
    pub(super) async fn log_in(&self) -> Result<Option<Duration>, ClientError> {
        let last = match &self.sasl {
            Sasl::Plain { user, password } => {
                self.handshake().await?;
                let message = format!("\0{user}\0{}", password.expose());
                self.authenticate(message).await?
            }
            Sasl::Scram {
                mechanism,
                user,
                password,
                is_delegation_token,
            } => {
                self.handshake().await?;
                let nonce = scram::random_text();
                let exchange = scram::Exchange::new(*mechanism, user, *is_delegation_token, nonce);
                let challenge = self.authenticate(exchange.first()).await?;
                let proved = exchange.prove(password, &challenge.auth_bytes);
                let (proof, verifier) = proved.map_err(|error| self.shared.insecure(error))?;
                let last = self.authenticate(proof).await?;
                let verified = verifier.verify(&last.auth_bytes);
                verified.map_err(|error| self.shared.insecure(error))?;
                last
            }
            Sasl::AwsMskIam { signer } => {
                let addr = &self.shared.addr;
                let host = addr.rsplit_once(':').map_or(&**addr, |(host, _)| host);
                let message = signer
                    .sign(host)
                    .await
                    .map_err(|error| self.no_token(error))?;
                self.handshake().await?;
                self.authenticate(message.expose().to_owned()).await?
            }
            Sasl::OAuthBearer { tokens } => {
                // Fetch the token before the handshake, because the handshake holds back other requests and they should
                // not have to wait for the identity provider.
                let token = tokens.token().await.map_err(|error| self.no_token(error))?;
                self.handshake().await?;
                let message = format!("n,,\x01auth=Bearer {}\x01\x01", token.expose());
                let last = self.authenticate(message).await?;
                if !last.auth_bytes.is_empty() {
                    // A non-empty server challenge reports an error, which the client must acknowledge (RFC 7628).
                    let _ = self.authenticate("\x01".to_owned()).await;
                    return Err(self.rejected(&String::from_utf8_lossy(&last.auth_bytes)));
                }
                last
            }
        };
        self.shared.release();
        let lifetime = u64::try_from(last.session_lifetime_ms).ok();
        Ok(lifetime.filter(|ms| *ms > 0).map(Duration::from_millis))
    }

    /// Re-authenticates whenever three quarters of the session's lifetime have passed. A failure closes the connection.
    pub(super) async fn renew(self, mut lifetime: Duration) {
        loop {
            tokio::time::sleep((lifetime / 4 * 3).max(RENEWAL_INTERVAL_MIN)).await;
            let next = match self.log_in().await {
                Ok(next) => next,
                // Fail pending requests with `Closed` rather than a login error, because they may already have taken
                // effect. The next connection attempt then reports the rejected login.
                Err(error) => {
                    return self
                        .shared
                        .close(format!("re-authentication failed: {error}"));
                }
            };
            let Some(next) = next else { return };
            lifetime = next;
        }
    }

    /// Sends SaslHandshake to begin a SASL exchange. Other requests are held back from now until the login has
    /// succeeded.
    async fn handshake(&self) -> Result<(), ClientError> {
        self.shared.hold();
        let mechanism = self.sasl.mechanism();
        let request = SaslHandshakeRequest {
            mechanism: mechanism.into(),
        };
        let response = self.call(&request, HANDSHAKE_VERSION).await?;
        let error = match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::UnsupportedSaslMechanism) => {
                let enabled = response.mechanisms.iter().map(ToString::to_string);
                SecurityError::MechanismNotEnabled {
                    mechanism,
                    enabled: enabled.collect(),
                }
            }
            Some(ErrorCode::IllegalSaslState) => SecurityError::SaslNotEnabled,
            _ => return ClientError::check(ApiKey::SaslHandshake, "", response.error_code, None),
        };
        Err(self.shared.insecure(error))
    }

    async fn authenticate(&self, message: String) -> Result<SaslAuthenticateResponse, ClientError> {
        let request = SaslAuthenticateRequest {
            auth_bytes: Bytes::from(message),
        };
        let response = self.call(&request, self.version).await?;
        let code = response.error_code;
        let message = response.error_message.as_deref();
        if code == ErrorCode::SaslAuthenticationFailed.code() {
            return Err(self.rejected(message.unwrap_or("authentication failed")));
        }
        ClientError::check(ApiKey::SaslAuthenticate, "", code, message)?;
        Ok(response)
    }

    async fn call<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        let frame = self.shared.send(request, version).await?;
        decode::<R>(&self.shared.addr, version, &frame)
    }

    fn no_token(&self, error: TokenError) -> ClientError {
        if error.is_retriable {
            self.shared.closed(error.message)
        } else {
            self.shared.insecure(SecurityError::NoToken(error.message))
        }
    }

    fn rejected(&self, message: &str) -> ClientError {
        self.shared.insecure(SecurityError::LoginRejected {
            mechanism: self.sasl.mechanism(),
            user: self.sasl.user().map(str::to_owned),
            message: message.to_owned(),
        })
    }
}
