//! How a partition stands on this node, for those who only look on.

use std::sync::Arc;
use std::time::Duration;

use chronik_log::PartitionLog;
use chronik_types::{Instant, LeaderEpoch, NodeId, Offset, PartitionEpoch};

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

/// What the commits of a partition wait for, as its leader knows.
pub(crate) struct CommitWaits {
    /// The high watermark, if there are records above it.
    pub(crate) uncommitted_from: Option<Offset>,
    /// Whether a write with `acks=all` waits.
    pub(crate) has_waiting_writes: bool,
    pub(crate) is_under_min_isr: bool,
    pub(crate) followers: Vec<FollowerLag>,
}

/// How long a follower has lacked records.
pub(crate) struct FollowerLag {
    pub(crate) node: NodeId,
    pub(crate) time: Duration,
    /// Whether the high watermark waits for it.
    pub(crate) is_awaited: bool,
    /// Whether it fetches, and no throttle applies.
    pub(crate) can_catch_up: bool,
}

impl CommitWaits {
    /// The followers for which the high watermark has waited this long.
    pub(crate) fn awaited_for(&self, time: Duration) -> impl Iterator<Item = NodeId> {
        let late = self
            .followers
            .iter()
            .filter(move |lag| lag.is_awaited && lag.time >= time);
        late.map(|lag| lag.node)
    }
}

impl Partition {
    /// `None` unless this node leads.
    pub(crate) fn commit_waits(&self, now: Instant) -> Option<CommitWaits> {
        let state = self.lock();
        let Role::Leader(leader) = &state.role else {
            return None;
        };
        let lags = leader.follower_lags(now).map(|(node, time)| FollowerLag {
            node,
            time,
            is_awaited: leader.waits_for(node),
            can_catch_up: state.throttled.is_empty()
                && state.followers.iter().any(|handle| handle.node == node),
        });
        Some(CommitWaits {
            uncommitted_from: leader.has_uncommitted().then(|| leader.high_watermark()),
            has_waiting_writes: !state.awaiting_commit.is_empty(),
            is_under_min_isr: leader.isr().len() < state.rules.min_isr.0,
            followers: lags.collect(),
        })
    }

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
            Role::Unassigned(_) | Role::Gone => None,
        }
    }
}
