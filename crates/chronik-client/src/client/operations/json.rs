//! The JSON form of a plan, which the command line and the console share.

use chronik_types::NodeId;
use serde_json::{Value, json};

use super::{Move, NodeLoad, Plan};

impl Plan {
    /// The moves, each node before and after, and the partitions that cannot be placed.
    pub fn json(&self) -> Value {
        let load = |load: NodeLoad| json!({ "replicas": load.replicas, "leaders": load.leaders, "bytes": load.bytes });
        let nodes = self.nodes.iter().map(|node| {
            json!({
                "node": node.node.get(),
                "before": load(node.before),
                "after": load(node.after),
                "disk_total_bytes": node.disk_after.map(|disk| disk.total),
                "disk_usable_bytes_after": node.disk_after.map(|disk| disk.usable),
            })
        });
        let unplaced = self.unplaced.iter().map(|unplaced| {
            json!({
                "topic": unplaced.topic,
                "partition": unplaced.partition.get(),
                "reason": unplaced.reason,
            })
        });
        json!({
            "moves": self.moves.iter().map(Move::json).collect::<Vec<_>>(),
            "bytes": self.moves.iter().map(|planned| planned.bytes).sum::<u64>(),
            "nodes": nodes.collect::<Vec<_>>(),
            "unplaced": unplaced.collect::<Vec<_>>(),
        })
    }
}

impl Move {
    /// The partition, its replicas before and after, and the bytes to replicate.
    pub fn json(&self) -> Value {
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect::<Vec<_>>();
        json!({
            "topic": self.topic,
            "partition": self.partition.get(),
            "from": ids(&self.from),
            "to": ids(&self.to),
            "bytes": self.bytes,
        })
    }
}
