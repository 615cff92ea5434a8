//! Maps each key to the number of its latest record, in bounded memory.
//!
//! A cheap hash divides the keys into shards. A map holds a range of shards and ignores all other keys, so it can free
//! memory by dropping shards. Each shard grows separately, so growing never copies the whole map.
//!
//! A slot stores 96 bits of a second hash. That hash depends on a secret that is chosen for each run, so no client can
//! choose keys that collide. The probability of an accidental collision among a billion keys is below 10^-13.

use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;

use twox_hash::XxHash32;

pub(super) const SHARDS: usize = 256;

#[derive(Clone, Copy, Debug)]
struct Slot {
    hash: [u32; 3],
    record: u32,
}

/// The record number that marks a free slot.
const FREE: u32 = u32::MAX;

/// The hash of a key that belongs to one of the map's shards.
#[derive(Clone, Copy, Debug)]
pub(super) struct HashedKey {
    shard: usize,
    hash: [u32; 3],
}

/// A table with linear probing, at most four fifths full.
#[derive(Clone, Debug, Default)]
struct Shard {
    slots: Vec<Slot>,
    used: usize,
}

#[derive(Debug)]
pub(super) struct KeyMap {
    first_shard: usize,
    shards: Vec<Shard>,
    bytes: usize,
    /// Bytes of tables that were freed since the last [`Self::release_freed`].
    freed_bytes: usize,
    secret: [u64; 2],
}

impl KeyMap {
    /// An empty map of all shards.
    pub(super) fn new(secret: [u64; 2]) -> Self {
        Self {
            first_shard: 0,
            shards: vec![Shard::default(); SHARDS],
            bytes: 0,
            freed_bytes: 0,
            secret,
        }
    }

    pub(super) const fn shards(&self) -> Range<usize> {
        self.first_shard..self.first_shard + self.shards.len()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn drop_last_shard(&mut self) {
        let bytes = self
            .shards
            .pop()
            .map_or(0, |shard| size_of_val(&*shard.slots));
        self.bytes -= bytes;
        self.freed_bytes += bytes;
    }

    /// Returns freed memory to the operating system. The allocator cannot reuse a freed table for the larger tables
    /// that follow. Without this call, the allocator would retain about as much unused memory as the map itself uses.
    fn release_freed(&mut self) {
        if self.freed_bytes > (self.bytes / 8).max(8 << 20) {
            self.freed_bytes = 0;
            chronik_io::allocator::release_free_memory();
        }
    }

    /// Empties the map and moves on to the next range of shards, reusing the memory.
    pub(super) fn advance(&mut self) {
        self.first_shard = self.shards().end;
        while self.shards().end > SHARDS {
            self.drop_last_shard();
        }
        for shard in &mut self.shards {
            shard.slots.iter_mut().for_each(|slot| slot.record = FREE);
            shard.used = 0;
        }
    }

    /// Returns `None` if the key's shard is not in this map.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "any bits of a hash will do"
    )]
    pub(super) fn hash(&self, key: &[u8]) -> Option<HashedKey> {
        let shard = XxHash32::oneshot(self.secret[0] as u32, key) as usize % SHARDS;
        if !self.shards().contains(&shard) {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.secret[1]);
        hasher.write(key);
        let first = hasher.finish();
        hasher.write_u64(self.secret[0]);
        Some(HashedKey {
            shard: shard - self.first_shard,
            hash: [(first >> 32) as u32, first as u32, hasher.finish() as u32],
        })
    }

    /// Inserts a record with this key. If the map already has another record with the key, the earlier of the two
    /// records is superseded, and its number is returned.
    pub(super) fn put(&mut self, key: HashedKey, record: u32) -> Option<u32> {
        assert!(record != FREE, "too many records in one compaction");
        self.release_freed();
        let shard = &mut self.shards[key.shard];
        if shard.used >= shard.slots.len() * 4 / 5 {
            self.freed_bytes += size_of_val(&*shard.slots);
            self.bytes += shard.grow();
        }
        let at = shard.find(key.hash);
        let slot = &mut shard.slots[at];
        let known = slot.record;
        if known == FREE {
            *slot = Slot {
                hash: key.hash,
                record,
            };
            shard.used += 1;
            return None;
        }
        slot.record = known.max(record);
        // The same record can be inserted twice, because a batch is read again if its codec needs more memory than
        // expected.
        (known != record).then(|| known.min(record))
    }

    /// Loads the first slot of each key into the CPU cache. The CPU can run these loads in parallel, whereas
    /// [`Self::put`] would wait for each one in turn.
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = HashedKey>) {
        let slots = keys.filter_map(|key| {
            let shard = &self.shards[key.shard];
            shard.slots.get(shard.home(key.hash))
        });
        std::hint::black_box(slots.fold(0, |all, slot| all ^ slot.record));
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.hash(key).is_some_and(|key| {
            let shard = &self.shards[key.shard];
            shard.used > 0 && shard.slots[shard.find(key.hash)].record != FREE
        })
    }
}

impl Shard {
    /// The first slot to probe for a hash. Slots follow the order of the hashes, so that growing writes the new table
    /// from front to back.
    const fn home(&self, hash: [u32; 3]) -> usize {
        ((hash[0] as u64 * self.slots.len() as u64) >> 32) as usize
    }

    /// The slot that holds a hash, or the free slot in which to insert it. There is always a free slot.
    fn find(&self, hash: [u32; 3]) -> usize {
        let mut at = self.home(hash);
        while self.slots[at].record != FREE && self.slots[at].hash != hash {
            at = if at + 1 == self.slots.len() {
                0
            } else {
                at + 1
            };
        }
        at
    }

    /// Enlarges the table, and returns the number of bytes added.
    fn grow(&mut self) -> usize {
        let added = self.slots.len() / 2 + 4;
        let larger = vec![
            Slot {
                hash: [0; 3],
                record: FREE
            };
            self.slots.len() + added
        ];
        let old = std::mem::replace(&mut self.slots, larger);
        for slot in old.into_iter().filter(|slot| slot.record != FREE) {
            let at = self.find(slot.hash);
            self.slots[at] = slot;
        }
        added * size_of::<Slot>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_record_supersedes_the_earlier_one_in_whatever_order_they_are_put() {
        let mut map = KeyMap::new([1, 2]);
        for (first, is_superseding) in [(0, false), (20_000, true), (20_000, false), (0, true)] {
            for key in 0..20_000_u32 {
                let hashed = map.hash(&key.to_le_bytes()).unwrap();
                assert_eq!(map.put(hashed, first + key), is_superseding.then_some(key));
            }
        }
        assert!(map.bytes() < 20_000 * 32, "{}", map.bytes());
        assert!(map.contains(&7_u32.to_le_bytes()) && !map.contains(b"other"));
    }

    #[test]
    fn each_key_belongs_to_exactly_one_range_of_shards() {
        let mut map = KeyMap::new([1, 2]);
        (100..SHARDS).for_each(|_| map.drop_last_shard());
        let mut counts = [0; 1000];
        for shards in [0..100, 100..200, 200..SHARDS] {
            assert_eq!(map.shards(), shards);
            for (key, count) in (0_u32..).zip(&mut counts) {
                if let Some(hashed) = map.hash(&key.to_le_bytes()) {
                    assert_eq!(map.put(hashed, key), None);
                    *count += 1;
                }
            }
            map.advance();
        }
        assert_eq!((counts, map.bytes()), ([1; 1000], 0));
    }
}
