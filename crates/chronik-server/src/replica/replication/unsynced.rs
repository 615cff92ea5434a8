//! The backlog that a follower has appended and not yet synced.
//!
//! All partitions share the journal, so writes to in-sync partitions wait behind the unsynced backlog. To keep that
//! wait short, the follower confirms only the first few MiB of unsynced bytes to its leader. The leader then sends no
//! faster than the follower's disk can write.

use std::collections::VecDeque;

/// The limit on unsynced bytes that are confirmed to the leader. It is large enough to keep the disk busy.
const CONFIRMED_BYTES_MAX: usize = 4 << 20;

/// The appends that wait for a sync. `T` identifies an append.
pub(super) struct Unsynced<T> {
    /// One entry for each append, with three values:
    /// - the id of the append
    /// - the bytes that the connection had received before the response with these records
    /// - the size of the append
    appends: VecDeque<(T, u64, usize)>,
}

impl<T> Default for Unsynced<T> {
    fn default() -> Self {
        Self {
            appends: VecDeque::new(),
        }
    }
}

impl<T> Unsynced<T> {
    pub(super) fn push(&mut self, append: T, position: u64, bytes: usize) {
        self.appends.push_back((append, position, bytes));
    }

    /// How many of the `received` bytes may be confirmed.
    pub(super) fn confirmable(&mut self, received: u64, awaits_sync: impl Fn(&T) -> bool) -> u64 {
        self.appends.retain(|(append, ..)| awaits_sync(append));
        let mut unsynced = 0;
        for (_, position, bytes) in &self.appends {
            if unsynced >= CONFIRMED_BYTES_MAX {
                return *position;
            }
            unsynced += bytes;
        }
        received
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmations_run_only_a_little_ahead_of_the_syncs() {
        let mut unsynced = Unsynced::default();
        for append in 0..5 {
            unsynced.push(append, append * 10, CONFIRMED_BYTES_MAX / 2);
        }
        let confirmed =
            [0, 1, 3].map(|synced| unsynced.confirmable(50, |append| *append >= synced));
        assert_eq!(confirmed, [20, 30, 50]);
    }
}
