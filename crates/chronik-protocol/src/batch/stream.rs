//! Reads the records of a batch field by field while they are decompressed.
//!
//! Upholds invariant I14: values and headers are skipped or copied in chunks, so memory does not grow with the size of
//! a record or of the batch. Only the fields that the caller requests are buffered.
//!
//! ```text
//! begin ─┬─► key ─► value_length ─┬─► skip_rest ─► begin, or end after the last record
//!        └────────────────────────┴─► next_piece until it is empty ─► likewise
//! ```

use std::borrow::Cow;
use std::ops::Range;

use super::header::RECORDS_AT;
use super::record::{codec_error, timestamp};
use super::{BatchError, BatchHeader, RecordProblem};
use crate::compression::{Decompressor, Failure};
use crate::varint::{self, VarintError};
use crate::{Codec, CodecDemand, CodecLimits};

/// The memory that [`read_demand`] includes for a key. A longer key may need a higher memory limit.
const KEY_BYTES: usize = 64 << 10;
const VARINT_BYTES_MAX: usize = 10;

/// Estimates the memory and work needed to read the records of a batch. The estimate is zero if the batch is not
/// compressed.
pub fn read_demand(batch: &[u8]) -> CodecDemand {
    match split(batch) {
        Ok((_, Codec::None, _)) | Err(_) => CodecDemand::default(),
        Ok((_, codec, records)) => {
            let mut demand = Decompressor::demand(codec, records);
            demand.fixed_memory += KEY_BYTES;
            demand
        }
    }
}

/// A reader of one batch's records.
pub(super) struct RecordStream<'a> {
    pub(super) header: BatchHeader,
    pub(super) codec: Codec,
    decompressor: Decompressor<'a>,
    memory_max: usize,
    /// The current decompressed chunk, or all records if the batch is not compressed.
    chunk: Cow<'a, [u8]>,
    /// Position in `chunk`.
    at: usize,
    /// The total size of all earlier chunks in bytes.
    before: usize,
    /// The position where the current record ends, in decompressed bytes like [`Self::position`].
    record_end: usize,
    /// The current record's key if the caller requested it, or the bytes that [`Self::keep`] has copied.
    pub(super) key: Vec<u8>,
    /// The reason why the stream ended early. It is stored here so that the error type of the field readers stays
    /// small.
    failure: Option<Failure>,
}

/// The fields of a record before its key.
#[derive(Clone, Copy)]
pub(super) struct RecordHead {
    pub(super) attributes: u8,
    /// The timestamp in ms since 1970.
    pub(super) timestamp: i64,
    pub(super) offset_delta: i32,
}

impl<'a> RecordStream<'a> {
    /// Starts at the first record of the batch at the start of `batch`. The CRC is not checked.
    pub(super) fn new(batch: &'a [u8], limits: CodecLimits) -> Result<Self, BatchError> {
        let (header, codec, records) = split(batch)?;
        let decompressor = Decompressor::new(codec, records, limits);
        Ok(Self {
            header,
            codec,
            decompressor: decompressor.map_err(|failure| codec_error(codec, failure))?,
            memory_max: limits.memory,
            chunk: match codec {
                Codec::None => Cow::Borrowed(records),
                _ => Cow::Owned(Vec::new()),
            },
            at: 0,
            before: 0,
            record_end: 0,
            key: Vec::new(),
            failure: None,
        })
    }

    /// Bytes of decompressed records read so far.
    #[inline]
    pub(super) fn position(&self) -> usize {
        self.before + self.at
    }

    /// The resident memory that the reader uses, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.decompressor.memory() + self.key.len()
    }

    /// Unread bytes of the current record.
    #[inline]
    pub(super) fn record_left(&self) -> Result<usize, RecordProblem> {
        let left = self.record_end.checked_sub(self.position());
        left.ok_or(RecordProblem::Truncated)
    }

    #[inline]
    pub(super) fn begin(&mut self) -> Result<RecordHead, RecordProblem> {
        let length = self.int()?;
        let length = usize::try_from(length).map_err(|_| RecordProblem::Length(length))?;
        self.record_end = self.position().saturating_add(length);
        let attributes = self.byte()?;
        let delta = self.long()?;
        Ok(RecordHead {
            attributes,
            timestamp: timestamp(&self.header, delta),
            offset_delta: self.int()?,
        })
    }

    /// Skips the key. Returns `false` if the key is null.
    #[inline]
    pub(super) fn skip_key(&mut self) -> Result<bool, RecordProblem> {
        let length = self.length()?;
        self.skip(length.unwrap_or(0))?;
        Ok(length.is_some())
    }

    /// Reads the key into [`Self::key`]. Returns `false` if the key is null.
    pub(super) fn read_key(&mut self) -> Result<bool, RecordProblem> {
        self.key.clear();
        let Some(length) = self.length()? else {
            return Ok(false);
        };
        self.copy(length)?;
        Ok(true)
    }

    /// Whether the rest of the current record can be read without a copy.
    #[inline]
    pub(super) fn is_record_in_chunk(&self) -> bool {
        self.record_end <= self.before + self.chunk.len()
    }

    /// Consumes a field of `length` bytes; the caller must have checked that length. Returns the range within
    /// [`Self::kept`] that holds the field's first `bytes_max` bytes.
    #[inline]
    pub(super) fn keep(
        &mut self,
        length: usize,
        bytes_max: usize,
        is_in_chunk: bool,
    ) -> Result<Range<usize>, RecordProblem> {
        let count = length.min(bytes_max);
        if is_in_chunk {
            let start = self.at;
            self.at += length;
            return Ok(start..start + count);
        }
        let start = self.key.len();
        self.copy(count)?;
        self.skip(length - count)?;
        Ok(start..start + count)
    }

    #[inline]
    pub(super) fn kept(&self, is_in_chunk: bool) -> &[u8] {
        if is_in_chunk { &self.chunk } else { &self.key }
    }

    /// Appends the next `length` bytes to [`Self::key`].
    fn copy(&mut self, length: usize) -> Result<(), RecordProblem> {
        let end = self.key.len() + length;
        while self.key.len() < end {
            self.fill()?;
            let count = (end - self.key.len()).min(self.chunk.len() - self.at);
            if self.memory() + count > self.memory_max {
                self.failure = Some(Failure::OverBudget);
                return Err(RecordProblem::Truncated);
            }
            self.key
                .extend_from_slice(&self.chunk[self.at..self.at + count]);
            self.at += count;
        }
        Ok(())
    }

    /// Reads the length of a key or value, and checks that the field fits in the record. Returns `None` for null.
    #[inline]
    pub(super) fn length(&mut self) -> Result<Option<usize>, RecordProblem> {
        let length = match self.int()? {
            -1 => return Ok(None),
            length => usize::try_from(length).map_err(|_| RecordProblem::Length(length))?,
        };
        if length > self.record_left()? {
            return Err(RecordProblem::Truncated);
        }
        Ok(Some(length))
    }

    /// Skips a value of `value_length` and the headers, and checks that the record ends there.
    #[inline]
    pub(super) fn skip_rest(&mut self, value_length: Option<usize>) -> Result<(), RecordProblem> {
        self.skip(value_length.unwrap_or(0))?;
        let count = self.int()?;
        if count < 0 {
            return Err(RecordProblem::Length(count));
        }
        // If `count` is too high, the loop fails when it reaches the end of the record, because the length of each
        // header key is checked against the remaining bytes.
        for _ in 0..count {
            let key = self.length()?.ok_or(RecordProblem::Length(-1))?;
            self.skip(key)?;
            let value = self.length()?;
            self.skip(value.unwrap_or(0))?;
        }
        match self.record_left()? {
            0 => Ok(()),
            left => Err(RecordProblem::Trailing(left)),
        }
    }

    /// Returns the next bytes of the current record without validating them, or an empty slice at the end of the
    /// record.
    pub(super) fn next_piece(&mut self) -> Result<&[u8], RecordProblem> {
        /// A piece is small enough for the caller to check its limits between pieces.
        const PIECE_BYTES: usize = 64 << 10;
        let left = self.record_left()?;
        if left > 0 {
            self.fill()?;
        }
        let start = self.at;
        self.at += left.min(self.chunk.len() - start).min(PIECE_BYTES);
        Ok(&self.chunk[start..self.at])
    }

    /// Checks that nothing follows the last record. Returns the total decompressed size in bytes.
    pub(super) fn end(&mut self) -> Result<usize, BatchError> {
        if self.fill().is_ok() {
            return Err(BatchError::TrailingBytes(self.chunk.len() - self.at));
        }
        match self.failure.take() {
            Some(failure) => Err(codec_error(self.codec, failure)),
            None => Ok(self.position()),
        }
    }

    /// Converts a problem in the record at `index` to a batch error. If the codec failed, returns the codec's error
    /// instead.
    pub(super) fn error(&mut self, index: i32, problem: RecordProblem) -> BatchError {
        match self.failure.take() {
            Some(failure) => codec_error(self.codec, failure),
            None => BatchError::Record { index, problem },
        }
    }

    #[inline]
    pub(super) fn int(&mut self) -> Result<i32, RecordProblem> {
        self.varint(varint::read_i32)
    }

    #[inline]
    fn long(&mut self) -> Result<i64, RecordProblem> {
        self.varint(varint::read_i64)
    }

    #[inline]
    fn varint<T>(
        &mut self,
        read: impl Fn(&[u8]) -> Result<(T, usize), VarintError>,
    ) -> Result<T, RecordProblem> {
        match read(&self.chunk[self.at..]) {
            Ok((value, used)) => {
                self.at += used;
                Ok(value)
            }
            Err(VarintError::Truncated) => Ok(read(&self.varint_across_chunks()?)?.0),
            Err(VarintError::Overflow) => Err(RecordProblem::VarintOverflow),
        }
    }

    #[cold]
    fn varint_across_chunks(&mut self) -> Result<[u8; VARINT_BYTES_MAX], RecordProblem> {
        let mut bytes = [0; VARINT_BYTES_MAX];
        for byte in &mut bytes {
            *byte = self.byte()?;
            if *byte < 0x80 {
                break;
            }
        }
        Ok(bytes)
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, RecordProblem> {
        self.fill()?;
        self.at += 1;
        Ok(self.chunk[self.at - 1])
    }

    #[inline]
    pub(super) fn skip(&mut self, mut count: usize) -> Result<(), RecordProblem> {
        while count > self.chunk.len() - self.at {
            count -= self.chunk.len() - self.at;
            self.next_chunk()?;
        }
        self.at += count;
        Ok(())
    }

    /// Makes at least one unread byte available.
    #[inline]
    fn fill(&mut self) -> Result<(), RecordProblem> {
        if self.at < self.chunk.len() {
            Ok(())
        } else {
            self.next_chunk()
        }
    }

    #[cold]
    fn next_chunk(&mut self) -> Result<(), RecordProblem> {
        self.before += self.chunk.len();
        self.at = 0;
        match &mut self.chunk {
            Cow::Borrowed(records) => *records = &[],
            Cow::Owned(chunk) => self.failure = self.decompressor.next_chunk(chunk).err(),
        }
        if self.failure.is_some() || self.chunk.is_empty() {
            Err(RecordProblem::Truncated)
        } else {
            Ok(())
        }
    }
}

/// The header, the codec and the records of the batch at the start of `batch`.
fn split(batch: &[u8]) -> Result<(BatchHeader, Codec, &[u8]), BatchError> {
    let header = BatchHeader::parse(batch)?;
    let records = batch.get(RECORDS_AT..header.size());
    let records = records.ok_or_else(|| BatchError::Truncated {
        needed: header.size(),
        left: batch.len(),
    })?;
    Ok((header, header.codec()?, records))
}
