//! The controller's task. It runs on the leader of the metadata log, and decides one batch of requests at a time.
//!
//! ```text
//! leadership in a term ─► barrier applied ─► [ take all queued ─► decide on scratch ─► propose
//!        ▲                                      ─► applied ─► answer ] … ─► lost: NOT_CONTROLLER
//!        └───────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Upholds invariant I15. In each term, the task first proposes a barrier entry, and starts deciding only once that
//! entry is applied. Each batch names the earlier decision that it is based on. If any batch is rejected, the task
//! restarts with a new barrier. A request that produces no records may still depend on an uncommitted record. Its
//! response therefore waits until the request's batch is committed, or until a read barrier completes. Requests that
//! have not reached the log are decided again after the next barrier, or sent to the next leader.
//!
//! The task also fences brokers whose session has expired. Fencing is an ordinary decision, and uses the same image as
//! the check of the sessions. If most voters respond to Raft but their broker heartbeats do not arrive, the controller
//! hands over its role instead of fencing them. In that case the likely fault is the controller's own listener: the
//! Raft connections are outgoing, but the heartbeat connections are incoming.
//!
//! Out of scope: the decisions (`chronik-controller`), and waiting for this node's own image.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{
    Controller, ControllerRequest, ControllerResponse, DecisionBatch, MetadataEntry, MetadataImage,
    Random, Requester, UpdateBrokerStatus, WantedStatus,
};
use chronik_io::{Clock, Env, Rng, task};
use chronik_raft::{Applied, Leadership, Member, ProposeError, RaftNode};
use chronik_replication::health::Assessment;
use chronik_types::{BrokerEpoch, Instant, LogIndex, NodeId};
use chronik_variants::BrokenVariant;
use tokio::sync::{mpsc, oneshot, watch};

use crate::metadata::broker_sessions::BrokerSessions;
use crate::metadata::change_log::Changes;
use crate::metadata::controller_error::ControllerError;
use crate::metadata::successor::Successors;

/// The most requests that may be queued for the controller's task.
const QUEUE: usize = 1024;

/// The backoff after a refused barrier.
const BARRIER_RETRY: Duration = Duration::from_millis(20);

/// How long a handover may take.
const HANDOVER_MAX: Duration = Duration::from_secs(3);
/// After a handover, this node does not hand over again for at least this long, and fences silent brokers instead. With
/// a long session timeout the interval is extended, so that every other voter can first take a turn as the controller.
const HANDOVER_INTERVAL_MIN: Duration = Duration::from_secs(20);

/// After a broker has died, the controller may wait to learn whether other brokers have died too. The sessions are
/// checked at this interval during that wait.
const DEPARTURE_CHECK: Duration = Duration::from_millis(10);

/// A request and its response channel.
pub(crate) struct Submission {
    pub(crate) request: ControllerRequest,
    pub(crate) requester: Option<Requester>,
    pub(crate) reply: oneshot::Sender<Result<(LogIndex, ControllerResponse), ControllerError>>,
}

/// The queue of the controller's task.
pub(crate) type ControllerQueue = mpsc::Sender<Submission>;

/// Submits a request to this node's controller task. Returns the response, with the index of the entry that contains
/// the change.
pub(crate) async fn submit(
    queue: &ControllerQueue,
    request: ControllerRequest,
    requester: Option<Requester>,
) -> Result<(LogIndex, ControllerResponse), ControllerError> {
    let (reply, response) = oneshot::channel();
    queue
        .send(Submission {
            request,
            requester,
            reply,
        })
        .await
        .map_err(|_| ControllerError::Stopping)?;
    response.await.map_err(|_| ControllerError::Stopping)?
}

/// Starts the controller task, which never ends. It decides requests while this node is the Raft leader.
pub(crate) fn start(
    env: &Env,
    raft: &RaftNode,
    controller: Controller,
    sessions: Arc<BrokerSessions>,
    assessment: watch::Receiver<Assessment>,
) -> ControllerQueue {
    let (queue, submissions) = mpsc::channel(QUEUE);
    let runtime = Runtime {
        raft: raft.clone(),
        leadership: raft.leadership(),
        controller,
        random: Entropy(env.rng.clone()),
        clock: env.clock.clone(),
        sessions,
        successors: Successors::new(raft.clone(), assessment.clone()),
        assessment,
        submissions,
        queued: VecDeque::new(),
        attempts: Attempts::default(),
        handed_over_at: None,
    };
    task::spawn_owner(&env.exit, "controller", runtime.run());
    queue
}

struct Runtime {
    raft: RaftNode,
    leadership: watch::Receiver<Leadership>,
    controller: Controller,
    random: Entropy,
    clock: Clock,
    sessions: Arc<BrokerSessions>,
    successors: Successors,
    assessment: watch::Receiver<Assessment>,
    submissions: mpsc::Receiver<Submission>,
    /// Received requests that are not in any entry yet. They are kept across terms.
    queued: VecDeque<Submission>,
    attempts: Attempts,
    handed_over_at: Option<Instant>,
}

struct Entropy(Rng);

impl Random for Entropy {
    fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }
}

/// The newest AlterPartition attempt of each broker.
#[derive(Default)]
struct Attempts(BTreeMap<NodeId, (BrokerEpoch, u64)>);

impl Attempts {
    /// Whether a later AlterPartition request of the same broker has already been decided.
    fn is_overtaken(&mut self, request: &ControllerRequest) -> bool {
        let ControllerRequest::AlterPartition(request) = request else {
            return false;
        };
        let this = (request.broker_epoch, request.attempt);
        let newest = self.0.entry(request.node).or_insert(this);
        let is_overtaken = this < *newest;
        *newest = this.max(*newest);
        is_overtaken
    }
}

/// The task's work in one term is over.
struct TermEnded;

impl Runtime {
    async fn run(mut self) {
        while let Some(term) = self.leadership_won().await {
            // `lead` can end for several reasons. In every case it starts over with a new barrier the next time that
            // this node is the leader.
            let TermEnded = self.lead(term).await;
        }
    }

    /// Waits until this node is the Raft leader, and returns the term. Returns `None` at shutdown. Meanwhile, requests
    /// stay queued until their callers give up or another leader is known.
    async fn leadership_won(&mut self) -> Option<u64> {
        loop {
            let leadership = *self.leadership.borrow_and_update();
            if leadership.is_local {
                return Some(leadership.term);
            }
            let leader = leadership.leader.map(|member| member.node_id);
            if leader.is_some() {
                self.queued
                    .drain(..)
                    .for_each(|submission| refuse(submission, leader));
            }
            tokio::select! {
                changed = self.leadership.changed() => changed.ok()?,
                submission = self.submissions.recv(), if leader.is_some() => refuse(submission?, leader),
            }
        }
    }

    async fn lead(&mut self, term: u64) -> TermEnded {
        // If the metadata tracks its history, the barrier carries a random mark that identifies this controller's term.
        // Nodes use these marks to detect a forked log (see `history.rs` in `chronik-controller`).
        let mut has_history_mark = self.raft.image().borrow().history().is_some();
        let Ok(barrier) = self.propose_barrier(term, has_history_mark).await else {
            // Pause before the retry. The barrier may have failed because this node is handing over the leadership, or
            // has lost the leadership without knowing it yet.
            tokio::time::sleep(BARRIER_RETRY).await;
            return TermEnded;
        };
        tracing::info!(event = "controller_active", term, index = %barrier.index, "this node is the active controller");
        let mut image = barrier.image;
        let before = self.raft.last_other_leader();
        let before = before.map(|(member, heard)| (member.node_id, heard));
        self.sessions.begin(&image, before, self.clock.now());
        let timeout = self.sessions.timing().timeout;
        let follows_outage =
            before.is_none_or(|(_, heard)| self.clock.now().since(heard) > timeout);
        let mut waits_since = None;
        loop {
            if !has_history_mark && image.history().is_some() {
                let Ok(barrier) = self.propose_barrier(term, true).await else {
                    return TermEnded;
                };
                image = barrier.image;
                has_history_mark = true;
            }
            let contact_ago = self.raft.metrics().contact_ago;
            self.sessions
                .note_quorum_contact(contact_ago.unwrap_or_default());
            let (expired, next_check) = self.sessions.expired(&image, self.clock.now());
            if !expired.is_empty()
                && let Some(successor) = self.successor_if_unreachable()
            {
                return self.hand_over(successor).await;
            }
            if self.queued.is_empty() && expired.is_empty() {
                match self.next_submission(term, next_check).await {
                    Ok(Some(submission)) => self.queued.push_back(submission),
                    Ok(None) => continue,
                    Err(ended) => return ended,
                }
            }
            while self.queued.len() < QUEUE
                && let Ok(submission) = self.submissions.try_recv()
            {
                self.queued.push_back(submission);
            }
            let now = self.clock.now();
            let (departed, may_be_more) = self.departed(&image, &expired, follows_outage);
            if may_be_more
                && now.since(*waits_since.get_or_insert(now)) < timeout * 2
                && self.leadership.borrow().is_local
            {
                match self.decide_without_isr_changes(term, image).await {
                    Ok(newer) => image = newer,
                    Err(ended) => return ended,
                }
                continue;
            }
            waits_since = None;
            self.controller.set_departed(departed);
            // `fenced` holds a response receiver for each queued fencing. If this term ends before a fencing is
            // applied, the receiver is dropped, which cancels the fencing.
            let fenced = self.fence(expired);
            let queued = self.queued.make_contiguous();
            queued.sort_by_key(|s| s.request.order());
            match self.decide(term, &image).await {
                Ok(newer) => image = newer,
                Err(ended) => return ended,
            }
            fenced.into_iter().for_each(Fencing::log_if_committed);
        }
    }

    /// Decides only the queued requests that cannot shrink an ISR. Other requests, such as fencings and registrations,
    /// stay queued. This is used while the controller does not know whether a silent broker is alive. The controller
    /// finds out when the broker sends a heartbeat or its session ends.
    async fn decide_without_isr_changes(
        &mut self,
        term: u64,
        image: Arc<MetadataImage>,
    ) -> Result<Arc<MetadataImage>, TermEnded> {
        let queued = std::mem::take(&mut self.queued).into_iter();
        let (mut held, others): (VecDeque<_>, _) =
            queued.partition(|submission| submission.request.may_shrink_isr());
        self.queued = others;
        let decided = if self.queued.is_empty() {
            tokio::time::sleep(DEPARTURE_CHECK).await;
            Ok(image)
        } else {
            self.controller.set_departed(BTreeSet::new());
            self.decide(term, &image).await
        };
        held.append(&mut self.queued);
        self.queued = held;
        decided
    }

    async fn propose_barrier(
        &mut self,
        term: u64,
        has_history_mark: bool,
    ) -> Result<Applied, ProposeError> {
        let entry = if has_history_mark {
            MetadataEntry::marked_barrier((self.random.next_u64() >> 32) as u32)
        } else {
            MetadataEntry::barrier()
        };
        self.raft.propose(term, entry).await
    }

    /// Returns the unfenced brokers that have restarted or whose session has expired. Also returns whether the
    /// controller should wait before it changes ISRs, because other brokers may have died at the same time. In an
    /// ordinary failover the controller does not wait.
    fn departed(
        &self,
        image: &MetadataImage,
        expired: &[(NodeId, BrokerEpoch)],
        follows_outage: bool,
    ) -> (BTreeSet<NodeId>, bool) {
        if BrokenVariant::DeadBrokersLeaveInTurn.is_active() {
            return Default::default();
        }
        let mut departed = BTreeSet::new();
        for submission in &self.queued {
            if let ControllerRequest::RegisterBroker(new) = &submission.request
                && let Some(old) = image.broker(new.node).filter(|old| !old.fenced)
                && old.directory_id == new.directory_id
                && old.incarnation_id != new.incarnation_id
            {
                departed.insert(new.node);
            }
        }
        let is_in_doubt = !departed.is_empty() || (follows_outage && !expired.is_empty());
        departed.extend(expired.iter().map(|(node, _)| *node));
        let mut others = image
            .brokers()
            .filter(|broker| broker.is_active() && !departed.contains(&broker.node));
        let may_be_more = is_in_doubt
            && others.any(|broker| !self.sessions.is_confirmed(broker, self.clock.now()));
        (departed, may_be_more)
    }

    /// Returns the voter to which this controller should hand over its role. A handover is needed if a majority of the
    /// voters responds to Raft, but the broker heartbeats of those voters do not arrive.
    fn successor_if_unreachable(&self) -> Option<Member> {
        let now = self.clock.now();
        let mut voters = self.raft.metrics().members;
        voters.retain(|member| member.voter);
        let round = self.sessions.timing().timeout * (u32::try_from(voters.len()).unwrap_or(0) + 1);
        if self
            .handed_over_at
            .is_some_and(|at| now.since(at) < round.max(HANDOVER_INTERVAL_MIN))
            || BrokenVariant::ControllerTrustsItself.is_active()
        {
            return None;
        }
        let majority = voters.len() / 2 + 1;
        voters.retain(|voter| {
            voter.member != self.raft.member()
                && voter
                    .heard_ago
                    .is_some_and(|ago| ago < self.sessions.timing().timeout / 2)
                && self.sessions.is_unheard(voter.member.node_id, now)
                && !self.has_queued_registration(voter.member.node_id)
        });
        if voters.len() < majority {
            return None;
        }
        self.successors
            .best(|candidate| voters.iter().any(|voter| voter.member == candidate.member))
    }

    fn has_queued_registration(&self, node: NodeId) -> bool {
        self.queued.iter().any(|submission| {
            matches!(
                &submission.request,
                ControllerRequest::RegisterBroker(new) if new.node == node
            )
        })
    }

    async fn hand_over(&mut self, successor: Member) -> TermEnded {
        if self.sessions.was_heard(successor.node_id) {
            tracing::warn!(
                event = "controller_not_reached",
                successor = %successor.node_id,
                "most voters respond to this controller, but their heartbeats do not arrive; handing the role over \
                 instead of fencing them. Check that they can reach this node's internal listener"
            );
        } else {
            tracing::info!(
                event = "controller_without_heartbeats",
                successor = %successor.node_id,
                "most voters have sent this new controller no heartbeat yet; handing the role over. They are still \
                 starting, or cannot reach its internal listener"
            );
        }
        self.handed_over_at = Some(self.clock.now());
        self.raft.transfer_leadership(successor).await;
        let replaced = self.leadership.wait_for(|leadership| !leadership.is_local);
        drop(tokio::time::timeout(HANDOVER_MAX, replaced).await);
        TermEnded
    }

    /// Queues the fencing of brokers whose session has expired.
    fn fence(&mut self, expired: Vec<(NodeId, BrokerEpoch)>) -> Vec<Fencing> {
        let fenced = expired.into_iter().map(|(node, broker_epoch)| {
            let (reply, answer) = oneshot::channel();
            let request = ControllerRequest::UpdateBrokerStatus(UpdateBrokerStatus {
                node,
                broker_epoch,
                status: WantedStatus::Fenced,
            });
            self.queued.push_front(Submission {
                request,
                requester: None,
                reply,
            });
            Fencing {
                node,
                broker_epoch,
                answer,
            }
        });
        fenced.collect()
    }

    /// The next request, or `None` when the sessions are due for a check.
    async fn next_submission(
        &mut self,
        term: u64,
        next_check: Option<Instant>,
    ) -> Result<Option<Submission>, TermEnded> {
        loop {
            tokio::select! {
                changed = self.leadership.changed() => {
                    let leadership = *self.leadership.borrow();
                    if changed.is_err() || !leadership.is_local || leadership.term != term {
                        return Err(TermEnded);
                    }
                }
                submission = self.submissions.recv() => return submission.map(Some).ok_or(TermEnded),
                () = self.sessions.ended() => return Ok(None),
                () = self.clock.sleep_until(next_check.unwrap_or_default()), if next_check.is_some() => return Ok(None),
            }
        }
    }

    /// Treats a request to be unfenced as a heartbeat. Otherwise the broker's session would still be expired, and it
    /// would be fenced again at once.
    fn renew_session_on_unfence(&self, request: &ControllerRequest) {
        if let ControllerRequest::UpdateBrokerStatus(of) = request
            && of.status == WantedStatus::Unfenced
        {
            self.sessions
                .heard(of.node, of.broker_epoch, self.clock.now());
        }
    }

    /// Decides and commits as many requests as fit into one entry, responds to them, and returns the new image.
    async fn decide(
        &mut self,
        term: u64,
        image: &std::sync::Arc<MetadataImage>,
    ) -> Result<std::sync::Arc<MetadataImage>, TermEnded> {
        let members = self.raft.metrics().members.into_iter();
        let voters = members.filter(|member| member.voter);
        self.controller
            .set_voters(voters.map(|voter| voter.member.node_id));
        self.controller
            .set_holdups(self.assessment.borrow().holdups.clone());
        let mut batch = DecisionBatch::new(&self.controller, image);
        let mut decided = Vec::new();
        let mut changes = Vec::new();
        while let Some(submission) = self.queued.pop_front() {
            if submission.reply.is_closed() {
                // Skip the request, because its caller has timed out and has already reported a failure.
                continue;
            }
            if self.attempts.is_overtaken(&submission.request) {
                refuse(submission, None);
                continue;
            }
            self.renew_session_on_unfence(&submission.request);
            let before = batch.len();
            match batch.decide(&submission.request, &mut self.random) {
                Ok(response) => {
                    if batch.len() > before {
                        let made = Changes::of(&submission.request, &response);
                        changes.push((made, submission.requester.clone()));
                    }
                    decided.push((submission, response));
                }
                Err(full) if full.never_fits => {
                    let _ = submission.reply.send(Err(ControllerError::TooLarge));
                }
                Err(_) => {
                    self.queued.push_front(submission);
                    break;
                }
            }
        }
        if batch.is_empty() {
            let Ok(()) = self.raft.read_barrier().await else {
                return Err(self.requeue(decided));
            };
            let index = image.applied().unwrap_or_default();
            for (Submission { reply, .. }, response) in decided {
                let _ = reply.send(Ok((index, response)));
            }
            return Ok(std::sync::Arc::clone(image));
        }
        let assumed = batch.assumed();
        match self.raft.propose(term, batch.into_entry()).await {
            Ok(applied) => {
                tracing::trace!(
                    target: "chronik::metadata",
                    index = %applied.index,
                    requests = decided.len(),
                    "answered"
                );
                for (made, requester) in changes {
                    made.log(requester.as_ref());
                }
                for (Submission { reply, .. }, response) in decided {
                    let response = response.settle(assumed, applied.index);
                    // The caller may have timed out.
                    let _ = reply.send(Ok((applied.index, response)));
                }
                Ok(applied.image)
            }
            Err(ProposeError::Refused) => Err(self.requeue(decided)),
            Err(error) => {
                if is_handed_over(&error) {
                    tracing::debug!(
                        event = "decision_rejected",
                        term,
                        %error,
                        "metadata change rejected: the controller changed; the caller retries with the new controller"
                    );
                } else {
                    tracing::warn!(
                        event = "decision_rejected",
                        term,
                        %error,
                        "the outcome of a metadata change is unknown"
                    );
                }
                decided
                    .into_iter()
                    .for_each(|(submission, _)| refuse(submission, None));
                Err(TermEnded)
            }
        }
    }

    /// Puts requests back into the queue, because their decisions have not reached the log.
    fn requeue(&mut self, decided: Vec<(Submission, ControllerResponse)>) -> TermEnded {
        for (submission, _) in decided.into_iter().rev() {
            self.queued.push_front(submission);
        }
        TermEnded
    }
}

/// A queued fencing of a broker.
struct Fencing {
    node: NodeId,
    broker_epoch: BrokerEpoch,
    answer: oneshot::Receiver<Result<(LogIndex, ControllerResponse), ControllerError>>,
}

impl Fencing {
    /// Logs the fencing if it was committed. A controller without a quorum cannot commit it, and must not log that the
    /// broker was fenced.
    fn log_if_committed(mut self) {
        if let Ok(Ok(_)) = self.answer.try_recv() {
            let Self {
                node, broker_epoch, ..
            } = self;
            tracing::warn!(
                event = "broker_fenced",
                %node,
                incarnation = %broker_epoch,
                "broker fenced: its process ended or its heartbeats timed out"
            );
        }
    }
}

/// Whether a proposal failed only because the leadership has moved. This happens whenever a controller shuts down.
const fn is_handed_over(error: &ProposeError) -> bool {
    match error {
        ProposeError::NotLeader { .. } | ProposeError::Refused | ProposeError::Stopped => true,
        ProposeError::Conflict | ProposeError::TooLarge(_) | ProposeError::Stalled { .. } => false,
    }
}

fn refuse(submission: Submission, leader: Option<NodeId>) {
    let _ = submission
        .reply
        .send(Err(ControllerError::NotController { leader }));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use chronik_controller::{
        ControllerSettings, CreateCluster, DirectoryState, RegisterBroker, UpdateBrokerStatus,
    };
    use chronik_io::fs::RealDisk;
    use chronik_io::{Clock, Exit};
    use chronik_raft::{Address, NoTransport, RaftOptions};
    use chronik_types::{BrokerEpoch, ClusterId, DirectoryId, Durability, Uuid};

    use super::*;
    use chronik_settings::SessionTiming;

    const NODE: NodeId = NodeId::new(1);
    const ID: Uuid = Uuid::from_bytes([1; 16]);

    async fn ask(queue: &ControllerQueue, request: ControllerRequest) -> ControllerResponse {
        submit(queue, request, None)
            .await
            .expect("this node is the controller")
            .1
    }

    fn status(broker_epoch: BrokerEpoch, status: WantedStatus) -> ControllerRequest {
        ControllerRequest::UpdateBrokerStatus(UpdateBrokerStatus {
            node: NODE,
            broker_epoch,
            status,
        })
    }

    #[test]
    fn a_shutdown_or_handover_of_the_leader_is_not_logged_as_a_warning() {
        assert!(is_handed_over(&ProposeError::Stopped));
        assert!(is_handed_over(&ProposeError::NotLeader { leader: None }));
        assert!(!is_handed_over(&ProposeError::Stalled { step: "commit" }));
        assert!(!is_handed_over(&ProposeError::Conflict));
    }

    #[tokio::test]
    async fn a_broker_that_is_unfenced_after_its_session_ended_is_not_fenced_again() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env {
            disk: Arc::new(RealDisk::new()),
            clock: Clock::real(),
            rng: Rng::seeded(1),
            // Fatal errors are ignored, because a failing test deletes the log while its tasks still run.
            exit: Exit::with(|_, _| {}),
            waits: chronik_io::Waits::default(),
        };
        let member = Member {
            node_id: NODE,
            directory_id: DirectoryId::new(ID),
        };
        let path = dir.path().join("metadata");
        let options = RaftOptions::new(env.clone(), path, member, Arc::new(NoTransport));
        let raft = RaftNode::start(options).await.unwrap();
        let alone = BTreeMap::from([(member, Address::default())]);
        raft.initialize(alone).await.unwrap();
        let sessions = Arc::new(BrokerSessions::new(SessionTiming::fixed(
            Duration::from_secs(9),
            Duration::from_secs(2),
        )));
        let controller = Controller::new(ControllerSettings::default());
        let assessment = watch::channel(Assessment::default()).1;
        let queue = start(&env, &raft, controller, Arc::clone(&sessions), assessment);

        let cluster_id = ClusterId::new(ID);
        let form = CreateCluster {
            cluster_id,
            default_durability: Durability::QuorumFsync,
            features: vec![],
        };
        let form = ControllerRequest::CreateCluster(form);
        ask(&queue, form.clone()).await;
        let register = RegisterBroker {
            node: NODE,
            cluster_id,
            incarnation_id: ID,
            directory_id: member.directory_id,
            directory_state: DirectoryState::Clean,
            previous_broker_epoch: None,
            unsynced: Vec::new(),
            damaged: vec![],
            listeners: vec![],
            rack: None,
            features: vec![],
        };
        let registered = ask(&queue, ControllerRequest::RegisterBroker(register)).await;
        let ControllerResponse::RegisterBroker(Ok(broker_epoch)) = registered else {
            panic!("unexpected response: {registered:?}")
        };
        ask(&queue, status(broker_epoch, WantedStatus::Unfenced)).await;
        let mut image = raft.image();
        sessions.gone(NODE, broker_epoch, env.clock.now());
        let fenced = image.wait_for(|image| !image.is_active(NODE));
        drop(fenced.await.unwrap());

        ask(&queue, status(broker_epoch, WantedStatus::Unfenced)).await;
        // This request changes nothing. Its response shows that the controller's task has finished any decision that
        // the task started by itself.
        ask(&queue, form).await;
        assert!(image.borrow().is_active(NODE));
        raft.shutdown().await;
    }
}
