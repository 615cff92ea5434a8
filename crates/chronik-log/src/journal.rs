//! The node's journal: one sequential stream of every partition's operations, so that one sync
//! makes a whole window of appends durable, whatever the number of partitions.
//!
//! - [`record`]: one operation of one partition, with its bytes.
//! - [`frame`]: what a window is written as; sequence, length, checksum, "durable up to".
//! - [`mod@file`]: the files, zero-filled once and recycled.
//! - [`files`]: which files are live and which are free, and when one is prepared or removed.
//! - [`mark`]: how far the journal is known to be synced.
//! - [`queue`]: where operations gather while the previous window is being synced.
//! - [`scan`]: reading it all back after a crash.
//!
//! Keeps I1 (an acknowledgement follows the sync) and I13 (a hole below "durable up to" is
//! corruption, as is an end before the mark; anything else is a torn tail). Every byte is drawn in `docs/format.md`.
//! Absent: the task that writes it, which is `manager/journal_writer.rs`.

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

/// What the journal writer shares with the logs, which have the type `L`, and with the housekeeper.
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
