//! One producer's batches for one partition, from the first record to the acknowledgement.
//!
//! ```text
//! open ─ full, or lingered and sendable ─► queued ─► in flight ─► acknowledged
//!                                            ▲           └─► failed
//!                                            └─ nothing in flight ─┘
//! ```
//! Invariants: a batch keeps its sequence number through retries, and failed batches are sent again in order, before
//! any newer batch. Until the first acknowledgement, only one batch is in flight. The reason is that a broker without
//! state for the producer could reject the first batch and then accept the second.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use chronik_client::ProducerIdentity;
use chronik_protocol::{BatchBuilder, BatchError, Codec, ProducerStamp};

use crate::ledger::Numbers;
use crate::meter::DueTimes;

/// An encoded batch.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) partition: usize,
    pub(super) bytes: Bytes,
    pub(super) numbers: Range<u64>,
    pub(super) due: DueTimes,
}

impl Batch {
    pub(super) fn records(&self) -> u64 {
        self.numbers.end - self.numbers.start
    }
}

/// The batch that still takes records.
#[derive(Debug)]
struct OpenBatch {
    builder: BatchBuilder,
    due: DueTimes,
    first_due_ns: u64,
}

#[derive(Debug)]
pub(super) struct Partition {
    index: usize,
    codec: Codec,
    identity: Option<ProducerIdentity>,
    open: Option<OpenBatch>,
    queued: VecDeque<Batch>,
    in_flight: usize,
    failed: Vec<Batch>,
    /// The number of the next record.
    pub(super) next_number: u64,
    pub(super) acknowledged: Numbers,
    has_acknowledgement: bool,
    /// The offset after the last acknowledged record.
    pub(super) end_offset: i64,
    /// The time of the first failure since the last acknowledgement.
    pub(super) failing_since_ns: Option<u64>,
}

impl Partition {
    pub(super) fn new(index: usize, codec: Codec, identity: Option<ProducerIdentity>) -> Self {
        Self {
            index,
            codec,
            identity,
            open: None,
            queued: VecDeque::new(),
            in_flight: 0,
            failed: Vec::new(),
            next_number: 0,
            acknowledged: Numbers::default(),
            has_acknowledgement: false,
            end_offset: 0,
            failing_since_ns: None,
        }
    }

    /// Appends a record; returns the size of the open batch.
    pub(super) fn push(
        &mut self,
        due_ns: u64,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: &[u8],
    ) -> Result<usize, BatchError> {
        let open = self.open.get_or_insert_with(|| OpenBatch {
            builder: BatchBuilder::new(self.codec),
            due: DueTimes::default(),
            first_due_ns: due_ns,
        });
        open.builder.push(timestamp_ms, key, Some(value), &[])?;
        open.due.push(due_ns);
        self.next_number += 1;
        Ok(open.builder.size())
    }

    /// When the first record of the open batch was due.
    pub(super) fn open_since_ns(&self) -> Option<u64> {
        self.open.as_ref().map(|open| open.first_due_ns)
    }

    /// Encodes and queues the open batch.
    pub(super) fn seal(&mut self) -> Result<(), BatchError> {
        let Some(OpenBatch {
            mut builder, due, ..
        }) = self.open.take()
        else {
            return Ok(());
        };
        let first = self.next_number - u64::from(builder.count().unsigned_abs());
        if let Some(identity) = self.identity {
            builder = builder.producer(ProducerStamp {
                producer_id: identity.id.get(),
                producer_epoch: identity.epoch.get(),
                // Sequence numbers wrap to 0 after `i32::MAX`.
                base_sequence: (first % (1 << 31)) as i32,
            });
        }
        self.queued.push_back(Batch {
            partition: self.index,
            bytes: builder.build()?,
            numbers: first..self.next_number,
            due,
        });
        Ok(())
    }

    /// Takes the next batch to send. The open batch qualifies if its first record was due at or before `lingered_ns`.
    pub(super) fn take(&mut self, lingered_ns: Option<u64>) -> Result<Option<Batch>, BatchError> {
        if self.has_failed_batch() || (self.in_flight > 0 && !self.has_acknowledgement) {
            return Ok(None);
        }
        if self.queued.is_empty() && self.open_since_ns() <= lingered_ns {
            self.seal()?;
        }
        let batch = self.queued.pop_front();
        self.in_flight += usize::from(batch.is_some());
        Ok(batch)
    }

    /// Marks a batch as acknowledged. `base_offset` is `None` if the broker returned no offset.
    pub(super) fn acknowledge(&mut self, batch: &Batch, base_offset: Option<i64>) {
        self.in_flight -= 1;
        self.acknowledged.insert(batch.numbers.clone());
        self.has_acknowledgement = true;
        self.failing_since_ns = None;
        let count = batch.records() as i64;
        let end_offset = base_offset.map_or(0, |base| base.saturating_add(count));
        self.end_offset = self.end_offset.max(end_offset);
    }

    pub(super) fn fail(&mut self, batch: Batch, now_ns: u64) {
        self.in_flight -= 1;
        self.failed.push(batch);
        self.failing_since_ns.get_or_insert(now_ns);
    }

    pub(super) fn has_failed_batch(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Requeues the failed batches once nothing is in flight. Returns whether any batch was requeued.
    pub(super) fn requeue_failed(&mut self) -> bool {
        let is_due = self.in_flight == 0 && self.has_failed_batch();
        if is_due {
            for batch in self.failed.drain(..).rev() {
                self.queued.push_front(batch);
            }
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(partition: &mut Partition) -> Option<Batch> {
        partition.take(None).unwrap()
    }

    #[test]
    fn failed_batches_are_sent_again_in_order_before_newer_ones() {
        let mut partition = Partition::new(0, Codec::None, None);
        for _ in 0..4 {
            partition.push(0, 0, None, b"v").unwrap();
            partition.seal().unwrap();
        }
        let first = take(&mut partition).unwrap();
        assert!(
            take(&mut partition).is_none(),
            "the first batch is alone in flight"
        );
        partition.acknowledge(&first, Some(0));
        let second = take(&mut partition).unwrap();
        let third = take(&mut partition).unwrap();
        partition.fail(second, 0);
        assert!(!partition.requeue_failed() && take(&mut partition).is_none());
        partition.fail(third, 0);
        assert!(partition.requeue_failed());
        let resent = std::iter::from_fn(|| take(&mut partition)).map(|batch| batch.numbers.start);
        assert_eq!(resent.collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn an_open_batch_is_sent_only_after_it_has_lingered() {
        let mut partition = Partition::new(0, Codec::None, None);
        partition.push(100, 0, None, b"v").unwrap();
        partition.push(200, 0, None, b"v").unwrap();
        assert!(partition.take(None).unwrap().is_none());
        assert!(partition.take(Some(99)).unwrap().is_none());
        assert_eq!(partition.take(Some(100)).unwrap().unwrap().numbers, 0..2);
    }
}
