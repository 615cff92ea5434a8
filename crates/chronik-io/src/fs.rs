//! Files. [`Disk`] and [`File`] are what a node sees; [`RealDisk`] and, in simulation, `SimDisk`
//! stand behind them and pass one conformance suite.
//!
//! Reads and page-cache writes are synchronous calls; whatever waits for stable storage
//! ([`File::sync`], [`File::commit`], [`Disk::sync_dir`]) is a future, because it runs on a thread
//! of its own in the real world and in virtual time in the simulated one.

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
pub async fn open_patiently(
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

/// A wait for stable storage. Dropping it does not undo what was asked for.
pub type IoFuture<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'static>>;

/// How [`Disk::open`] opens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    ReadWrite,
    /// For reading and writing; made empty (mode 0640) if it is not there.
    CreateOrOpen,
    /// For reading and writing; must not exist yet.
    CreateNew,
}

/// One name in a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DirEntry {
    /// The name without its directory.
    pub name: String,
    /// Whether it is a directory itself.
    pub is_dir: bool,
    /// Bytes; 0 for a directory.
    pub len: u64,
}

/// Room on the filesystem that holds a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// Bytes an unprivileged process may still write.
    pub available: u64,
    /// Bytes in all.
    pub total: u64,
}

/// Held while this process owns a directory; released when dropped or when the process dies.
pub trait DirLock: Debug + Send + Sync {}

/// A filesystem. Names become durable by [`Disk::sync_dir`] of their directory, contents by
/// [`File::sync`]; a crash may keep or lose anything else.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Opens a file. Errors as the operating system's.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;
    /// Makes a directory and its parents (mode 0750); fine if it exists.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Unlinks a file; open handles go on working.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Renames, replacing a file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// The names in a directory, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Whether a file or directory is there.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Whether `path` is known to lead to nothing, or to another file than the open one.
    fn is_unlinked(&self, path: &Path, _file: &dyn File) -> bool {
        matches!(self.exists(path), Ok(false))
    }

    /// Makes the names in a directory durable.
    fn sync_dir(&self, path: &Path) -> IoFuture<()>;
    /// [`File::sync`] of every file, opened by this disk. Far cheaper than one by one when they are
    /// many.
    fn sync_files(&self, files: Vec<Arc<dyn File>>) -> IoFuture<()> {
        let waits: Vec<_> = files.iter().map(|file| file.sync()).collect();
        Box::pin(async move {
            for wait in waits {
                wait.await?;
            }
            Ok(())
        })
    }
    /// [`Disk::sync_files`] while clients wait: never queued behind background work.
    fn commit_files(&self, files: Vec<Arc<dyn File>>) -> IoFuture<()> {
        self.sync_files(files)
    }
    /// [`Disk::sync_dir`] of every directory; those that are not there are returned.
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
    /// Keeps the files of `dir` in `parent/name`, with `dir` a symbolic link to that. Without `parent`,
    /// brings them back from a directory called `name`; other links stay. Blocks, and survives a crash
    /// at any moment. Returns whether files were moved.
    fn relocate_dir(&self, _dir: &Path, parent: Option<&Path>, _name: &str) -> io::Result<bool> {
        parent.map_or(Ok(false), |_| Err(io::ErrorKind::Unsupported.into()))
    }
    /// Takes the exclusive lock of a directory; `WouldBlock` when another process has it.
    fn lock_dir(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
    /// How full the filesystem is.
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
    /// The descriptor of a file of the machine's; `None` for a simulated one.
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
    /// [`File::read_at`] if it need not wait for the device, else `None`, with `buf` in any state:
    /// the caller then reads where it may block.
    fn read_resident(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.read_at(buf, offset).map(Some)
    }
    /// [`File::read_at`] from the device, which neither uses nor fills the page cache. A plain read where
    /// the filesystem cannot do that, or if `offset` is not a multiple of 4,096.
    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read_at(buf, offset)
    }
    /// Whether all of a range is in the page cache now, without reading any of it. False where that
    /// cannot be told.
    fn is_resident(&self, _offset: u64, _len: usize) -> bool {
        false
    }
    /// From now on the file is appended to through this handle, which keeps track for [`File::is_as_written`]
    /// and [`Disk::space`].
    fn track_appends(&self) {}

    /// Whether the cached bytes from `offset` on are still those that this handle wrote, and were not read back from the
    /// device. False where that cannot be told.
    fn is_as_written(&self, _offset: u64) -> bool {
        false
    }

    /// [`File::read_resident`] within a range that [`File::is_resident`] has just confirmed, without asking again.
    fn read_confirmed(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.read_resident(buf, offset)
    }

    /// Tells it from the other files of its filesystem, whatever its name becomes; `None` where that
    /// is not known.
    fn identity(&self) -> Option<u64> {
        None
    }
    /// [`File::set_len`] to less, for a file of which [`crate::net::send_file`] has sent bytes behind
    /// `len`: sockets that still refer to them keep them as they are. A plain cut puts zeros into the rest
    /// of the page cache's piece (folio) that it goes through. Waits for the device.
    fn cut_sent(&self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }
    /// A range will be read soon: brings it into the page cache without waiting. A hint.
    fn will_need(&self, _offset: u64, _len: u64) {}
    /// Writes all of `bufs`, one after the other, into the page cache, with as few system calls
    /// as the platform allows. On an error an unknown part was written.
    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()>;
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// When it was last written, by the wall clock, to the second; `None` where that is not known.
    fn modified(&self) -> Option<Timestamp> {
        None
    }
    /// Cuts or extends (with zeros) to a length.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reserves blocks so that writing within `len` cannot run out of space. A shorter file
    /// becomes `len` long, reading as zeros.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Starts writing dirty pages of a range back, without waiting and without any promise.
    fn start_writeback(&self, offset: u64, len: u64);
    /// Like [`File::start_writeback`], but ready when the device has taken the pages, which makes nothing
    /// durable. An error counts as that of a sync, because the next sync may not report it again.
    fn write_back(&self, offset: u64, len: u64) -> IoFuture<()> {
        self.start_writeback(offset, len);
        Box::pin(std::future::ready(Ok(())))
    }
    /// `fdatasync`: what was written before the call is durable when the future is ready. It runs
    /// off the caller's thread. After an error nothing written since the last success may be
    /// believed, and the caller ends the process for what it covers.
    fn sync(&self) -> IoFuture<()>;
    /// [`File::write_at`] and then [`File::sync`], both off the caller's thread.
    fn commit(&self, bufs: Vec<Bytes>, offset: u64) -> IoFuture<()>;
    /// [`File::commit`] past the page cache, for bytes that nobody reads soon. A plain commit where the filesystem
    /// cannot do that, or unless `offset` and the length are multiples of 4,096.
    fn commit_uncached(&self, bufs: Vec<Bytes>, offset: u64) -> IoFuture<()> {
        self.commit(bufs, offset)
    }
    /// Takes the file's synced pages out of the page cache, without waiting. A hint.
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

/// Removes a file that only takes space. One that is missing, or that the filesystem refuses to remove, is no error.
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

/// Whether a deletion failed because of an owner, a mode, an attribute or a mount. If so, logs it.
pub fn log_refused_deletion(path: &Path, error: &io::Error) -> bool {
    let is_refused = matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ResourceBusy
    );
    if is_refused {
        let error = format!("cannot remove {}: {error}", path.display());
        tracing::warn!(event = "deletion_failed", %error, "the filesystem refuses a deletion, so its space is not freed; give the node's user the data directory with `chown -R`, and restart the node");
    }
    is_refused
}
