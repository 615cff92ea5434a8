//! The aborted transactions of a chunk, and the list that a Fetch response gets. No I/O.
//!
//! A footer's entry says that a producer's transactional batches in a range of offsets are aborted. Two leaders may
//! give one transaction different first offsets, and after a loss of records its marker may be missing. Clients
//! take neither well, so a response lists what its own batches need.
//!
//! Keeps I20: a response's list hides exactly the aborted batches, in Java's consumer and in librdkafka.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_protocol::{BatchIter, is_abort_marker};
use chronik_types::{Offset, ProducerId};
use chronik_variants::BrokenVariant;

/// An aborted transaction that overlaps a chunk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Aborted {
    /// Its first record, as far as the leader had it.
    pub first_offset: Offset,
    /// Its marker, which may lie beyond the chunk. In a merged chunk it may be any offset after its last record.
    pub last_offset: Offset,
    /// Its producer.
    pub producer_id: ProducerId,
}

/// Aborted transactions by producer and offset. Those of one producer neither overlap nor touch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AbortedSet(Vec<Aborted>);

impl AbortedSet {
    /// Joins the entries that stand for one transaction.
    #[must_use]
    pub fn new(mut entries: Vec<Aborted>) -> Self {
        entries.sort_by_key(|entry| (entry.producer_id, entry.first_offset));
        entries.dedup_by(|later, kept| {
            let is_same =
                later.producer_id == kept.producer_id && later.first_offset <= kept.last_offset;
            if is_same {
                kept.last_offset = kept.last_offset.max(later.last_offset);
            }
            is_same
        });
        Self(entries)
    }

    /// By producer and offset.
    #[must_use]
    pub fn entries(&self) -> &[Aborted] {
        &self.0
    }

    /// The aborted transaction of a producer's batch at this offset.
    #[must_use]
    pub fn find(&self, producer_id: ProducerId, offset: Offset) -> Option<Aborted> {
        let after = (self.0).partition_point(|entry| {
            (entry.producer_id, entry.first_offset) <= (producer_id, offset)
        });
        let entry = self.0[..after].last()?;
        (entry.producer_id == producer_id && offset < entry.last_offset).then_some(*entry)
    }

    /// What a response with these batches lists, in the order of their offsets.
    ///
    /// Only a marker ends an aborted transaction for a client. If one is missing, `batches` is cut before the
    /// producer's first batch beyond the transaction.
    pub fn list_for(&self, batches: &mut Bytes) -> Vec<Aborted> {
        let mut listed = Vec::new();
        let mut hidden = BTreeMap::new();
        let mut end = batches.len();
        if self.0.is_empty() || BrokenVariant::ArchiveOmitsAborts.is_active() {
            return listed;
        }
        let headers = BatchIter::new(batches).map_while(Result::ok);
        for (at, header) in headers.filter(|(_, header)| header.is_transactional()) {
            let producer_id = ProducerId::new(header.producer_id);
            let offset = Offset::new(header.base_offset);
            let marker_at = hidden.get(&producer_id).copied();
            if header.is_control() {
                if marker_at.is_some() && is_abort_marker(&batches.slice(at..at + header.size())) {
                    hidden.remove(&producer_id);
                }
            } else if marker_at.is_some_and(|marker_at| offset >= marker_at) {
                end = at;
                break;
            } else if marker_at.is_none()
                && let Some(mut entry) = self.find(producer_id, offset)
            {
                entry.first_offset = offset;
                hidden.insert(producer_id, entry.last_offset);
                listed.push(entry);
                if BrokenVariant::AbortListedTwice.is_active() {
                    listed.push(entry);
                }
            }
        }
        batches.truncate(end);
        listed
    }
}

#[cfg(test)]
pub(crate) mod tests;
