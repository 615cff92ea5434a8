//! An in-memory disk that supports fault injection and loses unsynced data in a crash.
//!
//! The disk outlives the node that uses it. Give each incarnation (one run) of the node a handle from
//! [`SimDisk::incarnation`], or the disk itself. End the incarnation with [`SimDisk::crash`] or [`SimDisk::kill`], and
//! then start the next one. Handles of an ended incarnation belong to a dead process, so their calls fail with EIO and
//! their futures never complete.
//!
//! A sync covers the data written before it was called. That data is durable once the sync's future completes; if the
//! future is dropped earlier, nothing is guaranteed. The modules `content` and `tree` define what survives a crash. The
//! behaviour depends only on the calls, the seed and tokio's clock: there are no threads, no real time and no
//! hash-dependent order. Out of scope: permissions, hard links, symbolic links.

mod content;
mod fault;
mod file;
mod tree;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use chronik_types::words::matches_pattern;
use rustix::io::Errno;
use tokio::sync::Notify;

use self::fault::Faults;
pub use self::fault::{Counters, Fault, FaultId};
use self::file::SimFile;
use self::tree::{Inode, InodeId, Node, Tree};
use super::{DirEntry, DirLock, Disk, File, IoFuture, OpenMode, Space};
use crate::Rng;
use crate::sync::{Mutex, MutexGuard};

/// The name of the lock file. A directory is locked by locking this file inside it.
const LOCK_FILE: &str = ".lock";
/// The maximum file size, so that a bogus position causes an error instead of exhausting the test's memory.
const FILE_MAX: u64 = 16 << 30;
/// The total size in bytes that the disk reports if no capacity is set.
const CAPACITY: u64 = 1 << 40;

/// The disk of one simulated host. Cheap to clone; all clones are the same disk.
#[derive(Clone)]
pub struct SimDisk {
    shared: Arc<Shared>,
    /// The generation to which this handle is bound. With `None`, it always uses the current generation.
    generation: Option<u64>,
}

struct Shared {
    state: Mutex<State>,
    /// Notified when a fault is removed and when the disk stops.
    changed: Notify,
}

struct State {
    tree: Tree,
    faults: Faults,
    capacity: Option<u64>,
    /// Generates the durations of slow syncs.
    rng: Rng,
    /// Counts crashes and kills.
    generation: u64,
    /// The locked directories, each with the number of its lock.
    locks: BTreeMap<InodeId, u64>,
    last_lock: u64,
    /// The number of operations so far that changed or synced something.
    ops: u64,
    stop_at: Option<u64>,
    stopped: bool,
}

impl Default for SimDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl std::fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SimDisk")
    }
}

/// The methods with which a test or simulation controls the disk.
impl SimDisk {
    /// An empty disk without faults or limits.
    #[must_use]
    pub fn new() -> Self {
        Self::seeded(0)
    }

    /// Like [`SimDisk::new`], but `seed` determines the random durations of slow syncs.
    #[must_use]
    pub fn seeded(seed: u64) -> Self {
        Self::holding(Tree::new(), seed)
    }

    fn holding(tree: Tree, seed: u64) -> Self {
        let state = State {
            tree,
            faults: Faults::default(),
            capacity: None,
            rng: Rng::seeded(seed),
            generation: 0,
            locks: BTreeMap::new(),
            last_lock: 0,
            ops: 0,
            stop_at: None,
            stopped: false,
        };
        Self {
            shared: Arc::new(Shared {
                state: Mutex::new(state),
                changed: Notify::new(),
            }),
            generation: None,
        }
    }

    /// A handle to the disk for the node's current incarnation. Its calls fail after the next crash, even those of a
    /// destructor that runs later.
    #[must_use]
    pub fn incarnation(&self) -> Arc<dyn Disk> {
        Arc::new(Self {
            shared: Arc::clone(&self.shared),
            generation: Some(self.lock().generation),
        })
    }

    /// Simulates a power loss: `rng` decides whether each unsynced change is kept, lost or torn.
    pub fn crash(&self, rng: &Rng) {
        let mut state = self.lock();
        state.end_incarnation();
        state.tree.crash(Some(rng));
        state.tree.close_handles();
        for (_, content) in state.tree.files() {
            content.crash(rng);
        }
    }

    /// Simulates a power loss in which all unsynced changes are lost.
    pub fn crash_losing_unsynced(&self) {
        let mut state = self.lock();
        state.end_incarnation();
        state.tree.crash(None);
        state.tree.close_handles();
        for (_, content) in state.tree.files() {
            content.lose_pending();
        }
    }

    /// Simulates killing the process: the page cache survives, and its changes remain unsynced.
    pub fn kill(&self) {
        let mut state = self.lock();
        state.end_incarnation();
        state.tree.close_handles();
    }

    /// Returns a new disk with the durable contents of this one, without its faults and limits.
    #[must_use]
    pub fn copy(&self, seed: u64) -> Self {
        let copy = Self::holding(self.lock().tree.clone(), seed);
        copy.crash_losing_unsynced();
        copy
    }

    /// Applies `fault` to every path that matches `pattern`, until [`SimDisk::heal`] removes it. In a pattern, `*`
    /// matches any characters, including slashes.
    pub fn inject(&self, pattern: &str, fault: Fault) -> FaultId {
        self.lock().faults.inject(pattern, fault, None)
    }

    /// As [`SimDisk::inject`], but the fault affects only the next `times` matching operations.
    pub fn inject_times(&self, pattern: &str, fault: Fault, times: u64) -> FaultId {
        self.lock().faults.inject(pattern, fault, Some(times))
    }

    /// Ends one fault.
    pub fn heal(&self, fault: FaultId) {
        self.lock().faults.heal(fault);
        self.shared.changed.notify_waiters();
    }

    /// Ends all faults and removes the capacity limit. Corrupted data stays corrupted.
    pub fn heal_all(&self) {
        let mut state = self.lock();
        state.faults.heal_all();
        state.capacity = None;
        drop(state);
        self.shared.changed.notify_waiters();
    }

    /// Limits the total size of all files, in bytes. A write that needs more space writes the part that fits and fails
    /// with ENOSPC.
    pub fn set_capacity(&self, capacity: Option<u64>) {
        self.lock().capacity = capacity;
    }

    /// Flips a bit of a file's durable contents. It stays flipped until that position is overwritten and synced.
    /// Returns false if there is no durable byte at that position.
    pub fn flip_bit(&self, path: &Path, offset: u64, bit: u32) -> bool {
        let tree = &mut self.lock().tree;
        match tree.resolve(path).map(|id| &mut tree.inode(id).node) {
            Ok(Node::File(content)) => content.flip_bit(offset, bit),
            _ => false,
        }
    }

    /// Modifies a file's durable contents and discards its unsynced changes. Returns false if there is no such file.
    pub fn damage(&self, path: &Path, damage: impl FnOnce(&mut Vec<u8>)) -> bool {
        self.change_content(path, |content| content.damage(damage))
    }

    /// As [`SimDisk::damage`], but for a running process: unsynced changes stay in the page cache.
    pub fn rot(&self, path: &Path, damage: impl FnOnce(&mut Vec<u8>)) -> bool {
        self.change_content(path, |content| content.rot(damage))
    }

    /// Makes reads of a file's durable contents fail with EIO, until the file is rewritten from its start.
    pub fn make_unreadable(&self, path: &Path) -> bool {
        self.change_content(path, content::Content::make_unreadable)
    }

    fn change_content(&self, path: &Path, change: impl FnOnce(&mut content::Content)) -> bool {
        let tree = &mut self.lock().tree;
        match tree.resolve(path).map(|id| &mut tree.inode(id).node) {
            Ok(Node::File(content)) => {
                change(content);
                true
            }
            _ => false,
        }
    }

    /// Drops the clean pages of all matching files. Reads then return the durable contents again, and the next read has
    /// to wait for the device.
    pub fn evict(&self, pattern: &str) {
        for (path, content) in self.lock().tree.files() {
            if matches_pattern(pattern, &path.to_string_lossy()) {
                content.evict();
            }
        }
    }

    /// Sums the I/O counters of the matching files and directories, including removed ones.
    #[must_use]
    pub fn counters(&self, pattern: &str) -> Counters {
        let state = self.lock();
        let mut sum = Counters::default();
        let present = state
            .tree
            .inodes()
            .map(|inode| (&inode.path, &inode.counters));
        for (path, counters) in present.chain(state.tree.gone()) {
            if matches_pattern(pattern, &path.to_string_lossy()) {
                sum.add(counters);
            }
        }
        sum
    }

    /// The number of writes, syncs, length changes and name changes so far, as [`SimDisk::crash_after_ops`] counts
    /// them. A commit counts as two operations.
    #[must_use]
    pub fn ops(&self) -> u64 {
        self.lock().ops
    }

    /// Makes the disk stop at the `ops`th operation from now. That operation fails or hangs, although it may still take
    /// effect. All later operations also fail or hang, until the disk is crashed.
    pub fn crash_after_ops(&self, ops: u64) {
        let mut state = self.lock();
        state.stop_at = Some(state.ops + ops.max(1));
    }

    /// Undoes [`SimDisk::crash_after_ops`], and returns the number of operations that were left. Returns `None` if the
    /// disk has already stopped.
    pub fn cancel_crash(&self) -> Option<u64> {
        let mut state = self.lock();
        let stop_at = state.stop_at.take()?;
        (!state.stopped).then(|| stop_at - state.ops)
    }

    /// Whether the disk has reached the operation that [`SimDisk::crash_after_ops`] set.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.lock().stopped
    }

    /// Waits until the disk has stopped.
    pub async fn stopped(&self) {
        loop {
            let changed = self.shared.changed.notified();
            if self.is_stopped() {
                return;
            }
            changed.await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.shared.lock()
    }

    /// Locks the state. Fails with EIO if this handle's incarnation has ended or the disk has stopped.
    fn live(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.lock();
        let stale = self.generation.is_some_and(|g| g != state.generation);
        if stale || state.stopped {
            return Err(Errno::IO.into());
        }
        Ok(state)
    }

    /// Applies a change to the directory tree, and counts it as one operation if anything changed.
    fn change(&self, change: impl FnOnce(&mut Tree) -> io::Result<bool>) -> io::Result<()> {
        let mut state = self.live()?;
        if change(&mut state.tree)? {
            self.shared.count_op(&mut state)?;
        }
        Ok(())
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let new = mode == OpenMode::CreateNew;
        let create = new || mode == OpenMode::CreateOrOpen;
        let mut state = self.live()?;
        if state.faults.trigger(Fault::NoDescriptor, path).is_some() {
            return Err(Errno::MFILE.into());
        }
        let (inode, made) = state.tree.open(path, create, new)?;
        if made {
            self.shared.count_op(&mut state)?;
        }
        let generation = state.generation;
        let opened = state.tree.inode(inode);
        opened.handles += 1;
        Ok(Arc::new(SimFile {
            shared: Arc::clone(&self.shared),
            generation,
            inode,
            writable: mode != OpenMode::Read,
            failed_syncs_seen: Arc::new(AtomicU64::new(opened.failed_syncs)),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.change(|tree| tree.create_dir_all(path))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.change(|tree| tree.remove_file(path).map(|()| true))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.change(|tree| tree.remove_dir(path).map(|()| true))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change(|tree| tree.rename(from, to))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let state = self.live()?;
        let entries = state.tree.list(path)?.into_iter();
        Ok(entries
            .map(|(name, inode)| match &inode.node {
                Node::File(content) => DirEntry {
                    name,
                    is_dir: false,
                    len: content.len(),
                },
                Node::Dir(_) => DirEntry {
                    name,
                    is_dir: true,
                    len: 0,
                },
            })
            .collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.live()?.tree.resolve(path).is_ok())
    }

    fn sync_dir(&self, path: &Path) -> IoFuture<()> {
        let Ok(state) = self.live() else {
            return Box::pin(std::future::pending());
        };
        // `list` is called only to check that the path is a directory.
        let found = state.tree.list(path).map(drop);
        let inode = match found.and_then(|()| state.tree.resolve(path)) {
            Ok(inode) => inode,
            Err(error) => return Box::pin(std::future::ready(Err(error))),
        };
        let upto = state.tree.snapshot();
        self.shared.sync(state, inode, move |state, fails| {
            if fails {
                return Err(Errno::IO.into());
            }
            state.tree.make_durable(inode, upto);
            Ok(())
        })
    }

    fn lock_dir(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        // Opening the lock file also checks that `path` is a directory.
        drop(self.open(&path.join(LOCK_FILE), OpenMode::CreateOrOpen)?);
        let mut state = self.live()?;
        let directory = state.tree.resolve(path)?;
        if state.locks.contains_key(&directory) {
            return Err(Errno::AGAIN.into());
        }
        state.last_lock += 1;
        let number = state.last_lock;
        state.locks.insert(directory, number);
        Ok(Box::new(SimLock {
            disk: self.clone(),
            directory,
            number,
        }))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let state = self.live()?;
        state.tree.resolve(path)?;
        let total = state.capacity.unwrap_or(CAPACITY);
        let available = total.saturating_sub(state.used());
        Ok(Space { available, total })
    }

    fn kind(&self, path: &Path) -> Option<&'static str> {
        self.live().ok()?.tree.resolve(path).ok()?;
        Some("sim")
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Counts an operation that has been applied in memory. Fails if the disk stops at this operation.
    fn count_op(&self, state: &mut State) -> io::Result<()> {
        state.ops += 1;
        if state.stop_at == Some(state.ops) {
            state.stopped = true;
            self.changed.notify_waiters();
            return Err(Errno::IO.into());
        }
        Ok(())
    }

    /// Starts a sync of `inode` immediately. The future completes it by calling `finish`, whose second argument says
    /// whether the sync fails.
    fn sync(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        inode: InodeId,
        finish: impl FnOnce(&mut State, bool) -> io::Result<()> + Send + 'static,
    ) -> IoFuture<()> {
        let shared = Arc::clone(self);
        let generation = state.generation;
        let State { tree, faults, .. } = &mut *state;
        let inode = tree.inode(inode);
        inode.counters.syncs += 1;
        let path = inode.path.clone();
        let hung = faults.trigger(Fault::HungSync, &path);
        let delay = state.sync_delay(&path);
        if self.count_op(&mut state).is_err() {
            return Box::pin(std::future::pending());
        }
        drop(state);
        // The delay runs from now, so that the delays of several syncs overlap even if they are awaited in turn.
        let ends = (!delay.is_zero()).then(|| tokio::time::Instant::now() + delay);
        Box::pin(async move {
            if let Some(ends) = ends {
                tokio::time::sleep_until(ends).await;
            }
            loop {
                let changed = shared.changed.notified();
                {
                    let mut state = shared.lock();
                    let dead = state.generation != generation || state.stopped;
                    if !dead && !hung.is_some_and(|fault| state.faults.is_active(fault)) {
                        let fails = state.faults.trigger(Fault::SyncError, &path).is_some();
                        return finish(&mut state, fails);
                    }
                }
                changed.await;
            }
        })
    }
}

impl State {
    fn end_incarnation(&mut self) {
        self.generation += 1;
        self.locks.clear();
        self.stop_at = None;
        self.stopped = false;
    }

    fn used(&self) -> u64 {
        self.tree.inodes().map(Inode::allocated).sum()
    }

    fn sync_delay(&mut self, path: &Path) -> Duration {
        let Some((min, max)) = self.faults.delay(path) else {
            return Duration::ZERO;
        };
        let spread = u64::try_from(max.saturating_sub(min).as_nanos()).unwrap_or(u64::MAX);
        min + Duration::from_nanos(self.rng.below(spread.saturating_add(1)))
    }

    /// Bytes by which the file may grow before the disk is full.
    fn free_bytes(&self) -> u64 {
        // The file sizes are only added up if the disk has a capacity limit.
        self.capacity
            .map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used()))
    }

    fn write(&mut self, inode: InodeId, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        let requested: u64 = bufs.iter().map(|buf| buf.len() as u64).sum();
        check_len(offset.saturating_add(requested))?;
        let free_bytes = self.free_bytes();
        let Self { tree, faults, .. } = self;
        let inode = tree.inode(inode);
        inode.counters.writes += 1;
        if faults.trigger(Fault::WriteError, &inode.path).is_some() {
            return Err(Errno::IO.into());
        }
        if offset + requested > inode.content().allocated()
            && faults.trigger(Fault::QuotaExceeded, &inode.path).is_some()
        {
            return Err(Errno::DQUOT.into());
        }
        let mut left = requested;
        let mut result = Ok(());
        if faults.trigger(Fault::ShortWrite, &inode.path).is_some() {
            left = requested / 2;
            result = Err(io::ErrorKind::WriteZero.into());
        }
        let content = inode.content();
        let lacking = (offset + left)
            .saturating_sub(content.allocated())
            .saturating_sub(free_bytes);
        if lacking > 0 {
            left = left.saturating_sub(lacking);
            result = Err(Errno::NOSPC.into());
        }
        let mut at = offset;
        for buf in bufs {
            let taken = usize::try_from(left).map_or(buf.len(), |left| left.min(buf.len()));
            content.write(buf.slice(..taken), at);
            at += taken as u64;
            left -= taken as u64;
        }
        inode.counters.bytes_written += at - offset;
        result
    }
}

/// A directory lock. It is released when it is dropped, or when the incarnation ends.
#[derive(Debug)]
struct SimLock {
    disk: SimDisk,
    directory: InodeId,
    number: u64,
}

impl DirLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let locks = &mut self.disk.lock().locks;
        // Lock numbers are never reused, so this cannot release a lock that a later incarnation holds.
        if locks.get(&self.directory) == Some(&self.number) {
            locks.remove(&self.directory);
        }
    }
}

fn check_len(len: u64) -> io::Result<()> {
    if len > FILE_MAX {
        return Err(Errno::FBIG.into());
    }
    Ok(())
}
