//! The one measure of a busy disk, to which background work, cold reads and a follower's backlog give way. No I/O.
//!
//! It is the time that the journal's commits take beyond the fastest one. A disk that is slow but idle is not busy.

use std::time::Duration;

use chronik_types::Instant;

/// A commit is slow if it takes this much longer than the fastest one, and twice as long. On an SSD or a cloud volume
/// it has then waited behind other requests.
const DELAY_MAX: Duration = Duration::from_millis(10);
/// A new commit makes up one part in this many of the mean.
const MEAN_PARTS: u32 = 8;
/// After this long without a commit, there is nothing to give way to.
const IDLE: Duration = Duration::from_secs(1);
/// The fastest commit is forgotten after this long, because a disk can become slower for good.
const FASTEST_KEPT: Duration = Duration::from_secs(600);

/// How long the journal's commits take.
#[derive(Debug, Default)]
pub(crate) struct DiskLoad {
    fastest: Duration,
    fastest_until: Instant,
    mean: Duration,
    last_commit: Instant,
}

impl DiskLoad {
    /// Records a commit that has just ended, and returns whether it was slow.
    pub(crate) fn on_commit(&mut self, now: Instant, took: Duration) -> bool {
        if took <= self.fastest || now >= self.fastest_until {
            self.fastest = took;
            self.fastest_until = now + FASTEST_KEPT;
        }
        if now.since(self.last_commit) >= IDLE + took {
            self.mean = Duration::ZERO;
        }
        self.mean = self.mean - self.mean / MEAN_PARTS + took / MEAN_PARTS;
        self.last_commit = now;
        self.is_slow(took)
    }

    /// Whether the latest commits were slow on average, and appends are still coming.
    pub(crate) fn is_busy(&self, now: Instant) -> bool {
        self.is_slow(self.mean) && now.since(self.last_commit) < IDLE
    }

    fn is_slow(&self, took: Duration) -> bool {
        took > self.fastest + self.fastest.max(DELAY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(commits: &[(u64, usize)]) -> DiskLoad {
        let mut load = DiskLoad::default();
        for &(millis, count) in commits {
            for _ in 0..count {
                load.on_commit(Instant::default(), Duration::from_millis(millis));
            }
        }
        load
    }

    #[test]
    fn a_disk_is_busy_while_its_commits_take_longer_than_they_can() {
        let is_busy = |commits| after(commits).is_busy(Instant::default());
        assert!(is_busy(&[(1, 1), (15, 20)]));
        assert!(!is_busy(&[(1, 1), (15, 20), (1, 5)]));
        assert!(!is_busy(&[(1, 20), (40, 1)]), "one pause");
        assert!(!is_busy(&[(30, 1), (50, 50)]), "a disk that is always slow");
    }

    #[test]
    fn a_pause_ends_the_busy_time_and_a_disk_that_stays_slower_is_measured_again() {
        let slow = Duration::from_millis(15);
        let mut load = after(&[(1, 1), (15, 20)]);
        let later = Instant::default() + 2 * IDLE;
        assert!(!load.is_busy(later));
        assert!(load.on_commit(later, slow) && !load.is_busy(later));
        assert!(!load.on_commit(later + FASTEST_KEPT, slow));
    }
}
