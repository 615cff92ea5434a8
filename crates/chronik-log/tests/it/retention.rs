//! Retention by time and by size, including the active segment, and the removal of segments below the log start offset.

use chronik_log::{AppendAsLeader, LocalRetention, LogConfig, Retained};
use chronik_types::{Durability, LeaderEpoch, Offset, Timestamp};

use crate::support::{RealWorld, append, batch, key, read_all};

const HOUR_MS: u64 = 3_600_000;
const THEN: i64 = 1_700_000_000_000;

fn after(ms: u64) -> Timestamp {
    Timestamp::from_millis(THEN + i64::try_from(ms).unwrap())
}

fn hourly() -> LogConfig {
    LogConfig {
        segment_bytes: 4096,
        retention_ms: Some(HOUR_MS),
        ..LogConfig::default()
    }
}

/// As in Kafka, a topic that gets no more writes eventually becomes empty.
#[tokio::test]
async fn the_active_segment_is_deleted_too_once_a_checkpoint_has_covered_it() {
    for durability in [Durability::QuorumFsync, Durability::QuorumMemory] {
        let world = RealWorld::new();
        let (manager, _) = world.open().await;
        let key = key("orders", 0);
        let log = manager.create(key.clone(), durability, hourly()).unwrap();
        for n in 0..3 {
            append(&log, batch(1, &[7; 400], THEN, Some((9, 0, n)))).unwrap();
        }
        let end = log.offsets().log_end;
        let young = log.apply_retention(after(HOUR_MS), end).await.unwrap();
        assert_eq!(young, Retained::default());
        let closed = log.apply_retention(after(HOUR_MS + 1), end).await.unwrap();
        let wants = Retained {
            freed: 0,
            wants_checkpoint: true,
            last: None,
        };
        assert_eq!(closed, wants, "{durability:?}");
        manager.checkpoint().await.unwrap();
        let gone = log.apply_retention(after(HOUR_MS + 1), end).await.unwrap();
        assert!(gone.freed > 1200 && !gone.wants_checkpoint, "{gone:?}");
        let again = log.apply_retention(after(HOUR_MS + 1), end).await.unwrap();
        assert_eq!(again, Retained::default());
        assert_eq!((log.offsets().log_start, log.size_bytes()), (end, 0));

        manager.close().await.unwrap();
        drop((manager, log));
        let (manager, report) = world.open().await;
        assert_eq!(report.offline, []);
        let log = manager.get(key.topic_id, key.partition).unwrap();
        assert_eq!((log.offsets().log_start, log.offsets().log_end), (end, end));
        // The producer continues with its next sequence.
        append(&log, batch(1, &[8; 400], THEN, Some((9, 0, 3)))).unwrap();
        assert_eq!(log.offsets().log_end, Offset::new(end.get() + 1));
        assert!(!read_all(&log).is_empty());
    }
}

#[tokio::test]
async fn the_next_deletion_is_reported_in_advance() {
    let world = RealWorld::new();
    let (manager, _) = world.open().await;
    let config = LogConfig {
        retention_bytes: Some(10_000),
        ..hourly()
    };
    let log = manager
        .create(key("orders", 0), Durability::QuorumFsync, config.clone())
        .unwrap();
    assert_eq!(log.next_deletion(), None, "the log is empty");
    for _ in 0..20 {
        append(&log, batch(1, &[7; 900], THEN, None)).unwrap();
    }
    manager.checkpoint().await.unwrap();
    let next = log.next_deletion().unwrap();
    assert_eq!(next.due, Some(after(HOUR_MS)));
    assert_eq!(next.after_bytes, Some(0), "it is too large already");
    let end = log.offsets().log_end;
    let freed = log.apply_retention(after(0), end).await.unwrap().freed;
    assert!(freed >= next.bytes);
    assert!(log.offsets().log_start >= next.upto);
    let next = log.next_deletion().unwrap();
    assert_eq!(
        next.after_bytes,
        Some(10_000 + next.bytes - log.size_bytes())
    );
    log.set_config(LogConfig {
        cleanup_delete: false,
        ..config
    });
    assert_eq!(log.next_deletion(), None);
}

/// If records have no timestamps, the age of their segment counts from the last append, not from the segment's
/// creation.
#[tokio::test]
async fn retention_of_records_without_timestamps_counts_from_the_last_append() {
    let world = RealWorld::new();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("orders", 0), Durability::QuorumFsync, hourly())
        .unwrap();
    let write = |ms| {
        let written = log.append(AppendAsLeader {
            now: after(ms),
            leader_epoch: LeaderEpoch::new(0),
            batch: batch(1, &[7; 400], -1, None).freeze(),
        });
        written.unwrap();
    };
    write(0);
    write(HOUR_MS);
    let end = log.offsets().log_end;
    let kept = log.apply_retention(after(HOUR_MS + 60_000), end).await;
    assert_eq!(kept.unwrap(), Retained::default());
    let closed = log.apply_retention(after(2 * HOUR_MS + 1), end).await;
    assert!(closed.unwrap().wants_checkpoint);
}

/// The log start offset may advance before a checkpoint has covered the records below it.
#[tokio::test]
async fn deleted_records_free_their_space_without_a_cleanup_policy() {
    let config = LogConfig {
        cleanup_delete: false,
        ..hourly()
    };
    let (_world, manager, log) = RealWorld::with_log(Durability::QuorumFsync, config).await;
    for _ in 0..20 {
        append(&log, batch(1, &[7; 900], THEN, None)).unwrap();
    }
    let start = Offset::new(10);
    let end = log.offsets().log_end;
    log.set_log_start(start).await.unwrap();
    let size = log.size_bytes();
    let wants = Retained {
        freed: 0,
        wants_checkpoint: true,
        last: None,
    };
    let held = log.apply_retention(after(2 * HOUR_MS), end).await.unwrap();
    assert_eq!((held, log.size_bytes()), (wants, size));
    manager.checkpoint().await.unwrap();
    let gone = log.apply_retention(after(2 * HOUR_MS), end).await.unwrap();
    assert!(gone.freed > 0 && !gone.wants_checkpoint, "{gone:?}");
    assert_eq!(log.size_bytes(), size - gone.freed);
    // Records above the log start offset are kept, however old they are.
    let bases: Vec<_> = log.segments().iter().map(|s| s.base_offset).collect();
    assert!(bases[0] <= start && start < bases[1], "{bases:?}");
    assert_eq!(
        (log.offsets().log_start, log.offsets().log_end),
        (start, end)
    );
}

#[tokio::test]
async fn local_retention_evicts_whole_segments_and_rolls_a_partly_evicted_active_one() {
    let world = RealWorld::new();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("orders", 0), Durability::QuorumFsync, hourly())
        .unwrap();
    // Two batches fill a segment.
    for _ in 0..6 {
        let written = log.append(AppendAsLeader {
            now: after(0),
            leader_epoch: LeaderEpoch::new(0),
            batch: batch(1, &[7; 1500], THEN, None).freeze(),
        });
        written.unwrap();
    }
    let size = log.size_bytes();
    let at = Offset::new;
    let due = |now, ms, bytes, is_short| {
        log.evictable(after(now), LocalRetention { ms, bytes }, is_short)
    };
    assert_eq!(due(0, None, None, false), at(0));
    assert_eq!(due(0, None, None, true), at(2));
    assert_eq!(due(0, None, Some(size / 3), false), at(4));
    assert_eq!(due(0, None, Some(size / 3 + 1), false), at(2));
    assert_eq!(
        [5, 6, 999, 1_000].map(|now| due(now, Some(5), None, false)),
        [at(0), at(4), at(4), at(6)]
    );
    assert_eq!(
        [999, 1_000].map(|now| due(now, None, Some(0), false)),
        [at(4), at(6)]
    );

    log.set_log_start(at(5)).await.unwrap();
    assert_eq!(
        [at(3), at(9)].map(|end| log.bytes_within(at(0)..end)),
        [0, size / 6]
    );
    log.roll_if_partly_evicted(after(0)).unwrap();
    append(&log, batch(1, &[7; 10], THEN, None)).unwrap();
    assert_eq!(due(0, None, Some(1), false), at(6));
}
