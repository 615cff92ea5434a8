//! The task that owns one shard. It passes each request to the state machine, appends the resulting records, and
//! responds once they are committed.
//!
//! ```text
//! load ─► request or deadline ─► decide ─► append (one batch) ─► finish ─► answers
//!              ▲                                                   │ now, or in order after the
//!              └───────────────────────────────────────────────────┘ high watermark has passed
//! ```
//!
//! An append succeeds or fails at once, so each decision is applied or discarded before the next decision is made. The
//! state therefore never differs from the log. A response that depends on appended records waits until those records
//! are committed (invariant I9). The task ends when its queue is closed or another node becomes the leader. Pending
//! requests then get NOT_COORDINATOR.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_coordinator::{
    After, Answer, AppendFailed, BatchKind, ClusterMetadata, Decision, Now, Record, Ticket,
};
use chronik_io::Env;
use chronik_log::{AppendAsLeader, AppendError, Appended, PartitionLog, VerificationGuard};
use chronik_protocol::{BatchBuilder, Codec, ProducerStamp, Str};
use chronik_replication::{Acks, AppendRefused};
use chronik_types::{ErrorCode, Instant, LeaderEpoch, TopicId};
use chronik_variants::BrokenVariant;
use tokio::sync::{mpsc, oneshot, watch};

use super::LoadStats;
use super::load::load;
use super::served_shard::{ServedShard, ShardEvent};
use super::warm::Warm;
use crate::replica::partition::{
    Committed, LeadershipLost, Partition, PartitionError, ProduceError,
};
use crate::resources::request_budget::RequestReservation;

/// How long a response waits for its records to be committed, as in Kafka's coordinator.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of commands that are handled between two checks of the timers.
const COMMANDS_IN_A_ROW: usize = 256;
/// The maximum number of timers that run before commands are served again.
const DUE_IN_A_ROW: usize = 64;

type Respond<R> = oneshot::Sender<Result<R, ErrorCode>>;

/// A message to the task.
pub(super) enum Command<S: ServedShard> {
    /// A client's request. The request's memory reservation is held until the shard has handled the request. The
    /// verification guard is set if the request opens a transaction.
    Request(
        Box<S::Request>,
        Respond<S::Reply>,
        Option<RequestReservation>,
        Option<VerificationGuard>,
    ),
    /// Newer metadata, for a state machine that reads it.
    Metadata(Arc<dyn ClusterMetadata>),
    TopicsDeleted(Vec<(Str, TopicId)>),
    /// Topics entered or left the trash: each with its former name, its id and its new name.
    TopicsRenamed(Vec<(Str, TopicId, Str)>),
    /// The metadata image in which this node became the leader. The shard treats every topic that is missing from this
    /// image as deleted. That is safe because no record in the log is based on newer metadata.
    Elected(Box<MetadataImage>),
    /// Runs a function on the state.
    Inspect(Box<dyn FnOnce(&S) + Send>),
}

/// The previous owner of the shard's state on this node.
pub(super) enum Predecessor<S> {
    /// The task that replayed the log while this node was a follower. It may have replayed most of the log.
    Follower(Option<Warm<S>>),
    /// An earlier task that served the shard since this node became the leader. The earlier task may still append until
    /// this channel closes, so the new task waits until the channel is closed.
    Task(watch::Receiver<Option<LoadStats>>),
}

/// The owner of one shard's state.
pub(super) struct ShardTask<S: ServedShard> {
    pub(super) env: Env,
    pub(super) partition: Arc<Partition>,
    pub(super) since: LeaderEpoch,
    pub(super) settings: S::Settings,
    pub(super) predecessor: Predecessor<S>,
    /// If set, the log may have lost records from leader epochs before the given epoch.
    pub(super) lost_before: Option<LeaderEpoch>,
    pub(super) serving_since: Arc<OnceLock<Instant>>,
}

impl<S: ServedShard> ShardTask<S> {
    /// Loads the shard, serves it, and finally fails the pending requests.
    pub(super) async fn run(
        self,
        commands: mpsc::Receiver<Command<S>>,
        loading: watch::Sender<Option<LoadStats>>,
    ) {
        let started = self.env.clock.now();
        let warm = match self.predecessor {
            Predecessor::Follower(Some(warm)) => warm.finish().await,
            Predecessor::Follower(None) => None,
            Predecessor::Task(mut running) => {
                while running.changed().await.is_ok() {}
                None
            }
        };
        let known = warm.as_ref().map_or(0, |warm| warm.records);
        let loaded = load(
            &self.env.clock,
            &self.partition,
            self.settings,
            warm,
            self.lost_before,
        )
        .await;
        let partition = self.partition.partition;
        let Some(loaded) = loaded else {
            S::log_event(partition, ShardEvent::Abandoned);
            return;
        };
        let took = self.env.clock.now().since(started);
        if loaded.records > 0 {
            let event = ShardEvent::Loaded {
                shard: &loaded.shard,
                records: loaded.records,
                known,
                unreadable: loaded.unreadable,
                took,
            };
            S::log_event(partition, event);
        }
        let mut serving = Serving {
            shard: loaded.shard,
            partition: self.partition,
            since: self.since,
            serving_since: *self.serving_since.get_or_init(|| self.env.clock.now()),
            env: self.env,
            pending: BTreeMap::new(),
            next_ticket: 0,
            uncommitted: VecDeque::new(),
            in_a_row: 0,
        };
        serving.shard.loaded(serving.now());
        loading.send_replace(Some(LoadStats {
            unreadable: loaded.unreadable,
            damaged: loaded.damaged,
            took,
        }));
        serving.serve(commands).await;
        serving.fail_pending();
    }
}

/// An uncommitted append, with the responses that are sent once this append and all earlier appends are committed.
struct Uncommitted<R> {
    committed: Committed,
    /// The time at which the waiting responses time out, or `None` if they have already timed out. A timeout does not
    /// cancel the append, so later responses still wait until the append is committed.
    until: Option<Instant>,
    answers: Vec<(Respond<R>, R)>,
}

struct Serving<S: ServedShard> {
    shard: S,
    partition: Arc<Partition>,
    /// Since this leader epoch, only this node has written to the log.
    since: LeaderEpoch,
    serving_since: Instant,
    env: Env,
    /// The requests that the state machine has not responded to.
    pending: BTreeMap<Ticket, Respond<S::Reply>>,
    next_ticket: u64,
    /// The uncommitted appends, in the order of the log.
    uncommitted: VecDeque<Uncommitted<S::Reply>>,
    /// The number of commands since the timers were last checked.
    in_a_row: usize,
}

/// What wakes the task.
enum Event<S: ServedShard> {
    Command(Option<Command<S>>),
    Committed(Result<(), LeadershipLost>),
    CommitTimeout,
    Deadline,
}

impl<S: ServedShard> Serving<S> {
    fn now(&self) -> Now {
        let trusted = self.env.clock.trusted_wall();
        Now {
            instant: self.env.clock.now(),
            wall: trusted.unwrap_or_else(|| self.env.clock.latest_wall()),
            is_expiry_suspended: trusted.is_none(),
            serving_since: Some(self.serving_since),
        }
    }

    async fn serve(&mut self, mut commands: mpsc::Receiver<Command<S>>) {
        loop {
            match self.next_event(&mut commands).await {
                Event::Command(None) => return,
                Event::Command(Some(command)) => {
                    self.handle_command(command);
                    // Commands normally take priority over timers, so that a session does not expire while its
                    // heartbeat waits in the queue. The timers still run after every `COMMANDS_IN_A_ROW` commands,
                    // because they would otherwise never run on a shard that is always busy.
                    self.in_a_row += 1;
                    if self.in_a_row >= COMMANDS_IN_A_ROW {
                        self.run_timers();
                        self.expire_commits();
                    }
                }
                Event::Committed(Ok(())) => self.release(Ok(())),
                // This node has lost the leadership. Discard the state, because it includes records that may never be
                // committed.
                Event::Committed(Err(LeadershipLost)) => return,
                Event::CommitTimeout => self.expire_commits(),
                Event::Deadline => self.run_timers(),
            }
            self.shard.log_notices();
            // Many timers may be due at once, so let other tasks run.
            tokio::task::yield_now().await;
        }
    }

    async fn next_event(&mut self, commands: &mut mpsc::Receiver<Command<S>>) -> Event<S> {
        let clock = &self.env.clock;
        let deadline = self.shard.next_deadline();
        let until = self.uncommitted.iter().find_map(|append| append.until);
        let oldest = self.uncommitted.front_mut();
        tokio::select! {
            biased;
            outcome = committed(oldest) => Event::Committed(outcome),
            command = commands.recv() => Event::Command(command),
            () = sleep_until_deadline(clock, until) => Event::CommitTimeout,
            () = sleep_until_deadline(clock, deadline) => Event::Deadline,
        }
    }

    fn handle_command(&mut self, command: Command<S>) {
        let now = self.now();
        match command {
            Command::Request(request, respond, memory, guard) => {
                let ticket = Ticket(self.next_ticket);
                self.next_ticket += 1;
                self.pending.insert(ticket, respond);
                let decision = self.shard.handle(now, *request, ticket);
                drop(memory);
                self.append_and_finish(now, decision, guard);
            }
            Command::Metadata(metadata) => self.shard.metadata_changed(now, metadata),
            Command::TopicsDeleted(topics) => {
                self.shard.topics_deleted(now, &topics);
                self.run_timers();
            }
            Command::TopicsRenamed(topics) => {
                self.shard.topics_renamed(&topics);
                self.run_timers();
            }
            Command::Elected(image) => {
                self.shard
                    .check_topic_names(|id| Some(image.topic_by_id(id)?.name.as_str()));
                self.shard
                    .unknown_topics(|id| image.topic_by_id(id).is_some());
                self.run_timers();
            }
            Command::Inspect(read_state) => read_state(&self.shard),
        }
    }

    /// Runs up to [`DUE_IN_A_ROW`] expired timers.
    fn run_timers(&mut self) {
        self.in_a_row = 0;
        let now = self.now();
        for _ in 0..DUE_IN_A_ROW {
            match self.shard.due(now) {
                Some(decision) => self.append_and_finish(now, decision, None),
                None => return,
            }
        }
    }

    /// Appends a decision's records, and passes the outcome to the state machine.
    fn append_and_finish(
        &mut self,
        now: Now,
        decision: Decision<S::FollowUp>,
        guard: Option<VerificationGuard>,
    ) {
        let appended = self.append(now, &decision, guard);
        let (outcome, committed) = match appended {
            Ok(committed) => (Ok(()), committed),
            // A fenced producer or a change of leader is not logged, because neither is a failure of this node.
            Err(failed @ (AppendFailed::Rejected(_) | AppendFailed::NotLeader)) => {
                (Err(failed), None)
            }
            Err(failed) => {
                let event = ShardEvent::AppendFailed { reason: failed };
                S::log_event(self.partition.partition, event);
                (Err(failed), None)
            }
        };
        let responses = self.shard.finish(now, decision, outcome);
        if let Some(committed) = committed {
            self.uncommitted.push_back(Uncommitted {
                committed,
                until: Some(now.instant + COMMIT_TIMEOUT),
                answers: Vec::new(),
            });
        }
        self.answer(now, responses);
        // The check reads every group of the shard, which is too slow for a release build.
        if chronik_types::IS_DEBUG_BUILD {
            self.shard.check_invariants();
        }
    }

    /// Appends a decision's records. Returns `Ok(None)` if there was nothing to append, or if the append is already
    /// committed.
    fn append(
        &self,
        now: Now,
        decision: &Decision<S::FollowUp>,
        guard: Option<VerificationGuard>,
    ) -> Result<Option<Committed>, AppendFailed> {
        let records = &decision.records;
        let builder = BatchBuilder::new(Codec::None);
        let builder = match S::batch_kind(decision) {
            BatchKind::Marker(marker) => {
                return self
                    .append_with(1, |log, epoch| log.append_marker(now.wall, epoch, &marker));
            }
            _ if records.is_empty() => return Ok(None),
            BatchKind::Plain => builder,
            BatchKind::Transactional(id, epoch) => {
                builder.transactional().producer(ProducerStamp {
                    producer_id: id.get(),
                    producer_epoch: epoch.get(),
                    base_sequence: -1,
                })
            }
        };
        let batch = build(builder, now, records).ok_or(AppendFailed::TooLarge)?;
        if S::is_limited_by_max_message_bytes()
            && batch.len() > self.partition.rules().max_message_bytes
        {
            return Err(AppendFailed::TooLarge);
        }
        self.append_with(records.len(), |log, leader_epoch| {
            let append = AppendAsLeader {
                now: now.wall,
                leader_epoch,
                batch,
            };
            log.append_verified(append, guard)
        })
    }

    /// Calls `write`, unless another node has been the leader since the state was loaded. `records` is the exact number
    /// of records that `write` must append.
    fn append_with(
        &self,
        records: usize,
        write: impl FnOnce(&Arc<PartitionLog>, LeaderEpoch) -> Result<Appended, AppendError>,
    ) -> Result<Option<Committed>, AppendFailed> {
        let is_early = BrokenVariant::CommitBeforeReplication.is_active();
        let acks = if is_early { Acks::None } else { Acks::All };
        let append = self.partition.append(acks, |log, leadership| {
            if leadership.since != self.since {
                return Err(AppendError::Closed);
            }
            write(log, leadership.epoch)
        });
        let append = append.map_err(|error| failed(&error))?;
        // The state machine replays these records next, so the log must have them all.
        let appended = append.appended;
        let count = appended.last_offset.next().get() - appended.base_offset.get();
        assert!(
            !appended.duplicate && usize::try_from(count) == Ok(records),
            "I9: {records} records were decided, but the log has {appended:?}"
        );
        Ok(append.committed)
    }

    fn answer(&mut self, now: Now, responses: Vec<Answer<S::Reply>>) {
        for answer in responses {
            let respond = self.pending.remove(&answer.ticket);
            let respond = respond.expect("a coordinator responds to each request exactly once");
            match (answer.after, self.uncommitted.back_mut()) {
                (After::Commit, Some(newest)) => {
                    let until = now.instant + COMMIT_TIMEOUT;
                    newest.until.get_or_insert(until);
                    newest.answers.push((respond, answer.reply));
                }
                (After::Now, _) | (After::Commit, None) => {
                    // The caller may have stopped waiting.
                    let _ = respond.send(Ok(answer.reply));
                }
            }
        }
    }

    /// Fails the responses whose commit has timed out.
    fn expire_commits(&mut self) {
        let now = self.env.clock.now();
        for append in &mut self.uncommitted {
            if append.until.is_some_and(|until| until <= now) {
                append.until = None;
                for (respond, _) in append.answers.drain(..) {
                    let _ = respond.send(Err(AppendFailed::TimedOut.coordinator_error()));
                }
            }
        }
    }

    /// Sends the responses that wait for the oldest append. Called once that append is committed, or once it is clear
    /// that the append will never be committed.
    fn release(&mut self, outcome: Result<(), ErrorCode>) {
        let Some(oldest) = self.uncommitted.pop_front() else {
            return;
        };
        for (respond, reply) in oldest.answers {
            let _ = respond.send(outcome.map(|()| reply));
        }
    }

    fn fail_pending(mut self) {
        while !self.uncommitted.is_empty() {
            self.release(Err(ErrorCode::NotCoordinator));
        }
        for answer in self.shard.unload() {
            if let Some(respond) = self.pending.remove(&answer.ticket) {
                let _ = respond.send(Ok(answer.reply));
            }
        }
    }
}

/// Builds a batch. Returns `None` if the records do not fit into one.
fn build(mut builder: BatchBuilder, now: Now, records: &[Record]) -> Option<Bytes> {
    for Record { key, value } in records {
        let pushed = builder.push(now.wall.as_millis(), Some(key), value.as_deref(), &[]);
        pushed.ok()?;
    }
    builder.build().ok()
}

async fn committed<R>(oldest: Option<&mut Uncommitted<R>>) -> Result<(), LeadershipLost> {
    match oldest {
        Some(oldest) => (&mut oldest.committed).await.unwrap_or(Err(LeadershipLost)),
        None => std::future::pending().await,
    }
}

async fn sleep_until_deadline(clock: &chronik_io::Clock, then: Option<Instant>) {
    match then {
        Some(then) => clock.sleep_until(then).await,
        None => std::future::pending().await,
    }
}

pub(super) fn failed(error: &ProduceError) -> AppendFailed {
    match error {
        ProduceError::Partition(PartitionError::Unknown) => AppendFailed::UnknownTopicOrPartition,
        ProduceError::Partition(PartitionError::NotLeader(_) | PartitionError::Epoch(..)) => {
            AppendFailed::NotLeader
        }
        ProduceError::Partition(PartitionError::Offline) => AppendFailed::Storage,
        ProduceError::Refused(AppendRefused::NotEnoughReplicas { .. }) => {
            AppendFailed::NotEnoughReplicas
        }
        ProduceError::Importing | ProduceError::NotImporting | ProduceError::Closed => {
            AppendFailed::Rejected(ErrorCode::PolicyViolation)
        }
        ProduceError::Log(error) => match error {
            AppendError::Storage(_) | AppendError::Fatal => AppendFailed::Storage,
            AppendError::Closed | AppendError::Busy | AppendError::StaleLeaderEpoch { .. } => {
                AppendFailed::NotLeader
            }
            AppendError::LargerThanSegment { .. } => AppendFailed::TooLarge,
            AppendError::InvalidProducerEpoch { .. } => {
                AppendFailed::Rejected(ErrorCode::InvalidProducerEpoch)
            }
            AppendError::InvalidTxnState { .. } => {
                AppendFailed::Rejected(ErrorCode::InvalidTxnState)
            }
            AppendError::CoordinatorFenced { .. } => {
                AppendFailed::Rejected(ErrorCode::TransactionCoordinatorFenced)
            }
            AppendError::Malformed
            | AppendError::NotContiguous { .. }
            | AppendError::OutOfOrderSequence { .. } => AppendFailed::Other,
        },
    }
}
