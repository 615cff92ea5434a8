//! Disk statistics of the logs, for the node's disk health check.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::LogManager;

/// The maximum number of logs that one call of `removed_segment` checks.
const CHECKED_LOGS_MAX: usize = 128;

/// Disk counters since the start. They are read without a lock, so a hanging write does not block the reader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskActivity {
    /// Commits of the journal.
    pub commits: u64,
    /// The total duration of these commits.
    pub commit_time: Duration,
    /// Bytes appended to all logs.
    pub appended_bytes: u64,
    /// Appends for which the filesystem had no space.
    pub appends_without_space: u64,
}

impl LogManager {
    /// Whether commits wait behind other requests, so that work which can wait should give way.
    #[must_use]
    pub fn is_disk_busy(&self) -> bool {
        let shared = &*self.shared;
        shared.journal.is_disk_busy(shared.env.clock.now())
    }

    /// See [`DiskActivity`].
    #[must_use]
    pub fn disk_activity(&self) -> DiskActivity {
        let (commits, commit_time) = self.shared.stats.commits();
        DiskActivity {
            commits,
            commit_time,
            appended_bytes: self.shared.appended.load(Ordering::Relaxed),
            appends_without_space: self
                .shared
                .stats
                .appends_without_space
                .load(Ordering::Relaxed),
        }
    }

    /// Returns the path of the current journal file if that file has been deleted from the disk. The records in such a
    /// file would be lost at the next start.
    #[must_use]
    pub fn removed_journal_file(&self) -> Option<PathBuf> {
        self.shared.journal.files.removed_file()
    }

    /// Returns a segment that is being written although its file was removed. With many logs, each call checks a
    /// different subset. May block.
    #[must_use]
    pub fn removed_segment(&self) -> Option<PathBuf> {
        let logs = self.shared.housekeeper.next_dirty(CHECKED_LOGS_MAX);
        logs.iter().find_map(|log| log.removed_segment())
    }
}
