//! Loads a log's leader epochs at recovery.
//!
//! Upholds invariant I2: a follower uses these epochs to find where its log diverges from the leader's log. The
//! checkpoint file is therefore compared with the log's first and last batch, and with the batches on both sides of
//! each epoch's start. If any of these batches disagrees with the file, all batch headers are read. The file is then
//! kept only if the mismatch is due to a single corrupt header.

use chronik_io::fs::{OpenMode, read_up_to};
use chronik_types::Offset;

use crate::batch::Header;
use crate::epochs::{self, LeaderEpochs};
use crate::error::FileError;
use crate::index::open_if_exists;
use crate::log::{PartitionLog, State};

impl PartitionLog {
    pub(super) fn load_epochs(&self, state: &mut State) -> Result<(), FileError> {
        let mut stored = self.read_epochs()?.unwrap_or_default();
        stored.truncate_end(state.log_end);
        let agrees =
            |batch: &Header| stored.epoch_at(batch.last_offset()) == Some(batch.leader_epoch);
        let mut batches = self.outer_batches(state)?;
        for (_, start) in stored.entries() {
            if *start > state.log_start {
                batches.extend(self.batch_at(state, Offset::new(start.get() - 1))?);
                batches.extend(self.batch_at(state, *start)?);
            }
        }
        if batches.iter().all(agrees) || self.has_one_corrupt_header(state, &stored)? {
            state.epochs = stored;
            return Ok(());
        }
        let path = self.dir.join(epochs::FILE_NAME);
        tracing::warn!(
            event = "epochs_unreadable",
            path = %path.display(),
            "the leader epoch checkpoint is missing, corrupt or stale; rebuilding it from the log"
        );
        state.epochs.clear();
        // No CRC covers a batch's epoch and base offset, so they are trusted only if the next batch is consistent with
        // them.
        let mut pending: Option<Header> = None;
        for segment in state.segments.iter_mut().filter(|segment| segment.size > 0) {
            segment.scan(&self.shared)?.headers(0, |header, _| {
                if Some(header.leader_epoch) < state.epochs.latest() {
                    return true;
                }
                if let Some(batch) = pending.replace(*header)
                    && precedes(&batch, header)
                    && state.epochs.latest() < Some(batch.leader_epoch)
                {
                    state.epochs.assign(batch.leader_epoch, batch.base_offset);
                }
                true
            })?;
        }
        if let Some(last) = pending.filter(|last| state.epochs.latest() < Some(last.leader_epoch)) {
            state.epochs.assign(last.leader_epoch, last.base_offset);
        }
        state.epochs_dirty = true;
        Ok(())
    }

    /// Whether a single corrupt header explains the mismatch with the `stored` epochs. That is the case if only one
    /// batch disagrees with `stored`, and that batch is also out of order with a neighbouring batch.
    ///
    /// The stored epochs are then kept. Epochs that were rebuilt without the corrupt batch could be wrong, and a repair
    /// could then accept a replacement batch from a divergent log.
    fn has_one_corrupt_header(
        &self,
        state: &mut State,
        stored: &LeaderEpochs,
    ) -> Result<bool, FileError> {
        let mut disagreeing = 0;
        let mut corrupt_in = None;
        let mut previous: Option<(Header, bool)> = None;
        for segment in state.segments.iter_mut().filter(|segment| segment.size > 0) {
            let base = segment.base;
            segment.scan(&self.shared)?.headers(0, |header, _| {
                let disagrees = header.next_offset() > state.log_start
                    && stored.epoch_at(header.last_offset()) != Some(header.leader_epoch);
                disagreeing += usize::from(disagrees);
                if let Some((before, has_disagreed)) = previous.replace((*header, disagrees))
                    && (disagrees || has_disagreed)
                    && !precedes(&before, header)
                {
                    corrupt_in = Some(if disagrees { base } else { before.base_offset });
                }
                disagreeing < 2
            })?;
            if disagreeing > 1 {
                return Ok(false);
            }
        }
        if let Some(at) = corrupt_in.and_then(|offset| state.segment_of(offset)) {
            self.request_scrub(state.segments[at].base);
        }
        Ok(corrupt_in.is_some())
    }

    /// The batch that holds `offset`, or the next one in the same segment.
    pub(super) fn batch_at(
        &self,
        state: &mut State,
        offset: Offset,
    ) -> Result<Option<Header>, FileError> {
        let segment = state.segment_of(offset).map(|at| &mut state.segments[at]);
        let Some(segment) = segment.filter(|segment| segment.size > 0) else {
            return Ok(None);
        };
        let relative = offset.get() - segment.base.get();
        let from = segment.seek(&self.shared, |entry| i64::from(entry.relative) <= relative)?;
        let mut found = None;
        segment.scan(&self.shared)?.headers(from, |header, _| {
            found = Some(*header).filter(|header| header.next_offset() > offset);
            found.is_none()
        })?;
        Ok(found)
    }

    /// `None` if the file is missing or malformed.
    fn read_epochs(&self) -> Result<Option<LeaderEpochs>, FileError> {
        let path = self.dir.join(epochs::FILE_NAME);
        let Some(file) = open_if_exists(&*self.shared.env.disk, &path, OpenMode::Read)? else {
            return Ok(None);
        };
        let failed = |e| FileError::new("read", &path, e);
        let len = usize::try_from(file.len().map_err(failed)?).unwrap_or(0);
        let bytes = read_up_to(&*file, 0, len).map_err(failed)?;
        Ok(std::str::from_utf8(&bytes)
            .ok()
            .and_then(LeaderEpochs::decode))
    }

    /// The headers of the log's first and last batch. A batch that lies wholly below the log start offset is omitted.
    fn outer_batches(&self, state: &mut State) -> Result<Vec<Header>, FileError> {
        let shared = &*self.shared;
        let mut leading = Vec::new();
        let mut last = None;
        for segment in state.segments.iter_mut().filter(|segment| segment.size > 0) {
            segment.scan(shared)?.headers(0, |header, _| {
                leading.push(*header);
                leading.len() < 2
            })?;
            if leading.len() == 2 {
                break;
            }
        }
        // If the first two headers are out of order, use the second. A corrupt first header must not invalidate the
        // epoch checkpoint, because repairing that batch needs the checkpoint.
        let first = match leading[..] {
            [first, second] if !precedes(&first, &second) => Some(second),
            _ => leading.first().copied(),
        };
        if let Some(segment) = state.segments.iter_mut().rfind(|segment| segment.size > 0) {
            let size = segment.size;
            let from = segment.seek(shared, |entry| u64::from(entry.position) < size)?;
            segment.scan(shared)?.headers(from, |header, _| {
                last = Some(*header);
                true
            })?;
        }
        let is_in_log = |batch: &Header| batch.next_offset() > state.log_start;
        Ok([first, last]
            .into_iter()
            .flatten()
            .filter(is_in_log)
            .collect())
    }
}

/// Whether the offsets and epochs of two consecutive batches are in order.
fn precedes(batch: &Header, next: &Header) -> bool {
    batch.next_offset() <= next.base_offset
        && (0..=next.leader_epoch.get()).contains(&batch.leader_epoch.get())
}
