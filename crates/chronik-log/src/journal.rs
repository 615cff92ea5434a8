//! The node's journal: one sequential stream that holds the operations of all partitions. A single sync therefore makes
//! a whole group commit of appends durable, however many partitions it covers.
//!
//! - [`record`]: one operation of one partition, with its bytes.
//! - [`frame`]: the on-disk unit of a group commit: sequence, length, checksum, "durable up to".
//! - [`mod@file`]: the files, zero-filled once and recycled.
//! - [`files`]: which files are live and which are free, and when one is prepared or removed.
//! - [`mark`]: how far the journal is known to be synced.
//! - [`queue`]: collects operations while the previous group commit is being synced.
//! - [`backlog`]: how much a follower that catches up may have queued.
//! - `disk_load`: whether the disk is busy.
//! - `renames`: the durable deletions whose files are still to be renamed.
//! - [`scan`]: reads the journal after a crash.
//!
//! Maintains invariants I1 and I13. I1: a write is acknowledged only after its sync. I13: corruption is distinguished
//! from a torn tail. The journal is corrupt if a frame is missing that a later frame's "durable up to" field covers, or
//! if the journal ends before the sync mark. Any other unreadable end is a torn tail. `docs/contributing/format.md`
//! has the byte layout. Out of scope: the task that writes the journal, which is in `manager/journal_writer.rs`.

pub(crate) mod backlog;
mod disk_load;
pub(crate) mod file;
pub(crate) mod files;
pub(crate) mod frame;
pub(crate) mod mark;
pub(crate) mod packing;
pub(crate) mod queue;
pub(crate) mod record;
mod renames;
pub(crate) mod scan;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::Disk;
use chronik_io::sync::Mutex;
use chronik_types::Instant;

use crate::config::LogManagerOptions;
use backlog::Backlog;
use disk_load::DiskLoad;
use files::Files;
use queue::Queue;
use renames::Renames;

/// The state that the journal writer shares with the housekeeper and with the logs, whose type is `L`.
#[derive(Debug)]
pub(crate) struct Journal<L> {
    pub(crate) queue: Queue<L>,
    pub(crate) files: Files,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) renames: Renames,
    disk_load: Mutex<DiskLoad>,
}

impl<L> Journal<L> {
    pub(crate) fn new(disk: &Arc<dyn Disk>, dir: PathBuf, options: &LogManagerOptions) -> Self {
        Self {
            queue: Queue::new(options.pending_bytes_max),
            files: Files::new(Arc::clone(disk), dir, options.clone()),
            backlog: Arc::new(Backlog::new(options.pending_bytes_max)),
            renames: Renames::default(),
            disk_load: Mutex::default(),
        }
    }

    /// Records the duration of a commit that has just ended.
    pub(crate) fn on_commit(&self, now: Instant, took: Duration) {
        let is_slow = self.disk_load.lock().on_commit(now, took);
        if is_slow {
            self.backlog.on_slow_commit();
        }
    }

    /// Whether other work should give way to the commits.
    pub(crate) fn is_disk_busy(&self, now: Instant) -> bool {
        self.disk_load.lock().is_busy(now)
    }

    /// Waits until everything queued before the call is durable and applied.
    pub(crate) async fn flush(&self) {
        self.queue.flush().await;
        self.renames.flush().await;
    }
}
