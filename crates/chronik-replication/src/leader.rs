//! The leader's side of one partition, for one leader epoch.
//!
//! ```text
//! this node leads epoch e ─────► Leader::new
//! append ──► check_append ──► Ok, append, on_append | refused: too few in sync
//! the journal has synced ──► on_local_durable ─┐
//! follower fetches ────────► on_fetch ─────────┼─► high watermark = min over the maximal ISR
//! newer partition epoch ───► on_registration ──┤
//! time, brokers change ────► check ────────────┼─► ISR proposal ──► controller ──► on_response
//! a follower has more ─────► yield_to ─────────┤
//! own log is damaged ──────► resign ───────────┘
//! ```
//!
//! The caller applies the returned [`LeaderEffects`]: it completes the requests that wait for the high watermark, and
//! sends the proposal to the controller.
//!
//! Upholds invariants I2, I3 and I6. Only the controller changes the ISR; the leader proposes one change at a time
//! (`leader/isr.rs`). The maximal ISR is the committed ISR plus the members of a pending proposal. Out of scope: the
//! log, the network, the clock.

mod isr;
mod removal;
mod replica;
mod succession;

use std::time::Duration;

use chronik_types::{
    BrokerEpoch, Durability, Instant, LeaderEpoch, NodeId, Offset, PartitionEpoch,
};
use chronik_variants::BrokenVariant;

use crate::acks::{Acks, AppendRefused, MinIsr};
use crate::cleanup::CleanupReport;
use crate::registration::{Brokers, Registration};
pub use isr::IsrProposal;
use isr::Pending;
pub use removal::{Absences, RemovalReview};
use replica::Replica;
pub use succession::LongerLog;

/// A request's leader epoch differs from the leader's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EpochRefused {
    /// The request's epoch is older, so the client must refresh its metadata.
    Fenced,
    /// The request's epoch is newer, so this node's metadata is behind.
    Unknown,
}

/// Settings that a leader follows; they may change while it leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderSettings {
    /// The topic's durability. It determines whether a replica's progress is measured by its synced offset or by its
    /// fetch offset.
    pub durability: Durability,
    /// The effective `min.insync.replicas`.
    pub min_isr: MinIsr,
    /// `replica.lag.time.max.ms`.
    pub lag_max: Duration,
}

/// The end offsets of the leader's own log. Both are exclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderLog {
    /// The end of the synced records; in `quorum-memory`, the log end offset.
    pub durable_end: Offset,
    /// The log end offset.
    pub log_end: Offset,
}

/// The state that a follower reports in a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerFetch {
    /// The follower.
    pub node: NodeId,
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The follower's log end offset.
    pub fetch_offset: Offset,
    /// The exclusive end of the follower's synced records. In `quorum-memory` this is `None`, or zero while the
    /// follower has a backlog to sync ([`crate::BacklogSync`]).
    pub durable_offset: Option<Offset>,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// How far the follower has compacted.
    pub cleanup: CleanupReport,
}

/// A follower's lag, as its leader knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerProgress {
    /// The number of offsets that the follower lacks; `None` until it has fetched in this leader epoch.
    pub records_behind: Option<i64>,
    /// When the follower was last caught up. Set only if it is behind now and has been caught up in this leader epoch.
    pub caught_up_at: Option<Instant>,
    /// How many records the follower is known to lack, and since when it has been behind; `None` if it lacks none.
    /// Before its first fetch, only the records of this leader epoch count.
    pub lag: Option<(i64, Instant)>,
    /// Whether the follower has yet to sync the backlog that it replicated.
    pub is_syncing_backlog: bool,
}

/// Why a follower's fetch is not served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchRefused {
    /// The node is not a replica, so its metadata or the leader's is outdated: UNKNOWN_LEADER_EPOCH.
    NotReplica,
    /// The node has already fetched with a newer broker epoch: NOT_LEADER_OR_FOLLOWER.
    StaleBrokerEpoch,
    /// The fetch offset is beyond the leader's log end offset: OFFSET_OUT_OF_RANGE.
    BeyondEnd,
}

/// The effects of an event, for the caller to apply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct LeaderEffects {
    /// The new high watermark, if it has advanced.
    pub high_watermark: Option<Offset>,
    /// A proposal to send to the controller as AlterPartition. Pass the outcome to [`Leader::on_response`].
    pub proposal: Option<IsrProposal>,
}

/// The leader of one partition in one epoch.
#[derive(Clone, Debug)]
pub struct Leader {
    node: NodeId,
    epoch: LeaderEpoch,
    /// The log end offset at the start of this epoch. No earlier leader's high watermark was above it.
    epoch_start: Offset,
    partition_epoch: PartitionEpoch,
    settings: LeaderSettings,
    /// The committed ISR, including this node.
    isr: Vec<NodeId>,
    /// The committed ELR.
    elr: Vec<NodeId>,
    /// A proposal whose outcome is not known.
    pending: Option<Pending>,
    /// No proposal is sent before this time.
    backoff_until: Option<Instant>,
    /// Appends and commits are suspended until this time, so that a follower can take over.
    yields_until: Option<Instant>,
    /// The high watermark (exclusive). It never decreases.
    high_watermark: Offset,
    log: LeaderLog,
    /// See [`Self::set_removal_offset`].
    removal: Offset,
    /// All replicas but this node.
    followers: Vec<Replica>,
}

impl Leader {
    /// Becomes the leader in a new leader epoch. The partition's `registration` must be newer than this process's
    /// broker registration. Any truncation that [`crate::Follower`] requested must have finished. The log must record
    /// the start of the new epoch before the first fetch or append.
    ///
    /// `known` is this node's last high watermark, from [`crate::Follower`] or the checkpoint. It is at least the log
    /// start offset, because only committed records are deleted. If this node alone is in sync and
    /// `min.insync.replicas` is 1, all durable records are committed at once.
    pub fn new(
        now: Instant,
        node: NodeId,
        registration: &Registration,
        known: Offset,
        log: LeaderLog,
        settings: LeaderSettings,
    ) -> Self {
        let mut leader = Self {
            node,
            epoch: registration.leader_epoch,
            epoch_start: log.log_end,
            partition_epoch: registration.partition_epoch,
            settings,
            isr: registration.isr.clone(),
            elr: registration.elr.clone(),
            pending: None,
            backoff_until: None,
            yields_until: None,
            high_watermark: known.min(log.durable_end),
            log,
            removal: Offset::ZERO,
            followers: Vec::new(),
        };
        leader.set_replicas(now, &registration.replicas);
        leader.advance();
        leader.check_invariants();
        leader
    }

    /// This node's id.
    pub const fn node(&self) -> NodeId {
        self.node
    }

    /// The leader epoch.
    pub const fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The partition epoch of the latest registration.
    pub const fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    /// The exclusive end of the committed records.
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Whether the high watermark has reached the start of this epoch. Until then, clients may have seen a higher one
    /// from the previous leader.
    pub const fn has_caught_up(&self) -> bool {
        self.high_watermark.get() >= self.epoch_start.get()
    }

    /// The committed ISR, including this node.
    pub fn isr(&self) -> &[NodeId] {
        &self.isr
    }

    /// Whether the ISR or the ELR has another replica.
    pub fn has_other_complete_replica(&self) -> bool {
        self.isr.len() > 1 || !self.elr.is_empty()
    }

    /// Whether the controller may assume that `node` has all committed records: it is in the maximal ISR or the ELR
    /// (I6).
    pub fn counts_on(&self, node: NodeId) -> bool {
        self.may_be_in_sync(node) || self.elr.contains(&node)
    }

    /// Whether the high watermark waits for `node`: it is in the maximal ISR, or about to join.
    pub fn waits_for(&self, node: NodeId) -> bool {
        let is_awaited = |f: &Replica| f.node == node && f.is_awaited;
        self.may_be_in_sync(node) || self.followers.iter().any(is_awaited)
    }

    /// A follower's lag; `None` if the node is not a follower.
    pub fn follower_progress(&self, node: NodeId) -> Option<FollowerProgress> {
        let follower = self.followers.iter().find(|f| f.node == node)?;
        let position = follower.position(self.settings.durability);
        Some(FollowerProgress {
            records_behind: position.map(|end| (self.log.log_end.get() - end.get()).max(0)),
            caught_up_at: follower.caught_up_at(),
            lag: follower.lag(self.log.log_end, self.settings.durability),
            is_syncing_backlog: follower.is_syncing_backlog(self.settings.durability),
        })
    }

    /// For each follower, how long it has lacked records; zero if it lacks none.
    pub fn follower_lags(&self, now: Instant) -> impl Iterator<Item = (NodeId, Duration)> {
        self.followers.iter().map(move |follower| {
            let lag = follower.lag(self.log.log_end, self.settings.durability);
            (
                follower.node,
                lag.map_or(Duration::ZERO, |(_, since)| now.since(since)),
            )
        })
    }

    /// Whether the log has records above the high watermark.
    pub fn has_uncommitted(&self) -> bool {
        self.high_watermark < self.log.log_end
    }

    /// The exclusive end of the records that are durable on this node.
    pub const fn local_durable(&self) -> Offset {
        self.log.durable_end
    }

    /// Whether a write with `acks=1` waits for the high watermark, as one with `acks=all` does.
    pub fn commits_acks_one(&self) -> bool {
        self.settings.durability == Durability::QuorumFsync
            && self.isr.len() >= self.settings.min_isr.0
    }

    /// The exclusive end of the records that may be acknowledged with `acks=1`. This is the high watermark, so that a
    /// failover keeps them (I1). Below `min.insync.replicas` the high watermark stands still, and the remaining in-sync
    /// replicas suffice. With `quorum-memory` the leader alone suffices, as in Kafka.
    pub fn acks_one_end(&self) -> Offset {
        if self.settings.durability == Durability::QuorumMemory
            || BrokenVariant::AcksOneSkipsFollowers.is_active()
        {
            self.log.durable_end
        } else if self.isr.len() < self.settings.min_isr.0 && self.yields_until.is_none() {
            self.in_sync_end().max(self.high_watermark)
        } else {
            self.high_watermark
        }
    }

    /// Validates a request's current leader epoch. Clients may omit it; followers always send it.
    pub fn check_epoch(&self, current: Option<LeaderEpoch>) -> Result<(), EpochRefused> {
        match current {
            _ if BrokenVariant::NoLeaderEpochCheck.is_active() => Ok(()),
            Some(epoch) if epoch < self.epoch => Err(EpochRefused::Fenced),
            Some(epoch) if epoch > self.epoch => Err(EpochRefused::Unknown),
            _ => Ok(()),
        }
    }

    /// Whether an append may happen now.
    pub fn check_append(&self, acks: Acks) -> Result<(), AppendRefused> {
        let in_sync = self.isr.len();
        let required = self.settings.min_isr;
        if self.yields_until.is_some() || (acks == Acks::All && in_sync < required.0) {
            return Err(AppendRefused::NotEnoughReplicas { in_sync, required });
        }
        Ok(())
    }

    /// Records the new log end offset. The caller must still hold the lock under which it appended the records.
    pub fn on_append(&mut self, now: Instant, log_end: Offset) {
        if log_end > self.log.log_end {
            self.log.log_end = log_end;
            for follower in &mut self.followers {
                follower.on_append(now, log_end);
            }
        }
    }

    /// Records that this node's log is durable below `end`. Returns the high watermark if it has advanced.
    pub fn on_local_durable(&mut self, end: Offset) -> Option<Offset> {
        self.log.durable_end = self.log.durable_end.max(end);
        self.check_invariants();
        self.advance()
    }

    /// Records a follower's offsets. Call it for every partition in a fetch, after [`Self::check_epoch`] and before
    /// reading. Do not call it if the follower's log diverges from the leader's, because the fetch offset would then
    /// acknowledge records that the follower does not have.
    pub fn on_fetch(
        &mut self,
        now: Instant,
        fetch: &FollowerFetch,
        own_log_start: Offset,
        brokers: Brokers<'_>,
    ) -> Result<LeaderEffects, FetchRefused> {
        let durability = self.settings.durability;
        let log_end = self.log.log_end;
        let known = self.followers.iter_mut().find(|f| f.node == fetch.node);
        let follower = known.ok_or(FetchRefused::NotReplica)?;
        if follower.broker_epoch > Some(fetch.broker_epoch) {
            return Err(FetchRefused::StaleBrokerEpoch);
        }
        if fetch.fetch_offset > log_end {
            return Err(FetchRefused::BeyondEnd);
        }
        if follower
            .broker_epoch
            .is_some_and(|known| known < fetch.broker_epoch)
        {
            // The follower has restarted, and may have lost records.
            *follower = Replica::new(fetch.node, now, log_end, false);
        }
        follower.on_fetch(now, fetch, log_end, durability);
        follower.is_comparable = fetch.log_start >= own_log_start;
        Ok(self.check(now, brokers))
    }

    /// Applies a newer partition epoch within the same leader epoch, and ignores any other registration. A new leader
    /// epoch needs a new [`Leader`] or [`crate::Follower`].
    pub fn on_registration(
        &mut self,
        now: Instant,
        registration: &Registration,
        brokers: Brokers<'_>,
    ) -> LeaderEffects {
        if registration.leader_epoch == self.epoch
            && registration.partition_epoch > self.partition_epoch
        {
            self.partition_epoch = registration.partition_epoch;
            self.isr.clone_from(&registration.isr);
            self.elr.clone_from(&registration.elr);
            self.pending = None;
            self.backoff_until = None;
            self.set_replicas(now, &registration.replicas);
        }
        self.check(now, brokers)
    }

    /// Stores settings without advancing the high watermark. Call it before [`Self::on_registration`], so that the new
    /// settings never commit records with the old ISR.
    pub fn stage_settings(&mut self, settings: LeaderSettings) {
        self.settings = settings;
        // Recheck which followers are caught up. A follower may have applied the new durability, and reported its
        // offsets, before the leader applied it. On an idle partition the follower does not report again, so it would
        // otherwise count as lagging for ever (I12).
        for follower in &mut self.followers {
            follower.mark_if_caught_up(self.log.log_end, settings.durability);
        }
    }

    /// Applies new settings, and returns the high watermark if it has advanced. The next [`Self::check`] updates the
    /// ISR.
    pub fn on_settings(&mut self, settings: LeaderSettings) -> Option<Offset> {
        self.stage_settings(settings);
        self.advance()
    }

    /// The lowest log start offset of all live replicas, for which DeleteRecords waits. A follower's fetch can raise
    /// it.
    pub fn low_watermark(&self, own_log_start: Offset, brokers: Brokers<'_>) -> Offset {
        let live = self.followers.iter().filter(|f| brokers(f.node).is_some());
        live.filter(|f| !f.is_empty())
            .map(|f| f.log_start.unwrap_or(Offset::ZERO))
            .fold(own_log_start, Offset::min)
    }

    fn set_replicas(&mut self, now: Instant, replicas: &[NodeId]) {
        self.followers.retain(|f| replicas.contains(&f.node));
        for node in replicas.iter().filter(|node| **node != self.node) {
            if self.followers.iter().all(|f| f.node != *node) {
                let in_sync = self.isr.contains(node);
                let follower = Replica::new(*node, now, self.log.log_end, in_sync);
                self.followers.push(follower);
            }
        }
    }

    /// The lowest offset among the maximal ISR and the followers that are about to join.
    fn in_sync_end(&self) -> Offset {
        self.followers
            .iter()
            .filter(|f| f.is_awaited || self.may_be_in_sync(f.node))
            .skip(
                BrokenVariant::HighWatermarkIgnoresReplica
                    .is_active()
                    .into(),
            )
            .map(|f| f.position(self.settings.durability).unwrap_or(Offset::ZERO))
            .fold(self.log.durable_end, Offset::min)
    }

    /// Advances the high watermark to [`Self::in_sync_end`]. It does not advance while the ISR is smaller than
    /// `min.insync.replicas`, which guarantees that the ELR members have all committed records.
    fn advance(&mut self) -> Option<Offset> {
        if self.isr.len() < self.settings.min_isr.0 || self.yields_until.is_some() {
            return None;
        }
        let committed = self.in_sync_end();
        if committed <= self.high_watermark {
            return None;
        }
        self.high_watermark = committed;
        self.check_invariants();
        Some(committed)
    }

    fn check_invariants(&self) {
        assert!(
            self.high_watermark <= self.log.durable_end && self.log.durable_end <= self.log.log_end,
            "I2: {} is committed beyond what its leader {} holds ({:?})",
            self.high_watermark,
            self.node,
            self.log
        );
        assert!(
            self.isr.contains(&self.node),
            "I6: the leader {} is not in sync with itself: {:?}",
            self.node,
            self.isr
        );
    }
}

#[cfg(test)]
mod tests;
