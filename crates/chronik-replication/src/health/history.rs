//! The health of one broker, within one broker epoch.
//!
//! ```text
//! serving ── steps aside ──► aside ── its fault ends ──► on probation ── the probation ends ──► serving
//!                              ▲                              │
//!                              └────── its fault recurs ──────┘
//! ```
//! The metadata decides when a broker steps aside and returns, so that all nodes agree. A broker also returns if one
//! with a worse fault needs its place.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_types::{AsideCause, DiskFault, Instant};
use chronik_variants::BrokenVariant;

use super::{Aside, BrokerState};

/// How long the health reports take to reflect a change. The nodes notice at different times that a broker has left or
/// returned.
const SETTLING: Duration = Duration::from_secs(6);
const PROBATION_MIN: Duration = Duration::from_secs(10);
/// The probation doubles, up to this length, if the broker steps aside again within this time of its return.
const PROBATION_MAX: Duration = Duration::from_secs(640);
/// A broker that stops serving this many times within [`FLAPPING_SPAN`] is flapping.
const FLAPS: usize = 3;
const FLAPPING_SPAN: Duration = Duration::from_secs(180);

/// How bad a fault is, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Severity {
    /// The broker has no fault now, and is still aside for an earlier one.
    Past,
    /// A disk is slow or stalls, or a link fails at times. Load can cause each of these.
    Slow,
    /// ISRs that depended on a flapping broker would shrink at each fencing.
    Flapping,
    /// A link or a disk does not work at all.
    Failed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Health {
    #[default]
    Serving,
    /// The broker has a fault now, or is fenced so that its health is unknown.
    Aside,
    /// The broker has had no fault for a while, and stays aside for its last one.
    OnProbation { until: Instant },
}

#[derive(Debug, Default)]
pub(super) struct History {
    health: Health,
    state: BrokerState,
    /// When the broker last registered, or was fenced or unfenced.
    changed_at: Instant,
    /// The last times that the broker stopped serving, newest first.
    dropouts: VecDeque<Instant>,
    probation: Duration,
    returned_at: Option<Instant>,
    /// The broker's fault in the last sample.
    fault: Option<Severity>,
    /// When the broker last stepped aside for slowness.
    pub(super) slow_move_at: Option<Instant>,
}

/// Whether `at` is less than `span` ago.
pub(super) fn is_recent(at: Option<Instant>, now: Instant, span: Duration) -> bool {
    at.is_some_and(|at| now.since(at) < span)
}

impl History {
    /// Takes over the broker's state from the metadata.
    pub(super) fn follow(&mut self, now: Instant, state: BrokerState) {
        if self.state.broker_epoch != state.broker_epoch {
            *self = Self::default();
        }
        let before = std::mem::replace(&mut self.state, state);
        if (before.broker_epoch, before.is_active) != (state.broker_epoch, state.is_active) {
            self.changed_at = now;
        }
        if before.serves() && !state.serves() {
            self.dropouts.push_front(now);
            self.dropouts.truncate(FLAPS);
        }
        if before.aside == state.aside {
            return;
        }
        if !state.aside.is_some() {
            self.health = Health::Serving;
            self.returned_at = Some(now);
            return;
        }
        if self.health == Health::Serving {
            // This node may learn of a move before it has seen the fault. Then only the cause can show slowness.
            let is_slow = self.fault == Some(Severity::Slow)
                || state.aside.cause == Some(AsideCause::Stalls)
                || state.aside.disk_fault.is_some_and(DiskFault::is_slowness);
            self.slow_move_at = self.slow_move_at.max(is_slow.then_some(now));
            self.probation = if is_recent(self.returned_at, now, PROBATION_MAX) {
                (self.probation * 2).min(PROBATION_MAX)
            } else {
                PROBATION_MIN
            };
        }
        self.health = Health::Aside;
    }

    /// Records the broker's current fault.
    pub(super) fn observe(&mut self, now: Instant, fault: Option<Severity>) {
        assert_eq!(
            self.health == Health::Serving,
            !self.state.aside.is_some(),
            "a broker's health follows the metadata"
        );
        self.fault = fault;
        let is_suspect = fault.is_some() || !self.state.is_active;
        self.health = match self.health {
            Health::OnProbation { .. } if is_suspect => Health::Aside,
            Health::Aside if !is_suspect => Health::OnProbation {
                until: now + self.probation,
            },
            unchanged => unchanged,
        };
    }

    /// Why the broker stays aside, even if it has no fault now.
    pub(super) fn remaining_cause(&self, now: Instant) -> Option<Aside> {
        match self.health {
            _ if BrokenVariant::NoProbation.is_active() => None,
            Health::Serving => None,
            Health::Aside => Some(self.state.aside),
            Health::OnProbation { until } => (now < until).then_some(self.state.aside),
        }
    }

    /// Whether the broker has been unfenced for so long that all reports reflect it.
    pub(super) fn is_settled(&self, now: Instant) -> bool {
        self.state.is_active && now.since(self.changed_at) >= SETTLING
    }

    /// Whether the broker was just fenced, for the third time or while it was aside for flapping.
    pub(super) fn is_flapping(&self, now: Instant) -> bool {
        let was_fenced = !self.state.is_active || now.since(self.changed_at) < SETTLING * 2;
        let is_known = self.state.aside.cause == Some(AsideCause::Flapping)
            && !BrokenVariant::NoProbation.is_active();
        was_fenced && (is_known || self.has_dropped_out(FLAPS, now, FLAPPING_SPAN))
    }

    /// Whether the broker is likely to stop serving again, because it has stopped twice, and once within `span`.
    pub(super) fn is_relapsing(&self, now: Instant, span: Duration) -> bool {
        self.has_dropped_out(1, now, span) && self.has_dropped_out(2, now, span * 2)
    }

    fn has_dropped_out(&self, times: usize, now: Instant, span: Duration) -> bool {
        is_recent(self.dropouts.get(times - 1).copied(), now, span)
            && !BrokenVariant::NoProbation.is_active()
    }
}
