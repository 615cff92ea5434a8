//! Rebuilds the producer state and the transaction indexes, after a start or for a truncation. The input is the newest
//! usable snapshot and the batches after it. Upholds invariants I7 and I8.
//!
//! Reading the state changes nothing, and is a separate step from installing it. A truncation can therefore read the
//! state on a blocking thread before the truncation is journaled. The journal writer then only has to install the
//! result.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use chronik_io::fs::{OpenMode, read_up_to};
use chronik_types::Offset;

use crate::error::{FileError, unless_out_of_space};
use crate::index::open_if_exists;
use crate::log::transactions::{IndexFile, MatchedIndexes, Replay};
use crate::log::{PartitionLog, State};
use crate::producers::{self, Producers, Snapshot};
use crate::read_ahead::ReadAhead;

/// For a snapshot above this size, kernel read-ahead of the whole file is requested first.
const READ_AHEAD_ABOVE_BYTES: u64 = 1 << 20;

/// The maximum number of attempts that a truncation makes to read the producer state. An attempt fails if the log
/// changes during the read. Appends are stopped at that point, so only two things can change the log: a deletion that
/// began earlier, and a rebuild of the transaction indexes.
const ATTEMPTS: usize = 3;
/// The granularity to which a file's modification time may be rounded down.
const FILE_TIME_STEP_MS: i64 = 1000;

/// The producer state and the transaction indexes of a log as of one offset.
#[derive(Debug)]
pub(in crate::log) struct RebuiltProducers {
    /// The result is valid only while [`State::versions`] returns these values.
    versions: Versions,
    snapshots: BTreeSet<Offset>,
    /// The offset and size of the snapshot that was used.
    snapshot: Option<(Offset, u64)>,
    indexes: MatchedIndexes,
    /// The replay of the batches after the snapshot.
    tail: Replay,
    tail_bytes: u64,
    /// The replay of all batches, if the transactions of the snapshot cannot be trusted.
    whole: Option<Replay>,
}

pub(in crate::log) type Versions = ((u64, u64), u64);

/// How a rebuild accesses the log's state.
enum Access<'a> {
    /// The caller holds the lock.
    Held(&'a mut State),
    /// The lock is taken for each short step.
    Unlocked(&'a PartitionLog),
}

impl Access<'_> {
    fn with<T>(&mut self, step: impl FnOnce(&mut State) -> T) -> T {
        match self {
            Self::Held(state) => step(state),
            Self::Unlocked(log) => step(&mut log.lock()),
        }
    }
}

/// A part of one segment that is to be replayed.
struct Span {
    /// The offsets of the segment.
    offsets: Range<Offset>,
    bytes: Range<u64>,
}

impl PartitionLog {
    /// Reads the state that a truncation to the batch boundary `end` will need. May wait for the disk. If it returns
    /// `None`, [`Self::rebuild_producers`] reads the state itself and handles the errors.
    pub(in crate::log) fn prepare_producers(&self, end: Offset) -> Option<Box<RebuiltProducers>> {
        (0..ATTEMPTS).find_map(|_| {
            let rebuilt = self.read_producers(&mut Access::Unlocked(self), end).ok()?;
            let versions = self.lock().versions();
            (rebuilt.versions == versions).then(|| Box::new(rebuilt))
        })
    }

    /// Installs the producer state as of the log end offset, using the prepared state if it is still valid.
    pub(in crate::log) fn rebuild_producers(&self, state: &mut State) -> Result<(), FileError> {
        let prepared = state.prepared_producers.take();
        let end = state.log_end;
        let rebuilt = match prepared.filter(|prepared| prepared.versions == state.versions()) {
            Some(prepared) => *prepared,
            None => self.read_producers(&mut Access::Held(state), end)?,
        };
        // A snapshot below the recovery point counts as synced. The checkpoint that moved the recovery point past the
        // snapshot synced either that snapshot or a newer one. A snapshot exactly at the recovery point does not count,
        // because a roll may have written it after that checkpoint.
        let mut passed = rebuilt
            .snapshots
            .range(..state.checkpoints.recovery_point.offset);
        state.snapshot_files.newest = rebuilt.snapshot.map(|(taken_at, _)| taken_at);
        // Cap the synced snapshot's offset at the offset of the loaded snapshot, because any newer snapshot is corrupt.
        state.snapshot_files.synced = passed.next_back().copied().min(state.snapshot_files.newest);
        let size = rebuilt.snapshot.map_or(0, |(_, size)| size);
        state.snapshots.note_replaced(size);
        state
            .snapshots
            .note_appended(rebuilt.tail_bytes, rebuilt.tail.now);
        let is_intact = rebuilt.indexes.is_intact;
        self.install_transaction_indexes(state, rebuilt.indexes)?;
        let producers = self.finish_replay(state, rebuilt.tail);
        state.producers.replace(producers);
        if let Some(replay) = rebuilt.whole {
            self.replace_transactions(state, replay)?;
        }
        state.charge_producers();
        self.limit_deletion_to_snapshot(state);
        if !is_intact {
            self.report_rebuilt_transaction_index();
        }
        unless_out_of_space(self.flush_transaction_indexes(state)).map(drop)
    }

    /// Reads the log as if it ended at `end`.
    fn read_producers(
        &self,
        access: &mut Access<'_>,
        end: Offset,
    ) -> Result<RebuiltProducers, FileError> {
        let (versions, start, cleaned) = access.with(|state| {
            (
                state.versions(),
                state.log_start.min(end),
                state.cleaned.min(end),
            )
        });
        let [snapshots, indexed] = self.list_offsets([".snapshot", ".txnindex"])?;
        let newest = self.newest_snapshot(access, &snapshots, end, cleaned)?;
        let used = newest
            .as_ref()
            .map(|(taken_at, size, _)| (*taken_at, *size));
        let (taken_at, _, snapshot) = newest.unwrap_or_default();
        let files = access.with(|state| state.index_files(&indexed));
        // Below this floor, a missing transaction index is expected: compaction and retention remove indexes together
        // with the aborted records.
        let floor = cleaned.max(start);
        let indexes = self.match_transaction_indexes(files, taken_at, snapshot.indexes, floor)?;
        // Without a snapshot, replay from the first segment, even if that segment is below the log start offset. Such a
        // segment is kept until a snapshot contains the state of the producers that wrote to it.
        let first_base = access.with(|state| state.segments.front().map(|first| first.base));
        let oldest = first_base.map_or(start, |base| base.min(start));
        let from = used.map_or(oldest, |(taken_at, _)| taken_at);
        let (tail, tail_bytes) = self.replay(access, snapshot.producers, from..end)?;
        let outdated_below = access.with(|state| state.snapshots.outdated_below);
        let is_outdated = used.is_some() && taken_at < outdated_below;
        let whole = if indexes.is_intact && !snapshot.is_unverified && !is_outdated {
            None
        } else {
            Some(self.replay(access, Producers::default(), start..end)?.0)
        };
        Ok(RebuiltProducers {
            versions,
            snapshots,
            snapshot: used,
            indexes,
            tail,
            tail_bytes,
            whole,
        })
    }

    /// Replays the batches with these offsets. Also returns their size in bytes.
    fn replay(
        &self,
        access: &mut Access<'_>,
        mut producers: Producers,
        offsets: Range<Offset>,
    ) -> Result<(Replay, u64), FileError> {
        let now = self.shared.env.clock.wall().as_millis();
        producers.clamp_last_seen(now);
        let mut replay = Replay::new(producers, offsets.start, now);
        let mut bytes = 0;
        for span in access.with(|state| self.spans(state, offsets))? {
            let opened = access.with(|state| {
                let at = state.segment_of(span.offsets.start)?;
                let segment = &mut state.segments[at];
                replay.now = segment
                    .written_at
                    .saturating_add(FILE_TIME_STEP_MS)
                    .min(now);
                Some(segment.scan(&self.shared))
            });
            // If the segment was deleted meanwhile, the versions have changed and the result is discarded.
            let Some(mut scan) = opened.transpose()? else {
                break;
            };
            scan.size = scan.size.min(span.bytes.end);
            replay.read(&scan, span.bytes.start, &span.offsets)?;
            bytes += scan.size.saturating_sub(span.bytes.start);
        }
        Ok((replay, bytes))
    }

    fn spans(&self, state: &mut State, offsets: Range<Offset>) -> Result<Vec<Span>, FileError> {
        if offsets.is_empty() || state.segments.is_empty() {
            return Ok(Vec::new());
        }
        let (first, from, _) = self.boundary(state, offsets.start)?;
        let (last, upto, _) = if offsets.end < state.log_end {
            self.boundary(state, offsets.end)?
        } else {
            (state.segments.len() - 1, u64::MAX, offsets.end)
        };
        let span = |at| {
            let Range { start, end } = state.offsets_of(at);
            let from = if at == first { from } else { 0 };
            if at == last {
                Span {
                    offsets: start..offsets.end,
                    bytes: from..upto,
                }
            } else {
                Span {
                    offsets: start..end,
                    bytes: from..u64::MAX,
                }
            }
        };
        Ok((first..=last).map(span).collect())
    }

    /// The newest usable snapshot at or below `end`, with its offset and size.
    fn newest_snapshot(
        &self,
        access: &mut Access<'_>,
        snapshots: &BTreeSet<Offset>,
        end: Offset,
        cleaned: Offset,
    ) -> Result<Option<(Offset, u64, Snapshot)>, FileError> {
        let first_base =
            access.with(|state| state.segments.front().map_or(end, |first| first.base));
        // A snapshot from before the first segment is unusable, because the batches after it are gone and cannot be
        // replayed.
        let usable = snapshots.range(..=end).rev().copied();
        for taken_at in usable.take_while(|taken_at| *taken_at >= first_base) {
            let last =
                access.with(|state| self.batch_at(state, Offset::new(taken_at.get() - 1)))?;
            let last = last.filter(|last| last.next_offset() == taken_at && !last.is_control());
            // Detect a stale snapshot that has the right file name. Look up the producer of the last batch before
            // `taken_at`. In a stale snapshot, that producer's last offset is earlier than the end of the batch.
            let is_current = |read: &Snapshot| {
                let id = last.and_then(|last| last.producer).map(|batch| batch.id);
                let known = id.and_then(|id| read.producers.last_offset(id));
                known.is_none_or(|known| known.next() == taken_at)
            };
            // A checkpoint may have removed the snapshot since the directory was listed.
            let Some((bytes, written_at)) = self.read_snapshot(taken_at)? else {
                continue;
            };
            let Some(mut read) = producers::decode(&bytes).ok().filter(is_current) else {
                if !producers::is_torn(&bytes) {
                    tracing::warn!(
                        event = "producer_snapshot_damaged",
                        log = self.dir_name,
                        %taken_at,
                        "ignoring a corrupt producer snapshot"
                    );
                }
                continue;
            };
            if !read.has_times {
                read.producers.set_all_last_seen(written_at);
            }
            // Skip a snapshot below the cleaner offset if it has open transactions, because compaction may have removed
            // the markers that end them.
            if taken_at >= cleaned || read.producers.first_open_transaction().is_none() {
                return Ok(Some((taken_at, bytes.len() as u64, read)));
            }
        }
        Ok(None)
    }

    /// Lists the log's directory. For each suffix, returns the offsets in the names of the files with that suffix.
    pub(in crate::log) fn list_offsets<const N: usize>(
        &self,
        suffixes: [&str; N],
    ) -> Result<[BTreeSet<Offset>; N], FileError> {
        let entries = match self.shared.env.disk.list(&self.dir) {
            Ok(entries) => entries,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(FileError::new("list", &self.dir, e)),
        };
        Ok(suffixes.map(|suffix| {
            let stems = entries.iter().filter_map(|e| e.name.strip_suffix(suffix));
            let offsets = stems.filter_map(|stem| stem.parse().ok());
            offsets.map(Offset::new).collect()
        }))
    }

    /// Returns the bytes of a snapshot, and an upper bound on the time at which it was written.
    fn read_snapshot(&self, taken_at: Offset) -> Result<Option<(Bytes, i64)>, FileError> {
        let path = self.dir.join(producers::file_name(taken_at));
        let Some(file) = open_if_exists(&*self.shared.env.disk, &path, OpenMode::Read)? else {
            return Ok(None);
        };
        let failed = |e| FileError::new("read", &path, e);
        let len = file.len().map_err(failed)?;
        if len > READ_AHEAD_ABOVE_BYTES {
            ReadAhead::default().request(&*file, 0..len);
        }
        let bytes = read_up_to(&*file, 0, usize::try_from(len).unwrap_or(0)).map_err(failed)?;
        let modified = file.modified().map_or(i64::MAX, |time| time.as_millis());
        Ok(Some((bytes, modified.saturating_add(FILE_TIME_STEP_MS))))
    }
}

impl State {
    /// Counters that change when batches or entries of transaction indexes are removed or replaced.
    pub(in crate::log) fn versions(&self) -> Versions {
        (self.generations(), self.transactions.version())
    }

    /// The transaction indexes of the segments with these base offsets.
    fn index_files(&self, bases: &BTreeSet<Offset>) -> Vec<IndexFile> {
        let segments = self.segments.iter().enumerate();
        let indexed = segments.filter(|(_, segment)| bases.contains(&segment.base));
        let files = indexed.map(|(at, segment)| IndexFile {
            offsets: self.offsets_of(at),
            in_memory: segment.aborted.as_ref().map(|index| index.digest()),
        });
        files.collect()
    }
}
