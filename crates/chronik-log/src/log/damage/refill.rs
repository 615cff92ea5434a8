//! Appends another replica's batches to a closed segment. This repairs a segment whose end is missing, and also
//! restores a missing segment that follows it.
//!
//! The segment is not rewritten, so only the missing bytes are written. If a crash interrupts the refill, the part that
//! is still missing is detected as a corrupt range again.

use std::sync::Arc;

use chronik_io::fs::File;

use crate::batch::Batches;
use crate::error::{LogError, unless_out_of_space};
use crate::log::segment::Segment;
use crate::log::state::State;
use crate::log::{Damage, LogRead, PartitionLog};

impl PartitionLog {
    /// Appends the batches, and returns the file to sync. Returns `None` if the range is not at the end of a closed
    /// segment, or cannot be refilled.
    pub(super) fn refill(
        self: &Arc<Self>,
        state: &mut State,
        damage: &Damage,
        intact: &LogRead,
    ) -> Result<Option<Arc<dyn File>>, LogError> {
        let shared = &*self.shared;
        let mut at = state.segment_of(damage.segment).unwrap_or(0);
        let is_at_end = state.bounds_of(at).is_some_and(|bounds| {
            bounds.bytes == damage.bytes.end && state.is_below_recovery_point(bounds.next)
        });
        if !is_at_end || !state.knows_its_gaps() || intact.batches.is_empty() {
            return Ok(None);
        }
        self.check_free_space()?;
        state.changes.rewrites += 1;
        self.list_dirty(state);
        let segment = &mut state.segments[at];
        segment.cut(shared, damage.bytes.start, damage.after)?;
        self.reload_timestamps(segment, true)?;
        let bytes_max = state
            .config
            .segment_bytes
            .min(shared.options.segment_bytes_max);
        if segment.size > 0 && segment.size + intact.batches.len() as u64 > bytes_max {
            self.remove_segment_files(damage.after)?;
            let mut next = Segment::new(&self.dir, damage.after, segment.arrived_at);
            next.file_to_write(shared)?;
            at += 1;
            state.segments.insert(at, next);
        }
        state.directory.names_dirty = true;
        let segment = &mut state.segments[at];
        let batches = Batches::verbatim(intact.batches.clone());
        segment.write(shared, &batches)?;
        for (header, _) in batches.iter() {
            // The error is ignored, because an index entry that cannot be written stays in memory.
            let _ = segment.note(shared, &header, state.config.index_interval_bytes);
        }
        unless_out_of_space(segment.finish(shared))?;
        Ok(Some(segment.file_to_write(shared)?))
    }

    /// Lists an offset gap at the end of a segment as valid, if the gap remains after a complete repair. The replica
    /// that supplied the batches has the same gap, so the gap is not corruption.
    pub(super) async fn accept_gap(
        &self,
        damage: &Damage,
        intact: &LogRead,
    ) -> Result<(), LogError> {
        let last = crate::batch::headers(&intact.batches).last();
        let end = last.map_or(damage.after, |(_, header)| header.next_offset());
        if intact.next_offset < damage.offsets.end || end == damage.offsets.end {
            return Ok(());
        }
        let _alone = self.shared.cleaner.exclusive.lock().await;
        let bounds = {
            let state = self.lock();
            let at = state
                .segment_of(end)
                .filter(|at| state.required_end(*at) == Some(damage.offsets.end));
            at.and_then(|at| state.bounds_of(at))
        };
        if let Some(bounds) = bounds {
            self.allow_gap(bounds).await?;
        }
        Ok(())
    }
}
