//! Finds the batches of aborted transactions in one partition of a `read_committed` Fetch response.
//!
//! The response lists the producer and first offset of each aborted transaction. As in Kafka's consumer,
//! the producer's transactional batches are aborted from that offset up to its next abort marker.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_protocol::generated::fetch_response::AbortedTransaction;
use chronik_protocol::{BatchHeader, RecordIter};
use chronik_types::TransactionResult;

/// The limit for a decompressed control batch, which holds one small record.
const CONTROL_BATCH_BYTES_MAX: usize = 1 << 20;

/// The aborted transactions of one partition of a response.
pub struct AbortedTransactions {
    /// The transactions that start after the last batch, the earliest last.
    ahead: Vec<AbortedTransaction>,
    /// The producers that are inside an aborted transaction.
    producers: BTreeSet<i64>,
}

impl AbortedTransactions {
    /// From the response's list.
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

/// The key of a control record is its version and its type, two bytes each.
fn is_abort_marker(batch: &Bytes) -> bool {
    let records = RecordIter::new(batch, CONTROL_BATCH_BYTES_MAX).ok();
    let key = records.and_then(|mut records| records.next()?.ok()?.key);
    let abort = (TransactionResult::Abort as i16).to_be_bytes();
    key.is_some_and(|key| key.get(2..4) == Some(&abort[..]))
}
