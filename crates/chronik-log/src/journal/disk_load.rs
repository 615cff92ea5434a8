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

/// How long the journal's commits take.
#[derive(Debug, Default)]
pub(crate) struct DiskLoad {
    fastest: Option<Duration>,
    mean: Duration,
    last_commit: Instant,
}

impl DiskLoad {
    /// Records a commit that has just ended, and returns whether it was slow.
    pub(crate) fn on_commit(&mut self, now: Instant, took: Duration) -> bool {
        self.fastest = Some(self.fastest.map_or(took, |fastest| fastest.min(took)));
        self.mean = self.mean - self.mean / MEAN_PARTS + took / MEAN_PARTS;
        self.last_commit = now;
        self.is_slow(took)
    }

    /// Whether the latest commits were slow on average, and appends are still coming or waiting.
    pub(crate) fn is_busy(&self, now: Instant, has_pending: bool) -> bool {
        self.is_slow(self.mean) && (has_pending || now.since(self.last_commit) < IDLE)
    }

    fn is_slow(&self, took: Duration) -> bool {
        let fastest = self.fastest.unwrap_or_default();
        took > fastest + fastest.max(DELAY_MAX)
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
        let is_busy = |commits| after(commits).is_busy(Instant::default(), false);
        assert!(is_busy(&[(1, 1), (15, 20)]));
        assert!(!is_busy(&[(1, 1), (15, 20), (1, 5)]));
        assert!(!is_busy(&[(1, 20), (40, 1)]), "one pause");
        assert!(!is_busy(&[(30, 1), (50, 50)]), "a disk that is always slow");
        let later = Instant::default() + IDLE;
        let load = after(&[(1, 1), (15, 20)]);
        assert!(load.is_busy(later, true) && !load.is_busy(later, false));
    }
}
