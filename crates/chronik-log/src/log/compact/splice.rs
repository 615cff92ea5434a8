//! Repairs a segment by rewriting it with intact batches in place of a corrupt range. The new segment is swapped in as
//! after a compaction. Everything outside the range is copied byte for byte.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_io::fs::read_up_to;
use chronik_io::task::blocking;

use super::range::ClosedSegment;
use super::rewrite::Rewrite;
use super::source::{CHUNK_BYTES, Walk};
use super::swap::AbortedRecords;
use crate::batch::{Batches, HEADER_BYTES};
use crate::error::{FileError, LogError};
use crate::log::gaps::SegmentBounds;
use crate::log::index_builder::IndexBuilder;
use crate::log::segment::Segment;
use crate::log::verifier::{Checked, Damage, Medium, Verifier};
use crate::log::{LogRead, PartitionLog};

impl PartitionLog {
    pub(in crate::log) async fn splice(
        self: &Arc<Self>,
        damage: &Damage,
        intact: &LogRead,
    ) -> Result<(), LogError> {
        let _alone = self.shared.cleaner.exclusive.lock().await;
        let (facts, source, mut rewrite) = self.plan_splice(damage)?;
        self.check_free_space()?;
        self.remove_cleaned(facts.base)?;
        let mut replacement = intact.batches.to_vec();
        if intact.next_offset < damage.offsets.end {
            // Append zeros so that the unrepaired rest of the range is still detected as corrupt. Otherwise it would
            // look like a gap left by compaction.
            replacement.extend([0; HEADER_BYTES]);
        }
        let range = damage.bytes.clone();
        let may_end_in_gap = !source.must_reach_end;
        let (mut rewrite, copied) = blocking(move || {
            let copied = copy(&mut rewrite, source, range, replacement.into());
            (rewrite, copied)
        })
        .await;
        let synced = match copied {
            Ok(()) => self.sync_cleaned(&mut rewrite).await,
            Err(error) => Err(error.into()),
        };
        let bounds = SegmentBounds {
            base: facts.base,
            bytes: rewrite.cleaned.size,
            next: facts.next,
        };
        let synced = match synced {
            Ok(()) if may_end_in_gap => self.allow_gap(bounds).await.map_err(Into::into),
            done => done,
        };
        if let Err(error) = synced {
            self.discard(rewrite.cleaned);
            return Err(error.into());
        }
        Ok(self
            .swap(&[facts], rewrite.cleaned, AbortedRecords::Kept)
            .await?)
    }

    /// Prepares the rewrite of the damaged segment. A segment can be swapped only if it is closed and checkpointed. If
    /// it is not, this method rolls the segment if necessary, requests a checkpoint and returns `Busy`. A later attempt
    /// can then succeed.
    fn plan_splice(
        self: &Arc<Self>,
        damage: &Damage,
    ) -> Result<(ClosedSegment, Verifier, Rewrite), LogError> {
        let mut state = self.lock();
        state.check_writable(damage)?;
        if self.shared.is_closing.load(Ordering::Relaxed) {
            return Err(LogError::Closed);
        }
        let at = state.segment_of(damage.segment).ok_or(LogError::Busy)?;
        if at + 1 == state.segments.len() {
            let end = state.log_end;
            self.roll(&mut state, end, self.shared.env.clock.wall())?;
        }
        let facts = state.facts()[at];
        if !facts.settled {
            self.list_dirty(&mut state);
            self.shared.housekeeper.request_checkpoint();
            return Err(LogError::Busy);
        }
        state.changes.lowest_cut = None;
        let source = self.verifier(&state, at, Medium::PageCache)?;
        let rewrite = Rewrite {
            shared: Arc::clone(&self.shared),
            walk: Walk::new(&self.shared.env.disk, Vec::new()),
            cleaned: Segment::new_cleaned(&self.dir, facts.base, state.segments[at].arrived_at),
            index_interval: state.config.index_interval_bytes,
        };
        Ok((facts, source.ok_or(LogError::Busy)?, rewrite))
    }
}

/// Writes the new segment and its indexes.
fn copy(
    rewrite: &mut Rewrite,
    source: Verifier,
    replaced: Range<u64>,
    replacement: Bytes,
) -> Result<(), FileError> {
    copy_range(rewrite, &source, 0..replaced.start)?;
    append(rewrite, replacement)?;
    copy_range(rewrite, &source, replaced.end..source.size)?;
    let shared = &*rewrite.shared;
    let cleaned = &mut rewrite.cleaned;
    let mut written = source.of_file(cleaned.file_to_write(shared)?, cleaned.size);
    let mut indexes = IndexBuilder::new(cleaned.base, rewrite.index_interval);
    while let Some(checked) = written.step()? {
        if let Checked::Intact { position, header } = checked {
            indexes.note(position, &header);
        }
    }
    cleaned.set_indexes(shared, indexes)?;
    cleaned.store_arrival(shared);
    cleaned.finish(shared)
}

fn copy_range(
    rewrite: &mut Rewrite,
    source: &Verifier,
    range: Range<u64>,
) -> Result<(), FileError> {
    for position in range.clone().step_by(CHUNK_BYTES) {
        let left = usize::try_from(range.end - position).unwrap_or(usize::MAX);
        let bytes = read_up_to(&*source.file, position, left.min(CHUNK_BYTES));
        let bytes = bytes.map_err(|e| FileError::new("read", &source.path, e))?;
        append(rewrite, bytes)?;
    }
    Ok(())
}

fn append(rewrite: &mut Rewrite, bytes: Bytes) -> Result<(), FileError> {
    let len = bytes.len() as u64;
    let cleaned = &mut rewrite.cleaned;
    cleaned.write(&rewrite.shared, &Batches::verbatim(bytes))?;
    cleaned.size += len;
    Ok(())
}
