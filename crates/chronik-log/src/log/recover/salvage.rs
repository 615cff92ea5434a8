//! Recovers a log from its own files when the journal cannot confirm its contents.
//!
//! The log is recovered like a `quorum-memory` log: its unsynced tail is kept up to the first bad batch. The node then
//! reports that the newest records may be missing, and restores the topic's durability for the log.

use chronik_io::fs::DirEntry;
use chronik_types::{Durability, Offset};

use super::RecoveryPlan;
use crate::journal::record::RecoveryPoint;
use crate::log::compact::CLEANED_FILE;

impl RecoveryPlan {
    /// Returns the recovery plan for salvaging the log. `files` lists the log's directory. If the journal is intact,
    /// the journaled log start offset is kept. Segments that are missing at the start of the log then become a corrupt
    /// range, which a repair can fill.
    pub(crate) fn salvaged(&self, files: &[DirEntry], is_journal_intact: bool) -> Self {
        let segments: Vec<_> = files
            .iter()
            .filter_map(|file| {
                let base = file.name.strip_suffix(".log")?.parse().ok()?;
                Some((Offset::new(base), file.len))
            })
            .collect();
        let known = self.state.recovery_point;
        let last = segments.last().map(|last| last.0);
        // The known recovery point is unusable if compaction may have rewritten its segment, because that changes the
        // byte positions.
        let may_be_rewritten =
            known.segment != last && files.iter().any(|file| file.name == CLEANED_FILE);
        // Scan from the segment of the first journaled append. After a power cut, any append that is still in the
        // journal may be missing from the segments.
        let first_append = self
            .appends
            .first()
            .map(|append| append.base_offset)
            .filter(|_| !may_be_rewritten);
        let unsynced = segments
            .iter()
            .map(|segment| segment.0)
            .rfind(|base| Some(*base) <= first_append)
            .or(last);
        let is_there = segments
            .iter()
            .any(|(base, bytes)| Some(*base) == known.segment && *bytes >= known.position);
        let is_valid = is_there && !may_be_rewritten && !self.empty && self.cut == known.offset;
        let point = if is_valid && (known.segment == last || !self.appends.is_empty()) {
            known
        } else {
            RecoveryPoint {
                offset: unsynced.unwrap_or(self.cut),
                segment: unsynced,
                position: 0,
            }
        };
        let mut found = self.clone();
        found.state.class = Durability::QuorumMemory;
        found.state.offline = false;
        found.state.recovery_point = point;
        found.cut = point.offset;
        found.empty = last.is_none();
        if found.empty || !is_journal_intact {
            found.log_start = self
                .log_start
                .max(segments.first().map_or(point.offset, |first| first.0));
        }
        found.epochs.clear();
        found.salvaged_from = Some(self.cut);
        found
    }
}
