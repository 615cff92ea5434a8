//! Decides from the verdicts which brokers step aside (give up their leaderships). If moving a broker's leaderships has
//! not helped, the move is undone.
//!
//! Only a minority of the brokers may be aside. The worst faults have priority, regardless of which came first: the
//! brokers that the verdict blames, then brokers with slow disks, and then brokers on probation. Every node runs a
//! supervisor and feeds it the metadata, so that a new controller already knows the brokers' histories.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_types::{AsideCause, CollectBTree, Holdups, Instant, NodeId};
use chronik_variants::BrokenVariant;

use super::history::{History, SETTLING, Trial, is_recent};
use super::verdict::{Severity, Verdict};
use super::waits::{LONG_WAIT_MS, WAITING_MS};
use super::{Aside, Assessment, BrokerState, ClusterView, holdups};

/// A link counts as narrow (low in bandwidth) if transferring a probe's payload takes at least this long. That happens
/// below 3 Mbit/s, or with packet loss.
const NARROW_MS: u16 = 25;
/// The longest time that a broker is denied leaderships because of a narrow link. The time is limited because the
/// traffic may have changed so that the link is now sufficient.
const NARROW_SPAN: Duration = Duration::from_secs(3600);
/// The time allowed for leaderships to return after a move was undone. No other move is made meanwhile.
const UNDO_SPAN: Duration = Duration::from_secs(30);
/// How long a broker keeps counting as overloaded, so that the finding does not flap.
const OVERLOADED_SPAN: Duration = Duration::from_secs(10);

/// The history of all brokers.
#[derive(Debug, Default)]
pub struct Supervisor {
    brokers: BTreeMap<NodeId, History>,
    without_controller_at: Option<Instant>,
}

/// A broker that has a fault now.
struct Candidate {
    node: NodeId,
    aside: Aside,
    severity: Severity,
    /// Whether the verdict blames this broker, and not just one of its links.
    is_culprit: bool,
}

impl Candidate {
    /// The minimum time needed to detect the candidate's fault. A leadership move that happened less than this long ago
    /// cannot have caused the fault.
    fn min_detection_time(&self) -> Duration {
        Duration::from_secs(if self.severity == Severity::Intermittent {
            15
        } else {
            3
        })
    }
}

impl Supervisor {
    /// Updates the histories from the metadata. Call it for each change of a broker, because a fencing may be shorter
    /// than the sample interval.
    pub fn follow(&mut self, now: Instant, brokers: &BTreeMap<NodeId, BrokerState>) {
        self.brokers.retain(|node, _| brokers.contains_key(node));
        for (node, state) in brokers {
            self.brokers.entry(*node).or_default().follow(now, *state);
        }
    }

    /// Called after each sample.
    pub fn update(&mut self, now: Instant, cluster: &ClusterView) -> Assessment {
        self.follow(now, &cluster.brokers);
        if cluster.controller.is_none() {
            self.without_controller_at = Some(now);
        }
        let running = self.running_brokers(now, cluster);
        let mut verdict = Verdict::of(&running);
        // Ignore stalls that involve a broker whose state has just changed. Otherwise the first node to notice its
        // absence, or the last to notice its return, would be blamed.
        let is_settled = |node: &NodeId| now.since(self.brokers[node].changed_at) >= SETTLING;
        verdict
            .stalls
            .retain(|(ends, _)| ends.iter().all(is_settled));
        let mut candidates = self.candidates(now, &running, &verdict);
        self.remove_overloaded(now, &running, &mut candidates);

        let mut assessment = self.findings(now, cluster, &running);
        if cluster.may_step_aside {
            assessment.aside = self.fill_minority(now, cluster, &candidates);
        }
        assessment.cannot_connect = cannot_connect(cluster, &assessment.aside);
        for (node, history) in &mut self.brokers {
            let Some(aside) = assessment.aside.get(node) else {
                history.held_up = Holdups::default();
                continue;
            };
            holdups::update(&running, *node, *aside, &mut history.held_up);
            assessment.holdups.insert(*node, history.held_up.clone());
        }
        assessment
    }

    /// Returns the brokers whose recent stalls were caused by their load, and the broker that sends by far the most
    /// data to clients.
    fn busy(&self, now: Instant, cluster: &ClusterView) -> BTreeSet<NodeId> {
        let busy = self.brokers.iter().filter(|(node, history)| {
            !history.state.aside.is_some()
                && (history.is_held(now)
                    || is_recent(history.overloaded_at, now, UNDO_SPAN)
                    || cluster.is_busiest(**node))
        });
        busy.map(|(node, _)| *node).collect_btree()
    }

    /// Returns the cluster view from which the verdict is computed. A broker that was unfenced only a moment ago still
    /// counts as inactive, because it does not lead any partitions yet.
    fn running_brokers(&mut self, now: Instant, cluster: &ClusterView) -> ClusterView {
        let mut running = cluster.without_dead_brokers();
        for (node, history) in &mut self.brokers {
            let is_aside = history.state.aside.is_some();
            history.narrow_since.take_if(|since| {
                !is_aside && (now.since(*since) >= NARROW_SPAN || !has_narrow_link(&running, *node))
            });
            match running.brokers.get_mut(node) {
                Some(broker) => {
                    broker.is_active &= !is_recent(history.inactive_at, now, SETTLING * 2)
                }
                None => {
                    history.changed_at = now;
                    history.absent_at = now;
                }
            }
        }
        // Ignore short failures on the links of busy brokers. A saturated link also loses probes, and moving its load
        // to another broker would slow down other partitions.
        let busy = self.busy(now, cluster);
        for (from, report) in &mut running.reports {
            let links = report
                .peers
                .iter_mut()
                .filter(|(to, _)| busy.contains(from) || busy.contains(to));
            for (_, waits) in links {
                waits
                    .failure
                    .take_if(|_| waits.link.recent.mean_ms < LONG_WAIT_MS);
            }
        }
        running
    }

    /// Returns the brokers that have a fault now, worst first.
    fn candidates(
        &mut self,
        now: Instant,
        running: &ClusterView,
        verdict: &Verdict,
    ) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        for (&node, history) in &mut self.brokers {
            let known = history.state.aside;
            let disk_fault = running.disk_fault(node);
            let culprit = verdict.culprits.get(&node);
            let of_disk = disk_fault.map(|fault| {
                if fault.is_slowness() {
                    Severity::SlowDisk
                } else {
                    Severity::Failed
                }
            });
            let of_links = culprit
                .map(|culprit| culprit.severity)
                .or_else(|| verdict.unresolved.get(&node).copied());
            let Some(severity) = of_links.max(of_disk) else {
                continue;
            };
            history.suspect(now, severity == Severity::Failed);
            let is_settled = !is_recent(
                history.inactive_at.max(self.without_controller_at),
                now,
                SETTLING,
            ) && verdict.stalls.iter().any(|(ends, _)| ends.contains(&node));
            // If the disk is faulty, record another cause only for failed links, because a faulty disk explains every
            // other symptom.
            let new_cause = culprit
                .filter(|culprit| disk_fault.is_none() || culprit.severity == Severity::Failed)
                .filter(|_| is_settled || known.is_some())
                .map(|culprit| culprit.cause);
            let cause = match (known.cause, new_cause) {
                // Replace the cause only with a more specific one, so that it does not change with each sample.
                (Some(known), Some(new)) => Some(known.min(new)),
                (known, new) => known.or(new),
            };
            let aside = Aside {
                cause,
                disk_fault: disk_fault.or_else(|| known.disk_fault.filter(|_| cause.is_none())),
            };
            if aside.is_some() {
                candidates.push(Candidate {
                    node,
                    aside,
                    severity,
                    is_culprit: culprit.is_some(),
                });
            }
        }
        candidates.sort_by_key(|candidate| {
            let is_aside = self.brokers[&candidate.node].state.aside.is_some();
            let keeps_place = is_aside
                && candidate.aside.disk_fault.is_some()
                && BrokenVariant::SlowDiskKeepsItsPlace.is_active();
            (
                !keeps_place,
                !candidate.is_culprit,
                std::cmp::Reverse(candidate.severity),
                !is_aside,
            )
        });
        candidates
    }

    /// Removes the candidates for which moving leaderships would not help, mainly those whose stall is caused by their
    /// load.
    fn remove_overloaded(
        &mut self,
        now: Instant,
        running: &ClusterView,
        candidates: &mut Vec<Candidate>,
    ) {
        candidates.retain(|candidate| {
            if candidate.severity == Severity::Failed {
                return true;
            }
            let history = &self.brokers[&candidate.node];
            let is_new = !history.state.aside.is_some();
            let is_load = history.is_held(now)
                || (is_new
                    && !history.is_long_overloaded(now)
                    && serves_most_clients(running, candidate));
            if let Some(history) = self.brokers.get_mut(&candidate.node).filter(|_| is_load) {
                history.note_overload(now);
            }
            let must_stay = is_load
                || (is_new
                    && (cannot_dial(running, candidate.node)
                        || self.evaluate_earlier_moves(now, candidate)));
            !must_stay
        });
    }

    /// Undoes earlier moves that have only shifted the stall to the candidate. Returns whether the candidate must wait,
    /// because a move is still being evaluated or undone.
    fn evaluate_earlier_moves(&mut self, now: Instant, candidate: &Candidate) -> bool {
        let mut must_wait = false;
        for history in self
            .brokers
            .values_mut()
            .filter(|_| !BrokenVariant::MovesNeverUndone.is_active())
        {
            match history.trial(now, candidate.min_detection_time()) {
                Some(Trial::Pending) => must_wait = true,
                Some(Trial::FaultHasEnded) => history.undo(now),
                None => {}
            }
            if is_recent(history.undone_at, now, UNDO_SPAN) {
                must_wait = true;
            } else if is_recent(history.undone_at, now, UNDO_SPAN + SETTLING) {
                history.release();
            }
        }
        must_wait
    }

    fn fill_minority(
        &self,
        now: Instant,
        cluster: &ClusterView,
        candidates: &[Candidate],
    ) -> BTreeMap<NodeId, Aside> {
        let mut others: Vec<_> = self.brokers.iter().collect();
        others
            .sort_by_key(|(_, history)| (!history.state.aside.is_some(), !history.state.is_active));
        let remaining = others
            .into_iter()
            .map(|(node, history)| (*node, history.remaining_cause(now)));
        let has_failed =
            |candidate: &&Candidate| candidate.is_culprit && candidate.severity == Severity::Failed;
        let (failed, slow) = candidates.split_at(candidates.iter().take_while(has_failed).count());
        let entry = |candidate: &Candidate| (candidate.node, candidate.aside);
        // A flapping broker ranks above a slow one. Otherwise the ISRs would depend on it, and shrink at each fencing.
        let flapping = self
            .brokers
            .iter()
            .filter(|(_, history)| history.is_flapping(now));
        let flapping = flapping.map(|(node, history)| (*node, history.remaining_cause(now)));
        let faulty = failed
            .iter()
            .map(entry)
            .chain(flapping)
            .chain(slow.iter().map(entry));
        let mut chosen = BTreeMap::new();
        // In a cluster of two, a minority is zero nodes. As an exception, one node may still step aside for a slow
        // disk.
        let is_pair = cluster.brokers.len() == 2;
        let mut slots = cluster.minority() + usize::from(is_pair);
        for (node, aside) in faulty
            .chain(remaining)
            .filter(|(_, aside)| !is_pair || aside.disk_fault.is_some())
        {
            if aside.is_some()
                && !chosen.contains_key(&node)
                && (slots > 0 || !aside.counts_toward_minority())
            {
                slots -= usize::from(aside.counts_toward_minority());
                chosen.insert(node, aside);
            }
        }
        assert!(
            chosen
                .values()
                .filter(|aside| aside.counts_toward_minority())
                .count()
                <= cluster.minority().max(1),
            "I22: more than a minority would be aside: {chosen:?}"
        );
        chosen
    }

    /// The parts of the assessment that do not depend on which brokers are aside.
    fn findings(&self, now: Instant, cluster: &ClusterView, running: &ClusterView) -> Assessment {
        let brokers_with = |at: fn(&History) -> Option<Instant>, span| {
            let recent = self
                .brokers
                .iter()
                .filter(|(_, history)| is_recent(at(history), now, span));
            recent.map(|(node, _)| *node).collect_btree()
        };
        let reports = || cluster.reports.iter();
        let failed_links = reports().flat_map(|(from, report)| {
            report
                .peers
                .iter()
                .filter_map(|(to, waits)| Some(((*from, *to), waits.failure?)))
        });
        Assessment {
            overloaded: brokers_with(|history| history.overloaded_at, OVERLOADED_SPAN),
            busy: self.busy(now, cluster),
            restored: brokers_with(|history| history.undone_at, UNDO_SPAN),
            disk_faults: reports()
                .filter_map(|(node, report)| Some((*node, report.disk_fault?)))
                .collect_btree(),
            partly_reachable: self.partly_reachable(now, cluster, running),
            failed_links: failed_links.collect_btree(),
            ..Assessment::default()
        }
    }

    /// Computes [`Assessment::partly_reachable`]. Once one link has failed, links that only have long waits count as
    /// failed too, because their nodes may not have detected the failure yet.
    fn partly_reachable(
        &self,
        now: Instant,
        cluster: &ClusterView,
        running: &ClusterView,
    ) -> BTreeSet<NodeId> {
        let is_present = |node: &&NodeId| now.since(self.brokers[node].absent_at) >= SETTLING;
        let nodes = || running.brokers.keys().filter(is_present).copied();
        let links = || {
            let pairs = nodes().flat_map(|from| nodes().map(move |to| [from, to]));
            pairs
                .filter(|ends| ends.iter().any(|end| !cluster.brokers[end].is_active))
                .map(|[from, to]| ([from, to], cluster.waits(from, to)))
        };
        let has_failure = links().any(|(_, waits)| waits.failure.is_some());
        let failing = links().filter(|(_, waits)| {
            waits.failure.is_some() || waits.link.recent.mean_ms >= WAITING_MS
        });
        failing
            .filter(|_| has_failure)
            .flat_map(|(ends, _)| ends)
            .collect_btree()
    }

    /// The brokers that would probably lose their leaderships again if they got them back.
    pub fn relapsing(&self, now: Instant, span: Duration) -> Vec<NodeId> {
        let found = self
            .brokers
            .iter()
            .filter(|(_, history)| history.is_relapsing(now, span));
        found.map(|(node, _)| *node).collect()
    }
}

/// Whether several of the candidate's links stall while it is the busiest node.
fn serves_most_clients(cluster: &ClusterView, candidate: &Candidate) -> bool {
    candidate.aside.disk_fault.is_none()
        && candidate.aside.cause != Some(AsideCause::Stalls)
        && cluster.is_busiest(candidate.node)
        && holdups::waiting_peers(cluster, candidate.node).len() > 1
        && !BrokenVariant::ConsumerLoadIgnored.is_active()
}

/// Whether `node` cannot open a new connection to any other node. It could then not follow the new leaders of its
/// partitions.
fn cannot_dial(cluster: &ClusterView, node: NodeId) -> bool {
    let mut others = cluster.brokers.keys().filter(|other| **other != node);
    others.all(|other| cluster.waits(node, *other).is_dormant)
}

/// Computes [`Assessment::cannot_connect`].
fn cannot_connect(cluster: &ClusterView, aside: &BTreeMap<NodeId, Aside>) -> BTreeSet<NodeId> {
    let is_active = |node: &NodeId| {
        cluster
            .brokers
            .get(node)
            .is_some_and(|broker| broker.is_active)
    };
    let mut nodes = BTreeSet::new();
    for (from, report) in &cluster.reports {
        for (to, waits) in &report.peers {
            let ends = [*from, *to];
            // A node that is aside counts only if its open connections clearly work, so that it has something to lose.
            let is_failing = if ends.iter().any(|end| aside.contains_key(end)) {
                waits.is_dormant && waits.failure.is_some()
            } else {
                waits.is_dormant || waits.failure.is_some()
            };
            if is_failing
                && ends.iter().all(is_active)
                && !BrokenVariant::SuccessorCannotConnect.is_active()
            {
                nodes.extend(ends);
            }
        }
    }
    nodes
}

fn has_narrow_link(cluster: &ClusterView, node: NodeId) -> bool {
    cluster.reports.iter().any(|(from, report)| {
        report.peers.iter().any(|(to, waits)| {
            [*from, *to].contains(&node)
                && cluster.brokers.contains_key(to)
                && waits.link.recent.mean_ms.max(waits.link.minute.mean_ms) >= NARROW_MS
        })
    })
}
