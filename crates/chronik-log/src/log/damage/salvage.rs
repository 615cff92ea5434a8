//! Drops a corrupt range that no replica can supply, on an operator's request (decision 0016).
//!
//! The range is filled with empty batches, like those that compaction leaves. The transaction markers that were in the
//! range are written again. Every other record therefore keeps its offset, and the other replicas repair themselves
//! from this replica.
//!
//! Out of scope: if the node crashes right after the repair, a transaction index may still list an aborted transaction
//! that lay wholly in the range. A `read_committed` fetch across the range then skips that producer's later records.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{File, OpenMode};
use chronik_io::task::{blocking, detached};
use chronik_protocol::{filler_batch, marker_batch, rewrite_base_offset_and_epoch};
use chronik_types::{Offset, ProducerId, Timestamp, TransactionMarker};

use super::lost_markers::{LostMarker, LostMarkers, Outcome, fits};
use crate::batch::Header;
use crate::error::{FileError, LogError, ReadError};
use crate::log::verifier::{Checked, Damage, Medium, Verifier};
use crate::log::{LogRead, PartitionLog};
use crate::producers::ActiveProducer;
use crate::transactions::ControlRecord;

/// The largest size of a marker batch.
const MARKER_BYTES_MAX: usize = 96;
/// The maximum total of bytes sampled from the corrupt ranges of a log. The samples are used to show the operator which
/// keys are affected.
const SAMPLE_BYTES_MAX: u64 = 2 << 20;

/// A corrupt range, and what dropping it would do.
#[derive(Clone, Debug)]
pub struct CorruptRange {
    /// The offsets of the range. In a compacted log, some of them had no record.
    pub offsets: Range<Offset>,
    /// The number of corrupt bytes that are still in the file.
    pub bytes: u64,
    /// A prefix of the corrupt bytes.
    pub sample: Bytes,
    /// The greatest timestamps of the batches before and after the range.
    pub between: [Option<i64>; 2],
    markers: Vec<LostMarker>,
}

impl CorruptRange {
    /// The offset ranges of the transactions that would be aborted because their outcome is lost.
    pub fn doubtful_transactions(&self) -> impl Iterator<Item = Range<Offset>> {
        self.markers.iter().filter_map(|lost| lost.doubtful.clone())
    }

    /// The markers that the range held. If a transaction's outcome is unknown, its marker is an abort marker.
    pub fn markers(&self) -> impl Iterator<Item = TransactionMarker> {
        self.markers.iter().map(|lost| lost.marker)
    }

    /// Shortens the range to end at `end`, so that a normal repair handles the rest. The range stays long enough to
    /// give each of its markers an offset. The normal repair may restore one of these markers too. The transaction then
    /// has two markers with the same outcome.
    pub fn shorten(&mut self, end: Offset) {
        if self.offsets.start < end {
            self.markers
                .retain(|lost| lost.abort_offset.is_none_or(|offset| offset < end));
            let markers_end = self
                .offsets
                .start
                .plus(i64::try_from(self.markers.len()).unwrap_or(0));
            self.offsets.end = end.max(markers_end).min(self.offsets.end);
        }
    }

    fn is_one_data_batch(&self) -> bool {
        let offsets = self.offsets.end.get() - self.offsets.start.get();
        Header::parse(&self.sample).is_some_and(|header| {
            header.size as u64 == self.bytes
                && header.size > MARKER_BYTES_MAX
                && i64::from(header.last_offset_delta) + 1 == offsets
        })
    }
}

fn unreadable(error: ReadError) -> LogError {
    match error {
        ReadError::File(error) => error.into(),
        ReadError::Closed => LogError::NotFound,
        ReadError::OutOfRange { .. }
        | ReadError::Corrupt { .. }
        | ReadError::UnknownOutcomes { .. } => LogError::Busy,
    }
}

impl PartitionLog {
    /// Reads the whole log, and records the corrupt ranges as findings. [`LogError::Busy`] means that the log was
    /// rewritten meanwhile.
    pub fn survey_damage(self: &Arc<Self>) -> Result<Vec<CorruptRange>, LogError> {
        let mut ranges = Vec::<CorruptRange>::new();
        let mut markers = LostMarkers::default();
        let mut next = Offset::ZERO;
        let mut time = None;
        let mut sample_bytes = SAMPLE_BYTES_MAX;
        let rewrites = self.lock().changes.rewrites;
        let open = loop {
            let (verifier, open) = {
                let state = self.lock();
                state.check_change()?;
                let at = state.segment_of(next.max(state.log_start)).unwrap_or(0);
                let is_last = at + 1 >= state.segments.len();
                (
                    self.verifier(&state, at, Medium::Device)?,
                    is_last.then(|| state.producers.describe_open()),
                )
            };
            if let Some(mut verifier) = verifier {
                while let Some(checked) = verifier.step()? {
                    match checked {
                        Checked::Intact { header, position } => {
                            markers.on_batch(&header, verifier.is_commit(&header, position)?);
                            time = Some(header.max_timestamp).filter(|time| *time >= 0);
                            if let Some(last) = ranges.last_mut() {
                                last.between[1] = last.between[1].or(time);
                            }
                        }
                        Checked::Damaged(Damage { offsets, bytes, .. }) => {
                            if offsets.is_empty()
                                || self
                                    .locate_damage(offsets.start)
                                    .map_err(unreadable)?
                                    .is_none()
                            {
                                continue;
                            }
                            let mut sample = Vec::new();
                            verifier.copy(
                                bytes.start..bytes.end.min(bytes.start + sample_bytes),
                                |piece| {
                                    sample.extend(piece);
                                    Ok(())
                                },
                            )?;
                            sample_bytes -= sample.len() as u64;
                            let range = CorruptRange {
                                offsets,
                                bytes: bytes.end - bytes.start,
                                sample: sample.into(),
                                between: [time, None],
                                markers: Vec::new(),
                            };
                            if !range.is_one_data_batch() {
                                markers.on_corrupt(range.offsets.clone());
                            }
                            ranges.push(range);
                        }
                    }
                }
                next = verifier.end;
            }
            if let Some(open) = open {
                break open;
            }
        };
        if ranges.is_empty() {
            return Ok(ranges);
        }
        let mut markers =
            markers.finish(|producer, offset| self.outcome(producer, offset, &open))?;
        if self.lock().changes.rewrites != rewrites {
            return Err(LogError::Busy);
        }
        for range in &mut ranges {
            range.markers = markers.remove(&range.offsets.start).unwrap_or_default();
        }
        Ok(ranges)
    }

    fn outcome(
        self: &Arc<Self>,
        producer: ProducerId,
        offset: Offset,
        open: &[ActiveProducer],
    ) -> Result<Outcome, LogError> {
        let aborted = match self.read_aborted(offset..offset.next(), self.stable_view(Offset::ZERO))
        {
            Err(ReadError::UnknownOutcomes { .. }) => return Ok(Outcome::Unknown),
            found => found.map_err(unreadable)?.ok_or(LogError::Busy)?,
        };
        let is_open = |known: &ActiveProducer| {
            known.id == producer && known.txn_first_offset.is_some_and(|first| first <= offset)
        };
        Ok(
            match aborted
                .iter()
                .find(|aborted| aborted.producer_id == producer)
            {
                Some(aborted) => Outcome::Aborted(aborted.last_offset),
                None if open.iter().any(is_open) => Outcome::Open,
                None => Outcome::Committed,
            },
        )
    }

    /// Drops a range that [`Self::survey_damage`] returned. If the range still has bytes, they are saved to a file, and
    /// the file's path is returned. [`LogError::Busy`] means that the log needs a checkpoint first.
    pub async fn drop_range(
        self: &Arc<Self>,
        range: CorruptRange,
    ) -> Result<Option<PathBuf>, LogError> {
        let log = Arc::clone(self);
        // This runs detached, because the writes must be synced even if the caller is cancelled.
        detached(async move {
            let replacement = log.replacement(&range)?;
            let own = Arc::clone(&log);
            let (damage, copy) = blocking(move || own.copy_range(&range.offsets)).await?;
            if let Some((path, file)) = &copy {
                file.sync()
                    .await
                    .map_err(|e| FileError::new("sync", path, e))?;
                log.shared
                    .env
                    .disk
                    .sync_dir(&log.dir)
                    .await
                    .map_err(|e| FileError::new("sync", &log.dir, e))?;
            }
            log.repair(damage, replacement).await?;
            Ok(copy.map(|(path, _)| path))
        })
        .await
    }

    fn replacement(&self, range: &CorruptRange) -> Result<LogRead, LogError> {
        if !fits(range.markers.len(), &range.offsets) {
            let what = format!(
                "any of {} open transactions may have been aborted in the range, and it has no room to abort them all",
                range.markers.len()
            );
            return Err(LogError::Corrupt(what));
        }
        let Range {
            start: mut next,
            end,
        } = range.offsets.clone();
        let epochs = self.epochs();
        let mut batches = Vec::new();
        let mut markers = range.markers.iter();
        let time = Timestamp::from_millis(range.between[0].unwrap_or(0));
        while next < end {
            let later = epochs.partition_point(|(_, start)| *start <= next);
            let epoch_end = epochs.get(later).map_or(end, |(_, start)| end.min(*start));
            let offsets = i32::try_from(epoch_end.get() - next.get()).unwrap_or(i32::MAX);
            let (batch, offsets) = markers.next().map_or_else(
                || (filler_batch(offsets), offsets),
                |lost| (marker_batch(&lost.marker, time), 1),
            );
            let at = batches.len();
            let epoch = epochs.get(later.saturating_sub(1));
            batches.extend_from_slice(&batch);
            rewrite_base_offset_and_epoch(
                &mut batches[at..],
                next.get(),
                epoch.map_or(0, |(epoch, _)| epoch.get()),
            );
            next = next.plus(offsets.into());
        }
        Ok(LogRead {
            batches: batches.into(),
            next_offset: end,
        })
    }

    /// Saves the corrupt bytes to a file. The file is in the partition's directory, so that it is deleted with its
    /// topic.
    fn copy_range(&self, offsets: &Range<Offset>) -> Result<(Damage, Option<KeptCopy>), LogError> {
        let damage = self
            .locate_damage(offsets.start)
            .map_err(unreadable)?
            .filter(|damage| {
                damage.offsets.start == offsets.start && damage.offsets.end >= offsets.end
            });
        let damage = damage.ok_or_else(|| {
            LogError::Corrupt("the range has changed meanwhile; try again".to_owned())
        })?;
        let verifier = {
            let state = self.lock();
            self.verifier(
                &state,
                state.segment_of(damage.segment).unwrap_or(0),
                Medium::PageCache,
            )?
        };
        let Some(mut verifier) = verifier.filter(|_| !damage.bytes.is_empty()) else {
            return Ok((damage, None));
        };
        if verifier.generations != damage.generations {
            return Err(LogError::Busy);
        }
        self.check_free_space()?;
        let path = self.dir.join(format!(
            "{:020}-{}.damaged",
            offsets.start.get(),
            offsets.end
        ));
        let failed = |e| FileError::new("write", &path, e);
        let file = self
            .shared
            .env
            .disk
            .open(&path, OpenMode::CreateOrOpen)
            .map_err(failed)?;
        let mut position = 0;
        verifier.copy(damage.bytes.clone(), |piece| {
            file.write_at(&[Bytes::copy_from_slice(piece)], position)
                .map_err(failed)?;
            position += piece.len() as u64;
            Ok(())
        })?;
        Ok((damage, Some((path, file))))
    }
}

type KeptCopy = (PathBuf, Arc<dyn File>);

impl Verifier {
    fn is_commit(&mut self, header: &Header, position: u64) -> Result<bool, FileError> {
        if !header.is_control() {
            return Ok(false);
        }
        let batch = &self.bytes_from(position, header.size)?[..header.size];
        Ok(ControlRecord::of_batch(batch).is_some_and(|control| control.result.is_commit()))
    }

    /// Passes a part of the segment to `take` piece by piece, with zeros for unreadable bytes.
    fn copy(
        &mut self,
        mut bytes: Range<u64>,
        mut take: impl FnMut(&[u8]) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        while !bytes.is_empty() {
            let window = self.bytes_from(bytes.start, 1)?;
            let len = window
                .len()
                .min(usize::try_from(bytes.end - bytes.start).unwrap_or(usize::MAX));
            take(&window[..len])?;
            bytes.start += len as u64;
        }
        Ok(())
    }
}
