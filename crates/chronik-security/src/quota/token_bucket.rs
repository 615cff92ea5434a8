//! The token bucket of `controller_mutation_rate` (KIP-599).
//!
//! The bucket holds a whole window's worth of tokens and starts full. A mutation may overdraw it, and the throttle time
//! is how long the bucket then takes to refill to zero. No I/O.

use std::time::Duration;

use chronik_settings::quotas::Window;
use chronik_types::Instant;

use super::throttle_time;

/// The recent usage of one bucket.
#[derive(Debug, Default)]
pub(super) struct TokenBucket {
    /// The tokens that are missing from a full bucket.
    used: f64,
    refilled: Instant,
}

impl TokenBucket {
    /// Takes tokens. A negative amount returns them.
    pub(super) fn take(&mut self, now: Instant, amount: f64, limit: f64) {
        self.used = (self.used_at(now, limit) + amount).max(0.0);
        self.refilled = now;
    }

    /// The throttle time, which is zero unless the bucket is overdrawn.
    pub(super) fn throttle(&self, now: Instant, limit: f64, window: Window) -> Duration {
        throttle_time(self.used_at(now, limit) / limit - window.length().as_secs_f64())
    }

    /// The fraction of the bucket that is used. A value above 1 means that the bucket is overdrawn.
    pub(super) fn usage(&self, now: Instant, limit: f64, window: Window) -> f64 {
        self.used_at(now, limit) / limit / window.length().as_secs_f64()
    }

    fn used_at(&self, now: Instant, limit: f64) -> f64 {
        (self.used - now.since(self.refilled).as_secs_f64() * limit).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{WINDOW, at};
    use super::*;

    #[test]
    fn a_debt_is_repaid_at_the_limit_and_idle_time_saves_at_most_one_window() {
        let mut bucket = TokenBucket::default();
        let mut take = |ms, amount| {
            bucket.take(at(ms), amount, 2.0);
            bucket.throttle(at(ms), 2.0, WINDOW).as_millis()
        };
        assert_eq!(take(0, 22.0), 0);
        assert_eq!(take(0, 100.0), 50_000);
        assert_eq!(take(20_000, 0.0), 30_000);
        assert_eq!(take(20_000, -50.0), 5000);
        assert_eq!(take(1_000_000, 23.0), 500);
    }
}
