//! The counters of the journal, the checkpoints and the cleaner. Out of scope: the names and labels of the metrics,
//! which the server defines.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_types::{Instant, TopicPartition};

/// Upper bounds of the sync-latency buckets, in microseconds; a last bucket has no bound.
pub const SYNC_MICROS_BOUNDS: [u64; 12] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000,
];

/// The counters that the logs and tasks update while they run.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    journal_commits: AtomicU64,
    records: AtomicU64,
    journal_bytes: AtomicU64,
    sync_micros: AtomicU64,
    /// When the oldest journal commit in flight began, in nanoseconds. The value is 0 if no commit is running.
    commit_began: AtomicU64,
    /// When the current sync for large appends began, in nanoseconds; 0 if there is none. Large appends bypass the
    /// journal and are synced in their segments.
    bypass_began: AtomicU64,
    sync_buckets: [AtomicU64; SYNC_MICROS_BOUNDS.len() + 1],
    pub(crate) bypassed_bytes: AtomicU64,
    pub(crate) journal_waits: AtomicU64,
    pub(crate) appends_without_space: AtomicU64,
    pub(crate) checkpoints: AtomicU64,
    pub(crate) checkpoint_syncs: AtomicU64,
    pub(crate) files_recycled: AtomicU64,
    pub(crate) cleaner_runs: AtomicU64,
    pub(crate) cleaner_read_bytes: AtomicU64,
    pub(crate) cleaner_written_bytes: AtomicU64,
    pub(crate) cleaner_records_dropped: AtomicU64,
    pub(crate) cleaner_last_ms: AtomicU64,
}

/// The counters since the start, and the current usage.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogStats {
    /// Commits of the journal, each with one sync.
    pub journal_commits: u64,
    /// Operations in the journal's commits.
    pub records: u64,
    /// Bytes written to the journal.
    pub journal_bytes: u64,
    /// Bytes of large appends that were synced in their segments instead of the journal.
    pub bypassed_bytes: u64,
    /// Microseconds spent in commits.
    pub sync_micros: u64,
    /// Commits per bucket of [`SYNC_MICROS_BOUNDS`], with a last bucket for slower commits.
    pub sync_buckets: Vec<u64>,
    /// Times the journal had to wait for a checkpoint to free a file.
    pub journal_waits: u64,
    /// Finished checkpoints.
    pub checkpoints: u64,
    /// Files that checkpoints synced.
    pub checkpoint_syncs: u64,
    /// Journal files that were reused.
    pub files_recycled: u64,
    /// Compactions that succeeded.
    pub cleaner_runs: u64,
    /// Bytes that compactions read, in all their passes.
    pub cleaner_read_bytes: u64,
    /// Bytes that compactions wrote.
    pub cleaner_written_bytes: u64,
    /// Records that compactions dropped.
    pub cleaner_records_dropped: u64,
    /// The duration of the last compaction, in milliseconds.
    pub cleaner_last_ms: u64,
    /// Logs that are no longer compacted because a segment is corrupt, each with a description of the corruption.
    pub cleaner_uncleanable: Vec<(TopicPartition, String)>,
    /// The highest percentage of dirty bytes in any compacted log.
    pub cleaner_dirty_percent_max: u64,
    /// Journaled bytes since the last checkpoint began.
    pub checkpoint_lag_bytes: u64,
    /// Bytes waiting for the journal.
    pub pending_bytes: u64,
    /// Journal files with operations that recovery may still need.
    pub journal_files_live: usize,
    /// Journal files ready for use.
    pub journal_files_free: usize,
    /// Bytes of all journal files.
    pub journal_files_bytes: u64,
    /// Bytes appended to all logs.
    pub appended_bytes: u64,
    /// Logs that need a checkpoint.
    pub dirty_logs: usize,
}

impl Counters {
    /// Records when the oldest journal commit in flight began, or that there is none.
    pub(crate) fn set_commit_began(&self, began: Option<Instant>) {
        let began = began.map_or(0, |began| began.as_nanos().max(1));
        self.commit_began.store(began, Ordering::Relaxed);
    }

    /// Records the start of a segment sync for large appends, or its end if `now` is `None`.
    pub(crate) fn set_bypass_began(&self, now: Option<Instant>) {
        let began = now.map_or(0, |now| now.as_nanos().max(1));
        self.bypass_began.store(began, Ordering::Relaxed);
    }

    /// When the oldest commit in progress began, in the journal or in segments.
    pub(crate) fn oldest_commit_began(&self) -> Option<Instant> {
        let both = [&self.commit_began, &self.bypass_began].map(|at| at.load(Ordering::Relaxed));
        let oldest = both.into_iter().filter(|began| *began > 0).min();
        oldest.map(Instant::from_nanos)
    }

    pub(crate) fn count_commit(&self, bytes: u64, records: u64, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.journal_commits.fetch_add(1, Ordering::Relaxed);
        self.records.fetch_add(records, Ordering::Relaxed);
        self.journal_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.sync_micros.fetch_add(micros, Ordering::Relaxed);
        let bucket = SYNC_MICROS_BOUNDS.partition_point(|bound| *bound < micros);
        self.sync_buckets[bucket].fetch_add(1, Ordering::Relaxed);
    }

    /// The number of the journal's commits, and the time that they took.
    pub(crate) fn commits(&self) -> (u64, Duration) {
        (
            self.journal_commits.load(Ordering::Relaxed),
            Duration::from_micros(self.sync_micros.load(Ordering::Relaxed)),
        )
    }

    pub(crate) fn read(&self) -> LogStats {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        LogStats {
            journal_commits: get(&self.journal_commits),
            records: get(&self.records),
            journal_bytes: get(&self.journal_bytes),
            bypassed_bytes: get(&self.bypassed_bytes),
            sync_micros: get(&self.sync_micros),
            sync_buckets: self.sync_buckets.iter().map(get).collect(),
            journal_waits: get(&self.journal_waits),
            checkpoints: get(&self.checkpoints),
            checkpoint_syncs: get(&self.checkpoint_syncs),
            files_recycled: get(&self.files_recycled),
            cleaner_runs: get(&self.cleaner_runs),
            cleaner_read_bytes: get(&self.cleaner_read_bytes),
            cleaner_written_bytes: get(&self.cleaner_written_bytes),
            cleaner_records_dropped: get(&self.cleaner_records_dropped),
            cleaner_last_ms: get(&self.cleaner_last_ms),
            ..LogStats::default()
        }
    }
}
