//! Caches the schema ids that the leader of `_schemas` has accepted for this node's topics.
//!
//! All entries belong to one [`Generation`], and are dropped when it changes. A refusal is never cached, because the id
//! may be registered a moment later. Upholds invariant I14: when the cache is full, the oldest entries are evicted.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::schema_validation::SubjectStrategy;
use chronik_types::{Instant, LeaderEpoch, Offset, TopicId};

use crate::coordinator::registry::interface::{PayloadSchema, RecordPart, SchemaId, SchemaSource};

/// The memory that an entry uses, without its schema.
const ENTRY_BYTES: usize = 256;

/// The schema ids that validation has accepted.
pub(super) struct SchemaCache {
    generation: Option<Generation>,
    /// The time of the last attempt to compare the generation with the leader's.
    checked: Instant,
    entries: BTreeMap<CacheKey, Accepted>,
    /// The keys of `entries` with their schemas, oldest first.
    order: VecDeque<(CacheKey, Option<Arc<Parsed>>)>,
    /// Each distinct schema, with the number of entries that use it.
    parsed: BTreeMap<Arc<SchemaSource>, (Arc<Parsed>, usize)>,
    bytes: usize,
    bytes_max: usize,
    /// No lookup is sent before this time, because the last lookup has timed out.
    pub(super) paused_until: Instant,
}

/// Identifies a period in which no schema id is removed from a subject.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Generation {
    /// The topic id of `_schemas`.
    pub(super) topic: TopicId,
    /// The leader epoch of `_schemas`. A new leader starts a new generation, because the `changed` offsets of two
    /// leaders cannot be compared: each replica compacts its log at different times.
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) changed: Offset,
}

/// A schema id, with everything that determines whether it is accepted.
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

/// A schema that is ready to validate payloads.
pub(super) struct Parsed {
    pub(super) source: Arc<SchemaSource>,
    pub(super) schema: Arc<dyn PayloadSchema>,
    /// An estimate of its memory.
    pub(super) bytes: usize,
}

impl SchemaCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            generation: None,
            checked: Instant::default(),
            entries: BTreeMap::new(),
            order: VecDeque::new(),
            parsed: BTreeMap::new(),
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

    /// Returns the time since the cache was last checked with the leader, or zero if the cache is empty. The cache may
    /// not reflect a deletion that happened within this time.
    pub(super) fn age(&self, now: Instant) -> Duration {
        if self.entries.is_empty() {
            Duration::ZERO
        } else {
            now.since(self.checked)
        }
    }

    /// Records the generation that the leader had at the time `checked`, and clears the cache if the generation has
    /// changed. `None` means that the registry is not in use. A delayed response may set an outdated generation; the
    /// next check corrects that.
    pub(super) fn set_generation(&mut self, generation: Option<Generation>, checked: Instant) {
        if self.generation != generation {
            self.generation = generation;
            (self.entries, self.order, self.parsed, self.bytes) = Default::default();
        }
        self.checked = checked;
    }

    /// Marks the cache as checked although the leader has not responded, so that cached schemas keep working while the
    /// leader is down.
    pub(super) const fn prolong(&mut self, now: Instant) {
        self.checked = now;
    }

    /// The parsed schema for this source, if any entry has it.
    pub(super) fn parsed(&self, source: &SchemaSource) -> Option<Arc<Parsed>> {
        self.parsed
            .get(source)
            .map(|(parsed, _)| Arc::clone(parsed))
    }

    /// Adds an entry of the current generation. The entry is kept even if it alone exceeds the cache's size.
    pub(super) fn insert(&mut self, key: CacheKey, parsed: Option<Arc<Parsed>>) {
        if self.entries.contains_key(&key) {
            return;
        }
        let parsed = parsed.map(|parsed| {
            let (shared, users) = self
                .parsed
                .entry(Arc::clone(&parsed.source))
                .or_insert((parsed, 0));
            self.bytes += if *users == 0 { shared.bytes } else { 0 };
            *users += 1;
            Arc::clone(shared)
        });
        self.bytes += ENTRY_BYTES;
        while self.bytes > self.bytes_max
            && let Some((oldest, used)) = self.order.pop_front()
        {
            self.entries.remove(&oldest);
            self.bytes -= ENTRY_BYTES;
            if let Some(used) = used {
                let (_, users) = self
                    .parsed
                    .get_mut(&used.source)
                    .expect("the schema of a cached entry is in the map");
                *users -= 1;
                if *users == 0 {
                    self.parsed.remove(&used.source);
                    self.bytes -= used.bytes;
                }
            }
        }
        self.entries.insert(
            key.clone(),
            parsed.as_ref().map(|entry| Arc::clone(&entry.schema)),
        );
        self.order.push_back((key, parsed));
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;
    use crate::coordinator::registry::interface::Rejection;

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

    struct Anything;

    impl PayloadSchema for Anything {
        fn compile(&self) -> usize {
            0
        }

        fn validate(&self, _: Option<&[u8]>, _: &[u8]) -> Result<(), Rejection> {
            Ok(())
        }
    }

    fn parsed(text: &str, bytes: usize) -> Option<Arc<Parsed>> {
        let source = SchemaSource {
            format: "JSON".to_owned(),
            text: text.to_owned(),
            imports: Vec::new(),
        };
        Some(Arc::new(Parsed {
            source: source.into(),
            schema: Arc::new(Anything),
            bytes,
        }))
    }

    #[test]
    fn entries_with_one_schema_share_it_until_the_last_is_evicted() {
        let mut cache = SchemaCache::new(1000 + 3 * ENTRY_BYTES);
        for id in 1..=4 {
            cache.insert(key(id), parsed("a", 1000));
        }
        let [third, fourth] = [3, 4].map(|id| cache.get(&key(id)).unwrap().unwrap());
        assert!(Arc::ptr_eq(&third, &fourth));
        assert_eq!(cache.bytes(), 1000 + 3 * ENTRY_BYTES);
        cache.insert(key(5), parsed("b", 900));
        assert_eq!(cache.bytes(), 900 + ENTRY_BYTES);
    }

    #[test]
    fn the_oldest_entries_are_evicted_at_the_limit() {
        let mut cache = SchemaCache::new(3 * ENTRY_BYTES);
        let held = |cache: &SchemaCache| [1, 2, 3, 4, 5].map(|id| cache.get(&key(id)).is_some());
        for id in [1, 2, 2, 3, 4] {
            cache.insert(key(id), None);
        }
        assert_eq!(held(&cache), [false, true, true, true, false]);
        cache.insert(key(5), parsed("large", 10 * ENTRY_BYTES));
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
        cache.insert(key(1), None);
        cache.set_generation(Some(generation(1)), at(5));
        assert_eq!(cache.age(at(7)), Duration::from_secs(2));
        cache.set_generation(Some(generation(2)), at(8));
        assert!(cache.get(&key(1)).is_none());
        assert_eq!((cache.age(at(60)), cache.bytes()), (Duration::ZERO, 0));
    }
}
