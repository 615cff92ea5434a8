//! Why a secure connection failed. A retry with the same settings would fail in the same way.

use std::fmt;

/// A mismatch between the security settings of the client and of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecurityError {
    /// The listener uses TLS and the client does not.
    TlsRequired,
    /// The client uses TLS and the listener does not.
    TlsNotEnabled,
    /// No trusted certificate authority signed the broker's certificate.
    UntrustedCertificate,
    /// The broker's certificate is for other host names; the text lists them.
    WrongHostName(String),
    /// The broker's certificate is expired or otherwise invalid.
    InvalidCertificate(String),
    /// The broker requires a client certificate, and the client sent none.
    ClientCertificateRequired,
    /// The broker rejected the client's certificate with this TLS alert.
    ClientCertificateRejected(String),
    /// Any other failure of TLS, such as no common version.
    Tls(String),
    /// The listener requires a login with one of these mechanisms.
    SaslRequired(Vec<String>),
    /// The client is configured for SASL, but the listener does not use SASL.
    SaslNotEnabled,
    /// The listener does not have the client's mechanism.
    MechanismNotEnabled {
        /// The client's mechanism.
        mechanism: &'static str,
        /// The listener's mechanisms.
        enabled: Vec<String>,
    },
    /// The broker rejected the credentials.
    LoginRejected {
        /// The mechanism.
        mechanism: &'static str,
        /// The user name, if the mechanism has one.
        user: Option<String>,
        /// The broker's explanation.
        message: String,
    },
    /// No OAuth token is available, for this reason.
    NoToken(String),
    /// The broker did not prove that it has the user's SCRAM credential.
    InvalidServerSignature,
    /// The SASL exchange cannot continue, for this reason.
    Sasl(&'static str),
}

impl fmt::Display for SecurityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TlsRequired => f.write_str("the listener requires TLS"),
            Self::TlsNotEnabled => f.write_str("the listener does not use TLS"),
            Self::UntrustedCertificate => {
                f.write_str("the broker's certificate is not signed by a trusted CA")
            }
            Self::WrongHostName(detail) | Self::InvalidCertificate(detail) => {
                write!(f, "the broker's certificate is invalid ({detail})")
            }
            Self::ClientCertificateRequired => {
                f.write_str("the listener requires a client certificate")
            }
            Self::ClientCertificateRejected(alert) => {
                write!(f, "the broker rejected the client certificate ({alert})")
            }
            Self::Tls(detail) => write!(f, "TLS failed ({detail})"),
            Self::SaslRequired(enabled) => {
                let enabled = enabled.join(" or ");
                write!(f, "the listener requires a SASL login with {enabled}")
            }
            Self::SaslNotEnabled => f.write_str("the listener does not use SASL"),
            Self::MechanismNotEnabled { mechanism, enabled } => {
                let enabled = enabled.join(" or ");
                write!(f, "the listener accepts {enabled}, not {mechanism}")
            }
            Self::LoginRejected {
                mechanism,
                user,
                message,
            } => {
                write!(f, "the {mechanism} login")?;
                user.iter().try_for_each(|user| write!(f, " of {user}"))?;
                write!(f, " was rejected ({message})")
            }
            Self::NoToken(why) => f.write_str(why),
            Self::InvalidServerSignature => f.write_str(
                "the broker's SCRAM signature is wrong, so it does not have this user's credential",
            ),
            Self::Sasl(reason) => write!(f, "the SASL exchange failed ({reason})"),
        }
    }
}

impl std::error::Error for SecurityError {}
