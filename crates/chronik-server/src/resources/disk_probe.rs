//! Finds out whether the data directory's device still completes writes.
//!
//! The journal does not show that: it may be on another device, and an append that hangs in its segment
//! never reaches it. The time of a checkpoint does not show it either, because it grows with the data.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{File, OpenMode};
use chronik_io::{Env, WaitCause, task};

use super::data_dir::DataDir;

const FILE_NAME: &str = "disk-probe";

/// See the module's documentation.
pub(crate) struct DiskProbe {
    env: Env,
    path: PathBuf,
    file: Option<Arc<dyn File>>,
}

impl DiskProbe {
    pub(crate) fn new(env: &Env, data_dir: &DataDir) -> Self {
        Self {
            env: env.clone(),
            path: data_dir.path.join(FILE_NAME),
            file: None,
        }
    }

    /// Overwrites and syncs one byte, as a wait for [`WaitCause::DataDisk`]. A failure is no stall, and
    /// is left to the writes that need the disk.
    pub(crate) async fn probe(&mut self) {
        let _waiting = self.env.waiting_for(WaitCause::DataDisk);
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
