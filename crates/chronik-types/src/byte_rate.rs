//! A limit in bytes per second, as the time at which the bytes so far are paid for.
//!
//! Absent: waiting, which each user does in its own way.

use crate::Instant;

/// Work is paid for after it is done, and unused time is not saved up.
#[derive(Clone, Copy, Debug, Default)]
pub struct ByteRate {
    /// `None` is unlimited.
    rate: Option<u64>,
    paid_at: Instant,
}

impl ByteRate {
    /// `None` is unlimited, and 0 counts as 1.
    pub const fn new(rate: Option<u64>) -> Self {
        let paid_at = Instant::from_nanos(0);
        Self { rate, paid_at }
    }

    /// In bytes per second.
    pub const fn rate(&self) -> Option<u64> {
        self.rate
    }

    /// A new rate forgets the debt of the old one, which could last long after a very low rate was raised.
    pub fn set_rate(&mut self, rate: Option<u64>) {
        if rate != self.rate {
            *self = Self::new(rate);
        }
    }

    /// When the bytes so far are paid for.
    pub const fn paid_at(&self) -> Instant {
        self.paid_at
    }

    /// Counts bytes, and returns when they are paid for.
    pub fn spend(&mut self, now: Instant, bytes: u64) -> Instant {
        self.paid_at = self.paid_at.max(now);
        self.correct(0, bytes);
        self.paid_at
    }

    /// Work for which `spent` bytes were counted has turned out to have `actual`.
    pub fn correct(&mut self, spent: u64, actual: u64) {
        let paid_at = (self.paid_at.as_nanos()).saturating_add(self.nanos_for(actual));
        self.paid_at = Instant::from_nanos(paid_at.saturating_sub(self.nanos_for(spent)));
    }

    /// The bytes so far count as paid for.
    pub const fn forgive(&mut self) {
        *self = Self::new(self.rate);
    }

    fn nanos_for(&self, bytes: u64) -> u64 {
        let nanos = |rate: u64| u128::from(bytes) * 1_000_000_000 / u128::from(rate.max(1));
        (self.rate).map_or(0, |rate| u64::try_from(nanos(rate)).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_saved_up_and_only_another_rate_forgets_the_debt() {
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
