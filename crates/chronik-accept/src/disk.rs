//! Inspects a node's files from outside the node: their sizes, and whether they are in the page cache.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise, statvfs};

use crate::setup::progress;
use crate::{Failure, tools};

/// Writes back all dirty pages, so that the writes of one run do not disturb the next.
pub(crate) fn write_back() -> Result<(), Failure> {
    tools::run(&mut Command::new("sync")).map(drop)
}

/// Writes back all dirty pages and empties the page cache. Returns `false` on failure, such as a lack of permission.
pub(crate) fn drop_caches() -> bool {
    write_back().is_ok() && std::fs::write("/proc/sys/vm/drop_caches", "3").is_ok()
}

/// Evicts the files below a folder from the page cache. Dirty pages are not evicted.
pub(crate) fn make_cold(folder: &Path) -> Result<(), Failure> {
    for (path, _) in files(folder) {
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => return Err(Failure::io(path.display())(error)),
        };
        fadvise(&file, 0, None, Advice::DontNeed)
            .map_err(|e| Failure::new(format!("{} stays in memory: {e}", path.display())))?;
    }
    Ok(())
}

/// The free bytes of the file system that contains `folder`.
pub(crate) fn available_bytes(folder: &Path) -> Result<u64, Failure> {
    let space = statvfs(folder).map_err(|e| Failure::io(folder.display())(e.into()))?;
    Ok(space.f_bavail * space.f_frsize)
}

/// The total size of all files below a folder.
pub(crate) fn size_of(folder: &Path) -> u64 {
    files(folder).iter().map(|(_, bytes)| bytes).sum()
}

/// All files below a folder, with their sizes. Files that are deleted during the scan are left out.
pub(crate) fn files(folder: &Path) -> Vec<(PathBuf, u64)> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => files(&entry.path()),
        Ok(meta) => vec![(entry.path(), meta.len())],
        Err(_) => Vec::new(),
    });
    below.collect()
}

/// Waits until no sync has been slow for a second, which shows that the disk has finished the writes of earlier runs.
/// Gives up after two minutes.
pub(crate) fn wait_for_idle_disk(folder: &Path) -> Result<(), Failure> {
    const SLOW: Duration = Duration::from_millis(20);
    let file = tempfile::tempfile_in(folder).map_err(Failure::io(folder.display()))?;
    let began = Instant::now();
    let mut calm_since = Instant::now();
    while calm_since.elapsed() < Duration::from_secs(1) {
        if began.elapsed() > Duration::from_secs(120) {
            progress("the idle disk still has slow syncs");
            break;
        }
        std::thread::sleep(SLOW / 4);
        let write_began = Instant::now();
        let written = file.write_all_at(&[0; 4096], 0);
        written
            .and_then(|()| file.sync_data())
            .map_err(Failure::io("fdatasync"))?;
        if write_began.elapsed() > SLOW {
            calm_since = Instant::now();
        }
    }
    Ok(())
}
