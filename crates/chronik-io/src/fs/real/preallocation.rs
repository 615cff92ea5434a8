//! XFS's speculative preallocation: the space that it reserves beyond the end of growing files.
//!
//! The reserved space can be as large as the files themselves. `statvfs` counts it as used, but XFS reclaims it when a
//! write needs the space.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Instant;

use crate::fs::Space;
use crate::sync::Mutex;

/// Up to this many files, the preallocated space is measured on every call. With more files the result is cached, so
/// that at most a twentieth of the time is spent measuring.
const ALWAYS_MEASURED_MAX: usize = 256;

/// The open files on XFS that are appended to. Closing a file frees its preallocated space.
#[derive(Debug, Default)]
pub(super) struct Preallocation {
    files: Mutex<Vec<Weak<OwnedFd>>>,
    /// The last measurement of each device, and the time at which it expires.
    measured: Mutex<BTreeMap<u64, (Space, Instant)>>,
}

impl Preallocation {
    pub(super) fn add(&self, fd: &Arc<OwnedFd>) {
        let mut files = self.files.lock();
        if files.len() == files.capacity() {
            files.retain(|file| file.strong_count() > 0);
            let open = files.len();
            files.reserve(open);
        }
        files.push(Arc::downgrade(fd));
    }

    /// Returns the space that `reported` gives for the filesystem at `path`, with the preallocated bytes counted as
    /// available.
    pub(super) fn space(
        &self,
        path: &Path,
        reported: impl Fn() -> io::Result<Space>,
    ) -> io::Result<Space> {
        if self.files.lock().is_empty() {
            return reported();
        }
        let device = rustix::fs::stat(path)?.st_dev;
        let began = Instant::now();
        if let Some((space, _)) = self
            .measured
            .lock()
            .get(&device)
            .filter(|(_, until)| began < *until)
        {
            return Ok(*space);
        }
        let files = self.files.lock().clone();
        let stats = files
            .iter()
            .filter_map(|file| rustix::fs::fstat(file.upgrade()?).ok());
        let unused = stats.filter(|stat| stat.st_dev == device).map(|stat| {
            (stat.st_blocks.cast_unsigned() * 512)
                .saturating_sub(stat.st_size.cast_unsigned().next_multiple_of(4096))
        });
        let unused: u64 = unused.sum();
        let mut space = reported()?;
        space.available = (space.available + unused).min(space.total);
        if files.len() > ALWAYS_MEASURED_MAX {
            let lasts = (began.elapsed() * 20).min(std::time::Duration::from_millis(500));
            self.measured.lock().insert(device, (space, began + lasts));
        }
        Ok(space)
    }
}
