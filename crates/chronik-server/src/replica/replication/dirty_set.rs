//! What somebody has to look at: marked by many, taken by one task.
//!
//! Bounded by what can be marked: a mark that is there already changes nothing.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Marks<K> {
    set: Mutex<BTreeSet<K>>,
    wake: Notify,
}

impl<K> Default for Marks<K> {
    fn default() -> Self {
        Self {
            set: Mutex::new(BTreeSet::new()),
            wake: Notify::new(),
        }
    }
}

impl<K: Ord> Marks<K> {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<K>> {
        self.set.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn mark(&self, key: K) {
        if self.lock().insert(key) {
            self.wake.notify_one();
        }
    }

    pub(crate) fn take(&self) -> BTreeSet<K> {
        std::mem::take(&mut *self.lock())
    }

    /// Returns when something may have been marked since this last returned.
    pub(crate) async fn marked(&self) {
        self.wake.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_mark_wakes_once_and_is_taken_once() {
        let marks = Marks::default();
        marks.mark(7);
        marks.mark(7);
        marks.marked().await;
        assert_eq!(marks.take(), BTreeSet::from([7]));
        assert!(marks.take().is_empty());
        let again = tokio::time::timeout(std::time::Duration::ZERO, marks.marked());
        assert!(again.await.is_err());
    }
}
