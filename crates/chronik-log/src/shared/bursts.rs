//! The burst task's part of the shared state: the write load that it monitors, and whether it is deferring work.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

/// Whether the journal is absorbing a burst.
#[derive(Debug, Default)]
pub(crate) struct BurstState {
    /// Bytes made durable since the start.
    load: AtomicU64,
    /// The value of `load` at which the burst task is woken.
    wake_at: AtomicU64,
    reached: Notify,
    is_deferring: AtomicBool,
    /// The number of bursts for which work was deferred.
    count: AtomicU64,
}

impl BurstState {
    pub(crate) fn note_load(&self, bytes: u64) {
        let load = self.load.fetch_add(bytes, Ordering::SeqCst) + bytes;
        if load >= self.wake_at.load(Ordering::SeqCst) {
            self.reached.notify_one();
        }
    }

    pub(crate) fn load(&self) -> u64 {
        self.load.load(Ordering::SeqCst)
    }

    pub(crate) async fn wait_for_load(&self, load: u64) {
        self.wake_at.store(load, Ordering::SeqCst);
        while self.load() < load {
            self.reached.notified().await;
        }
    }

    /// Whether early writeback, the journal bypass and size-triggered checkpoints are deferred.
    pub(crate) fn is_deferring(&self) -> bool {
        self.is_deferring.load(Ordering::Relaxed)
    }

    /// Starts or ends deferring, and returns the previous value.
    pub(crate) fn set_deferring(&self, is_deferring: bool) -> bool {
        let was_deferring = self.is_deferring.swap(is_deferring, Ordering::Relaxed);
        if is_deferring && !was_deferring {
            self.count.fetch_add(1, Ordering::Relaxed);
        }
        was_deferring
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}
