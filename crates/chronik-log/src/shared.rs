//! What every log, the journal writer and the housekeeper share: the world, the queue, the
//! journal's files, the set of logs with work for a checkpoint.
//!
//! Locks here are leaves: nothing is called while one is held.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use chronik_io::Env;
use chronik_io::sync::Mutex;
use chronik_types::Offset;
use tokio::sync::{Notify, watch};

use crate::codec_pool::CodecPool;
use crate::config::{Layout, LogManagerOptions, MaintenanceOptions};
use crate::error::FileError;
use crate::journal::files::Files;
use crate::journal::queue::Queue;
use crate::journal::record::LogId;
use crate::log::{FileRegions, PartitionLog};
use crate::manager::{Bandwidth, Descriptors, DurableListener, Integrity, StableOffsets};
use crate::stats::Counters;

/// Shared by everything of one manager.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) env: Env,
    pub(crate) options: LogManagerOptions,
    pub(crate) layout: Layout,
    pub(crate) queue: Queue,
    pub(crate) files: Files,
    /// Wakes the housekeeper.
    pub(crate) housekeeping: Notify,
    /// Wakes the remover.
    pub(crate) removing: Notify,
    /// What the remover waits for.
    pub(crate) regions: FileRegions,
    pub(crate) codecs: CodecPool,
    /// Of all compactions.
    pub(crate) cleaning_bandwidth: Bandwidth,
    /// As it is now; `options` has what it was at the start.
    upkeep: watch::Sender<MaintenanceOptions>,
    pub(crate) stats: Counters,
    pub(crate) integrity: Integrity,
    /// Bytes appended to all logs since the start.
    pub(crate) appended: AtomicU64,
    /// Log files kept open.
    pub(crate) descriptors: Descriptors,
    listener: Mutex<Option<Weak<dyn DurableListener>>>,
    /// Weak: the manager and the journal's writer own the logs, and logs point here.
    dirty: Mutex<BTreeMap<LogId, Weak<PartitionLog>>>,
    /// Logs of which something may have become worth compacting. Weak as well.
    to_clean: Mutex<BTreeMap<LogId, Weak<PartitionLog>>>,
    /// Wakes the cleaner.
    pub(crate) cleaning: Notify,
    /// Held during a compaction: one at a time, so that there is one map of keys.
    pub(crate) cleaning_alone: tokio::sync::Mutex<()>,
    stable_offsets: Mutex<Option<Weak<dyn StableOffsets>>>,
    gone: Mutex<Vec<String>>,
    deletions: Mutex<Vec<Deletion>>,
    /// Directories about to be renamed: by how many deletions, and the log that waits.
    renaming: Mutex<BTreeMap<String, Renaming>>,
    /// Held during a checkpoint: one at a time.
    pub(crate) checkpointing: Arc<tokio::sync::Mutex<()>>,
    /// Logs that wait in [`PartitionLog::flush_to_disk`].
    pub(crate) flush_requests: Mutex<Vec<Arc<PartitionLog>>>,
    since_checkpoint: AtomicU64,
    taken: AtomicU64,
    roll_sync: AtomicBool,
    put_off: AtomicBool,
    /// Nothing is appended any more.
    pub(crate) is_closing: AtomicBool,
}

impl Shared {
    pub(crate) fn new(env: Env, options: LogManagerOptions, layout: Layout) -> Self {
        Self {
            queue: Queue::new(options.pending_bytes_max),
            files: Files::default(),
            housekeeping: Notify::new(),
            removing: Notify::new(),
            regions: FileRegions::default(),
            codecs: CodecPool::new(
                env.clock.clone(),
                env.waits.clone(),
                options.codec_memory_bytes,
            ),
            cleaning_bandwidth: Bandwidth::new(options.upkeep.cleaner_bytes_per_second),
            upkeep: watch::Sender::new(options.upkeep),
            stats: Counters::default(),
            integrity: Integrity::default(),
            appended: AtomicU64::new(0),
            descriptors: Descriptors::new(options.open_files_max),
            listener: Mutex::default(),
            dirty: Mutex::default(),
            to_clean: Mutex::default(),
            cleaning: Notify::new(),
            cleaning_alone: tokio::sync::Mutex::default(),
            stable_offsets: Mutex::default(),
            gone: Mutex::default(),
            deletions: Mutex::default(),
            renaming: Mutex::default(),
            checkpointing: Arc::default(),
            flush_requests: Mutex::default(),
            since_checkpoint: AtomicU64::new(0),
            taken: AtomicU64::new(0),
            roll_sync: AtomicBool::new(false),
            put_off: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            env,
            options,
            layout,
        }
    }

    pub(crate) fn set_listener(&self, listener: Weak<dyn DurableListener>) {
        *self.listener.lock() = Some(listener);
    }

    pub(crate) fn tell_listener(&self, advanced: &[(Arc<PartitionLog>, Offset)]) {
        let listener = self.listener.lock().as_ref().and_then(Weak::upgrade);
        if let Some(listener) = listener {
            listener.on_durable(advanced);
        }
    }

    /// What can change while the logs are open, as it is now.
    pub(crate) fn upkeep(&self) -> MaintenanceOptions {
        *self.upkeep.borrow()
    }

    /// Told of each change from now on.
    pub(crate) fn maintenance_changes(&self) -> watch::Receiver<MaintenanceOptions> {
        self.upkeep.subscribe()
    }

    pub(crate) fn set_maintenance(&self, upkeep: MaintenanceOptions) {
        // First, so that whoever is told of the change finds the new rate.
        self.cleaning_bandwidth
            .set_rate(upkeep.cleaner_bytes_per_second);
        let changed = self
            .upkeep
            .send_if_modified(|now| std::mem::replace(now, upkeep) != upkeep);
        if changed {
            self.cleaning.notify_one();
        }
    }

    pub(crate) fn set_stable_offsets(&self, stable_offsets: Weak<dyn StableOffsets>) {
        *self.stable_offsets.lock() = Some(stable_offsets);
    }

    /// Up to where a log may be compacted (exclusive); `None` if that is not known now.
    pub(crate) fn stable_end(&self, log: &PartitionLog) -> Option<Offset> {
        let source = self.stable_offsets.lock().clone();
        match source {
            Some(source) => source.upgrade()?.stable_end(log),
            None => Some(log.offsets().durable_end),
        }
    }

    /// A segment of a compacted log was closed, or its settings changed.
    pub(crate) fn consider_cleaning(&self, log: &Arc<PartitionLog>) {
        if self.options.cleaner_enable {
            self.to_clean.lock().insert(log.id(), Arc::downgrade(log));
            self.cleaning.notify_one();
        }
    }

    /// Takes the logs to consider.
    pub(crate) fn take_to_clean(&self) -> Vec<Arc<PartitionLog>> {
        let taken = std::mem::take(&mut *self.to_clean.lock());
        taken
            .into_values()
            .filter_map(|log| log.upgrade())
            .collect()
    }

    /// Puts logs back that are to be considered again, without waking anybody.
    pub(crate) fn put_to_clean<'a>(&self, logs: impl Iterator<Item = &'a Arc<PartitionLog>>) {
        let mut to_clean = self.to_clean.lock();
        for log in logs {
            to_clean
                .entry(log.id())
                .or_insert_with(|| Arc::downgrade(log));
        }
    }

    /// Notes that a log has work for a checkpoint.
    pub(crate) fn add_dirty(&self, log: &Arc<PartitionLog>) {
        self.dirty.lock().insert(log.id(), Arc::downgrade(log));
    }

    pub(crate) fn dirty(&self) -> Vec<Arc<PartitionLog>> {
        self.dirty
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Forgets a log if it is this very one.
    pub(crate) fn remove_dirty(&self, log: &Arc<PartitionLog>) {
        let mut dirty = self.dirty.lock();
        if dirty
            .get(&log.id())
            .is_some_and(|known| known.as_ptr() == Arc::as_ptr(log))
        {
            dirty.remove(&log.id());
        }
    }

    /// Gives a partition's directory a name of Kafka's form that nobody has: its own, 32 digits,
    /// the suffix; at most 255 bytes. `None` if there is no directory.
    pub(crate) fn rename_aside(
        &self,
        dir_name: &str,
        suffix: &str,
    ) -> Result<Option<String>, FileError> {
        let disk = &*self.env.disk;
        let from = self.layout.partition(dir_name);
        let renamed = loop {
            let (high, low) = (self.env.rng.next_u64(), self.env.rng.next_u64());
            let unique = format!(".{high:016x}{low:016x}{suffix}");
            let kept = dir_name.len().min(255 - unique.len());
            let renamed = format!("{}{unique}", &dir_name[..kept]);
            let path = self.layout.partition(&renamed);
            let taken = disk.exists(&path);
            if !taken.map_err(|e| FileError::new("check for", &path, e))? {
                break renamed;
            }
        };
        match disk.rename(&from, &self.layout.partition(&renamed)) {
            Ok(()) => Ok(Some(renamed)),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(FileError::new("rename", &from, e)),
        }
    }

    /// Renames a deleted partition's directory and leaves its removal to the housekeeper. A log
    /// that waits for the name may go on.
    pub(crate) fn rename_for_deletion(&self, dir_name: &str) -> Result<(), FileError> {
        let was = dir_name.to_owned();
        match self.rename_aside(dir_name, "-delete") {
            Ok(Some(renamed)) => self.add_deletion(Deletion::Directory {
                renamed,
                was: Some(was),
            }),
            Ok(None) => self.add_gone(vec![was]),
            // The longer name needs a directory block. The journal keeps the deletion until the
            // next start, because this removal is not synced.
            Err(error) if error.is_out_of_space() => self.remove_directory(dir_name)?,
            Err(error) => return Err(error),
        }
        self.directory_renamed(dir_name);
        Ok(())
    }

    fn remove_directory(&self, dir_name: &str) -> Result<(), FileError> {
        let (disk, dir) = (&*self.env.disk, self.layout.partition(dir_name));
        let failed = |e| FileError::new("remove", &dir, e);
        for entry in disk.list(&dir).map_err(failed)? {
            match disk.remove_file(&dir.join(entry.name)) {
                // The remover has taken a deleted segment meanwhile.
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
                removed => removed.map_err(failed)?,
            }
        }
        disk.remove_dir(&dir).map_err(failed)
    }

    /// A deleted log never had a directory.
    pub(crate) fn has_no_directory(&self, dir_name: &str) {
        self.add_gone(vec![dir_name.to_owned()]);
        self.directory_renamed(dir_name);
    }

    fn directory_renamed(&self, dir_name: &str) {
        let mut renaming = self.renaming.lock();
        let Some((under_way, _)) = renaming.get_mut(dir_name) else {
            return;
        };
        *under_way -= 1;
        if *under_way == 0 {
            let waiting = renaming.remove(dir_name).and_then(|(_, waiting)| waiting);
            drop(renaming);
            if let Some(log) = waiting {
                log.directory_is_free();
            }
        }
    }

    /// A partition is being deleted: until its directory is renamed, a log of the same name may
    /// not be written to.
    pub(crate) fn start_renaming(&self, dir_name: &str) {
        self.renaming
            .lock()
            .entry(dir_name.to_owned())
            .or_insert((0, None))
            .0 += 1;
    }

    pub(crate) fn wait_if_renaming(&self, log: &Arc<PartitionLog>) {
        if let Some((_, waiting)) = self.renaming.lock().get_mut(log.dir_name()) {
            log.wait_for_directory();
            *waiting = Some(Arc::clone(log));
        }
    }

    pub(crate) fn add_file_deletion(&self, path: PathBuf) {
        self.add_deletion(Deletion::File(path));
    }

    pub(crate) fn add_deletion(&self, deletion: Deletion) {
        self.deletions.lock().push(deletion);
        self.removing.notify_one();
    }

    pub(crate) fn take_deletions(&self) -> Vec<Deletion> {
        std::mem::take(&mut *self.deletions.lock())
    }

    /// Notes partition directories whose old name is durably gone.
    pub(crate) fn add_gone(&self, dir_names: Vec<String>) {
        self.gone.lock().extend(dir_names);
    }

    pub(crate) fn take_gone(&self) -> Vec<String> {
        std::mem::take(&mut *self.gone.lock())
    }

    /// Counts journaled bytes; true once they ask for a checkpoint.
    pub(crate) fn note_journaled(&self, bytes: u64) -> bool {
        let before = self.since_checkpoint.fetch_add(bytes, Ordering::Relaxed);
        before + bytes >= self.options.checkpoint_bytes
    }

    /// Whether `bytes` can be taken in `dir` and still leave `left` bytes free. A filesystem that does not
    /// report its size is tried.
    pub(crate) fn has_space_for(&self, dir: &Path, bytes: u64, left: u64) -> bool {
        let needed = bytes.saturating_add(left);
        let space = self.env.disk.space(dir);
        !space.is_ok_and(|space| space.total > 0 && space.available < needed)
    }

    pub(crate) fn since_checkpoint(&self) -> u64 {
        self.since_checkpoint.load(Ordering::Relaxed)
    }

    /// A `quorum-memory` log has rolled: its old segment is to be synced.
    pub(crate) fn want_roll_sync(&self) {
        self.roll_sync.store(true, Ordering::Relaxed);
        self.housekeeping.notify_one();
    }

    pub(crate) fn wants_roll_sync(&self) -> bool {
        self.roll_sync.swap(false, Ordering::Relaxed)
    }

    /// The disk was full: a checkpoint is to be tried again.
    pub(crate) fn put_off(&self) {
        self.put_off.store(true, Ordering::Relaxed);
        self.housekeeping.notify_one();
    }

    pub(crate) fn is_put_off(&self) -> bool {
        self.put_off.load(Ordering::Relaxed)
    }

    pub(crate) fn takes_up_again(&self) -> bool {
        self.put_off.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn start_checkpoint_count(&self) {
        self.since_checkpoint.store(0, Ordering::Relaxed);
    }

    /// The writer has written queue entries below `upto`, unless it holds older ones.
    pub(crate) fn note_taken(&self, upto: u64) {
        self.taken.fetch_max(upto, Ordering::Relaxed);
    }

    pub(crate) fn last_taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }
}

/// How many deletions are about to rename a directory, and the log that waits for its name.
type Renaming = (u32, Option<Arc<PartitionLog>>);

/// Something renamed that is to be removed in the background.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Deletion {
    /// A partition's directory below the root, and the name it had.
    Directory {
        renamed: String,
        was: Option<String>,
    },
    /// A file of a deleted segment.
    File(PathBuf),
}
