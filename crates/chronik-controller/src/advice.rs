//! The next step for an operator whose cluster has nodes that are down.
//!
//! Advice for partitions without a leader comes first, because no replica can be moved without a leader. Each advised
//! command either succeeds or fails with an error that names the next step. So following the advice repeatedly ends in
//! a healthy cluster, which `controller/tests/losses.rs` tests. Out of scope: a cluster without a controller, which
//! needs a recovery first.

use std::collections::BTreeSet;

use chronik_types::{CollectBTree, NodeId};

use crate::image::{MetadataImage, TopicImage};
use crate::intent::Drain;

impl MetadataImage {
    /// The operator's next step, with its command in backticks. Returns `None` if no node is down, or if only waiting
    /// helps.
    #[must_use]
    pub fn advice(&self, voters: &BTreeSet<NodeId>) -> Option<String> {
        self.offline_advice()
            .or_else(|| self.removal_advice(voters))
    }

    /// The advice for partitions without a leader.
    pub(crate) fn offline_advice(&self) -> Option<String> {
        let mut lost = 0;
        let mut holders = BTreeSet::new();
        let mut behind = 0;
        let mut emptied = 0;
        let mut emptied_nodes = BTreeSet::new();
        let states = self.live_topics().flat_map(TopicImage::partitions);
        for (_, state) in states.filter(|(_, state)| state.leader.is_none()) {
            if state
                .awaited_node()
                .is_some_and(|node| self.is_active(node))
            {
                emptied += 1;
                emptied_nodes.extend(state.awaited_node());
            } else if state.replicas.iter().any(|node| self.is_active(*node)) {
                // A partition with a running ELR member needs no advice, because that replica is about to be elected.
                behind += usize::from(!state.elr.iter().any(|node| self.is_active(*node)));
            } else {
                lost += 1;
                holders.extend(state.replicas.iter().copied());
            }
        }
        // Report partitions without a running replica first, because the unclean election that is advised below covers
        // all partitions and would fail for these.
        if lost > 0 {
            let holders = ids(&holders);
            return Some(format!(
                "{lost} partition(s) have no running replica; start node(s) {holders} with their data, or \
                 if that is gone for good, recreate the partitions without records: `chronik cluster \
                 recreate-partitions --lost-nodes {holders}`"
            ));
        }
        if emptied > 0 {
            let nodes = ids(&emptied_nodes);
            return Some(format!(
                "node(s) {nodes} started without the data directory that has the only replica of {emptied} \
                 partition(s); mount its volume and restart the node, or if it is gone for good, recreate the \
                 partitions without records: `chronik cluster recreate-partitions --lost-nodes {nodes}`"
            ));
        }
        (behind > 0).then(|| {
            format!(
                "{behind} offline partition(s) have only running replicas that may lack records; start \
                 every node that still has its data, and if they stay offline, run `chronik cluster \
                 elect-leaders --unclean`, which gives up the records that no running replica has"
            )
        })
    }

    /// The advice for a cluster in which every running node is being drained or removed.
    pub(crate) fn undrain_advice(&self) -> Option<String> {
        let draining = self.draining_nodes().find(|node| self.is_active(*node));
        let node = draining.filter(|_| self.brokers_for_replicas().next().is_none())?;
        Some(format!(
            "no running node takes replicas, so add a node or run `chronik cluster undrain {node}`"
        ))
    }

    fn removal_advice(&self, voters: &BTreeSet<NodeId>) -> Option<String> {
        let brokers = self.brokers().map(|broker| broker.node);
        let known = brokers.chain(voters.iter().chain(self.replica_counts.keys()).copied());
        let down: BTreeSet<_> = known.filter(|node| !self.is_active(*node)).collect_btree();
        let stays = |node: &NodeId| self.node_intent(*node).drain != Drain::Removing;
        let awaited: BTreeSet<_> = down.iter().copied().filter(stays).collect_btree();
        if let Some(first) = awaited.first() {
            return Some(format!(
                "start node(s) {} again, with an empty data directory if the disk is lost; a node that \
                 will not return is removed with `chronik cluster remove-node {first}`",
                ids(&awaited)
            ));
        }
        let stuck = down
            .iter()
            .find(|node| self.has_unplanned_replica(**node))?;
        Some(format!(
            "the removal of node {stuck} cannot place all replicas; `chronik cluster remove-node \
             {stuck}` says why"
        ))
    }

    fn has_unplanned_replica(&self, node: NodeId) -> bool {
        self.topics().any(|topic| {
            let mut partitions = topic.partitions();
            partitions.any(|(id, state)| self.final_replicas(topic.id, id, state).contains(&node))
        })
    }
}

/// Joins node ids with commas, as the command line expects them.
pub(crate) fn ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let ids: Vec<_> = nodes.into_iter().map(ToString::to_string).collect();
    ids.join(",")
}
