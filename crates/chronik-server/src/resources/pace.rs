//! A limit in bytes per second for work that comes in large pieces.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::{ByteRate, Instant};

/// A waiting caller notices a change of the rate within this time.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// A rate limiter that charges for work after it is done. Each piece of work adds its bytes to a debt, and the debt
/// shrinks at the configured rate. The next piece may begin once the debt is zero. Idle time earns no credit.
#[derive(Default)]
pub(crate) struct Pace {
    state: Mutex<ByteRate>,
    turns: tokio::sync::Mutex<()>,
    waiters: AtomicUsize,
}

impl Pace {
    pub(crate) fn rate(&self) -> Option<u64> {
        self.state.lock().rate()
    }

    /// Sets the rate. A changed rate clears the debt from the old rate.
    pub(crate) fn set_rate(&self, rate: Option<u64>) {
        self.state.lock().set_rate(rate);
    }

    /// Returns the time at which the debt of all work so far is paid off.
    pub(crate) fn paid_at(&self) -> Instant {
        self.state.lock().paid_at()
    }

    /// Waits until the debt of the earlier work is paid off. Callers are served in the order of arrival, and the next
    /// caller's turn begins once the returned guard is dropped.
    pub(crate) async fn turn(&self, clock: &Clock) -> tokio::sync::MutexGuard<'_, ()> {
        struct Waiting<'a>(&'a AtomicUsize);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Relaxed);
            }
        }
        self.waiters.fetch_add(1, Relaxed);
        let _waiting = Waiting(&self.waiters);
        let turn = self.turns.lock().await;
        while clock.now() < self.paid_at() {
            clock
                .sleep_until(self.paid_at().min(clock.now() + SLEEP_MAX))
                .await;
        }
        turn
    }

    /// Whether a caller waits for its turn.
    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters.load(Relaxed) > 0
    }

    pub(crate) fn spend(&self, now: Instant, bytes: u64) {
        self.state.lock().spend(now, bytes);
    }

    /// Corrects the charge for a piece that was charged `spent` bytes and turned out to have `actual` bytes.
    pub(crate) fn correct(&self, spent: u64, actual: u64) {
        self.state.lock().correct(spent, actual);
    }

    /// Clears the debt of all pieces so far.
    pub(crate) fn forgive(&self) {
        self.state.lock().forgive();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pieces_take_turns_and_wait_until_the_earlier_ones_are_paid_for() {
        let pace = Pace::default();
        let clock = Clock::real();
        let order = Mutex::new(Vec::new());
        let began = clock.now();
        pace.spend(began, 1 << 40);
        pace.set_rate(Some(100));
        let upload = async |name: char| {
            for _ in 0..2 {
                let turn = pace.turn(&clock).await;
                order
                    .lock()
                    .push((name, clock.now().since(began).as_secs()));
                pace.spend(clock.now(), 100);
                drop(turn);
                pace.correct(100, 400);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        join_all(['a', 'b'].map(upload)).await;
        assert_eq!(*order.lock(), [('a', 0), ('b', 4), ('a', 8), ('b', 12)]);
        assert!(!pace.has_waiters());
    }
}
