//! Limits how long a process retries while its node id is held by another process with a different data directory.
//!
//! This process retries for a while, because the other process may have just died. The id then becomes free when the
//! other process's session expires. Retrying forever would be dangerous if the other process is alive: this process
//! would take the id when the other process next restarts, and the data of the other process would count as lost. This
//! process therefore exits after a timeout, as a Kafka broker does.
//!
//! Out of scope: a time limit for a process that is refused for another reason, or that finds no cluster.

use std::time::Duration;

use chronik_io::{Env, Exit, ExitCode};
use chronik_types::Instant;

/// Tracks how long this process has been refused because its node id is in use.
pub(crate) struct Duplicate {
    env: Env,
    /// How long refusals are tolerated before the process exits (`initial.broker.registration.timeout.ms`).
    max: Duration,
    /// When the current unbroken series of refusals began.
    since: Option<Instant>,
}

impl Duplicate {
    pub(crate) const fn new(env: Env, max: Duration) -> Self {
        Self {
            env,
            max,
            since: None,
        }
    }

    /// Records whether the latest attempt to join was refused as a duplicate. Exits the process if the refusals have
    /// lasted too long.
    pub(crate) async fn note(&mut self, is_refused: bool) {
        let now = self.env.clock.now();
        if self.has_timed_out(is_refused, now) {
            let reason = format!(
                "duplicate node.id: another process with a different data directory has held this id for {:?}; give \
                 this node a different node.id, or stop the other process and restart this one",
                self.max
            );
            self.env.exit.fatal(ExitCode::Replaced, &reason).await;
        }
    }

    fn has_timed_out(&mut self, is_refused: bool, now: Instant) -> bool {
        if !is_refused {
            self.since = None;
            return false;
        }
        now.since(*self.since.get_or_insert(now)) >= self.max
    }
}

/// Stops this process, because the controller does not recognize its broker epoch any more.
pub(crate) async fn end_as_replaced(exit: &Exit) -> ! {
    let reason = "stale broker epoch: another process has registered with this node.id, or the broker was \
                  unregistered; a removed node can join again with an empty data directory";
    exit.fatal(ExitCode::Replaced, reason).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::env;

    #[test]
    fn the_timeout_restarts_after_any_outcome_other_than_a_refusal() {
        let mut duplicate = Duplicate::new(env(), Duration::from_secs(60));
        let mut has_timed_out = |is_refused, second: u64| {
            duplicate.has_timed_out(is_refused, Instant::from_nanos(second * 1_000_000_000))
        };
        assert!(!has_timed_out(true, 10));
        assert!(!has_timed_out(true, 69));
        assert!(!has_timed_out(false, 70), "the cluster was unreachable");
        assert!(!has_timed_out(true, 71));
        assert!(!has_timed_out(true, 130));
        assert!(has_timed_out(true, 131));
    }
}
