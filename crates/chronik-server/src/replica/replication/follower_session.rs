//! The leader's end of a follower's connection: sends records as they are appended.
//!
//! ```text
//! request ─► the follower's offsets (high watermark, ISR) ─► parked ─┬─ records ──────────────► response
//!                                                                    ├─ too many are parked ──► only the offsets
//!                                                                    └─ no response for a while ┘
//! ```
//! Several requests wait here for records (they are "parked"), so new records are sent at once. The `flow` module
//! limits the bytes in flight. The session reads up to the log end offset, and does not wait for this node's own sync.
//! The `backlog` module serves the streams that are catching up. Out of scope: the ISR, which the partition's leader
//! maintains.

mod backlog;
mod flow;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use chronik_replication::LeaderFetchResponse;
use chronik_types::codec::DecodeError;
use chronik_types::{BrokerEpoch, ErrorCode, Instant, LeaderEpoch, NodeId, Offset};
use tokio::sync::mpsc;

use self::backlog::{Backlog, Reading};
use self::flow::Flow;
use super::throttle::ThrottleShare;
use super::wire::{
    Begin, FollowerOffsets, ReplicaFetchPartition, ReplicaFetchRequest, Window, encode_response,
};
use super::{DirtySet, Transfer};
use crate::peer::frame::Reply;
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{FollowerHandle, Partition, ReplicaFetchError};

/// The maximum number of parked requests for a follower that uses a flow-control window.
pub(super) const PARKED_MAX: usize = 64;
/// The maximum bytes of one partition in a response, so that one partition cannot starve the others.
const PARTITION_BYTES: usize = 1 << 20;
/// An idle connection gets an empty response this often, which shows that it works.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// After this long without a request, the leader responds to all parked requests at once. If the follower's requests
/// are being lost, the follower then gets no more responses, notices the failure, and reconnects. Without this rule,
/// the leader would answer one parked request per second as a keepalive, which would hide the failure for a minute.
const REQUEST_SILENCE_MAX: Duration = Duration::from_millis(2500);
/// How long a new high watermark or log start offset is delayed, so that it can be sent together with records.
const OFFSETS_DELAY: Duration = Duration::from_millis(50);

/// A request with its correlation id.
pub(crate) type Numbered = (u32, Bytes);

/// One partition's replication on this connection.
#[derive(Clone)]
struct Stream {
    partition: Arc<Partition>,
    follower: NodeId,
    number: u32,
    epoch: LeaderEpoch,
    /// The next offset to send.
    next: Offset,
    /// The high watermark and the log start offset that the follower knows.
    known_offsets: (Offset, Offset),
    /// Describes the last cleanup notice that was sent without records: its removal offset, and whether it declared the
    /// follower stale.
    notified: Option<(Offset, bool)>,
    /// When a read last reached the log end.
    caught_up_at: Option<Instant>,
    /// Whether any records were sent.
    has_sent: bool,
    /// False if the stream's last read reached the log end.
    may_be_behind: bool,
    /// The log end offset when the stream began.
    backlog_end: Offset,
}

struct Session {
    replicas: Arc<ReplicaManager>,
    follower: NodeId,
    streams: BTreeMap<u32, Stream>,
    /// The streams with new records, or whose leader epoch has ended.
    records: Arc<DirtySet<u32>>,
    /// The streams with a new high watermark or log start offset.
    offset_updates: Arc<DirtySet<u32>>,
    /// The errors for the next response.
    refused: Vec<ReplicaFetchPartition>,
    /// The in-sync stream that was read last.
    last: u32,
    memory_budget: usize,
    flow: Flow,
    backlog: Backlog,
}

/// Serves a follower's connection until its request channel closes.
pub(crate) async fn serve(
    replicas: Arc<ReplicaManager>,
    follower: NodeId,
    memory_budget: usize,
    mut requests: mpsc::Receiver<Numbered>,
    responses: mpsc::Sender<Reply>,
) -> Result<(), DecodeError> {
    let clock = replicas.replication().clock.clone();
    let share = ThrottleShare::new(&replicas.replication().throttles);
    let mut session = Session {
        memory_budget,
        replicas,
        follower,
        streams: BTreeMap::new(),
        records: Arc::default(),
        offset_updates: Arc::default(),
        refused: Vec::new(),
        last: 0,
        flow: Flow::default(),
        backlog: Backlog::new(share),
    };
    let mut parked = VecDeque::new();
    let mut is_new = true;
    let mut reading: Option<Reading> = None;
    let mut keepalive_at = clock.now() + KEEPALIVE;
    let mut last_request_at = clock.now();
    // The time at which new offsets are sent even without records. Until then, further offset changes do not wake this
    // task.
    let mut offsets_at = None;
    loop {
        let now = clock.now();
        if let Some(&correlation) = parked.front() {
            let mut parts = session.collect(now).await;
            let parked_max = if session.flow.has_window() {
                PARKED_MAX
            } else {
                1
            };
            let has_parts = !parts.is_empty();
            let must_respond = has_parts || parked.len() > parked_max || now >= keepalive_at;
            if must_respond || offsets_at.is_some_and(|at| now >= at) {
                parts.extend(session.take_offset_updates());
                offsets_at = has_parts.then_some(now + OFFSETS_DELAY);
            }
            if must_respond || !parts.is_empty() {
                parked.pop_front();
                let is_draining =
                    !parked.is_empty() && now.since(last_request_at) >= REQUEST_SILENCE_MAX;
                keepalive_at = if is_draining { now } else { now + KEEPALIVE };
                session.count_message();
                let (pieces, self_checked) = encode_response(parts);
                if responses
                    .send(Reply {
                        correlation,
                        result: Ok(pieces),
                        self_checked,
                    })
                    .await
                    .is_err()
                {
                    return Ok(());
                }
            }
        }
        // Compute the time of the next backlog read first, and try to start a read second. In the reverse order, a read
        // could be throttled with no timer set to retry it.
        let turn = session.backlog.next_turn(now);
        reading = reading.or_else(|| session.start_turn(now));
        let read = async {
            match &mut reading {
                Some(read) => read.await,
                None => std::future::pending().await,
            }
        };
        let can_respond = !parked.is_empty();
        let deadline = offsets_at.map_or(keepalive_at, |at| at.min(keepalive_at));
        tokio::select! {
            biased;
            // This branch comes first, because on a busy connection another branch is always ready and would starve it.
            read = read => {
                session.backlog.read = Some(read);
                reading = None;
            }
            request = requests.recv() => {
                let Some((correlation, body)) = request else { return Ok(()) };
                parked.push_back(correlation);
                let request = ReplicaFetchRequest::decode(&body)?;
                if std::mem::take(&mut is_new) && request.continues_session() {
                    // The follower has reconnected, but its request continues the session of the old connection. Close
                    // the connection, so that the follower opens its streams again.
                    return Ok(());
                }
                last_request_at = clock.now();
                session.on_request(last_request_at, request);
            }
            () = session.records.marked(), if can_respond && session.flow.in_sync_bytes_max() > 0 => {}
            () = session.offset_updates.marked(), if offsets_at.is_none() => {
                offsets_at = (!session.offset_updates.is_empty()).then(|| clock.now() + OFFSETS_DELAY);
            }
            () = clock.sleep_until(deadline), if can_respond => {}
            () = clock.sleep_until(turn.unwrap_or(now)), if turn.is_some() => {}
        }
    }
}

impl Session {
    fn count_message(&self) {
        self.replicas
            .replication()
            .messages
            .fetch_add(1, Ordering::Relaxed);
    }

    fn on_request(&mut self, now: Instant, request: ReplicaFetchRequest) {
        self.count_message();
        let replication = self.replicas.replication();
        let followers = replication.all_live_brokers().len().saturating_sub(1);
        let confirmed = self.flow.on_request(
            now,
            request.window,
            Window::bytes_max(self.memory_budget, followers),
        );
        if confirmed > 0 {
            replication
                .bulk
                .record(Transfer::To(self.follower), now, confirmed);
        }
        self.backlog.grant = request.grant;
        for index in request.end {
            self.close_stream(index);
        }
        for begin in &request.begin {
            if let Err(refused) = self.begin(request.broker_epoch, begin) {
                self.refuse(begin.index, begin.number, &refused);
            }
        }
        for (index, offsets) in request.offsets {
            self.report(request.broker_epoch, index, &offsets);
        }
    }

    fn begin(&mut self, broker_epoch: BrokerEpoch, begin: &Begin) -> Result<(), ReplicaFetchError> {
        self.close_stream(begin.index);
        let partition = self.replicas.get(begin.topic, begin.partition)?;
        let handle = FollowerHandle {
            node: self.follower,
            broker_epoch,
            index: begin.index,
            records: Arc::clone(&self.records),
            offset_updates: Arc::clone(&self.offset_updates),
        };
        partition.add_follower(handle, begin)?;
        let stream = Stream {
            backlog_end: partition.log_offsets().log_end,
            partition,
            follower: self.follower,
            notified: None,
            number: begin.number,
            epoch: begin.leader_epoch,
            next: begin.offsets.log_end,
            known_offsets: (begin.offsets.high_watermark, begin.offsets.log_start),
            caught_up_at: None,
            has_sent: false,
            may_be_behind: true,
        };
        self.streams.insert(begin.index, stream);
        self.records.mark(begin.index);
        // Send the current offsets even if there are no new records, because the follower may lack the high watermark.
        self.offset_updates.mark(begin.index);
        Ok(())
    }

    fn report(&mut self, broker_epoch: BrokerEpoch, index: u32, offsets: &FollowerOffsets) {
        // Ignore offsets for a stream that has ended. Its error has already been sent or queued.
        let Some(stream) = self.streams.get_mut(&index) else {
            return;
        };
        stream.known_offsets.0 = stream.known_offsets.0.max(offsets.high_watermark);
        if offsets.log_start < stream.known_offsets.1 {
            // Send the log start offset again: the follower's log may have been too busy to apply it.
            stream.known_offsets.1 = offsets.log_start;
            self.offset_updates.mark(index);
        }
        if self.backlog.queue.contains(index) {
            // Check the queued stream again. With these offsets, the high watermark may begin to wait for the follower,
            // and the follower is then no longer throttled.
            self.records.mark(index);
        }
        let partition = Arc::clone(&stream.partition);
        let epoch = stream.epoch;
        if let Err(refused) =
            partition.on_follower_offsets(self.follower, broker_epoch, epoch, offsets)
        {
            let number = stream.number;
            self.close_stream(index);
            self.refuse(index, number, &refused);
        }
    }

    fn refuse(&mut self, index: u32, number: u32, refused: &ReplicaFetchError) {
        self.refused.push(ReplicaFetchPartition {
            index,
            number,
            answer: refused.answer(),
            records: Bytes::new(),
            cleanup: None,
            arrival: None,
        });
        self.records.mark(index);
    }

    fn close_stream(&mut self, index: u32) {
        self.backlog.queue.remove(index);
        if let Some(stream) = self.streams.remove(&index) {
            stream.partition.remove_follower(&self.records);
        }
    }

    /// The records and errors of the next response.
    async fn collect(&mut self, now: Instant) -> Vec<ReplicaFetchPartition> {
        let mut parts = std::mem::take(&mut self.refused);
        let (first, then): (Vec<_>, Vec<_>) = self
            .records
            .take()
            .into_iter()
            .partition(|index| *index > self.last);
        let bytes_max = self.flow.in_sync_bytes_max();
        let mut bytes = 0;
        for index in first.into_iter().chain(then) {
            if self.queue_if_behind(now, index) {
                continue;
            }
            if bytes >= bytes_max {
                self.records.mark(index);
                continue;
            }
            bytes += self.read(now, index, bytes_max - bytes, &mut parts).await;
            self.last = index;
        }
        self.flow.on_sent(now, bytes, None);
        self.finish_turn(now, &mut parts);
        parts
    }

    /// Adds a stream's next records or its error to `parts`, and returns the size of the records in bytes.
    async fn read(
        &mut self,
        now: Instant,
        index: u32,
        bytes_max: usize,
        parts: &mut Vec<ReplicaFetchPartition>,
    ) -> usize {
        let Some(stream) = self.streams.get_mut(&index) else {
            return 0;
        };
        let (part, has_more) = match stream.read(bytes_max).await {
            Ok(read) => read.unzip(),
            Err(refused) => {
                let number = stream.number;
                self.close_stream(index);
                self.refuse(index, number, &refused);
                parts.append(&mut self.refused);
                return 0;
            }
        };
        stream.on_read(now, has_more == Some(true));
        if stream.may_be_behind {
            self.records.mark(index);
        }
        let bytes = part.as_ref().map_or(0, |part| part.records.len());
        parts.extend(part.map(|part| ReplicaFetchPartition { index, ..part }));
        bytes
    }

    fn take_offset_updates(&mut self) -> Vec<ReplicaFetchPartition> {
        let mut offset_updates = Vec::new();
        for index in self.offset_updates.take() {
            let Some(stream) = self.streams.get_mut(&index) else {
                continue;
            };
            let Ok(positions) = stream.partition.positions(Some(stream.epoch)) else {
                continue;
            };
            let Ok(cleanup) = stream.partition.cleanup_notice(self.follower) else {
                continue;
            };
            let notified = cleanup.map(|notice| (notice.leader.removal, notice.is_stale));
            if std::mem::replace(&mut stream.notified, notified) != notified
                || positions.high_watermark > stream.known_offsets.0
                || positions.log_start > stream.known_offsets.1
            {
                stream.known_offsets = (positions.high_watermark, positions.log_start);
                offset_updates.push(ReplicaFetchPartition {
                    index,
                    number: stream.number,
                    answer: answer(positions.high_watermark, positions.log_start),
                    records: Bytes::new(),
                    cleanup,
                    arrival: None,
                });
            }
        }
        offset_updates
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        for stream in self.streams.values() {
            stream.partition.remove_follower(&self.records);
        }
    }
}

impl Stream {
    const fn on_read(&mut self, now: Instant, has_more: bool) {
        self.may_be_behind = has_more;
        if !has_more {
            self.caught_up_at = Some(now);
        }
    }

    /// Reads the stream's next records. Returns them and whether more follow, or `None` if there are no records.
    async fn read(
        &mut self,
        left: usize,
    ) -> Result<Option<(ReplicaFetchPartition, bool)>, ReplicaFetchError> {
        let positions = self.partition.positions(Some(self.epoch))?;
        let mut from = self.next;
        let log = Arc::clone(&self.partition.log);
        if from < positions.log_start
            && from == self.partition.replication_start(positions.log_start)
        {
            from = positions.log_start;
        }
        let upto = log.offsets().log_end;
        let bytes = left.min(PARTITION_BYTES);
        let read = self
            .partition
            .read_for_follower(from..upto, bytes, self.has_sent)
            .await;
        let read = read.map_err(|error| ReplicaFetchError::read(&error, positions.log_start))?;
        if read.batches.is_empty() {
            return Ok(None);
        }
        assert!(
            from < read.next_offset && read.next_offset <= upto,
            "I12: replicating {} from offset {from} up to {upto} would continue at {}",
            self.partition.name(),
            read.next_offset
        );
        // The notice is taken after the read, so that it covers everything that compaction has removed from these
        // records.
        let cleanup = self.partition.cleanup_notice(self.follower)?;
        self.next = read.next_offset;
        self.has_sent = true;
        self.known_offsets = (positions.high_watermark, positions.log_start);
        let part = ReplicaFetchPartition {
            index: 0,
            number: self.number,
            answer: LeaderFetchResponse {
                has_records: true,
                ..answer(positions.high_watermark, positions.log_start)
            },
            arrival: self.partition.arrival_for_follower(from, read.next_offset),
            records: read.batches,
            cleanup,
        };
        Ok(Some((part, self.next < upto)))
    }
}

fn answer(high_watermark: Offset, log_start: Offset) -> LeaderFetchResponse {
    LeaderFetchResponse {
        error: ErrorCode::None,
        diverging: None,
        high_watermark: Some(high_watermark),
        log_start: Some(log_start),
        has_records: false,
    }
}
