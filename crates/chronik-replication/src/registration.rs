//! What the metadata says about a partition, as far as its replicas need it.

use chronik_types::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch};

/// A partition's registration: one state of the metadata log, never a guess.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registration {
    /// Raised whenever the leader is set.
    pub leader_epoch: LeaderEpoch,
    /// Raised at every change.
    pub partition_epoch: PartitionEpoch,
    /// Where the partition is stored.
    pub replicas: Vec<NodeId>,
    /// Who holds everything that is committed.
    pub isr: Vec<NodeId>,
    /// Who held everything that is committed when it left the ISR, and still does.
    pub elr: Vec<NodeId>,
}

/// Under which incarnation this node's metadata image has a broker that may be in sync; `None` for
/// one that is unknown, fenced or shutting down.
pub type Brokers<'a> = &'a dyn Fn(NodeId) -> Option<BrokerEpoch>;
