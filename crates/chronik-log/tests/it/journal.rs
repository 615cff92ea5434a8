//! The journal as a whole: one sync per group commit, file recycling, and holes.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chronik_io::fs::sim::Fault;
use chronik_log::{DurableListener, LogConfig, LogManagerOptions, Loss, PartitionLog};
use chronik_types::{Durability, Offset};

use crate::support::*;

/// The size of the small journal file that is reserved for recovery.
const SPARE_BYTES: u64 = 80 << 10;

#[derive(Debug, Default)]
struct Listener(Mutex<Vec<usize>>);

impl DurableListener for Listener {
    fn on_durable(&self, advanced: &[(Arc<PartitionLog>, Offset)]) {
        for (log, end) in advanced {
            assert!(log.offsets().durable_end >= *end);
        }
        self.0.lock().unwrap().push(advanced.len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_commit_of_many_partitions_costs_one_sync_and_notifies_the_listener_once() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let listener = Arc::new(Listener::default());
    manager.set_listener(Arc::<Listener>::downgrade(&listener));
    let logs: Vec<_> = (0..100)
        .map(|n| {
            manager
                .create(key("t", n), Durability::QuorumFsync, LogConfig::default())
                .unwrap()
        })
        .collect();
    manager.flush().await;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let marks = || world.disk.counters("*/journal-synced").syncs;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let marks_before = marks();
    let before = world.disk.counters("*").syncs - marks_before;
    for log in &logs {
        write(log, 1, b"value");
        write(log, 1, b"value");
    }
    manager.flush().await;
    assert_eq!(world.disk.counters("*").syncs - marks() - before, 1);
    assert_eq!(*listener.0.lock().unwrap(), [100]);
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    assert_eq!(
        world.disk.counters("*").syncs - marks() - before,
        2,
        "one frame marks the group commit as durable, then the journal is idle"
    );
    assert_eq!(marks() - marks_before, 1);
}

#[tokio::test(start_paused = true)]
async fn journal_files_are_recycled_when_the_appends_exceed_their_size() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let logs: Vec<_> = (0..3)
        .map(|n| {
            manager
                .create(key("t", n), Durability::QuorumFsync, LogConfig::default())
                .unwrap()
        })
        .collect();
    for n in 0..600 {
        manager.wait_for_journal_space().await;
        write(&logs[n % 3], 4, &[n as u8; 2000]);
        if n % 5 == 0 {
            tokio::task::yield_now().await;
        }
    }
    manager.flush().await;
    let stats = manager.stats();
    assert!(stats.journal_bytes > 4 << 20);
    assert!(
        stats.journal_files_bytes <= 3 * (256 << 10) + SPARE_BYTES,
        "{stats:?}"
    );
    assert!(stats.files_recycled > 5, "{stats:?}");
    let before: Vec<_> = logs.iter().map(|log| read_all(log)).collect();
    drop((manager, logs));
    world.disk.crash_losing_unsynced();
    let (manager, _) = world.open().await;
    let after: Vec<_> = manager.all().iter().map(|log| read_all(log)).collect();
    assert!(after == before, "the logs differ");
}

#[tokio::test(start_paused = true)]
async fn a_hole_below_durable_up_to_takes_the_logs_concerned_offline_and_no_others() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let logs: Vec<_> = (0..3)
        .map(|n| {
            manager
                .create(key("t", n), Durability::QuorumFsync, LogConfig::default())
                .unwrap()
        })
        .collect();
    // Write three group commits. The first commit covers all logs, the second only log 0, and the third logs 0 and 1.
    // The test corrupts the second commit below. Log 2 has no record after that commit.
    for group_commit in [vec![0, 1, 2], vec![0], vec![0, 1]] {
        for n in group_commit {
            write(&logs[n], 1, b"value");
        }
        manager.flush().await;
    }
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    drop((manager, logs));
    let (path, bytes) = world
        .journal_files()
        .into_iter()
        .find(|(_, bytes)| bytes[4096..4100] == *b"CHJF")
        .unwrap();
    let frames: Vec<_> = (1..bytes.len() / 4096)
        .filter(|n| bytes[n * 4096..n * 4096 + 4] == *b"CHJF")
        .collect();
    // Corrupt the second group commit. It is the third frame from the end, because an empty frame follows the three
    // group commits and marks them as durable.
    let damaged = frames[frames.len() - 3];
    assert!(world.disk.flip_bit(&path, damaged as u64 * 4096 + 60, 3));
    world.disk.evict("*");
    world.disk.crash_losing_unsynced();
    let (manager, report) = world.open().await;
    let hole = report.hole.unwrap();
    assert_eq!(hole.position, damaged as u64 * 4096);
    let offline: Vec<_> = report
        .offline
        .iter()
        .map(|(key, loss)| (key.partition.get(), loss.clone()))
        .collect();
    assert_eq!(offline, [(0, Loss::Operation(2)), (2, Loss::Unproven)]);
    let log = manager
        .get(key("t", 1).topic_id, key("t", 1).partition)
        .unwrap();
    assert_eq!(log.offsets().log_end, Offset::new(2));
    drop((manager, log));
    let (_, report) = world.open().await;
    assert_eq!(report.offline.len(), 2, "they stay offline");
}

#[tokio::test(start_paused = true)]
async fn damage_in_the_last_group_commit_is_a_torn_tail() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
        .unwrap();
    write(&log, 1, b"kept");
    manager.flush().await;
    write(&log, 1, b"torn");
    manager.flush().await;
    drop((manager, log));
    let (path, bytes) = world
        .journal_files()
        .into_iter()
        .find(|(_, bytes)| bytes[4096..4100] == *b"CHJF")
        .unwrap();
    let last = (1..bytes.len() / 4096)
        .filter(|n| bytes[n * 4096..n * 4096 + 4] == *b"CHJF")
        .max()
        .unwrap();
    assert!(world.disk.flip_bit(&path, last as u64 * 4096 + 60, 3));
    world.disk.evict("*");
    world.disk.crash_losing_unsynced();
    let (manager, report) = world.open().await;
    assert_eq!((report.hole, report.offline), (None, Vec::new()));
    let log = manager
        .get(key("t", 0).topic_id, key("t", 0).partition)
        .unwrap();
    assert_eq!(log.offsets().log_end, Offset::new(1));
}

#[tokio::test(start_paused = true)]
async fn a_first_record_of_any_size_gets_the_journal_file_that_it_needs() {
    // The append sizes lie on both sides of the journal's file sizes. The first journal file has 128 KiB, and later
    // files have 256 KiB.
    for kib in [100, 120, 130, 160, 200, 250, 300, 1000] {
        let world = SimWorld::new();
        let (manager, _) = world.open().await;
        let log = manager.create(key("t", 0), Durability::QuorumFsync, LogConfig::default());
        let log = log.unwrap();
        for _ in 0..2 {
            let end = write(&log, 1, &vec![7; kib << 10]).last_offset.next();
            let durable =
                tokio::time::timeout(std::time::Duration::from_secs(60), log.durable(end));
            assert!(
                durable.await.is_ok(),
                "a record of {kib} KiB is never synced"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn five_requests_in_flight_share_one_sync() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager.create(key("t", 0), Durability::QuorumFsync, LogConfig::default());
    let log = log.unwrap();
    let sync = Duration::from_millis(9);
    world.disk.inject(
        "*",
        Fault::SlowSync {
            min: sync,
            max: sync,
        },
    );
    let mut in_flight = VecDeque::new();
    let mut before = 0;
    for sent in 0..2_500 {
        if sent == 2_000 {
            before = manager.stats().journal_commits;
        }
        if in_flight.len() == 5 {
            log.durable(in_flight.pop_front().unwrap()).await;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        in_flight.push_back(write(&log, 1, b"x").last_offset.next());
    }
    let journal_commits = manager.stats().journal_commits - before;
    assert!(
        journal_commits <= 125,
        "{journal_commits} syncs for 500 appends"
    );
}

#[tokio::test(start_paused = true)]
async fn the_frames_show_a_corrupt_header_in_a_directory_without_a_sync_mark() {
    let world = SimWorld::new();
    world.open().await.0.close().await.unwrap();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
        .unwrap();
    write(&log, 1, b"value");
    manager.close().await.unwrap();
    let (newest, _) = world
        .journal_files()
        .into_iter()
        .max_by_key(|(_, bytes)| bytes[..16].to_vec())
        .unwrap();
    assert!(world.disk.flip_bit(&newest, 20, 0));
    world.remove_sync_mark();
    let opened = chronik_log::LogManager::open(
        &world.env(),
        crate::support::DIR.as_ref(),
        crate::support::options(),
    )
    .await;
    let refusal = opened.err().unwrap().to_string();
    assert!(
        refusal.contains("the header of its newest file"),
        "{refusal}"
    );
}

/// A log on a disk whose commits take 10 ms, after enough commits for the writer to have noticed that.
async fn on_a_slow_disk(world: &SimWorld) -> (chronik_log::LogManager, Arc<PartitionLog>) {
    let options = chronik_log::LogManagerOptions {
        journal_first_file_bytes: 4 << 20,
        bypass_bytes: Some(16 << 10),
        ..options()
    };
    let (manager, _) = world.open_with(options).await;
    let log = manager.create(key("t", 0), Durability::QuorumFsync, LogConfig::default());
    let log = log.unwrap();
    let sync = Duration::from_millis(10);
    world.disk.inject(
        "*.journal",
        Fault::SlowSync {
            min: sync,
            max: sync,
        },
    );
    for _ in 0..50 {
        log.durable(write(&log, 1, b"x").last_offset.next()).await;
    }
    (manager, log)
}

#[tokio::test(start_paused = true)]
async fn an_append_during_a_write_waits_only_for_its_own_write() {
    let world = SimWorld::new();
    let (_manager, log) = on_a_slow_disk(&world).await;
    write(&log, 1, b"first");
    tokio::time::sleep(Duration::from_millis(2)).await;
    let began = tokio::time::Instant::now();
    log.durable(write(&log, 1, b"second").last_offset.next())
        .await;
    assert_eq!(began.elapsed(), Duration::from_millis(10));
}

#[tokio::test(start_paused = true)]
async fn an_append_does_not_wait_for_the_empty_frame_of_an_idle_journal() {
    let world = SimWorld::new();
    let (manager, log) = on_a_slow_disk(&world).await;
    log.durable(write(&log, 1, b"first").last_offset.next())
        .await;
    tokio::time::sleep(Duration::from_millis(102)).await;
    assert!(manager.writing_for().is_some());
    let began = tokio::time::Instant::now();
    log.durable(write(&log, 1, b"second").last_offset.next())
        .await;
    assert_eq!(began.elapsed(), Duration::from_millis(10));
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_overtakes_another_is_not_durable_before_it_and_leaves_no_hole() {
    let mut ends = std::collections::BTreeSet::new();
    for seed in 0..40 {
        let world = SimWorld::new();
        let (manager, log) = on_a_slow_disk(&world).await;
        let commits = || world.disk.counters("*.journal").syncs;
        let before = commits();
        world.disk.inject_times("*.journal", Fault::HungSync, 1);
        for value in [&b"hangs"[..], b"overtakes"] {
            write(&log, 1, value);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(commits() - before, 2);
        assert_eq!(log.offsets().durable_end, Offset::new(50));
        assert!(manager.writing_for() >= Some(Duration::from_millis(100)));
        world.disk.crash(&chronik_io::Rng::seeded(seed));
        world.disk.heal_all();
        let (manager, report) = world.open().await;
        assert_eq!((report.hole, report.offline), (None, Vec::new()));
        let key = key("t", 0);
        ends.insert(
            manager
                .get(key.topic_id, key.partition)
                .unwrap()
                .offsets()
                .log_end
                .get(),
        );
    }
    assert_eq!(Vec::from_iter(ends), [50, 51, 52]);
}

#[tokio::test(start_paused = true)]
async fn a_flush_waits_for_a_commit_that_starts_behind_one_in_flight() {
    let world = SimWorld::new();
    let (manager, log) = on_a_slow_disk(&world).await;
    let other = manager.create(
        key("other", 0),
        Durability::QuorumFsync,
        LogConfig::default(),
    );
    let other = other.unwrap();
    manager.flush().await;
    write(&log, 1, b"in flight");
    tokio::time::sleep(Duration::from_millis(2)).await;
    assert!(log.begin_log_start(Offset::new(10)).unwrap());
    let mut flush = std::pin::pin!(manager.flush());
    assert!(
        tokio::time::timeout(Duration::ZERO, &mut flush)
            .await
            .is_err()
    );
    write(&other, 1, &[7; 20_000]);
    flush.await;
    world.disk.crash_losing_unsynced();
    let (manager, _) = world.open().await;
    let log = manager
        .get(log.key().topic_id, log.key().partition)
        .unwrap();
    assert_eq!(log.offsets().log_start, Offset::new(10));
}

/// Release 0.7.0 let the journal grow beyond `journal_files_max` for bursts, and deferred its checkpoints.
#[tokio::test(start_paused = true)]
async fn a_grown_journal_is_replayed_without_a_copy_and_then_shrinks() {
    let world = SimWorld::new();
    let grown = LogManagerOptions {
        journal_files_max: 16,
        ..options()
    };
    let (manager, _) = world.open_with(grown).await;
    let log = manager.create(key("t", 0), Durability::QuorumFsync, LogConfig::default());
    let log = log.unwrap();
    for _ in 0..120 {
        let end = write(&log, 1, &[7; 20_000]).last_offset.next();
        log.durable(end).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let before = manager.stats();
    assert!(before.journal_files_live > 8, "{before:?}");
    let written = read_all(&log);
    manager.abort().await;
    world.disk.crash_losing_unsynced();

    let regular = LogManagerOptions {
        checkpoint_bytes: 128 << 10,
        ..options()
    };
    let regular_bytes = 4 * regular.journal_file_bytes;
    let (manager, report) = world.open_with(regular).await;
    assert_eq!(report.appends_redone, 120);
    assert!(read_all(&manager.all()[0]) == written);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(manager.stats().journal_files_bytes <= regular_bytes);
}
