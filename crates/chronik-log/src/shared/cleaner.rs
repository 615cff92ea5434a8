//! The cleaner's part of the shared state: the logs that may be worth compacting.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use chronik_io::sync::Mutex;
use chronik_types::ByteRate;
use tokio::sync::Notify;

use crate::config::LogManagerOptions;
use crate::journal::record::LogId;

/// The cleaner's pending work and its limits.
#[derive(Debug)]
pub(crate) struct CleanerState<L> {
    is_enabled: bool,
    work: Notify,
    /// The logs that may need compaction. The references are weak to avoid a cycle, because the logs point to this
    /// state. No other lock is taken while this lock is held.
    candidates: Mutex<BTreeMap<LogId, Weak<L>>>,
    /// Held during a compaction, so that only one runs at a time and only one key map is in memory.
    pub(crate) exclusive: tokio::sync::Mutex<()>,
    /// The rate limit that all compactions share.
    pub(crate) bandwidth: Mutex<ByteRate>,
}

impl<L> CleanerState<L> {
    pub(super) fn new(options: &LogManagerOptions) -> Self {
        Self {
            is_enabled: options.cleaner_enable,
            work: Notify::new(),
            candidates: Mutex::default(),
            exclusive: tokio::sync::Mutex::default(),
            bandwidth: Mutex::new(ByteRate::new(options.maintenance.cleaner_bytes_per_second)),
        }
    }

    pub(crate) fn wake(&self) {
        self.work.notify_one();
    }

    /// Waits until the cleaner is woken. Returns at once if it was woken since the last call.
    pub(crate) async fn woken(&self) {
        self.work.notified().await;
    }

    /// Queues a compacted log for the cleaner, after one of its segments was closed or its settings changed.
    pub(crate) fn add_candidate(&self, id: LogId, log: &Arc<L>) {
        if self.is_enabled {
            self.candidates.lock().insert(id, Arc::downgrade(log));
            self.wake();
        }
    }

    pub(crate) fn take_candidates(&self) -> Vec<Arc<L>> {
        let taken = std::mem::take(&mut *self.candidates.lock());
        taken
            .into_values()
            .filter_map(|log| log.upgrade())
            .collect()
    }

    /// Keeps a candidate for a later round, without waking the cleaner.
    pub(crate) fn put_back(&self, id: LogId, log: &Arc<L>) {
        let mut candidates = self.candidates.lock();
        candidates.entry(id).or_insert_with(|| Arc::downgrade(log));
    }
}
