//! The remover's part of the shared state: renames deleted files and directories, and queues them for removal.
//!
//! A new log may have the same name as a deleted log. The new log then waits until the deleted log's directory has been
//! renamed.
//!
//! overlayfs refuses to rename a directory that comes from a container image. Such a directory is removed in place if
//! it is being deleted, and is moved file by file if it must be kept. Out of scope: a crash during that move leaves the
//! files in two directories.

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
use crate::error::{FileError, tolerate_failed_deletion};

/// The remover's pending work.
#[derive(Debug)]
pub(crate) struct RemoverState<L> {
    env: Env,
    layout: Layout,
    work: Notify,
    deletions: Mutex<Vec<Deletion>>,
    /// The renames in progress, by directory name.
    renaming: Mutex<BTreeMap<String, Renaming<L>>>,
    /// The names of directories whose deletion is durable. The journal can drop the deletion records for these names.
    gone: Mutex<Vec<String>>,
    /// The zero-copy reads that the remover waits for.
    pub(crate) regions: FileRegions,
}

/// A log that rejects appends while a deleted log still occupies its directory.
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
    /// Waits until a deletion is queued. Returns at once if one was queued since the last call.
    pub(crate) async fn woken(&self) {
        self.work.notified().await;
    }

    /// Renames a partition's directory to an unused name in Kafka's format. The new name consists of the old name, 32
    /// hex digits and `suffix`, and has at most 255 bytes. Returns the new name, or `None` if the directory does not
    /// exist.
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
            let high = self.env.rng.next_u64();
            let low = self.env.rng.next_u64();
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

    /// Renames a deleted partition's directory and leaves its removal to the remover. A log that waits for the name can
    /// then continue.
    pub(crate) fn rename_for_deletion(&self, dir_name: &str) -> Result<(), FileError> {
        let was = dir_name.to_owned();
        match self.rename_with(dir_name, "-delete", |disk, from, to| disk.rename(from, to)) {
            Ok(Some(renamed)) => self.add_deletion(Deletion::Directory {
                renamed,
                was: Some(was),
            }),
            Ok(None) => self.add_gone(vec![was]),
            // The rename can fail on a full disk, because the longer name needs a directory block. The directory is
            // then removed in place. This removal is not synced, so the journal keeps the deletion until the next
            // start.
            Err(error)
                if error.is_out_of_space() || error.source.kind() == ErrorKind::CrossesDevices =>
            {
                match self.remove_directory(dir_name) {
                    // Running out of file descriptors is tolerated here, because the remaining files are removed at the
                    // next start, or when a new log with this name is created.
                    Err(error) if error.lacks_descriptor() => {}
                    removed => tolerate_failed_deletion(removed)?,
                }
            }
            Err(error) => tolerate_failed_deletion(Err(error))?,
        }
        self.directory_renamed(dir_name);
        Ok(())
    }

    fn remove_directory(&self, dir_name: &str) -> Result<(), FileError> {
        let disk = &*self.env.disk;
        let dir = self.layout.partition(dir_name);
        let failed = |e| FileError::new("remove", &dir, e);
        for entry in disk.list(&dir).map_err(failed)? {
            match disk.remove_file(&dir.join(entry.name)) {
                // A missing file is not an error: the remover may have removed a deleted segment's file since the
                // listing.
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                removed => removed.map_err(failed)?,
            }
        }
        disk.remove_dir(&dir).map_err(failed)
    }

    /// Completes the deletion of a log that never had a directory.
    pub(crate) fn finish_deletion_without_directory(&self, dir_name: &str) {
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

    /// Records that a partition is being deleted. Until its directory is renamed, a log with the same name may not be
    /// written to.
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

    /// Records partition directories whose old name has been removed durably.
    pub(crate) fn add_gone(&self, dir_names: Vec<String>) {
        self.gone.lock().extend(dir_names);
    }

    pub(crate) fn take_gone(&self) -> Vec<String> {
        std::mem::take(&mut *self.gone.lock())
    }
}

/// Renames a directory of files. If the filesystem cannot rename the directory, the files are moved one by one.
pub(crate) fn move_directory(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    match disk.rename(from, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {}
        renamed => return renamed,
    }
    disk.create_dir_all(to)?;
    for entry in disk.list(from)? {
        match disk.rename(&from.join(&entry.name), &to.join(&entry.name)) {
            // A missing file is not an error: the remover may have removed a deleted segment's file since the listing.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            moved => moved?,
        }
    }
    disk.remove_dir(from)
}

/// The state of one directory name. The first field counts the pending deletions that will rename the directory. The
/// second field is the new log, if any, that is waiting to reuse the name.
type Renaming<L> = (u32, Option<Arc<L>>);

/// A renamed file or directory that is to be removed in the background.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Deletion {
    /// A partition's directory below the root, and its name before the rename.
    Directory {
        renamed: String,
        was: Option<String>,
    },
    /// A file of a deleted segment.
    File(PathBuf),
}
