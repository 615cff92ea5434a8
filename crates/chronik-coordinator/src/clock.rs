//! The current time, which the server passes in with each call.

use chronik_types::{Instant, Timestamp};

/// The time of a call. Sessions use the monotonic clock, and retention uses the wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// The monotonic clock.
    pub instant: Instant,
    /// The wall clock.
    pub wall: Timestamp,
    /// Whether the wall clock may be far off, so that nothing may be deleted for its age.
    pub is_expiry_suspended: bool,
    /// When this process loaded its first shard of this kind. `None` means long ago.
    pub serving_since: Option<Instant>,
}

impl Now {
    /// Returns how long a shard that is loaded now waits before its first expiry check. Just after startup, it waits
    /// the whole `interval`, so that clients can reconnect first. Later it does not wait: if leadership moved more
    /// often than once per `interval`, the check would never run.
    pub(crate) fn grace(self, interval: std::time::Duration) -> std::time::Duration {
        match self.serving_since {
            Some(since) if self.instant.since(since) < interval => interval,
            _ => std::time::Duration::ZERO,
        }
    }
}
