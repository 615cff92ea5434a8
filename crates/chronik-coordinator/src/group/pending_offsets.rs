//! Offsets that open transactions have written. They are pending until the transaction's marker.
//!
//! Upholds invariant I9: among the committed records with the same key, the last one in the log wins. Compaction keeps
//! that same record, so a replay gives the same offsets before and after compaction. To follow this rule, a pending
//! offset is dropped as soon as a later record with its key is committed.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::Str;
use chronik_types::{PartitionId, ProducerId, TransactionResult};

use crate::group::offsets::Committed;

/// The key of an offset's record.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct OffsetKey {
    pub(crate) group: Str,
    pub(crate) topic: Str,
    pub(crate) partition: PartitionId,
}

/// The pending offsets of all groups of a shard.
#[derive(Debug, Default)]
pub(crate) struct PendingOffsets {
    /// The pending offsets of each key in log order, with at most one entry per producer. No list is empty.
    by_key: BTreeMap<OffsetKey, Vec<(ProducerId, Committed)>>,
    /// The keys of `by_key`, indexed by producer. No set is empty.
    by_producer: BTreeMap<ProducerId, BTreeSet<OffsetKey>>,
    count: usize,
    bytes: usize,
}

/// The memory of a pending offset in bytes. It is more than the offset takes once it is committed.
pub(crate) fn pending_weight(group: &str, topic: &str, metadata_bytes: usize) -> usize {
    640 + group.len() + topic.len() + metadata_bytes
}

fn weight(key: &OffsetKey, offset: &Committed) -> usize {
    let metadata_bytes = offset.metadata.as_ref().map_or(0, |text| text.len());
    pending_weight(&key.group, &key.topic, metadata_bytes)
}

impl OffsetKey {
    pub(crate) fn new(group: &Str, topic: &Str, partition: PartitionId) -> Self {
        Self {
            group: group.clone(),
            topic: topic.clone(),
            partition,
        }
    }
}

impl PendingOffsets {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The pending offsets of one partition.
    pub(crate) fn of_key(&self, key: &OffsetKey) -> impl Iterator<Item = &Committed> + use<'_> {
        let entries = self.by_key.get(key).into_iter().flatten();
        entries.map(|(_, offset)| offset)
    }

    pub(crate) fn has(&self, group: &Str, topic: &str, partition: PartitionId) -> bool {
        let key = || OffsetKey::new(group, &topic.into(), partition);
        self.count > 0 && self.by_key.contains_key(&key())
    }

    /// The keys of a group that have pending offsets, by topic and partition.
    pub(crate) fn keys_of<'a>(&'a self, group: &'a Str) -> impl Iterator<Item = &'a OffsetKey> {
        let first = OffsetKey::new(group, &Str::EMPTY, PartitionId::new(i32::MIN));
        let keys = self.by_key.range(first..).map(|(key, _)| key);
        keys.take_while(move |key| key.group == *group)
    }

    pub(crate) fn has_group(&self, group: &Str) -> bool {
        self.count > 0 && self.keys_of(group).next().is_some()
    }

    /// All pending offsets.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&OffsetKey, &Committed)> {
        let keys = self.by_key.iter();
        keys.flat_map(|(key, entries)| entries.iter().map(move |(_, offset)| (key, offset)))
    }

    /// Adds the newest record of a key. It replaces an earlier one of the same transaction.
    pub(crate) fn insert(&mut self, producer: ProducerId, key: &OffsetKey, offset: Committed) {
        self.remove_where(key, |_, writer| writer == producer);
        // Copy the strings, so that they do not keep the record's batch in memory.
        let key = OffsetKey::new(&key.group.detached(), &key.topic.detached(), key.partition);
        self.count += 1;
        self.bytes += weight(&key, &offset);
        let of_producer = self.by_producer.entry(producer).or_default();
        of_producer.insert(key.clone());
        self.by_key.entry(key).or_default().push((producer, offset));
    }

    /// Drops the pending offsets of a key, because a later non-transactional record has the same key.
    pub(crate) fn supersede(&mut self, key: &OffsetKey) {
        self.remove_where(key, |_, _| true);
    }

    /// Removes the offsets of a producer's transaction, and returns them.
    pub(crate) fn end(
        &mut self,
        producer: ProducerId,
        result: TransactionResult,
    ) -> Vec<(OffsetKey, Committed)> {
        let keys = self.by_producer.remove(&producer).unwrap_or_default();
        let ended = keys.into_iter().map(|key| {
            let entries = &self.by_key[&key];
            let own = entries.iter().position(|(writer, _)| *writer == producer);
            let own = own.expect("both maps have the same entries");
            let offset = entries[own].1.clone();
            self.remove_where(&key, |index, _| {
                index == own || (index < own && result.is_commit())
            });
            (key, offset)
        });
        ended.collect()
    }

    fn remove_where(&mut self, key: &OffsetKey, is_removed: impl Fn(usize, ProducerId) -> bool) {
        let Some(entries) = self.by_key.get_mut(key) else {
            return;
        };
        for (index, (producer, offset)) in std::mem::take(entries).into_iter().enumerate() {
            if !is_removed(index, producer) {
                entries.push((producer, offset));
                continue;
            }
            self.count -= 1;
            self.bytes -= weight(key, &offset);
            if let Some(keys) = self.by_producer.get_mut(&producer) {
                keys.remove(key);
                if keys.is_empty() {
                    self.by_producer.remove(&producer);
                }
            }
        }
        if entries.is_empty() {
            self.by_key.remove(key);
        }
    }

    pub(crate) fn check_invariants(&self) {
        let indexed: usize = self.by_producer.values().map(BTreeSet::len).sum();
        assert_eq!(
            (self.iter().count(), indexed),
            (self.count, self.count),
            "pending offsets"
        );
        let bytes: usize = self.iter().map(|(key, offset)| weight(key, offset)).sum();
        assert_eq!(bytes, self.bytes, "bytes of pending offsets");
    }
}
