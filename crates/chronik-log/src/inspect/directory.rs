//! Consistency checks that span several files. The journal is checked against its sync mark, and the segments are
//! checked against the journal and against each other.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use chronik_io::fs::{Disk, OpenMode};
use chronik_types::Offset;

use super::{Damage, Inspection};
use crate::error::OpenError;
use crate::journal::file::JournalFile;
use crate::journal::mark::JournalMark;
use crate::journal::scan::Scanned;
use crate::log::{Failed, GAPS_FILE, RecoveryPlan, SegmentBounds, dir_name_of, read_gaps};

/// The information collected about the partition directories below the inspected path.
#[derive(Default)]
pub(super) struct Directories {
    /// The journal's state for each partition directory.
    journaled: BTreeMap<PathBuf, RecoveryPlan>,
    is_after_crash: bool,
    /// The segments read in each directory. Each tuple holds the segment's base offset, its size, and the offset after
    /// its last batch. The last value is `None` unless the segment is intact.
    segments: BTreeMap<PathBuf, Vec<(Offset, u64, Option<Offset>)>>,
    found: Inspection,
}

impl Directories {
    /// Reads the journal, if `path` is a data directory or a directory in one.
    pub(super) fn read(disk: &dyn Disk, path: &Path) -> Result<Self, OpenError> {
        let mut this = Self::default();
        let exists = |dir: &Path, name| disk.exists(&dir.join(name)).unwrap_or(false);
        let Some(root) = path
            .ancestors()
            .take(2)
            .find(|dir| exists(dir, "journal") || JournalMark::read(disk, dir).is_some())
        else {
            return Ok(this);
        };
        let journal = root.join("journal");
        let mark = JournalMark::read(disk, root);
        let files = JournalFile::open_all(disk, &journal, OpenMode::Read).map_err(OpenError::File);
        let scanned = match files.and_then(|files| Scanned::read(files, mark, &AtomicU64::new(0))) {
            Ok(scanned) => scanned,
            Err(error @ OpenError::File(_)) if journal.starts_with(path) => return Err(error),
            // Ignore the error here, because it is reported when the individual journal file is inspected.
            Err(_) => return Ok(this),
        };
        if let Some(reason) = scanned.lost_end {
            if journal.starts_with(path) {
                this.report(journal, 0, reason);
            }
            return Ok(this);
        }
        this.is_after_crash = !exists(root, ".kafka_cleanshutdown");
        for (id, traced) in &scanned.partitions {
            let dir = root.join(dir_name_of(&traced.name, id.partition));
            if !dir.starts_with(path) {
                continue;
            }
            if let Some(number) = traced.first_missing().filter(|_| scanned.hole.is_none()) {
                this.report(
                    dir.clone(),
                    0,
                    format!("operation {number} is missing from the journal"),
                );
            }
            this.journaled.insert(dir, RecoveryPlan::new(traced));
        }
        Ok(this)
    }

    /// Whether this position of a segment may have been unsynced when the node crashed. If so, corrupt bytes there are
    /// expected, and the next start rewrites them. For the segment's indexes, the caller passes `u64::MAX` as the
    /// position.
    pub(super) fn is_unsynced(&self, dir: &Path, base: Offset, position: u64) -> bool {
        let found = self.journaled.get(dir).filter(|_| self.is_after_crash);
        let point = found.map(|found| found.state.recovery_point);
        point.is_some_and(|point| (Some(base), position) >= (point.segment, point.position))
    }

    pub(super) fn note_segment(
        &mut self,
        dir: &Path,
        base: Offset,
        bytes: u64,
        end: Option<Offset>,
    ) {
        self.segments
            .entry(dir.to_owned())
            .or_default()
            .push((base, bytes, end));
    }

    /// Reports missing data, after all files have been read.
    pub(super) fn finish(mut self, disk: &dyn Disk) -> Inspection {
        for (dir, segments) in std::mem::take(&mut self.segments) {
            self.check_segments(disk, &dir, &segments);
        }
        for (dir, found) in std::mem::take(&mut self.journaled) {
            let files = disk.list(&dir).unwrap_or_default();
            if let Some(segment) = found.state.recovery_point.segment
                && let Err(Failed::Lost(loss)) = found.check_synced_bytes(segment, &files)
            {
                self.report(dir, 0, loss.to_string());
            } else if found.state.offline {
                self.report(
                    dir,
                    0,
                    "the log is offline, because an earlier start found it corrupt".to_owned(),
                );
            }
        }
        self.found
    }

    fn check_segments(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        segments: &[(Offset, u64, Option<Offset>)],
    ) {
        let files = disk.list(dir).unwrap_or_default();
        let has = |suffix| files.iter().any(|file| file.name.ends_with(suffix));
        // Skip a directory that is being deleted, or that holds an interrupted compaction. The next start completes
        // such a compaction.
        if has(".swap") || dir.to_string_lossy().ends_with("-delete") {
            return;
        }
        let missing = |from: Offset, upto: Offset| {
            format!(
                "offsets {from} to {} are missing: a segment was removed or cut short",
                upto.plus(-1)
            )
        };
        let log_start = self.journaled.get(dir).map(|found| found.log_start);
        if let (Some(start), Some((first, ..))) = (log_start, segments.first())
            && start < *first
            && !self.is_unsynced(dir, *first, 0)
        {
            self.report(dir.to_owned(), 0, missing(start, *first));
        }
        let listed = read_gaps(disk, dir);
        for (&(base, bytes, end), &(next, ..)) in segments.iter().zip(segments.iter().skip(1)) {
            let is_allowed = match &listed {
                Some(listed) => listed.contains(&SegmentBounds { base, bytes, next }),
                None => has("cleaner-offset") || has(GAPS_FILE),
            };
            let from = end.unwrap_or(next).max(log_start.unwrap_or_default());
            let is_in_reach = i32::try_from(next.get() - base.get()).is_ok();
            if from < next && is_allowed && listed.is_none() {
                self.found.unverified.insert(dir.to_owned());
            }
            if from < next && is_in_reach && !is_allowed && !self.is_unsynced(dir, base, bytes) {
                self.report(
                    dir.join(format!("{:020}.log", base.get())),
                    bytes,
                    missing(from, next),
                );
            }
        }
    }

    fn report(&mut self, path: PathBuf, position: u64, reason: String) {
        self.found.damage.push(Damage {
            path,
            position,
            reason,
        });
    }
}
