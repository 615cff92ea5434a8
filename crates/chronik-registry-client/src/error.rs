//! The errors of calls to a schema registry.

use std::fmt;

use serde::Deserialize;

use crate::Response;

/// Error messages are truncated to this length, because a registry may quote whole schemas in them.
const MESSAGE_CHARS_MAX: usize = 8192;

/// A failed call. Its text names the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryError {
    /// No response arrived; the string is the cause. A requested change may still have taken effect.
    Unreachable(String),
    /// The registry responded with an error.
    Refused {
        /// The HTTP status.
        status: u16,
        /// The API's `error_code`, such as 40401.
        code: u32,
        /// The registry's error message.
        message: String,
    },
    /// The response does not look like a schema registry's response.
    Unexpected(String),
    /// A schema or its references cannot be used; the string is the cause.
    Schema(String),
}

impl RegistryError {
    /// Converts an error response. A body that is not in the registry's error format is not quoted, because a proxy's
    /// error page may repeat the request's headers.
    pub(crate) fn from_response(response: &Response) -> Self {
        #[derive(Deserialize)]
        struct Body {
            error_code: u32,
            message: String,
        }
        let status = response.status;
        let refused = |code, message: &str| Self::Refused {
            status,
            code,
            message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
        };
        match (serde_json::from_slice::<Body>(&response.body), status) {
            (Ok(body), _) => refused(body.error_code, &body.message),
            (Err(_), 401) => refused(401, "the login is missing or wrong"),
            (Err(_), 403) => refused(403, "the request is not allowed"),
            (Err(_), 404 | 405) => refused(
                status.into(),
                "the server has no such route; is this the URL of a schema registry?",
            ),
            (Err(_), 500..) => refused(status.into(), "the server is unavailable"),
            (Err(_), 300..=399) => Self::Unexpected(format!(
                "it is a redirect (HTTP {status}); use the final URL"
            )),
            (Err(_), _) => {
                Self::Unexpected(format!("it has the status {status} and no error code"))
            }
        }
    }

    /// The HTTP status of a refusal.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// The API's `error_code` of a refusal.
    pub fn code(&self) -> Option<u32> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the subject, version, schema or setting does not exist. The error code 404 is excluded, because it means
    /// an unknown route.
    pub fn is_not_found(&self) -> bool {
        self.status() == Some(404) && self.code() != Some(404)
    }

    /// Whether the error is not specific to one schema, so that requests for other schemas would fail in the same way.
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Unexpected(_) => true,
            Self::Refused { status, .. } => matches!(status, 401 | 429 | 500..),
            Self::Schema(_) => false,
        }
    }
}

impl fmt::Display for RegistryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(cause) => write!(f, "cannot reach the schema registry: {cause}"),
            Self::Refused { code, message, .. } => {
                let message = message.trim_end_matches('.');
                write!(f, "{message} (schema registry error {code})")
            }
            Self::Unexpected(cause) => {
                write!(f, "the response is not that of a schema registry: {cause}")
            }
            Self::Schema(cause) => f.write_str(cause),
        }
    }
}

impl std::error::Error for RegistryError {}
