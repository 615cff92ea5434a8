//! The error for a rejected request, or for one of its items.

use std::fmt;

use chronik_types::ErrorCode;

/// A Kafka error code with an optional message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApiError {
    /// The error code in the response.
    pub code: ErrorCode,
    /// The message for users; `None` where Kafka sends its standard text.
    pub message: Option<String>,
}

impl ApiError {
    /// Creates an error with a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: Some(message.into()),
        }
    }

    /// Creates an error without a message.
    #[must_use]
    pub const fn bare(code: ErrorCode) -> Self {
        Self {
            code,
            message: None,
        }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.message {
            Some(message) => write!(f, "{}: {message}", self.code),
            None => write!(f, "{}", self.code),
        }
    }
}

impl std::error::Error for ApiError {}

/// The result of a request or of one of its items.
pub type ItemResult<T> = Result<T, ApiError>;
