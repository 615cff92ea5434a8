//! Shares one metadata read barrier among all requests that need a barrier at the same time.
//!
//! A request that arrives while a barrier is running may depend on an entry that the running barrier does not cover.
//! Such a request waits for the next barrier, together with all other requests that have arrived by then.
//! `Broker::wait_for_read_barrier` supplies the barrier itself.

use std::time::Duration;

use chronik_io::Clock;
use chronik_types::Instant;
use tokio::sync::Mutex;

/// The timeout of a barrier. After a timeout, requests are served from the current image, and clients retry.
const TIME_MAX: Duration = Duration::from_millis(500);
/// How long requests skip the barrier after a timeout.
const PAUSE: Duration = Duration::from_secs(1);

/// Lets concurrent requests share a read barrier, which waits until this node has applied all committed metadata.
pub(crate) struct ReadBarrier {
    clock: Clock,
    last: Mutex<LastBarrier>,
}

/// The result of the last barrier.
#[derive(Clone, Copy, Debug, Default)]
struct LastBarrier {
    /// A request that arrived before this instant does not wait for a new barrier. Either the last barrier covers the
    /// request, or the last barrier has just timed out.
    done: Instant,
    caught_up: bool,
}

impl ReadBarrier {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            last: Mutex::default(),
        }
    }

    /// Waits for a barrier that began after this call, and returns whether the barrier succeeded. Either this caller or
    /// another caller runs the barrier. The future must be polled continuously, because the caller that runs the
    /// barrier blocks the other callers.
    pub(crate) async fn join(&self, wait_for_read_barrier: impl Future<Output = bool>) -> bool {
        let arrived = self.clock.now();
        let mut last = self.last.lock().await;
        if arrived >= last.done {
            let began = self.clock.now();
            let ended = tokio::time::timeout(TIME_MAX, wait_for_read_barrier).await;
            *last = LastBarrier {
                done: match ended {
                    Ok(_) => began,
                    Err(_) => self.clock.now() + PAUSE,
                },
                caught_up: ended == Ok(true),
            };
        }
        last.caught_up
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_that_arrive_during_a_barrier_share_the_next_one() {
        let wait_for_read_barrier = Arc::new(ReadBarrier::new(Clock::real()));
        let times = Arc::new(AtomicUsize::new(0));
        let mut requests = JoinSet::new();
        for _ in 0..100 {
            let wait_for_read_barrier = Arc::clone(&wait_for_read_barrier);
            let times = Arc::clone(&times);
            requests.spawn(async move {
                let ask = async {
                    times.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    true
                };
                assert!(wait_for_read_barrier.join(ask).await);
            });
        }
        requests.join_all().await;
        assert_eq!(times.load(Ordering::Relaxed), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_skip_the_barrier_for_a_while_after_a_timeout() {
        let clock = Clock::real();
        let wait_for_read_barrier = ReadBarrier::new(clock.clone());
        assert!(!wait_for_read_barrier.join(std::future::pending()).await);
        let gave_up = clock.now();
        assert!(!wait_for_read_barrier.join(async { true }).await);
        clock.sleep_until(gave_up + PAUSE).await;
        assert!(wait_for_read_barrier.join(async { true }).await);
    }
}
