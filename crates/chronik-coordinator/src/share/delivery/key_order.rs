//! Key order (`chronik.share.order=key`): a record is delivered only after all earlier records with its key are
//! finished (I24).
//!
//! ```text
//! read keys ahead ─► index ─► unblocked and available: ready ─► read again, acquire ─► finished: unblocks the next
//! ```
//! The index is not stored. A new leader, or one that sees the order turned on, reads the keys of the unfinished
//! records again, from the first one on. A record is ready only once it is indexed, and so are all earlier ones then.
//!
//! The index has at most `share.partition.max.record.locks` records, plus the retried jobs. A key that is stuck stops
//! the partition only once its own records fill the index.
//!
//! Out of scope: a record that compaction or retention removes before it is indexed. Its key is unknown, so it holds up
//! no other record.

use std::collections::BTreeSet;
use std::ops::Range;

use chronik_types::Offset;

use super::{
    AcquireLimit, BlockingKey, Delivery, DeliverySettings, Demand, KeyIndex, KeyReads, PlannedRead,
    RecordKey, State,
};

/// While records are ready, more keys are read only if at least this fraction of the index is free. Otherwise each
/// finished record would cause a read.
const REFILL_DIVISOR: i64 = 8;

impl Delivery {
    /// Turns key order on or off, as the settings say. An index that is far above a lowered limit loses its last keys.
    pub fn configure(&mut self, settings: &DeliverySettings) {
        if settings.has_key_order != self.has_key_order() {
            self.keys = settings.has_key_order.then(KeyIndex::default);
        }
        if self.free_slots(settings) < -settings.locks_max / 4
            && let Some(keys) = &mut self.keys
        {
            keys.truncate(usize::try_from(settings.locks_max + self.retries).unwrap_or(0));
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

    /// Adds the keys that a read has found, as far as the index has room. The read has examined the ascending ranges of
    /// `examined`: an offset in them without an entry in `records` has nothing to deliver.
    pub fn index_keys(
        &mut self,
        examined: &[Range<i64>],
        records: &[RecordKey],
        settings: &DeliverySettings,
    ) {
        while self.has_key_order() {
            let at = self.first_unindexed();
            if let Some(keys) = &mut self.keys {
                keys.complete_below = at;
            }
            let range = examined.get(examined.partition_point(|range| range.end <= at));
            let Some(range) =
                range.filter(|range| range.start <= at && self.free_slots(settings) > 0)
            else {
                break;
            };
            match records.get(records.partition_point(|record| record.offset < at)) {
                Some(record) if record.offset == at => {
                    self.extend(at + 1, 0, State::Available);
                    if let Some(keys) = &mut self.keys {
                        keys.push(*record);
                    }
                }
                next => {
                    self.skip_missing(at..next.map_or(range.end, |next| next.offset.min(range.end)))
                }
            }
        }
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
        let first_ready = self.ready().next().filter(|offset| *offset < log_end);
        let unindexed = self.first_unindexed();
        let free = self.free_slots(settings);
        let wants_keys = match demand.key_reads {
            KeyReads::Ahead => first_ready.is_none() || free >= settings.locks_max / REFILL_DIVISOR,
            KeyReads::IfNothingIsReady => first_ready.is_none(),
            KeyReads::None => false,
        };
        if wants_keys && free > 0 && unindexed < log_end {
            let in_window = self.unindexed().map(|offset| offset..offset + 1);
            let candidates = in_window.chain(Some(self.end..i64::MAX));
            return PlannedRead::of(candidates, (free, demand.offsets_max), log_end, None);
        }
        let records = demand.limit.records.min(self.fair_share(demand.fetches));
        let limit = AcquireLimit {
            records,
            is_exact: true,
        };
        let ready = self.ready().map(|offset| offset..offset + 1);
        PlannedRead::of(ready, (records, demand.offsets_max), log_end, Some(limit))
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
    ///
    /// A record waits until the previous record with its key is finished, even within one fetch. A member that held
    /// both could accept the second and release the first.
    fn ready(&self) -> impl Iterator<Item = i64> {
        self.unblocked(i64::MIN..i64::MAX).filter(|offset| {
            let run = self.runs.range(..=offset).next_back();
            run.is_some_and(|(_, run)| run.state == State::Available)
        })
    }

    pub(super) fn unblocked(&self, offsets: Range<i64>) -> impl Iterator<Item = i64> {
        self.keys
            .iter()
            .flat_map(move |keys| keys.unblocked.range(offsets.clone()).copied())
    }

    fn free_slots(&self, settings: &DeliverySettings) -> i64 {
        settings.locks_max + self.retries
            - i64::try_from(self.indexed_records()).unwrap_or(i64::MAX)
    }

    /// The first offset that is neither indexed nor finished. It may be the end of the window.
    fn first_unindexed(&self) -> i64 {
        self.unindexed().next().unwrap_or(self.end)
    }

    /// The unfinished offsets of the window that are not in the index.
    fn unindexed(&self) -> impl Iterator<Item = i64> {
        self.keys.iter().flat_map(|keys| {
            self.unfinished(keys.complete_below..i64::MAX)
                .filter(|offset| !keys.contains(*offset))
        })
    }

    /// Finishes the available offsets of a range in which the log has nothing to deliver. No unindexed record may come
    /// before the range.
    pub(super) fn skip_missing(&mut self, offsets: Range<i64>) {
        self.skip(offsets.clone());
        // Compaction or retention has removed these records while they were acquired or waiting. Their keys are
        // unknown, but they must be indexed, or they would never be ready and the start would not advance.
        let removed: Vec<i64> = self
            .unindexed()
            .take_while(|offset| *offset < offsets.end)
            .collect();
        if let Some(keys) = &mut self.keys {
            for offset in removed {
                keys.push(RecordKey { offset, hash: None });
            }
        }
    }

    /// Only a broken variant does this.
    pub(super) fn unblock_successors_of_released(&mut self) {
        for (&first, run) in &self.runs {
            if let (State::Available | State::Waiting { .. }, 1.., Some(keys)) =
                (&run.state, run.count, &mut self.keys)
            {
                keys.unblock_successor(first);
            }
        }
    }

    pub(super) fn check_key_index(&self) {
        if let Some(keys) = &self.keys {
            let is_unfinished = |offset: i64| self.unfinished(offset..offset + 1).next().is_some();
            assert!(
                keys.offsets().all(is_unfinished)
                    && self
                        .unfinished(i64::MIN..keys.complete_below)
                        .all(|offset| keys.contains(offset)),
                "the key index differs from the unfinished records below {}",
                keys.complete_below
            );
        }
    }
}
