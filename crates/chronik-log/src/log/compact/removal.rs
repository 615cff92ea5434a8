//! Which tombstones and transaction markers compaction may remove (decision 0032).
//!
//! Every replica has compacted its log below the *removal offset*, so none has a value or an aborted
//! record that a tombstone or marker there applies to. The partition's leader decides that offset. It is
//! durable before a pass relies on it, in the file `removal-offset`:
//!
//! ```text
//! 0                          the format's version
//! <offset>                   the removal offset (exclusive)
//! <offset> <time>            the first tombstone that the last pass kept, and the latest delete
//!                            horizon of those; `-` if it kept none
//! <checksum>                 the CRC-32C of the lines above, in hexadecimal
//! ```
//!
//! Keeps I8 and I11 across replicas. Absent: what replicas exchange (`chronik-replication`).

use std::sync::Arc;

use chronik_io::fs::{OpenMode, read_up_to};
use chronik_types::Offset;
use chronik_variants::BrokenVariant;

use super::range::{Dirtiness, Facts, Limits};
use super::source::CleanError;
use crate::batch::checksum;
use crate::error::{FileError, LogError};
use crate::index::open_if_there;
use crate::log::{Gate, OWNER_FILE, PartitionLog, State};

const FILE: &str = "removal-offset";

/// How a log relates to the other replicas of its partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaStanding {
    /// There are none, so the removal offset follows this log's compaction.
    Sole,
    /// The log has everything that is committed.
    CaughtUp,
    /// The log may lack committed records.
    Behind,
}

/// What the replicas of a partition compare before they exchange records. Offsets are exclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleanupOffsets {
    /// Below it the log has no record that a tombstone or marker there applies to. At least `removal`.
    pub cleaned: Offset,
    /// Below it tombstones and markers may be missing.
    pub removal: Offset,
    /// Whether the log is being rebuilt, so that an old log is kept beside it.
    pub has_old_log: bool,
}

/// The tombstones that a pass kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct KeptTombstones {
    pub(super) first: Offset,
    /// The latest of their delete horizons, in ms. With the earliest, a log could be rewritten for each.
    pub(super) horizon: i64,
}

/// The markers with a delete horizon that a pass kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct KeptMarkers {
    pub(super) bytes: u64,
    /// The latest of their delete horizons, in ms.
    pub(super) horizon: i64,
}

/// What one pass may remove once the delete horizon has passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Removable {
    pub(super) tombstones_below: Offset,
    /// `None` if the pass may not even set the delete horizon of a marker.
    pub(super) markers_below: Option<Offset>,
}

/// The contents of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Record {
    offset: Offset,
    kept: Option<KeptTombstones>,
}

/// A log's removal offset, and what waits for it.
#[derive(Debug, Default)]
pub(in crate::log) struct Removal {
    current: Record,
    stored: Record,
    /// The records that superseded what is missing from this log lie below this offset. `None` if that is
    /// not known, because the log was recovered or has taken batches that another replica had compacted.
    superseding_end: Option<Offset>,
    /// `superseding_end` at the last pass that set delete horizons of markers. Until every replica has
    /// compacted that far, one of them may still have data of those transactions, and needs the marker.
    markers_end: Option<Offset>,
    /// Of the last pass.
    pub(super) kept_markers: KeptMarkers,
}

impl Removal {
    /// The log was truncated, or its cleaner offset was moved back.
    pub(super) fn on_cut(&mut self) {
        (self.superseding_end, self.markers_end) = (None, None);
        self.kept_markers = KeptMarkers::default();
    }

    /// The log takes batches from a part of another replica that may be compacted.
    pub(in crate::log) const fn on_compacted_batches(&mut self) {
        self.superseding_end = None;
    }
}

impl PartitionLog {
    /// See [`CleanupOffsets`].
    #[must_use]
    pub fn cleanup_offsets(&self) -> CleanupOffsets {
        let state = self.lock();
        let removal = state.cleaning.removal.current.offset;
        CleanupOffsets {
            cleaned: state.cleaned.max(removal),
            removal,
            has_old_log: state.cleaning.has_old_log,
        }
    }

    /// All replicas have compacted below `offset`. Returns whether the removal offset has moved; it
    /// never passes this log's own compaction.
    pub fn raise_removal_offset(self: &Arc<Self>, offset: Offset) -> bool {
        let mut state = self.lock();
        let offset = offset.min(state.cleaned);
        let current = &mut state.cleaning.removal.current;
        let has_moved = offset > current.offset;
        current.offset = current.offset.max(offset);
        if has_moved && current.kept.is_some_and(|kept| kept.first < offset) {
            self.shared.cleaner.add_candidate(self.id(), self);
        }
        has_moved
    }

    /// Sets the removal offset durably. An empty log takes that of the log that it is about to replicate.
    pub async fn set_removal_offset(&self, offset: Offset) -> Result<(), LogError> {
        let _alone = self.rewriting.lock().await;
        let disk = &*self.shared.env.disk;
        let (record, owner) = {
            let mut state = self.lock();
            state.check_change()?;
            self.make_dir(&mut state)?;
            let kept = state.cleaning.removal.current.kept;
            let owner = open_if_there(disk, &self.dir.join(OWNER_FILE), OpenMode::ReadWrite)?;
            (Record { offset, kept }, owner)
        };
        // Recovery ignores a directory that does not name its topic.
        if let Some(owner) = owner
            && let Err(e) = owner.sync().await
        {
            self.fatal(FileError::new("sync", &self.dir, e)).await?;
        }
        self.write_removal(record).await?;
        self.sync_root().await;
        self.lock().cleaning.removal.current = record;
        Ok(())
    }

    /// A pass has ended and has kept these tombstones.
    pub(super) async fn note_kept(&self, kept: Option<KeptTombstones>) -> Result<(), CleanError> {
        self.lock().cleaning.removal.current.kept = kept;
        self.store_removal().await
    }

    /// Makes the removal offset durable, if it has changed.
    pub(super) async fn store_removal(&self) -> Result<(), CleanError> {
        let _alone = self.rewriting.lock().await;
        let changed = {
            let state = self.lock();
            let removal = &state.cleaning.removal;
            (removal.current != removal.stored).then_some(removal.current)
        };
        match changed {
            Some(record) => self.write_removal(record).await,
            None => Ok(()),
        }
    }

    /// The caller holds `rewriting`.
    async fn write_removal(&self, record: Record) -> Result<(), CleanError> {
        let disk = &self.shared.env.disk;
        // The directory of a deleted log may already be another topic's.
        let check = |state: &State| match state.gate {
            Gate::Deleted | Gate::Offline => Err(CleanError::Changed),
            Gate::Open | Gate::Busy => Ok(()),
        };
        let (path, file, _) = {
            let state = self.lock();
            check(&state)?;
            self.write_whole(&format!("{FILE}.tmp"), record.encode().into_bytes())?
        };
        if let Err(e) = file.sync().await {
            self.fatal(FileError::new("sync", &path, e)).await?;
        }
        {
            let state = self.lock();
            check(&state)?;
            let to = self.dir.join(FILE);
            let renamed = disk.rename(&path, &to);
            renamed.map_err(|e| FileError::new("rename", &to, e))?;
        }
        if let Err(e) = disk.sync_dir(&self.dir).await {
            self.fatal(FileError::new("sync", &self.dir, e)).await?;
        }
        self.lock().cleaning.removal.stored = record;
        Ok(())
    }

    /// Reads the file after a stop, once the cleaner offset is known.
    pub(super) fn load_removal(&self, state: &mut State) -> Result<(), FileError> {
        let path = self.dir.join(FILE);
        let Some(file) = open_if_there(&*self.shared.env.disk, &path, OpenMode::Read)? else {
            return Ok(());
        };
        let bytes = read_up_to(&*file, 0, 128).map_err(|e| FileError::new("read", &path, e))?;
        let removal = &mut state.cleaning.removal;
        if let Some(record) = Record::decode(&bytes) {
            (removal.current, removal.stored) = (record, record);
        } else {
            // Too high an offset causes a needless rebuild; too low a one would hide a needed one.
            removal.current.offset = state.cleaned;
            tracing::warn!(event = "removal_offset_ignored", path = %path.display(), "the removal offset is corrupt; using the cleaner offset instead");
        }
        Ok(())
    }
}

/// When the tombstones that the last pass kept call for a pass of their own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expiry {
    Now,
    Later,
    /// Not before the removal offset has moved.
    Never,
}

impl State {
    fn removal_offset(&self, standing: ReplicaStanding) -> Offset {
        let known = self.cleaning.removal.current.offset;
        match standing {
            ReplicaStanding::Sole => known.max(self.cleaned),
            ReplicaStanding::CaughtUp | ReplicaStanding::Behind => known,
        }
    }

    pub(super) fn tombstone_expiry(
        &self,
        standing: ReplicaStanding,
        segments: &[Facts],
        limits: &Limits,
        dirty: &Dirtiness,
    ) -> Expiry {
        let end = self.removal_offset(standing).min(self.cleaned);
        let kept = self.cleaning.removal.current.kept;
        let Some(kept) = kept.filter(|kept| kept.first < end && self.log_start < end) else {
            return Expiry::Never;
        };
        // A pass ends with a segment, and needs the outcomes of all transactions before.
        let has_end = dirty.dirty_bytes > 0 || segments.iter().any(|s| s.next == self.cleaned);
        match kept.horizon <= limits.now && has_end && self.cleaned <= limits.stable {
            true => Expiry::Now,
            false => Expiry::Later,
        }
    }

    /// See [`Removable::markers_below`].
    fn markers_below(&self, standing: ReplicaStanding) -> Option<Offset> {
        let offset = self.removal_offset(standing);
        match (standing, self.cleaning.removal.markers_end) {
            (ReplicaStanding::Sole, _) => Some(offset),
            (ReplicaStanding::CaughtUp, None) => Some(Offset::ZERO),
            (ReplicaStanding::CaughtUp, Some(end)) => (end <= offset).then_some(end),
            // A marker that it has replicated may be superseded by records that it still lacks.
            (ReplicaStanding::Behind, _) => None,
        }
    }

    /// The bytes of markers in the clean part that a pass at `now` would remove.
    pub(super) fn expired_marker_bytes(&self, standing: ReplicaStanding, now: i64) -> u64 {
        let kept = self.cleaning.removal.kept_markers;
        match self.markers_below(standing) {
            Some(_) if kept.horizon <= now => kept.bytes,
            _ => 0,
        }
    }

    /// Decides for a pass that begins now, and reads keys at most up to `end`.
    pub(super) fn plan_removal(&mut self, standing: ReplicaStanding, end: Offset) -> Removable {
        let (offset, markers_below) = (self.removal_offset(standing), self.markers_below(standing));
        let removal = &mut self.cleaning.removal;
        removal.current.offset = offset;
        if markers_below.is_some() {
            // A pass sets the horizon of a marker only if the data was missing when the pass began.
            removal.markers_end = Some(*removal.superseding_end.get_or_insert(self.log_end));
        }
        removal.superseding_end = removal.superseding_end.map(|known| known.max(end));
        let all = |variant: BrokenVariant| variant.is_active().then_some(Offset::new(i64::MAX));
        Removable {
            tombstones_below: all(BrokenVariant::TombstonesRemovedEarly).unwrap_or(offset),
            markers_below: all(BrokenVariant::MarkersRemovedEarly).or(markers_below),
        }
    }
}

impl Record {
    fn encode(self) -> String {
        let kept = match self.kept {
            Some(kept) => format!("{} {}", kept.first, kept.horizon),
            None => "-".to_owned(),
        };
        let text = format!("0\n{}\n{kept}\n", self.offset);
        format!("{text}{:08x}\n", checksum(text.as_bytes()))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = std::str::from_utf8(bytes).ok()?.lines().skip(1);
        let offset = Offset::new(lines.next()?.parse().ok()?);
        let kept = match lines.next()?.split_once(' ') {
            Some((first, horizon)) => Some(KeptTombstones {
                first: Offset::new(first.parse().ok()?),
                horizon: horizon.parse().ok()?,
            }),
            None => None,
        };
        let record = Self { offset, kept };
        (record.encode().as_bytes() == bytes).then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_samples_are_read_and_a_changed_digit_is_detected() {
        let kept = KeptTombstones {
            first: Offset::new(7),
            horizon: 1_700_000_000_000,
        };
        for (stored, kept) in [
            ("0\n120\n7 1700000000000\nd6b0502d\n", Some(kept)),
            ("0\n120\n-\n483f0445\n", None),
        ] {
            let offset = Offset::new(120);
            let read = Record::decode(stored.as_bytes());
            assert_eq!(read, Some(Record { offset, kept }));
            let changed = stored.replace("120", "121");
            assert_eq!(Record::decode(changed.as_bytes()), None);
        }
    }
}
