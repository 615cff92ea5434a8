//! Decides whether an offset gap between two segments was left by compaction, or indicates a missing or truncated
//! segment (I13).
//!
//! A new segment begins at the log end offset, so the last batch of a closed segment ends at the next segment's base
//! offset. Only rewriting a segment can leave a gap there. Before the rewritten segment is installed, it is listed in
//! the partition's `segment-gaps` file:
//!
//! ```text
//! 0                                            the version
//! <base offset> <bytes> <next base offset>     a segment that may end in a gap; outdated lines do no harm
//! <CRC-32C of the lines above, in hexadecimal>
//! ```
//!
//! Any unlisted gap is a corrupt range, which is repaired from another replica. If the file is missing or empty, all
//! gaps count as corrupt, because segments may have been removed together with the file. Until an upgrade is
//! finalised, the log may have been compacted before the file existed, so startup lists the log's gaps as valid.
//!
//! Out of scope: if the file is corrupt, as it can be after a crash, all gaps are accepted as valid. If a log is
//! truncated into a gap and then rolled, the gap counts as a corrupt range until another replica has confirmed it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_io::ExitCode;
use chronik_io::fs::{Disk, OpenMode, read_up_to};
use chronik_types::{Offset, Timestamp};
use chronik_variants::BrokenVariant;

use super::PartitionLog;
use super::segment::Segment;
use super::state::{Gate, State, Written};
use super::verifier::Damage;
use crate::batch::checksum;
use crate::error::FileError;

pub(crate) const FILE_NAME: &str = "segment-gaps";
/// If the first segment is missing, an empty placeholder segment replaces it. The placeholder begins this many offsets
/// before the log start offset, because the log start offset may lie inside a batch.
const BATCH_OFFSETS_MAX: i64 = 1 << 26;

/// The base offset and size of a closed segment, and the base offset of the next segment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct SegmentBounds {
    pub(crate) base: Offset,
    pub(crate) bytes: u64,
    pub(crate) next: Offset,
}

/// What a log knows of the gaps between its segments.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The segments that may end in a gap. `None` if the log has no valid list.
    listed: Option<BTreeSet<SegmentBounds>>,
    /// Whether the `segment-gaps` file exists. Even if it holds no valid list, its existence shows that the log was
    /// rewritten.
    has_file: bool,
    /// Whether the file has bytes, but no valid list.
    is_corrupt: bool,
    /// Whether recovery found the first segment missing. Compaction never removes that segment.
    lacks_first_segment: bool,
    /// Whether the next checkpoint syncs the file.
    pub(super) is_unsynced: bool,
    /// The gaps that recovery has seen. They are checked once the log has its topic's settings.
    unchecked: Vec<Range<Offset>>,
    /// Whether recovery rebuilt the transaction state from the batches. That state may then lack the markers that were
    /// in a gap.
    pub(super) has_replayed_transactions: bool,
}

impl State {
    pub(super) fn bounds_of(&self, at: usize) -> Option<SegmentBounds> {
        let segment = self.segments.get(at)?;
        let next = self.segments.get(at + 1)?;
        Some(SegmentBounds {
            base: segment.base,
            bytes: segment.size,
            next: next.base,
        })
    }

    /// Whether an unlisted gap after a closed segment proves corruption.
    pub(super) fn knows_its_gaps(&self) -> bool {
        let gaps = &self.directory.gaps;
        gaps.listed.is_some() || !(gaps.has_file || self.may_have_gaps())
    }

    /// The offset at which the last batch of a segment must end; `None` if it may end earlier.
    pub(super) fn required_end(&self, at: usize) -> Option<Offset> {
        let bounds = self.bounds_of(at)?;
        let is_listed = self
            .directory
            .gaps
            .listed
            .as_ref()
            .is_some_and(|listed| listed.contains(&bounds));
        // A very long gap is valid even if it is not listed. The log rolls a new segment at such a gap, because the old
        // segment's index cannot store an offset that far from its base offset.
        let is_out_of_reach = !self.segments[at].can_hold(bounds.next.plus(BATCH_OFFSETS_MAX));
        let is_required =
            self.knows_its_gaps() && !is_listed && !is_out_of_reach && bounds.next > self.log_start;
        (is_required && !BrokenVariant::MissingSegmentIgnored.is_active()).then_some(bounds.next)
    }

    /// Gives an empty first segment the age of its successor, so that it does not hold up retention.
    pub(super) fn date_stand_in(&mut self) {
        if let Some(next) = self.segments.get(1).filter(|_| self.segments[0].size == 0) {
            self.segments[0].arrived_at = next.arrived_at.min(self.segments[0].arrived_at);
        }
    }

    /// Records the gaps between segments for a later check. `ends` holds the end offset of each segment's last batch,
    /// as read by recovery.
    pub(super) fn note_segment_ends(&mut self, ends: &[Option<Offset>]) {
        for (at, end) in ends.iter().enumerate() {
            if let (Some(end), Some(bounds)) = (*end, self.bounds_of(at))
                && (bounds.base..bounds.next).contains(&end)
            {
                self.directory.gaps.unchecked.push(end..bounds.next);
            }
        }
    }
}

impl PartitionLog {
    /// Reads the list of gaps. If segments are missing at the start of the log, this inserts an empty placeholder
    /// segment. The placeholder keeps the log start offset from advancing past the missing records.
    pub(super) fn load_gaps(
        &self,
        state: &mut State,
        log_start: Offset,
        now: Timestamp,
    ) -> Result<(), FileError> {
        if state.segments.len() > 1 {
            let disk = &*self.shared.env.disk;
            let gaps = &mut state.directory.gaps;
            let path = self.dir.join(FILE_NAME);
            gaps.has_file = disk.exists(&path).unwrap_or(true);
            gaps.listed = read_gaps(disk, &self.dir);
            let is_empty = || {
                matches!(
                    disk.open(&path, OpenMode::Read).and_then(|file| file.len()),
                    Ok(0)
                )
            };
            gaps.is_corrupt = gaps.has_file && gaps.listed.is_none() && !is_empty();
        }
        let first = state.segments.front().map_or(log_start, |first| first.base);
        let is_synced = state.log_end >= first;
        if first <= log_start || !is_synced || BrokenVariant::MissingSegmentIgnored.is_active() {
            return Ok(());
        }
        let base = log_start.plus(-BATCH_OFFSETS_MAX).max(Offset::ZERO);
        state.directory.gaps.lacks_first_segment = true;
        self.remove_segment_files(base)?;
        let mut stand_in = Segment::new(&self.dir, base, now.as_millis());
        stand_in.file_to_write(&self.shared)?;
        state.segments.push_front(stand_in);
        state.directory.gaps.unchecked.push(log_start..first);
        Ok(())
    }

    /// Reports the gaps that recovery has seen and that compaction does not explain.
    pub(super) fn check_gaps(self: &Arc<Self>, state: &mut State) {
        if !state.directory.gaps.unchecked.is_empty()
            && !state.knows_its_gaps()
            && !BrokenVariant::UnlistedGapsAccepted.is_active()
        {
            self.replace_list(state);
        }
        for gap in std::mem::take(&mut state.directory.gaps.unchecked) {
            let at = state.segment_of(gap.start).unwrap_or(0);
            if state.required_end(at) != Some(gap.end) {
                continue;
            }
            let segment = &state.segments[at];
            let damage = Damage {
                offsets: gap.start.max(state.log_start)..gap.end,
                after: gap.start,
                segment: segment.base,
                bytes: segment.size..segment.size,
                path: segment.path.clone(),
                generations: state.generations(),
            };
            self.add_finding(state, &damage);
            if state.directory.gaps.has_replayed_transactions {
                state.doubt_transactions_below(gap.end);
            }
        }
    }

    /// Creates the list of gaps for a compacted log that has no valid list. The new list either includes all of the
    /// log's gaps or is empty.
    fn replace_list(self: &Arc<Self>, state: &mut State) {
        let gaps = &state.directory.gaps;
        let is_required = self.shared.integrity.requires_gaps.load(Ordering::Relaxed);
        let is_removed = gaps.lacks_first_segment || (is_required && !gaps.is_corrupt);
        if !is_removed {
            tracing::warn!(
                event = "gaps_accepted",
                path = %self.dir.display(),
                "segment-gaps is corrupt after a crash, or missing during an upgrade; taking all gaps between the \
                 segments for those of compaction"
            );
        }
        let accepted = (0..state.segments.len()).filter(|_| !is_removed);
        let listed: BTreeSet<_> = accepted.filter_map(|at| state.bounds_of(at)).collect();
        state.directory.gaps.listed = Some(listed.clone());
        // A failed write is ignored, because the next startup creates the list again.
        if self.store_gaps(state, listed).is_ok() {
            state.directory.gaps.is_unsynced = true;
            state.directory.names_dirty = true;
            self.list_dirty(state);
        }
    }

    /// Writes an empty list of gaps when the log's only segment is closed. At that point, a compacted log cannot have a
    /// gap between segments yet.
    pub(super) fn begin_gaps(&self, state: &mut State) {
        if state.may_have_gaps() {
            // The write allocates the file's disk block now, so that compaction can later write the list even if the
            // disk is full.
            let _ = self.store_gaps(state, BTreeSet::new());
        }
    }

    /// Records durably that a segment may end in a gap. The caller holds the cleaner's lock, and must call this before
    /// it installs such a segment.
    pub(super) async fn allow_gap(&self, bounds: SegmentBounds) -> Result<(), FileError> {
        let (path, file, _) = {
            let mut state = self.lock();
            if matches!(state.gate, Gate::Deleted | Gate::Offline) || state.segments.is_empty() {
                return Ok(());
            }
            let allowed = (0..state.segments.len()).filter(|at| state.required_end(*at).is_none());
            let listed = allowed
                .filter_map(|at| state.bounds_of(at))
                .chain([bounds])
                .collect();
            self.store_gaps(&mut state, listed)?
        };
        if let Err(e) = file.sync().await {
            let reason = FileError::new("sync", &path, e).to_string();
            self.shared.env.exit.fatal(ExitCode::Storage, &reason).await;
        }
        // The directory is synced too, because the file may be new.
        let synced = self.shared.env.disk.sync_dir(&self.dir).await;
        synced.map_err(|e| FileError::new("sync", &self.dir, e))
    }

    /// Writes the `segment-gaps` file. It is overwritten in place, so that neither a crash nor a full disk leaves it
    /// empty.
    fn store_gaps(
        &self,
        state: &mut State,
        listed: BTreeSet<SegmentBounds>,
    ) -> Result<Written, FileError> {
        let text = encode(&listed);
        let path = self.dir.join(FILE_NAME);
        let len = text.len() as u64;
        let failed = |e| FileError::new("write", &path, e);
        let file = self
            .shared
            .env
            .disk
            .open(&path, OpenMode::CreateOrOpen)
            .map_err(failed)?;
        file.write_at(&[text.into()], 0)
            .and_then(|()| file.set_len(len))
            .map_err(failed)?;
        state.directory.gaps.listed = Some(listed);
        Ok((path, file, len))
    }
}

/// The list in a partition's directory, if it has a valid one.
pub(crate) fn read_gaps(disk: &dyn Disk, dir: &Path) -> Option<BTreeSet<SegmentBounds>> {
    let file = disk.open(&dir.join(FILE_NAME), OpenMode::Read).ok()?;
    let bytes = read_up_to(
        &*file,
        0,
        usize::try_from(file.len().ok()?.min(64 << 20)).ok()?,
    )
    .ok()?;
    decode(std::str::from_utf8(&bytes).ok()?)
}

fn encode(listed: &BTreeSet<SegmentBounds>) -> String {
    let mut text = "0\n".to_owned();
    for SegmentBounds { base, bytes, next } in listed {
        text += &format!("{base} {bytes} {next}\n");
    }
    format!("{text}{:08x}\n", checksum(text.as_bytes()))
}

fn decode(text: &str) -> Option<BTreeSet<SegmentBounds>> {
    let parse = |line: &str| {
        let mut words = line.split(' ');
        Some(SegmentBounds {
            base: Offset::new(words.next()?.parse().ok()?),
            bytes: words.next()?.parse().ok()?,
            next: Offset::new(words.next()?.parse().ok()?),
        })
    };
    let listed = text.lines().filter_map(parse).collect();
    (encode(&listed) == text).then_some(listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_list_is_read_and_a_changed_one_is_not() {
        let stored = "0\n5 4096 90\n21027709\n";
        let bounds = SegmentBounds {
            base: Offset::new(5),
            bytes: 4096,
            next: Offset::new(90),
        };
        assert_eq!(decode(stored), Some(BTreeSet::from([bounds])));
        assert_eq!(decode(&stored.replace("90", "91")), None);
        assert_eq!(decode("0\n"), None);
    }
}
