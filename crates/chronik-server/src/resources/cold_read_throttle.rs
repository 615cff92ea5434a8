//! Decides when a cold read, which is a read of old records, has to wait (decision 0009). By default there is no rate
//! limit.
//!
//! While the disk is busy during reads from the device, only two such reads run at a time; the others wait for a turn.
//! A commit then waits behind two reads instead of all of them. The device stays busy, so readers still get all the
//! bandwidth that writers do not use. Reads from the page cache never take turns. If the operator has set a rate, it
//! applies to all cold reads while producers are writing.
//!
//! A caller waits here before it reserves memory. Out of scope: deciding which reads are cold, which the log does.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::Instant;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::pace::Pace;

/// The number of concurrent turns. With two, one read is verified while the device serves the other.
const TURNS: usize = 2;
/// Once a turn has lasted this long, its holder starts no further reads.
pub(crate) const TURN: Duration = Duration::from_millis(20);
/// A read that hangs loses its turn after this long.
const TURN_MAX: Duration = Duration::from_millis(250);
/// How long the concurrency of reads stays limited after the last slow commit. Fast commits do not lift the limit at
/// once, because the limit itself may be the reason why they are fast.
const CONGESTED_FOR: Duration = Duration::from_secs(30);
/// The limit on concurrency ends this long after a producer's last write.
const IDLE: Duration = Duration::from_secs(2);
/// The configured rate limit applies for this long after a producer's write.
const QUIET: Duration = Duration::from_millis(100);

/// Where a read finds its records, ordered from the cheapest source to the most expensive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum ReadSource {
    /// The records were appended a moment ago.
    #[default]
    Recent,
    /// The records were evicted and have been loaded from the store again. The load has already been throttled.
    Loaded,
    /// The records are old, and in the page cache or the store.
    Old,
    /// The records are old, and only on the node's device.
    Device,
}

/// The concurrency limit and the rate limit that all cold reads share.
pub(crate) struct ColdReadThrottle {
    clock: Clock,
    is_disk_busy: Box<dyn Fn() -> bool + Send + Sync>,
    turns: Semaphore,
    congested_until: Mutex<Instant>,
    pace: Pace,
    /// When a producer last wrote.
    written: AtomicU64,
}

/// Permission to read. It holds a permit only if reads have to take turns.
#[derive(Default)]
pub(crate) struct Turn<'a> {
    held: Option<SemaphorePermit<'a>>,
}

impl Turn<'_> {
    /// Whether this turn holds a permit, which other reads may be waiting for.
    pub(crate) const fn is_held(&self) -> bool {
        self.held.is_some()
    }

    /// Runs the reads of this turn.
    pub(crate) async fn run<T>(self, reads: impl Future<Output = T>) -> T {
        let mut reads = std::pin::pin!(reads);
        if let Some(_permit) = self.held
            && let Ok(value) = tokio::time::timeout(TURN_MAX, &mut reads).await
        {
            return value;
        }
        reads.await
    }
}

impl ColdReadThrottle {
    /// Creates the throttle. `rate` is in bytes per second; `None` and 0 mean no limit.
    pub(crate) fn new(
        clock: Clock,
        rate: Option<u64>,
        is_disk_busy: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        let pace = Pace::default();
        pace.set_rate(rate.filter(|rate| *rate > 0));
        Self {
            clock,
            is_disk_busy: Box::new(is_disk_busy),
            turns: Semaphore::new(TURNS),
            congested_until: Mutex::default(),
            pace,
            written: AtomicU64::new(0),
        }
    }

    /// Bytes per second; `None` is unlimited.
    pub(crate) fn rate(&self) -> Option<u64> {
        self.pace.rate()
    }

    /// Records that a producer has written.
    pub(crate) fn note_write(&self, now: Instant) {
        self.written.store(now.as_nanos(), Ordering::Relaxed);
    }

    /// Whether [`Self::turn`] may wait.
    pub(crate) fn restricts(&self, source: ReadSource) -> bool {
        match source {
            ReadSource::Recent | ReadSource::Loaded => false,
            ReadSource::Old => self.has_rate(),
            ReadSource::Device => self.is_congested() || self.has_rate(),
        }
    }

    /// Waits until the caller may read. Callers are served in the order of arrival.
    pub(crate) async fn turn(&self, source: ReadSource) -> Turn<'_> {
        if !self.restricts(source) {
            return Turn::default();
        }
        let clock = &self.clock;
        let permit = self
            .turns
            .acquire()
            .await
            .expect("the turns are never closed");
        let due = self.pace.paid_at();
        while clock.now() < due && self.has_rate() {
            clock.sleep_until(due.min(clock.now() + QUIET)).await;
        }
        Turn { held: Some(permit) }
    }

    /// Counts the bytes of a cold read towards the operator's rate.
    pub(crate) fn spend(&self, bytes: usize) {
        // Bytes that were read while no producer was writing do not delay later reads.
        if !self.has_rate() {
            self.pace.forgive();
        }
        self.pace.spend(self.clock.now(), bytes as u64);
    }

    fn has_rate(&self) -> bool {
        self.rate().is_some() && self.has_written_within(QUIET)
    }

    fn has_written_within(&self, time: Duration) -> bool {
        let written = Instant::from_nanos(self.written.load(Ordering::Relaxed));
        written.as_nanos() > 0 && self.clock.now().since(written) < time
    }

    fn is_congested(&self) -> bool {
        let now = self.clock.now();
        let is_busy = (self.is_disk_busy)();
        let mut until = self.congested_until.lock();
        if is_busy {
            *until = now + CONGESTED_FOR;
        }
        is_busy || (now < *until && self.has_written_within(IDLE))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Returns a throttle, and a flag that makes the disk busy for the next read.
    fn throttle(rate: Option<u64>) -> (ColdReadThrottle, Arc<AtomicBool>) {
        let is_busy = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&is_busy);
        let take = move || shared.swap(false, Ordering::Relaxed);
        (ColdReadThrottle::new(Clock::real(), rate, take), is_busy)
    }

    /// Runs six concurrent readers, and returns the elapsed milliseconds. Each reader does one read that lasts
    /// `millis`.
    async fn six_reads(throttle: &ColdReadThrottle, source: ReadSource, millis: u64) -> u128 {
        let began = tokio::time::Instant::now();
        join_all((0..6).map(|_| async {
            throttle
                .turn(source)
                .await
                .run(sleep(Duration::from_millis(millis)))
                .await;
            throttle.spend(1 << 30);
        }))
        .await;
        began.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_device_reads_take_turns_and_only_for_a_while_after_the_disk_was_busy() {
        let (throttle, is_busy) = throttle(None);
        assert_eq!(six_reads(&throttle, ReadSource::Device, 10).await, 10);
        throttle.note_write(throttle.clock.now());
        is_busy.store(true, Ordering::Relaxed);
        assert_eq!(six_reads(&throttle, ReadSource::Device, 10).await, 30);
        sleep(IDLE).await;
        assert_eq!(
            six_reads(&throttle, ReadSource::Device, 10).await,
            10,
            "nobody writes"
        );
        throttle.note_write(throttle.clock.now());
        assert_eq!(six_reads(&throttle, ReadSource::Old, 10).await, 10);
        assert_eq!(
            six_reads(&throttle, ReadSource::Device, 60_000).await,
            60_500,
            "reads hang"
        );
        throttle.note_write(throttle.clock.now());
        assert_eq!(six_reads(&throttle, ReadSource::Device, 10).await, 10);
    }

    #[tokio::test(start_paused = true)]
    async fn the_rate_of_an_operator_applies_to_old_reads_while_producers_write() {
        let (throttle, _) = throttle(Some(1_000));
        assert_eq!(six_reads(&throttle, ReadSource::Old, 10).await, 10);
        throttle.spend(40);
        let began = throttle.clock.now();
        throttle.note_write(began);
        throttle.spend(40);
        for (source, waited) in [(ReadSource::Recent, 0), (ReadSource::Old, 80)] {
            throttle.turn(source).await;
            assert_eq!(throttle.clock.now().since(began).as_millis(), waited);
        }
    }
}
