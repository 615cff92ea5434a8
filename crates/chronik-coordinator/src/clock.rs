//! The time that the shell passes in with each call.

use chronik_types::{Instant, Timestamp};

/// The moment of a call: sessions run on the monotonic clock, retention on the wall's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// The monotonic clock.
    pub instant: Instant,
    /// The wall clock.
    pub wall: Timestamp,
    /// Whether the wall clock may be far off, so that nothing may be deleted for its age.
    pub is_expiry_suspended: bool,
    /// When this process loaded its first shard of this kind; `None` stands for long ago.
    pub serving_since: Option<Instant>,
}

impl Now {
    /// How long a shard that is loaded now waits for its first check of what has expired. After a start,
    /// clients get the whole `interval` to return. Later there is no wait, because leadership may move
    /// more often than that.
    pub(crate) fn grace(self, interval: std::time::Duration) -> std::time::Duration {
        match self.serving_since {
            Some(since) if self.instant.since(since) < interval => interval,
            _ => std::time::Duration::ZERO,
        }
    }
}
