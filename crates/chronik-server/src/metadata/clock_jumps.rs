//! Decides when a node accepts that its wall clock has jumped, and remembers the accepted time across restarts. Until
//! the jump is accepted, nothing is deleted by age (I25).
//!
//! ```text
//! steady ─(the clock steps, or a start finds a long gap)─► waiting
//! waiting ─(the clock returns; another voter has the same time; six hours of uptime pass)─► steady
//! ```
//! A node cannot tell a wrong clock from a long absence, so it treats both alike. Out of scope: detecting the jump
//! ([`Clock::jump_ms`]), and the comparison with the voters' median (`clock_check`).

use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_io::{Clock, Env};
use chronik_types::{Instant, Timestamp};
use chronik_variants::BrokenVariant;

use super::time_file;

/// The file with the accepted time.
const FILE: &str = "clock";
/// The uptime after which a jump is accepted. It leaves an operator time to react to the alert.
const WAIT: Duration = Duration::from_secs(6 * 3600);
/// A start that finds a longer gap since the stored time counts as a jump. An ordinary restart takes less.
const GAP_MAX: Duration = Duration::from_secs(3600);
/// The interval at which the accepted time is stored. It is far below [`GAP_MAX`].
const STORE_INTERVAL: Duration = Duration::from_secs(300);

/// The state of one node's clock.
#[derive(Debug, Default)]
pub(crate) struct ClockJumps {
    /// When the jump that is not accepted yet was first seen.
    waiting_since: Option<Instant>,
}

impl ClockJumps {
    /// Accepts the current time, unless the clock has jumped and must still wait. `voters` are the offsets of the other
    /// voters' clocks. A voter reports only a time that it has accepted, so one that agrees confirms the jump.
    pub(crate) fn check(&mut self, clock: &Clock, mut voters: impl Iterator<Item = i64>) {
        let Some(ahead_ms) = clock.jump_ms() else {
            // `steady_wall` ignores a jump that happens between these two calls.
            clock.accept(clock.steady_wall());
            return self.end_wait();
        };
        let has_waited = self
            .waiting_since
            .is_some_and(|since| clock.now().since(since) >= WAIT);
        if has_waited
            || voters.any(|offset| clock.agrees_with(offset))
            || BrokenVariant::ClockJumpTrusted.is_active()
        {
            clock.accept(clock.wall());
            self.end_wait();
        } else if self.waiting_since.is_none() {
            self.waiting_since = Some(clock.now());
            tracing::warn!(
                event = "clock_jumped",
                ahead_ms,
                "this node's clock has jumped, or the node was stopped for long; suspending deletion by time for 6 \
                 hours, or until another voter confirms the time"
            );
        }
    }

    fn end_wait(&mut self) {
        if self.waiting_since.take().is_some() {
            tracing::info!(
                event = "clock_accepted",
                "accepted this node's clock; deletion by time resumes"
            );
        }
    }
}

/// Makes the clock continue from the time that the previous process stored. After a short gap, or without a readable
/// file, the current time is accepted.
pub(crate) fn load(env: &Env, data_dir: &Path) {
    let stored = time_file::read(env, &data_dir.join(FILE));
    let now = env.clock.wall();
    let is_far = |stored: &Timestamp| {
        Duration::from_millis(stored.as_millis().abs_diff(now.as_millis())) > GAP_MAX
    };
    env.clock.accept(stored.filter(is_far).unwrap_or(now));
}

/// Stores the accepted time periodically. Never returns.
pub(crate) async fn keep_storing(env: Env, data_dir: PathBuf) {
    loop {
        // A debug message is enough. A full disk has its own warning, and an older time only makes the next start wait.
        if let Err(error) =
            time_file::write(&env, data_dir.join(FILE), env.clock.steady_wall()).await
        {
            tracing::debug!(%error, "cannot write the file with the accepted time");
        }
        tokio::time::sleep(STORE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: i64 = 365 * 86_400_000;

    fn jumped(by_ms: i64) -> (Clock, ClockJumps) {
        let clock = Clock::simulated(Timestamp::from_millis(2 * YEAR_MS));
        let mut jumps = ClockJumps::default();
        jumps.check(&clock, [].into_iter());
        clock.step_wall(by_ms);
        assert_eq!(clock.trusted_wall(), None, "before the next check");
        jumps.check(&clock, [2 * YEAR_MS].into_iter());
        (clock, jumps)
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_is_accepted_after_six_hours_of_uptime() {
        let (clock, mut jumps) = jumped(10 * 60_000);
        for (hours, is_trusted) in [(5, false), (1, true)] {
            tokio::time::advance(Duration::from_secs(hours * 3600)).await;
            jumps.check(&clock, [].into_iter());
            assert_eq!(clock.trusted_wall().is_some(), is_trusted);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_ends_when_the_clock_returns_or_a_voter_confirms_it() {
        let (clock, _) = jumped(YEAR_MS);
        assert_eq!(clock.steady_wall().as_millis(), 2 * YEAR_MS);
        clock.step_wall(-YEAR_MS);
        assert!(clock.trusted_wall().is_some());

        let (clock, mut jumps) = jumped(YEAR_MS);
        jumps.check(&clock, [2 * YEAR_MS, 3 * YEAR_MS].into_iter());
        assert!(clock.trusted_wall().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn data_is_stamped_with_the_accepted_time_after_a_jump_back() {
        let (clock, _) = jumped(-YEAR_MS);
        assert_eq!(clock.latest_wall().as_millis(), 2 * YEAR_MS);
    }
}
