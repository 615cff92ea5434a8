//! Finds the batches of aborted transactions in one partition of a `read_committed` Fetch response.
//!
//! The response lists the producer and first offset of each aborted transaction. As in Kafka's Java consumer, the
//! producer's transactional batches count as aborted from that offset up to the producer's next abort marker.
//! librdkafka interprets the list differently. This module also implements librdkafka's interpretation, so that the two
//! interpretations can be compared.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chronik_protocol::generated::fetch_response::AbortedTransaction;
use chronik_protocol::{BatchHeader, is_abort_marker};

/// The aborted transactions of one partition of a response.
pub struct AbortedTransactions {
    /// The transactions that start after the latest batch seen, in descending order of their first offset.
    ahead: Vec<AbortedTransaction>,
    /// The producers that are inside an aborted transaction.
    producers: BTreeSet<i64>,
}

impl AbortedTransactions {
    /// Creates the tracker from the response's list of aborted transactions.
    pub fn new(mut listed: Vec<AbortedTransaction>) -> Self {
        listed.sort_by_key(|transaction| Reverse(transaction.first_offset));
        Self {
            ahead: listed,
            producers: BTreeSet::new(),
        }
    }

    /// Whether this batch belongs to an aborted transaction. The caller passes every batch, in order.
    pub fn covers(&mut self, header: &BatchHeader, batch: &Bytes) -> bool {
        let has_started = |next: &mut AbortedTransaction| next.first_offset <= header.last_offset();
        while let Some(started) = self.ahead.pop_if(has_started) {
            self.producers.insert(started.producer_id);
        }
        if !header.is_transactional() || !self.producers.contains(&header.producer_id) {
            return false;
        }
        if header.is_control() && is_abort_marker(batch) {
            self.producers.remove(&header.producer_id);
        }
        true
    }
}

/// The list of aborted transactions as librdkafka interprets it. librdkafka keeps a queue of aborted transactions for
/// each producer, and an abort marker removes only the oldest transaction from the queue.
pub(super) struct AbortedQueues(BTreeMap<i64, Vec<i64>>);

impl AbortedQueues {
    pub(super) fn new(listed: &[AbortedTransaction]) -> Self {
        let mut queues = BTreeMap::<i64, Vec<i64>>::new();
        for transaction in listed {
            let queue = queues.entry(transaction.producer_id).or_default();
            queue.push(transaction.first_offset);
        }
        queues
            .values_mut()
            .for_each(|queue| queue.sort_by_key(|first| Reverse(*first)));
        Self(queues)
    }

    /// Whether this batch has records that librdkafka would skip. The caller passes every batch, in order.
    pub(super) fn skips(&mut self, header: &BatchHeader, batch: &Bytes) -> bool {
        let Some(queue) = self.0.get_mut(&header.producer_id) else {
            return false;
        };
        let has_begun = queue
            .last()
            .is_some_and(|first| *first <= header.base_offset);
        if has_begun && header.is_control() && is_abort_marker(batch) {
            queue.pop();
        }
        has_begun && header.is_transactional() && !header.is_control() && header.count > 0
    }
}
