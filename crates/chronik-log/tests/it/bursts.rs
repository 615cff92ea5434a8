//! Write bursts that the journal absorbs, and the extra journal files that it allocates for them.

use std::sync::Arc;
use std::time::Duration;

use chronik_log::{LogConfig, LogManager, LogManagerOptions, PartitionLog};
use chronik_types::{Durability, Timestamp};
use tokio::time::sleep;

use crate::support::*;

const FILE_BYTES: u64 = 256 << 10;
const BURST_BYTES: u64 = 16 * FILE_BYTES;
static VALUE: [u8; 20_000] = [7; 20_000];
const A_WHILE: Duration = Duration::from_secs(5);

fn absorbing() -> LogManagerOptions {
    LogManagerOptions {
        bypass_bytes: Some(16 << 10),
        burst_bytes: Some(BURST_BYTES),
        burst_bytes_per_second: 100_000,
        checkpoint_bytes: FILE_BYTES / 2,
        ..options()
    }
}

/// Appends batches of 20 KB. After each one, waits until it is durable and then sleeps for `interval_ms`.
async fn load(log: &Arc<PartitionLog>, appends: usize, interval_ms: u64) {
    for _ in 0..appends {
        log.durable(write(log, 1, &VALUE).last_offset.next()).await;
        sleep(Duration::from_millis(interval_ms)).await;
    }
}

async fn fresh(world: &SimWorld, config: LogConfig) -> (LogManager, Arc<PartitionLog>) {
    let (manager, _) = world.open_with(absorbing()).await;
    let log = manager.create(key("t", 0), Durability::QuorumFsync, config);
    (manager, log.unwrap())
}

/// Returns a node and its log at the start of a second burst. The first burst has already made the journal grow.
async fn grown(world: &SimWorld, config: LogConfig) -> (LogManager, Arc<PartitionLog>) {
    let (manager, log) = fresh(world, config).await;
    load(&log, 50, 10).await;
    sleep(A_WHILE).await;
    assert!(manager.stats().journal_files_bytes >= BURST_BYTES);
    // The node needs the first appends to detect that a new burst has begun.
    load(&log, 3, 10).await;
    (manager, log)
}

#[tokio::test(start_paused = true)]
async fn a_burst_syncs_no_segment_until_the_pause_after_it() {
    let world = SimWorld::new();
    let (manager, log) = grown(&world, LogConfig::default()).await;
    let before = manager.stats();
    load(&log, 80, 10).await;
    let during = manager.stats();
    assert_eq!(during.checkpoint_syncs, before.checkpoint_syncs);
    assert_eq!(during.bypassed_bytes, before.bypassed_bytes);
    assert!(during.checkpoint_lag_bytes > 80 * 20_000);
    sleep(A_WHILE).await;
    let after = manager.stats();
    assert!(after.checkpoint_lag_bytes < FILE_BYTES / 2);
    assert_eq!((after.journal_files_live, after.bursts), (1, before.bursts));
}

#[tokio::test(start_paused = true)]
async fn a_sustained_load_never_waits_for_the_journal_and_returns_to_the_bypass() {
    let world = SimWorld::new();
    let (manager, log) = grown(&world, LogConfig::default()).await;
    let before = manager.stats();
    load(&log, 600, 10).await;
    let after = manager.stats();
    assert_eq!(after.journal_waits, before.journal_waits);
    assert!(after.bypassed_bytes - before.bypassed_bytes > 300 * 20_000);
}

#[tokio::test(start_paused = true)]
async fn a_start_after_a_power_cut_in_a_burst_does_not_copy_the_journal() {
    let world = SimWorld::new();
    let (manager, log) = grown(&world, LogConfig::default()).await;
    load(&log, 80, 10).await;
    let written = read_all(&log);
    let files_bytes = manager.stats().journal_files_bytes;
    drop((manager, log));
    for redone_min in [80, 0] {
        world.disk.crash_losing_unsynced();
        let (manager, report) = world.open_with(absorbing()).await;
        assert!(
            (redone_min..redone_min + 4).contains(&report.appends_redone),
            "{report:?}"
        );
        assert!(manager.stats().journal_files_bytes <= files_bytes + 2 * FILE_BYTES);
        let key = key("t", 0);
        assert!(read_all(&manager.get(key.topic_id, key.partition).unwrap()) == written);
        assert!(
            manager.stats().journal_files_bytes >= BURST_BYTES,
            "the files stay"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn retention_gets_its_checkpoint_during_a_burst() {
    let world = SimWorld::new();
    let config = LogConfig {
        segment_bytes: 100_000,
        retention_bytes: Some(100_000),
        ..LogConfig::default()
    };
    let (manager, log) = grown(&world, config).await;
    load(&log, 60, 10).await;
    let now = Timestamp::from_millis(0);
    let end = log.offsets().log_end;
    assert!(
        log.apply_retention(now, end)
            .await
            .unwrap()
            .wants_checkpoint
    );
    manager.checkpoint().await.unwrap();
    log.apply_retention(now, end).await.unwrap();
    assert!(log.size_bytes() < 250_000);
}

#[tokio::test(start_paused = true)]
async fn the_journal_grows_only_under_load_reserves_nothing_and_shrinks_on_a_full_disk() {
    let regular = 4 * FILE_BYTES;
    let world = SimWorld::new();
    let (manager, log) = fresh(&world, LogConfig::default()).await;
    assert!(manager.journal_growth_bytes() < regular);
    load(&log, 100, 500).await;
    sleep(A_WHILE).await;
    assert!(manager.stats().journal_files_bytes <= regular);

    let world = SimWorld::new();
    let (manager, log) = grown(&world, LogConfig::default()).await;
    load(&log, 60, 10).await;
    world.disk.set_capacity(Some(2 * BURST_BYTES));
    manager.note_available_space(0);
    for _ in 0..2 {
        load(&log, 30, 10).await;
        sleep(A_WHILE).await;
        assert!(manager.stats().journal_files_bytes <= regular);
    }
}
