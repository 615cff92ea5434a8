//! An exponential backoff that doubles whenever it is restarted soon after it ended.

use std::time::Duration;

use chronik_types::Instant;

/// An exponential backoff. Its length is zero until it first begins.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    length: Duration,
    ended_at: Option<Instant>,
}

impl Backoff {
    const FACTOR_MAX: u32 = 64;

    /// Begins a backoff twice as long as the previous one, up to the maximum length. If the previous backoff ended at
    /// least that maximum length ago, starts over at `min`.
    pub(super) fn begin(&mut self, now: Instant, min: Duration) {
        let max = min * Self::FACTOR_MAX;
        let is_relapse = self.ended_at.is_some_and(|at| now.since(at) < max);
        self.length = if is_relapse {
            (self.length * 2).min(max)
        } else {
            min
        };
    }

    pub(super) const fn end(&mut self, at: Instant) {
        self.ended_at = Some(at);
    }

    pub(super) const fn ended_at(&self) -> Option<Instant> {
        self.ended_at
    }

    pub(super) const fn length(&self) -> Duration {
        self.length
    }
}
