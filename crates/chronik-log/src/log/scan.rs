//! Scans the batches of one segment in order.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{File, read_up_to};
use chronik_types::Offset;

use crate::batch::{HEADER_BYTES, Header, headers};
use crate::error::FileError;
use crate::index::{OffsetEntry, TimeEntry};
use crate::read_ahead::{READ_AHEAD_BYTES, ReadAhead};

/// A scan of the batches that a segment had when the scan was created. Later appends do not change these bytes, so
/// reading needs no lock. A caller that does not hold the lock must check afterwards whether the log was truncated.
#[derive(Debug)]
pub(super) struct SegmentScan {
    pub(super) file: Arc<dyn File>,
    pub(super) path: PathBuf,
    /// Bytes of whole batches.
    pub(super) size: u64,
}

impl SegmentScan {
    /// Returns the file position in an offset index entry, if the indexed batch is really at that position. If it is
    /// not, returns 0, which is the start of the segment.
    pub(super) fn position_of(
        &self,
        base: Offset,
        entry: Option<OffsetEntry>,
    ) -> Result<u64, FileError> {
        let Some(entry) = entry else { return Ok(0) };
        let position = u64::from(entry.position);
        let last = base.plus(i64::from(entry.relative));
        if position < self.size {
            let header = Header::parse(&self.read(position, HEADER_BYTES)?);
            if header.is_some_and(|header| header.last_offset() == last) {
                return Ok(position);
            }
        }
        Ok(0)
    }

    /// Checks a time index entry against the log file. Searches from `position` for the indexed batch, and returns
    /// whether that batch has the entry's timestamp.
    pub(super) fn confirms(
        &self,
        base: Offset,
        entry: TimeEntry,
        position: u64,
    ) -> Result<bool, FileError> {
        let last = base.plus(i64::from(entry.relative));
        let mut is_confirmed = false;
        self.headers(position, |header, _| {
            is_confirmed = header.last_offset() == last && header.max_timestamp == entry.timestamp;
            header.last_offset() < last
        })?;
        Ok(is_confirmed)
    }

    /// Visits the headers of whole batches in order, from `position` to the end. Returns the position at which the scan
    /// stopped. Records are skipped, except in a control batch. A control batch is only a few bytes long, so its bytes
    /// are passed along with its header.
    pub(super) fn headers(
        &self,
        position: u64,
        visit: impl FnMut(&Header, &[u8]) -> bool,
    ) -> Result<u64, FileError> {
        /// Batches up to this size are read ahead whole rather than skipped. On a busy disk, that costs less than a
        /// separate read of the next header.
        const READ_THROUGH_MAX: usize = 256 << 10;
        self.headers_reading_through(READ_THROUGH_MAX, position, visit)
    }

    /// Like [`Self::headers`], but reads ahead only through batches of up to `batch_bytes_max`.
    pub(super) fn headers_reading_through(
        &self,
        batch_bytes_max: usize,
        mut position: u64,
        mut visit: impl FnMut(&Header, &[u8]) -> bool,
    ) -> Result<u64, FileError> {
        const BLOCK: usize = 4096;
        const READ_MAX: usize = 256 << 10;
        /// Read-ahead starts only after this many bytes. An offset lookup ends before this limit, so it causes no
        /// read-ahead.
        const LOOKUP_BYTES_MAX: u64 = 128 << 10;
        let mut bytes = Bytes::new();
        let mut read_at = position;
        let mut read_ahead = ReadAhead::default();
        let mut small_since = position;
        let mut want = BLOCK;
        // The number of bytes read sequentially so far. The read size grows with it, because small batches would
        // otherwise cost one disk wait per block.
        let mut contiguous = 0;
        while position < self.size {
            let at = usize::try_from(position - read_at).unwrap_or(usize::MAX);
            let rest = bytes.get(at..).unwrap_or_default();
            let header = Header::parse(rest);
            let whole = header.filter(|header| header.size as u64 <= self.size - position);
            match (header, whole) {
                (_, Some(header)) if !header.is_control() || rest.len() >= header.size => {
                    if !visit(&header, &rest[..rest.len().min(header.size)]) {
                        return Ok(position);
                    }
                    position += header.size as u64;
                    if header.size > batch_bytes_max {
                        small_since = position;
                    }
                    want = BLOCK;
                    continue;
                }
                // The file was truncated meanwhile.
                (_, Some(control)) if at == 0 && control.size <= want => return Ok(position),
                (_, Some(control)) => want = control.size.max(BLOCK),
                (Some(_), None) => return Ok(position),
                // The bytes are not a header, or the block ends inside the header.
                (None, None) if at == 0 && !rest.is_empty() => return Ok(position),
                (None, None) => {}
            }
            let walked = position - small_since;
            if walked > LOOKUP_BYTES_MAX {
                let end = self.size.min(position + walked.min(READ_AHEAD_BYTES));
                read_ahead.request(&*self.file, position..end);
            }
            let is_contiguous = at <= bytes.len() + BLOCK;
            contiguous = if is_contiguous { contiguous + at } else { 0 };
            bytes = self.read(position, want.max((contiguous / 8).min(READ_MAX)))?;
            read_at = position;
            if bytes.is_empty() {
                return Ok(position);
            }
        }
        Ok(position)
    }

    /// Reads whole batches from `position` up to the end, in order. Returns where it stopped.
    pub(super) fn batches(
        &self,
        mut position: u64,
        mut visit: impl FnMut(u64, &Header, &Bytes) -> bool,
    ) -> Result<u64, FileError> {
        const CHUNK: usize = 1 << 18;
        let mut want = CHUNK;
        while position < self.size {
            let bytes = self.read(position, want)?;
            let mut used = 0;
            for (at, header) in headers(&bytes) {
                if !visit(
                    position + at as u64,
                    &header,
                    &bytes.slice(at..at + header.size),
                ) {
                    return Ok(position + at as u64);
                }
                used = at + header.size;
            }
            if used == 0 {
                // Either the batch is larger than the chunk, or the bytes are not a batch.
                let left = self.size - position;
                match Header::parse(&bytes) {
                    Some(header) if header.size as u64 <= left && header.size > want => {
                        want = header.size;
                    }
                    _ => return Ok(position),
                }
            } else {
                position += used as u64;
                want = CHUNK;
            }
        }
        Ok(position)
    }

    fn read(&self, position: u64, want: usize) -> Result<Bytes, FileError> {
        let left = usize::try_from(self.size - position).unwrap_or(usize::MAX);
        read_up_to(&*self.file, position, want.min(left))
            .map_err(|e| FileError::new("read", &self.path, e))
    }
}
