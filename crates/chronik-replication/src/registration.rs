//! The part of a partition's metadata that its replicas need.

use chronik_types::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch};

/// A partition's state as committed in the metadata log. It never includes a proposed change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registration {
    /// The leader epoch, which increases whenever the leader is set.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which increases with every change.
    pub partition_epoch: PartitionEpoch,
    /// The assigned replicas.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas, which have all committed records.
    pub isr: Vec<NodeId>,
    /// The eligible leader replicas (KIP-966): they have left the ISR, and still have all committed records.
    pub elr: Vec<NodeId>,
}

/// Returns the broker epoch of a broker that may join the ISR; `None` if it is unknown, fenced or shutting down.
pub type Brokers<'a> = &'a dyn Fn(NodeId) -> Option<BrokerEpoch>;
