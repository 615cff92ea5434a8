//! Derives a log's transaction indexes and open transactions from its batches. Upholds invariants I8 and I13.
//!
//! Recovery and truncation keep each index file that matches its digest in the producer snapshot. They then replay the
//! batches after the snapshot. The whole log is replayed in three cases:
//! - An index file does not match its digest.
//! - A read finds a corrupt block in an index.
//! - A repair has replaced transactional batches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_types::Offset;

use crate::batch::{HEADER_BYTES, Header, headers};
use crate::error::{FileError, tolerate_failed_deletion, unless_out_of_space};
use crate::log::scan::SegmentScan;
use crate::log::segment::file_name;
use crate::log::{Damage, Gate, LogRead, PartitionLog, State};
use crate::producers::Producers;
use crate::transactions::{AbortedTransaction, ControlRecord, IndexDigest, TransactionIndex};

/// A rebuild reads at most this much of the active segment under the log's lock.
const LOCKED_BYTES_MAX: u64 = 1 << 20;

/// Applies stored batches to a producer state, reading only their headers and the markers.
#[derive(Debug)]
pub(in crate::log) struct Replay {
    pub(in crate::log) producers: Producers,
    /// Batches that end at or below this offset are skipped.
    from: Offset,
    /// The end of the last batch that was applied.
    next: Offset,
    /// An upper bound on the time at which the batches were written, in wall-clock milliseconds.
    pub(in crate::log) now: i64,
    aborted: Vec<AbortedTransaction>,
    has_transactions: bool,
    /// See `Transactions::unverified`.
    unverified: Option<Range<Offset>>,
    corrupt_segments: BTreeSet<Offset>,
}

impl Replay {
    pub(in crate::log) fn new(producers: Producers, from: Offset, now: i64) -> Self {
        Self {
            has_transactions: producers.first_open_transaction().is_some(),
            producers,
            from,
            next: Offset::ZERO,
            now,
            aborted: Vec::new(),
            unverified: None,
            corrupt_segments: BTreeSet::new(),
        }
    }

    /// Replays a segment from `position` on. `offsets` is the segment's offset range.
    pub(in crate::log) fn read(
        &mut self,
        scan: &SegmentScan,
        position: u64,
        offsets: &Range<Offset>,
    ) -> Result<(), FileError> {
        let stopped = scan.headers(position, |header, bytes| {
            self.apply(header, bytes, offsets);
            true
        })?;
        if stopped < scan.size {
            self.note_corrupt(offsets);
        }
        Ok(())
    }

    fn apply(&mut self, header: &Header, bytes: &[u8], segment: &Range<Offset>) {
        self.has_transactions |= header.is_transactional();
        let is_in_order = header.base_offset >= self.next.max(segment.start)
            && header.next_offset() <= segment.end;
        if is_in_order && (!header.is_control() || header.checksum_matches(bytes)) {
            self.next = header.next_offset();
        } else {
            self.note_corrupt(segment);
            // A corrupt batch is still applied if it is not transactional and starts within the segment, because its
            // sequence numbers help to detect duplicates.
            if header.is_transactional() || !segment.contains(&header.base_offset) {
                return;
            }
        }
        if header.next_offset() > self.from {
            let control = ControlRecord::parse(header, &bytes[HEADER_BYTES..]);
            let aborted = self.producers.note(header, control, self.now);
            self.aborted.extend(aborted);
        }
    }

    /// Marks the outcomes of transactions as unknown, starting at the oldest open transaction. The unreadable batches
    /// may have ended any of the open transactions.
    fn note_corrupt(&mut self, segment: &Range<Offset>) {
        let open = self.producers.first_open_transaction();
        let start = open.map_or(segment.start, |open| open.min(segment.start));
        self.unverified = Some(hull(self.unverified.take(), start..segment.end));
        self.corrupt_segments.insert(segment.start);
    }
}

/// A transaction index whose file exists.
#[derive(Debug)]
pub(in crate::log) struct IndexFile {
    /// The offset range of the segment that the index belongs to.
    pub(in crate::log) offsets: Range<Offset>,
    pub(in crate::log) in_memory: Option<IndexDigest>,
}

/// The transaction indexes that match a producer snapshot, keyed by segment base offset.
#[derive(Debug)]
pub(in crate::log) struct MatchedIndexes {
    /// The indexes to keep. `None` means that the index in memory is kept.
    kept: BTreeMap<Offset, Option<Box<TransactionIndex>>>,
    unused: Vec<Offset>,
    /// Whether `kept` contains every index that the snapshot needs.
    pub(in crate::log) is_intact: bool,
}

/// The values needed to undo [`PartitionLog::begin_transaction_repair`].
#[derive(Debug)]
pub(in crate::log) struct RepairUndo {
    unverified: Option<Range<Offset>>,
    version: u64,
}

impl PartitionLog {
    /// Replays the batches from a position in the segment `first` to the end of the log.
    fn replay_to_end(
        &self,
        state: &mut State,
        replay: &mut Replay,
        (first, position): (usize, u64),
    ) -> Result<(), FileError> {
        for at in first..state.segments.len() {
            let start = if at == first { position } else { 0 };
            let offsets = state.offsets_of(at);
            replay.read(&state.segments[at].scan(&self.shared)?, start, &offsets)?;
        }
        Ok(())
    }

    /// Finds the indexes that match the digests in a snapshot, without changing anything. An index file is read only if
    /// the index in memory does not match. The log has no aborted records below `floor`, so an index that ends below
    /// `floor` is not needed.
    pub(in crate::log) fn match_transaction_indexes(
        &self,
        files: Vec<IndexFile>,
        taken_at: Offset,
        mut expected: BTreeMap<Offset, IndexDigest>,
        floor: Offset,
    ) -> Result<MatchedIndexes, FileError> {
        let is_obsolete = |digest: &IndexDigest| digest.entries == 0 || digest.last_offset < floor;
        let mut matched = MatchedIndexes {
            kept: BTreeMap::new(),
            unused: Vec::new(),
            is_intact: true,
        };
        for IndexFile { offsets, in_memory } in files {
            let base = offsets.start;
            let wanted = expected
                .get(&base)
                .copied()
                .filter(|digest| digest.entries > 0);
            let (found, loaded) = if wanted.is_some() && in_memory == wanted {
                (wanted, None)
            } else {
                let path = self.dir.join(file_name(base, ".txnindex"));
                let offsets = base..offsets.end.min(taken_at);
                match TransactionIndex::load(&*self.shared.env.disk, path, offsets) {
                    Err(error) if error.is_device_failure() => (None, None),
                    Err(error) => return Err(error),
                    Ok(index) => (Some(index.digest()), Some(Box::new(index))),
                }
            };
            if wanted.is_some() && found == wanted {
                expected.remove(&base);
                matched.kept.insert(base, loaded);
            } else {
                matched.is_intact &= found.as_ref().is_none_or(is_obsolete);
                matched.unused.push(base);
            }
        }
        matched.is_intact &= expected.values().all(is_obsolete);
        Ok(matched)
    }

    /// Installs the matched indexes, and removes all others from memory and from the disk.
    pub(in crate::log) fn install_transaction_indexes(
        &self,
        state: &mut State,
        mut matched: MatchedIndexes,
    ) -> Result<(), FileError> {
        let mut aborted_end = Offset::ZERO;
        for segment in &mut state.segments {
            match matched.kept.remove(&segment.base) {
                Some(Some(loaded)) => {
                    loaded.truncate_file(&*self.shared.env.disk)?;
                    segment.aborted = Some(loaded);
                }
                Some(None) => {}
                // Remove this index's file too, even if it was not listed: a checkpoint may have written it since the
                // directory was read.
                None => matched
                    .unused
                    .extend(segment.aborted.take().map(|_| segment.base)),
            }
            if let Some(index) = &segment.aborted {
                aborted_end = index.digest().last_offset.next();
            }
        }
        for base in matched.unused {
            tolerate_failed_deletion(self.remove_if_exists(&file_name(base, ".txnindex")))?;
        }
        state.transactions.aborted_end = aborted_end;
        state.transactions.unverified = None;
        state.transactions.invalidate_views();
        Ok(())
    }

    /// Adds the aborted transactions that a replay found to the indexes, and returns the replayed producer state.
    pub(in crate::log) fn finish_replay(&self, state: &mut State, replay: Replay) -> Producers {
        for aborted in replay.aborted {
            self.index_aborted(state, aborted);
        }
        if replay.has_transactions || state.transactions.aborted_end > state.log_start {
            state.transactions.unverified = replay.unverified;
            state.directory.gaps.has_replayed_transactions = true;
            for base in replay.corrupt_segments {
                self.request_scrub(base);
            }
        }
        replay.producers
    }

    /// Replaces the indexes and the open transactions with the results of a replay of the whole log.
    pub(in crate::log) fn replace_transactions(
        &self,
        state: &mut State,
        mut replay: Replay,
    ) -> Result<(), FileError> {
        let indexed = state.segments.iter().filter(|s| s.aborted.is_some());
        for base in indexed.map(|segment| segment.base) {
            self.remove_if_exists(&file_name(base, ".txnindex"))?;
        }
        state.forget_aborted();
        replay.has_transactions = true;
        let replayed = self.finish_replay(state, replay);
        state.producers.adopt_transactions(replayed);
        // A replay does not notice that a segment is missing. The transactions before a missing segment are therefore
        // marked as unverified here.
        if let Some(end) = state
            .findings
            .values()
            .map(|finding| finding.upto)
            .rfind(|end| state.is_segment_base(*end))
        {
            state.doubt_transactions_below(end);
        }
        state.charge_producers();
        // The next checkpoint writes a snapshot with the new digests.
        state.snapshot_files.newest = None;
        state.snapshots.note_outdated(state.log_end);
        state.checkpoints.since_index_sync = self.shared.options.index_sync_bytes;
        state.directory.names_dirty = true;
        unless_out_of_space(self.flush_transaction_indexes(state)).map(drop)
    }

    /// Writes all entries to the page cache, and returns the digests by segment.
    pub(in crate::log) fn flush_transaction_indexes(
        &self,
        state: &mut State,
    ) -> Result<BTreeMap<Offset, IndexDigest>, FileError> {
        let mut digests = BTreeMap::new();
        for segment in &mut state.segments {
            if let Some(index) = &mut segment.aborted {
                index.flush(&*self.shared.env.disk)?;
                digests.insert(segment.base, index.digest());
            }
        }
        Ok(digests)
    }

    pub(in crate::log) fn report_rebuilt_transaction_index(&self) {
        let rebuilt = &self.shared.integrity.indexes_rebuilt;
        rebuilt.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(
            event = "index_rebuilt",
            path = %self.dir.display(),
            "rebuilt the partition's transaction indexes, one of which was missing, corrupt or stale"
        );
    }

    /// Replays the whole log while appends and reads continue. May wait for the disk. Returns false if another thread
    /// is already replaying the log, or if the log was closed.
    pub(in crate::log) fn rebuild_transactions(self: &Arc<Self>) -> Result<bool, FileError> {
        if std::mem::replace(&mut self.lock().transactions.is_rebuilding, true) {
            return Ok(false);
        }
        loop {
            match self.try_rebuild() {
                Ok(Attempt::Done) => return Ok(true),
                Ok(Attempt::Changed) => {}
                ended @ (Ok(Attempt::Closed) | Err(_)) => {
                    self.lock().transactions.is_rebuilding = false;
                    return ended.map(|_| false);
                }
            }
        }
    }

    fn try_rebuild(self: &Arc<Self>) -> Result<Attempt, FileError> {
        let mut state = self.lock();
        let versions = |state: &State| (state.changes.rewrites, state.transactions.version);
        let began = versions(&state);
        let now = self.shared.env.clock.wall().as_millis();
        let mut replay = Replay::new(Producers::default(), state.log_start, now);
        let mut at = state.segment_of(state.log_start).unwrap_or(0);
        let mut position = 0;
        while at < state.segments.len() {
            let is_active = at + 1 == state.segments.len();
            let left = state.segments[at].size - position;
            if state.gate == Gate::Deleted || (is_active && left <= LOCKED_BYTES_MAX) {
                break;
            }
            if left == 0 {
                at += 1;
                position = 0;
                continue;
            }
            let offsets = state.offsets_of(at);
            let scan = state.segments[at].scan(&self.shared)?;
            drop(state);
            let read = replay.read(&scan, position, &offsets);
            state = self.lock();
            // Look up the segment's position in the list again. While the lock was released, retention may have removed
            // this segment or earlier segments.
            match state.segment_of(offsets.start) {
                Some(moved) if versions(&state) == began => (at, position) = (moved, scan.size),
                _ => return Ok(Attempt::Changed),
            }
            read?;
        }
        let is_closing = self.shared.is_closing.load(Ordering::Relaxed);
        if is_closing || matches!(state.gate, Gate::Deleted | Gate::Offline) {
            return Ok(Attempt::Closed);
        }
        self.replay_to_end(&mut state, &mut replay, (at, position))?;
        self.replace_transactions(&mut state, replay)?;
        self.list_dirty(&mut state);
        // Install the result and clear the flags without releasing the lock in between, so that a later repair starts a
        // new rebuild.
        state.transactions.is_rebuilding = false;
        state.transactions.is_rebuild_due = false;
        Ok(Attempt::Done)
    }

    /// Prepares the transaction state for a repair, which replaces a corrupt range with batches from another replica.
    ///
    /// Compaction may have removed aborted records and their index entries from this log, and the other replica's
    /// batches may bring those records back. If that is possible, the range is marked as unverified until the indexes
    /// are rebuilt.
    pub(in crate::log) fn begin_transaction_repair(
        &self,
        damage: &Damage,
        intact: &LogRead,
    ) -> RepairUndo {
        let mut state = self.lock();
        // An empty batch counts as transactional, because it may stand for dropped records and markers.
        let has_filler = headers(&intact.batches).any(|(_, header)| header.count == 0);
        let is_transactional =
            has_filler || headers(&intact.batches).any(|(_, header)| header.is_transactional());
        // An empty batch may replace an abort marker that an index still lists. Consumers would then never see the end
        // of the aborted transaction, and would skip all later records from the same producer.
        let may_drop_aborted = has_filler && state.transactions.aborted_end > damage.offsets.start;
        // A rebuild is also due if an open transaction starts in the corrupt range. An earlier replay may have derived
        // that transaction from a corrupt header.
        let open = state.producers.first_open_transaction();
        let is_due = is_transactional || open.is_some_and(|first| damage.offsets.contains(&first));
        let may_restore_aborted = is_transactional
            && (state.may_have_gaps() || state.is_segment_base(damage.offsets.end));
        let transactions = &mut state.transactions;
        transactions.is_rebuild_due |= is_due;
        let unverified = transactions.unverified.clone();
        if may_restore_aborted || may_drop_aborted {
            transactions.unverified = Some(hull(unverified.clone(), damage.offsets.clone()));
            transactions.invalidate_views();
        }
        let version = transactions.version;
        RepairUndo {
            unverified,
            version,
        }
    }

    /// Undoes [`Self::begin_transaction_repair`] after a failed repair, unless the indexes have changed since.
    pub(in crate::log) fn undo_transaction_repair(&self, undo: RepairUndo) {
        let transactions = &mut self.lock().transactions;
        if transactions.version == undo.version {
            transactions.unverified = undo.unverified;
        }
    }

    /// Whether [`Self::rebuild_transactions`] must run after a completed repair.
    ///
    /// If no range is unverified, the current state may be correct. The rebuild then waits until all corrupt ranges are
    /// repaired, because a replay could not read the ranges that are still corrupt.
    pub(in crate::log) fn needs_transaction_rebuild(&self) -> bool {
        let state = self.lock();
        let is_due = state.transactions.is_rebuild_due && state.findings.is_empty();
        is_due || state.unverified().is_some()
    }
}

/// How an attempt to rebuild ended.
enum Attempt {
    Done,
    /// Batches that the attempt had read were removed or replaced.
    Changed,
    Closed,
}

impl State {
    /// The offsets that a segment may hold.
    pub(in crate::log) fn offsets_of(&self, at: usize) -> Range<Offset> {
        let next = self.segments.get(at + 1);
        self.segments[at].base..next.map_or(self.log_end, |next| next.base)
    }

    fn is_segment_base(&self, offset: Offset) -> bool {
        self.segment_of(offset)
            .is_some_and(|at| self.segments[at].base == offset)
    }

    /// Marks the outcomes of all transactions below `end` as unknown until the log is repaired. Used when markers below
    /// `end` are missing.
    pub(in crate::log) fn doubt_transactions_below(&mut self, end: Offset) {
        self.transactions.unverified = Some(hull(
            self.transactions.unverified.take(),
            self.log_start.min(end)..end,
        ));
        self.transactions.invalidate_views();
    }

    /// Empties the indexes in memory.
    pub(in crate::log) fn forget_aborted(&mut self) {
        for segment in &mut self.segments {
            segment.aborted = None;
        }
        self.transactions.aborted_end = Offset::ZERO;
        self.transactions.unverified = None;
        self.transactions.invalidate_views();
    }
}

/// The smallest range that contains both ranges.
fn hull(known: Option<Range<Offset>>, added: Range<Offset>) -> Range<Offset> {
    match known {
        Some(known) => known.start.min(added.start)..known.end.max(added.end),
        None => added,
    }
}
