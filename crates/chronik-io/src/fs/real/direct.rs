//! Writes with `O_DIRECT`, which neither use nor fill the page cache.
//!
//! Linux drops the cached pages that such a write covers, so plain reads see it. Absent: `O_DSYNC`. The caller's
//! `fdatasync` also covers the file's earlier plain writes.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::{Errno, retry_on_intr};

use crate::sync::Mutex;

/// Devices have blocks of this size or a part of it.
pub(super) const BLOCK_BYTES: usize = 4096;
/// The most bytes of one call. The device gets them in parallel.
const CALL_BYTES_MAX: usize = 4 << 20;
/// The same for [`write_blocks`], each of whose callers has a buffer of its own.
const OBJECT_CALL_BYTES: usize = 1 << 20;

/// Memory for the aligned copy, which the files of a disk share. It grows with the largest write.
#[derive(Default)]
pub(super) struct Buffer(Mutex<Vec<u8>>);

impl std::fmt::Debug for Buffer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Buffer")
    }
}

/// The second descriptor of a file: the flag would count for all who read through the first.
#[derive(Clone, Debug, Default)]
enum Descriptor {
    #[default]
    Unopened,
    Open(Arc<OwnedFd>),
    Refused,
}

/// The direct writes of one file.
#[derive(Debug, Default)]
pub(super) struct Direct(Mutex<Descriptor>);

impl Direct {
    /// False if the caller must write all of `bufs` in the plain way.
    pub(super) fn write(
        &self,
        file: &OwnedFd,
        buffer: &Buffer,
        bufs: &[Bytes],
        offset: u64,
    ) -> io::Result<bool> {
        let len: usize = bufs.iter().map(Bytes::len).sum();
        if !len.is_multiple_of(BLOCK_BYTES) || !offset.is_multiple_of(BLOCK_BYTES as u64) {
            return Ok(false);
        }
        let Some(fd) = self.descriptor(file) else {
            return Ok(false);
        };
        // No lock is held while the device works: a concurrent write gets new memory.
        let mut memory = std::mem::take(&mut *buffer.0.lock());
        let written = write_copy(fd.as_fd(), &mut memory, bufs, (offset, len), CALL_BYTES_MAX);
        let mut kept = buffer.0.lock();
        if memory.len() > kept.len() {
            *kept = memory;
        }
        drop(kept);
        match written {
            // Such as a device with larger blocks.
            Err(errno) if super::is_unsupported(errno) => {
                *self.0.lock() = Descriptor::Refused;
                Ok(false)
            }
            written => Ok(written?),
        }
    }

    fn descriptor(&self, file: &OwnedFd) -> Option<Arc<OwnedFd>> {
        let known = self.0.lock().clone();
        match known {
            Descriptor::Open(fd) => return Some(fd),
            Descriptor::Refused => return None,
            Descriptor::Unopened => {}
        }
        let opened = reopen(file, OpenOptions::new().write(true));
        let opened = opened.map(|file| Arc::new(OwnedFd::from(file)));
        *self.0.lock() = match &opened {
            Ok(fd) => Descriptor::Open(Arc::clone(fd)),
            Err(error) => match Errno::from_io_error(error) {
                Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => Descriptor::Unopened,
                // The filesystem lacks it, or there is no /proc.
                Some(_) | None => Descriptor::Refused,
            },
        };
        opened.ok()
    }
}

/// Opens the same file with `O_DIRECT`. Fails on a filesystem without that, and without `/proc`.
pub(super) fn reopen(fd: &OwnedFd, options: &mut OpenOptions) -> io::Result<File> {
    options.custom_flags(libc::O_DIRECT);
    options.open(format!("/proc/self/fd/{}", fd.as_raw_fd()))
}

/// The first `len` aligned bytes of `memory`, which has a block to spare.
pub(super) fn aligned(memory: &mut [u8], len: usize) -> &mut [u8] {
    let start = memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
    &mut memory[start..start + len]
}

/// Writes the whole blocks of a large object to a new file that nobody else uses. Returns the position from which the
/// caller must write in the plain way.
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

/// False after a short write, whose rest may be unaligned, and whose cause the plain write reports.
fn write_copy(
    fd: BorrowedFd<'_>,
    memory: &mut Vec<u8>,
    bufs: &[Bytes],
    (mut offset, mut left): (u64, usize),
    call_bytes: usize,
) -> Result<bool, Errno> {
    let room = left.min(call_bytes);
    if memory.len() < room + BLOCK_BYTES {
        *memory = vec![0; room.next_power_of_two() + BLOCK_BYTES];
    }
    let mut sources = bufs.iter().map(|buf| &buf[..]);
    let mut source: &[u8] = &[];
    while left > 0 {
        let aligned = aligned(memory, left.min(room));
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
