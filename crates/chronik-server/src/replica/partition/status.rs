//! Read-only views of a partition's state on this node.

use std::sync::Arc;
use std::time::Duration;

use chronik_log::PartitionLog;
use chronik_types::{Instant, LeaderEpoch, NodeId, Offset, PartitionEpoch};

use super::{Partition, Role};

/// A snapshot of a replica's role and offsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    /// Whether this node is the leader.
    pub leads: bool,
    /// The leader epoch in which the replica leads or follows.
    pub leader_epoch: LeaderEpoch,
    /// On the leader: the partition epoch that the leader is using. This epoch may be newer than the epoch in the
    /// published metadata image.
    pub partition_epoch: Option<PartitionEpoch>,
    /// The exclusive end of the records that this node knows to be committed.
    pub high_watermark: Offset,
    /// The exclusive end of the records that `read_committed` consumers get from this node.
    pub last_stable_offset: Offset,
    /// How often this process has begun to rebuild the replica. A rebuild moves the high watermark backwards.
    pub rebuilds: u64,
}

/// A partition's replica on a node.
#[derive(Clone)]
pub struct Replica {
    /// The replica's log, which also identifies the partition.
    pub log: Arc<PartitionLog>,
    /// `None` while the replica is neither leader nor follower.
    pub status: Option<ReplicaStatus>,
    /// Whether the topic is tiered and has a store, so that the replica may evict records.
    pub may_evict: bool,
}

/// The leader's view of what delays a partition's commits.
pub(crate) struct CommitWaits {
    /// The high watermark, if there are records above it.
    pub(crate) uncommitted_from: Option<Offset>,
    pub(crate) is_under_min_isr: bool,
    pub(crate) followers: Vec<FollowerLag>,
}

/// How long a follower has lacked records.
pub(crate) struct FollowerLag {
    pub(crate) node: NodeId,
    pub(crate) time: Duration,
    /// Whether the high watermark waits for this follower.
    pub(crate) is_awaited: bool,
}

impl CommitWaits {
    /// Returns the followers for which the high watermark has waited for at least `time`.
    pub(crate) fn awaited_for(&self, time: Duration) -> impl Iterator<Item = NodeId> {
        let late = self
            .followers
            .iter()
            .filter(move |lag| lag.is_awaited && lag.time >= time);
        late.map(|lag| lag.node)
    }
}

impl Partition {
    /// Returns what delays the partition's commits, or `None` unless this node is the leader.
    pub(crate) fn commit_waits(&self, now: Instant) -> Option<CommitWaits> {
        let state = self.lock();
        let Role::Leader(leader) = &state.role else {
            return None;
        };
        let lags = leader.follower_lags(now).map(|(node, time)| FollowerLag {
            node,
            time,
            is_awaited: leader.waits_for(node),
        });
        Some(CommitWaits {
            uncommitted_from: leader.has_uncommitted().then(|| leader.high_watermark()),
            is_under_min_isr: leader.isr().len() < state.rules.min_isr.0,
            followers: lags.collect(),
        })
    }

    /// [`Self::commit_waits`] for a partition that the health monitor has taken from `Replication::unsampled`. The
    /// partition is put back at once if it has an ISR deadline and a follower lags, and otherwise at its next change.
    pub(crate) fn sample_commit_waits(&self, now: Instant) -> Option<CommitWaits> {
        let has_deadline = {
            let mut state = self.lock();
            state.is_unsampled = false;
            state.isr_check_at.is_some()
        };
        let waits = self.commit_waits(now)?;
        let is_lagging = |lag: &FollowerLag| !lag.time.is_zero() && lag.is_awaited;
        if has_deadline && waits.followers.iter().any(is_lagging) {
            self.replication.unsampled.mark(self.key());
        }
        Some(waits)
    }

    /// Exposes the replica to the simulation, which compares the logs of replicas.
    pub(crate) fn inspect(&self) -> Replica {
        Replica {
            status: self.status(),
            log: Arc::clone(&self.log),
            may_evict: self.store().is_some(),
        }
    }

    /// Returns `None` while the replica is neither leader nor follower.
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
