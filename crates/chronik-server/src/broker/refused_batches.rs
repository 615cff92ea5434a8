//! The batches of idempotent producers that this node has just refused with a retriable error.
//!
//! Upholds invariant I7. A log accepts any first sequence from a producer for which it has no state. If the producer's
//! first batch is refused for a transient reason, the next batch in flight could be stored first, and the retry of the
//! first batch would then fail permanently. To prevent that, the later batch is refused with the same error.
//!
//! The first batch may also have been refused by a previous leader, which this node cannot know. librdkafka then even
//! reports it as delivered, because the later batch was. So once a partition has had another leader epoch, a first
//! sequence above 0 is refused once. The producer retries from its oldest batch, which is accepted.
//!
//! ```text
//! none ── a batch is refused ──► pending ── it is refused again ──► pending, timer restarted
//! pending ── it is stored or finally rejected, `IN_FLIGHT_MAX` passes, or it is evicted ──► none
//! ```
//! Out of scope: whether the log has state for the producer, which the caller checks.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use chronik_io::sync::Mutex;
use chronik_log::AppendError;
use chronik_protocol::BatchHeader;
use chronik_types::{ErrorCode, Instant, PartitionId, ProducerEpoch, ProducerId, Sequence};

/// How long a refusal is remembered. The value is the default of `request.timeout.ms`. After that time, no batch that
/// was pipelined behind the refused batch can still be in flight.
pub(crate) const IN_FLIGHT_MAX: Duration = Duration::from_secs(30);

/// The maximum number of refusals that are kept. That many refusals take about 3 MiB. Beyond this limit, the oldest
/// refusal is evicted.
const ENTRIES_MAX: usize = 16_384;

/// The error for a first sequence that may not be the producer's oldest. Every client retries after it, and the node
/// does not retry it within the request.
pub(crate) const RETRY_FROM_OLDEST: ErrorCode = ErrorCode::LeaderNotAvailable;

/// The latest retriable refusals, by producer and partition.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    by_writer: BTreeMap<Writer, Refusal>,
    /// The same entries as `by_writer`, ordered by time.
    by_time: BTreeSet<(Instant, Writer)>,
}

/// One epoch of a producer on one partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Writer {
    id: ProducerId,
    epoch: ProducerEpoch,
    /// A hash of the topic name or id in the request. The request's own identifier is used because this node may not
    /// know the topic yet.
    topic: u64,
    partition: PartitionId,
}

#[derive(Clone, Copy, Debug)]
struct Refusal {
    sequence: Sequence,
    code: ErrorCode,
    at: Instant,
}

/// Identifies a batch of an idempotent producer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SequencedBatch {
    writer: Writer,
    sequence: Sequence,
    /// Whether the producer restarts at sequence 0 after OUT_OF_ORDER_SEQUENCE_NUMBER, without an error for the
    /// application.
    can_restart: bool,
}

impl SequencedBatch {
    /// Returns `None` unless `records` begin with the header of an idempotent producer's batch.
    pub(crate) fn of(topic: impl Hash, partition: PartitionId, records: &[u8]) -> Option<Self> {
        let header = BatchHeader::parse(records).ok()?;
        if !header.has_producer() || header.base_sequence < 0 {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        topic.hash(&mut hasher);
        Some(Self {
            writer: Writer {
                id: ProducerId::new(header.producer_id),
                epoch: ProducerEpoch::new(header.producer_epoch),
                topic: hasher.finish(),
                partition,
            },
            sequence: Sequence::new(header.base_sequence),
            can_restart: false,
        })
    }

    pub(crate) const fn restartable(self, can_restart: bool) -> Self {
        Self {
            can_restart,
            ..self
        }
    }

    /// Checks that a producer's first batch in a new log has sequence 0 (KAFKA-15591). A higher sequence means that an
    /// earlier batch is missing: it may have gone to another node, or to a deleted topic of the same name. The check is
    /// skipped for producers that treat OUT_OF_ORDER_SEQUENCE_NUMBER as fatal (decision 0055).
    pub(crate) fn check_first(&self) -> Result<(), AppendError> {
        self.gap().filter(|_| self.can_restart).map_or(Ok(()), Err)
    }

    /// The error for this batch as its producer's first, unless it has sequence 0.
    pub(crate) fn gap(&self) -> Option<AppendError> {
        let expected = Sequence::new(0);
        (self.sequence != expected).then_some(AppendError::OutOfOrderSequence {
            producer_id: self.writer.id,
            expected,
            got: self.sequence,
        })
    }

    pub(crate) fn producer_id(&self) -> ProducerId {
        self.writer.id
    }
}

impl RefusedBatches {
    /// If an earlier batch of the same producer was refused and has not been stored since, returns that batch's error.
    pub(crate) fn error_before(&self, batch: &SequencedBatch, now: Instant) -> Option<ErrorCode> {
        let earlier = self.0.lock().refusal_before(batch, now);
        earlier.map(|refusal| refusal.code)
    }

    /// Whether the producer has sent this batch again after [`RETRY_FROM_OLDEST`], and so has no older one.
    pub(crate) fn is_oldest(&self, batch: &SequencedBatch) -> bool {
        let refusal = self.0.lock().by_writer.get(&batch.writer).copied();
        refusal.is_some_and(|refusal| {
            (refusal.sequence, refusal.code) == (batch.sequence, RETRY_FROM_OLDEST)
        })
    }

    /// Records the error code that the append of a batch ended with, which may be `NONE`.
    pub(crate) fn record(&self, batch: &SequencedBatch, code: ErrorCode, now: Instant) {
        let mut state = self.0.lock();
        if code != ErrorCode::None && state.refusal_before(batch, now).is_some() {
            // This batch follows an earlier batch that was refused. Keep the earlier refusal, and do not extend its
            // expiry. If the producer has abandoned the earlier batch, the refusal eventually expires, and the producer
            // can write again.
            return;
        }
        if let Some(previous) = state.by_writer.remove(&batch.writer) {
            state.by_time.remove(&(previous.at, batch.writer));
        }
        // Remember the refusal only if the producer will resend the batch. This includes a batch that failed
        // `check_first`. That check stops applying once another producer has appended to the log. Without a remembered
        // refusal, the log would then accept the batches that follow the refused batch.
        let is_sent_again = code.is_retriable()
            || (batch.can_restart && code == ErrorCode::OutOfOrderSequenceNumber);
        if !is_sent_again {
            return;
        }
        while let Some(&(at, writer)) = state.by_time.first()
            && (state.by_time.len() >= ENTRIES_MAX || now.since(at) >= IN_FLIGHT_MAX)
        {
            state.by_time.pop_first();
            state.by_writer.remove(&writer);
        }
        let refusal = Refusal {
            sequence: batch.sequence,
            code,
            at: now,
        };
        state.by_writer.insert(batch.writer, refusal);
        state.by_time.insert((now, batch.writer));
    }
}

impl State {
    fn refusal_before(&self, batch: &SequencedBatch, now: Instant) -> Option<Refusal> {
        let refusal = *self.by_writer.get(&batch.writer)?;
        // Sequences wrap from `i32::MAX` to 0.
        let ahead = batch.sequence.get().wrapping_sub(refusal.sequence.get()) & i32::MAX;
        let is_later = (1..=i32::MAX / 2).contains(&ahead);
        (is_later && now.since(refusal.at) < IN_FLIGHT_MAX).then_some(refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: ErrorCode = ErrorCode::KafkaStorageError;
    const START: Instant = Instant::from_nanos(0);

    fn batch(producer: i64, sequence: i32) -> SequencedBatch {
        SequencedBatch {
            can_restart: false,
            writer: Writer {
                id: ProducerId::new(producer),
                epoch: ProducerEpoch::new(0),
                topic: 1,
                partition: PartitionId::new(0),
            },
            sequence: Sequence::new(sequence),
        }
    }

    #[test]
    fn later_batches_get_the_error_until_the_refused_batch_is_stored_or_rejected() {
        for (first, later) in [(10, 15), (i32::MAX - 1, 3)] {
            for outcome in [ErrorCode::None, ErrorCode::MessageTooLarge] {
                let refused = RefusedBatches::default();
                let error = |id, sequence| refused.error_before(&batch(id, sequence), START);
                refused.record(&batch(1, first), FULL, START);
                refused.record(&batch(1, later), ErrorCode::NotEnoughReplicas, START);
                assert_eq!(error(1, later), Some(FULL));
                assert_eq!(error(1, first), None);
                assert_eq!(error(1, first - 1), None);
                assert_eq!(error(2, later), None);
                refused.record(&batch(1, first), outcome, START);
                assert_eq!(error(1, later), None);
            }
        }
    }

    #[test]
    fn no_batch_overtakes_one_that_its_producer_will_send_again_from_sequence_0() {
        let code = ErrorCode::OutOfOrderSequenceNumber;
        for (can_restart, expected) in [(true, Some(code)), (false, None)] {
            let refused = RefusedBatches::default();
            refused.record(&batch(1, 5).restartable(can_restart), code, START);
            refused.record(&batch(2, 0), ErrorCode::None, START);
            assert_eq!(refused.error_before(&batch(1, 6), START), expected);
        }
    }

    #[test]
    fn a_batch_that_is_never_retried_blocks_its_producer_only_until_the_expiry() {
        let refused = RefusedBatches::default();
        refused.record(&batch(1, 0), FULL, START);
        let late = START + IN_FLIGHT_MAX / 2;
        refused.record(&batch(1, 5), FULL, late);
        assert_eq!(refused.error_before(&batch(1, 9), late), Some(FULL));
        assert_eq!(
            refused.error_before(&batch(1, 9), START + IN_FLIGHT_MAX),
            None
        );
    }

    #[test]
    fn the_oldest_refusal_is_evicted_at_the_limit_and_expired_ones_are_dropped() {
        let refused = RefusedBatches::default();
        let last = i64::try_from(ENTRIES_MAX).unwrap();
        for producer in 0..=last {
            refused.record(&batch(producer, 0), FULL, START);
        }
        assert_eq!(refused.0.lock().by_writer.len(), ENTRIES_MAX);
        assert_eq!(refused.error_before(&batch(0, 1), START), None);
        assert_eq!(refused.error_before(&batch(last, 1), START), Some(FULL));
        refused.record(&batch(0, 0), FULL, START + IN_FLIGHT_MAX);
        assert_eq!(refused.0.lock().by_writer.len(), 1);
    }
}
