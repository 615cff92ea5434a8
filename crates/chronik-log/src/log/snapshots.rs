//! When a log writes producer snapshots, and which of them it keeps. Upholds invariant I7.
//!
//! A small snapshot is written under the log's lock, at each roll and at each checkpoint that writes the indexes. A
//! large snapshot is written only by the housekeeper's checkpoints, without the lock (see the `large` module). It is
//! written only after the log has appended [`AMORTIZATION`] times the snapshot's size.
//!
//! Acknowledgements never wait for a snapshot, but deletion and compaction do. A closed segment stays unchanged until a
//! snapshot contains the state of the producers that wrote to the segment. That snapshot must be at a committed offset,
//! because a truncation removes the snapshots above the truncation offset.
//!
//! The first snapshot of each segment is kept as long as the segment, so a truncation replays about one segment. Of the
//! other snapshots, only the newest two are kept.

mod large;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use chronik_io::fs::OpenMode;
use chronik_types::{Durability, Offset};

pub(super) use large::LargeSnapshot;

use super::checkpoint::Scope;
use super::{Gate, PartitionLog, State, Written};
use crate::error::{FileError, tolerate_failed_deletion, unless_out_of_space};
use crate::index::open_if_exists;
use crate::producers;

/// The bytes that must be appended for each byte of a large snapshot. A higher value means fewer writes and a longer
/// recovery.
const AMORTIZATION: u64 = 8;
/// A snapshot is large if it exceeds both `index_sync_bytes` divided by this number and [`SMALL_BYTES`].
const SMALL_FRACTION: u64 = 32;
const SMALL_BYTES: u64 = 512;

/// What has happened to a log since its newest snapshot.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// The size of the newest snapshot.
    size: u64,
    appended_bytes: u64,
    /// The time of the first append since the newest snapshot, in wall-clock ms.
    first_append: Option<i64>,
    /// Whether the next checkpoint must write a snapshot, whatever its size.
    is_required: bool,
    /// Snapshots below this offset may have wrong transaction state. They are therefore not kept for the lifetime of
    /// their segments.
    pub(super) outdated_below: Offset,
    /// A snapshot covers the batches below this offset, so they are not needed to rebuild the producer state. A restart
    /// or a truncation finds a snapshot at this offset, unless the disk was too full to write the snapshot. The value
    /// is `None` as long as every roll has written a snapshot.
    covered_upto: Option<Offset>,
    /// The durable snapshots above `covered_upto`, which are not known to be committed.
    uncommitted: BTreeSet<Offset>,
    /// The snapshot files for which pruning has not yet decided whether to keep them. `None` until the directory has
    /// been listed.
    undecided: Option<BTreeSet<Offset>>,
    /// The newest snapshot that pruning has decided to keep for the lifetime of its segment.
    last_kept: Option<Offset>,
}

impl Snapshots {
    pub(super) fn note_appended(&mut self, bytes: u64, now: i64) {
        self.appended_bytes += bytes;
        if bytes > 0 {
            self.first_append.get_or_insert(now);
        }
    }

    /// Requires a new snapshot if an append from before `time` is not included in the newest snapshot. Returns whether
    /// such an append exists.
    pub(super) fn require_if_older(&mut self, time: i64) -> bool {
        let is_old = self.first_append.is_some_and(|first| first < time);
        self.is_required |= is_old;
        is_old
    }

    /// Whether the batches below `end` are no longer needed for the producer state.
    pub(super) fn covers(&self, end: Offset) -> bool {
        self.covered_upto.is_none_or(|upto| end <= upto)
    }

    /// Whether [`Self::covers`] holds already, or will hold once a durable snapshot is committed.
    fn will_cover(&self, end: Offset) -> bool {
        self.covers(end) || self.uncommitted.last().is_some_and(|at| end <= *at)
    }

    /// Requires a new snapshot, unless an existing snapshot covers or will cover the batches below `end`. Returns true
    /// if the requirement is new.
    pub(super) fn require_to_cover(&mut self, end: Offset) -> bool {
        !self.will_cover(end) && !std::mem::replace(&mut self.is_required, true)
    }

    /// Counts the durable snapshots up to `high_watermark` as committed, because no truncation goes below the high
    /// watermark.
    pub(super) fn note_committed(&mut self, high_watermark: Offset) {
        if let Some(at) = self.uncommitted.range(..=high_watermark).next_back() {
            self.cover(*at);
        }
    }

    fn note_durable(&mut self, taken_at: Offset) {
        if !self.covers(taken_at) {
            self.uncommitted.insert(taken_at);
        }
    }

    /// Records that the batches below `end` are no longer needed for the producer state.
    pub(super) fn cover(&mut self, end: Offset) {
        self.covered_upto = self.covered_upto.map(|upto| upto.max(end));
        self.uncommitted.retain(|at| *at > end);
    }

    /// Resets the state after a start, a truncation or a reset. `size` is the size of the newest remaining snapshot.
    pub(super) fn note_replaced(&mut self, size: u64) {
        *self = Self {
            size,
            outdated_below: self.outdated_below,
            covered_upto: self.covered_upto.map(|_| Offset::ZERO),
            ..Self::default()
        };
    }

    /// Marks the existing snapshots as outdated, because the log's transactions were rebuilt. `end` is the log end
    /// offset.
    pub(super) fn note_outdated(&mut self, end: Offset) {
        self.is_required = true;
        self.outdated_below = end;
        self.undecided = None;
        self.last_kept = None;
    }

    fn note_file(&mut self, taken_at: Offset) {
        if let Some(undecided) = &mut self.undecided {
            undecided.insert(taken_at);
        }
    }
}

/// Whether a checkpoint writes a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SnapshotPlan {
    /// The checkpoint writes a snapshot and the indexes.
    Write,
    /// Like `Write`, but the snapshot is written without the log's lock.
    WriteLarge,
    /// The checkpoint writes a snapshot only if it writes the indexes.
    WithIndexes,
    Skip,
}

impl PartitionLog {
    /// Decides whether a checkpoint writes a snapshot. A checkpoint with `Scope::Commit` never writes a large snapshot.
    /// If a large snapshot is due during such a checkpoint, this method requests another checkpoint to write it.
    pub(super) fn plan_snapshot(&self, state: &State, scope: Scope) -> SnapshotPlan {
        // A `quorum-memory` log normally skips the snapshot, because a snapshot would cost an extra sync of the active
        // segment. The snapshot is not skipped if everything is being synced, or if a roll did not write its snapshot.
        let is_synced = scope == Scope::Everything || state.class == Durability::QuorumFsync;
        if !is_synced && !state.lacks_roll_snapshot() {
            return SnapshotPlan::Skip;
        }
        let size = state.snapshot_size();
        let interval = self.shared.options.index_sync_bytes;
        let is_large = self.is_large_snapshot(size);
        let is_amortized = state.snapshots.appended_bytes / AMORTIZATION >= size.max(interval);
        let is_closing = self.shared.is_closing.load(Ordering::Relaxed);
        let is_due = state.snapshots.is_required || (is_large && (is_amortized || is_closing));
        match (is_due, is_large) {
            (true, true) if scope == Scope::Commit => {
                self.shared.housekeeper.request_checkpoint();
                SnapshotPlan::Skip
            }
            (true, true) => SnapshotPlan::WriteLarge,
            (true, false) => SnapshotPlan::Write,
            (false, false) if is_synced => SnapshotPlan::WithIndexes,
            (false, _) => SnapshotPlan::Skip,
        }
    }

    /// Writes a snapshot when the active segment is rolled. A large snapshot is skipped. In that case, the closed
    /// segment is kept until a checkpoint has written a snapshot.
    pub(super) fn snapshot_for_roll(&self, state: &mut State) -> Result<(), FileError> {
        if self.is_large_snapshot(state.snapshot_size()) {
            let base = state.segments.back().map(|closed| closed.base);
            state.snapshots.covered_upto = state.snapshots.covered_upto.or(base);
        } else if let Some(snapshot) = unless_out_of_space(self.write_snapshot(state))? {
            state.note_snapshot(snapshot.2);
            state.snapshot_files.rolled = Some(snapshot);
        }
        Ok(())
    }

    /// Keeps segments from being deleted until a snapshot covers them, if the log's snapshots are or were large. Called
    /// after the producer state was rebuilt, because earlier rolls may have skipped their snapshots.
    pub(super) fn limit_deletion_to_snapshot(&self, state: &mut State) {
        if state.snapshots.covered_upto.is_some() || self.is_large_snapshot(state.snapshot_size()) {
            state.snapshots.covered_upto = Some(Offset::ZERO);
            let synced = state.snapshot_files.synced.unwrap_or(Offset::ZERO);
            state.snapshots.note_durable(synced);
        }
    }

    /// Reports the high watermark, so that the snapshots up to it count as committed and retention can delete the
    /// segments that they cover. A follower needs this call, because it applies retention with an offset below its high
    /// watermark.
    pub fn note_committed(&self, high_watermark: Offset) {
        self.lock().snapshots.note_committed(high_watermark);
    }

    fn is_large_snapshot(&self, size: u64) -> bool {
        size > (self.shared.options.index_sync_bytes / SMALL_FRACTION).max(SMALL_BYTES)
    }

    /// Whether the log has producers, and so many that their snapshot counts as large.
    pub(super) fn has_large_producer_state(&self, state: &State) -> bool {
        !state.producers.is_empty() && self.is_large_snapshot(state.snapshot_size())
    }

    /// Writes the producers' state at the log's end into the page cache.
    pub(super) fn write_snapshot(&self, state: &mut State) -> Result<Written, FileError> {
        let end = state.log_end;
        let path = self.dir.join(producers::file_name(end));
        if state.snapshot_files.newest == Some(end)
            && let Some(file) = open_if_exists(&*self.shared.env.disk, &path, OpenMode::ReadWrite)?
        {
            // Reuse the existing snapshot at this offset. It may already be synced, and rewriting it would make it
            // unsynced again.
            return Ok((path, file, 0));
        }
        self.drop_expired_producers(state, self.configured_expiration_ms());
        let indexes = self.flush_transaction_indexes(state)?;
        let now = self.shared.env.clock.wall().as_millis();
        let bytes = producers::encode(
            &state.producers,
            &indexes,
            state.unverified().is_some(),
            now,
        );
        let written = self.write_whole(&producers::file_name(end), bytes)?;
        state.snapshots.note_file(end);
        self.prune_snapshots(state)?;
        state.directory.names_dirty = true;
        Ok(written)
    }

    /// Removes old snapshots. The following snapshots are kept: the newest synced snapshot, the snapshot that covers
    /// the closed segments, and all snapshots after either of them. A snapshot is also kept if `stays_with_segment` is
    /// true for it.
    fn prune_snapshots(&self, state: &mut State) -> Result<(), FileError> {
        // The newest synced snapshot is kept as a fallback, in case a crash tears the later snapshots. Pruning waits
        // until the current recovery point is journaled, because recovery discards the snapshots beyond the journaled
        // recovery point.
        let is_journaled = state.checkpoints.journaled_point == state.checkpoints.recovery_point;
        let Some(synced) = state.snapshot_files.synced.take_if(|_| is_journaled) else {
            return Ok(());
        };
        let mut older = match state.snapshots.undecided.take() {
            Some(undecided) => undecided,
            None => {
                state.snapshots.last_kept = None;
                let [listed] = self.list_offsets([".snapshot"])?;
                listed
            }
        };
        let covered_upto = state.snapshots.covered_upto;
        let newer = older.split_off(&covered_upto.map_or(synced, |upto| upto.min(synced)));
        for taken_at in older {
            if state.stays_with_segment(taken_at) {
                state.snapshots.last_kept = Some(taken_at);
            } else {
                self.remove_snapshot(state, taken_at)?;
            }
        }
        state.snapshots.undecided = Some(newer);
        Ok(())
    }

    fn remove_snapshot(&self, state: &State, taken_at: Offset) -> Result<(), FileError> {
        let name = producers::file_name(taken_at);
        tolerate_failed_deletion(
            if state.snapshot_size() > self.shared.options.delete_step_bytes {
                self.delete_file_later(&name)
            } else {
                self.remove_if_exists(&name)
            },
        )
    }

    /// Removes the snapshots below the log's first segment. Deleting a segment removes only the snapshot at its base
    /// offset, so snapshots at other offsets can remain.
    pub(super) fn remove_snapshots_of_deleted_segments(&self) -> Result<(), FileError> {
        if self.lock().snapshots.covered_upto.is_none() {
            return Ok(());
        }
        let [snapshots] = self.list_offsets([".snapshot"])?;
        let state = self.lock();
        // Stop unless the log is open. If it was deleted, a directory of this name may already belong to another topic.
        let Some(first) = state.segments.front().filter(|_| state.gate == Gate::Open) else {
            return Ok(());
        };
        let mut unusable = snapshots.range(..first.base);
        unusable.try_for_each(|taken_at| self.remove_snapshot(&state, *taken_at))
    }

    /// Removes old snapshots before a compaction rewrites the log below `upto`. Those snapshots may list open
    /// transactions whose markers the compaction removes. A replay from such a snapshot would leave these transactions
    /// open forever.
    pub(super) fn remove_snapshots_to_compact(&self, upto: Offset) -> Result<(), FileError> {
        let state = self.lock();
        // Stop if the log was deleted, because a directory of this name may already belong to another topic.
        if state.gate == Gate::Deleted {
            return Ok(());
        }
        let below = state
            .snapshot_files
            .newest
            .map_or(upto, |newest| newest.min(upto));
        self.remove_snapshots(Offset::ZERO, below)
    }

    /// Removes the snapshots whose offsets lie strictly between `from` and `below`. If `from` is 0, a snapshot at
    /// offset 0 is removed too.
    pub(super) fn remove_snapshots(&self, from: Offset, below: Offset) -> Result<(), FileError> {
        let [snapshots] = self.list_offsets([".snapshot"])?;
        for taken_at in snapshots {
            if taken_at < below && (taken_at > from || from == Offset::ZERO) {
                self.remove_if_exists(&producers::file_name(taken_at))?;
            }
        }
        Ok(())
    }
}

impl State {
    /// Records that the snapshot at the log end offset is in the page cache. `size` is 0 if the file existed already.
    pub(super) fn note_snapshot(&mut self, size: u64) {
        self.snapshot_files.newest = Some(self.log_end);
        let snapshots = &mut self.snapshots;
        snapshots.size = if size > 0 { size } else { snapshots.size };
        snapshots.appended_bytes = 0;
        snapshots.first_append = None;
        snapshots.is_required = false;
    }

    /// Called when the journal has a new recovery point. A restart can now use the synced snapshots up to that point.
    pub(super) fn note_journaled_snapshot(&mut self) {
        let usable = self.checkpoints.journaled_point.offset;
        if let Some(synced) = self.snapshot_files.synced.filter(|at| *at <= usable) {
            self.snapshots.note_durable(synced);
        }
    }

    /// Whether a closed segment contains producer state that is not yet in any durable snapshot.
    pub(super) fn lacks_roll_snapshot(&self) -> bool {
        let active = self.segments.back();
        active.is_some_and(|active| !self.snapshots.will_cover(active.base))
    }

    /// Whether a snapshot is kept because it is the first snapshot of its segment. If snapshots are larger than
    /// segments, only one snapshot is kept for every few segments. The snapshots then take no more space than the log.
    fn stays_with_segment(&self, taken_at: Offset) -> bool {
        let Some(at) = self.segment_of(taken_at) else {
            return false;
        };
        // The segment at offset 0 needs no snapshot, because a replay can start there with an empty state.
        if self.segments[at].base == Offset::ZERO || taken_at < self.snapshots.outdated_below {
            return false;
        }
        let last_kept = self.snapshots.last_kept;
        let Some(previous) = last_kept.and_then(|kept| self.segment_of(kept)) else {
            return true;
        };
        let mut bytes = 0;
        self.segments.range(previous.min(at)..at).any(|segment| {
            bytes += segment.size;
            bytes >= self.snapshot_size()
        })
    }

    /// Makes the next checkpoint write a snapshot, even if a snapshot already exists at the log end offset. A crash
    /// during the overwrite may tear the file, so this is safe only for a log without producers.
    pub(super) fn require_empty_snapshot(&mut self) {
        self.snapshot_files.newest = None;
        self.snapshots.is_required = true;
    }

    /// The estimated size of the next snapshot.
    fn snapshot_size(&self) -> u64 {
        let least = producers::encoded_bytes_min(&self.producers);
        least.max(self.snapshots.size)
    }
}
