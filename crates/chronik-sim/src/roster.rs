//! Tracks which machines are in service. The driver changes the set, and clients read it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The indexes of the machines whose node runs or is about to restart. Spare machines, removed nodes and permanently
/// dead nodes are excluded. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Roster(Arc<Mutex<BTreeSet<usize>>>);

impl Roster {
    /// Creates a roster in which the first `count` machines are in service.
    pub(crate) fn new(count: usize) -> Self {
        Self(Arc::new(Mutex::new((0..count).collect())))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn contains(&self, at: usize) -> bool {
        self.lock().contains(&at)
    }

    /// The indexes of the machines in service, in ascending order.
    pub(crate) fn machines(&self) -> Vec<usize> {
        self.lock().iter().copied().collect()
    }

    pub(crate) fn insert(&self, at: usize) {
        self.lock().insert(at);
    }

    pub(crate) fn remove(&self, at: usize) {
        self.lock().remove(&at);
    }
}
