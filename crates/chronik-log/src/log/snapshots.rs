//! When a log writes producer snapshots, and which of them it keeps. Keeps I7.
//!
//! Each roll writes one, and it stays with its segment, so a truncation replays about one segment.
//! Checkpoints write others to shorten recovery, of which only the newest two stay. A small one goes
//! with the indexes. A large one waits until [`AMORTIZATION`] times its size was appended, and is left
//! to the housekeeper, so that acknowledgements wait only for the sync of those of rolls.

use std::sync::atomic::Ordering;

use chronik_io::fs::OpenMode;
use chronik_types::Offset;

use super::checkpoint::Scope;
use super::{Gate, PartitionLog, State, Written};
use crate::error::FileError;
use crate::index::open_if_there;
use crate::producers;

/// The bytes of log for each byte of a large snapshot: more means fewer writes and a longer recovery.
const AMORTIZATION: u64 = 8;
/// A snapshot is large beyond this fraction of `index_sync_bytes`, and beyond [`SMALL_BYTES`].
const SMALL_FRACTION: u64 = 32;
const SMALL_BYTES: u64 = 512;

/// What has happened to a log since its newest snapshot.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// The size of that snapshot.
    size: u64,
    appended_bytes: u64,
    /// When the first of those bytes was appended, in wall-clock ms.
    first_append: Option<i64>,
    /// The next checkpoint writes one whatever its size.
    is_required: bool,
    /// Those below may have wrong transactions, and do not stay with their segments.
    pub(super) outdated_below: Offset,
}

impl Snapshots {
    pub(super) fn note_appended(&mut self, bytes: u64, now: i64) {
        self.appended_bytes += bytes;
        if bytes > 0 {
            self.first_append.get_or_insert(now);
        }
    }

    /// Requires a snapshot if it lacks an append from before `time`. Returns whether it does.
    pub(super) fn require_if_older(&mut self, time: i64) -> bool {
        let is_old = self.first_append.is_some_and(|first| first < time);
        self.is_required |= is_old;
        is_old
    }

    /// The newest snapshot has this size, and nothing follows it.
    pub(super) fn note_written(&mut self, size: u64) {
        *self = Self {
            size,
            outdated_below: self.outdated_below,
            ..Self::default()
        };
    }

    /// The transactions of the log, which ends at `end`, were derived again.
    pub(super) fn note_outdated(&mut self, end: Offset) {
        (self.is_required, self.outdated_below) = (true, end);
    }
}

/// Whether a checkpoint writes a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SnapshotPlan {
    /// Yes, and the indexes too.
    Write,
    /// If it writes the indexes.
    WithIndexes,
    Skip,
}

impl PartitionLog {
    /// Decides for a checkpoint. Requests another checkpoint for a snapshot that this one must leave out.
    pub(super) fn plan_snapshot(&self, state: &State, scope: Scope) -> SnapshotPlan {
        let (size, interval) = (state.snapshot_size(), self.shared.options.index_sync_bytes);
        let is_large = self.is_large_snapshot(size);
        let is_amortized = state.snapshots.appended_bytes / AMORTIZATION >= size.max(interval);
        let is_closing = self.shared.is_closing.load(Ordering::Relaxed);
        let is_due = state.snapshots.is_required || (is_large && (is_amortized || is_closing));
        match (is_due, is_large) {
            (true, true) if scope == Scope::Commit => {
                self.shared.housekeeper.request_checkpoint();
                SnapshotPlan::Skip
            }
            (true, _) => SnapshotPlan::Write,
            (false, true) => SnapshotPlan::Skip,
            (false, false) => SnapshotPlan::WithIndexes,
        }
    }

    fn is_large_snapshot(&self, size: u64) -> bool {
        size > (self.shared.options.index_sync_bytes / SMALL_FRACTION).max(SMALL_BYTES)
    }

    /// Whether the log has producers, and a start would load many of them.
    pub(super) fn has_large_producer_state(&self, state: &State) -> bool {
        !state.producers.is_empty() && self.is_large_snapshot(state.snapshot_size())
    }

    /// Writes the producers' state at the log's end into the page cache.
    pub(super) fn write_snapshot(&self, state: &mut State) -> Result<Written, FileError> {
        let end = state.log_end;
        let path = self.dir.join(producers::file_name(end));
        if state.snapshot_at == Some(end)
            && let Some(file) = open_if_there(&*self.shared.env.disk, &path, OpenMode::ReadWrite)?
        {
            // It may be synced, and would be no more if it were written again.
            return Ok((path, file, 0));
        }
        self.drop_expired_producers(state);
        let indexes = self.flush_transaction_indexes(state)?;
        let now = self.shared.env.clock.wall().as_millis();
        let bytes = producers::encode(
            &state.producers,
            &indexes,
            state.unverified().is_some(),
            now,
        );
        let written = self.write_whole(&producers::file_name(end), bytes)?;
        // The newest that is synced stays: should a crash tear those after it, it is used.
        // Recovery keeps none beyond the point that it finds in the journal.
        if state.journaled_point == state.recovery_point
            && let Some(synced) = state.synced_snapshot.take()
        {
            self.prune_snapshots(state, synced)?;
        }
        state.names_dirty = true;
        Ok(written)
    }

    /// Removes the snapshots below an offset, except for those at the base offsets of segments. Of these
    /// it keeps one per size of a snapshot, so that they take no more space than the log does.
    fn prune_snapshots(&self, state: &State, below: Offset) -> Result<(), FileError> {
        let [mut unused] = self.list_offsets([".snapshot"])?;
        let mut since_kept = u64::MAX;
        for segment in &state.segments {
            if since_kept >= state.snapshot_size()
                && segment.base >= state.snapshots.outdated_below
                && unused.remove(&segment.base)
            {
                since_kept = 0;
            }
            since_kept = since_kept.saturating_add(segment.size);
        }
        for taken_at in unused.range(..below) {
            self.remove_if_there(&producers::file_name(*taken_at))?;
        }
        Ok(())
    }

    /// Called before a compaction rewrites the log below `upto`. It may remove the markers of transactions
    /// that are open in the snapshots there, which a replay would then never end.
    pub(super) fn remove_snapshots_to_compact(&self, upto: Offset) -> Result<(), FileError> {
        let state = self.lock();
        // A directory of this name may already be another topic's.
        if state.gate == Gate::Deleted {
            return Ok(());
        }
        let below = state.snapshot_at.map_or(upto, |newest| newest.min(upto));
        self.remove_snapshots(Offset::ZERO, below)
    }

    /// Removes snapshots taken above `from` (or at it, if it is 0) and below `below`.
    pub(super) fn remove_snapshots(&self, from: Offset, below: Offset) -> Result<(), FileError> {
        let [snapshots] = self.list_offsets([".snapshot"])?;
        for taken_at in snapshots {
            if taken_at < below && (taken_at > from || from == Offset::ZERO) {
                self.remove_if_there(&producers::file_name(taken_at))?;
            }
        }
        Ok(())
    }
}

impl State {
    /// The snapshot at the log end is in the page cache. `size` is 0 if it was there already.
    pub(super) fn note_snapshot(&mut self, size: u64) {
        self.snapshot_at = Some(self.log_end);
        let size = if size > 0 { size } else { self.snapshots.size };
        self.snapshots.note_written(size);
    }

    /// Has the next checkpoint write a snapshot even over the one at the log end. Only for a log without
    /// producers, because a crash may tear the file.
    pub(super) fn require_empty_snapshot(&mut self) {
        self.snapshot_at = None;
        self.snapshots.is_required = true;
    }

    /// An estimate for the next snapshot.
    fn snapshot_size(&self) -> u64 {
        let least = producers::encoded_bytes_min(&self.producers);
        least.max(self.snapshots.size)
    }
}
