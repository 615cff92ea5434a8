//! The offsets that one ShareFetch acquired, and their acknowledgements.
//!
//! A response contains whole batches, but only the records at acquired offsets are returned to the caller. Some
//! acquired offsets have no record, for example because they hold a transaction marker or because compaction removed
//! the record. These offsets are acknowledged as gaps.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use chronik_protocol::generated::share_fetch_request::AcknowledgementBatch;
use chronik_protocol::generated::share_fetch_response::PartitionData;
use chronik_protocol::{BatchError, BatchIter, RecordIter};
use chronik_types::{Offset, PartitionId, Timestamp, Uuid};

use super::Key;
use crate::fetcher::check_crc;
use crate::{ClientError, FetchedRecord};

const GAP: i8 = 0;
pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
const REJECT: i8 = 3;
pub(super) const RENEW: i8 = 4;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The acknowledgements of a request.
pub(super) type Batches = BTreeMap<Key, Vec<AcknowledgementBatch>>;

#[derive(Default)]
pub(super) struct Acquired {
    /// The acquired offsets, in the order in which the records were returned to the caller. Within a partition, the
    /// offsets ascend.
    runs: Vec<Run>,
    /// The number of records that the caller has accepted, counted from the first returned record.
    pub(super) accepted: usize,
    /// Whether the other records are rejected instead of released.
    pub(super) rejects_rest: bool,
}

/// A range of consecutive offsets. Either every offset in the range has a record, or the whole range is a gap.
struct Run {
    key: Key,
    offsets: Range<i64>,
    is_gap: bool,
}

impl Acquired {
    /// Adds a partition of a response, and appends its acquired records to `records`.
    pub(super) fn add(
        &mut self,
        topic_id: Uuid,
        topic: &Arc<str>,
        data: &PartitionData,
        records: &mut Vec<FetchedRecord>,
    ) -> Result<(), ClientError> {
        let key = (topic_id, PartitionId::new(data.partition_index));
        let ranges = data.acquired_records.iter();
        let ranges = ranges.map(|range| range.first_offset..range.last_offset.saturating_add(1));
        let mut ranges: Vec<_> = ranges.collect();
        ranges.sort_by_key(|range| range.start);
        let Some(first) = ranges.first().map(|range| range.start) else {
            return Ok(());
        };
        let damaged = |error: BatchError| ClientError::Batch {
            topic: topic.to_string(),
            partition: key.1,
            offset: Offset::new(first),
            error,
        };
        let mut ranges = ranges.into_iter().peekable();
        for batch in BatchIter::new(&data.records) {
            if ranges.peek().is_none() {
                break;
            }
            let (start, header) = batch.map_err(damaged)?;
            let batch = data.records.slice(start..start + header.size());
            check_crc(&header, &batch).map_err(damaged)?;
            if header.is_control() {
                continue;
            }
            for record in RecordIter::new(&batch, DECOMPRESSED_BYTES_MAX).map_err(damaged)? {
                let record = record.map_err(damaged)?;
                let offset = record.offset;
                while let Some(passed) = ranges.next_if(|range| range.end <= offset) {
                    self.push(key, passed, true);
                }
                let Some(range) = ranges.peek_mut().filter(|range| range.start <= offset) else {
                    continue;
                };
                self.push(key, range.start..offset, true);
                self.push(key, offset..offset + 1, false);
                range.start = offset + 1;
                records.push(FetchedRecord {
                    topic: Arc::clone(topic),
                    partition: key.1,
                    offset: Offset::new(offset),
                    timestamp: Timestamp::from_millis(record.timestamp),
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                });
            }
        }
        ranges.for_each(|rest| self.push(key, rest, true));
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The acquired offsets that have no record.
    pub(super) fn gaps(&self) -> impl Iterator<Item = i64> {
        let gaps = self.runs.iter().filter(|run| run.is_gap);
        gaps.flat_map(|run| run.offsets.clone())
    }

    pub(super) fn is_within(&self, partitions: &BTreeSet<Key>) -> bool {
        self.runs.iter().all(|run| partitions.contains(&run.key))
    }

    /// Builds the acknowledgement batches, which cover every acquired offset once.
    pub(super) fn acknowledgements(&self) -> Batches {
        let mut batches = BTreeMap::<Key, Vec<_>>::new();
        let mut accepted = i64::try_from(self.accepted).unwrap_or(i64::MAX);
        for run in &self.runs {
            let Range { start, end } = run.offsets;
            let (split, rest) = if run.is_gap {
                (start, GAP)
            } else {
                (
                    start + accepted.min(end - start),
                    if self.rejects_rest { REJECT } else { RELEASE },
                )
            };
            accepted -= split - start;
            for (offsets, kind) in [(start..split, ACCEPT), (split..end, rest)] {
                if !offsets.is_empty() {
                    let batch = AcknowledgementBatch {
                        first_offset: offsets.start,
                        last_offset: offsets.end - 1,
                        acknowledge_types: vec![kind],
                        ..AcknowledgementBatch::default()
                    };
                    batches.entry(run.key).or_default().push(batch);
                }
            }
        }
        batches
    }

    fn push(&mut self, key: Key, offsets: Range<i64>, is_gap: bool) {
        match self.runs.last_mut() {
            _ if offsets.is_empty() => {}
            Some(run) if (run.key, run.offsets.end, run.is_gap) == (key, offsets.start, is_gap) => {
                run.offsets.end = offsets.end;
            }
            _ => self.runs.push(Run {
                key,
                offsets,
                is_gap,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::generated::share_fetch_response::AcquiredRecords;
    use chronik_protocol::{BatchBuilder, Codec};

    use super::*;

    #[test]
    fn only_acquired_offsets_count_and_those_without_a_record_are_gaps() {
        let mut builder = BatchBuilder::new(Codec::None);
        for _ in 0..6 {
            builder.push(0, None, Some(b"v"), &[]).unwrap();
        }
        let range = |(first_offset, last_offset)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count: 1,
        };
        let data = PartitionData {
            records: builder.build().unwrap().to_vec().into(),
            acquired_records: [(1, 1), (3, 7)].map(range).into(),
            ..Default::default()
        };
        let mut acquired = Acquired::default();
        let mut records = Vec::new();
        let added = acquired.add(Uuid::default(), &"t".into(), &data, &mut records);
        assert_eq!(added, Ok(()));
        let offsets = records.iter().map(|record| record.offset.get());
        assert_eq!(offsets.collect::<Vec<_>>(), [1, 3, 4, 5]);
        acquired.accepted = 2;
        let batches = acquired.acknowledgements().into_values().flatten();
        let batches = batches.map(|batch| {
            (
                batch.first_offset,
                batch.last_offset,
                batch.acknowledge_types[0],
            )
        });
        assert_eq!(
            batches.collect::<Vec<_>>(),
            [(1, 1, ACCEPT), (3, 3, ACCEPT), (4, 5, RELEASE), (6, 7, GAP)]
        );
    }
}
