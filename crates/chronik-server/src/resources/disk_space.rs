//! Tracks free disk space. While it is below a reserve, Produce requests are refused, but reads and metadata requests
//! continue. The `lifecycle` module then moves the leaderships to other nodes.
//!
//! The reserve is for writes that free space or finish work in progress; see [`ReserveUse`]. Markers, internal topics
//! and metadata may use all of it.
//!
//! Space that the journal will need for its future growth counts as used. Appends check the filesystem once a second,
//! and sooner when they may have used up the free space. An idle node checks periodically.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use chronik_io::fs::Space;
use chronik_io::sync::Mutex;
use chronik_io::{Env, task};
use chronik_log::LogManager;
use tokio::sync::Notify;

/// The maximum age of the free-space measurement that an append relies on, in milliseconds.
const AGE_MAX_MS: i64 = 1000;
/// The maximum age of the measurement while appends are refused. It is short so that freed space is noticed at once.
const AGE_MAX_WHEN_FULL_MS: i64 = 10;
/// The minimum space that an append is assumed to take, because it may create a directory and several files.
const APPEND_BYTES_MIN: u64 = 16 << 10;
/// The last admitted batch may extend into the reserve, after which the disk counts as full. The allowed overshoot is a
/// quarter of the reserve, but at least this many bytes.
const OVERSHOOT_BYTES_MIN: u64 = 2 << 20;
/// How often the free space is checked on a node that gets no writes.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a caller waits for the sizes of the logs.
const MEASURE_MAX: Duration = Duration::from_millis(500);
const GIB: u64 = 1 << 30;

/// Returns the reserve: the free bytes below which produce is refused. `set` is the configured value, if any.
pub(crate) fn reserve_of(set: Option<u64>, space: Space) -> u64 {
    set.unwrap_or_else(|| GIB.min(space.total / 20))
}

/// Returns the threshold for early eviction: tiered partitions evict early while the usable space is below this many
/// bytes.
pub(crate) fn filling_margin(total: u64) -> u64 {
    (total / 10).min(20 * GIB)
}

/// A kind of write that may take space from the reserve. Each kind leaves a part of the reserve to the more urgent
/// kinds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReserveUse {
    /// A follower, in sync or not, appends records of a compacted topic. The follower needs the new records before
    /// compaction can free space in that log.
    CompactedReplication,
    /// A leader appends tombstones to a compacted topic.
    Tombstones,
    /// A follower appends records that its leader has already accepted, and the high watermark cannot advance without
    /// this follower.
    Replication,
    /// Like [`Self::Replication`], for records of a transaction or records that precede a marker.
    TransactionReplication,
    /// Compaction rewrites a segment. The new segment fits into the part of the reserve that [`Self::Replication`] must
    /// leave free.
    Compaction,
}

impl ReserveUse {
    /// The free bytes that such a write must leave.
    pub(crate) const fn floor(self, reserve: u64) -> u64 {
        let eighths = match self {
            Self::CompactedReplication => 6,
            Self::Tombstones => 5,
            Self::Replication => 4,
            Self::TransactionReplication => 2,
            Self::Compaction => 1,
        };
        reserve / 8 * eighths
    }
}

/// Whether the disk counts as full, because the free space is below the reserve. A disk that was full (`was_used`)
/// stays full until the free space exceeds the reserve by an eighth. Without this margin, leaders would change with
/// every segment that retention deletes.
fn is_used(available: u64, reserve: u64, was_used: bool) -> bool {
    let more = if was_used { reserve / 8 } else { 0 };
    available < reserve.saturating_add(more)
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// The free space of the data directory, and its reserve.
pub(crate) struct DiskSpace {
    env: Env,
    path: PathBuf,
    reserve: Option<u64>,
    logs: Option<LogManager>,
    /// The bytes above the reserve at the last check, minus the bytes admitted since.
    headroom: AtomicI64,
    /// Notified when space is lacking.
    shortage: Notify,
    /// The headroom below which `tight` is notified.
    trash_floor: AtomicI64,
    tight: Notify,
    latest: Mutex<Option<Space>>,
    reserve_used: AtomicBool,
    changed: Notify,
    /// When the filesystem was last checked, in wall-clock milliseconds.
    checked_at_ms: AtomicI64,
    /// The size of all logs when they were last measured.
    log_bytes: AtomicU64,
    is_measuring: AtomicBool,
}

impl DiskSpace {
    pub(crate) fn new(env: Env, path: PathBuf, reserve: Option<u64>) -> Self {
        Self {
            env,
            path,
            reserve,
            logs: None,
            headroom: AtomicI64::new(0),
            shortage: Notify::new(),
            trash_floor: AtomicI64::new(i64::MIN),
            tight: Notify::new(),
            latest: Mutex::new(None),
            reserve_used: AtomicBool::new(false),
            changed: Notify::new(),
            checked_at_ms: AtomicI64::new(i64::MIN),
            log_bytes: AtomicU64::new(0),
            is_measuring: AtomicBool::new(false),
        }
    }

    /// Counts the space that the journal of `logs` needs for its future growth as used.
    pub(crate) fn with_journal(self, logs: LogManager) -> Self {
        let logs = Some(logs);
        Self { logs, ..self }
    }

    /// Whether `bytes` may be written for clients at `now`, in wall-clock milliseconds.
    pub(crate) fn admits(&self, now: i64, bytes: usize) -> bool {
        self.refresh_if_old(now);
        if self.is_full() {
            return false;
        }
        let bytes = bytes as u64;
        let charge = signed(bytes.max(APPEND_BYTES_MIN));
        let headroom = self.headroom.fetch_sub(charge, Ordering::Relaxed);
        if headroom < self.trash_floor.load(Ordering::Relaxed) {
            self.trash_floor.store(i64::MIN, Ordering::Relaxed);
            self.tight.notify_one();
        }
        if headroom >= charge {
            return true;
        }
        self.refresh();
        let fits = self.latest().is_none_or(|space| {
            let overshoot = (reserve_of(self.reserve, space) / 4).max(OVERSHOOT_BYTES_MIN);
            bytes <= self.usable(space).saturating_add(overshoot)
        });
        if self.is_full() || !fits {
            self.shortage.notify_one();
            return false;
        }
        self.headroom.fetch_sub(charge, Ordering::Relaxed);
        true
    }

    /// Whether the reserve has `bytes` for a write that [`Self::admits`] has refused.
    pub(crate) fn admits_from_reserve(&self, purpose: ReserveUse, bytes: usize) -> bool {
        // Measure the free space again, because the cached value does not include the writes since it was taken.
        self.env.disk.space(&self.path).is_ok_and(|space| {
            let floor = purpose.floor(reserve_of(self.reserve, space));
            space.available >= floor.saturating_add(bytes as u64)
        })
    }

    /// Returns the bytes that rebuilds may still write. `size` is the current size of the rebuild. The rebuild must
    /// leave `size` bytes free for the other partitions, but never more than half of the reserve.
    pub(crate) fn free_bytes_for_rebuild(&self, size: u64) -> u64 {
        // Measure the free space again, because a rebuild writes so fast that the cached value is soon outdated.
        let space = self.env.disk.space(&self.path).ok();
        space
            .filter(|space| space.total > 0)
            .map_or(u64::MAX, |space| {
                let usable = space
                    .available
                    .saturating_sub(self.reserve_with_journal(space));
                usable.saturating_sub(size.min(reserve_of(self.reserve, space) / 2))
            })
    }

    /// While the disk is full, returns the size above which an internal topic's active segment is rolled. There are 100
    /// internal partitions by default. The size is chosen so that their active segments together take less than half of
    /// the reserve.
    pub(crate) fn active_segment_bytes_max(&self) -> Option<u64> {
        if !self.is_full() {
            return None;
        }
        let reserve = reserve_of(self.reserve, self.latest()?);
        Some((reserve / 256).clamp(APPEND_BYTES_MIN, GIB / 256))
    }

    fn refresh_if_old(&self, now: i64) {
        let checked_at_ms = self.checked_at_ms.load(Ordering::Relaxed);
        let age_max = if self.is_full() {
            AGE_MAX_WHEN_FULL_MS
        } else {
            AGE_MAX_MS
        };
        // The check is due at once if the clock was set back. Only one of the concurrent callers runs it.
        let is_due = now.saturating_sub(checked_at_ms) >= age_max || now < checked_at_ms;
        let order = Ordering::Relaxed;
        if is_due
            && self
                .checked_at_ms
                .compare_exchange(checked_at_ms, now, order, order)
                .is_ok()
        {
            self.refresh();
        }
    }

    /// Waits until a shortage of disk space is reported, or returns at once if one was reported since the last call.
    /// Only the one task that frees disk space may call this.
    pub(crate) async fn shortage(&self) {
        self.shortage.notified().await;
    }

    /// Makes the task that frees disk space run now.
    pub(crate) fn report_shortage(&self) {
        self.shortage.notify_one();
    }

    /// Waits until appends have left fewer than `bytes` usable. Only one task may call this.
    pub(crate) async fn until_below(&self, bytes: u64) {
        self.trash_floor.store(signed(bytes), Ordering::Relaxed);
        self.tight.notified().await;
    }

    /// Whether the free space was below the reserve at the last check, so that clients cannot write.
    pub(crate) fn is_full(&self) -> bool {
        self.reserve_used.load(Ordering::Relaxed)
    }

    /// Waits until [`Self::is_full`] has changed since the last call. Only one task may call this.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the latest measurement of the filesystem.
    pub(crate) fn latest(&self) -> Option<Space> {
        *self.latest.lock()
    }

    /// Returns the bytes of `space` that records may use, which is 0 while produce is refused.
    pub(crate) fn usable(&self, space: Space) -> u64 {
        if self.is_full() {
            0
        } else {
            space
                .available
                .saturating_sub(self.reserve_with_journal(space))
        }
    }

    /// The usable bytes, divided evenly among the logs.
    pub(crate) fn usable_per_log(&self, space: Space) -> u64 {
        let logs = self.logs.as_ref().map_or(0, LogManager::count);
        self.usable(space) / logs.max(1) as u64
    }

    /// Returns the total size of all logs, or the previous result if measuring takes too long. Only one thread at a
    /// time measures, because measuring can block on a log whose lock is held by a hanging write.
    pub(crate) async fn log_bytes(self: &Arc<Self>) -> u64 {
        if !self.is_measuring.swap(true, Ordering::AcqRel) {
            let this = Arc::clone(self);
            let measure = task::blocking(move || {
                let logs = this.logs.iter().flat_map(LogManager::all);
                let bytes = logs.map(|log| log.size_bytes()).sum();
                this.log_bytes.store(bytes, Ordering::Relaxed);
                this.is_measuring.store(false, Ordering::Release);
            });
            let _ = tokio::time::timeout(MEASURE_MAX, measure).await;
        }
        self.log_bytes.load(Ordering::Relaxed)
    }

    fn reserve_with_journal(&self, space: Space) -> u64 {
        let journal = self
            .logs
            .as_ref()
            .map_or(0, LogManager::journal_growth_bytes);
        reserve_of(self.reserve, space).saturating_add(journal)
    }

    /// Measures the filesystem's free space once.
    pub(crate) fn refresh(&self) {
        // Admit all writes if the filesystem reports no size, as some FUSE filesystems do. A full disk then shows only
        // as failed writes.
        let space = self.env.disk.space(&self.path).ok();
        let Some(space) = space.filter(|space| space.total > 0) else {
            self.headroom.store(i64::MAX, Ordering::Relaxed);
            return;
        };
        let reserve = self.reserve_with_journal(space);
        let used = is_used(space.available, reserve, self.is_full());
        let headroom = signed(space.available.saturating_sub(reserve));
        self.headroom.store(headroom, Ordering::Relaxed);
        if used {
            self.shortage.notify_one();
        }
        if self.reserve_used.swap(used, Ordering::Relaxed) != used {
            self.changed.notify_one();
            if used {
                tracing::error!(
                    event = "disk_full",
                    available = space.available,
                    reserve,
                    "disk full: free space is below the reserve; rejecting produce requests until space is freed"
                );
            } else {
                tracing::info!(
                    event = "disk_freed",
                    available = space.available,
                    reserve,
                    "disk space is available again; accepting produce requests"
                );
            }
        }
        *self.latest.lock() = Some(space);
    }

    /// Measures the free space periodically, and never returns.
    pub(crate) async fn watch(&self) {
        let mut ticks = tokio::time::interval(INTERVAL);
        loop {
            ticks.tick().await;
            self.refresh();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_io::fs::RealDisk;
    use chronik_io::{Clock, Exit, Rng};

    use super::*;

    #[test]
    fn nothing_is_usable_where_produce_is_refused() {
        let env = Env {
            disk: Arc::new(RealDisk::new()),
            clock: Clock::real(),
            rng: Rng::from_entropy(),
            exit: Exit::with(|_, _| {}),
            waits: chronik_io::Waits::default(),
        };
        let space = Space {
            available: 5,
            total: 100,
        };
        let usable = |reserve| {
            let disk = DiskSpace::new(env.clone(), PathBuf::new(), Some(reserve));
            disk.usable(space)
        };
        assert_eq!([2, 5, 9].map(usable), [3, 0, 0]);
    }

    #[test]
    fn a_disk_stays_full_until_its_free_space_exceeds_the_reserve_by_an_eighth() {
        let full = |was_used| [79, 80, 89, 90].map(|left| is_used(left, 80, was_used));
        assert_eq!(full(false), [true, false, false, false]);
        assert_eq!(full(true), [true, true, true, false]);
    }
}
