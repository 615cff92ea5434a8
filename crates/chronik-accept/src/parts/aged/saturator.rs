//! Threads that keep every processor and the disk busy until they are dropped.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crate::Failure;

const WRITERS: usize = 2;
const BLOCK_BYTES: usize = 1 << 20;

pub(super) struct Saturator {
    is_stopped: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Saturator {
    /// Starts the threads. Each writer repeatedly overwrites and syncs an unnamed file of `file_bytes` in `folder`.
    pub(super) fn start(folder: &Path, file_bytes: u64) -> Result<Self, Failure> {
        let mut saturator = Self {
            is_stopped: Arc::default(),
            threads: Vec::new(),
        };
        for _ in 0..WRITERS {
            let file = tempfile::tempfile_in(folder).map_err(Failure::io(folder.display()))?;
            saturator.repeat(move || overwrite(&file, file_bytes));
        }
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        for _ in 0..2 * processors {
            saturator.repeat(|| ());
        }
        Ok(saturator)
    }

    fn repeat(&mut self, work: impl Fn() + Send + 'static) {
        let is_stopped = Arc::clone(&self.is_stopped);
        self.threads.push(std::thread::spawn(move || {
            while !is_stopped.load(Ordering::Relaxed) {
                work();
            }
        }));
    }
}

impl Drop for Saturator {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Overwrites and syncs the file once. Errors are ignored, because a full disk also makes the nodes fail, and the nodes
/// report the error.
fn overwrite(file: &File, bytes: u64) {
    let block = vec![7; BLOCK_BYTES];
    for position in (0..bytes).step_by(BLOCK_BYTES) {
        let _ = file.write_all_at(&block, position);
    }
    let _ = file.sync_data();
}
