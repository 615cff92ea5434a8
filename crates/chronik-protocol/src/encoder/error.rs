//! The errors of encoding a message in a given version.

use std::fmt;

/// The reason why a message cannot be encoded. It is always a bug in the caller, never the fault of a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EncodeError {
    /// The schema has no such version of the message.
    UnsupportedVersion {
        /// The name of the message.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field is set, but does not exist in this version.
    NotInVersion {
        /// The name of the message.
        message: &'static str,
        /// The field, by its name in the schema.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field is null, but is not nullable in this version.
    NullInVersion {
        /// The name of the message.
        message: &'static str,
        /// The field, by its name in the schema.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A string is longer than 32767 bytes, or another length exceeds 2^31 - 1.
    TooLong {
        /// The name of the message.
        message: &'static str,
        /// The kind of value that is too long.
        what: &'static str,
        /// The length of the value.
        length: usize,
    },
}

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnsupportedVersion { message, version } => {
                write!(f, "{message} has no version {version}")
            }
            Self::NotInVersion {
                message,
                field,
                version,
            } => {
                write!(f, "{message} v{version} has no {field}, but it is set")
            }
            Self::NullInVersion {
                message,
                field,
                version,
            } => {
                write!(f, "{field} must not be null in {message} v{version}")
            }
            Self::TooLong {
                message,
                what,
                length,
            } => {
                write!(f, "{what} of length {length} is too long in {message}")
            }
        }
    }
}

impl std::error::Error for EncodeError {}
