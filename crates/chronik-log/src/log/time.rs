//! Offsets by timestamp, as ListOffsets asks for them.
//!
//! The lock is held only to choose a segment; what has to be read is read without it. An answer
//! counts if the log is still what it was when the search began, else the search begins anew.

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

/// The bit of a batch's attributes that says its timestamps are the broker's.
const LOG_APPEND_TIME: i16 = 0x08;
/// So often a search begins anew. Then it keeps the lock to its end, so that it has one.
const OVERTAKEN_MAX: u32 = 3;

/// A record: its offset, its timestamp, and the leader epoch it was written in.
type Found = (Offset, Timestamp, LeaderEpoch);

impl PartitionLog {
    /// The first record whose timestamp is `wanted` or later, among batches that end below `upto`
    /// (exclusive), with its timestamp and leader epoch. With `LogAppendTime` all records of a
    /// batch have the batch's. May wait for the disk.
    pub fn offset_for_timestamp(
        &self,
        wanted: Timestamp,
        upto: Offset,
    ) -> Result<Option<(Offset, Timestamp, LeaderEpoch)>, ReadError> {
        self.search(|search| search.first_record(wanted.as_millis(), upto))
    }

    /// The greatest timestamp among batches that end below `upto` (exclusive), with the offset of
    /// the first record that has it. May wait for the disk.
    pub fn max_timestamp(&self, upto: Offset) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        self.search(|search| {
            let Some((timestamp, last_offset)) = search.greatest(upto)? else {
                return Ok(None);
            };
            // A batch may have the timestamp and no record with it that can be read.
            let first = search.first_record(timestamp, upto)?;
            let offset = first.map_or(last_offset, |(offset, ..)| offset);
            Ok(Some((offset, Timestamp::from_millis(timestamp))))
        })
    }

    /// As [`Self::offset_for_timestamp`], among verified batches that have left the log. May wait for codec memory.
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

    /// What `look` finds in a log that stays the same from its beginning to its end.
    fn search<T>(
        &self,
        look: impl Fn(&mut Search<'_>) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let mut overtaken = 0;
        loop {
            let state = self.lock();
            if matches!(state.gate, Gate::Deleted | Gate::Offline) {
                return Err(ReadError::Closed);
            }
            let (generations, log_start) = (state.generations(), state.log_start);
            let mut search = Search {
                log: self,
                log_start,
                // Released here unless it is kept.
                held: (overtaken == OVERTAKEN_MAX).then_some(state),
            };
            let found = look(&mut search);
            let now = search.state(|state| (state.generations(), state.log_start));
            if now == (generations, log_start) {
                return found;
            }
            overtaken += 1;
        }
    }
}

/// One search through a log that others may change meanwhile.
struct Search<'a> {
    log: &'a PartitionLog,
    /// When it began.
    log_start: Offset,
    /// The log's lock, if nobody may change anything.
    held: Option<MutexGuard<'a, State>>,
}

impl Search<'_> {
    fn state<T>(&mut self, ask: impl FnOnce(&mut State) -> T) -> T {
        match &mut self.held {
            Some(state) => ask(state),
            None => ask(&mut self.log.lock()),
        }
    }

    /// The first segment that begins in `bases` and whose greatest timestamp, with the last offset
    /// of its batch, is wanted.
    fn place(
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

    fn first_record(&mut self, wanted: i64, upto: Offset) -> Result<Option<Found>, ReadError> {
        let disk = &*self.log.shared.env.disk;
        let readable = self.log_start..upto;
        let mut from = Offset::ZERO;
        while let Some(place) = self.place(from..upto, |max| max.0 >= wanted)? {
            // The jobs that hold codec memory may need a worker that waits for this log's lock.
            let codecs = match self.held {
                Some(_) => self.log.shared.codecs.separate(),
                None => self.log.shared.codecs.clone(),
            };
            let found = place.first_record(disk, &codecs, wanted, &readable)?;
            if found.is_some() {
                return Ok(found);
            }
            from = place.base.next();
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
        // Where a segment's greatest is not readable, such as beyond the high watermark, others in
        // it may be.
        let mut from = Offset::ZERO;
        while let Some(place) = self.place(from..upto, |max| Some(max) > greatest)? {
            greatest = greatest.max(place.greatest(disk, &readable)?);
            from = place.base.next();
        }
        Ok(greatest)
    }
}

/// A segment as it was under the lock.
struct SegmentView {
    base: Offset,
    scan: SegmentScan,
    offsets: Index<OffsetEntry>,
    times: Index<TimeEntry>,
}

impl SegmentView {
    /// The last time entry for which `holds`, which must hold for a prefix of them, and a position
    /// from which its batch and all behind it are found. What lies before is older than the entry.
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
        Ok(match self.scan.confirms(self.base, time, position)? {
            true => (Some(time), position),
            false => (None, 0),
        })
    }

    fn first_record(
        &self,
        disk: &dyn Disk,
        codecs: &CodecPool,
        wanted: i64,
        readable: &Range<Offset>,
    ) -> Result<Option<Found>, FileError> {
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

/// The first record that a batch still has, whatever its codec, with at least this timestamp.
///
/// A batch whose records cannot be read was stored unvalidated by an earlier release. It is skipped
/// unless all its records are known to have the timestamp: then its first offset is returned.
fn record_at_or_after(
    codecs: &CodecPool,
    header: &Header,
    batch: &Bytes,
    wanted: i64,
    log_start: Offset,
) -> Option<Found> {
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
