//! A checkpoint of one log: syncs the log's files, and then records the sync in the journal.
//!
//! A checkpoint has three steps. `begin` captures the log's state and collects its dirty files under the lock. The
//! files are then synced without the lock. Finally, `finish` raises the recovery point and queues the state record. The
//! journal files that hold the covered operations may be reused only once that record is durable.
//!
//! A file is marked clean as soon as it is collected, which is safe because a failed sync ends the process. Index files
//! are opened only for the sync, a few at a time, because a backfill can close thousands of segments between two
//! checkpoints.
//!
//! A checkpoint must work on a full disk, because the journal needs checkpoints to reuse its files. On a full disk, a
//! checkpoint therefore skips data that can be derived from the log. A later checkpoint writes that data.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_io::ExitCode;
use chronik_io::fs::{File, OpenMode, open_waiting_for_descriptor};
use chronik_types::{Durability, Offset};
use chronik_variants::BrokenVariant;
use tokio::sync::oneshot;

use super::segment::Segment;
use super::snapshots::{LargeSnapshot, SnapshotPlan};
use super::{Gate, OWNER_FILE, PartitionLog, Shared, State, Written};
use crate::epochs;
use crate::error::{FileError, unless_out_of_space};
use crate::index::open_if_exists;
use crate::journal::record::{Record, RecoveryPoint};
use crate::producers;

/// What a checkpoint syncs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// Like `Journaled`, but skips a large producer snapshot. The checkpoint must finish quickly, because
    /// acknowledgements are waiting for it.
    Commit,
    /// The data that is in the journal, and all closed segments.
    Journaled,
    /// Everything in `Journaled`, plus all indexes and the active segment of a `quorum-memory` log.
    Everything,
}

/// The work of one log's checkpoint: the files to sync, and the state to record after the sync.
#[derive(Debug)]
pub(crate) struct CheckpointWork {
    pub(crate) log: Arc<PartitionLog>,
    scope: Scope,
    files: Vec<(PathBuf, Arc<dyn File>, u64)>,
    /// The index files with unsynced entries. They are not open yet.
    indexes: Vec<PathBuf>,
    /// The partition's directory, if its entries have changed.
    dir: Option<PathBuf>,
    /// A temporary file, and the name that it gets after its sync.
    rename: Option<(PathBuf, PathBuf)>,
    /// The offset of the newest producer snapshot among the files.
    snapshot: Option<Offset>,
    /// A large producer snapshot that is still to be written.
    large_snapshot: Option<LargeSnapshot>,
    point: RecoveryPoint,
    covered: u64,
    log_start: Offset,
    generation: u64,
    /// Whether a full disk prevented the checkpoint from writing an index, the producer snapshot or the leader epochs.
    pub(crate) is_partial: bool,
}

/// Syncs the collected files of all logs together. A failure ends the process. The exception is a failure that occurs
/// because a log was deleted meanwhile and its directory was renamed.
pub(crate) async fn sync(shared: &Shared, works: &mut [CheckpointWork]) {
    write_large_snapshots(shared, works).await;
    let disk = &shared.env.disk;
    let works = &*works;
    sync_files(shared, works).await;
    for work in works {
        let Some((from, to)) = &work.rename else {
            continue;
        };
        let renamed = match disk.rename(from, to) {
            // If the rename fails on a full disk, remove the outdated target file instead. Recovery rebuilds the file
            // if it is missing.
            Err(e) if chronik_io::is_out_of_space(&e) => match disk.remove_file(to) {
                Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed,
            },
            renamed => renamed,
        };
        match renamed {
            Err(e) if !(e.kind() == ErrorKind::NotFound && work.log.is_deleted()) => {
                fatal(shared, FileError::new("rename", to, e)).await;
            }
            _ => {}
        }
    }
    let mut dirs: Vec<_> = works.iter().filter_map(|work| work.dir.clone()).collect();
    if dirs.is_empty() {
        return;
    }
    dirs.push(shared.layout.root.clone());
    let missing = match disk.sync_dirs(dirs).await {
        Ok(missing) => missing,
        Err(e) => fatal(shared, FileError::new("sync", &shared.layout.root, e)).await,
    };
    for dir in missing {
        let log = works
            .iter()
            .map(|work| &work.log)
            .find(|log| log.dir == dir);
        if !log.is_some_and(|log| log.is_deleted()) {
            let gone = ErrorKind::NotFound.into();
            fatal(shared, FileError::new("sync", &dir, gone)).await;
        }
    }
}

/// Syncs the files in steps. The first step covers the files that are already open and the first chunk of index files.
/// Each further step opens and syncs one more chunk of index files.
async fn sync_files(shared: &Shared, works: &[CheckpointWork]) {
    if BrokenVariant::CheckpointWithoutSync.is_active() {
        return;
    }
    let disk = &shared.env.disk;
    let mut step = Vec::new();
    let mut indexes = Vec::new();
    for work in works {
        step.extend(
            work.files
                .iter()
                .map(|(path, file, _)| (path, Arc::clone(file))),
        );
        indexes.extend(&work.indexes);
    }
    for paths in indexes.chunks((shared.options.open_files_max / 8).max(1)) {
        for &path in paths {
            // If descriptors run out, sync and close the files collected so far before waiting for a free descriptor.
            // Those files may hold the very descriptors that are needed.
            let opened = match disk.open(path, OpenMode::ReadWrite) {
                Err(error) if chronik_io::is_too_many_open_files(&error) => {
                    sync_step(shared, works, std::mem::take(&mut step)).await;
                    open_waiting_for_descriptor(&**disk, path, OpenMode::ReadWrite).await
                }
                opened => opened,
            };
            match opened {
                Ok(file) => step.push((path, file)),
                // The index's segment was deleted meanwhile.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => fatal(shared, FileError::new("open", path, error)).await,
            }
        }
        sync_step(shared, works, std::mem::take(&mut step)).await;
    }
    sync_step(shared, works, step).await;
}

async fn sync_step(
    shared: &Shared,
    works: &[CheckpointWork],
    step: Vec<(&PathBuf, Arc<dyn File>)>,
) {
    let Some(first) = step.first().map(|(path, _)| *path) else {
        return;
    };
    let files: Vec<_> = step.into_iter().map(|(_, file)| file).collect();
    shared
        .stats
        .checkpoint_syncs
        .fetch_add(files.len() as u64, Ordering::Relaxed);
    let synced = if works.iter().any(|work| work.scope == Scope::Commit) {
        shared.env.disk.commit_files(files)
    } else {
        shared.env.disk.sync_files(files)
    };
    if let Err(error) = synced.await {
        fatal(shared, FileError::new("sync files such as", first, error)).await;
    }
}

async fn write_large_snapshots(shared: &Shared, works: &mut [CheckpointWork]) {
    for work in works {
        let Some(snapshot) = work.large_snapshot.take() else {
            continue;
        };
        match work.log.write_large_snapshot(snapshot).await {
            Ok(taken_at) => work.snapshot = taken_at.or(work.snapshot),
            // The process is short of file descriptors, so schedule another checkpoint to retry the snapshot.
            Err(error) if error.is_full() => shared.housekeeper.put_off(),
            Err(error) => fatal(shared, error).await,
        }
    }
}

async fn fatal(shared: &Shared, error: FileError) -> ! {
    let exit = &shared.env.exit;
    exit.fatal(ExitCode::Storage, &error.to_string()).await
}

impl PartitionLog {
    /// Collects the files to sync. Returns `None` for a log that is deleted, offline or not yet journaled. The caller
    /// must sync the collected files, because this call marks them as clean. If the call fails, it marks no file as
    /// clean.
    pub(crate) fn begin_checkpoint(
        self: &Arc<Self>,
        scope: Scope,
    ) -> Result<Option<CheckpointWork>, FileError> {
        let mut state = self.lock();
        // Skip the log until its create record is durable. If the checkpoint ran sooner, its state record would have to
        // wait behind the create record in the journal queue.
        if !state.journal.is_created || matches!(state.gate, Gate::Deleted | Gate::Offline) {
            return Ok(None);
        }
        self.begin(&mut state, scope).map(Some)
    }

    /// Returns the files that must be synced to make the log's replayed operations durable. Returns `None` if no
    /// operations were replayed. Recovery uses this when it cannot write the operations to the journal again. After the
    /// sync, the caller must call [`Self::finish_recovery_checkpoint`].
    pub(crate) fn begin_recovery_checkpoint(
        self: &Arc<Self>,
    ) -> Result<Option<CheckpointWork>, FileError> {
        let mut state = self.lock();
        let has_operations = state.journal.assigned > 0;
        has_operations
            .then(|| self.begin(&mut state, Scope::Journaled))
            .transpose()
    }

    /// Marks all of the log's operations as covered by a checkpoint. The log's later state records report them as
    /// covered.
    pub(crate) fn finish_recovery_checkpoint(&self, work: &CheckpointWork) {
        let is_covered = self.cover(&mut self.lock(), work);
        assert!(is_covered, "nothing changes a log during recovery");
    }

    fn begin(
        self: &Arc<Self>,
        state: &mut State,
        scope: Scope,
    ) -> Result<CheckpointWork, FileError> {
        let shared = &*self.shared;
        let everything = scope == Scope::Everything;
        let plan = self.plan_snapshot(state, scope);
        let is_snapshot_due = matches!(plan, SnapshotPlan::Write | SnapshotPlan::WriteLarge);
        let with_active = everything || is_snapshot_due || state.class == Durability::QuorumFsync;
        let with_indexes = with_active
            && (everything
                || is_snapshot_due
                || state.checkpoints.since_index_sync >= shared.options.index_sync_bytes);
        let mut files = Vec::new();
        let mut rename = None;
        let mut large_snapshot = None;
        let is_written = state.snapshot_files.newest == Some(state.log_end);
        // A snapshot at the log end may exist already, for example one found at startup. It is written again if it is
        // not known to be durable, because closed segments may be deleted only once a durable snapshot covers them.
        let wants_snapshot = with_indexes
            && plan != SnapshotPlan::Skip
            && (!is_written || (is_snapshot_due && state.lacks_roll_snapshot()))
            && !state.segments.is_empty();
        if wants_snapshot && plan == SnapshotPlan::WriteLarge && !is_written {
            large_snapshot = unless_out_of_space(self.copy_snapshot(state))?;
        } else if wants_snapshot {
            files.extend(unless_out_of_space(self.write_snapshot(state))?);
        }
        let take_snapshot = !files.is_empty();
        let lacks_space = wants_snapshot && !take_snapshot && large_snapshot.is_none();
        if lacks_space {
            // The disk is too full for the snapshot, so treat the log as if a snapshot covered it. Without this,
            // segment deletion would wait for the snapshot, and the snapshot would wait for the space that the deletion
            // frees.
            state.snapshots.cover(state.log_end);
        }
        files.extend(state.snapshot_files.rolled.clone());
        let wants_epochs = state.epochs_dirty && state.directory.is_made;
        if wants_epochs && let Some(written) = self.write_epochs(state)? {
            rename = Some((written.0.clone(), self.dir.join(epochs::FILE_NAME)));
            files.push(written);
        }
        let take_epochs = rename.is_some();
        let mut is_partial = lacks_space || wants_epochs != take_epochs;
        let has_new_names = wants_epochs || wants_snapshot;
        let take_names = (state.directory.names_dirty || has_new_names) && state.directory.is_made;
        if take_names {
            self.collect_metadata_files(state, &mut files)?;
        }
        let extent = Extent {
            first: state.first_unsynced_segment(),
            with_active,
            with_indexes,
        };
        let mut indexes = Vec::new();
        is_partial |= self.collect_segment_files(state, extent, &mut files, &mut indexes)?;
        // No step below can fail, so the files can now be marked clean.
        mark_segments_clean(state, extent);
        if with_indexes && !is_partial {
            state.checkpoints.since_index_sync = 0;
        }
        state.checkpoints.is_partial = is_partial;
        if take_snapshot {
            state.note_snapshot(files[0].2);
        }
        // Count the snapshot written at the last roll only if it is still the newest one, because a truncation may have
        // removed it since.
        let rolled = state.snapshot_files.rolled.take().map(|(path, ..)| path);
        let is_rolled = |at| rolled.is_some_and(|path| path.ends_with(producers::file_name(at)));
        let snapshot = state
            .snapshot_files
            .newest
            .filter(|at| take_snapshot || is_rolled(*at));
        state.epochs_dirty &= !take_epochs;
        state.directory.names_dirty &= !take_names;
        state.directory.gaps.is_unsynced &= !take_names;
        let point = self.next_recovery_point(state, with_active);
        state.checkpoints.coming_point = point;
        Ok(CheckpointWork {
            log: Arc::clone(self),
            scope,
            files,
            indexes,
            dir: take_names.then(|| self.dir.clone()),
            rename,
            snapshot,
            large_snapshot,
            point,
            covered: state
                .journal
                .pending
                .map_or(state.journal.assigned, |pending| pending - 1),
            log_start: state.log_start,
            generation: state.changes.generation,
            is_partial,
        })
    }

    fn collect_metadata_files(
        &self,
        state: &State,
        files: &mut Vec<Written>,
    ) -> Result<(), FileError> {
        let gaps = state.directory.gaps.is_unsynced.then_some(super::GAPS_FILE);
        for name in gaps.into_iter().chain([OWNER_FILE]) {
            let path = self.dir.join(name);
            // Skip the file if it is missing, because a recovery on a full disk may have been unable to create it.
            let file = open_if_exists(&*self.shared.env.disk, &path, OpenMode::ReadWrite)?;
            files.extend(file.map(|file| (path, file, 0)));
        }
        Ok(())
    }

    /// Collects the dirty segments and indexes. Returns whether a full disk has left an index unwritten.
    fn collect_segment_files(
        &self,
        state: &mut State,
        extent: Extent,
        files: &mut Vec<Written>,
        indexes: &mut Vec<PathBuf>,
    ) -> Result<bool, FileError> {
        let shared = &*self.shared;
        let mut is_partial = false;
        let first = extent.first;
        let count = state.segments.len();
        for (at, segment) in (first..).zip(state.segments.range_mut(first..)) {
            let is_active = at + 1 == count;
            if extent.with_indexes || !is_active {
                is_partial |= unless_out_of_space(segment.flush_indexes(shared))?.is_none();
            }
            if segment.dirty && (extent.with_active || !is_active) {
                files.push((
                    segment.path.clone(),
                    segment.file_to_write(shared)?,
                    segment.size,
                ));
            }
            if extent.has_indexes(segment, is_active) {
                indexes.extend(segment.offsets.dirty_path());
                indexes.extend(segment.times.dirty_path());
                indexes.extend(
                    segment
                        .aborted
                        .as_ref()
                        .and_then(|index| index.dirty_path()),
                );
            }
        }
        Ok(is_partial)
    }

    fn next_recovery_point(&self, state: &State, with_active: bool) -> RecoveryPoint {
        match (with_active, state.segments.back()) {
            (true, _) => self.point_at_end(state),
            // This checkpoint does not sync the active segment. If the recovery point is already inside that segment,
            // keep it there. Records that were synced before a change to `quorum-memory` then stay below the recovery
            // point.
            (false, Some(active))
                if state.checkpoints.recovery_point.segment == Some(active.base) =>
            {
                state.checkpoints.recovery_point
            }
            (false, Some(active)) => RecoveryPoint {
                offset: active.base,
                segment: Some(active.base),
                position: 0,
            },
            (false, None) => state.checkpoints.recovery_point,
        }
    }

    /// Writes the leader epochs to a temporary file. On a full disk, this removes the outdated
    /// `leader-epoch-checkpoint` file instead, so that recovery rebuilds the epochs from the log.
    fn write_epochs(&self, state: &State) -> Result<Option<Written>, FileError> {
        let temporary = format!("{}.tmp", epochs::FILE_NAME);
        let bytes = state.epochs.encode().into_bytes();
        let written = unless_out_of_space(self.write_whole(&temporary, bytes))?;
        if written.is_none() {
            self.remove_if_exists(epochs::FILE_NAME)?;
        }
        Ok(written)
    }

    /// Raises the recovery point and queues the state record. The caller must have synced everything in `work`. Returns
    /// `None` if the log was deleted, went offline or had data removed meanwhile. In the last case, the log's next
    /// checkpoint covers the changes.
    pub(crate) fn finish_checkpoint(
        self: &Arc<Self>,
        work: &CheckpointWork,
    ) -> Option<oneshot::Receiver<()>> {
        let mut state = self.lock();
        let gone = matches!(state.gate, Gate::Deleted | Gate::Offline);
        if gone || !self.cover(&mut state, work) {
            return None;
        }
        let (sender, done) = oneshot::channel();
        let record = Record::State(self.journal_state(&state));
        self.enqueue_unnumbered(record, Some(sender))
            .then_some(done)
    }

    /// Raises the recovery point to the point that `work` has synced. Returns false instead if data was removed from
    /// the log meanwhile.
    pub(super) fn cover(&self, state: &mut State, work: &CheckpointWork) -> bool {
        if state.changes.generation != work.generation {
            return false;
        }
        state.checkpoints.recovery_point = work.point;
        state.journal.covered = work.covered;
        state.snapshot_files.synced = work.snapshot.or(state.snapshot_files.synced);
        state.journaled_start = state.journaled_start.max(work.log_start);
        true
    }

    /// Forgets the covered operations, once the state record of a finished checkpoint is durable. Returns the sequence
    /// of the oldest journal file that the log still needs.
    pub(crate) fn settle(self: &Arc<Self>) -> Option<u64> {
        let mut state = self.lock();
        let covered = state.journal.covered;
        while state
            .journal
            .uncovered
            .front()
            .is_some_and(|first| first.1 <= covered)
        {
            state.journal.uncovered.pop_front();
        }
        let oldest = state.journal.uncovered.front().map(|first| first.0);
        let first = state.first_unsynced_segment();
        let clean = oldest.is_none()
            && !(state.directory.names_dirty && state.directory.is_made)
            && state.segments.range(first..).all(|segment| !segment.dirty)
            && !state.checkpoints.is_partial
            && state.journal.assigned == covered;
        if clean || state.gate == Gate::Deleted {
            state.journal.listed_dirty = false;
            self.shared.housekeeper.remove_dirty(self.id(), self);
            return None;
        }
        // Keep the log on the dirty list even if `oldest` is `None`, because operations that are still queued may be
        // about to enter the current journal file.
        oldest
    }

    /// Whether all appended data will survive a power cut once the journal queue is flushed. That holds if the log
    /// journals its appends (`quorum-fsync`), or if all its segments are synced.
    pub(crate) fn outlives_power_cut(&self) -> bool {
        let state = self.lock();
        let is_journaled = state.class == Durability::QuorumFsync;
        is_journaled || state.segments.iter().all(|segment| !segment.dirty)
    }

    /// Closes files that need not be open.
    pub(crate) fn close_clean_files(&self) {
        let mut state = self.lock();
        for segment in &mut state.segments {
            segment.close_if_clean(&self.shared);
        }
    }

    /// Creates or overwrites a small file, without syncing it.
    pub(super) fn write_whole(
        &self,
        name: &str,
        bytes: Vec<u8>,
    ) -> Result<(PathBuf, Arc<dyn File>, u64), FileError> {
        let path = self.dir.join(name);
        let failed = |e| FileError::new("write", &path, e);
        let file = self
            .shared
            .env
            .disk
            .open(&path, OpenMode::CreateOrOpen)
            .map_err(failed)?;
        file.set_len(0).map_err(failed)?;
        let len = bytes.len() as u64;
        if let Err(error) = file.write_at(&[Bytes::from(bytes)], 0) {
            self.remove_if_exists(name)?;
            return Err(failed(error));
        }
        Ok((path, file, len))
    }
}

/// How much of the active segment a checkpoint syncs. Closed segments are always synced with their indexes.
#[derive(Clone, Copy)]
struct Extent {
    /// The index of the first unsynced segment.
    first: usize,
    with_active: bool,
    with_indexes: bool,
}

impl Extent {
    fn has_indexes(self, segment: &Segment, is_active: bool) -> bool {
        let is_truncated = segment.offsets.must_be_synced() || segment.times.must_be_synced();
        self.with_indexes || !is_active || (self.with_active && is_truncated)
    }
}

fn mark_segments_clean(state: &mut State, extent: Extent) {
    let first = extent.first;
    let count = state.segments.len();
    for (at, segment) in (first..).zip(state.segments.range_mut(first..)) {
        let is_active = at + 1 == count;
        if extent.with_active || !is_active {
            segment.set_clean();
        }
        if extent.has_indexes(segment, is_active) {
            segment.offsets.set_clean();
            segment.times.set_clean();
            if let Some(aborted) = &mut segment.aborted {
                aborted.set_clean();
            }
        }
    }
}
