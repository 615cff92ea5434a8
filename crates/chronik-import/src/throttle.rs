//! Limits the bytes that a copy or a check reads in a second. No I/O.

use std::time::Duration;

use chronik_types::Instant;

/// Unused time counts for this long. It covers a round trip, and bounds the burst after a pause.
const CREDIT: Duration = Duration::from_millis(250);
/// One response of each lane together has the bytes of this part of a second.
const ROUNDS_PER_SECOND: u64 = 4;
const RESPONSE_BYTES_MIN: i32 = 16 << 10;

#[derive(Debug)]
pub(crate) struct Throttle {
    rate: u64,
    /// When the bytes so far are paid for.
    opens_at: Instant,
}

impl Throttle {
    pub(crate) fn new(rate: u64, now: Instant) -> Self {
        Self {
            rate: rate.max(1),
            opens_at: now,
        }
    }

    /// No Fetch is sent before this.
    pub(crate) const fn opens_at(&self) -> Instant {
        self.opens_at
    }

    pub(crate) fn response_bytes(&self, lanes: i32) -> i32 {
        let round = i32::try_from(self.rate / ROUNDS_PER_SECOND).unwrap_or(i32::MAX);
        (round / lanes).max(RESPONSE_BYTES_MIN)
    }

    pub(crate) fn add(&mut self, now: Instant, bytes: usize) {
        let expired = now.since(self.opens_at).saturating_sub(CREDIT);
        let cost = Duration::from_secs_f64(bytes as f64 / self.rate as f64);
        self.opens_at = self.opens_at + expired + cost;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_cost_their_time_and_a_pause_earns_little() {
        let (start, ms) = (chronik_io::Clock::real().now(), Duration::from_millis);
        let mut throttle = Throttle::new(1_000, start);
        throttle.add(start + ms(100), 500);
        assert_eq!(throttle.opens_at(), start + ms(500));
        throttle.add(start + ms(60_000), 1_000);
        assert_eq!(throttle.opens_at(), start + ms(60_750));
    }
}
