//! The aborted transactions of a chunk, and the list of them that a Fetch response carries. No I/O.
//!
//! An entry in a chunk's footer says that a producer's transactional batches in a range of offsets are aborted. These
//! entries cannot be sent to clients as they are. Two leaders may record different first offsets for the same
//! transaction, and its abort marker may be missing after records were lost. Clients handle neither case well, so each
//! response's list is computed from the batches in that response.
//!
//! Maintains I20: with a response's list of aborted transactions, both the Java consumer and librdkafka skip exactly
//! the aborted batches.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_protocol::{BatchIter, is_abort_marker};
use chronik_types::{Offset, ProducerId};
use chronik_variants::BrokenVariant;

/// An aborted transaction that overlaps a chunk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Aborted {
    /// The transaction's first offset that was still in the leader's log.
    pub first_offset: Offset,
    /// The offset of the abort marker, which may lie beyond the chunk. In a merged chunk it may be any offset after the
    /// transaction's last record.
    pub last_offset: Offset,
    /// The producer of the transaction.
    pub producer_id: ProducerId,
}

/// Aborted transactions, sorted by producer and offset. The ranges of one producer neither overlap nor touch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AbortedSet(Vec<Aborted>);

impl AbortedSet {
    /// Builds the set, and merges entries that describe the same transaction.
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

    /// The entries, sorted by producer and offset.
    #[must_use]
    pub fn entries(&self) -> &[Aborted] {
        &self.0
    }

    /// Returns the aborted transaction that contains this producer's batch at `offset`, if there is one.
    #[must_use]
    pub fn find(&self, producer_id: ProducerId, offset: Offset) -> Option<Aborted> {
        let after = self.0.partition_point(|entry| {
            (entry.producer_id, entry.first_offset) <= (producer_id, offset)
        });
        let entry = self.0[..after].last()?;
        (entry.producer_id == producer_id && offset < entry.last_offset).then_some(*entry)
    }

    /// Returns the aborted transactions that a response with these batches must list, in offset order.
    ///
    /// A client treats all of a producer's batches as aborted until it sees the abort marker. So if the marker is
    /// missing, `batches` is truncated before the producer's first batch after the transaction, which the client would
    /// otherwise skip.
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
