//! A checkpoint of many logs that runs during a steady write load.

use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::Disk;
use chronik_io::fs::sim::Fault;
use chronik_log::{LogConfig, LogManager, LogManagerOptions, PartitionLog};
use chronik_types::{Durability, Timestamp};
use tokio::time::{Instant, sleep};

use crate::support::*;

const LOGS: i32 = 160;
const INTERVAL_BYTES: u64 = 2 << 20;

fn paced() -> LogManagerOptions {
    LogManagerOptions {
        journal_file_bytes: 2 * INTERVAL_BYTES,
        checkpoint_bytes: INTERVAL_BYTES,
        ..options()
    }
}

/// Appends one batch and waits until it is durable. Returns the number of files that checkpoints synced meanwhile.
async fn write_one(manager: &LogManager, log: &Arc<PartitionLog>) -> u64 {
    let before = manager.stats().checkpoint_syncs;
    log.durable(write(log, 1, &[7; 3000]).last_offset.next())
        .await;
    sleep(Duration::from_millis(2)).await;
    manager.stats().checkpoint_syncs - before
}

/// A node whose journal has its full size, and whose checkpoint has just taken its first step.
async fn in_a_checkpoint(world: &SimWorld) -> (LogManager, Vec<Arc<PartitionLog>>) {
    let (manager, _) = world.open_with(paced()).await;
    let create = |partition| {
        manager
            .create(
                key("t", partition),
                Durability::QuorumFsync,
                LogConfig::default(),
            )
            .unwrap()
    };
    let logs: Vec<_> = (0..LOGS).map(create).collect();
    for log in logs.iter().cycle() {
        let is_warm = manager.stats().checkpoints >= 3;
        if write_one(&manager, log).await > 0 && is_warm {
            break;
        }
    }
    assert_eq!(manager.stats().checkpoints, 3);
    (manager, logs)
}

#[tokio::test(start_paused = true)]
async fn a_commit_overlaps_few_syncs_and_the_checkpoint_ends_within_half_an_interval() {
    let world = SimWorld::new();
    let (manager, logs) = in_a_checkpoint(&world).await;
    let before = manager.stats();
    for log in logs
        .iter()
        .cycle()
        .take_while(|_| manager.stats().checkpoints == before.checkpoints)
    {
        assert!(write_one(&manager, log).await <= 16);
    }
    let after = manager.stats();
    assert!(after.journal_bytes - before.journal_bytes <= INTERVAL_BYTES / 2);
    assert_eq!(
        (after.journal_files_live, after.journal_waits),
        (1, before.journal_waits)
    );
}

#[tokio::test(start_paused = true)]
async fn neither_another_checkpoint_nor_a_stop_waits_for_the_schedule() {
    let world = SimWorld::new();
    let (manager, _logs) = in_a_checkpoint(&world).await;
    let began = Instant::now();
    manager.checkpoint().await.unwrap();
    manager.close().await.unwrap();
    assert!(began.elapsed() < Duration::from_millis(100));
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_between_steps_or_after_them_loses_nothing() {
    for appends in [100, 300] {
        let world = SimWorld::new();
        let (manager, logs) = in_a_checkpoint(&world).await;
        for log in logs.iter().cycle().take(appends) {
            write_one(&manager, log).await;
        }
        let written: Vec<_> = logs.iter().map(|log| read_all(log)).collect();
        manager.abort().await;
        world.disk.crash_losing_unsynced();
        let (manager, _) = world.open_with(paced()).await;
        for (key, written) in (0..).map(|partition| key("t", partition)).zip(written) {
            assert!(read_all(&manager.get(key.topic_id, key.partition).unwrap()) == written);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn retention_syncs_only_the_log_that_it_waits_for() {
    let world = SimWorld::new();
    let (manager, logs) = in_a_checkpoint(&world).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(
        manager.stats().checkpoints,
        4,
        "the checkpoint finishes once the load ends"
    );
    for log in &logs {
        write_one(&manager, log).await;
    }
    let retain = || {
        logs[0].apply_retention(
            Timestamp::from_millis(i64::MAX / 2),
            logs[0].offsets().log_end,
        )
    };
    assert!(retain().await.unwrap().wants_checkpoint);
    let before = manager.stats().checkpoint_syncs;
    manager.checkpoint_only(logs[..1].to_vec()).await.unwrap();
    assert!(manager.stats().checkpoint_syncs - before <= 8);
    assert!(retain().await.unwrap().freed > 0);
}

/// Deletes 40 partitions one after the other, and returns how long it takes to remove their directories. `commit` is
/// the duration of each journal commit.
async fn time_to_delete(commit: Duration) -> Duration {
    let world = SimWorld::new();
    let (manager, logs) = in_a_checkpoint(&world).await;
    sleep(Duration::from_secs(2)).await;
    let slow = |time| Fault::SlowSync {
        min: time,
        max: time,
    };
    world.disk.inject("*.journal", slow(commit));
    world.disk.inject("/data", slow(Duration::from_millis(200)));
    let entries = || world.disk.list("/data".as_ref()).unwrap().len();
    let began = Instant::now();
    for log in &logs[1..=40] {
        let left = entries() - 1;
        manager
            .delete(log.key().topic_id, log.key().partition)
            .await
            .unwrap();
        while entries() > left {
            write_one(&manager, &logs[0]).await;
        }
    }
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn deletion_keeps_half_of_its_speed_while_commits_are_slow() {
    let fast = time_to_delete(Duration::from_millis(5)).await;
    let slow = time_to_delete(Duration::from_millis(15)).await;
    assert!(
        (1.7..2.1).contains(&slow.div_duration_f64(fast)),
        "{slow:?}, {fast:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_closed_segment_without_a_journal_does_not_wait_for_the_schedule() {
    let world = SimWorld::new();
    let (manager, _logs) = in_a_checkpoint(&world).await;
    let config = LogConfig {
        segment_bytes: 4000,
        ..LogConfig::default()
    };
    let log = manager
        .create(key("z", 0), Durability::QuorumMemory, config)
        .unwrap();
    manager.flush().await;
    for _ in 0..2 {
        write(&log, 1, &[7; 3000]);
    }
    sleep(Duration::from_millis(50)).await;
    assert!(world.disk.counters("*z-0/*0.log").syncs > 0);
}
