//! Keeps the old log of a replica that is being rebuilt, until the new log has caught up (decision 0032).
//!
//! ```text
//! begin:    sync ─► write `log-end` ─► rename to `<name>.<topic id>-stale` ─► reset in the journal
//! finish:   sync the new log ─► remove `log-end` ─► delete the directory
//! restore:  sync the new log ─► rename it to `-stray` ─► old recovery point in the journal ─► rename back ─► load
//! ```
//!
//! Each step is durable before the next begins. After a crash, a `-stale` directory that contains `log-end` is an old
//! log. If an old log exists and the partition's own directory is missing, recovery treats the partition's log as empty
//! and ignores its journaled state. `log-end` holds the state that the journal would hold for the old log:
//!
//! ```text
//! 0                                                  the format's version
//! <log start> <log end> <segment base> <position>    the last segment and its size
//! <checksum>                                         the CRC-32C of the lines above, in hexadecimal
//! ```
//!
//! Upholds invariant I1: both logs are kept, because either may turn out to hold the only remaining replica of its
//! records. Out of scope: when to rebuild (`chronik-replication`).

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_io::ExitCode;
use chronik_io::fs::{DESCRIPTOR_RETRY, OpenMode, read_up_to};
use chronik_io::task::{blocking, detached};
use chronik_types::{LeaderEpoch, Offset, TopicName};
use tokio::sync::oneshot;

use super::checkpoint::{Scope, sync};
use super::compact::Cleaning;
use super::{Failed, Gate, PartitionLog, RecoveryPlan, Shared, State, dir_name_of};
use crate::batch::checksum;
use crate::epochs::{self, LeaderEpochs};
use crate::error::{FileError, LogError};
use crate::index::open_if_exists;
use crate::journal::record::{LogId, Record, RecoveryPoint, State as JournalState};
use crate::journal::scan::JournaledPartition;
use crate::shared::remover::WaitsForDirectory;
use crate::shared::remover::move_directory;

const FILE: &str = "log-end";
const SUFFIX: &str = "-stale";
/// The topic name is cut to this length, so that the directory's name has at most 255 bytes.
const TOPIC_BYTES_MAX: usize = 200;

/// The contents of `log-end`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Extent {
    log_start: Offset,
    end: RecoveryPoint,
}

/// How the files of a log are kept when the log is emptied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum KeptAs {
    OldLog,
    Stray,
}

/// Why an old log could not be loaded.
enum Unloaded {
    /// The process has no free file descriptor, which may change.
    NoDescriptor,
    Fatal(String),
}

impl PartitionLog {
    /// Empties the log, and keeps its files as the old log. If an old log already exists, that old log is kept and the
    /// current records are discarded. The caller must not append meanwhile.
    pub async fn begin_rebuild(self: &Arc<Self>) -> Result<(), LogError> {
        let log = Arc::clone(self);
        // This runs detached, because the log is marked busy meanwhile and must be reopened even if the caller is
        // cancelled.
        detached(async move {
            if !log.cleanup_offsets().has_old_log {
                log.empty_and_keep(KeptAs::OldLog).await?;
            }
            log.reset(log.offsets().log_start).await
        })
        .await
    }

    /// Deletes the old log. The caller has synced the new log, which has all committed records.
    pub async fn finish_rebuild(&self) -> Result<(), LogError> {
        if !self.cleanup_offsets().has_old_log {
            return Ok(());
        }
        let disk = &self.shared.env.disk;
        let dir = self.old_dir();
        // A missing directory is not an error, because an operator may have deleted it to free space.
        let missing_is_fine = |result: std::io::Result<()>, action| match result {
            Err(e) if e.kind() != ErrorKind::NotFound => Err(FileError::new(action, &dir, e)),
            _ => Ok(()),
        };
        missing_is_fine(disk.remove_file(&dir.join(FILE)), "remove a file of")?;
        if let Err(error) = missing_is_fine(disk.sync_dir(&dir).await, "sync") {
            self.exit(&error.to_string()).await;
        }
        self.lock().cleaning.has_old_log = false;
        Ok(self.shared.remover.rename_for_deletion(&self.old_name())?)
    }

    /// Abandons a rebuild, and returns whether the old log was restored. The old log is restored unless it is unusable
    /// or the new log is further ahead. The directory of the other log is kept as a stray. The caller must not append
    /// meanwhile.
    pub async fn restore_old_log(self: &Arc<Self>) -> Result<bool, LogError> {
        if !self.cleanup_offsets().has_old_log {
            return Ok(false);
        }
        let log = Arc::clone(self);
        detached(async move {
            let Some(extent) = log.read_extent()?.filter(|old| !log.has_overtaken(*old)) else {
                log.flush_to_disk().await?;
                log.keep_old_log_as_stray().await?;
                return Ok(false);
            };
            log.empty_and_keep(KeptAs::Stray).await?;
            log.reset(extent.log_start).await?;
            let _no_swap = log.rewriting.lock().await;
            log.close_gate()?;
            let moved = log.move_back(extent).await;
            log.directory_is_free();
            moved.map(|()| true)
        })
        .await
    }

    /// Returns the directory of the old log and the total size of its files. The size is 0 if an operator has deleted
    /// the files.
    pub fn old_log_size(&self) -> (PathBuf, u64) {
        let dir = self.old_dir();
        let files = self.shared.env.disk.list(&dir).unwrap_or_default();
        (dir, files.iter().map(|file| file.len).sum())
    }

    /// The last leader epoch and the end offset of the log that this replica would use as leader. During a rebuild,
    /// that may be the old log. The epoch is `None` if it is not known, as in a log that was reset.
    pub fn end_as_leader(&self) -> Result<(Option<LeaderEpoch>, Offset), LogError> {
        let extent = if self.cleanup_offsets().has_old_log {
            self.read_extent()?.filter(|old| !self.has_overtaken(*old))
        } else {
            None
        };
        // Look up the epoch of the last record, but use an offset no lower than the log start offset. If all records
        // were deleted, the last record's epoch is stored with the log end offset as its start.
        let last = |epochs: &LeaderEpochs, start: Offset, end: Offset| {
            let offset = Offset::new(end.get() - 1).max(start);
            (epochs.epoch_at(offset).filter(|_| end > Offset::ZERO), end)
        };
        let Some(extent) = extent else {
            let state = self.lock();
            return Ok(last(&state.epochs, state.log_start, state.log_end));
        };
        let epochs = self.read_old_epochs().unwrap_or_default();
        Ok(last(&epochs, extent.log_start, extent.end.offset))
    }

    fn read_old_epochs(&self) -> Option<LeaderEpochs> {
        let path = self.old_dir().join(epochs::FILE_NAME);
        let file = self.shared.env.disk.open(&path, OpenMode::Read).ok()?;
        let len = usize::try_from(file.len().ok()?).ok()?;
        LeaderEpochs::decode(std::str::from_utf8(&read_up_to(&*file, 0, len).ok()?).ok()?)
    }

    /// Leaves the old log to the operator, as a stray directory.
    pub(crate) async fn keep_old_log_as_stray(&self) -> Result<(), LogError> {
        if !self.cleanup_offsets().has_old_log {
            return Ok(());
        }
        keep_as_stray(&self.shared, &self.old_name())?;
        self.sync_root().await;
        self.lock().cleaning.has_old_log = false;
        Ok(())
    }

    /// Records that recovery has found an old log.
    pub(crate) fn note_old_log(&self) {
        self.lock().cleaning.has_old_log = true;
    }

    fn close_gate(&self) -> Result<(), LogError> {
        let mut state = self.lock();
        state.check_change()?;
        state.gate = Gate::Busy;
        Ok(())
    }

    /// Whether the new log is further ahead than the old log. The new log must also have reached its removal offset.
    /// Below that offset, the new log lacks too many keys to be the better choice.
    fn has_overtaken(&self, old: Extent) -> bool {
        let start = self.offsets().log_start;
        let end = self.offsets().log_end;
        end > start.max(old.end.offset) && end >= self.cleanup_offsets().removal
    }

    async fn empty_and_keep(self: &Arc<Self>, kept_as: KeptAs) -> Result<(), LogError> {
        let _no_swap = self.rewriting.lock().await;
        self.close_gate()?;
        let moved = self.move_aside(kept_as).await;
        self.directory_is_free();
        moved
    }

    async fn move_aside(self: &Arc<Self>, kept_as: KeptAs) -> Result<(), LogError> {
        let disk = &self.shared.env.disk;
        self.shared.journal.flush().await;
        let _alone = self.shared.housekeeper.checkpointing.lock().await;
        let mut work = self.begin_checkpoint(Scope::Everything)?;
        sync(&self.shared, work.as_mut_slice()).await;
        let written = {
            let state = self.lock();
            state.check_busy()?;
            if state.segments.is_empty() {
                return Ok(());
            }
            let extent = Extent {
                log_start: state.log_start,
                end: self.point_at_end(&state),
            };
            let write = || self.write_whole(FILE, extent.encode().into_bytes());
            (kept_as == KeptAs::OldLog).then(write).transpose()?
        };
        if let Some((path, file, _)) = written
            && let Err(e) = file.sync().await
        {
            self.fatal(FileError::new("sync", &path, e)).await?;
        }
        if let Err(e) = disk.sync_dir(&self.dir).await {
            self.fatal(FileError::new("sync", &self.dir, e)).await?;
        }
        {
            let mut state = self.lock();
            state.check_busy()?;
            match kept_as {
                KeptAs::OldLog => {
                    let to = self.old_dir();
                    let renamed = move_directory(&**disk, &self.dir, &to);
                    renamed.map_err(|e| FileError::new("rename", &to, e))?;
                }
                KeptAs::Stray => keep_as_stray(&self.shared, &self.dir_name)?,
            }
            self.forget_directory(&mut state);
        }
        // The rename must be durable before a state record in the journal may say that the log is empty.
        self.sync_root().await;
        let mut state = self.lock();
        state.check_busy()?;
        let start = state.log_start;
        Ok(self.apply_reset(&mut state, start)?)
    }

    async fn move_back(self: &Arc<Self>, extent: Extent) -> Result<(), LogError> {
        let _alone = self.shared.housekeeper.checkpointing.lock().await;
        {
            let mut state = self.lock();
            state.check_busy()?;
            self.shared.remover.rename_for_deletion(&self.dir_name)?;
            self.forget_directory(&mut state);
        }
        self.sync_root().await;
        let (sender, done) = oneshot::channel();
        let journaled = {
            let mut state = self.lock();
            state.check_busy()?;
            state.checkpoints.recovery_point = extent.end;
            state.journal.covered = state.journal.assigned;
            let journaled = self.journal_state(&state);
            if !self.enqueue_unnumbered(Record::State(journaled.clone()), Some(sender)) {
                return Err(LogError::Closed);
            }
            journaled
        };
        done.await.map_err(|_| LogError::Closed)?;
        // From here on, the journal describes the old log. If a later step fails, the node therefore exits, and the
        // next start completes the restore.
        let renamed = {
            let state = self.lock();
            state.check_busy()?;
            move_directory(&*self.shared.env.disk, &self.old_dir(), &self.dir)
        };
        if let Err(e) = renamed {
            let error = FileError::new("rename", &self.old_dir(), e);
            self.exit(&error.to_string()).await;
        }
        self.sync_root().await;
        loop {
            let log = Arc::clone(self);
            let journaled = journaled.clone();
            match blocking(move || log.load(journaled)).await {
                Ok(()) => return Ok(()),
                Err(Unloaded::NoDescriptor) => tokio::time::sleep(DESCRIPTOR_RETRY).await,
                Err(_) if self.is_deleted() => return Err(LogError::NotFound),
                Err(Unloaded::Fatal(reason)) => self.exit(&reason).await,
            }
        }
    }

    /// Recovers the log's directory as at startup, and replaces the in-memory state with the result.
    fn load(self: &Arc<Self>, journaled: JournalState) -> Result<(), Unloaded> {
        let mut traced = JournaledPartition::new(journaled.name.clone(), journaled.class);
        traced.state = Some(journaled);
        let loaded = Self::recover(
            Arc::clone(&self.shared),
            self.key.clone(),
            &RecoveryPlan::new(&traced),
            &|_| unreachable!("a log without operations reads nothing from the journal"),
            &mut |_, _| Ok(()),
        );
        let loaded = loaded.map_err(|failed| match failed {
            Failed::File(error) if error.lacks_descriptor() => Unloaded::NoDescriptor,
            Failed::File(error) => Unloaded::Fatal(error.to_string()),
            Failed::Lost(loss) => Unloaded::Fatal(format!(
                "the old log of {} is corrupt: {loss}",
                self.dir_name
            )),
        })?;
        let mut state = self.lock();
        state
            .check_busy()
            .map_err(|error| Unloaded::Fatal(error.to_string()))?;
        state.swap_stored(&mut loaded.lock());
        state.journal.is_created = true;
        state.changes.generation += 1;
        state.changes.lowest_cut = Some(Offset::ZERO);
        self.list_dirty(&mut state);
        state.check_invariants();
        // Remove `log-end`, which has a meaning only in an old log's directory.
        let _ = self.remove_if_exists(FILE);
        self.shared.cleaner.add_candidate(self.id(), self);
        Ok(())
    }

    /// Resets the state after the directory was renamed, and notes that an old log exists. This also aborts a running
    /// compaction.
    fn forget_directory(&self, state: &mut State) {
        state.directory.is_made = false;
        state.changes.generation += 1;
        state.changes.lowest_cut = Some(Offset::ZERO);
        state.cleaning = Cleaning {
            has_old_log: true,
            ..Cleaning::default()
        };
        while let Some(from) = state.findings.keys().next().copied() {
            self.forget_finding(state, from);
        }
    }

    fn read_extent(&self) -> Result<Option<Extent>, FileError> {
        let path = self.old_dir().join(FILE);
        let Some(file) = open_if_exists(&*self.shared.env.disk, &path, OpenMode::Read)? else {
            return Ok(None);
        };
        let bytes = read_up_to(&*file, 0, 128).map_err(|e| FileError::new("read", &path, e))?;
        Ok(Extent::decode(&bytes))
    }

    fn old_name(&self) -> String {
        old_name_of(&self.key.topic, self.id())
    }

    fn old_dir(&self) -> PathBuf {
        self.shared.layout.partition(&self.old_name())
    }

    /// Syncs the directory that contains the partitions' directories. A failure ends the process.
    pub(super) async fn sync_root(&self) {
        let root = &self.shared.layout.root;
        if let Err(e) = self.shared.env.disk.sync_dir(root).await {
            let error = FileError::new("sync", root, e);
            self.exit(&error.to_string()).await;
        }
    }

    async fn exit(&self, reason: &str) -> ! {
        self.shared.env.exit.fatal(ExitCode::Storage, reason).await
    }
}

impl State {
    /// Fails if the log was deleted or taken offline since the caller marked it busy with `close_gate`.
    fn check_busy(&self) -> Result<(), LogError> {
        match self.gate {
            Gate::Busy => Ok(()),
            Gate::Open | Gate::Deleted | Gate::Offline => Err(LogError::NotFound),
        }
    }
}

/// Returns the partitions that have an old log. This runs before the logs are recovered. If such a partition has an old
/// log but no current directory, its journaled state is cleared. Also removes old logs whose deletion had begun.
pub(crate) fn find_old_logs(
    shared: &Shared,
    partitions: &mut BTreeMap<LogId, JournaledPartition>,
) -> Result<BTreeSet<LogId>, FileError> {
    let disk = &*shared.env.disk;
    let root = &shared.layout.root;
    let entries = disk.list(root);
    let entries = entries.map_err(|e| FileError::new("list", root, e))?;
    let exists = |path: PathBuf| {
        let exists = disk.exists(&path);
        exists.map_err(|e| FileError::new("check for", &path, e))
    };
    let mut names = BTreeSet::new();
    for entry in entries {
        if !entry.is_dir || !entry.name.ends_with(SUFFIX) {
            continue;
        }
        if exists(root.join(&entry.name).join(FILE))? {
            names.insert(entry.name);
        } else if let Err(error) = shared.remover.rename_aside(&entry.name, "-delete")
            && !error.is_out_of_space()
        {
            return Err(error);
        }
    }
    let mut found = BTreeSet::new();
    for (id, traced) in partitions {
        if names.is_empty() || !names.remove(&old_name_of(&traced.name, *id)) {
            continue;
        }
        found.insert(*id);
        if !exists(root.join(dir_name_of(&traced.name, id.partition)))? {
            *traced = JournaledPartition::new(traced.name.clone(), traced.class);
        }
    }
    // Keep the remaining old logs as stray directories. A later replica of the same partition could otherwise mistake
    // such a directory for its own old log.
    for name in names {
        keep_as_stray(shared, &name)?;
    }
    Ok(found)
}

fn keep_as_stray(shared: &Shared, name: &str) -> Result<(), FileError> {
    if let Some(renamed) = shared.remover.rename_aside(name, "-stray")? {
        tracing::warn!(
            event = "rebuild_log_kept",
            renamed,
            "keeping a log of an unfinished rebuild as a stray directory"
        );
    }
    Ok(())
}

fn old_name_of(topic: &TopicName, id: LogId) -> String {
    let topic: String = topic.as_str().chars().take(TOPIC_BYTES_MAX).collect();
    format!("{topic}-{}.{}{SUFFIX}", id.partition, id.topic_id)
}

impl Extent {
    fn encode(self) -> String {
        let start = self.log_start;
        let end = self.end;
        let segment = end.segment.unwrap_or(end.offset);
        let text = format!("0\n{start} {} {segment} {}\n", end.offset, end.position);
        format!("{text}{:08x}\n", checksum(text.as_bytes()))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(bytes).ok()?.lines().nth(1)?.split(' ');
        let mut offset = || words.next()?.parse().ok().map(Offset::new);
        let log_start = offset()?;
        let end_offset = offset()?;
        let segment = offset()?;
        let end = RecoveryPoint {
            offset: end_offset,
            segment: Some(segment),
            position: words.next()?.parse().ok()?,
        };
        let extent = Self { log_start, end };
        (extent.encode().as_bytes() == bytes).then_some(extent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_sample_is_read_and_a_changed_digit_is_detected() {
        let stored = "0\n3 120 100 4096\n6496dcb5\n";
        let extent = Extent {
            log_start: Offset::new(3),
            end: RecoveryPoint {
                offset: Offset::new(120),
                segment: Some(Offset::new(100)),
                position: 4096,
            },
        };
        assert_eq!(Extent::decode(stored.as_bytes()), Some(extent));
        let changed = stored.replace("4096", "4095");
        assert_eq!(Extent::decode(changed.as_bytes()), None);
    }
}
