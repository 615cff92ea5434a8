//! The refusal of a request, or of one of its items.

use std::fmt;

use chronik_types::ErrorCode;

/// A refusal in Kafka's terms.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApiError {
    /// The code of the wire.
    pub code: ErrorCode,
    /// For people; `None` where Kafka sends its standard text.
    pub message: Option<String>,
}

impl ApiError {
    /// A code with a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: Some(message.into()),
        }
    }

    /// A code alone.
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

/// An answer, or why not.
pub type ItemResult<T> = Result<T, ApiError>;
