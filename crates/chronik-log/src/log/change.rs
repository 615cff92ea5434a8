//! Changes to a log other than appends: truncation, reset, raising the log start offset, changing the durability,
//! deletion, and renaming the directory as a stray.
//!
//! An operation that removes data is made durable in the journal before it touches any file. First its record is
//! queued, and the log is marked busy. After the journal sync, the journal writer calls the matching `apply_*` method,
//! or passes a deletion to the renamer.
//! Dropping a returned future does not cancel the operation.

use std::sync::Arc;

use chronik_io::WaitCause;
use chronik_io::task::{blocking, detached, spawn_owner};
use chronik_types::{Durability, Offset};
use tokio::sync::oneshot;

use super::checkpoint::{Scope, sync};
use super::segment::Segment;
use super::{Gate, PartitionLog, State};
use crate::error::{FileError, LogError, tolerate_failed_deletion};
use crate::journal::record::{Record, RecoveryPoint};
use crate::producers::Producers;
use crate::shared::remover::WaitsForDirectory;

/// The most segments that are renamed at a time, because the log is locked meanwhile.
const DELETIONS_MAX: usize = 8;

impl PartitionLog {
    /// Removes all records at and after `to`. A batch that spans `to` is removed entirely. If the log start offset lies
    /// within that batch, the log start offset is lowered to the batch's base offset.
    ///
    /// Returns the new log end offset once the files are truncated. With `quorum-fsync`, a later crash cannot bring the
    /// records back.
    pub async fn truncate(self: &Arc<Self>, to: Offset) -> Result<Offset, LogError> {
        self.check_intact_before(to)?;
        // Run the truncation in its own task. The truncation marks the log as busy, so it must finish and reopen the
        // log even if the caller drops this future.
        detached(Arc::clone(self).run_truncation(to)).await
    }

    async fn run_truncation(self: Arc<Self>, to: Offset) -> Result<Offset, LogError> {
        let no_swap = self.rewriting.lock().await;
        let end = {
            let mut state = self.lock();
            state.check_change()?;
            if to >= state.log_end {
                return Ok(state.log_end);
            }
            if to < state.log_start {
                return Err(state.out_of_range(to));
            }
            let (at, position, end) = self.boundary(&mut state, to)?;
            tracing::debug!(log = self.dir_name, %to, %end, segment = at, position, "truncating");
            state.gate = Gate::Busy;
            end
        };
        // Prepare the producer state for the truncated log here. Doing that in the journal writer would delay the
        // appends of all logs.
        let log = Arc::clone(&self);
        let prepared = blocking(move || log.prepare_producers(end)).await;
        let (sender, done) = oneshot::channel();
        let replaced = {
            let mut state = self.lock();
            if state.gate != Gate::Busy {
                return Err(LogError::NotFound);
            }
            if !self.enqueue(&mut state, Record::Truncate { to: end }, Some(sender)) {
                return Err(LogError::Closed);
            }
            state.journal.pending = Some(state.journal.assigned);
            state.prepared_producers = prepared;
            self.copy_if_large(&state)
        };
        drop(no_swap);
        done.await.map_err(|_| LogError::Closed)?;
        release(replaced).await;
        Ok(end)
    }

    /// Removes all records and restarts the log at `start`. This is for a follower whose whole log lies outside its
    /// leader's offset range.
    pub async fn reset(self: &Arc<Self>, start: Offset) -> Result<(), LogError> {
        let (done, replaced) = {
            let _no_swap = self.rewriting.lock().await;
            let mut state = self.lock();
            state.check_change()?;
            state.gate = Gate::Busy;
            let (sender, done) = oneshot::channel();
            if !self.enqueue(&mut state, Record::Reset { start }, Some(sender)) {
                return Err(LogError::Closed);
            }
            state.journal.pending = Some(state.journal.assigned);
            (done, self.copy_if_large(&state))
        };
        done.await.map_err(|_| LogError::Closed)?;
        release(replaced).await;
        Ok(())
    }

    /// Clones the producer state if it is large. The caller holds the clone while the journal writer replaces the
    /// state. As a result, the caller pays the cost of freeing the memory, and the journal writer does not.
    fn copy_if_large(&self, state: &State) -> Option<Producers> {
        let is_large = self.has_large_producer_state(state);
        is_large.then(|| state.producers.clone())
    }

    /// Raises the log start offset, either for DeleteRecords or to match the leader's log start offset. Returns false,
    /// and changes nothing, if `start` is not above the current value. Readers see the new offset at once. When the
    /// future completes, the new offset is durable and the segments below it may be deleted.
    pub async fn set_log_start(self: &Arc<Self>, start: Offset) -> Result<bool, LogError> {
        let Some(done) = self.raise_log_start(start)? else {
            // Flush even though this call changed nothing. Another caller may have raised the log start offset, and
            // that caller's journal record may not be durable yet.
            self.shared.journal.flush().await;
            return Ok(false);
        };
        done.await.map_err(|_| LogError::Closed)?;
        Ok(true)
    }

    /// Like [`Self::set_log_start`], but does not wait. This is for a caller that changes many logs. A single
    /// [`LogManager::flush`](crate::LogManager::flush) then makes the log start offsets of all logs durable, including
    /// offsets that other callers have raised.
    pub fn begin_log_start(self: &Arc<Self>, start: Offset) -> Result<bool, LogError> {
        Ok(self.raise_log_start(start)?.is_some())
    }

    fn raise_log_start(
        self: &Arc<Self>,
        start: Offset,
    ) -> Result<Option<oneshot::Receiver<()>>, LogError> {
        let mut state = self.lock();
        match state.gate {
            Gate::Open => {}
            Gate::Busy => return Err(LogError::Busy),
            Gate::Deleted | Gate::Offline => return Err(LogError::NotFound),
        }
        if start > state.log_end {
            return Err(state.out_of_range(start));
        }
        if start <= state.log_start {
            return Ok(None);
        }
        self.move_log_start(&mut state, start).map(Some)
    }

    pub(super) fn move_log_start(
        self: &Arc<Self>,
        state: &mut State,
        start: Offset,
    ) -> Result<oneshot::Receiver<()>, LogError> {
        state.log_start = start;
        if state.epochs.truncate_start(start) {
            state.epochs_dirty = true;
        }
        let (sender, done) = oneshot::channel();
        if self.enqueue(state, Record::LogStart { start }, Some(sender)) {
            Ok(done)
        } else {
            Err(LogError::Closed)
        }
    }

    /// Changes the log's durability. Before the first append under the new durability, all earlier appends are synced
    /// and the recovery point is raised to the log end. Appends are rejected as busy during the final, short sync.
    pub async fn set_durability(self: &Arc<Self>, class: Durability) -> Result<(), LogError> {
        let (sender, done) = oneshot::channel();
        let log = Arc::clone(self);
        // This runs in its own task, because the files that a checkpoint has marked clean must be synced even if the
        // caller drops this future.
        spawn_owner(&self.shared.env.exit, "durability change", async move {
            let _ = sender.send(log.switch_durability(class).await);
        });
        done.await.map_err(|_| LogError::Closed)?
    }

    async fn switch_durability(self: &Arc<Self>, class: Durability) -> Result<(), LogError> {
        // Flush first, so that the log's create record is durable. A checkpoint skips a log whose create record is not
        // durable.
        self.shared.journal.queue.flush().await;
        let _alone = self.shared.housekeeper.checkpointing.lock().await;
        {
            let state = self.lock();
            state.check_change()?;
            if state.class == class {
                return Ok(());
            }
        }
        // Sync most of the data while appends continue. The rest is synced below, after the log is marked busy and
        // rejects appends.
        if let Some(work) = self.begin_checkpoint(Scope::Everything)? {
            sync(&self.shared, &mut [work]).await;
        }
        {
            let mut state = self.lock();
            state.check_change()?;
            state.gate = Gate::Busy;
        }
        let _refusing = self.shared.env.waiting_for(WaitCause::Checkpoint);
        let done = loop {
            let mut work = match self.begin_checkpoint(Scope::Everything) {
                Ok(work) => work,
                Err(error) => {
                    self.directory_is_free();
                    return Err(error.into());
                }
            };
            sync(&self.shared, work.as_mut_slice()).await;
            let mut state = self.lock();
            if state.gate != Gate::Busy {
                return Err(LogError::NotFound);
            }
            if work.is_some_and(|work| !self.cover(&mut state, &work)) {
                // Repeat the checkpoint, because a segment was deleted while the checkpoint ran. This happens if a
                // change of the log start offset was queued before the log was marked busy.
                continue;
            }
            state.class = class;
            let (sender, done) = oneshot::channel();
            let record = Record::State(self.journal_state(&state));
            if !self.enqueue_unnumbered(record, Some(sender)) {
                return Err(LogError::Closed);
            }
            if class == Durability::QuorumFsync {
                state.gate = Gate::Open;
            }
            break done;
        };
        done.await.map_err(|_| LogError::Closed)?;
        if class == Durability::QuorumMemory {
            // The state record is durable, so the log can accept appends again. Accepting them earlier would be unsafe:
            // the journal would still show `quorum-fsync`, so recovery would truncate any append that was not
            // journaled.
            let mut state = self.lock();
            state.durable_end = state.log_end;
            if state.gate == Gate::Busy {
                state.gate = Gate::Open;
            }
        }
        Ok(())
    }

    /// Rejects all further appends and reads. The manager calls this before [`Self::begin_delete`].
    pub(crate) fn end_use(&self) -> Result<(), LogError> {
        let mut state = self.lock();
        if state.gate == Gate::Deleted {
            return Err(LogError::NotFound);
        }
        state.gate = Gate::Deleted;
        Ok(())
    }

    /// Like [`Self::end_use`], but also renames the directory as a stray, so that the directory is not associated with
    /// this log. Returns the new name, or `None` if the log has no directory.
    pub(crate) async fn leave_directory(&self) -> Result<Option<String>, LogError> {
        let _no_swap = self.rewriting.lock().await;
        let mut state = self.lock();
        if state.gate == Gate::Deleted {
            return Err(LogError::NotFound);
        }
        let renamed = self.shared.remover.rename_aside(&self.dir_name, "-stray")?;
        state.gate = Gate::Deleted;
        state.directory.is_own = false;
        Ok(renamed)
    }

    /// Queues the delete record of a log that is out of use. The manager calls this. Once the record is durable, the
    /// log's directory is renamed. The directory is removed later.
    pub(crate) fn begin_delete(self: &Arc<Self>) -> Result<oneshot::Receiver<()>, LogError> {
        let (sender, done) = oneshot::channel();
        let name = self.key.topic.clone();
        if self.enqueue_unnumbered(Record::Delete { name }, Some(sender)) {
            Ok(done)
        } else {
            Err(LogError::Closed)
        }
    }

    /// The segment index, byte position and batch boundary at which a truncation to `to` takes effect.
    pub(super) fn boundary(
        &self,
        state: &mut State,
        to: Offset,
    ) -> Result<(usize, u64, Offset), FileError> {
        let Some(at) = state.segment_of(to) else {
            return Ok((0, 0, to));
        };
        let shared = &*self.shared;
        let segment = &mut state.segments[at];
        let relative = to.get() - segment.base.get();
        let from = segment.seek(shared, |entry| i64::from(entry.relative) < relative)?;
        let mut end = segment.base;
        let mut cut = to;
        let position = segment.scan(shared)?.headers(from, |header, _| {
            // Stop at a batch whose offset is out of order, because after a crash the bytes after `to` may be garbage.
            if header.base_offset < end {
                return false;
            }
            if header.next_offset() > to {
                cut = cut.min(header.base_offset);
                return false;
            }
            end = header.next_offset();
            true
        })?;
        Ok((at, position, cut.max(end)))
    }

    pub(super) fn apply_truncate(&self, state: &mut State, to: Offset) -> Result<(), FileError> {
        self.truncate_files(state, to)?;
        self.truncate_cleaner_offset(state, to)?;
        state.log_end = to;
        state.durable_end = state.durable_end.min(to);
        state.log_start = state.log_start.min(to);
        state.journaled_start = state.journaled_start.min(to);
        if state.checkpoints.recovery_point.offset > to {
            state.checkpoints.recovery_point = self.point_at_end(state);
        }
        if state.epochs.truncate_end(to) {
            state.epochs_dirty = true;
        }
        state.recent.retain(|mark| mark.0 < to);
        self.rebuild_producers(state)?;
        state.open_again();
        Ok(())
    }

    /// Truncates segments and indexes so that the log ends at the batch boundary `to`.
    pub(super) fn truncate_files(&self, state: &mut State, to: Offset) -> Result<(), FileError> {
        let (at, position, _) = self.boundary(state, to)?;
        while state.segments.len() > at + 1 {
            if let Some(segment) = state.segments.pop_back() {
                self.remove_segment(segment)?;
                state.directory.names_dirty = true;
            }
        }
        let shared = &*self.shared;
        if let Some(segment) = state.segments.back_mut() {
            if position < segment.size {
                segment.cut(shared, position, to)?;
            }
            self.reload_timestamps(segment, true)?;
        }
        state.directory.names_dirty = true;
        self.remove_snapshots(to, Offset::new(i64::MAX))
    }

    /// The recovery point at the current end of the last segment.
    pub(super) fn point_at_end(&self, state: &State) -> RecoveryPoint {
        RecoveryPoint {
            offset: state.log_end,
            segment: state.segments.back().map(|segment| segment.base),
            position: state.segments.back().map_or(0, |segment| segment.size),
        }
    }

    pub(super) fn apply_reset(&self, state: &mut State, start: Offset) -> Result<(), FileError> {
        // If the new start is at or after the log end, tolerate files that cannot be deleted. All their data is below
        // the new start, so it is never read.
        let is_forward = start >= state.log_end;
        let check = |removed| {
            if is_forward {
                tolerate_failed_deletion(removed)
            } else {
                removed
            }
        };
        while let Some(segment) = state.segments.pop_back() {
            check(self.remove_segment(segment))?;
            state.directory.names_dirty = true;
        }
        check(self.remove_snapshots(Offset::ZERO, Offset::new(i64::MAX)))?;
        self.truncate_cleaner_offset(state, Offset::ZERO)?;
        state.log_start = start;
        state.journaled_start = start;
        state.log_end = start;
        state.durable_end = start;
        state.checkpoints.recovery_point = RecoveryPoint {
            offset: start,
            segment: None,
            position: 0,
        };
        state.epochs.clear();
        state.epochs_dirty = true;
        state.producers.replace(Producers::default());
        state.charge_producers();
        state.forget_aborted();
        state.snapshot_files.newest = None;
        state.snapshots.note_replaced(0);
        state.snapshot_files.synced = None;
        state.recent.clear();
        state.open_again();
        Ok(())
    }

    pub(super) fn apply_log_start(
        &self,
        state: &mut State,
        start: Offset,
    ) -> Result<(), FileError> {
        self.delete_segments_below(state, start, usize::MAX)
            .map(drop)
    }

    /// Deletes up to `count_max` segments below `start`. Returns whether more segments could be deleted.
    fn delete_segments_below(
        &self,
        state: &mut State,
        start: Offset,
        count_max: usize,
    ) -> Result<bool, FileError> {
        if state.changes.swapping {
            // Delete nothing while a compaction is renaming files. The compaction calls this function again when it is
            // done.
            return Ok(false);
        }
        let count_before = state.segments.len();
        // Only segments entirely below both the log start offset and the recovery point are deleted, and never the
        // active one.
        while let Some(next) = state.segments.get(1).map(|segment| segment.base) {
            if next > start.min(state.log_start) || !state.is_below_recovery_point(next) {
                break;
            }
            if count_before - state.segments.len() == count_max {
                return Ok(true);
            }
            if let Some(segment) = state.segments.pop_front() {
                if segment.aborted.is_some() {
                    state.transactions.invalidate_views();
                }
                tolerate_failed_deletion(self.delete_segment_later(segment))?;
                state.directory.names_dirty = true;
                state.changes.generation += 1;
            }
        }
        Ok(false)
    }

    /// Whether a durable record leaves files that [`Self::rename_deleted_files`] must rename.
    pub(crate) fn has_files_to_rename(&self, record: &Record) -> bool {
        match record {
            Record::Delete { .. } => true,
            Record::LogStart { start } => {
                let state = self.lock();
                state
                    .segments
                    .get(1)
                    .is_some_and(|next| next.base <= *start)
            }
            _ => false,
        }
    }

    /// Renames the directory, or some of the segments, that a durable record has deleted. Returns whether more segments
    /// are left. The renamer calls this.
    pub(crate) fn rename_deleted_files(&self, record: &Record) -> Result<bool, FileError> {
        let mut state = self.lock();
        let Record::LogStart { start } = record else {
            return self.apply_delete(&mut state).map(|()| false);
        };
        // A later truncation or reset may have lowered the log start offset.
        let start = state.journaled_start.min(*start);
        Ok(state.gate != Gate::Deleted
            && self.delete_segments_below(&mut state, start, DELETIONS_MAX)?)
    }

    fn apply_delete(&self, state: &mut State) -> Result<(), FileError> {
        for mut segment in std::mem::take(&mut state.segments) {
            segment.dirty = false;
            segment.close_if_clean(&self.shared);
        }
        state.changes.generation += 1;
        state.forget_aborted();
        if !state.directory.is_own {
            // Leave the directory alone. This log has no files on disk, so any directory with its name belongs to
            // another log.
            self.shared
                .remover
                .finish_deletion_without_directory(&self.dir_name);
            return Ok(());
        }
        self.shared.remover.rename_for_deletion(&self.dir_name)
    }

    /// Renames a segment's files as Kafka does and leaves their removal to the housekeeper.
    fn delete_segment_later(&self, mut segment: Segment) -> Result<(), FileError> {
        segment.dirty = false;
        segment.close_if_clean(&self.shared);
        for suffix in [".log", ".index", ".timeindex", ".txnindex", ".snapshot"] {
            self.delete_file_later(&super::segment::file_name(segment.base, suffix))?;
        }
        Ok(())
    }

    /// Renames one file, if it exists, and leaves its removal to the housekeeper.
    pub(super) fn delete_file_later(&self, name: &str) -> Result<(), FileError> {
        let path = self.dir.join(name);
        let to = self.dir.join(format!("{name}.deleted"));
        match self.shared.env.disk.rename(&path, &to) {
            Ok(()) => self.shared.remover.add_file_deletion(to),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            // On a full disk, remove the file directly. The rename can fail there, because the longer name may need a
            // new directory block.
            Err(e) if chronik_io::is_out_of_space(&e) => self.remove_if_exists(name)?,
            Err(e) => return Err(FileError::new("rename", &path, e)),
        }
        Ok(())
    }

    /// Unlinks a segment's files immediately. A large log file is instead renamed and left to the housekeeper, because
    /// freeing its blocks takes a long time.
    pub(super) fn remove_segment(&self, mut segment: Segment) -> Result<(), FileError> {
        segment.dirty = false;
        segment.close_if_clean(&self.shared);
        if segment.size > self.shared.options.delete_step_bytes {
            self.delete_file_later(&super::segment::file_name(segment.base, ".log"))?;
        }
        self.remove_segment_files(segment.base)
    }

    /// Unlinks the files of a segment that is not open.
    pub(super) fn remove_segment_files(&self, base: Offset) -> Result<(), FileError> {
        for suffix in [".log", ".index", ".timeindex", ".txnindex"] {
            self.remove_if_exists(&super::segment::file_name(base, suffix))?;
        }
        Ok(())
    }

    pub(super) fn remove_if_exists(&self, name: &str) -> Result<(), FileError> {
        let path = self.dir.join(name);
        match self.shared.env.disk.remove_file(&path) {
            Ok(()) => Ok(()),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(e) => Err(FileError::new("remove", &path, e)),
        }
    }
}

/// Frees a producer state on the thread pool.
async fn release(producers: Option<Producers>) {
    if let Some(producers) = producers {
        blocking(move || drop(producers)).await;
    }
}

impl WaitsForDirectory for PartitionLog {
    fn wait_for_directory(&self) {
        self.lock().gate = Gate::Busy;
    }

    fn directory_is_free(&self) {
        let mut state = self.lock();
        if state.gate == Gate::Busy {
            state.gate = Gate::Open;
        }
    }
}

impl State {
    pub(super) fn check_change(&self) -> Result<(), LogError> {
        match self.gate {
            Gate::Open => Ok(()),
            Gate::Busy => Err(LogError::Busy),
            Gate::Deleted | Gate::Offline => Err(LogError::NotFound),
        }
    }

    fn out_of_range(&self, asked: Offset) -> LogError {
        LogError::OutOfRange {
            asked,
            log_start: self.log_start,
            log_end: self.log_end,
        }
    }

    fn open_again(&mut self) {
        self.changes.generation += 1;
        self.journal.pending = None;
        if self.gate == Gate::Busy {
            self.gate = Gate::Open;
        }
    }
}
