//! Decides when jobs may start while the receiver is down, and whether a job is to blame for that. No I/O.
//!
//! ```text
//! running ─ unavailable ─► paused ─ the wait ends ─► one job at a time ─ each response allows one more ─► running
//!                            ▲─ unavailable: twice the wait ─┘
//! ```
//! A job that always makes the receiver unavailable must not stop the others forever. So different jobs are tried in
//! turn. A job is at fault if it fails twice, and the receiver has responded to a job that started in between.

use std::time::Duration;

use chronik_types::Instant;

const WAIT_MIN: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// The most jobs that are acquired beyond the concurrency, to try other jobs than those that have failed.
const SPARE_JOBS_MAX: usize = 32;

/// The number of attempts that had started before some moment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(super) struct Turn(u64);

#[derive(Debug)]
pub(super) struct Pause {
    concurrency: usize,
    /// How many jobs may run now.
    allowed: usize,
    until: Instant,
    /// The number of pauses since the last response.
    pauses: u32,
    next: Turn,
    /// Attempts before this turn had started before the last pause, so their results do not change the pause.
    paused_at: Turn,
    /// The latest turn whose attempt has got a response.
    responded: Option<Turn>,
}

impl Pause {
    pub(super) fn new(concurrency: usize) -> Self {
        Self {
            concurrency,
            allowed: concurrency,
            until: Instant::default(),
            pauses: 0,
            next: Turn::default(),
            paused_at: Turn::default(),
            responded: None,
        }
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.pauses > 0
    }

    /// The time before which no job starts.
    pub(super) const fn until(&self) -> Instant {
        self.until
    }

    /// How many jobs the worker should hold, if it still wants `remaining` to be done.
    pub(super) fn capacity(&self, remaining: usize) -> usize {
        self.concurrency.min(remaining) + SPARE_JOBS_MAX.min(self.pauses as usize)
    }

    pub(super) fn may_start(&self, now: Instant, running: usize) -> bool {
        now >= self.until && running < self.allowed
    }

    pub(super) const fn start(&mut self) -> Turn {
        self.next.0 += 1;
        Turn(self.next.0 - 1)
    }

    /// The receiver has responded with success or failure.
    pub(super) fn on_response(&mut self, turn: Turn) {
        self.responded = self.responded.max(Some(turn));
        if turn >= self.paused_at {
            self.pauses = 0;
            self.allowed = self.concurrency.min(self.allowed + 1);
        }
    }

    /// Whether the receiver has worked since a job last found it unavailable, at `failed_at`.
    pub(super) fn has_responded_since(&self, failed_at: Turn) -> bool {
        self.responded >= Some(failed_at)
    }

    /// The attempt has found the receiver unavailable. Returns the turn for [`Self::has_responded_since`].
    pub(super) fn on_unavailable(
        &mut self,
        now: Instant,
        turn: Turn,
        retry_after: Option<Duration>,
    ) -> Turn {
        if turn >= self.paused_at {
            let wait = WAIT_MIN.saturating_mul(2_u32.saturating_pow(self.pauses));
            self.until = self.until.max(now + wait.min(WAIT_MAX));
            self.pauses = self.pauses.saturating_add(1);
            self.allowed = 1;
            self.paused_at = self.next;
        }
        let asked = retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        self.until = self.until.max(now + asked);
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_probed_by_one_job_at_growing_intervals_and_blames_none() {
        let mut pause = Pause::new(3);
        let mut now = Instant::default();
        let [first, second, third] = [(); 3].map(|()| pause.start());
        let mut failed_at = pause.on_unavailable(now, first, None);
        pause.on_unavailable(now, second, None);
        // This attempt had started before the outage.
        pause.on_response(third);
        let mut waits = Vec::new();
        for _ in 0..8 {
            assert!(!pause.may_start(now, 0));
            waits.push(pause.until().since(now).as_millis());
            now = pause.until();
            assert!(pause.may_start(now, 0) && !pause.may_start(now, 1));
            assert!(!pause.has_responded_since(failed_at));
            let turn = pause.start();
            failed_at = pause.on_unavailable(now, turn, None);
        }
        assert_eq!(waits, [250, 500, 1000, 2000, 4000, 8000, 10_000, 10_000]);
        assert_eq!(pause.capacity(100), 3 + 9);

        now = pause.until();
        let turn = pause.start();
        pause.on_response(turn);
        assert!(pause.has_responded_since(failed_at) && !pause.is_paused());
        assert!(pause.may_start(now, 1) && !pause.may_start(now, 2));
    }

    #[test]
    fn retry_after_lengthens_the_pause_up_to_an_hour() {
        for (asked, waited) in [(7, 7), (u64::MAX, 3600)] {
            let mut pause = Pause::new(1);
            let now = Instant::default();
            let turn = pause.start();
            pause.on_unavailable(now, turn, Some(Duration::from_secs(asked)));
            assert_eq!(pause.until().since(now).as_secs(), waited);
        }
    }
}
