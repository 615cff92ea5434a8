//! The corrupt ranges of a partition's log: locating, skipping and repairing them.
//!
//! Out of scope: fetching intact batches from other replicas, which `tasks/repair.rs` does.

use std::path::PathBuf;
use std::sync::Arc;

use chronik_io::task;
use chronik_log::{CorruptRange, Damage, Finding, LogError, LogRead, ReadError};
use chronik_types::Offset;

use super::Partition;

impl Partition {
    /// The corrupt ranges that are known and not repaired.
    pub(crate) fn corrupt_ranges(&self) -> Vec<Finding> {
        self.log.findings()
    }

    /// Reports that a read at `offset` has failed, which starts a repair. Returns the corrupt range
    /// there, if one is found. May wait for the disk.
    pub(crate) fn report_corrupt(&self, offset: Offset) -> Option<Finding> {
        // An error is ignored: if the log cannot be read now, the caller's next failed read reports the damage again.
        let _ = self.log.locate_damage(offset);
        self.log.finding_at(offset)
    }

    /// Whether the batches in `read`, which were read at the offset `from`, show no sign of damage.
    pub(crate) fn looks_intact(&self, from: Offset, read: &LogRead) -> bool {
        self.log.looks_intact(from, read)
    }

    /// Reads only intact batches, including those after a corrupt one. May wait for the disk.
    pub(crate) fn read_around_damage(
        &self,
        offsets: std::ops::Range<Offset>,
        bytes_max: usize,
    ) -> Result<LogRead, ReadError> {
        self.log
            .read_verified(offsets.start, bytes_max, offsets.end)
    }

    /// The blocking form of [`Self::survey_damage`], for a thread that may wait for the disk.
    pub(crate) fn survey_damage_now(&self) -> Result<Vec<CorruptRange>, LogError> {
        self.log.survey_damage()
    }

    /// Returns the first readable offset after the corrupt `offset`. May wait for the disk.
    pub(crate) fn offset_after_corrupt(&self, offset: Offset) -> Result<Offset, ReadError> {
        self.log.next_indexed(offset)
    }

    /// Returns the damage that remains at `from`, and an end offset. To repair the damage, another replica has to
    /// supply the batches up to that end offset.
    pub(crate) async fn plan_repair(
        &self,
        from: Offset,
    ) -> Result<Option<(Damage, Offset)>, ReadError> {
        let log = Arc::clone(&self.log);
        let located = task::blocking(move || log.locate_damage(from)).await?;
        Ok(located.map(|damage| {
            let end = self.log.repair_end(&damage);
            (damage, end)
        }))
    }

    /// Raises this log's removal offset to `removal`, which is the removal offset of the source replica of a repair.
    /// The source's batches may lack tombstones and markers below `removal`, so this log may lack them too after the
    /// repair. The repair persists the new removal offset before it writes the batches.
    pub(crate) fn note_source_removal(&self, removal: Offset) {
        self.log.raise_removal_offset(removal);
    }

    /// Replaces the start of a corrupt range with another replica's batches.
    pub(crate) async fn repair(&self, damage: Damage, intact: LogRead) -> Result<(), LogError> {
        self.log.repair(damage, intact).await
    }

    /// Scans the whole log for corrupt ranges.
    pub(crate) async fn survey_damage(&self) -> Result<Vec<CorruptRange>, LogError> {
        let log = Arc::clone(&self.log);
        task::blocking(move || log.survey_damage()).await
    }

    /// Drops a corrupt range, whose records are then lost. Returns the path of a copy of its bytes.
    pub(crate) async fn drop_range(
        &self,
        range: &CorruptRange,
    ) -> Result<Option<PathBuf>, LogError> {
        let copy = self.log.drop_range(range.clone()).await?;
        tracing::warn!(
            event = "corrupt_range_dropped",
            partition = %self.name(),
            from = %range.offsets.start,
            upto = %range.offsets.end,
            "dropped a corrupt range on request; its records are lost"
        );
        Ok(copy)
    }

    /// Marks the corrupt range that begins at `from` as lost, or clears the mark. A range is lost if no replica can
    /// supply it.
    pub(crate) fn set_range_lost(&self, from: Offset, is_lost: bool) {
        self.log.set_lost(from, is_lost);
    }
}
