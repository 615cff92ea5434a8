//! Decides when a leader sweeps its partition, and whether it may delete the garbage that the sweep has found. No I/O.
//!
//! ```text
//! idle ─ the horizon has moved ─► list ─ take the claim ─ examine ─┬─► ask the upload for a manifest, idle
//!                                                                  └─► fence ─ confirm the leadership ─ delete, idle
//! ```
//! Maintains I18: a leader deletes objects only after it has stored a manifest and then confirmed that it is still the
//! leader. This ensures that every later leader continues from that manifest, and that none of the listed chunks was
//! uploaded by a later leader. If a leader cannot store a manifest, it deletes only the objects that the newest stored
//! manifest has already dropped.
//!
//! Out of scope: protecting a delayed manifest that reaches the store after a higher version. Such a manifest may refer
//! to deleted chunks. It is read only by a restore to a time between the two versions, and that restore fails.

use std::time::Duration;

use chronik_types::{Instant, LeaderEpoch, Timestamp};
use chronik_variants::BrokenVariant;

use super::PartitionSweep;
use crate::backoff::Backoff;
use crate::upload::{Claim, Upload};

/// The longest pause between attempts of a failing sweep, in intervals. It is long, because a sweep reads many
/// manifests.
const PAUSE_INTERVALS_MAX: u32 = 16;

/// The pauses between the attempts of a sweep.
#[must_use]
pub fn sweep_backoff(interval: Duration) -> Backoff {
    Backoff::new(interval, interval.saturating_mul(PAUSE_INTERVALS_MAX))
}

/// Returns a sweep's error once it has failed at least twice in a row, because a single failed request is not worth an
/// alert.
#[must_use]
pub fn repeated_error(backoff: &Backoff) -> Option<&str> {
    backoff.error().filter(|_| backoff.failures() > 1)
}

/// The action to take after a sweep has examined a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SweepDecision {
    /// The upload must store a manifest first, and then the sweep is repeated.
    Postpone,
    /// Another node is the leader, and is responsible for the sweep.
    Skip,
    /// The garbage is deleted once [`PartitionSweep::may_delete`] allows it.
    Delete,
}

/// How a sweep has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SweepEnd {
    /// The sweep is complete. No further object expires until the horizon reaches `next`.
    Done {
        /// The horizon that the sweep used.
        horizon: Timestamp,
        /// See [`PartitionSweep::next`].
        next: Timestamp,
    },
    /// The sweep is repeated after an interval.
    Postponed,
    /// An evicted chunk is missing from the store. The sweep is repeated with growing pauses, to find any further
    /// missing chunks.
    Lost,
}

/// The sweep schedule of one partition, for as long as this node leads it continuously.
#[derive(Debug)]
pub struct SweepSchedule {
    interval: Duration,
    not_before: Instant,
    /// The horizon of the last complete sweep, and the horizon at which the next sweep is due.
    swept: Option<(Timestamp, Timestamp)>,
    is_running: bool,
    backoff: Backoff,
}

impl PartitionSweep {
    /// Whether this node still leads, and the newest manifest is not from a later leader. `epoch` is the leader epoch
    /// if the node still leads.
    fn is_own(&self, epoch: Option<LeaderEpoch>) -> bool {
        let newest = self.newest.map_or(0, |version| i64::from(version.epoch));
        epoch.is_some_and(|epoch| newest <= epoch.get().into())
    }

    /// Decides whether to delete the garbage. If a new manifest or a repair is needed first, requests it from `upload`.
    /// `claim` must be the one that was passed to the sweep's `examine`.
    pub fn decide(
        &self,
        upload: &mut Upload,
        claim: &Claim,
        epoch: Option<LeaderEpoch>,
    ) -> SweepDecision {
        // Deleting requires a manifest stored by this leader. Until there is one, a delayed write by an earlier leader
        // could still become the highest version, and refer to the garbage.
        let lacks_own =
            self.newest < claim.own || (claim.own.is_none() && !self.garbage.is_empty());
        match self.damage {
            None if !lacks_own || (self.is_partial && upload.continues(self.newest)) => {
                return SweepDecision::Delete;
            }
            _ if !self.is_own(epoch) => return SweepDecision::Skip,
            Some(damaged) => upload.request_repair(damaged),
            None => upload.request_own_manifest(),
        }
        SweepDecision::Postpone
    }

    /// The outcome of a sweep with this horizon, once its garbage is deleted.
    #[must_use]
    pub const fn end(&self, horizon: Timestamp) -> SweepEnd {
        let next = self.next;
        if self.is_partial {
            SweepEnd::Postponed
        } else {
            SweepEnd::Done { horizon, next }
        }
    }

    /// Whether the garbage may be deleted. `confirmed` is the leader epoch if this node is still the leader, and `None`
    /// otherwise. It must come from metadata that the controller confirmed at least the fence time after the [`Claim`]
    /// was taken. For that long, a controller that has lost its quorum may still confirm outdated metadata.
    #[must_use]
    pub fn may_delete(&self, confirmed: Option<LeaderEpoch>) -> bool {
        self.is_own(confirmed) || BrokenVariant::SweepsWithoutLeadership.is_active()
    }
}

impl SweepSchedule {
    /// Creates the schedule for a partition that this node leads from `now` on. The first sweep waits an interval, so
    /// that the previous leader's last writes can reach the store.
    #[must_use]
    pub fn new(interval: Duration, now: Instant) -> Self {
        Self {
            interval,
            not_before: now + interval,
            swept: None,
            is_running: false,
            backoff: sweep_backoff(interval),
        }
    }

    /// Returns whether the caller must run a sweep now.
    pub fn begin(&mut self, upload: &Upload, now: Instant, horizon: Timestamp) -> bool {
        // The horizon can also move back, when a clock is corrected.
        let has_moved = |(last, next)| horizon < last || (horizon > last && horizon >= next);
        let is_due = !self.is_running
            && now >= self.not_before
            && !self.backoff.is_paused(now)
            && upload.is_read()
            && (!upload.has_request() || upload.cannot_store_manifest())
            && self.swept.is_none_or(has_moved);
        self.is_running |= is_due;
        self.check_invariants();
        is_due
    }

    /// Records the result of a sweep.
    pub fn on_ended(&mut self, now: Instant, end: Result<SweepEnd, String>) {
        assert!(std::mem::take(&mut self.is_running), "no sweep was begun");
        self.not_before = now + self.interval;
        match end {
            Ok(SweepEnd::Done { horizon, next }) => {
                self.swept = Some((horizon, next));
                self.backoff.on_success();
            }
            Ok(SweepEnd::Postponed) => self.backoff.on_success(),
            Ok(SweepEnd::Lost) => {
                self.backoff.on_failure(now, "");
                self.backoff.on_progress();
            }
            Err(error) => self.backoff.on_failure(now, error),
        }
        self.check_invariants();
    }

    /// Records that the store responds again after an outage, so that a failed sweep is retried at once.
    pub fn on_store_recovered(&mut self) {
        if self.backoff.error().is_some() {
            self.backoff.end_pause();
            self.not_before = Instant::default();
        }
    }

    /// Forgets the last sweep, because the store was replaced and the new one may contain garbage.
    pub const fn forget_store(&mut self) {
        self.swept = None;
    }

    /// The last error, if at least two sweeps in a row have failed.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        repeated_error(&self.backoff)
    }

    /// Panics if the state contradicts itself.
    pub fn check_invariants(&self) {
        assert!(self.backoff.error().is_none() || self.backoff.failures() > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{second, time, version};
    use crate::upload::tests::{INTERVAL, Leader};

    fn found(newest_epoch: u32) -> PartitionSweep {
        let mut found = PartitionSweep::default();
        found.garbage.manifests.push(version(0, 0));
        found.newest = Some(crate::Version {
            epoch: newest_epoch,
            ..version(5, 0)
        });
        found
    }

    #[test]
    fn a_sweep_is_due_an_interval_after_the_election_and_then_once_something_can_have_expired() {
        let upload = Leader::idle().upload;
        let mut schedule = SweepSchedule::new(INTERVAL, second(0));
        assert!(!schedule.begin(&upload, second(299), time(10)));
        assert!(schedule.begin(&upload, second(300), time(10)));
        assert!(!schedule.begin(&upload, second(900), time(10)));
        let horizon = time(10);
        let next = time(30);
        schedule.on_ended(second(900), Ok(SweepEnd::Done { horizon, next }));
        let due = [10, 20, 30].map(|horizon| schedule.begin(&upload, second(1_200), time(horizon)));
        assert_eq!(due, [false, false, true]);
        for (at, error) in [(1_200, None), (1_500, Some("refused"))] {
            schedule.on_ended(second(at), Err("refused".to_owned()));
            assert_eq!(schedule.error(), error);
            assert_eq!(
                schedule.begin(&upload, second(at + 300), time(30)),
                error.is_none()
            );
        }
        schedule.on_store_recovered();
        assert!(schedule.begin(&upload, second(1_501), time(30)));
    }

    #[test]
    fn only_a_confirmed_leader_with_a_manifest_of_its_own_deletes() {
        let mut upload = Leader::idle().upload;
        let epoch = Some(LeaderEpoch::new(3));
        let none = Claim::default();
        assert_eq!(
            found(4).decide(&mut upload, &none, epoch),
            SweepDecision::Skip
        );
        assert!(!upload.has_request());
        let decision = found(3).decide(&mut upload, &none, epoch);
        assert!(decision == SweepDecision::Postpone && upload.has_request());
        let own = Claim {
            own: Some(version(5, 0)),
            ..none
        };
        assert_eq!(
            found(3).decide(&mut upload, &own, epoch),
            SweepDecision::Delete
        );
        assert!(found(3).may_delete(epoch));
        assert!(!found(3).may_delete(None) && !found(4).may_delete(epoch));
    }
}
