//! The replica fetchers: one task for each node that leads partitions which this node follows.
//!
//! ```text
//! marked partitions ─► request (new streams, and the current offsets) ─► leader ─► response
//!        ▲                                                                          │
//!        └── append, sync, truncation, end of a pause, new metadata ◄── Partition::on_fetch_response
//! ```
//! Several requests wait at the leader for records (they are "parked"). A write therefore costs two messages: the
//! response with its records, and the request that reports them as durable. After a disconnect, every stream is opened
//! again. Each request also has a grant: the number of throttled bytes that its response may carry (see `throttle`).
//! The grant is zero while the journal is nearly full, because a replica that is catching up would otherwise fill the
//! journal and block the in-sync partitions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::sync::{Mutex, MutexGuard};
use chronik_io::{Env, task};
use chronik_log::BacklogPermit;
use chronik_raft::TransportFuture;
use chronik_types::{
    AnyError, BrokerEpoch, CollectBTree, Durability, Instant, LeaderEpoch, NodeId, Offset,
};
use tokio::task::JoinHandle;

use super::follower_session::PARKED_MAX;
use super::throttle::{ThrottleSet, ThrottleShare, Throttles};
use super::waiting_backlog::WaitingBacklog;
use super::wire::{
    Begin, FollowerOffsets, Grant, ReplicaFetchPartition, ReplicaFetchRequest, Window, decode_parts,
};
use super::{DirtySet, TopicIdPartition};
use crate::peer::{Channel, PeerApiKey, Peers};
use crate::replica::partition::{AfterFetch, NextFetch, Partition};

/// How many requests may be in flight in addition to the requests that are parked at the leader.
const UNPARKED_MAX: usize = 3;
/// How many requests are kept parked. The leader can send this many responses in one round trip.
const PARKED_MIN: usize = PARKED_MAX * 3 / 4;
/// Once the follower has received this many bytes without confirming them, it sends a confirming request and does not
/// wait for a sync.
const UNCONFIRMED_BYTES_MAX: u64 = 256 << 10;

const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(500);
/// If a nearly full journal made the fetcher withhold a grant, the fetcher checks the journal again after this time.
const JOURNAL_POLL: Duration = Duration::from_millis(50);

/// The partitions that are replicated from one leader.
#[derive(Default)]
pub(crate) struct Source {
    /// The partitions, as weak references to avoid a cycle: each partition holds a reference to its source.
    partitions: Mutex<BTreeMap<TopicIdPartition, Weak<Partition>>>,
    /// The partitions with new metadata or a new durable end.
    pub(crate) dirty: DirtySet<TopicIdPartition>,
}

impl Source {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicIdPartition, Weak<Partition>>> {
        self.partitions.lock()
    }

    /// Starts replicating a partition, or restarts it in a new leader epoch.
    pub(crate) fn add(&self, partition: &Arc<Partition>) {
        let key = partition.key();
        self.lock().insert(key, Arc::downgrade(partition));
        self.dirty.mark(key);
    }

    pub(crate) fn remove(&self, key: TopicIdPartition) {
        if self.lock().remove(&key).is_some() {
            self.dirty.mark(key);
        }
    }
}

/// All replica fetchers of this node.
pub(crate) struct Fetchers {
    env: Env,
    peers: Arc<Peers>,
    windows: Arc<Windows>,
    /// `None` after [`Self::stop`].
    running: Mutex<Option<BTreeMap<NodeId, Running>>>,
}

/// The memory for records in flight. The memory is divided equally among this node's connections to leaders.
struct Windows {
    memory_budget: usize,
    leaders: AtomicUsize,
}

impl Windows {
    /// Returns the window of one connection in bytes.
    fn of_connection(&self) -> u32 {
        let bytes = Window::bytes_max(self.memory_budget, self.leaders.load(Ordering::Relaxed));
        u32::try_from(bytes).unwrap_or(u32::MAX)
    }
}

struct Running {
    source: Arc<Source>,
    task: JoinHandle<()>,
}

impl Fetchers {
    pub(crate) fn new(env: Env, peers: Arc<Peers>, memory_budget: usize) -> Self {
        Self {
            env,
            peers,
            windows: Arc::new(Windows {
                memory_budget,
                leaders: AtomicUsize::new(0),
            }),
            running: Mutex::new(Some(BTreeMap::new())),
        }
    }

    /// Returns the source for `leader`, and starts its fetcher on first use.
    pub(crate) fn source(
        &self,
        leader: NodeId,
        broker_epoch: BrokerEpoch,
        throttles: &Arc<Throttles>,
    ) -> Arc<Source> {
        let mut running = self.running.lock();
        let begin = || {
            let source = Arc::<Source>::default();
            self.windows.leaders.fetch_add(1, Ordering::Relaxed);
            let fetcher = Fetcher {
                windows: Arc::clone(&self.windows),
                env: self.env.clone(),
                peers: Arc::clone(&self.peers),
                leader,
                broker_epoch,
                source: Arc::clone(&source),
            };
            let run = fetcher.run(ThrottleShare::new(throttles));
            let task = task::spawn_owner(&self.env.exit, "replica fetcher", run);
            Running { source, task }
        };
        match &mut *running {
            Some(running) => Arc::clone(&running.entry(leader).or_insert_with(begin).source),
            None => Arc::default(),
        }
    }

    /// Stops all fetchers permanently. Later metadata starts no new ones.
    pub(crate) fn stop(&self) {
        let mut running = self.running.lock();
        for (_, running) in running.take().into_iter().flatten() {
            running.task.abort();
        }
    }
}

struct Fetcher {
    windows: Arc<Windows>,
    env: Env,
    peers: Arc<Peers>,
    leader: NodeId,
    broker_epoch: BrokerEpoch,
    source: Arc<Source>,
}

/// One partition's replication on this connection.
struct Stream {
    partition: Arc<Partition>,
    index: u32,
    number: u32,
    epoch: LeaderEpoch,
    /// Whether the stream is open. Once it is closed, responses with its stream number are ignored.
    is_open: bool,
    /// The end of this stream's backlog: the first high watermark that the leader sent on it.
    backlog_end: Option<Offset>,
    /// Set if the last response had a batch with a wrong CRC. Holds the leader epoch of that response.
    corrupt_in: Option<LeaderEpoch>,
}

/// The follower's state for one connection.
#[derive(Default)]
struct Session {
    streams: BTreeMap<TopicIdPartition, Stream>,
    by_index: BTreeMap<u32, TopicIdPartition>,
    next_index: u32,
    /// The partitions to include in the next request.
    changed: BTreeSet<TopicIdPartition>,
    pauses: BTreeSet<(Instant, TopicIdPartition)>,
    /// The pending requests. Responses arrive in the same order.
    in_flight: VecDeque<TransportFuture>,
    /// Whether any response has arrived.
    has_response: bool,
    /// When to send the leader a new grant of throttled bytes. Set if the last request granted no bytes, because of a
    /// throttle or a nearly full journal.
    grant_at: Option<Instant>,
    /// The address to which the first request was sent.
    address: Option<String>,
    /// The bytes of records received so far. `at_last_request` is this count at the time of the last request.
    received: u64,
    at_last_request: u64,
    backlog: WaitingBacklog<BacklogPermit>,
    /// Whether to send a request although no partition has changed. The leader may be waiting for a grant or a
    /// confirmation.
    needs_request: bool,
}

impl Fetcher {
    async fn run(self, mut share: ThrottleShare) {
        let mut pause = RETRY_MIN;
        let mut has_logged = false;
        // The pauses are kept across connections, because nothing else resumes a paused partition.
        let mut pauses = BTreeSet::new();
        loop {
            let mut session = Session {
                changed: self.source.lock().keys().copied().collect_btree(),
                pauses,
                ..Session::default()
            };
            let why = self.replicate(&mut session, &mut share).await;
            pauses = session.pauses;
            // Close the connection, so that the leader stops sending records for the parked requests. This session
            // would never read those responses.
            self.peers.hang_up(self.leader, Channel::Replication);
            if session.has_response {
                pause = RETRY_MIN;
                has_logged = false;
            }
            if !has_logged {
                tracing::info!(
                    event = "replica_fetcher_waits",
                    leader = %self.leader,
                    why,
                    "cannot replicate from the leader; retrying"
                );
                has_logged = true;
            }
            let clock = &self.env.clock;
            clock.sleep_until(clock.now() + pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    /// Replicates until the connection fails, and returns the cause.
    async fn replicate(&self, session: &mut Session, share: &mut ThrottleShare) -> String {
        let clock = &self.env.clock;
        loop {
            let window = self.windows.of_connection();
            let parked_min = if session.has_response { PARKED_MIN } else { 1 };
            let can_send = session.in_flight.len() < PARKED_MAX + UNPARKED_MAX;
            if can_send {
                session.changed.extend(self.source.dirty.take());
                let now = clock.now();
                session.end_pauses(now);
                let mut request = session.request(self);
                // Keep polling the leader even if no partitions are left on the connection, so that the connection is
                // known to work at the next failover.
                let is_in_use = !session.streams.is_empty() || session.has_response;
                // Send an empty request if too few requests are parked at the leader, or if the leader needs a grant or
                // a confirmation. Usually there are enough parked requests, because each report of synced offsets adds
                // one.
                let sends_empty_request =
                    is_in_use && (session.in_flight.len() < parked_min || session.needs_request);
                let is_grant_due = session.grant_at.is_some_and(|at| at <= now);
                if !request.is_empty() || sends_empty_request || is_grant_due {
                    // Compute the time of the next grant first, and the current grant second. In the reverse order, the
                    // current grant could be withheld with no timer set to send a grant later.
                    session.grant_at = share.next_turn(now, ThrottleSet::RECEIVING);
                    request.grant = Some(share.grant(now));
                    if session.is_journal_low_on_space() {
                        request.grant = Some(Grant::NOTHING);
                        session.grant_at = Some(now + JOURNAL_POLL);
                    }
                    request.window = Some(Window {
                        received: session.backlog.confirmable(session.received),
                        bytes: window,
                    });
                    session.at_last_request = session.received;
                    session.needs_request = false;
                    match self.send(&mut session.address, &request) {
                        Ok(response) => session.in_flight.push_back(response),
                        Err(why) => return why.to_string(),
                    }
                    continue;
                }
            }
            let pause = session.pauses.first().map(|(at, _)| *at);
            let pause = pause.into_iter().chain(session.grant_at).min();
            let can_receive = !session.backlog.is_full();
            let response = async {
                match session.in_flight.front_mut().filter(|_| can_receive) {
                    Some(response) => response.await,
                    None => std::future::pending().await,
                }
            };
            let response = tokio::select! {
                response = response => response,
                (parts, permit) = session.backlog.next() => {
                    for part in &parts {
                        session.apply_part(self, share, part, is_backlog(part).then_some(&permit));
                    }
                    // The leader sends more of the backlog only after a request has confirmed these records.
                    session.needs_request = true;
                    continue;
                }
                () = self.source.dirty.marked(), if can_send => continue,
                () = clock.sleep_until(pause.unwrap_or_default()), if can_send && pause.is_some() => continue,
            };
            session.in_flight.pop_front();
            match response {
                Ok(bytes) => {
                    if let Err(why) = session.apply_response(self, share, &bytes) {
                        return why.to_string();
                    }
                    // Backpressure: records wait in memory for the journal, which all logs share.
                    if let Some(stream) = session.streams.values().next() {
                        stream.partition.log.wait_for_journal_space().await;
                    }
                }
                Err(error) => return error.to_string(),
            }
        }
    }

    fn send(
        &self,
        first_address: &mut Option<String>,
        request: &ReplicaFetchRequest,
    ) -> Result<TransportFuture, AnyError> {
        let address = self.peers.address(self.leader);
        let address = address.ok_or_else(|| "the leader's address is unknown".to_owned())?;
        if *first_address.get_or_insert_with(|| address.clone()) != address {
            return Err("the leader has a new address".into());
        }
        let channel = Channel::Replication;
        let key = PeerApiKey::ReplicaFetch;
        Ok(self
            .peers
            .call(self.leader, &address, channel, key, request.encode()))
    }
}

impl Session {
    fn is_journal_low_on_space(&self) -> bool {
        let any = self.streams.values().next();
        any.is_some_and(|stream| stream.partition.log.is_journal_low_on_space())
    }

    fn end_pauses(&mut self, now: Instant) {
        while self.pauses.first().is_some_and(|(at, _)| *at <= now) {
            self.changed
                .extend(self.pauses.pop_first().map(|(_, key)| key));
        }
    }

    /// Builds a request from the partitions that have changed.
    fn request(&mut self, fetcher: &Fetcher) -> ReplicaFetchRequest {
        let mut request = ReplicaFetchRequest::new(fetcher.broker_epoch);
        for key in std::mem::take(&mut self.changed) {
            let partition = fetcher.source.lock().get(&key).and_then(Weak::upgrade);
            let next = partition
                .as_ref()
                .map_or(NextFetch::Elsewhere, |p| p.next_fetch(fetcher.leader));
            match (partition, next) {
                (Some(partition), NextFetch::From(position)) => {
                    let offsets = FollowerOffsets::new(&position, partition.cleanup_report());
                    let stream = self.stream(key, partition);
                    if stream.is_open && stream.epoch == position.leader_epoch {
                        request.offsets.push((stream.index, offsets));
                        continue;
                    }
                    stream.is_open = true;
                    stream.epoch = position.leader_epoch;
                    stream.number += 1;
                    request.begin.push(Begin {
                        index: stream.index,
                        number: stream.number,
                        topic: key.0,
                        partition: key.1,
                        leader_epoch: position.leader_epoch,
                        last_fetched_epoch: position.last_fetched_epoch,
                        offsets,
                    });
                }
                // The partition is marked again when its log change or its pause has ended.
                (Some(_), NextFetch::Later) => {}
                (_, NextFetch::Elsewhere) | (None, _) => {
                    if let Some(stream) = self.streams.remove(&key) {
                        self.by_index.remove(&stream.index);
                        request.end.push(stream.index);
                    }
                }
            }
        }
        assert_eq!(
            self.streams.len(),
            self.by_index.len(),
            "every replicated partition has exactly one index on its connection"
        );
        request
    }

    fn stream(&mut self, key: TopicIdPartition, partition: Arc<Partition>) -> &mut Stream {
        let next_index = &mut self.next_index;
        let by_index = &mut self.by_index;
        let stream = self.streams.entry(key).or_insert_with(|| {
            *next_index += 1;
            by_index.insert(*next_index, key);
            Stream {
                partition: Arc::clone(&partition),
                index: *next_index,
                number: 0,
                epoch: LeaderEpoch::new(-1),
                is_open: false,
                backlog_end: None,
                corrupt_in: None,
            }
        });
        if !stream.is_open {
            stream.backlog_end = None;
        }
        stream.partition = partition;
        stream
    }

    /// Applies a response to its partitions.
    fn apply_response(
        &mut self,
        fetcher: &Fetcher,
        share: &mut ThrottleShare,
        bytes: &Bytes,
    ) -> Result<(), AnyError> {
        let parts = decode_parts(bytes)?;
        self.has_response = true;
        // A response without records uses up a parked request, so send a new request to replace it. No replacement is
        // needed if the leader responded only because too many requests were parked.
        self.needs_request |=
            parts.iter().all(|part| part.records.is_empty()) && self.in_flight.len() < PARKED_MAX;
        let position = self.received;
        self.received += parts
            .iter()
            .map(|part| part.records.len() as u64)
            .sum::<u64>();
        self.needs_request |= self.received - self.at_last_request >= UNCONFIRMED_BYTES_MAX;
        let Some(any_log) = self
            .streams
            .values()
            .next()
            .map(|stream| Arc::clone(&stream.partition.log))
        else {
            return Ok(());
        };
        let parts = parts.into_iter().map(|part| {
            // Only a `quorum-fsync` log syncs its appends.
            let stream = self
                .by_index
                .get(&part.index)
                .and_then(|key| self.streams.get(key));
            let is_synced =
                |stream: &Stream| stream.partition.log.durability() == Durability::QuorumFsync;
            let must_wait = is_backlog(&part) && stream.is_some_and(is_synced);
            (part, must_wait)
        });
        let admit = |bytes| async move { any_log.admit_backlog(bytes).await };
        for part in self.backlog.add(position, parts, admit) {
            self.apply_part(fetcher, share, &part, None);
        }
        Ok(())
    }

    /// Applies one partition's part of a response, unless its stream has been closed.
    fn apply_part(
        &mut self,
        fetcher: &Fetcher,
        share: &mut ThrottleShare,
        part: &ReplicaFetchPartition,
        permit: Option<&BacklogPermit>,
    ) {
        let leader = fetcher.leader;
        let Some(key) = self.by_index.get(&part.index).copied() else {
            return;
        };
        let stream = self.streams.get_mut(&key);
        let stream = stream.filter(|s| s.is_open && s.number == part.number);
        let Some(stream) = stream else { return };
        stream.backlog_end = stream.backlog_end.or(part.answer.high_watermark);
        if stream.partition.receives_backlog(part) {
            let now = fetcher.env.clock.now();
            let throttles = stream.partition.backlog_throttles(stream.backlog_end);
            share.spend(now, throttles, part.records.len());
            stream.partition.count_backlog(part.records.len(), now);
        }
        let awaits_sync = !part.records.is_empty()
            && stream.partition.log.durability() == Durability::QuorumFsync;
        let after = stream
            .partition
            .on_fetch_response(leader, stream.epoch, part, permit);
        // If a batch had a wrong CRC and the same leader now sends it intact, count a corrupt network message. The
        // batch cannot have been corrupt on the leader's disk, because the leader would then have handed over the
        // leadership.
        if after == AfterFetch::Appended && stream.corrupt_in.take() == Some(stream.epoch) {
            fetcher.peers.corrupt_messages().add(leader);
        }
        if matches!(after, AfterFetch::Corrupt(_)) {
            stream.corrupt_in = Some(stream.epoch);
        }
        match after {
            // Send no request yet, because the leader uses only the synced offset. The sync marks the partition
            // dirty when it completes, which triggers the request.
            AfterFetch::Appended if awaits_sync => {}
            AfterFetch::Appended => {
                self.changed.insert(key);
            }
            AfterFetch::Nothing => {}
            AfterFetch::Changing => stream.is_open = false,
            AfterFetch::Pause(until) | AfterFetch::Corrupt(until) => {
                stream.is_open = false;
                self.pauses.insert((until, key));
            }
        }
    }
}

/// Whether a part begins with records that were committed before the leader sent them.
fn is_backlog(part: &ReplicaFetchPartition) -> bool {
    let base_offset = part
        .records
        .first_chunk()
        .map(|bytes| Offset::new(i64::from_be_bytes(*bytes)));
    base_offset.is_some_and(|base| Some(base) < part.answer.high_watermark)
}
