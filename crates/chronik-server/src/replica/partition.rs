//! One partition on this node: its log, its replica state, and the requests that wait for it.
//!
//! A struct behind a short lock, not a task. Appends, durable offsets and waiters all change under
//! that lock, so no wake-up is lost. Keeps I2 and I3 by consulting `chronik-replication` before and
//! after every append.
//!
//! - `leader`: serving followers and changing the ISR.
//! - `follower`: appending and truncating as the leader says.
//! - `read`: reads for consumers.
//! - `catch_up`: throttling and syncing the backlog of a replica that is not in sync.
//! - `cleanup`: the removal offset, and the rebuild of a stale replica.
//! - `storage`: what other layers may know of the log, and retention.
//! - `damage`: corrupt ranges and their repair.
//! - `status`: snapshots for the progress monitor and the simulation's checks.
//! - `table_hold`: the records that are kept for the topic's table.
//! - `tiering`: the records that are only in the store.
//! - `transactions`: verification guards and markers.
//! - `watch`: telling fetches of changes.
//!
//! Absent: which partitions exist (`manager`), and the wire.

mod catch_up;
mod cleanup;
mod damage;
mod deletions;
mod follower;
mod leader;
mod read;
mod status;
mod storage;
mod table_hold;
mod tiering;
mod transactions;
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

/// A partition's current leader, for clients that asked the wrong node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CurrentLeader {
    pub(crate) node: Option<NodeId>,
    pub(crate) epoch: LeaderEpoch,
}

impl CurrentLeader {
    /// As the metadata says.
    pub(crate) fn of(state: &PartitionRegistration) -> Self {
        Self {
            node: state.leader,
            epoch: state.leader_epoch,
        }
    }
}

/// Under what this node leads a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Leadership {
    pub(crate) epoch: LeaderEpoch,
    /// The first of the epochs that it has led one after the other: nobody else has written since.
    pub(crate) since: LeaderEpoch,
}

/// A partition's name for people: `topic-0`.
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

/// Why a partition does not do what it was asked.
#[derive(Debug)]
pub(crate) enum PartitionError {
    /// There is no such topic or partition.
    Unknown,
    /// This node does not lead it.
    NotLeader(CurrentLeader),
    /// The request names another leader epoch.
    Epoch(EpochRefused, CurrentLeader),
    /// Its log is damaged or its disk failed.
    Offline,
}

impl PartitionError {
    /// Who leads, where the client has asked the wrong node or goes by another epoch.
    pub(crate) fn current_leader(&self) -> Option<CurrentLeader> {
        match self {
            Self::NotLeader(leader) | Self::Epoch(_, leader) => Some(*leader),
            Self::Unknown | Self::Offline => None,
        }
    }
}

/// Why an append did not happen.
#[derive(Debug)]
pub(crate) enum ProduceError {
    Partition(PartitionError),
    Refused(AppendRefused),
    /// The topic takes only imported batches.
    Importing,
    /// The topic takes no imported batches.
    NotImporting,
    Log(AppendError),
}

impl From<PartitionError> for ProduceError {
    fn from(error: PartitionError) -> Self {
        Self::Partition(error)
    }
}

/// Positions that a client may see. All ends are exclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Positions {
    /// The log start offset for clients. `None` if only a manifest says that this node has not read.
    pub(crate) start: Option<Offset>,
    /// Where the log on the disk starts.
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
    /// Whether the high watermark is not below what an earlier leader may have told.
    pub(crate) has_caught_up: bool,
    /// The last stable offset that goes with the high watermark.
    pub(crate) stable: StableView,
}

impl Positions {
    /// Whether the offset is below the log on the disk, and not known to be deleted.
    pub(crate) fn is_evicted(&self, offset: Offset) -> bool {
        (self.start.unwrap_or_default()..self.log_start).contains(&offset)
    }

    /// Up to where a consumer reads.
    pub(crate) fn end(&self, isolation: IsolationLevel) -> Offset {
        let is_broken = BrokenVariant::ReadPastLastStableOffset.is_active();
        match isolation {
            IsolationLevel::ReadCommitted if !is_broken => self.stable.last_stable_offset,
            IsolationLevel::ReadCommitted | IsolationLevel::ReadUncommitted => self.high_watermark,
        }
    }
}

/// The partition will never commit what was waited for: it is led elsewhere or gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeadershipLost;

/// Resolves when an append is as durable as its acks ask.
pub(crate) type Committed = oneshot::Receiver<Result<(), LeadershipLost>>;

/// What an append gives back.
pub(crate) struct Append {
    pub(crate) appended: Appended,
    /// `None` if it already is as durable as asked, or nobody waits (acks=0).
    pub(crate) committed: Option<Committed>,
}

/// This node's replica of one partition.
pub(crate) struct Partition {
    /// When a client's first append to the empty log reached this node.
    pub(crate) first_written: std::sync::OnceLock<Instant>,
    deletions: Mutex<deletions::Deletions>,
    pub(crate) topic: TopicName,
    pub(crate) partition: PartitionId,
    pub(in crate::replica) log: Arc<PartitionLog>,
    /// Its topic's; other partitions count there, too.
    pub(crate) traffic: Arc<TopicTraffic>,
    replication: Arc<Replication>,
    state: Mutex<State>,
    /// Held while the log is being truncated or reset, or gets another class.
    changing: Arc<tokio::sync::Mutex<()>>,
}

struct State {
    role: Role,
    rules: Arc<ProduceConfig>,
    /// The class of its topic, if the log could not be given it.
    pending_durability: Option<Durability>,
    next_waiter: u64,
    /// Appends that wait, by the offset (exclusive) that must be reached.
    for_durable: BTreeMap<(Offset, u64), Reply>,
    for_committed: BTreeMap<(Offset, u64), Reply>,
    /// By ticket, each with the index that this partition has in the fetch.
    fetches: BTreeMap<u64, (Arc<FetchWaiter>, usize)>,
    /// Tells who waits until records are deleted on all replicas to look again.
    deletions: Arc<Notify>,
    /// Who copies it from here.
    followers: Vec<FollowerHandle>,
    /// Where it is copied from.
    source: Option<Arc<Source>>,
    /// The ISR in the latest registration that this node followed.
    followed_isr: Vec<NodeId>,
    throttled: ThrottledReplicas,
    /// Outlives roles, as the unsynced records do.
    backlog_sync: BacklogSync,
    cleanup: cleanup::Cleanup,
    remote: tiering::Remote,
    table: Option<table_hold::TableHold>,
    /// See [`Leadership::since`]; of the past if this node does not lead.
    led_since: LeaderEpoch,
    /// Whether some replica may still have a history that an unclean election has ended; for who leads.
    has_other_histories: bool,
    /// Whether this replica was in an ISR with another one since the node's start.
    is_confirmed: bool,
    /// When its followers are looked at again.
    checked_at: Option<Instant>,
    /// Exclusive end of what is known to be committed, as of the last change of roles.
    committed: Offset,
    /// Notified when the high watermark advances, so that it is checkpointed.
    high_watermarks: Arc<HighWatermarks>,
}

/// Where the batches of an append come from.
#[derive(Clone, Copy)]
enum Origin {
    ThisCluster,
    Import,
}

type Reply = oneshot::Sender<Result<(), LeadershipLost>>;

enum Role {
    Leader(Leader),
    Follower {
        leader: CurrentLeader,
        follower: Follower,
    },
    /// Nothing is known of it yet, or it is about to get another role.
    Elsewhere(CurrentLeader),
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
                role: Role::Elsewhere(CurrentLeader {
                    node: None,
                    epoch: LeaderEpoch::new(-1),
                }),
                rules,
                pending_durability: None,
                next_waiter: 0,
                for_durable: BTreeMap::new(),
                for_committed: BTreeMap::new(),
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
                has_other_histories: false,
                is_confirmed: false,
                checked_at: None,
                committed: Offset::ZERO,
                high_watermarks,
            }),
        }
    }

    pub(crate) fn key(&self) -> TopicIdPartition {
        let key = self.log.key();
        (key.topic_id, key.partition)
    }

    /// What it is called.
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

    /// The controller made this node the leader of an epoch, or the partition's registration changed
    /// within it. `unclean_epoch` is the newest one that began with an unclean election. The log may not
    /// be truncated meanwhile: see [`Self::settle`]. Who has led the epoch before leads on: appends that
    /// wait are still in the log, and are answered once they are committed.
    pub(crate) fn lead(&self, registration: &Registration, unclean_epoch: Option<LeaderEpoch>) {
        let epoch = registration.leader_epoch;
        let now = self.replication.clock.now();
        let mut state = self.lock();
        let live = self.isr_candidates(&mut state, Some(&registration.isr));
        state.has_other_histories = unclean_epoch.is_some();
        state.is_confirmed |= registration.isr.len() > 1;
        let settings = self.leader_settings(&state.rules);
        if let Role::Leader(leader) = &mut state.role
            && leader.epoch() == epoch
        {
            let live = |node: NodeId| live.get(&node).copied();
            leader.keep_settings(settings);
            let effects = leader.on_registration(now, registration, &live);
            self.carry_out(&mut state, effects);
            return;
        }
        let known = self
            .committed(&state)
            .max(state.high_watermarks.take(&self.log));
        let leads_on = state
            .leader()
            .is_ok_and(|leader| leader.epoch().next() == epoch);
        if !leads_on {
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
        // A sole replica in memory counts as unclean after every restart, whatever it has kept.
        let is_sole = registration.replicas.len() == 1;
        let may_be_whole = is_sole && self.log.durability() == Durability::QuorumMemory;
        if unclean_epoch == Some(epoch) && !may_be_whole {
            tracing::warn!(event = "unclean_leader", partition = %self.name(), log_end = %offsets.log_end, "unclean leader election: this node is the leader but may lack acknowledged records, because no complete replica was available");
        }
        let log = LeaderLog {
            durable_end: offsets.durable_end,
            log_end: offsets.log_end,
        };
        let node = self.replication.node;
        let leader = Leader::new(now, node, registration, known, log, settings);
        release(&mut state.for_durable, leader.local_durable());
        release(&mut state.for_committed, leader.high_watermark());
        state.role = Role::Leader(leader);
        self.watch_followers(&mut state);
        state.check_invariants();
    }

    /// Since which epoch this node leads without a break, if it leads.
    pub(crate) fn led_since(&self) -> Option<LeaderEpoch> {
        let mut state = self.lock();
        state.leader().is_ok().then_some(state.led_since)
    }

    /// What this node knows to be committed. Only what is committed is ever deleted.
    fn committed(&self, state: &State) -> Offset {
        let known = match &state.role {
            Role::Leader(leader) => leader.high_watermark(),
            Role::Follower { follower, .. } => follower.high_watermark(),
            Role::Elsewhere(_) | Role::Gone => state.committed,
        };
        known.max(self.log.offsets().log_start)
    }

    /// Exclusive end of what this node knows to be committed, whoever leads.
    pub(crate) fn high_watermark(&self) -> Offset {
        self.committed(&self.lock())
    }

    /// Whether this node leads it and others have everything committed, too, even if they are away.
    pub(crate) fn leads_with_other_complete_replica(&self) -> bool {
        self.lock()
            .leader()
            .is_ok_and(|leader| leader.has_other_complete_replica())
    }

    /// The topic was deleted, or only other nodes have the partition now.
    pub(crate) fn retire(&self) {
        let mut state = self.lock();
        state.leave(self.key());
        state.role = Role::Gone;
        state.check_invariants();
    }

    /// What the topic asks of batches.
    pub(crate) fn rules(&self) -> Arc<ProduceConfig> {
        Arc::clone(&self.lock().rules)
    }

    /// The rules that go with what [`Self::lead`] or [`Self::follow`] is told next. They count from then
    /// on: what could be committed by them with the in-sync replicas of before, others may lack.
    pub(crate) fn keep_rules(&self, rules: Arc<ProduceConfig>) {
        self.lock().rules = rules;
    }

    /// The topic's configuration changed in metadata that has this leader epoch. It counts for the next
    /// leader and not for one of an earlier epoch: what that one could commit by it, the others may lack.
    pub(crate) fn set_rules(&self, rules: Arc<ProduceConfig>, leader_epoch: LeaderEpoch) {
        let settings = self.leader_settings(&rules);
        let mut state = self.lock();
        state.rules = rules;
        if let Ok(leader) = state.leader()
            && leader.epoch() == leader_epoch
            && let Some(high_watermark) = leader.on_settings(settings)
        {
            state.release_committed(high_watermark);
        }
        state.check_invariants();
    }

    /// Notes the durability that its log should have and does not; returns the previous note.
    pub(crate) fn set_pending_durability(&self, class: Option<Durability>) -> Option<Durability> {
        std::mem::replace(&mut self.lock().pending_durability, class)
    }

    fn leader_settings(&self, rules: &ProduceConfig) -> LeaderSettings {
        LeaderSettings {
            durability: self.log.durability(),
            min_isr: rules.min_isr,
            lag_max: self.replication.lag_max,
        }
    }

    /// Appends what `write` puts into the log, if this node leads and enough replicas are in
    /// sync. `write` runs under the partition's lock, so that the log's order is the order of
    /// replies.
    pub(crate) fn append(
        &self,
        acks: Acks,
        write: impl FnOnce(&Arc<PartitionLog>, Leadership) -> Result<Appended, AppendError>,
    ) -> Result<Append, ProduceError> {
        self.append_from(Origin::ThisCluster, acks, write)
    }

    /// Appends batches of another cluster. The result waits until the whole log is committed.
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
        let (since, pending_durability) = (state.led_since, state.pending_durability);
        let is_importing = state.rules.is_importing;
        let leader = state.leader()?;
        match (origin, is_importing) {
            (Origin::ThisCluster, true) => return Err(ProduceError::Importing),
            (Origin::Import, false) => return Err(ProduceError::NotImporting),
            (Origin::ThisCluster, false) | (Origin::Import, true) => {}
        }
        if pending_durability == Some(Durability::QuorumFsync) {
            // The acknowledgement would promise a sync (I1).
            return Err(ProduceError::Log(AppendError::Busy));
        }
        leader.check_append(acks).map_err(ProduceError::Refused)?;
        let epoch = leader.epoch();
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
        leader.on_append(self.replication.clock.now(), offsets.log_end);
        // In `quorum-memory` an append is durable at once, and the journal tells nobody.
        state.advance(offsets.durable_end);
        if BrokenVariant::AckBeforeSync.is_active() {
            state.advance(offsets.log_end);
        }
        for handle in &state.followers {
            handle.records.mark(handle.index);
        }
        self.watch_followers(&mut state);
        appended.log_start = state.start(appended.log_start).unwrap_or(Offset::new(-1));
        let leader = state.leader()?;
        let target = appended.last_offset.next();
        let reached = match acks {
            Acks::None => {
                return Ok(Append {
                    appended,
                    committed: None,
                });
            }
            Acks::Leader => leader.local_durable(),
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
            Acks::Leader => &mut state.for_durable,
            Acks::None | Acks::All => &mut state.for_committed,
        };
        waiting.insert((target, id), reply);
        state.check_invariants();
        Ok(Append {
            appended,
            committed: Some(committed),
        })
    }

    /// Everything below `end` is durable here.
    pub(crate) fn on_durable(&self, end: Offset) {
        let mut state = self.lock();
        match (&state.role, &state.source) {
            // Its leader commits by that.
            (Role::Follower { .. }, Some(source)) => source.dirty.mark(self.key()),
            _ => state.advance(end),
        }
    }

    /// What clients may see, if this node leads under the epoch the client knows.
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
        let (high_watermark, has_caught_up) = (leader.high_watermark(), leader.has_caught_up());
        let stable = self.log.stable_view(high_watermark);
        Ok(Positions {
            start: state.start(stable.log_start),
            log_start: stable.log_start,
            stable,
            high_watermark,
            leader_epoch: epoch,
            has_caught_up,
        })
    }

    /// Who leads, as far as this node has heard.
    pub(crate) fn current_leader(&self) -> Option<CurrentLeader> {
        match &self.lock().role {
            Role::Leader(leader) => Some(leader_of(leader)),
            Role::Follower { leader, .. } | Role::Elsewhere(leader) => Some(*leader),
            Role::Gone => None,
        }
    }

    /// Parks a fetch here; the ticket takes it off again.
    pub(crate) fn park(&self, waiter: &Arc<FetchWaiter>) -> u64 {
        let mut state = self.lock();
        let id = state.next_waiter();
        state.fetches.insert(id, (Arc::clone(waiter), 0));
        id
    }

    /// Takes a parked fetch off.
    pub(crate) fn unpark(&self, ticket: u64) {
        self.lock().fetches.remove(&ticket);
    }

    /// Records were deleted from the log's start: readers and followers are to know.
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
    /// Asserts what holds after every change of role or offsets. Takes constant time.
    fn check_invariants(&self) {
        assert!(
            self.source.is_none() || matches!(self.role, Role::Follower { .. }),
            "I3: a replica that is not a follower still has a fetcher"
        );
        let Role::Leader(leader) = &self.role else {
            assert!(
                self.for_durable.is_empty() && self.for_committed.is_empty(),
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
            (&self.for_durable, leader.local_durable()),
            (&self.for_committed, leader.high_watermark()),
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
            | Role::Elsewhere(current) => Err(PartitionError::NotLeader(*current)),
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

    /// Ends what the present role has begun. The caller gives the next one.
    fn leave(&mut self, key: TopicIdPartition) {
        self.fail_appends();
        self.end_epoch(key);
    }

    /// As [`Self::leave`], but appends go on to wait.
    fn end_epoch(&mut self, key: TopicIdPartition) {
        self.wake_fetches();
        self.deletions.notify_waiters();
        if let Some(source) = self.source.take() {
            source.remove(key);
        }
        // They notice that nobody leads it here, or in another epoch.
        for handle in std::mem::take(&mut self.followers) {
            handle.records.mark(handle.index);
        }
    }

    /// Everything below `end` is durable here: releases who waited for it.
    fn advance(&mut self, end: Offset) {
        let Ok(leader) = self.leader() else { return };
        let moved = leader.on_local_durable(end);
        let durable = leader.local_durable();
        if let Some(high_watermark) = moved {
            self.release_committed(high_watermark);
        }
        release(&mut self.for_durable, durable);
        self.check_invariants();
    }

    fn release_committed(&mut self, high_watermark: Offset) {
        self.high_watermarks.on_moved();
        // Consumers first: what they wait for has the longer way.
        self.wake_fetches();
        release(&mut self.for_committed, high_watermark);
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
            release(&mut self.for_committed, Offset::new(i64::MAX));
        }
        let waiting = std::mem::take(&mut self.for_durable);
        let committed = std::mem::take(&mut self.for_committed);
        for reply in waiting.into_values().chain(committed.into_values()) {
            // A caller that gave up has its answer already.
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
