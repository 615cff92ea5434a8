//! Serves the streams of a follower session that are throttled or lack committed records. These streams are queued and
//! read concurrently with the session's loop. Their records are sent with the next response.
//!
//! ```text
//! marked ─► queued ─ a turn ─► being read ─► read ─ a request is parked ─► sent, and marked again
//! ```
//! A backlog is usually on disk, so the session does not wait for these reads. They work on copies of
//! the streams; a result is dropped if its stream has moved on in the meantime.

use std::pin::Pin;
use std::time::Duration;

use chronik_types::{Instant, Offset};

use super::{PARTITION_BYTES, Session, Stream};
use crate::replica::partition::ReplicaFetchError;
use crate::replica::replication::throttle::{BacklogQueue, ThrottleSet, ThrottleShare};
use crate::replica::replication::wire::{Grant, ReplicaFetchPartition};

/// How long a stream is treated as in sync after it has reached the log end. During this time the stream bypasses the
/// backlog queue, because the follower can join the ISR only if it gets new records at once.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(1);

/// The running reads of one turn. A turn reads from the queued streams that have the same throttles.
pub(super) type Reading = Pin<Box<dyn Future<Output = TurnRead> + Send>>;

/// The streams that catch up, and their throttles.
pub(super) struct Backlog {
    pub(super) queue: BacklogQueue,
    share: ThrottleShare,
    /// The throttled bytes that the follower accepts, according to its newest request.
    pub(super) grant: Option<Grant>,
    /// The results of a turn that have been read and not yet sent.
    pub(super) read: Option<TurnRead>,
}

/// The results of one turn.
pub(super) struct TurnRead {
    throttles: ThrottleSet,
    streams: Vec<StreamRead>,
}

struct StreamRead {
    index: u32,
    /// The stream's next offset before the read.
    from: Offset,
    /// The copy of the stream, after the read.
    stream: Stream,
    result: Result<Option<(ReplicaFetchPartition, bool)>, ReplicaFetchError>,
}

impl Backlog {
    pub(super) fn new(share: ThrottleShare) -> Self {
        Self {
            queue: BacklogQueue::default(),
            share,
            grant: None,
            read: None,
        }
    }

    /// Returns the time at which the leader's own throttles allow the next turn. The follower's throttles need no timer
    /// here, because the follower sends a request as soon as it can accept more bytes.
    pub(super) fn next_turn(&self, now: Instant) -> Option<Instant> {
        if self.queue.is_empty() {
            return None;
        }
        self.share.next_turn(now, ThrottleSet::SENDING)
    }
}

impl Session {
    /// Queues a marked stream if it is throttled or lacks committed records, and returns whether it is queued.
    pub(super) fn queue_if_behind(&mut self, now: Instant, index: u32) -> bool {
        let is_behind = |stream: &&Stream| {
            let caught_up_at = stream.caught_up_at;
            caught_up_at.is_none_or(|at| now.since(at) > CAUGHT_UP_FOR)
        };
        let behind = self.streams.get(&index).filter(is_behind);
        let throttles = behind.map_or(ThrottleSet::NONE, |stream| {
            let throttles = stream.partition.follower_throttles(self.follower);
            if stream.next < stream.backlog_end {
                throttles
            } else {
                self.replicas
                    .replication()
                    .throttles
                    .of_new_records(throttles)
            }
        });
        let is_backlog = |stream: &Stream| {
            stream.may_be_behind && stream.partition.is_backlog(self.follower, stream.next)
        };
        if throttles == ThrottleSet::NONE && !self.streams.get(&index).is_some_and(is_backlog) {
            self.backlog.queue.remove(index);
            return false;
        }
        self.backlog.queue.push(index, throttles);
        true
    }

    /// Starts reading the next turn of queued streams. Returns `None` if the previous turn has not been sent yet, or if
    /// the flow-control window or the throttles allow no more bytes.
    pub(super) fn start_turn(&self, now: Instant) -> Option<Reading> {
        let backlog = &self.backlog;
        if backlog.queue.is_empty() || backlog.read.is_some() {
            return None;
        }
        let bytes_max = Some(self.flow.backlog_bytes_max()).filter(|bytes_max| *bytes_max > 0)?;
        let grant = backlog.grant.map(|grant| self.flow.unused(grant));
        let allowance = |throttle| backlog.share.allowance(now, throttle, grant);
        let turn = backlog.queue.next_turn(allowance)?;
        let streams = turn.streams.iter().map(|index| {
            let stream = self.streams.get(index);
            let stream = stream.expect("a stream leaves the queue when it is closed");
            (*index, stream.clone())
        });
        let reads = read_turn(turn.throttles, turn.bytes.min(bytes_max), streams.collect());
        Some(Box::pin(reads))
    }

    /// Adds the records of a finished turn to a response, and charges them to the throttles and the window.
    pub(super) fn finish_turn(&mut self, now: Instant, parts: &mut Vec<ReplicaFetchPartition>) {
        let Some(turn) = self.backlog.read.take() else {
            return;
        };
        let mut bytes = 0;
        for read in turn.streams {
            let index = read.index;
            let stream = self.streams.get_mut(&index);
            let stream = stream.filter(|s| s.number == read.stream.number && s.next == read.from);
            let Some(stream) = stream else { continue };
            self.backlog.queue.remove(index);
            // Mark the stream again. An append during the read may have marked the stream, but marks are ignored while
            // a stream is queued.
            self.records.mark(index);
            match read.result {
                Ok(None) => stream.on_read(now, false),
                Ok(Some((part, has_more))) => {
                    stream.next = read.stream.next;
                    stream.has_sent = true;
                    stream.caught_up_at = None;
                    stream.on_read(now, has_more);
                    bytes += part.records.len();
                    parts.push(ReplicaFetchPartition { index, ..part });
                }
                Err(refused) => {
                    self.close_stream(index);
                    self.refuse(index, read.stream.number, &refused);
                }
            }
        }
        if bytes > 0 {
            let own = turn.throttles.intersection(ThrottleSet::SENDING);
            self.backlog.share.spend(now, own, bytes);
            self.flow.on_sent(now, bytes, Some(turn.throttles));
        }
    }
}

async fn read_turn(throttles: ThrottleSet, bytes: usize, streams: Vec<(u32, Stream)>) -> TurnRead {
    let mut left = bytes;
    let mut reads = Vec::new();
    for (index, mut stream) in streams {
        let from = stream.next;
        let result = stream.read(left).await;
        let (bytes, has_more) = match &result {
            Ok(Some((part, has_more))) => (part.records.len(), *has_more),
            Ok(None) | Err(_) => (0, false),
        };
        left = left.saturating_sub(bytes);
        reads.push(StreamRead {
            index,
            from,
            stream,
            result,
        });
        // End the turn when few of its bytes remain. If the turn continued, the next stream would get only those few
        // bytes, and would still move to the back of the queue.
        if left == 0 || (has_more && left < PARTITION_BYTES) {
            break;
        }
    }
    TurnRead {
        throttles,
        streams: reads,
    }
}
