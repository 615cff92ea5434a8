//! Limits how many CPU-heavy tasks are in tokio's run queue, so that the node's internal tasks never wait behind all of
//! them (decision 0053).
//!
//! Each time a thread has used up a time slice, the task that ran last takes a permit (a "turn") and yields. It holds
//! the permit until it is scheduled again. With a short run queue, that happens at once. With a long run queue the
//! permits run out, and the other tasks of the group wait in order for a permit, outside the run queue.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use super::BoxFuture;

const SLICE: Duration = Duration::from_millis(2);
/// After a poll that took at least this long, the task sleeps for a tenth of the poll's duration while it holds its
/// permit. A single yield would not be enough, because handling one message takes several of the node's internal tasks,
/// each of which must get to run.
const LONG_POLL: Duration = Duration::from_millis(10);
const REST_MAX: Duration = Duration::from_millis(10);

thread_local! {
    static USED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The permits ("turns") that a group of tasks shares.
#[derive(Debug)]
pub struct TimeShare {
    turns: Semaphore,
}

impl Default for TimeShare {
    /// Creates one permit for each worker thread, but no more than there are processors.
    fn default() -> Self {
        let workers = tokio::runtime::Handle::try_current()
            .map_or(1, |runtime| runtime.metrics().num_workers());
        Self {
            turns: Semaphore::new(workers.min(crate::processors())),
        }
    }
}

impl TimeShare {
    /// Runs `task` under the group's limit. `task` must be the top-level future of its tokio task, because a nested
    /// future that is no longer polled would keep its permit. In simulation, work takes no time and no permits are
    /// used.
    pub async fn run<T>(&self, mut task: BoxFuture<'_, T>) -> T {
        if cfg!(feature = "sim") {
            return task.await;
        }
        loop {
            let turn = if self.turns.available_permits() == 0 {
                self.turns.acquire().await.ok()
            } else {
                None
            };
            let began = Instant::now();
            let polled = poll_fn(|cx| Poll::Ready(task.as_mut().poll(cx))).await;
            let took = began.elapsed();
            let used = USED.take() + took;
            if used >= SLICE {
                let _turn = turn.or_else(|| self.turns.try_acquire().ok());
                if took < LONG_POLL {
                    tokio::task::yield_now().await;
                } else {
                    tokio::time::sleep((took / 10).min(REST_MAX)).await;
                }
            } else {
                USED.set(used);
                drop(turn);
                // If the task is pending, return `Pending` once. The task has already registered the waker, so the loop
                // resumes when the task is woken.
                let mut goes_on = polled.is_ready();
                poll_fn(|_| {
                    if std::mem::replace(&mut goes_on, true) {
                        Poll::Ready(())
                    } else {
                        Poll::Pending
                    }
                })
                .await;
            }
            if let Poll::Ready(value) = polled {
                return value;
            }
        }
    }
}

#[cfg(all(test, not(feature = "sim")))]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use super::*;

    #[tokio::test]
    async fn another_task_waits_for_one_slice_and_not_for_every_busy_task() {
        let share = Arc::new(TimeShare::default());
        let done = Arc::new(AtomicUsize::new(0));
        for _ in 0..200 {
            let share = Arc::clone(&share);
            let done = Arc::clone(&done);
            tokio::spawn(async move {
                share
                    .run(Box::pin(async {
                        std::thread::sleep(SLICE / 2);
                        done.fetch_add(1, SeqCst);
                    }))
                    .await;
            });
        }
        let other = tokio::spawn(async move {
            let mut seen = 0;
            while seen < 200 {
                let before = std::mem::replace(&mut seen, done.load(SeqCst));
                assert!(seen - before <= 6, "{} tasks ran in a row", seen - before);
                tokio::task::yield_now().await;
            }
        });
        other.await.unwrap();
    }
}
