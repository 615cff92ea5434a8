//! The node's journal: one sequential stream of every partition's operations, so that one sync makes a whole group
//! commit of appends durable, whatever the number of partitions.
//!
//! - [`record`]: one operation of one partition, with its bytes.
//! - [`frame`]: the on-disk unit of a group commit: sequence, length, checksum, "durable up to".
//! - [`mod@file`]: the files, zero-filled once and recycled.
//! - [`files`]: which files are live and which are free, and when one is prepared or removed.
//! - [`mark`]: how far the journal is known to be synced.
//! - [`queue`]: collects operations while the previous group commit is being synced.
//! - [`scan`]: reads the journal after a crash.
//!
//! Maintains I1 (an acknowledgement follows the sync) and I13 (a hole below "durable up to" is corruption, as is an end
//! before the sync mark; anything else is a torn tail). `docs/format.md` has the byte layout. Out of scope: the task
//! that writes the journal, which is in `manager/journal_writer.rs`.

pub(crate) mod file;
pub(crate) mod files;
pub(crate) mod frame;
pub(crate) mod mark;
pub(crate) mod packing;
pub(crate) mod queue;
pub(crate) mod record;
pub(crate) mod scan;

use std::path::PathBuf;
use std::sync::Arc;

use chronik_io::fs::Disk;

use crate::config::LogManagerOptions;
use files::Files;
use queue::Queue;

/// The state that the journal writer shares with the housekeeper and with the logs, whose type is `L`.
#[derive(Debug)]
pub(crate) struct Journal<L> {
    pub(crate) queue: Queue<L>,
    pub(crate) files: Files,
}

impl<L> Journal<L> {
    pub(crate) fn new(disk: &Arc<dyn Disk>, dir: PathBuf, options: &LogManagerOptions) -> Self {
        Self {
            queue: Queue::new(options.pending_bytes_max),
            files: Files::new(Arc::clone(disk), dir, options.clone()),
        }
    }
}
