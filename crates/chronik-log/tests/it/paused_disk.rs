//! A real disk that can pause readers just before they open an index, or another kind of file. It can also pause the
//! rename of a deleted file or directory.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};

use chronik_io::fs::{DirEntry, DirLock, Disk, File, IoFuture, OpenMode, RealDisk, Space};
use tokio::sync::oneshot;

/// The sender that signals that the reader is paused, and the receiver on which the reader waits to resume.
type Hold = (oneshot::Sender<()>, mpsc::Receiver<()>);

#[derive(Debug, Default)]
pub(crate) struct PausedDisk {
    /// The extension of the files at which readers are paused; `None` means `index`.
    extension: Option<&'static str>,
    inner: RealDisk,
    holds: Mutex<VecDeque<Hold>>,
}

impl PausedDisk {
    pub(crate) fn at(extension: &'static str) -> Self {
        Self {
            extension: Some(extension),
            ..Self::default()
        }
    }

    /// Queues a pause. Each queued pause applies to one reader, in order. Returns a receiver that completes when the
    /// reader is paused, and a sender that resumes the reader.
    pub(crate) fn hold_next(&self) -> (oneshot::Receiver<()>, mpsc::Sender<()>) {
        let (notify_paused, paused) = oneshot::channel();
        let (resume, resumed) = mpsc::channel();
        self.holds
            .lock()
            .unwrap()
            .push_back((notify_paused, resumed));
        (paused, resume)
    }

    fn pause(&self) {
        let held = self.holds.lock().unwrap().pop_front();
        if let Some((notify_paused, resume)) = held {
            notify_paused.send(()).unwrap();
            resume.recv().unwrap();
        }
    }
}

impl Disk for PausedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let extension = self.extension.unwrap_or("index");
        if path.extension().is_some_and(|found| found == extension) && mode == OpenMode::Read {
            self.pause();
        }
        self.inner.open(path, mode)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir_all(path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if self.extension == Some("deleted") && to.to_string_lossy().contains("delete") {
            self.pause();
        }
        self.inner.rename(from, to)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner.exists(path)
    }

    fn sync_dir(&self, path: &Path) -> IoFuture<()> {
        self.inner.sync_dir(path)
    }

    fn lock_dir(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.inner.lock_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.inner.space(path)
    }

    fn kind(&self, path: &Path) -> Option<&'static str> {
        self.inner.kind(path)
    }
}
