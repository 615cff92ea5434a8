//! Lets a member acquire the available records of batches that were read from the log.

use std::ops::Range;

use chronik_protocol::Str;
use chronik_types::{Instant, Offset};

use super::{Delivery, DeliverySettings, State};

/// How far the window may exceed the record lock limit in order to include the end of a batch. This bounds the size of
/// a snapshot.
const OVERSHOOT_MAX: i64 = 10_000;

/// The offsets of one batch of the log, or of a part of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BatchSpan {
    /// The offsets.
    pub offsets: Range<i64>,
    /// What they hold.
    pub content: SpanContent,
}

/// What the offsets of a [`BatchSpan`] hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SpanContent {
    /// Each has a record to deliver.
    Records,
    /// None has: they belong to a control batch or, with `read_committed`, to an aborted transaction, or compaction has
    /// removed their records.
    Nothing,
    /// They were not examined.
    Unread,
}

/// How many records a member requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AcquireLimit {
    /// The number of records.
    pub records: i64,
    /// Whether the limit is strict. Otherwise it may be exceeded in order to complete a batch.
    pub is_exact: bool,
}

/// What a fetch wants from a partition.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The member's limit.
    pub limit: AcquireLimit,
    /// The number of fetches that wait for this partition, including this one.
    pub fetches: usize,
    /// The most offsets that one read may span in order to collect scattered records.
    pub offsets_max: i64,
    /// With key order, when the fetch may read keys.
    pub key_reads: KeyReads,
}

/// When a fetch reads the keys of further records instead of acquiring records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyReads {
    /// Also while records are ready, so that the members can share more keys.
    Ahead,
    /// Only while no record is ready.
    IfNothingIsReady,
    /// Never.
    None,
}

/// The next read from the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedRead {
    /// The first offset.
    pub from: Offset,
    /// The number of offsets that the read should cover.
    pub offsets: i64,
    /// The limit for [`Delivery::acquire`], or `None` if the read is for [`Delivery::index_keys`].
    pub limit: Option<AcquireLimit>,
    /// The offsets that the read is for, in ascending order. The last range may be open-ended.
    pub wanted: Vec<Range<i64>>,
    /// The number of records after which the read can stop.
    pub records: i64,
}

impl PlannedRead {
    /// Plans a read of the first `records` of the ascending `candidates`, as far as they lie within `offsets_max`.
    pub(super) fn of(
        candidates: impl Iterator<Item = Range<i64>>,
        (records, offsets_max): (i64, i64),
        log_end: i64,
        limit: Option<AcquireLimit>,
    ) -> Option<Self> {
        let mut candidates = candidates
            .take_while(|offsets| offsets.start < log_end)
            .peekable();
        let from = candidates.peek()?.start;
        let mut wanted = Vec::<Range<i64>>::new();
        let mut end = from;
        let mut left = records;
        for offsets in candidates {
            if left <= 0 || offsets.start > end && offsets.start - from >= offsets_max {
                break;
            }
            let length = offsets
                .end
                .min(log_end)
                .saturating_sub(offsets.start)
                .min(left);
            (end, left) = (offsets.start + length, left - length);
            match wanted.last_mut() {
                Some(last) if last.end == offsets.start => last.end = offsets.end,
                _ => wanted.push(offsets),
            }
        }
        Some(Self {
            from: Offset::new(from),
            offsets: end - from,
            limit,
            wanted,
            records,
        })
    }
}

/// Consecutive offsets that a member has acquired.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acquired {
    /// The offsets.
    pub offsets: Range<i64>,
    /// The delivery count, which is 1 for the first delivery.
    pub count: i16,
}

impl Acquired {
    /// Whether these records have failed delivery so often that they must be sent in a response of their own, because
    /// one of them may crash the consumer.
    pub fn is_suspect(&self, settings: &DeliverySettings) -> bool {
        suspect_length(1, self.count - 1, settings).is_some()
    }
}

/// An acquisition in progress.
struct Acquisition<'a> {
    member: &'a Str,
    until: Instant,
    left: AcquireLimit,
    /// The number of records that the window has room for.
    room: i64,
    acquired: Vec<Acquired>,
}

impl Delivery {
    /// Returns the offset to read from for an acquisition, or `None` if the window is full and has no available record.
    pub fn next_offset(&self, settings: &DeliverySettings) -> Option<Offset> {
        if self.has_key_order() {
            return self.next_offset_in_key_order(settings).map(Offset::new);
        }
        self.available(settings)
            .next()
            .map(|offsets| Offset::new(offsets.start))
    }

    /// The available records, followed by all offsets beyond the window unless it is full.
    fn available(&self, settings: &DeliverySettings) -> impl Iterator<Item = Range<i64>> {
        let runs = self
            .runs
            .iter()
            .filter(|(_, run)| run.state == State::Available);
        let beyond = (!self.is_full(settings)).then_some(self.end..i64::MAX);
        runs.map(|(first, run)| *first..run.end).chain(beyond)
    }

    /// Returns what a fetch should read next from a log that ends at `log_end`.
    pub fn plan_read(
        &self,
        log_end: Offset,
        demand: Demand,
        settings: &DeliverySettings,
    ) -> Option<PlannedRead> {
        if self.has_key_order() {
            return self.plan_read_in_key_order(log_end.get(), demand, settings);
        }
        let limits = (
            demand.limit.records.min(settings.locks_max),
            demand.offsets_max,
        );
        PlannedRead::of(
            self.available(settings),
            limits,
            log_end.get(),
            Some(demand.limit),
        )
    }

    /// Acquires the available records of `batches`, which were read starting at `from`, an earlier result of
    /// [`Self::next_offset`]. Gaps between the batches are offsets that compaction has removed.
    pub fn acquire(
        &mut self,
        member: &Str,
        (from, batches): (Offset, &[BatchSpan]),
        limit: AcquireLimit,
        now: Instant,
        settings: &DeliverySettings,
    ) -> Vec<Acquired> {
        // Acquire nothing if `from` is past the end of the window, which can happen if the state was reloaded during
        // the read.
        if limit.records <= 0 || from.get() > self.end {
            return Vec::new();
        }
        let mut acquisition = Acquisition {
            member,
            until: now + settings.lock_duration,
            left: limit,
            room: settings.locks_max - self.unfinished,
            acquired: Vec::new(),
        };
        let mut at = from.get();
        for BatchSpan { offsets, content } in batches {
            let first = if *content == SpanContent::Nothing {
                offsets.end
            } else {
                offsets.start
            };
            self.skip(at..first);
            at = at.max(first);
            match content {
                _ if at >= offsets.end => continue,
                SpanContent::Unread => {}
                _ if self.has_key_order() => {
                    self.take_unblocked(at..offsets.end, &mut acquisition, settings)
                }
                _ => {
                    self.extend_within_limit(offsets.end, &mut acquisition);
                    self.take(at..offsets.end, &mut acquisition, settings);
                }
            }
            at = offsets.end;
            if acquisition.left.records <= 0 || at > self.end {
                break;
            }
        }
        self.normalize();
        acquisition.acquired
    }

    /// Lengthens the window to the end of a batch, as far as the record lock limit allows.
    fn extend_within_limit(&mut self, batch_end: i64, acquisition: &mut Acquisition<'_>) {
        if acquisition.room > 0 && batch_end > self.end {
            let overshoot = if acquisition.left.is_exact {
                0
            } else {
                OVERSHOOT_MAX
            };
            let added = batch_end
                .saturating_sub(self.end)
                .min(acquisition.room + overshoot);
            self.extend(self.end + added, 0, State::Available);
            acquisition.room -= added;
        }
    }

    /// Acquires the available records of one batch that wait for no earlier record with their key.
    fn take_unblocked(
        &mut self,
        offsets: Range<i64>,
        acquisition: &mut Acquisition<'_>,
        settings: &DeliverySettings,
    ) {
        let mut at = offsets.start;
        while acquisition.left.records > 0 {
            let Some(offset) = self.unblocked(at..offsets.end).next() else {
                return;
            };
            at = offset + 1;
            self.take(offset..at, acquisition, settings);
        }
    }

    /// Acquires the available records of one batch.
    fn take(
        &mut self,
        offsets: Range<i64>,
        acquisition: &mut Acquisition<'_>,
        settings: &DeliverySettings,
    ) {
        self.split(offsets.start);
        let mut at = offsets.start;
        while let Some((&first, run)) = self.runs.range(at..offsets.end).next() {
            at = run.end.min(offsets.end);
            if run.state != State::Available {
                continue;
            }
            let mut length = at - first;
            let count = run.count.saturating_add(1);
            if acquisition.left.is_exact {
                length = length.min(acquisition.left.records);
            }
            let suspect = suspect_length(length, run.count, settings);
            if suspect.is_some() && !acquisition.acquired.is_empty() {
                acquisition.left.records = 0;
                return;
            }
            let end = first + suspect.unwrap_or(length);
            for run in self.runs_in(first..end) {
                let member = acquisition.member.clone();
                let until = acquisition.until;
                run.state = State::Acquired { member, until };
                run.count = count;
            }
            match acquisition.acquired.last_mut() {
                Some(last) if last.offsets.end == first && last.count == count => {
                    last.offsets.end = end;
                }
                _ => acquisition.acquired.push(Acquired {
                    offsets: first..end,
                    count,
                }),
            }
            acquisition.left.records -= end - first;
            if suspect.is_some() || acquisition.left.is_exact && acquisition.left.records <= 0 {
                acquisition.left.records = 0;
                return;
            }
        }
    }

    /// Undoes an acquisition whose records will not be sent to the member.
    pub fn cancel(&mut self, member: &Str, acquired: &[Acquired]) {
        for Acquired { offsets, count } in acquired {
            for run in self.runs_in(offsets.clone()) {
                if run.is_acquired_by(member) && run.count == *count {
                    run.state = State::Available;
                    run.count = count - 1;
                }
            }
        }
        self.normalize();
    }
}

/// Returns how many of `length` records to deliver in isolation, or `None` if they have not failed often enough to be
/// isolated. Repeated failures may be caused by one record that crashes the consumer. To single it out, each attempt
/// delivers half as many records, and the last attempt delivers them one by one.
fn suspect_length(length: i64, failed: i16, settings: &DeliverySettings) -> Option<i64> {
    let threshold = ((settings.count_limit + 1) / 2).max(2);
    if failed < threshold {
        return None;
    }
    Some(if failed >= settings.count_limit - 1 {
        1
    } else {
        (length >> (failed - threshold + 1).min(62)).max(1)
    })
}
