//! The settings of a partition's log (Kafka's topic configs) and of the node's log manager.

use std::path::PathBuf;
use std::time::Duration;

/// The topic settings that the log applies itself, under Kafka's names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogConfig {
    /// The leader epoch in which the topic came back from the trash. A producer's first batch since then may have any
    /// sequence, because the producer may have written to another topic of that name meanwhile.
    pub restored_epoch: Option<chronik_types::LeaderEpoch>,
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.ms`.
    pub segment_ms: u64,
    /// `segment.jitter.ms`: the maximum time by which a time-based roll happens early.
    pub segment_jitter_ms: u64,
    /// `segment.index.bytes`: the segment is rolled when one of its indexes would exceed this size.
    pub segment_index_bytes: u64,
    /// `index.interval.bytes`: bytes of log between two index entries.
    pub index_interval_bytes: u64,
    /// `retention.ms`; `None` means no time limit.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`; `None` is unbounded.
    pub retention_bytes: Option<u64>,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// Whether `cleanup.policy` contains `delete`.
    pub cleanup_delete: bool,
    /// Whether `cleanup.policy` contains `compact`.
    pub cleanup_compact: bool,
    /// `min.cleanable.dirty.ratio`, in millionths.
    pub min_cleanable_dirty_millionths: u32,
    /// `min.compaction.lag.ms`: a segment with a record younger than this is not compacted.
    pub min_compaction_lag_ms: u64,
    /// `max.compaction.lag.ms`: a record older than this is compacted regardless of the dirty ratio. With `None`, only
    /// the ratio counts.
    pub max_compaction_lag_ms: Option<u64>,
    /// `delete.retention.ms`: how long a tombstone is kept after compaction first processes it.
    pub delete_retention_ms: u64,
    /// The least compaction lag of a log that has transactions.
    pub transaction_lag_ms: u64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            retention_ms: Some(7 * 24 * 3_600_000),
            retention_bytes: None,
            timestamp_type: TimestampType::CreateTime,
            cleanup_delete: true,
            restored_epoch: None,
            cleanup_compact: false,
            min_cleanable_dirty_millionths: 500_000,
            min_compaction_lag_ms: 0,
            transaction_lag_ms: 0,
            max_compaction_lag_ms: None,
            delete_retention_ms: 24 * 3_600_000,
        }
    }
}

/// The source of a batch's timestamps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TimestampType {
    /// The producer's clock.
    #[default]
    CreateTime,
    /// The broker's clock at the time of the append.
    LogAppendTime,
}

/// Settings of a [`crate::LogManager`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogManagerOptions {
    /// The size of the first journal file of a new directory. It is small so that it is created quickly.
    pub journal_first_file_bytes: u64,
    /// The size of every further journal file.
    pub journal_file_bytes: u64,
    /// The maximum number of full-size journal files; at least 2. There may be two small files in addition.
    pub journal_files_max: usize,
    /// The most payload bytes of one journal frame (a record larger than this has its own frame).
    pub journal_frame_bytes_max: usize,
    /// The threshold for bypassing the journal. If one log has at least this many bytes in a group commit, those bytes
    /// are not written to the journal. With `None`, everything is journaled. On a saturated device, the threshold can
    /// be much lower.
    pub bypass_bytes: Option<u64>,
    /// A checkpoint begins after this many bytes have been written to the journal.
    pub checkpoint_bytes: u64,
    /// [`crate::LogManager::wait_for_journal_space`] waits while more than this many bytes are queued for the journal.
    pub pending_bytes_max: u64,
    /// After the journal has been idle for this long, its writer adds a frame that records the last group commit as
    /// durable.
    pub idle_cover: Duration,
    /// The maximum number of open log files, apart from those that must stay open.
    pub open_files_max: usize,
    /// Appended data counts as recent until the whole node has appended this many further bytes. Recent data is assumed
    /// to be still in the page cache. The tail cache's size is a sixteenth of this value.
    pub recent_bytes: u64,
    /// Whether recovery salvages a log that the journal cannot prove to be complete. Salvaging rebuilds the log from
    /// its own files, so records may be missing afterwards.
    pub salvages: bool,
    /// After this many bytes are appended to a log, a checkpoint also writes its indexes and a producer snapshot.
    pub index_sync_bytes: u64,
    /// A file is deleted by truncating it in steps of this many bytes and then unlinking it. On a real disk, the value
    /// is a multiple of the page cache's largest folio, which is 2 MiB with 4 KiB pages.
    pub delete_step_bytes: u64,
    /// The memory size of the [`crate::CodecPool`], in bytes.
    pub codec_memory_bytes: usize,
    /// The memory limit for producer state. Above this limit, producers expire early.
    pub producer_memory_bytes: usize,
    /// The number of logs that are recovered concurrently at startup.
    pub recovery_threads: usize,
    /// Whether the cleaner runs automatically. If false, the cleaner runs only when [`crate::LogManager::clean`] is
    /// called.
    pub cleaner_enable: bool,
    /// `producer.id.expiration.check.interval.ms`: a grace period that follows the recovery of a log. None of the log's
    /// producers expires during this period.
    pub producer_grace: Duration,
    /// The disk space that a compaction must leave free. Recovery must leave the same amount free when it writes its
    /// journal file.
    pub cleaner_free_bytes_min: u64,
    /// The disk space that an additional journal file must leave free.
    pub journal_free_bytes_min: u64,
    /// Bytes at which a segment is rolled even if `segment.bytes` is larger.
    pub segment_bytes_max: u64,
    /// The initial maintenance settings, which [`crate::LogManager::set_maintenance`] replaces.
    pub maintenance: MaintenanceOptions,
}

impl Default for LogManagerOptions {
    fn default() -> Self {
        Self {
            journal_first_file_bytes: 16 << 20,
            journal_file_bytes: 128 << 20,
            journal_files_max: 4,
            journal_frame_bytes_max: 4 << 20,
            bypass_bytes: Some(512 << 10),
            checkpoint_bytes: 64 << 20,
            pending_bytes_max: 64 << 20,
            idle_cover: Duration::from_millis(100),
            open_files_max: 4096,
            recent_bytes: 64 << 20,
            salvages: false,
            index_sync_bytes: 8 << 20,
            delete_step_bytes: 16 << 20,
            codec_memory_bytes: 32 << 20,
            producer_memory_bytes: usize::MAX,
            recovery_threads: 1,
            producer_grace: Duration::from_secs(600),
            cleaner_enable: true,
            cleaner_free_bytes_min: 0,
            journal_free_bytes_min: 0,
            segment_bytes_max: u64::MAX,
            maintenance: MaintenanceOptions::default(),
        }
    }
}

/// Settings of a [`crate::LogManager`] that can change while its logs are open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MaintenanceOptions {
    /// `producer.id.expiration.ms`.
    pub producer_expiration_ms: u64,
    /// `log.cleaner.dedupe.buffer.size`: the maximum size of the key map, which is allocated only while a log is
    /// compacted.
    pub cleaner_dedupe_bytes: usize,
    /// `log.cleaner.backoff.ms`: how long the cleaner waits before it rechecks a log that is not yet due for
    /// compaction. The value is greater than 0.
    pub cleaner_backoff: Duration,
    /// `log.cleaner.io.max.bytes.per.second`: the limit for the sum of bytes read and written. `None` means no limit.
    pub cleaner_bytes_per_second: Option<u64>,
}

impl Default for MaintenanceOptions {
    fn default() -> Self {
        Self {
            producer_expiration_ms: 24 * 3_600_000,
            cleaner_dedupe_bytes: 128 << 20,
            cleaner_backoff: Duration::from_secs(15),
            cleaner_bytes_per_second: None,
        }
    }
}

/// The paths that the log manager uses below the data directory.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) root: PathBuf,
}

impl Layout {
    pub(crate) fn journal(&self) -> PathBuf {
        self.root.join("journal")
    }

    pub(crate) fn partition(&self, dir_name: &str) -> PathBuf {
        self.root.join(dir_name)
    }
}
