//! Tracks which records of a partition are available to a share group, acquired by a member, or finished.
//!
//! ```text
//!              acquire                 accept
//! Available ────────────► Acquired ───────────► Acknowledged
//!     ▲                     │  │
//!     └─────────────────────┘  └──► Archiving ─────────────────────────────► Archived
//!     release, lock timeout,    reject, or the last attempt      the dead letter is written,
//!     end of the session        has failed                       or the group has no such topic
//! ```
//!
//! If a back-off is configured, a released record is Waiting before it becomes Available. The Waiting state is not
//! stored, so a new leader delivers the record at once.
//!
//! The window is the range from the first unfinished offset to the last offset that was read. It is divided into runs:
//! consecutive offsets with the same state. The window grows only while it is shorter than
//! `share.partition.max.record.locks`. With key order, only its unfinished records count; see `key_order`.

mod acknowledge;
mod acquire;
mod backoff;
mod key_index;
mod key_order;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use chronik_protocol::Str;
use chronik_types::{Instant, Offset};
use chronik_variants::BrokenVariant;

pub use self::acknowledge::Acknowledgement;
pub use self::acquire::{AcquireLimit, Acquired, BatchSpan, Demand, KeyReads, PlannedRead};
pub use self::backoff::ReleaseBackoff;
use self::key_index::KeyIndex;
pub use self::key_index::{BlockingKey, RecordKey};
use crate::group::share_state::{ShareSnapshot, StoredRange, StoredState};

/// The group's configuration that delivery depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeliverySettings {
    /// `share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`.
    pub count_limit: i16,
    /// `share.partition.max.record.locks`.
    pub locks_max: i64,
    /// `share.renew.acknowledge.enable`.
    pub may_renew: bool,
    /// Whether the group has a dead-letter topic.
    pub has_dead_letters: bool,
    /// The back-off after a release, or `None` if a released record is available at once.
    pub backoff: Option<ReleaseBackoff>,
    /// Whether `chronik.share.order` is `key`.
    pub has_key_order: bool,
}

/// Why a record goes to the dead-letter topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeadLetterCause {
    /// A member rejected the record.
    Rejected,
    /// The record's last delivery attempt failed.
    Exhausted,
}

/// A record that waits to be written to the dead-letter topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeadLetter {
    /// The record's offset.
    pub offset: i64,
    /// The record's delivery count.
    pub count: i16,
    /// Why the record is not delivered again.
    pub cause: DeadLetterCause,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    Available,
    Waiting {
        until: Instant,
    },
    Acquired {
        member: Str,
        until: Instant,
    },
    Acknowledged,
    Archiving(DeadLetterCause),
    Archived,
    /// With key order: acknowledged or archived, and removed from the key index.
    Finished,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Run {
    /// The offset after the last one of the run.
    end: i64,
    /// The delivery count, including a delivery in progress.
    count: i16,
    state: State,
}

impl Run {
    const fn is_finished(&self) -> bool {
        matches!(
            self.state,
            State::Acknowledged | State::Archived | State::Finished
        )
    }

    fn is_acquired_by(&self, id: &Str) -> bool {
        matches!(&self.state, State::Acquired { member, .. } if member == id)
    }

    /// Ends a delivery that has failed.
    fn release(&mut self, now: Instant, settings: &DeliverySettings) {
        match settings.backoff {
            _ if self.count >= settings.count_limit => {
                self.give_up(DeadLetterCause::Exhausted, settings)
            }
            Some(backoff) => {
                self.state = State::Waiting {
                    until: now + backoff.wait(self.count, now),
                }
            }
            None => self.state = State::Available,
        }
    }

    fn give_up(&mut self, cause: DeadLetterCause, settings: &DeliverySettings) {
        self.state = if settings.has_dead_letters {
            State::Archiving(cause)
        } else {
            State::Archived
        };
    }
}

/// The numbers of records whose last delivery has ended. Records that become dead letters are not counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Finished {
    /// The records that a member has accepted.
    pub accepted: i64,
    /// The records that were archived because their last delivery failed.
    pub exhausted: i64,
    /// The records that were archived because a member rejected them.
    pub rejected: i64,
}

/// The delivery state of one partition for one share group, on the partition's leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    start: i64,
    /// The runs of the window by first offset. They are contiguous from `start`, and the first run is not finished.
    runs: BTreeMap<i64, Run>,
    /// `Some` while the group has key order.
    keys: Option<KeyIndex>,
    changes: u64,
    finished: Finished,
}

impl Delivery {
    /// Restores the state from a snapshot. Records that were acquired become available again.
    pub fn restore(snapshot: &ShareSnapshot, settings: &DeliverySettings) -> Self {
        let mut delivery = Self {
            start: snapshot.start.get(),
            runs: BTreeMap::new(),
            keys: None,
            changes: 0,
            finished: Finished::default(),
        };
        for range in &snapshot.ranges {
            let state = match range.state {
                StoredState::Available => State::Available,
                StoredState::Acknowledged => State::Acknowledged,
                StoredState::Archived => State::Archived,
                // The cause is not stored, so it is inferred from the delivery count.
                StoredState::Archiving if range.count >= settings.count_limit => {
                    State::Archiving(DeadLetterCause::Exhausted)
                }
                StoredState::Archiving => State::Archiving(DeadLetterCause::Rejected),
            };
            delivery.extend(range.first, 0, State::Available);
            delivery.extend(range.last.saturating_add(1), range.count, state);
        }
        delivery.normalize();
        delivery.configure(settings);
        delivery
    }

    /// The first offset that is not finished.
    pub const fn start(&self) -> Offset {
        Offset::new(self.start)
    }

    /// Returns the ranges to store in a snapshot. A delivery in progress is not counted, so that a leader change does
    /// not use up delivery attempts.
    pub fn ranges(&self) -> Vec<StoredRange> {
        let mut ranges: Vec<StoredRange> = Vec::new();
        for (&first, run) in &self.runs {
            let (state, count) = match run.state {
                State::Available | State::Waiting { .. } => (StoredState::Available, run.count),
                State::Acquired { .. } if BrokenVariant::AcquiredStoredAsAccepted.is_active() => {
                    (StoredState::Acknowledged, run.count)
                }
                State::Acquired { .. } => (StoredState::Available, run.count - 1),
                State::Acknowledged => (StoredState::Acknowledged, run.count),
                State::Archiving(_) => (StoredState::Archiving, run.count),
                State::Archived | State::Finished => (StoredState::Archived, run.count),
            };
            let last = run.end - 1;
            match ranges.last_mut() {
                _ if (state, count) == (StoredState::Available, 0) => {}
                Some(it) if (it.last + 1, it.state, it.count) == (first, state, count) => {
                    it.last = last;
                }
                _ => ranges.push(StoredRange {
                    first,
                    last,
                    state,
                    count,
                }),
            }
        }
        ranges
    }

    /// A counter that increases whenever the next snapshot may differ from the previous one.
    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the numbers of records that were finished since the last call.
    pub fn take_finished(&mut self) -> Finished {
        std::mem::take(&mut self.finished)
    }

    /// An estimate of the memory that the window uses, in bytes.
    pub fn weight(&self) -> usize {
        self.runs.len() * 2 * size_of::<(i64, Run)>() + self.indexed_records() * RecordKey::BYTES
    }

    /// The number of records that members have currently acquired.
    pub fn acquired_records(&self) -> i64 {
        let runs = self.runs.iter();
        let acquired = runs.filter(|(_, run)| matches!(run.state, State::Acquired { .. }));
        acquired.map(|(first, run)| run.end - first).sum()
    }

    /// Returns the earliest time at which a lock or a back-off ends.
    pub fn next_timeout(&self) -> Option<Instant> {
        let timeouts = self.runs.values().filter_map(|run| match run.state {
            State::Acquired { until, .. } | State::Waiting { until } => Some(until),
            _ => None,
        });
        timeouts.min()
    }

    /// Ends the back-offs that have elapsed and releases the records whose locks have timed out. Returns the number of
    /// released records.
    pub fn expire(&mut self, now: Instant, settings: &DeliverySettings) -> i64 {
        self.end_backoffs(now, settings);
        if BrokenVariant::ShareLocksNeverExpire.is_active() {
            return 0;
        }
        let is_due = |run: &Run| matches!(run.state, State::Acquired { until, .. } if until <= now);
        self.release_where(is_due, now, settings)
    }

    fn end_backoffs(&mut self, now: Instant, settings: &DeliverySettings) {
        let mut has_ended = false;
        for run in self.runs.values_mut() {
            if matches!(run.state, State::Waiting { until } if until <= now || settings.backoff.is_none())
            {
                run.state = State::Available;
                has_ended = true;
            }
        }
        if has_ended {
            self.normalize();
        }
    }

    /// Releases the records of a member whose session has ended, and returns how many.
    pub fn release_member(
        &mut self,
        member: &Str,
        now: Instant,
        settings: &DeliverySettings,
    ) -> i64 {
        self.release_where(|run| run.is_acquired_by(member), now, settings)
    }

    fn release_where(
        &mut self,
        is_due: impl Fn(&Run) -> bool,
        now: Instant,
        settings: &DeliverySettings,
    ) -> i64 {
        let mut released = 0;
        for (first, run) in self.runs.iter_mut().filter(|(_, run)| is_due(run)) {
            run.release(now, settings);
            released += run.end - first;
            if run.state == State::Archived {
                self.finished.exhausted += run.end - first;
            }
        }
        if released > 0 {
            self.changes += 1;
            self.normalize();
        }
        released
    }

    /// Archives the available offsets below the log's start.
    pub fn skip_to(&mut self, log_start: Offset) {
        if log_start.get() > self.start {
            self.skip_missing(self.start..log_start.get());
            self.normalize();
        }
    }

    /// The records that wait for the dead-letter topic, in ascending order.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        let runs = self.runs.iter().filter_map(|(first, run)| match run.state {
            State::Archiving(cause) => Some((*first..run.end, run.count, cause)),
            _ => None,
        });
        runs.flat_map(|(offsets, count, cause)| {
            offsets.map(move |offset| DeadLetter {
                offset,
                count,
                cause,
            })
        })
    }

    /// Archives records that have been written to the dead-letter topic, or that cannot be written to it.
    pub fn archive(&mut self, letters: &[DeadLetter]) {
        for letter in letters {
            for run in self.runs_in(letter.offset..letter.offset + 1) {
                if matches!(run.state, State::Archiving(_)) {
                    run.state = State::Archived;
                }
            }
        }
        self.changes += 1;
        self.normalize();
    }

    /// Panics unless the runs are contiguous and normalized, and every acquired run has a delivery count.
    pub fn check_invariants(&self) {
        let mut end = self.start;
        let mut previous = None::<&Run>;
        for (&first, run) in &self.runs {
            assert!(
                first == end && run.end > first,
                "the window has a hole at {end}"
            );
            let is_acquired = matches!(run.state, State::Acquired { .. });
            assert!(
                !is_acquired || run.count > 0,
                "the delivery of {first} is not counted"
            );
            let is_joinable = previous
                .is_some_and(|before| before.count == run.count && before.state == run.state);
            assert!(!is_joinable, "the run at {first} continues the one before");
            assert!(
                previous.is_some() || !run.is_finished(),
                "the start has not advanced past {first}"
            );
            end = run.end;
            previous = Some(run);
        }
        self.check_key_index();
    }

    /// The offset after the window.
    fn end(&self) -> i64 {
        self.runs
            .last_key_value()
            .map_or(self.start, |(_, run)| run.end)
    }

    /// Lengthens the window to `end`, if it is shorter.
    fn extend(&mut self, end: i64, count: i16, state: State) {
        let first = self.end();
        if end > first {
            self.runs.insert(first, Run { end, count, state });
        }
    }

    /// Archives available offsets that have no record to deliver. The range must begin inside the window or at its end.
    fn skip(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        self.extend(offsets.end, 0, State::Available);
        let mut has_changed = false;
        for run in self.runs_in(offsets) {
            if run.state == State::Available {
                run.state = State::Archived;
                has_changed = true;
            }
        }
        self.changes += u64::from(has_changed);
    }

    /// Splits the runs at both ends of `offsets`, and returns the runs in between. Offsets outside the window are
    /// ignored.
    fn runs_in(&mut self, offsets: Range<i64>) -> impl Iterator<Item = &mut Run> {
        self.split(offsets.start);
        self.split(offsets.end);
        self.runs.range_mut(offsets).map(|(_, run)| run)
    }

    /// Makes `at` the first offset of a run, if it is in the window.
    fn split(&mut self, at: i64) {
        let before = self.runs.range_mut(..at).next_back();
        if let Some((_, run)) = before.filter(|(_, run)| run.end > at) {
            let rest = run.clone();
            run.end = at;
            self.runs.insert(at, rest);
        }
    }

    /// Moves the start past the finished runs.
    fn advance_start(&mut self) {
        while let Some(first) = self
            .runs
            .first_entry()
            .filter(|entry| entry.get().is_finished())
        {
            let end = first.remove().end;
            if let Some(keys) = &mut self.keys {
                keys.remove(self.start..end);
            }
            self.start = end;
        }
    }

    /// Advances the start, and merges adjacent runs with the same state and delivery count.
    fn normalize(&mut self) {
        self.advance_start();
        self.unindex_finished();
        let mut joined = Vec::new();
        let mut previous = None::<&mut Run>;
        let mut end = self.start;
        for (&first, run) in &mut self.runs {
            assert!(
                first == end && run.end > first,
                "the window has a hole at {end}"
            );
            end = run.end;
            match &mut previous {
                Some(previous) if previous.count == run.count && previous.state == run.state => {
                    previous.end = run.end;
                    joined.push(first);
                }
                _ => previous = Some(run),
            }
        }
        for first in joined {
            self.runs.remove(&first);
        }
    }
}
