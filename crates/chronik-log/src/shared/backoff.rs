//! Throttles background writes when they slow down journal commits.
//!
//! While commits are slow, background work pauses after each step. The pause is as long as the step was, so the work
//! still runs at half speed or faster.

use std::time::Duration;

use chronik_types::Instant;

use super::SharedState;
use crate::stats::are_commits_slow;

/// The longest pause. A step that took longer than this was stalled, and a longer pause would only prolong the stall.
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

    /// Returns the time at which the next step may begin, given that a step has ended at `now`.
    pub(crate) fn next_step<L>(&mut self, shared: &SharedState<L>, now: Instant) -> Instant {
        let before = std::mem::replace(&mut self.commits, shared.stats.commits());
        // Keep the previous value of `has_slow_commits` if a commit is pending and none has finished since the last
        // step, because one slow commit can span several steps.
        if before != self.commits || shared.journal.queue.pending_bytes() == 0 {
            self.has_slow_commits = are_commits_slow(before, self.commits);
        }
        if self.has_slow_commits {
            now + now.since(self.resumed).min(PAUSE_MAX)
        } else {
            now
        }
    }

    /// Records that the next step begins at `now`.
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
