//! Finds the keys that were deleted at the target, and whose tombstones compaction has removed since.
//!
//! The source still has the old values of these keys. So new tombstones for them are written to the source before any
//! other record is copied back.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use bytes::Bytes;
use chronik_protocol::Record;
use chronik_types::IsolationLevel::ReadCommitted;

use crate::endpoint::Endpoint;
use crate::reader::{ReadError, Reader};
use crate::route::{Bounds, Partition};

/// The hashes of the keys that have a record at the target.
pub(super) struct Keys(BTreeSet<u64>);

fn hash(key: &Bytes) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

impl Keys {
    /// Reads the target's keys. Returns `None` unless compaction has removed a record that was written after the
    /// promotion.
    pub(super) async fn of_target(
        target: &Endpoint,
        partition: &Partition,
        copy: Bounds,
        promoted_end: i64,
    ) -> Result<Option<Self>, ReadError> {
        if partition.topic.tombstone_retention.is_none() || copy.end <= promoted_end {
            return Ok(None);
        }
        let mut reader = Reader::new(target, partition, ReadCommitted, copy.start..copy.end);
        let mut keys = BTreeSet::new();
        while let Some(record) = reader.next_whole().await? {
            keys.extend(record.key.as_ref().map(hash));
        }
        Ok((reader.compacted_end > promoted_end).then_some(Self(keys)))
    }

    fn lacks(&self, key: &Bytes) -> bool {
        !self.0.contains(&hash(key))
    }

    /// Whether a record at the source is a tombstone for a key that the target lacks, as an earlier run would have
    /// written it.
    pub(super) fn is_new_tombstone(&self, record: &Record) -> bool {
        record.value.is_none() && record.key.as_ref().is_some_and(|key| self.lacks(key))
    }

    /// Returns the keys that have a value in this offset range of the source, but no record at the target.
    pub(super) async fn deleted(
        &self,
        source: &Endpoint,
        partition: &Partition,
        range: Range<i64>,
    ) -> Result<BTreeSet<Bytes>, ReadError> {
        let mut reader = Reader::new(source, partition, ReadCommitted, range);
        let mut deleted = BTreeSet::new();
        while let Some(record) = reader.next_record().await? {
            match (record.key.filter(|key| self.lacks(key)), record.value) {
                // The key is copied, because a slice would keep the whole fetch response in memory.
                (Some(key), Some(_)) => drop(deleted.insert(Bytes::copy_from_slice(&key))),
                (Some(key), None) => drop(deleted.remove(&key)),
                (None, _) => {}
            }
        }
        Ok(deleted)
    }
}
