//! A store in a directory.
//!
//! Each request runs on its own thread, so a hung mount does not block a thread pool. A request that hangs times out,
//! but its thread keeps running. This module limits the number of such abandoned threads; callers must limit the number
//! of requests that have not timed out. Out of scope: retries.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::{ObjectStore, Visitor};
use crate::Rng;
use crate::fs::IoFuture;

/// The extension of an object while it is being written.
const PARTIAL: &str = "partial";
/// The mode of directories. Files get the same mode without the execute bits.
const PRIVATE_MODE: u32 = 0o700;
const SHARED_MODE: u32 = 0o770;
/// A partial file that has not changed for this long is considered abandoned by its writer.
const ABANDONED: Duration = Duration::from_secs(3_600);
/// The timeout of a request. For a write, it is extended by the time needed to transfer the data at
/// [`WRITE_BYTES_PER_SECOND_MIN`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const WRITE_BYTES_PER_SECOND_MIN: usize = 512 << 10;
/// The timeout of a scan. It is long, because a listing may have millions of names.
const SCAN_TIMEOUT: Duration = Duration::from_secs(900);
/// The memory budget for requests that have timed out but whose threads still hang. Each such request counts as at
/// least [`GIVEN_UP_BYTES_MIN`].
const GIVEN_UP_BYTES_MAX: u32 = 64 << 20;
const GIVEN_UP_BYTES_MIN: u32 = GIVEN_UP_BYTES_MAX / 256;

/// The timeout of a request, and the memory that its thread holds after the timeout.
#[derive(Clone, Copy)]
struct Limit {
    time: Duration,
    bytes: usize,
}

impl Limit {
    const SMALL: Self = Self {
        time: REQUEST_TIMEOUT,
        bytes: 0,
    };
    const SCAN: Self = Self {
        time: SCAN_TIMEOUT,
        bytes: 0,
    };

    const fn of_write(bytes: usize) -> Self {
        let transfer = Duration::from_secs((bytes / WRITE_BYTES_PER_SECOND_MIN) as u64);
        Self {
            time: REQUEST_TIMEOUT.saturating_add(transfer),
            bytes,
        }
    }
}

/// The side of a request that waits for its thread. When the caller stops waiting, the thread is charged to the memory
/// budget of [`GIVEN_UP_BYTES_MAX`].
struct Caller {
    share: Arc<OnceLock<OwnedSemaphorePermit>>,
    given_up: Arc<Semaphore>,
    bytes: u32,
}

impl Caller {
    async fn wait_for_share(&self) {
        if let Ok(permit) = Arc::clone(&self.given_up)
            .acquire_many_owned(self.bytes)
            .await
        {
            drop(self.share.set(permit));
        }
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        if self.share.get().is_none()
            && let Ok(permit) = Arc::clone(&self.given_up).try_acquire_many_owned(self.bytes)
        {
            drop(self.share.set(permit));
        }
    }
}

#[derive(Debug)]
pub(super) struct Directory {
    root: PathBuf,
    /// Whether the root directory has ever been seen to exist. If it disappears later, it is not created again, because
    /// its volume may have been unmounted.
    has_existed: Arc<AtomicBool>,
    given_up: Arc<Semaphore>,
    /// Set if the directory is shared with other programs. The generator gives each partial file a unique name, because
    /// several processes may write the same key.
    shared: Option<Rng>,
}

impl Directory {
    pub(super) fn shared(root: PathBuf) -> Self {
        Self {
            shared: Some(Rng::from_entropy()),
            ..Self::new(root)
        }
    }

    pub(super) fn new(root: PathBuf) -> Self {
        Self {
            root,
            has_existed: Arc::default(),
            given_up: Arc::new(Semaphore::new(GIVEN_UP_BYTES_MAX as usize)),
            shared: None,
        }
    }

    fn run<T: Send + 'static>(
        &self,
        key: &str,
        limit: Limit,
        request: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> IoFuture<T> {
        let path = self.root.join(key);
        let (reply, result) = oneshot::channel();
        let root = self.root.clone();
        let has_existed = Arc::clone(&self.has_existed);
        let checked = move || {
            let exists = root.try_exists()?;
            if has_existed.fetch_or(exists, Relaxed) && !exists {
                return Err(io::Error::other(
                    "the store's directory is gone; mount or create it",
                ));
            }
            request(&path)
        };
        let bytes = u32::try_from(limit.bytes).unwrap_or(u32::MAX);
        let caller = Caller {
            share: Arc::default(),
            given_up: Arc::clone(&self.given_up),
            bytes: bytes.clamp(GIVEN_UP_BYTES_MIN, GIVEN_UP_BYTES_MAX),
        };
        let share = Arc::clone(&caller.share);
        let spawned =
            crate::thread::spawn("remote-store", move || drop((reply.send(checked()), share)));
        let give_up = async move {
            tokio::time::sleep(limit.time).await;
            caller.wait_for_share().await;
            io::Error::new(
                ErrorKind::TimedOut,
                "the store's directory does not respond",
            )
        };
        Box::pin(async move {
            spawned?;
            tokio::select! {
                biased;
                result = result => result.map_err(io::Error::other)?,
                error = give_up => Err(error),
            }
        })
    }

    /// Writes an object to a partial file. `publish` then gives the complete file its final name.
    fn store(
        &self,
        key: &str,
        parts: Vec<Bytes>,
        publish: fn(&Path, &Path) -> io::Result<()>,
    ) -> IoFuture<()> {
        let root = self.root.clone();
        let has_existed = Arc::clone(&self.has_existed);
        let limit = Limit::of_write(parts.iter().map(Bytes::len).sum());
        let (mode, extension) = match &self.shared {
            Some(rng) => (SHARED_MODE, format!("{:016x}.{PARTIAL}", rng.next_u64())),
            None => (PRIVATE_MODE, PARTIAL.to_owned()),
        };
        self.run(key, limit, move |path| {
            let parent = parent(path)?;
            let partial = path.with_extension(extension);
            let has_root = has_existed.load(Relaxed);
            create_dirs(parent, has_root.then_some(&*root), mode)?;
            if !has_root && mode == PRIVATE_MODE {
                tracing::warn!(
                    event = "remote_directory_created",
                    path = %root.display(),
                    "the backup's directory did not exist and was created; check chronik.remote.url, and that its \
                     volume is mounted"
                );
            }
            let written = write(&partial, &parts, mode).and_then(|()| publish(&partial, path));
            if written.is_err() {
                // The partial file is removed, because on a full volume each attempt would otherwise leave one behind.
                let _ = fs::remove_file(&partial);
            }
            written.and_then(|()| sync_dir(parent))
        })
    }
}

impl ObjectStore for Directory {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        self.store(key, parts, |partial, path| fs::rename(partial, path))
    }

    /// Publishes the file with a hard link, which unlike a rename fails if the name exists, even over NFS.
    fn create(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        self.store(key, parts, |partial, path| {
            fs::hard_link(partial, path).and_then(|()| fs::remove_file(partial))
        })
    }

    fn get(&self, key: &str, range: Range<u64>) -> IoFuture<Bytes> {
        self.run(key, Limit::SMALL, move |path| {
            let file = File::open(path)?;
            let end = range.end.min(file.metadata()?.len());
            let len = usize::try_from(end.saturating_sub(range.start));
            let mut bytes = vec![0; len.map_err(io::Error::other)?];
            file.read_exact_at(&mut bytes, range.start)?;
            Ok(bytes.into())
        })
    }

    fn list(&self, prefix: &str) -> IoFuture<Vec<String>> {
        self.run(prefix, Limit::SMALL, |path| {
            let mut names = Vec::new();
            scan(path, |name| names.push(name.to_owned())).map(|()| names)
        })
    }

    fn scan(&self, prefix: &str, visit: Visitor) -> IoFuture<()> {
        self.run(prefix, Limit::SCAN, |path| scan(path, visit))
    }

    fn delete(&self, key: &str) -> IoFuture<()> {
        self.run(key, Limit::SMALL, |path| {
            unless_missing(fs::remove_file(path))
        })
    }

    fn clean(&self, prefix: &str, is_final: bool) -> IoFuture<()> {
        self.run(prefix, Limit::SCAN, move |path| {
            unless_missing(clean(path, is_final))
        })
    }
}

fn scan(dir: &Path, mut visit: impl FnMut(&str)) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        if Path::new(&name)
            .extension()
            .is_none_or(|extension| extension != PARTIAL)
        {
            name.to_str().into_iter().for_each(&mut visit);
        }
    }
    Ok(())
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn clean(dir: &Path, is_final: bool) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let is_abandoned = || {
            let modified = path.metadata().and_then(|metadata| metadata.modified());
            modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED))
        };
        if path
            .extension()
            .is_some_and(|extension| extension == PARTIAL)
            && (is_final || is_abandoned())
        {
            unless_missing(fs::remove_file(path))?;
        }
    }
    match is_final.then(|| fs::remove_dir(dir)) {
        Some(Err(error)) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(error),
        Some(_) | None => Ok(()),
    }
}

fn parent(path: &Path) -> io::Result<&Path> {
    path.parent().ok_or_else(|| ErrorKind::InvalidInput.into())
}

/// Creates `dir` and its missing parents, except for `kept`. That directory existed earlier, and must not be created
/// again if it has disappeared since.
fn create_dirs(dir: &Path, kept: Option<&Path>, mode: u32) -> io::Result<()> {
    if Some(dir) == kept || dir.try_exists()? {
        return Ok(());
    }
    create_dirs(parent(dir)?, kept, mode)?;
    match DirBuilder::new().mode(mode).create(dir) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Ok(()) | Err(_) => sync_dir(parent(dir)?),
    }
}

fn write(path: &Path, parts: &[Bytes], mode: u32) -> io::Result<()> {
    let mut options = File::options();
    let file = options
        .write(true)
        .create_new(true)
        .mode(mode & 0o666)
        .open(path)?;
    #[cfg(target_os = "linux")]
    let written = crate::fs::write_blocks(&file, parts)?;
    #[cfg(not(target_os = "linux"))]
    let written = 0_usize;
    let mut start = 0;
    for part in parts {
        let skipped = written.saturating_sub(start).min(part.len());
        file.write_all_at(&part[skipped..], (start + skipped) as u64)?;
        start += part.len();
    }
    file.sync_data()?;
    // Drop the file from the page cache, because the object will not be read soon and the partition logs need the
    // memory.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    Ok(())
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    match File::open(dir)?.sync_all() {
        // Ignore this error, because SMB and some FUSE filesystems cannot sync a directory.
        Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hung_request_times_out_only_while_hung_requests_fit_their_memory_budget() {
        let dir = tempfile::tempdir().unwrap();
        let store = Directory::new(dir.path().to_owned());
        let hang = || {
            let (release, released) = std::sync::mpsc::channel::<()>();
            let limit = Limit::of_write(40 << 20);
            (
                store.run("a", limit, move |_| {
                    released.recv().map_err(io::Error::other)
                }),
                release,
            )
        };
        let (first, release) = hang();
        let (mut second, _held) = hang();
        assert_eq!(first.await.unwrap_err().kind(), ErrorKind::TimedOut);
        assert!(
            tokio::time::timeout(SCAN_TIMEOUT, &mut second)
                .await
                .is_err()
        );
        drop(release);
        assert_eq!(second.await.unwrap_err().kind(), ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn one_of_several_writers_creates_a_shared_object_with_the_usual_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let store = Directory::shared(dir.path().to_owned());
        let create = |byte| store.create("t/v1.json", vec![vec![byte; 100_000].into()]);
        let mut created = Vec::new();
        for (byte, call) in (0..8).map(|byte| (byte, create(byte))).collect::<Vec<_>>() {
            match call.await {
                Ok(()) => created.push(vec![byte; 100_000]),
                Err(error) => assert_eq!(error.kind(), ErrorKind::AlreadyExists),
            }
        }
        assert!(created == [store.get("t/v1.json", 0..u64::MAX).await.unwrap()]);
        assert_eq!(fs::read_dir(dir.path().join("t")).unwrap().count(), 1);
        fs::write(dir.path().join("usual"), "").unwrap();
        let mode = |name| {
            dir.path()
                .join(name)
                .metadata()
                .unwrap()
                .permissions()
                .mode()
        };
        assert_eq!(mode("t/v1.json"), mode("usual") & !0o007);
        assert_eq!(mode("t") & 0o007, 0);
    }

    #[tokio::test]
    async fn a_large_object_is_whole_wherever_its_parts_end() {
        let dir = tempfile::tempdir().unwrap();
        let store = Directory::new(dir.path().to_owned());
        let bytes = Bytes::from_iter((0..3 << 20).map(|at: u32| (at % 251) as u8));
        for (cut, end) in [
            (1, 1 << 20),
            (5000, (2 << 20) + 17),
            ((1 << 20) + 9, (1 << 20) + 99),
        ] {
            let parts = vec![bytes.slice(..cut), Bytes::new(), bytes.slice(cut..end)];
            store.put("object", parts).await.unwrap();
            let read = store.get("object", 0..u64::MAX).await.unwrap();
            assert!(read == bytes[..end], "parts of {cut} and {end} bytes");
        }
    }

    #[tokio::test]
    async fn objects_are_private_and_are_read_by_range() {
        let dir = tempfile::tempdir().unwrap();
        let store = Directory::new(dir.path().join("new"));
        assert!(store.list("a").await.unwrap().is_empty());
        let parts = vec!["hello ".into(), "world".into()];
        store.put("a/b", parts).await.unwrap();
        fs::write(dir.path().join("new/a/c.partial"), "cut").unwrap();
        assert_eq!(store.list("a").await.unwrap(), ["b"]);
        assert_eq!(store.get("a/b", 4..7).await.unwrap(), "o w");
        assert_eq!(store.get("a/b", 6..u64::MAX).await.unwrap(), "world");
        let missing = store.get("a/c", 0..1).await.unwrap_err();
        assert_eq!(missing.kind(), ErrorKind::NotFound);
        let mode = |name| fs::metadata(dir.path().join(name)).unwrap().permissions();
        let modes = ["new", "new/a", "new/a/b"].map(|name| mode(name).mode() & 0o777);
        assert_eq!(modes, [0o700, 0o700, 0o600]);

        let old = File::create(dir.path().join("new/a/d.partial")).unwrap();
        old.set_modified(std::time::UNIX_EPOCH).unwrap();
        store.clean("a", false).await.unwrap();
        let exists = |name| dir.path().join("new/a").join(name).exists();
        assert_eq!(
            ["b", "c.partial", "d.partial"].map(exists),
            [true, true, false]
        );
    }
}
