//! The housekeeper's part of the shared state: the logs that need a checkpoint, and the reasons to begin a checkpoint.
//! No other lock is taken while a synchronous lock of this state is held.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use chronik_io::sync::Mutex;
use tokio::sync::Notify;

use crate::journal::record::LogId;

/// The housekeeper's pending work.
#[derive(Debug)]
pub(crate) struct HousekeeperState<L> {
    work: Notify,
    /// The logs that need a checkpoint. The references are weak to avoid a cycle: the logs point to this state, and are
    /// owned by the manager and the journal writer.
    dirty: Mutex<BTreeMap<LogId, Weak<L>>>,
    /// Where [`Self::next_dirty`] continues.
    last_returned: Mutex<Option<LogId>>,
    /// A checkpoint acquires this lock before it takes a log's unsynced files, and holds the lock until the journal has
    /// recorded the sync. The lock is also held while journal files are freed.
    pub(crate) checkpointing: Arc<tokio::sync::Mutex<()>>,
    /// Logs that wait in `PartitionLog::flush_to_disk`.
    pub(crate) flush_requests: Mutex<Vec<Arc<L>>>,
    /// Bytes journaled since the last checkpoint began.
    since_checkpoint: AtomicU64,
    is_requested: AtomicBool,
    is_urgent: AtomicBool,
    is_put_off: AtomicBool,
    is_busy: AtomicBool,
}

impl<L> HousekeeperState<L> {
    pub(super) fn new() -> Self {
        Self {
            work: Notify::new(),
            dirty: Mutex::default(),
            last_returned: Mutex::default(),
            checkpointing: Arc::default(),
            flush_requests: Mutex::default(),
            since_checkpoint: AtomicU64::new(0),
            is_requested: AtomicBool::new(false),
            is_urgent: AtomicBool::new(false),
            is_put_off: AtomicBool::new(false),
            is_busy: AtomicBool::new(false),
        }
    }

    pub(crate) fn wake(&self) {
        self.work.notify_one();
    }

    /// Waits until the housekeeper is woken. Returns at once if it was woken since the last call.
    pub(crate) async fn woken(&self) {
        self.work.notified().await;
    }

    pub(crate) fn set_busy(&self, is_busy: bool) {
        self.is_busy.store(is_busy, Ordering::Relaxed);
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }

    /// Notes that a log has work for a checkpoint.
    pub(crate) fn add_dirty(&self, id: LogId, log: &Arc<L>) {
        self.dirty.lock().insert(id, Arc::downgrade(log));
    }

    pub(crate) fn dirty(&self) -> Vec<Arc<L>> {
        let mut dirty = self.dirty.lock();
        // Drop the entries of deleted logs here, because no checkpoint will remove those entries. Even a weak reference
        // keeps the log's allocation alive.
        dirty.retain(|_, log| log.strong_count() > 0);
        dirty.values().filter_map(Weak::upgrade).collect()
    }

    /// Returns up to `count` dirty logs. Each call continues after the logs that the previous call returned.
    pub(crate) fn next_dirty(&self, count: usize) -> Vec<Arc<L>> {
        let start = self
            .last_returned
            .lock()
            .take()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let (logs, last) = {
            let dirty = self.dirty.lock();
            let mut rest = dirty.range((start, Bound::Unbounded));
            let part: Vec<_> = rest.by_ref().take(count).collect();
            let last = part
                .last()
                .filter(|_| rest.next().is_some())
                .map(|(id, _)| **id);
            (
                part.iter().filter_map(|(_, log)| log.upgrade()).collect(),
                last,
            )
        };
        *self.last_returned.lock() = last;
        logs
    }

    /// Removes a log from the dirty logs. Does nothing if the entry belongs to a newer log of the same partition.
    pub(crate) fn remove_dirty(&self, id: LogId, log: &Arc<L>) {
        let mut dirty = self.dirty.lock();
        if dirty
            .get(&id)
            .is_some_and(|known| known.as_ptr() == Arc::as_ptr(log))
        {
            dirty.remove(&id);
        }
    }

    pub(crate) fn note_journaled(&self, bytes: u64) {
        self.since_checkpoint.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn since_checkpoint(&self) -> u64 {
        self.since_checkpoint.load(Ordering::Relaxed)
    }

    pub(crate) fn start_checkpoint_count(&self) {
        self.since_checkpoint.store(0, Ordering::Relaxed);
    }

    /// Requests a checkpoint without pacing, for a closed segment whose records are not in the journal.
    pub(crate) fn request_urgent_checkpoint(&self) {
        self.is_urgent.store(true, Ordering::Relaxed);
        self.wake();
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.is_urgent.load(Ordering::Relaxed)
    }

    pub(crate) fn take_urgent(&self) -> bool {
        self.is_urgent.swap(false, Ordering::Relaxed)
    }

    /// Requests a checkpoint, regardless of how many bytes were journaled.
    pub(crate) fn request_checkpoint(&self) {
        self.is_requested.store(true, Ordering::Relaxed);
        self.wake();
    }

    pub(crate) fn take_request(&self) -> bool {
        self.is_requested.swap(false, Ordering::Relaxed)
    }

    /// Schedules a retry of a checkpoint that failed because the disk was full.
    pub(crate) fn put_off(&self) {
        self.is_put_off.store(true, Ordering::Relaxed);
        self.wake();
    }

    pub(crate) fn is_put_off(&self) -> bool {
        self.is_put_off.load(Ordering::Relaxed)
    }

    pub(crate) fn take_put_off(&self) -> bool {
        self.is_put_off.swap(false, Ordering::Relaxed)
    }
}
