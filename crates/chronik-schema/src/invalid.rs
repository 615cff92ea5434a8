//! The error for a rejected schema or a failed comparison.

use std::fmt;

/// Why a schema cannot be used. The text names the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    message: String,
    is_too_large: bool,
}

impl Invalid {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            is_too_large: false,
        }
    }

    pub(crate) fn too_large(message: String) -> Self {
        Self {
            message,
            is_too_large: true,
        }
    }

    /// Whether the schema or its references exceed the size limit. That case has its own error code.
    pub fn is_too_large(&self) -> bool {
        self.is_too_large
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Invalid {}
