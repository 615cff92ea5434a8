//! Keeps this node's health samples and the reports of its peers. Both are passed to the supervisor, which decides
//! which nodes should step aside.
//!
//! A peer is not blamed for waiting time that is caused by network distance, by a replica catching up, or by a pause of
//! this process.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_io::WaitCause;
use chronik_raft::QuorumState;
use chronik_replication::health::{
    Aside, Assessment, BrokerState, ClusterView, NodeHealth, PeerWaits, SAMPLE_INTERVAL,
    Supervisor, WaitHistory,
};
use chronik_types::{BrokerEpoch, CollectBTree, DiskFault, Instant, LinkFailure, NodeId};
use chronik_variants::BrokenVariant;

use super::wire::Report;
use crate::broker::Broker;
use crate::metadata::quorum::{LEADER_CONTACT_TIMEOUT, end_of};
use crate::replica::replication::Transfer;

/// A link counts as failed once its probes have failed for the broker session timeout plus this margin. The margin
/// ensures that a completely unreachable node is fenced first.
const FAILURE_BEYOND_SESSION: Duration = Duration::from_millis(2500);
/// Waits count as a stall once they have lasted for the broker session timeout plus this margin.
const STALL_BEYOND_SESSION: Duration = Duration::from_millis(3500);
/// A task that fails to open a new connection retries within this time. If the last such failure is older than this, no
/// task currently needs a new connection.
const BLOCKED_SPAN: Duration = Duration::from_secs(6);
/// A peer's report is ignored once it is older than this.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// A follower's lag of up to `ROUND_TRIPS` round trips is normal on a healthy link. A round trip of up to
/// `ROUND_TRIP_MAX` is attributed to network distance.
const ROUND_TRIPS: u32 = 4;
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// The waits that are tolerated while a node is catching up. `CATCH_UP_ALLOWANCE` applies to the node that is catching
/// up. `SERVING_ALLOWANCE` applies to the nodes that send it the data.
const CATCH_UP_ALLOWANCE: Duration = Duration::from_secs(5);
const SERVING_ALLOWANCE: Duration = Duration::from_secs(1);
/// A node counts as cut off if it is behind the committed metadata and has applied no record for this long.
const BEHIND_MAX: Duration = Duration::from_secs(5);
/// This shorter limit replaces [`BEHIND_MAX`] if this node is due to step aside or has a failing link. The leaderships
/// of such a node may have moved to other nodes, in metadata records that it has not received.
const SUSPECT_BEHIND_MAX: Duration = Duration::from_secs(1);

/// The measurements of one sample.
pub(super) struct Sample {
    pub(super) now: Instant,
    /// The time by which a pause of this process has delayed the sample.
    pub(super) late: Duration,
    pub(super) session: Duration,
    pub(super) quorum: QuorumState,
    pub(super) commits: BTreeMap<NodeId, Duration>,
    pub(super) disk_fault: Option<DiskFault>,
}

/// The conclusions from a sample.
pub(super) struct Outcome {
    pub(super) assessment: Assessment,
    pub(super) is_cut_off: bool,
}

#[derive(Default)]
pub(super) struct Monitor {
    pub(super) peers: BTreeMap<NodeId, Peer>,
    pub(super) supervisor: Supervisor,
    /// This node's report, as of the last sample.
    pub(super) report: Report,
    own: WaitHistory,
    /// The total bytes of all responses sent to clients, as of the last sample.
    sent_to_clients: Option<u64>,
    /// Since when this process has run without a pause.
    awake_since: Option<Instant>,
    behind_since: Option<Instant>,
    was_cut_off: bool,
}

/// The health data of another broker, for one broker epoch.
pub(super) struct Peer {
    pub(super) broker_epoch: BrokerEpoch,
    pub(super) link: WaitHistory,
    pub(super) commits: WaitHistory,
    failure: Option<Failure>,
    /// The shortest round trip so far, which estimates the network distance. The round trips of small messages count as
    /// well as those of probes. Probes are large, so with probes alone, low bandwidth would be mistaken for distance.
    round_trip: Option<Duration>,
    report: Option<(Report, Instant)>,
}

/// An unbroken series of failed probes.
struct Failure {
    since: Instant,
    reason: LinkFailure,
    /// How many consecutive small messages got a prompt response while the probes were failing.
    small_messages: u32,
}

impl Peer {
    pub(super) fn new(broker_epoch: BrokerEpoch) -> Self {
        Self {
            broker_epoch,
            link: WaitHistory::default(),
            commits: WaitHistory::default(),
            failure: None,
            round_trip: None,
            report: None,
        }
    }

    pub(super) fn on_probe(&mut self, began: Instant, result: Result<Duration, LinkFailure>) {
        match result {
            Ok(round_trip) => {
                self.failure = None;
                self.note_round_trip(round_trip);
            }
            Err(reason) => {
                self.failure
                    .get_or_insert(Failure {
                        since: began,
                        reason,
                        small_messages: 0,
                    })
                    .reason = reason
            }
        }
    }

    fn note_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = Some(round_trip.min(self.round_trip.unwrap_or(ROUND_TRIP_MAX)));
    }

    pub(super) fn on_small_message(&mut self, result: Result<Duration, LinkFailure>) {
        if let Ok(round_trip) = result {
            self.note_round_trip(round_trip);
        }
        if let Some(failure) = &mut self.failure {
            let is_prompt = result.is_ok_and(|round_trip| round_trip < ROUND_TRIP_MAX);
            failure.small_messages = if is_prompt {
                failure.small_messages.saturating_add(1)
            } else {
                0
            };
        }
    }

    pub(super) fn failing_since(&self) -> Option<Instant> {
        self.failure.as_ref().map(|failure| failure.since)
    }

    /// Why the last probe failed, if it did.
    pub(super) fn failure(&self) -> Option<LinkFailure> {
        self.failure.as_ref().map(|failure| match failure.reason {
            LinkFailure::LargePackets if failure.small_messages == 0 => LinkFailure::Silent,
            reason => reason,
        })
    }

    /// Whether the link failure currently has no effect. That is the case if only new connections fail and no task
    /// needs a new connection.
    fn is_dormant(&self, now: Instant, work_blocked_at: Option<Instant>) -> bool {
        self.failure.as_ref().is_some_and(|failure| {
            failure.reason != LinkFailure::LargePackets
                && failure.small_messages > 0
                && work_blocked_at.is_none_or(|at| now.since(at) > BLOCKED_SPAN)
                && !BrokenVariant::MovesForBlockedDials.is_active()
        })
    }

    pub(super) fn report(&self, now: Instant) -> Option<&Report> {
        let (report, at) = self.report.as_ref()?;
        (now.since(*at) <= REPORT_AGE_MAX).then_some(report)
    }

    fn is_catching_up(&self, now: Instant) -> bool {
        self.report(now).is_some_and(|report| report.is_catching_up)
    }
}

impl Monitor {
    /// Stores a peer's report, unless it comes from a process that has not registered or was replaced.
    pub(super) fn receive(&mut self, now: Instant, from: NodeId, report: Report) {
        if let Some(peer) = self.peers.get_mut(&from)
            && report.broker_epoch >= Some(peer.broker_epoch)
        {
            peer.report = Some((report, now));
        }
    }

    /// The recent reports of all nodes, including this one.
    pub(super) fn reports(
        &self,
        me: NodeId,
        now: Instant,
    ) -> impl Iterator<Item = (NodeId, &Report)> {
        let of_peers = self
            .peers
            .iter()
            .filter_map(move |(id, peer)| Some((*id, peer.report(now)?)));
        of_peers.chain([(me, &self.report)])
    }

    pub(super) fn record(
        &mut self,
        node: &Broker,
        image: &MetadataImage,
        sample: &Sample,
    ) -> Outcome {
        let me = node.config.node_id;
        let now = sample.now;
        let quorum = &sample.quorum;
        self.awake_since.take_if(|_| sample.late > SAMPLE_INTERVAL);
        let awake = now.since(*self.awake_since.get_or_insert(now));
        // A node with a fault never reports that it is catching up. Such a node is outside the ISRs, so the records
        // that it replicates may all be committed already. Its ordinary replication would therefore be mistaken for a
        // catch-up.
        let is_catching_up = node
            .replicas
            .replication()
            .bulk
            .is_running(Transfer::CatchUp, now)
            && image.broker(me).is_some_and(|broker| !broker.has_fault());
        let report = Report {
            broker_epoch: node.broker_epoch(),
            metadata_end: end_of(image.applied()),
            client_bytes_per_second: self.record_client_load(node),
            is_catching_up,
            health: NodeHealth {
                disk_fault: sample.disk_fault,
                ..self.record_waits(node, sample, awake, is_catching_up)
            },
        };
        log_link_changes(node, image, &self.report.health, &report.health);
        let has_advanced = report.metadata_end > self.report.metadata_end;
        self.report = report;

        let has_controller = quorum.is_led(LEADER_CONTACT_TIMEOUT.max(sample.session));
        let cluster = ClusterView {
            brokers: broker_states(image),
            controller: quorum
                .leadership
                .leader
                .filter(|_| has_controller)
                .map(|leader| leader.node_id),
            reports: self
                .reports(me, now)
                .map(|(id, report)| (id, report.health.clone()))
                .collect_btree(),
            may_step_aside: node.in_force(image).settings.may_step_aside(),
        };
        let assessment = self.supervisor.update(now, &cluster);

        let committed = self
            .reports(me, now)
            .map(|(_, report)| report.metadata_end)
            .fold(end_of(quorum.committed_by_leader), u64::max);
        let behind_since = self.behind_since.filter(|_| !has_advanced).unwrap_or(now);
        self.behind_since = (committed > self.report.metadata_end).then_some(behind_since);
        let is_aside = assessment
            .aside
            .get(&me)
            .is_some_and(|aside| aside.cause.is_some());
        let is_suspect = is_aside || self.peers.values().any(|peer| peer.failure.is_some());
        let behind_max = if is_suspect {
            SUSPECT_BEHIND_MAX
        } else {
            BEHIND_MAX
        };
        let is_behind = self
            .behind_since
            .is_some_and(|since| now.since(since) >= behind_max);
        // Right after a start or a pause, this node has had no time to hear from the controller. A lack of contact
        // therefore does not yet mean that the node is cut off.
        let is_unheard = !has_controller && (awake >= LEADER_CONTACT_TIMEOUT || self.was_cut_off);
        self.was_cut_off = is_unheard || is_behind;
        Outcome {
            assessment,
            is_cut_off: self.was_cut_off,
        }
    }

    /// Samples the traffic to clients, and returns its moving average in bytes per second.
    fn record_client_load(&mut self, node: &Broker) -> u64 {
        let sent = node.metrics.total_bytes_out();
        let bytes = sent - self.sent_to_clients.replace(sent).unwrap_or(sent);
        let rate = bytes * 1000 / SAMPLE_INTERVAL.as_millis() as u64;
        (self.report.client_bytes_per_second * 3 + rate) / 4
    }

    fn record_waits(
        &mut self,
        node: &Broker,
        sample: &Sample,
        awake: Duration,
        is_catching_up: bool,
    ) -> NodeHealth {
        let now = sample.now;
        let wait_limit = sample.session + STALL_BEYOND_SESSION;
        let has_catch_up =
            is_catching_up || self.peers.values().any(|peer| peer.is_catching_up(now));
        let allowance = |is_catching_up: bool| match (is_catching_up, has_catch_up) {
            (true, _) => CATCH_UP_ALLOWANCE,
            (false, true) => SERVING_ALLOWANCE,
            (false, false) => Duration::ZERO,
        };
        let writes = [WaitCause::DataDisk, WaitCause::JournalWrite]
            .into_iter()
            .filter_map(|cause| node.env.waits.oldest(cause));
        let writing = writes
            .map(|since| now.since(since))
            .max()
            .max(node.replicas.logs().writing_for());
        self.own.record(
            now,
            writing
                .unwrap_or_default()
                .max(sample.late)
                .saturating_sub(allowance(is_catching_up)),
        );
        let mut waits = NodeHealth {
            own: self.own.summary(now, wait_limit),
            ..NodeHealth::default()
        };
        for (id, peer) in &mut self.peers {
            let failing = peer
                .failing_since()
                .map_or(Duration::ZERO, |since| now.since(since))
                .min(awake);
            let is_dormant = peer.is_dormant(now, node.peers.work_blocked_at(*id));
            peer.link
                .record(now, if is_dormant { Duration::ZERO } else { failing });
            let explained = allowance(is_catching_up || peer.is_catching_up(now))
                + peer.round_trip.unwrap_or_default() * ROUND_TRIPS;
            // The followers of a node that is cut off may have moved to another leader without its knowledge.
            let waited = sample.commits.get(id).filter(|_| !self.was_cut_off);
            let waited = waited.copied().unwrap_or_default().min(awake);
            peer.commits.record(now, waited.saturating_sub(explained));

            let of_peer = PeerWaits {
                failure: peer
                    .failure()
                    .filter(|_| failing >= sample.session + FAILURE_BEYOND_SESSION),
                is_dormant,
                link: peer.link.summary(now, wait_limit),
                commits: peer.commits.summary(now, wait_limit),
            };
            if of_peer != PeerWaits::default() {
                waits.peers.insert(*id, of_peer);
            }
        }
        waits
    }
}

pub(super) fn broker_states(image: &MetadataImage) -> BTreeMap<NodeId, BrokerState> {
    let states = image.brokers().map(|broker| {
        let state = BrokerState {
            broker_epoch: Some(broker.broker_epoch),
            is_active: broker.is_active(),
            aside: Aside {
                cause: broker.aside,
                disk_fault: broker.disk_fault,
            },
        };
        (broker.node, state)
    });
    states.collect_btree()
}

fn log_link_changes(node: &Broker, image: &MetadataImage, before: &NodeHealth, after: &NodeHealth) {
    for peer in image
        .brokers()
        .filter(|broker| !broker.shutting_down)
        .map(|broker| broker.node)
    {
        let failure = |waits: &NodeHealth| waits.peers.get(&peer)?.failure;
        match (failure(before), failure(after)) {
            (None, Some(reason)) => {
                tracing::info!(
                    event = "link_failed",
                    node = %peer,
                    address = node.peers.address(peer),
                    reason = reason.name(),
                    "this node cannot reach another: {reason}"
                )
            }
            (Some(_), None) => {
                tracing::info!(
                    event = "link_recovered",
                    node = %peer,
                    "the link to another node no longer counts as failed"
                )
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
    }
}
