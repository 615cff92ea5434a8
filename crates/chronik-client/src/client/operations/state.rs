//! The response of DescribeOperations: the state of each node, and the moves in progress.

use std::collections::BTreeMap;

use chronik_protocol::generated as m;
use chronik_protocol::generated::describe_operations_response::{DescribedMove, OperatedNode};
use chronik_types::{NodeId, PartitionId};

use super::super::status::nodes;
use super::backup::NodeBackup;
use super::operation::{Move, count};

/// The state of a cluster's nodes and partition moves at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Operations {
    /// The address of the node that responded. That node's metadata is at least as recent as this state.
    pub source: String,
    /// The finalised level of `chronik.version`.
    pub feature_level: i16,
    /// The replication throttle for moves; `None` if moves are not throttled.
    pub move_bytes_per_second: Option<u64>,
    /// The maximum number of partitions that replicate to new nodes at the same time.
    pub concurrent_moves_max: u64,
    /// Every registered broker and every voter.
    pub nodes: BTreeMap<NodeId, NodeState>,
    /// Queued and running moves, if they were requested.
    pub moves: Vec<MoveProgress>,
    /// The recommended next step for the operator while nodes are down.
    pub advice: Option<String>,
    /// The topics with `chronik.remote.backup=false`.
    pub opted_out_topics: Vec<String>,
    /// The topics with `remote.storage.enable=true`. Release 0.3.0 does not report them.
    pub tiered_topics: Vec<String>,
}

/// One node in [`Operations`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeState {
    /// The node's software version; `None` if the node did not respond or is too old to report it.
    pub version: Option<String>,
    /// The highest level of `chronik.version` that the node supports; `None` if the node is not registered.
    pub feature_level_max: Option<i16>,
    /// Whether the controller has fenced the node, and so treats it as down.
    pub fenced: bool,
    /// Whether the node is a voter of the metadata quorum.
    pub voter: bool,
    /// Whether the node is in maintenance mode.
    pub maintenance: bool,
    /// Whether the node is being drained or removed.
    pub drain: DrainState,
    /// The number of partition replicas on the node.
    pub replicas: u64,
    /// The number of partitions that the node leads.
    pub leaders: u64,
    /// The number of the node's replicas that are not in the ISR.
    pub out_of_sync_replicas: u64,
    /// The reasons why it is unsafe to stop the node now; empty if it is safe.
    pub restart_blockers: Vec<String>,
    /// The reason why the node's drain or removal makes no progress.
    pub stall: Option<String>,
    /// The problems with the node's TLS files, each worded to complete a sentence about the node.
    pub tls_faults: Vec<String>,
    /// The problems with the node's disk, each worded to complete a sentence about the node.
    pub disk_faults: Vec<String>,
    /// Set if the node has stepped aside, that is, given up its leaderships because it was slowing down other nodes.
    /// The value names the cause.
    pub aside_cause: Option<String>,
    /// The node's backup status; `None` if the node has no store or did not respond.
    pub backup: Option<NodeBackup>,
}

/// Whether a node is being drained or removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DrainState {
    /// The node accepts new replicas.
    #[default]
    Off,
    /// The node's replicas are moving, or have moved, to other nodes.
    Draining,
    /// The node is being drained and will then be unregistered.
    Removing,
}

/// A queued or running move.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MoveProgress {
    /// The planned move.
    pub planned: Move,
    /// The operation that caused the move: `reassign`, `replication-factor`, `rebalance`, `drain` or `kafka-api`.
    pub cause: String,
    /// Whether the move is running rather than queued.
    pub started: bool,
    /// The bytes that the new replicas already have.
    pub copied_bytes: u64,
    /// The reason why the move makes no progress.
    pub stall: Option<String>,
}

impl Operations {
    pub(super) fn read(source: &str, response: m::DescribeOperationsResponse) -> Self {
        let node = |node: OperatedNode| {
            let backup = response
                .backups
                .iter()
                .find(|backup| backup.node_id == node.node_id);
            (
                NodeId::new(node.node_id),
                NodeState::read(node, backup.map(NodeBackup::read)),
            )
        };
        Self {
            source: source.to_owned(),
            feature_level: response.feature_level,
            move_bytes_per_second: Some(count(response.move_bytes_per_second)).filter(|n| *n > 0),
            concurrent_moves_max: count(response.concurrent_moves_max),
            nodes: response.nodes.into_iter().map(node).collect(),
            moves: response.moves.into_iter().map(MoveProgress::read).collect(),
            advice: response.advice.map(|advice| advice.to_string()),
            tiered_topics: response
                .tiered_topics
                .iter()
                .map(ToString::to_string)
                .collect(),
            opted_out_topics: response
                .opted_out_topics
                .iter()
                .map(ToString::to_string)
                .collect(),
        }
    }
}

impl NodeState {
    fn read(node: OperatedNode, backup: Option<NodeBackup>) -> Self {
        let blockers = node.restart_blockers.iter();
        Self {
            version: node.version.map(|version| version.to_string()),
            feature_level_max: Some(node.feature_level_max).filter(|level| *level > 0),
            fenced: node.fenced,
            voter: node.voter,
            maintenance: node.maintenance,
            drain: match node.drain {
                0 => DrainState::Off,
                1 => DrainState::Draining,
                _ => DrainState::Removing,
            },
            replicas: count(node.replicas),
            leaders: count(node.leaders),
            out_of_sync_replicas: count(node.out_of_sync_replicas),
            restart_blockers: blockers.map(ToString::to_string).collect(),
            stall: node.stall.map(|stall| stall.to_string()),
            backup,
            aside_cause: node.aside_cause.map(|cause| cause.to_string()),
            disk_faults: node.disk_faults.iter().map(ToString::to_string).collect(),
            tls_faults: node.tls_faults.iter().map(ToString::to_string).collect(),
        }
    }

    /// Whether the node is running and all its replicas are in sync.
    pub const fn is_caught_up(&self) -> bool {
        !self.fenced && self.out_of_sync_replicas == 0
    }

    /// Whether the node's drain or removal is unfinished.
    pub const fn is_leaving(&self) -> bool {
        match self.drain {
            DrainState::Off => false,
            DrainState::Draining => self.replicas > 0,
            DrainState::Removing => true,
        }
    }
}

impl MoveProgress {
    fn read(described: DescribedMove) -> Self {
        Self {
            planned: Move {
                topic: described.topic.to_string(),
                partition: PartitionId::new(described.partition),
                from: nodes(described.from),
                to: nodes(described.to),
                bytes: count(described.bytes),
            },
            cause: described.cause.to_string(),
            started: described.started,
            copied_bytes: count(described.copied_bytes),
            stall: described.stall.map(|stall| stall.to_string()),
        }
    }

    /// Whether the move is part of a rebalance.
    pub fn is_rebalance(&self) -> bool {
        self.cause == "rebalance"
    }
}
