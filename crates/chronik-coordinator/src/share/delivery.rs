//! Tracks which records of a partition are available to a share group, acquired by a member, or finished.
//!
//! ```text
//!              acquire               accept
//! Available ────────────► Acquired ──────────► Finished
//!     ▲                     │  │                  ▲
//!     └───── Waiting ◄──────┘  └──► Failed ───────┘
//!     release, lock timeout,    reject, or the last attempt has failed;
//!     end of the session        the record joins the failed jobs (see `failures`)
//! ```
//!
//! A released record is Waiting during its back-off. That state is not stored, so a new leader delivers the record at
//! once.
//!
//! The window holds the unfinished records that were read, as runs: consecutive offsets with the same state. It grows
//! only while it has fewer than `share.partition.max.record.locks` records. Failed jobs that are retried return to it,
//! also from below the start offset.

mod acknowledge;
mod acquire;
mod backoff;
mod failures;
mod key_index;
mod key_order;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use chronik_protocol::{FailureReason, Str};
use chronik_types::{Instant, Offset};
use chronik_variants::BrokenVariant;

pub use self::acknowledge::Acknowledgement;
pub use self::acquire::{
    AcquireLimit, Acquired, BatchSpan, Demand, KeyReads, PlannedRead, SpanContent,
};
pub use self::backoff::ReleaseBackoff;
pub use self::failures::{DeadLetter, JobChange};
use self::key_index::KeyIndex;
pub use self::key_index::{BlockingKey, RecordKey};
use crate::group::failed_jobs::FailedJobs;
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
    /// Whether the cluster's feature level can store failed jobs.
    pub keeps_failed_jobs: bool,
    /// The back-off after a release, or `None` if a released record is available at once.
    pub backoff: Option<ReleaseBackoff>,
    /// Whether `chronik.share.order` is `key`.
    pub has_key_order: bool,
}

/// Consecutive unfinished records with the same state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnfinishedRange {
    /// The offsets.
    pub offsets: Range<i64>,
    /// The delivery count, including a delivery in progress.
    pub count: i16,
    /// The member that holds the records.
    pub member: Option<Str>,
    /// The end of the records' back-off.
    pub waits_until: Option<Instant>,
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
    Failed {
        is_rejected: bool,
        reason: Option<FailureReason>,
    },
    /// The next [`Delivery::normalize`] removes the run.
    Finished,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Run {
    /// The offset after the last one of the run.
    end: i64,
    /// The delivery count, including a delivery in progress.
    count: i16,
    state: State,
    /// Whether these are failed jobs that are retried. A snapshot has them as finished, so they never move the start
    /// offset back.
    is_retry: bool,
}

impl Run {
    fn is_acquired_by(&self, id: &Str) -> bool {
        matches!(&self.state, State::Acquired { member, .. } if member == id)
    }

    /// Whether `next`, which begins at `first`, can be merged into this run.
    fn is_continued_by(&self, first: i64, next: &Self) -> bool {
        (self.end, self.count, &self.state, self.is_retry)
            == (first, next.count, &next.state, next.is_retry)
    }

    /// Ends a delivery that has failed.
    fn release(
        &mut self,
        reason: Option<FailureReason>,
        now: Instant,
        settings: &DeliverySettings,
    ) {
        self.state = match settings
            .backoff
            .and_then(|backoff| backoff.wait(self.count, now))
        {
            _ if self.count >= settings.count_limit => State::Failed {
                is_rejected: false,
                reason,
            },
            Some(wait) => State::Waiting { until: now + wait },
            None => State::Available,
        };
    }
}

/// The delivery state of one partition for one share group, on the partition's leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    start: i64,
    /// The offset after the window. Every earlier offset that is in no run is finished.
    end: i64,
    /// The runs by first offset.
    runs: BTreeMap<i64, Run>,
    /// The number of records in the runs that are not retries, as of the last [`Self::normalize`].
    unfinished: i64,
    /// The number of records in the other runs.
    retries: i64,
    /// `Some` while the group has key order.
    keys: Option<KeyIndex>,
    failed: FailedJobs,
    /// The pages of `failed` that are not known to be stored, each with the value of `changes` after its last change.
    unsaved_pages: BTreeMap<i64, u64>,
    /// False if every job that is to be retried is in the window.
    may_have_retries: bool,
    changes: u64,
}

impl Delivery {
    /// Restores the state from a snapshot. Records that were acquired become available again.
    pub fn restore(snapshot: &ShareSnapshot, settings: &DeliverySettings) -> Self {
        let mut delivery = Self {
            start: snapshot.start.get(),
            end: snapshot.start.get(),
            runs: BTreeMap::new(),
            unfinished: 0,
            retries: 0,
            keys: None,
            failed: FailedJobs::default(),
            unsaved_pages: BTreeMap::new(),
            may_have_retries: true,
            changes: 0,
        };
        for page in &snapshot.failed {
            delivery.failed.put(page.clone());
        }
        for range in &snapshot.ranges {
            let state = match range.state {
                StoredState::Available => State::Available,
                StoredState::Acknowledged | StoredState::Archived => State::Finished,
                // The cause is not stored, so it is inferred from the delivery count.
                StoredState::Archiving => State::Failed {
                    is_rejected: range.count < settings.count_limit,
                    reason: None,
                },
            };
            delivery.extend(range.first, 0, State::Available);
            delivery.extend(range.last.saturating_add(1), range.count, state);
        }
        delivery.normalize();
        delivery.configure(settings);
        delivery
    }

    /// The first offset that is not finished, apart from retries.
    pub const fn start(&self) -> Offset {
        Offset::new(self.start)
    }

    /// The offset after the window.
    pub const fn end(&self) -> Offset {
        Offset::new(self.end)
    }

    /// Returns the ranges to store in a snapshot. A delivery in progress is not counted, so that a leader change does
    /// not use up delivery attempts.
    pub fn ranges(&self) -> Vec<StoredRange> {
        let mut ranges: Vec<StoredRange> = Vec::new();
        let mut push = |Range { start: first, end }: Range<i64>, state, count| match ranges
            .last_mut()
        {
            _ if first >= end || (state, count) == (StoredState::Available, 0) => {}
            Some(range) if (range.last + 1, range.state, range.count) == (first, state, count) => {
                range.last = end - 1
            }
            _ => ranges.push(StoredRange {
                first,
                last: end - 1,
                state,
                count,
            }),
        };
        let mut at = self.start;
        for (&first, run) in self.runs.iter().filter(|(_, run)| !run.is_retry) {
            let (state, count) = match run.state {
                State::Available | State::Waiting { .. } => (StoredState::Available, run.count),
                State::Acquired { .. } if BrokenVariant::AcquiredStoredAsAccepted.is_active() => {
                    (StoredState::Archived, 0)
                }
                State::Acquired { .. } => (StoredState::Available, run.count - 1),
                State::Failed { .. } => (StoredState::Archiving, run.count),
                State::Finished => (StoredState::Archived, 0),
            };
            push(at..first, StoredState::Archived, 0);
            push(first..run.end, state, count);
            at = run.end;
        }
        push(at..self.end, StoredState::Archived, 0);
        ranges
    }

    /// The records of the window, in ascending order.
    pub fn unfinished_ranges(&self) -> impl Iterator<Item = UnfinishedRange> {
        self.runs.iter().map(|(&first, run)| {
            let (member, waits_until) = match &run.state {
                State::Acquired { member, .. } => (Some(member.clone()), None),
                State::Waiting { until } => (None, Some(*until)),
                _ => (None, None),
            };
            UnfinishedRange {
                offsets: first..run.end,
                count: run.count,
                member,
                waits_until,
            }
        })
    }

    /// Whether any of these offsets is unfinished, or beyond the window.
    pub fn may_deliver(&self, offsets: Range<i64>) -> bool {
        offsets.end > self.end || self.unfinished(offsets).next().is_some()
    }

    /// Whether the window has no room for further records.
    pub const fn is_full(&self, settings: &DeliverySettings) -> bool {
        self.unfinished >= settings.locks_max
    }

    /// A counter that increases whenever the next snapshot may differ from the previous one.
    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// An estimate of the memory that the window and the failed jobs use, in bytes.
    pub fn weight(&self) -> usize {
        self.runs.len() * 2 * size_of::<(i64, Run)>()
            + self.indexed_records() * RecordKey::BYTES
            + self.failed.weight()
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
            run.release(None, now, settings);
            released += run.end - first;
        }
        if released > 0 {
            self.changes += 1;
            self.normalize();
        }
        released
    }

    /// Finishes the available offsets below the log's start.
    pub fn skip_to(&mut self, log_start: Offset) {
        let first = self
            .runs
            .first_key_value()
            .map_or(self.end, |(first, _)| *first);
        if log_start.get() > first {
            // The trash may bring the records back, so their retries become failed jobs again.
            let retries = self
                .overlapping(first..log_start.get())
                .filter(|(_, run)| run.is_retry && run.state == State::Available);
            for offsets in retries.map(|(offsets, _)| offsets).collect::<Vec<_>>() {
                self.cancel_retries(offsets, usize::MAX);
            }
            self.skip_missing(first..log_start.get());
            self.normalize();
        }
    }

    /// Panics unless the runs are ordered and normalized, and every acquired run has a delivery count.
    pub fn check_invariants(&self) {
        let mut previous = None::<&Run>;
        for (&first, run) in &self.runs {
            let begins_after = previous.is_none_or(|before| before.end <= first);
            assert!(
                begins_after && first < run.end && run.end <= self.end,
                "the run at {first} is out of place"
            );
            let is_acquired = matches!(run.state, State::Acquired { .. });
            assert!(
                !is_acquired || run.count > 0,
                "the delivery of {first} is not counted"
            );
            let is_joinable = previous.is_some_and(|before| before.is_continued_by(first, run));
            assert!(!is_joinable, "the run at {first} continues the one before");
            assert!(
                run.state != State::Finished,
                "the finished run at {first} was kept"
            );
            assert!(
                run.is_retry || first >= self.start,
                "the start has advanced past {first}"
            );
            previous = Some(run);
        }
        self.check_key_index();
    }

    /// Lengthens the window to `end`, if it is shorter.
    fn extend(&mut self, end: i64, count: i16, state: State) {
        if end > self.end {
            self.runs.insert(
                self.end,
                Run {
                    end,
                    count,
                    state,
                    is_retry: false,
                },
            );
            self.end = end;
        }
    }

    /// Finishes available offsets that have no record to deliver. The range must begin inside the window or at its end.
    fn skip(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        self.extend(offsets.end, 0, State::Available);
        self.split(offsets.start);
        self.split(offsets.end);
        let mut retries = Vec::new();
        for (&first, run) in self
            .runs
            .range_mut(offsets)
            .filter(|(_, run)| run.state == State::Available)
        {
            run.state = State::Finished;
            retries.extend(run.is_retry.then_some(first..run.end));
            self.changes += 1;
        }
        for offsets in retries {
            self.forget_failures(offsets);
        }
    }

    /// The runs that have any of these offsets.
    fn overlapping(
        &self,
        Range { start, end }: Range<i64>,
    ) -> impl Iterator<Item = (Range<i64>, &Run)> {
        let first_run = self
            .runs
            .range(..=start)
            .next_back()
            .map_or(start, |(first, _)| *first);
        let runs = self
            .runs
            .range(first_run..)
            .take_while(move |(first, _)| **first < end);
        let runs = runs.map(move |(first, run)| (start.max(*first)..end.min(run.end), run));
        runs.filter(|(offsets, _)| !offsets.is_empty())
    }

    /// The unfinished offsets of the window that lie in a range.
    fn unfinished(&self, offsets: Range<i64>) -> impl Iterator<Item = i64> {
        let runs = self
            .overlapping(offsets)
            .filter(|(_, run)| run.state != State::Finished);
        runs.flat_map(|(offsets, _)| offsets)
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

    /// Removes the finished runs, merges adjacent runs with the same state, and advances the start.
    fn normalize(&mut self) {
        let mut removed = Vec::new();
        let mut previous = None::<&mut Run>;
        (self.start, self.unfinished, self.retries) = (self.end, 0, 0);
        for (&first, run) in &mut self.runs {
            if run.state == State::Finished {
                removed.push(first);
                if let Some(keys) = &mut self.keys {
                    keys.remove(first..run.end);
                }
                continue;
            }
            let length = run.end.saturating_sub(first);
            if run.is_retry {
                self.retries += length;
            } else {
                self.unfinished = self.unfinished.saturating_add(length);
                self.start = self.start.min(first);
            }
            match &mut previous {
                Some(previous) if previous.is_continued_by(first, run) => {
                    previous.end = run.end;
                    removed.push(first);
                }
                _ => previous = Some(run),
            }
        }
        for first in removed {
            self.runs.remove(&first);
        }
        if BrokenVariant::ReleaseFreesKey.is_active() {
            self.unblock_successors_of_released();
        }
    }
}
