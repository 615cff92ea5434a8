//! Decides when the sender of an incomplete request counts as slow.
//!
//! A request has a deadline, and each received byte extends the deadline. A stalled sender misses its deadline after
//! [`GRACE`]. A slow sender misses it later, and a fast sender never does. The slowest senders therefore become overdue
//! first. An overdue sender is disconnected only while other clients wait.

use std::time::Duration;

use chronik_types::Instant;

/// The deadline is never more than this far in the future, so this is the longest that a sender may pause. The time is
/// long enough for one TCP retransmission.
const GRACE: Duration = Duration::from_millis(300);
/// A sender is fast enough if it fills its reserved memory within this time. The value is the request timeout of Kafka
/// clients.
const FILL_TIME: Duration = Duration::from_secs(30);

/// The pace of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SenderPace {
    deadline: Instant,
}

impl SenderPace {
    /// Sets the first deadline for a request that has just begun, or has just been granted more memory.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            deadline: now + GRACE,
        }
    }

    /// Extends the deadline after `bytes` have arrived in a buffer of `capacity` bytes.
    pub(crate) fn received(&mut self, now: Instant, bytes: usize, capacity: usize) {
        let nanos = FILL_TIME.as_nanos() * bytes as u128 / capacity.max(1) as u128;
        let earned = u64::try_from(nanos).map_or(GRACE, Duration::from_nanos);
        self.deadline = (self.deadline.max(now) + earned.min(GRACE)).min(now + GRACE);
    }

    /// The time at which the sender becomes overdue unless more bytes arrive.
    pub(crate) const fn deadline(self) -> Instant {
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a sender of a 3 MB request that sends `bytes` bytes every 100 ms. Returns the milliseconds until the
    /// sender is overdue.
    fn overdue_after_ms(bytes: usize) -> Option<u64> {
        let start = Instant::default();
        let mut pace = SenderPace::new(start);
        (100..30_000).step_by(100).find(|ms| {
            let now = start + Duration::from_millis(*ms);
            let is_overdue = pace.deadline() < now;
            pace.received(now, bytes, 3_000_000);
            is_overdue
        })
    }

    #[test]
    fn the_slowest_senders_are_overdue_first_and_fast_ones_never() {
        let overdue = [0, 1, 5_000, 9_000, 10_000, 1_000_000].map(overdue_after_ms);
        let expected = [Some(400), Some(400), Some(600), Some(2_200), None, None];
        assert_eq!(overdue, expected);
    }
}
