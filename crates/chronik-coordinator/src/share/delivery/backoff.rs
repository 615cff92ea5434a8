//! How long a released record waits before its next delivery (KIP-1395).

use std::time::Duration;

use chronik_types::Instant;

/// The `share.release.backoff.*` configuration of a group whose mode is not `off`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReleaseBackoff {
    /// The first wait.
    pub initial: Duration,
    /// The longest wait.
    pub max: Duration,
    /// Whether the wait doubles with each delivery.
    pub is_exponential: bool,
    /// Whether the first retry is immediate, so that the waits begin one delivery later.
    pub skips_first: bool,
}

impl ReleaseBackoff {
    /// Returns the back-off after delivery number `count` has failed, if there is one. The jitter of up to 20 % is
    /// derived from `now`, so that records that are released together get the same back-off and stay in one run.
    pub fn wait(&self, count: i16, now: Instant) -> Option<Duration> {
        let count = Some(count - i16::from(self.skips_first)).filter(|count| *count > 0)?;
        let doublings = if self.is_exponential {
            count.clamp(1, 31) - 1
        } else {
            0
        };
        let usual = self.initial.saturating_mul(1 << doublings).min(self.max);
        // Fibonacci hashing spreads neighbouring times over the whole range.
        let hash = now.as_nanos().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let per_mille = 800 + ((u128::from(hash) * 401) >> 64) as u32;
        Some((usual.saturating_mul(per_mille) / 1000).min(self.max))
    }
}
