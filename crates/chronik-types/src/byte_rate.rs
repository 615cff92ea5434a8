//! A rate limit in bytes per second. The limiter tracks the time until which work must pause so that the bytes counted
//! so far stay within the limit. At that time the bytes are "paid for".
//!
//! Out of scope: waiting for that time, which each caller implements itself.

use crate::Instant;

/// A rate limiter. Bytes are counted after the work is done, and idle time does not accumulate credit for a burst.
#[derive(Clone, Copy, Debug, Default)]
pub struct ByteRate {
    /// The limit in bytes per second; `None` means unlimited.
    rate: Option<u64>,
    paid_at: Instant,
}

impl ByteRate {
    /// Creates a limiter. `None` means unlimited, and a rate of 0 is treated as 1.
    pub const fn new(rate: Option<u64>) -> Self {
        let paid_at = Instant::from_nanos(0);
        Self { rate, paid_at }
    }

    /// The limit in bytes per second.
    pub const fn rate(&self) -> Option<u64> {
        self.rate
    }

    /// Sets the rate. A change clears the accumulated delay, because a delay from a very low rate could otherwise last
    /// long after the rate was raised.
    pub fn set_rate(&mut self, rate: Option<u64>) {
        if rate != self.rate {
            *self = Self::new(rate);
        }
    }

    /// The time at which the bytes counted so far are within the limit.
    pub const fn paid_at(&self) -> Instant {
        self.paid_at
    }

    /// Counts `bytes`, and returns the time at which they are within the limit.
    pub fn spend(&mut self, now: Instant, bytes: u64) -> Instant {
        self.paid_at = self.paid_at.max(now);
        self.correct(0, bytes);
        self.paid_at
    }

    /// Corrects an estimate: work that was counted as `spent` bytes has turned out to be `actual` bytes.
    pub fn correct(&mut self, spent: u64, actual: u64) {
        let paid_at = self
            .paid_at
            .as_nanos()
            .saturating_add(self.nanos_for(actual));
        self.paid_at = Instant::from_nanos(paid_at.saturating_sub(self.nanos_for(spent)));
    }

    /// Clears the delay that the bytes counted so far have accumulated.
    pub const fn forgive(&mut self) {
        *self = Self::new(self.rate);
    }

    fn nanos_for(&self, bytes: u64) -> u64 {
        let nanos = |rate: u64| u128::from(bytes) * 1_000_000_000 / u128::from(rate.max(1));
        self.rate
            .map_or(0, |rate| u64::try_from(nanos(rate)).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_earns_no_credit_and_only_a_rate_change_clears_the_delay() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut limit = ByteRate::new(Some(1));
        assert_eq!(limit.spend(at(1000), 3600), at(3_601_000));
        limit.set_rate(Some(1000));
        assert_eq!(limit.spend(at(2000), 500), at(2500));
        limit.set_rate(Some(1000));
        assert_eq!(limit.spend(at(2000), 500), at(3000));
        assert_eq!(limit.spend(at(9000), 500), at(9500));
        limit.set_rate(None);
        assert_eq!(limit.spend(at(9000), 500), at(9000));
    }
}
