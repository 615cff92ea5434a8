//! How many failures the metadata quorum tolerates.

use std::collections::BTreeSet;

use chronik_findings::{Finding, code};
use chronik_types::NodeId;
use chronik_types::words::counted;

use super::UNRESPONSIVE_AFTER;
use super::cluster_finding;
use super::overview::Overview;

/// The voters of a quorum that has a leader.
#[derive(Clone, Copy, Debug)]
pub struct Voters {
    pub count: usize,
    down: usize,
}

impl Voters {
    pub fn of(overview: &Overview) -> Option<Self> {
        let replicas = overview.quorum.as_ref().ok()?.replicas.iter();
        let voters = replicas.filter(|replica| replica.voter);
        Some(Self {
            count: voters.clone().count(),
            down: voters.filter(|voter| overview.is_down(voter)).count(),
        })
    }

    /// How many further voters may fail before the majority is lost.
    pub const fn failures_tolerated(self) -> usize {
        (self.count - self.down).saturating_sub(self.count / 2 + 1)
    }

    pub fn text(self) -> String {
        let down = match self.down {
            0 => String::new(),
            down => format!(", {down} down"),
        };
        let failures = counted(self.failures_tolerated(), "failure");
        format!(
            "{}{down}, tolerates {failures}",
            counted(self.count, "voter")
        )
    }
}

/// Warns if a cluster of several nodes has so few voters that its quorum cannot tolerate a single failure.
pub(super) fn single_point_of_failure(overview: &Overview) -> Option<Finding> {
    let voters = Voters::of(overview)?.count;
    let nodes = overview.nodes.values();
    let brokers = nodes.filter(|node| node.registered.is_some()).count();
    if brokers < 2 || voters > 2 {
        return None;
    }
    let advice = match (overview.is_chronik(), promotion(overview), brokers) {
        (false, ..) => String::new(),
        (true, Some(promotion), _) => format!("; {promotion}"),
        (true, None, 2) => {
            "; add a third node, and make all three voters with `chronik cluster add-voter`".into()
        }
        (true, None, _) => "; make three nodes voters with `chronik cluster add-voter`".into(),
    };
    Some(cluster_finding(
        code::SINGLE_POINT_OF_FAILURE,
        format!(
            "single point of failure: the metadata quorum has {}, so the loss of one leaves the cluster without a \
             controller{advice}",
            counted(voters, "voter")
        ),
    ))
}

/// Names the nodes that will become voters automatically, if at least one of them is running.
fn promotion(overview: &Overview) -> Option<String> {
    let node = |id: &NodeId| overview.nodes.get(id);
    let intended = |id: &NodeId| Some(&node(id)?.image.as_ref()?.as_ref().ok()?.intended_voters);
    let replica = |id: &NodeId| node(id)?.replica.as_ref();
    let mut pending = BTreeSet::new();
    pending.extend(
        overview
            .nodes
            .keys()
            .filter_map(intended)
            .flatten()
            .copied(),
    );
    // A node offers to become a voter only if its own settings list it as a voter.
    pending.retain(|id| intended(id).is_none_or(|own| own.contains(id)));
    pending.retain(|id| replica(id).is_none_or(|replica| !replica.voter));
    let is_running = |id: &NodeId| {
        let heard_ago = replica(id).and_then(|replica| replica.heard_ago);
        intended(id).is_some() || heard_ago.is_some_and(|ago| ago <= UNRESPONSIVE_AFTER)
    };
    if !pending.iter().any(is_running) {
        return None;
    }
    let text = |id: &NodeId| {
        if is_running(id) {
            format!("node {id} is being promoted to a voter")
        } else {
            format!("node {id} becomes a voter once it runs")
        }
    };
    let texts: Vec<_> = pending.iter().map(text).collect();
    Some(texts.join(", and "))
}
