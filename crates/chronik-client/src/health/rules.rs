//! The simpler rules of the cluster status. Each rule returns its findings, and the cause of each finding is a complete
//! line of text.

use std::time::Duration;

use chronik_findings::{Finding, Severity, code};
use chronik_types::NodeId;
use chronik_types::words::{some_of, span};

use super::{Levels, Node, Overview, cluster_finding};

/// A clock skew above this is reported as a note.
const CLOCK_SKEW_MS_MAX: i64 = 500;

pub(super) fn pending_upgrade(overview: &Overview) -> Option<Finding> {
    let cause = Levels::of(overview.operations.as_ref()?).pending()?;
    Some(cluster_finding(code::UPGRADE_PENDING, cause))
}

/// Reports the nodes that started with an empty data directory and cannot join, because the cluster has no quorum to
/// admit them.
pub(super) fn empty_nodes(overview: &Overview) -> Option<Finding> {
    let nodes = overview.nodes.iter().filter(|(_, node)| node.is_empty());
    let nodes: Vec<_> = nodes.map(|(id, _)| format!("node {id}")).collect();
    let what_helps = if nodes.len() * 2 > overview.nodes.len() {
        "restore an original data directory, because a majority of the voters have lost theirs, or run `chronik \
         cluster recover` on a node that has its data"
    } else {
        "start the other voters to restore the quorum"
    };
    (!nodes.is_empty()).then(|| {
        let nodes = nodes.join(" and ");
        cluster_finding(
            code::NO_CONTROLLER,
            format!("{nodes} started with an empty data directory: {what_helps}"),
        )
    })
}

/// Advises what to do about nodes that are down.
pub(super) fn next_step(overview: &Overview) -> Option<Finding> {
    let advice = match overview.quorum {
        Ok(_)
            if overview.has_only_running_nodes()
                && overview.faulty_links().any(|(_, link)| link.is_problem) =>
        {
            "all nodes are running; repair the links between them, and they rejoin by themselves"
        }
        Ok(_) => overview.operations.as_ref()?.advice.as_deref()?,
        Err(_) if overview.is_chronik() && overview.nodes.values().any(Node::is_silent) => {
            "start the voters that are down; if a majority of them is lost for good, run `chronik cluster recover` \
             on a survivor"
        }
        Err(_) => return None,
    };
    Some(cluster_finding(
        code::NEXT_STEP,
        format!("next step: {advice}"),
    ))
}

/// Reports the drains and removals that make no progress.
pub(super) fn stalled_drains(overview: &Overview) -> Vec<Finding> {
    let finding = |id: &NodeId| {
        let stall = overview.state_of(*id)?.stall.as_ref()?;
        Some(cluster_finding(
            code::DRAIN_STALLED,
            format!("the drain of node {id} is stalled: {stall}"),
        ))
    };
    overview.nodes.keys().filter_map(finding).collect()
}

/// Reports the nodes that replicate the metadata log but are not registered as brokers. The cluster does not depend on
/// them.
pub(super) fn unregistered_nodes(overview: &Overview) -> Vec<Finding> {
    let nodes = overview.nodes.iter();
    let nodes = nodes.filter(|(_, node)| overview.only_follows(node));
    let finding = |(id, node): (&NodeId, &Node)| {
        let mut cause = format!(
            "node {id} is not registered: it is joining, or was removed and will disappear from \
                                 this list"
        );
        if node
            .replica
            .as_ref()
            .is_some_and(|replica| replica.heard_ago.is_none())
        {
            cause += ". The controller has not reached it; if it is joining, check that the other nodes can \
                      resolve and reach its chronik.internal.advertised.listener";
        }
        cluster_finding(code::NODE_UNREGISTERED, cause)
    };
    nodes.map(finding).collect()
}

/// Reports the age of the displayed metadata when the cluster has no controller. The metadata may be stale, because
/// only a controller can fence or unfence a broker.
pub(super) fn last_contact(overview: &Overview) -> Finding {
    let nodes = overview.nodes.keys();
    let contacts = nodes.filter_map(|id| overview.image_of(*id)?.contact_ago);
    let ago = contacts.min();
    let ago = ago.map_or_else(String::new, |ago| format!(", {} ago", span(ago)));
    cluster_finding(
        code::NOT_CHECKED,
        format!("nodes and partitions are shown as of the last contact with a controller{ago}"),
    )
}

/// Reports the topics with replication factor 1, if the cluster has enough nodes for more replicas.
pub(super) fn unreplicated_topics(overview: &Overview) -> Option<Finding> {
    const NODES: usize = 3;
    if overview.nodes.len() < NODES {
        return None;
    }
    let topics = overview.topics.iter().filter(|(_, topic)| {
        let mut partitions = topic.partitions.values();
        !topic.internal && partitions.any(|partition| partition.replicas.len() == 1)
    });
    let topics: Vec<_> = topics.map(|(name, _)| name.as_str()).collect();
    (!topics.is_empty()).then(|| {
        let names = some_of(&topics);
        let tool = match overview.operations {
            Some(_) => "`chronik topic alter TOPIC --replication-factor 3`",
            None => "kafka-reassign-partitions",
        };
        cluster_finding(
            code::TOPICS_UNREPLICATED,
            format!(
                "topics with replication factor 1, unavailable if that \
            broker is down: {names}; add replicas with {tool}"
            ),
        )
    })
}

/// Reports the nodes whose clocks differ from the reference clock. The reference is the controller's clock or, if that
/// is unknown, the clock of the first node that reported its time.
pub(super) fn clock_skews(overview: &Overview) -> Vec<Finding> {
    let Some((reference, _)) = overview.reference_clock() else {
        return Vec::new();
    };
    let nodes = overview.nodes.keys().filter(|id| **id != reference);
    let finding = |id: &NodeId| {
        let (ahead, error) = overview.clock_of(*id)?;
        let off = u64::try_from(ahead.abs() - error).ok()?;
        (ahead.abs() - error > CLOCK_SKEW_MS_MAX).then(|| {
            let direction = if ahead > 0 { "ahead of" } else { "behind" };
            let off = span(Duration::from_millis(off));
            cluster_finding(
                code::CLOCK_SKEW,
                format!("the clock of node {id} is {off} {direction} that of node {reference}"),
            )
            .with_severity(Severity::Note)
        })
    };
    nodes.filter_map(finding).collect()
}

/// Reports the nodes that have suspended time-based deletion. A node does so if its clock is far from the median of the
/// voters' clocks.
pub(super) fn suspended_deletions(overview: &Overview) -> Vec<Finding> {
    let finding = |id: &NodeId| {
        let ahead = overview.image_of(*id)?.excessive_skew_ms?;
        let direction = if ahead > 0 { "ahead of" } else { "behind" };
        let off = span(Duration::from_millis(ahead.unsigned_abs()));
        Some(cluster_finding(
            code::CLOCK_SKEW,
            format!(
                "node {id} has suspended deletion by time, because its clock is {off} {direction} the voters' \
                 median: synchronize the clocks"
            ),
        ))
    };
    overview.nodes.keys().filter_map(finding).collect()
}

pub(super) fn unapplied_files(overview: &Overview) -> impl Iterator<Item = Finding> {
    overview.nodes.keys().filter_map(|id| {
let image = overview.image_of(*id)?;
if image.has_drifted_files {
return Some(cluster_finding(code::FILES_NOT_APPLIED, format!("the cluster has drifted from the files of \
    chronik.apply on node {id}: `chronik diff` shows how; update the files, or enforce them with `chronik apply`")));
}
image.has_unapplied_files.then(|| cluster_finding(code::FILES_NOT_APPLIED, format!("node {id} has not applied the \
    files of chronik.apply since its start: its log and `chronik diff` say why")))
})
}

pub(super) fn unreachable_from_here(overview: &Overview) -> Vec<Finding> {
    let nodes = overview.nodes.iter().filter(|(_, node)| {
        let registered = node.registered.as_ref();
        registered.is_some_and(|registered| !registered.fenced)
            && !overview.is_lost_to_clients(node)
    });
    let finding = |(id, node): (&NodeId, &Node)| {
        let why = node.image.as_ref()?.as_ref().err()?;
        Some(cluster_finding(
            code::NOT_CHECKED,
            format!("node {id} did not respond to this command: {why}"),
        ))
    };
    nodes.filter_map(finding).collect()
}
