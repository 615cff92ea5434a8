//! Diagnoses a cluster's problems and their causes from an [`Overview`]. Both the command line and the console use this
//! module.
//!
//! The rules in this module rely on responses that any Kafka cluster returns. Chronik nodes also collect findings of
//! their own over time, and those are merged into the result. `chronik_findings::code` defines the severity of each
//! finding.

mod backup;
mod backup_status;
mod budgets;
mod dead_letters;
mod levels;
mod lines;
mod links;
mod offline_logs;
mod overview;
mod racks;
mod rules;
mod status;
mod tables;
mod transactions;
mod voters;

use std::fmt;
use std::time::Duration;

use chronik_findings::code::{self, Code};
use chronik_findings::{Finding, Subject};
use chronik_types::words::{shell_word, some_of, span};
use chronik_types::{NodeId, PartitionId};

use crate::diagnostics::UNSUPPORTED;
use crate::{QuorumReplica, ReplicatedPartition};

pub use chronik_findings::Severity;

pub use self::backup_status::{BackupReport, BackupStatus, ShorterWindow};
pub use self::levels::Levels;
pub use self::overview::{Node, Overview};
pub use self::status::{CONTROLLER, Status, drain, moved_bytes};
pub use self::tables::{TableState, TableStatus, TablesStatus};
pub use self::voters::Voters;

/// A quorum member that has not responded for longer than this counts as unresponsive.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(5);
/// A quorum member that has not been caught up for longer than this counts as lagging.
const LAGGING_AFTER: Duration = Duration::from_secs(10);

/// The problems and warnings of a cluster.
#[derive(Debug, Default)]
pub struct Health {
    /// The findings, with the most severe first.
    pub findings: Vec<Finding>,
    /// The unhealthy partitions, the worst first.
    pub partitions: Vec<PartitionProblem>,
}

/// The state of an unhealthy partition. The variants are ordered from worst to mildest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum State {
    /// There is no leader, or the leader cannot use its log, so both writes and reads fail.
    Offline,
    /// Writes are refused because a disk is full. Either the leader's disk is full, or a follower's disk is full and
    /// `min.insync.replicas` cannot be met without that follower.
    ReadOnly,
    /// Writes that wait for all in-sync replicas are refused.
    UnderMinIsr,
    /// Writes are accepted but are not committed.
    Stalled,
    /// Fewer replicas are in sync than are assigned.
    UnderReplicated,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offline => "offline",
            Self::ReadOnly => "read-only",
            Self::UnderMinIsr => "under min ISR",
            Self::Stalled => "stalled",
            Self::UnderReplicated => "under-replicated",
        })
    }
}

/// An unhealthy partition.
#[derive(Debug)]
pub struct PartitionProblem {
    pub state: State,
    pub topic: String,
    pub partition: PartitionId,
    pub known: ReplicatedPartition,
    /// The replicas that are unavailable or out of sync, each with the reason.
    pub missing: Vec<(NodeId, &'static str)>,
    /// The command for an unclean election, which an operator may run if no running replica can be elected
    /// automatically. An unclean election may lose records.
    pub command: Option<String>,
}

impl PartitionProblem {
    /// Explains why the partition is unhealthy.
    pub fn why(&self) -> String {
        let missing = self.missing.iter();
        let missing: Vec<_> = missing
            .map(|(id, why)| format!("node {id} {why}"))
            .collect();
        let missing = missing.join(", ");
        let Some(command) = &self.command else {
            return missing;
        };
        let leader_candidates = leader_candidates(&self.known);
        let leader_candidates: Vec<_> = leader_candidates
            .iter()
            .map(|id| format!("node {id}"))
            .collect();
        if leader_candidates.is_empty() {
            format!("{missing}; needs an unclean election, which may lose records: `{command}`")
        } else {
            let leader_candidates = leader_candidates.join(" or ");
            format!(
                "{missing}; restart {leader_candidates}, or run an unclean election, which may lose records: \
                 `{command}`"
            )
        }
    }
}

impl Health {
    pub fn of(overview: &Overview) -> Self {
        let partitions = unhealthy_partitions(overview);
        let mut findings = missing_controller(overview);
        findings.extend(unhealthy_nodes(overview));
        findings.extend(links::findings(overview));
        findings.extend(partition_counts(&partitions));
        findings.extend(transactions::hanging(overview));
        findings.extend(overview.operations.iter().flat_map(backup::findings));
        findings.extend(overview.tables.findings.iter().cloned());
        findings.extend(voters::single_point_of_failure(overview));
        findings.extend(racks::findings(overview));
        findings.extend(rules::suspended_deletions(overview));
        findings.extend(rules::unapplied_files(overview));
        findings.extend(budgets::findings(overview));
        findings.extend(dead_letters::findings(overview));
        findings.extend(rules::pending_upgrade(overview));
        findings.extend(
            offline_logs::next_step(&partitions, overview).or_else(|| rules::next_step(overview)),
        );
        findings.extend(rules::stalled_drains(overview));
        findings.extend(transactions::long_running(overview));
        findings.extend(rules::unregistered_nodes(overview));
        findings.extend(rules::unreplicated_topics(overview));
        findings.extend(rules::clock_skews(overview));
        findings.extend(rules::unreachable_from_here(overview));
        findings.extend_from_slice(&overview.reported.findings);
        findings.extend(missing_reports(overview));
        for finding in &mut findings {
            let alert = overview.reported.alert_of(finding);
            finding.since_ms = alert.and_then(|alert| alert.since_ms).or(finding.since_ms);
        }
        findings.sort_by_key(|finding| finding.severity);
        Self {
            findings,
            partitions,
        }
    }

    /// Adds a problem if fewer than `nodes` nodes have registered.
    pub fn expect(&mut self, nodes: usize, overview: &Overview) {
        let all = overview.nodes.values();
        let registered = all.filter(|node| node.registered.is_some()).count();
        if registered < nodes {
            let problem = format!("{registered} of {nodes} nodes have registered");
            self.findings
                .push(cluster_finding(code::NODES_MISSING, problem));
        }
    }

    pub fn is_good(&self) -> bool {
        self.findings
            .iter()
            .all(|finding| finding.severity != Severity::Problem)
    }
}

fn cluster_finding(code: &Code, cause: impl Into<String>) -> Finding {
    Finding::new(code, Subject::Cluster, cause)
}

fn missing_controller(overview: &Overview) -> Vec<Finding> {
    let Err(why) = &overview.quorum else {
        return Vec::new();
    };
    let cause =
        format!("no active controller: the metadata quorum has no reachable leader ({why})");
    let mut finding = cluster_finding(code::NO_CONTROLLER, cause);
    let silent = overview.nodes.iter().filter(|(_, node)| node.is_silent());
    let silent = some_of(silent.map(|(id, _)| format!("node {id}")));
    if !silent.is_empty() {
        finding.remedy = format!("start {silent}, or repair the network between the nodes");
    }
    let mut findings = vec![finding];
    findings.extend(rules::empty_nodes(overview));
    findings.push(rules::last_contact(overview));
    findings
}

fn unhealthy_nodes(overview: &Overview) -> Vec<Finding> {
    let foreign = overview.foreign_addresses.iter().map(|(addr, id)| {
        cluster_finding(
            code::OTHER_CLUSTER,
            format!("{addr} is in another cluster ({id})"),
        )
    });
    let mut findings: Vec<_> = foreign.collect();
    for (id, node) in &overview.nodes {
        let problems = problems(*id, node, overview);
        let code = match &node.registered {
            _ if problems.is_empty() => continue,
            _ if node.foreign_cluster_id.is_some() => code::OTHER_CLUSTER,
            Some(registered) if registered.fenced => code::NODE_DOWN,
            _ => code::NODE_UNHEALTHY,
        };
        let cause = format!("node {id} {}", problems.join(" and "));
        findings.push(Finding::new(code, Subject::node(*id), cause));
    }
    findings
}

/// Groups the unhealthy partitions by state, and returns one finding for each group.
fn partition_counts(partitions: &[PartitionProblem]) -> impl Iterator<Item = Finding> {
    let codes = [
        (State::Offline, code::PARTITIONS_OFFLINE),
        (State::ReadOnly, code::PARTITIONS_READ_ONLY),
        (State::UnderMinIsr, code::PARTITIONS_UNDER_MIN_ISR),
        (State::Stalled, code::PARTITIONS_STALLED),
        (State::UnderReplicated, code::PARTITIONS_UNDER_REPLICATED),
    ];
    codes.into_iter().filter_map(|(state, code)| {
        let cause = match partitions
            .iter()
            .filter(|partition| partition.state == state)
            .count()
        {
            0 => return None,
            1 => format!("1 partition is {state}"),
            count => format!("{count} partitions are {state}"),
        };
        Some(cluster_finding(code, cause))
    })
}

/// Returns a finding for each node that did not send its diagnostic report. Nodes whose version is too old to send a
/// report are skipped, because the note about an unfinished upgrade already names them.
fn missing_reports(overview: &Overview) -> impl Iterator<Item = Finding> {
    let reasons = overview.reported.unavailable.reasons();
    reasons
        .filter(|(_, reason)| *reason != UNSUPPORTED)
        .map(|(node, reason)| {
            let cause = format!("the groups and clients of node {node} were not checked: {reason}");
            cluster_finding(code::NOT_CHECKED, cause)
        })
}

/// A node's problems, each phrased to follow the words "node N".
fn problems(id: NodeId, node: &Node, overview: &Overview) -> Vec<String> {
    if let Some(other) = &node.foreign_cluster_id {
        return vec![format!("is in another cluster ({other})")];
    }
    let mut problems = Vec::new();
    if overview.only_follows(node) {
        return problems;
    }
    match &node.registered {
        Some(registered) if registered.fenced => problems.push("is fenced".to_owned()),
        // The node is unfenced, but it may still say that it is not ready, so report its reasons. This happens after a
        // restart, when the metadata still describes the node's previous process.
        Some(_) => problems.extend(
            node.not_ready
                .iter()
                .map(|why| format!("is not ready ({why})")),
        ),
        // A missing registration is a problem only in a Chronik cluster, because Apache Kafka's controllers need not be
        // brokers. The cluster is Apache Kafka if no node reports a metadata image.
        None if overview.is_chronik() => problems.push("has not registered".to_owned()),
        None => {}
    }
    if node.is_full() {
        problems.push("has a full disk".to_owned());
    }
    if let Some(state) = overview.state_of(id) {
        problems.extend_from_slice(&state.disk_faults);
        problems.extend_from_slice(&state.tls_faults);
    }
    problems.extend(links::node_problems(id, node, overview));
    let stalls = overview
        .image_of(id)
        .into_iter()
        .flat_map(|image| &image.stalls);
    problems.extend(stalls.map(|(cause, waited)| {
        if cause == "segment_repair" {
            return format!(
                "has had a corrupt segment for {} (see `chronik topic salvage --dry-run`)",
                span(*waited)
            );
        }
        format!(
            "has requests that have waited {} for {cause}",
            span(*waited)
        )
    }));
    let (Ok(quorum), Some(replica)) = (&overview.quorum, &node.replica) else {
        return problems;
    };
    match replica.heard_ago {
        _ if id == quorum.leader => {}
        // The controller has not heard from this node, but the node reports recent contact with a quorum leader. This
        // is not a problem, because a newly elected controller may not have heard from every node yet.
        None if overview.has_heard_a_leader(id) => {}
        None => {
            let leader = quorum.leader;
            problems.push(format!(
                "has not responded since node {leader} became the controller"
            ));
        }
        Some(ago) if ago > UNRESPONSIVE_AFTER => {
            let leader = quorum.leader;
            problems.push(format!(
                "has not responded to the controller (node {leader}) for {}",
                span(ago)
            ));
        }
        Some(_) if replica.caught_up_ago.is_none() && overview.behind(id) == Some(0) => {}
        Some(_) if replica.caught_up_ago.is_none_or(|ago| ago > LAGGING_AFTER) => {
            let since = replica.caught_up_ago;
            let since = since.map_or_else(String::new, |ago| format!(" for {}", span(ago)));
            problems.push(format!("has been lagging behind the metadata log{since}"));
        }
        Some(_) => {}
    }
    problems
}

fn unhealthy_partitions(overview: &Overview) -> Vec<PartitionProblem> {
    let mut found = Vec::new();
    for (topic, known) in &overview.topics {
        for (id, partition) in &known.partitions {
            let in_sync = partition.isr.len();
            let is_settled = |node: &&NodeId| !partition.adding.contains(node);
            let leader = partition.leader.and_then(|id| overview.nodes.get(&id));
            let is_unusable = leader.is_some_and(|leader| {
                leader.is_offline(topic, *id) || overview.undetected_failure(leader).is_some()
            });
            let state = if partition.leader.is_none() || is_unusable {
                State::Offline
            } else if leader.is_some_and(Node::is_full) || needs_full_replica(partition, overview) {
                State::ReadOnly
            } else if partition.min_isr.is_some_and(|min| in_sync < min) {
                State::UnderMinIsr
            } else if overview
                .stalled_on_followers(topic, *id, partition)
                .is_some()
            {
                State::Stalled
            } else if in_sync < partition.replicas.iter().filter(is_settled).count() {
                State::UnderReplicated
            } else {
                continue;
            };
            found.push(PartitionProblem {
                state,
                topic: topic.clone(),
                partition: *id,
                known: partition.clone(),
                missing: missing(topic, *id, partition, overview),
                command: command(topic, *id, partition, overview),
            });
        }
    }
    // User topics come before internal ones. The sort is stable, so topics otherwise stay ordered by name.
    found.sort_by_key(|unhealthy| (unhealthy.state, unhealthy.topic.starts_with("__")));
    found
}

/// Whether the ISR would be below `min.insync.replicas` without the replicas whose disks are full.
fn needs_full_replica(partition: &ReplicatedPartition, overview: &Overview) -> bool {
    let is_full = |id: &&NodeId| overview.nodes.get(id).is_some_and(Node::is_full);
    let full = partition.isr.iter().filter(is_full).count();
    full > 0
        && partition
            .min_isr
            .is_some_and(|min| partition.isr.len() - full < min)
}

fn missing(
    topic: &str,
    id: PartitionId,
    partition: &ReplicatedPartition,
    overview: &Overview,
) -> Vec<(NodeId, &'static str)> {
    let is_led = partition.leader.is_some();
    let needs_full = needs_full_replica(partition, overview);
    let stalled = overview
        .stalled_on_followers(topic, id, partition)
        .filter(|_| partition.min_isr <= Some(partition.isr.len()));
    // Do not blame the followers if the ISR has several followers and the leader is waiting for all of them. In that
    // case the leader is more likely to be the cause.
    let blamed_followers =
        stalled.filter(|nodes| nodes.len() == 1 || nodes.len() + 1 < partition.isr.len());
    let is_leader_stuck =
        stalled.is_some_and(|nodes| nodes.is_empty() || nodes.len() + 1 >= partition.isr.len());
    let registered = |id| {
        let node = overview.nodes.get(id)?;
        Some((node, node.registered.as_ref()?))
    };
    let replicas = partition.replicas.iter();
    let missing = replicas.filter_map(|replica| {
        let in_sync = partition.isr.contains(replica);
        let needs_disk_space =
            is_led && (partition.leader == Some(*replica) || !in_sync || needs_full);
        let Some((node, known)) = registered(replica) else {
            return Some((*replica, "is not there"));
        };
        let why = match overview.undetected_failure(node) {
            _ if known.fenced => "is fenced",
            Some(why) => why,
            None if node.is_offline(topic, id) => "cannot use its log",
            None if node.is_full() && needs_disk_space => "has a full disk",
            None if blamed_followers.is_some_and(|nodes| nodes.contains(replica)) => {
                "has not confirmed the leader's records"
            }
            None if is_leader_stuck && partition.leader == Some(*replica) => {
                "leads and cannot commit"
            }
            None if !in_sync
                && is_led
                && overview
                    .state_of(*replica)
                    .is_some_and(|state| state.aside_cause.is_some()) =>
            {
                "has stepped aside"
            }
            // A replica in the ISR counts as healthy only if the partition has a leader. In a partition without a
            // leader, the replica may be the last ISR member. The last member stays in the ISR even if its node is
            // down, and becomes the leader when the node returns.
            None if in_sync && is_led => return None,
            None if partition.adding.contains(replica) => "is being added",
            None if is_led => "lags behind",
            None if leader_candidates(partition).contains(replica) => "is about to lead",
            None => "may lack records",
        };
        Some((*replica, why))
    });
    missing.collect()
}

/// Returns the replicas that can lead an offline partition. These are the members of the ISR and the eligible leader
/// replicas (ELR). If both sets are empty, returns the last known ELR.
fn leader_candidates(partition: &ReplicatedPartition) -> Vec<NodeId> {
    let whole = [&partition.isr[..], &partition.elr[..]].concat();
    if whole.is_empty() {
        partition.last_known_elr.clone()
    } else {
        whole
    }
}

/// Returns the command line for an unclean election, if the partition needs one. Only an operator may request such an
/// election. The command uses the address of an unfenced replica for `--bootstrap`.
fn command(
    topic: &str,
    id: PartitionId,
    partition: &ReplicatedPartition,
    overview: &Overview,
) -> Option<String> {
    let address = |node: &NodeId| {
        let node = overview
            .nodes
            .get(node)
            .filter(|node| !node.is_offline(topic, id))?;
        let registered = node.registered.as_ref()?;
        (!registered.fenced).then_some(registered.addr.as_str())
    };
    let mut leader_candidates = leader_candidates(partition).into_iter();
    let is_stuck =
        partition.leader.is_none() && !leader_candidates.any(|node| address(&node).is_some());
    let bootstrap = partition.replicas.iter().find_map(address)?;
    (is_stuck && overview.quorum.is_ok()).then(|| {
        format!(
            "chronik cluster elect-leaders --unclean --topic {topic} --partition {id} \
             --bootstrap {}",
            shell_word(bootstrap)
        )
    })
}

impl Node {
    /// Whether the node's disk has no free space for records.
    pub fn is_full(&self) -> bool {
        self.disk.is_some_and(|disk| disk.usable == 0)
    }

    /// Whether the node responds but has no metadata at all.
    pub fn is_empty(&self) -> bool {
        matches!(&self.image, Some(Ok(image)) if image.end.get() == 0)
    }

    /// Whether the node failed to respond when the overview was collected.
    pub const fn is_silent(&self) -> bool {
        matches!(self.image, Some(Err(_)))
    }

    /// Whether the node's log of this partition is offline.
    fn is_offline(&self, topic: &str, partition: PartitionId) -> bool {
        let offline = self.offline.get(topic);
        offline.is_some_and(|partitions| partitions.contains(&partition))
    }
}

impl Overview {
    /// Describes a failure of this node that the metadata does not show. The metadata misses failures only when the
    /// cluster has no controller, because brokers are not fenced and leaders are not elected without a controller.
    fn undetected_failure(&self, node: &Node) -> Option<&'static str> {
        match &self.quorum {
            Ok(_) => None,
            Err(_) if node.foreign_cluster_id.is_some() => Some("is in another cluster"),
            Err(_) if node.is_silent() => Some("does not answer"),
            Err(_) if node.is_empty() => Some("has an empty directory"),
            Err(_) => None,
        }
    }

    /// If the partition's leader reports that writes are not being committed, returns the followers that the leader is
    /// waiting for.
    fn stalled_on_followers(
        &self,
        topic: &str,
        id: PartitionId,
        partition: &ReplicatedPartition,
    ) -> Option<&[NodeId]> {
        Some(
            self.image_of(partition.leader?)?
                .stalled_partitions
                .get(topic)?
                .get(&id)?,
        )
    }

    /// Whether a member of the quorum is fenced, or the controller does not hear from it.
    pub fn is_down(&self, replica: &QuorumReplica) -> bool {
        let id = replica.node;
        let registered = self.nodes.get(&id).and_then(|n| n.registered.as_ref());
        let is_silent = match replica.heard_ago {
            Some(ago) => ago > UNRESPONSIVE_AFTER,
            None => !self.has_heard_a_leader(id),
        };
        let is_leader = self.quorum.as_ref().is_ok_and(|quorum| quorum.leader == id);
        !is_leader && (is_silent || registered.is_some_and(|registered| registered.fenced))
    }

    /// Whether a node is an observer of the metadata log but is not registered as a broker. Such a node is either
    /// joining the cluster or has been removed from it.
    fn only_follows(&self, node: &Node) -> bool {
        let replica = node.replica.as_ref();
        let follows = replica.is_some_and(|replica| !replica.voter);
        follows && node.registered.is_none() && self.is_chronik()
    }

    /// Whether a node itself reports recent contact with a leader of the metadata log.
    fn has_heard_a_leader(&self, id: NodeId) -> bool {
        let ago = self.image_of(id).and_then(|image| image.contact_ago);
        ago.is_some_and(|ago| ago <= UNRESPONSIVE_AFTER)
    }

    /// Returns the node whose clock serves as the reference clock. Also returns how many milliseconds the reference
    /// clock is ahead of this machine's clock.
    fn reference_clock(&self) -> Option<(NodeId, i64)> {
        let leader = self.quorum.as_ref().ok().map(|quorum| quorum.leader);
        let ids = leader.into_iter().chain(self.nodes.keys().copied());
        let mut known = ids.filter_map(|id| Some((id, self.image_of(id)?.clock_ahead_ms)));
        known.next()
    }

    fn image_of(&self, id: NodeId) -> Option<&crate::NodeImage> {
        self.nodes.get(&id)?.image.as_ref()?.as_ref().ok()
    }

    /// How far a node's clock is ahead of the reference clock, and the margin of error, in milliseconds.
    pub fn clock_of(&self, id: NodeId) -> Option<(i64, i64)> {
        let (reference, reference_ahead) = self.reference_clock()?;
        let image = self.image_of(id)?;
        let error = image.clock_error_ms + self.image_of(reference)?.clock_error_ms;
        Some((image.clock_ahead_ms - reference_ahead, error))
    }

    /// The number of committed entries of the metadata log that a node is known to lack.
    pub fn behind(&self, id: NodeId) -> Option<i64> {
        let high_watermark = self.quorum.as_ref().ok()?.high_watermark.get();
        let node = self.nodes.get(&id)?;
        let end = match self.image_of(id) {
            Some(image) => image.end,
            None => node.replica.as_ref()?.end?,
        };
        Some((high_watermark - end.get()).max(0))
    }
}

#[cfg(test)]
mod tests;
