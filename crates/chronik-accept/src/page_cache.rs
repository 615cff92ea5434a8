//! Fills the free memory with clean page cache, as on a machine that has run for a while. The kernel can reclaim these
//! pages at no cost.
//!
//! On a virtual machine, the first access to a free page costs more than all the other work of a produce request. The
//! cache is filled by reading a sparse file, which has no blocks on the disk. Each fill continues at the file position
//! where the last fill stopped, because the earlier pages may still be cached, and reading them again would use no more
//! memory.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::Failure;

/// Filling stops once the free memory has fallen to this amount. Free memory never reaches zero, because the kernel
/// keeps a reserve.
const FREE_KIB_MAX: u64 = 768 << 10;
/// The number of bytes read between two checks of the free memory.
const CHUNK_BYTES: usize = 64 << 20;
/// The length of the sparse file, which exceeds the memory of any machine.
const LENGTH: u64 = 1 << 42;

#[derive(Debug)]
pub(crate) struct PageCache {
    path: PathBuf,
    at: u64,
}

impl PageCache {
    pub(crate) fn new(folder: &Path) -> Self {
        Self {
            path: folder.join("page-cache-filler"),
            at: 0,
        }
    }

    /// Reads the file until little memory is free, but reads no more than the size of the machine's memory.
    pub(crate) fn fill(&mut self) -> Result<(), Failure> {
        self.read_until_full()
            .map_err(Failure::io(self.path.display()))
    }

    /// Fills the page cache, and returns whether it stays full for 30 s. Some virtual machines return the cached memory
    /// to their host, and their disk stalls while they do so (`docs/contributing/measuring.md`). Removes the sparse
    /// file afterwards.
    pub(crate) fn stays_full(mut self) -> Result<bool, Failure> {
        self.fill()?;
        let stays = (0..30).all(|_| {
            std::thread::sleep(Duration::from_secs(1));
            memory_kib("MemFree:").is_ok_and(|free| free < 2 * FREE_KIB_MAX)
        });
        std::fs::remove_file(&self.path).map_err(Failure::io(self.path.display()))?;
        Ok(stays)
    }

    fn read_until_full(&mut self) -> std::io::Result<()> {
        let mut file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.path)?;
        file.set_len(LENGTH)?;
        file.seek(SeekFrom::Start(self.at))?;
        let mut buffer = vec![0; 1 << 20];
        let rounds = memory_kib("MemTotal:")? * 1024 / CHUNK_BYTES as u64;
        for _ in 0..rounds {
            if memory_kib("MemFree:")? <= FREE_KIB_MAX {
                break;
            }
            for _ in 0..CHUNK_BYTES / buffer.len() {
                file.read_exact(&mut buffer)?;
            }
            self.at += CHUNK_BYTES as u64;
        }
        Ok(())
    }
}

fn memory_kib(label: &str) -> std::io::Result<u64> {
    let text = std::fs::read_to_string("/proc/meminfo")?;
    let line = text.lines().find_map(|line| line.strip_prefix(label));
    let number = line.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.ok_or_else(|| std::io::Error::other(format!("/proc/meminfo has no {label}")))
}
