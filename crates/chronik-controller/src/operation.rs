//! Cluster operations, which are requests to the controller, and the plans that the controller returns for them.

mod wire;

use std::collections::BTreeMap;

use chronik_types::{ChronikVersion, NodeId, PartitionId, TopicId};

use crate::error::ApiError;

/// An operation, with the disk usage that its plan is based on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operate {
    /// The operation to perform.
    pub operation: Operation,
    /// The disk usage that the nodes reported just before the request. It may be empty if the operation moves no data.
    pub usage: Usage,
    /// Whether to return the plan without applying it.
    pub dry_run: bool,
}

/// An operation requested by an operator or by the cluster itself. Operations are idempotent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Adds the node to the voters of the metadata quorum.
    AddVoter(NodeId),
    /// Removes the node from the voters of the metadata quorum.
    RemoveVoter(NodeId),
    /// Adds a node as a voter because the node's own settings list it as a voter. Does nothing if an operator has
    /// already decided whether the node votes.
    OfferVote(NodeId),
    /// Turns a node's maintenance mode on or off.
    Maintenance(NodeId, bool),
    /// Moves all replicas off a node.
    Drain(NodeId),
    /// Ends a drain or removal, and cancels its moves.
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
    /// Plans moves for replicas that are still left on draining nodes.
    ContinueDrains,
    /// Plans the missing replicas of the topics that grow with the cluster.
    GrowTopics,
    /// Sets the replication factor of every partition of each listed topic.
    SetReplicationFactor(Vec<(String, i16)>),
    /// Reassigns each listed partition to the given replicas.
    Reassign(Vec<(String, PartitionId, Vec<NodeId>)>),
    /// Evens out replicas, bytes and leaders.
    Rebalance {
        /// Fenced nodes whose replicas move to other nodes where possible.
        dead: Vec<NodeId>,
    },
    /// Cancels the moves of the listed partitions. A topic without partitions means all of its partitions, and an empty
    /// list means all moves.
    CancelMoves(Vec<(String, Vec<PartitionId>)>),
}

impl Operation {
    /// The operation's name in log messages.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::AddVoter(_) | Self::OfferVote(_) => "add-voter",
            Self::RemoveVoter(_) => "remove-voter",
            Self::Maintenance(_, true) => "maintenance-on",
            Self::Maintenance(_, false) => "maintenance-off",
            Self::Drain(_) | Self::ContinueDrains => "drain",
            Self::Undrain(_) => "undrain",
            Self::GrowTopics => "grow-topics",
            Self::RemoveNode(_) | Self::RemoveNodeAndShrink(_) => "remove-node",
            Self::RecreatePartitions { .. } => "recreate-partitions",
            Self::SetReplicationFactor(_) => "replication-factor",
            Self::Reassign(_) => "reassign",
            Self::Rebalance { .. } => "rebalance",
            Self::CancelMoves(_) => "cancel-moves",
        }
    }

    /// The node that the operation applies to, if any.
    #[must_use]
    pub const fn node(&self) -> Option<NodeId> {
        match self {
            Self::AddVoter(node)
            | Self::RemoveVoter(node)
            | Self::OfferVote(node)
            | Self::Maintenance(node, _)
            | Self::Drain(node)
            | Self::Undrain(node)
            | Self::RemoveNode(node)
            | Self::RemoveNodeAndShrink(node) => Some(*node),
            Self::ContinueDrains
            | Self::GrowTopics
            | Self::RecreatePartitions { .. }
            | Self::SetReplicationFactor(_)
            | Self::Reassign(_)
            | Self::Rebalance { .. }
            | Self::CancelMoves(_) => None,
        }
    }

    /// Returns the `chronik.version` level that the controller must support to decode this operation.
    #[must_use]
    pub const fn level(&self) -> ChronikVersion {
        match self {
            Self::GrowTopics => ChronikVersion::SafeDefaults,
            _ => ChronikVersion::Baseline,
        }
    }

    /// Whether the operation plans moves, and therefore needs [`Usage`].
    #[must_use]
    pub const fn moves_data(&self) -> bool {
        match self {
            Self::Drain(_)
            | Self::RemoveNode(_)
            | Self::RemoveNodeAndShrink(_)
            | Self::RecreatePartitions { .. }
            | Self::ContinueDrains
            | Self::GrowTopics
            | Self::SetReplicationFactor(_)
            | Self::Reassign(_)
            | Self::Rebalance { .. } => true,
            Self::AddVoter(_)
            | Self::RemoveVoter(_)
            | Self::OfferVote(_)
            | Self::Maintenance(..)
            | Self::Undrain(_)
            | Self::CancelMoves(_) => false,
        }
    }
}

/// Disk usage as the nodes reported it. It is not part of the metadata log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// The disks of the nodes that responded.
    pub disks: BTreeMap<NodeId, Disk>,
    /// The size of each partition in bytes. A partition without an entry counts as empty.
    pub sizes: BTreeMap<(TopicId, PartitionId), u64>,
}

/// The filesystem of a node's data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Disk {
    /// The total size in bytes.
    pub total: u64,
    /// The free bytes, not counting the disk space that the node keeps in reserve.
    pub usable: u64,
}

/// The effects of an operation, or the effects that it would have in a dry run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Plan {
    /// The error, if the operation was refused. In that case nothing was changed.
    pub refusal: Option<ApiError>,
    /// The moves that the operation adds or cancels.
    pub moves: Vec<Move>,
    /// The load of each node before and after the operation. Empty if the operation moves no data.
    pub nodes: Vec<NodeChange>,
    /// The partitions that the operation cannot handle.
    pub unplaced: Vec<Unplaced>,
}

/// One partition's move in a [`Plan`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The replicas before the move.
    pub from: Vec<NodeId>,
    /// The replicas after the move.
    pub to: Vec<NodeId>,
    /// The bytes to replicate: the partition's size times the number of new replicas.
    pub bytes: u64,
}

/// The effect of a [`Plan`] on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeChange {
    /// The node.
    pub node: NodeId,
    /// The node's current load.
    pub before: Load,
    /// The node's load once all moves are complete.
    pub after: Load,
    /// The node's disk usage once all moves are complete, if the node reported its disk.
    pub disk_after: Option<Disk>,
}

/// The replicas, leaders and bytes on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// The number of partition replicas.
    pub replicas: u32,
    /// The number of partitions for which the node is the preferred leader.
    pub leaders: u32,
    /// The total size of the node's replicas in bytes.
    pub bytes: u64,
}

/// A partition that an operation cannot handle.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unplaced {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// A human-readable reason.
    pub reason: String,
}

impl From<ApiError> for Plan {
    fn from(error: ApiError) -> Self {
        Self {
            refusal: Some(error),
            ..Self::default()
        }
    }
}

/// The result of advancing the planned moves by one step.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AdvanceMovesResult {
    /// The number of moves that completed.
    pub finished: u32,
    /// Nodes that were unregistered at the end of their removal.
    pub removed: Vec<NodeId>,
}
