//! The batches of one read for a share group: their offsets, their keys, and the part that a member receives.
//!
//! A batch that a member gets whole stays as it is stored. Any other is unpacked, and kept in the `cache` for the next
//! fetches, so that the cost of a record does not grow with its batch.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use chronik_coordinator::{Acquired, BatchSpan, PlannedRead, RecordKey, SpanContent};
use chronik_log::{AbortedTransaction, CodecPool, CodecPoolBusy};
use chronik_protocol::{
    BatchHeader, BatchIter, Codec, CodecDemand, CodecLimits, UnpackedBatch, read_demand,
};
use chronik_types::{ErrorCode, Instant, Offset};

use super::cache::{SECTION_BYTES, Section, SectionCache};
use crate::resources::memory_budget::Budget;

/// Consecutive parts of the log, from the offset at which a read began. Offsets between two parts have no record.
#[derive(Default)]
pub(super) struct Batches {
    /// The bytes that were read.
    all: Bytes,
    parts: Vec<(Range<i64>, Part)>,
}

enum Part {
    /// A batch that has a record at each offset, with its place in [`Batches::all`].
    Stored(Range<usize>),
    Unpacked(Arc<Section>),
    Nothing,
    Unread,
}

/// What unpacking needs.
pub(super) struct Unpacker<'a> {
    pub(super) pool: &'a CodecPool,
    /// Until when to wait for the pool.
    pub(super) deadline: Instant,
    pub(super) has_key_order: bool,
    pub(super) cache: &'a mut SectionCache,
    pub(super) budget: &'a Budget,
}

impl Batches {
    /// Takes the records of a planned read from the cache, if it has them.
    pub(super) fn cached(
        cache: &mut SectionCache,
        plan: &PlannedRead,
        bytes_max: usize,
    ) -> Option<Self> {
        let mut batches = Self::default();
        let mut at = plan.from.get();
        let mut bytes = 0;
        let mut records = 0;
        while let Some(next) = first_wanted(plan, at).filter(|_| records < plan.records) {
            let Some(section) = cache.get(next) else {
                // The rest of the last range is not worth a read.
                return (next > plan.wanted.last()?.start).then_some(batches);
            };
            bytes += section.unpacked.header.size();
            if bytes > bytes_max && !batches.parts.is_empty() {
                break;
            }
            if next > at {
                batches.parts.push((at..next, Part::Unread));
            }
            at = section.unpacked.offsets.end;
            records += wanted_in(plan, next..at);
            let is_last = at < section.unpacked.header.next_offset();
            batches.parts.push((next..at, Part::Unpacked(section)));
            if is_last {
                break;
            }
        }
        Some(batches)
    }

    /// Examines the batches of a read, as far as the plan needs them. Fails only if nothing of use was found.
    pub(super) async fn read(
        (all, aborted): (Bytes, &[AbortedTransaction]),
        plan: &PlannedRead,
        mut unpacker: Unpacker<'_>,
    ) -> Result<Self, ErrorCode> {
        let mut parts = Vec::new();
        let mut records = 0;
        let mut unpacked_bytes = 0;
        for (start, header) in BatchIter::new(&all).map_while(Result::ok) {
            let offsets = header.base_offset..header.next_offset();
            if header.count == 0 || header.is_control() || is_aborted(&header, aborted) {
                parts.push((offsets, Part::Nothing));
                continue;
            }
            if records >= plan.records || unpacked_bytes >= SECTION_BYTES {
                break;
            }
            let Some(first) =
                first_wanted(plan, offsets.start).filter(|first| *first < offsets.end)
            else {
                parts.push((offsets, Part::Unread));
                continue;
            };
            let place = start..start + header.size();
            let count = i64::from(header.count);
            let wanted = wanted_in(plan, offsets.clone());
            let exact_limit = plan
                .limit
                .filter(|limit| limit.is_exact)
                .map(|limit| limit.records);
            let is_sent_whole = 2 * wanted.min(exact_limit.unwrap_or(wanted)) >= count;
            if is_sent_whole && !unpacker.has_key_order && count == offsets.end - offsets.start {
                records += wanted;
                parts.push((offsets, Part::Stored(place)));
                continue;
            }
            let section = match unpacker.section(all.slice(place), first).await {
                Ok(section) => section,
                Err(code) if records == 0 => return Err(code),
                Err(_) => break,
            };
            let covered = first..section.unpacked.offsets.end;
            records += wanted_in(plan, covered.clone()).min(count);
            unpacked_bytes += section.unpacked.weight();
            if first > offsets.start {
                parts.push((offsets.start..first, Part::Unread));
            }
            parts.push((covered.clone(), Part::Unpacked(section)));
            // A response must not have a batch twice.
            if covered.end < offsets.end {
                break;
            }
        }
        Ok(Self { all, parts })
    }

    /// The most bytes that [`Self::for_member`] returns.
    pub(super) fn bytes(&self) -> usize {
        let sizes = self.parts.iter().map(|(_, part)| match part {
            Part::Unpacked(section) => section.unpacked.header.size(),
            _ => 0,
        });
        self.all.len().max(sizes.sum())
    }

    /// The offsets of the parts, without those that have no record. Of an unpacked part, only the wanted are listed.
    pub(super) fn spans(&self, plan: &PlannedRead) -> Vec<BatchSpan> {
        let mut spans = Vec::new();
        let mut push = |offsets: Range<i64>, content| {
            if !offsets.is_empty() {
                spans.push(BatchSpan { offsets, content });
            }
        };
        for (offsets, part) in &self.parts {
            match part {
                Part::Stored(_) => push(offsets.clone(), SpanContent::Records),
                Part::Nothing => push(offsets.clone(), SpanContent::Nothing),
                Part::Unread => push(offsets.clone(), SpanContent::Unread),
                Part::Unpacked(section) => {
                    let mut at = offsets.start;
                    for wanted in within(wanted_from(plan, offsets.start), offsets.clone()) {
                        push(at..wanted.start, SpanContent::Unread);
                        at = wanted.start;
                        for records in section.unpacked.offsets_with_records(wanted.clone()) {
                            push(at..records.start, SpanContent::Nothing);
                            at = records.end;
                            push(records, SpanContent::Records);
                        }
                        push(at..wanted.end, SpanContent::Nothing);
                        at = wanted.end;
                    }
                    push(at..offsets.end, SpanContent::Unread);
                }
            }
        }
        spans
    }

    /// Returns the ranges of offsets that were examined, and the keys of the wanted records in them.
    pub(super) fn keys(&self, plan: &PlannedRead) -> (Vec<Range<i64>>, Vec<RecordKey>) {
        let mut examined = Vec::new();
        let mut keys = Vec::new();
        let mut at = plan.from.get();
        for (offsets, part) in &self.parts {
            examined.push(at..offsets.start);
            at = offsets.end;
            match part {
                Part::Nothing => examined.push(offsets.clone()),
                Part::Stored(_) | Part::Unread => {}
                Part::Unpacked(section) => {
                    for mut wanted in within(wanted_from(plan, offsets.start), offsets.clone()) {
                        for (offset, hash) in section.unpacked.keys(wanted.clone()) {
                            if i64::try_from(keys.len()).is_ok_and(|length| length >= plan.records)
                            {
                                wanted.end = offset;
                                break;
                            }
                            keys.push(RecordKey { offset, hash });
                        }
                        examined.push(wanted);
                    }
                }
            }
        }
        examined.retain(|offsets| !offsets.is_empty());
        (examined, keys)
    }

    /// The batches that have the acquired records. An unpacked one loses its other records, if that makes it smaller.
    pub(super) fn for_member(&self, acquired: &[Acquired]) -> Bytes {
        let mut pieces = Vec::new();
        let mut stored = 0..0;
        for (offsets, part) in &self.parts {
            let first = acquired.partition_point(|range| range.offsets.end <= offsets.start);
            let own = acquired[first..].iter().map(|range| range.offsets.clone());
            let mut own = within(own, offsets.clone()).peekable();
            match part {
                _ if own.peek().is_none() => {}
                Part::Stored(place) if place.start == stored.end => stored.end = place.end,
                Part::Stored(place) => pieces.push(
                    self.all
                        .slice(std::mem::replace(&mut stored, place.clone())),
                ),
                Part::Unpacked(section) => {
                    pieces.push(self.all.slice(std::mem::take(&mut stored)));
                    pieces.push(section.with_only(own));
                }
                Part::Nothing | Part::Unread => unreachable!("only records are acquired"),
            }
        }
        pieces.push(self.all.slice(stored));
        pieces.retain(|piece| !piece.is_empty());
        match &pieces[..] {
            [only] => only.clone(),
            _ => pieces.concat().into(),
        }
    }
}

fn is_aborted(header: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
    let base = Offset::new(header.base_offset);
    header.is_transactional()
        && aborted.iter().any(|transaction| {
            transaction.producer_id.get() == header.producer_id
                && (transaction.first_offset..transaction.last_offset).contains(&base)
        })
}

/// The parts of ascending ranges that lie within `limits`.
fn within(
    ranges: impl Iterator<Item = Range<i64>>,
    limits: Range<i64>,
) -> impl Iterator<Item = Range<i64>> {
    let ranges = ranges.take_while(move |range| range.start < limits.end);
    let ranges = ranges.map(move |range| range.start.max(limits.start)..range.end.min(limits.end));
    ranges.filter(|range| !range.is_empty())
}

/// The wanted ranges that end after `offset`.
fn wanted_from(plan: &PlannedRead, offset: i64) -> impl Iterator<Item = Range<i64>> {
    plan.wanted[plan.wanted.partition_point(|range| range.end <= offset)..]
        .iter()
        .cloned()
}

fn first_wanted(plan: &PlannedRead, from: i64) -> Option<i64> {
    wanted_from(plan, from)
        .next()
        .map(|range| range.start.max(from))
}

fn wanted_in(plan: &PlannedRead, offsets: Range<i64>) -> i64 {
    within(wanted_from(plan, offsets.start), offsets)
        .map(|range| range.end - range.start)
        .sum()
}

impl Unpacker<'_> {
    /// Returns the section of a batch that has `offset`. The batch's CRC is checked first, because a selection of its
    /// records gets a new one.
    async fn section(&mut self, batch: Bytes, offset: i64) -> Result<Arc<Section>, ErrorCode> {
        if let Some(section) = self.cache.get(offset) {
            return Ok(section);
        }
        let header = BatchHeader::parse(&batch)
            .ok()
            .filter(|header| header.checksum_matches(&batch));
        let header = header.ok_or(ErrorCode::CorruptMessage)?;
        let input = batch.clone();
        let job = move |limits| UnpackedBatch::read(&input, offset, SECTION_BYTES, limits);
        let unpacked = if header.codec() == Ok(Codec::None) {
            job(CodecLimits::NONE)
        } else {
            let demand = read_demand(&batch);
            let demand = CodecDemand {
                fixed_memory: demand.fixed_memory + SECTION_BYTES,
                ..demand
            };
            match self.pool.try_inline(demand, &job) {
                Some(result) => result,
                None => {
                    let ran = self.pool.run(demand, self.deadline, job).await;
                    ran.map_err(|CodecPoolBusy| ErrorCode::KafkaStorageError)?
                }
            }
        };
        let section = Arc::new(Section::new(
            unpacked.map_err(|_| ErrorCode::CorruptMessage)?,
            &batch,
        ));
        self.cache.insert(&section, self.budget);
        Ok(section)
    }
}
