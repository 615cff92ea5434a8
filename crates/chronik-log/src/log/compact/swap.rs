//! Replaces a group of segments with their rewritten segment, so that a crash at any moment leaves either the group or
//! the new segment.
//!
//! ```text
//! BASE.log.cleaned, .index.cleaned, .timeindex.cleaned   written, synced, directory synced
//! BASE.log.cleaned -> BASE.log.END.swap                  the commit point, once the directory is synced
//! the group's files are removed, the indexes renamed     directory synced
//! BASE.log.END.swap -> BASE.log                          directory synced
//! ```
//!
//! `END` is the base offset of the segment after the group, so the file name alone shows recovery that all segments
//! from `BASE` to `END` are superseded. The old files are removed durably before the new one gets its final name,
//! because otherwise both could exist after a crash. A reader that has an old file open can read it to its end. Keeps
//! I13, and I11 across a crash.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_io::ExitCode;
use chronik_io::fs::{DirEntry, Disk, OpenMode};
use chronik_types::Offset;

use super::range::ClosedSegment;
use super::source::CleanError;
use crate::error::{FileError, is_immutable, tolerate_failed_deletion};
use crate::log::segment::{Segment, file_name};
use crate::log::{Gate, PartitionLog, Shared, State, is_partition_dir};

/// What a rewrite did with the records of aborted transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AbortedRecords {
    /// The aborted records are gone from this group and all earlier groups, so this group needs no transaction index.
    Removed,
    /// The group is one segment, and keeps its transaction index.
    Kept,
}

fn swap_name(base: Offset, end: Offset) -> String {
    format!("{:020}.log.{:020}.swap", base.get(), end.get())
}

/// Parses the base and end offsets from a swap file's name.
fn parse_swap(name: &str) -> Option<(Offset, Offset)> {
    let (base, rest) = name.split_once(".log.")?;
    let end = rest.strip_suffix(".swap")?;
    Some((
        Offset::new(base.parse().ok()?),
        Offset::new(end.parse().ok()?),
    ))
}

impl PartitionLog {
    /// Replaces `group` with the segment `cleaned`. The files of `cleaned` must already be synced. Nothing is replaced
    /// if the log has changed since the group was read.
    pub(super) async fn swap(
        self: &Arc<Self>,
        group: &[ClosedSegment],
        mut cleaned: Segment,
        aborted: AbortedRecords,
    ) -> Result<(), CleanError> {
        if let Err(error) = self.check_removable(group) {
            self.discard(cleaned);
            return Err(error.into());
        }
        // This lock blocks truncations and resets during the swap.
        let _alone = self.rewriting.lock().await;
        let (Some(first), Some(last)) = (group.first(), group.last()) else {
            return Ok(());
        };
        {
            let mut state = self.lock();
            if state.group_at(group).is_none() {
                drop(state);
                self.discard(cleaned);
                return Err(CleanError::Changed);
            }
            state.changes.swapping = true;
        }
        let swap = self.dir.join(swap_name(first.base, last.next));
        if let Err(e) = self.shared.env.disk.rename(&cleaned.path, &swap) {
            self.end_swap()?;
            self.discard(cleaned);
            return Err(FileError::new("rename", &swap, e).into());
        }
        cleaned.path = swap;
        let done = self.complete_swap(group, cleaned, aborted).await;
        match done {
            Ok(()) => Ok(self.end_swap()?),
            Err(_) if self.is_deleted() => Err(CleanError::Changed),
            // The swap is past its commit point, so the node exits and the next start completes it.
            Err(error) => {
                self.shared
                    .env
                    .exit
                    .fatal(ExitCode::Storage, &error.to_string())
                    .await
            }
        }
    }

    /// Fails if a file of the group is immutable. This is checked first, because a swap cannot be abandoned after its
    /// commit point.
    fn check_removable(&self, group: &[ClosedSegment]) -> Result<(), FileError> {
        for old in group {
            for suffix in [".log", ".index", ".timeindex", ".txnindex"] {
                let path = self.dir.join(file_name(old.base, suffix));
                if let Err(e) = self.shared.env.disk.open(&path, OpenMode::ReadWrite)
                    && is_immutable(&e)
                {
                    return Err(FileError::new("replace", &path, e));
                }
            }
        }
        Ok(())
    }

    async fn complete_swap(
        &self,
        group: &[ClosedSegment],
        cleaned: Segment,
        aborted: AbortedRecords,
    ) -> Result<(), FileError> {
        let base = cleaned.base;
        self.sync_names().await?;
        self.supersede(group, cleaned, aborted)?;
        self.sync_names().await?;
        self.rename_swap_file(base)?;
        self.sync_names().await
    }

    async fn sync_names(&self) -> Result<(), FileError> {
        let synced = self.shared.env.disk.sync_dir(&self.dir).await;
        synced.map_err(|e| FileError::new("sync", &self.dir, e))
    }

    /// Replaces the group in memory and removes its files. From here on, readers find the new segment.
    fn supersede(
        &self,
        group: &[ClosedSegment],
        mut cleaned: Segment,
        aborted: AbortedRecords,
    ) -> Result<(), FileError> {
        let mut state = self.lock();
        // Stop if the log was deleted, because a directory of this name may already belong to another topic.
        self.check_not_deleted(&state)?;
        let at = state
            .group_at(group)
            .expect("no segment is removed during a swap");
        let disk = &*self.shared.env.disk;
        for old in group {
            self.delete_file_later(&file_name(old.base, ".log"))?;
            if aborted == AbortedRecords::Removed {
                self.remove_if_exists(&file_name(old.base, ".txnindex"))?;
            }
            if old.base != cleaned.base {
                self.remove_if_exists(&file_name(old.base, ".index"))?;
                self.remove_if_exists(&file_name(old.base, ".timeindex"))?;
            }
        }
        let name = |suffix| self.dir.join(file_name(cleaned.base, suffix));
        let index = name(".index");
        let times = name(".timeindex");
        cleaned.offsets.rename(disk, index)?;
        cleaned.times.rename(disk, times)?;
        if aborted == AbortedRecords::Kept {
            cleaned.aborted = state.segments[at].aborted.take();
        }
        let mut has_lost_entries = false;
        for mut old in state.segments.drain(at..at + group.len()) {
            old.close_if_clean(&self.shared);
            has_lost_entries |= old.aborted.is_some();
        }
        if has_lost_entries {
            state.transactions.invalidate_views();
        }
        state.segments.insert(at, cleaned);
        state.changes.rewrites += 1;
        state.check_invariants();
        Ok(())
    }

    /// Renames the swap file to the new segment's final name.
    fn rename_swap_file(&self, base: Offset) -> Result<(), FileError> {
        let mut state = self.lock();
        self.check_not_deleted(&state)?;
        let segment = state
            .segments
            .iter_mut()
            .find(|segment| segment.base == base)
            .expect("no segment is removed during a swap");
        let path = self.dir.join(file_name(base, ".log"));
        let renamed = self.shared.env.disk.rename(&segment.path, &path);
        renamed.map_err(|e| FileError::new("rename", &path, e))?;
        segment.path = path;
        Ok(())
    }

    /// Ends the swap. Segment deletion is blocked during a swap, so this also deletes the segments that became due for
    /// deletion meanwhile.
    fn end_swap(&self) -> Result<(), FileError> {
        let mut state = self.lock();
        state.changes.swapping = false;
        if state.gate == Gate::Deleted {
            return Ok(());
        }
        let start = state.journaled_start;
        self.apply_log_start(&mut state, start)
    }

    fn check_not_deleted(&self, state: &State) -> Result<(), FileError> {
        if state.gate != Gate::Deleted {
            return Ok(());
        }
        let gone = std::io::ErrorKind::NotFound.into();
        Err(FileError::new("rename", &self.dir, gone))
    }
}

impl State {
    /// The index of a group's first segment. Returns `None` if the group has changed since it was read, or may not be
    /// replaced now.
    pub(super) fn group_at(&self, group: &[ClosedSegment]) -> Option<usize> {
        let first = group.first()?.base;
        let at = self.segments.iter().position(|s| s.base == first)?;
        let same = group.iter().enumerate().all(|(n, facts)| {
            let next = self.segments.get(at + n + 1).map(|next| next.base);
            let segment = &self.segments[at + n];
            segment.base == facts.base && segment.size == facts.bytes && next == Some(facts.next)
        });
        let open = matches!(self.gate, Gate::Open | Gate::Busy) && self.journal.pending.is_none();
        (same && open && self.changes.lowest_cut.is_none()).then_some(at)
    }
}

/// Completes the swaps that passed their commit point, and removes the files of swaps that did not. Runs before any log
/// is opened.
pub(crate) async fn finish_swaps(shared: &Shared) -> Result<(), FileError> {
    let disk = &*shared.env.disk;
    let root = &shared.layout.root;
    let entries = disk
        .list(root)
        .map_err(|e| FileError::new("list", root, e))?;
    // Skip other directories, such as the filesystem's `lost+found`.
    let partitions = entries.iter().filter(|entry| is_partition_dir(&entry.name));
    for dir in partitions {
        let is_dir = dir.is_dir;
        let dir = root.join(&dir.name);
        let files = match disk.list(&dir) {
            // The entry is neither a directory nor a link to one.
            Err(_) if !is_dir => continue,
            // Skip an unreadable directory, because it may belong to a deleted partition. If the partition still
            // exists, its recovery reports the error.
            Err(e) if e.kind() == std::io::ErrorKind::PermissionDenied => continue,
            listed => listed.map_err(|e| FileError::new("list", &dir, e))?,
        };
        for entry in &files {
            if let Some((base, end)) = parse_swap(&entry.name) {
                tracing::info!(
                    event = "compaction_finished",
                    swap = entry.name,
                    dir = %dir.display(),
                    "completing an interrupted compaction"
                );
                finish(disk, &dir, &files, base, end).await?;
            }
        }
        for entry in files
            .iter()
            .filter(|entry| entry.name.ends_with(".cleaned"))
        {
            tolerate_failed_deletion(remove(disk, &dir.join(&entry.name)))?;
        }
    }
    Ok(())
}

async fn finish(
    disk: &dyn Disk,
    dir: &Path,
    files: &[DirEntry],
    base: Offset,
    end: Offset,
) -> Result<(), FileError> {
    for entry in files {
        let Some((stem, suffix)) = entry.name.split_once('.') else {
            continue;
        };
        let Ok(of) = stem.parse().map(Offset::new) else {
            continue;
        };
        let superseded = match suffix {
            "log" | "index" | "timeindex" => base < of && of < end,
            "txnindex" => base <= of && of < end,
            _ => false,
        };
        if superseded {
            remove(disk, &dir.join(&entry.name))?;
        }
    }
    for suffix in [".index", ".timeindex"] {
        let name = file_name(base, suffix);
        // If the `.cleaned` file is missing, the index was already renamed.
        rename_if_there(disk, dir.join(format!("{name}.cleaned")), &dir.join(name))?;
    }
    let sync = |e| FileError::new("sync", dir, e);
    disk.sync_dir(dir).await.map_err(sync)?;
    let swap = dir.join(swap_name(base, end));
    rename_if_there(disk, swap, &dir.join(file_name(base, ".log")))?;
    disk.sync_dir(dir).await.map_err(sync)
}

fn rename_if_there(disk: &dyn Disk, from: PathBuf, to: &Path) -> Result<(), FileError> {
    match disk.rename(&from, to) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(FileError::new("rename", &from, e))
        }
        _ => Ok(()),
    }
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), FileError> {
    match disk.remove_file(path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(FileError::new("remove", path, e))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_swap_file_is_known_by_its_name_alone() {
        let base = Offset::new(7);
        let end = Offset::new(1200);
        let name = swap_name(base, end);
        assert_eq!(name, "00000000000000000007.log.00000000000000001200.swap");
        assert_eq!(parse_swap(&name), Some((base, end)));
        for other in ["00000000000000000007.log", "x.log.7.swap", "7.log.swap"] {
            assert_eq!(parse_swap(other), None);
        }
    }
}
