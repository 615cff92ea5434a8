//! Large appends that are synced in their segments instead of the journal.

use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::sim::Fault;
use chronik_log::{LogConfig, LogManager, LogManagerOptions, PartitionLog};
use chronik_types::{Durability, Offset};

use crate::support::*;

static LARGE: [u8; 20_000] = [7; 20_000];
const A_WHILE: Duration = Duration::from_secs(1);

/// Returns the logs `large-0` and `small-0`. The journal has recorded their creation, and has a free file to switch to.
async fn two_logs(world: &SimWorld) -> (LogManager, [Arc<PartitionLog>; 2]) {
    let options = LogManagerOptions {
        bypass_bytes: Some(16 << 10),
        ..options()
    };
    let (manager, _) = world.open_with(options).await;
    let logs = ["large", "small"].map(|name| {
        let log = manager.create(key(name, 0), Durability::QuorumFsync, LogConfig::default());
        log.unwrap()
    });
    manager.flush().await;
    tokio::time::sleep(A_WHILE).await;
    (manager, logs)
}

async fn after_power_cut(world: &SimWorld) -> Arc<PartitionLog> {
    world.disk.crash_losing_unsynced();
    let (manager, report) = world.open().await;
    assert_eq!(report.offline, []);
    let key = key("large", 0);
    manager.get(key.topic_id, key.partition).unwrap()
}

#[tokio::test(start_paused = true)]
async fn large_appends_are_written_once_and_survive_a_power_cut() {
    let world = SimWorld::new();
    let (manager, [large, _]) = two_logs(&world).await;
    let before = manager.stats().journal_bytes;
    for _ in 0..5 {
        let end = write(&large, 1, &LARGE).last_offset.next();
        large.durable(end).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let stats = manager.stats();
    assert_eq!(stats.journal_bytes - before, 5 * 4096, "one marker each");
    assert!(stats.bypassed_bytes > 5 * LARGE.len() as u64);
    write(&large, 1, b"through the journal again");
    manager.flush().await;
    let written = read_all(&large);
    drop((manager, large));
    assert!(read_all(&*after_power_cut(&world).await) == written);
}

#[tokio::test(start_paused = true)]
async fn a_slow_segment_delays_only_its_own_log() {
    let world = SimWorld::new();
    let (manager, [large, small]) = two_logs(&world).await;
    let hung = world.disk.inject("*large-0*", Fault::HungSync);
    write(&large, 1, &LARGE);
    tokio::time::sleep(A_WHILE).await;
    write(&large, 1, b"stays behind the large one");
    write(&small, 1, b"value");
    assert!(
        tokio::time::timeout(A_WHILE, manager.flush())
            .await
            .is_err()
    );
    assert_eq!(large.offsets().durable_end, Offset::ZERO);
    assert_eq!(small.offsets().durable_end, Offset::new(1));
    assert!(
        manager.writing_for() > Some(A_WHILE),
        "a hung disk is reported"
    );
    world.disk.heal(hung);
    manager.flush().await;
    assert_eq!(large.offsets().durable_end, Offset::new(2));
}

#[tokio::test(start_paused = true)]
async fn large_appends_of_another_log_wait_a_second_at_most_for_a_hanging_segment() {
    let world = SimWorld::new();
    let (_manager, [large, other]) = two_logs(&world).await;
    world.disk.inject("*large-0*", Fault::HungSync);
    write(&large, 1, &LARGE);
    tokio::time::sleep(A_WHILE / 10).await;
    for (end, wait) in [(1, A_WHILE), (2, A_WHILE / 10)] {
        write(&other, 1, &LARGE);
        tokio::time::sleep(wait).await;
        assert_eq!(other.offsets().durable_end, Offset::new(end));
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncation_during_the_sync_follows_the_appends_into_the_journal() {
    let world = SimWorld::new();
    let (manager, [large, _]) = two_logs(&world).await;
    let hung = world.disk.inject("*large-0*", Fault::HungSync);
    write(&large, 1, &LARGE);
    write(&large, 1, &LARGE);
    tokio::time::sleep(A_WHILE).await;
    large.truncate(Offset::new(1)).await.unwrap();
    write(&large, 1, b"other");
    manager.flush().await;
    world.disk.heal(hung);
    tokio::time::sleep(A_WHILE).await;
    let written = read_all(&large);
    assert!(written.len() < 2 * LARGE.len());
    drop((manager, large));
    assert!(read_all(&*after_power_cut(&world).await) == written);
}

/// Each append is below the size threshold of the bypass, but together the appends saturate a slow disk.
#[tokio::test(start_paused = true)]
async fn a_saturated_disk_tries_the_bypass_and_a_power_cut_at_any_switch_loses_nothing() {
    let sync = Duration::from_millis(30);
    for rounds in (4..60).step_by(3) {
        let world = SimWorld::new();
        let (manager, [large, small]) = two_logs(&world).await;
        let slow = Fault::SlowSync {
            min: sync,
            max: sync,
        };
        let slow = world.disk.inject("*", slow);
        for _ in 0..rounds {
            write(&large, 1, &LARGE[..12_000]);
            write(&small, 1, &LARGE[..12_000]);
            manager.flush().await;
        }
        let share = manager.stats().bypassed_bytes * 100 / (rounds * 24_000);
        // On this disk the bypass is slower than the journal, because it takes two syncs per commit instead of one.
        // Only a small share of the bytes should therefore bypass the journal.
        assert!(
            rounds < 40 || (1..40).contains(&share),
            "{share} % of {rounds} rounds"
        );
        let written = read_all(&large);
        drop((manager, large, small));
        world.disk.heal(slow);
        assert!(read_all(&*after_power_cut(&world).await) == written);
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_written_once_and_more_is_admitted_only_after_its_sync() {
    let world = SimWorld::new();
    let (manager, [behind, small]) = two_logs(&world).await;
    let hang = world.disk.inject("*/large-0/*.log", Fault::HungSync);
    let permit = behind.admit_backlog(512 << 10).await;
    // The batch is too small to bypass the journal as an ordinary append.
    let records = placed(batch(1, &LARGE[..5_000], 0, None), 0, 0);
    let end = behind.append_backlog(
        chronik_types::Timestamp::from_millis(0),
        chronik_log::Arrival::at(chronik_types::Timestamp::from_millis(0)),
        records,
        Some(permit),
    );
    let next = || tokio::time::timeout(A_WHILE / 2, behind.admit_backlog(512 << 10));
    let passing_end = write(&small, 1, b"passes").last_offset.next();
    assert!(next().await.is_err());
    assert_eq!(small.offsets().durable_end, passing_end);
    world.disk.heal(hang);
    next().await.unwrap();
    assert!(manager.stats().bypassed_bytes >= 5_000);
    assert_eq!(
        after_power_cut(&world).await.offsets().log_end,
        end.unwrap()
    );
}
