//! One partition on this node: its log, its replica state, and the requests that wait for it.
//!
//! A partition is a struct behind a briefly held lock, not a task. Appends, durable offsets and waiters all change
//! under that lock, so no wake-up is lost. Upholds invariants I2 and I3 by consulting `chronik-replication` before and
//! after every append.
//!
//! - `leader`: serving followers and changing the ISR.
//! - `follower`: appending and truncating as the leader says.
//! - `read`: reads for consumers.
//! - `catch_up`: throttling and syncing the backlog of a replica that is not in sync.
//! - `cleanup`: the removal offset, and the rebuild of a stale replica.
//! - `storage`: the log's accessors for other layers, and retention.
//! - `damage`: corrupt ranges and their repair.
//! - `status`: snapshots for the progress monitor and the simulation's checks.
//! - `table_hold`: the records that are kept for the topic's table.
//! - `tiering`: the records that are only in the store.
//! - `transactions`: verification guards and markers.
//! - `watch`: waking parked fetches.
//!
//! Out of scope: which partitions exist (`manager`), and the wire protocol.

mod catch_up;
mod cleanup;
mod damage;
mod deletions;
mod follower;
mod leader;
mod read;
mod readable_end;
mod status;
mod storage;
mod table_hold;
mod tiering;
mod transactions;
mod trash;
mod watch;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use chronik_controller::PartitionRegistration;
use chronik_io::sync::{Mutex, MutexGuard};
use chronik_log::{AppendError, AppendImported, Appended, PartitionLog, StableView};
use chronik_replication::{
    Acks, AppendRefused, BacklogSync, EpochRefused, Follower, Leader, LeaderLog, LeaderSettings,
    Registration,
};
use chronik_settings::topic::ProduceConfig;
use chronik_types::{
    Durability, Instant, IsolationLevel, LeaderEpoch, NodeId, Offset, PartitionId, TopicName,
};
use chronik_variants::BrokenVariant;
use tokio::sync::{Notify, oneshot};

pub(crate) use follower::{AfterFetch, NextFetch};
pub(crate) use leader::{FollowerHandle, ReplicaFetchError, registration};
pub(crate) use read::{Backlog, ReadRequest, Records};
pub use status::{Replica, ReplicaStatus};
pub(crate) use storage::{CleanupStatus, TimeQuery};
pub(crate) use watch::{FetchWaiter, Watch};

use crate::replica::high_watermark_checkpoint::HighWatermarks;
use crate::replica::replication::fetcher::Source;
use crate::replica::replication::throttle::ThrottledReplicas;
use crate::replica::replication::{Replication, TopicIdPartition};
use crate::telemetry::topic_metrics::TopicTraffic;

/// A partition's current leader, for the leader hint in an error (KIP-951).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CurrentLeader {
    pub(crate) node: Option<NodeId>,
    pub(crate) epoch: LeaderEpoch,
}

impl CurrentLeader {
    pub(crate) fn of(state: &PartitionRegistration) -> Self {
        Self {
            node: state.leader,
            epoch: state.leader_epoch,
        }
    }
}

/// The epochs of this node's leadership of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Leadership {
    pub(crate) epoch: LeaderEpoch,
    /// The first leader epoch of this node's current, uninterrupted leadership. No other leader has written to the
    /// partition since that epoch.
    pub(crate) since: LeaderEpoch,
}

/// Displays a partition as `topic-0`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionName<'a> {
    pub(crate) topic: &'a TopicName,
    pub(crate) partition: PartitionId,
}

impl fmt::Display for PartitionName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Why this node cannot serve a request for a partition.
#[derive(Debug)]
pub(crate) enum PartitionError {
    /// There is no such topic or partition.
    Unknown,
    /// This node is not the partition's leader.
    NotLeader(CurrentLeader),
    /// The request names another leader epoch.
    Epoch(EpochRefused, CurrentLeader),
    /// The partition's log is damaged or its disk has failed.
    Offline,
}

impl PartitionError {
    /// The leader hint that goes with this error.
    pub(crate) fn current_leader(&self) -> Option<CurrentLeader> {
        match self {
            Self::NotLeader(leader) | Self::Epoch(_, leader) => Some(*leader),
            Self::Unknown | Self::Offline => None,
        }
    }
}

/// Why an append failed.
#[derive(Debug)]
pub(crate) enum ProduceError {
    Partition(PartitionError),
    Refused(AppendRefused),
    /// The topic is being imported, and accepts only imported batches.
    Importing,
    /// The topic is not being imported, and accepts no imported batches.
    NotImporting,
    /// The topic is in the trash, or its records are being merged into another topic.
    Closed,
    Log(AppendError),
}

impl From<PartitionError> for ProduceError {
    fn from(error: PartitionError) -> Self {
        Self::Partition(error)
    }
}

/// A partition's offsets as clients see them. All ends are exclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Positions {
    /// The log start offset for clients. `None` for a tiered partition whose manifest this node has not read yet.
    pub(crate) start: Option<Offset>,
    /// The start offset of the local log.
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
    /// Whether this leader's high watermark has reached every high watermark that an earlier leader has reported to
    /// clients.
    pub(crate) has_caught_up: bool,
    /// The last stable offset that goes with the high watermark.
    pub(crate) stable: StableView,
    /// Whether no client may read the partition.
    pub(crate) is_withheld: bool,
    /// The offset at which consumers stop for now, while an undo lets their groups catch up.
    pub(crate) readable_end: Option<Offset>,
}

impl Positions {
    /// Whether the offset has been evicted: it is below the start of the local log, and is not known to be deleted.
    pub(crate) fn is_evicted(&self, offset: Offset) -> bool {
        (self.start.unwrap_or_default()..self.log_start).contains(&offset)
    }

    /// The offset at which a consumer's read ends.
    pub(crate) fn end(&self, isolation: IsolationLevel) -> Offset {
        let is_broken = BrokenVariant::ReadPastLastStableOffset.is_active();
        let end = match isolation {
            IsolationLevel::ReadCommitted if !is_broken => self.stable.last_stable_offset,
            IsolationLevel::ReadCommitted | IsolationLevel::ReadUncommitted => self.high_watermark,
        };
        self.readable_end.map_or(end, |limit| end.min(limit))
    }
}

/// The leader changed, or the partition was removed, before an append was committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeadershipLost;

/// Resolves when an append has met its `acks`.
pub(crate) type Committed = oneshot::Receiver<Result<(), LeadershipLost>>;

/// The result of an append.
pub(crate) struct Append {
    pub(crate) appended: Appended,
    /// `None` if the `acks` are already met, or are 0.
    pub(crate) committed: Option<Committed>,
}

/// This node's replica of one partition.
pub(crate) struct Partition {
    /// The time at which a client first appended to the empty log on this node.
    pub(crate) first_written: std::sync::OnceLock<Instant>,
    deletions: Mutex<deletions::Deletions>,
    pub(crate) topic: TopicName,
    pub(crate) partition: PartitionId,
    pub(in crate::replica) log: Arc<PartitionLog>,
    /// The counters of the whole topic.
    pub(crate) traffic: Arc<TopicTraffic>,
    replication: Arc<Replication>,
    state: Mutex<State>,
    /// Held while the log is truncated or reset, or its durability is changed.
    changing: Arc<tokio::sync::Mutex<()>>,
}

struct State {
    role: Role,
    rules: Arc<ProduceConfig>,
    /// Set if switching the log to the topic's configured durability has failed. Holds that durability until a retry
    /// succeeds.
    pending_durability: Option<Durability>,
    next_waiter: u64,
    /// Waiting appends with `acks=1`, by end offset. See [`Leader::acks_one_end`].
    awaiting_isr: BTreeMap<(Offset, u64), Reply>,
    /// Waiting appends with `acks=all`, by end offset.
    awaiting_commit: BTreeMap<(Offset, u64), Reply>,
    /// The parked fetches, by ticket. Each entry also has the index of this partition within the fetch.
    fetches: BTreeMap<u64, (Arc<FetchWaiter>, usize)>,
    /// Wakes the DeleteRecords requests that wait for the followers.
    deletions: Arc<Notify>,
    /// On the leader: the connections of its followers.
    followers: Vec<FollowerHandle>,
    /// On a follower: the fetcher for its leader.
    source: Option<Arc<Source>>,
    /// The ISR in the latest partition registration that this node applied as a follower.
    followed_isr: Vec<NodeId>,
    throttled: ThrottledReplicas,
    /// Tracks whether the records that this replica fetched while catching up have been synced. This state is kept
    /// across role changes, because those records may still be unsynced.
    backlog_sync: BacklogSync,
    cleanup: cleanup::Cleanup,
    remote: tiering::Remote,
    table: Option<table_hold::TableHold>,
    /// See [`Leadership::since`]. Valid only on the leader.
    led_since: LeaderEpoch,
    /// On the leader: whether a replica may still have records that an unclean election has discarded.
    had_unclean_election: bool,
    /// Whether this replica has been in the ISR together with another replica since this node started.
    is_confirmed: bool,
    /// The deadline of the next ISR check.
    isr_check_at: Option<Instant>,
    /// Whether the partition is in [`Replication::unsampled`].
    is_unsampled: bool,
    /// The high watermark at the time when this replica last began or stopped following. It is read only while the
    /// replica is neither leader nor follower.
    committed: Offset,
    /// The high watermark checkpoint, which is notified when this partition's high watermark advances.
    high_watermarks: Arc<HighWatermarks>,
}

/// Where the batches of an append come from.
#[derive(Clone, Copy)]
enum Origin {
    ThisCluster,
    /// A marker, or a batch of a transaction that is already open in this log.
    OpenTransaction,
    Import,
}

type Reply = oneshot::Sender<Result<(), LeadershipLost>>;

enum Role {
    Leader(Leader),
    Follower {
        leader: CurrentLeader,
        follower: Follower,
    },
    /// Before the first registration, and between two roles.
    Unassigned(CurrentLeader),
    Gone,
}

impl Partition {
    pub(crate) fn new(
        topic: TopicName,
        partition: PartitionId,
        log: Arc<PartitionLog>,
        rules: Arc<ProduceConfig>,
        replication: Arc<Replication>,
        traffic: Arc<TopicTraffic>,
    ) -> Self {
        let high_watermarks = Arc::clone(&replication.high_watermarks);
        log.set_hidden_end(rules.trash.hidden_end);
        let is_hidden = rules.trash.is_hidden;
        traffic
            .is_trashed
            .store(is_hidden, std::sync::atomic::Ordering::Relaxed);
        Self {
            topic,
            partition,
            log,
            traffic,
            replication,
            changing: Arc::default(),
            first_written: std::sync::OnceLock::new(),
            deletions: Mutex::default(),
            state: Mutex::new(State {
                role: Role::Unassigned(CurrentLeader {
                    node: None,
                    epoch: LeaderEpoch::new(-1),
                }),
                rules,
                pending_durability: None,
                next_waiter: 0,
                awaiting_isr: BTreeMap::new(),
                awaiting_commit: BTreeMap::new(),
                fetches: BTreeMap::new(),
                deletions: Arc::default(),
                followers: Vec::new(),
                source: None,
                followed_isr: Vec::new(),
                throttled: ThrottledReplicas::default(),
                backlog_sync: BacklogSync::default(),
                cleanup: cleanup::Cleanup::default(),
                remote: tiering::Remote::default(),
                table: None,
                led_since: LeaderEpoch::new(-1),
                had_unclean_election: false,
                is_confirmed: false,
                isr_check_at: None,
                is_unsampled: false,
                committed: Offset::ZERO,
                high_watermarks,
            }),
        }
    }

    pub(crate) fn key(&self) -> TopicIdPartition {
        let key = self.log.key();
        (key.topic_id, key.partition)
    }

    pub(crate) fn name(&self) -> PartitionName<'_> {
        PartitionName {
            topic: &self.topic,
            partition: self.partition,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn check_online(&self) -> Result<(), PartitionError> {
        if self.log.is_offline() {
            return Err(PartitionError::Offline);
        }
        Ok(())
    }

    /// Becomes the leader, or applies a new registration in the same leader epoch. `unclean_epoch` is the latest epoch
    /// that began with an unclean election. Call [`Self::stop_following`] first. If this node also led the previous
    /// epoch, pending appends keep waiting, because their records are still in the log.
    pub(crate) fn lead(&self, registration: &Registration, unclean_epoch: Option<LeaderEpoch>) {
        let epoch = registration.leader_epoch;
        let now = self.replication.clock.now();
        let mut state = self.lock();
        let live = self.isr_candidates(&mut state, Some(&registration.isr));
        state.had_unclean_election = unclean_epoch.is_some();
        state.is_confirmed |= registration.isr.len() > 1;
        let settings = self.leader_settings(&state.rules);
        if let Role::Leader(leader) = &mut state.role
            && leader.epoch() == epoch
        {
            let live = |node: NodeId| live.get(&node).copied();
            leader.stage_settings(settings);
            let effects = leader.on_registration(now, registration, &live);
            self.apply_effects(&mut state, effects);
            return;
        }
        let known = self
            .committed(&state)
            .max(state.high_watermarks.take(&self.log));
        let stays_leader = state
            .leader()
            .is_ok_and(|leader| leader.epoch().next() == epoch);
        if !stays_leader {
            state.fail_appends();
            state.led_since = epoch;
            *self.deletions.lock() = deletions::Deletions::since(
                state
                    .store()
                    .is_none()
                    .then(|| self.log.offsets().log_start),
            );
            state.cleanup.backup_hold = (Offset::ZERO, now);
            state.remote = tiering::Remote::default();
        }
        state.end_epoch(self.key());
        self.log.start_epoch(epoch);
        let offsets = self.log.offsets();
        // With `quorum-memory` durability, a partition's only replica is elected uncleanly after every restart, even if
        // it has lost nothing. No warning is logged in that case.
        let is_sole = registration.replicas.len() == 1;
        let may_be_whole = is_sole && self.log.durability() == Durability::QuorumMemory;
        if unclean_epoch == Some(epoch) && !may_be_whole {
            tracing::warn!(
                event = "unclean_leader",
                partition = %self.name(),
                log_end = %offsets.log_end,
                "unclean leader election: this node is the leader but may lack acknowledged records, because no \
                 complete replica was available"
            );
        }
        let log = LeaderLog {
            durable_end: offsets.durable_end,
            log_end: offsets.log_end,
        };
        let node = self.replication.node;
        let leader = Leader::new(now, node, registration, known, log, settings);
        release(&mut state.awaiting_isr, leader.acks_one_end());
        release(&mut state.awaiting_commit, leader.high_watermark());
        state.role = Role::Leader(leader);
        self.schedule_isr_check(&mut state);
        state.check_invariants();
    }

    /// [`Leadership::since`], if this node is the leader.
    pub(crate) fn led_since(&self) -> Option<LeaderEpoch> {
        let mut state = self.lock();
        state.leader().is_ok().then_some(state.led_since)
    }

    /// The high watermark. It is at least the log start offset, because only committed records are deleted.
    fn committed(&self, state: &State) -> Offset {
        let known = match &state.role {
            Role::Leader(leader) => leader.high_watermark(),
            Role::Follower { follower, .. } => follower.high_watermark(),
            Role::Unassigned(_) | Role::Gone => state.committed,
        };
        known.max(self.log.offsets().log_start)
    }

    /// This replica's high watermark, in any role.
    pub(crate) fn high_watermark(&self) -> Offset {
        self.committed(&self.lock())
    }

    /// Whether this node is the leader, and the ISR or the ELR has another replica.
    pub(crate) fn leads_with_other_complete_replica(&self) -> bool {
        self.lock()
            .leader()
            .is_ok_and(|leader| leader.has_other_complete_replica())
    }

    /// Stops the replica, after its topic was deleted or the partition was reassigned.
    pub(crate) fn retire(&self) {
        let mut state = self.lock();
        state.leave(self.key());
        state.role = Role::Gone;
        state.check_invariants();
    }

    /// The topic's settings for produced batches.
    pub(crate) fn rules(&self) -> Arc<ProduceConfig> {
        Arc::clone(&self.lock().rules)
    }

    /// Stores new produce settings, which take effect with the next [`Self::lead`] or [`Self::follow`]. Applying a new
    /// `min.insync.replicas` now, with the old ISR, could let the leader commit records that other replicas lack.
    pub(crate) fn stage_rules(&self, rules: Arc<ProduceConfig>) {
        self.replace_rules(&mut self.lock(), rules);
    }

    /// Applies a new topic configuration. `leader_epoch` is the partition's leader epoch in the metadata that contains
    /// this configuration. A leader that is still in an earlier epoch stores the configuration without applying it.
    /// Applying it could make that leader commit records that other replicas lack.
    pub(crate) fn set_rules(&self, rules: Arc<ProduceConfig>, leader_epoch: LeaderEpoch) {
        let settings = self.leader_settings(&rules);
        let mut state = self.lock();
        self.replace_rules(&mut state, rules);
        if let Ok(leader) = state.leader()
            && leader.epoch() == leader_epoch
            && let Some(high_watermark) = leader.on_settings(settings)
        {
            state.release_committed(high_watermark);
        }
        state.release_acks_one();
        state.check_invariants();
    }

    /// Records a durability that could not be applied to the log, and returns the previously recorded value.
    pub(crate) fn set_pending_durability(
        &self,
        durability: Option<Durability>,
    ) -> Option<Durability> {
        std::mem::replace(&mut self.lock().pending_durability, durability)
    }

    fn leader_settings(&self, rules: &ProduceConfig) -> LeaderSettings {
        LeaderSettings {
            durability: self.log.durability(),
            min_isr: rules.min_isr,
            lag_max: self.replication.lag_max,
        }
    }

    /// Appends with `write`, if this node is the leader and enough replicas are in sync. `write` runs under the
    /// partition's lock, so that appends complete in the order of the log.
    pub(crate) fn append(
        &self,
        acks: Acks,
        write: impl FnOnce(&Arc<PartitionLog>, Leadership) -> Result<Appended, AppendError>,
    ) -> Result<Append, ProduceError> {
        self.append_from(Origin::ThisCluster, acks, write)
    }

    /// Like [`Self::append`], but also works in a topic that is closed to new writes.
    pub(crate) fn append_to_open_transaction(
        &self,
        acks: Acks,
        write: impl FnOnce(&Arc<PartitionLog>, Leadership) -> Result<Appended, AppendError>,
    ) -> Result<Append, ProduceError> {
        self.append_from(Origin::OpenTransaction, acks, write)
    }

    /// Appends batches imported from another cluster. The returned append completes when the whole log is committed.
    pub(crate) fn append_imported(
        &self,
        import: impl FnOnce(LeaderEpoch) -> AppendImported,
    ) -> Result<Append, ProduceError> {
        self.append_from(Origin::Import, Acks::All, |log, leadership| {
            log.append_imported(import(leadership.epoch))
        })
    }

    fn append_from(
        &self,
        origin: Origin,
        acks: Acks,
        write: impl FnOnce(&Arc<PartitionLog>, Leadership) -> Result<Appended, AppendError>,
    ) -> Result<Append, ProduceError> {
        self.check_online()?;
        let mut state = self.lock();
        let since = state.led_since;
        let pending_durability = state.pending_durability;
        let is_importing = state.rules.is_importing;
        let trash = state.rules.trash;
        let leader = state.leader()?;
        match origin {
            Origin::Import if is_importing || trash.takes_imports => {}
            Origin::Import => return Err(ProduceError::NotImporting),
            Origin::ThisCluster | Origin::OpenTransaction if is_importing => {
                return Err(ProduceError::Importing);
            }
            Origin::ThisCluster if trash.is_closed => return Err(ProduceError::Closed),
            Origin::ThisCluster | Origin::OpenTransaction => {}
        }
        if pending_durability == Some(Durability::QuorumFsync) {
            // The log has not switched to `quorum-fsync` yet, so the append is refused. Its acknowledgement would
            // promise a sync that the log does not do (I1).
            return Err(ProduceError::Log(AppendError::Busy));
        }
        leader.check_append(acks).map_err(ProduceError::Refused)?;
        let epoch = leader.epoch();
        if let Some(end) = state
            .rules
            .recovered_end
            .max(self.log.salvaged_end())
            .filter(|_| !is_importing && !trash.is_closed)
        {
            self.skip_lost_offsets(&mut state, end)?;
        }
        let mut appended =
            write(&self.log, Leadership { epoch, since }).map_err(ProduceError::Log)?;
        self.traffic.produced(&appended);
        let offsets = self.log.offsets();
        assert!(
            appended.last_offset < offsets.log_end,
            "I1: {} would acknowledge offset {}, but its log ends at {}",
            self.name(),
            appended.last_offset,
            offsets.log_end
        );
        self.on_append(&mut state, offsets)?;
        let start = self.visible_start(&state, state.start(appended.log_start));
        appended.log_start = start.unwrap_or(Offset::new(-1));
        let leader = state.leader()?;
        let target = appended.last_offset.next();
        let reached = match acks {
            Acks::None => {
                return Ok(Append {
                    appended,
                    committed: None,
                });
            }
            Acks::Leader => leader.acks_one_end(),
            Acks::All => leader.high_watermark(),
        };
        if target <= reached {
            return Ok(Append {
                appended,
                committed: None,
            });
        }
        let (reply, committed) = oneshot::channel();
        let id = state.next_waiter();
        let waiting = match acks {
            Acks::Leader => &mut state.awaiting_isr,
            Acks::None | Acks::All => &mut state.awaiting_commit,
        };
        waiting.insert((target, id), reply);
        state.check_invariants();
        Ok(Append {
            appended,
            committed: Some(committed),
        })
    }

    /// Records that all offsets below `end` are durable on this node.
    pub(crate) fn on_durable(&self, end: Offset) {
        let mut state = self.lock();
        match (&state.role, &state.source) {
            // On a follower, wake the fetcher so that it reports the synced offset to the leader. The leader needs that
            // offset to commit the records.
            (Role::Follower { .. }, Some(source)) => source.dirty.mark(self.key()),
            _ => state.advance(end),
        }
    }

    /// Returns the offsets as clients see them. Fails unless this node is the leader in `current`, which is the leader
    /// epoch that the client sent.
    pub(crate) fn positions(
        &self,
        current: Option<LeaderEpoch>,
    ) -> Result<Positions, PartitionError> {
        self.check_online()?;
        let mut state = self.lock();
        let leader = state.leader()?;
        let epoch = leader.epoch();
        leader
            .check_epoch(current)
            .map_err(|refused| PartitionError::Epoch(refused, leader_of(leader)))?;
        let high_watermark = leader.high_watermark();
        let has_caught_up = leader.has_caught_up();
        let stable = self.log.stable_view(high_watermark);
        Ok(Positions {
            start: self.visible_start(&state, state.start(stable.log_start)),
            is_withheld: state.is_withheld(),
            readable_end: state.rules.trash.readable_end,
            log_start: stable.log_start,
            stable,
            high_watermark,
            leader_epoch: epoch,
            has_caught_up,
        })
    }

    /// The leader in this node's metadata.
    pub(crate) fn current_leader(&self) -> Option<CurrentLeader> {
        match &self.lock().role {
            Role::Leader(leader) => Some(leader_of(leader)),
            Role::Follower { leader, .. } | Role::Unassigned(leader) => Some(*leader),
            Role::Gone => None,
        }
    }

    /// Parks a fetch, and returns the ticket for [`Self::unpark`].
    pub(crate) fn park(&self, waiter: &Arc<FetchWaiter>) -> u64 {
        let mut state = self.lock();
        let id = state.next_waiter();
        state.fetches.insert(id, (Arc::clone(waiter), 0));
        id
    }

    pub(crate) fn unpark(&self, ticket: u64) {
        self.lock().fetches.remove(&ticket);
    }

    /// Notifies consumers and followers of a new log start offset.
    pub(in crate::replica) fn on_deleted(&self) {
        self.lock().notify_log_start();
    }
}

fn leader_of(leader: &Leader) -> CurrentLeader {
    CurrentLeader {
        node: Some(leader.node()),
        epoch: leader.epoch(),
    }
}

impl State {
    /// Asserts the invariants that hold after every change of role or offsets. Takes constant time.
    fn check_invariants(&self) {
        assert!(
            self.source.is_none() || matches!(self.role, Role::Follower { .. }),
            "I3: a replica that is not a follower still has a fetcher"
        );
        let Role::Leader(leader) = &self.role else {
            assert!(
                self.awaiting_isr.is_empty() && self.awaiting_commit.is_empty(),
                "I12: appends wait on a replica that is not the leader"
            );
            assert!(
                self.followers.is_empty(),
                "I3: a replica that is not the leader serves followers"
            );
            return;
        };
        assert!(
            self.led_since <= leader.epoch(),
            "I3: the leader epoch went back from {} to {}",
            self.led_since,
            leader.epoch()
        );
        for (waiting, reached) in [
            (&self.awaiting_isr, leader.acks_one_end()),
            (&self.awaiting_commit, leader.high_watermark()),
        ] {
            if let Some(((target, _), _)) = waiting.first_key_value() {
                assert!(
                    *target > reached,
                    "I12: an append waits for offset {target}, but {reached} is reached"
                );
            }
        }
    }

    fn leader(&mut self) -> Result<&mut Leader, PartitionError> {
        match &mut self.role {
            Role::Leader(leader) => Ok(leader),
            Role::Follower {
                leader: current, ..
            }
            | Role::Unassigned(current) => Err(PartitionError::NotLeader(*current)),
            Role::Gone => Err(PartitionError::Unknown),
        }
    }

    fn follower_of(&self, node: NodeId) -> Option<&Follower> {
        match &self.role {
            Role::Follower { leader, follower } if leader.node == Some(node) => Some(follower),
            _ => None,
        }
    }

    fn follower_of_mut(&mut self, node: NodeId) -> Option<&mut Follower> {
        match &mut self.role {
            Role::Follower { leader, follower } if leader.node == Some(node) => Some(follower),
            _ => None,
        }
    }

    /// Ends the current role, and fails the waiting appends. The caller sets the next role.
    fn leave(&mut self, key: TopicIdPartition) {
        self.fail_appends();
        self.end_epoch(key);
    }

    /// Ends the current leader epoch like [`Self::leave`], but appends keep waiting.
    fn end_epoch(&mut self, key: TopicIdPartition) {
        self.wake_fetches();
        self.deletions.notify_waiters();
        if let Some(source) = self.source.take() {
            source.remove(key);
        }
        // Wake each follower's fetch session, so that it notices that the leader epoch has ended.
        for handle in std::mem::take(&mut self.followers) {
            handle.records.mark(handle.index);
        }
    }

    /// On the leader, records the durable end and completes the appends that waited for it.
    fn advance(&mut self, end: Offset) {
        let Ok(leader) = self.leader() else { return };
        if let Some(high_watermark) = leader.on_local_durable(end) {
            self.release_committed(high_watermark);
        }
        self.release_acks_one();
        self.check_invariants();
    }

    /// Completes the appends with `acks=1` that have waited long enough. Any event of the leader can do that, also one
    /// that leaves the high watermark where it is.
    fn release_acks_one(&mut self) {
        if let Role::Leader(leader) = &self.role {
            release(&mut self.awaiting_isr, leader.acks_one_end());
        }
    }

    fn release_committed(&mut self, high_watermark: Offset) {
        self.high_watermarks.on_moved();
        // Consumers are woken first, because their responses take longer to build.
        self.wake_fetches();
        release(&mut self.awaiting_commit, high_watermark);
        for handle in &self.followers {
            handle.offset_updates.mark(handle.index);
        }
    }

    fn next_waiter(&mut self) -> u64 {
        self.next_waiter += 1;
        self.next_waiter
    }

    fn fail_appends(&mut self) {
        if BrokenVariant::AckAfterLeadershipLost.is_active() {
            release(&mut self.awaiting_commit, Offset::new(i64::MAX));
        }
        let waiting = std::mem::take(&mut self.awaiting_isr);
        let uncommitted = std::mem::take(&mut self.awaiting_commit);
        for reply in waiting.into_values().chain(uncommitted.into_values()) {
            // A send error is ignored, because the request may have timed out.
            let _ = reply.send(Err(LeadershipLost));
        }
    }

    fn wake_fetches(&mut self) {
        while let Some((_, (waiter, index))) = self.fetches.pop_first() {
            waiter.mark(index);
        }
    }

    fn notify_log_start(&mut self) {
        self.wake_fetches();
        for handle in &self.followers {
            handle.offset_updates.mark(handle.index);
        }
    }
}

fn release(waiting: &mut BTreeMap<(Offset, u64), Reply>, reached: Offset) {
    while let Some(first) = waiting.first_entry() {
        if first.key().0 > reached {
            break;
        }
        let _ = first.remove().send(Ok(()));
    }
}
