//! The producers of one log: their epochs, their last five batches and their open transactions.
//!
//! Maintains I7: each sequence is stored once and in order. A retry of one of the last five batches gets the offsets of
//! the original batch; any other batch must follow the last one. A producer without state may start at any sequence, as
//! in Kafka, because its state may have expired, or its topic may have been recreated.
//!
//! The map is copy-on-write, so cloning it under the log's lock is cheap. Code that reads all producers takes a clone,
//! and reads it without the lock.
//!
//! - `verification`: the rules for transactional batches and markers.
//! - `unstable`: the last stable offset.
//! - `snapshot`: the file format.
//! - `last_batches`: the batches that compaction keeps.

mod last_batches;
mod snapshot;
mod unstable;
mod verification;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use chronik_types::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, TransactionResult};
use chronik_variants::BrokenVariant;
use imbl::OrdMap;

use crate::batch::Header;
use crate::error::AppendError;
use crate::transactions::{AbortedTransaction, ControlRecord};

pub(crate) use last_batches::LastBatches;
pub(crate) use snapshot::is_torn;
pub(crate) use snapshot::{Snapshot, decode, encode, encoded_bytes_min, file_name};
use unstable::{Ended, UnstableTransactions};
pub use verification::{TransactionalWrite, VerificationGuard};

/// Batches remembered per producer: Kafka's clients have at most five in flight.
const BATCHES_MAX: usize = 5;

/// The number of producers that one call of `Producers::expire` examines.
const EXPIRY_STEP: usize = 8192;

/// One remembered batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BatchMark {
    pub(crate) first_sequence: Sequence,
    pub(crate) last_sequence: Sequence,
    pub(crate) base_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) timestamp: i64,
}

/// The state of one producer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Producer {
    pub(crate) epoch: ProducerEpoch,
    pub(crate) batches: VecDeque<BatchMark>,
    pub(crate) last_timestamp: i64,
    /// When this node last appended a batch of the producer, in wall-clock milliseconds. Record timestamps are
    /// arbitrary, so they do not show whether the producer is still active.
    pub(crate) seen: i64,
    pub(crate) coordinator_epoch: i32,
    pub(crate) txn_first_offset: Option<Offset>,
    /// The ordinal number of the producer's last transaction marker. A log numbers its markers in the order in which
    /// they are appended; see [`Producers::markers`].
    last_marker: u64,
    /// The producer's verification guards are invalid if they were taken before the marker with this number.
    guards_from: u64,
    /// The offset of the producer's last marker. A snapshot does not store it.
    last_marker_offset: Option<Offset>,
}

/// One producer as DescribeProducers shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ActiveProducer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer's latest epoch.
    pub epoch: ProducerEpoch,
    /// The last sequence stored; `None` if the producer has only markers.
    pub last_sequence: Option<Sequence>,
    /// The timestamp of the producer's last batch.
    pub last_timestamp: Timestamp,
    /// The epoch of the coordinator that wrote the producer's last marker.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of the producer's open transaction.
    pub txn_first_offset: Option<Offset>,
}

/// How a batch relates to the earlier batches of the same producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Relation {
    /// The batch is next in sequence.
    Next,
    /// The batch is already in the log.
    Duplicate(BatchMark),
}

/// The producers of one log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Producers {
    by_id: OrdMap<ProducerId, Arc<Producer>>,
    /// The sum of [`Producer::snapshot_entries`].
    snapshot_entries: usize,
    /// Invariant: the open transactions here are exactly the open transactions in `by_id`.
    unstable: UnstableTransactions,
    /// The number of transaction markers appended so far. A verification guard records this count, so that a marker
    /// appended after the guard was taken can be detected. The count is kept only in memory.
    markers: u64,
    /// The highest marker number among the producers whose state was removed.
    last_forgotten_marker: u64,
    /// A lower bound of `Producer::seen` over all producers. The bound lets most expiry checks skip the scan. While a
    /// check is in progress, the bound covers only the producers with an id below `expiry_cursor`, which are already
    /// scanned.
    seen_min: i64,
    /// The producer id at which an unfinished expiry check continues.
    expiry_cursor: Option<ProducerId>,
}

impl Producers {
    /// Decides whether a client's batch may be appended.
    pub(crate) fn check(
        &self,
        header: &Header,
        guard: Option<VerificationGuard>,
    ) -> Result<Relation, AppendError> {
        let batch = match header.producer {
            _ if header.is_control() => return Err(AppendError::Malformed),
            None if header.is_transactional() => return Err(AppendError::Malformed),
            None => return Ok(Relation::Next),
            Some(batch) => batch,
        };
        let known = self.check_epoch(batch.id, batch.epoch)?;
        let is_checked = !BrokenVariant::NoDuplicateCheck.is_active();
        let Some((known, first)) = known.zip(batch.first_sequence).filter(|_| is_checked) else {
            self.check_transaction(header, batch, guard)?;
            return Ok(Relation::Next);
        };
        let last = first.plus(header.last_offset_delta);
        let mut batches = known.batches.iter().filter(|_| batch.epoch == known.epoch);
        let is_same =
            |mark: &&BatchMark| (mark.first_sequence, mark.last_sequence) == (first, last);
        if let Some(mark) = batches.clone().find(is_same) {
            return Ok(Relation::Duplicate(*mark));
        }
        self.check_transaction(header, batch, guard)?;
        // The first batch of an epoch must start at sequence 0, even if the log already has a marker with that epoch.
        let previous = batches.next_back();
        let expected = previous.map_or_else(|| Sequence::new(0), |mark| mark.last_sequence.plus(1));
        if first != expected {
            return Err(AppendError::OutOfOrderSequence {
                producer_id: batch.id,
                expected,
                got: first,
            });
        }
        Ok(Relation::Next)
    }

    /// Returns the state of a producer, or an error if the producer has already written with a newer epoch.
    fn check_epoch(
        &self,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<Option<&Producer>, AppendError> {
        match self.by_id.get(&producer_id) {
            Some(known) if epoch < known.epoch => Err(AppendError::InvalidProducerEpoch {
                producer_id,
                current: known.epoch,
                got: epoch,
            }),
            known => Ok(known.map(Arc::as_ref)),
        }
    }

    pub(crate) fn last_among(&self, ids: Range<ProducerId>) -> Option<ProducerId> {
        self.by_id.range(ids).next_back().map(|(id, _)| *id)
    }

    /// Whether a producer's last batch lies before `offset`.
    pub(crate) fn last_wrote_before(&self, id: ProducerId, offset: Option<Offset>) -> bool {
        let last = || self.by_id.get(&id)?.batches.iter().next_back().copied();
        offset.is_some_and(|offset| last().is_some_and(|last| last.last_offset < offset))
    }

    pub(crate) fn contains(&self, id: ProducerId) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Updates the state for a batch appended at `now`, and returns the transaction that the batch aborts, if any. A
    /// follower calls this without checking the batch first.
    pub(crate) fn note(
        &mut self,
        header: &Header,
        control: Option<ControlRecord>,
        now: i64,
    ) -> Option<AbortedTransaction> {
        let id = header.producer?.id;
        let before = self.snapshot_entries_of(id);
        let aborted = self.note_batch(header, control, now);
        self.snapshot_entries = self.snapshot_entries - before + self.snapshot_entries_of(id);
        aborted
    }

    fn snapshot_entries_of(&self, id: ProducerId) -> usize {
        let known = self.by_id.get(&id);
        known.map_or(0, |known| known.snapshot_entries())
    }

    fn count_snapshot_entries(&mut self) {
        let all = self.by_id.values();
        self.snapshot_entries = all.map(|known| known.snapshot_entries()).sum();
    }

    fn note_batch(
        &mut self,
        header: &Header,
        control: Option<ControlRecord>,
        now: i64,
    ) -> Option<AbortedTransaction> {
        let batch = header.producer?;
        let new = || Producer {
            epoch: batch.epoch,
            batches: VecDeque::new(),
            last_timestamp: header.max_timestamp,
            seen: now,
            coordinator_epoch: -1,
            txn_first_offset: None,
            last_marker: 0,
            guards_from: 0,
            last_marker_offset: None,
        };
        let entry = self.by_id.entry(batch.id);
        let known = Arc::make_mut(entry.or_insert_with(|| Arc::new(new())));
        if known.epoch != batch.epoch {
            known.epoch = batch.epoch;
            known.batches.clear();
        }
        known.last_timestamp = header.max_timestamp;
        known.seen = now;
        self.seen_min = self.seen_min.min(now);
        if header.is_control() {
            self.markers += 1;
            known.last_marker = self.markers;
            known.guards_from = self.markers;
            known.last_marker_offset = Some(header.last_offset());
            if let Some(control) = control.filter(|control| control.coordinator_epoch >= 0) {
                known.coordinator_epoch = control.coordinator_epoch;
            }
            let ended = Ended {
                first_offset: known.txn_first_offset.take()?,
                marker_offset: header.last_offset(),
            };
            self.unstable.end(batch.id, ended);
            let oldest_open = self.first_open_transaction();
            return (control?.result == TransactionResult::Abort).then(|| AbortedTransaction {
                producer_id: batch.id,
                first_offset: ended.first_offset,
                last_offset: ended.marker_offset,
                last_stable_offset: oldest_open.unwrap_or_else(|| header.next_offset()),
            });
        }
        if let Some(first_sequence) = batch.first_sequence {
            if known.batches.len() == BATCHES_MAX {
                known.batches.pop_front();
            }
            // In a large producer state, most producers have written only one batch, so no spare capacity is allocated.
            known.batches.reserve_exact(1);
            known.batches.push_back(BatchMark {
                first_sequence,
                last_sequence: first_sequence.plus(header.last_offset_delta),
                base_offset: header.base_offset,
                last_offset: header.last_offset(),
                timestamp: header.max_timestamp,
            });
        }
        // A batch that compaction has emptied does not open a transaction. Another replica may already have removed the
        // transaction's marker, and the transaction would then never end.
        if header.is_transactional() && header.count > 0 && known.txn_first_offset.is_none() {
            known.txn_first_offset = Some(header.base_offset);
            self.unstable.begin(batch.id, header.base_offset);
        }
        None
    }

    /// Sets the last write time of every producer to `time`. Used for a snapshot that does not store those times.
    pub(crate) fn set_all_last_seen(&mut self, time: i64) {
        self.update(|_| true, |known| known.seen = time);
        self.seen_min = time;
    }

    /// Lowers the last write times that lie in the future to `now`. Used after a snapshot is loaded.
    pub(crate) fn clamp_last_seen(&mut self, now: i64) {
        self.update(|known| known.seen > now, |known| known.seen = now);
        self.seen_min = self.seen_min.min(now);
    }

    /// Runs one step of an expiry check. The check removes the producers that have been idle since `oldest` and have no
    /// open transaction. Returns whether the check is complete.
    pub(crate) fn expire(&mut self, oldest: i64) -> bool {
        let from = match self.expiry_cursor.take() {
            Some(cursor) => cursor,
            None if oldest <= self.seen_min => return true,
            None => {
                self.seen_min = i64::MAX;
                ProducerId::new(i64::MIN)
            }
        };
        let mut expired = Vec::new();
        for (index, (id, known)) in self.by_id.range(from..).enumerate() {
            if index == EXPIRY_STEP {
                self.expiry_cursor = Some(*id);
                break;
            }
            if known.txn_first_offset.is_some() || known.seen >= oldest {
                self.seen_min = self.seen_min.min(known.seen);
            } else {
                self.last_forgotten_marker = self.last_forgotten_marker.max(known.last_marker);
                self.snapshot_entries -= known.snapshot_entries();
                expired.push(*id);
            }
        }
        for id in expired {
            self.by_id.remove(&id);
        }
        self.expiry_cursor.is_none()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    fn get_mut(&mut self, id: ProducerId) -> Option<&mut Producer> {
        self.by_id.get_mut(&id).map(Arc::make_mut)
    }

    /// Changes the producers for which `applies` holds.
    fn update(&mut self, applies: impl Fn(&Producer) -> bool, change: impl Fn(&mut Producer)) {
        let matching = self.by_id.iter().filter(|(_, known)| applies(known));
        for id in matching.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.get_mut(id).into_iter().for_each(&change);
        }
        self.count_snapshot_entries();
    }

    /// Replaces the whole producer state with `other`, which was built from different log contents. This invalidates
    /// every verification guard.
    pub(crate) fn replace(&mut self, other: Self) {
        let markers = self.markers.max(other.markers) + 1;
        *self = Self {
            markers,
            last_forgotten_marker: markers,
            ..other
        };
    }

    /// Replaces the open transactions with the transactions that a replay of the whole log found. The replay cannot see
    /// batches that retention or compaction has removed. Each producer therefore keeps the rest of its state, unless
    /// the replay found a newer epoch for that producer.
    pub(crate) fn adopt_transactions(&mut self, replayed: Self) {
        let is_open = |known: &Producer| known.txn_first_offset.is_some();
        self.update(is_open, |known| known.txn_first_offset = None);
        for (id, found) in replayed.by_id {
            let mut found = Arc::unwrap_or_clone(found);
            match self.get_mut(id) {
                Some(known) if known.epoch >= found.epoch => {
                    known.txn_first_offset = found.txn_first_offset;
                }
                None if found.txn_first_offset.is_none() => {}
                known => {
                    let numbers = known.map(|known| (known.last_marker, known.guards_from));
                    (found.last_marker, found.guards_from) = numbers.unwrap_or_default();
                    self.by_id.insert(id, Arc::new(found));
                }
            }
        }
        self.count_snapshot_entries();
        self.unstable = replayed.unstable;
        self.seen_min = self.seen_min.min(replayed.seen_min);
    }

    /// The first offset of the oldest open transaction.
    pub(crate) fn first_open_transaction(&self) -> Option<Offset> {
        self.unstable.open().next().map(|(first, _)| first)
    }

    /// Whether an open transaction has a producer that has been idle since `time`.
    pub(crate) fn has_transaction_idle_since(&self, time: i64) -> bool {
        let mut open = self.unstable.open();
        open.any(|(_, id)| self.by_id.get(&id).is_some_and(|known| known.seen < time))
    }

    /// Returns the last stable offset, which is exclusive: every transaction below it has a marker below the high
    /// watermark.
    pub(crate) fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.unstable.last_stable_offset(high_watermark)
    }

    /// Forgets the transactions whose markers are below the high watermark.
    pub(crate) fn release(&mut self, high_watermark: Offset) {
        self.unstable.release(high_watermark);
    }

    /// Returns the last batch of each producer, which compaction keeps. If a producer has no batch with a sequence, as
    /// in `__consumer_offsets`, its last marker counts as its last batch.
    pub(crate) fn last_batches(&self) -> LastBatches {
        LastBatches::of(self)
    }

    /// Returns the offset of one producer's last batch, as [`Self::last_batches`] defines it.
    pub(crate) fn last_offset(&self, id: ProducerId) -> Option<Offset> {
        self.by_id.get(&id)?.last_offset().copied()
    }

    pub(crate) fn describe(&self) -> Vec<ActiveProducer> {
        let all = self.by_id.iter();
        all.map(|(id, known)| known.describe(*id)).collect()
    }

    pub(crate) fn any_has_marker(&self) -> bool {
        self.by_id
            .values()
            .any(|known| known.coordinator_epoch >= 0 || known.last_marker_offset.is_some())
    }

    /// The producers with an open transaction, oldest transaction first.
    pub(crate) fn describe_open(&self) -> Vec<ActiveProducer> {
        let open = self.unstable.open();
        open.filter_map(|(_, id)| Some(self.by_id.get(&id)?.describe(id)))
            .collect()
    }
}

impl Producer {
    fn last_offset(&self) -> Option<&Offset> {
        let data = self.batches.back().map(|mark| &mark.last_offset);
        data.or(self.last_marker_offset.as_ref())
    }

    fn describe(&self, id: ProducerId) -> ActiveProducer {
        ActiveProducer {
            id,
            epoch: self.epoch,
            last_sequence: self.batches.back().map(|mark| mark.last_sequence),
            last_timestamp: Timestamp::from_millis(self.last_timestamp),
            coordinator_epoch: (self.coordinator_epoch >= 0).then_some(self.coordinator_epoch),
            txn_first_offset: self.txn_first_offset,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BatchProducer;
    use chronik_types::LeaderEpoch;

    pub(super) fn header(epoch: i16, sequence: i32, count: i32, base: i64) -> Header {
        Header {
            base_offset: Offset::new(base),
            size: 100,
            leader_epoch: LeaderEpoch::new(0),
            crc: 0,
            attributes: 0,
            last_offset_delta: count - 1,
            base_timestamp: 0,
            max_timestamp: 5,
            producer: Some(BatchProducer {
                id: ProducerId::new(9),
                epoch: ProducerEpoch::new(epoch),
                first_sequence: Some(Sequence::new(sequence)),
            }),
            count,
        }
    }

    fn append(producers: &mut Producers, header: &Header) -> Relation {
        let relation = producers.check(header, None).unwrap();
        if relation == Relation::Next {
            producers.note(header, None, 0);
        }
        relation
    }

    #[test]
    fn a_retry_of_one_of_the_last_five_batches_gets_its_original_offsets() {
        let mut producers = Producers::default();
        for n in 0..6 {
            assert_eq!(
                append(&mut producers, &header(0, n * 10, 10, i64::from(n) * 10)),
                Relation::Next
            );
        }
        let Relation::Duplicate(mark) = append(&mut producers, &header(0, 10, 10, 99)) else {
            panic!("the second of six batches is remembered");
        };
        assert_eq!(mark.base_offset, Offset::new(10));
        assert!(matches!(
            producers.check(&header(0, 0, 10, 99), None),
            Err(AppendError::OutOfOrderSequence { .. })
        ));
    }

    #[test]
    fn a_producer_without_state_starts_at_any_sequence() {
        let mut producers = Producers::default();
        assert_eq!(append(&mut producers, &header(0, 3, 1, 0)), Relation::Next);
        producers.expire(1);
        assert_eq!(append(&mut producers, &header(0, 9, 1, 1)), Relation::Next);
    }

    #[test]
    fn a_gap_an_old_epoch_and_a_new_epoch_not_at_zero_are_refused() {
        let mut producers = Producers::default();
        append(&mut producers, &header(2, 0, 3, 0));
        assert!(matches!(
            producers.check(&header(2, 4, 1, 3), None),
            Err(AppendError::OutOfOrderSequence { .. })
        ));
        assert!(matches!(
            producers.check(&header(1, 3, 1, 3), None),
            Err(AppendError::InvalidProducerEpoch { .. })
        ));
        assert!(producers.check(&header(3, 3, 1, 3), None).is_err());
        assert!(producers.check(&header(3, 0, 1, 3), None).is_ok());
    }

    #[test]
    fn sequences_wrap_to_zero_after_i32_max() {
        let mut producers = Producers::default();
        producers.note(&header(0, i32::MAX - 1, 3, 0), None, 0);
        assert_eq!(append(&mut producers, &header(0, 1, 1, 3)), Relation::Next);
    }

    #[test]
    fn expiry_reads_a_bounded_number_of_producers_per_step_and_leaves_a_copy_unchanged() {
        let mut producers = Producers::default();
        for id in 0..EXPIRY_STEP as i64 + 10 {
            let mut header = header(0, 0, 1, id);
            header.producer.as_mut().unwrap().id = ProducerId::new(id);
            producers.note(&header, None, id % 2);
        }
        let copy = producers.clone();
        assert!(!producers.expire(1));
        assert_eq!(producers.len(), EXPIRY_STEP / 2 + 10);
        assert!(producers.expire(1));
        assert_eq!(producers.len(), EXPIRY_STEP / 2 + 5);
        assert!(producers.expire(2) && producers.is_empty());
        assert_eq!(copy.describe().len(), EXPIRY_STEP + 10);
    }

    #[test]
    fn idle_producers_expire_unless_a_transaction_is_open() {
        let mut producers = Producers::default();
        producers.note(&header(0, 0, 1, 0), None, 5);
        producers.expire(5);
        assert_eq!(producers.describe().len(), 1);
        let mut open = header(0, 1, 1, 1);
        open.attributes = 0x10;
        producers.note(&open, None, 5);
        producers.expire(6);
        assert_eq!(producers.first_open_transaction(), Some(Offset::new(1)));
    }
}
