//! Queries of the image about operations in progress.

use chronik_types::{DirectoryId, NodeId, PartitionId, TopicId};

use super::{BrokerRegistration, MetadataImage};
use crate::intent::{Drain, NodeIntent, PlannedMove};
use crate::record::{MetadataRecord, PartitionRegistration};

impl MetadataImage {
    /// The state that operators have requested for a node.
    #[must_use]
    pub fn node_intent(&self, node: NodeId) -> NodeIntent {
        self.intents.get(&node).copied().unwrap_or_default()
    }

    /// The nodes for which operators have requested a state other than the default.
    pub fn node_intents(&self) -> impl Iterator<Item = (NodeId, NodeIntent)> {
        self.intents.iter().map(|(node, intent)| (*node, *intent))
    }

    /// The nodes that are being drained or removed.
    pub fn draining_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.node_intents()
            .filter(|(_, intent)| matches!(intent.drain, Drain::Draining | Drain::Removing))
            .map(|(node, _)| node)
    }

    /// Whether this directory was removed from the cluster with its node.
    #[must_use]
    pub fn is_removed(&self, node: NodeId, directory: DirectoryId) -> bool {
        self.node_intent(node).drain == Drain::Removed(directory)
    }

    /// The active brokers that may get new replicas.
    pub fn brokers_for_replicas(&self) -> impl Iterator<Item = &BrokerRegistration> {
        self.brokers()
            .filter(|broker| broker.is_active() && self.node_intent(broker.node).takes_replicas())
    }

    /// The queued or running move of a partition. A reassignment that Kafka's API started is not a planned move.
    #[must_use]
    pub fn planned_move(&self, topic: TopicId, partition: PartitionId) -> Option<&PlannedMove> {
        self.moves.get(&(topic, partition))
    }

    /// All planned moves, in the order in which they start.
    pub fn planned_moves(&self) -> impl Iterator<Item = (TopicId, PartitionId, &PlannedMove)> {
        let moves = self.moves.iter();
        moves.map(|((topic, partition), planned)| (*topic, *partition, planned))
    }

    /// How many planned moves there are.
    #[must_use]
    pub fn planned_move_count(&self) -> usize {
        self.moves.len()
    }

    /// The replicas that a partition has once its planned move or reassignment is complete.
    #[must_use]
    pub fn final_replicas<'a>(
        &'a self,
        topic: TopicId,
        partition: PartitionId,
        state: &'a PartitionRegistration,
    ) -> &'a [NodeId] {
        let planned = self.planned_move(topic, partition);
        planned.map_or_else(|| state.target_replicas(), |planned| &planned.target)
    }

    /// Whether a draining node has a replica that no planned move or reassignment removes.
    #[must_use]
    pub fn has_unplanned_drain(&self) -> bool {
        let holds_replicas = |node: &NodeId| self.replica_count(*node) > 0;
        let draining: Vec<_> = self.draining_nodes().filter(holds_replicas).collect();
        !draining.is_empty()
            && self.topics().any(|topic| {
                topic.partitions().any(|(id, state)| {
                    let replicas = self.final_replicas(topic.id, id, state);
                    replicas.iter().any(|node| draining.contains(node))
                })
            })
    }

    pub(crate) fn brokers_in_maintenance(&self) -> impl Iterator<Item = NodeId> {
        let intents = self.node_intents();
        intents.filter_map(|(node, intent)| intent.maintenance.then_some(node))
    }

    /// The records that restore all intents and planned moves, for a snapshot.
    pub(crate) fn intent_records(&self) -> Vec<MetadataRecord> {
        let intents = self.node_intents();
        let intents =
            intents.map(|(node, intent)| MetadataRecord::NodeIntentChanged { node, intent });
        let moves = self.planned_moves();
        let moves = moves.map(|(topic, partition, planned)| MetadataRecord::MovePlanned {
            topic,
            partition,
            planned: Some(planned.clone()),
        });
        intents.chain(moves).collect()
    }
}
