//! Tracks how far one partition is copied, and decides what to import from a Fetch response. No I/O.
//!
//! Invariant: after every start and every leader change, the cursor checks that the source still has the last copied
//! batch. Nothing is imported or deleted before that check, so the records of two diverged logs are never mixed.

use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::{BatchError, BatchHeader, BatchIter, empty_batch};
use chronik_types::Instant;

use crate::requests::{Import, Imported};

/// How long the copy waits before it skips offsets for which the source returns no batch. An older Kafka can compact
/// away the last batches of a log, and then returns nothing below its high watermark.
const EMPTY_END_WAIT: Duration = Duration::from_secs(3);

/// The fields of a batch that are compared between the source and the target. The producer is not compared, because the
/// import rewrites it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fingerprint {
    base: i64,
    pub(super) next: i64,
    max_timestamp: i64,
    pub(super) is_empty: bool,
    /// The first timestamp and the CRC of the records; `None` once compaction has rewritten the batch.
    contents: Option<(i64, u32)>,
}

impl Fingerprint {
    pub(super) fn of(header: &BatchHeader, batch: &[u8]) -> Self {
        let offsets = header.next_offset().saturating_sub(header.base_offset);
        let is_whole = i64::from(header.count) == offsets && header.delete_horizon().is_none();
        let records = &batch[BatchHeader::SIZE..header.size()];
        Self {
            base: header.base_offset,
            next: header.next_offset(),
            max_timestamp: header.max_timestamp,
            is_empty: header.count == 0,
            contents: is_whole.then(|| (header.base_timestamp, crc_fast::crc32_iscsi(records))),
        }
    }

    pub(super) fn contradicts(&self, other: &Self) -> bool {
        let contents = self.contents.zip(other.contents);
        let differs = self.base != other.base || contents.is_some_and(|(a, b)| a != b);
        differs && !self.is_empty && !other.is_empty
    }
}

/// The offsets of a partition at the source and at the target, at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) source_start: i64,
    pub(super) source_end: i64,
    pub(super) target: Imported,
    /// The copy's last batch, if it has one.
    pub(super) tail: Option<Fingerprint>,
}

/// One partition of a Fetch response.
#[derive(Clone, Debug)]
pub(super) struct Fetched {
    pub(super) records: Bytes,
    pub(super) log_start: i64,
    pub(super) high_watermark: i64,
    /// Whether the topic is compacted and no partition of the response has records.
    pub(super) may_end_empty: bool,
}

/// The outcome of processing one Fetch response.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) import: Option<Import>,
    /// Offsets that the source deleted before they were copied.
    pub(super) skipped: Option<std::ops::Range<i64>>,
    /// The timestamp of the batch at which the copy resumed, if compaction has removed records after that batch. It is
    /// reported only once.
    pub(super) compacted_since: Option<i64>,
}

/// The copy position of one partition. All end offsets are exclusive.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    pub(super) source_end: i64,
    source_start: i64,
    /// The target's start and end offsets as they will be once the imports in flight have succeeded.
    sent_start: i64,
    pub(super) sent_end: i64,
    committed_start: i64,
    pub(super) committed_end: i64,
    /// The batch that ends at `sent_end`.
    pub(super) tail: Option<Fingerprint>,
    /// Whether the source's log is known to match the last copied batch, so that copying may continue after it.
    is_checked: bool,
    /// Whether copying has begun. From then on, a source log start offset beyond the copy's end means that records were
    /// lost.
    has_begun: bool,
    reported_skip: i64,
    was_located: bool,
    resumed_at: Option<i64>,
    empty_since: Option<(Instant, i64)>,
}

impl Cursor {
    /// Resets the cursor to the offsets that both clusters report. Imports in flight are forgotten.
    pub(super) fn locate(&mut self, position: Position) -> Result<(), String> {
        let Position { target, tail, .. } = position;
        self.committed_start = target.start;
        self.committed_end = target.end;
        if position.source_end < target.end {
            return Err(format!(
                "the source was truncated: it ends at offset {}, and the copy at {}",
                position.source_end, target.end
            ));
        }
        self.source_start = position.source_start;
        self.source_end = position.source_end;
        self.sent_start = target.start;
        self.sent_end = target.end;
        self.tail = tail;
        self.is_checked = tail.is_none() || self.source_start >= target.end;
        self.has_begun |= target.end > 0 || self.source_start == 0;
        if !std::mem::replace(&mut self.was_located, true) && self.source_end > target.end {
            self.resumed_at = tail.map(|tail| tail.max_timestamp);
        }
        self.empty_since = None;
        Ok(())
    }

    pub(super) fn fetch_offset(&self) -> i64 {
        (self.sent_end - i64::from(!self.is_checked)).max(self.source_start)
    }

    /// The number of offsets that the source has and the target has not committed.
    pub(super) fn lag(&self) -> u64 {
        let copied = self.committed_end.max(self.source_start);
        u64::try_from(self.source_end.saturating_sub(copied)).unwrap_or(0)
    }

    /// Whether the target has caught up with the source's log start offset, and has committed all offsets below `goal`.
    pub(super) fn has_reached(&self, goal: i64) -> bool {
        self.is_checked && self.committed_end >= goal && self.committed_start >= self.source_start
    }

    /// Returns an import that changes nothing, but fails once the topic is promoted.
    pub(super) fn probe(&self) -> Import {
        Import {
            expected_end: self.sent_end,
            ..Import::PROBE
        }
    }

    pub(super) fn on_imported(&mut self, imported: Imported) {
        self.committed_start = self.committed_start.max(imported.start);
        self.committed_end = self.committed_end.max(imported.end);
    }

    /// Processes the response to a Fetch at [`Self::fetch_offset`]. An error stops the partition.
    pub(super) fn on_fetched(&mut self, now: Instant, fetched: &Fetched) -> Result<Step, String> {
        let expected_end = self.sent_end;
        let fetch_offset = self.fetch_offset();
        self.source_end = self.source_end.max(fetched.high_watermark);
        let mut step = Step::default();
        let mut batches = self.take_batches(&fetched.records, &mut step)?;
        if fetched.records.is_empty() && self.ends_empty(now, fetched, fetch_offset) {
            self.is_checked = true;
            if fetched.high_watermark > self.sent_end {
                batches = empty_batch(fetched.high_watermark - 1);
                self.sent_end = fetched.high_watermark;
                self.tail = None;
            }
        }
        assert!(
            self.sent_end >= expected_end,
            "I19: the copy went back from offset {expected_end}: {self:?}"
        );
        assert_eq!(
            batches.is_empty(),
            self.sent_end == expected_end,
            "I19: the copy advances only by batches: {self:?}"
        );
        assert!(
            self.is_checked || batches.is_empty(),
            "I19: batches were taken before the source was compared with the copy"
        );
        if !self.is_checked {
            return Ok(step);
        }
        // Clamp the source's log start offset to `sent_end`. If it is really beyond that, the next Fetch is out of
        // range, which reveals the gap.
        let start = fetched.log_start.min(self.sent_end);
        self.source_start = self.source_start.max(start);
        let log_start = self.source_start.min(self.sent_end);
        if batches.is_empty() && (log_start <= self.sent_start || self.source_start > log_start) {
            return Ok(step);
        }
        let lost = expected_end.max(self.reported_skip)..log_start;
        if self.has_begun && !lost.is_empty() {
            self.reported_skip = lost.end;
            step.skipped = Some(lost);
        }
        self.has_begun = true;
        self.sent_start = self.sent_start.max(log_start);
        step.import = Some(Import {
            expected_end,
            log_start,
            batches,
        });
        Ok(step)
    }

    /// Returns the complete batches in a Fetch response that have not been copied yet, and advances the cursor past
    /// them.
    fn take_batches(&mut self, records: &Bytes, step: &mut Step) -> Result<Bytes, String> {
        let mut first = None;
        let mut last = None;
        for batch in BatchIter::new(records) {
            let (at, header) = match batch {
                Ok(batch) => batch,
                // The batches before the unreadable one are copied first, and the next Fetch reports the error.
                Err(_) if first.is_some() => break,
                Err(error) => return Err(unreadable(self.sent_end, &error)),
            };
            if header.base_offset < self.sent_end {
                self.check_tail(&header, &records[at..])?;
                continue;
            }
            if header.next_offset() <= header.base_offset {
                if first.is_some() {
                    break;
                }
                return Err(format!(
                    "the source's batch at offset {} is unreadable: its last offset is below its first",
                    header.base_offset
                ));
            }
            let offsets = header.next_offset().saturating_sub(self.sent_end);
            if offsets != i64::from(header.count) && self.sent_end >= self.source_start {
                step.compacted_since = step.compacted_since.or_else(|| self.resumed_at.take());
            }
            self.is_checked = true;
            self.sent_end = header.next_offset();
            first.get_or_insert(at);
            last = Some((at, header));
        }
        let (Some(first), Some((at, header))) = (first, last) else {
            return Ok(Bytes::new());
        };
        self.tail = Some(Fingerprint::of(&header, &records[at..]));
        Ok(records.slice(first..at + header.size()))
    }

    fn check_tail(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), String> {
        let found = Fingerprint::of(header, batch);
        if found.next < self.sent_end {
            return Ok(());
        }
        if found.next > self.sent_end || self.tail.is_some_and(|tail| tail.contradicts(&found)) {
            return Err(format!(
                "the source was truncated and written again: it has other records at offset {} than the copy",
                self.sent_end - 1
            ));
        }
        self.is_checked = true;
        Ok(())
    }

    /// Whether the source has no batch from `fetch_offset` up to its high watermark.
    fn ends_empty(&mut self, now: Instant, fetched: &Fetched, fetch_offset: i64) -> bool {
        let end = fetched.high_watermark;
        if end <= fetch_offset {
            return end == self.source_start;
        }
        let known = self.empty_since.filter(|(_, at)| *at == end);
        self.empty_since = fetched.may_end_empty.then_some(known.unwrap_or((now, end)));
        self.empty_since
            .is_some_and(|(since, _)| now.since(since) >= EMPTY_END_WAIT)
    }
}

fn unreadable(offset: i64, error: &BatchError) -> String {
    match error {
        BatchError::OldMagic(version) => format!(
            "the records after offset {offset} have message format {version}, from before Kafka 0.11, which cannot \
             be copied"
        ),
        _ => format!("the source's batch after offset {offset} is unreadable: {error}"),
    }
}

#[cfg(test)]
mod tests;
