//! All logs of a data directory: opening, creating, deleting, checkpoints, closing.
//!
//! The manager runs four tasks, and none per partition: the journal writer, the housekeeper, the cleaner and the
//! remover. Lock order: the map of logs, then a log, then the queue.
//!
//! - `recovery`: recovers the logs of a stopped directory, and starts a fresh journal file.
//! - `journal_writer`: group commits.
//! - `bypass`: large appends, which are synced in their segments.
//! - `chooser`: the size from which an append bypasses the journal, and when a commit waits for more appends.
//! - `housekeeper`: checkpoints and journal files.
//! - `flush`: a sync of one log on request.
//! - `cleaner`: compaction, one log at a time.
//! - `expiry`: idle producers, and the memory budget of producer state.
//! - `integrity`: corrupt logs, and requests for a scrub.
//! - `renamer`: renames the files of deleted logs and segments, in the journal writer's task.
//! - `remover`: removes the files of deleted logs and segments.
//! - `callbacks`: what the tasks report to the server and request from it.
//! - `checkpoint_files`: the text files Kafka reads, written on a clean stop.

mod bypass;
mod callbacks;
mod checkpoint_files;
mod checkpoint_pace;
mod chooser;
mod cleaner;
mod disk_activity;
mod expiry;
mod flush;
mod housekeeper;
mod integrity;
mod journal_writer;
mod names;
mod recovery;
mod remover;
mod renamer;
mod salvaged_logs;

pub use salvaged_logs::SalvagedLogs;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_io::Env;
use chronik_io::sync::Mutex;
use chronik_io::task::spawn_owner;
use chronik_types::{BrokerEpoch, Durability, Offset, PartitionId, TopicId};
use tokio::task::JoinHandle;

use crate::codec_pool::CodecPool;
use crate::config::{Layout, LogConfig, LogManagerOptions, MaintenanceOptions};
use crate::error::{FileError, LogError, OpenError};
use crate::journal::record::LogId;
use crate::journal::scan::JournalHole;
use crate::log::{CompactionRun, Loss, PartitionKey, PartitionLog, Scope, Shared, dir_name_of};
use crate::stats::LogStats;
use callbacks::Callbacks;
pub use callbacks::{DurableListener, StableOffsets};
pub use disk_activity::DiskActivity;
pub use integrity::IntegrityStats;
use journal_writer::Writer;

/// The progress of recovery, which can be read while it runs.
#[derive(Debug, Default)]
pub struct Progress {
    /// Bytes of the journal read.
    pub journal_bytes: AtomicU64,
    /// Logs to recover.
    pub logs_total: AtomicU64,
    /// Logs recovered.
    pub logs_done: AtomicU64,
    step: Mutex<String>,
    /// The partitions that are being recovered, in the order in which they were begun.
    partitions: Mutex<Vec<String>>,
}

impl Progress {
    /// What recovery is doing, for the node's log.
    #[must_use]
    pub fn step(&self) -> String {
        match self.partitions.lock().first() {
            Some(slowest) => format!("partition {slowest}"),
            None => self.step.lock().clone(),
        }
    }

    fn while_recovering<T>(&self, partition: String, work: impl FnOnce() -> T) -> T {
        self.partitions.lock().push(partition.clone());
        let result = work();
        self.partitions.lock().retain(|other| *other != partition);
        self.logs_done.fetch_add(1, Ordering::Relaxed);
        result
    }

    /// Sets the description of the current startup step.
    pub fn begin(&self, step: impl Into<String>) {
        *self.step.lock() = step.into();
    }
}

/// What recovery found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveryReport {
    /// The number of usable logs.
    pub logs: usize,
    /// The offline logs, each with its cause.
    pub offline: Vec<(PartitionKey, Loss)>,
    /// Whether the last shutdown was clean, so that nothing was replayed.
    pub clean: bool,
    /// The broker epoch of a clean shutdown; see [`LogManager::close_with_broker_epoch`].
    pub closed_with_broker_epoch: Option<BrokerEpoch>,
    /// Valid frames in the journal.
    pub journal_frames: u64,
    /// Bytes of the journal that were read.
    pub journal_bytes: u64,
    /// Appends that were replayed from the journal.
    pub appends_redone: u64,
    /// A gap in the part of the journal that was durable.
    pub hole: Option<JournalHole>,
    /// The partition directories that have no record in the journal. Recovery does not change them.
    pub strays: Vec<String>,
    /// The logs that were recovered from their own files, without the journal's operations. Each log maps to the log
    /// start offset that the journal had recorded. See [`LogManagerOptions::salvages`].
    pub salvaged: BTreeMap<PartitionKey, Offset>,
    /// Whether the filesystem is case-insensitive.
    pub ignores_case: bool,
}

/// The logs of one data directory. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogManager {
    shared: Arc<Shared>,
    callbacks: Arc<Callbacks>,
    logs: Arc<Mutex<Logs>>,
    tasks: Arc<Tasks>,
}

#[derive(Debug, Default)]
struct Logs {
    by_id: BTreeMap<LogId, Arc<PartitionLog>>,
    names: names::DirectoryNames,
}

#[derive(Debug)]
struct Tasks {
    writer: Mutex<Option<JoinHandle<()>>>,
    housekeeper: Mutex<Option<JoinHandle<()>>>,
    /// The task that removes deleted files. It ends when `stop_cleaning` is set.
    remover: Mutex<Option<JoinHandle<()>>>,
    cleaner: Mutex<Option<JoinHandle<()>>>,
    /// Stops the cleaner and the remover, which stop before the other tasks do.
    stop_cleaning: tokio::sync::watch::Sender<bool>,
    closing: tokio::sync::watch::Sender<bool>,
}

impl LogManager {
    /// Opens the logs of a locked data directory: recovers them, writes the surviving operations to a fresh journal
    /// file, syncs that file, and starts the tasks.
    pub async fn open(
        env: &Env,
        dir: &Path,
        options: LogManagerOptions,
    ) -> Result<(Self, RecoveryReport), OpenError> {
        Self::open_with_progress(env, dir, options, Arc::default()).await
    }

    /// Like [`LogManager::open`], and reports to `progress`.
    pub async fn open_with_progress(
        env: &Env,
        dir: &Path,
        options: LogManagerOptions,
        progress: Arc<Progress>,
    ) -> Result<(Self, RecoveryReport), OpenError> {
        let layout = Layout {
            root: dir.to_owned(),
        };
        let options_clean = options.cleaner_enable;
        let shared = Arc::new(Shared::new(env.clone(), options, layout));
        let recovered = recovery::recover(&shared, progress).await?;
        let names = names::DirectoryNames::of(&recovered.logs, recovered.report.ignores_case);
        let logs: BTreeMap<_, _> = recovered
            .logs
            .into_iter()
            .map(|log| (log.id(), log))
            .collect();
        let callbacks = Arc::<Callbacks>::default();
        let (renamer, deletions) = tokio::sync::mpsc::unbounded_channel();
        let writer = Writer::new(
            Arc::clone(&shared),
            Arc::clone(&callbacks),
            (recovered.position, recovered.header),
            logs.clone(),
            recovered.deleting,
            renamer,
        );
        let logs = Arc::new(Mutex::new(Logs { names, by_id: logs }));
        let (closing, closed) = tokio::sync::watch::channel(false);
        let (stop_cleaning, stopped) = tokio::sync::watch::channel(false);
        let remover = remover::run(Arc::clone(&shared), stopped.clone());
        let cleaner = options_clean.then(|| {
            spawn_owner(
                &env.exit,
                "log cleaner",
                cleaner::run(Arc::clone(&shared), Arc::clone(&callbacks), stopped),
            )
        });
        let tasks = Tasks {
            writer: Mutex::new(Some(spawn_owner(
                &env.exit,
                "journal",
                writer.run(deletions),
            ))),
            housekeeper: Mutex::new(Some(spawn_owner(
                &env.exit,
                "log housekeeper",
                housekeeper::run(Arc::clone(&shared), Arc::clone(&logs), closed),
            ))),
            remover: Mutex::new(Some(spawn_owner(&env.exit, "log remover", remover))),
            cleaner: Mutex::new(cleaner),
            stop_cleaning,
            closing,
        };
        shared.housekeeper.wake();
        let manager = Self {
            shared,
            callbacks,
            logs,
            tasks: Arc::new(tasks),
        };
        Ok((manager, recovered.report))
    }

    /// Creates a partition's log. This only queues one journal record, and creates no directory or file. The log may be
    /// used at once, because the journal stores every operation on the log after the creation record.
    pub fn create(
        &self,
        key: PartitionKey,
        class: Durability,
        config: LogConfig,
    ) -> Result<Arc<PartitionLog>, LogError> {
        let mut logs = self.logs.lock();
        let id = key.id();
        if let Some(existing) = logs.by_id.get(&id) {
            return Err(if existing.is_offline() {
                LogError::Offline(key.topic_partition())
            } else {
                LogError::Exists(key.topic_partition())
            });
        }
        let name = dir_name_of(&key.topic, key.partition);
        match logs.names.owner(&name) {
            Some(other) if other == name => return Err(LogError::NameTaken(key.topic_partition())),
            Some(other) => {
                return Err(LogError::CaseConflict(
                    key.topic_partition(),
                    other.to_owned(),
                ));
            }
            None => {}
        }
        let log = Arc::new(PartitionLog::new(
            Arc::clone(&self.shared),
            key,
            class,
            config,
        ));
        self.shared.remover.wait_if_renaming(log.dir_name(), &log);
        if !log.enqueue_create() {
            return Err(LogError::Closed);
        }
        logs.names.insert(&name);
        logs.by_id.insert(id, Arc::clone(&log));
        Ok(log)
    }

    /// The log of a partition.
    #[must_use]
    pub fn get(&self, topic_id: TopicId, partition: PartitionId) -> Option<Arc<PartitionLog>> {
        self.logs
            .lock()
            .by_id
            .get(&LogId {
                topic_id,
                partition,
            })
            .cloned()
    }

    /// All logs, including the offline logs.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<PartitionLog>> {
        self.logs.lock().by_id.values().cloned().collect()
    }

    /// The number of logs.
    #[must_use]
    pub fn count(&self) -> usize {
        self.logs.lock().by_id.len()
    }

    /// Deletes a partition's log. The log rejects appends and reads at once, and another topic may take its name at
    /// once. The future completes when the deletion is durable. The files are removed in the background.
    pub async fn delete(&self, topic_id: TopicId, partition: PartitionId) -> Result<(), LogError> {
        let log = self.get(topic_id, partition).ok_or(LogError::NotFound)?;
        log.end_use()?;
        // If the log is being rebuilt, its old copy is removed here. An error is ignored, because the next start turns
        // a leftover copy into a stray directory.
        let _ = log.finish_rebuild().await;
        self.forget(&log).await
    }

    /// Like [`LogManager::delete`], but keeps the files in a stray directory that is named as in Kafka. Returns the
    /// name of the stray directory, or `None` if the log had no directory.
    ///
    /// The log must not be truncated during this call, because a truncation that finds no files stops the process.
    pub async fn set_aside(
        &self,
        topic_id: TopicId,
        partition: PartitionId,
    ) -> Result<Option<String>, LogError> {
        let log = self.get(topic_id, partition).ok_or(LogError::NotFound)?;
        // Checkpoint first, or records that are only in the journal would be missing from the stray directory.
        self.checkpoint_only(vec![Arc::clone(&log)]).await?;
        log.keep_old_log_as_stray().await?;
        let renamed = log.leave_directory().await?;
        // The rename must be durable before the deletion is journaled. If the directory of a deleted log still has its
        // old name, recovery removes the directory.
        let root = &self.shared.layout.root;
        let synced = self.shared.env.disk.sync_dir(root).await;
        synced.map_err(|e| FileError::new("sync", root, e))?;
        self.forget(&log).await?;
        Ok(renamed)
    }

    /// Deletes a log that is no longer in use.
    async fn forget(&self, log: &Arc<PartitionLog>) -> Result<(), LogError> {
        let done = {
            let mut logs = self.logs.lock();
            self.shared.remover.start_renaming(log.dir_name());
            let done = log.begin_delete()?;
            logs.by_id.remove(&log.id());
            logs.names.remove(log.dir_name());
            done
        };
        done.await.map_err(|_| LogError::Closed)
    }

    /// Sets or replaces the listener for changes of durable end offsets. The reference is weak to avoid a cycle,
    /// because the listener may own the logs.
    pub fn set_listener(&self, listener: Weak<dyn DurableListener>) {
        self.callbacks.set_listener(listener);
    }

    /// Sets the source of the offsets up to which logs may be compacted. By default, a log may be compacted up to its
    /// durable end offset.
    pub fn set_stable_offsets(&self, stable_offsets: Weak<dyn StableOffsets>) {
        self.callbacks.set_stable_offsets(stable_offsets);
    }

    /// Changes the maintenance options. The new options apply at once, even to a running compaction. The one exception
    /// is that a running compaction keeps the size of its key map.
    pub fn set_maintenance(&self, maintenance: MaintenanceOptions) {
        self.shared.set_maintenance(maintenance);
    }

    /// The current maintenance options.
    #[must_use]
    pub fn maintenance(&self) -> MaintenanceOptions {
        self.shared.maintenance()
    }

    /// Compacts a partition's log now, whatever its dirty ratio. Returns `None` if nothing may be compacted. The
    /// compaction completes even if the future is dropped.
    pub async fn clean(
        &self,
        topic_id: TopicId,
        partition: PartitionId,
    ) -> Result<Option<CompactionRun>, LogError> {
        let log = self.get(topic_id, partition).ok_or(LogError::NotFound)?;
        let stopped = self.tasks.stop_cleaning.subscribe();
        cleaner::clean_detached(&self.shared, Arc::clone(&self.callbacks), log, stopped).await
    }

    /// Waits until the journal has space. Call this before accepting bytes to append. The call waits only in two cases:
    /// a checkpoint must first free a journal file, or too many bytes are waiting to be written.
    pub async fn wait_for_journal_space(&self) {
        self.shared.journal.queue.wait_for_journal_space().await;
    }

    /// The memory and threads for decompression, which produce requests share with the logs.
    #[must_use]
    pub fn codec_pool(&self) -> &CodecPool {
        &self.shared.codecs
    }

    /// Waits until everything appended before the call is durable.
    pub async fn flush(&self) {
        self.shared.journal.flush().await;
    }

    /// Syncs everything that is durable only in the journal, so that the journal's files can be reused.
    pub async fn checkpoint(&self) -> Result<(), LogError> {
        housekeeper::checkpoint_detached(&self.shared, Scope::Journaled).await
    }

    /// Like [`Self::checkpoint`], but syncs only the given logs, so that retention can proceed on them. The logs must
    /// be distinct. This call frees no journal file.
    pub async fn checkpoint_only(&self, logs: Vec<Arc<PartitionLog>>) -> Result<(), LogError> {
        housekeeper::checkpoint_only(&self.shared, logs).await
    }

    /// Shuts down: checkpoints all logs, writes Kafka's checkpoint files and ends the tasks. Later appends fail.
    pub async fn close(&self) -> Result<(), LogError> {
        self.close_with_broker_epoch(None).await
    }

    /// Like [`LogManager::close`], but also stores the broker epoch of this clean shutdown. The epoch is stored only if
    /// all records are synced.
    pub async fn close_with_broker_epoch(
        &self,
        broker_epoch: Option<BrokerEpoch>,
    ) -> Result<(), LogError> {
        self.tasks.stop_cleaning.send_replace(true);
        for task in [&self.tasks.cleaner, &self.tasks.remover] {
            let task = task.lock().take();
            if let Some(task) = task {
                let _ = task.await;
            }
        }
        drop(self.shared.cleaner.exclusive.lock().await);
        self.shared.is_closing.store(true, Ordering::Relaxed);
        housekeeper::checkpoint_detached(&self.shared, Scope::Everything).await?;
        self.tasks.closing.send_replace(true);
        let housekeeper = self.tasks.housekeeper.lock().take();
        if let Some(task) = housekeeper {
            // The result is ignored, because a panic would already have ended the process.
            let _ = task.await;
        }
        self.shared.journal.queue.close();
        let writer = self.tasks.writer.lock().take();
        if let Some(task) = writer {
            let _ = task.await;
        }
        let logs = self.all();
        // Store the broker epoch only if every log is fully synced. A checkpoint may have been deferred for lack of
        // file descriptors.
        let broker_epoch = broker_epoch.filter(|_| logs.iter().all(|log| log.outlives_power_cut()));
        checkpoint_files::write(&self.shared, &self.callbacks, &logs, broker_epoch).await?;
        Ok(())
    }

    /// Stops the tasks immediately, as if the process had exited. Nothing is checkpointed.
    pub async fn abort(&self) {
        let Tasks {
            writer,
            housekeeper,
            remover,
            cleaner,
            ..
        } = &*self.tasks;
        let tasks = [writer, housekeeper, remover, cleaner].map(|task| task.lock().take());
        tasks.iter().flatten().for_each(JoinHandle::abort);
        for task in tasks.into_iter().flatten() {
            let _ = task.await;
        }
    }

    /// How long the journal's current write has been running. This is used to detect a hung disk, which returns no
    /// error.
    #[must_use]
    pub fn writing_for(&self) -> Option<Duration> {
        let began = self.shared.stats.oldest_commit_began()?;
        Some(self.shared.env.clock.now().since(began))
    }

    /// The disk space by which the journal may still grow under load, in bytes.
    #[must_use]
    pub fn journal_growth_bytes(&self) -> u64 {
        self.shared.journal.files.growth_bytes()
    }

    /// The counters since the start, and the current usage.
    #[must_use]
    pub fn stats(&self) -> LogStats {
        let shared = &*self.shared;
        let (live, free, bytes) = shared.journal.files.usage();
        let logs = self.all();
        let compacted = logs.iter().filter(|log| log.is_compacted());
        let compacted: Vec<_> = compacted.map(|log| (log.key(), log.compaction())).collect();
        let damaged = compacted.iter().filter_map(|(key, compaction)| {
            let why = compaction.uncleanable.clone()?;
            Some((key.topic_partition(), why))
        });
        LogStats {
            checkpoint_lag_bytes: shared.housekeeper.since_checkpoint(),
            pending_bytes: shared.journal.queue.pending_bytes(),
            journal_files_live: live,
            journal_files_free: free,
            journal_files_bytes: bytes,
            appended_bytes: shared.appended.load(Ordering::Relaxed),
            dirty_logs: shared.housekeeper.dirty().len(),
            cleaner_uncleanable: damaged.collect(),
            cleaner_dirty_percent_max: compacted
                .iter()
                .map(|(_, compaction)| compaction.dirty_percent())
                .max()
                .unwrap_or(0),
            ..shared.stats.read()
        }
    }
}
