//! The evicted records that a node holds in memory, or is loading. No I/O.
//!
//! ```text
//! planned ─ admit ─► loading ─► ready ─► dropped once it is read, or unused
//!    └──────────────────┴─────► failed ─► removed by its load
//! ```
//! Keeps I14: the parts have at most the pool's size, or there is only one. A part that a reader waits for takes
//! the room of parts that were read ahead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_remote::{ChunkIndex, Place};
use chronik_types::{CollectBTree, Instant, LeaderEpoch, Offset};

/// The parts that are loaded ahead of a sequential reader.
pub(crate) const AHEAD: u64 = 4;
const PART_BYTES: std::ops::RangeInclusive<u64> = 256 << 10..=4 << 20;
/// What a part counts at least, which bounds their number.
const CHARGE_MIN: u64 = 64 << 10;
/// A request to a directory holds a thread for as long as it hangs.
const LOADS_MAX: usize = 64;
/// After this long an unread rest gives way to another reader, and after the longer time to nothing.
const IDLE: Duration = Duration::from_secs(2);
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Some clients repeat a failed fetch at once.
const ERROR_PAUSE: Duration = Duration::from_millis(500);

/// A partition, and the leader epoch since which this node leads it. Its offsets keep their records.
pub(crate) type Stream = (Place, LeaderEpoch);
/// With the part's first offset.
pub(crate) type Key = (Stream, Offset);

/// Verified batches. The first may begin before the part's offset.
#[derive(Clone)]
pub(crate) struct Loaded {
    pub(crate) batches: Bytes,
    pub(crate) index: Arc<ChunkIndex>,
}

struct Part<T> {
    /// `None` until its blocks are known.
    end: Option<Offset>,
    bytes: u64,
    loaded: Option<T>,
    /// When a reader is next told that the load has failed or hangs.
    error_at: Option<Instant>,
    used_at: Instant,
    is_ahead: bool,
    reads: u32,
    has_led_on: bool,
    is_finished: bool,
}

pub(crate) enum Lookup<T> {
    /// The part, and the offset after it.
    Ready(Key, T, Offset),
    Pending,
    Failed,
    /// The caller must load the part that begins at its offset.
    Begun,
}

pub(crate) struct Cache<T> {
    parts: BTreeMap<Key, Part<T>>,
    pool: u64,
    used: u64,
    loads: usize,
}

impl<T: Clone> Cache<T> {
    pub(crate) const fn new(pool: u64) -> Self {
        Self {
            parts: BTreeMap::new(),
            pool,
            used: 0,
            loads: 0,
        }
    }

    pub(crate) const fn used(&self) -> u64 {
        self.used
    }

    fn covering(&mut self, (stream, offset): Key) -> Option<(Key, &mut Part<T>)> {
        let mut earlier = self
            .parts
            .range_mut((stream, Offset::ZERO)..=(stream, offset));
        let (key, part) = earlier.next_back()?;
        (offset < part.end.unwrap_or_else(|| key.1.next())).then_some((*key, part))
    }

    fn begin(&mut self, key: Key, is_ahead: bool, now: Instant) -> bool {
        if self.loads >= LOADS_MAX {
            return false;
        }
        self.loads += 1;
        let part = Part {
            end: None,
            bytes: 0,
            loaded: None,
            error_at: None,
            used_at: now,
            is_ahead,
            reads: 0,
            has_led_on: false,
            is_finished: false,
        };
        assert!(self.parts.insert(key, part).is_none());
        true
    }

    /// What a reader of this offset gets.
    pub(crate) fn look_up(&mut self, wanted: Key, now: Instant) -> Lookup<T> {
        let Some((key, part)) = self.covering(wanted) else {
            return match self.begin(wanted, false, now) {
                true => Lookup::Begun,
                false => Lookup::Pending,
            };
        };
        part.used_at = now;
        match (&part.loaded, part.end) {
            (Some(loaded), Some(end)) => Lookup::Ready(key, loaded.clone(), end),
            _ if part.error_at.is_some_and(|at| at <= now) => {
                part.error_at = Some(now + ERROR_PAUSE);
                Lookup::Failed
            }
            _ => Lookup::Pending,
        }
    }

    /// Returns whether the reader turns out to be sequential, so that the next parts should be loaded.
    pub(crate) fn on_read(&mut self, key: Key, is_finished: bool) -> bool {
        let Some(part) = self.parts.get_mut(&key) else {
            return false;
        };
        (part.reads, part.is_finished) = (part.reads.saturating_add(1), is_finished);
        let is_sequential = part.is_ahead || part.reads > 1 || is_finished;
        is_sequential && !std::mem::replace(&mut part.has_led_on, true)
    }

    /// Begins the first of the `count` parts from `key` on that is absent and below `end`. Returns it, and how
    /// many are still to follow it.
    pub(crate) fn begin_ahead(
        &mut self,
        mut key: Key,
        (count, end): (u64, Offset),
        now: Instant,
    ) -> Option<(Key, u64)> {
        for left in (0..count).rev() {
            match self.covering(key) {
                _ if key.1 >= end => return None,
                // A load that is being planned goes on by itself.
                Some((_, part)) => key.1 = part.end?,
                None => return self.begin(key, true, now).then_some((key, left)),
            }
        }
        None
    }

    /// A size with which every partition that is being read can be read ahead.
    pub(crate) fn part_bytes(&self) -> u64 {
        let unfinished = self.parts.iter().filter(|(_, part)| !part.is_finished);
        let streams: BTreeSet<_> = unfinished.map(|(key, _)| key.0).collect_btree();
        let share = self.pool / (AHEAD + 1) / (streams.len() as u64).max(1);
        share.clamp(*PART_BYTES.start(), *PART_BYTES.end())
    }

    /// Makes room for a planned part. False if there is none now.
    pub(crate) fn admit(&mut self, key: Key, (end, bytes): (Offset, u64), now: Instant) -> bool {
        let (bytes, is_ahead) = (bytes.max(CHARGE_MIN), self.parts[&key].is_ahead);
        while self.used > 0 && self.used + bytes > self.pool {
            let rank = |part: &Part<T>| match part {
                Part { loaded: None, .. } => None,
                _ if part.is_finished => Some(0),
                _ if now.since(part.used_at) >= IDLE => Some(1),
                _ => (!is_ahead && part.is_ahead && part.reads == 0).then_some(2),
            };
            let ranked = self.parts.iter();
            let ranked = ranked.filter_map(|(key, part)| Some((rank(part)?, part.used_at, *key)));
            match ranked.min() {
                Some((_, _, victim)) => self.remove(victim),
                None => return false,
            }
        }
        let part = self.parts.get_mut(&key).expect("only its load removes it");
        (part.end, part.bytes) = (Some(end), bytes);
        self.used += bytes;
        true
    }

    /// Whether a reader has asked for the part lately.
    pub(crate) fn is_wanted(&self, key: Key, now: Instant) -> bool {
        let part = &self.parts[&key];
        !part.is_ahead && now.since(part.used_at) < IDLE_MAX
    }

    /// From this time on, readers of the part get errors until it is loaded.
    pub(crate) fn set_error_at(&mut self, key: Key, at: Option<Instant>) {
        self.parts.entry(key).and_modify(|part| part.error_at = at);
    }

    pub(crate) fn on_loaded(&mut self, key: Key, loaded: T, now: Instant) {
        let part = self.parts.get_mut(&key).expect("only its load removes it");
        (part.loaded, part.used_at) = (Some(loaded), now);
        self.loads -= 1;
    }

    pub(crate) fn remove(&mut self, key: Key) {
        if let Some(part) = self.parts.remove(&key) {
            self.used -= part.bytes;
            self.loads -= usize::from(part.loaded.is_none());
        }
    }

    /// Frees the parts that no reader uses.
    pub(crate) fn expire(&mut self, now: Instant) {
        let is_idle = |part: &Part<T>| part.loaded.is_some() && now.since(part.used_at) >= IDLE_MAX;
        let idle = self.parts.iter().filter(|(_, part)| is_idle(part));
        for key in idle.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::{PartitionId, TopicId, Uuid};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn key(partition: i32, offset: i64) -> Key {
        let place = (TopicId::new(Uuid::default()), PartitionId::new(partition));
        ((place, LeaderEpoch::new(0)), Offset::new(offset))
    }

    fn at(millis: u64) -> Instant {
        Instant::from_nanos(millis * 1_000_000)
    }

    /// Ten offsets in 1 MiB.
    fn load(cache: &mut Cache<()>, key: Key, now: Instant) -> bool {
        let is_admitted = cache.admit(key, (key.1.plus(10), MIB), now);
        match is_admitted {
            true => cache.on_loaded(key, (), now),
            false => cache.remove(key),
        }
        is_admitted
    }

    fn demand(cache: &mut Cache<()>, key: Key, now: Instant) -> bool {
        assert!(matches!(cache.look_up(key, now), Lookup::Begun));
        assert!(matches!(cache.look_up(key, now), Lookup::Pending));
        load(cache, key, now)
    }

    #[test]
    fn only_a_sequential_reader_has_parts_loaded_ahead() {
        let (mut cache, end) = (Cache::new(8 * MIB), Offset::new(25));
        assert!(demand(&mut cache, key(0, 0), at(0)));
        assert!(matches!(cache.look_up(key(0, 9), at(0)), Lookup::Ready(..)));
        let reads = [false; 3].map(|is_finished| cache.on_read(key(0, 0), is_finished));
        assert_eq!(reads, [false, true, false]);
        for (offset, left) in [(10, 3), (20, 2)] {
            let begun = cache.begin_ahead(key(0, 10), (4, end), at(0));
            assert_eq!(begun, Some((key(0, offset), left)));
            assert_eq!(cache.begin_ahead(key(0, 10), (4, end), at(0)), None);
            assert!(load(&mut cache, key(0, offset), at(0)));
        }
        assert_eq!(cache.begin_ahead(key(0, 10), (4, end), at(0)), None);
        cache.expire(at(30_000));
        assert_eq!((cache.used(), cache.loads), (0, 0));
    }

    #[test]
    fn a_full_pool_gives_up_what_was_read_ahead_but_not_what_is_being_read() {
        let mut cache = Cache::new(2 * MIB);
        assert!(demand(&mut cache, key(0, 0), at(0)));
        for (offset, fits) in [(10, true), (20, false)] {
            cache.begin_ahead(key(0, offset), (1, Offset::new(99)), at(0));
            assert_eq!(load(&mut cache, key(0, offset), at(0)), fits);
        }
        assert!(demand(&mut cache, key(1, 0), at(1)));
        assert!(!demand(&mut cache, key(2, 0), at(2)));
        cache.on_read(key(1, 0), true);
        assert!(demand(&mut cache, key(2, 0), at(3)));
        assert!(matches!(cache.look_up(key(0, 0), at(3)), Lookup::Ready(..)));
        assert!(demand(&mut cache, key(3, 0), at(3_000)));
        assert_eq!(cache.used(), 2 * MIB);
    }

    #[test]
    fn a_failure_is_reported_at_intervals() {
        let mut cache = Cache::<()>::new(MIB);
        cache.look_up(key(0, 0), at(0));
        cache.set_error_at(key(0, 0), Some(at(10)));
        let fails = |millis| matches!(cache.look_up(key(0, 0), at(millis)), Lookup::Failed);
        assert_eq!([9, 10, 11, 510].map(fails), [false, true, false, true]);
    }
}
