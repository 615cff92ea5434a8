//! One log with transactional producers, and a consumer that reads it as Kafka's clients do.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_log::{
    AppendAsLeader, AppendError, Appended, ControlRecord, LogConfig, LogManager, LogManagerOptions,
    PartitionLog, TransactionalWrite, VerificationGuard,
};
use chronik_protocol::{BatchBuilder, BatchHeader, BatchIter, Codec, ProducerStamp};
use chronik_types::{
    Durability, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, TransactionMarker,
    TransactionResult, TransactionVersion,
};

use crate::compact::{Records, keyed, manual_cleaner, records_of};
use crate::support::*;

pub(super) const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);
/// The value of every record whose transaction aborts.
const ABORTED: &str = "aborted";

/// Returns a configuration in which a segment holds about 130 single-record transactions.
pub(super) fn small_segments() -> LogConfig {
    LogConfig {
        segment_bytes: 22_000,
        ..LogConfig::default()
    }
}

pub(super) fn file(base: i64, suffix: &str) -> PathBuf {
    Path::new(DIR).join(format!("t-0/{base:020}.{suffix}"))
}

pub(super) fn write(id: i64, epoch: i16, version: TransactionVersion) -> TransactionalWrite {
    TransactionalWrite {
        producer_id: ProducerId::new(id),
        producer_epoch: ProducerEpoch::new(epoch),
        version,
    }
}

pub(super) fn marker(
    id: i64,
    epoch: i16,
    result: TransactionResult,
    version: TransactionVersion,
) -> TransactionMarker {
    TransactionMarker {
        producer_id: ProducerId::new(id),
        producer_epoch: ProducerEpoch::new(epoch),
        coordinator_epoch: 9,
        result,
        version,
        decided_at: None,
    }
}

pub(super) struct Node {
    pub(super) world: SimWorld,
    pub(super) manager: LogManager,
    pub(super) log: Arc<PartitionLog>,
}

impl Node {
    pub(super) async fn new(config: LogConfig) -> Self {
        Self::with_options(config, manual_cleaner()).await
    }

    pub(super) async fn with_options(config: LogConfig, options: LogManagerOptions) -> Self {
        Self::open(SimWorld::new(), Durability::QuorumFsync, config, options).await
    }

    pub(super) async fn open(
        world: SimWorld,
        durability: Durability,
        config: LogConfig,
        options: LogManagerOptions,
    ) -> Self {
        let (manager, report) = world.open_with(options).await;
        assert_eq!(report.offline, []);
        let create = || manager.create(key("t", 0), durability, config.clone());
        let log = manager.all().pop().unwrap_or_else(|| create().unwrap());
        log.set_config(config);
        Self {
            world,
            manager,
            log,
        }
    }

    pub(super) async fn restart(self) -> Self {
        self.restart_after(|_| {}).await
    }

    /// Stops cleanly, changes the files, and starts again.
    pub(super) async fn restart_after(self, change: impl FnOnce(&SimWorld)) -> Self {
        self.manager.close().await.unwrap();
        change(&self.world);
        let durability = self.log.durability();
        let config = self.log.config();
        Self::open(self.world, durability, config, manual_cleaner()).await
    }

    pub(super) fn rebuilds(&self) -> u64 {
        self.manager.integrity_stats().indexes_rebuilt
    }

    pub(super) async fn compact(&self) {
        self.manager.checkpoint().await.unwrap();
        crate::compact::clean(&self.manager).await.unwrap();
    }

    pub(super) fn guard(
        &self,
        id: i64,
        epoch: i16,
        version: TransactionVersion,
    ) -> Option<VerificationGuard> {
        let write = write(id, epoch, version);
        self.log.begin_verification(write).unwrap()
    }

    pub(super) fn send(
        &self,
        producer: Producer,
        guard: Option<VerificationGuard>,
    ) -> Result<Appended, AppendError> {
        self.send_record(producer, guard, ("key", "value"))
    }

    fn send_record(
        &self,
        (producer_id, producer_epoch, base_sequence): Producer,
        guard: Option<VerificationGuard>,
        (key, value): (&str, &str),
    ) -> Result<Appended, AppendError> {
        let stamp = ProducerStamp {
            producer_id,
            producer_epoch,
            base_sequence,
        };
        let mut builder = BatchBuilder::new(Codec::None).producer(stamp);
        let key = Some(key.as_bytes());
        let value = Some(value.as_bytes());
        builder.push(NOW.as_millis(), key, value, &[]).unwrap();
        let append = AppendAsLeader {
            now: NOW,
            leader_epoch: LeaderEpoch::new(0),
            batch: builder.transactional().build().unwrap(),
        };
        self.log.append_verified(append, guard)
    }

    pub(super) fn mark(&self, marker: TransactionMarker) -> Result<Appended, AppendError> {
        self.log.append_marker(NOW, LeaderEpoch::new(0), &marker)
    }

    /// Writes one record with producer epoch 0 and transaction version 1. The record's value shows whether the
    /// transaction will abort.
    pub(super) fn try_write(
        &self,
        id: i64,
        key: &str,
        result: TransactionResult,
    ) -> Result<Appended, AppendError> {
        let known = self.log.producers().into_iter().find(|p| p.id.get() == id);
        let last = known.and_then(|known| known.last_sequence);
        let sequence = last.map_or(0, |last| last.get() + 1);
        let value = if result.is_commit() { "value" } else { ABORTED };
        let guard = self.guard(id, 0, TransactionVersion::V1);
        self.send_record((id, 0, sequence), guard, (key, value))
    }

    pub(super) fn write(&self, id: i64, key: &str, result: TransactionResult) {
        self.try_write(id, key, result).unwrap();
    }

    pub(super) fn end(&self, id: i64, result: TransactionResult) {
        let marker = marker(id, 0, result, TransactionVersion::V1);
        self.mark(marker).unwrap();
    }

    pub(super) fn abort_many(&self, id: i64, count: usize) {
        for _ in 0..count {
            self.write(id, "key", TransactionResult::Abort);
            self.end(id, TransactionResult::Abort);
        }
    }

    pub(super) fn try_plain(&self, key: &str) -> Result<Appended, AppendError> {
        let record = (key.to_owned(), Some("plain".to_owned()));
        append(&self.log, keyed(Codec::None, None, &[record]))
    }

    pub(super) fn plain(&self, key: &str) {
        self.try_plain(key).unwrap();
    }

    /// The producers and first offsets of the aborted transactions that overlap a range.
    pub(super) fn aborted(&self, offsets: Range<i64>) -> Vec<(i64, i64)> {
        let view = self.log.stable_view(self.log.offsets().log_end);
        let offsets = Offset::new(offsets.start)..Offset::new(offsets.end);
        if !view.may_have_aborted(offsets.start) {
            return Vec::new();
        }
        let found = self.log.read_aborted(offsets, view).unwrap().unwrap();
        let pairs = found.iter().map(|t| (t.producer_id, t.first_offset));
        pairs.map(|(id, first)| (id.get(), first.get())).collect()
    }

    /// Returns the records that a `read_committed` consumer gets with fetches of at most `bytes`.
    pub(super) fn consume(&self, start: Offset, bytes: usize) -> Records {
        let end = self.log.last_stable_offset(self.log.offsets().log_end);
        let mut from = start;
        let mut consumed = Records::new();
        while from < end {
            let read = self.log.read_for_consumer(from, bytes, end, true).unwrap();
            if read.batches.is_empty() {
                break;
            }
            let mut listed = self.aborted(from.get()..read.next_offset.get());
            let mut aborting = BTreeSet::new();
            for (header, batch) in split(&read.batches) {
                let begun = listed.extract_if(.., |(_, first)| *first <= header.last_offset());
                aborting.extend(begun.map(|(id, _)| id));
                if let Some(control) = ControlRecord::of_batch(&batch) {
                    if !control.result.is_commit() {
                        aborting.remove(&header.producer_id);
                    }
                } else if !aborting.contains(&header.producer_id) {
                    consumed.extend(records_of(&batch));
                }
            }
            from = read.next_offset;
        }
        consumed.split_off(&start.get())
    }

    /// Compares the last stable offset and `read_committed` reads with the stored batches.
    pub(super) fn check(&self) {
        let offsets = self.log.offsets();
        let stored = stored_batches(&self.log);
        let mut first_open = offsets.log_end;
        let mut ended = BTreeSet::new();
        for (header, _) in stored.iter().rev() {
            if header.is_control() {
                ended.insert(header.producer_id);
            } else if header.is_transactional() && !ended.contains(&header.producer_id) {
                first_open = Offset::new(header.base_offset);
            }
        }
        let stable = self.log.last_stable_offset(offsets.log_end);
        let began_earlier = self.log.first_open_transaction();
        match began_earlier.filter(|first| *first < offsets.log_start) {
            Some(_) => assert_eq!(stable, offsets.log_start),
            None => assert_eq!(stable, first_open),
        }
        let data = stored.iter().filter(|(header, _)| !header.is_control());
        let mut expected: Records = data.flat_map(|(_, batch)| records_of(batch)).collect();
        expected.retain(|at, (_, value)| *at < stable.get() && value.as_deref() != Some(ABORTED));
        assert_eq!(self.consume(offsets.log_start, 1 << 20), expected);
        let start = offsets.log_start.get();
        let later = start + (stable.get() - start) / 3;
        let consumed = self.consume(Offset::new(later), 700);
        assert_eq!(consumed, expected.split_off(&later));
    }
}

pub(super) fn stored_batches(log: &PartitionLog) -> Vec<(BatchHeader, Bytes)> {
    split(&read_all(log))
}

fn split(batches: &Bytes) -> Vec<(BatchHeader, Bytes)> {
    let headers = BatchIter::new(batches).map(Result::unwrap);
    let with_bytes = headers.map(|(at, header)| (header, batches.slice(at..at + header.size())));
    with_bytes.collect()
}
