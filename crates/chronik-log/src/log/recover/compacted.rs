//! Recovers a log whose segments were compacted beyond the journaled recovery point.
//!
//! Compaction stays below the last durable recovery point, so a torn journal tail cannot cause this state. The state
//! means that the journal has lost synced frames.
//!
//! The log cannot be truncated at the stale recovery point. The point's byte position is meaningless in a rewritten
//! segment. Truncating at the point's offset would remove the newest values of keys whose older values are already
//! gone. Instead, the recovery point moves to the end of the rewritten segments, which were synced and committed.
//! Upholds invariants I11 and I13.

use chronik_io::fs::{OpenMode, read_up_to};
use chronik_types::{Offset, Timestamp};

use super::RecoveryPlan;
use crate::error::FileError;
use crate::index::open_if_exists;
use crate::journal::record::RecoveryPoint;
use crate::log::PartitionLog;
use crate::log::compact::{CLEANED_FILE, decode_cleaned};
use crate::log::segment::Segment;

impl PartitionLog {
    /// Returns a recovery plan to use instead of `found`, if compaction has rewritten the segment of the recovery
    /// point.
    pub(super) fn advance_past_compaction(
        &self,
        found: &RecoveryPlan,
        now: Timestamp,
    ) -> Result<Option<RecoveryPlan>, FileError> {
        let point = found.state.recovery_point;
        // If recovery must redo a truncation, it truncates by offset and does not need the recovery point's byte
        // position.
        if found.empty || found.cut < point.offset {
            return Ok(None);
        }
        let mut end = Offset::ZERO;
        for base in self.rewritten_segments(point, now)? {
            let mut segment = Segment::open(&self.shared, &self.dir, base, now.as_millis())?;
            let scan = segment.scan(&self.shared)?;
            segment.close_if_clean(&self.shared);
            end = end.max(base);
            let stopped = scan.batches(0, |_, header, bytes| {
                let follows = header.base_offset >= end;
                end = header.next_offset();
                follows && header.checksum_matches(bytes)
            })?;
            if stopped < scan.size {
                return Ok(None);
            }
        }
        if end < point.offset || Some(end) <= point.segment || point.segment.is_none() {
            return Ok(None);
        }
        tracing::warn!(
            event = "recovery_point_advanced",
            log = self.dir_name,
            from = %point.offset,
            to = %end,
            "the journal has lost a checkpoint of this log; keeping the segments that were compacted since"
        );
        let mut found = found.clone();
        found.cut = end;
        found.state.recovery_point = RecoveryPoint {
            offset: end,
            segment: Some(end),
            position: 0,
        };
        found.epochs.retain(|(_, start)| *start >= end);
        found.appends.retain(|append| append.base_offset >= end);
        if found
            .appends
            .first()
            .is_some_and(|first| first.base_offset > end)
        {
            found.appends.clear();
        }
        Ok(Some(found))
    }

    /// Returns the base offsets of the rewritten segments, starting with the segment that replaced the one containing
    /// `point`. The result is empty unless the directory's files and the batch headers both indicate a rewrite. Both
    /// are required because either of them may be corrupt.
    fn rewritten_segments(
        &self,
        point: RecoveryPoint,
        now: Timestamp,
    ) -> Result<Vec<Offset>, FileError> {
        let shared = &*self.shared;
        let Some(last) = point.segment else {
            return Ok(Vec::new());
        };
        let entries = match shared.env.disk.list(&self.dir) {
            Ok(entries) => entries,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(FileError::new("list", &self.dir, e)),
        };
        let offsets_of = |suffix: &'static str| {
            let stems = entries
                .iter()
                .filter_map(move |entry| entry.name.strip_suffix(suffix));
            stems.filter_map(|stem| stem.parse().ok().map(Offset::new))
        };
        let Some(first) = offsets_of(".log").filter(|base| *base <= last).max() else {
            return Ok(Vec::new());
        };
        let cleaned = if entries.iter().any(|entry| entry.name == CLEANED_FILE) {
            self.read_cleaned()?.unwrap_or(Offset::ZERO)
        } else {
            Offset::ZERO
        };
        // Check the file names as well as the cleaner offset. An interrupted compaction may have merged segments
        // without storing the new cleaner offset.
        let mut names = offsets_of(".log").chain(offsets_of(".snapshot"));
        let may_be_merged = first < last && names.any(|offset| offset > last);
        if cleaned <= last && !may_be_merged {
            return Ok(Vec::new());
        }
        let mut segment = Segment::open(shared, &self.dir, first, now.as_millis())?;
        let relative = point.offset.get() - first.get();
        let from = segment.seek(shared, |entry| i64::from(entry.relative) < relative)?;
        let scan = segment.scan(shared)?;
        segment.close_if_clean(shared);
        let mut is_merged = false;
        let position = scan.headers(from, |header, _| {
            is_merged |= first < last && header.next_offset() > last;
            header.next_offset() <= point.offset
        })?;
        let has_shrunk = first == last && position < point.position;
        if !is_merged && !has_shrunk {
            return Ok(Vec::new());
        }
        let is_rewritten = |base: &Offset| *base == first || (first..cleaned).contains(base);
        let mut bases: Vec<_> = offsets_of(".log").filter(is_rewritten).collect();
        bases.sort_unstable();
        Ok(bases)
    }

    fn read_cleaned(&self) -> Result<Option<Offset>, FileError> {
        let path = self.dir.join(CLEANED_FILE);
        let Some(file) = open_if_exists(&*self.shared.env.disk, &path, OpenMode::Read)? else {
            return Ok(None);
        };
        let bytes = read_up_to(&*file, 0, 64).map_err(|e| FileError::new("read", &path, e))?;
        Ok(decode_cleaned(&bytes))
    }
}
