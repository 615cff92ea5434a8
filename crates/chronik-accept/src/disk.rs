//! A node's files, seen from outside: how large they are, and whether they are in memory.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise, statvfs};

use crate::setup::progress;
use crate::{Failure, tools};

/// Writes everything back: what one run has written does not disturb the next.
pub(crate) fn write_back() -> Result<(), Failure> {
    tools::run(&mut Command::new("sync")).map(drop)
}

/// Writes everything back and empties the page cache, where we may.
pub(crate) fn drop_caches() -> bool {
    write_back().is_ok() && std::fs::write("/proc/sys/vm/drop_caches", "3").is_ok()
}

/// Takes the files below a folder out of the page cache, as far as they are written back.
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

/// The free bytes of the file system that has a folder.
pub(crate) fn available_bytes(folder: &Path) -> Result<u64, Failure> {
    let space = statvfs(folder).map_err(|e| Failure::io(folder.display())(e.into()))?;
    Ok(space.f_bavail * space.f_frsize)
}

/// Bytes of all files below a folder.
pub(crate) fn size_of(folder: &Path) -> u64 {
    files(folder).iter().map(|(_, bytes)| bytes).sum()
}

/// All files below a folder with their sizes. What goes away meanwhile is left out.
pub(crate) fn files(folder: &Path) -> Vec<(PathBuf, u64)> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => files(&entry.path()),
        Ok(meta) => vec![(entry.path(), meta.len())],
        Err(_) => Vec::new(),
    });
    below.collect()
}

/// Waits until no sync has been slow for a second, so that the disk is done with earlier runs; two minutes at most.
pub(crate) fn until_calm(folder: &Path) -> Result<(), Failure> {
    const SLOW: Duration = Duration::from_millis(20);
    let file = tempfile::tempfile_in(folder).map_err(Failure::io(folder.display()))?;
    let (began, mut calm_since) = (Instant::now(), Instant::now());
    while calm_since.elapsed() < Duration::from_secs(1) {
        if began.elapsed() > Duration::from_secs(120) {
            progress("the idle disk still has slow syncs");
            break;
        }
        std::thread::sleep(SLOW / 4);
        let asked = Instant::now();
        let written = file.write_all_at(&[0; 4096], 0);
        written
            .and_then(|()| file.sync_data())
            .map_err(Failure::io("fdatasync"))?;
        if asked.elapsed() > SLOW {
            calm_since = Instant::now();
        }
    }
    Ok(())
}
