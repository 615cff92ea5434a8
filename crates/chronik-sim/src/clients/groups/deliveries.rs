//! Checks I16, I24 and I28 against the requests and responses of the share group's members.
//!
//! - Once the acceptance or rejection of a record is confirmed, no fetch that begins later may return the record,
//!   unless it was rejected and then retried.
//! - The start offset may advance past a record only if a member accepted or rejected the record, or if the record used
//!   up its delivery attempts. The record is then *finished*.
//! - With key order, a record is finished before the next record with its key is first delivered.
//! - In the end, every record is accepted, failed or discarded.
//!
//! If a fetch gets no usable response, it may have used a delivery attempt of any record in the fetched partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::JobAction;

use super::DELIVERY_COUNT_LIMIT;
use crate::clients::TOPIC;

/// A partition and an offset.
pub(super) type Position = (i32, i64);

#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    records: BTreeMap<Position, History>,
    /// The delivered offsets of each partition and key, with the time at which each first reached a member.
    by_key: BTreeMap<(i32, Bytes), BTreeMap<i64, Duration>>,
    /// For each partition, a list indexed by offset: the time at which the start offset was first seen to have passed
    /// that offset.
    finished_at: BTreeMap<i32, Vec<Duration>>,
    /// For each fetch with an unknown outcome: its partition, and the period in which it may have acquired records.
    unknown_fetches: Vec<(i32, RangeInclusive<Duration>)>,
    confirmations: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct History {
    /// The highest delivery count, and when the first fetch with that count began.
    count: i16,
    counted_at: Duration,
    /// When the last fetch began that returned the record.
    fetched_at: Duration,
    /// When a member first sent an acceptance or a rejection.
    finish_sent_at: Option<Duration>,
    /// When the first acceptance was confirmed.
    accepted_at: Option<Duration>,
    /// When the first rejection was confirmed.
    rejected_at: Option<Duration>,
    /// Whether an acceptance or a discard was sent.
    may_have_ended: bool,
    /// Whether a retry was sent.
    may_be_retried: bool,
}

impl Deliveries {
    /// How many acceptances and rejections were confirmed.
    pub(crate) const fn confirmations(&self) -> usize {
        self.confirmations
    }

    /// Records the delivery of one record. `began` is the start time of the fetch that returned it. An error describes
    /// a violation.
    pub(super) fn deliver(
        &mut self,
        at: Position,
        count: i16,
        began: Duration,
    ) -> Result<(), String> {
        let history = self.records.entry(at).or_default();
        history.fetched_at = history.fetched_at.max(began);
        if count > history.count {
            history.count = count;
            history.counted_at = began;
        }
        let (partition, offset) = at;
        let rejected_at = history.rejected_at.filter(|_| !history.may_be_retried);
        match history
            .accepted_at
            .or(rejected_at)
            .filter(|confirmed| *confirmed < began)
        {
            Some(confirmed) => Err(format!(
                "I16: offset {offset} of {TOPIC}-{partition} was confirmed as finished at {confirmed:?}, and a fetch \
                 that began at {began:?} returned it"
            )),
            None => Ok(()),
        }
    }

    pub(super) fn note_key(&mut self, (partition, offset): Position, key: Bytes, now: Duration) {
        self.by_key
            .entry((partition, key))
            .or_default()
            .entry(offset)
            .or_insert(now);
    }

    pub(super) fn request_finish(&mut self, at: Position, is_accepted: bool, now: Duration) {
        let history = self.records.entry(at).or_default();
        history.finish_sent_at.get_or_insert(now);
        history.may_have_ended |= is_accepted;
    }

    pub(super) fn confirm_finish(&mut self, at: Position, is_accepted: bool, now: Duration) {
        let history = self.records.entry(at).or_default();
        let time = if is_accepted {
            &mut history.accepted_at
        } else {
            &mut history.rejected_at
        };
        time.get_or_insert(now);
        self.confirmations += 1;
    }

    pub(super) fn request_change(&mut self, at: Position, action: JobAction) {
        let history = self.records.entry(at).or_default();
        history.may_have_ended |= action == JobAction::Discard;
        history.may_be_retried |= action == JobAction::Retry;
    }

    /// Checks a partition's records against its failed jobs, once all are finished. An error describes a violation.
    pub(super) fn check_ends(&self, partition: i32, failed: &BTreeSet<i64>) -> Result<(), String> {
        for offset in 0..self.start(partition) {
            let history = self
                .records
                .get(&(partition, offset))
                .copied()
                .unwrap_or_default();
            let problem = match failed.contains(&offset) {
                true if history.accepted_at.is_some() => "accepted, and still a failed job",
                false if !history.may_have_ended => "not accepted, failed or discarded",
                _ => continue,
            };
            return Err(format!(
                "I28: offset {offset} of {TOPIC}-{partition} is {problem}"
            ));
        }
        Ok(())
    }

    pub(super) fn add_unknown_fetch(&mut self, partition: i32, time: RangeInclusive<Duration>) {
        self.unknown_fetches.push((partition, time));
    }

    pub(super) fn advance(&mut self, start_offsets: &[Position], now: Duration) {
        for (partition, start) in start_offsets {
            let times = self.finished_at.entry(*partition).or_default();
            times.resize(times.len().max(usize::try_from(*start).unwrap_or(0)), now);
        }
    }

    /// Returns the highest start offset that was seen for the partition.
    pub(super) fn start(&self, partition: i32) -> i64 {
        let finished = self.finished_at.get(&partition).map_or(0, Vec::len);
        i64::try_from(finished).unwrap_or(i64::MAX)
    }

    /// Checks that every finished record was acknowledged or used up its delivery attempts. This runs after the last
    /// fetch has ended. An error describes a violation.
    pub(super) fn check_finished(&self) -> Result<(), String> {
        for (&partition, times) in &self.finished_at {
            for (offset, finished_at) in (0..).zip(times) {
                let history = self.records.get(&(partition, offset));
                let history = history.copied().unwrap_or_default();
                if history.finish_sent_at.is_none()
                    && !self.may_be_exhausted(partition, history, *finished_at)
                {
                    return Err(format!(
                        "I16: offset {offset} of {TOPIC}-{partition} was finished by {finished_at:?} without an \
                         acknowledgement, after {} deliveries",
                        history.count
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that no record was delivered before the previous record with its key was finished. An error describes a
    /// violation.
    pub(super) fn check_key_order(&self) -> Result<(), String> {
        for ((partition, _), offsets) in &self.by_key {
            for (earlier, (offset, received_at)) in offsets.keys().zip(offsets.iter().skip(1)) {
                let history = self.records[&(*partition, *earlier)];
                let may_be_finished = history
                    .finish_sent_at
                    .is_some_and(|sent_at| sent_at <= *received_at)
                    || self.may_be_exhausted(*partition, history, *received_at);
                if !may_be_finished
                    || (history.fetched_at > *received_at && !history.may_be_retried)
                {
                    return Err(format!(
                        "I24: offset {offset} of {TOPIC}-{partition} was delivered at {received_at:?}, before offset \
                         {earlier} with the same key was finished"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether a record may have used up its delivery attempts by this time.
    fn may_be_exhausted(&self, partition: i32, history: History, by: Duration) -> bool {
        let unknown = self.unknown_fetches.iter().filter(|(of, time)| {
            *of == partition && *time.start() <= by && *time.end() >= history.counted_at
        });
        unknown.count() >= usize::try_from(DELIVERY_COUNT_LIMIT - history.count).unwrap_or(0)
    }
}

impl fmt::Display for Deliveries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let records = self.records.values();
        let exhausted = records.filter(|history| history.count >= DELIVERY_COUNT_LIMIT);
        write!(
            f,
            "share group: {} records delivered, {} confirmed, {} at the delivery limit, {} retried, {} fetches with \
             an unknown outcome",
            self.records.len(),
            self.confirmations,
            exhausted.count(),
            self.records
                .values()
                .filter(|history| history.may_be_retried)
                .count(),
            self.unknown_fetches.len()
        )
    }
}
