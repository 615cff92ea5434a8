//! Offsets by timestamp, also while the log changes.

use std::sync::Arc;
use std::time::Duration;

use chronik_log::{LogConfig, LogManager, PartitionLog, TimestampType};
use chronik_protocol::{CodecLimits, retain, set_log_append_time, without_records};
use chronik_types::{Durability, Offset, Timestamp};
use tokio::task::{JoinHandle, spawn_blocking};

use crate::paused_disk::PausedDisk;
use crate::support::{RealWorld, append, batch, env, key, options, placed, write};

const FSYNC: Durability = Durability::QuorumFsync;

fn small_segments() -> LogConfig {
    LogConfig {
        segment_bytes: 3000,
        index_interval_bytes: 200,
        ..LogConfig::default()
    }
}

/// Appends a hundred batches of three records, with the timestamps of [`time_of`].
fn fill(log: &Arc<PartitionLog>) {
    for n in 0..100 {
        append(log, batch(3, b"some value", 1000 + n * 10, None)).unwrap();
    }
}

/// Returns the timestamp at `offset`. Records of a batch are 1 ms apart, and batches are 10 ms apart.
fn time_of(offset: i64) -> i64 {
    1000 + offset / 3 * 10 + offset % 3
}

fn find(log: &PartitionLog, wanted: i64, upto: Offset) -> Option<(i64, i64)> {
    let found = log.offset_for_timestamp(Timestamp::from_millis(wanted), upto);
    let (offset, timestamp, _) = found.unwrap()?;
    Some((offset.get(), timestamp.as_millis()))
}

fn greatest(log: &PartitionLog, upto: Offset) -> Option<(i64, i64)> {
    let (offset, timestamp) = log.max_timestamp(upto).unwrap()?;
    Some((offset.get(), timestamp.as_millis()))
}

#[tokio::test]
async fn offsets_are_found_by_timestamp() {
    let (_world, manager, log) = RealWorld::with_log(FSYNC, small_segments()).await;
    fill(&log);
    let end = log.offsets().log_end;
    for wanted in [0, 1000, 1001, 1003, 1010, 1555, 1992] {
        let first = (0..300).find(|offset| time_of(*offset) >= wanted);
        let expected = first.map(|offset| (offset, time_of(offset)));
        assert_eq!(find(&log, wanted, end), expected);
    }
    assert_eq!(find(&log, 1993, end), None);
    assert_eq!(greatest(&log, end), Some((299, 1992)));
    manager.close().await.unwrap();
}

#[tokio::test]
async fn only_what_is_readable_is_found_whatever_the_order_of_timestamps() {
    let (_world, manager, log) = RealWorld::with_log(FSYNC, small_segments()).await;
    // Because 101 is a prime, no two batches have the same timestamp.
    let time_of = |offset: i64| 1000 + (offset / 3 * 37) % 101 * 10 + offset % 3;
    for n in 0..100 {
        append(&log, batch(3, b"some value", time_of(n * 3), None)).unwrap();
    }
    for start in [0, 1, 100, 200, 299] {
        log.set_log_start(Offset::new(start)).await.unwrap();
        for upto in (0..=300).step_by(7) {
            let whole_batches = start..upto / 3 * 3;
            let readable = whole_batches.map(|offset| (offset, time_of(offset)));
            let upto = Offset::new(upto);
            let newest = readable.clone().max_by_key(|record| record.1);
            assert_eq!(greatest(&log, upto), newest, "{start}..{upto}");
            for wanted in [0, 1500, 1999, 2001, 3000] {
                let first = readable.clone().find(|record| record.1 >= wanted);
                assert_eq!(
                    find(&log, wanted, upto),
                    first,
                    "{wanted} in {start}..{upto}"
                );
            }
        }
    }
    manager.close().await.unwrap();
}

/// With `LogAppendTime`, all records of a batch have the same timestamp. The lookup returns the first of them, as in
/// Kafka.
#[tokio::test]
async fn with_log_append_time_the_max_timestamp_is_at_the_first_record_of_its_batch() {
    let config = LogConfig {
        timestamp_type: TimestampType::LogAppendTime,
        ..LogConfig::default()
    };
    let (_world, manager, log) = RealWorld::with_log(FSYNC, config).await;
    write(&log, 3, b"some value");
    let end = log.offsets().log_end;
    assert_eq!(greatest(&log, end), Some((0, 1_700_000_000_000)));
    manager.close().await.unwrap();
}

/// The test builds batches as compaction would leave them. One batch has no records, and another lacks its first
/// record.
#[tokio::test]
async fn a_search_by_log_append_time_finds_the_first_remaining_record() {
    const TIME: i64 = 1_700_000_000_000;
    let (_world, manager, log) = RealWorld::with_log(FSYNC, LogConfig::default()).await;
    let stamped = |base, codec: u8| {
        let mut batch = batch(3, b"some value", TIME, None);
        batch[22] |= codec;
        set_log_append_time(&mut batch, TIME);
        placed(batch, base, 0)
    };
    let without_first = retain(&stamped(3, 0), None, CodecLimits::NONE, |r| r.offset > 3).unwrap();
    let batches = [
        without_records(&stamped(0, 0)).unwrap(),
        without_first.unwrap(),
        // This batch claims to be gzip but is not, so its records cannot be read.
        stamped(6, 1),
    ];
    for batch in batches {
        log.append_as_follower(Timestamp::from_millis(TIME), batch)
            .unwrap();
    }
    let end = log.offsets().log_end;
    for (start, first) in [(0, 4), (4, 4), (5, 5), (6, 6), (7, 7)] {
        log.set_log_start(Offset::new(start)).await.unwrap();
        assert_eq!(find(&log, TIME, end), Some((first, TIME)), "from {start}");
        assert_eq!(greatest(&log, end), Some((first, TIME)), "from {start}");
    }
    manager.close().await.unwrap();
}

/// Returns a filled log whose readers can be paused.
async fn pausable_log() -> (RealWorld, Arc<PausedDisk>, LogManager, Arc<PartitionLog>) {
    let world = RealWorld::new();
    let disk = Arc::new(PausedDisk::default());
    let opened = LogManager::open(&env(disk.clone()), world.path(), options()).await;
    let (manager, _) = opened.unwrap();
    let log = manager
        .create(key("orders", 0), FSYNC, small_segments())
        .unwrap();
    fill(&log);
    (world, disk, manager, log)
}

/// Searches by timestamp for a record in the middle of the first segment.
fn search(log: &Arc<PartitionLog>) -> JoinHandle<Option<(i64, i64)>> {
    let end = log.offsets().log_end;
    let log = Arc::clone(log);
    spawn_blocking(move || find(&log, 1200, end))
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    let minute = Duration::from_secs(60);
    tokio::time::timeout(minute, future).await.unwrap()
}

#[tokio::test]
async fn a_search_by_timestamp_does_not_block_appends() {
    let (_world, disk, _manager, log) = pausable_log().await;
    let (paused, resume) = disk.hold_next();
    let found = search(&log);
    soon(paused).await.unwrap();
    let writer = Arc::clone(&log);
    let written = spawn_blocking(move || write(&writer, 3, b"some value"));
    assert_eq!(soon(written).await.unwrap().base_offset, Offset::new(300));
    resume.send(()).unwrap();
    assert_eq!(soon(found).await.unwrap(), Some((60, 1200)));
}

#[tokio::test]
async fn a_search_whose_segment_is_removed_finds_what_is_left() {
    let (_world, disk, manager, log) = pausable_log().await;
    manager.checkpoint().await.unwrap();
    let (paused, resume) = disk.hold_next();
    let found = search(&log);
    soon(paused).await.unwrap();
    let start = log.segments()[1].base_offset;
    log.set_log_start(start).await.unwrap();
    assert_eq!(log.segments()[0].base_offset, start, "it is removed");
    resume.send(()).unwrap();
    let first = (start.get(), time_of(start.get()));
    assert_eq!(soon(found).await.unwrap(), Some(first));
}

/// A search restarts when the log start offset moves. After three restarts it holds the log's lock until it finishes,
/// so that it cannot be interrupted again.
#[tokio::test]
async fn a_search_finishes_even_if_the_log_start_keeps_moving() {
    let (_world, disk, _manager, log) = pausable_log().await;
    let holds: Vec<_> = (0..3).map(|_| disk.hold_next()).collect();
    let found = search(&log);
    for (start, (paused, resume)) in (1..).zip(holds) {
        soon(paused).await.unwrap();
        log.set_log_start(Offset::new(start)).await.unwrap();
        resume.send(()).unwrap();
    }
    assert_eq!(soon(found).await.unwrap(), Some((60, 1200)));
}
