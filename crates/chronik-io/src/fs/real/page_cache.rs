//! Linux's page cache: checking which pages are resident, detaching pages from sockets, and reads that bypass the
//! cache.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::FileExt as _;

use super::direct::{BLOCK_BYTES, aligned, reopen};

/// Whether a range is in the page cache. Uses `mincore`, because `cachestat` needs Linux 6.5 and also counts pages that
/// are still being read from the disk. `mincore` is accurate only if the process owns the file or may write it.
#[allow(unsafe_code)]
pub(super) fn is_resident(fd: &OwnedFd, offset: u64, len: usize) -> bool {
    let page = rustix::param::page_size();
    let before = offset % page as u64;
    let (Ok(start), Ok(before)) = ((offset - before).try_into(), usize::try_from(before)) else {
        return false;
    };
    let len = len.saturating_add(before);
    let anywhere = std::ptr::null_mut();
    let fd = fd.as_raw_fd();
    // SAFETY: this creates a new mapping at an address that the kernel chooses. It can be neither read nor written.
    let mapped = unsafe { libc::mmap(anywhere, len, libc::PROT_NONE, libc::MAP_SHARED, fd, start) };
    if mapped == libc::MAP_FAILED {
        return false;
    }
    let mut pages = vec![0_u8; len.div_ceil(page)];
    // SAFETY: `pages` has a byte for every page of the mapping.
    let succeeded = unsafe { libc::mincore(mapped, len, pages.as_mut_ptr()) } == 0;
    // SAFETY: this unmaps exactly the mapping created above, to which no other code refers.
    unsafe { libc::munmap(mapped, len) };
    succeeded && pages.iter().all(|page| page & 1 == 1)
}

/// Reads with `O_DIRECT`. Returns `None` if the filesystem does not support the flag, if there is no `/proc`, if the
/// offset is unaligned, or if the read does not fill `buf`.
pub(super) fn read_direct(fd: &OwnedFd, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
    let Ok(file) = reopen(fd, OpenOptions::new().read(true)) else {
        return Ok(None);
    };
    let len = buf.len().next_multiple_of(BLOCK_BYTES);
    let mut memory = vec![0; len + BLOCK_BYTES];
    let aligned = aligned(&mut memory, len);
    match file.read_at(aligned, offset) {
        Ok(read) if read >= buf.len() => {
            buf.copy_from_slice(&aligned[..buf.len()]);
            Ok(Some(buf.len()))
        }
        Err(error) if crate::is_device_error(&error) => Err(error),
        Ok(_) | Err(_) => Ok(None),
    }
}

/// Removes the folio that contains `offset` from the page cache, even if a socket still refers to it. It does so by
/// rewriting the block unchanged with `O_DIRECT`, because `POSIX_FADV_DONTNEED` skips folios that are still referenced.
/// The write may extend the file with zeros to the end of that block. Does nothing if the filesystem does not support
/// direct writes, or if there is no `/proc`.
pub(super) fn detach(fd: &OwnedFd, offset: u64) -> io::Result<()> {
    #[repr(align(4096))]
    struct Block([u8; BLOCK_BYTES]);

    // The file is reopened, because setting `O_DIRECT` on `fd` would affect all reads through it.
    let Ok(file) = reopen(fd, OpenOptions::new().read(true).write(true)) else {
        return Ok(());
    };
    let mut block = Box::new(Block([0; BLOCK_BYTES]));
    let start = offset - offset % BLOCK_BYTES as u64;
    let rewritten = file.read_at(&mut block.0, start).and_then(|read| {
        if start + (read as u64) < offset {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.write_all_at(&block.0, start)
    });
    match rewritten {
        // Ignore these errors. The failed write changed nothing, and the caller must be able to truncate the file even
        // on a full disk.
        Err(e)
            if matches!(
                e.raw_os_error(),
                Some(libc::EINVAL | libc::EOPNOTSUPP | libc::ENOSPC | libc::EDQUOT)
            ) =>
        {
            Ok(())
        }
        done => done,
    }
}

/// Whether a range is in the page cache. Unlike [`is_resident`], this also counts pages that are still being read from
/// the disk. On Linux 6.5 and later it needs one system call and no memory mapping.
pub(super) fn is_cached(fd: &OwnedFd, offset: u64, len: usize) -> bool {
    /// The system call number of `cachestat` on amd64 and arm64.
    const CACHESTAT: libc::c_long = 451;
    let range = [offset, len as u64];
    let mut counts = [0_u64; 5];
    // SAFETY: the arrays have the layouts of `struct cachestat_range` and `struct cachestat`, and outlive the call.
    #[allow(unsafe_code)]
    let result = unsafe {
        libc::syscall(
            CACHESTAT,
            fd.as_raw_fd(),
            range.as_ptr(),
            counts.as_mut_ptr(),
            0,
        )
    };
    let page = crate::page_bytes();
    let pages = (offset + len as u64).div_ceil(page) - offset / page;
    // Fall back to `mincore`, because `cachestat` reports no pages on overlayfs, where they belong to the underlying
    // file.
    (result == 0 && counts[0] == pages) || is_resident(fd, offset, len)
}
