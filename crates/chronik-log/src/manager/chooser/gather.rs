//! Decides whether a group commit waits for more appends. No I/O.
//!
//! A producer with five requests in flight sends them one after the other. If a commit begins as soon as the first
//! request arrives, the other four requests need a second commit. The producer sends a new request for each response,
//! so its requests then stay split into two groups indefinitely. To merge the groups, the writer counts the appends in
//! flight at the end of each commit. It then waits for the larger of the last two counts.
//!
//! Invariant: waiting raises the mean latency of appends by at most a small fraction of a commit's duration. Waiting
//! delays the appends that are already queued. In return, later appends do not have to wait for a running commit to
//! finish. The writer keeps waiting only as long as the time saved exceeds the delay.

use std::time::Duration;

/// A commit with at least this many bytes begins at once. From this size on, it is faster to write while the next
/// appends arrive than to wait for those appends.
pub(in crate::manager) const ENOUGH_BYTES: u64 = 56 << 10;
/// The cap on the measured duration of a commit, in microseconds. The cap keeps a slow disk from causing long waits.
const COMMIT_MAX_US: i64 = 10_000;
/// The cap on the measured duration of the first commit, in microseconds.
const COMMIT_FIRST_US: i64 = 100;
/// Limits the time that the journal spends waiting for further appends that never come. Each committed append adds its
/// commit's duration, divided by this number, to a budget. Each such wait is taken from that budget.
const TRIAL_PART: i64 = 128;
/// Waiting is turned on once the credit exceeds `CREDIT_TO_TRY`, and the credit is capped at `CREDIT_MAX`. The unit of
/// both is commit durations per append. Credit must be saved up in advance, because the first wait has to merge two
/// groups of appends and is therefore the longest.
const CREDIT_TO_TRY: i64 = 2;
const CREDIT_MAX: i64 = 16;

/// The state that decides whether a group commit waits for more appends.
#[derive(Debug, Default)]
pub(in crate::manager) struct Gather {
    /// The number of appends to wait for. It is the greater of the last two values of `under_way`, because a client may
    /// be waiting for the responses of two commits.
    expected: usize,
    under_way: usize,
    /// A moving average of the commit duration, on which a single stall has little effect.
    commit_us: i64,
    /// The latency that waiting has saved, summed over the appends.
    credit_us: i64,
    is_on: bool,
}

fn micros(time: Duration, max: i64) -> i64 {
    i64::try_from(time.as_micros()).map_or(max, |micros| micros.min(max))
}

fn number(count: usize) -> i64 {
    u32::try_from(count).unwrap_or(u32::MAX).into()
}

impl Gather {
    pub(super) const fn is_on(&self) -> bool {
        self.is_on
    }

    /// The usual duration of a commit.
    pub(super) const fn commit_time(&self) -> Duration {
        Duration::from_micros(self.commit_us.unsigned_abs())
    }

    /// Returns how many more appends a group commit of `count` appends should wait for, and the longest time to wait.
    pub(in crate::manager) fn wait(&self, count: usize) -> Option<(usize, Duration)> {
        (count < self.expected && self.is_on).then(|| (self.expected - count, self.commit_time()))
    }

    /// Records that a group commit of `count` appends has waited for `time`, during which `added` appends joined it.
    pub(in crate::manager) fn on_waited(&mut self, time: Duration, count: usize, added: usize) {
        let waited = micros(time, 2 * COMMIT_MAX_US);
        self.credit_us += number(added) * (self.commit_us - waited) - number(count) * waited;
    }

    /// Records that a group commit of `count` appends is durable, and that `queued` appends arrived meanwhile.
    pub(in crate::manager) fn on_committed(&mut self, time: Duration, count: usize, queued: usize) {
        self.expected = std::mem::replace(&mut self.under_way, count + queued).max(count + queued);
        let time = micros(
            time,
            (2 * self.commit_us).clamp(COMMIT_FIRST_US, COMMIT_MAX_US),
        );
        self.commit_us += (time - self.commit_us) / 8;
        let credit = self.credit_us + (number(count) * self.commit_us / TRIAL_PART).max(1);
        self.credit_us = credit.min(number(self.expected) * self.commit_us * CREDIT_MAX);
        let needed = if self.is_on {
            0
        } else {
            number(self.expected) * self.commit_us * CREDIT_TO_TRY
        };
        self.is_on = self.credit_us > needed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMIT: Duration = Duration::from_millis(1);

    /// Runs 10,000 group commits. Each commit starts with one append, and `others` more appends arrive after `delay`.
    /// Returns how many of the commits waited.
    fn waits(gather: &mut Gather, others: usize, delay: Duration) -> usize {
        gather.on_committed(COMMIT, 1, others);
        let waits = (0..10_000).filter(|_| {
            gather.on_committed(COMMIT, 1, others);
            assert_eq!(gather.wait(1 + others), None);
            let Some((missing, wait_limit)) = gather.wait(1) else {
                return false;
            };
            assert_eq!(missing, others);
            gather.on_waited(
                delay.min(wait_limit),
                1,
                if delay <= wait_limit { others } else { 0 },
            );
            true
        });
        waits.count()
    }

    #[test]
    fn a_commit_waits_only_while_that_lowers_the_mean_latency() {
        let mut gather = Gather::default();
        assert!(waits(&mut gather, 4, COMMIT * 7 / 10) > 8_000);
        assert!(waits(&mut gather, 1, COMMIT * 7 / 10) < 600);
        assert!(waits(&mut gather, 4, Duration::MAX) < 200);
        assert!(waits(&mut gather, 1, COMMIT * 4 / 10) > 8_000);
    }

    #[test]
    fn a_stalled_disk_causes_no_long_wait() {
        let mut gather = Gather::default();
        let stall = Duration::from_secs(60);
        waits(&mut gather, 4, Duration::ZERO);
        gather.on_committed(stall, 2, 0);
        assert!(gather.wait(1).unwrap().1 < COMMIT * 5 / 4);
        (0..1_000).for_each(|_| gather.on_committed(stall, 2, 0));
        assert!(gather.wait(1).unwrap().1 <= COMMIT * 10);
    }
}
