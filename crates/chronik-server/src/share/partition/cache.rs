//! The unpacked batches that a share group is working on in one partition.
//!
//! Upholds invariant I14: the cache takes only spare memory, and gives it back within seconds of its last use.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use chronik_protocol::{Codec, UnpackedBatch};

use crate::resources::memory_budget::{Budget, Reservation};

/// A batch is unpacked in sections of this size.
pub(super) const SECTION_BYTES: usize = 4 << 20;
const CACHE_BYTES_MAX: usize = 4 * SECTION_BYTES;
/// A section is dropped after this many calls of [`SectionCache::age`] without a use.
const AGE_MAX: u8 = 8;

pub(super) struct Section {
    pub(super) unpacked: UnpackedBatch,
    /// The stored batch, unless every selection of its records is smaller.
    stored: Option<Bytes>,
}

impl Section {
    pub(super) fn new(unpacked: UnpackedBatch, stored: &[u8]) -> Self {
        let is_needed = unpacked.header.codec() != Ok(Codec::None) || !unpacked.has_all_records();
        Self {
            unpacked,
            stored: is_needed.then(|| Bytes::copy_from_slice(stored)),
        }
    }

    /// The smallest batch that has the records at these offsets.
    pub(super) fn with_only(&self, offsets: impl Iterator<Item = Range<i64>>) -> Bytes {
        let batches = self
            .stored
            .clone()
            .into_iter()
            .chain(self.unpacked.select(offsets));
        batches
            .min_by_key(Bytes::len)
            .expect("the stored batch is kept if a record is missing")
    }
}

#[derive(Default)]
pub(super) struct SectionCache {
    /// By first offset.
    entries: BTreeMap<i64, Entry>,
    bytes: usize,
}

struct Entry {
    section: Arc<Section>,
    age: u8,
    memory: Reservation,
}

impl SectionCache {
    /// Returns the section that has this offset.
    pub(super) fn get(&mut self, offset: i64) -> Option<Arc<Section>> {
        let (_, entry) = self.entries.range_mut(..=offset).next_back()?;
        entry.section.unpacked.offsets.contains(&offset).then(|| {
            entry.age = 0;
            Arc::clone(&entry.section)
        })
    }

    /// Adds a section if there is memory for it. The lowest offsets give way, because they hold the stragglers.
    pub(super) fn insert(&mut self, section: &Arc<Section>, budget: &Budget) {
        let first = section.unpacked.offsets.start;
        let bytes = 128 + section.unpacked.weight() + section.stored.as_ref().map_or(0, Bytes::len);
        self.remove(first);
        let memory = loop {
            let memory =
                (self.bytes + bytes <= CACHE_BYTES_MAX).then(|| budget.try_reserve_spare(bytes));
            match (memory.flatten(), self.entries.first_key_value()) {
                (Some(memory), _) => break memory,
                (None, Some((&lowest, _))) if lowest < first => self.remove(lowest),
                (None, _) => return,
            }
        };
        self.bytes += memory.bytes();
        self.entries.insert(
            first,
            Entry {
                section: Arc::clone(section),
                age: 0,
                memory,
            },
        );
    }

    fn remove(&mut self, first: i64) {
        self.bytes -= self
            .entries
            .remove(&first)
            .map_or(0, |entry| entry.memory.bytes());
    }

    /// Drops the sections that are old, or whose offsets are not needed any more.
    pub(super) fn retain(&mut self, is_needed: impl Fn(Range<i64>) -> bool) {
        self.entries.retain(|_, entry| {
            entry.age < AGE_MAX && is_needed(entry.section.unpacked.offsets.clone())
        });
        self.bytes = self
            .entries
            .values()
            .map(|entry| entry.memory.bytes())
            .sum();
    }

    pub(super) fn age(&mut self) {
        for entry in self.entries.values_mut() {
            entry.age = entry.age.saturating_add(1);
        }
    }
}
