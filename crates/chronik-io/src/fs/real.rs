//! The real filesystem, accessed through rustix.
//!
//! Calls that only touch the page cache run on the calling thread; calls that wait for the device run on the disk's
//! [`Pool`]. Every call is retried on EINTR, and a short write is continued until all bytes are written. Files are
//! created with mode 0640 and directories with 0750, subject to the umask. Many files on one local filesystem are
//! synced with a single `syncfs`. Because `syncfs` also writes unrelated dirty data, it is used only when it replaces
//! hundreds of device flushes. Support for macOS is best effort: `F_FULLFSYNC` replaces `fdatasync`, writeback is not
//! started early, and there is no check for whether a page is cached. Out of scope: io_uring.

use std::fs::{DirBuilder, OpenOptions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_types::Timestamp;
use rustix::buffer::spare_capacity;
use rustix::fs::{FallocateFlags, FlockOperation, Mode, OFlags};
use rustix::io::{Errno, retry_on_intr};

use super::pool::{Pool, Urgency};
use super::{DirEntry, DirLock, Disk, File, IoFuture, OpenMode, Space};

#[cfg(target_os = "linux")]
mod aio;
#[cfg(target_os = "linux")]
pub(super) mod direct;
#[cfg(target_os = "linux")]
mod page_cache;
#[cfg(target_os = "linux")]
mod preallocation;
#[cfg(target_os = "linux")]
mod provenance;
mod relocate;

/// The name of the lock file. A directory is locked by locking this file inside it.
const LOCK_FILE: &str = ".lock";
const FILE_MODE: u32 = 0o640;
const DIRECTORY_MODE: u32 = 0o750;
/// With at least this many files or directories, one `syncfs` is cheaper than syncing each of them. For 8,000 files of
/// 8 KiB it took 0.7 s instead of 1.9 s, and a tenth of the CPU time.
#[cfg(target_os = "linux")]
const SYNCFS_FILES_MIN: usize = 256;
/// The maximum number of threads that sync files in parallel when `syncfs` is not used.
#[cfg(target_os = "linux")]
const SYNC_THREADS_MAX: usize = 8;
/// The maximum number of buffers in one vectored call (`IOV_MAX` on Linux and macOS).
#[cfg(target_os = "linux")]
const BUFFERS_MAX: usize = 1024;
/// The number of zero bytes per write on a filesystem that lacks `fallocate`.
const ZEROS_LEN: usize = 1 << 20;

/// The files of this machine.
#[derive(Debug, Default)]
pub struct RealDisk {
    pool: Arc<Pool>,
    #[cfg(target_os = "linux")]
    direct_buffer: Arc<direct::Buffer>,
    #[cfg(target_os = "linux")]
    aio: Arc<aio::Aio>,
    #[cfg(target_os = "linux")]
    preallocation: Arc<preallocation::Preallocation>,
}

impl RealDisk {
    /// A view of the machine's filesystem. Its threads start when they are first needed.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

impl RealDisk {
    /// Runs background work that opens a file, and retries it for as long as it fails with "too many open files".
    fn run_with_descriptor<T: Send + 'static>(
        &self,
        work: impl Fn() -> io::Result<T> + Clone + Send + 'static,
    ) -> IoFuture<T> {
        let pool = Arc::clone(&self.pool);
        let mut attempt = pool.run(Urgency::Background, work.clone());
        Box::pin(async move {
            loop {
                match attempt.await {
                    Err(error) if crate::is_too_many_open_files(&error) => {
                        tokio::time::sleep(super::DESCRIPTOR_RETRY).await
                    }
                    done => return done,
                }
                attempt = pool.run(Urgency::Background, work.clone());
            }
        })
    }
}

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(FILE_MODE);
        match mode {
            OpenMode::Read => &mut options,
            OpenMode::ReadWrite => options.write(true),
            OpenMode::CreateOrOpen => options.write(true).create(true).truncate(false),
            OpenMode::CreateNew => options.write(true).create_new(true),
        };
        let file = loop {
            match options.open(path) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result?,
            }
        };
        // Opening a directory for reading succeeds, so without this check only the first read would fail.
        if mode == OpenMode::Read && file.metadata()?.is_dir() {
            return Err(Errno::ISDIR.into());
        }
        disable_read_ahead(&file);
        Ok(Arc::new(RealFile {
            fd: Arc::new(file.into()),
            pool: Arc::clone(&self.pool),
            #[cfg(target_os = "linux")]
            direct_buffer: Arc::clone(&self.direct_buffer),
            #[cfg(target_os = "linux")]
            aio: Arc::clone(&self.aio),
            #[cfg(target_os = "linux")]
            preallocation: Arc::clone(&self.preallocation),
            #[cfg(target_os = "linux")]
            direct: std::sync::OnceLock::new(),
            #[cfg(target_os = "linux")]
            provenance: std::sync::OnceLock::new(),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                Ok(metadata) => metadata,
                // The entry was removed after the directory was read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let is_dir = metadata.is_dir();
            entries.push(DirEntry {
                name: entry.file_name().to_string_lossy().into_owned(),
                is_dir,
                len: if is_dir { 0 } else { metadata.len() },
            });
        }
        entries.sort();
        Ok(entries)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        match std::fs::exists(path) {
            // A parent in the path is a file instead of a directory, so the path does not exist.
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
            result => result,
        }
    }

    fn is_unlinked(&self, path: &Path, file: &dyn File) -> bool {
        match (
            rustix::fs::stat(path),
            file.descriptor().map(rustix::fs::fstat),
        ) {
            (Ok(named), Some(Ok(open))) => {
                (named.st_dev, named.st_ino) != (open.st_dev, open.st_ino)
            }
            (named, _) => matches!(named, Err(Errno::NOENT | Errno::NOTDIR)),
        }
    }

    fn sync_dir(&self, path: &Path) -> IoFuture<()> {
        let path = path.to_path_buf();
        self.run_with_descriptor(move || sync_directory(&open_directory(&path)?))
    }

    fn sync_files(&self, files: Vec<Arc<dyn File>>) -> IoFuture<()> {
        self.pool
            .run(Urgency::Background, move || sync_or_evict(&files))
    }

    fn commit_files(&self, files: Vec<Arc<dyn File>>) -> IoFuture<()> {
        self.pool
            .run(Urgency::Commit, move || sync_or_evict(&files))
    }

    #[cfg(target_os = "linux")]
    fn sync_dirs(&self, dirs: Vec<PathBuf>) -> IoFuture<Vec<PathBuf>> {
        self.run_with_descriptor(move || sync_directories(dirs.clone()))
    }

    fn relocate_dir(&self, dir: &Path, parent: Option<&Path>, name: &str) -> io::Result<bool> {
        relocate::relocate(self, dir, parent, name)
    }

    fn lock_dir(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let file = path.join(LOCK_FILE);
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC;
        let mode = Mode::from_raw_mode(mode_bits(FILE_MODE));
        let fd = retry_on_intr(|| rustix::fs::open(&file, flags, mode))?;
        lock_exclusively(&fd)?;
        Ok(Box::new(RealLock { _fd: fd, file }))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let reported = || {
            let stat = retry_on_intr(|| rustix::fs::statvfs(path))?;
            Ok(Space {
                available: stat.f_bavail.saturating_mul(stat.f_frsize),
                total: stat.f_blocks.saturating_mul(stat.f_frsize),
            })
        };
        #[cfg(target_os = "linux")]
        return self.preallocation.space(path, reported);
        #[cfg(not(target_os = "linux"))]
        reported()
    }

    fn free_inodes(&self, path: &Path) -> Option<u64> {
        let stat = retry_on_intr(|| rustix::fs::statvfs(path)).ok()?;
        // Report free inodes only for these filesystems, because the others have no inode limit or report meaningless
        // numbers.
        (stat.f_files > 0 && matches!(kind_of(path), Some("ext4" | "xfs" | "tmpfs" | "overlayfs")))
            .then_some(stat.f_favail)
    }

    fn kind(&self, path: &Path) -> Option<&'static str> {
        kind_of(path)
    }
}

/// An open file. The descriptor is shared with the jobs in flight, so that dropping the handle does not close it while
/// they use it.
#[derive(Debug)]
struct RealFile {
    fd: Arc<OwnedFd>,
    pool: Arc<Pool>,
    #[cfg(target_os = "linux")]
    direct_buffer: Arc<direct::Buffer>,
    #[cfg(target_os = "linux")]
    aio: Arc<aio::Aio>,
    #[cfg(target_os = "linux")]
    preallocation: Arc<preallocation::Preallocation>,
    /// The state for `O_DIRECT` writes. It is created on first use, because few files need it.
    #[cfg(target_os = "linux")]
    direct: std::sync::OnceLock<Arc<direct::Direct>>,
    /// Tracks which pages have stayed in the page cache since they were written. Set by [`File::track_appends`].
    #[cfg(target_os = "linux")]
    provenance: std::sync::OnceLock<provenance::Provenance>,
}

impl RealFile {
    /// Records an upcoming read for the tracking of evicted pages, so it must be called before each read. Returns false
    /// if the range is known not to be in the page cache.
    #[cfg(target_os = "linux")]
    fn note_read(&self, offset: u64, len: u64) -> bool {
        self.provenance
            .get()
            .is_none_or(|provenance| provenance.check_read(&self.fd, offset, len))
    }

    #[cfg(not(target_os = "linux"))]
    fn note_read(&self, _offset: u64, _len: u64) -> bool {
        true
    }
}

impl File for RealFile {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.fd.as_fd())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.note_read(offset, buf.len() as u64);
        let mut filled = 0;
        while filled < buf.len() {
            let at = offset + filled as u64;
            match retry_on_intr(|| rustix::io::pread(&self.fd, &mut buf[filled..], at))? {
                0 => break,
                n => filled += n,
            }
        }
        Ok(filled)
    }

    fn read_resident(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        if !self.note_read(offset, buf.len() as u64) {
            return Ok(None);
        }
        self.read_confirmed(buf, offset)
    }

    fn read_confirmed(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        let read = read_resident(&self.fd, buf, offset)?;
        #[cfg(target_os = "linux")]
        if let Some(provenance) = self.provenance.get().filter(|_| read.is_none()) {
            provenance.note_miss(offset + buf.len() as u64);
        }
        Ok(read)
    }

    #[cfg(target_os = "linux")]
    fn track_appends(&self) {
        if rustix::fs::fstatfs(&self.fd).is_ok_and(|stat| name_of(&stat) == Some("xfs")) {
            self.preallocation.add(&self.fd);
        }
        if let Some(provenance) = provenance::Provenance::new(&self.fd) {
            self.provenance.get_or_init(|| provenance);
        }
    }

    #[cfg(target_os = "linux")]
    fn is_as_written(&self, offset: u64) -> bool {
        self.provenance
            .get()
            .is_some_and(|provenance| provenance.is_as_written(&self.fd, offset))
    }

    #[cfg(target_os = "linux")]
    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        match page_cache::read_direct(&self.fd, buf, offset)? {
            Some(read) => Ok(read),
            None => self.read_at(buf, offset),
        }
    }

    #[cfg(target_os = "linux")]
    fn is_resident(&self, offset: u64, len: usize) -> bool {
        page_cache::is_resident(&self.fd, offset, len)
    }

    fn identity(&self) -> Option<u64> {
        Some(rustix::fs::fstat(&self.fd).ok()?.st_ino)
    }

    #[cfg(target_os = "linux")]
    fn truncate_preserving_sent(&self, len: u64) -> io::Result<()> {
        page_cache::detach(&self.fd, len)?;
        self.set_len(len)
    }

    #[cfg(target_os = "linux")]
    fn will_need(&self, offset: u64, len: u64) {
        /// The size of each read-ahead request, which is a device's default read-ahead size. A longer range is
        /// requested in several steps, because Linux would shorten one large request to that size.
        const STEP: u64 = 128 << 10;
        self.note_read(offset, len);
        for done in (0..len.div_ceil(STEP)).map(|step| step * STEP) {
            let len = std::num::NonZeroU64::new(STEP.min(len - done));
            // This is only a hint, so a failure is harmless.
            let _ = rustix::fs::fadvise(&self.fd, offset + done, len, rustix::fs::Advice::WillNeed);
        }
    }

    /// Reads into a new buffer without zeroing it first.
    fn read_new(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        self.note_read(offset, len as u64);
        let mut buf = Vec::with_capacity(len);
        while buf.len() < len {
            let at = offset + buf.len() as u64;
            if retry_on_intr(|| rustix::io::pread(&self.fd, spare_capacity(&mut buf), at))? == 0 {
                break;
            }
        }
        buf.truncate(len);
        Ok(buf)
    }

    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        write_all(&self.fd, bufs, offset)
    }

    fn len(&self) -> io::Result<u64> {
        len_of(&self.fd)
    }

    fn modified(&self) -> Option<Timestamp> {
        let stat = rustix::fs::fstat(&self.fd).ok()?;
        Some(Timestamp::from_millis(stat.st_mtime.checked_mul(1000)?))
    }

    fn set_modified(&self, time: Timestamp) {
        use rustix::fs::{Timespec, Timestamps, UTIME_OMIT};
        let times = Timestamps {
            last_access: Timespec {
                tv_sec: 0,
                tv_nsec: UTIME_OMIT,
            },
            last_modification: Timespec {
                tv_sec: time.as_millis().div_euclid(1000),
                tv_nsec: 0,
            },
        };
        let _ = rustix::fs::futimens(&self.fd, &times);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        Ok(retry_on_intr(|| rustix::fs::ftruncate(&self.fd, len))?)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        // Skip `fallocate` in two cases: Linux rejects an empty range, and on macOS rustix would truncate a longer file
        // to `len`.
        if len == 0 || (cfg!(target_os = "macos") && len_of(&self.fd)? >= len) {
            return Ok(());
        }
        match retry_on_intr(|| rustix::fs::fallocate(&self.fd, FallocateFlags::empty(), 0, len)) {
            Err(errno) if is_unsupported(errno) => write_zeros(&self.fd, len),
            // macOS reserves the blocks without extending the file.
            Ok(()) if len_of(&self.fd)? < len => self.set_len(len),
            result => Ok(result?),
        }
    }

    fn start_writeback(&self, offset: u64, len: u64) {
        let fd = Arc::clone(&self.fd);
        // Run this on the pool, because `sync_file_range` blocks when the device's queue is full, and the caller must
        // not block.
        self.pool.hint(move || start_writeback(&fd, offset, len));
    }

    fn sync(&self) -> IoFuture<()> {
        let fd = Arc::clone(&self.fd);
        self.pool.run(Urgency::Background, move || {
            sync_data(&fd).inspect_err(|_| evict(&fd))
        })
    }

    fn commit(&self, bufs: Vec<Bytes>, offset: u64) -> IoFuture<()> {
        let fd = Arc::clone(&self.fd);
        self.pool.run(Urgency::Commit, move || {
            write_all(&fd, &bufs, offset)?;
            sync_data(&fd).inspect_err(|_| evict(&fd))
        })
    }

    #[cfg(target_os = "linux")]
    fn commit_uncached(&self, bufs: Vec<Bytes>, offset: u64) -> IoFuture<()> {
        let fd = Arc::clone(&self.fd);
        let buffer = Arc::clone(&self.direct_buffer);
        let direct = Arc::clone(self.direct.get_or_init(Arc::default));
        self.pool.run(Urgency::Commit, move || {
            if !direct.write(&fd, &buffer, &bufs, offset)? {
                write_all(&fd, &bufs, offset)?;
            }
            sync_data(&fd)
        })
    }

    #[cfg(target_os = "linux")]
    fn start_durable_write(&self, bufs: &[Bytes], offset: u64) -> Option<IoFuture<()>> {
        let fd = self.direct.get()?.for_asynchronous_write(bufs, offset)?;
        self.aio.submit(fd.as_fd(), bufs, offset)
    }

    #[cfg(target_os = "linux")]
    fn drop_cached(&self) {
        let fd = Arc::clone(&self.fd);
        self.pool.hint(move || {
            // This is only a hint: if it fails, the pages just stay in memory.
            let _ = rustix::fs::fadvise(&fd, 0, None, rustix::fs::Advice::DontNeed);
        });
    }
}

/// A directory lock. The kernel releases it when the descriptor is closed.
#[derive(Debug)]
struct RealLock {
    _fd: OwnedFd,
    // Only the `Debug` output uses this field.
    #[allow(dead_code)]
    file: PathBuf,
}

impl DirLock for RealLock {}

/// Whether a sandbox (gVisor, seccomp) or the filesystem lacks a system call or one of its flags.
fn is_unsupported(errno: Errno) -> bool {
    // Both ENOTSUP and EOPNOTSUPP are listed, because they are different numbers on macOS (on Linux they are the same).
    [
        Errno::NOSYS,
        Errno::NOTSUP,
        Errno::OPNOTSUPP,
        Errno::PERM,
        Errno::INVAL,
    ]
    .contains(&errno)
}

/// Locks the file with `flock`, or with a POSIX record lock if `flock` is not supported. Fails with `WouldBlock` if the
/// file is already locked.
fn lock_exclusively(fd: &OwnedFd) -> io::Result<()> {
    let operation = FlockOperation::NonBlockingLockExclusive;
    match retry_on_intr(|| rustix::fs::flock(fd, operation)) {
        Err(errno) if errno == Errno::NOLCK || is_unsupported(errno) => {}
        locked => return Ok(locked?),
    }
    match retry_on_intr(|| rustix::fs::fcntl_lock(fd, operation)) {
        Err(Errno::ACCESS) => Err(Errno::AGAIN.into()),
        locked => Ok(locked?),
    }
}

#[cfg(target_os = "linux")]
fn write_all(fd: &OwnedFd, bufs: &[Bytes], mut offset: u64) -> io::Result<()> {
    use std::io::IoSlice;

    let non_empty = || bufs.iter().filter(|buf| !buf.is_empty());
    // A typical group commit has only a few buffers, so avoid a heap allocation for them.
    let mut few = [IoSlice::new(&[]); 16];
    let mut many;
    let mut rest: &mut [IoSlice<'_>] = if bufs.len() <= few.len() {
        let mut count = 0;
        for buf in non_empty() {
            few[count] = IoSlice::new(buf);
            count += 1;
        }
        &mut few[..count]
    } else {
        many = non_empty().map(|buf| IoSlice::new(buf)).collect::<Vec<_>>();
        &mut many
    };
    while !rest.is_empty() {
        let now = rest.len().min(BUFFERS_MAX);
        let written = retry_on_intr(|| rustix::io::pwritev(fd, &rest[..now], offset))?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        offset += written as u64;
        IoSlice::advance_slices(&mut rest, written);
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn write_all(fd: &OwnedFd, bufs: &[Bytes], mut offset: u64) -> io::Result<()> {
    for buf in bufs {
        let mut rest = &buf[..];
        while !rest.is_empty() {
            let written = retry_on_intr(|| rustix::io::pwrite(fd, rest, offset))?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            offset += written as u64;
            rest = &rest[written..];
        }
    }
    Ok(())
}

/// Allocates blocks by appending zeros until the file is `len` bytes long. It does not fill holes in the existing part,
/// because the files that Chronik preallocates have none.
fn write_zeros(fd: &OwnedFd, len: u64) -> io::Result<()> {
    let zeros = Bytes::from(vec![0; ZEROS_LEN]);
    let mut at = len_of(fd)?;
    while at < len {
        let chunk_len = usize::try_from(len - at).map_or(ZEROS_LEN, |left| left.min(ZEROS_LEN));
        write_all(fd, &[zeros.slice(..chunk_len)], at)?;
        at += chunk_len as u64;
    }
    Ok(())
}

fn len_of(fd: &OwnedFd) -> io::Result<u64> {
    let size = retry_on_intr(|| rustix::fs::fstat(fd))?.st_size;
    u64::try_from(size).map_err(io::Error::other)
}

#[cfg(target_os = "linux")]
fn read_resident(fd: &OwnedFd, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
    use rustix::io::ReadWriteFlags;
    use std::io::IoSliceMut;

    let mut filled = 0;
    while filled < buf.len() {
        let at = offset + filled as u64;
        let mut rest = [IoSliceMut::new(&mut buf[filled..])];
        match retry_on_intr(|| rustix::io::preadv2(fd, &mut rest, at, ReadWriteFlags::NOWAIT)) {
            Ok(0) => break,
            Ok(n) => filled += n,
            // tmpfs and overlayfs may not support `RWF_NOWAIT`. In that case, use a plain read if the pages are cached.
            Err(errno)
                if is_unsupported(errno) && page_cache::is_resident(fd, at, rest[0].len()) =>
            {
                return Ok(Some(
                    filled + retry_on_intr(|| rustix::io::preadv(fd, &mut rest, at))?,
                ));
            }
            // The pages are not cached, or the filesystem cannot report whether they are. The caller has to read them
            // on a thread that may block.
            Err(errno) if errno == Errno::AGAIN || is_unsupported(errno) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Some(filled))
}

#[cfg(not(target_os = "linux"))]
fn read_resident(_fd: &OwnedFd, _buf: &mut [u8], _offset: u64) -> io::Result<Option<usize>> {
    Ok(None)
}

#[cfg(not(target_vendor = "apple"))]
fn sync_data(fd: impl AsFd) -> io::Result<()> {
    match retry_on_intr(|| rustix::fs::fdatasync(&fd)) {
        // Falls back to `fsync` only if `fdatasync` did not run at all, because a second sync would hide the failure of
        // the first.
        Err(Errno::NOSYS) => Ok(retry_on_intr(|| rustix::fs::fsync(&fd))?),
        synced => Ok(synced?),
    }
}

/// Syncs with `F_FULLFSYNC`, because macOS has no `fdatasync` and its `fsync` does not flush the device's cache.
#[cfg(target_vendor = "apple")]
fn sync_data(fd: impl AsFd) -> io::Result<()> {
    match retry_on_intr(|| rustix::fs::fcntl_fullfsync(&fd)) {
        // Network and FUSE filesystems may have only `fsync`.
        Err(errno) if errno == Errno::NOTTY || is_unsupported(errno) => {
            Ok(retry_on_intr(|| rustix::fs::fsync(&fd))?)
        }
        synced => Ok(synced?),
    }
}

/// Writes every file to its device, and then flushes each device's cache once. The flush is the slow part on macOS.
#[cfg(not(target_os = "linux"))]
fn sync_descriptors(files: &[Arc<dyn File>]) -> io::Result<()> {
    let mut by_device = std::collections::BTreeMap::new();
    for file in files {
        let fd = file
            .descriptor()
            .ok_or_else(|| io::Error::other("the file belongs to a different disk"))?;
        retry_on_intr(|| rustix::fs::fsync(fd))?;
        by_device.insert(rustix::fs::fstat(fd)?.st_dev, fd);
    }
    by_device.values().try_for_each(sync_data)
}

/// Drops a file's pages from the page cache. This is needed after a failed sync, because Linux keeps the unwritten
/// pages and marks them clean. A restarted node would mistake them for the disk's contents, and no later sync would
/// write them.
fn evict(fd: impl AsFd) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(fd, 0, None, rustix::fs::Advice::DontNeed);
    #[cfg(not(target_os = "linux"))]
    let _ = fd;
}

fn sync_or_evict(files: &[Arc<dyn File>]) -> io::Result<()> {
    sync_descriptors(files).inspect_err(|_| {
        files
            .iter()
            .filter_map(|file| file.descriptor())
            .for_each(evict)
    })
}

fn open_directory(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(retry_on_intr(|| {
        rustix::fs::open(path, flags, Mode::empty())
    })?)
}

fn sync_directory(fd: &OwnedFd) -> io::Result<()> {
    match retry_on_intr(|| rustix::fs::fsync(fd)) {
        // Treat this as success, because the filesystem cannot sync directories at all (SMB, some FUSE filesystems).
        Err(errno) if [Errno::INVAL, Errno::NOTSUP, Errno::OPNOTSUPP].contains(&errno) => Ok(()),
        synced => Ok(synced?),
    }
}

/// Makes files durable. They may be on several filesystems, because a partition's directory may be a symbolic link.
#[cfg(target_os = "linux")]
fn sync_descriptors(files: &[Arc<dyn File>]) -> io::Result<()> {
    let no_descriptor = || io::Error::other("the file belongs to a different disk");
    let fds = files
        .iter()
        .map(|file| file.descriptor().ok_or_else(no_descriptor));
    let fds = fds.collect::<io::Result<Vec<_>>>()?;
    if fds.len() < SYNCFS_FILES_MIN {
        return sync_in_parallel(&fds);
    }
    let mut by_device = std::collections::BTreeMap::<_, Vec<_>>::new();
    for fd in fds {
        by_device
            .entry(rustix::fs::fstat(fd)?.st_dev)
            .or_default()
            .push(fd);
    }
    by_device
        .values()
        .try_for_each(|fds| sync_on_one_filesystem(fds))
}

#[cfg(target_os = "linux")]
fn sync_on_one_filesystem(fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    if fds.len() < SYNCFS_FILES_MIN / 2 || !sync_filesystem(fds[0])? {
        return sync_in_parallel(fds);
    }
    // `syncfs` does not report errors per file (and before Linux 5.8 reports no write errors at all), so each file is
    // checked.
    fds.iter().try_for_each(|fd| check_written_back(*fd))?;
    // Finish with one `fdatasync` to flush the device's cache. On XFS, `syncfs` may skip that flush when the XFS log
    // has no new entries.
    sync_data(fds[0])
}

/// Syncs several files in a way that needs few commits of the filesystem's journal. Sequential `fdatasync` calls would
/// each need their own commit. So this first writes the data of all files to the device, and then runs the syncs in
/// parallel. If more data is appended in the meantime, the parallel syncs can share the commit for that data too.
#[cfg(target_os = "linux")]
fn sync_in_parallel(fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    if let [fd] = fds {
        return sync_data(fd);
    }
    let start = |fd: &BorrowedFd<'_>| sync_range(*fd, (0, 0), libc::SYNC_FILE_RANGE_WRITE);
    fds.iter().try_for_each(start)?;
    fds.iter().try_for_each(|fd| check_written_back(*fd))?;
    let threads = fds.len().div_ceil(2).min(SYNC_THREADS_MAX);
    crate::task::map_in_parallel(fds, threads, |fd| sync_data(fd)).map(drop)
}

/// Runs `syncfs`, and repeats it once after an error, because the first call may report an earlier write error of
/// another program. Returns false if the system has no `syncfs`, or if it is not known to make files durable on this
/// filesystem (FUSE does not forward it).
#[cfg(target_os = "linux")]
fn sync_filesystem(on: BorrowedFd<'_>) -> io::Result<bool> {
    let kind = retry_on_intr(|| rustix::fs::fstatfs(on))
        .ok()
        .and_then(|stat| name_of(&stat));
    if !matches!(kind, Some("ext4" | "xfs" | "btrfs")) {
        return Ok(false);
    }
    let sync = || retry_on_intr(|| rustix::fs::syncfs(on));
    match sync().or_else(|_| sync()) {
        Err(errno) if is_unsupported(errno) => Ok(false),
        done => Ok(done.map(|()| true)?),
    }
}

/// Waits for the file's pages that are being written. Fails if a writeback has failed since the last check through this
/// descriptor.
#[cfg(target_os = "linux")]
fn check_written_back(fd: BorrowedFd<'_>) -> io::Result<()> {
    sync_range(fd, (0, 0), libc::SYNC_FILE_RANGE_WAIT_BEFORE)
}

/// Calls `sync_file_range` for an offset and a length, or `fdatasync` if the filesystem does not support it.
#[cfg(target_os = "linux")]
fn sync_range(fd: BorrowedFd<'_>, (offset, len): (i64, i64), flags: u32) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;

    // SAFETY: the descriptor is open while it is borrowed, and the call takes no pointers.
    #[allow(unsafe_code)]
    let call = |flags| match unsafe { libc::sync_file_range(fd.as_raw_fd(), offset, len, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    };
    // Decide whether an error means that `sync_file_range` is unsupported or that a write failed. The kernel reports a
    // write error only once, so falling back to `fdatasync` would hide it. A second call without flags distinguishes
    // the two, because such a call never reports a write error. ENOSYS needs no second call: gVisor lacks only some of
    // the flags, so the second call would succeed there.
    let is_missing = |errno| errno == Errno::NOSYS || (is_unsupported(errno) && call(0).is_err());
    loop {
        match call(flags) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if Errno::from_io_error(&error).is_some_and(is_missing) => {
                return sync_data(fd);
            }
            done => return done,
        }
    }
}

/// Makes the entries of directories durable. Returns the directories that do not exist.
#[cfg(target_os = "linux")]
fn sync_directories(dirs: Vec<PathBuf>) -> io::Result<Vec<PathBuf>> {
    let is_many = dirs.len() >= SYNCFS_FILES_MIN;
    let mut missing = Vec::new();
    let mut synced_devices = Vec::new();
    for dir in dirs {
        let done = open_directory(&dir).and_then(|fd| {
            let device = rustix::fs::fstat(&fd)?.st_dev;
            if synced_devices.contains(&device) {
                return Ok(());
            }
            if is_many && sync_filesystem(fd.as_fd())? {
                synced_devices.push(device);
            }
            // This is needed even after `syncfs`, because only `fsync` reports an aborted filesystem journal.
            sync_directory(&fd)
        });
        match done {
            Err(error) if error.kind() == io::ErrorKind::NotFound => missing.push(dir),
            done => done?,
        }
    }
    Ok(missing)
}

/// Turns off the kernel's automatic read-ahead, which may read 8 MiB at once and so delay a sync of the journal.
/// Readers know how much data they need, and request read-ahead explicitly with [`File::will_need`].
#[cfg(target_os = "linux")]
fn disable_read_ahead(file: &std::fs::File) {
    // This is only a hint: a failure costs nothing but latency.
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::Random);
}

#[cfg(not(target_os = "linux"))]
fn disable_read_ahead(_file: &std::fs::File) {}

#[cfg(target_os = "linux")]
fn start_writeback(fd: &OwnedFd, offset: u64, len: u64) {
    use std::os::fd::AsRawFd as _;

    let (Ok(offset), Ok(len)) = (i64::try_from(offset), i64::try_from(len)) else {
        return;
    };
    // SAFETY: the descriptor is open while `fd` is borrowed, and the call takes no pointers.
    #[allow(unsafe_code)]
    let result =
        unsafe { libc::sync_file_range(fd.as_raw_fd(), offset, len, libc::SYNC_FILE_RANGE_WRITE) };
    // A failure only means that the later sync has more to write. Without the WAIT flags this call does not consume
    // write errors, so the sync still reports them.
    let _ = result;
}

#[cfg(not(target_os = "linux"))]
fn start_writeback(_fd: &OwnedFd, _offset: u64, _len: u64) {}

/// Converts a file mode to `mode_t`, which is narrower than 32 bits on macOS.
#[allow(clippy::unnecessary_cast, clippy::cast_possible_truncation)]
fn mode_bits(mode: u32) -> rustix::fs::RawMode {
    mode as rustix::fs::RawMode
}

#[cfg(target_os = "linux")]
fn kind_of(path: &Path) -> Option<&'static str> {
    name_of(&retry_on_intr(|| rustix::fs::statfs(path)).ok()?)
}

#[cfg(target_os = "linux")]
fn name_of(stat: &rustix::fs::StatFs) -> Option<&'static str> {
    // The field's type differs between architectures; the magic numbers are 32 bits.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let magic = stat.f_type as u32;
    Some(match magic {
        0x0000_ef53 => "ext4",
        0x5846_5342 => "xfs",
        0x9123_683e => "btrfs",
        0x2fc1_2fc1 => "zfs",
        0xf2f5_2010 => "f2fs",
        0xca45_1a4e => "bcachefs",
        0x0102_1994 => "tmpfs",
        0x8584_58f6 => "ramfs",
        0x794c_7630 => "overlayfs",
        0x6573_5546 => "fuse",
        0x0000_6969 => "nfs",
        0x0000_517b | 0xfe53_4d42 | 0xff53_4d42 => "smb",
        0x00c3_6400 => "ceph",
        0x0102_1997 => "9p",
        _ => return None,
    })
}

#[cfg(target_os = "macos")]
fn kind_of(path: &Path) -> Option<&'static str> {
    crate::macos::filesystem(&retry_on_intr(|| rustix::fs::statfs(path)).ok()?)
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
fn kind_of(_path: &Path) -> Option<&'static str> {
    None
}
