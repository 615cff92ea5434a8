//! Parses the records of a batch with their keys, values and headers. Clients and coordinators use this module.
//!
//! A record consists of its length, attributes (unused), timestamp delta, offset delta, key, value and headers. All
//! integers except the attributes are zigzag varints, and a length of -1 means null. Upholds invariant I14: a
//! compressed batch is decompressed up to a budget, and records are slices of the result. Out of scope: reading in
//! constant memory, which `stream` does for the broker.

use std::ops::Range;

use bytes::Bytes;

use super::header::RECORDS_AT;
use super::{BatchError, BatchHeader, RecordProblem, TimestampType};
use crate::Codec;
use crate::compression::{self, Failure};
use crate::varint::{self, VarintError};

/// A record. Its bytes are slices of the batch, or of the decompressed records if the batch is compressed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The record's offset in the log.
    pub offset: i64,
    /// The timestamp in ms since 1970.
    pub timestamp: i64,
    /// The key, which compaction and partitioning use.
    pub key: Option<Bytes>,
    /// The payload. In a compacted topic, null is a tombstone.
    pub value: Option<Bytes>,
    /// The headers in the producer's order; keys may repeat. A header can take as little as two bytes in the batch, but
    /// takes about 70 bytes in memory. Callers should therefore read untrusted records one at a time.
    pub headers: Vec<RecordHeader>,
}

/// A header of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordHeader {
    /// The header's name. It is UTF-8 by convention, but that is not checked.
    pub key: Bytes,
    /// The header's value, which can be any bytes.
    pub value: Option<Bytes>,
}

/// A parsed record, with its key and value as byte ranges.
struct RawRecord {
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    /// The position where the next record starts.
    end: usize,
}

/// Reads the record at `start` and calls `header` for each of its headers.
fn parse_record(
    records: &[u8],
    start: usize,
    mut header: impl FnMut(Range<usize>, Option<Range<usize>>),
) -> Result<RawRecord, RecordProblem> {
    let mut outer = Cursor {
        bytes: records,
        at: start,
    };
    let length = outer.int()?;
    let end = usize::try_from(length)
        .map(|length| outer.at.saturating_add(length))
        .map_err(|_| RecordProblem::Length(length))?;
    let body = records.get(..end).ok_or(RecordProblem::Truncated)?;
    let mut c = Cursor {
        bytes: body,
        at: outer.at,
    };
    c.skip(1)?;
    let timestamp_delta = c.long()?;
    let offset_delta = c.int()?;
    let key = c.nullable()?;
    let value = c.nullable()?;
    let count = c.int()?;
    if count < 0 {
        return Err(RecordProblem::Length(count));
    }
    // Each header takes at least two bytes, so if `count` is too high, the loop fails when it reaches the end of the
    // record.
    for _ in 0..count {
        let key = c.nullable()?.ok_or(RecordProblem::Length(-1))?;
        let value = c.nullable()?;
        header(key, value);
    }
    if c.at != end {
        return Err(RecordProblem::Trailing(end - c.at));
    }
    Ok(RawRecord {
        timestamp_delta,
        offset_delta,
        key,
        value,
        end,
    })
}

struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Cursor<'_> {
    #[inline]
    fn int(&mut self) -> Result<i32, RecordProblem> {
        let (value, used) = varint::read_i32(&self.bytes[self.at..])?;
        self.at += used;
        Ok(value)
    }

    #[inline]
    fn long(&mut self) -> Result<i64, RecordProblem> {
        let (value, used) = varint::read_i64(&self.bytes[self.at..])?;
        self.at += used;
        Ok(value)
    }

    #[inline]
    fn nullable(&mut self) -> Result<Option<Range<usize>>, RecordProblem> {
        let length = self.int()?;
        if length == -1 {
            return Ok(None);
        }
        let length = usize::try_from(length).map_err(|_| RecordProblem::Length(length))?;
        let start = self.at;
        self.skip(length)?;
        Ok(Some(start..self.at))
    }

    #[inline]
    fn skip(&mut self, count: usize) -> Result<(), RecordProblem> {
        if count > self.bytes.len() - self.at {
            return Err(RecordProblem::Truncated);
        }
        self.at += count;
        Ok(())
    }
}

impl From<VarintError> for RecordProblem {
    fn from(error: VarintError) -> Self {
        match error {
            VarintError::Truncated => Self::Truncated,
            VarintError::Overflow => Self::VarintOverflow,
        }
    }
}

/// Iterates over the records of one batch in order, and ends after the first error.
#[derive(Debug)]
pub struct RecordIter {
    header: BatchHeader,
    /// The uncompressed records.
    records: Bytes,
    position: usize,
    index: i32,
}

impl RecordIter {
    /// Starts reading the batch at the start of `batch`. Fails with [`BatchError::OverBudget`] if compressed records
    /// decompress to more than `budget` bytes. Uncompressed records are not copied. The CRC is not checked, and a
    /// control batch is read like any other.
    pub fn new(batch: &Bytes, budget: usize) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(batch)?;
        let size = header.size();
        if size > batch.len() {
            return Err(BatchError::Truncated {
                needed: size,
                left: batch.len(),
            });
        }
        let records = batch.slice(RECORDS_AT..size);
        let codec = header.codec()?;
        let records = match codec {
            Codec::None => records,
            _ => compression::decompress(codec, &records, budget)
                .map_err(|failure| codec_error(codec, failure))?
                .into(),
        };
        Ok(Self {
            header,
            records,
            position: 0,
            index: 0,
        })
    }

    /// The batch's header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    fn read(&mut self) -> Result<Record, RecordProblem> {
        let records = &self.records;
        let mut headers = Vec::new();
        let raw = parse_record(records, self.position, |key, value| {
            headers.push(RecordHeader {
                key: records.slice(key),
                value: value.map(|value| records.slice(value)),
            });
        })?;
        self.position = raw.end;
        Ok(Record {
            offset: self
                .header
                .base_offset
                .wrapping_add(i64::from(raw.offset_delta)),
            timestamp: timestamp(&self.header, raw.timestamp_delta),
            key: raw.key.map(|key| records.slice(key)),
            value: raw.value.map(|value| records.slice(value)),
            headers,
        })
    }
}

impl Iterator for RecordIter {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let index = self.index;
        if index >= self.header.count {
            let left = self.records.len() - self.position;
            // Skips the trailing bytes, so that they are reported only once.
            self.position = self.records.len();
            return (index == self.header.count && left > 0)
                .then_some(Err(BatchError::TrailingBytes(left)));
        }
        self.index += 1;
        let record = self.read().map_err(|problem| {
            self.index = i32::MAX;
            BatchError::Record { index, problem }
        });
        Some(record)
    }
}

pub(super) fn codec_error(codec: Codec, failure: Failure) -> BatchError {
    match failure {
        Failure::OverBudget => BatchError::OverBudget,
        Failure::Malformed(message) => BatchError::Compression {
            codec: codec.name(),
            message,
        },
    }
}

/// Returns a record's timestamp, according to the batch's timestamp type. As in Kafka, adding `delta` to the base
/// timestamp wraps on overflow, because every writer computes the delta with a wrapping subtraction.
#[inline]
pub(super) fn timestamp(header: &BatchHeader, delta: i64) -> i64 {
    match header.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp,
        TimestampType::CreateTime => header.base_timestamp.wrapping_add(delta),
    }
}

/// Whether a control batch holds an abort marker.
#[must_use]
pub fn is_abort_marker(batch: &Bytes) -> bool {
    /// A control batch holds one small record.
    const DECOMPRESSED_BYTES_MAX: usize = 1 << 20;
    let records = RecordIter::new(batch, DECOMPRESSED_BYTES_MAX).ok();
    let key = records.and_then(|mut records| records.next()?.ok()?.key);
    // The key is a version and a type, of two bytes each.
    let abort = (chronik_types::TransactionResult::Abort as i16).to_be_bytes();
    key.is_some_and(|key| key.get(2..4) == Some(&abort[..]))
}
