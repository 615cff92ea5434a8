//! The checks that every produced batch must pass before it is stored.
//!
//! Upholds invariant I14: nothing is allocated for an uncompressed batch, and a compressed batch is read as a stream.
//! Out of scope: checks that depend on the topic (keys, limits on timestamps and sizes, codecs). Control batches are
//! not rejected here either, because replicas must accept them.

use super::header::{ATTRIBUTES_AT, LENGTH_AT, OVERHEAD};
use super::stream::RecordStream;
use super::{BatchError, BatchHeader, RecordProblem, crc32c};
use crate::CodecLimits;

/// The fields of a record that a broker checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordInfo {
    /// The record's index in the batch, from 0.
    pub index: i32,
    /// The base offset plus the record's offset delta.
    pub offset: i64,
    /// The timestamp in ms since 1970, or -1 if the record has none.
    pub timestamp: i64,
    /// Whether the key is not null.
    pub has_key: bool,
    /// The record's uncompressed size in bytes.
    pub bytes: usize,
}

/// The result of reading all records of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordSummary {
    /// The correct value for the header's max timestamp, in ms. It is at least -1.
    pub max_timestamp: i64,
    /// Whether the offset deltas are 0, 1, 2 and so on.
    pub has_sequential_offsets: bool,
    /// The total uncompressed size of the records in bytes.
    pub decompressed_bytes: usize,
}

/// Validates a produced batch without parsing its records. Checks that `buffer` holds exactly one complete batch, and
/// checks the batch's magic (2), CRC, codec, count and sequence. As in Kafka, an incomplete batch may follow the
/// complete batch; the caller drops those extra bytes.
pub fn validate(buffer: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = BatchHeader::parse(buffer)?;
    let size = header.size();
    let (batch, rest) = buffer.split_at_checked(size).ok_or(BatchError::Truncated {
        needed: size,
        left: buffer.len(),
    })?;
    if !is_incomplete_batch(rest) {
        return Err(BatchError::MoreThanOneBatch {
            size,
            buffer: buffer.len(),
        });
    }
    let computed = crc32c(&batch[ATTRIBUTES_AT..]);
    if computed != header.crc {
        return Err(BatchError::Crc {
            stored: header.crc,
            computed,
        });
    }
    header.codec()?;
    let BatchHeader {
        count,
        last_offset_delta,
        producer_id,
        base_sequence,
        ..
    } = header;
    if count < 1 || last_offset_delta != count - 1 {
        return Err(BatchError::Count {
            count,
            last_offset_delta,
        });
    }
    if header.has_producer() && !header.is_control() && base_sequence < 0 {
        return Err(BatchError::BaseSequence {
            producer_id,
            base_sequence,
        });
    }
    Ok(header)
}

/// Whether `bytes` is too short for a batch's length field, or for the length that the field declares.
fn is_incomplete_batch(bytes: &[u8]) -> bool {
    let length = bytes.get(LENGTH_AT..).and_then(<[u8]>::first_chunk);
    length.is_none_or(|length| {
        usize::try_from(i32::from_be_bytes(*length)).is_ok_and(|n| n > bytes.len() - OVERHEAD)
    })
}

/// Checks that a batch holds exactly as many well-formed records as its header says, whatever its
/// codec, and calls `visit` for each.
pub fn inspect_records(
    batch: &[u8],
    limits: CodecLimits,
    mut visit: impl FnMut(RecordInfo),
) -> Result<RecordSummary, BatchError> {
    summarize(batch, limits, |stream, index| {
        read(stream, index).inspect(|record| visit(*record))
    })
}

/// Reads all records of a batch with `read`.
#[inline]
pub(super) fn summarize(
    batch: &[u8],
    limits: CodecLimits,
    mut read: impl FnMut(&mut RecordStream<'_>, i32) -> Result<RecordInfo, RecordProblem>,
) -> Result<RecordSummary, BatchError> {
    let mut stream = RecordStream::new(batch, limits)?;
    let base_offset = stream.header.base_offset;
    let mut max_timestamp = -1;
    let mut has_sequential_offsets = true;
    for index in 0..stream.header.count {
        let record = read(&mut stream, index).map_err(|problem| stream.error(index, problem))?;
        max_timestamp = record.timestamp.max(max_timestamp);
        has_sequential_offsets &= record.offset == base_offset.wrapping_add(i64::from(index));
    }
    Ok(RecordSummary {
        max_timestamp,
        has_sequential_offsets,
        decompressed_bytes: stream.end()?,
    })
}

/// Returns the first record of a batch for which `is_wanted` returns true. Later records are not decompressed.
pub fn find_record(
    batch: &[u8],
    limits: CodecLimits,
    is_wanted: impl Fn(&RecordInfo) -> bool,
) -> Result<Option<RecordInfo>, BatchError> {
    let mut stream = RecordStream::new(batch, limits)?;
    for index in 0..stream.header.count {
        let record = read(&mut stream, index).map_err(|problem| stream.error(index, problem))?;
        if is_wanted(&record) {
            return Ok(Some(record));
        }
    }
    Ok(None)
}

#[inline]
fn read(stream: &mut RecordStream<'_>, index: i32) -> Result<RecordInfo, RecordProblem> {
    let start = stream.position();
    let head = stream.begin()?;
    let has_key = stream.skip_key()?;
    let value_length = stream.length()?;
    stream.skip_rest(value_length)?;
    let base_offset = stream.header.base_offset;
    Ok(RecordInfo {
        index,
        offset: base_offset.wrapping_add(i64::from(head.offset_delta)),
        timestamp: head.timestamp,
        has_key,
        bytes: stream.position() - start,
    })
}
