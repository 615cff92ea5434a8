//! Key order (`chronik.share.order=key`): a record is delivered only after all earlier records with its key are
//! finished (I24).
//!
//! ```text
//! read keys ahead ─► index ─► unblocked and available: ready ─► read again, acquire ─► finished: unblocks the next
//! ```
//! The index is not stored. A new leader, or one that sees the order turned on, reads the keys of the unfinished
//! records again, from the first one on. A record is ready only once it is indexed, and so are all earlier ones then.
//!
//! The index has at most `share.partition.max.record.locks` records. Finished records do not count, so a key that is
//! stuck stops the partition only once its own records fill the index.
//!
//! Out of scope: a record that compaction or retention removes before it is indexed. Its key is unknown, so it holds up
//! no other record.

use std::collections::BTreeSet;
use std::ops::Range;

use chronik_types::Offset;
use chronik_variants::BrokenVariant;

use super::{
    AcquireLimit, BlockingKey, Delivery, DeliverySettings, Demand, KeyIndex, KeyReads, PlannedRead,
    RecordKey, State,
};

/// While records are ready, more keys are read only if at least this fraction of the index is free. Otherwise each
/// finished record would cause a read.
const REFILL_DIVISOR: i64 = 8;

impl Delivery {
    /// Turns key order on or off, as the settings say. An index that is far above a lowered limit is built again.
    pub fn configure(&mut self, settings: &DeliverySettings) {
        let is_oversized = self.free_slots(settings) < -settings.locks_max / 4;
        if settings.has_key_order != self.has_key_order() || is_oversized {
            self.keys = settings.has_key_order.then(KeyIndex::default);
            self.normalize();
        }
    }

    /// Whether the records are delivered in key order.
    pub const fn has_key_order(&self) -> bool {
        self.keys.is_some()
    }

    /// The number of unfinished records whose keys are known.
    pub fn indexed_records(&self) -> usize {
        self.keys.as_ref().map_or(0, KeyIndex::len)
    }

    /// Adds the keys that a read of `offsets` has found, in ascending order, but at most `records_max`. Offsets without
    /// an entry in `records` have nothing to deliver.
    pub fn index_keys(&mut self, offsets: Range<i64>, records: &[RecordKey], records_max: i64) {
        let mut at = self.first_unindexed();
        // The index may have been dropped or replaced during the read.
        if !self.has_key_order() || !offsets.contains(&at) {
            return;
        }
        let mut end = offsets.end;
        let mut added = 0;
        for record in &records[records.partition_point(|record| record.offset < at)..] {
            if added >= records_max {
                end = record.offset;
                break;
            }
            self.skip_missing(at..record.offset);
            at = record.offset + 1;
            self.extend(at, 0, State::Available);
            if self.unfinished(record.offset..at).next().is_some()
                && let Some(keys) = &mut self.keys
            {
                keys.push(*record);
                added += 1;
            }
        }
        self.skip_missing(at..end);
        self.normalize();
    }

    /// Returns the most frequent key of a full index if it keeps later records waiting: because it has half of the
    /// index, or because it fails while a few keys have most of it.
    pub fn blocking_key(
        &self,
        log_end: Offset,
        settings: &DeliverySettings,
    ) -> Option<BlockingKey> {
        let keys = self.keys.as_ref()?;
        let is_full = self.free_slots(settings) <= settings.locks_max / REFILL_DIVISOR;
        if !is_full || self.first_unindexed() >= log_end.get() {
            return None;
        }
        let key = keys.most_frequent_key()?;
        let (_, run) = self.runs.range(..=key.offset).next_back()?;
        let has_failed = run.count > i16::from(matches!(run.state, State::Acquired { .. }));
        let is_stalled =
            keys.unblocked.len() <= keys.len() / 4 && self.next_offset(settings).is_none();
        (key.records >= settings.locks_max / 2 || (has_failed && is_stalled)).then_some(key)
    }

    /// [`Self::next_offset`] with key order.
    pub(super) fn next_offset_in_key_order(&self, settings: &DeliverySettings) -> Option<i64> {
        let unindexed = || (self.free_slots(settings) > 0).then(|| self.first_unindexed());
        self.ready().next().or_else(unindexed)
    }

    /// [`Self::plan_read`] with key order.
    pub(super) fn plan_read_in_key_order(
        &self,
        log_end: i64,
        demand: Demand,
        settings: &DeliverySettings,
    ) -> Option<PlannedRead> {
        let mut ready = self
            .ready()
            .take_while(|offset| *offset < log_end)
            .peekable();
        let first_ready = ready.peek().copied();
        let unindexed = self.first_unindexed();
        let free = self.free_slots(settings);
        let wants_keys = match demand.key_reads {
            KeyReads::Ahead => first_ready.is_none() || free >= settings.locks_max / REFILL_DIVISOR,
            KeyReads::IfNothingIsReady => first_ready.is_none(),
            KeyReads::None => false,
        };
        if wants_keys && free > 0 && unindexed < log_end {
            return Some(PlannedRead {
                from: Offset::new(unindexed),
                offsets: free.min(log_end - unindexed),
                limit: None,
            });
        }
        let first = first_ready?;
        let records = demand.limit.records.min(self.fair_share(demand.fetches));
        let wanted = ready.take(usize::try_from(records).unwrap_or(0));
        let last = wanted
            .take_while(|offset| offset - first < demand.offsets_max)
            .last();
        Some(PlannedRead {
            from: Offset::new(first),
            offsets: last.unwrap_or(first) + 1 - first,
            limit: Some(AcquireLimit {
                records,
                is_exact: true,
            }),
        })
    }

    /// Divides the keys among the members that fetch or hold records. A client requests 500 records by default, so two
    /// members would otherwise hold a thousand keys while all others wait.
    fn fair_share(&self, fetches: usize) -> i64 {
        let holders = self.runs.values().filter_map(|run| match &run.state {
            State::Acquired { member, .. } => Some(member),
            _ => None,
        });
        let members = fetches.max(1) + holders.collect::<BTreeSet<_>>().len();
        let unblocked = self.keys.as_ref().map_or(0, |keys| keys.unblocked.len());
        i64::try_from(unblocked.div_ceil(members)).unwrap_or(i64::MAX)
    }

    /// The available records that wait for no other record, in ascending order.
    fn ready(&self) -> impl Iterator<Item = i64> {
        let available = self
            .runs
            .iter()
            .filter(|(_, run)| run.state == State::Available);
        available.flat_map(|(first, run)| self.unblocked(*first..run.end))
    }

    pub(super) fn unblocked(&self, offsets: Range<i64>) -> impl Iterator<Item = i64> {
        self.keys
            .iter()
            .flat_map(move |keys| keys.unblocked.range(offsets.clone()).copied())
    }

    fn free_slots(&self, settings: &DeliverySettings) -> i64 {
        settings.locks_max - i64::try_from(self.indexed_records()).unwrap_or(i64::MAX)
    }

    /// The first offset that is neither indexed nor finished. It may be the end of the window.
    fn first_unindexed(&self) -> i64 {
        let indexed_end = self.keys.as_ref().map_or(self.start, |keys| keys.end);
        self.unfinished(indexed_end..i64::MAX)
            .next()
            .unwrap_or_else(|| self.end())
    }

    /// The unfinished offsets of the window that lie in a range.
    fn unfinished(&self, Range { start, end }: Range<i64>) -> impl Iterator<Item = i64> {
        let first_run = self
            .runs
            .range(..=start)
            .next_back()
            .map_or(start, |(first, _)| *first);
        let runs = self
            .runs
            .range(first_run..)
            .take_while(move |(first, _)| **first < end);
        let runs = runs.filter(|(_, run)| !run.is_finished());
        runs.flat_map(move |(first, run)| start.max(*first)..end.min(run.end))
    }

    /// Archives the available offsets of a range in which the log has nothing to deliver. No unindexed record may come
    /// before the range.
    pub(super) fn skip_missing(&mut self, offsets: Range<i64>) {
        self.skip(offsets.clone());
        let Some(indexed_end) = self.keys.as_ref().map(|keys| keys.end) else {
            return;
        };
        // Compaction or retention has removed these records while they were acquired or waiting. Their keys are
        // unknown, but they must be indexed, or they would never be ready and the start would not advance.
        let removed: Vec<i64> = self
            .unfinished(offsets.start.max(indexed_end)..offsets.end)
            .collect();
        if let Some(keys) = &mut self.keys {
            for offset in removed {
                keys.push(RecordKey::new(offset, None));
            }
        }
    }

    /// Removes the newly finished records from the index. Their runs all get the same state and count, so that they
    /// merge: the window behind a stuck key can span millions of offsets.
    pub(super) fn unindex_finished(&mut self) {
        let Some(keys) = &mut self.keys else {
            return;
        };
        for (&first, run) in &mut self.runs {
            match run.state {
                State::Acknowledged | State::Archived => {
                    keys.remove(first..run.end);
                    run.state = State::Finished;
                    run.count = 0;
                }
                State::Available | State::Waiting { .. }
                    if run.count > 0 && BrokenVariant::ReleaseFreesKey.is_active() =>
                {
                    keys.unblock_successor(first);
                }
                _ => {}
            }
        }
    }

    pub(super) fn check_key_index(&self) {
        if let Some(keys) = &self.keys {
            assert!(
                keys.offsets().eq(self.unfinished(self.start..keys.end)),
                "the key index differs from the unfinished records below {}",
                keys.end
            );
        }
    }
}
