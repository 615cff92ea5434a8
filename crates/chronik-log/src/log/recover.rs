//! Recovers a log after a stop: truncates it at its recovery point, then replays the journal.
//!
//! Recovery first plans the replay: it goes through the journal's operations in order and tracks only offsets, so that
//! a truncation cancels the earlier appends that it removed. The plan says where to truncate the files and which
//! appends survive. Only those appends are then read and written. The surviving operations go into the new journal
//! under new numbers. Recovery reads a bounded amount of each log: the tail of one segment after its last index entry,
//! and the batches since the last producer snapshot.

mod compacted;
mod leader_epochs;
mod producers;
mod salvage;
mod segments;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_types::{Durability, LeaderEpoch, Offset, PartitionId, Timestamp, TopicName};
use chronik_variants::BrokenVariant;

pub(super) use producers::{RebuiltProducers, Versions};

use super::append::DirOwner;
use super::expiry::Grace;
use super::read::region::REGION_TAIL_BYTES_MIN;
use super::segment::{Segment, file_name};
use super::{Gate, PartitionKey, PartitionLog, Shared, State};
use crate::batch::{Batches, headers};
use crate::config::LogConfig;
use crate::error::{FileError, unless_out_of_space};
use crate::journal::record::{Record, RecoveryPoint, State as JournalState};
use crate::journal::scan::{JournalRange, JournaledPartition, Operation};
use crate::producers::Producers;

/// With the default `index.interval.bytes`, a segment above this size is expected to have an offset index entry.
const INDEXED_BYTES_MIN: u64 = 4096;

/// With less free space, recovery frees no block that it needs again.
const NEARLY_FULL_BYTES: u64 = 4 << 20;

/// Whether a name has the form of a partition directory's name.
pub(crate) fn is_partition_dir(name: &str) -> bool {
    name.rsplit_once('-')
        .is_some_and(|(_, number)| number.parse::<u32>().is_ok())
}

/// The directory of a partition.
pub(crate) fn dir_name_of(topic: &TopicName, partition: PartitionId) -> String {
    format!("{topic}-{partition}")
}

/// Why a log stays offline.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Loss {
    /// The operation with this number is missing from the journal.
    Operation(u64),
    /// The journal has a corrupt range that may have held an operation of this log. No later record rules that out.
    Unproven,
    /// A file ends before the recovery point.
    ShortFile {
        /// The file's name.
        file: String,
        /// The file's size.
        bytes: u64,
        /// The bytes that were durable.
        durable: u64,
    },
    /// A batch in the journal cannot be appended, because its base offset does not follow the log's existing records.
    Gap {
        /// The log's end.
        log_end: Offset,
        /// Where the batch begins.
        base_offset: Offset,
    },
    /// The filesystem is case-insensitive, and this log's directory belongs to another partition. The field names that
    /// partition.
    SharedDirectory(String),
    /// The log was already offline at an earlier start.
    Before,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operation(number) => write!(f, "operation {number} is missing from the journal"),
            Self::Unproven => {
                f.write_str("a corrupt range of the journal may have held its records")
            }
            Self::ShortFile {
                file,
                bytes,
                durable,
            } => {
                write!(f, "{file} has {bytes} bytes, but {durable} were durable")
            }
            Self::Gap {
                log_end,
                base_offset,
            } => {
                write!(
                    f,
                    "the log ends at offset {log_end}, but the journal continues at {base_offset}"
                )
            }
            Self::SharedDirectory(other) => write!(
                f,
                "the filesystem ignores case, and its directory belongs to {other}"
            ),
            Self::Before => f.write_str("it was marked corrupt at an earlier start"),
        }
    }
}

/// An append that no later operation has undone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Surviving {
    pub(crate) base_offset: Offset,
    pub(crate) batches: JournalRange,
    /// Batches from here on were truncated away.
    pub(crate) upto: Option<Offset>,
}

/// The state to which a log is recovered, according to the journal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RecoveryPlan {
    pub(crate) state: JournalState,
    /// The offset at which the files are truncated before the surviving appends are written.
    cut: Offset,
    /// Whether the contents of the files are discarded entirely.
    empty: bool,
    pub(crate) log_start: Offset,
    pub(crate) appends: Vec<Surviving>,
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// The offset at which the synced records ended. It is set only when the log is salvaged from its own files. A
    /// checksum mismatch below this offset is treated as a corrupt range, rather than as the end of the log.
    salvaged_from: Option<Offset>,
    /// Whether the journal has a truncation or a reset, so that the files may have other bytes than the appends.
    has_removal: bool,
}

impl RecoveryPlan {
    /// Applies the journal's operations in order.
    pub(crate) fn new(traced: &JournaledPartition) -> Self {
        let state = traced.state.clone().unwrap_or_else(|| JournalState {
            name: traced.name.clone(),
            class: traced.class,
            offline: false,
            covered: 0,
            journaled: 0,
            recovery_point: RecoveryPoint::NONE,
            log_start: Offset::ZERO,
        });
        let mut found = Self {
            cut: state.recovery_point.offset,
            // A `quorum-memory` log without a checkpoint is not empty, because its appends exist only in its files.
            empty: state.recovery_point.segment.is_none() && state.class == Durability::QuorumFsync,
            log_start: state.log_start,
            appends: Vec::new(),
            epochs: Vec::new(),
            salvaged_from: None,
            has_removal: false,
            state,
        };
        for operation in traced.operations.values() {
            found.play(*operation);
        }
        found
    }

    fn play(&mut self, operation: Operation) {
        self.has_removal |= matches!(
            operation,
            Operation::Truncate { .. } | Operation::Reset { .. }
        );
        match operation {
            Operation::Append {
                base_offset,
                batches,
            } => {
                self.appends.push(Surviving {
                    base_offset,
                    batches,
                    upto: None,
                });
            }
            Operation::Truncate { to } => {
                self.appends.retain(|append| append.base_offset < to);
                if let Some(last) = self.appends.last_mut() {
                    last.upto = Some(last.upto.map_or(to, |upto| upto.min(to)));
                }
                self.cut = self.cut.min(to);
                self.log_start = self.log_start.min(to);
                self.epochs.retain(|epoch| epoch.1 < to);
            }
            Operation::Reset { start } => {
                self.appends.clear();
                self.epochs.clear();
                self.cut = start;
                self.log_start = start;
                self.empty = true;
            }
            Operation::LogStart { start } => self.log_start = self.log_start.max(start),
            Operation::Epoch { epoch, start } => self.epochs.push((epoch, start)),
        }
    }

    /// Fails if the segment of the recovery point is missing or shorter than its synced size.
    pub(crate) fn check_synced_bytes(
        &self,
        segment: Offset,
        files: &[chronik_io::fs::DirEntry],
    ) -> Result<(), Failed> {
        let point = self.state.recovery_point;
        let file = file_name(segment, ".log");
        let bytes = files
            .iter()
            .find(|entry| entry.name == file)
            .map_or(0, |entry| entry.len);
        let is_needed = !self.empty && self.cut >= point.offset && self.log_start <= point.offset;
        if is_needed && bytes < point.position {
            return Err(Failed::Lost(Loss::ShortFile {
                file,
                bytes,
                durable: point.position,
            }));
        }
        Ok(())
    }

    /// The payload bytes and the number of records that will be written to the new journal.
    pub(crate) fn size(&self) -> (u64, u64) {
        let bytes = self
            .appends
            .iter()
            .map(|append| append.batches.bytes as u64)
            .sum();
        (bytes, (self.appends.len() + self.epochs.len()) as u64 + 2)
    }
}

/// What recovery does with the bytes behind the recovery point.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unsynced {
    /// They are truncated, and written again from the journal.
    Cut,
    /// The replay writes the same bytes over them. On a full disk, a truncation would free blocks that the replay may
    /// not get back: XFS needs more to allocate them again, and another program may take them.
    Overwritten,
    /// They are scanned and kept.
    Kept,
}

/// Why a log could not be recovered.
pub(crate) enum Failed {
    /// The node cannot start.
    File(FileError),
    /// This log alone is damaged.
    Lost(Loss),
}

impl From<FileError> for Failed {
    fn from(error: FileError) -> Self {
        Self::File(error)
    }
}

impl PartitionLog {
    /// Creates a damaged log in the offline state. It serves nothing, and its files are not touched.
    pub(crate) fn offline(shared: Arc<Shared>, key: PartitionKey, state: &JournalState) -> Self {
        let log = Self::new(shared, key, state.class, LogConfig::default());
        {
            let mut own = log.lock();
            own.gate = Gate::Offline;
            own.checkpoints.recovery_point = state.recovery_point;
            own.log_start = state.log_start;
            own.journaled_start = state.log_start;
            own.log_end = state.recovery_point.offset.max(state.log_start);
            own.durable_end = own.log_end;
        }
        log
    }

    /// Recovers a log. `keep` is called, in order, for every operation that must be written to the new journal. It also
    /// receives the operation's new number. `fetch` reads a payload from the old journal.
    pub(crate) fn recover(
        shared: Arc<Shared>,
        key: PartitionKey,
        found: &RecoveryPlan,
        fetch: &dyn Fn(JournalRange) -> Result<Bytes, FileError>,
        keep: &mut dyn FnMut(u64, Record) -> Result<(), FileError>,
    ) -> Result<Self, Failed> {
        let class = found.state.class;
        let log = Self::new(shared, key, class, LogConfig::default());
        let mut state = log.lock();
        state.grace = Grace::NotBegun;
        let now = log.shared.env.clock.wall();
        let advanced = log.advance_past_compaction(found, now)?;
        let found = advanced.as_ref().unwrap_or(found);
        let keeps_tail = log.keeps_tail(found)?;
        let unsynced = if keeps_tail {
            Unsynced::Kept
        } else if advanced.is_none() && log.overwrites_tail(found) {
            Unsynced::Overwritten
        } else {
            Unsynced::Cut
        };
        log.open_files(&mut state, found, unsynced, now)?;
        if !found.empty && state.directory.is_own {
            log.load_gaps(&mut state, found.log_start, now)?;
            state.date_stand_in();
        }
        let first = state
            .segments
            .front()
            .map_or(state.log_end, |segment| segment.base);
        state.log_start = found.log_start.max(first).min(state.log_end);
        state.checkpoints.recovery_point = if keeps_tail {
            found.state.recovery_point
        } else {
            log.point_at_end(&state)
        };
        state.checkpoints.journaled_point = state.checkpoints.recovery_point;
        if !found.empty {
            log.load_epochs(&mut state)?;
        }
        if state.directory.is_own {
            // If the log was reset, limit the cleaner offset to 0, because the `cleaner-offset` file may date from
            // before the reset.
            let cut = if found.empty { Offset::ZERO } else { found.cut };
            log.load_cleaned(&mut state, cut)?;
        }
        if keeps_tail {
            log.keep_unjournaled_tail(&mut state, found)?;
        }
        log.rebuild_producers(&mut state)?;
        // Request a scrub if there is a snapshot at the log end offset but the active segment's index is empty. The
        // checkpoint that took the snapshot also wrote the indexes, so an empty index is corrupt.
        if state.snapshot_files.newest == Some(state.log_end)
            && let Some(active) = state.segments.back()
            && active.size > INDEXED_BYTES_MIN
            && (active.offsets.len() == 0 || active.times.len() == 0)
        {
            log.request_scrub(active.base);
        }
        let durable_epochs: BTreeSet<_> = state.epochs.entries().iter().copied().collect();
        // The state record comes first, because the journal ignores operations of a log that it does not know.
        let mut known = log.journal_state(&state);
        known.log_start = found.log_start;
        keep(0, Record::State(known))?;
        for append in &found.appends {
            if found.salvaged_from.is_none() || append.base_offset == state.log_end {
                log.redo(&mut state, append, fetch, keep, now)?;
            }
        }
        if unsynced == Unsynced::Overwritten {
            let first = found.state.recovery_point.segment.unwrap_or(found.cut);
            if let Some(segment) = state
                .segments
                .iter_mut()
                .find(|segment| segment.base == first)
            {
                segment.drop_leftover(&log.shared)?;
            }
        }
        // Assign an epoch only if it is newer than the latest known epoch. An older epoch is already known from the
        // replayed batches, and assigning it again would remove the later epochs.
        for (epoch, start) in &found.epochs {
            if state.epochs.latest() < Some(*epoch) {
                state.epochs.assign(*epoch, *start);
            }
        }
        for (epoch, start) in state.epochs.entries().to_vec() {
            if !durable_epochs.contains(&(epoch, start)) {
                state.journal.assigned += 1;
                keep(state.journal.assigned, Record::Epoch { epoch, start })?;
                state.epochs_dirty = true;
            }
        }
        if found.log_start > state.log_end {
            // Only a `quorum-memory` log can end below its journaled log start offset, by losing unsynced records.
            log.apply_reset(&mut state, found.log_start)?;
        }
        state.log_start = state.log_start.max(found.log_start);
        state.journaled_start = state.log_start;
        state.epochs.truncate_start(found.log_start);
        state.durable_end = state.log_end;
        if BrokenVariant::ProducerStateLost.is_active() {
            state.producers = Producers::default();
        }
        if BrokenVariant::OpenTransactionsLost.is_active() {
            state.producers.adopt_transactions(Producers::default());
        }
        let start = state.log_start;
        log.apply_log_start(&mut state, start)?;
        log.written.store(state.journal.assigned, Ordering::Relaxed);
        state.check_invariants();
        drop(state);
        Ok(log)
    }

    /// Records that the surviving operations of this log are in journal file `sequence`.
    pub(crate) fn recovered_into(self: &Arc<Self>, sequence: u64) {
        let mut state = self.lock();
        state.journal.is_created = true;
        let has_rebuilt_index = state.segments.iter().any(|segment| {
            segment
                .aborted
                .as_ref()
                .is_some_and(|index| index.is_dirty())
        });
        if state.journal.assigned > 0 {
            let assigned = state.journal.assigned;
            state.journal.uncovered.push_back((sequence, assigned));
        }
        if state.journal.assigned > 0
            || state.epochs_dirty
            || state.segments.iter().any(|segment| segment.dirty)
            || has_rebuilt_index
        {
            self.list_dirty(&mut state);
        }
    }

    fn redo(
        &self,
        state: &mut State,
        append: &Surviving,
        fetch: &dyn Fn(JournalRange) -> Result<Bytes, FileError>,
        keep: &mut dyn FnMut(u64, Record) -> Result<(), FileError>,
        now: Timestamp,
    ) -> Result<(), Failed> {
        if append.base_offset < state.log_end {
            return Err(Failed::Lost(Loss::Gap {
                log_end: state.log_end,
                base_offset: append.base_offset,
            }));
        }
        let mut batches = fetch(append.batches)?;
        if let Some(upto) = append.upto {
            let end = headers(&batches)
                .take_while(|(_, header)| header.next_offset() <= upto)
                .last()
                .map_or(0, |(at, header)| at + header.size);
            batches.truncate(end);
        }
        if batches.is_empty() {
            return Ok(());
        }
        let batches = Batches::verbatim(batches);
        // The time that the node was down causes no roll, because a full disk could not take the new files.
        if let Some(active) = state.active() {
            active.begun = now.as_millis();
        }
        self.write_batches(state, &batches, now, super::arrival::Arrival::at(now))?;
        state.journal.assigned += 1;
        let base_offset = append.base_offset;
        keep(
            state.journal.assigned,
            Record::Append {
                base_offset,
                batches,
            },
        )?;
        Ok(())
    }

    /// Whether recovery keeps the data after the recovery point. It does so for a `quorum-memory` log, whose appends
    /// are in its files but not in the journal.
    fn keeps_tail(&self, found: &RecoveryPlan) -> Result<bool, FileError> {
        let point = found.state.recovery_point;
        let may = found.state.class == Durability::QuorumMemory
            && !found.empty
            && found.cut >= point.offset;
        if !may || point.segment.is_some() {
            return Ok(may);
        }
        // Nothing was ever synced, so only the `partition.metadata` file can show that the directory belongs to this
        // log.
        Ok(matches!(self.dir_owner()?, DirOwner::Own))
    }

    /// See [`Unsynced::Overwritten`].
    fn overwrites_tail(&self, found: &RecoveryPlan) -> bool {
        let shared = &*self.shared;
        !found.has_removal
            && found.salvaged_from.is_none()
            && found
                .appends
                .first()
                .is_some_and(|append| append.base_offset == found.cut)
            && shared
                .env
                .disk
                .space(&shared.layout.root)
                .is_ok_and(|space| space.total > 0 && space.available < NEARLY_FULL_BYTES)
    }

    /// Opens a segment that was never synced. Its bytes are verified later, and its indexes are rebuilt.
    fn open_untrusted(&self, base: Offset, now: Timestamp) -> Result<Segment, FileError> {
        let disk = &*self.shared.env.disk;
        let mut segment = Segment::open(&self.shared, &self.dir, base, now.as_millis())?;
        segment.offsets.retain_checked(disk, |_| false)?;
        segment.times.retain_checked(disk, |_| false)?;
        segment.size = 0;
        Ok(segment)
    }

    fn cut_at_point(
        &self,
        mut segment: Segment,
        found: &RecoveryPlan,
        unsynced: Unsynced,
    ) -> Result<Segment, Failed> {
        let shared = &*self.shared;
        let point = found.state.recovery_point;
        if segment.size < point.position && found.cut >= point.offset {
            return Err(Failed::Lost(Loss::ShortFile {
                file: file_name(segment.base, ".log"),
                bytes: segment.size,
                durable: point.position,
            }));
        }
        let size = segment.size.min(point.position);
        // Drop the index entries beyond the recovery point, because they were never synced. Validate the earlier
        // entries, because some of them may be unsynced too.
        let disk = &*shared.env.disk;
        let end = point.offset.get() - segment.base.get();
        segment.offsets.retain_checked(disk, |entry| {
            entry.position > 0 && u64::from(entry.position) < point.position
        })?;
        segment
            .times
            .retain_checked(disk, |entry| i64::from(entry.relative) < end)?;
        if unsynced != Unsynced::Cut {
            segment.size = size;
        } else if size < segment.size {
            // Assume that the tail was sent by a zero-copy read, so that the truncation protects the tail's pages.
            // Sockets can outlive a killed process, and may still be sending those pages.
            if segment.size - size >= REGION_TAIL_BYTES_MIN
                && segment.file_to_write(shared)?.is_resident(size, 1)
            {
                segment.assume_sent_zero_copy();
            }
            segment.cut(shared, size, point.offset)?;
        }
        Ok(segment)
    }

    /// Recovers the batches of a `quorum-memory` log, which are not in the journal. Scans all segments from the
    /// recovery point on, and truncates at the first bad batch, as Kafka does.
    fn keep_unjournaled_tail(
        &self,
        state: &mut State,
        found: &RecoveryPlan,
    ) -> Result<(), FileError> {
        let point = found.state.recovery_point;
        let first = state
            .segments
            .iter()
            .position(|segment| point.segment.is_none_or(|last| segment.base == last));
        let Some(first) = first else {
            return Ok(());
        };
        state.log_end = point.offset;
        for at in first..state.segments.len() {
            let base = state.segments[at].base;
            // Even the first segment must start at the expected offset. Unless this segment holds the recovery point,
            // it may not be the real first segment: a crash can lose one segment's directory entry and keep the entry
            // of a later segment.
            let is_start = at == first
                && (base <= state.log_end.max(found.log_start) || found.salvaged_from.is_some());
            let follows = is_start || base == state.log_end;
            if !follows || !self.keep_untrusted(state, at, found.salvaged_from)? {
                let gone = if follows { at + 1 } else { at };
                for segment in state.segments.drain(gone..).collect::<Vec<_>>() {
                    self.remove_segment(segment)?;
                }
                state.directory.names_dirty = true;
                break;
            }
        }
        Ok(())
    }

    /// Verifies the batches that a segment's file has beyond its trusted size, and adds them to the segment. Returns
    /// false if the file had to be truncated.
    fn keep_untrusted(
        &self,
        state: &mut State,
        at: usize,
        synced_end: Option<Offset>,
    ) -> Result<bool, FileError> {
        /// The most headers that are buffered at a time.
        const NOTES_MAX: usize = 4096;
        let shared = &*self.shared;
        let interval = state.config.index_interval_bytes;
        let is_last = at + 1 == state.segments.len();
        let segment = &mut state.segments[at];
        let file = segment.file_to_write(shared)?;
        let trusted_size = segment.size;
        let len = file
            .len()
            .map_err(|e| FileError::new("get the size of", &segment.path, e))?
            .max(trusted_size);
        let mut end = state.log_end;
        let mut good = trusted_size;
        loop {
            let mut notes = Vec::new();
            segment.size = len;
            let stopped = segment.scan(shared)?.batches(good, |_, header, bytes| {
                let fits = notes.len() < NOTES_MAX
                    && header.base_offset >= end
                    && (Some(header.next_offset()) <= synced_end || header.checksum_matches(bytes));
                if fits {
                    end = header.next_offset();
                    notes.push(*header);
                }
                fits
            })?;
            segment.size = good;
            for header in &notes {
                unless_out_of_space(segment.note(shared, header, interval))?;
                if state.epochs.assign(header.leader_epoch, header.base_offset) {
                    state.epochs_dirty = true;
                }
            }
            good = stopped;
            if notes.len() < NOTES_MAX {
                break;
            }
        }
        if good < len {
            segment.cut(shared, good, end)?;
        }
        segment.dirty |= len > trusted_size || len == 0;
        if !is_last {
            unless_out_of_space(segment.finish(shared))?;
        }
        // The file is closed, because a node may have more `quorum-memory` logs than file descriptors.
        segment.close_if_clean(shared);
        state.log_end = end;
        state.checkpoints.since_index_sync += good - trusted_size;
        Ok(good == len)
    }

    /// Loads the greatest timestamp of a segment, using the time index and the batches after the last index entry. If
    /// an index looks wrong, requests a scrub to rebuild the indexes. Returns the offset after the segment's last
    /// batch, or `None` if a corrupt batch makes that offset unknown.
    pub(super) fn reload_timestamps(
        &self,
        segment: &mut Segment,
        is_active: bool,
    ) -> Result<Option<Offset>, FileError> {
        let shared = &*self.shared;
        segment.max_timestamp = segment
            .times
            .last()
            .map(|last| (last.timestamp, segment.base.plus(i64::from(last.relative))));
        // Scan the whole unsynced tail of the active segment, because a crash may have left its offset index and time
        // index with different lengths.
        let trusted_size = if is_active {
            segment.size.saturating_sub(shared.options.index_sync_bytes)
        } else {
            u64::MAX
        };
        let scan = segment.scan(shared)?;
        // Use a low limit, so that the scan skips over larger batches and reads only their headers. After a crash, the
        // tails of all logs are scanned at once, and disk bandwidth is the bottleneck.
        let read_through_max = 64 << 10;
        let mut end = Some(segment.base);
        let mut greatest_from = |position, mut greatest: Option<(i64, Offset)>| {
            let stopped =
                scan.headers_reading_through(read_through_max, position, |header, _| {
                    end = Some(header.next_offset());
                    if greatest.is_none_or(|greatest| header.max_timestamp > greatest.0) {
                        greatest = Some((header.max_timestamp, header.last_offset()));
                    }
                    true
                })?;
            end = end.filter(|_| stopped == scan.size);
            Ok::<_, FileError>(greatest)
        };
        let from = segment.seek(shared, |entry| u64::from(entry.position) <= trusted_size)?;
        let mut greatest = greatest_from(from, segment.max_timestamp)?;
        // The time index of a closed segment ends with the segment's greatest timestamp.
        let mut is_intact = is_active || greatest == segment.max_timestamp;
        if let Some(last) = segment.times.last() {
            let position = segment.seek(shared, |entry| entry.relative <= last.relative)?;
            is_intact &= scan.confirms(segment.base, last, position)?;
            // The time index lacks entries if the scan began after the last time index entry and still found a greater
            // timestamp.
            is_intact &= position >= from || greatest == segment.max_timestamp;
        } else {
            is_intact &= from == 0;
        }
        if !is_intact {
            greatest = greatest_from(0, None)?;
        }
        let has_entries = segment.size > INDEXED_BYTES_MIN || segment.offsets.len() > 0;
        if !is_intact || end.is_none() || (!is_active && from == 0 && has_entries) {
            self.request_scrub(segment.base);
        }
        segment.max_timestamp = greatest;
        segment.load_first_timestamp(shared)?;
        Ok(end)
    }
}
