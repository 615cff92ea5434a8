//! Corrupt segments: every changed byte is detected, is never returned by a read, and is repaired from another replica.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_log::{LogConfig, LogError, LogManager, PartitionLog};
use chronik_protocol::Codec;
use chronik_types::{Durability, LeaderEpoch, Offset};

use crate::compact::{
    Records, compacted, fill, is_compaction_of, keyed, manual_cleaner, records_of,
};
use crate::support::*;

const BATCHES: usize = 12;

struct Replica {
    world: SimWorld,
    manager: LogManager,
    log: Arc<PartitionLog>,
}

impl Replica {
    async fn new(config: LogConfig, write: impl FnOnce(&Arc<PartitionLog>)) -> Self {
        let world = SimWorld::new();
        let (manager, _) = world.open_with(manual_cleaner()).await;
        let log = manager.create(key("orders", 0), Durability::QuorumFsync, config);
        let log = log.unwrap();
        write(&log);
        manager.checkpoint().await.unwrap();
        Self {
            world,
            manager,
            log,
        }
    }

    /// Creates a replica with two segments and two leader epochs. Each segment has six batches of two records.
    async fn plain() -> Self {
        let config = LogConfig {
            segment_bytes: 6 * batch_bytes() as u64,
            index_interval_bytes: 100,
            ..LogConfig::default()
        };
        Self::new(config, |log| {
            for epoch in [0, 2] {
                log.start_epoch(LeaderEpoch::new(epoch));
                for n in 0..6 {
                    write(log, 2, &[n; 3]);
                }
            }
        })
        .await
    }

    async fn restart(self) -> Self {
        let config = self.log.config();
        self.manager.close().await.unwrap();
        let (manager, _) = self.world.open_with(manual_cleaner()).await;
        let log = manager.all().remove(0);
        log.set_config(config);
        Self {
            manager,
            log,
            ..self
        }
    }

    /// Compacts the log, and returns the offset up to which it was compacted.
    async fn clean(&self) -> Offset {
        let key = self.log.key();
        let run = self.manager.clean(key.topic_id, key.partition).await;
        run.unwrap().unwrap().upto
    }

    fn damage(&self, segment: i64, change: impl FnOnce(&mut Vec<u8>)) {
        assert!(self.world.disk.damage(&segment_path(segment), change));
    }

    /// Repairs all corrupt ranges with data from `other`, one batch at a time.
    async fn repair_from(&self, other: &Self) {
        while let Some(finding) = self.log.findings().pop() {
            self.repair_piece(finding.from, other).await;
        }
    }

    async fn repair_piece(&self, from: Offset, other: &Self) {
        let damage = self.log.locate_damage(from).unwrap().unwrap();
        let from = damage.offsets.start;
        let upto = self.log.repair_end(&damage);
        let mut intact = other.log.read_verified(from, 1, upto).unwrap();
        if intact.batches.is_empty() {
            intact.next_offset = upto;
        }
        match self.log.repair(damage, intact).await {
            Err(LogError::Busy) => tokio::time::sleep(Duration::from_secs(1)).await,
            repaired => repaired.unwrap(),
        }
    }
}

fn put(log: &Arc<PartitionLog>, key: &str, value: Option<&str>) {
    let record = (key.to_owned(), value.map(str::to_owned));
    append(log, keyed(Codec::None, None, &[record])).unwrap();
}

/// Returns the configuration of a compacted log in which each batch has its own segment.
fn compacted_singly() -> LogConfig {
    LogConfig {
        segment_bytes: 100,
        ..compacted()
    }
}

fn batch_bytes() -> usize {
    batch(2, &[0; 3], 0, None).len()
}

fn segment_path(base: i64) -> PathBuf {
    Path::new(DIR).join(format!("orders-0/{base:020}.log"))
}

pub(crate) fn scrub(log: &Arc<PartitionLog>) {
    for segment in log.segments() {
        if let Some(mut scrub) = log.scrub(segment.base_offset).unwrap() {
            while scrub.step().unwrap().is_some() {}
        }
    }
}

/// Reads each batch with a verified read. A batch that cannot be read yields `None`.
fn each_batch(log: &PartitionLog) -> Vec<Option<Bytes>> {
    let end = log.offsets().log_end;
    let read = |from| log.read_verified(Offset::new(from), 1, end).ok();
    let reads = (0..end.get()).step_by(2).map(read);
    reads.map(|read| read.map(|read| read.batches)).collect()
}

#[tokio::test(start_paused = true)]
async fn every_changed_byte_costs_one_batch_until_it_is_repaired() {
    let damaged = Replica::plain().await;
    let intact = Replica::plain().await;
    let expected = each_batch(&intact.log);
    let size = batch_bytes();
    // The tested batches include the first and last batch of each segment. Some have an index entry and some do not.
    for batch in [0, 2, 3, 5, 6, BATCHES - 1] {
        for (byte, mask) in (0..size).flat_map(|byte| [(byte, 0x02), (byte, 0xff)]) {
            let what = format!("batch {batch}, byte {byte}, mask {mask}");
            let segment = if batch < 6 { 0 } else { 12 };
            damaged.damage(segment, |bytes| bytes[batch % 6 * size + byte] ^= mask);
            scrub(&damaged.log);
            assert_eq!(damaged.log.findings().len(), 1, "{what}");
            let mut others = expected.clone();
            others[batch] = None;
            assert_eq!(each_batch(&damaged.log), others, "{what}");
            damaged.repair_from(&intact).await;
            assert_eq!(each_batch(&damaged.log), expected, "{what}");
        }
    }
    assert_eq!(damaged.manager.integrity_stats().indexes_rebuilt, 0);
}

#[tokio::test(start_paused = true)]
async fn a_closed_segment_that_was_zeroed_or_cut_short_is_repaired() {
    let intact = Replica::plain().await;
    let changes: [fn(&mut Vec<u8>); 4] = [
        |bytes| bytes[100..400].fill(0),
        |bytes| bytes.truncate(200),
        |bytes| bytes.truncate(2 * batch_bytes()),
        Vec::clear,
    ];
    for change in changes {
        let damaged = Replica::plain().await.restart().await;
        damaged.damage(0, change);
        let damaged = damaged.restart().await;
        scrub(&damaged.log);
        damaged.repair_from(&intact).await;
        assert_eq!(
            read_all(&damaged.restart().await.log),
            read_all(&intact.log)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_that_were_compacted_differently_repair_each_other() {
    for (is_damaged_compacted, is_in_last_segment) in [(true, false), (false, false), (false, true)]
    {
        let mut written = Records::new();
        let dirty = Replica::new(compacted(), |log| fill(log, 60, &mut written)).await;
        let cleaned = Replica::new(compacted(), |log| fill(log, 60, &mut written)).await;
        let last = dirty.log.segments().pop().unwrap().base_offset.get();
        if is_in_last_segment {
            fill(&cleaned.log, 60, &mut written);
            cleaned.manager.checkpoint().await.unwrap();
        }
        cleaned.clean().await;
        let (damaged, other) = if is_damaged_compacted {
            (cleaned, dirty)
        } else {
            (dirty, cleaned)
        };
        let mut segments = damaged.log.segments().into_iter();
        let first = segments.find(|segment| segment.bytes > 0).unwrap();
        let segment = if is_in_last_segment {
            last
        } else {
            first.base_offset.get()
        };
        damaged.damage(segment, |bytes| bytes[30] ^= 1);
        scrub(&damaged.log);
        let end = damaged.log.offsets().log_end;
        damaged.repair_from(&other).await;
        scrub(&damaged.log);
        let stats = damaged.manager.integrity_stats();
        assert_eq!((stats.ranges_repaired, stats.indexes_rebuilt), (1, 0));

        let damaged = damaged.restart().await;
        scrub(&damaged.log);
        assert_eq!(damaged.log.findings(), []);
        let mut records = Records::new();
        let mut from = Offset::ZERO;
        while from < end {
            let read = damaged.log.read_verified(from, 1 << 20, end).unwrap();
            if read.batches.is_empty() {
                break;
            }
            records.extend(records_of(&read.batches));
            from = read.next_offset;
        }
        // Add the records beyond this replica's log end, as replication would. They may supersede records that are
        // missing from the repaired range.
        records.extend(
            written
                .range(end.get()..)
                .map(|(at, record)| (*at, record.clone())),
        );
        assert!(is_compaction_of(&records, &written));
    }
}

#[tokio::test(start_paused = true)]
async fn batches_of_another_epoch_or_range_are_refused() {
    let damaged = Replica::plain().await;
    let intact = Replica::plain().await;
    damaged.damage(0, |bytes| bytes[70] ^= 1);
    let damage = damaged.log.locate_damage(Offset::ZERO).unwrap().unwrap();
    let right = intact.log.read_verified(Offset::ZERO, 1, Offset::new(2));
    for (base, epoch) in [(0, 1), (2, 0)] {
        let mut wrong = right.as_ref().unwrap().clone();
        wrong.batches = placed(wrong.batches[..].into(), base, epoch);
        let refused = damaged.log.repair(damage.clone(), wrong).await;
        assert!(matches!(refused, Err(LogError::Corrupt(_))), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncation_behind_a_corrupt_header_waits_for_the_repair() {
    let damaged = Replica::plain().await;
    let intact = Replica::plain().await;
    damaged.damage(12, |bytes| bytes[16] = 9);
    assert!(damaged.log.truncate(Offset::new(16)).await.is_err());
    damaged.repair_from(&intact).await;
    for replica in [&damaged, &intact] {
        replica.log.truncate(Offset::new(16)).await.unwrap();
    }
    assert_eq!(read_all(&damaged.log), read_all(&intact.log));
}

#[tokio::test(start_paused = true)]
async fn a_changed_digit_in_the_cleaner_offset_restarts_compaction() {
    let replica = Replica::new(compacted(), |log| fill(log, 60, &mut Records::new())).await;
    let upto = replica.clean().await;
    let replica = replica.restart().await;
    assert_eq!(replica.log.compaction().cleaned_offset, upto);
    let file = Path::new(DIR).join("orders-0/cleaner-offset");
    assert!(replica.world.disk.damage(&file, |bytes| bytes[4] ^= 1));
    let cleaned = replica.restart().await.log.compaction().cleaned_offset;
    assert_eq!(cleaned, Offset::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_epoch_at_the_start_or_end_of_an_epoch_does_not_outlive_a_restart() {
    let intact = Replica::plain().await;
    for (segment, batch) in [(0, 0), (0, 5), (12, 0), (12, 5)] {
        let damaged = Replica::plain().await.restart().await;
        damaged.damage(segment, |bytes| bytes[batch * batch_bytes() + 14] ^= 1);
        let damaged = damaged.restart().await;
        damaged.log.reject_later_epoch(LeaderEpoch::new(3)).unwrap();
        assert_eq!(damaged.log.latest_epoch(), Some(LeaderEpoch::new(2)));
        scrub(&damaged.log);
        damaged.repair_from(&intact).await;
        assert_eq!(read_all(&damaged.log), read_all(&intact.log));
        assert_eq!(damaged.log.epochs(), intact.log.epochs());
    }
}

#[tokio::test(start_paused = true)]
async fn an_out_of_order_epoch_in_a_batch_does_not_invalidate_the_epoch_checkpoint() {
    let intact = Replica::plain().await;
    for (segment, batch, byte, mask) in [(12, 0, 14, 1), (12, 0, 12, 0x80), (0, 5, 14, 1)] {
        let damaged = Replica::plain().await.restart().await;
        damaged.damage(segment, |bytes| bytes[batch * batch_bytes() + byte] ^= mask);
        let damaged = damaged.restart().await;
        // The epochs must be intact, because a repair uses them to check that the other replica's batches belong to the
        // same log history.
        assert_eq!(damaged.log.epochs(), intact.log.epochs());
        scrub(&damaged.log);
        assert_eq!(damaged.log.findings().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn damage_across_the_divergence_point_is_repaired_only_up_to_there() {
    // A compacted leader may have no batch that ends at the divergence point.
    for (keys, is_cleaned) in [("abc", false), ("abc", true), ("acc", true)] {
        let common = |log: &Arc<PartitionLog>| {
            for key in keys.chars() {
                put(log, &key.to_string(), Some("common"));
            }
        };
        let follower = Replica::new(compacted(), |log| {
            common(log);
            put(log, "d", Some("diverged"));
        })
        .await;
        let leader = Replica::new(compacted_singly(), |log| {
            common(log);
            log.start_epoch(LeaderEpoch::new(1));
            put(log, "c", Some("new"));
            put(log, "e", Some("new"));
        })
        .await;
        if is_cleaned {
            leader.clean().await;
        }
        let zero = Offset::ZERO;
        let to = Offset::new(3);
        let first = follower.log.read_verified(zero, 1, to).unwrap().batches;
        follower.damage(0, |bytes| bytes[first.len()..].fill(0));
        for _ in 0..2 {
            if follower.log.truncate(to).await.is_ok() {
                break;
            }
            let from = follower.log.findings()[0].from;
            let damage = follower.log.locate_damage(from).unwrap().unwrap();
            assert_eq!(follower.log.repair_end(&damage), to);
            follower.repair_piece(from, &leader).await;
        }
        assert_eq!(follower.log.truncate(to).await.unwrap(), to);
        let mut expected = records_of(&read_all(&leader.log));
        expected.retain(|offset, _| *offset < to.get());
        let kept = follower.log.read_verified(zero, 1 << 20, to).unwrap();
        assert_eq!(records_of(&kept.batches), expected, "{keys}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_a_repair_restores_is_compacted_away_again() {
    for loses_power in [false, true] {
        let history = |log: &Arc<PartitionLog>| {
            put(log, "deleted", Some("value"));
            put(log, "kept", Some("value"));
            put(log, "deleted", None);
            put(log, "last", Some("value"));
        };
        let dirty = Replica::new(compacted_singly(), history).await;
        let mut replica = Replica::new(compacted_singly(), history).await;
        replica.log.set_config(compacted());
        replica.clean().await;
        replica.damage(0, |bytes| bytes[30] ^= 1);
        scrub(&replica.log);
        replica.repair_from(&dirty).await;
        assert!(records_of(&read_all(&replica.log)).contains_key(&0));
        if loses_power {
            replica.world.disk.crash_losing_unsynced();
            replica.manager = replica.world.open_with(manual_cleaner()).await.0;
            replica.log = replica.manager.all().remove(0);
        }
        replica.log.set_config(compacted_singly());
        put(&replica.log, "later", Some("value"));
        replica.manager.checkpoint().await.unwrap();
        replica.clean().await;
        assert!(!records_of(&read_all(&replica.log)).contains_key(&0));
    }
}

#[tokio::test(start_paused = true)]
async fn compacted_segments_outlive_the_loss_of_the_checkpoint_that_allowed_their_compaction() {
    // Compaction merges several segments. Depending on the case, the recovery point is in the first of these segments
    // or in a later segment. With `quorum-memory`, the recovery point is at the start of a segment.
    for (durability, batches) in [
        (Durability::QuorumMemory, 30),
        (Durability::QuorumFsync, 30),
        (Durability::QuorumFsync, 5),
    ] {
        for (segment_bytes, is_interrupted) in [(1 << 20, false), (1 << 20, true), (4096, false)] {
            let what =
                format!("{durability:?}, {batches} batches, {segment_bytes}, {is_interrupted}");
            let is_merged = batches > 5 && segment_bytes > 4096;
            if !is_merged && (is_interrupted || durability == Durability::QuorumMemory) {
                continue;
            }
            let world = SimWorld::new();
            let (manager, _) = world.open_with(manual_cleaner()).await;
            let log = manager
                .create(key("orders", 0), durability, compacted())
                .unwrap();
            fill(&log, batches, &mut Records::new());
            match durability {
                Durability::QuorumFsync => manager.checkpoint().await.unwrap(),
                Durability::QuorumMemory => tokio::time::sleep(Duration::from_secs(5)).await,
            }
            fill(&log, 3, &mut Records::new());
            manager.flush().await;
            let journal = world.journal_files();
            fill(&log, 60, &mut Records::new());
            manager.checkpoint().await.unwrap();
            log.set_config(LogConfig {
                segment_bytes,
                ..compacted()
            });
            let mut replica = Replica {
                world,
                manager,
                log,
            };
            let upto = replica.clean().await;
            let mut expected = records_of(&read_all(&replica.log));
            expected.retain(|offset, _| *offset < upto.get());
            let disk = &replica.world.disk;
            disk.crash_losing_unsynced();
            replica.world.remove_sync_mark();
            for (path, bytes) in journal {
                write_file(disk, &path, bytes).await;
            }
            if is_interrupted {
                let file = Path::new(DIR).join("orders-0/cleaner-offset");
                assert!(disk.damage(&file, Vec::clear));
            }
            let (manager, report) = replica.world.open_with(manual_cleaner()).await;
            assert_eq!(report.offline, [], "{what}");
            replica.log = manager.all().remove(0);
            replica.manager = manager;
            assert!(replica.log.offsets().log_end >= upto, "{what}");
            let replica = replica.restart().await;
            assert_eq!(records_of(&read_all(&replica.log)), expected, "{what}");
            replica.log.set_config(compacted());
            fill(&replica.log, 60, &mut Records::new());
            replica.manager.checkpoint().await.unwrap();
            assert!(replica.clean().await > upto, "{what}");
        }
    }
}
