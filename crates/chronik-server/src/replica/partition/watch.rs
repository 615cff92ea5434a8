//! Notifies fetches of the partitions that have changed. A registration fires once, so an abandoned fetch session adds
//! no cost to appends.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use chronik_io::sync::Mutex;
use tokio::sync::Notify;

use super::Partition;

/// The waiter of a fetch or a fetch session, which is woken when any of its partitions changes.
#[derive(Debug, Default)]
pub(crate) struct FetchWaiter {
    notify: Notify,
    marked: Mutex<BTreeSet<usize>>,
}

impl FetchWaiter {
    /// Waits for a wake-up. Returns at once if one arrived before the call.
    pub(crate) async fn woken(&self) {
        self.notify.notified().await;
    }

    pub(crate) fn wake(&self) {
        self.notify.notify_one();
    }

    pub(super) fn mark(&self, index: usize) {
        self.marked.lock().insert(index);
        self.wake();
    }

    /// The indexes of the partitions that have changed since the last call.
    pub(crate) fn take_marked(&self) -> BTreeSet<usize> {
        std::mem::take(&mut *self.marked.lock())
    }
}

/// A fetch session's registration with one partition. It does not keep a deleted partition alive.
pub(crate) struct Watch {
    partition: Weak<Partition>,
    ticket: u64,
}

impl Watch {
    pub(crate) fn new(partition: &Arc<Partition>) -> Self {
        Self {
            partition: Arc::downgrade(partition),
            ticket: partition.lock().next_waiter(),
        }
    }

    pub(crate) fn partition(&self) -> Option<Arc<Partition>> {
        self.partition.upgrade()
    }

    /// Registers `waiter`, so that `index` is marked at the partition's next change. The caller must read the
    /// partition's offsets after this call, so that no change is missed.
    pub(crate) fn arm(&self, waiter: &Arc<FetchWaiter>, index: usize) -> Option<Arc<Partition>> {
        let partition = self.partition()?;
        partition
            .lock()
            .fetches
            .entry(self.ticket)
            .or_insert_with(|| (Arc::clone(waiter), index));
        Some(partition)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(partition) = self.partition() {
            partition.unpark(self.ticket);
        }
    }
}
