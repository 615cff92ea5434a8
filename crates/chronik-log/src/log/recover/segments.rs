//! The first step of a log's recovery: restores its segment files to their state at the recovery point.

use chronik_io::fs::{DirEntry, OpenMode};
use chronik_io::sync::Mutex;
use chronik_io::task::map_in_parallel;
use chronik_types::{Durability, Offset, Timestamp};

use super::{Failed, Loss, RecoveryPlan, Unsynced};
use crate::error::{FileError, tolerate_failed_deletion, unless_out_of_space};
use crate::log::append::DirOwner;
use crate::log::segment::{Segment, file_name};
use crate::log::{PartitionLog, State};

impl PartitionLog {
    /// Opens the segments up to the recovery point, and truncates the log there.
    pub(super) fn open_files(
        &self,
        state: &mut State,
        found: &RecoveryPlan,
        unsynced: Unsynced,
        now: Timestamp,
    ) -> Result<(), Failed> {
        let shared = &*self.shared;
        let disk = &*shared.env.disk;
        state.log_end = found.cut;
        state.directory.is_own = true;
        let entries = match disk.list(&self.dir) {
            Ok(entries) => entries,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(FileError::new("list", &self.dir, e).into()),
        };
        let point = found.state.recovery_point;
        let last = point.segment.filter(|_| !found.empty);
        if last.is_none() && !self.dir_owner()?.is_ours() {
            // The directory belongs to another log, so leave it untouched. It is renamed as a stray when this log has
            // to create its own directory.
            state.directory.is_own = false;
            return Ok(());
        }
        // This check runs before any file is removed, so that a salvage still finds the later segments.
        if let Some(last) = last {
            found.check_synced_bytes(last, &entries)?;
        }
        let keeps_tail = unsynced == Unsynced::Kept;
        let mut bases = self.remove_stale_files(state, found, &entries, last, unsynced)?;
        let Some(last) = last else {
            state.directory.is_made = keeps_tail && !bases.is_empty();
            for base in bases.into_iter().filter(|_| keeps_tail) {
                let segment = self.open_untrusted(base, now)?;
                state.segments.push_back(segment);
                state.directory.names_dirty = true;
            }
            return Ok(());
        };
        // The directory is known to be durable, because it was synced when the log first got a recovery point inside a
        // segment.
        state.directory.is_made = true;
        let cut_below = found.redoes_truncation();
        if cut_below && bases.iter().any(|base| *base < found.cut) {
            // Remove the segments that begin at or after the truncation offset. They may have been written after the
            // truncation. The preceding segment may still have its untruncated tail, which would overlap with them.
            for base in bases.extract_if(.., |base| *base >= found.cut) {
                self.remove_segment_files(base)?;
                state.directory.names_dirty = true;
            }
        }
        let dir_is_there = disk
            .exists(&self.dir)
            .map_err(|e| FileError::new("check for", &self.dir, e))?;
        if !bases.contains(&last) && point.position == 0 && !cut_below && dir_is_there {
            bases.push(last);
            bases.sort_unstable();
        }
        // Open the closed segments in parallel, because with a cold page cache each one waits for the disk several
        // times.
        let threads = shared.options.recovery_threads.min(bases.len() / 2);
        let closed: Vec<_> = bases.extract_if(.., |base| *base < last).collect();
        self.open_closed_segments(state, found, &closed, threads, now)?;
        for base in bases {
            let segment = if base > last {
                state.directory.names_dirty = true;
                self.open_untrusted(base, now)?
            } else {
                self.open_at_recovery_point(state, found, base, unsynced, now)?
            };
            state.segments.push_back(segment);
        }
        // If recovery must redo a truncation, the original truncation may already have removed the segment that held
        // the recovery point.
        let reaches = state.segments.iter().any(|segment| segment.base == last)
            || (cut_below && !state.segments.is_empty());
        // If the log start offset of a `quorum-memory` log is beyond the recovery point, the log is emptied. Some of
        // its files may already be gone.
        let is_emptied =
            found.state.class == Durability::QuorumMemory && found.log_start > point.offset;
        if !reaches && !is_emptied {
            return Err(Failed::Lost(Loss::ShortFile {
                file: file_name(last, ".log"),
                bytes: 0,
                durable: point.position,
            }));
        }
        if cut_below {
            self.redo_truncation(state, found)?;
        }
        if reaches && !matches!(self.dir_owner()?, DirOwner::Own) {
            self.rewrite_owner_file(state)?;
        }
        self.load_segment_ends(state, last, threads)
    }

    /// Removes leftover files, and the files that the journal replay will write again. Returns the base offsets of the
    /// remaining segments. `last` is the segment that holds the recovery point.
    fn remove_stale_files(
        &self,
        state: &mut State,
        found: &RecoveryPlan,
        entries: &[DirEntry],
        last: Option<Offset>,
        unsynced: Unsynced,
    ) -> Result<Vec<Offset>, Failed> {
        let point = found.state.recovery_point;
        let segments = entries.iter().filter_map(|entry| {
            entry
                .name
                .strip_suffix(".log")?
                .parse()
                .map(Offset::new)
                .ok()
        });
        let first = segments.min().filter(|first| *first <= found.log_start);
        let mut bases = Vec::new();
        for entry in entries {
            let Some((stem, suffix)) = entry.name.split_once('.') else {
                continue;
            };
            let Ok(base) = stem.parse::<i64>().map(Offset::new) else {
                continue;
            };
            let stale = match suffix {
                // The index is left over from a deleted segment.
                "index" | "timeindex" | "txnindex" if Some(base) < first => true,
                "log" | "index" | "timeindex" | "txnindex" if unsynced == Unsynced::Kept => {
                    last.is_none() && base < point.offset
                }
                "log" | "index" | "timeindex" | "txnindex" => last.is_none_or(|last| base > last),
                "snapshot" => base > found.cut || last.is_none(),
                _ => entry.name.ends_with(".deleted") || entry.name.ends_with(".tmp"),
            };
            // The replay begins a new segment with these names. A full XFS volume creates no file, not even right after
            // one was deleted, so the files are emptied and used again.
            let is_rewritten = last.is_none()
                && base == found.cut
                && matches!(suffix, "log" | "index" | "timeindex")
                && !found.appends.is_empty();
            if stale && is_rewritten && suffix == "log" && unsynced == Unsynced::Overwritten {
                continue;
            }
            if stale && is_rewritten {
                let path = self.dir.join(&entry.name);
                let file = self.shared.env.disk.open(&path, OpenMode::CreateOrOpen);
                // Sockets of the previous process may still be sending the file's pages.
                file.and_then(|file| file.truncate_preserving_sent(0))
                    .map_err(|e| FileError::new("truncate", &path, e))?;
            } else if stale {
                let removed = self.remove_if_exists(&entry.name);
                // A file at or beyond the truncation offset must be removed, or it would later be mistaken for a part
                // of the log. For other files, a failed deletion is tolerated.
                if base < found.cut || suffix.contains('.') {
                    tolerate_failed_deletion(removed)?;
                } else {
                    removed?;
                }
                state.directory.names_dirty = true;
            } else if suffix == "log" {
                bases.push(base);
            }
        }
        Ok(bases)
    }

    fn open_closed_segments(
        &self,
        state: &mut State,
        found: &RecoveryPlan,
        bases: &[Offset],
        threads: usize,
        now: Timestamp,
    ) -> Result<(), Failed> {
        let open = |base: &Offset| Segment::open(&self.shared, &self.dir, *base, now.as_millis());
        for mut segment in map_in_parallel(bases, threads, open)? {
            if found.redoes_truncation() {
                segment.assume_sent_zero_copy();
            }
            state.segments.push_back(segment);
        }
        Ok(())
    }

    fn open_at_recovery_point(
        &self,
        state: &mut State,
        found: &RecoveryPlan,
        base: Offset,
        unsynced: Unsynced,
        now: Timestamp,
    ) -> Result<Segment, Failed> {
        if found.state.recovery_point.position == 0 {
            let path = self.dir.join(file_name(base, ".log"));
            state.directory.names_dirty = true;
            self.shared
                .env
                .disk
                .open(&path, OpenMode::CreateOrOpen)
                .map_err(|e| FileError::new("open", &path, e))?;
        }
        let mut segment = Segment::open(&self.shared, &self.dir, base, now.as_millis())?;
        if found.redoes_truncation() {
            // Assume that the segment was sent by a zero-copy read, so that the truncation protects its pages. Redoing
            // the truncation also removes later appends, and sockets of the previous process may still be sending those
            // appends.
            segment.assume_sent_zero_copy();
        }
        self.cut_at_point(segment, found, unsynced)
    }

    fn redo_truncation(&self, state: &mut State, found: &RecoveryPlan) -> Result<(), Failed> {
        let disk = &*self.shared.env.disk;
        // Drop the index entries beyond the truncation offset. The truncation may have been applied to a segment but
        // not yet to the segment's indexes.
        for segment in &mut state.segments {
            let size = segment.size;
            let end = found.cut.get() - segment.base.get();
            segment.offsets.retain_checked(disk, |entry| {
                entry.position > 0 && u64::from(entry.position) < size
            })?;
            segment
                .times
                .retain_checked(disk, |entry| i64::from(entry.relative) < end)?;
        }
        self.truncate_files(state, found.cut)?;
        Ok(())
    }

    fn rewrite_owner_file(&self, state: &mut State) -> Result<(), Failed> {
        // Make `make_dir` write the owner file again. The directory belongs to this log, because the journal has a
        // recovery point in it.
        state.directory.is_made = false;
        // If the disk is full, a later start writes the file.
        let is_written = unless_out_of_space(self.make_dir(state))?.is_some();
        state.directory.is_made = true;
        tracing::warn!(
            event = "partition_metadata_rebuilt",
            log = self.dir_name,
            is_written,
            "rewriting a missing or corrupt partition.metadata"
        );
        Ok(())
    }

    /// Reads each segment's largest timestamp and end offset.
    fn load_segment_ends(
        &self,
        state: &mut State,
        last: Offset,
        threads: usize,
    ) -> Result<(), Failed> {
        let count = state.segments.len();
        let segments = state.segments.iter_mut().map(Mutex::new);
        let segments: Vec<_> = segments.enumerate().collect();
        let ends = map_in_parallel(&segments, threads, |(at, segment)| {
            self.reload_timestamps(&mut segment.lock(), at + 1 == count)
        })?;
        drop(segments);
        // Record end offsets only for the segments before the one that holds the recovery point. In a `quorum-memory`
        // log, the later segments have not been scanned yet.
        let synced = state
            .segments
            .partition_point(|segment| segment.base < last);
        state.note_segment_ends(&ends[..synced]);
        Ok(())
    }
}

impl RecoveryPlan {
    /// Whether the journal has a truncation to an offset below the recovery point. Such a truncation may not have been
    /// applied to the files yet, so recovery must redo it.
    fn redoes_truncation(&self) -> bool {
        self.cut < self.state.recovery_point.offset
    }
}
