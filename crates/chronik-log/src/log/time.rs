//! Looks up offsets by timestamp, for ListOffsets.
//!
//! The lock is held only to choose a segment, and the segment is read without it. A result is valid if the log has not
//! changed since the search began; otherwise the search restarts.

use std::ops::Range;

use bytes::Bytes;
use chronik_io::fs::Disk;
use chronik_io::sync::MutexGuard;
use chronik_protocol::{RecordInfo, find_record, read_demand};
use chronik_types::{LeaderEpoch, Offset, Timestamp};

use super::scan::SegmentScan;
use super::{Gate, PartitionLog, State};
use crate::batch::{Header, headers};
use crate::codec_pool::CodecPool;
use crate::error::{FileError, ReadError};
use crate::index::{Index, OffsetEntry, TimeEntry};

/// The attribute bit that marks a batch's timestamps as `LogAppendTime`.
const LOG_APPEND_TIME: i16 = 0x08;
/// The maximum number of times that a search restarts. The last attempt holds the lock throughout, so that the search
/// is sure to finish.
const RESTARTS_MAX: u32 = 3;

/// A record: its offset, its timestamp, and the leader epoch it was written in.
type FoundRecord = (Offset, Timestamp, LeaderEpoch);

impl PartitionLog {
    /// Finds the first record whose timestamp is `wanted` or later, and returns its offset, timestamp and leader epoch.
    /// Only batches that end below `upto` (exclusive) are searched. With `LogAppendTime`, every record has the
    /// timestamp of its batch. May wait for the disk.
    pub fn offset_for_timestamp(
        &self,
        wanted: Timestamp,
        upto: Offset,
    ) -> Result<Option<(Offset, Timestamp, LeaderEpoch)>, ReadError> {
        self.search(|search| search.first_record(wanted.as_millis(), upto))
    }

    /// Returns the greatest timestamp, and the offset of the first record with that timestamp. Only batches that end
    /// below `upto` (exclusive) are searched. May wait for the disk.
    pub fn max_timestamp(&self, upto: Offset) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        self.search(|search| {
            let Some((timestamp, last_offset)) = search.greatest(upto)? else {
                return Ok(None);
            };
            // The greatest timestamp comes from a batch header, and it is possible that no readable record has that
            // timestamp. In that case, return the batch's last offset.
            let first = search.first_record(timestamp, upto)?;
            let offset = first.map_or(last_offset, |(offset, ..)| offset);
            Ok(Some((offset, Timestamp::from_millis(timestamp))))
        })
    }

    /// Like [`Self::offset_for_timestamp`], but searches verified batches that are no longer in the local log. May wait
    /// for codec memory.
    #[must_use]
    pub fn search_batches(
        &self,
        batches: &Bytes,
        wanted: Timestamp,
        from: Offset,
    ) -> Option<(Offset, Timestamp, LeaderEpoch)> {
        let wanted = wanted.as_millis();
        let mut candidates = headers(batches)
            .filter(|(_, header)| header.max_timestamp >= wanted && header.last_offset() >= from);
        candidates.find_map(|(at, header)| {
            let batch = batches.slice(at..at + header.size);
            record_at_or_after(&self.shared.codecs, &header, &batch, wanted, from)
        })
    }

    /// Runs `lookup`, and repeats it until the log has not changed during the run.
    fn search<T>(
        &self,
        lookup: impl Fn(&mut Search<'_>) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let mut restarts = 0;
        loop {
            let state = self.lock();
            if matches!(state.gate, Gate::Deleted | Gate::Offline) {
                return Err(ReadError::Closed);
            }
            let generations = state.generations();
            let log_start = state.log_start;
            let mut search = Search {
                log: self,
                log_start: log_start.max(state.end_of_hidden()),
                // The lock is released here, except on the last attempt.
                held: (restarts == RESTARTS_MAX).then_some(state),
            };
            let found = lookup(&mut search);
            let now = search.state(|state| (state.generations(), state.log_start));
            if now == (generations, log_start) {
                return found;
            }
            restarts += 1;
        }
    }
}

/// One search through a log that other threads may change meanwhile.
struct Search<'a> {
    log: &'a PartitionLog,
    /// The log start offset when the search began.
    log_start: Offset,
    /// The log's lock, if this attempt holds it throughout.
    held: Option<MutexGuard<'a, State>>,
}

impl Search<'_> {
    fn state<T>(&mut self, read: impl FnOnce(&mut State) -> T) -> T {
        match &mut self.held {
            Some(state) => read(state),
            None => read(&mut self.log.lock()),
        }
    }

    /// Returns the first segment that has its base offset in `bases` and is accepted by `is_wanted`. `is_wanted`
    /// receives the segment's greatest timestamp, and the last offset of the batch with that timestamp.
    fn segment_view(
        &mut self,
        bases: Range<Offset>,
        is_wanted: impl Fn((i64, Offset)) -> bool,
    ) -> Result<Option<SegmentView>, FileError> {
        let shared = &*self.log.shared;
        self.state(|state| {
            let segment = state.segments.iter_mut().find(|segment| {
                bases.contains(&segment.base) && segment.max_timestamp.is_some_and(&is_wanted)
            });
            let Some(segment) = segment else {
                return Ok(None);
            };
            Ok(Some(SegmentView {
                base: segment.base,
                scan: segment.scan(shared)?,
                offsets: segment.offsets.clone(),
                times: segment.times.clone(),
            }))
        })
    }

    fn first_record(
        &mut self,
        wanted: i64,
        upto: Offset,
    ) -> Result<Option<FoundRecord>, ReadError> {
        let disk = &*self.log.shared.env.disk;
        let readable = self.log_start..upto;
        let mut from = Offset::ZERO;
        while let Some(segment_view) = self.segment_view(from..upto, |max| max.0 >= wanted)? {
            // If this search holds the log's lock, it uses a separate codec pool to avoid a deadlock. Another job may
            // hold memory from the shared pool and need a worker thread, and that thread may be waiting for the log's
            // lock.
            let codecs = match self.held {
                Some(_) => self.log.shared.codecs.separate(),
                None => self.log.shared.codecs.clone(),
            };
            let found = segment_view.first_record(disk, &codecs, wanted, &readable)?;
            if found.is_some() {
                return Ok(found);
            }
            from = segment_view.base.next();
        }
        Ok(None)
    }

    /// The greatest timestamp, and the last offset of a batch that has it.
    fn greatest(&mut self, upto: Offset) -> Result<Option<(i64, Offset)>, ReadError> {
        let disk = &*self.log.shared.env.disk;
        let readable = self.log_start..upto;
        let mut greatest = self.state(|state| {
            let known = state.segments.iter().filter_map(|s| s.max_timestamp);
            known.filter(|max| readable.contains(&max.1)).max()
        });
        // If a segment's greatest timestamp is outside the readable range, such as beyond the high watermark, the
        // segment's other batches are searched.
        let mut from = Offset::ZERO;
        while let Some(segment_view) = self.segment_view(from..upto, |max| Some(max) > greatest)? {
            greatest = greatest.max(segment_view.greatest(disk, &readable)?);
            from = segment_view.base.next();
        }
        Ok(greatest)
    }
}

/// A view of a segment, captured while the log's lock was held.
struct SegmentView {
    base: Offset,
    scan: SegmentScan,
    offsets: Index<OffsetEntry>,
    times: Index<TimeEntry>,
}

impl SegmentView {
    /// Finds the last time index entry that satisfies `holds`. Returns that entry, and a file position at or before the
    /// entry's batch. All batches before this position have a lower timestamp than the entry.
    ///
    /// `holds` must be true for a prefix of the entries.
    fn last_time(
        &self,
        disk: &dyn Disk,
        holds: impl Fn(&TimeEntry) -> bool,
    ) -> Result<(Option<TimeEntry>, u64), FileError> {
        let Some(time) = self.times.last_where(disk, holds)? else {
            return Ok((None, 0));
        };
        let entry = self
            .offsets
            .last_where(disk, |entry| entry.relative <= time.relative)?;
        let position = self.scan.position_of(self.base, entry)?;
        Ok(if self.scan.confirms(self.base, time, position)? {
            (Some(time), position)
        } else {
            (None, 0)
        })
    }

    fn first_record(
        &self,
        disk: &dyn Disk,
        codecs: &CodecPool,
        wanted: i64,
        readable: &Range<Offset>,
    ) -> Result<Option<FoundRecord>, FileError> {
        let (_, position) = self.last_time(disk, |time| time.timestamp < wanted)?;
        let mut found = None;
        self.scan.batches(position, |_, header, batch| {
            let last = header.last_offset();
            if header.max_timestamp >= wanted && readable.contains(&last) {
                found = record_at_or_after(codecs, header, batch, wanted, readable.start);
            }
            found.is_none() && last < readable.end
        })?;
        Ok(found)
    }

    fn greatest(
        &self,
        disk: &dyn Disk,
        readable: &Range<Offset>,
    ) -> Result<Option<(i64, Offset)>, FileError> {
        let offset = |time: &TimeEntry| self.base.plus(i64::from(time.relative));
        let (known, position) = self.last_time(disk, |time| offset(time) < readable.end)?;
        let mut greatest = known
            .map(|time| (time.timestamp, offset(&time)))
            .filter(|max| readable.contains(&max.1));
        self.scan.headers(position, |header, _| {
            let last = header.last_offset();
            if readable.contains(&last) {
                greatest = greatest.max(Some((header.max_timestamp, last)));
            }
            last < readable.end
        })?;
        Ok(greatest)
    }
}

/// Returns the first record in a batch whose timestamp is at least `wanted`. The batch may use any codec.
///
/// A batch's records can be unreadable if an earlier release stored the batch without validation. Such a batch is
/// skipped, unless it uses `LogAppendTime`. With `LogAppendTime`, all records have the batch's timestamp, so the
/// batch's first offset is returned.
fn record_at_or_after(
    codecs: &CodecPool,
    header: &Header,
    batch: &Bytes,
    wanted: i64,
    log_start: Offset,
) -> Option<FoundRecord> {
    let is_wanted =
        |record: &RecordInfo| record.timestamp >= wanted && record.offset >= log_start.get();
    let found = codecs.run_blocking(read_demand(batch), |limits| {
        find_record(batch, limits, is_wanted)
    });
    let (offset, timestamp) = match found {
        Ok(record) => record.map(|record| (Offset::new(record.offset), record.timestamp))?,
        Err(_) if header.attributes & LOG_APPEND_TIME != 0 => {
            (header.base_offset.max(log_start), header.max_timestamp)
        }
        Err(_) => return None,
    };
    let timestamp = Timestamp::from_millis(timestamp);
    Some((offset, timestamp, header.leader_epoch))
}
