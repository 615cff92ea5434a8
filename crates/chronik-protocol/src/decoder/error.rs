//! The errors of decoding a message. Each error carries its details and borrows nothing from the input.

use std::fmt;

/// The reason why a message cannot be decoded. `offset` counts from the start of the decoder's frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DecodeError {
    /// The value needs, or declares, more bytes than remain.
    Truncated {
        /// The kind of value that was being read.
        what: &'static str,
        /// The position in the frame.
        offset: usize,
        /// Bytes required.
        needed: usize,
        /// Bytes left.
        left: usize,
    },
    /// A length is below -1, or above the maximum: 32767 for a string, and 2^31 - 1 for bytes or an array.
    InvalidLength {
        /// The kind of value that was being read.
        what: &'static str,
        /// The position in the frame.
        offset: usize,
        /// The declared length.
        length: i64,
    },
    /// A field that is not nullable is null.
    UnexpectedNull {
        /// The kind of value that was being read.
        what: &'static str,
        /// The position in the frame.
        offset: usize,
    },
    /// A string that is not UTF-8.
    InvalidUtf8 {
        /// The position in the frame.
        offset: usize,
    },
    /// A variable-length integer that does not fit 32 bits.
    VarintOverflow {
        /// The position in the frame.
        offset: usize,
    },
    /// More array elements than [`crate::Limits::elements_max`].
    TooManyElements {
        /// The position in the frame.
        offset: usize,
        /// The request's total number of elements, including this array.
        count: usize,
        /// The limit.
        max: usize,
    },
    /// More tagged fields than [`crate::Limits::tagged_max`].
    TooManyTags {
        /// The position in the frame.
        offset: usize,
        /// The request's total number of tagged fields, including these fields.
        count: usize,
        /// The limit.
        max: usize,
    },
    /// Arrays larger than [`crate::Limits::memory_max`].
    MemoryExceeded {
        /// The position in the frame.
        offset: usize,
        /// The total memory in bytes for this array and all earlier arrays.
        needed: usize,
        /// The limit.
        max: usize,
    },
    /// A known tagged field is shorter than its declared size.
    TagSize {
        /// The tag.
        tag: u32,
        /// The position where the field's data ended.
        offset: usize,
        /// The number of bytes of the declared size that were not used.
        left: usize,
    },
    /// The schema has no such version of the message.
    UnsupportedVersion {
        /// The name of the message.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// Bytes follow the message, and the caller does not accept trailing bytes.
    TrailingBytes {
        /// The position where the message ended.
        offset: usize,
        /// The number of bytes after the message.
        left: usize,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated {
                what,
                offset,
                needed,
                left,
            } => write!(
                f,
                "{what} at byte {offset} is truncated: {needed} bytes expected, {left} left"
            ),
            Self::InvalidLength {
                what,
                offset,
                length,
            } => {
                write!(f, "{what} at byte {offset} has the invalid length {length}")
            }
            Self::UnexpectedNull { what, offset } => {
                write!(f, "{what} at byte {offset} must not be null")
            }
            Self::InvalidUtf8 { offset } => write!(f, "string at byte {offset} is not UTF-8"),
            Self::VarintOverflow { offset } => {
                write!(f, "varint at byte {offset} overflows 32 bits")
            }
            Self::TooManyElements { offset, count, max } => write!(
                f,
                "array at byte {offset} brings the element count to {count}, above the limit of {max}"
            ),
            Self::TooManyTags { offset, count, max } => write!(
                f,
                "tagged fields at byte {offset} bring the tag count to {count}, above the limit of {max}"
            ),
            Self::MemoryExceeded {
                offset,
                needed,
                max,
            } => write!(
                f,
                "array at byte {offset} brings the decoded size to {needed} bytes, above the limit of {max}"
            ),
            Self::TagSize { tag, offset, left } => write!(
                f,
                "tagged field {tag} ends at byte {offset}, {left} bytes before its stated size"
            ),
            Self::UnsupportedVersion { message, version } => {
                write!(f, "{message} has no version {version}")
            }
            Self::TrailingBytes { offset, left } => {
                write!(
                    f,
                    "{left} trailing bytes after the message, which ends at byte {offset}"
                )
            }
        }
    }
}

impl std::error::Error for DecodeError {}
