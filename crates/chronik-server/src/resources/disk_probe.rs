//! Finds out whether a directory's device still completes writes.
//!
//! The journal does not show that for the data directory: it may be on another device, and an append that hangs in its segment
//! never reaches it. The time of a checkpoint does not show it either, because it grows with the data.
//! Nor does the journal show it for its own device while it waits for a file instead of writing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{File, OpenMode};
use chronik_io::{Env, WaitCause, task};

const FILE_NAME: &str = "disk-probe";

/// A test write to a directory.
pub(crate) struct DiskProbe {
    env: Env,
    path: PathBuf,
    cause: WaitCause,
    file: Option<Arc<dyn File>>,
}

impl DiskProbe {
    pub(crate) fn new(env: &Env, dir: &Path, cause: WaitCause) -> Self {
        Self {
            env: env.clone(),
            path: dir.join(FILE_NAME),
            cause,
            file: None,
        }
    }

    /// Overwrites and syncs one byte, as a wait for its cause. A failure is no stall, and
    /// is left to the writes that need the disk.
    pub(crate) async fn probe(&mut self) {
        let _waiting = self.env.waiting_for(self.cause);
        if self.file.is_none() {
            let (disk, path) = (Arc::clone(&self.env.disk), self.path.clone());
            let opened = task::blocking(move || disk.open(&path, OpenMode::CreateOrOpen));
            self.file = opened.await.ok();
        }
        if let Some(file) = &self.file {
            let _ = file.commit(vec![Bytes::from_static(b"\n")], 0).await;
        }
    }
}
