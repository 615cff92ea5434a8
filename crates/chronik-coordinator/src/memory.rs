//! The memory budget that all shards of a node share. Usage is estimated.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory budget of all shards of one coordinator. Records that are already in the log are always loaded and
/// counted, even beyond the budget. New members, offsets and transactional ids that would exceed the budget are
/// refused.
#[derive(Debug)]
pub struct CoordinatorMemory {
    max: usize,
    used: AtomicUsize,
}

impl CoordinatorMemory {
    /// Creates a budget of `max` bytes.
    pub const fn new(max: usize) -> Self {
        Self {
            max,
            used: AtomicUsize::new(0),
        }
    }

    /// The memory in use, in bytes. It can exceed the budget, because records in the log are always loaded.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The size of the budget, in bytes.
    pub const fn max(&self) -> usize {
        self.max
    }

    /// Whether at least half of the budget is free. Optional state, such as the shards that a follower keeps loaded, is
    /// kept only then, so that it does not crowd out required state.
    pub fn is_half_free(&self) -> bool {
        self.used() <= self.max / 2
    }

    /// Whether `bytes` more fit into the budget. Concurrent checks by several shards may all succeed, so each shard can
    /// exceed the budget by at most one request.
    fn fits(&self, bytes: usize) -> bool {
        bytes == 0 || self.used().saturating_add(bytes) <= self.max
    }

    /// Like [`Self::fits`], but for existing members, whose limit is twice the budget. A node that has taken over
    /// another node's groups may exceed its budget, and those groups must still be able to rebalance (I12).
    fn fits_for_existing(&self, bytes: usize) -> bool {
        self.used().saturating_add(bytes) <= self.max.saturating_mul(2)
    }
}

/// Budgets are compared by identity.
impl PartialEq for CoordinatorMemory {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for CoordinatorMemory {}

/// One shard's share of the memory in use. It is released on drop.
#[derive(Debug)]
pub(crate) struct Charge {
    memory_budget: Arc<CoordinatorMemory>,
    bytes: usize,
}

impl Charge {
    pub(crate) fn new(memory_budget: Arc<CoordinatorMemory>) -> Self {
        Self {
            memory_budget,
            bytes: 0,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn fits(&self, bytes: usize) -> bool {
        self.memory_budget.fits(bytes)
    }

    pub(crate) fn fits_for_existing(&self, bytes: usize) -> bool {
        self.memory_budget.fits_for_existing(bytes)
    }

    /// Changes the charge for one item from `before` to `after` bytes.
    pub(crate) fn change(&mut self, before: usize, after: usize) {
        if after >= before {
            self.bytes += after - before;
            self.memory_budget
                .used
                .fetch_add(after - before, Ordering::Relaxed);
        } else {
            self.bytes -= before - after;
            self.memory_budget
                .used
                .fetch_sub(before - after, Ordering::Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.memory_budget
            .used
            .fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
