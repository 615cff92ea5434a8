//! Throttles reads far behind the end of a log while producers write, to protect their latency.
//!
//! Such reads then share a rate, and take turns on half of the processors. Whether their data is in
//! the page cache makes no difference, because sending it costs the most. Without producers they are
//! not limited at all.
//! Absent: which reads are far behind, which the log knows.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_io::Clock;
use chronik_types::Instant;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::pace::Pace;

/// Without a setting each processor of the machine brings so much.
const BYTES_PER_PROCESSOR: u64 = 40_000_000;
/// How long after the last write reads may go on at full speed.
const QUIET: Duration = Duration::from_millis(100);

/// The rate and the turns that cold reads share.
pub(crate) struct ColdReadThrottle {
    turns: Semaphore,
    pace: Pace,
    /// When a producer last wrote.
    written: AtomicU64,
}

impl ColdReadThrottle {
    /// `rate` is in bytes per second: `None` is chosen here, and 0 is no limit.
    pub(crate) fn new(rate: Option<u64>) -> Self {
        let processors = chronik_io::processors().max(1);
        let chosen = rate.unwrap_or(BYTES_PER_PROCESSOR * processors as u64);
        let pace = Pace::default();
        pace.set_rate(Some(chosen).filter(|rate| *rate > 0));
        Self {
            turns: Semaphore::new((processors / 2).max(1)),
            pace,
            written: AtomicU64::new(0),
        }
    }

    /// Bytes per second; `None` is unlimited.
    pub(crate) fn rate(&self) -> Option<u64> {
        self.pace.rate()
    }

    /// A producer writes.
    pub(crate) fn note_write(&self, now: Instant) {
        self.written.store(now.as_nanos(), Ordering::Relaxed);
    }

    /// Waits until it is this reader's turn, which ends when the permit is dropped. Without producers
    /// there are no turns.
    pub(crate) async fn turn(&self, clock: &Clock) -> Option<SemaphorePermit<'_>> {
        if !self.is_written(clock.now()) {
            return None;
        }
        let turn = self.turns.acquire().await;
        let due = self.pace.paid_at();
        while clock.now() < due && self.is_written(clock.now()) {
            clock.sleep_until(due.min(clock.now() + QUIET)).await;
        }
        turn.ok()
    }

    /// Counts what was read: the next turn comes later for it.
    pub(crate) fn spend(&self, now: Instant, bytes: usize) {
        // What was read before a producer wrote is not made up for.
        if !self.is_written(now) {
            self.pace.forgive();
        }
        self.pace.spend(now, bytes as u64);
    }

    fn is_written(&self, now: Instant) -> bool {
        let written = Instant::from_nanos(self.written.load(Ordering::Relaxed));
        written.as_nanos() > 0 && now.since(written) < QUIET
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_share_a_rate_while_somebody_writes() {
        let reads = ColdReadThrottle::new(Some(1_000));
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let due = || reads.pace.paid_at();
        reads.spend(at(5_000), 1_000);
        reads.spend(at(5_000), 100);
        assert_eq!(due(), at(5_100), "nobody writes");
        reads.note_write(at(5_000));
        reads.spend(at(5_000), 100);
        assert_eq!(due(), at(5_200));
        reads.spend(at(7_000), 100);
        assert_eq!(due(), at(7_100), "nothing is saved up");
    }
}
