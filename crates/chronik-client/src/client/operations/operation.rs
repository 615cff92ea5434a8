//! The request and the response of OperateCluster: an operation and its plan.

use chronik_protocol::ApiKey;
use chronik_protocol::generated as m;
use chronik_protocol::generated::operate_cluster_request::{OperatedPartition, OperatedTopic};
use chronik_types::{ErrorCode, NodeId, PartitionId};

use super::super::status::nodes;
use crate::{ClientError, NodeDisk};

/// A change that the controller records and carries out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Makes a node a voter of the metadata quorum.
    AddVoter(NodeId),
    /// Makes a voter an observer.
    RemoveVoter(NodeId),
    /// Turns a node's maintenance mode on or off.
    Maintenance(NodeId, bool),
    /// Moves all replicas off a node.
    Drain(NodeId),
    /// Ends a node's drain or removal.
    Undrain(NodeId),
    /// Drains a node, removes it from the voters and unregisters it.
    RemoveNode(NodeId),
    /// Like [`Self::RemoveNode`], but drops any replica that cannot be placed on another node.
    RemoveNodeAndShrink(NodeId),
    /// Assigns new, empty replicas to the partitions whose replicas are all on lost nodes.
    RecreatePartitions {
        /// The nodes whose data is lost.
        lost: Vec<NodeId>,
        /// The topics to recreate partitions in. An empty list means all topics.
        topics: Vec<String>,
    },
    /// Sets the replication factor of every partition of a topic.
    SetReplicationFactor(String, i16),
    /// Reassigns several partitions of a topic to the same replicas.
    Reassign {
        /// The topic.
        topic: String,
        /// The partitions to move.
        partitions: Vec<PartitionId>,
        /// The target replicas, preferred leader first.
        replicas: Vec<NodeId>,
    },
    /// Evens out replicas, bytes and leaders.
    Rebalance,
    /// Cancels the moves of these partitions of a topic, or of the whole topic if none is listed.
    CancelMoves(String, Vec<PartitionId>),
    /// Cancels all moves and unfinished drains.
    CancelAllMoves,
}

impl Operation {
    /// The node that the operation applies to, if any.
    pub const fn node(&self) -> Option<NodeId> {
        match self {
            Self::AddVoter(node)
            | Self::RemoveVoter(node)
            | Self::Maintenance(node, _)
            | Self::Drain(node)
            | Self::Undrain(node)
            | Self::RemoveNode(node)
            | Self::RemoveNodeAndShrink(node) => Some(*node),
            Self::SetReplicationFactor(..)
            | Self::RecreatePartitions { .. }
            | Self::Reassign { .. }
            | Self::Rebalance
            | Self::CancelMoves(..)
            | Self::CancelAllMoves => None,
        }
    }

    pub(super) fn request(&self, validate_only: bool, timeout_ms: i32) -> m::OperateClusterRequest {
        let topic = |name: &str, replication_factor, ids: &[PartitionId], replicas: &[NodeId]| {
            let partition = |id: &PartitionId| OperatedPartition {
                index: id.get(),
                replicas: replicas.iter().map(|node| node.get()).collect(),
            };
            vec![OperatedTopic {
                name: name.into(),
                replication_factor,
                partitions: ids.iter().map(partition).collect(),
            }]
        };
        let (operation, topics) = match self {
            Self::AddVoter(_) => (1, Vec::new()),
            Self::RemoveVoter(_) => (2, Vec::new()),
            Self::Maintenance(_, true) => (3, Vec::new()),
            Self::Maintenance(_, false) => (4, Vec::new()),
            Self::Drain(_) => (5, Vec::new()),
            Self::Undrain(_) => (6, Vec::new()),
            Self::RemoveNode(_) => (7, Vec::new()),
            Self::SetReplicationFactor(name, factor) => (8, topic(name, *factor, &[], &[])),
            Self::Reassign {
                topic: name,
                partitions,
                replicas,
            } => (9, topic(name, -1, partitions, replicas)),
            Self::Rebalance => (10, Vec::new()),
            Self::CancelMoves(name, partitions) => (11, topic(name, -1, partitions, &[])),
            Self::CancelAllMoves => (11, Vec::new()),
            Self::RemoveNodeAndShrink(_) => (12, Vec::new()),
            Self::RecreatePartitions { topics, .. } => {
                let topics = topics.iter().flat_map(|name| topic(name, -1, &[], &[]));
                (13, topics.collect())
            }
        };
        let lost_nodes = match self {
            Self::RecreatePartitions { lost, .. } => lost.iter().map(|node| node.get()).collect(),
            _ => Vec::new(),
        };
        m::OperateClusterRequest {
            operation,
            node_id: self.node().map_or(-1, NodeId::get),
            topics,
            validate_only,
            timeout_ms,
            lost_nodes,
        }
    }
}

/// The effects of an operation, or the effects that it would have in a dry run.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Plan {
    /// The error, if the operation was refused. In that case nothing was changed.
    pub refusal: Option<ClientError>,
    /// The moves that the operation adds or cancels.
    pub moves: Vec<Move>,
    /// The load of each node before and after the operation. Empty if the operation moves no data.
    pub nodes: Vec<PlannedNode>,
    /// The partitions that the operation cannot handle.
    pub unplaced: Vec<Unplaced>,
}

/// A change of one partition's replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The replicas before the move.
    pub from: Vec<NodeId>,
    /// The replicas after the move.
    pub to: Vec<NodeId>,
    /// The bytes to replicate.
    pub bytes: u64,
}

/// The effect of a plan on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedNode {
    /// The node.
    pub node: NodeId,
    /// The node's current load.
    pub before: NodeLoad,
    /// The node's load once all moves are complete.
    pub after: NodeLoad,
    /// The node's disk usage once all moves are complete, if the node reported its disk.
    pub disk_after: Option<NodeDisk>,
}

/// The replicas, leaders and bytes on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeLoad {
    /// The number of partition replicas.
    pub replicas: u64,
    /// The number of partitions for which the node is the preferred leader.
    pub leaders: u64,
    /// The total size of the node's replicas in bytes.
    pub bytes: u64,
}

/// A partition that an operation cannot handle.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unplaced {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// A human-readable reason.
    pub reason: String,
}

impl Plan {
    /// Converts a response to a plan. NOT_CONTROLLER and REQUEST_TIMED_OUT are returned as errors, because the request
    /// may be retried in those cases. Any other error code is a final refusal, even if other APIs treat that code as
    /// retriable.
    pub(super) fn read(response: m::OperateClusterResponse) -> Result<Self, ClientError> {
        let message = response.error_message.as_deref();
        let checked = ClientError::check(ApiKey::OperateCluster, "", response.error_code, message);
        let refusal = match checked {
            Ok(()) => None,
            Err(error) => match error.code() {
                Some(ErrorCode::NotController | ErrorCode::RequestTimedOut) => return Err(error),
                _ => Some(error),
            },
        };
        let moves = response.moves.into_iter().map(|planned| Move {
            topic: planned.topic.to_string(),
            partition: PartitionId::new(planned.partition),
            from: nodes(planned.from),
            to: nodes(planned.to),
            bytes: count(planned.bytes),
        });
        let unplaced = response.unplaced.into_iter().map(|unplaced| Unplaced {
            topic: unplaced.topic.to_string(),
            partition: PartitionId::new(unplaced.partition),
            reason: unplaced.reason.to_string(),
        });
        Ok(Self {
            refusal,
            moves: moves.collect(),
            nodes: response.nodes.iter().map(PlannedNode::read).collect(),
            unplaced: unplaced.collect(),
        })
    }
}

impl PlannedNode {
    fn read(node: &m::operate_cluster_response::PlannedNode) -> Self {
        let total = u64::try_from(node.disk_total_bytes).ok();
        Self {
            node: NodeId::new(node.node_id),
            before: NodeLoad {
                replicas: count(node.replicas_before),
                leaders: count(node.leaders_before),
                bytes: count(node.bytes_before),
            },
            after: NodeLoad {
                replicas: count(node.replicas_after),
                leaders: count(node.leaders_after),
                bytes: count(node.bytes_after),
            },
            disk_after: total.map(|total| NodeDisk {
                total,
                usable: count(node.disk_usable_bytes_after),
            }),
        }
    }
}

/// Converts a count from the wire. A negative count means unknown and becomes 0, so that it does not affect a sum.
pub(super) fn count(value: impl Into<i64>) -> u64 {
    u64::try_from(value.into()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_controller_and_a_timeout_are_worth_a_retry() {
        let read = |code: ErrorCode| {
            Plan::read(m::OperateClusterResponse {
                error_code: code.code(),
                ..Default::default()
            })
        };
        for code in [ErrorCode::NotController, ErrorCode::RequestTimedOut] {
            assert!(read(code).unwrap_err().is_retriable(), "{code}");
        }
        let retriable_elsewhere = ErrorCode::UnknownTopicOrPartition;
        let refusal = read(retriable_elsewhere).unwrap().refusal.unwrap();
        assert_eq!(refusal.code(), Some(retriable_elsewhere));
        assert_eq!(read(ErrorCode::None), Ok(Plan::default()));
    }
}
