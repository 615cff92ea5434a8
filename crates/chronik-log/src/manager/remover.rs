//! The remover: deletes the files and directories of deleted segments and partitions.
//!
//! The remover has its own task and its own rate limit, which is far above a node's write throughput. It does not share
//! compaction's limit, because freeing space must stay fast even if compaction is slow. While commits are slow, the
//! remover backs off between segments or partitions. A file that cannot be removed is logged and left for the next
//! start. Deletions that are pending when the manager closes are left for the next start too.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::{DESCRIPTOR_RETRY, File, OpenMode, remove_obsolete};
use chronik_io::sync::Mutex;
use chronik_io::task::blocking;
use chronik_types::ByteRate;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::error::{FileError, tolerate_failed_deletion};
use crate::index::open_if_exists;
use crate::log::Shared;
use crate::shared::backoff::Backoff;
use crate::shared::remover::Deletion;

/// The most bytes that are freed per second.
const BYTES_PER_SECOND: u64 = 1 << 30;
/// How long the remover waits for zero-copy responses that are still being sent from a deleted file. This corresponds
/// to Kafka's `file.delete.delay.ms`. A consumer that takes longer loses its connection and fetches again.
const REGION_WAIT_MAX: Duration = Duration::from_secs(60);

struct Remover {
    shared: Arc<Shared>,
    bandwidth: Mutex<ByteRate>,
    /// Unlinked files that still have zero-copy reads in flight. The number of such reads is bounded.
    awaiting_regions: JoinSet<(PathBuf, Arc<dyn File>)>,
}

/// Runs until `stopped` is set.
pub(super) async fn run(shared: Arc<Shared>, mut stopped: watch::Receiver<bool>) {
    tokio::select! {
        () = Remover::new(shared, BYTES_PER_SECOND).work() => {}
        _ = stopped.wait_for(|stopped| *stopped) => {}
    }
}

fn report(removed: Result<(), FileError>) {
    if let Err(error) = tolerate_failed_deletion(removed) {
        tracing::warn!(event = "deletion_failed", %error, "cannot remove the files of a deleted log or segment");
    }
}

/// Removes the files of a directory that need not be truncated in steps, and returns the other files. If there are
/// none, removes the directory too.
fn remove_small_files(shared: &Shared, dir: &Path) -> Result<Vec<PathBuf>, FileError> {
    let disk = &*shared.env.disk;
    let entries = match disk.list(dir) {
        // An operator may have removed the directory to free space.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed.map_err(|e| FileError::new("list", dir, e))?,
    };
    let mut large_files = Vec::new();
    for entry in entries {
        let path = dir.join(entry.name);
        if entry.len > shared.options.delete_step_bytes {
            large_files.push(path);
        } else {
            remove_obsolete(disk, &path).map_err(|e| FileError::new("remove", &path, e))?;
        }
    }
    if large_files.is_empty() {
        disk.remove_dir(dir)
            .map_err(|e| FileError::new("remove", dir, e))?;
    }
    Ok(large_files)
}

impl Remover {
    fn new(shared: Arc<Shared>, bytes_per_second: u64) -> Self {
        Self {
            shared,
            bandwidth: Mutex::new(ByteRate::new(Some(bytes_per_second))),
            awaiting_regions: JoinSet::new(),
        }
    }

    async fn work(mut self) {
        loop {
            let mut backoff = Backoff::new(&self.shared);
            let deletions = self.shared.remover.take_deletions();
            let synced = self.sync_renames(&deletions).await;
            // A directory is not emptied unless its rename is durable, because its old name could come back.
            let is_safe =
                |deletion: &&Deletion| synced.is_ok() || matches!(deletion, Deletion::File(_));
            for deletion in deletions.iter().filter(is_safe) {
                let mut removed = self.remove(deletion).await;
                while removed.as_ref().is_err_and(FileError::lacks_descriptor) {
                    tokio::time::sleep(DESCRIPTOR_RETRY).await;
                    removed = self.remove(deletion).await;
                }
                report(removed);
                tokio::task::coop::consume_budget().await;
                backoff.pause(&self.shared).await;
            }
            report(synced);
            tokio::select! {
                biased;
                Some(Ok((path, file))) = self.awaiting_regions.join_next() => {
                    report(self.cut_in_steps(&path, &*file).await);
                }
                () = self.shared.remover.woken() => {}
            }
        }
    }

    /// Makes the renames of the directories among `deletions` durable, with one sync. The journal may then drop the
    /// deletion records for their old names.
    async fn sync_renames(&self, deletions: &[Deletion]) -> Result<(), FileError> {
        let old_names = deletions.iter().filter_map(|deletion| match deletion {
            Deletion::Directory { was, .. } => Some(was.clone()),
            Deletion::File(_) => None,
        });
        let old_names: Vec<_> = old_names.collect();
        if !old_names.is_empty() {
            let root = &self.shared.layout.root;
            let synced = self.shared.env.disk.sync_dir(root).await;
            synced.map_err(|e| FileError::new("sync", root, e))?;
            self.shared
                .remover
                .add_gone(old_names.into_iter().flatten().collect());
        }
        Ok(())
    }

    async fn remove(&mut self, deletion: &Deletion) -> Result<(), FileError> {
        let dir = match deletion {
            Deletion::File(path) => return self.remove_file(path).await,
            Deletion::Directory { renamed, .. } => self.shared.layout.root.join(renamed),
        };
        let shared = Arc::clone(&self.shared);
        let path = dir.clone();
        let large_files = blocking(move || remove_small_files(&shared, &path)).await?;
        if large_files.is_empty() {
            return Ok(());
        }
        for path in large_files {
            self.remove_file(&path).await?;
        }
        let removed = self.shared.env.disk.remove_dir(&dir);
        removed.map_err(|e| FileError::new("remove", &dir, e))
    }

    async fn remove_file(&mut self, path: &Path) -> Result<(), FileError> {
        let disk = &self.shared.env.disk;
        let file = match open_if_exists(&**disk, path, OpenMode::ReadWrite) {
            Ok(Some(file)) => file,
            Ok(None) => return Ok(()),
            // If the file cannot be opened for writing, remove it at once. A file of another user, for example, can be
            // removed but not truncated.
            Err(_) => {
                return remove_obsolete(&**disk, path)
                    .map_err(|e| FileError::new("remove", path, e));
            }
        };
        if let Some(released) = self.shared.remover.regions.of(&*file) {
            let path = path.to_owned();
            self.awaiting_regions.spawn(async move {
                let _ = tokio::time::timeout(REGION_WAIT_MAX, released).await;
                (path, file)
            });
        } else {
            self.cut_in_steps(path, &*file).await?;
        }
        disk.remove_file(path)
            .map_err(|e| FileError::new("remove", path, e))
    }

    /// Truncates a file step by step until at most one step is left, because freeing a large file at once stalls every
    /// other write.
    async fn cut_in_steps(&self, path: &Path, file: &dyn File) -> Result<(), FileError> {
        let step = self.shared.options.delete_step_bytes.max(1);
        let failed = |e| FileError::new("truncate", path, e);
        let mut len = file.len().map_err(failed)?;
        while len > step {
            // Truncate only at multiples of the step size. If a truncation falls inside a page or a folio (a group of
            // pages), the kernel zeroes the remaining bytes there. A socket may still have to send those bytes.
            len = (len - 1) / step * step;
            file.set_len(len).map_err(failed)?;
            let clock = &self.shared.env.clock;
            let due = self.bandwidth.lock().spend(clock.now(), step);
            clock.sleep_until(due).await;
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use chronik_io::fs::{Disk, SimDisk};
    use chronik_io::{Clock, Env, Exit, Rng};
    use chronik_types::{Instant, Timestamp};

    use super::*;
    use crate::config::{Layout, LogManagerOptions};

    pub(in crate::manager) fn shared_on(disk: &SimDisk) -> Arc<Shared> {
        let env = Env {
            disk: disk.incarnation(),
            clock: Clock::simulated(Timestamp::from_millis(0)),
            rng: Rng::seeded(1),
            exit: Exit::with(|_, _| {}),
            waits: chronik_io::Waits::default(),
        };
        let options = LogManagerOptions {
            delete_step_bytes: 1000,
            ..LogManagerOptions::default()
        };
        let root = "/".into();
        Arc::new(Shared::new(env, options, Layout { root }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_directory_that_is_already_removed_is_no_error() {
        let mut remover = Remover::new(shared_on(&SimDisk::new()), 1000);
        let deletion = Deletion::Directory {
            renamed: "t-0.1-delete".to_owned(),
            was: None,
        };
        assert!(remover.remove(&deletion).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_file_is_cut_in_steps_that_keep_to_the_bandwidth() {
        let disk = SimDisk::new();
        let shared = shared_on(&disk);
        let path = Path::new("/deleted.log");
        let file = disk.open(path, OpenMode::CreateNew).unwrap();
        file.write_at(&[Bytes::from(vec![7_u8; 10_500])], 0)
            .unwrap();
        drop(file);
        let before = disk.ops();
        let mut remover = Remover::new(Arc::clone(&shared), 1000);
        remover.remove_file(path).await.unwrap();
        // The 11 disk operations are ten truncations and the final removal of the file.
        assert_eq!(disk.ops() - before, 11);
        assert_eq!(
            shared.env.clock.now(),
            Instant::from_nanos(10_000_000_000),
            "a second for each step"
        );
        assert!(!disk.exists(path).unwrap());
    }
}
