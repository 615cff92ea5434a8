//! Exponential backoff for failed requests to the object store. No I/O.

use std::time::Duration;

use chronik_types::Instant;

const FIRST_PAUSE_MAX: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const PAUSE_INTERVALS_MAX: u32 = 8;

/// Tracks the consecutive failures of one piece of work. Each failure doubles the pause before the next attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
    retry_at: Instant,
    error: Option<String>,
}

impl Backoff {
    /// Creates a backoff whose pauses grow from `first` to `longest`.
    #[must_use]
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            failures: 0,
            retry_at: Instant::default(),
            error: None,
        }
    }

    /// Creates the backoff for a node with this upload interval.
    #[must_use]
    pub fn for_interval(interval: Duration) -> Self {
        let longest = interval.saturating_mul(PAUSE_INTERVALS_MAX).min(PAUSE_MAX);
        Self::new(interval.min(FIRST_PAUSE_MAX), longest)
    }

    /// Why the last attempt has failed.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// The number of failures since the last success.
    #[must_use]
    pub const fn failures(&self) -> u32 {
        self.failures
    }

    /// Whether the next attempt must wait.
    #[must_use]
    pub fn is_paused(&self, now: Instant) -> bool {
        now < self.retry_at
    }

    /// Records a failure and starts the next pause.
    pub fn on_failure(&mut self, now: Instant, error: impl ToString) {
        let pause = self.first.saturating_mul(1 << self.failures.min(20));
        self.retry_at = now + pause.min(self.longest);
        self.failures = self.failures.saturating_add(1);
        self.error = Some(error.to_string());
    }

    /// Records that a part of the work has succeeded. This clears the error but keeps the failure count, so another
    /// failure still causes a longer pause.
    pub fn on_progress(&mut self) {
        self.error = None;
    }

    /// Forgets the failures.
    pub fn on_success(&mut self) {
        *self = Self::new(self.first, self.longest);
    }

    /// Calls [`Self::on_success`] or [`Self::on_failure`].
    pub fn note<T>(&mut self, now: Instant, result: Result<T, impl ToString>) -> Option<T> {
        let value = result.map_err(|error| self.on_failure(now, error)).ok()?;
        self.on_success();
        Some(value)
    }

    /// Ends the current pause, so that the next attempt can start at once. Call it when the cause of the failure may be
    /// gone.
    pub fn end_pause(&mut self) {
        self.retry_at = Instant::default();
    }
}

/// Limits upload retries across all partitions of a node while the store rejects every write.
///
/// Until a write succeeds, one partition at a time tries again, with growing pauses.
#[derive(Debug)]
pub struct WriteGate {
    probes: Backoff,
    /// The node's count of successful writes at the time of the last rejected write.
    refused_at: Option<u64>,
}

impl WriteGate {
    /// Creates the gate for a node with this upload interval.
    #[must_use]
    pub fn new(interval: Duration) -> Self {
        Self {
            probes: Backoff::for_interval(interval),
            refused_at: None,
        }
    }

    /// Whether no write has succeeded since the last rejected write. `stored` is the node's current count of successful
    /// writes.
    #[must_use]
    pub fn is_closed(&self, stored: u64) -> bool {
        self.refused_at == Some(stored)
    }

    /// Records that the upload of a chunk has failed.
    pub fn on_refused(&mut self, now: Instant, stored: u64) {
        if self.refused_at.replace(stored) != Some(stored) {
            self.probes.on_success();
            self.probes.on_failure(now, "");
        }
    }

    /// Whether a partition whose upload has failed may retry. While the gate is closed, only one retry is admitted per
    /// pause.
    pub fn admit_retry(&mut self, now: Instant, stored: u64) -> bool {
        if !self.is_closed(stored) {
            return true;
        }
        let has_turn = !self.probes.is_paused(now);
        if has_turn {
            self.probes.on_failure(now, "");
        }
        has_turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::second;

    const INTERVAL: Duration = Duration::from_secs(300);

    #[test]
    fn pauses_double_up_to_the_limit_and_start_over_after_a_success() {
        let mut backoff = Backoff::for_interval(INTERVAL);
        let mut attempts = Vec::new();
        for at in 0..100 {
            if !backoff.is_paused(second(at)) {
                attempts.push(at);
                backoff.on_failure(second(at), "refused");
            }
        }
        assert_eq!(attempts, [0, 1, 3, 7, 15, 31, 61, 91]);
        assert_eq!(backoff.error(), Some("refused"));
        assert_eq!(backoff.note(second(100), Ok::<_, String>(7)), Some(7));
        assert_eq!(backoff, Backoff::for_interval(INTERVAL));
    }

    #[test]
    fn a_store_that_refuses_every_write_gets_one_retry_per_pause_until_one_succeeds() {
        let mut gate = WriteGate::new(INTERVAL);
        let mut retries = Vec::new();
        gate.on_refused(second(0), 5);
        for at in (0..30).flat_map(|at| [at; 100]) {
            if gate.admit_retry(second(at), 5) {
                retries.push(at);
                gate.on_refused(second(at), 5);
            }
        }
        assert_eq!(retries, [1, 3, 7, 15]);
        assert!((0..100).all(|_| gate.admit_retry(second(30), 6)));
    }
}
