//! Why a login failed: what the log says, and the less detailed message that the client gets.

use std::fmt;

use chronik_settings::sasl::Mechanism;

use super::jwt::TokenError;

/// Why a login failed. No variant holds a part of a SASL message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The request is not allowed at this point of the exchange.
    UnexpectedRequest,
    UnsupportedMechanism,
    /// A SASL message that does not follow the mechanism's grammar.
    Malformed,
    /// A PLAIN message with this many fields instead of three.
    PlainFields(usize),
    EmptyUser,
    EmptyPassword,
    /// An unknown user or a wrong password.
    InvalidCredentials,
    /// The client requested to act as another user.
    AuthorizationId,
    InvalidToken(TokenError),
    /// The HTTP client presented a kind of credential that no Kafka listener accepts.
    WeakerThanListeners,
    MechanismChanged,
    PrincipalChanged,
    Timeout,
    /// The node cannot decide now. The client is disconnected without an error, so that it retries.
    Unavailable(Unavailable),
}

/// Why a node cannot decide a login now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unavailable {
    StaleMetadata,
    TooManyPasswordChecks,
    NoSigningKeys,
}

/// The error of RFC 7628 for a token that is not accepted.
pub const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

impl Failure {
    /// The value of the metric's label `result`.
    pub const fn label(self) -> &'static str {
        match self {
            Self::UnexpectedRequest
            | Self::Malformed
            | Self::PlainFields(_)
            | Self::MechanismChanged => "protocol_error",
            Self::UnsupportedMechanism | Self::WeakerThanListeners => "unsupported_mechanism",
            Self::EmptyUser
            | Self::EmptyPassword
            | Self::InvalidCredentials
            | Self::AuthorizationId
            | Self::InvalidToken(_)
            | Self::PrincipalChanged => "invalid_credentials",
            Self::Timeout => "timeout",
            Self::Unavailable(_) => "unavailable",
        }
    }

    /// The message of SASL_AUTHENTICATION_FAILED, in Kafka's words where clients may match them.
    pub fn client_message(self, mechanism: Mechanism, is_reauthentication: bool) -> String {
        let failed = |why: &str| format!("Authentication failed: {why}");
        match self {
            Self::PlainFields(count) => {
                format!("Invalid SASL/PLAIN response: expected 3 tokens, got {count}")
            }
            Self::EmptyUser => failed("username not specified"),
            Self::EmptyPassword => failed("password not specified"),
            Self::InvalidCredentials if mechanism == Mechanism::Plain => {
                failed("Invalid username or password")
            }
            Self::AuthorizationId => {
                failed("Client requested an authorization id that is different from username")
            }
            Self::InvalidToken(_) => INVALID_TOKEN.to_owned(),
            Self::MechanismChanged | Self::PrincipalChanged => failed(&self.to_string()),
            Self::UnexpectedRequest
            | Self::UnsupportedMechanism
            | Self::WeakerThanListeners
            | Self::Malformed
            | Self::InvalidCredentials
            | Self::Timeout
            | Self::Unavailable(_) => format!(
                "Authentication failed during {}authentication due to invalid credentials with \
                 SASL mechanism {}",
                if is_reauthentication { "re-" } else { "" },
                mechanism.name()
            ),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnexpectedRequest => {
                "unexpected request before the SASL login was complete; check the client's security.protocol"
            }
            Self::UnsupportedMechanism => "the mechanism is not in sasl.enabled.mechanisms",
            Self::WeakerThanListeners => {
                "no Kafka listener accepts this login: it requires a client certificate too, or another mechanism"
            }
            Self::Malformed | Self::PlainFields(_) => "malformed SASL message",
            Self::EmptyUser => "empty user name",
            Self::EmptyPassword => "empty password",
            Self::InvalidCredentials => "unknown user or wrong password",
            Self::AuthorizationId => "the authorization id differs from the user name",
            Self::InvalidToken(error) => return write!(f, "invalid token: {error}"),
            Self::MechanismChanged => "the mechanism cannot change during re-authentication",
            Self::PrincipalChanged => "the principal cannot change during re-authentication",
            Self::Timeout => "the login did not finish in time (chronik.sasl.login.timeout.ms)",
            Self::Unavailable(Unavailable::StaleMetadata) => {
                "this node cannot confirm that it has the current credentials"
            }
            Self::Unavailable(Unavailable::TooManyPasswordChecks) => {
                "too many password checks are waiting"
            }
            Self::Unavailable(Unavailable::NoSigningKeys) => {
                "the token's key is unknown and the JWKS cannot be fetched"
            }
        })
    }
}
