//! The records that leaders have committed, and the comparison of a manifest's contents with them.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_log::{LogRead, PartitionLog};
use chronik_protocol::{BatchIter, RecordIter};
use chronik_remote::{Aborted, Manifest};
use chronik_server::Replica;
use chronik_types::{LeaderEpoch, Offset};

/// A record or a transaction marker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Row {
    pub(super) offset: i64,
    pub(super) epoch: i32,
    /// The producer id, if the row belongs to a transaction.
    pub(super) producer: Option<i64>,
    is_marker: bool,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

impl Row {
    /// Whether this marker is an abort. The last byte of a marker's key is its type.
    fn aborts(&self) -> bool {
        self.key.as_ref().and_then(|key| key.last()) == Some(&0)
    }
}

/// Decodes the batches up to the first damaged one. Also returns the offset after the last intact batch.
pub(super) fn rows(batches: &Bytes) -> (Vec<Row>, Option<Offset>) {
    let mut rows = Vec::new();
    let mut end = None;
    for (at, header) in BatchIter::new(batches).map_while(Result::ok) {
        let batch = batches.slice(at..at + header.size());
        let records =
            RecordIter::new(&batch, usize::MAX).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let Some(records) = records.ok().filter(|_| header.checksum_matches(&batch)) else {
            break;
        };
        rows.extend(records.into_iter().map(|record| Row {
            offset: record.offset,
            epoch: header.partition_leader_epoch,
            producer: header.is_transactional().then_some(header.producer_id),
            is_marker: header.is_control(),
            key: record.key,
            value: record.value,
        }));
        end = Some(Offset::new(header.next_offset()));
    }
    (rows, end)
}

/// Reads a replica's records from `from` up to `upto`, as far as they are readable. Also returns the offset at which
/// reading stopped.
pub(super) fn read(log: &PartitionLog, from: Offset, upto: Offset) -> (Vec<Row>, Offset) {
    let mut all = Vec::new();
    let mut from = from.max(log.offsets().log_start);
    while from < upto
        && let Some(read) = read_intact(log, from, upto)
        && let (rows, Some(end)) = rows(&read.batches)
    {
        all.extend(rows);
        from = end;
    }
    (all, from)
}

/// Reads batches as a node does for a consumer: those that look damaged are verified. No CRC covers a batch's leader
/// epoch, so the checker would otherwise remember a corrupted epoch even after the replica is repaired.
fn read_intact(log: &PartitionLog, from: Offset, upto: Offset) -> Option<LogRead> {
    const BYTES_MAX: usize = 1 << 20;
    let read = log.read(from, BYTES_MAX, upto, true).ok()?;
    if log.looks_intact(from, &read) {
        return Some(read);
    }
    log.read_verified(from, BYTES_MAX, upto).ok()
}

/// Returns the rows that a `read_committed` consumer gets. If a transaction has no marker in `rows`, `is_aborted` is
/// called with its producer id to decide the outcome.
pub(super) fn visible<'a>(
    rows: impl DoubleEndedIterator<Item = &'a Row>,
    is_aborted: impl Fn(i64) -> bool,
) -> Vec<&'a Row> {
    let mut outcomes = BTreeMap::new();
    let mut kept: Vec<_> = rows
        .rev()
        .filter(|row| match row.producer {
            Some(producer) if row.is_marker => {
                outcomes.insert(producer, row.aborts());
                false
            }
            Some(producer) => !*outcomes
                .entry(producer)
                .or_insert_with(|| is_aborted(producer)),
            None => true,
        })
        .collect();
    kept.reverse();
    kept
}

/// Returns the offset and epoch of each record to compare within the manifest's offset range. For a compacted topic,
/// only the last value of each key is compared. For other topics, all records are compared.
pub(super) fn state(visible: &[&Row], manifest: &Manifest, is_compacted: bool) -> Vec<(i64, i32)> {
    let range = manifest.log_start.get()..manifest.end().get();
    let rows = visible
        .iter()
        .copied()
        .filter(|row| range.contains(&row.offset));
    if !is_compacted {
        return rows.map(|row| (row.offset, row.epoch)).collect();
    }
    let last: BTreeMap<_, _> = rows.fold(BTreeMap::new(), |mut last, row| {
        last.insert(&row.key, row);
        last
    });
    let values = last.values().filter(|row| row.value.is_some());
    let mut values: Vec<_> = values.map(|row| (row.offset, row.epoch)).collect();
    values.sort_unstable();
    values
}

/// Fails with the first difference between two results of [`state`].
pub(super) fn difference(stored: &[(i64, i32)], log: &[(i64, i32)]) -> Result<(), String> {
    let at = stored.iter().zip(log).take_while(|(a, b)| a == b).count();
    match (stored.get(at), log.get(at)) {
        (None, None) => Ok(()),
        (stored, log) => Err(format!(
            "it has {stored:?} where the log has {log:?} (offset, epoch)"
        )),
    }
}

/// The decoded contents of a chunk that was read from the store.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) rows: Vec<Row>,
    pub(super) aborted: Vec<Aborted>,
}

impl Chunk {
    /// Whether the chunk's footer lists the row's transaction as aborted.
    pub(super) fn is_aborted(&self, row: &Row) -> bool {
        self.aborted.iter().any(|transaction| {
            Some(transaction.producer_id.get()) == row.producer
                && (transaction.first_offset.get()..transaction.last_offset.get())
                    .contains(&row.offset)
        })
    }
}

/// Everything that any leader of a partition has committed.
#[derive(Default)]
pub(super) struct Committed {
    /// The rows by offset and leader epoch. The epoch is part of the key because after an unclean election an offset
    /// can have several rows.
    rows: BTreeMap<(i64, i32), Row>,
    /// For each leader epoch, the offset up to which the checker has read the leader's log.
    cursors: BTreeMap<LeaderEpoch, Offset>,
    pub(super) was_compacted: bool,
}

impl Committed {
    pub(super) fn update(&mut self, replica: &Replica) {
        let Some(status) = replica.status.filter(|status| status.leads) else {
            return;
        };
        self.was_compacted |= replica.log.config().cleanup_compact;
        let cursor = self.cursors.entry(status.leader_epoch).or_default();
        if *cursor < status.high_watermark {
            let rows;
            (rows, *cursor) = read(&replica.log, *cursor, status.high_watermark);
            self.rows
                .extend(rows.into_iter().map(|row| ((row.offset, row.epoch), row)));
        }
    }

    /// Returns the rows that a `read_committed` consumer gets. The result is valid only if the partition has lost no
    /// records.
    pub(super) fn visible(&self) -> Vec<&Row> {
        visible(self.rows.values(), |_| true)
    }

    /// Checks that each record of the chunk was committed. If `visible` is given, also checks that the chunk's footer
    /// lists a record as aborted if and only if the record is missing from `visible`.
    pub(super) fn check(&self, chunk: &Chunk, visible: Option<&[&Row]>) -> Result<(), String> {
        for row in &chunk.rows {
            let offset = row.offset;
            if self.rows.get(&(offset, row.epoch)) != Some(row) {
                return Err(format!("no leader has committed its record at {offset}"));
            }
            let is_aborted = chunk.is_aborted(row);
            let is_visible = visible.map(|all| {
                all.binary_search_by_key(&offset, |visible_row| visible_row.offset)
                    .is_ok()
            });
            if !row.is_marker && is_visible == Some(is_aborted) {
                return Err(format!("its footer has the wrong outcome for {offset}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use chronik_io::fs::SimDisk;
    use chronik_io::{Clock, Env, Exit, Rng};
    use chronik_log::{AppendAsLeader, LogConfig, LogManager, LogManagerOptions, PartitionKey};
    use chronik_protocol::{BatchBuilder, Codec};
    use chronik_types::{Durability, PartitionId, Timestamp, TopicId, TopicName, Uuid};

    use super::*;

    async fn open() -> (SimDisk, Env, LogManager, std::sync::Arc<PartitionLog>) {
        let disk = SimDisk::new();
        let env = Env {
            disk: disk.incarnation(),
            clock: Clock::simulated(Timestamp::from_millis(0)),
            rng: Rng::seeded(1),
            exit: Exit::with(|_, _| {}),
            waits: chronik_io::Waits::default(),
        };
        let (logs, _) = LogManager::open(&env, "/".as_ref(), LogManagerOptions::default())
            .await
            .unwrap();
        let key = PartitionKey {
            topic: TopicName::new("t").unwrap(),
            topic_id: TopicId::new(Uuid::from_bytes([1; 16])),
            partition: PartitionId::new(0),
        };
        let log = logs
            .create(key, Durability::QuorumFsync, LogConfig::default())
            .unwrap();
        (disk, env, logs, log)
    }

    /// Regression test for seed 31415004 of the `backup` scenario: a new replica copies a log that was once compacted.
    #[tokio::test(start_paused = true)]
    async fn the_records_after_a_gap_are_read_from_a_log_that_is_not_compacted() {
        let (_disk, env, _logs, log) = open().await;
        for offset in [0, 5] {
            let mut batch = BatchBuilder::new(Codec::None)
                .base_offset(offset)
                .leader_epoch(0);
            batch.push(0, None, Some(b"v"), &[]).unwrap();
            log.append_as_follower(env.clock.wall(), batch.build().unwrap())
                .unwrap();
        }
        log.flush_to_disk().await.unwrap();
        let (rows, end) = read(&log, Offset::ZERO, Offset::new(6));
        assert_eq!((rows.len(), end), (2, Offset::new(6)));
    }

    /// Regression test for seed 9257025 of the `backup` scenario.
    #[tokio::test(start_paused = true)]
    async fn a_record_is_not_remembered_with_a_flipped_leader_epoch() {
        let (disk, env, _logs, log) = open().await;
        let mut batch = BatchBuilder::new(Codec::None);
        // The record is too large for the tail cache, so that it is read from the file.
        batch.push(0, None, Some(&vec![7; 2 << 20]), &[]).unwrap();
        let append = AppendAsLeader {
            now: env.clock.wall(),
            leader_epoch: LeaderEpoch::new(0),
            batch: batch.build().unwrap(),
        };
        log.append(append).unwrap();
        log.flush_to_disk().await.unwrap();
        for expected in [vec![], vec![0]] {
            assert!(
                disk.damage("/t-0/00000000000000000000.log".as_ref(), |bytes| bytes
                    [12] ^=
                    8)
            );
            let (rows, _) = read(&log, Offset::ZERO, Offset::new(1));
            assert_eq!(Vec::from_iter(rows.iter().map(|row| row.epoch)), expected);
        }
    }
}
