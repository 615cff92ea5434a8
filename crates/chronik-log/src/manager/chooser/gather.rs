//! Decides whether a group commit waits for more appends. No I/O.
//!
//! A producer with five requests in flight sends them one after the other. A commit that begins with the first
//! leaves the others to a second one, and the responses keep the two groups apart for ever. So the writer waits
//! for as many appends as were under way when one of the last two commits ended.
//!
//! Keeps: waiting does not raise the appends' mean latency by more than a small share of a commit. It delays
//! the appends that are there, and saves those that come the rest of a commit; it goes on only while that pays.

use std::time::Duration;

/// From this size on a commit begins at once: receiving the next appends during it gains more than sharing it.
pub(in crate::manager) const ENOUGH_BYTES: u64 = 56 << 10;
/// A longer commit counts as this long, so that a slow disk earns no long waits.
const COMMIT_MAX_US: i64 = 10_000;
/// The first commit counts as this long at most.
const COMMIT_FIRST_US: i64 = 100;
/// Trying it again may add this part of a commit to each append's latency.
const TRIAL_PART: i64 = 128;
/// The credit with which waiting begins, and the most that is saved up, in commits per append. The first
/// wait is the longest, because it joins two groups.
const CREDIT_TO_TRY: i64 = 2;
const CREDIT_MAX: i64 = 16;

/// The wait of a group commit for more appends.
#[derive(Debug, Default)]
pub(in crate::manager) struct Gather {
    /// The greater of the last two values of `under_way`, because a client may wait for both of its groups.
    expected: usize,
    under_way: usize,
    /// A moving average, on which a single stall has little effect.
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
    /// For how many more appends a window of `count` waits, and for how long at most.
    pub(in crate::manager) fn wait(&self, count: usize) -> Option<(usize, Duration)> {
        let patience = Duration::from_micros(self.commit_us.unsigned_abs());
        (count < self.expected && self.is_on).then(|| (self.expected - count, patience))
    }

    /// A window of `count` appends has waited, and `added` have joined it.
    pub(in crate::manager) fn on_waited(&mut self, time: Duration, count: usize, added: usize) {
        let waited = micros(time, 2 * COMMIT_MAX_US);
        self.credit_us += number(added) * (self.commit_us - waited) - number(count) * waited;
    }

    /// A window of `count` appends is durable, and `queued` have come meanwhile.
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

    /// Of 10,000 windows with one append, whose `others` come after `delay`: how many wait.
    fn waits(gather: &mut Gather, others: usize, delay: Duration) -> usize {
        gather.on_committed(COMMIT, 1, others);
        let waits = (0..10_000).filter(|_| {
            gather.on_committed(COMMIT, 1, others);
            assert_eq!(gather.wait(1 + others), None);
            let Some((missing, patience)) = gather.wait(1) else {
                return false;
            };
            assert_eq!(missing, others);
            gather.on_waited(
                delay.min(patience),
                1,
                if delay <= patience { others } else { 0 },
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
    fn a_stalled_disk_earns_no_long_wait() {
        let (mut gather, stall) = (Gather::default(), Duration::from_secs(60));
        waits(&mut gather, 4, Duration::ZERO);
        gather.on_committed(stall, 2, 0);
        assert!(gather.wait(1).unwrap().1 < COMMIT * 5 / 4);
        (0..1_000).for_each(|_| gather.on_committed(stall, 2, 0));
        assert!(gather.wait(1).unwrap().1 <= COMMIT * 10);
    }
}
