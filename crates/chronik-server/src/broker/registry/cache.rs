//! The schema ids that the leader of `_schemas` has accepted for this node's topics.
//!
//! All entries belong to one [`Generation`], and end with it. A refusal is never cached, because the id may
//! be registered a moment later. Keeps I14: beyond its size the oldest entries are evicted.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::schema_validation::SubjectStrategy;
use chronik_types::{Instant, LeaderEpoch, Offset, TopicId};

use crate::coordinator::registry::interface::{PayloadSchema, RecordPart, SchemaId};

/// What an entry takes besides its schema.
const ENTRY_BYTES: usize = 256;

/// See the module's documentation.
pub(super) struct SchemaCache {
    generation: Option<Generation>,
    /// When the generation was last compared with the leader's, or that was tried.
    checked: Instant,
    entries: BTreeMap<CacheKey, Accepted>,
    /// The keys of `entries` with their bytes, oldest first.
    order: VecDeque<(CacheKey, usize)>,
    bytes: usize,
    bytes_max: usize,
    /// Until then no lookup is sent, because the last one has timed out.
    pub(super) paused_until: Instant,
}

/// A period in which no id leaves a subject.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Generation {
    /// `_schemas`
    pub(super) topic: TopicId,
    /// Replicas compact at different times, so their `changed` cannot be compared.
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) changed: Offset,
}

/// An id with everything that its verdict depends on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct CacheKey {
    pub(super) id: SchemaId,
    pub(super) topic: TopicId,
    pub(super) part: RecordPart,
    pub(super) strategy: SubjectStrategy,
    pub(super) decodes: bool,
    pub(super) context: Option<Arc<str>>,
}

/// An accepted id, with its schema if payloads are decoded.
pub(super) type Accepted = Option<Arc<dyn PayloadSchema>>;

impl SchemaCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            generation: None,
            checked: Instant::default(),
            entries: BTreeMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            bytes_max,
            paused_until: Instant::default(),
        }
    }

    pub(super) fn get(&self, key: &CacheKey) -> Option<Accepted> {
        self.entries.get(key).cloned()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// For how long a deletion may have gone unnoticed.
    pub(super) fn age(&self, now: Instant) -> Duration {
        match self.entries.is_empty() {
            true => Duration::ZERO,
            false => now.since(self.checked),
        }
    }

    /// Records the leader's generation at `checked`; `None` if the registry is not in use. If a late
    /// response brings an old generation back, the next check ends it again.
    pub(super) fn set_generation(&mut self, generation: Option<Generation>, checked: Instant) {
        if self.generation != generation {
            self.generation = generation;
            (self.entries, self.order, self.bytes) = Default::default();
        }
        self.checked = checked;
    }

    /// Keeps the entries although the leader has not responded, so that known schemas outlast its failure.
    pub(super) const fn prolong(&mut self, now: Instant) {
        self.checked = now;
    }

    /// Adds an entry of the current generation. It stays even if it is larger than the cache.
    pub(super) fn insert(&mut self, key: CacheKey, accepted: Accepted, schema_bytes: usize) {
        if self.entries.contains_key(&key) {
            return;
        }
        let bytes = ENTRY_BYTES + schema_bytes;
        while self.bytes + bytes > self.bytes_max
            && let Some((oldest, freed)) = self.order.pop_front()
        {
            self.entries.remove(&oldest);
            self.bytes -= freed;
        }
        self.entries.insert(key.clone(), accepted);
        self.order.push_back((key, bytes));
        self.bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    fn key(id: i32) -> CacheKey {
        CacheKey {
            id: SchemaId::Id(id),
            topic: TopicId::new(Uuid::from_bytes([1; 16])),
            part: RecordPart::Value,
            strategy: SubjectStrategy::TopicName,
            decodes: false,
            context: None,
        }
    }

    #[test]
    fn the_oldest_entries_are_evicted_at_the_limit() {
        let mut cache = SchemaCache::new(3 * ENTRY_BYTES);
        let held = |cache: &SchemaCache| [1, 2, 3, 4, 5].map(|id| cache.get(&key(id)).is_some());
        for id in [1, 2, 2, 3, 4] {
            cache.insert(key(id), None, 0);
        }
        assert_eq!(held(&cache), [false, true, true, true, false]);
        cache.insert(key(5), None, 10 * ENTRY_BYTES);
        assert_eq!(held(&cache), [false, false, false, false, true]);
        assert_eq!(cache.bytes(), 11 * ENTRY_BYTES);
    }

    #[test]
    fn entries_end_with_their_generation() {
        let generation = |changed| Generation {
            topic: key(0).topic,
            leader_epoch: LeaderEpoch::new(0),
            changed: Offset::new(changed),
        };
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        let mut cache = SchemaCache::new(1 << 20);
        cache.set_generation(Some(generation(1)), at(0));
        cache.insert(key(1), None, 0);
        cache.set_generation(Some(generation(1)), at(5));
        assert_eq!(cache.age(at(7)), Duration::from_secs(2));
        cache.set_generation(Some(generation(2)), at(8));
        assert!(cache.get(&key(1)).is_none());
        assert_eq!((cache.age(at(60)), cache.bytes()), (Duration::ZERO, 0));
    }
}
