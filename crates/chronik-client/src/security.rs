//! How a connection is encrypted and authenticated.
//!
//! Passwords and tokens are [`Secret`]s, which have no `Display`, and whose `Debug` hides the text. Out of scope:
//! Kerberos, reading files or environment variables, and fetching OAuth tokens. The caller reads the credentials and
//! fetches the tokens.

mod error;
pub(crate) mod scram;
pub(crate) mod tls;

use std::fmt;
use std::sync::Arc;

use chronik_io::task::BoxFuture;
use chronik_types::SecurityProtocol;

pub use error::SecurityError;
pub use scram::ScramMechanism;

/// The security settings of a connection. The default is plaintext without a login.
#[derive(Clone, Default)]
pub struct Security {
    /// The TLS configuration: the trusted certificates and, for mutual TLS, the client's own certificate.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// The SASL login.
    pub sasl: Option<Sasl>,
}

impl Security {
    /// The protocol that the listener must have.
    pub const fn protocol(&self) -> SecurityProtocol {
        match (&self.tls, &self.sasl) {
            (None, None) => SecurityProtocol::Plaintext,
            (Some(_), None) => SecurityProtocol::Ssl,
            (None, Some(_)) => SecurityProtocol::SaslPlaintext,
            (Some(_), Some(_)) => SecurityProtocol::SaslSsl,
        }
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security")
            .field("protocol", &self.protocol())
            .field("sasl", &self.sasl)
            .finish()
    }
}

/// A SASL mechanism with its credentials.
#[derive(Clone, Debug)]
pub enum Sasl {
    /// PLAIN, which sends the password itself.
    Plain {
        /// The user name.
        user: String,
        /// The password.
        password: Secret,
    },
    /// SCRAM, in which the broker also proves that it has the user's credential.
    Scram {
        /// The hash function.
        mechanism: ScramMechanism,
        /// The user name, or the id of a delegation token.
        user: String,
        /// The password, or the HMAC of a delegation token in Base64.
        password: Secret,
        /// Whether the credentials are those of a delegation token.
        is_delegation_token: bool,
    },
    /// OAUTHBEARER.
    OAuthBearer {
        /// Supplies the access token of each login and re-authentication.
        tokens: Arc<dyn TokenSource>,
    },
    /// `AWS_MSK_IAM`, the mechanism of Amazon MSK.
    AwsMskIam {
        /// Supplies the signed message, which is the only message of each login.
        signer: Arc<dyn HostSigner>,
    },
}

/// Signs a login for one broker.
pub trait HostSigner: fmt::Debug + Send + Sync {
    /// Returns the signed message for a login to the broker at `host`. The message is signed for the current time.
    fn sign<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Result<Secret, TokenError>>;
}

impl Sasl {
    /// The mechanism's name in SaslHandshake.
    pub const fn mechanism(&self) -> &'static str {
        match self {
            Self::Plain { .. } => "PLAIN",
            Self::Scram { mechanism, .. } => mechanism.name(),
            Self::OAuthBearer { .. } => "OAUTHBEARER",
            Self::AwsMskIam { .. } => "AWS_MSK_IAM",
        }
    }

    /// The user name, if the mechanism has one.
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::Plain { user, .. } | Self::Scram { user, .. } => Some(user),
            Self::OAuthBearer { .. } | Self::AwsMskIam { .. } => None,
        }
    }
}

/// Where OAuth access tokens come from.
pub trait TokenSource: fmt::Debug + Send + Sync {
    /// The token for a login that begins now.
    fn token(&self) -> BoxFuture<'_, Result<Secret, TokenError>>;
}

/// Why a [`TokenSource`] has no token.
#[derive(Clone, Debug)]
pub struct TokenError {
    /// The cause. It contains no secret.
    pub message: String,
    /// Whether a later attempt may succeed.
    pub is_retriable: bool,
}

/// A fixed token that is used for all logins.
impl TokenSource for Secret {
    fn token(&self) -> BoxFuture<'_, Result<Secret, TokenError>> {
        Box::pin(std::future::ready(Ok(self.clone())))
    }
}

/// A password or a token.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Arc<str>);

impl Secret {
    /// Wraps the text.
    pub fn new(text: &str) -> Self {
        Self(text.into())
    }

    /// The text itself.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}
