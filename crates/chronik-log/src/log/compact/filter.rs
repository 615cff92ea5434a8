//! The rules of compaction: decides from the bytes of each batch whether to keep, rewrite or drop it.
//!
//! - A record is kept if it is the last record with its key within the pass, or if it lies beyond the end of the pass.
//! - A record without a key is removed.
//! - A tombstone is kept until its batch's delete horizon. The first pass over the batch sets that horizon.
//! - The data of an aborted transaction is removed at once.
//! - A transaction marker is kept as long as its transaction has data in the log. Once a pass finds no such data, the
//!   marker is kept until its delete horizon.
//! - Tombstones and markers are also kept as long as another replica may need them (see the `removal` module).
//! - A batch that loses all its records is removed too, with three exceptions: the last batch of a producer that still
//!   has state (I7), the first batch of a leader epoch (I2), and the batch at the end of this pass. These batches are
//!   kept as empty batches, and reads for consumers omit them.
//!
//! Upholds invariant I11: the order of batches and every offset stay as they are.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_protocol::{
    BatchError, BatchHeader, Codec, CodecLimits, StoredRecord, for_each_record, read_demand,
    retain, rewrite_demand, without_records,
};
use chronik_types::Offset;

use super::removal::{KeptMarkers, KeptTombstones, Removable};
use super::superseded::{RecordNumber, Superseded};
use super::transactions::{Aborted, Observed};
use crate::batch::Header;
use crate::codec_pool::CodecPool;
use crate::producers::LastBatches;

const DELETE_HORIZON_BIT: i16 = 1 << 6;

/// What compaction does with a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Keep,
    Replace(Bytes),
    Drop,
}

/// How many records a pass has read and dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct RecordCounts {
    pub(super) records: u64,
    pub(super) dropped: u64,
    /// Whether any batch was rewritten or dropped.
    pub(super) changed: bool,
}

/// One pass over a log, batch by batch from its start.
#[derive(Debug)]
pub(super) struct Filter {
    pub(super) codecs: CodecPool,
    pub(super) superseded: Superseded,
    /// Where the pass ends (exclusive).
    pub(super) upto: Offset,
    pub(super) aborted: Aborted,
    pub(super) last_batches: LastBatches,
    /// The start offsets of the leader epochs. The batches at these offsets are never dropped, because a follower
    /// learns the epochs only from batches. If the follower later becomes leader, it needs the epochs to find where
    /// other replicas diverge.
    pub(super) epoch_starts: BTreeSet<Offset>,
    /// Wall clock, in ms.
    pub(super) now: i64,
    /// `delete.retention.ms`
    pub(super) delete_retention_ms: i64,
    pub(super) removable: Removable,
    pub(super) kept: Option<KeptTombstones>,
    pub(super) kept_markers: KeptMarkers,
    pub(super) observed: Observed,
    pub(super) counted: RecordCounts,
}

impl Filter {
    /// Decides whether to keep, rewrite or drop the next batch.
    pub(super) fn evaluate(
        &mut self,
        header: &Header,
        batch: &Bytes,
    ) -> Result<Verdict, BatchError> {
        let first = self.superseded.number(header);
        let verdict = if header.is_control() {
            self.evaluate_marker(header, batch)?
        } else {
            self.evaluate_data(header, batch, first)?
        };
        self.counted.changed |= verdict != Verdict::Keep;
        Ok(verdict)
    }

    fn evaluate_marker(&mut self, header: &Header, batch: &Bytes) -> Result<Verdict, BatchError> {
        self.counted.records += 1;
        if !self.observed.marker(header) || header.base_offset >= self.upto {
            return Ok(Verdict::Keep);
        }
        if header.count == 0 {
            return self.evaluate_empty(header, batch);
        }
        let (horizon, verdict) = match (delete_horizon(header), self.removable.markers_below) {
            (None, None) => return Ok(Verdict::Keep),
            (None, Some(_)) => {
                let horizon = self.new_horizon();
                let marked = self.retain(batch, batch.len(), Some(horizon), |_| true)?;
                (horizon, marked.map_or(Verdict::Keep, Verdict::Replace))
            }
            (Some(horizon), Some(below)) if horizon <= self.now && header.base_offset < below => {
                self.counted.dropped += 1;
                return self.evaluate_empty(header, batch);
            }
            (Some(horizon), _) => (horizon, Verdict::Keep),
        };
        self.kept_markers.bytes += batch.len() as u64;
        self.kept_markers.horizon = self.kept_markers.horizon.max(horizon);
        Ok(verdict)
    }

    fn evaluate_data(
        &mut self,
        header: &Header,
        batch: &Bytes,
        first: RecordNumber,
    ) -> Result<Verdict, BatchError> {
        let count = u64::try_from(header.count).unwrap_or(0);
        self.counted.records += count;
        if header.is_transactional() {
            self.observed.data(header);
            if self.aborted.contains(header) {
                self.counted.dropped += count;
                return self.evaluate_empty(header, batch);
            }
        }
        if header.base_offset >= self.upto {
            return Ok(Verdict::Keep);
        }
        if header.count == 0 {
            return self.evaluate_empty(header, batch);
        }
        let horizon = delete_horizon(header);
        let read = self.codecs.run_blocking(read_demand(batch), |limits| {
            let mut dropped = Vec::new();
            let mut tombstone = None;
            let mut next = first;
            let bytes = for_each_record(batch, limits, |record| {
                if !self.stays(record, next, horizon) {
                    dropped.push(record.offset);
                } else if !record.has_value {
                    tombstone.get_or_insert_with(|| Offset::new(record.offset));
                }
                next.number += 1;
            })?;
            Ok((bytes, dropped, tombstone))
        });
        // Keep an unreadable batch unchanged. Only the keys in this batch then stay uncompacted. The batch's checksum
        // is valid, so there are two possible causes: an earlier release stored the batch without validation, or
        // reading the batch needs more memory than this node has.
        let Ok((bytes, dropped, tombstone)) = read else {
            return Ok(Verdict::Keep);
        };
        let gone = dropped.len() as u64;
        self.counted.dropped += gone;
        if gone == count {
            return self.evaluate_empty(header, batch);
        }
        self.note_kept(tombstone, horizon);
        let new_horizon = (tombstone.is_some() && horizon.is_none()).then(|| self.new_horizon());
        if gone == 0 && new_horizon.is_none() {
            return Ok(Verdict::Keep);
        }
        let stays = |record: StoredRecord<'_>| dropped.binary_search(&record.offset).is_err();
        match self.retain(batch, bytes, new_horizon, stays) {
            // The batch is kept unchanged, because rewriting it needs more memory than the budget allows.
            Err(BatchError::OverBudget) => {
                self.counted.dropped -= gone;
                Ok(Verdict::Keep)
            }
            rewritten => {
                self.note_kept(tombstone, new_horizon);
                Ok(rewritten?.map_or(Verdict::Drop, Verdict::Replace))
            }
        }
    }

    /// Records the first tombstone that is kept in a batch, if the batch has a delete horizon.
    fn note_kept(&mut self, tombstone: Option<Offset>, horizon: Option<i64>) {
        if let Some((first, horizon)) = tombstone.zip(horizon) {
            let kept = self.kept.get_or_insert(KeptTombstones { first, horizon });
            kept.horizon = kept.horizon.max(horizon);
        }
    }

    /// Whether a record is kept. `horizon` is the delete horizon of its batch.
    fn stays(&self, record: StoredRecord<'_>, number: RecordNumber, horizon: Option<i64>) -> bool {
        let is_last = |key| !self.superseded.contains(number, key);
        let in_time = record.has_value
            || record.offset >= self.removable.tombstones_below.get()
            || horizon.is_none_or(|horizon| self.now < horizon);
        record.offset >= self.upto.get() || (in_time && record.key.is_some_and(is_last))
    }

    /// Rewrites a batch so that it contains only the records that `keep` accepts. `decompressed_bytes` is the batch's
    /// decompressed size.
    fn retain(
        &self,
        batch: &Bytes,
        decompressed_bytes: usize,
        horizon: Option<i64>,
        keep: impl Fn(StoredRecord<'_>) -> bool,
    ) -> Result<Option<Bytes>, BatchError> {
        let job = |limits| retain(batch, horizon, limits, &keep);
        match BatchHeader::parse(batch)?.codec()? {
            Codec::None => job(CodecLimits::NONE),
            codec => {
                // The output may grow, because the producer's compression level is unknown and the default level may
                // compress less.
                let size = batch.len().saturating_mul(2);
                let demand = rewrite_demand(batch, codec.into(), decompressed_bytes, size);
                self.codecs.run_blocking(demand, job)
            }
        }
    }

    /// Decides whether a batch with no records left is dropped or kept as an empty batch.
    fn evaluate_empty(&self, header: &Header, batch: &Bytes) -> Result<Verdict, BatchError> {
        let is_last_of_producer =
            header
                .producer
                .is_some_and(|producer| match self.last_batches.get(&producer.id) {
                    None => false,
                    Some((_, Some(last))) => header.last_offset() == *last,
                    Some((epoch, None)) => header.is_control() && producer.epoch == *epoch,
                });
        let next_start = self.epoch_starts.range(header.base_offset..).next();
        let begins_epoch = next_start.is_some_and(|start| *start < header.next_offset());
        if !is_last_of_producer && !begins_epoch && header.next_offset() != self.upto {
            return Ok(Verdict::Drop);
        }
        if header.count == 0 {
            return Ok(Verdict::Keep);
        }
        without_records(batch).map(Verdict::Replace)
    }

    fn new_horizon(&self) -> i64 {
        self.now.saturating_add(self.delete_retention_ms)
    }
}

/// Whether this batch shows signs of compaction. One sign is that offsets are missing between `previous_end` and the
/// end of the batch. The other sign is that the batch has a delete horizon.
pub(in crate::log) fn shows_compaction(header: &Header, previous_end: Offset) -> bool {
    let offsets = header.next_offset().get() - previous_end.get();
    offsets != i64::from(header.count) || delete_horizon(header).is_some()
}

/// The time until which the tombstones of a batch are kept, in ms. Returns `None` if no pass has set it yet.
fn delete_horizon(header: &Header) -> Option<i64> {
    (header.attributes & DELETE_HORIZON_BIT != 0).then_some(header.base_timestamp)
}

#[cfg(test)]
mod tests;
