//! Divides the memory for keys among the partitions of all share groups with key order (I14).
//!
//! If the partitions want more than there is, all large ones get the same shorter window. So no group's backlog can
//! take another's window away.

use std::sync::atomic::{AtomicI64, Ordering};

use chronik_coordinator::{DeliverySettings, RecordKey};

use crate::resources::memory_budget::Budget;

/// Keys get this fraction of the connections' memory, so that sessions and other partitions can still be loaded.
const BUDGET_DIVISOR: usize = 4;
/// A window is never shorter than this.
const RECORDS_MIN: i64 = 8;

pub(crate) struct KeyMemory {
    /// The number of keys that fit into the memory.
    total: i64,
    /// The most keys that one partition may have.
    partition_max: AtomicI64,
}

impl KeyMemory {
    pub(super) fn new(budget: &Budget) -> Self {
        let total =
            i64::try_from(budget.total() / BUDGET_DIVISOR / RecordKey::BYTES).unwrap_or(i64::MAX);
        Self {
            total,
            partition_max: AtomicI64::new(total),
        }
    }

    /// Returns the settings with the window that the memory allows.
    pub(super) fn limit(&self, mut settings: DeliverySettings) -> DeliverySettings {
        if settings.has_key_order {
            let partition_max = self.partition_max.load(Ordering::Relaxed);
            settings.locks_max = settings.locks_max.min(partition_max.max(RECORDS_MIN));
        }
        settings
    }

    /// Sets the limit from the number of keys that each partition wants.
    pub(crate) fn divide(&self, wanted: Vec<i64>) {
        self.partition_max
            .store(partition_max(self.total, wanted), Ordering::Relaxed);
    }
}

/// Satisfies the smallest demands first, and divides the rest equally.
fn partition_max(total: i64, mut wanted: Vec<i64>) -> i64 {
    wanted.sort_unstable();
    let count = i64::try_from(wanted.len()).unwrap_or(i64::MAX);
    let mut left = total;
    for (others, keys) in (1..=count).rev().zip(&wanted) {
        if *keys > left / others {
            return left / others;
        }
        left -= keys;
    }
    wanted.last().unwrap_or(&0) + left / count.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_partitions_share_what_the_small_ones_leave() {
        assert_eq!(partition_max(1000, vec![2000, 0, 100, 2000, 2000]), 300);
        assert_eq!(partition_max(1000, vec![100, 300]), 600);
        assert_eq!(partition_max(1000, Vec::new()), 1000);
    }
}
