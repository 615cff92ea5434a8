//! The batches of one read for a share group: their offsets, their keys, and the part that a member receives.
//!
//! Upholds invariant I14: batches are decompressed as a stream, with memory from the codec pool.

use std::ops::Range;

use bytes::Bytes;
use chronik_coordinator::{Acquired, BatchSpan, RecordKey};
use chronik_log::{AbortedTransaction, CodecPool, CodecPoolBusy};
use chronik_protocol::{
    BatchError, BatchHeader, BatchIter, Codec, CodecDemand, CodecLimits, for_each_record,
    read_demand, retain_uncompressed,
};
use chronik_types::{ErrorCode, Instant, Offset};

#[derive(Default)]
pub(super) struct Batches {
    all: Bytes,
    pub(super) spans: Vec<BatchSpan>,
    /// Where each batch lies in `all`.
    pub(super) byte_ranges: Vec<Range<usize>>,
}

/// The memory for decompression, and until when to wait for it.
pub(super) struct Codecs<'a> {
    pub(super) pool: &'a CodecPool,
    pub(super) deadline: Instant,
}

impl Batches {
    pub(super) fn new(all: Bytes, aborted: &[AbortedTransaction]) -> Self {
        let is_aborted = |header: &BatchHeader| {
            let mut own = aborted
                .iter()
                .filter(|transaction| transaction.producer_id.get() == header.producer_id);
            let base = Offset::new(header.base_offset);
            header.is_transactional()
                && own.any(|transaction| {
                    (transaction.first_offset..transaction.last_offset).contains(&base)
                })
        };
        let batches = BatchIter::new(&all)
            .map_while(Result::ok)
            .map(|(start, header)| {
                let span = BatchSpan {
                    offsets: header.base_offset..header.next_offset(),
                    is_delivered: header.count > 0 && !header.is_control() && !is_aborted(&header),
                };
                (span, start..start + header.size())
            });
        let (spans, byte_ranges) = batches.unzip();
        Self {
            all,
            spans,
            byte_ranges,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.all.len()
    }

    /// The whole batches that contain acquired records.
    pub(super) fn containing(&self, acquired: &[Acquired]) -> Bytes {
        let mut parts: Vec<Range<usize>> = Vec::new();
        for (span, byte_range) in self.spans.iter().zip(&self.byte_ranges) {
            if overlapping(acquired, span).next().is_some() {
                match parts.last_mut() {
                    Some(last) if last.end == byte_range.start => last.end = byte_range.end,
                    _ => parts.push(byte_range.clone()),
                }
            }
        }
        match &parts[..] {
            [only] => self.all.slice(only.clone()),
            _ => parts
                .into_iter()
                .map(|part| &self.all[part])
                .collect::<Vec<_>>()
                .concat()
                .into(),
        }
    }

    /// The batches that contain acquired records, without their other records. Clients read the result like compacted
    /// batches. A batch stays whole if that is smaller, because it is compressed, or if it cannot be rewritten.
    pub(super) async fn only(&self, acquired: &[Acquired], codecs: &Codecs<'_>) -> Bytes {
        let mut parts = Vec::new();
        for (span, byte_range) in self.spans.iter().zip(&self.byte_ranges) {
            let kept: Vec<Range<i64>> = overlapping(acquired, span).cloned().collect();
            let Some(first) = kept.first() else {
                continue;
            };
            let batch = self.all.slice(byte_range.clone());
            if first.start <= span.offsets.start && first.end >= span.offsets.end {
                parts.push(batch);
                continue;
            }
            let rewritten = codecs.run(&batch, batch.len(), move |batch, limits| {
                retain_uncompressed(batch, limits, |record| {
                    let next = kept.partition_point(|range| range.end <= record.offset);
                    kept.get(next)
                        .is_some_and(|range| range.start <= record.offset)
                })
            });
            parts.push(rewritten.await.ok().flatten().unwrap_or(batch));
        }
        parts.concat().into()
    }

    /// Returns the keys of up to `records_max` deliverable records from the offset `from` on, and the offset up to
    /// which they are complete. Fails only if that would be `from`.
    pub(super) async fn keys(
        &self,
        from: i64,
        records_max: i64,
        codecs: &Codecs<'_>,
    ) -> Result<(i64, Vec<RecordKey>), ErrorCode> {
        let records_max = usize::try_from(records_max).unwrap_or(0);
        let mut keys: Vec<RecordKey> = Vec::new();
        let mut end = from;
        for (span, byte_range) in self.spans.iter().zip(&self.byte_ranges) {
            if span.is_delivered {
                // One further record shows where the keys end.
                let wanted = records_max + 1 - keys.len();
                let batch = self.all.slice(byte_range.clone());
                let found = codecs.run(&batch, 0, move |batch, limits| {
                    let mut found = Vec::new();
                    for_each_record(batch, limits, |record| {
                        if record.offset >= from && found.len() < wanted {
                            found.push(RecordKey::new(record.offset, record.key));
                        }
                    })?;
                    Ok(found)
                });
                match found.await {
                    Ok(found) => keys.extend(found),
                    Err(code) if end == from => return Err(code),
                    Err(_) => break,
                }
            }
            if let Some(further) = keys.get(records_max) {
                end = further.offset;
                keys.truncate(records_max);
                break;
            }
            end = span.offsets.end;
        }
        Ok((end, keys))
    }
}

/// The acquired ranges that have offsets of the batch.
fn overlapping<'a>(
    acquired: &'a [Acquired],
    span: &'a BatchSpan,
) -> impl Iterator<Item = &'a Range<i64>> {
    let first = acquired.partition_point(|range| range.offsets.end <= span.offsets.start);
    let ranges = acquired[first..].iter().map(|range| &range.offsets);
    ranges.take_while(|offsets| offsets.start < span.offsets.end)
}

impl Codecs<'_> {
    /// Runs a job that reads the records of a batch and writes up to `output_bytes`. The batch's CRC is checked first,
    /// because a rewritten batch gets a new one.
    async fn run<T: Send + 'static>(
        &self,
        batch: &Bytes,
        output_bytes: usize,
        job: impl Fn(&[u8], CodecLimits) -> Result<T, BatchError> + Send + Sync + 'static,
    ) -> Result<T, ErrorCode> {
        let header = BatchHeader::parse(batch)
            .ok()
            .filter(|header| header.checksum_matches(batch));
        let header = header.ok_or(ErrorCode::CorruptMessage)?;
        let result = if header.codec() == Ok(Codec::None) {
            job(batch, CodecLimits::NONE)
        } else {
            let demand = read_demand(batch);
            let demand = CodecDemand {
                fixed_memory: demand.fixed_memory + output_bytes,
                ..demand
            };
            let batch = batch.clone();
            let job = move |limits| job(&batch, limits);
            match self.pool.try_inline(demand, &job) {
                Some(result) => result,
                None => {
                    let ran = self.pool.run(demand, self.deadline, job).await;
                    ran.map_err(|CodecPoolBusy| ErrorCode::KafkaStorageError)?
                }
            }
        };
        result.map_err(|_| ErrorCode::CorruptMessage)
    }
}
