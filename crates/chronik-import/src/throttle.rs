//! Limits the bytes per second that a copy or a verification reads. No I/O.

use std::time::Duration;

use chronik_types::{ByteRate, Instant};

/// The most idle time that is credited towards later reads. It covers a round trip, and bounds the burst after a pause.
const CREDIT: Duration = Duration::from_millis(250);
/// The number of responses per second that each lane (the fetches from one source broker) needs for all lanes together
/// to reach the rate limit. This determines the response size.
const ROUNDS_PER_SECOND: u64 = 4;
const RESPONSE_BYTES_MIN: i32 = 16 << 10;

#[derive(Debug)]
pub(crate) struct Throttle(ByteRate);

impl Throttle {
    pub(crate) fn new(rate: u64, now: Instant) -> Self {
        let mut limit = ByteRate::new(Some(rate));
        // Spend zero bytes to start the accounting now, so that earlier time does not count as credit.
        limit.spend(now, 0);
        Self(limit)
    }

    /// The earliest time at which the next Fetch may be sent.
    pub(crate) const fn opens_at(&self) -> Instant {
        self.0.paid_at()
    }

    pub(crate) fn response_bytes(&self, lanes: i32) -> i32 {
        let round = self.0.rate().unwrap_or(u64::MAX) / ROUNDS_PER_SECOND;
        (i32::try_from(round).unwrap_or(i32::MAX) / lanes).max(RESPONSE_BYTES_MIN)
    }

    pub(crate) fn add(&mut self, now: Instant, bytes: usize) {
        let expired = now.since(self.opens_at()).saturating_sub(CREDIT);
        self.0.spend(self.opens_at() + expired, bytes as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_delay_the_next_read_and_credit_from_a_pause_is_capped() {
        let start = chronik_io::Clock::real().now();
        let ms = Duration::from_millis;
        let mut throttle = Throttle::new(1_000, start);
        throttle.add(start + ms(100), 500);
        assert_eq!(throttle.opens_at(), start + ms(500));
        throttle.add(start + ms(60_000), 1_000);
        assert_eq!(throttle.opens_at(), start + ms(60_750));
    }
}
