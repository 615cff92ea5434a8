//! Cluster operations as requests to the controller, and the plans that it answers with.

mod wire;

use std::collections::BTreeMap;

use chronik_types::{ChronikVersion, NodeId, PartitionId, TopicId};

use crate::error::ApiError;

/// An operation, with the disk usage that its plan is based on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operate {
    /// What to do.
    pub operation: Operation,
    /// What the nodes reported just before. It may be empty if the operation moves no data.
    pub usage: Usage,
    /// Whether to plan only.
    pub dry_run: bool,
}

/// What an operator, or the cluster itself, asks for. Repeating an operation changes nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// The node is to vote in the metadata quorum.
    AddVoter(NodeId),
    /// The node is not to vote.
    RemoveVoter(NodeId),
    /// The node's own settings list it as a voter. It becomes one unless an operator has decided.
    OfferVote(NodeId),
    /// Turns a node's maintenance mode on or off.
    Maintenance(NodeId, bool),
    /// Moves all replicas off a node.
    Drain(NodeId),
    /// Ends a drain or removal, and cancels its moves.
    Undrain(NodeId),
    /// Drains a node, takes its vote away and unregisters it.
    RemoveNode(NodeId),
    /// As [`Self::RemoveNode`], but a replica that no other node can take is dropped.
    RemoveNodeAndShrink(NodeId),
    /// Gives partitions whose replicas are all on lost nodes new, empty replicas.
    RecreatePartitions {
        /// The nodes whose data is lost.
        lost: Vec<NodeId>,
        /// The topics; all if there is none.
        topics: Vec<String>,
    },
    /// Plans moves for replicas that are still left on draining nodes.
    ContinueDrains,
    /// Gives every partition of these topics this number of replicas.
    SetReplicationFactor(Vec<(String, i16)>),
    /// Gives partitions these replicas.
    Reassign(Vec<(String, PartitionId, Vec<NodeId>)>),
    /// Evens out replicas, bytes and leaders.
    Rebalance {
        /// Fenced nodes whose replicas move to other nodes where possible.
        dead: Vec<NodeId>,
    },
    /// Cancels the moves of these partitions; of a whole topic if it has none listed, and all moves
    /// if there is no topic.
    CancelMoves(Vec<(String, Vec<PartitionId>)>),
}

impl Operation {
    /// Its name in the log.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::AddVoter(_) | Self::OfferVote(_) => "add-voter",
            Self::RemoveVoter(_) => "remove-voter",
            Self::Maintenance(_, true) => "maintenance-on",
            Self::Maintenance(_, false) => "maintenance-off",
            Self::Drain(_) | Self::ContinueDrains => "drain",
            Self::Undrain(_) => "undrain",
            Self::RemoveNode(_) | Self::RemoveNodeAndShrink(_) => "remove-node",
            Self::RecreatePartitions { .. } => "recreate-partitions",
            Self::SetReplicationFactor(_) => "replication-factor",
            Self::Reassign(_) => "reassign",
            Self::Rebalance { .. } => "rebalance",
            Self::CancelMoves(_) => "cancel-moves",
        }
    }

    /// The node that it is about.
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
            | Self::RecreatePartitions { .. }
            | Self::SetReplicationFactor(_)
            | Self::Reassign(_)
            | Self::Rebalance { .. }
            | Self::CancelMoves(_) => None,
        }
    }

    /// The level that the controller must support to read it. Its records need level 2 at most.
    #[must_use]
    pub const fn level(&self) -> ChronikVersion {
        match self {
            Self::RemoveNodeAndShrink(_) | Self::RecreatePartitions { .. } => {
                ChronikVersion::Maintenance
            }
            _ => ChronikVersion::Operations,
        }
    }

    /// Whether it plans moves, and so needs [`Usage`].
    #[must_use]
    pub const fn moves_data(&self) -> bool {
        match self {
            Self::Drain(_)
            | Self::RemoveNode(_)
            | Self::RemoveNodeAndShrink(_)
            | Self::RecreatePartitions { .. }
            | Self::ContinueDrains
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
    /// The disks of the nodes that answered.
    pub disks: BTreeMap<NodeId, Disk>,
    /// The size of each partition in bytes; a missing one is empty.
    pub sizes: BTreeMap<(TopicId, PartitionId), u64>,
}

/// The filesystem of a node's data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Disk {
    /// Its size in bytes.
    pub total: u64,
    /// Free bytes above the reserve.
    pub usable: u64,
}

/// What an operation does, or would do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Plan {
    /// Why the operation was refused. Nothing was changed then.
    pub refusal: Option<ApiError>,
    /// The moves that it adds, or cancels.
    pub moves: Vec<Move>,
    /// Each node before and after; empty if the operation moves no data.
    pub nodes: Vec<NodeChange>,
    /// The partitions that it cannot handle.
    pub unplaced: Vec<Unplaced>,
}

/// One partition's move in a [`Plan`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// Its replicas before.
    pub from: Vec<NodeId>,
    /// Its replicas afterwards.
    pub to: Vec<NodeId>,
    /// The bytes to replicate: its size for each new replica.
    pub bytes: u64,
}

/// What a [`Plan`] means for one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeChange {
    /// The node.
    pub node: NodeId,
    /// What it holds now.
    pub before: Load,
    /// What it holds once all moves are complete.
    pub after: Load,
    /// Its disk afterwards, if it reported one.
    pub disk_after: Option<Disk>,
}

/// What a node holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// Partition replicas.
    pub replicas: u32,
    /// Partitions whose preferred leader it is.
    pub leaders: u32,
    /// Bytes of its replicas.
    pub bytes: u64,
}

/// A partition that an operation cannot handle.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unplaced {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The cause, for people.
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

/// What one step of the planned moves did.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Advanced {
    /// Moves that are complete.
    pub finished: u32,
    /// Nodes that were unregistered at the end of their removal.
    pub removed: Vec<NodeId>,
}
