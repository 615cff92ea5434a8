//! Catching up with the metadata log: once for all requests that need it at the same time.
//!
//! Who comes while that is under way may know of something newer than it will bring, and waits for the next
//! time, with everybody else who has come by then.
//! Absent: how it is done (`shared`), and for which requests (`error_code`).

use std::time::Duration;

use chronik_io::Clock;
use chronik_types::Instant;
use tokio::sync::Mutex;

/// How long it may take: clients are answered by what is known then, and ask again.
const TIME_MAX: Duration = Duration::from_millis(500);
/// For how long nobody waits once it has taken longer.
const PAUSE: Duration = Duration::from_secs(1);

/// The shared wait until this node has applied all committed metadata.
pub(crate) struct ReadBarrier {
    clock: Clock,
    last: Mutex<Last>,
}

/// What came of the last time.
#[derive(Clone, Copy, Debug, Default)]
struct Last {
    /// Who has come before this does not wait: it is done, or would take too long.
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

    /// Returns once a `wait_for_read_barrier` has ended that began after this was called, the caller's or another's, and
    /// whether that succeeded. It is to be awaited without a break: whoever it is the turn of keeps the
    /// others waiting.
    pub(crate) async fn join(&self, wait_for_read_barrier: impl Future<Output = bool>) -> bool {
        let came = self.clock.now();
        let mut last = self.last.lock().await;
        if came >= last.done {
            let began = self.clock.now();
            let ended = tokio::time::timeout(TIME_MAX, wait_for_read_barrier).await;
            *last = Last {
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
    async fn all_who_come_while_one_catches_up_do_so_together() {
        let wait_for_read_barrier = Arc::new(ReadBarrier::new(Clock::real()));
        let times = Arc::new(AtomicUsize::new(0));
        let mut requests = JoinSet::new();
        for _ in 0..100 {
            let (wait_for_read_barrier, times) =
                (Arc::clone(&wait_for_read_barrier), Arc::clone(&times));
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
    async fn after_one_has_waited_in_vain_nobody_does_for_a_while() {
        let clock = Clock::real();
        let wait_for_read_barrier = ReadBarrier::new(clock.clone());
        assert!(!wait_for_read_barrier.join(std::future::pending()).await);
        let gave_up = clock.now();
        assert!(!wait_for_read_barrier.join(async { true }).await);
        clock.sleep_until(gave_up + PAUSE).await;
        assert!(wait_for_read_barrier.join(async { true }).await);
    }
}
