//! The throttled streams of a session: queued, read beside the session's loop, and sent with the next
//! response.
//!
//! ```text
//! marked ─► queued ─ a turn ─► being read ─► read ─ a request is parked ─► sent, and marked again
//! ```
//! A backlog is usually on disk, so the session does not wait for these reads. They work on copies of
//! the streams; a result is dropped if its stream has moved on in the meantime.

use std::pin::Pin;
use std::time::Duration;

use chronik_types::{Instant, Offset};

use super::{ANSWER_BYTES, PARTITION_BYTES, Session, Stream};
use crate::replica::partition::ReplicaFetchError;
use crate::replica::replication::throttle::{ThrottleSet, ThrottleShare, ThrottledQueue};
use crate::replica::replication::wire::{Grant, ReplicaFetchPartition};

/// How long a stream that has reached the log end is treated as in sync. Its follower can join the ISR
/// only if it gets new records at once.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(1);

/// The reads of one turn, under way.
pub(super) type Reading = Pin<Box<dyn Future<Output = TurnRead> + Send>>;

/// A session's throttling state.
pub(super) struct Throttled {
    pub(super) queue: ThrottledQueue,
    share: ThrottleShare,
    /// The grant of the newest request; the outer `None` once a turn has used it.
    grant: Option<Option<Grant>>,
    /// Read and not yet sent.
    pub(super) read: Option<TurnRead>,
}

/// The results of one turn.
pub(super) struct TurnRead {
    throttles: ThrottleSet,
    streams: Vec<StreamRead>,
}

struct StreamRead {
    index: u32,
    /// Where the stream stood before the read.
    from: Offset,
    /// The copy of the stream, after the read.
    stream: Stream,
    result: Result<Option<(ReplicaFetchPartition, bool)>, ReplicaFetchError>,
}

impl Throttled {
    pub(super) fn new(share: ThrottleShare) -> Self {
        Self {
            queue: ThrottledQueue::default(),
            share,
            grant: None,
            read: None,
        }
    }

    pub(super) fn on_request(&mut self, grant: Option<Grant>) {
        self.grant = Some(grant);
    }

    /// When this node's own throttles allow the next turn. The follower's throttles need no timer
    /// here, because the follower sends a request when they do.
    pub(super) fn next_turn(&self, now: Instant) -> Option<Instant> {
        if self.queue.is_empty() {
            return None;
        }
        self.share.next_turn(now, ThrottleSet::SENDING)
    }
}

impl Session {
    /// Queues a marked stream if it is throttled, and returns whether it is.
    pub(super) fn queue_if_throttled(&mut self, now: Instant, index: u32) -> bool {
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
        if throttles == ThrottleSet::NONE {
            self.throttled.queue.remove(index);
            return false;
        }
        self.throttled.queue.push(index, throttles);
        true
    }

    /// Starts the next turn, if the previous one is sent and the throttles allow it.
    pub(super) fn start_turn(&self, now: Instant) -> Option<Reading> {
        let throttled = &self.throttled;
        if throttled.queue.is_empty() || throttled.read.is_some() {
            return None;
        }
        let grant = throttled.grant?;
        let allowance = |throttle| throttled.share.allowance(now, throttle, grant);
        let turn = throttled.queue.next_turn(allowance)?;
        let streams = turn.streams.iter().map(|index| {
            let stream = self.streams.get(index);
            let stream = stream.expect("a stream leaves the queue when it is forgotten");
            (*index, stream.clone())
        });
        let reads = read_turn(turn.throttles, turn.bytes, streams.collect());
        Some(Box::pin(reads))
    }

    /// Adds the records of a finished turn to a response, and charges them.
    pub(super) fn finish_turn(&mut self, now: Instant, parts: &mut Vec<ReplicaFetchPartition>) {
        let Some(turn) = self.throttled.read.take() else {
            return;
        };
        let mut bytes = 0;
        for read in turn.streams {
            let index = read.index;
            let stream = self.streams.get_mut(&index);
            let stream = stream.filter(|s| s.number == read.stream.number && s.next == read.from);
            let Some(stream) = stream else { continue };
            self.throttled.queue.remove(index);
            // The mark of an append during the read found the stream still queued.
            self.records.mark(index);
            match read.result {
                Ok(None) => stream.caught_up_at = Some(now),
                Ok(Some((part, has_more))) => {
                    stream.next = read.stream.next;
                    stream.has_sent = true;
                    stream.caught_up_at = (!has_more).then_some(now);
                    bytes += part.records.len();
                    parts.push(ReplicaFetchPartition { index, ..part });
                }
                Err(refused) => {
                    self.forget(index);
                    self.refuse(index, read.stream.number, &refused);
                }
            }
        }
        if bytes > 0 {
            let own = turn.throttles.intersection(ThrottleSet::SENDING);
            self.throttled.share.spend(now, own, bytes);
            self.throttled.grant = None;
        }
    }
}

async fn read_turn(throttles: ThrottleSet, bytes: usize, streams: Vec<(u32, Stream)>) -> TurnRead {
    let mut left = bytes.min(ANSWER_BYTES);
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
        // The next stream would lose its turn for a mere remainder.
        if left == 0 || (has_more && left < PARTITION_BYTES) {
            break;
        }
    }
    TurnRead {
        throttles,
        streams: reads,
    }
}
