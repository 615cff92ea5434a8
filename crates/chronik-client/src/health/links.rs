//! Reports faulty links between nodes, nodes that are cut off from the controller, and nodes that have stepped aside. A
//! node steps aside when it has a failed link or a faulty disk. It then gives up its leaderships and leaves the
//! ISRs, except in partitions that need it.

use chronik_findings::{Finding, Severity, code};
use chronik_types::{AsideCause, NodeId};

use super::{Node, Overview, cluster_finding};
use crate::FaultyLink;

/// The maximum number of faulty links that the text output lists. The failure of a whole zone breaks more links than a
/// user can read through. The JSON output lists all of them.
const LINKS_NAMED: usize = 12;

impl Overview {
    /// The faulty links, each with its source node. Links to a node that is down or starting add no information, and
    /// are left out.
    pub(super) fn faulty_links(&self) -> impl Iterator<Item = (NodeId, &FaultyLink)> {
        let is_up =
            |node: &Node| node.not_ready.is_none() && (!node.is_silent() || self.is_serving(node));
        let images = self
            .nodes
            .keys()
            .filter_map(|id| Some((*id, self.image_of(*id)?)));
        let links = images.flat_map(|(id, image)| image.links.iter().map(move |link| (id, link)));
        links.filter(move |(_, link)| self.nodes.get(&link.peer).is_some_and(is_up))
    }

    pub(super) fn has_only_running_nodes(&self) -> bool {
        self.nodes.keys().all(|id| self.image_of(*id).is_some())
    }

    /// Whether the cluster has an active controller and the node is unfenced. Together, these show that the controller
    /// receives the node's heartbeats.
    fn is_serving(&self, node: &Node) -> bool {
        self.quorum.is_ok()
            && node
                .registered
                .as_ref()
                .is_some_and(|registered| !registered.fenced)
    }

    /// Whether this client cannot reach the node, although the node is active in its cluster. This is true only if the
    /// client can reach other nodes at their advertised addresses.
    pub(super) fn is_lost_to_clients(&self, node: &Node) -> bool {
        node.is_silent() && node.not_ready.is_none() && self.is_serving(node) && self.is_chronik()
    }
}

pub(super) fn findings(overview: &Overview) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (is_problem, severity) in [(true, Severity::Problem), (false, Severity::Warning)] {
        let mut add =
            |cause| findings.push(cluster_finding(code::LINK_FAULT, cause).with_severity(severity));
        let mut links = overview
            .faulty_links()
            .filter(|(_, link)| link.is_problem == is_problem);
        for (from, link) in links.by_ref().take(LINKS_NAMED) {
            let FaultyLink {
                peer,
                address,
                reason,
                detail,
                ..
            } = link;
            add(format!(
                "the link from node {from} to node {peer} at {address} has a fault ({reason}): {detail}"
            ));
        }
        let more = links.count();
        if more > 0 {
            add(format!("further links with a fault: {more}"));
        }
    }
    findings
}

/// A node's connectivity problems, each phrased to follow the words "node N".
pub(super) fn node_problems(id: NodeId, node: &Node, overview: &Overview) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(name) = overview
        .state_of(id)
        .and_then(|state| state.aside_cause.as_ref())
    {
        let cause = AsideCause::ALL
            .into_iter()
            .find(|cause| cause.name() == name);
        let because = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        problems.push(format!("has stepped aside ({name}{because})"));
    }
    if overview.quorum.is_ok()
        && node.not_ready.is_none()
        && overview.image_of(id).is_some_and(|image| image.is_cut_off)
    {
        problems.push("gets no metadata from the controller".to_owned());
    }
    if let Some(Err(why)) = &node.image
        && overview.is_lost_to_clients(node)
    {
        problems.push(format!(
            "did not respond to this command, so clients here cannot use it either: {why}"
        ));
    }
    problems
}
