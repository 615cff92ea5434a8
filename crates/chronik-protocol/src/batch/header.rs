//! The 61-byte batch header, and the functions with which a broker rewrites some of its fields.

use super::{BatchError, ProducerStamp, crc32c};
use crate::Codec;

/// The byte positions of the header fields; see the layout in the parent module.
pub(super) const LENGTH_AT: usize = 8;
pub(super) const EPOCH_AT: usize = 12;
pub(super) const MAGIC_AT: usize = 16;
pub(super) const CRC_AT: usize = 17;
pub(super) const ATTRIBUTES_AT: usize = 21;
pub(super) const BASE_TIMESTAMP_AT: usize = 27;
pub(super) const MAX_TIMESTAMP_AT: usize = 35;
const PRODUCER_AT: usize = 43;
pub(super) const COUNT_AT: usize = 57;
pub(super) const RECORDS_AT: usize = 61;

/// The bytes that the `length` field does not count: the base offset and the field itself.
pub(super) const OVERHEAD: usize = 12;

pub(super) const CODEC_BITS: i16 = 0x07;
pub(super) const LOG_APPEND_TIME: i16 = 1 << 3;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;
pub(super) const DELETE_HORIZON: i16 = 1 << 6;

/// Whether the producer or the leader set the timestamps of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TimestampType {
    /// The producer set the timestamp of each record.
    CreateTime,
    /// The leader set the batch's max timestamp, which applies to all records.
    LogAppendTime,
}

/// The batch header as it is on the wire, including sentinel values (-1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchHeader {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Bytes after the length field, at least 49.
    pub length: i32,
    /// Epoch of the leader that appended the batch.
    pub partition_leader_epoch: i32,
    /// CRC-32C from the attributes to the end.
    pub crc: u32,
    /// The attribute bits, which methods such as [`Self::codec`] decode.
    pub attributes: i16,
    /// Offset of the last record, relative to the base offset.
    pub last_offset_delta: i32,
    /// The base of the records' timestamp deltas, in ms. It is also the delete horizon if that attribute is set.
    pub base_timestamp: i64,
    /// The greatest timestamp, in ms.
    pub max_timestamp: i64,
    /// The producer id; -1 if the producer is not idempotent.
    pub producer_id: i64,
    /// The producer epoch; -1 if the producer is not idempotent.
    pub producer_epoch: i16,
    /// Sequence number of the first record; -1 if the producer is not idempotent.
    pub base_sequence: i32,
    /// The number of records in the batch.
    pub count: i32,
}

impl BatchHeader {
    /// The size of a header in bytes.
    pub const SIZE: usize = RECORDS_AT;

    /// Parses the header at the start of `bytes`, which need not contain the records. Checks only the magic and the
    /// length.
    pub fn parse(bytes: &[u8]) -> Result<Self, BatchError> {
        // The magic byte is at the same position in all formats.
        match bytes.get(MAGIC_AT).map(|magic| magic.cast_signed()) {
            Some(2) | None => {}
            Some(magic @ (0 | 1)) => return Err(BatchError::OldMagic(magic)),
            Some(magic) => return Err(BatchError::UnknownMagic(magic)),
        }
        let Some(header) = bytes.first_chunk::<RECORDS_AT>() else {
            return Err(BatchError::Truncated {
                needed: RECORDS_AT,
                left: bytes.len(),
            });
        };
        let header = Self {
            base_offset: i64::from_be_bytes(at(header, 0)),
            length: i32::from_be_bytes(at(header, LENGTH_AT)),
            partition_leader_epoch: i32::from_be_bytes(at(header, EPOCH_AT)),
            crc: u32::from_be_bytes(at(header, CRC_AT)),
            attributes: i16::from_be_bytes(at(header, ATTRIBUTES_AT)),
            last_offset_delta: i32::from_be_bytes(at(header, 23)),
            base_timestamp: i64::from_be_bytes(at(header, BASE_TIMESTAMP_AT)),
            max_timestamp: i64::from_be_bytes(at(header, MAX_TIMESTAMP_AT)),
            producer_id: i64::from_be_bytes(at(header, 43)),
            producer_epoch: i16::from_be_bytes(at(header, 51)),
            base_sequence: i32::from_be_bytes(at(header, 53)),
            count: i32::from_be_bytes(at(header, COUNT_AT)),
        };
        match usize::try_from(header.length) {
            Ok(length) if length >= RECORDS_AT - OVERHEAD => Ok(header),
            _ => Err(BatchError::Length(header.length)),
        }
    }

    /// The size of the whole batch in bytes.
    pub fn size(&self) -> usize {
        usize::try_from(self.length).unwrap_or(0) + OVERHEAD
    }

    /// Offset of the last record.
    pub fn last_offset(&self) -> i64 {
        self.base_offset
            .saturating_add(i64::from(self.last_offset_delta))
    }

    /// The offset after the last record.
    pub fn next_offset(&self) -> i64 {
        self.last_offset().saturating_add(1)
    }

    /// Whether the CRC matches the batch at the start of `bytes`.
    pub fn checksum_matches(&self, bytes: &[u8]) -> bool {
        let covered = bytes.get(ATTRIBUTES_AT..self.size());
        covered.is_some_and(|covered| crc32c(covered) == self.crc)
    }

    /// Returns the compression codec of the records, or an error if the codec id is unknown.
    pub fn codec(&self) -> Result<Codec, BatchError> {
        let id = self.attributes.to_be_bytes()[1] & 0x07;
        Codec::from_id(id).ok_or(BatchError::Codec(id))
    }

    /// Whether the timestamps are create time or log append time.
    pub fn timestamp_type(&self) -> TimestampType {
        match self.attributes & LOG_APPEND_TIME {
            0 => TimestampType::CreateTime,
            _ => TimestampType::LogAppendTime,
        }
    }

    /// Whether the batch belongs to a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether this is a control batch, which only brokers write.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// The time in ms until which the batch's tombstones and markers are kept. Returns `None` until the log cleaner has
    /// set it.
    pub fn delete_horizon(&self) -> Option<i64> {
        (self.attributes & DELETE_HORIZON != 0).then_some(self.base_timestamp)
    }

    /// Whether an idempotent or transactional producer sent the batch.
    pub fn has_producer(&self) -> bool {
        self.producer_id >= 0
    }

    /// Computes the attribute bits for a new batch.
    pub(super) fn attributes_of(codec: Codec, transactional: bool, control: bool) -> i16 {
        let flag = |set: bool, bit: i16| if set { bit } else { 0 };
        i16::from(codec.id()) | flag(transactional, TRANSACTIONAL) | flag(control, CONTROL)
    }
}

fn at<const N: usize>(header: &[u8; RECORDS_AT], offset: usize) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(&header[offset..offset + N]);
    bytes
}

/// Sets the base offset and the leader epoch of a batch. The CRC does not cover these fields.
///
/// # Panics
/// If `batch` is shorter than a header. The caller must have validated the batch.
pub fn rewrite_base_offset_and_epoch(batch: &mut [u8], base_offset: i64, leader_epoch: i32) {
    batch[..LENGTH_AT].copy_from_slice(&base_offset.to_be_bytes());
    batch[EPOCH_AT..MAGIC_AT].copy_from_slice(&leader_epoch.to_be_bytes());
}

/// Sets the producer fields, and recomputes the CRC if they change. `batch` must hold exactly one batch.
///
/// # Panics
/// If `batch` is shorter than a header. The caller must have validated the batch.
pub fn set_producer(batch: &mut [u8], producer: ProducerStamp) {
    let mut fields = [0; COUNT_AT - PRODUCER_AT];
    fields[..8].copy_from_slice(&producer.producer_id.to_be_bytes());
    fields[8..10].copy_from_slice(&producer.producer_epoch.to_be_bytes());
    fields[10..].copy_from_slice(&producer.base_sequence.to_be_bytes());
    if batch[PRODUCER_AT..COUNT_AT] != fields {
        batch[PRODUCER_AT..COUNT_AT].copy_from_slice(&fields);
        let crc = crc32c(&batch[ATTRIBUTES_AT..]);
        batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
    }
}

/// Sets `timestamp` (ms) as the log append time of all records, and recomputes the CRC.
///
/// # Panics
/// If `batch` is shorter than a header. The caller must have validated the batch.
pub fn set_log_append_time(batch: &mut [u8], timestamp: i64) {
    set_max_timestamp(batch, TimestampType::LogAppendTime, timestamp);
}

/// Sets the max timestamp (ms) and the timestamp type, and recomputes the CRC. `batch` must hold exactly one batch.
///
/// # Panics
/// If `batch` is shorter than a header. The caller must have validated the batch.
pub fn set_max_timestamp(batch: &mut [u8], kind: TimestampType, timestamp: i64) {
    let [high, low] = LOG_APPEND_TIME.to_be_bytes();
    let attributes = &mut batch[ATTRIBUTES_AT..ATTRIBUTES_AT + 2];
    match kind {
        TimestampType::CreateTime => {
            attributes[0] &= !high;
            attributes[1] &= !low;
        }
        TimestampType::LogAppendTime => {
            attributes[0] |= high;
            attributes[1] |= low;
        }
    }
    batch[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&timestamp.to_be_bytes());
    let crc = crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
}

/// Iterates over the headers of consecutive batches in a buffer, such as a part of a log. The iterator does not check
/// CRCs. A truncated batch ends the iteration without an error. Any other error is returned once, and then the
/// iteration ends.
#[derive(Clone, Debug)]
pub struct BatchIter<'a> {
    buffer: &'a [u8],
    position: usize,
    failed: bool,
}

impl<'a> BatchIter<'a> {
    /// Starts at the first byte.
    pub fn new(buffer: &'a [u8]) -> Self {
        Self {
            buffer,
            position: 0,
            failed: false,
        }
    }

    /// The position where the next batch starts. After the last batch, this is the total size of the complete batches.
    pub fn position(&self) -> usize {
        self.position
    }
}

impl Iterator for BatchIter<'_> {
    /// The position of a batch in the buffer, and its header.
    type Item = Result<(usize, BatchHeader), BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let rest = &self.buffer[self.position..];
        match BatchHeader::parse(rest) {
            Ok(header) if header.size() <= rest.len() => {
                let start = self.position;
                self.position += header.size();
                Some(Ok((start, header)))
            }
            Ok(_) | Err(BatchError::Truncated { .. }) => None,
            Err(error) => {
                self.failed = true;
                Some(Err(error))
            }
        }
    }
}
