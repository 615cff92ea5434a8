//! Decides which brokers step aside (give up their leaderships).
//!
//! Only a minority of the brokers may be aside, and the worst faults get those places. Every node runs a supervisor and
//! feeds it the metadata, so that a new controller already knows the brokers' histories.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_types::{AsideCause, CollectBTree, DiskFault, Instant, NodeId};
use chronik_variants::BrokenVariant;

use super::disk_monitor::{FACTOR, slowest_peer_rank};
use super::history::{History, Severity, is_recent};
use super::waits::WAITING_MS;
use super::{Aside, Assessment, BrokerState, ClusterView, PeerWaits, cover, holdups};

/// The span in which only one broker may step aside for slowness, or two in a cluster of five or more.
const SLOW_MOVE_SPAN: Duration = Duration::from_secs(600);

/// A broker that should be aside if there is a place for it.
struct Candidate {
    node: NodeId,
    aside: Aside,
    severity: Severity,
}

/// The history of all brokers.
#[derive(Debug, Default)]
pub struct Supervisor {
    brokers: BTreeMap<NodeId, History>,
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
        let mut candidates = self.candidates(now, cluster);
        candidates.retain(|_| cluster.may_step_aside);
        let aside = self.fill_minority(now, cluster, candidates);
        let holdups = aside
            .iter()
            .map(|(node, aside)| (*node, holdups::of(cluster, *node, *aside)));
        let disk_faults = cluster
            .reports
            .iter()
            .filter_map(|(node, report)| Some((*node, report.disk_fault?)));
        let failed_links = cluster
            .links()
            .filter_map(|([from, to], waits)| Some(((from, to), waits.failure?)));
        Assessment {
            holdups: holdups.collect_btree(),
            disk_faults: disk_faults.collect_btree(),
            failed_links: failed_links.collect_btree(),
            partly_reachable: partly_reachable(cluster),
            cannot_connect: cannot_connect(cluster, &aside),
            aside,
        }
    }

    /// Returns the brokers that are common to all failed links, and those that are common to all faulty links.
    ///
    /// A link counts only if both its ends are settled. Otherwise the first node to notice a broker's absence, or the
    /// last to notice its return, would be blamed.
    fn link_culprits(&self, now: Instant, cluster: &ClusterView) -> [Vec<NodeId>; 2] {
        let is_settled = |node: &NodeId| self.brokers[node].is_settled(now);

        [PeerWaits::has_failed, PeerWaits::is_faulty].map(|counts| {
            let links = cluster
                .links()
                .filter(|(ends, waits)| counts(*waits) && ends.iter().all(is_settled));
            let links: Vec<_> = links.map(|(ends, _)| ends).collect();
            cover::find(cluster, &links).unwrap_or_default()
        })
    }

    /// Returns the brokers that have a fault or are on probation.
    fn candidates(&mut self, now: Instant, cluster: &ClusterView) -> Vec<Candidate> {
        let [with_failed_links, with_faulty_links] = self.link_culprits(now, cluster);
        let mut candidates = Vec::new();
        for (&node, history) in &mut self.brokers {
            let disk_fault = cluster
                .reports
                .get(&node)
                .and_then(|report| report.disk_fault);
            let fault = if with_failed_links.contains(&node) {
                Some((Severity::Failed, AsideCause::FailedLinks))
            } else if history.is_flapping(now) {
                Some((Severity::Flapping, AsideCause::Flapping))
            } else if disk_fault.is_some() {
                // A faulty disk explains any slowness.
                None
            } else if history.is_settled(now) && has_stalls(cluster, node) {
                Some((Severity::Slow, AsideCause::Stalls))
            } else {
                with_faulty_links
                    .contains(&node)
                    .then_some((Severity::Slow, AsideCause::FailedLinks))
            };
            let (severity, cause) = fault.unzip();
            let severity = severity.max(disk_fault.map(severity_of_disk));
            history.observe(now, severity);
            let known = history.remaining_cause(now).unwrap_or_default();
            // Unless links have failed, keep the cause that affects more partitions, so that the metadata does not
            // change with each sample.
            let cause = cause.max(known.cause.filter(|_| !with_failed_links.contains(&node)));
            let aside = Aside {
                cause,
                disk_fault: disk_fault.or_else(|| known.disk_fault.filter(|_| cause.is_none())),
            };
            if aside.is_some() {
                candidates.push(Candidate {
                    node,
                    aside,
                    severity: severity.unwrap_or(Severity::Past),
                });
            }
        }
        candidates
    }

    /// Gives the minority's places to the candidates with the worst faults.
    fn fill_minority(
        &self,
        now: Instant,
        cluster: &ClusterView,
        mut candidates: Vec<Candidate>,
    ) -> BTreeMap<NodeId, Aside> {
        let is_aside = |candidate: &Candidate| cluster.brokers[&candidate.node].aside.is_some();
        candidates.sort_by_key(|candidate| {
            let keeps_place =
                is_aside(candidate) && BrokenVariant::SlowDiskKeepsItsPlace.is_active();
            Reverse((keeps_place, candidate.severity, is_aside(candidate)))
        });
        // In a cluster of two, a minority is zero nodes. As an exception, one node may step aside for its disk.
        let is_pair = cluster.brokers.len() == 2;
        candidates.retain(|candidate| !is_pair || candidate.aside.disk_fault.is_some());
        let places = cluster.minority() + usize::from(is_pair);
        let mut taken = 0;
        let mut chosen = BTreeMap::new();
        for candidate in candidates {
            if candidate.aside.counts_toward_minority() {
                let is_slow_move = candidate.severity == Severity::Slow && !is_aside(&candidate);
                if taken == places
                    || (is_slow_move && !self.may_move_for_slowness(now, candidate.node, places))
                {
                    continue;
                }
                taken += 1;
            }
            chosen.insert(candidate.node, candidate.aside);
        }
        assert!(
            taken <= cluster.minority().max(1),
            "I22: more than a minority would be aside: {chosen:?}"
        );
        chosen
    }

    /// Whether `node` may step aside for slowness. Slowness that is caused by load follows the leaderships, so without
    /// a limit the brokers would step aside in turn. The broker that moved last may move again, because no other has
    /// become slow in its place.
    fn may_move_for_slowness(&self, now: Instant, node: NodeId, places: usize) -> bool {
        let moves = self
            .brokers
            .iter()
            .map(|(node, history)| (history.slow_move_at, *node));
        let recent: Vec<_> = moves
            .filter(|(at, _)| is_recent(*at, now, SLOW_MOVE_SPAN))
            .collect();
        recent.len() < places.min(2)
            || recent.iter().max().is_some_and(|(_, last)| *last == node)
            || BrokenVariant::SlowMovesUnlimited.is_active()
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

const fn severity_of_disk(fault: DiskFault) -> Severity {
    if fault.is_slowness() {
        Severity::Slow
    } else {
        Severity::Failed
    }
}

/// Whether the node's disk or process stalls again and again, and far longer than those of its peers. The whole last
/// minute is compared, because equal disks under a burst of writes stall at different moments.
fn has_stalls(cluster: &ClusterView, node: NodeId) -> bool {
    let minute = |node: &NodeId| Some(cluster.reports.get(node)?.own.minute);
    let mut peers: Vec<_> = cluster
        .active_peers(node)
        .filter_map(|peer| minute(&peer))
        .collect();
    peers.sort_by_key(|peer| peer.mean_ms);
    let slowest = peers.get(slowest_peer_rank(peers.len()));
    minute(&node).zip(slowest).is_some_and(|(own, peer)| {
        own.is_stalled
            && u32::from(own.mean_ms) >= u32::from(peer.mean_ms) * FACTOR
            && !BrokenVariant::IntermittentStallsIgnored.is_active()
    })
}

/// Computes [`Assessment::partly_reachable`]. A fenced node is running if another node's probes reach it promptly.
fn partly_reachable(cluster: &ClusterView) -> BTreeSet<NodeId> {
    let is_failing =
        |waits: PeerWaits| waits.failure.is_some() || waits.link.recent.mean_ms >= WAITING_MS;
    let is_running = |node: &NodeId| {
        let mut others = cluster.reports.keys().filter(|other| *other != node);
        cluster.is_active(*node) || others.any(|other| !is_failing(cluster.waits(*other, *node)))
    };
    let links = || {
        cluster.links().filter(|(ends, _)| {
            ends.iter().any(|end| !cluster.is_active(*end)) && ends.iter().all(is_running)
        })
    };
    // Once one link has failed, links with long waits count too, because their nodes may not have detected it yet.
    let has_failure = links().any(|(_, waits)| waits.failure.is_some());
    let failing = links().filter(|(_, waits)| has_failure && is_failing(*waits));
    failing.flat_map(|(ends, _)| ends).collect_btree()
}

/// Computes [`Assessment::cannot_connect`].
fn cannot_connect(cluster: &ClusterView, aside: &BTreeMap<NodeId, Aside>) -> BTreeSet<NodeId> {
    let failing = cluster.links().filter(|(ends, waits)| {
        // A node that is aside counts only if its open connections clearly work, so that it has something to lose.
        let is_failing = if ends.iter().any(|end| aside.contains_key(end)) {
            waits.is_dormant && waits.failure.is_some()
        } else {
            waits.is_dormant || waits.failure.is_some()
        };
        is_failing
            && ends.iter().all(|end| cluster.is_active(*end))
            && !BrokenVariant::SuccessorCannotConnect.is_active()
    });
    failing.flat_map(|(ends, _)| ends).collect_btree()
}
