//! One finding of a compatibility check.

use std::fmt;

/// The phrase between the reader's and the writer's schema in the registry's error message for an [`Incompatibility`].
/// Clients look for this phrase to recognize a message from the built-in registry.
pub const CANNOT_READ: &str = "cannot read data written with";

/// One reason why a reader cannot read a writer's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The broken rule, such as `TYPE_MISMATCH`.
    pub rule: &'static str,
    /// The field or type that breaks the rule, or empty for the schema as a whole.
    pub path: String,
    pub message: String,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => write!(f, "{}: {}", self.rule, self.message),
            path => write!(f, "{} at {path}: {}", self.rule, self.message),
        }
    }
}
