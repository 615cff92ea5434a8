//! Turns verdicts into the set of brokers that are aside.
//!
//! ```text
//! serving ── a culprit, or fenced soon after its probation or for the third time in three minutes ──► aside
//! aside ──── no stall for its whole probation, or a culprit needs its place in the minority ──► serving
//! ```
//! Every node runs one and follows the metadata with it, so a new controller knows the probations.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use chronik_types::{AsideCause, Instant, NodeId};
use chronik_variants::BrokenVariant;

use super::verdict::Verdict;
use super::{BrokerState, ClusterWaits};
use crate::probation::Probation;

/// After a broker was fenced, or this node had no controller, reports about that time arrive for this long.
const SETTLING: Duration = Duration::from_secs(6);
/// A broker that drops out this often within [`FLAPPING_SPAN`] is flapping.
const FLAPS: usize = 3;
const FLAPPING_SPAN: Duration = Duration::from_secs(180);
/// A broker that is fenced and unfenced within this time after its probation is flapping too.
const RELAPSE_SPAN: Duration = Duration::from_secs(30);
/// A first probation is shorter than the pauses of many intermittent faults, so leaderships stay away for longer.
const ASIDE_SPAN: Duration = Duration::from_secs(30);

/// A link is narrow while its size delays a probe by this much, as it does below 3 Mbit/s.
const NARROW_MS: u16 = 25;
/// A narrow link may suffice once the traffic has changed, so leaderships stay away for no longer.
const NARROW_SPAN: Duration = Duration::from_secs(3600);

/// The history of all brokers.
#[derive(Debug, Default)]
pub struct Supervisor {
    brokers: BTreeMap<NodeId, History>,
    without_controller_at: Option<Instant>,
}

/// The history of one broker, within one broker epoch.
#[derive(Debug, Default)]
struct History {
    state: BrokerState,
    inactive_at: Option<Instant>,
    stepped_aside_at: Option<Instant>,
    /// When it stepped aside for slow replication, if one of its links has been narrow since its return.
    narrow_since: Option<Instant>,
    /// When it last registered, was fenced or unfenced, or was dead. The nodes notice that at different times.
    changed_at: Instant,
    /// When it was last a culprit, or otherwise could not show that it works.
    suspected_at: Instant,
    /// The last times that it stopped serving, newest first.
    dropouts: VecDeque<Instant>,
    probation: Probation,
}

impl History {
    fn follow(&mut self, now: Instant, state: BrokerState) {
        if self.state.broker_epoch != state.broker_epoch {
            *self = Self::default();
        }
        let before = std::mem::replace(&mut self.state, state);
        let serves =
            |state: BrokerState| state.is_active && state.aside.is_none() && !state.has_disk_fault;
        if serves(before) && !serves(state) {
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
        match (before.aside, state.aside) {
            (None, Some(cause)) => {
                self.probation.begin(now);
                let is_slow = cause == AsideCause::SlowReplication;
                self.narrow_since = is_slow.then_some(now);
                // A link that the probes pass shows its limit only under a leader's traffic, so waiting would tell nothing.
                self.stepped_aside_at = (!is_slow).then_some(now);
                self.suspected_at = now;
            }
            (Some(_), None) => self.probation.end(now),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    fn has_dropped_out(&self, times: usize, now: Instant, span: Duration) -> bool {
        self.dropouts
            .get(times - 1)
            .is_some_and(|at| now.since(*at) < span)
            && !BrokenVariant::NoProbation.is_active()
    }

    /// Whether it was fenced and unfenced since a recent probation. A broker that stops comes back in a new epoch instead.
    fn has_relapsed(&self, now: Instant) -> bool {
        let since_return = self.probation.ended_at().map(|at| now.since(at));
        self.state.is_active
            && since_return
                .is_some_and(|span| span < RELAPSE_SPAN && self.has_dropped_out(1, now, span))
    }

    /// Why the broker is to be aside although it is no culprit now.
    fn remaining_cause(&self, now: Instant) -> Option<AsideCause> {
        let is_on_probation = now.since(self.suspected_at) < self.probation.length()
            && !BrokenVariant::NoProbation.is_active();
        let is_flapping = self.inactive_at.is_some_and(|at| now.since(at) < SETTLING)
            && (self.has_dropped_out(FLAPS, now, FLAPPING_SPAN) || self.has_relapsed(now));
        self.state
            .aside
            .filter(|_| is_on_probation)
            .or_else(|| is_flapping.then_some(AsideCause::Flapping))
    }
}

impl Supervisor {
    /// Follows the metadata. Call it for each change of a broker, because a fencing may be shorter than a sample.
    pub fn follow(&mut self, now: Instant, brokers: &BTreeMap<NodeId, BrokerState>) {
        self.brokers.retain(|node, _| brokers.contains_key(node));
        for (node, state) in brokers {
            self.brokers.entry(*node).or_default().follow(now, *state);
        }
    }

    /// Called after each sample. Returns the brokers that are to be aside.
    pub fn update(&mut self, now: Instant, cluster: &ClusterWaits) -> BTreeMap<NodeId, AsideCause> {
        self.follow(now, &cluster.brokers);
        if !cluster.has_controller {
            self.without_controller_at = Some(now);
        }
        let running = cluster.without_dead_brokers();
        for (node, history) in &mut self.brokers {
            let is_aside = history.state.aside.is_some();
            history.narrow_since.take_if(|since| {
                !is_aside && (now.since(*since) >= NARROW_SPAN || !has_narrow_link(&running, *node))
            });
            if !running.brokers.contains_key(node) {
                history.changed_at = now;
            }
        }
        let mut verdict = Verdict::of(&running);
        // The first node to miss a broker, or the last to see it return, is no culprit for that.
        verdict.stalls.retain(|ends| {
            ends.iter()
                .all(|end| now.since(self.brokers[end].changed_at) >= SETTLING)
        });
        let mut aside = BTreeMap::new();
        for (node, history) in &mut self.brokers {
            let cause = verdict.culprits.get(node);
            if cause.is_some() || verdict.unresolved.contains(node) {
                history.suspected_at = now;
            }
            let is_settled = history
                .inactive_at
                .max(self.without_controller_at)
                .is_none_or(|at| now.since(at) >= SETTLING)
                && verdict.stalls.iter().any(|ends| ends.contains(node));
            let cause = match history.state.aside {
                // The cause only becomes more specific, so that it does not change with each sample.
                Some(known) => cause.map(|cause| known.min(*cause)),
                None => cause
                    .copied()
                    .filter(|_| is_settled && !history.state.has_disk_fault),
            };
            aside.extend(cause.map(|cause| (*node, cause)));
        }
        let mut others: Vec<_> = self.brokers.iter().collect();
        others
            .sort_by_key(|(_, history)| (history.state.aside.is_none(), !history.state.is_active));
        for (node, history) in others {
            // A broker whose fault still shows does not return for the disk fault of another.
            let has_recovered = !verdict.unresolved.contains(node);
            let out = cluster.brokers.iter().filter(|(other, broker)| {
                *other != node
                    && ((broker.has_disk_fault && has_recovered) || aside.contains_key(other))
            });
            if let Some(cause) = history.remaining_cause(now)
                && out.count() < cluster.minority()
            {
                aside.entry(*node).or_insert(cause);
            }
        }
        assert!(
            aside.len() <= cluster.minority(),
            "I22: more than a minority would be aside: {aside:?}"
        );
        aside
    }

    /// The brokers that have dropped out within `span`, and not for the first time, have just stepped aside, or still
    /// have the narrow link for which they did. Leaderships that returned to them would probably move again.
    pub fn relapsing(&self, now: Instant, span: Duration) -> Vec<NodeId> {
        let found = self.brokers.iter().filter(|(_, history)| {
            let was_aside = history
                .stepped_aside_at
                .is_some_and(|at| now.since(at) < ASIDE_SPAN);
            history.narrow_since.is_some()
                || (history.has_dropped_out(1, now, span)
                    && (was_aside || history.has_dropped_out(2, now, span * 2)))
        });
        found.map(|(node, _)| *node).collect()
    }
}

fn has_narrow_link(cluster: &ClusterWaits, node: NodeId) -> bool {
    cluster.reports.iter().any(|(from, report)| {
        report.peers.iter().any(|(to, waits)| {
            [*from, *to].contains(&node)
                && cluster.brokers.contains_key(to)
                && waits.link.recent.mean_ms >= NARROW_MS
        })
    })
}
