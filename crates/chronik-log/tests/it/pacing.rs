//! A checkpoint of many logs beside a steady load.

use std::sync::Arc;
use std::time::Duration;

use chronik_log::{LogConfig, LogManager, LogManagerOptions, PartitionLog};
use chronik_types::Durability;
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

/// Returns the number of files that checkpoints synced meanwhile.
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
async fn a_commit_meets_few_syncs_and_the_checkpoint_ends_within_half_an_interval() {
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
