//! A cache of records that were evicted from the local log, and that the node has loaded or is loading from the object
//! store. A *part* is a range of one partition's records that is loaded as a unit. No I/O.
//!
//! ```text
//! planned ─ admit ─► loading ─► ready ─► dropped once it is read, or unused
//!    └──────────────────┴─────► failed ─► removed by its load
//! ```
//! Maintains I14: the parts use at most the cache's memory budget (the pool), and hung requests may use the same
//! amount again. The only exception is a cache with a single part, which may be larger. A part that a reader waits for
//! displaces parts that were read ahead, and stays until its reader fetches again.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_types::{CollectBTree, Instant, LeaderEpoch, Offset};

use crate::object::PartitionKey;

/// The number of parts that are loaded ahead of a sequential reader.
pub const PARTS_AHEAD: u64 = 4;
/// After this long without a response, a read is considered stalled, and no longer counts against the limits for other
/// reads.
pub const READ_STALLS_AFTER: Duration = Duration::from_secs(1);
const PART_BYTES: std::ops::RangeInclusive<u64> = 256 << 10..=4 << 20;
/// The minimum number of bytes that a part is charged, which bounds the number of parts.
const CHARGE_MIN: u64 = 64 << 10;
/// The maximum number of parts that are planned or loading on the node. The next constant is the limit per partition.
const LOADS_MAX: usize = 2_048;
const STREAM_LOADS_MAX: usize = 16;
/// A fetch waits this long for a part that it has requested, even if it already has other records to return. This is
/// the default of Kafka's `remote.fetch.max.wait.ms`.
const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);
/// A part that has been unused for this long may be displaced in favour of another reader.
const IDLE: Duration = Duration::from_secs(2);
/// After this long without use, a fully read part is dropped, and a load whose reader has not fetched again is
/// abandoned.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a part that is not fully read is kept. This is longer than a consumer may take between two polls.
const UNFINISHED_IDLE_MAX: Duration = Duration::from_secs(600);
/// The minimum time between two errors for the same part, because some clients retry a failed fetch immediately.
const ERROR_PAUSE: Duration = Duration::from_millis(500);

/// A partition during a period in which one node leads it continuously and it is not compacted. Within that period, an
/// offset always refers to the same record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Stream {
    /// The partition.
    pub partition_key: PartitionKey,
    /// The leader epoch in which this node became the partition's leader.
    pub since: LeaderEpoch,
    /// How many times the log has been compacted. A compaction invalidates the cached parts, because a part may overlap
    /// the local log, which can be compacted while tiering is off.
    pub compactions: Option<u64>,
}

/// Identifies a cached part.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PartKey {
    /// The partition that the part belongs to.
    pub stream: Stream,
    /// The first offset of the part.
    pub offset: Offset,
}

impl PartKey {
    /// Returns the key for another offset of the same partition.
    #[must_use]
    pub const fn at(self, offset: Offset) -> Self {
        Self { offset, ..self }
    }
}

#[derive(Debug)]
struct Part<T> {
    /// The part's end offset (exclusive), and the time at which it got its memory. `None` while the part is only
    /// planned.
    admitted: Option<(Offset, Instant)>,
    bytes: u64,
    loaded: Option<T>,
    begun_at: Instant,
    /// Set if the load has failed or hangs: the earliest time at which the next error is returned to a reader.
    error_at: Option<Instant>,
    used_at: Instant,
    is_ahead: bool,
    reads: u32,
    has_triggered_read_ahead: bool,
    is_finished: bool,
}

impl<T> Part<T> {
    fn end(&self) -> Option<Offset> {
        self.admitted.map(|(end, _)| end)
    }

    fn is_stalled(&self, now: Instant) -> bool {
        let is_overdue = self
            .admitted
            .is_some_and(|(_, at)| now.since(at) >= READ_STALLS_AFTER);
        self.loaded.is_none() && (is_overdue || self.error_at.is_some())
    }

    /// Returns the part's rank for displacement (the lowest rank is displaced first), or `None` if the part must stay.
    /// `is_for_reader` is false if the memory is needed for read-ahead, which never displaces a part that a reader is
    /// waiting for.
    fn rank(&self, now: Instant, is_for_reader: bool) -> Option<u8> {
        self.loaded.as_ref()?;
        let is_idle = now.since(self.used_at) >= IDLE;
        let is_unread = self.reads == 0;
        match (self.is_ahead && is_unread, is_idle) {
            _ if self.is_finished => Some(0),
            (true, true) => Some(1),
            (false, true) if !is_unread => Some(2),
            (true, false) => is_for_reader.then_some(3),
            (false, true) => is_for_reader.then_some(4),
            (false, false) => None,
        }
    }
}

/// The result of a reader's cache lookup.
#[derive(Debug)]
pub enum Lookup<T> {
    /// The part is loaded. The last value is its end offset (exclusive).
    Ready(PartKey, T, Offset),
    /// The part is not loaded yet. If a time is given, the fetch waits for the part until then, even if it has other
    /// records.
    Pending(Option<Instant>),
    /// The load has failed or hangs.
    Failed,
    /// The caller must load the part that begins at the requested offset. The time has the same meaning as in
    /// `Pending`.
    Begun(Instant),
}

/// A node's cache of parts. `T` is the content of a loaded part.
#[derive(Debug)]
pub struct Cache<T> {
    parts: BTreeMap<PartKey, Part<T>>,
    pool: u64,
    used: u64,
    loads: usize,
}

impl<T: Clone> Cache<T> {
    /// Creates an empty cache with a memory budget of `pool` bytes.
    #[must_use]
    pub const fn new(pool: u64) -> Self {
        Self {
            parts: BTreeMap::new(),
            pool,
            used: 0,
            loads: 0,
        }
    }

    /// The memory that the parts use, in bytes.
    #[must_use]
    pub const fn used(&self) -> u64 {
        self.used
    }

    fn covering(&mut self, wanted: PartKey) -> Option<(PartKey, &mut Part<T>)> {
        let mut earlier = self.parts.range_mut(wanted.at(Offset::ZERO)..=wanted);
        let (key, part) = earlier.next_back()?;
        (wanted.offset < part.end().unwrap_or_else(|| key.offset.next())).then_some((*key, part))
    }

    fn begin(&mut self, key: PartKey, is_ahead: bool, now: Instant) -> bool {
        let own = self.parts.range(key.at(Offset::ZERO)..);
        let own = own.take_while(|(other, _)| other.stream == key.stream);
        let own_loads = own.filter(|(_, part)| part.loaded.is_none()).count();
        if self.loads >= LOADS_MAX || own_loads >= STREAM_LOADS_MAX {
            return false;
        }
        self.loads += 1;
        let part = Part {
            admitted: None,
            bytes: 0,
            loaded: None,
            begun_at: now,
            error_at: None,
            used_at: now,
            is_ahead,
            reads: 0,
            has_triggered_read_ahead: false,
            is_finished: false,
        };
        assert!(self.parts.insert(key, part).is_none());
        true
    }

    /// Looks up the part that contains an offset, and plans its load if there is none.
    pub fn look_up(&mut self, wanted: PartKey, now: Instant) -> Lookup<T> {
        let Some((key, part)) = self.covering(wanted) else {
            return if self.begin(wanted, false, now) {
                Lookup::Begun(now + FETCH_WAIT_MAX)
            } else {
                Lookup::Pending(None)
            };
        };
        part.used_at = now;
        match (&part.loaded, part.end(), part.error_at) {
            (Some(loaded), Some(end), _) => Lookup::Ready(key, loaded.clone(), end),
            (_, _, Some(at)) if at <= now => {
                part.error_at = Some(now + ERROR_PAUSE);
                Lookup::Failed
            }
            // A fetch does not wait for a read-ahead part, because its consumer has just received records and will
            // fetch again soon.
            (_, _, error_at) => {
                let until = part.begun_at + FETCH_WAIT_MAX;
                Lookup::Pending(
                    (!part.is_ahead && error_at.is_none() && now < until).then_some(until),
                )
            }
        }
    }

    /// Records a read of a part. Returns true if the caller should now load the following parts. That happens once per
    /// part, as soon as the access pattern looks sequential.
    pub fn on_read(&mut self, key: PartKey, is_finished: bool) -> bool {
        let Some(part) = self.parts.get_mut(&key) else {
            return false;
        };
        part.reads = part.reads.saturating_add(1);
        part.is_finished = is_finished;
        let is_sequential = part.is_ahead || part.reads > 1 || is_finished;
        is_sequential && !std::mem::replace(&mut part.has_triggered_read_ahead, true)
    }

    /// Plans the load of the next read-ahead part. It checks up to `count` consecutive parts from `key` on, and picks
    /// the first that is not cached and begins below `end`. Returns that part's key, and how many parts remain to be
    /// read ahead after it.
    pub fn begin_ahead(
        &mut self,
        mut key: PartKey,
        count: u64,
        end: Offset,
        now: Instant,
    ) -> Option<(PartKey, u64)> {
        for left in (0..count).rev() {
            match self.covering(key) {
                _ if key.offset >= end => return None,
                // Stop if this part is only planned, because its end offset is not known yet. The load of that part
                // will continue the read-ahead.
                Some((_, part)) => key.offset = part.end()?,
                None => return self.begin(key, true, now).then_some((key, left)),
            }
        }
        None
    }

    /// The size for new parts, chosen so that the pool can hold the read-ahead of every partition that is being read.
    /// Parts shrink as more requests hang, so that even hundreds of hung requests leave memory for other reads.
    #[must_use]
    pub fn part_bytes(&self, now: Instant) -> u64 {
        let is_in_use = |part: &Part<T>| {
            !part.is_finished && !part.is_stalled(now) && now.since(part.used_at) < IDLE_MAX
        };
        let in_use = self.parts.iter().filter(|(_, part)| is_in_use(part));
        let streams: BTreeSet<_> = in_use.map(|(key, _)| key.stream).collect_btree();
        let share = (self.pool - self.stalled_bytes(now))
            / (PARTS_AHEAD + 1)
            / (streams.len() as u64).max(1);
        share.clamp(*PART_BYTES.start(), *PART_BYTES.end())
    }

    /// The memory held by hung requests, capped at the pool's size. This much may be used in addition to the pool.
    fn stalled_bytes(&self, now: Instant) -> u64 {
        let stalled = self.parts.values().filter(|part| part.is_stalled(now));
        stalled.map(|part| part.bytes).sum::<u64>().min(self.pool)
    }

    /// Reserves memory for a planned part, displacing other parts if necessary. Returns false if not enough memory can
    /// be freed now.
    pub fn admit(&mut self, key: PartKey, end: Offset, bytes: u64, now: Instant) -> bool {
        let bytes = bytes.max(CHARGE_MIN);
        let is_for_reader = !self.parts[&key].is_ahead;
        let stalled = self.stalled_bytes(now);
        while self.used > 0 && self.used + bytes > self.pool + stalled {
            let ranked = self.parts.iter().filter_map(|(key, part)| {
                Some((part.rank(now, is_for_reader)?, part.used_at, *key))
            });
            match ranked.min() {
                Some((_, _, victim)) => self.remove(victim),
                None => return false,
            }
        }
        let part = self
            .parts
            .get_mut(&key)
            .expect("a loading part is removed only by its own load");
        part.admitted = Some((end, now));
        part.bytes = bytes;
        self.used += bytes;
        true
    }

    /// Whether a reader has requested the part recently.
    #[must_use]
    pub fn is_wanted(&self, key: PartKey, now: Instant) -> bool {
        let part = &self.parts[&key];
        !part.is_ahead && now.since(part.used_at) < IDLE_MAX
    }

    /// Sets the time from which readers of the part get errors until it is loaded. With `None`, they get no errors.
    pub fn set_error_at(&mut self, key: PartKey, at: Option<Instant>) {
        self.parts.entry(key).and_modify(|part| part.error_at = at);
    }

    /// Records that the load of an admitted part has succeeded.
    pub fn on_loaded(&mut self, key: PartKey, loaded: T, now: Instant) {
        let part = self
            .parts
            .get_mut(&key)
            .expect("a loading part is removed only by its own load");
        part.loaded = Some(loaded);
        part.used_at = now;
        self.loads -= 1;
    }

    /// Drops a part, or ends its load.
    pub fn remove(&mut self, key: PartKey) {
        if let Some(part) = self.parts.remove(&key) {
            self.used -= part.bytes;
            self.loads -= usize::from(part.loaded.is_none());
        }
    }

    /// Frees the parts that no reader uses.
    pub fn expire(&mut self, now: Instant) {
        let is_unused = |part: &Part<T>| {
            let is_awaited = !part.is_finished && (!part.is_ahead || part.reads > 0);
            let limit = if is_awaited {
                UNFINISHED_IDLE_MAX
            } else {
                IDLE_MAX
            };
            part.loaded.is_some() && now.since(part.used_at) >= limit
        };
        let unused = self.parts.iter().filter(|(_, part)| is_unused(part));
        for key in unused.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(key);
        }
        self.check_invariants();
    }

    /// Panics unless the totals match the parts and are within their limits.
    pub fn check_invariants(&self) {
        let parts = || self.parts.values();
        assert_eq!(self.used, parts().map(|part| part.bytes).sum::<u64>());
        assert_eq!(
            self.loads,
            parts().filter(|part| part.loaded.is_none()).count()
        );
        let admitted = parts().filter(|part| part.admitted.is_some()).count();
        assert!(self.loads <= LOADS_MAX && (self.used <= 2 * self.pool || admitted == 1));
    }
}
