//! The errors of record batches and of the records in them.

use std::fmt;

/// The reason why a batch is invalid or cannot be built.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BatchError {
    /// The buffer is empty, or ends before the batch does.
    Truncated {
        /// The size of the batch in bytes, as far as it is known.
        needed: usize,
        /// The number of bytes available.
        left: usize,
    },
    /// The first batch is followed by more bytes: another batch, or garbage.
    MoreThanOneBatch {
        /// The size of the first batch in bytes.
        size: usize,
        /// The size of the buffer in bytes.
        buffer: usize,
    },
    /// The batch is larger than the caller allows.
    TooLarge {
        /// The size of the batch in bytes.
        size: usize,
        /// The limit.
        max: usize,
    },
    /// Magic 0 or 1: a format before Kafka 0.11.
    OldMagic(i8),
    /// The magic byte is unknown.
    UnknownMagic(i8),
    /// The length field is too small for a batch header.
    Length(i32),
    /// The CRC does not match the batch's contents.
    Crc {
        /// The CRC stored in the header.
        stored: u32,
        /// The CRC computed from the contents.
        computed: u32,
    },
    /// The compression codec is unknown.
    Codec(u8),
    /// The record count is below 1, or differs from the last offset delta plus one.
    Count {
        /// The record count in the header.
        count: i32,
        /// The offset of the last record, relative to the base offset.
        last_offset_delta: i32,
    },
    /// The batch has a producer id but no sequence number.
    BaseSequence {
        /// The producer id.
        producer_id: i64,
        /// The sequence number, below zero.
        base_sequence: i32,
    },
    /// A record is malformed.
    Record {
        /// The index of the record in the batch, from 0.
        index: i32,
        /// The defect of the record.
        problem: RecordProblem,
    },
    /// Bytes follow the last record.
    TrailingBytes(usize),
    /// The codec reported that the compressed records are malformed.
    Compression {
        /// The codec's name.
        codec: &'static str,
        /// The codec's error message.
        message: String,
    },
    /// Decompression or compression needs more memory or output than the caller allows.
    OverBudget,
    /// The caller tried to build a batch without records.
    Empty,
}

/// The reason why a record is malformed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecordProblem {
    /// The data ends in the middle of the record.
    Truncated,
    /// A varint is too large for its type.
    VarintOverflow,
    /// A length is below -1, is -1 for a field that cannot be null, or extends beyond the record.
    Length(i32),
    /// The record has extra bytes after its last field.
    Trailing(usize),
    /// The offset delta is out of order, or greater than the batch's last offset delta.
    OffsetDelta(i32),
}

impl fmt::Display for BatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated { needed, left } => {
                write!(f, "truncated batch: {needed} bytes expected, {left} left")
            }
            Self::MoreThanOneBatch { size, buffer } => {
                write!(
                    f,
                    "expected exactly one batch, but the first has {size} of {buffer} bytes"
                )
            }
            Self::TooLarge { size, max } => {
                write!(f, "batch of {size} bytes exceeds the limit of {max}")
            }
            Self::OldMagic(magic) => write!(f, "batch has the unsupported old magic {magic}"),
            Self::UnknownMagic(magic) => write!(f, "batch has the unknown magic {magic}"),
            Self::Length(length) => write!(f, "batch has the invalid length {length}"),
            Self::Crc { stored, computed } => {
                write!(
                    f,
                    "batch is corrupt: stored CRC {stored:08x}, computed CRC {computed:08x}"
                )
            }
            Self::Codec(codec) => write!(f, "batch has the unknown compression codec {codec}"),
            Self::Count {
                count,
                last_offset_delta,
            } => write!(
                f,
                "batch has {count} records but a last offset delta of {last_offset_delta}"
            ),
            Self::BaseSequence {
                producer_id,
                base_sequence,
            } => write!(
                f,
                "batch of producer {producer_id} has the invalid base sequence {base_sequence}"
            ),
            Self::Record { index, problem } => write!(f, "record {index} {problem}"),
            Self::TrailingBytes(left) => write!(f, "{left} trailing bytes after the last record"),
            Self::Compression { codec, message } => write!(f, "malformed {codec}: {message}"),
            Self::OverBudget => {
                f.write_str("the compressed records need more memory than is allowed")
            }
            Self::Empty => f.write_str("a batch must have at least one record"),
        }
    }
}

impl std::error::Error for BatchError {}

impl fmt::Display for RecordProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("is truncated"),
            Self::VarintOverflow => f.write_str("has a varint that overflows"),
            Self::Length(length) => write!(f, "has the invalid length {length}"),
            Self::Trailing(left) => write!(f, "has {left} trailing bytes"),
            Self::OffsetDelta(delta) => write!(f, "has the invalid offset delta {delta}"),
        }
    }
}
