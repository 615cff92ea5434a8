//! Reads ranges of whole batches. The lock is held only to find the segment. A read is repeated if a truncation or a
//! compaction has overlapped with it.
//!
//! The log remembers the file positions at which recent reads ended. These positions are called marks. With a mark, a
//! sequential reader needs one `pread` and no index lookup. A blocking read also starts read-ahead, and `ahead` does
//! that for a whole fetch. The modules `region` and `tail` avoid the `pread` for records that are in memory.
//!
//! Compaction leaves empty batches, from which followers learn leader epochs and producer state. Reads for consumers
//! omit empty batches, because the kafka-go client fails on two consecutive empty batches. The exception is an empty
//! batch at the end of the range. That batch is returned by itself, so that the consumer's position reaches the end.

pub(super) mod ahead;
mod checksums;
pub(super) mod cursor;
pub(super) mod region;
pub(super) mod tail;

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{File, read_up_to};
use chronik_types::Offset;

use super::scan::SegmentScan;
use super::{PartitionLog, State};
use crate::batch::{HEADER_BYTES, Header, headers};
use crate::error::{FileError, ReadError};
use crate::index::{OffsetEntry, WrittenPart};

/// The fewest bytes that are read at once while searching for the first batch.
const SCAN_BYTES_MIN: u64 = 16 << 10;
/// How many readers' file positions a log remembers.
const MARKS_MAX: usize = 8;

/// A range of a log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogRead {
    /// Whole batches, verbatim; the first may begin before the offset asked for.
    pub batches: Bytes,
    /// The offset after the last returned record, or the requested offset if there is none.
    pub next_offset: Offset,
}

impl LogRead {
    /// Whether every batch matches its CRC.
    #[must_use]
    pub fn checksums_fit(&self) -> bool {
        let batches = &self.batches;
        headers(batches).all(|(at, header)| header.checksum_matches(&batches[at..at + header.size]))
    }

    /// Removes the empty batches after the first batch.
    #[must_use]
    pub fn for_consumer(self) -> Self {
        without_empty_batches(self)
    }

    pub(super) fn nothing(from: Offset) -> Self {
        Self {
            batches: Bytes::new(),
            next_offset: from,
        }
    }
}

/// The file position at which a read ended. The next sequential read can start there without an index lookup.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    next: Offset,
    /// The base offset of the segment that `position` refers to.
    base: Offset,
    position: u64,
    generations: (u64, u64),
}

/// The segment and position for a read, found under the lock.
struct ReadPosition {
    file: Arc<dyn File>,
    path: PathBuf,
    base: Offset,
    size: u64,
    start: Start,
    generations: (u64, u64),
    next_base: Option<Offset>,
    /// The segment's end offset (exclusive). None of its batches reaches beyond it.
    end: Offset,
    /// Whether the last batch must end exactly at `end`.
    must_reach_end: bool,
}

/// Where in the file the search begins.
enum Start {
    /// The batch with the requested offset starts at this position.
    At(u64),
    /// The batch is at or after this position.
    Behind(u64),
    /// The position must be looked up in the index file.
    Indexed(WrittenPart<OffsetEntry>),
}

/// The limits of a read.
#[derive(Clone, Copy)]
struct Wanted {
    bytes_max: usize,
    /// The offset at which the read ends (exclusive).
    upto: Offset,
    at_least_one: bool,
    /// Whether the read may wait for the disk.
    may_wait: bool,
    omits_empty_batches: bool,
}

impl Wanted {
    /// Whether a read from the offset `from` could start with this batch. The batch must end after `from`, and must not
    /// be one of the empty batches that the read omits.
    fn starts_by(self, header: &Header, from: Offset) -> bool {
        let is_omitted =
            self.omits_empty_batches && header.count == 0 && header.next_offset() < self.upto;
        header.next_offset() > from && !is_omitted
    }
}

/// Why there is nothing to return.
enum ReadMiss {
    Failed(ReadError),
    /// The data is not in the page cache, and the read may not wait for the disk.
    NotResident,
}

impl From<ReadError> for ReadMiss {
    fn from(error: ReadError) -> Self {
        Self::Failed(error)
    }
}

impl From<FileError> for ReadMiss {
    fn from(error: FileError) -> Self {
        Self::Failed(error.into())
    }
}

/// The batches, and the file position after them.
type SegmentRead = (LogRead, u64);

impl PartitionLog {
    /// Reads whole batches, starting with the batch that contains `from`. Returns at most `bytes_max` bytes, and only
    /// batches that end below `upto` (exclusive). With `at_least_one`, the first batch is returned whatever its size.
    /// An empty range is not an error. Fails if `from` is below the log start offset or above the log end offset. May
    /// wait for the disk.
    pub fn read(
        &self,
        from: Offset,
        bytes_max: usize,
        upto: Offset,
        at_least_one: bool,
    ) -> Result<LogRead, ReadError> {
        let wanted = Wanted {
            bytes_max,
            upto,
            at_least_one,
            may_wait: true,
            omits_empty_batches: false,
        };
        self.read_waiting(from, wanted)
    }

    /// [`Self::read`] without the empty batches that compaction leaves.
    pub fn read_for_consumer(
        &self,
        from: Offset,
        bytes_max: usize,
        upto: Offset,
        at_least_one: bool,
    ) -> Result<LogRead, ReadError> {
        let wanted = Wanted {
            bytes_max,
            upto,
            at_least_one,
            may_wait: true,
            omits_empty_batches: true,
        };
        self.read_waiting(from, wanted)
    }

    fn read_waiting(&self, from: Offset, wanted: Wanted) -> Result<LogRead, ReadError> {
        let _waiting = self.shared.env.waiting_for(chronik_io::WaitCause::DiskRead);
        match self.read_wanted(from, wanted) {
            Ok(read) => Ok(read),
            Err(ReadMiss::Failed(error)) => Err(error),
            Err(ReadMiss::NotResident) => {
                unreachable!("a read that may wait never misses the page cache")
            }
        }
    }

    /// Like [`Self::read_for_consumer`], but returns `None` unless all the data is in the page cache. The caller then
    /// reads on a thread that may block.
    pub fn read_resident(
        &self,
        from: Offset,
        bytes_max: usize,
        upto: Offset,
        at_least_one: bool,
    ) -> Result<Option<LogRead>, ReadError> {
        let wanted = Wanted {
            bytes_max,
            upto,
            at_least_one,
            may_wait: false,
            omits_empty_batches: true,
        };
        self.read_if_resident(from, wanted)
    }

    /// Like [`Self::read`] with `at_least_one`, but returns `None` unless all the data is in the page cache.
    pub fn read_resident_for_follower(
        &self,
        from: Offset,
        bytes_max: usize,
        upto: Offset,
    ) -> Result<Option<LogRead>, ReadError> {
        let wanted = Wanted {
            bytes_max,
            upto,
            at_least_one: true,
            may_wait: false,
            omits_empty_batches: false,
        };
        self.read_if_resident(from, wanted)
    }

    fn read_if_resident(&self, from: Offset, wanted: Wanted) -> Result<Option<LogRead>, ReadError> {
        match self.read_wanted(from, wanted) {
            Ok(read) => Ok(Some(read)),
            Err(ReadMiss::Failed(error)) => Err(error),
            Err(ReadMiss::NotResident) => Ok(None),
        }
    }

    /// Returns the offset at which to resume after a corrupt batch. This is the offset of the next index entry, or else
    /// the base offset of the next segment, or else the log end offset. The batch there may be corrupt too. May wait
    /// for the disk.
    pub fn next_indexed(&self, damaged: Offset) -> Result<Offset, ReadError> {
        let state = self.lock();
        let Some(at) = state.segment_of(damaged) else {
            return Ok(state.log_end);
        };
        let segment = &state.segments[at];
        let relative = damaged.get() - segment.base.get();
        let disk = &*self.shared.env.disk;
        let entry = segment
            .offsets
            .first_where_not(disk, |entry| i64::from(entry.relative) <= relative)?;
        let indexed = entry.map(|entry| segment.base.plus(i64::from(entry.relative)));
        let next_base = state.segments.get(at + 1).map(|segment| segment.base);
        Ok(indexed.or(next_base).unwrap_or(state.log_end))
    }

    fn read_wanted(&self, mut from: Offset, wanted: Wanted) -> Result<LogRead, ReadMiss> {
        loop {
            let Some(segment) = self.find(from, wanted.upto)? else {
                return Ok(LogRead::nothing(from));
            };
            let base = segment.base;
            let generations = segment.generations;
            let next_base = segment.next_base;
            let read = self.read_segment(segment, from, wanted);
            {
                let mut state = self.lock();
                if state.generations() != generations {
                    continue;
                }
                // An empty read leaves no mark, because it may have skipped empty batches, or ended inside a batch.
                if let Ok(Some((read, position))) = &read
                    && !read.batches.is_empty()
                {
                    state.mark(
                        from,
                        Mark {
                            next: read.next_offset,
                            base,
                            position: *position,
                            generations,
                        },
                    );
                }
            }
            match (read?, next_base) {
                (Some((read, _)), _) if wanted.omits_empty_batches => {
                    return Ok(without_empty_batches(read));
                }
                (Some((read, _)), _) => return Ok(read),
                (None, Some(next)) if next < wanted.upto => from = next,
                (None, _) => return Ok(LogRead::nothing(from)),
            }
        }
    }

    fn find(&self, from: Offset, upto: Offset) -> Result<Option<ReadPosition>, ReadError> {
        let mut state = self.lock();
        state.check_readable(from)?;
        if from >= upto.min(state.log_end) {
            return Ok(None);
        }
        let generations = state.generations();
        let at = state.segment_of(from).unwrap_or(0);
        let next_base = state.segments.get(at + 1).map(|segment| segment.base);
        let end = next_base.unwrap_or(state.log_end);
        let marked = state.marked(from);
        let must_reach_end = state.required_end(at).is_some();
        let Some(segment) = state.segments.get_mut(at) else {
            return Ok(None);
        };
        let relative = from.get() - segment.base.get();
        let in_tail = segment
            .offsets
            .last_in_tail(|entry| i64::from(entry.relative) <= relative);
        let start = match (marked, in_tail) {
            _ if relative == 0 => Start::At(0),
            (Some(mark), _) if mark.base == segment.base => Start::At(mark.position),
            (_, Some(entry)) => Start::Behind(u64::from(entry.position)),
            (_, None) => Start::Indexed(segment.offsets.written_part()),
        };
        Ok(Some(ReadPosition {
            file: segment.file_to_read(&self.shared)?,
            path: segment.path.clone(),
            base: segment.base,
            size: segment.size,
            start,
            generations,
            next_base,
            end,
            must_reach_end,
        }))
    }

    /// `None` if the segment has no record at or after `from`.
    fn read_segment(
        &self,
        segment: ReadPosition,
        from: Offset,
        wanted: Wanted,
    ) -> Result<Option<SegmentRead>, ReadMiss> {
        let Wanted {
            bytes_max, upto, ..
        } = wanted;
        let mut want = (bytes_max as u64).saturating_add(SCAN_BYTES_MIN);
        let mut position = match &segment.start {
            Start::At(position) => {
                want = (bytes_max.saturating_add(HEADER_BYTES) as u64).max(SCAN_BYTES_MIN);
                *position
            }
            Start::Behind(position) => *position,
            Start::Indexed(_) if !wanted.may_wait => return Err(ReadMiss::NotResident),
            Start::Indexed(index) => {
                let relative = from.get() - segment.base.get();
                let disk = &*self.shared.env.disk;
                let entry = index.last_where(disk, |e| i64::from(e.relative) <= relative)?;
                let scan = SegmentScan {
                    file: Arc::clone(&segment.file),
                    path: segment.path.clone(),
                    size: segment.size,
                };
                let position = scan.position_of(segment.base, entry)?;
                // Position 0 means that the index entry did not match its batch, so request a scrub to rebuild the
                // index. Skip the scrub if the log has a known corrupt range, because the mismatch may then come from a
                // corrupt batch and not from the index.
                if entry.is_some() && position == 0 && self.lock().findings.is_empty() {
                    self.request_scrub(segment.base);
                }
                position
            }
        };
        let mut reached = match segment.start {
            Start::At(_) => Some(from),
            Start::Behind(_) | Start::Indexed(_) => None,
        };
        while position < segment.size {
            let mut bytes = segment.read(position, want, wanted.may_wait)?;
            let mut at = 0;
            let first = loop {
                match Header::parse(&bytes[at..]) {
                    // Report a base offset that goes backwards as corruption. No CRC covers this field, and the read
                    // would otherwise skip the batch silently.
                    Some(header) if Some(header.base_offset) < reached => {
                        return Err(segment.corrupt(position + at as u64));
                    }
                    Some(header) if wanted.starts_by(&header, from) => break Some(header),
                    Some(header) => {
                        at += header.size;
                        reached = Some(header.next_offset());
                        if at > bytes.len() {
                            break None;
                        }
                    }
                    None if bytes.len() - at < HEADER_BYTES => break None,
                    None => return Err(segment.corrupt(position + at as u64)),
                }
            };
            let Some(first) = first else {
                if at == 0 {
                    return Err(segment.corrupt(position));
                }
                position += at as u64;
                if position > segment.size {
                    return Err(segment.corrupt(position - at as u64));
                }
                continue;
            };
            position += at as u64;
            // Report a batch that claims to end beyond its segment as corrupt. Trusting its header would hide all later
            // batches.
            if first.next_offset() > segment.end || first.size as u64 > segment.size - position {
                return Err(segment.corrupt(position));
            }
            if first.next_offset() > upto || (first.size > bytes_max && !wanted.at_least_one) {
                return Ok(Some((LogRead::nothing(from), position)));
            }
            if bytes.len() - at < first.size {
                let want = first.size.max(bytes_max).saturating_add(HEADER_BYTES) as u64;
                bytes = segment.read(position, want, wanted.may_wait)?;
                at = 0;
            }
            let read = whole_batches(bytes.slice(at..), first.size.max(bytes_max), from, upto);
            let following = Header::parse(&bytes[at + read.batches.len()..]);
            if read.batches.is_empty()
                || following.is_some_and(|next| next.base_offset < read.next_offset)
            {
                return Err(segment.corrupt(position));
            }
            position += read.batches.len() as u64;
            if wanted.may_wait {
                // Read ahead, because a reader from the disk is usually sequential.
                let ahead = (read.batches.len() as u64).min(segment.size - position);
                segment.file.will_need(position, ahead);
            }
            return Ok(Some((read, position)));
        }
        if segment.must_reach_end && reached < Some(segment.end) {
            return Err(segment.corrupt(position));
        }
        Ok(None)
    }
}

impl ReadPosition {
    fn read(&self, position: u64, want: u64, may_wait: bool) -> Result<Bytes, ReadMiss> {
        let want = want.min(self.size - position);
        let want = usize::try_from(want).unwrap_or(usize::MAX);
        let failed = |e| FileError::new("read", &self.path, e);
        if may_wait {
            return Ok(read_up_to(&*self.file, position, want).map_err(failed)?);
        }
        let mut bytes = vec![0; want];
        match self
            .file
            .read_resident(&mut bytes, position)
            .map_err(failed)?
        {
            // The range is inside the file, so a short read means that a page is not in the page cache. Some kernels
            // return 0 bytes in that case.
            Some(read) if read == want => Ok(bytes.into()),
            Some(_) | None => Err(ReadMiss::NotResident),
        }
    }

    fn corrupt(&self, position: u64) -> ReadMiss {
        let path = self.path.clone();
        ReadMiss::Failed(ReadError::Corrupt { path, position })
    }
}

impl State {
    /// Remembers where a read ended. The new mark replaces the mark at which the read began, or the oldest mark if the
    /// list is full.
    fn mark(&mut self, from: Offset, mark: Mark) {
        self.marks
            .retain(|old| old.next != from && old.next != mark.next);
        if self.marks.len() == MARKS_MAX {
            self.marks.pop_front();
        }
        self.marks.push_back(mark);
    }

    /// The mark of a read that ended at `from`.
    fn marked(&self, from: Offset) -> Option<Mark> {
        let mark = *self.marks.iter().find(|mark| mark.next == from)?;
        (mark.generations == self.generations()).then_some(mark)
    }
}

/// The prefix of whole batches that end below `upto` and fit into `bytes_max`.
fn whole_batches(bytes: Bytes, bytes_max: usize, from: Offset, upto: Offset) -> LogRead {
    let mut end = 0;
    let mut next_offset = from;
    for (at, header) in headers(&bytes) {
        // Stop at a batch whose offsets go backwards. The CRC does not cover the base offset, and a corrupt value must
        // not move the reader back.
        let goes_back = header.next_offset() <= next_offset;
        if at + header.size > bytes_max || header.next_offset() > upto || goes_back {
            break;
        }
        end = at + header.size;
        next_offset = header.next_offset();
    }
    LogRead {
        batches: bytes.slice(..end),
        next_offset,
    }
}

/// Removes the empty batches after the first batch. Copies only if there are any.
fn without_empty_batches(read: LogRead) -> LogRead {
    let is_kept = |(at, header): &(usize, Header)| *at == 0 || header.count > 0;
    if headers(&read.batches).all(|batch| is_kept(&batch)) {
        return read;
    }
    let mut kept = Vec::new();
    let mut next_offset = read.next_offset;
    for (at, header) in headers(&read.batches).filter(is_kept) {
        kept.extend_from_slice(&read.batches[at..at + header.size]);
        next_offset = header.next_offset();
    }
    LogRead {
        batches: kept.into(),
        next_offset,
    }
}
