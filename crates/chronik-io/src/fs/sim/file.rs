//! An open file of a simulated disk.
//!
//! Invariants: a handle opened before a crash or kill can neither read nor change anything, and a sync covers the data
//! written before it was called. Out of scope: the file's contents (see the `content` module), and write failures,
//! which the disk's `State` decides from its faults and free space.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use rustix::io::Errno;

use super::content::Content;
use super::fault::Fault;
use super::tree::InodeId;
use super::{Shared, State, check_len};
use crate::fs::{File, IoFuture};
use crate::sync::MutexGuard;

/// An open file of one incarnation.
pub(super) struct SimFile {
    pub(super) shared: Arc<Shared>,
    pub(super) generation: u64,
    pub(super) inode: InodeId,
    pub(super) writable: bool,
    /// The file's count of failed syncs when this handle was opened or last reported a failure. Only later failures are
    /// reported. The value is shared with syncs in flight, which may outlive the handle.
    pub(super) failed_syncs_seen: Arc<AtomicU64>,
}

impl std::fmt::Debug for SimFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SimFile({})", self.inode)
    }
}

impl SimFile {
    fn live(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.shared.lock();
        if self.generation != state.generation || state.stopped {
            return Err(Errno::IO.into());
        }
        Ok(state)
    }

    /// Locks the state for a modification. Fails with `refused`, the platform's error code, if the handle is read-only.
    fn live_writable(&self, refused: Errno) -> io::Result<MutexGuard<'_, State>> {
        let state = self.live()?;
        if self.writable {
            Ok(state)
        } else {
            Err(refused.into())
        }
    }

    fn write_and_sync(
        &self,
        bufs: &[Bytes],
        offset: u64,
        make_durable: fn(&mut Content, u64),
    ) -> IoFuture<()> {
        let Ok(mut state) = self.live() else {
            return Box::pin(std::future::pending());
        };
        if !self.writable {
            return Box::pin(std::future::ready(Err(Errno::BADF.into())));
        }
        if let Err(error) = state.write(self.inode, bufs, offset) {
            return Box::pin(std::future::ready(Err(error)));
        }
        match self.shared.count_op(&mut state) {
            Ok(()) => self.sync_from(state, make_durable),
            Err(_) => Box::pin(std::future::pending()),
        }
    }

    /// Starts a sync of the changes so far. `make_durable` decides which of them it covers.
    fn sync_from(
        &self,
        mut state: MutexGuard<'_, State>,
        make_durable: fn(&mut Content, u64),
    ) -> IoFuture<()> {
        let inode = self.inode;
        let upto = state.tree.inode(inode).content().snapshot();
        let seen = Arc::clone(&self.failed_syncs_seen);
        self.shared.sync(state, inode, move |state, fails| {
            // The file was removed and closed meanwhile, so the outcome of the sync cannot be observed.
            let Some(inode) = state.tree.find(inode) else {
                return Ok(());
            };
            if fails {
                inode.failed_syncs += 1;
                inode.content().drop_dirty(upto);
            } else {
                make_durable(inode.content(), upto);
            }
            // A failure is reported once to each handle that was open when it happened.
            let failed = inode.failed_syncs;
            if seen.swap(failed, Ordering::Relaxed) < failed {
                return Err(Errno::IO.into());
            }
            Ok(())
        })
    }
}

impl File for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.live()?;
        let State { tree, faults, .. } = &mut *state;
        let inode = tree.inode(self.inode);
        inode.counters.reads += 1;
        if faults.trigger(Fault::ReadError, &inode.path).is_some()
            || inode.content().is_unreadable(offset)
        {
            return Err(Errno::IO.into());
        }
        let read = inode.content().read(buf, offset);
        inode.counters.bytes_read += read as u64;
        Ok(read)
    }

    fn will_need(&self, _offset: u64, len: u64) {
        if let Ok(mut state) = self.live() {
            state.tree.inode(self.inode).counters.bytes_read_ahead += len;
        }
    }

    fn read_resident(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        if !self.live()?.tree.inode(self.inode).content().is_resident() {
            return Ok(None);
        }
        self.read_at(buf, offset).map(Some)
    }

    fn is_as_written(&self, offset: u64) -> bool {
        self.live()
            .is_ok_and(|mut state| state.tree.inode(self.inode).content().is_as_written(offset))
    }

    fn identity(&self) -> Option<u64> {
        Some(self.inode)
    }

    fn is_resident(&self, _offset: u64, _len: usize) -> bool {
        self.live()
            .is_ok_and(|mut state| state.tree.inode(self.inode).content().is_resident())
    }

    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        let mut state = self.live_writable(Errno::BADF)?;
        state.write(self.inode, bufs, offset)?;
        self.shared.count_op(&mut state)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.live()?.tree.inode(self.inode).content().len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.live_writable(Errno::INVAL)?;
        check_len(len)?;
        state.tree.inode(self.inode).content().set_len(len);
        self.shared.count_op(&mut state)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        if len == 0 {
            return Ok(());
        }
        let mut state = self.live_writable(Errno::BADF)?;
        check_len(len)?;
        let free_bytes = state.free_bytes();
        let content = state.tree.inode(self.inode).content();
        if len.saturating_sub(content.allocated()) > free_bytes {
            return Err(Errno::NOSPC.into());
        }
        content.allocate(len);
        self.shared.count_op(&mut state)
    }

    fn start_writeback(&self, _offset: u64, _len: u64) {}

    fn sync(&self) -> IoFuture<()> {
        match self.live() {
            Ok(state) => self.sync_from(state, Content::make_durable),
            Err(_) => Box::pin(std::future::pending()),
        }
    }

    fn commit(&self, bufs: Vec<Bytes>, offset: u64) -> IoFuture<()> {
        self.write_and_sync(&bufs, offset, Content::make_durable)
    }

    fn start_durable_write(&self, bufs: &[Bytes], offset: u64) -> Option<IoFuture<()>> {
        let bytes = Bytes::from(bufs.concat());
        Some(self.write_and_sync(&[bytes], offset, Content::make_write_durable))
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        // Skip handles of an earlier incarnation, because the crash or kill has already closed them.
        if self.generation == state.generation {
            state.tree.inode(self.inode).handles -= 1;
        }
    }
}
