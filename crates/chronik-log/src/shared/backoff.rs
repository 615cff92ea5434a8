//! Lets background writes give way to commits.
//!
//! While commits are slow, the work pauses for as long as it has run, so it always keeps half of its speed.

use std::time::Duration;

use chronik_types::Instant;

use super::SharedState;
use crate::stats::are_commits_slow;

/// A step that took longer has met a stall, which a pause would only prolong.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The state of one piece of background work between its steps.
#[derive(Debug)]
pub(crate) struct Backoff {
    /// The count and the total time of the journal's commits, as last seen.
    commits: (u64, Duration),
    has_slow_commits: bool,
    resumed: Instant,
}

impl Backoff {
    pub(crate) fn new<L>(shared: &SharedState<L>) -> Self {
        Self {
            commits: shared.stats.commits(),
            has_slow_commits: false,
            resumed: shared.env.clock.now(),
        }
    }

    /// When the next step may begin, if one has ended at `now`.
    pub(crate) fn next_step<L>(&mut self, shared: &SharedState<L>, now: Instant) -> Instant {
        let before = std::mem::replace(&mut self.commits, shared.stats.commits());
        // One slow commit lasts for several steps.
        if before != self.commits || shared.journal.queue.pending_bytes() == 0 {
            self.has_slow_commits = are_commits_slow(before, self.commits);
        }
        if self.has_slow_commits {
            now + now.since(self.resumed).min(PAUSE_MAX)
        } else {
            now
        }
    }

    /// The next step begins.
    pub(crate) const fn resume(&mut self, now: Instant) {
        self.resumed = now;
    }

    /// Waits between two steps.
    pub(crate) async fn pause<L>(&mut self, shared: &SharedState<L>) {
        let clock = &shared.env.clock;
        let now = clock.now();
        let due = self.next_step(shared, now);
        if now < due {
            clock.sleep_until(due).await;
        }
        self.resume(clock.now());
    }
}
