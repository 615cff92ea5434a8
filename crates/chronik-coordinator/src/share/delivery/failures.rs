//! Keeps the jobs that have failed, and lets an operator retry or discard them.
//!
//! Upholds invariant I28: a job leaves the window only when it is accepted or joins the failed jobs. It leaves those
//! only when it is accepted or discarded, or its record is gone. The snapshot that has it as finished also has its
//! page.

use std::ops::Range;

use chronik_protocol::{FailedPage, Failure};
use chronik_types::{Offset, Timestamp};

use super::{Delivery, DeliverySettings, Run, State};
use crate::group::failed_jobs::FailedJobs;

/// The most retried jobs in the window. Together with [`UNSAVED_PAGES_MAX`], this bounds the size of a write.
const RETRIES_MAX: i64 = 500;
/// Changes to many failed jobs pause while this many pages are unsaved.
const UNSAVED_PAGES_MAX: usize = 200;
/// A discard has more room. If the coordinator lacks the memory for the unsaved pages, the discard must free as much in
/// the same write.
const UNSAVED_PAGES_OF_DISCARD_MAX: usize = 3 * UNSAVED_PAGES_MAX;

/// A record that waits to be written to the dead-letter topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeadLetter {
    /// The record's offset.
    pub offset: i64,
    /// The record's delivery count.
    pub count: i16,
    /// Whether a member rejected the record. Otherwise its last delivery attempt failed.
    pub is_rejected: bool,
}

/// What an operator does with failed jobs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobChange {
    /// Deliver them again, with fresh attempts.
    Retry,
    /// Take back their retry. A delivery in progress goes on.
    CancelRetry,
    /// Forget them, unless they are being retried.
    Discard,
    /// Add them, from a backup or from another topic.
    Restore(Failure),
}

impl Delivery {
    /// The failed jobs.
    pub const fn failed(&self) -> &FailedJobs {
        &self.failed
    }

    /// The pages that the next snapshot must have.
    pub fn unsaved_pages(&self) -> Vec<FailedPage> {
        self.unsaved_pages
            .keys()
            .map(|name| self.failed.page(*name))
            .collect()
    }

    /// Notes that a snapshot is stored, which was taken when [`Self::changes`] had this value.
    pub fn saved(&mut self, changes: u64) {
        self.unsaved_pages.retain(|_, changed| *changed > changes);
    }

    /// Moves newly failed records from the window to the failed jobs, and retried jobs into the window. Returns the
    /// number of newly failed records.
    ///
    /// If the feature level cannot store failed jobs, a record stays in the window until its dead letter is written.
    /// Without a dead-letter topic it is dropped then.
    pub fn settle_failures(&mut self, now: Timestamp, settings: &DeliverySettings) -> i64 {
        if !settings.keeps_failed_jobs && settings.has_dead_letters {
            return 0;
        }
        let mut ranges = Vec::new();
        for (&first, run) in &mut self.runs {
            if let State::Failed {
                is_rejected,
                reason,
            } = run.state
            {
                run.state = State::Finished;
                let failure = Failure {
                    count: run.count,
                    at_seconds: now.as_millis() / 1000,
                    is_rejected,
                    reason,
                    is_retrying: false,
                    needs_letter: settings.has_dead_letters,
                };
                ranges.push((first..run.end, failure));
            }
        }
        let failed = ranges
            .iter()
            .map(|(offsets, _)| offsets.end - offsets.start)
            .sum();
        if failed > 0 {
            self.changes += 1;
            self.normalize();
        }
        for range in ranges.into_iter().filter(|_| settings.keeps_failed_jobs) {
            let pages = self.failed.insert(range);
            self.note_changed(pages);
        }
        self.admit_retries();
        failed
    }

    /// Puts the oldest retried jobs into the window. A job that the group has yet to reach, because its offsets were
    /// reset, is delivered in its turn instead.
    fn admit_retries(&mut self) {
        if !self.may_have_retries || self.retries >= RETRIES_MAX || !self.has_room_for_changes() {
            return;
        }
        let offsets = self
            .failed
            .retrying()
            .flat_map(|(offsets, _)| offsets)
            .take_while(|offset| *offset < self.end);
        let offsets = offsets.filter(|offset| !self.may_deliver(*offset..offset + 1));
        let room = usize::try_from(RETRIES_MAX - self.retries).unwrap_or(0);
        let offsets: Vec<i64> = offsets.take(room).collect();
        self.may_have_retries = offsets.len() == room;
        for offset in offsets {
            self.runs.insert(
                offset,
                Run {
                    end: offset + 1,
                    count: 0,
                    state: State::Available,
                    is_retry: true,
                },
            );
            if let Some(keys) = &mut self.keys {
                keys.complete_below = keys.complete_below.min(offset);
            }
        }
        self.normalize();
    }

    /// Applies an operator's change to the failed jobs at these offsets.
    /// Returns the offset up to which it is applied. If that is their first, the rest must wait for a save.
    pub fn change_failed(&mut self, offsets: Range<i64>, change: JobChange) -> i64 {
        let pages_max = match change {
            JobChange::Discard => UNSAVED_PAGES_OF_DISCARD_MAX,
            JobChange::Retry | JobChange::CancelRetry | JobChange::Restore(_) => UNSAVED_PAGES_MAX,
        };
        let room = pages_max.saturating_sub(self.unsaved_pages.len());
        let (pages, end) = match change {
            _ if room == 0 => return offsets.start,
            JobChange::Retry => self.failed.update(offsets, room, |failure| {
                Some(Failure {
                    is_retrying: true,
                    ..failure
                })
            }),
            JobChange::Discard => self.failed.update(offsets, room, |failure| {
                failure.is_retrying.then_some(failure)
            }),
            JobChange::CancelRetry => {
                let end = self.cancel_retries(offsets, room);
                self.normalize();
                return end;
            }
            JobChange::Restore(failure) => {
                // A job that is already there keeps its state, so that a restore can be repeated.
                let known = self.failed.ranges(offsets.clone()).next();
                let known = known.map_or(offsets.end..offsets.end, |(known, _)| known);
                (
                    self.failed.insert((offsets.start..known.start, failure)),
                    known.end,
                )
            }
        };
        self.note_changed(pages);
        self.may_have_retries = true;
        end
    }

    /// Returns the offset up to which the retries are cancelled. The caller normalizes the window.
    pub(super) fn cancel_retries(&mut self, offsets: Range<i64>, pages_max: usize) -> i64 {
        let (pages, end) = self.failed.update(offsets.clone(), pages_max, |failure| {
            Some(Failure {
                is_retrying: false,
                ..failure
            })
        });
        self.note_changed(pages);
        for run in self.runs_in(offsets.start..end) {
            if run.is_retry && matches!(run.state, State::Available | State::Waiting { .. }) {
                run.state = State::Finished;
            }
        }
        end
    }

    /// Whether any record waits for the dead-letter topic.
    pub fn has_dead_letters(&self, settings: &DeliverySettings) -> bool {
        let is_in_window = || {
            self.runs
                .values()
                .any(|run| matches!(run.state, State::Failed { .. }))
        };
        settings.has_dead_letters
            && (self.failed.counts().letters > 0 || !settings.keeps_failed_jobs && is_in_window())
    }

    /// Up to `max` records that wait for the dead-letter topic, in ascending order.
    pub fn dead_letters(&self, max: usize) -> Vec<DeadLetter> {
        let in_window = self.runs.iter().filter_map(|(first, run)| match run.state {
            State::Failed { is_rejected, .. } => Some((*first..run.end, run.count, is_rejected)),
            _ => None,
        });
        let failed = self
            .failed
            .letters()
            .map(|(offsets, failure)| (offsets, failure.count, failure.is_rejected));
        let letters = failed
            .chain(in_window)
            .flat_map(|(offsets, count, is_rejected)| {
                offsets.map(move |offset| DeadLetter {
                    offset,
                    count,
                    is_rejected,
                })
            });
        let mut letters: Vec<_> = letters.take(max).collect();
        letters.sort_by_key(|letter| letter.offset);
        letters
    }

    /// Notes that these records need no dead letter any more.
    pub fn finish_letters(&mut self, letters: &[DeadLetter]) {
        for consecutive in letters.chunk_by(|a, b| a.offset + 1 == b.offset) {
            let offsets = consecutive[0].offset..consecutive[consecutive.len() - 1].offset + 1;
            for run in self.runs_in(offsets.clone()) {
                if matches!(run.state, State::Failed { .. }) {
                    run.state = State::Finished;
                }
            }
            let (pages, _) = self.failed.update(offsets, usize::MAX, |failure| {
                Some(Failure {
                    needs_letter: false,
                    ..failure
                })
            });
            self.note_changed(pages);
        }
        self.changes += 1;
        self.normalize();
    }

    /// Whether further changes to the failed jobs can be made before the next save.
    pub fn has_room_for_changes(&self) -> bool {
        self.unsaved_pages.len() < UNSAVED_PAGES_MAX
    }

    pub(super) fn forget_failures(&mut self, offsets: Range<i64>) {
        let (pages, _) = self.failed.update(offsets, usize::MAX, |_| None);
        self.note_changed(pages);
    }

    /// Forgets failed jobs whose records are deleted for good. If they are many, the next call continues.
    pub fn forget_failures_below(&mut self, log_start: Offset) {
        let room = UNSAVED_PAGES_MAX.saturating_sub(self.unsaved_pages.len());
        let (pages, _) = self.failed.update(0..log_start.get(), room, |_| None);
        self.note_changed(pages);
    }

    fn note_changed(&mut self, pages: Vec<i64>) {
        for name in pages {
            self.changes += 1;
            self.unsaved_pages.insert(name, self.changes);
        }
    }
}
