//! A rate limiter that several connections share. It is a token bucket that allows debt: a connection sends its bytes
//! first, and the tokens that accrue over time pay for them afterwards. Debts are paid in the order in which they
//! arose.
//!
//! ```text
//! allowance above 0 ─── spend, also more than was allowed ───► allowance 0
//!         ▲                                                        │
//!         └──── time has paid for everything up to the ticket ─────┘
//! ```
//! A batch cannot be split, so a batch of any size may pass, and its connection then waits correspondingly longer.
//! Unlike `ByteRate`, this limiter saves unused tokens, keeps its debt when the rate changes, and lets nothing pass at
//! rate 0. Out of scope: reading the clock; callers pass the time.

use std::time::Duration;

use chronik_types::Instant;

/// The smallest allowance is the number of bytes that the rate permits in this time. The allowance is small so that
/// other traffic is not held up.
const TURN: Duration = Duration::from_millis(10);
/// The limiter saves at most the unused tokens that accrue in this time. Saved tokens make up for the time that is lost
/// in round trips and slow reads.
const SAVED_MAX: Duration = Duration::from_millis(100);
/// After this long without use, the saved tokens are discarded, so that a replica move starts without a burst.
const IDLE: Duration = Duration::from_secs(1);
/// Amounts are in billionths of a byte, so that a rate times nanoseconds is exact.
const UNITS_PER_BYTE: u128 = 1_000_000_000;

/// A connection's position in the limiter's queue. The value is the total number of tokens that all connections had
/// spent just after this connection's last send. The connection may send again once the limiter has earned that many
/// tokens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ticket(u128);

/// The token bucket of one replication throttle.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    /// Bytes per second; `None` is unlimited, and 0 lets nothing pass.
    rate: Option<u64>,
    /// The total tokens earned up to `earned_at`.
    earned: u128,
    earned_at: Instant,
    /// The total tokens spent.
    spent: u128,
    spent_at: Option<Instant>,
}

impl RateLimiter {
    /// Changes the rate. Any remaining debt is paid at the new rate.
    pub(super) fn set_rate(&mut self, now: Instant, rate: Option<u64>) {
        if rate != self.rate {
            self.earn(now);
            self.earned = self.earned.min(self.spent);
            self.rate = rate;
        }
    }

    /// The bytes that the holder of `ticket` may use now.
    pub(super) fn allowance(&mut self, now: Instant, ticket: Ticket) -> u32 {
        self.earn(now);
        let Some(rate) = self.rate else {
            return u32::MAX;
        };
        if self.earned < ticket.0 {
            return 0;
        }
        let saved = self.earned.saturating_sub(self.spent);
        let bytes = saved.max(amount(rate, TURN)).div_ceil(UNITS_PER_BYTE);
        u32::try_from(bytes).unwrap_or(u32::MAX)
    }

    pub(super) fn spend(&mut self, now: Instant, bytes: usize) -> Ticket {
        self.earn(now);
        self.spent += bytes as u128 * UNITS_PER_BYTE;
        self.spent_at = Some(now);
        self.ticket()
    }

    /// Returns the time at which the connection with this `ticket` may send again. Returns `None` if the connection may
    /// already send at `now`, or if the rate is 0.
    pub(super) fn paid_at(&mut self, now: Instant, ticket: Ticket) -> Option<Instant> {
        self.earn(now);
        let rate = self.rate.filter(|rate| *rate > 0)?;
        let unpaid = ticket.0.checked_sub(self.earned).filter(|left| *left > 0)?;
        let nanos = u64::try_from(unpaid.div_ceil(u128::from(rate))).unwrap_or(u64::MAX);
        Some(self.earned_at + Duration::from_nanos(nanos))
    }

    /// Returns a ticket that queues behind everything spent so far.
    pub(super) fn ticket(&self) -> Ticket {
        Ticket(self.spent)
    }

    pub(super) fn spent_bytes(&self) -> u64 {
        u64::try_from(self.spent / UNITS_PER_BYTE).unwrap_or(u64::MAX)
    }

    fn earn(&mut self, now: Instant) {
        let elapsed = now.since(self.earned_at);
        self.earned_at = self.earned_at.max(now);
        let Some(rate) = self.rate else {
            self.earned = self.spent;
            return;
        };
        let is_in_use = self.spent_at.is_some_and(|at| now.since(at) < IDLE);
        let saved_max = amount(rate, if is_in_use { SAVED_MAX } else { Duration::ZERO });
        let earned = self.earned.saturating_add(amount(rate, elapsed));
        self.earned = earned.min(self.spent + saved_max);
    }
}

fn amount(rate: u64, time: Duration) -> u128 {
    u128::from(rate).saturating_mul(time.as_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn millis(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    /// Simulates connections that send whole batches and then wait `round_trip_ms` before their next turn. Returns the
    /// bytes that each connection sent.
    fn run(rate: u64, batches: &[usize], round_trip_ms: u64, seconds: u64) -> Vec<usize> {
        let mut limiter = RateLimiter::default();
        limiter.set_rate(millis(0), Some(rate));
        let start = 3_600_000;
        let mut connections = vec![(limiter.ticket(), start, 0); batches.len()];
        for ms in start..start + seconds * 1000 {
            for ((ticket, ready_ms, total), batch) in connections.iter_mut().zip(batches) {
                let allowance = limiter.allowance(millis(ms), *ticket) as usize;
                if allowance > 0 && ms >= *ready_ms {
                    let bytes = (allowance / batch).max(1) * batch;
                    *ticket = limiter.spend(millis(ms), bytes);
                    *ready_ms = ms + round_trip_ms;
                    *total += bytes;
                }
            }
        }
        connections.iter().map(|(_, _, total)| *total).collect()
    }

    #[track_caller]
    fn assert_within_5_percent(bytes: usize, expected: usize) {
        assert!(bytes.abs_diff(expected) <= expected / 20, "{bytes}");
    }

    #[test]
    fn the_rate_holds_from_the_first_seconds_after_a_long_idle_time() {
        for round_trip_ms in [1, 20, 75] {
            for batches in [&[16_000][..], &[100, 16_000, 100_000]] {
                let bytes = run(10_000_000, batches, round_trip_ms, 3);
                assert_within_5_percent(bytes.iter().sum(), 30_000_000);
            }
        }
    }

    #[test]
    fn batches_larger_than_the_budget_of_a_second_pass_at_the_rate() {
        assert_eq!(run(100_000, &[1_000_000], 1, 100), [10_000_000]);
    }

    #[test]
    fn connections_get_equal_shares() {
        for bytes in run(3_000_000, &[1000; 3], 1, 10) {
            assert_within_5_percent(bytes, 10_000_000);
        }
    }

    #[test]
    fn a_new_rate_applies_to_what_is_unpaid() {
        let mut limiter = RateLimiter::default();
        limiter.set_rate(millis(0), Some(1000));
        let ticket = limiter.spend(millis(0), 10_000);
        assert_eq!(limiter.paid_at(millis(0), ticket), Some(millis(10_000)));
        limiter.set_rate(millis(1000), Some(9000));
        assert_eq!(limiter.paid_at(millis(1000), ticket), Some(millis(2000)));
        assert_eq!(limiter.allowance(millis(1999), ticket), 0);
        assert_eq!(limiter.allowance(millis(2000), ticket), 90);
        assert_eq!(limiter.paid_at(millis(2000), ticket), None);

        limiter.set_rate(millis(2000), Some(0));
        assert_eq!(limiter.allowance(millis(9000), ticket), 0);
        for rate in [None, Some(u64::MAX)] {
            let ticket = limiter.spend(millis(9000), 1 << 30);
            limiter.set_rate(millis(9000), rate);
            assert_eq!(limiter.allowance(millis(9001), ticket), u32::MAX);
        }
    }
}
