//! Defines the goal of `--wait`: which moves belong to an operation, and whether the operation was completed or
//! cancelled.
//!
//! The cluster keeps no history of operations. A move that is no longer listed was either completed or cancelled, and
//! only the partition's current replicas show which.

use std::collections::BTreeMap;

use chronik_client::{DrainState, Move, MoveProgress, Operation, Operations, ReplicatedTopic};
use chronik_types::{NodeId, PartitionId};

/// The state that an operation leads to.
#[derive(Clone, Debug)]
pub(crate) enum Goal {
    /// The node has no replicas.
    Drained(NodeId),
    /// The node is not registered.
    Removed(NodeId),
    /// Each partition of the topic has this many replicas.
    ReplicationFactor(String, usize),
    /// These partitions of the topic have these replicas.
    Replicas(String, Vec<PartitionId>, Vec<NodeId>),
    /// The moves of the rebalance are complete.
    Rebalanced,
    /// All moves, drains and removals are complete.
    Idle,
}

impl Goal {
    /// Returns `None` for an operation that is complete as soon as it is accepted.
    pub(super) fn of(operation: &Operation) -> Option<Self> {
        match operation {
            Operation::Drain(node) => Some(Self::Drained(*node)),
            Operation::RemoveNode(node) | Operation::RemoveNodeAndShrink(node) => {
                Some(Self::Removed(*node))
            }
            Operation::SetReplicationFactor(topic, factor) => Some(Self::ReplicationFactor(
                topic.clone(),
                usize::from(factor.unsigned_abs()),
            )),
            Operation::Reassign {
                topic,
                partitions,
                replicas,
            } => Some(Self::Replicas(
                topic.clone(),
                partitions.clone(),
                replicas.clone(),
            )),
            Operation::Rebalance => Some(Self::Rebalanced),
            Operation::AddVoter(_)
            | Operation::RemoveVoter(_)
            | Operation::Maintenance(..)
            | Operation::Undrain(_)
            | Operation::RecreatePartitions { .. }
            | Operation::CancelMoves(..)
            | Operation::CancelAllMoves => None,
        }
    }

    /// Whether a move has to end before the goal is reached.
    pub(super) fn includes(&self, progress: &MoveProgress) -> bool {
        let planned = &progress.planned;
        match self {
            Self::Drained(node) | Self::Removed(node) => planned.from.contains(node),
            Self::ReplicationFactor(topic, _) => planned.topic == *topic,
            Self::Replicas(topic, partitions, _) => {
                planned.topic == *topic && partitions.contains(&planned.partition)
            }
            Self::Rebalanced => progress.is_rebalance(),
            Self::Idle => true,
        }
    }

    /// Whether a node's drain or removal has to end before the goal is reached.
    pub(super) fn includes_node(&self, id: NodeId) -> bool {
        match self {
            Self::Drained(node) | Self::Removed(node) => *node == id,
            Self::ReplicationFactor(..) | Self::Replicas(..) | Self::Rebalanced => false,
            Self::Idle => true,
        }
    }

    /// Fails if the node's drain or removal was cancelled.
    pub(super) fn check_node(&self, operations: &Operations) -> Result<(), String> {
        let drain = |node| operations.nodes.get(node).map(|node| node.drain);
        match self {
            Self::Drained(node) if drain(node) == Some(DrainState::Off) => {
                Err(format!("the drain of node {node} was cancelled"))
            }
            Self::Removed(node) if drain(node).is_some_and(|d| d != DrainState::Removing) => {
                Err(format!("the removal of node {node} was cancelled"))
            }
            _ => Ok(()),
        }
    }

    /// Fails if moves were cancelled. Called after all moves have ended; `ended` holds the moves that the polls
    /// observed.
    pub(super) fn check_replicas<'a>(
        &self,
        ended: impl Iterator<Item = &'a Move>,
        topics: &BTreeMap<String, ReplicatedTopic>,
    ) -> Result<(), String> {
        let partitions = |topic: &String| match topics.get(topic) {
            Some(topic) => Ok(topic.partitions.iter()),
            None => Err(format!("topic {topic} was deleted")),
        };
        let cancelled: Vec<_> = match self {
            // The controller replans a node's moves until the node has no replicas, so a cancelled move is no failure.
            Self::Drained(_) | Self::Removed(_) => Vec::new(),
            Self::ReplicationFactor(topic, factor) => partitions(topic)?
                .filter(|(_, partition)| partition.replicas.len() != *factor)
                .map(|(id, _)| (topic, *id))
                .collect(),
            Self::Replicas(topic, ids, replicas) => partitions(topic)?
                .filter(|(id, partition)| ids.contains(id) && partition.replicas != *replicas)
                .map(|(id, _)| (topic, *id))
                .collect(),
            Self::Rebalanced | Self::Idle => ended
                .filter(|planned| is_reverted(planned, topics))
                .map(|planned| (&planned.topic, planned.partition))
                .collect(),
        };
        match cancelled.as_slice() {
            [] => Ok(()),
            [(topic, id)] => Err(format!("the move of {topic}-{id} was cancelled")),
            [(topic, id), others @ ..] => Err(format!(
                "the moves of {topic}-{id} and {} more were cancelled",
                others.len()
            )),
        }
    }

    pub(super) fn reached(&self) -> String {
        match self {
            Self::Drained(node) => format!("node {node} is drained"),
            Self::Removed(node) => format!("node {node} is removed"),
            Self::ReplicationFactor(topic, factor) => {
                format!("topic {topic} has replication factor {factor}")
            }
            Self::Replicas(topic, ..) => format!("the reassignment of {topic} is complete"),
            Self::Rebalanced => "the rebalance is complete".to_owned(),
            Self::Idle => "all moves are complete".to_owned(),
        }
    }

    pub(super) fn cancel_command(&self) -> String {
        match self {
            Self::Drained(node) | Self::Removed(node) => format!("chronik cluster undrain {node}"),
            Self::ReplicationFactor(topic, _) | Self::Replicas(topic, ..) => {
                format!("chronik cluster moves --cancel --topic {topic}")
            }
            Self::Rebalanced | Self::Idle => "chronik cluster moves --cancel".to_owned(),
        }
    }
}

/// Whether the partition of a move is back on its original replicas. Merely missing the planned target does not count,
/// because the controller may change a move's target, for example when a node is removed.
fn is_reverted(planned: &Move, topics: &BTreeMap<String, ReplicatedTopic>) -> bool {
    let topic = topics.get(&planned.topic);
    let partition = topic.and_then(|topic| topic.partitions.get(&planned.partition));
    partition.is_some_and(|partition| {
        let replicas = &partition.replicas;
        *replicas != planned.to
            && replicas.len() == planned.from.len()
            && replicas.iter().all(|node| planned.from.contains(node))
    })
}

#[cfg(test)]
mod tests {
    use chronik_client::ReplicatedPartition;

    use super::*;

    fn ids(nodes: &[i32]) -> Vec<NodeId> {
        nodes.iter().copied().map(NodeId::new).collect()
    }

    #[test]
    fn the_replicas_at_the_end_say_whether_a_move_was_cancelled() {
        let topic = "t".to_owned();
        let id = PartitionId::new(0);
        let planned = Move {
            topic: topic.clone(),
            partition: id,
            from: ids(&[1, 2]),
            to: ids(&[1, 3, 4]),
            bytes: 0,
        };
        let goals = [
            Goal::Rebalanced,
            Goal::ReplicationFactor(topic.clone(), 3),
            Goal::Replicas(topic.clone(), vec![id], planned.to.clone()),
        ];
        let reached = |topics| {
            let check = |goal: &Goal| goal.check_replicas([&planned].into_iter(), &topics);
            goals.each_ref().map(|goal| check(goal).is_ok())
        };
        let with = |replicas: &[i32]| {
            let partition = ReplicatedPartition {
                replicas: ids(replicas),
                ..ReplicatedPartition::default()
            };
            let known = ReplicatedTopic {
                internal: false,
                partitions: [(id, partition)].into(),
            };
            BTreeMap::from([(topic.clone(), known)])
        };
        assert_eq!(reached(with(&[1, 3, 4])), [true, true, true]);
        assert_eq!(reached(with(&[2, 1])), [false, false, false]);
        assert_eq!(reached(with(&[1, 3, 5])), [true, true, false]);
        assert_eq!(reached(BTreeMap::new()), [true, false, false]);
    }
}
