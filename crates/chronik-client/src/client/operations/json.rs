//! The JSON form of a plan, which the command line and the console share.

use chronik_types::NodeId;

use super::{Move, MoveProgress, NodeLoad, Plan};
use crate::json;

impl Plan {
    /// Converts the plan to JSON: the moves, each node's load before and after them, and the partitions that cannot be
    /// placed.
    pub fn json(&self) -> json::Plan<'_> {
        let load = |load: NodeLoad| json::Load {
            replicas: load.replicas,
            leaders: load.leaders,
            bytes: load.bytes,
        };
        let nodes = self.nodes.iter().map(|node| json::PlannedNode {
            node: node.node.get(),
            before: load(node.before),
            after: load(node.after),
            disk_total_bytes: node.disk_after.map(|disk| disk.total),
            disk_usable_bytes_after: node.disk_after.map(|disk| disk.usable),
        });
        let unplaced = self.unplaced.iter().map(|unplaced| json::Unplaced {
            topic: &unplaced.topic,
            partition: unplaced.partition.get(),
            reason: &unplaced.reason,
        });
        json::Plan {
            moves: self.moves.iter().map(Move::json).collect(),
            bytes: self.moves.iter().map(|planned| planned.bytes).sum(),
            nodes: nodes.collect(),
            unplaced: unplaced.collect(),
        }
    }
}

impl Move {
    /// Converts the move to JSON: the partition, its replicas before and after, and the bytes to replicate.
    pub fn json(&self) -> json::Move<'_> {
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect::<Vec<_>>();
        json::Move {
            topic: &self.topic,
            partition: self.partition.get(),
            from: ids(&self.from),
            to: ids(&self.to),
            bytes: self.bytes,
        }
    }
}

impl MoveProgress {
    /// Converts the move and its progress to JSON.
    pub fn json(&self) -> json::MoveProgress<'_> {
        json::MoveProgress {
            planned: self.planned.json(),
            cause: &self.cause,
            started: self.started,
            copied_bytes: self.copied_bytes,
            stall: self.stall.as_deref(),
        }
    }
}
