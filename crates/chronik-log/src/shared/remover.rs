//! The remover's part of the shared state: renames what is deleted, and queues it for removal.
//!
//! A new log may have the name of a deleted one, and waits until that directory is renamed.
//!
//! overlayfs refuses to rename a directory that comes from a container image. Such a directory is deleted in place, or
//! else moved file by file. Absent: a crash during that move leaves the files in two directories.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_io::Env;
use chronik_io::fs::Disk;
use chronik_io::sync::Mutex;
use tokio::sync::Notify;

use super::regions::FileRegions;
use crate::config::Layout;
use crate::error::{FileError, unless_refused};

/// The remover's pending work.
#[derive(Debug)]
pub(crate) struct RemoverState<L> {
    env: Env,
    layout: Layout,
    work: Notify,
    deletions: Mutex<Vec<Deletion>>,
    /// By directory name.
    renaming: Mutex<BTreeMap<String, Renaming<L>>>,
    /// Deleted directories that the journal need not remember any more.
    gone: Mutex<Vec<String>>,
    /// The reads that the remover waits for.
    pub(crate) regions: FileRegions,
}

/// A log that refuses appends while a deleted log still has its directory.
pub(crate) trait WaitsForDirectory {
    fn wait_for_directory(&self);

    fn directory_is_free(&self);
}

impl<L> RemoverState<L> {
    pub(super) fn new(env: Env, layout: Layout) -> Self {
        Self {
            env,
            layout,
            work: Notify::new(),
            deletions: Mutex::default(),
            renaming: Mutex::default(),
            gone: Mutex::default(),
            regions: FileRegions::default(),
        }
    }
}

impl<L: WaitsForDirectory> RemoverState<L> {
    /// Returns once a deletion was added since the last call.
    pub(crate) async fn woken(&self) {
        self.work.notified().await;
    }

    /// Gives a partition's directory an unused name of Kafka's form: its own, 32 digits,
    /// the suffix; at most 255 bytes. `None` if there is no directory.
    pub(crate) fn rename_aside(
        &self,
        dir_name: &str,
        suffix: &str,
    ) -> Result<Option<String>, FileError> {
        self.rename_with(dir_name, suffix, move_directory)
    }

    fn rename_with(
        &self,
        dir_name: &str,
        suffix: &str,
        rename: impl FnOnce(&dyn Disk, &Path, &Path) -> io::Result<()>,
    ) -> Result<Option<String>, FileError> {
        let disk = &*self.env.disk;
        let from = self.layout.partition(dir_name);
        let renamed = loop {
            let (high, low) = (self.env.rng.next_u64(), self.env.rng.next_u64());
            let unique = format!(".{high:016x}{low:016x}{suffix}");
            let kept = dir_name.len().min(255 - unique.len());
            let renamed = format!("{}{unique}", &dir_name[..kept]);
            let path = self.layout.partition(&renamed);
            let taken = disk.exists(&path);
            if !taken.map_err(|e| FileError::new("check for", &path, e))? {
                break renamed;
            }
        };
        match rename(disk, &from, &self.layout.partition(&renamed)) {
            Ok(()) => Ok(Some(renamed)),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(FileError::new("rename", &from, e)),
        }
    }

    /// Renames a deleted partition's directory and leaves its removal to the remover. A log
    /// that waits for the name may go on.
    pub(crate) fn rename_for_deletion(&self, dir_name: &str) -> Result<(), FileError> {
        let was = dir_name.to_owned();
        match self.rename_with(dir_name, "-delete", |disk, from, to| disk.rename(from, to)) {
            Ok(Some(renamed)) => self.add_deletion(Deletion::Directory {
                renamed,
                was: Some(was),
            }),
            Ok(None) => self.add_gone(vec![was]),
            // The longer name needs a directory block. The journal keeps the deletion until the
            // next start, because this removal is not synced.
            Err(error)
                if error.is_out_of_space() || error.source.kind() == ErrorKind::CrossesDevices =>
            {
                match self.remove_directory(dir_name) {
                    // The next start, or a new log of this name, removes what is left.
                    Err(error) if error.lacks_descriptor() => {}
                    removed => unless_refused(removed)?,
                }
            }
            Err(error) => unless_refused(Err(error))?,
        }
        self.directory_renamed(dir_name);
        Ok(())
    }

    fn remove_directory(&self, dir_name: &str) -> Result<(), FileError> {
        let (disk, dir) = (&*self.env.disk, self.layout.partition(dir_name));
        let failed = |e| FileError::new("remove", &dir, e);
        for entry in disk.list(&dir).map_err(failed)? {
            match disk.remove_file(&dir.join(entry.name)) {
                // The remover has taken a deleted segment meanwhile.
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                removed => removed.map_err(failed)?,
            }
        }
        disk.remove_dir(&dir).map_err(failed)
    }

    /// A deleted log never had a directory.
    pub(crate) fn has_no_directory(&self, dir_name: &str) {
        self.add_gone(vec![dir_name.to_owned()]);
        self.directory_renamed(dir_name);
    }

    fn directory_renamed(&self, dir_name: &str) {
        let mut renaming = self.renaming.lock();
        let Some((under_way, _)) = renaming.get_mut(dir_name) else {
            return;
        };
        *under_way -= 1;
        if *under_way == 0 {
            let waiting = renaming.remove(dir_name).and_then(|(_, waiting)| waiting);
            drop(renaming);
            if let Some(log) = waiting {
                log.directory_is_free();
            }
        }
    }

    /// A partition is being deleted: until its directory is renamed, a log of the same name may
    /// not be written to.
    pub(crate) fn start_renaming(&self, dir_name: &str) {
        self.renaming
            .lock()
            .entry(dir_name.to_owned())
            .or_insert((0, None))
            .0 += 1;
    }

    pub(crate) fn wait_if_renaming(&self, dir_name: &str, log: &Arc<L>) {
        if let Some((_, waiting)) = self.renaming.lock().get_mut(dir_name) {
            log.wait_for_directory();
            *waiting = Some(Arc::clone(log));
        }
    }

    pub(crate) fn add_file_deletion(&self, path: PathBuf) {
        self.add_deletion(Deletion::File(path));
    }

    pub(crate) fn add_deletion(&self, deletion: Deletion) {
        self.deletions.lock().push(deletion);
        self.work.notify_one();
    }

    pub(crate) fn take_deletions(&self) -> Vec<Deletion> {
        std::mem::take(&mut *self.deletions.lock())
    }

    /// Notes partition directories whose old name is durably gone.
    pub(crate) fn add_gone(&self, dir_names: Vec<String>) {
        self.gone.lock().extend(dir_names);
    }

    pub(crate) fn take_gone(&self) -> Vec<String> {
        std::mem::take(&mut *self.gone.lock())
    }
}

/// Renames a directory of files, also where the filesystem renames only files.
pub(crate) fn move_directory(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    match disk.rename(from, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {}
        renamed => return renamed,
    }
    disk.create_dir_all(to)?;
    for entry in disk.list(from)? {
        match disk.rename(&from.join(&entry.name), &to.join(&entry.name)) {
            // The remover has taken a deleted segment meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            moved => moved?,
        }
    }
    disk.remove_dir(from)
}

/// How many deletions are about to rename a directory, and the log that waits for its name.
type Renaming<L> = (u32, Option<Arc<L>>);

/// Something renamed that is to be removed in the background.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Deletion {
    /// A partition's directory below the root, and the name it had.
    Directory {
        renamed: String,
        was: Option<String>,
    },
    /// A file of a deleted segment.
    File(PathBuf),
}
