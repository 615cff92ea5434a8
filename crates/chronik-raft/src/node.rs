//! The handle to this node's member of the metadata quorum.
//!
//! ```text
//! propose ─► persist (here) ─► replicate ─► commit (quorum) ─► apply (to the image) ─► answer
//! ```
//! Each step is a trace event of target `chronik::metadata` with the entry's index, and a step that times out is named
//! in the error. If openraft's core stops, the process exits, because its metrics would keep reporting "Leader". All of
//! openraft runs inside `DeterministicRng::scope`, seeded from the node's own generator. Spawned tasks derive their
//! seeds from it, so production and simulation use the same type.

mod contact;
mod forks;
mod membership;
mod recovery;
#[cfg(test)]
mod tests;
mod unanswered;
mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::{MetadataEntry, MetadataImage};
use chronik_io::sync::{Mutex, MutexGuard};
use chronik_io::task::BoxFuture;
use chronik_io::{Env, ExitCode, MOVE_ASIDE, task};
use chronik_types::{ClusterId, Instant, LogIndex};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{
    ClientWriteError, ForwardReason, InitializeError, LinearizableReadError, RaftError,
};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::{Instant as _, ReadPolicy, Snapshot, SnapshotPolicy};
use tokio::sync::watch;

use contact::Contact;

use crate::chunks::{self, Assembly, Chunk};
use crate::error::{ProposeError, RaftStartError, ReadBarrierError, RpcError};
use crate::feed::{MetadataFeed, Subscribers};
use crate::leadership::Leadership;
use crate::log::{LogStore, Progress};
use crate::network::Network;
use crate::options::{RaftOptions, RaftTiming};
use crate::rpc::{self, Envelope, RpcKind};
use crate::snapshots::SnapshotStore;
use crate::state_machine::StateMachine;
use crate::types::{Address, Member, Runtime, TypeConfig};
use crate::wire;
pub use membership::MembershipError;
pub use recovery::{ForcedQuorum, LogPosition};

type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// A proposal that was applied.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The entry's index in the log.
    pub index: LogIndex,
    /// The image right after the entry was applied.
    pub image: Arc<MetadataImage>,
}

/// The replication progress of one member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberProgress {
    /// The member.
    pub member: Member,
    /// The member's address when it joined.
    pub address: Address,
    /// Whether the member is a voter.
    pub voter: bool,
    /// The last entry that the member is known to have. Set only on the leader.
    pub matched: Option<LogIndex>,
    /// The time since the member last responded. Set only on the leader.
    pub heard_ago: Option<Duration>,
    /// The time since the member was last caught up. Set only on the leader.
    pub caught_up_ago: Option<Duration>,
}

/// The quorum as this node sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumState {
    /// The current term and leader.
    pub leadership: Leadership,
    /// The last entry in this node's log.
    pub last_log: Option<LogIndex>,
    /// The last entry that this node has and knows to be committed.
    pub committed: Option<LogIndex>,
    /// Whether the last committed entry is from the current term. Until it is, an earlier leader may have committed
    /// more entries.
    pub has_committed_in_term: bool,
    /// The last entry that the leader reported as committed; this node may not have it yet.
    pub committed_by_leader: Option<LogIndex>,
    /// The time since the last message from the leader, or on the leader since a majority responded. `None` if there
    /// was no contact.
    pub contact_ago: Option<Duration>,
    /// The last entry applied to the image.
    pub applied: Option<LogIndex>,
    /// The last entry in the newest snapshot.
    pub snapshot: Option<LogIndex>,
    /// Voters and learners.
    pub members: Vec<MemberProgress>,
    /// The target voters of an unfinished membership change.
    pub unfinished: Option<BTreeSet<Member>>,
}

impl QuorumState {
    /// Whether the last contact with the leader, or on the leader with a majority, was within this time.
    #[must_use]
    pub fn is_led(&self, within: Duration) -> bool {
        self.contact_ago.is_some_and(|ago| ago < within)
    }
}

/// A Raft node. Cheap to clone. Its futures are boxed, so that only this crate compiles openraft.
#[derive(Clone)]
pub struct RaftNode {
    inner: Arc<Inner>,
}

struct Inner {
    env: Env,
    /// The directory of the log and the snapshots.
    dir: PathBuf,
    member: Member,
    cluster_id: Arc<Mutex<Option<ClusterId>>>,
    timing: RaftTiming,
    raft: Raft,
    log: LogStore,
    progress: Arc<Progress>,
    image: watch::Receiver<Arc<MetadataImage>>,
    subscribers: Arc<Subscribers>,
    leadership: watch::Receiver<Leadership>,
    contact: Arc<Mutex<Contact>>,
    /// The snapshot that is being received.
    assembly: Mutex<Assembly>,
    histories: Mutex<forks::Histories>,
    stopping: Arc<AtomicBool>,
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RaftNode({})", self.inner.member)
    }
}

impl RaftNode {
    /// Opens the log and starts the node. Does not wait for other nodes or for a leader.
    pub fn start(options: RaftOptions) -> BoxFuture<'static, Result<Self, RaftStartError>> {
        Box::pin(async move {
            let seed = options.env.rng.next_u64();
            Runtime::scope(seed, Self::start_seeded(options)).await
        })
    }

    async fn start_seeded(options: RaftOptions) -> Result<Self, RaftStartError> {
        let env = options.env.clone();
        let mut log = LogStore::open(&env, options.dir.clone(), options.segment_bytes).await?;
        let (snapshots, newest) = SnapshotStore::open(env.clone(), options.dir.clone()).await?;
        let covered = newest.as_ref().and_then(|(meta, _)| meta.last_log_id);
        log.continue_after_snapshot(&options.dir, covered).await?;
        let machine = StateMachine::new(snapshots, newest)
            .map_err(|error| RaftStartError::Refused(error.to_string()))?;
        let image = machine.publisher().image();
        let subscribers = machine.publisher().subscribers();
        let cluster_id = Arc::new(Mutex::new(options.cluster_id));
        let network = Network {
            me: options.member,
            cluster_id: Arc::clone(&cluster_id),
            timing: options.timing,
            log: log.progress(),
            transport: options.transport.clone(),
            acknowledged: Arc::default(),
            unanswered: Arc::default(),
            image: image.clone(),
        };
        let config = config(&options)
            .validate()
            .map_err(|error| RaftStartError::Refused(error.to_string()))?;
        let raft = Raft::new(
            options.member,
            Arc::new(config),
            network.clone(),
            log.clone(),
            machine,
        )
        .await
        .map_err(|error| RaftStartError::Refused(error.to_string()))?;
        let stopping = Arc::new(AtomicBool::new(false));
        let contact = Arc::<Mutex<Contact>>::default();
        let leadership = watcher::spawn(
            &options,
            &raft,
            &log.progress(),
            contact.clone(),
            stopping.clone(),
            unanswered::pause_heartbeats_without_majority(network.clone(), raft.clone()),
        );
        let node = Self {
            inner: Arc::new(Inner {
                env,
                dir: options.dir,
                member: options.member,
                cluster_id,
                timing: options.timing,
                progress: log.progress(),
                raft,
                log,
                image,
                subscribers,
                leadership,
                contact,
                assembly: Mutex::default(),
                histories: Mutex::default(),
                stopping,
            }),
        };
        task::spawn_owner(
            &node.inner.env.exit,
            "raft histories",
            node.clone().compare_histories(network),
        );
        node.elect_if_alone().await;
        Ok(node)
    }

    /// This node's id and directory id.
    #[must_use]
    pub fn member(&self) -> Member {
        self.inner.member
    }

    /// Forms a quorum of `members`, which include this node. This requires an empty log: any other log is left
    /// unchanged, and the result is `false`.
    pub fn initialize(
        &self,
        members: BTreeMap<Member, Address>,
    ) -> BoxFuture<'_, Result<bool, RaftStartError>> {
        Box::pin(async move {
            let result = self.seeded(self.inner.raft.initialize(members)).await;
            match result {
                Ok(()) => {
                    self.elect_if_alone().await;
                    Ok(true)
                }
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
                Err(error) => Err(RaftStartError::Refused(error.to_string())),
            }
        })
    }

    /// Whether the log is not empty.
    pub fn is_initialized(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            self.seeded(self.inner.raft.is_initialized())
                .await
                .unwrap_or(false)
        })
    }

    /// Starts an election at once if this node is the only voter, which need not wait for an election timeout.
    async fn elect_if_alone(&self) {
        let me = self.inner.member;
        let (votes_alone, members) = self
            .seeded(self.inner.raft.with_raft_state(move |state| {
                let effective = state.membership_state.effective();
                (effective.voter_ids().eq([me]), effective.nodes().count())
            }))
            .await
            .unwrap_or_default();
        if votes_alone {
            // An error means that openraft's core has stopped. It is ignored here, because the watcher task handles
            // that.
            let _ = self.seeded(self.inner.raft.trigger().elect(false)).await;
        }
        // A single node needs no heartbeats, so it stops their timer and uses no CPU when idle. Adding a member starts
        // it again.
        self.inner
            .raft
            .runtime_config()
            .tick(!votes_alone || members > 1);
    }

    /// Watches the latest image. The receiver sees each later image, or only the latest if several are published before
    /// it reads.
    #[must_use]
    pub fn image(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.inner.image.clone()
    }

    /// Subscribes to every change from the empty image on, in order. Changes are merged if the subscriber is slow.
    #[must_use]
    pub fn subscribe(&self) -> MetadataFeed {
        self.inner.subscribers.subscribe(&self.inner.image)
    }

    /// Waits until this node's image has reached `index`. Fails when the node stops.
    pub async fn wait_applied(&self, index: LogIndex) -> Result<Arc<MetadataImage>, ProposeError> {
        let mut image = self.inner.image.clone();
        image
            .wait_for(|image| image.applied() >= Some(index))
            .await
            .map(|image| image.clone())
            .map_err(|_| ProposeError::Stopped)
    }

    /// Watches the term and the leader.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Returns the most recent other node that sent this node a message as the leader, and the time of that message.
    #[must_use]
    pub fn last_other_leader(&self) -> Option<(Member, Instant)> {
        self.contact().other_leader()
    }

    /// Proposes an entry as the leader of `term` and waits until it is applied.
    pub fn propose(
        &self,
        term: u64,
        entry: MetadataEntry,
    ) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        Box::pin(async move {
            entry.encode().map_err(ProposeError::TooLarge)?;
            let mut step = "persist";
            let timeout = self.inner.timing.propose_timeout;
            let proposal = self.seeded(self.propose_steps(term, entry, &mut step));
            match tokio::time::timeout(timeout, proposal).await {
                Ok(result) => result,
                Err(_elapsed) => {
                    if step == "commit" && !self.is_persisted() {
                        step = "persist";
                    }
                    tracing::error!(
                        event = "metadata_stalled",
                        step,
                        "a metadata log entry is stalled"
                    );
                    Err(ProposeError::Stalled { step })
                }
            }
        })
    }

    async fn propose_steps(
        &self,
        term: u64,
        entry: MetadataEntry,
        step: &mut &'static str,
    ) -> Result<Applied, ProposeError> {
        tracing::trace!(target: "chronik::metadata", term, records = entry.records.len(), step = "propose");
        let (responder, committed, complete) = ProgressResponder::new();
        let leader = *wire::log_id(term, 0).committed_leader_id();
        self.inner
            .raft
            .write(Arc::new(entry))
            .with_leader(leader)
            .responder(responder)
            .await
            .map_err(|_| ProposeError::Stopped)?;
        *step = "commit";
        if let Ok(id) = committed.await {
            tracing::trace!(target: "chronik::metadata", index = id.index, step = "commit");
            *step = "apply";
        }
        let result: ClientWriteResult<TypeConfig> =
            complete.await.map_err(|_| ProposeError::Stopped)?;
        let response = result.map_err(|error| match error {
            ClientWriteError::ForwardToLeader(to) if to.reason != ForwardReason::NotLeader => {
                ProposeError::Refused
            }
            ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to) => {
                ProposeError::NotLeader {
                    leader: to.leader_id,
                }
            }
            ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_) => ProposeError::NotLeader { leader: None },
        })?;
        let index = LogIndex::new(response.log_id.index);
        tracing::trace!(target: "chronik::metadata", index = index.get(), step = "answer");
        // Send the commit index to the followers now, without waiting for the next heartbeat. An error is ignored: it
        // means that openraft's core has stopped, which the watcher task handles.
        let _ = self.inner.raft.trigger().heartbeat().await;
        if response.data.conflict {
            return Err(ProposeError::Conflict);
        }
        Ok(Applied {
            index,
            image: response.data.image,
        })
    }

    fn is_persisted(&self) -> bool {
        let last = self.inner.raft.metrics().borrow_watched().last_log_index;
        self.inner.progress.persisted.load(Ordering::Acquire) > last.unwrap_or(0)
    }

    /// Confirms that this node is still the leader, and that its image contains everything committed so far.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<(), ReadBarrierError>> {
        Box::pin(async move {
            let barrier = self.inner.raft.ensure_linearizable(ReadPolicy::ReadIndex);
            match self.seeded(barrier).await {
                Ok(_) => Ok(()),
                Err(RaftError::APIError(
                    LinearizableReadError::ForwardToLeader(_)
                    | LinearizableReadError::QuorumNotEnough(_),
                )) => Err(ReadBarrierError::NotLeader),
                Err(_) => Err(ReadBarrierError::Stopped),
            }
        })
    }

    /// Sets the cluster id. Messages from other clusters are rejected from now on.
    pub fn set_cluster_id(&self, cluster_id: ClusterId) {
        *self.inner.cluster_id.lock() = Some(cluster_id);
    }

    /// Handles a request from another member. The futures for the appends of one connection must be polled in the order
    /// in which the appends arrived.
    pub fn handle_rpc(
        &self,
        kind: RpcKind,
        message: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, RpcError>> {
        Box::pin(async move {
            let cluster_id = *self.inner.cluster_id.lock();
            let (from, history, body) = Envelope::open(&message, &self.inner.member, cluster_id)?;
            if self.fork_with(from, history).is_some()
                && !matches!(kind, RpcKind::History | RpcKind::LostEntries)
            {
                return Err(RpcError::DivergedHistory);
            }
            tracing::trace!(target: "chronik::raft", %from, ?kind, bytes = body.len());
            self.seeded(self.dispatch_rpc(from, kind, body)).await
        })
    }

    async fn dispatch_rpc(
        &self,
        from: Member,
        kind: RpcKind,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        let raft = &self.inner.raft;
        let malformed = RpcError::Malformed;
        match kind {
            RpcKind::Append => {
                let request = rpc::decode_append(body).map_err(malformed)?;
                self.check_append(from, &request)?;
                let has_entries = !request.entries.is_empty();
                let response = raft.append_entries(request).await.map_err(stopped)?.into();
                if has_entries && matches!(response, rpc::AppendResponse::Success) {
                    // The leader is sending entries again, so a partial snapshot will never be completed.
                    self.assembly().clear();
                }
                if !matches!(response, rpc::AppendResponse::HigherVote(_)) {
                    let now = self.inner.env.clock.now();
                    self.contact().heard_leader(from, now);
                }
                Ok(rpc::encode_append_response(&response))
            }
            RpcKind::Vote => {
                let own_vote = self.inner.log.memory().vote;
                let request = rpc::decode_vote(body, own_vote).map_err(malformed)?;
                self.check_candidate(request.last_log_id)?;
                let response = raft.vote(request).await.map_err(stopped)?;
                Ok(rpc::encode_vote_response(&response))
            }
            RpcKind::PreVote => {
                let request = rpc::decode_vote(body, None).map_err(malformed)?;
                self.check_candidate(request.last_log_id)?;
                let response = raft.pre_vote(request).await.map_err(stopped)?;
                Ok(rpc::encode_vote_response(&response))
            }
            RpcKind::History => Ok(rpc::encode_history_response(
                self.history().as_ref(),
                self.leads_majority(),
            )),
            RpcKind::SnapshotChunk => self.take_chunk(body).await,
            RpcKind::TransferLeader => {
                let request = rpc::decode_transfer(body).map_err(malformed)?;
                let response = raft
                    .handle_transfer_leader(request)
                    .await
                    .map_err(|_| RpcError::Stopped)?;
                Ok(rpc::encode_transfer_response(&response))
            }
            RpcKind::LostEntries => {
                let had = rpc::decode_lost_entries(body).map_err(malformed)?;
                self.exit_if_entries_lost(had.map(|id| LogIndex::new(id.index)))
                    .await;
                Ok(Bytes::new())
            }
        }
    }

    /// Handles a snapshot chunk. The response to the last chunk is returned once the snapshot is installed and durable.
    async fn take_chunk(&self, body: &[u8]) -> Result<Bytes, RpcError> {
        let chunk = Chunk::decode(body).map_err(RpcError::Malformed)?;
        let whole = self.assembly().take(&chunk)?;
        let Some(image) = whole else {
            return Ok(chunks::encode_chunk_response(None));
        };
        let vote = chunk.head.vote;
        let snapshot = Snapshot {
            meta: chunk.head.meta,
            snapshot: image,
        };
        let installed = self.inner.raft.install_full_snapshot(vote, snapshot).await;
        let response = installed.map_err(|_| RpcError::Stopped)?;
        Ok(chunks::encode_chunk_response(Some(&response.vote)))
    }

    fn assembly(&self) -> MutexGuard<'_, Assembly> {
        self.inner.assembly.lock()
    }

    /// Exits the process if this node's log ends before `had`, an entry that it once acknowledged. A node that has lost
    /// an entry may have lost a vote too, and could vote twice in one term.
    async fn exit_if_entries_lost(&self, had: Option<LogIndex>) {
        let last = self.metrics().last_log;
        let Some(had) = had.filter(|had| last < Some(*had)) else {
            return;
        };
        let end = last.map_or_else(
            || "is empty".to_owned(),
            |last| format!("ends at entry {last}"),
        );
        let reason = format!(
            "the metadata log in {} {end}, but this node had acknowledged entry {had}: the data directory is a stale \
             copy, or the disk lost synced data. {MOVE_ASIDE}",
            self.inner.dir.display()
        );
        let exit = &self.inner.env.exit;
        exit.fatal(ExitCode::DataDirectory, &reason).await;
    }

    fn contact(&self) -> MutexGuard<'_, Contact> {
        self.inner.contact.lock()
    }

    /// The quorum as this node sees it, for DescribeQuorum and metrics.
    #[must_use]
    pub fn metrics(&self) -> QuorumState {
        let me = self.inner.member;
        let now = self.inner.env.clock.now();
        // The image's index is a lower bound of the committed index. It is needed because openraft's metrics report a
        // commit slightly after the image shows it.
        let folded = self.inner.image.borrow().applied();
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let contact = self.contact();
        let membership = metrics.membership_config.membership();
        let leadership = *self.inner.leadership.borrow();
        let index = |id: &crate::types::LogId| LogIndex::new(id.index);
        let last_log = metrics.last_log_index.map(LogIndex::new);
        // The leader gets no responses from itself, so its own progress is filled in separately below.
        let leads = |member: &Member| *member == me && leadership.is_local;
        let is_alone = membership.voter_ids().eq([me]) && leadership.is_local;
        let matched = |member: &Member| {
            let progress = metrics.replication.as_ref()?.get(member)?;
            progress.as_ref().map(index)
        };
        let heard_ago = |member: &Member| {
            let heard = metrics.heartbeat.as_ref()?.get(member)?;
            heard.as_ref().map(|at| at.elapsed())
        };
        let ago = |at: chronik_types::Instant| now.since(at);
        let voters = membership.get_joint_config();
        QuorumState {
            unfinished: voters.get(1..).and_then(|rest| rest.last().cloned()),
            leadership,
            last_log,
            committed: metrics.local_committed.as_ref().map(index).max(folded),
            has_committed_in_term: metrics
                .local_committed
                .as_ref()
                .is_some_and(|id| crate::wire::term_of(id) >= leadership.term),
            committed_by_leader: metrics.cluster_committed.as_ref().map(index),
            contact_ago: if is_alone {
                Some(Duration::ZERO)
            } else {
                contact.leader().map(ago)
            },
            applied: metrics.last_applied.as_ref().map(index),
            snapshot: metrics.snapshot.as_ref().map(index),
            members: membership
                .nodes()
                .map(|(member, address)| MemberProgress {
                    member: *member,
                    address: address.clone(),
                    voter: membership.voter_ids().any(|voter| voter == *member),
                    matched: if leads(member) {
                        last_log
                    } else {
                        matched(member)
                    },
                    heard_ago: if leads(member) {
                        Some(Duration::ZERO)
                    } else {
                        heard_ago(member)
                    },
                    caught_up_ago: if leads(member) {
                        Some(Duration::ZERO)
                    } else {
                        contact.caught_up(member).map(ago)
                    },
                })
                .collect(),
        }
    }

    /// Triggers a snapshot. The log is purged once the snapshot is durable.
    pub fn snapshot(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // An error means that openraft's core has stopped. It is ignored here, because the watcher task handles
            // that.
            let _ = self.seeded(self.inner.raft.trigger().snapshot()).await;
        })
    }

    /// From now on this node does not stand for election after a timeout; it still votes.
    pub fn stop_campaigning(&self) {
        self.inner.raft.runtime_config().elect(false);
    }

    /// Transfers the leadership to another member.
    pub fn transfer_leadership(&self, to: Member) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _ = self
                .seeded(self.inner.raft.trigger().transfer_leader(to))
                .await;
        })
    }

    /// Stops the node, and waits until its log is durable.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.inner.stopping.store(true, Ordering::Release);
            let _ = self.seeded(self.inner.raft.shutdown()).await;
            let _ = self.inner.log.flush().await;
        })
    }

    /// Runs a call into openraft with its own seed, because openraft may spawn a task during the call.
    async fn seeded<F: Future>(&self, call: F) -> F::Output {
        Runtime::scope(self.inner.env.rng.next_u64(), call).await
    }
}

fn stopped<E>(_error: E) -> RpcError {
    RpcError::Stopped
}

fn config(options: &RaftOptions) -> openraft::Config {
    let millis = |d: std::time::Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
    let timing = &options.timing;
    openraft::Config {
        cluster_name: "metadata".to_owned(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        install_snapshot_timeout: millis(timing.snapshot_timeout),
        // This limits only the number of entries. The log limits the bytes of a message when it reads them.
        max_payload_entries: 300,
        snapshot_policy: SnapshotPolicy::Never,
        snapshot_max_chunk_size: options.snapshots.chunk_bytes,
        max_in_snapshot_log_to_keep: options.snapshots.keep_entries,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        ..openraft::Config::default()
    }
}
