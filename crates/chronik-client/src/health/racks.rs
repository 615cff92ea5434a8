//! Warns if the loss of one rack would stop the quorum or a partition, in a cluster that spans several racks.

use std::collections::BTreeSet;

use chronik_findings::{Finding, code};
use chronik_types::NodeId;
use chronik_types::words::some_of;

use super::Overview;
use super::cluster_finding;

pub(super) fn findings(overview: &Overview) -> Vec<Finding> {
    let rack_of = |id: &NodeId| overview.nodes.get(id)?.registered.as_ref()?.rack.as_deref();
    let registered = overview
        .nodes
        .values()
        .filter_map(|node| node.registered.as_ref());
    let racks: BTreeSet<_> = registered.map(|node| node.rack.as_deref()).collect();
    let replicas = overview.quorum.iter().flat_map(|quorum| &quorum.replicas);
    let voters: Vec<_> = replicas
        .filter(|replica| replica.voter)
        .map(|replica| replica.node)
        .collect();
    let mut warnings = Vec::new();
    for rack in racks.iter().flatten().filter(|_| racks.len() > 1) {
        let is_inside = |id: &NodeId| rack_of(id) == Some(rack);
        let inside = voters.iter().filter(|id| is_inside(id)).count();
        let all = voters.len();
        // A quorum of fewer than three voters gets a separate warning.
        if all > 2 && 2 * inside >= all {
            warnings.push(cluster_finding(code::SINGLE_POINT_OF_FAILURE, format!("rack {rack:?} has {inside} of the \
                {all} voters, so its loss leaves the cluster without a controller; spread the voters over three \
                racks")));
        }
        let confined = overview.topics.iter().filter(|(_, topic)| {
            topic.partitions.values().any(|partition| {
                partition.replicas.len() > 1 && partition.replicas.iter().all(is_inside)
            })
        });
        let confined = some_of(confined.map(|(name, _)| name));
        if !confined.is_empty() {
            warnings.push(cluster_finding(
                code::SINGLE_POINT_OF_FAILURE,
                format!(
                    "rack {rack:?} has all replicas of \
                a partition of {confined}; `chronik cluster rebalance` spreads them"
                ),
            ));
        }
    }
    warnings
}
