//! Writes with `O_DIRECT`, which neither use nor fill the page cache.
//!
//! Linux drops the cached pages that a direct write covers, so buffered reads see the new data. Out of scope:
//! `O_DSYNC`. The caller runs `fdatasync`, which also covers the file's earlier buffered writes.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::{Arc, OnceLock};

use bytes::{Buf as _, Bytes};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::{Errno, retry_on_intr};

use crate::sync::Mutex;

/// The alignment of direct I/O. A device's block size is this size or a divisor of it.
pub(super) const BLOCK_BYTES: usize = 4096;
/// The maximum size of one write call. The kernel sends its blocks to the device in parallel.
const CALL_BYTES_MAX: usize = 4 << 20;
/// The maximum size of one write call in [`write_blocks`], where each caller has its own buffer.
const OBJECT_CALL_BYTES: usize = 1 << 20;

/// The buffer into which data is copied to align it. The files of a disk share it, and it grows to fit the largest
/// write.
#[derive(Default)]
pub(super) struct Buffer(Mutex<Vec<u8>>);

impl std::fmt::Debug for Buffer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Buffer")
    }
}

/// A second descriptor of a file, opened with `O_DIRECT`. Setting the flag on the first descriptor would also affect
/// all reads through it.
#[derive(Clone, Debug, Default)]
enum Descriptor {
    #[default]
    Unopened,
    Open(Arc<OwnedFd>),
    Refused,
}

/// The direct writes of one file.
#[derive(Debug, Default)]
pub(super) struct Direct {
    descriptor: Mutex<Descriptor>,
    /// Whether the filesystem completes direct writes asynchronously. Set by the first write that succeeds.
    is_asynchronous: OnceLock<bool>,
}

impl Direct {
    /// Writes `bufs` with `O_DIRECT`. Returns false if the caller must write all of `bufs` with a buffered write
    /// instead.
    pub(super) fn write(
        &self,
        file: &OwnedFd,
        buffer: &Buffer,
        bufs: &[Bytes],
        offset: u64,
    ) -> io::Result<bool> {
        let Some(len) = whole_blocks(bufs, offset) else {
            return Ok(false);
        };
        let Some(fd) = self.descriptor(file) else {
            return Ok(false);
        };
        // The buffer is taken out of the lock, so that no lock is held during the I/O. A concurrent write allocates a
        // new buffer.
        let mut memory = std::mem::take(&mut *buffer.0.lock());
        let written = write_copy(fd.as_fd(), &mut memory, bufs, (offset, len), CALL_BYTES_MAX);
        let mut kept = buffer.0.lock();
        if memory.len() > kept.len() {
            *kept = memory;
        }
        drop(kept);
        match written {
            // Direct writes do not work on this file, for example because the device's block size is larger. Use
            // buffered writes from now on.
            Err(errno) if super::is_unsupported(errno) => {
                *self.descriptor.lock() = Descriptor::Refused;
                Ok(false)
            }
            Ok(true) => {
                let kind = || super::name_of(&rustix::fs::fstatfs(file).ok()?);
                self.is_asynchronous
                    .get_or_init(|| matches!(kind(), Some("ext4" | "xfs")));
                Ok(true)
            }
            written => Ok(written?),
        }
    }

    /// Returns the descriptor for an asynchronous write of `bufs`, if an earlier direct write has shown that it works.
    pub(super) fn for_asynchronous_write(
        &self,
        bufs: &[Bytes],
        offset: u64,
    ) -> Option<Arc<OwnedFd>> {
        whole_blocks(bufs, offset)?;
        match &*self.descriptor.lock() {
            Descriptor::Open(fd) if self.is_asynchronous.get() == Some(&true) => {
                Some(Arc::clone(fd))
            }
            Descriptor::Open(_) | Descriptor::Unopened | Descriptor::Refused => None,
        }
    }

    fn descriptor(&self, file: &OwnedFd) -> Option<Arc<OwnedFd>> {
        let known = self.descriptor.lock().clone();
        match known {
            Descriptor::Open(fd) => return Some(fd),
            Descriptor::Refused => return None,
            Descriptor::Unopened => {}
        }
        let opened = reopen(file, OpenOptions::new().write(true));
        let opened = opened.map(|file| Arc::new(OwnedFd::from(file)));
        *self.descriptor.lock() = match &opened {
            Ok(fd) => Descriptor::Open(Arc::clone(fd)),
            Err(error) => match Errno::from_io_error(error) {
                Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => Descriptor::Unopened,
                // The filesystem does not support `O_DIRECT`, or there is no `/proc`.
                Some(_) | None => Descriptor::Refused,
            },
        };
        opened.ok()
    }
}

/// Returns the length of a write if it covers whole blocks.
fn whole_blocks(bufs: &[Bytes], offset: u64) -> Option<usize> {
    let len: usize = bufs.iter().map(Bytes::len).sum();
    (len.is_multiple_of(BLOCK_BYTES) && offset.is_multiple_of(BLOCK_BYTES as u64)).then_some(len)
}

/// Opens the same file with `O_DIRECT`. Fails if the filesystem does not support the flag, or if there is no `/proc`.
pub(super) fn reopen(fd: &OwnedFd, options: &mut OpenOptions) -> io::Result<File> {
    options.custom_flags(libc::O_DIRECT);
    options.open(format!("/proc/self/fd/{}", fd.as_raw_fd()))
}

/// Returns the first block-aligned `len` bytes of `memory`, which must be one block longer than `len`.
pub(super) fn aligned(memory: &mut [u8], len: usize) -> &mut [u8] {
    let start = memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
    &mut memory[start..start + len]
}

/// Writes the whole blocks of a large object to a new file that only the caller uses. Returns the position from which
/// the caller must continue with buffered writes.
pub(crate) fn write_blocks(file: &File, parts: &[Bytes]) -> io::Result<usize> {
    let len = parts.iter().map(Bytes::len).sum::<usize>() / BLOCK_BYTES * BLOCK_BYTES;
    if len < OBJECT_CALL_BYTES {
        return Ok(0);
    }
    let plain = fcntl_getfl(file)?;
    let written = fcntl_setfl(file, plain | OFlags::DIRECT).and_then(|()| {
        let written = write_copy(
            file.as_fd(),
            &mut Vec::new(),
            parts,
            (0, len),
            OBJECT_CALL_BYTES,
        );
        fcntl_setfl(file, plain).and(written)
    });
    match written {
        Ok(true) => Ok(len),
        Err(errno) if !super::is_unsupported(errno) => Err(errno.into()),
        Ok(false) | Err(_) => Ok(0),
    }
}

/// Copies `bufs` to aligned memory and writes them. Returns false after a short write, because the remaining bytes may
/// be unaligned. The caller then falls back to a buffered write, which reports the underlying error.
fn write_copy(
    fd: BorrowedFd<'_>,
    memory: &mut Vec<u8>,
    bufs: &[Bytes],
    (mut offset, mut left): (u64, usize),
    call_bytes: usize,
) -> Result<bool, Errno> {
    let chunk_len = left.min(call_bytes);
    if memory.len() < chunk_len + BLOCK_BYTES {
        *memory = vec![0; chunk_len.next_power_of_two() + BLOCK_BYTES];
    }
    let mut sources = bufs.iter().map(|buf| &buf[..]);
    let mut source: &[u8] = &[];
    while left > 0 {
        let aligned = aligned(memory, left.min(chunk_len));
        let mut filled = 0;
        while filled < aligned.len() {
            if source.is_empty() {
                source = sources.next().expect("the buffers have the counted bytes");
            }
            let end = aligned.len().min(filled + source.len());
            source.copy_to_slice(&mut aligned[filled..end]);
            filled = end;
        }
        let slices = [IoSlice::new(aligned)];
        if retry_on_intr(|| rustix::io::pwritev(fd, &slices, offset))? < filled {
            return Ok(false);
        }
        offset += filled as u64;
        left -= filled;
    }
    Ok(true)
}
