//! Advises the operator what to do about offline partitions whose replicas are running but cannot open their logs.

use std::collections::BTreeSet;

use chronik_findings::{Finding, code};
use chronik_types::NodeId;
use chronik_types::words::some_of;

use super::cluster_finding;
use super::{Overview, PartitionProblem, State};

/// Returns a finding with the operator's next step. Returns `None` unless a partition is offline because a replica's
/// log cannot be opened.
pub(super) fn next_step(partitions: &[PartitionProblem], overview: &Overview) -> Option<Finding> {
    let is_running = |id: &NodeId| {
        let registered = overview
            .nodes
            .get(id)
            .and_then(|node| node.registered.as_ref());
        registered.is_some_and(|registered| !registered.fenced)
    };
    let mut names = Vec::new();
    let mut corrupt = BTreeSet::new();
    let mut down = BTreeSet::new();
    for unhealthy in partitions
        .iter()
        .filter(|unhealthy| unhealthy.state == State::Offline && overview.quorum.is_ok())
    {
        let has_offline_log = |id: &NodeId| {
            is_running(id) && overview.nodes[id].is_offline(&unhealthy.topic, unhealthy.partition)
        };
        let replicas = &unhealthy.known.replicas;
        let is_about_to_lead = |id: &NodeId| {
            unhealthy.known.leader.is_none()
                && unhealthy.known.elr.contains(id)
                && is_running(id)
                && !has_offline_log(id)
        };
        if !replicas.iter().any(has_offline_log) || replicas.iter().any(is_about_to_lead) {
            continue;
        }
        names.push(format!("{}-{}", unhealthy.topic, unhealthy.partition));
        corrupt.extend(replicas.iter().copied().filter(has_offline_log));
        down.extend(replicas.iter().copied().filter(|id| !is_running(id)));
    }
    let nodes = |ids: &BTreeSet<NodeId>| some_of(ids.iter().map(|id| format!("node {id}")));
    let first = if down.is_empty() {
        String::new()
    } else {
        format!(
            "start {}, whose replicas may be intact; if that does not help, ",
            nodes(&down)
        )
    };
    (!names.is_empty()).then(|| {
        cluster_finding(code::NEXT_STEP, format!(
            "next step: the logs of {} are offline on {}; {first}stop each of these nodes in turn, run `chronik log \
             salvage \
             DATA_DIR` if it has logged `log_offline`, and start it again",
            some_of(&names),
            nodes(&corrupt)
        ))
    })
}
