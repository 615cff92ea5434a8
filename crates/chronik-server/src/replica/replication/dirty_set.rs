//! A set of keys that many tasks mark and one task processes.
//!
//! Each key is stored once, so the number of keys bounds the set.

use std::collections::BTreeSet;

use chronik_io::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The indexes that one task has to check.
#[derive(Debug)]
pub(crate) struct DirtySet<K> {
    set: Mutex<BTreeSet<K>>,
    wake: Notify,
}

impl<K> Default for DirtySet<K> {
    fn default() -> Self {
        Self {
            set: Mutex::new(BTreeSet::new()),
            wake: Notify::new(),
        }
    }
}

impl<K: Ord> DirtySet<K> {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<K>> {
        self.set.lock()
    }

    pub(crate) fn mark(&self, key: K) {
        if self.lock().insert(key) {
            self.wake.notify_one();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub(crate) fn take(&self) -> BTreeSet<K> {
        std::mem::take(&mut *self.lock())
    }

    /// Waits until a key may have been marked since the previous call returned.
    pub(crate) async fn marked(&self) {
        self.wake.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_mark_wakes_once_and_is_taken_once() {
        let dirty = DirtySet::default();
        dirty.mark(7);
        dirty.mark(7);
        dirty.marked().await;
        assert_eq!(dirty.take(), BTreeSet::from([7]));
        assert!(dirty.take().is_empty());
        let again = tokio::time::timeout(std::time::Duration::ZERO, dirty.marked());
        assert!(again.await.is_err());
    }
}
