//! The leader's end of a follower's connection: sends records as they are appended.
//!
//! ```text
//! request ─► who holds what (high watermark, ISR) ─► parked ─┬─ records ───────────► answer
//!                                                            ├─ a newer request ───► answer, park that
//!                                                            └─ nothing for a while ► empty answer
//! ```
//! Reads the log's end, not only what is committed, and does not wait for this node's own sync.
//! Streams under a replication throttle take another way (`throttled`).
//! Absent: who may be in sync, which the partition's leader decides.

mod throttled;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_replication::FetchAnswer;
use chronik_types::codec::DecodeError;
use chronik_types::{BrokerEpoch, ErrorCode, Instant, LeaderEpoch, NodeId, Offset};
use tokio::sync::mpsc;

use self::throttled::{Reading, Throttled};
use super::throttle::ThrottleShare;
use super::wire::{
    Begin, FollowerOffsets, ReplicaFetchPartition, ReplicaFetchRequest, encode_parts,
};
use super::{DirtySet, Transfer};
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{FollowerHandle, Partition, ReplicaFetchError};

/// Bytes of records in one answer, but for the first batch.
const ANSWER_BYTES: usize = 4 << 20;
/// Bytes of one partition's records in an answer, so that the others have their turn.
const PARTITION_BYTES: usize = 1 << 20;
/// How long a request waits for something to tell.
const PARKED_MAX: Duration = Duration::from_secs(1);
/// How long what was committed may stay untold where no records are sent.
const NEWS_MAX: Duration = Duration::from_millis(50);

/// A request, by its number on the connection.
pub(crate) type Numbered = (u32, Bytes);
/// An answer to it.
pub(crate) type Answered = (u32, Vec<Bytes>);

/// One partition that is copied over this connection.
#[derive(Clone)]
struct Stream {
    partition: Arc<Partition>,
    follower: NodeId,
    number: u32,
    epoch: LeaderEpoch,
    /// Where what is sent next begins.
    next: Offset,
    /// The high watermark and the log's start that the follower knows.
    told: (Offset, Offset),
    /// The removal offset of the last notice without records, and whether it called the follower stale.
    notified: Option<(Offset, bool)>,
    /// When a read last reached the log end.
    caught_up_at: Option<Instant>,
    /// Whether any records were sent.
    has_sent: bool,
    /// The log end offset when the stream began.
    backlog_end: Offset,
}

struct Session {
    replicas: Arc<ReplicaManager>,
    follower: NodeId,
    streams: BTreeMap<u32, Stream>,
    /// Copies with new records, or which are no more.
    records: Arc<DirtySet<u32>>,
    /// Copies of which more is committed.
    offset_updates: Arc<DirtySet<u32>>,
    /// What could not begin or go on.
    refused: Vec<ReplicaFetchPartition>,
    /// The copy that had its turn last.
    last: u32,
    throttled: Throttled,
}

/// Serves a follower's node until its requests end.
pub(crate) async fn serve(
    replicas: Arc<ReplicaManager>,
    follower: NodeId,
    mut requests: mpsc::Receiver<Numbered>,
    answers: mpsc::Sender<Answered>,
) -> Result<(), DecodeError> {
    let clock = replicas.replication().clock.clone();
    let share = ThrottleShare::new(&replicas.replication().throttles);
    let mut session = Session {
        replicas,
        follower,
        streams: BTreeMap::new(),
        records: Arc::default(),
        offset_updates: Arc::default(),
        refused: Vec::new(),
        last: 0,
        throttled: Throttled::new(share),
    };
    let mut parked: Option<(u32, Instant)> = None;
    let mut reading: Option<Reading> = None;
    loop {
        if let Some((correlation, _)) = parked {
            let parts = session.collect(clock.now()).await;
            if !parts.is_empty() {
                parked = None;
                if answers
                    .send((correlation, encode_parts(parts)))
                    .await
                    .is_err()
                {
                    return Ok(());
                }
            }
        }
        let now = clock.now();
        // In this order, a turn that cannot start always has its timer.
        let turn = session.throttled.next_turn(now);
        reading = reading.or_else(|| session.start_turn(now));
        let read = async {
            match &mut reading {
                Some(read) => read.await,
                None => std::future::pending().await,
            }
        };
        let until = parked.map_or(now, |(_, until)| until);
        let over = tokio::select! {
            biased;
            // First, because on a busy connection another branch is always ready.
            read = read => {
                session.throttled.read = Some(read);
                reading = None;
                None
            }
            request = requests.recv() => {
                let Some((correlation, body)) = request else { return Ok(()) };
                let before = parked.replace((correlation, clock.now() + PARKED_MAX));
                session.obey(ReplicaFetchRequest::decode(&body)?);
                before
            }
            () = session.records.marked(), if parked.is_some() => None,
            () = session.offset_updates.marked(), if parked.is_some() => {
                let soon = clock.now() + NEWS_MAX;
                parked = parked.map(|(correlation, until)| (correlation, until.min(soon)));
                None
            }
            () = clock.sleep_until(until), if parked.is_some() => parked.take(),
            () = clock.sleep_until(turn.unwrap_or(now)), if turn.is_some() => None,
        };
        if let Some((correlation, _)) = over {
            let offset_updates = session.take_offset_updates();
            if answers
                .send((correlation, encode_parts(offset_updates)))
                .await
                .is_err()
            {
                return Ok(());
            }
        }
    }
}

impl Session {
    fn obey(&mut self, request: ReplicaFetchRequest) {
        self.throttled.on_request(request.grant);
        for index in request.end {
            self.forget(index);
        }
        for begin in &request.begin {
            if let Err(refused) = self.begin(request.broker_epoch, begin) {
                self.refuse(begin.index, begin.number, &refused);
            }
        }
        for (index, held) in request.held {
            self.report(request.broker_epoch, index, &held);
        }
    }

    fn begin(&mut self, broker_epoch: BrokerEpoch, begin: &Begin) -> Result<(), ReplicaFetchError> {
        self.forget(begin.index);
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
            next: begin.held.log_end,
            told: (begin.held.high_watermark, begin.held.log_start),
            caught_up_at: None,
            has_sent: false,
        };
        self.streams.insert(begin.index, stream);
        self.records.mark(begin.index);
        // Perhaps there is nothing to send, but something to tell.
        self.offset_updates.mark(begin.index);
        Ok(())
    }

    fn report(&mut self, broker_epoch: BrokerEpoch, index: u32, held: &FollowerOffsets) {
        // One that ended has been told so, or will be.
        let Some(stream) = self.streams.get_mut(&index) else {
            return;
        };
        stream.told.0 = stream.told.0.max(held.high_watermark);
        if held.log_start < stream.told.1 {
            // Its log may have been busy when it heard of the deletion.
            stream.told.1 = held.log_start;
            self.offset_updates.mark(index);
        }
        if self.throttled.queue.contains(index) {
            // After this report the high watermark may wait for the follower.
            self.records.mark(index);
        }
        let (partition, epoch) = (Arc::clone(&stream.partition), stream.epoch);
        if let Err(refused) =
            partition.on_follower_offsets(self.follower, broker_epoch, epoch, held)
        {
            let number = stream.number;
            self.forget(index);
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
        });
        self.records.mark(index);
    }

    fn forget(&mut self, index: u32) {
        self.throttled.queue.remove(index);
        if let Some(stream) = self.streams.remove(&index) {
            stream.partition.remove_follower(&self.records);
        }
    }

    /// What is to be told at once, with everything else that there is to tell.
    async fn collect(&mut self, now: Instant) -> Vec<ReplicaFetchPartition> {
        let mut parts = std::mem::take(&mut self.refused);
        let marked = self.records.take();
        let (first, then): (Vec<_>, Vec<_>) = marked.into_iter().partition(|at| *at > self.last);
        let mut left = ANSWER_BYTES;
        for index in first.into_iter().chain(then) {
            if self.queue_if_throttled(now, index) {
                continue;
            }
            if left == 0 {
                self.records.mark(index);
                continue;
            }
            let Some(stream) = self.streams.get_mut(&index) else {
                continue;
            };
            match stream.read(left).await {
                Ok(None) => stream.caught_up_at = Some(now),
                Ok(Some((part, has_more))) => {
                    left = left.saturating_sub(part.records.len());
                    self.last = index;
                    if has_more {
                        self.records.mark(index);
                    } else {
                        stream.caught_up_at = Some(now);
                    }
                    parts.push(ReplicaFetchPartition { index, ..part });
                }
                Err(refused) => {
                    let number = stream.number;
                    self.forget(index);
                    parts.push(ReplicaFetchPartition {
                        index,
                        number,
                        answer: refused.answer(),
                        records: Bytes::new(),
                        cleanup: None,
                    });
                }
            }
        }
        self.finish_turn(now, &mut parts);
        if !parts.is_empty() {
            let bytes = parts.iter().map(|part| part.records.len()).sum();
            self.replicas
                .replication()
                .bulk
                .record(Transfer::To(self.follower), now, bytes);
            parts.extend(self.take_offset_updates());
        }
        parts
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
                || positions.high_watermark > stream.told.0
                || positions.log_start > stream.told.1
            {
                stream.told = (positions.high_watermark, positions.log_start);
                offset_updates.push(ReplicaFetchPartition {
                    index,
                    number: stream.number,
                    answer: answer(positions.high_watermark, positions.log_start),
                    records: Bytes::new(),
                    cleanup,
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
    /// The next records, and whether there are more; `None` if there are none.
    async fn read(
        &mut self,
        left: usize,
    ) -> Result<Option<(ReplicaFetchPartition, bool)>, ReplicaFetchError> {
        let positions = self.partition.positions(Some(self.epoch))?;
        let (mut from, log) = (self.next, Arc::clone(&self.partition.log));
        if from < positions.log_start
            && from == self.partition.replication_start(positions.log_start)
        {
            from = positions.log_start;
        }
        let upto = log.offsets().log_end;
        let bytes = left.min(PARTITION_BYTES);
        let read = (self.partition)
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
        // After the read, so that the notice covers whatever compaction has removed from these records.
        let cleanup = self.partition.cleanup_notice(self.follower)?;
        self.next = read.next_offset;
        self.has_sent = true;
        self.told = (positions.high_watermark, positions.log_start);
        let part = ReplicaFetchPartition {
            index: 0,
            number: self.number,
            answer: FetchAnswer {
                has_records: true,
                ..answer(positions.high_watermark, positions.log_start)
            },
            records: read.batches,
            cleanup,
        };
        Ok(Some((part, self.next < upto)))
    }
}

fn answer(high_watermark: Offset, log_start: Offset) -> FetchAnswer {
    FetchAnswer {
        error: ErrorCode::None,
        diverging: None,
        high_watermark: Some(high_watermark),
        log_start: Some(log_start),
        has_records: false,
    }
}
