//! Throttles background writes when they slow down journal commits.
//!
//! While the disk is busy, background work pauses after each step. The pause is as long as the step was, so the work
//! still runs at half speed or faster.

use std::time::Duration;

use chronik_types::Instant;

use super::SharedState;

/// The longest pause. A step that took longer than this was stalled, and a longer pause would only prolong the stall.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The state of one piece of background work between its steps.
#[derive(Debug)]
pub(crate) struct Backoff {
    resumed: Instant,
}

impl Backoff {
    pub(crate) fn new<L>(shared: &SharedState<L>) -> Self {
        Self {
            resumed: shared.env.clock.now(),
        }
    }

    /// Returns the time at which the next step may begin, given that a step has ended at `now`.
    pub(crate) fn next_step<L>(&self, shared: &SharedState<L>, now: Instant) -> Instant {
        if shared.journal.is_disk_busy(now) {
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
