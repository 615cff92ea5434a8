//! Decides when a `quorum-memory` follower syncs the backlog that it has replicated.
//!
//! ```text
//!         appended below the leader's high watermark            reached it
//! clean ───────────────────────────────────────────► backlog ─────────────► syncing ──► clean
//!                                                       └── a new leader, or a truncation ──┘
//! ```
//! With `quorum-memory`, a power failure should risk only the newest records. A replica that has just
//! caught up also has old records that are only in its page cache, and other replicas may be deleted as
//! soon as it joins the ISR. So the leader keeps the replica out of the ISR until it has synced those
//! records (I1).
//! Out of scope: the log and the clock.

use std::time::Duration;

use chronik_types::{Instant, Offset};

/// For this long after a sync, arriving records do not count as backlog, so that the follower has time to join the ISR.
/// Under load, a follower outside the ISR is often just behind the high watermark. Every append would otherwise require
/// another sync, and the follower would never join.
const JOIN_TIME: Duration = Duration::from_secs(5);

/// Records that a follower has appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Replicated {
    /// The log end offset before the append.
    pub start: Offset,
    /// The log end offset after the append.
    pub end: Offset,
    /// The leader's high watermark when it sent the records.
    pub high_watermark: Offset,
}

/// The unsynced backlog of one follower. When a method returns true, the caller must sync the whole log and then call
/// [`Self::on_synced`].
#[derive(Clone, Debug, Default)]
pub struct BacklogSync {
    /// Whether there is a backlog that no started sync covers.
    has_backlog: bool,
    syncs_running: u32,
    /// Whether a running sync started after the follower had caught up.
    has_caught_up: bool,
    joins_until: Option<Instant>,
}

impl BacklogSync {
    /// Whether the follower must stay out of the ISR.
    pub const fn is_pending(&self) -> bool {
        self.has_backlog || self.syncs_running > 0
    }

    /// Called after the follower has appended records. Returns whether to start a sync.
    #[must_use]
    pub fn on_append(&mut self, now: Instant, records: Replicated) -> bool {
        let is_joining = self.has_caught_up || self.joins_until.is_some_and(|until| now < until);
        self.has_backlog |= records.start < records.high_watermark && !is_joining;
        if !self.has_backlog || records.end < records.high_watermark {
            return false;
        }
        self.has_caught_up = true;
        self.start_sync()
    }

    /// Called after a leader change or a truncation. Returns whether to start a sync, which is needed for any backlog
    /// because no further append may come to trigger one. Set `may_have_backlog` if the log may hold a backlog that an
    /// earlier process appended.
    #[must_use]
    pub fn on_restart(&mut self, may_have_backlog: bool) -> bool {
        self.has_caught_up = false;
        self.joins_until = None;
        (self.has_backlog || may_have_backlog) && self.start_sync()
    }

    /// Called when a sync has finished.
    pub fn on_synced(&mut self, now: Instant) {
        self.syncs_running -= 1;
        if self.syncs_running == 0 && std::mem::take(&mut self.has_caught_up) {
            self.joins_until = Some(now + JOIN_TIME);
        }
    }

    fn start_sync(&mut self) -> bool {
        self.has_backlog = false;
        self.syncs_running += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    fn records(start: i64, end: i64, high_watermark: i64) -> Replicated {
        Replicated {
            start: Offset::new(start),
            end: Offset::new(end),
            high_watermark: Offset::new(high_watermark),
        }
    }

    #[test]
    fn a_follower_that_keeps_up_never_syncs() {
        let mut sync = BacklogSync::default();
        assert!(!sync.on_restart(false));
        assert!(!sync.on_append(seconds(0), records(5, 9, 5)));
        assert!(!sync.is_pending());
    }

    #[test]
    fn a_backlog_is_synced_once_although_records_keep_arriving() {
        let mut sync = BacklogSync::default();
        assert!(!sync.on_append(seconds(0), records(0, 5, 10)));
        assert!(sync.is_pending());
        assert!(sync.on_append(seconds(1), records(5, 10, 10)));
        assert!(!sync.on_append(seconds(20), records(10, 12, 11)));
        assert!(sync.is_pending());
        sync.on_synced(seconds(20));
        assert!(!sync.on_append(seconds(21), records(12, 14, 13)));
        assert!(!sync.is_pending());
        assert!(sync.on_append(seconds(60), records(14, 99, 99)), "later");
    }

    #[test]
    fn both_parts_of_an_interrupted_catch_up_are_synced() {
        let mut sync = BacklogSync::default();
        assert!(!sync.on_append(seconds(0), records(0, 5, 10)));
        assert!(sync.on_restart(false));
        sync.on_synced(seconds(0));
        assert!(!sync.is_pending());
        assert!(sync.on_append(seconds(1), records(5, 10, 10)));
    }
}
