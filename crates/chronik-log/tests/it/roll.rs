//! Rolling a segment before its file is full: because of its age, or because an index is full.

use std::sync::Arc;

use chronik_log::{LogConfig, PartitionLog};
use chronik_types::Durability;

use crate::support::{SimWorld, append, batch, key};

const FSYNC: Durability = Durability::QuorumFsync;

/// Returns the greatest age, in milliseconds, that the log's first segment reaches without being rolled.
fn greatest_age(log: &Arc<PartitionLog>) -> i64 {
    let joins = |age: &i64| {
        append(log, batch(1, b"some value", 1000 + *age, None)).unwrap();
        log.segments().len() == 1
    };
    (0..=21).take_while(joins).last().unwrap()
}

/// Creates eight logs with `segment.ms=20`. Returns for each log how many milliseconds early the jitter makes it roll.
async fn cut_short(segment_jitter_ms: u64) -> Vec<i64> {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let config = LogConfig {
        segment_ms: 20,
        segment_jitter_ms,
        ..LogConfig::default()
    };
    let logs = (0..8).map(|partition| {
        let key = key("orders", partition);
        manager.create(key, FSYNC, config.clone()).unwrap()
    });
    logs.map(|log| 20 - greatest_age(&log)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_segment_rolls_early_by_a_random_part_of_the_jitter() {
    assert_eq!(cut_short(0).await, [0; 8]);
    // A jitter above `segment.ms` is limited to `segment.ms`.
    for (jitter, limit) in [(10, 10), (u64::MAX, 20)] {
        let parts = cut_short(jitter).await;
        assert!(parts.iter().all(|ms| (0..limit).contains(ms)), "{parts:?}");
        assert!(parts.iter().any(|ms| *ms != parts[0]), "{parts:?}");
    }
}

/// Only closed segments are compacted, so a segment is rolled as soon as it reaches `max.compaction.lag.ms`.
#[tokio::test(start_paused = true)]
async fn a_segment_rolls_once_its_first_record_reaches_the_max_compaction_lag() {
    for (cleanup_compact, greatest) in [(true, 10), (false, 20)] {
        let world = SimWorld::new();
        let (manager, _) = world.open().await;
        let config = LogConfig {
            segment_ms: 20,
            max_compaction_lag_ms: Some(10),
            cleanup_compact,
            ..LogConfig::default()
        };
        let log = manager.create(key("orders", 0), FSYNC, config).unwrap();
        assert_eq!(greatest_age(&log), greatest, "compacted: {cleanup_compact}");
    }
}

/// An entry takes 8 bytes in the offset index and 12 in the time index. The time index gets an entry only when the
/// timestamp has increased.
#[tokio::test(start_paused = true)]
async fn a_segment_rolls_once_one_of_its_indexes_is_full() {
    let config = LogConfig {
        segment_index_bytes: 80,
        // Every batch gets an index entry, except for the first batch of a segment.
        index_interval_bytes: 0,
        ..LogConfig::default()
    };
    for (step_ms, batches) in [(0, 11), (1, 7)] {
        let world = SimWorld::new();
        let (manager, _) = world.open().await;
        let key = key("orders", 0);
        let log = manager.create(key, FSYNC, config.clone()).unwrap();
        for n in 0..30 {
            append(&log, batch(1, b"some value", 1000 + n * step_ms, None)).unwrap();
        }
        let segments = log.segments();
        let bases: Vec<i64> = segments.iter().map(|s| s.base_offset.get()).collect();
        let expected: Vec<i64> = (0..30).step_by(batches).collect();
        assert_eq!(bases, expected, "{step_ms} ms from batch to batch");
    }
}
