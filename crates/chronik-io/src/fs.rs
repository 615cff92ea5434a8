//! File access. A node uses the traits [`Disk`] and [`File`]. [`RealDisk`] and, in simulation, `SimDisk` implement
//! them, and pass the same conformance suite.
//!
//! Reads and writes to the page cache are synchronous calls. Operations that wait for stable storage ([`File::sync`],
//! [`File::commit`], [`Disk::sync_dir`]) return futures, because they run on a separate thread in production, and in
//! virtual time in simulation.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use chronik_types::Timestamp;

mod pool;
mod real;
#[cfg(any(feature = "sim", feature = "sim-disk"))]
pub mod sim;
mod sync_mark;

pub use real::RealDisk;
#[cfg(target_os = "linux")]
pub(crate) use real::direct::write_blocks;
#[cfg(any(feature = "sim", feature = "sim-disk"))]
pub use sim::SimDisk;
pub use sync_mark::SyncMark;

/// The pause before a file is opened again, after the process had no descriptor left.
pub const DESCRIPTOR_RETRY: std::time::Duration = std::time::Duration::from_millis(20);

/// Opens a file. While the process has no descriptor left, it waits for one.
pub async fn open_waiting_for_descriptor(
    disk: &dyn Disk,
    path: &Path,
    mode: OpenMode,
) -> io::Result<Arc<dyn File>> {
    loop {
        match disk.open(path, mode) {
            Err(error) if crate::is_too_many_open_files(&error) => {
                tokio::time::sleep(DESCRIPTOR_RETRY).await
            }
            opened => return opened,
        }
    }
}

/// A wait for stable storage. Dropping the future does not undo the operation.
pub type IoFuture<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'static>>;

/// The mode in which [`Disk::open`] opens a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    ReadWrite,
    /// For reading and writing; an empty file (mode 0640) is created if none exists.
    CreateOrOpen,
    /// For reading and writing; must not exist yet.
    CreateNew,
}

/// One entry of a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DirEntry {
    /// The name without its directory.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// The size in bytes; 0 for a directory.
    pub len: u64,
}

/// The disk space of the filesystem that holds a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// Bytes an unprivileged process may still write.
    pub available: u64,
    /// The total size in bytes.
    pub total: u64,
}

/// Held while this process owns a directory; released when dropped or when the process dies.
pub trait DirLock: Debug + Send + Sync {}

/// A filesystem. File names become durable through [`Disk::sync_dir`] on their directory, and file contents through
/// [`File::sync`]. A crash may keep or lose any change that was not synced.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Opens a file. The errors are those of the operating system.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;
    /// Creates a directory and its parents (mode 0750). Succeeds if the directory already exists.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Unlinks a file; open handles remain usable.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Renames, replacing a file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// The names in a directory, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Whether a file or directory exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Whether `path` is known not to exist, or to refer to a different file than the open one.
    fn is_unlinked(&self, path: &Path, _file: &dyn File) -> bool {
        matches!(self.exists(path), Ok(false))
    }

    /// Makes the names in a directory durable.
    fn sync_dir(&self, path: &Path) -> IoFuture<()>;
    /// Runs [`File::sync`] on every file, all of which this disk must have opened. For many files, this is far cheaper
    /// than syncing them one by one.
    fn sync_files(&self, files: Vec<Arc<dyn File>>) -> IoFuture<()> {
        let waits: Vec<_> = files.iter().map(|file| file.sync()).collect();
        Box::pin(async move {
            for wait in waits {
                wait.await?;
            }
            Ok(())
        })
    }
    /// Like [`Disk::sync_files`], for syncs that clients wait for. It is never queued behind background work.
    fn commit_files(&self, files: Vec<Arc<dyn File>>) -> IoFuture<()> {
        self.sync_files(files)
    }
    /// Runs [`Disk::sync_dir`] on every directory, and returns the directories that do not exist.
    fn sync_dirs(&self, dirs: Vec<PathBuf>) -> IoFuture<Vec<PathBuf>> {
        let waits: Vec<_> = dirs.iter().map(|dir| self.sync_dir(dir)).collect();
        Box::pin(async move {
            let mut missing = Vec::new();
            for (dir, wait) in dirs.into_iter().zip(waits) {
                match wait.await {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => missing.push(dir),
                    done => done?,
                }
            }
            Ok(missing)
        })
    }
    /// Moves the files of `dir` to `parent/name`, and makes `dir` a symbolic link to that directory. Without `parent`,
    /// moves the files back if `dir` links to a directory called `name`; any other link is left alone. The call blocks,
    /// and is safe against a crash at any moment. Returns whether files were moved.
    fn relocate_dir(&self, _dir: &Path, parent: Option<&Path>, _name: &str) -> io::Result<bool> {
        parent.map_or(Ok(false), |_| Err(io::ErrorKind::Unsupported.into()))
    }
    /// Takes the exclusive lock of a directory; `WouldBlock` when another process has it.
    fn lock_dir(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
    /// Returns the available and total space of the filesystem.
    fn space(&self, path: &Path) -> io::Result<Space>;
    /// How many more files the filesystem can hold, where it has such a limit.
    fn free_inodes(&self, _path: &Path) -> Option<u64> {
        None
    }

    /// The filesystem's kind, such as `ext4`, `tmpfs` or `nfs`, where it is known.
    fn kind(&self, path: &Path) -> Option<&'static str>;
}

/// An open file. All methods take positions: there is no cursor to share.
pub trait File: Debug + Send + Sync + 'static {
    /// The descriptor of a real file; `None` for a simulated one.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
    /// Reads up to `buf.len()` bytes; less only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// [`File::read_at`] into a new buffer.
    fn read_new(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        let mut buf = vec![0; len];
        let mut filled = 0;
        while filled < len {
            match self.read_at(&mut buf[filled..], offset + filled as u64)? {
                0 => break,
                n => filled += n,
            }
        }
        buf.truncate(filled);
        Ok(buf)
    }
    /// Like [`File::read_at`], but returns `None` if the read would wait for the device. The contents of `buf` are then
    /// unspecified, and the caller repeats the read on a thread that may block.
    fn read_resident(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.read_at(buf, offset).map(Some)
    }
    /// Like [`File::read_at`], but reads from the device, and neither uses nor fills the page cache. Falls back to a
    /// plain read if the filesystem cannot do that, or if `offset` is not a multiple of 4,096.
    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read_at(buf, offset)
    }
    /// Whether a range is entirely in the page cache now, without reading any of it. Returns false if that cannot be
    /// determined.
    fn is_resident(&self, _offset: u64, _len: usize) -> bool {
        false
    }
    /// Declares that the file is appended to through this handle from now on. The handle tracks the appends for
    /// [`File::is_as_written`] and [`Disk::space`].
    fn track_appends(&self) {}

    /// Whether the cached bytes from `offset` on are still those that this handle wrote, and were not read back from
    /// the device. Returns false if that cannot be determined.
    fn is_as_written(&self, _offset: u64) -> bool {
        false
    }

    /// Like [`File::read_resident`], within a range that [`File::is_resident`] has just confirmed, so the check is not
    /// repeated.
    fn read_confirmed(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.read_resident(buf, offset)
    }

    /// An id that distinguishes the file from all others on its filesystem, even after a rename; `None` if it is not
    /// known.
    fn identity(&self) -> Option<u64> {
        None
    }
    /// Shrinks a file like [`File::set_len`], for use when [`crate::net::send_file`] has sent bytes beyond `len`. A
    /// socket may still refer to those bytes in the page cache, and this method leaves them unchanged. A plain
    /// truncation would zero the rest of the page cache folio that contains `len`. Waits for the device.
    fn truncate_preserving_sent(&self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }
    /// Hints that a range will be read soon, so that the kernel loads it into the page cache. Does not wait.
    fn will_need(&self, _offset: u64, _len: u64) {}
    /// Writes all of `bufs`, one after the other, into the page cache, with as few system calls as the platform allows.
    /// After an error, an unknown part has been written.
    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()>;
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// The wall-clock time of the last write, to the second; `None` if it is not known.
    fn modified(&self) -> Option<Timestamp> {
        None
    }
    /// Sets what [`Self::modified`] returns until the next write. A failure is ignored, because the file then only
    /// looks newer than it should.
    fn set_modified(&self, _time: Timestamp) {}
    /// Truncates the file to `len`, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reserves blocks so that writing within `len` cannot run out of space. A shorter file
    /// becomes `len` long, reading as zeros.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Starts the writeback of a range's dirty pages, without waiting and without any guarantee.
    fn start_writeback(&self, offset: u64, len: u64);
    /// Runs `fdatasync` off the caller's thread: everything written before the call is durable when the future
    /// completes. After an error, nothing written since the last successful sync can be trusted, so the caller ends the
    /// process if it relies on that data.
    fn sync(&self) -> IoFuture<()>;
    /// [`File::write_at`] and then [`File::sync`], both off the caller's thread.
    fn commit(&self, bufs: Vec<Bytes>, offset: u64) -> IoFuture<()>;
    /// Like [`File::commit`], but bypasses the page cache, for bytes that will not be read soon. Falls back to a plain
    /// commit if the filesystem cannot do that, or if `offset` or the length is not a multiple of 4,096.
    fn commit_uncached(&self, bufs: Vec<Bytes>, offset: u64) -> IoFuture<()> {
        self.commit(bufs, offset)
    }
    /// Starts overwriting synced blocks without a change of thread. When the future completes, these bytes are durable,
    /// but no others need be. Several such writes may be in flight, and reach the device in any order.
    ///
    /// Returns `None`, and writes nothing, if that is not possible now; use [`File::commit_uncached`] then. Dropping
    /// the future may block until the write has ended.
    fn start_durable_write(&self, _bufs: &[Bytes], _offset: u64) -> Option<IoFuture<()>> {
        None
    }
    /// Hints that the file's synced pages can be dropped from the page cache. Does not wait.
    fn drop_cached(&self) {}
}

/// Reads exactly `len` bytes at `offset`, or fewer at the end of the file.
pub fn read_up_to(file: &dyn File, offset: u64, len: usize) -> io::Result<Bytes> {
    file.read_new(len, offset).map(Bytes::from)
}

/// Whether names in `dir` that differ only in case mean the same file. `name` is a lower-case name that exists there.
pub fn ignores_case(disk: &dyn Disk, dir: &Path, name: &str) -> bool {
    let other = name.to_ascii_uppercase();
    let is_listed = || {
        disk.list(dir)
            .is_ok_and(|entries| entries.iter().any(|entry| entry.name == other))
    };
    disk.exists(&dir.join(&other)).unwrap_or(false) && !is_listed()
}

/// Removes a file that is no longer needed. It is not an error if the file is missing, or if the filesystem refuses to
/// remove it.
pub fn remove_obsolete(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error)
            if error.kind() == io::ErrorKind::NotFound || log_refused_deletion(path, &error) =>
        {
            Ok(())
        }
        removed => removed,
    }
}

/// Whether a deletion failed because of the file's owner, mode or attributes, or because of a mount. If so, logs the
/// failure.
pub fn log_refused_deletion(path: &Path, error: &io::Error) -> bool {
    let is_refused = matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ResourceBusy
    );
    if is_refused {
        let error = format!("cannot remove {}: {error}", path.display());
        tracing::warn!(
            event = "deletion_failed",
            %error,
            "the filesystem refuses a deletion, so its space is not freed; give the node's user the data directory \
             with `chown -R`, and restart the node"
        );
    }
    is_refused
}
