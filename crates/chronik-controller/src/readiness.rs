//! Read-only queries about cluster operations: whether a node may be stopped, whether it has caught up, and why a move
//! makes no progress.

use std::collections::BTreeSet;

use chronik_types::{NodeId, PartitionId};

use crate::image::{MetadataImage, TopicImage};
use crate::record::PartitionRegistration;

/// The maximum number of partitions that one reason lists by name.
const NAMED_MAX: usize = 5;

impl MetadataImage {
    /// Returns the reasons why it is unsafe to stop `node` now, or an empty list if it is safe. `is_up` reports whether
    /// another node responds, because the metadata reflects a failed node only after a session timeout.
    pub fn restart_blockers(
        &self,
        node: NodeId,
        voters: &BTreeSet<NodeId>,
        is_up: &dyn Fn(NodeId) -> bool,
    ) -> Vec<String> {
        let stays = |other: &&NodeId| **other != node && is_up(**other);
        let mut blockers = Vec::new();
        let running = voters.iter().filter(stays).count();
        let majority = voters.len() / 2 + 1;
        if voters.contains(&node) && running < majority {
            blockers.push(format!(
                "the metadata quorum needs {majority} of its {} voter(s), and {running} would be running",
                voters.len()
            ));
        }
        let mut count = 0;
        let mut named = Vec::new();
        for topic in self.live_topics() {
            for (id, state) in topic.partitions() {
                if state.isr.contains(&node)
                    && state.isr.iter().filter(stays).count() < self.min_isr(&topic.name, state)
                {
                    count += 1;
                    named.extend((count <= NAMED_MAX).then(|| format!("{}-{id}", topic.name)));
                }
            }
        }
        if count > 0 {
            let more = if count > NAMED_MAX { ", ..." } else { "" };
            blockers.push(format!(
                "{count} partition(s) would be below min.insync.replicas: {}{more}",
                named.join(", ")
            ));
        }
        blockers
    }

    /// Counts the node's replicas that are outside the ISR of a partition that has a leader. Replicas that are still
    /// being added do not count.
    #[must_use]
    pub fn out_of_sync_replicas(&self, node: NodeId) -> usize {
        let states = self.topics().flat_map(TopicImage::partitions);
        let lags = |state: &PartitionRegistration| {
            state.replicas.contains(&node)
                && state.leader.is_some()
                && !state.isr.contains(&node)
                && !state.adding.contains(&node)
        };
        states.filter(|(_, state)| lags(state)).count()
    }

    /// Returns the reason why a partition's move cannot complete in the current state, or `None` if the move just needs
    /// more time.
    #[must_use]
    pub fn move_stall(
        &self,
        topic: &TopicImage,
        id: PartitionId,
        state: &PartitionRegistration,
    ) -> Option<String> {
        if state.leader.is_none() {
            return Some(
                "the partition has no leader; `chronik cluster status` names the next step"
                    .to_owned(),
            );
        }
        let former = state.former_replicas();
        let target = self.final_replicas(topic.id, id, state);
        let awaited = target.iter().filter(|node| !state.isr.contains(node));
        // New replicas that are out of sync are checked first. An existing replica that stays assigned counts as
        // blocking the move only once all new replicas are in sync.
        let (new, staying): (Vec<_>, Vec<_>) = awaited.partition(|node| !former.contains(node));
        let awaited = match (new.is_empty(), state.reassignment.is_some()) {
            (false, _) => new,
            (true, true) => staying,
            (true, false) => Vec::new(),
        };
        awaited
            .into_iter()
            .find_map(|node: &NodeId| match self.broker(*node) {
                Some(broker) if broker.is_active() && broker.is_healthy() => None,
                Some(broker) if broker.is_active() && broker.aside.is_some() => {
                    Some(format!("node {node} has stepped aside"))
                }
                Some(broker) if broker.is_active() && !broker.disk_full => {
                    Some(format!("the disk of node {node} has a fault"))
                }
                Some(broker) if broker.is_active() => {
                    Some(format!("the disk of node {node} is full"))
                }
                Some(_) | None => Some(format!(
                    "node {node} is down; start it, or run `chronik cluster remove-node {node}`"
                )),
            })
    }
}
