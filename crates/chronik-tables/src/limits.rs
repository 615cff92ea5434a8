//! The limits that the tables of a node share: turns (permits) for reading records, and memory for files that are being
//! uploaded.
//!
//! Invariant: neither limit makes a table wait long for another table's request. A round (one read of a topic into a
//! data file) releases its turn when the partition leader or the schema registry stalls. It writes a smaller file when
//! hanging uploads have used up the memory budget.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{sleep, timeout};

/// The memory budget for files, per thread.
const FILE_MEMORY_BYTES: usize = 56 << 20;
/// The most that one file counts against the memory budget, even if it is larger. This amount always fits while no
/// other file is being uploaded.
pub(crate) const ONE_FILE_BYTES_MAX: usize = 40 << 20;
/// A file of up to this size is always allowed, even if the memory budget is used up.
const AVAILABLE_BYTES_MIN: usize = 64 << 10;

/// Adds an amount to a shared counter, and subtracts it again when dropped.
pub(crate) struct Share<'a>(&'a watch::Sender<usize>, usize);

impl<'a> Share<'a> {
    fn new(count: &'a watch::Sender<usize>, amount: usize) -> Self {
        count.send_modify(|count| *count += amount);
        Self(count, amount)
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= self.1);
    }
}

pub(crate) struct Limits {
    turns: Semaphore,
    /// A table with a backlog must get one of these permits before it queues for a turn. This keeps the queue for turns
    /// short, so that a table without a backlog waits for only one table with a backlog.
    backlogs: Semaphore,
    waiting: watch::Sender<usize>,
    /// A permit is held while a data file is searched or rewritten, because that work keeps a Parquet row group in
    /// memory.
    pub(crate) rewrites: Semaphore,
    memory: usize,
    stored: watch::Sender<usize>,
}

impl Limits {
    pub(crate) fn new(threads: usize) -> Self {
        Self {
            turns: Semaphore::new(threads),
            backlogs: Semaphore::new(threads),
            rewrites: Semaphore::new(threads),
            waiting: watch::Sender::new(0),
            memory: FILE_MEMORY_BYTES * threads,
            stored: watch::Sender::new(0),
        }
    }

    pub(crate) async fn turn(&self, has_backlog: bool) -> [SemaphorePermit<'_>; 2] {
        let _waiting = Share::new(&self.waiting, 1);
        let backlog_permit = self.backlogs.acquire_many(has_backlog.into()).await;
        [backlog_permit, self.turns.acquire().await]
            .map(|permit| permit.expect("the semaphores are never closed"))
    }

    /// Whether any table is waiting for a turn.
    pub(crate) fn is_contended(&self) -> bool {
        *self.waiting.borrow() > 0
    }

    /// Awaits `request`. Returns `None` once the request has taken longer than `stall_timeout` while another table is
    /// waiting for a turn.
    pub(crate) async fn unless_stalled<T>(
        &self,
        stall_timeout: Duration,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let stalled = async {
            sleep(stall_timeout).await;
            drop(self.waiting.subscribe().wait_for(|count| *count > 0).await);
        };
        tokio::select! {
            biased;
            response = request => Some(response),
            () = stalled => None,
        }
    }

    /// The maximum size of a new file. It leaves part of the free memory for the next file.
    pub(crate) fn available_bytes(&self) -> usize {
        self.available_bytes_beside(*self.stored.borrow())
    }

    fn available_bytes_beside(&self, stored: usize) -> usize {
        (self.memory.saturating_sub(stored) / 4 * 3).max(AVAILABLE_BYTES_MIN)
    }

    /// Waits up to `max_wait` until a file of `bytes` fits in the memory budget, and returns whether it fits.
    pub(crate) async fn wait_for_memory(&self, bytes: usize, max_wait: Duration) -> bool {
        let bytes = bytes.min(ONE_FILE_BYTES_MAX);
        let mut stored = self.stored.subscribe();
        let fits = stored.wait_for(|stored| bytes <= self.available_bytes_beside(*stored));
        timeout(max_wait, fits).await.is_ok()
    }

    /// Counts a file against the memory budget while it is merged or uploaded.
    pub(crate) fn hold(&self, bytes: usize) -> Share<'_> {
        Share::new(&self.stored, bytes.min(ONE_FILE_BYTES_MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::pending;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn hanging_uploads_stay_within_the_memory_budget_and_a_small_file_still_fits() {
        let limits = Limits::new(1);
        assert!(limits.wait_for_memory(usize::MAX, SECOND).await);
        let hanging: Vec<_> = (0..100)
            .map(|_| limits.hold(limits.available_bytes()))
            .collect();
        assert!(limits.wait_for_memory(AVAILABLE_BYTES_MIN, SECOND).await);
        assert!(!limits.wait_for_memory(1 << 20, SECOND).await);
        assert!(*limits.stored.borrow() <= FILE_MEMORY_BYTES + 100 * AVAILABLE_BYTES_MIN);
        drop(hanging);
        assert!(limits.available_bytes() >= ONE_FILE_BYTES_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_table_without_a_backlog_overtakes_those_with_one() {
        let limits = Limits::new(1);
        let order = RefCell::new(Vec::new());
        let read = async |table, has_backlog| {
            let _turn = limits.turn(has_backlog).await;
            order.borrow_mut().push(table);
            sleep(SECOND).await;
        };
        tokio::join!(biased; read(1, true), read(2, true), read(3, true), read(4, false));
        assert_eq!(order.into_inner(), [1, 4, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_stalls_only_while_another_table_waits() {
        let limits = Limits::new(1);
        let _turn = limits.turn(false).await;
        assert_eq!(
            limits.unless_stalled(SECOND, sleep(SECOND * 9)).await,
            Some(())
        );
        tokio::select! {
            _ = limits.turn(false) => unreachable!("the turn is taken"),
            stalled = limits.unless_stalled(SECOND, pending::<()>()) => assert_eq!(stalled, None),
        }
    }
}
