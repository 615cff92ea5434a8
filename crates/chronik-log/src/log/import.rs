//! Appends batches from another cluster to the leader's log, and preserves their original offsets.
//!
//! The batches may leave gaps in the offsets. In two cases, an empty batch is written at the start of a gap:
//!
//! - The gap precedes the first batch of an import. A follower needs a batch there, because it learns where a leader
//!   epoch starts only from batches.
//! - The gap is too long for a segment's index.
//!
//! Out of scope: the caller validates the records and their producers.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use chronik_protocol::{empty_batch, marker_batch, rewrite_base_offset_and_epoch};
use chronik_types::{
    LeaderEpoch, Offset, Timestamp, TransactionMarker, TransactionResult, TransactionVersion,
};

use super::arrival::Arrival;
use super::compact::shows_compaction;
use super::{Appended, PartitionLog, State};
use crate::batch::{Assignment, Batches, Header, headers};
use crate::error::AppendError;

/// Half of the offset range that a segment's index can address.
const GAP_MAX: i64 = 1 << 30;

/// Batches to append at their own offsets.
#[derive(Debug)]
pub struct AppendImported {
    /// Wall-clock time of the append.
    pub now: Timestamp,
    /// The source would have deleted the records before this time, if it counted their age from their timestamps.
    pub expired_before: Timestamp,
    /// Replaces the leader epoch of every batch.
    pub leader_epoch: LeaderEpoch,
    /// The log end offset that the caller expects; `None` accepts any.
    pub expected_end: Option<Offset>,
    /// The log start offset in the source cluster. If this offset is beyond this log's end, the source may have deleted
    /// the markers of transactions that are still open in this log. Those transactions are therefore aborted.
    pub source_start: Offset,
    /// Complete, validated batches with ascending offsets. May be empty.
    pub batches: BytesMut,
}

impl PartitionLog {
    /// Appends the batches at their original offsets. The returned range ends at the new log end offset. The length of
    /// the range is the number of appended records, not counting gaps. If a write fails after some batches were
    /// written, the call still succeeds, and the range ends after the last written batch.
    pub fn append_imported(
        self: &Arc<Self>,
        mut import: AppendImported,
    ) -> Result<Appended, AppendError> {
        let state = &mut *self.lock();
        self.check_open(state)?;
        let before = state.log_end;
        let epoch = import.leader_epoch;
        if let Some(latest) = state.epochs.latest().filter(|latest| *latest > epoch) {
            return Err(AppendError::StaleLeaderEpoch { latest });
        }
        if let Some(expected) = import.expected_end.filter(|expected| *expected != before) {
            return Err(AppendError::NotContiguous {
                log_end: before,
                base_offset: expected,
            });
        }
        let placed = stamp(&mut import.batches, before, epoch)?;
        let batches = std::mem::take(&mut import.batches).freeze();
        match self.write_imported(state, &import, &batches, &placed) {
            Err(error) if state.log_end == before => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let stored = placed.iter().map(|(_, header)| header);
        let stored = stored.filter(|header| header.next_offset() <= state.log_end);
        let (records, bytes) = stored.fold((0, 0), |(records, bytes), header| {
            (records + i64::from(header.count), bytes + header.size)
        });
        Ok(Appended {
            base_offset: state.log_end.plus(-records),
            last_offset: state.log_end.plus(-1),
            bytes,
            log_append_time: None,
            log_start: state.log_start,
            duplicate: false,
        })
    }

    fn write_imported(
        self: &Arc<Self>,
        state: &mut State,
        import: &AppendImported,
        batches: &Bytes,
        placed: &[(usize, Header)],
    ) -> Result<(), AppendError> {
        // If all records of the source were deleted, the import is a single empty batch at the last deleted offset.
        // Abort the open transactions first, and omit the empty batch if an abort marker has taken its offset.
        if let [(_, filler)] = placed
            && (filler.count, filler.last_offset_delta) == (0, 0)
            && filler.next_offset() <= import.source_start
        {
            self.abort_open_transactions(state, import, filler.next_offset())?;
            if state.log_end == filler.next_offset() {
                return Ok(());
            }
        }
        let mut rest = placed;
        while let Some((at, first)) = rest.first() {
            let is_first = rest.len() == placed.len();
            if first.base_offset > state.log_end {
                state.cleaning.removal.on_compacted_batches();
                let lost_end = import.source_start.min(first.base_offset);
                self.abort_open_transactions(state, import, lost_end)?;
            }
            let gap = first.base_offset.get() - state.log_end.get();
            if gap >= GAP_MAX || (gap > 0 && is_first) {
                self.append_own(state, import, &empty_batch(0))?;
            }
            let is_near = |(_, header): &&(usize, Header)| {
                header.last_offset().get() - first.base_offset.get() < GAP_MAX
            };
            let (run, later) = rest.split_at(rest.iter().take_while(is_near).count().max(1));
            let mut end = (state.log_end, *at);
            for (at, header) in run {
                if shows_compaction(header, end.0) {
                    state.cleaning.removal.on_compacted_batches();
                }
                end = (header.next_offset(), at + header.size);
            }
            // The records keep their age, which their timestamps show. A source that still has records from before
            // `expired_before` counts their age from an arrival that is not known here.
            let newest = run
                .iter()
                .map(|(_, header)| Timestamp::from_millis(header.max_timestamp))
                .max();
            let arrived = newest.filter(|newest| *newest >= import.expired_before);
            let arrival = Arrival::at(arrived.map_or(import.now, |time| time.min(import.now)));
            let run = Batches::verbatim(batches.slice(*at..end.1));
            self.append_placed(state, run, import.now, arrival, None)?;
            rest = later;
        }
        Ok(())
    }

    /// Aborts the open transactions by appending abort markers, and stops when the log end offset reaches `end`. The
    /// log start offset is about to advance past these markers.
    fn abort_open_transactions(
        self: &Arc<Self>,
        state: &mut State,
        import: &AppendImported,
        end: Offset,
    ) -> Result<(), AppendError> {
        for open in state.producers.describe_open() {
            if state.log_end >= end {
                break;
            }
            let marker = TransactionMarker {
                producer_id: open.id,
                producer_epoch: open.epoch,
                coordinator_epoch: -1,
                result: TransactionResult::Abort,
                version: TransactionVersion::V1,
                decided_at: None,
            };
            self.append_own(state, import, &marker_batch(&marker, import.now))?;
        }
        Ok(())
    }

    /// Appends a batch of one offset at the log's end.
    fn append_own(
        self: &Arc<Self>,
        state: &mut State,
        import: &AppendImported,
        batch: &Bytes,
    ) -> Result<(), AppendError> {
        let place = Assignment {
            base_offset: state.log_end,
            leader_epoch: import.leader_epoch,
            stamp: None,
        };
        // A filler or a marker must not make the segment younger.
        let arrived = state.active().map_or(import.expired_before, |active| {
            Timestamp::from_millis(active.arrived_at)
        });
        self.append_placed(
            state,
            Batches::placed(batch, place),
            import.now,
            Arrival::at(arrived),
            None,
        )
    }
}

/// Writes the leader epoch into each batch, and returns their positions and headers.
fn stamp(
    batches: &mut [u8],
    log_end: Offset,
    epoch: LeaderEpoch,
) -> Result<Vec<(usize, Header)>, AppendError> {
    let placed: Vec<_> = headers(batches).collect();
    let mut end = log_end;
    let mut bytes = 0;
    for (at, header) in &placed {
        let is_countable =
            (0..=i64::from(header.last_offset_delta) + 1).contains(&header.count.into());
        if header.base_offset < end || header.last_offset().get() == i64::MAX || !is_countable {
            return Err(AppendError::Malformed);
        }
        rewrite_base_offset_and_epoch(&mut batches[*at..], header.base_offset.get(), epoch.get());
        end = header.next_offset();
        bytes += header.size;
    }
    if bytes == batches.len() {
        Ok(placed)
    } else {
        Err(AppendError::Malformed)
    }
}
