//! The health history of one broker, within one broker epoch. It tracks when the broker stepped aside (gave up its
//! leaderships), whether that helped, and when the broker may lead again.
//!
//! ```text
//! serving ── steps aside ──► on trial ── its fault shows without leaderships, or 40 s pass ──► on probation
//!    ▲                          │ another node stalls instead                                      │
//!    ├──── held: must not  ◄────┘                                                                  │
//!    │     step aside for a growing time                                                           │
//!    └──────────── no fault for the whole probation, or a broker with a worse fault replaces it ◄──┘
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use chronik_types::{AsideCause, Holdups, Instant};
use chronik_variants::BrokenVariant;

use super::backoff::Backoff;
use super::{Aside, BrokerState};

/// How long the health reports take to reflect a change. After a broker was fenced, or this node had no controller,
/// reports that describe that period keep arriving for this long.
pub(super) const SETTLING: Duration = Duration::from_secs(6);
const PROBATION_MIN: Duration = Duration::from_secs(10);
/// A broker that stops serving this many times within [`FLAPPING_SPAN`] is flapping.
const FLAPS: usize = 3;
const FLAPPING_SPAN: Duration = Duration::from_secs(180);
/// A broker also counts as flapping if it is fenced and unfenced within this time after its probation has ended.
const RELAPSE_SPAN: Duration = Duration::from_secs(30);
/// For this long after a broker has stepped aside, leaderships do not return to it. The first probation would not be
/// enough, because many intermittent faults pause for longer than it lasts.
const ASIDE_SPAN: Duration = Duration::from_secs(30);
/// For this long after a broker has stepped aside, a new stall on another node may be caused by the load that moved
/// there.
const TRIAL: Duration = Duration::from_secs(40);
/// If a fault persists this long after the broker's leaderships have moved away, the fault was not caused by the load
/// of those leaderships.
const CONFIRMED_AFTER: Duration = Duration::from_secs(10);
/// The length of the first hold. When moving a broker's leaderships did not help and was undone, the broker is held: it
/// must not step aside again for a while.
const HOLD_MIN: Duration = Duration::from_secs(300);

/// The state of a recent leadership move, which may have only shifted the load to another broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Trial {
    /// The fault is still reported. It may have ended already, because reports cover the samples of the last few
    /// seconds.
    Pending,
    FaultHasEnded,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) state: BrokerState,
    pub(super) inactive_at: Option<Instant>,
    /// When the broker last registered, was fenced or unfenced, or was dead. The nodes notice such a change at
    /// different times.
    pub(super) changed_at: Instant,
    /// When the broker last registered or was dead.
    pub(super) absent_at: Instant,
    /// When the broker stepped aside for slow replication. It stays set after the broker's return while one of its
    /// links has low bandwidth.
    pub(super) narrow_since: Option<Instant>,
    /// When the broker's stall was last attributed to its load.
    pub(super) overloaded_at: Option<Instant>,
    /// When the current overload began. A minute without overload ends it.
    overloaded_since: Option<Instant>,
    pub(super) undone_at: Option<Instant>,
    /// The leaders whose commits the broker has delayed since it last served.
    pub(super) held_up: Holdups,
    stepped_aside_at: Option<Instant>,
    on_trial_since: Option<Instant>,
    /// When the broker last had a fault, or was inactive so that its health was unknown.
    suspected_at: Instant,
    /// When the broker last had a fault that load cannot cause.
    failed_at: Option<Instant>,
    /// The last times that the broker stopped serving, newest first.
    dropouts: VecDeque<Instant>,
    probation: Backoff,
    hold: Backoff,
}

/// Whether `at` is less than `span` ago.
pub(super) fn is_recent(at: Option<Instant>, now: Instant, span: Duration) -> bool {
    at.is_some_and(|at| now.since(at) < span)
}

impl History {
    pub(super) fn follow(&mut self, now: Instant, state: BrokerState) {
        if self.state.broker_epoch != state.broker_epoch {
            *self = Self {
                absent_at: now,
                ..Self::default()
            };
        }
        let before = std::mem::replace(&mut self.state, state);
        if before.serves() && !state.serves() {
            self.dropouts.push_front(now);
            self.dropouts.truncate(FLAPS);
        }
        if (before.broker_epoch, before.is_active) != (state.broker_epoch, state.is_active) {
            self.changed_at = now;
        }
        if !state.is_active || !before.is_active {
            self.inactive_at = Some(now);
            self.suspected_at = now;
        }
        match (before.aside.is_some(), state.aside.is_some()) {
            (false, true) => self.step_aside(now, before.serves()),
            (true, false) => self.probation.end(now),
            (false, false) | (true, true) => {}
        }
    }

    fn step_aside(&mut self, now: Instant, has_served: bool) {
        let aside = self.state.aside;
        self.probation.begin(now, PROBATION_MIN);
        self.suspected_at = now;
        let is_slow = aside.cause == Some(AsideCause::SlowReplication);
        self.narrow_since = is_slow.then_some(now);
        // Do not apply `ASIDE_SPAN` for slow replication. A low-bandwidth link passes probes and shows its limit only
        // under a leader's traffic, so a period without leaderships would not show whether it has recovered.
        self.stepped_aside_at = aside.cause.filter(|_| !is_slow).map(|_| now);
        let may_be_load = has_served
            && aside.cause != Some(AsideCause::Flapping)
            && !is_recent(self.failed_at, now, SETTLING);
        self.on_trial_since = may_be_load.then_some(now);
    }

    /// Records that the broker has a fault now. `is_failure` is set for a fault that load cannot cause.
    pub(super) fn suspect(&mut self, now: Instant, is_failure: bool) {
        self.suspected_at = now;
        if is_failure {
            self.failed_at = Some(now);
        }
        self.on_trial_since
            .take_if(|since| is_failure || now.since(*since) >= CONFIRMED_AFTER);
    }

    /// Returns the state of the broker's trial, if it stepped aside at least `earliest` and less than [`TRIAL`] ago.
    pub(super) fn trial(&self, now: Instant, earliest: Duration) -> Option<Trial> {
        let age = now.since(self.on_trial_since?);
        let trial = if self.suspected_at < now {
            Trial::FaultHasEnded
        } else {
            Trial::Pending
        };
        (earliest..TRIAL).contains(&age).then_some(trial)
    }

    /// Undoes a move that has only shifted the stall to another node. The broker returns to service and does not count
    /// as unstable.
    pub(super) fn undo(&mut self, now: Instant) {
        self.hold.begin(now, HOLD_MIN);
        self.hold.end(now + self.hold.length());
        self.undone_at = Some(now);
        self.on_trial_since = None;
        self.narrow_since = None;
        self.stepped_aside_at = None;
        self.dropouts.clear();
    }

    /// Ends the hold early. Called when the other node still stalls after the leaderships have moved back, which shows
    /// that this broker's load did not cause that stall. Only a first hold can end early, because the leaderships could
    /// otherwise keep moving between brokers for ever.
    pub(super) fn release(&mut self) {
        let has_stalled_again =
            |undone_at: Instant| self.overloaded_at > Some(undone_at + SETTLING);
        self.undone_at
            .take_if(|undone_at| self.hold.length() == HOLD_MIN && !has_stalled_again(*undone_at));
    }

    pub(super) fn note_overload(&mut self, now: Instant) {
        if !is_recent(
            self.overloaded_at.replace(now),
            now,
            Duration::from_secs(60),
        ) {
            self.overloaded_since = Some(now);
        }
    }

    /// Whether the broker's stall has been attributed to its load for so long that moving its leaderships is worth
    /// trying.
    pub(super) fn is_long_overloaded(&self, now: Instant) -> bool {
        is_recent(self.overloaded_at, now, Duration::from_secs(60))
            && !is_recent(self.overloaded_since, now, HOLD_MIN)
    }

    /// Whether the broker must not step aside, because an earlier move of its leaderships did not help and was recently
    /// undone. A failure that load cannot cause ends this hold.
    pub(super) fn is_held(&self, now: Instant) -> bool {
        is_recent(self.undone_at, now, self.hold.length()) && self.failed_at < self.undone_at
    }

    fn has_dropped_out(&self, times: usize, now: Instant, span: Duration) -> bool {
        is_recent(self.dropouts.get(times - 1).copied(), now, span)
            && !BrokenVariant::NoProbation.is_active()
    }

    /// Whether the broker was fenced and unfenced since a recent probation. A restart does not count, because it begins
    /// a new broker epoch.
    fn has_relapsed(&self, now: Instant) -> bool {
        let since_return = self.probation.ended_at().map(|at| now.since(at));
        self.state.is_active
            && since_return
                .is_some_and(|span| span < RELAPSE_SPAN && self.has_dropped_out(1, now, span))
    }

    /// Why the broker should be aside although it has no fault now: it is on probation, or flapping.
    pub(super) fn remaining_cause(&self, now: Instant) -> Aside {
        let is_on_probation = now.since(self.suspected_at) < self.probation.length()
            && !self.is_held(now)
            && !BrokenVariant::NoProbation.is_active();
        if is_on_probation && self.state.aside.is_some() {
            return self.state.aside;
        }
        let is_flapping = is_recent(self.inactive_at, now, SETTLING)
            && (self.has_dropped_out(FLAPS, now, FLAPPING_SPAN) || self.has_relapsed(now));
        Aside {
            cause: is_flapping.then_some(AsideCause::Flapping),
            disk_fault: None,
        }
    }

    /// Whether the broker must still give up its leaderships for being fenced repeatedly, and was just fenced again.
    pub(super) fn is_flapping(&self, now: Instant) -> bool {
        self.remaining_cause(now).cause == Some(AsideCause::Flapping)
            && is_recent(self.inactive_at, now, SETTLING * 2)
    }

    /// Whether the broker is likely to stop serving again. That is the case if:
    /// - it still has the slow link for which it stepped aside, or
    /// - it stopped serving within `span`, and either had also stopped before or has just stepped aside.
    pub(super) fn is_relapsing(&self, now: Instant, span: Duration) -> bool {
        let was_aside = is_recent(self.stepped_aside_at, now, ASIDE_SPAN);
        self.narrow_since.is_some()
            || (self.has_dropped_out(1, now, span)
                && (was_aside || self.has_dropped_out(2, now, span * 2)))
    }
}
