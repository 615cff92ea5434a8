//! The keys of a partition's unfinished records, for a share group with key order.
//!
//! The index holds hashes of keys. If two keys have the same hash, their records wait for each other, which keeps the
//! order of both.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

type KeyHash = u64;

/// The offset and the key of a record in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordKey {
    /// The record's offset.
    pub offset: i64,
    /// A hash of the key, or `None` for a record without a key.
    pub hash: Option<KeyHash>,
}

impl RecordKey {
    /// An estimate of the memory that the index uses for one record.
    pub const BYTES: usize = 96;
}

/// The key with the most unfinished records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlockingKey {
    /// The offset of the key's first unfinished record, for which the others wait.
    pub offset: i64,
    /// The number of the key's unfinished records.
    pub records: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct KeyIndex {
    /// Invariant: the index has only unfinished offsets, and all of those below this one.
    pub(super) complete_below: i64,
    records: BTreeMap<i64, Option<KeyHash>>,
    /// The records that have a key, by key and then by offset.
    by_key: BTreeSet<(KeyHash, i64)>,
    /// The records that wait for no other: one of each key, and all without a key. The one is the first, unless
    /// an older job was retried when it already had its turn.
    pub(super) unblocked: BTreeSet<i64>,
}

impl KeyIndex {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn offsets(&self) -> impl Iterator<Item = i64> {
        self.records.keys().copied()
    }

    pub(super) fn contains(&self, offset: i64) -> bool {
        self.records.contains_key(&offset)
    }

    /// Keeps only the first `length` records.
    pub(super) fn truncate(&mut self, length: usize) {
        if let Some(&cut) = self.records.keys().nth(length) {
            self.remove(cut..i64::MAX);
            self.complete_below = self.complete_below.min(cut);
        }
    }

    /// Adds the first unfinished record that is not in the index.
    pub(super) fn push(&mut self, RecordKey { offset, hash }: RecordKey) {
        assert!(
            offset >= self.complete_below,
            "offset {offset} is indexed out of order"
        );
        if hash.and_then(|hash| self.first_of(hash)).is_none() {
            self.unblocked.insert(offset);
        }
        self.records.insert(offset, hash);
        self.by_key.extend(hash.map(|hash| (hash, offset)));
        self.complete_below = offset + 1;
    }

    /// Removes finished records, and unblocks the next record of each of their keys.
    pub(super) fn remove(&mut self, offsets: Range<i64>) {
        while let Some((&offset, &hash)) = self.records.range(offsets.clone()).next() {
            self.records.remove(&offset);
            let had_turn = self.unblocked.remove(&offset);
            if let Some(hash) = hash {
                self.by_key.remove(&(hash, offset));
                self.unblocked
                    .extend(self.first_of(hash).filter(|_| had_turn));
            }
        }
    }

    /// Unblocks the record that follows this one in its key. Only a broken variant does that before it is finished.
    pub(super) fn unblock_successor(&mut self, offset: i64) {
        if let Some(&Some(hash)) = self.records.get(&offset) {
            let next = self
                .by_key
                .range((hash, offset + 1)..=(hash, i64::MAX))
                .next();
            self.unblocked.extend(next.map(|(_, offset)| *offset));
        }
    }

    pub(super) fn most_frequent_key(&self) -> Option<BlockingKey> {
        let mut keys = BTreeMap::new();
        for &(hash, offset) in &self.by_key {
            keys.entry(hash)
                .or_insert(BlockingKey { offset, records: 0 })
                .records += 1;
        }
        keys.into_values().max_by_key(|key| key.records)
    }

    fn first_of(&self, hash: KeyHash) -> Option<i64> {
        let mut records = self.by_key.range((hash, i64::MIN)..=(hash, i64::MAX));
        records.next().map(|(_, offset)| *offset)
    }
}
