//! Which tombstones and transaction markers compaction may remove (decision 0032).
//!
//! The *removal offset* is an offset below which every replica has compacted its log. Below that offset, no replica
//! still has a value that a tombstone deletes, or a record that a marker aborts. Tombstones and markers below the
//! removal offset can therefore be removed. The partition's leader decides the offset. Before a pass relies on the
//! offset, the pass stores it durably in the file `removal-offset`:
//!
//! ```text
//! 0                          the format's version
//! <offset>                   the removal offset (exclusive)
//! <offset> <time>            the first tombstone that the last pass kept, and the latest delete
//!                            horizon of the kept tombstones; `-` if the pass kept no tombstone
//! <checksum>                 the CRC-32C of the lines above, in hexadecimal
//! ```
//!
//! Upholds invariants I8 and I11 across replicas. Out of scope: the messages between replicas (`chronik-replication`).

use std::sync::Arc;

use chronik_io::fs::{OpenMode, read_up_to};
use chronik_types::Offset;
use chronik_variants::BrokenVariant;

use super::range::{ClosedSegment, Dirtiness, Limits};
use super::source::CleanError;
use crate::batch::checksum;
use crate::error::{FileError, LogError};
use crate::index::open_if_exists;
use crate::log::{Gate, OWNER_FILE, PartitionLog, State};

const FILE: &str = "removal-offset";

/// How a log relates to the other replicas of its partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaStanding {
    /// There are no other replicas, so the removal offset follows this log's own compaction.
    Sole,
    /// The log has all committed records.
    CaughtUp,
    /// The log may lack committed records.
    Behind,
}

/// The compaction state that a leader and a follower compare before they replicate records. Offsets are exclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleanupOffsets {
    /// Below this offset, compaction has removed every record that a tombstone deletes or a marker aborts. This offset
    /// is never below `removal`.
    pub cleaned: Offset,
    /// Below this offset, tombstones and markers may have been removed.
    pub removal: Offset,
    /// Whether the replica is being rebuilt. During a rebuild, the old log is kept beside the new log.
    pub has_old_log: bool,
}

/// The tombstones that a pass kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct KeptTombstones {
    pub(super) first: Offset,
    /// The latest delete horizon of these tombstones, in ms. A pass whose only purpose is to remove tombstones waits
    /// until this time. Starting at the earliest horizon instead could cause one rewrite of the log per tombstone.
    pub(super) horizon: i64,
}

/// The transaction markers that a pass kept and that have a delete horizon.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct KeptMarkers {
    pub(super) bytes: u64,
    /// The latest of their delete horizons, in ms.
    pub(super) horizon: i64,
}

/// The tombstones and markers that one pass may remove, provided that their delete horizon has passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Removable {
    pub(super) tombstones_below: Offset,
    /// Markers below this offset may be removed. `None` if the pass may neither remove a marker nor set its delete
    /// horizon.
    pub(super) markers_below: Option<Offset>,
}

/// The contents of the `removal-offset` file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Record {
    offset: Offset,
    kept: Option<KeptTombstones>,
}

/// A log's removal offset, and the tombstones and markers that wait for it to advance.
#[derive(Debug, Default)]
pub(in crate::log) struct Removal {
    current: Record,
    stored: Record,
    /// Each record that compaction removed from this log was superseded by a newer record. All those newer records lie
    /// below this offset. `None` means that the bound is unknown. That is the case after recovery, and after the log
    /// has appended batches that another replica had compacted.
    superseding_end: Option<Offset>,
    /// The value of `superseding_end` in the last pass that set delete horizons on markers. Those markers are kept
    /// until every replica has compacted up to this offset. Until then, a replica may still have data of the
    /// transactions that the markers end.
    markers_end: Option<Offset>,
    /// The markers that the last pass kept.
    pub(super) kept_markers: KeptMarkers,
}

impl Removal {
    /// Called when the log was truncated, or its cleaner offset was moved back.
    pub(super) fn on_cut(&mut self) {
        self.superseding_end = None;
        self.markers_end = None;
        self.kept_markers = KeptMarkers::default();
    }

    /// Called when the log receives batches that another replica may have compacted.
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

    /// Raises the removal offset, given that all replicas have compacted below `offset`. The removal offset is never
    /// raised beyond this log's own cleaner offset. Returns whether the removal offset has moved.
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

    /// Sets the removal offset durably. An empty replica calls this before it starts to replicate, to adopt the removal
    /// offset of the source log.
    pub async fn set_removal_offset(&self, offset: Offset) -> Result<(), LogError> {
        let _alone = self.rewriting.lock().await;
        let disk = &*self.shared.env.disk;
        let (record, owner) = {
            let mut state = self.lock();
            state.check_change()?;
            self.make_dir(&mut state)?;
            let kept = state.cleaning.removal.current.kept;
            let owner = open_if_exists(disk, &self.dir.join(OWNER_FILE), OpenMode::ReadWrite)?;
            (Record { offset, kept }, owner)
        };
        // Sync the owner file, which names the topic, before writing the removal offset. Recovery ignores a directory
        // without that file.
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

    /// Stores which tombstones a finished pass has kept.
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

    /// Writes the file durably. The caller holds `rewriting`.
    async fn write_removal(&self, record: Record) -> Result<(), CleanError> {
        let disk = &self.shared.env.disk;
        // Stop if the log was deleted, because its directory may already belong to another topic.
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

    /// Reads the file during recovery, once the cleaner offset is known.
    pub(super) fn load_removal(&self, state: &mut State) -> Result<(), FileError> {
        let path = self.dir.join(FILE);
        let Some(file) = open_if_exists(&*self.shared.env.disk, &path, OpenMode::Read)? else {
            return Ok(());
        };
        let bytes = read_up_to(&*file, 0, 128).map_err(|e| FileError::new("read", &path, e))?;
        let removal = &mut state.cleaning.removal;
        if let Some(record) = Record::decode(&bytes) {
            removal.current = record;
            removal.stored = record;
        } else {
            // Fall back to the cleaner offset, which errs on the high side. A removal offset that is too high only
            // causes a needless rebuild of a replica, whereas one that is too low would hide the need for a rebuild.
            removal.current.offset = state.cleaned;
            tracing::warn!(
                event = "removal_offset_ignored",
                path = %path.display(),
                "the removal offset is corrupt; using the cleaner offset instead"
            );
        }
        Ok(())
    }
}

/// Whether a pass is due solely to remove the tombstones that the last pass kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expiry {
    Now,
    Later,
    /// No pass is due until the removal offset has advanced.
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
        segments: &[ClosedSegment],
        limits: &Limits,
        dirty: &Dirtiness,
    ) -> Expiry {
        let end = self.removal_offset(standing).min(self.cleaned);
        let kept = self.cleaning.removal.current.kept;
        let Some(kept) = kept.filter(|kept| kept.first < end && self.log_start < end) else {
            return Expiry::Never;
        };
        // The pass can run only if it can end at a segment boundary, and if the outcomes of all transactions below that
        // boundary are known.
        let has_end = dirty.dirty_bytes > 0 || segments.iter().any(|s| s.next == self.cleaned);
        if kept.horizon <= limits.now && has_end && self.cleaned <= limits.stable {
            Expiry::Now
        } else {
            Expiry::Later
        }
    }

    /// See [`Removable::markers_below`].
    fn markers_below(&self, standing: ReplicaStanding) -> Option<Offset> {
        let offset = self.removal_offset(standing);
        match (standing, self.cleaning.removal.markers_end) {
            (ReplicaStanding::Sole, _) => Some(offset),
            (ReplicaStanding::CaughtUp, None) => Some(Offset::ZERO),
            (ReplicaStanding::CaughtUp, Some(end)) => (end <= offset).then_some(end),
            // A replica that is behind must not change any marker. If a transaction's data is missing from this log,
            // the cause may be that another replica compacted it away. This log may not yet have the newer records that
            // superseded that data.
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

    /// Decides which tombstones and markers may be removed by a pass that begins now. The pass reads keys at most up to
    /// `end`.
    pub(super) fn plan_removal(&mut self, standing: ReplicaStanding, end: Offset) -> Removable {
        let offset = self.removal_offset(standing);
        let markers_below = self.markers_below(standing);
        let removal = &mut self.cleaning.removal;
        removal.current.offset = offset;
        if markers_below.is_some() {
            // Take `superseding_end` before this pass raises it. The pass sets a marker's delete horizon only if the
            // transaction's data was already gone when the pass began.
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
