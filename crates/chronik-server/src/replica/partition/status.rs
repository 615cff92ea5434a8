//! How a partition stands on this node, for those who only look on.

use std::sync::Arc;

use chronik_log::PartitionLog;
use chronik_types::{LeaderEpoch, Offset, PartitionEpoch};

use super::{Partition, Role};

/// A replica's part in its partition at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    /// Whether this node leads.
    pub leads: bool,
    /// The leader epoch in which it leads or follows.
    pub leader_epoch: LeaderEpoch,
    /// Of whoever leads: the state it leads by, which may be newer than the image shown.
    pub partition_epoch: Option<PartitionEpoch>,
    /// Exclusive end of what this node knows to be committed.
    pub high_watermark: Offset,
    /// Exclusive end of what `read_committed` consumers get from this node.
    pub last_stable_offset: Offset,
    /// How often this process has begun to rebuild the replica, which takes its high watermark back.
    pub rebuilds: u64,
}

/// A partition's replica on a node.
#[derive(Clone)]
pub struct Replica {
    /// Its log, which says whose it is.
    pub log: Arc<PartitionLog>,
    /// `None` between two roles.
    pub status: Option<ReplicaStatus>,
    /// Whether its topic is tiered and has a store, so that it may evict records.
    pub may_evict: bool,
}

impl Partition {
    /// For the simulation, which compares the logs of replicas.
    pub(crate) fn inspect(&self) -> Replica {
        Replica {
            status: self.status(),
            log: Arc::clone(&self.log),
            may_evict: self.store().is_some(),
        }
    }

    /// `None` between two roles.
    pub(crate) fn status(&self) -> Option<ReplicaStatus> {
        let state = self.lock();
        match &state.role {
            Role::Leader(leader) => Some(ReplicaStatus {
                leads: true,
                leader_epoch: leader.epoch(),
                partition_epoch: Some(leader.partition_epoch()),
                high_watermark: leader.high_watermark(),
                last_stable_offset: self.log.last_stable_offset(leader.high_watermark()),
                rebuilds: state.cleanup.rebuilds,
            }),
            Role::Follower { follower, .. } => Some(ReplicaStatus {
                leads: false,
                leader_epoch: follower.leader_epoch(),
                partition_epoch: None,
                high_watermark: follower.high_watermark(),
                last_stable_offset: self.log.last_stable_offset(follower.high_watermark()),
                rebuilds: state.cleanup.rebuilds,
            }),
            Role::Elsewhere(_) | Role::Gone => None,
        }
    }
}
