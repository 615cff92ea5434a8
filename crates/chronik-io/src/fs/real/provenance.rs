//! Tracks which cached pages of an append-only file have stayed in memory since they were written.
//!
//! The kernel only reports whether a page is cached now, not whether it was evicted and read back. So every read
//! through the writer's descriptor first checks the page cache, and records a cache miss. Reads through other
//! descriptors are detected by a change of the file's access time, which the writer's descriptor never updates.
//! Tracking is therefore impossible on a volume mounted with `noatime`. Out of scope: detection of a program that reads
//! with `O_NOATIME`.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{OFlags, Stat};

use super::page_cache;
use crate::sync::Mutex;

/// The largest page size of any supported platform. A read loads whole pages.
const PAGE_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug)]
pub(super) struct Provenance {
    /// Bytes below this position may have been read back from the device.
    reread_end: AtomicU64,
    /// The access time, in nanoseconds, when it was last checked.
    accessed: Mutex<i128>,
}

impl Provenance {
    pub(super) fn new(fd: &OwnedFd) -> Option<Self> {
        if rustix::fs::fstatvfs(fd)
            .ok()?
            .f_flag
            .contains(rustix::fs::StatVfsMountFlags::NOATIME)
        {
            return None;
        }
        // Setting `O_NOATIME` fails if another user owns the file. The error is ignored: reads through this descriptor
        // are then mistaken for reads by another program, which is slower but still correct.
        let _ = rustix::fs::fcntl_setfl(fd, OFlags::NOATIME);
        let stat = rustix::fs::fstat(fd).ok()?;
        Some(Self {
            reread_end: AtomicU64::new(stat.st_size.cast_unsigned()),
            accessed: Mutex::new(access_time(&stat)),
        })
    }

    /// Checks the page cache for a range that is about to be read, so it must be called before each read. If it finds
    /// an eviction that was not known yet, it records the eviction and returns false.
    pub(super) fn check_read(&self, fd: &OwnedFd, offset: u64, len: u64) -> bool {
        let start = offset.max(self.reread_end.load(Ordering::SeqCst));
        let end = offset.saturating_add(len);
        let is_cached = start >= end
            || usize::try_from(end - start).is_ok_and(|len| page_cache::is_cached(fd, start, len));
        if !is_cached {
            self.note_miss(end);
        }
        is_cached
    }

    pub(super) fn note_miss(&self, end: u64) {
        self.reread_end
            .fetch_max(end.saturating_add(PAGE_BYTES_MAX), Ordering::SeqCst);
    }

    pub(super) fn is_as_written(&self, fd: &OwnedFd, offset: u64) -> bool {
        let mut accessed = self.accessed.lock();
        let Ok(stat) = rustix::fs::fstat(fd) else {
            return false;
        };
        if std::mem::replace(&mut *accessed, access_time(&stat)) != *accessed {
            self.note_miss(stat.st_size.cast_unsigned());
        }
        drop(accessed);
        // Check that the page before `offset` is cached. The page at `offset` proves nothing, because an append to an
        // evicted file reads the file's last page back from the device.
        let before = offset.checked_sub(crate::page_bytes());
        before.is_some_and(|before| page_cache::is_cached(fd, before, 1))
            && offset >= self.reread_end.load(Ordering::SeqCst)
    }
}

fn access_time(stat: &Stat) -> i128 {
    i128::from(stat.st_atime) * 1_000_000_000 + i128::from(stat.st_atime_nsec)
}
