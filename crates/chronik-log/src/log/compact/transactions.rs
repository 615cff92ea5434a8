//! Tracks transactions for compaction: which batches were aborted, and which markers end a transaction that has no data
//! left.
//!
//! Only offsets below the last stable offset are compacted. The transaction indexes therefore list every aborted
//! transaction that a pass reads, even if the abort marker lies beyond the end of the pass.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{Offset, ProducerId};

use crate::batch::Header;
use crate::transactions::AbortedTransaction;

/// Limits the aborted transactions that one pass tracks. The pass ends after the segment in which their number reaches
/// this limit.
pub(super) const ABORTED_MAX: u64 = 1 << 20;

/// The aborted transactions of each producer, in order, as pairs of first offset and marker offset.
#[derive(Debug, Default)]
pub(super) struct Aborted(BTreeMap<ProducerId, Vec<(Offset, Offset)>>);

impl Aborted {
    /// The transactions must be in the order of their first offsets.
    pub(super) fn new(transactions: impl IntoIterator<Item = AbortedTransaction>) -> Self {
        let mut aborted = Self::default();
        for transaction in transactions {
            let ranges = aborted.0.entry(transaction.producer_id).or_default();
            ranges.push((transaction.first_offset, transaction.last_offset));
        }
        aborted
    }

    /// Whether a batch belongs to an aborted transaction.
    pub(super) fn contains(&self, header: &Header) -> bool {
        let producer = header.producer.filter(|_| header.is_transactional());
        let ranges = producer.and_then(|producer| self.0.get(&producer.id));
        ranges.is_some_and(|ranges| {
            let after = ranges.partition_point(|range| range.0 <= header.base_offset);
            after > 0 && header.base_offset <= ranges[after - 1].1
        })
    }
}

/// A set of producers. A producer is in the set if the current pass has read transactional data after that producer's
/// last marker.
#[derive(Debug, Default)]
pub(super) struct Observed(BTreeSet<ProducerId>);

impl Observed {
    /// Records a transactional data batch.
    pub(super) fn data(&mut self, header: &Header) {
        self.0.extend(header.producer.map(|producer| producer.id));
    }

    /// Records a marker. Returns true if its transaction had no data left.
    pub(super) fn marker(&mut self, header: &Header) -> bool {
        header
            .producer
            .is_none_or(|producer| !self.0.remove(&producer.id))
    }
}
