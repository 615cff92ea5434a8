//! Writes a large producer snapshot without the log's lock.
//!
//! A checkpoint copies the producer state under the lock. The copy is written to a temporary file and synced. The file
//! is then renamed to its final name, unless the log was truncated or rewritten in the meantime. Upholds invariant I7.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{File, OpenMode};
use chronik_io::task::blocking;
use chronik_types::Offset;

use crate::error::{FileError, unless_out_of_space};
use crate::log::recover::Versions;
use crate::log::{Gate, PartitionLog, State};
use crate::producers::{self, Producers};
use crate::transactions::IndexDigest;

/// The file is synced in steps of this size, because commits would wait behind a single sync of the whole file.
const SYNC_STEP_BYTES: usize = 4 << 20;

/// The producer state as of one offset, still to be written.
#[derive(Debug)]
pub(in crate::log) struct LargeSnapshot {
    taken_at: Offset,
    producers: Producers,
    has_producers: bool,
    indexes: BTreeMap<Offset, IndexDigest>,
    is_unverified: bool,
    /// Wall-clock ms.
    now: i64,
    versions: Versions,
    /// The log's `Snapshots::appended_bytes` when the state was copied.
    appended_bytes: u64,
}

impl PartitionLog {
    /// Copies the state at the log's end. The caller syncs the transaction indexes.
    pub(in crate::log) fn copy_snapshot(
        &self,
        state: &mut State,
    ) -> Result<LargeSnapshot, FileError> {
        Ok(LargeSnapshot {
            taken_at: state.log_end,
            indexes: self.flush_transaction_indexes(state)?,
            producers: state.producers.clone(),
            has_producers: !state.producers.is_empty(),
            is_unverified: state.unverified().is_some(),
            now: self.shared.env.clock.wall().as_millis(),
            versions: state.versions(),
            appended_bytes: state.snapshots.appended_bytes,
        })
    }

    /// Writes, syncs and renames the file; the caller syncs the directory. Returns the snapshot's offset, or `None` if
    /// the log has changed meanwhile or the disk is full.
    pub(in crate::log) async fn write_large_snapshot(
        self: &Arc<Self>,
        snapshot: LargeSnapshot,
    ) -> Result<Option<Offset>, FileError> {
        let (snapshot, bytes) = blocking(move || snapshot.encode()).await;
        let size = bytes.len() as u64;
        let name = producers::file_name(snapshot.taken_at);
        let temporary = format!("{name}.tmp");
        let written = self.write_in_steps(&temporary, bytes).await;
        let mut state = self.lock();
        // Stop if the log was deleted, because a directory of this name may already belong to another topic.
        if state.gate == Gate::Deleted {
            return Ok(None);
        }
        let is_current = state.versions() == snapshot.versions
            && state.snapshot_files.newest <= Some(snapshot.taken_at);
        let renamed = written.and_then(|()| {
            let from = self.dir.join(&temporary);
            let to = self.dir.join(&name);
            let renamed = is_current.then(|| self.shared.env.disk.rename(&from, &to));
            renamed
                .transpose()
                .map_err(|e| FileError::new("rename", &from, e))
        });
        if let Ok(Some(())) = renamed {
            state.note_large_snapshot(&snapshot, size);
            self.prune_snapshots(&mut state)?;
            return Ok(Some(snapshot.taken_at));
        }
        self.remove_if_exists(&temporary)?;
        // This makes the next checkpoint try again, even if the log is idle until then.
        state.checkpoints.is_partial = true;
        // If the disk is full, allow segments to be deleted without the snapshot. Deleting segments is the only way to
        // free the space that the snapshot needs.
        if unless_out_of_space(renamed)?.is_none() {
            if is_current {
                state.snapshots.cover(snapshot.taken_at);
            }
            self.shared.housekeeper.put_off();
        }
        Ok(None)
    }

    async fn write_in_steps(&self, name: &str, bytes: Bytes) -> Result<(), FileError> {
        let shared = &*self.shared;
        let path = self.dir.join(name);
        let failed = |e| FileError::new("write", &path, e);
        let size = bytes.len() as u64;
        let left = shared.options.cleaner_free_bytes_min;
        if !shared.journal.files.has_space_for(&self.dir, size, left) {
            return Err(failed(ErrorKind::StorageFull.into()));
        }
        let file = self.create_unless_deleted(name).map_err(failed)?;
        for at in (0..bytes.len()).step_by(SYNC_STEP_BYTES) {
            let step = bytes.slice(at..bytes.len().min(at + SYNC_STEP_BYTES));
            let own = Arc::clone(&file);
            let written = blocking(move || own.write_at(&[step], at as u64));
            written.await.map_err(failed)?;
            file.sync().await.map_err(failed)?;
        }
        Ok(())
    }

    fn create_unless_deleted(&self, name: &str) -> std::io::Result<Arc<dyn File>> {
        let state = self.lock();
        if state.gate == Gate::Deleted {
            return Err(ErrorKind::NotFound.into());
        }
        let path = self.dir.join(name);
        let file = self.shared.env.disk.open(&path, OpenMode::CreateOrOpen)?;
        file.set_len(0)?;
        Ok(file)
    }
}

impl LargeSnapshot {
    /// Encodes the snapshot, and frees the copied producer state. Both happen on the blocking thread, because freeing
    /// the state may take as long as encoding it.
    fn encode(mut self) -> (Self, Bytes) {
        let producers = std::mem::take(&mut self.producers);
        let bytes = producers::encode(&producers, &self.indexes, self.is_unverified, self.now);
        (self, bytes.into())
    }
}

impl State {
    fn note_large_snapshot(&mut self, snapshot: &LargeSnapshot, size: u64) {
        self.snapshot_files.newest = Some(snapshot.taken_at);
        let snapshots = &mut self.snapshots;
        let later = snapshots
            .appended_bytes
            .saturating_sub(snapshot.appended_bytes);
        snapshots.size = size;
        snapshots.appended_bytes = later;
        snapshots.first_append = (later > 0).then_some(snapshot.now);
        // Another snapshot is required only if all producers have expired since the state was copied. In that case, an
        // empty snapshot must replace this snapshot.
        snapshots.is_required &= self.producers.is_empty() && snapshot.has_producers;
        snapshots.note_file(snapshot.taken_at);
    }
}
