//! Full disks, failing syncs, and the cost of recovery.

use chronik_io::ExitCode;
use chronik_io::fs::Disk;
use chronik_io::fs::sim::Fault;
use chronik_log::{AppendError, LogConfig, LogManagerOptions};
use chronik_types::{BrokerEpoch, Durability, LeaderEpoch, Offset};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn an_append_without_space_leaves_nothing_behind_and_the_next_one_fits() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
        .unwrap();
    write(&log, 3, b"first");
    manager.flush().await;
    let journal_commits = manager.stats().journal_commits;
    for fault in ["short", "full"] {
        if fault == "short" {
            world.disk.inject_times("*.log", Fault::ShortWrite, 1);
        } else {
            world.disk.set_capacity(Some(10));
        }
        let refused = append(&log, batch(3, &[1; 500], 5, None));
        assert!(
            matches!(refused, Err(AppendError::Storage(_))),
            "{fault}: {refused:?}"
        );
        assert_eq!(log.offsets().log_end, Offset::new(3));
        world.disk.set_capacity(None);
    }
    manager.flush().await;
    assert_eq!(
        manager.stats().journal_commits,
        journal_commits,
        "nothing went into the journal"
    );
    write(&log, 2, b"second");
    manager.flush().await;
    assert_eq!(*world.ended.lock().unwrap(), []);
    let before = read_all(&log);
    drop((manager, log));
    world.disk.kill();
    let (manager, _) = world.open().await;
    let key = key("t", 0);
    assert_eq!(
        read_all(&manager.get(key.topic_id, key.partition).unwrap()),
        before
    );
}

/// A log with unsynced bytes keeps its file open. At the limit of open files, the node rejects appends, syncs the files
/// and then continues.
#[tokio::test(start_paused = true)]
async fn logs_beyond_the_open_file_limit_are_written_in_turns() {
    let world = SimWorld::new();
    let few = LogManagerOptions {
        open_files_max: 8,
        ..options()
    };
    let (manager, _) = world.open_with(few).await;
    let logs: Vec<_> = (0..20)
        .map(|number| {
            let key = key("t", number);
            let durability = Durability::QuorumFsync;
            manager
                .create(key, durability, LogConfig::default())
                .unwrap()
        })
        .collect();
    let refused = |logs: &[std::sync::Arc<chronik_log::PartitionLog>]| {
        let tried = logs
            .iter()
            .filter(|log| log.offsets().log_end == Offset::ZERO);
        let tried = tried.filter(|log| {
            let outcome = append(log, batch(1, b"x", 5, None));
            assert!(matches!(outcome, Ok(_) | Err(AppendError::Storage(_))));
            outcome.is_err()
        });
        tried.count()
    };
    let mut left = refused(&logs);
    assert_eq!(left, 12);
    while left > 0 {
        manager.checkpoint().await.unwrap();
        let now = refused(&logs);
        assert!(
            now < left,
            "{now} of {left} logs still reject appends after a checkpoint"
        );
        left = now;
    }
    manager.flush().await;
    assert_eq!(*world.ended.lock().unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_failed_sync_of_the_journal_ends_the_node_and_acknowledges_nothing() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
        .unwrap();
    manager.flush().await;
    world.disk.inject("*/journal/*", Fault::SyncError);
    write(&log, 3, b"lost");
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(log.offsets().durable_end, Offset::ZERO);
    let ended = world.ended.lock().unwrap().clone();
    assert!(!ended.is_empty());
    assert_eq!(ended[0].0, ExitCode::Storage);
}

/// Found by seed 4705000 of the simulation's `node` scenario.
#[tokio::test(start_paused = true)]
async fn a_journal_file_whose_sync_failed_in_a_start_survives_a_later_power_cut() {
    for checkpoints in 1..=4 {
        let world = SimWorld::new();
        let options = LogManagerOptions {
            checkpoint_bytes: 128 << 10,
            journal_file_bytes: 64 << 10,
            ..crate::support::options()
        };
        let (manager, _) = world.open_with(options.clone()).await;
        manager
            .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
            .unwrap();
        manager.flush().await;
        manager.abort().await;
        world.disk.kill();
        world.disk.inject_times("*/journal/*", Fault::SyncError, 1);
        let larger_file = LogManagerOptions {
            journal_first_file_bytes: 1 << 20,
            ..options.clone()
        };
        let failed =
            chronik_log::LogManager::open(&world.env(), "/data".as_ref(), larger_file).await;
        assert!(failed.is_err_and(|error| error.to_string().contains("cannot sync")));
        world.disk.kill();

        let in_use = LogManagerOptions {
            journal_file_bytes: 1 << 20,
            ..options
        };
        let (manager, _) = world.open_with(in_use.clone()).await;
        let log = manager
            .get(key("t", 0).topic_id, key("t", 0).partition)
            .unwrap();
        for _ in 0..checkpoints {
            for _ in 0..10 {
                write(&log, 3, &[7; 5000]);
                manager.flush().await;
            }
            tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        }
        manager.abort().await;
        world.disk.crash_losing_unsynced();
        let (manager, _) = world.open_with(in_use).await;
        let log = manager
            .get(key("t", 0).topic_id, key("t", 0).partition)
            .unwrap();
        assert_eq!(log.offsets().log_end, Offset::new(30 * checkpoints));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_sync_of_a_segment_ends_the_node() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
        .unwrap();
    write(&log, 3, b"kept in the journal");
    manager.flush().await;
    let before = read_all(&log);
    world.disk.inject("*.log", Fault::SyncError);
    tokio::select! {
        _ = manager.checkpoint() => panic!("a checkpoint cannot succeed"),
        () = tokio::time::sleep(std::time::Duration::from_secs(1)) => {}
    }
    assert_eq!(world.ended.lock().unwrap()[0].0, ExitCode::Storage);
    drop((manager, log));
    world.disk.heal_all();
    world.disk.crash_losing_unsynced();
    let (manager, _) = world.open().await;
    let key = key("t", 0);
    assert_eq!(
        read_all(&manager.get(key.topic_id, key.partition).unwrap()),
        before
    );
}

#[tokio::test(start_paused = true)]
async fn recovery_reads_what_was_not_checkpointed_and_not_the_log() {
    let world = SimWorld::new();
    let options = LogManagerOptions {
        journal_first_file_bytes: 4 << 20,
        journal_file_bytes: 8 << 20,
        checkpoint_bytes: 4 << 20,
        index_sync_bytes: 1 << 20,
        ..options()
    };
    let (manager, _) = world.open_with(options.clone()).await;
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
        .unwrap();
    let fill = vec![5; 16 << 10];
    for _ in 0..2048 {
        manager.wait_for_journal_space().await;
        append(
            &log,
            batch(
                2,
                &fill,
                1_700_000_000_000,
                Some((1, 0, (log.offsets().log_end.get()) as i32)),
            ),
        )
        .unwrap();
        tokio::task::yield_now().await;
    }
    manager.flush().await;
    manager.checkpoint().await.unwrap();
    for _ in 0..32 {
        write(&log, 2, &fill);
    }
    manager.flush().await;
    let size = log.size_bytes();
    assert!(size > 64 << 20);
    assert!(
        manager.stats().files_recycled > 0,
        "the journal is smaller than the log"
    );
    drop((manager, log));
    world.disk.crash_losing_unsynced();
    let before = world.disk.counters("*").bytes_read;
    let (manager, report) = world.open_with(options).await;
    let read = world.disk.counters("*").bytes_read - before;
    assert!(report.appends_redone >= 32);
    // The limit allows recovery to read the current journal file once in full. It also allows two more reads of the
    // part after the last checkpoint.
    assert!(read < 20 << 20, "read {read} of {size} bytes");
    let key = key("t", 0);
    let log = manager.get(key.topic_id, key.partition).unwrap();
    assert_eq!(log.size_bytes(), size);
    assert_eq!(log.producers().len(), 1);
}

/// The topic is deleted while the checkpoint is waiting for the disk. By then, the checkpoint has already collected the
/// files to sync.
#[tokio::test(start_paused = true)]
async fn deleting_a_partition_while_a_checkpoint_syncs_it_does_not_stop_the_node() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let manager = std::sync::Arc::new(manager);
    let create = |n| manager.create(key("t", n), Durability::QuorumFsync, LogConfig::default());
    let logs: Vec<_> = (0..3).map(|n| create(n).unwrap()).collect();
    for log in &logs {
        write(log, 3, b"value");
    }
    manager.flush().await;
    let second = std::time::Duration::from_secs(1);
    let slow = Fault::SlowSync {
        min: second,
        max: second,
    };
    world.disk.inject("*/t-*", slow);
    let checkpoint = {
        let manager = std::sync::Arc::clone(&manager);
        tokio::spawn(async move { manager.checkpoint().await })
    };
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    let gone = key("t", 2);
    manager.delete(gone.topic_id, gone.partition).await.unwrap();
    let minute = std::time::Duration::from_secs(60);
    let done = tokio::time::timeout(minute, checkpoint).await;
    done.expect("the checkpoint ends").unwrap().unwrap();
    assert_eq!(*world.ended.lock().unwrap(), []);
    let before: Vec<_> = logs[..2].iter().map(|log| read_all(log)).collect();
    drop((manager, logs));
    world.disk.crash_losing_unsynced();
    let (manager, report) = world.open().await;
    assert!(report.offline.is_empty(), "{report:?}");
    let after: Vec<_> = manager.all().iter().map(|log| read_all(log)).collect();
    assert!(after == before, "the logs differ");
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_that_failed_on_a_full_disk_is_retried_automatically() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager
        .create(key("t", 0), Durability::QuorumFsync, LogConfig::default())
        .unwrap();
    log.start_epoch(LeaderEpoch::new(3));
    write(&log, 3, b"value");
    manager.flush().await;
    let full = world.disk.inject("*checkpoint.tmp", Fault::ShortWrite);
    manager.checkpoint().await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    let stats = manager.stats();
    assert_eq!(stats.dirty_logs, 1);
    assert!((2..20).contains(&stats.checkpoints), "{stats:?}");
    world.disk.heal(full);
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    let stats = manager.stats();
    assert_eq!(stats.dirty_logs, 0);
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    assert_eq!(manager.stats().checkpoints, stats.checkpoints);
    assert_eq!(*world.ended.lock().unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_stop_on_a_full_disk_syncs_the_records_of_a_quorum_memory_log() {
    let world = SimWorld::new();
    let key = key("t", 0);
    let (manager, _) = world.open().await;
    let log = manager.create(key.clone(), Durability::QuorumMemory, LogConfig::default());
    let log = log.unwrap();
    log.start_epoch(LeaderEpoch::new(1));
    write(&log, 3, b"value");
    let full = "*/t-0/leader-epoch-checkpoint.tmp";
    world.disk.inject(full, Fault::ShortWrite);
    let broker_epoch = Some(BrokerEpoch::new(7));
    manager.close_with_broker_epoch(broker_epoch).await.unwrap();
    world.disk.heal_all();
    world.disk.crash_losing_unsynced();
    let (manager, report) = world.open().await;
    assert_eq!(report.closed_with_broker_epoch, broker_epoch);
    let log = manager.get(key.topic_id, key.partition).unwrap();
    assert_eq!(log.offsets().log_end, Offset::new(3));
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(1)));
}

#[tokio::test(start_paused = true)]
async fn producers_of_deleted_batches_survive_a_power_cut_after_postponed_checkpoints() {
    for is_healed in [true, false] {
        let world = SimWorld::new();
        let options = LogManagerOptions {
            index_sync_bytes: 1,
            ..options()
        };
        let (manager, _) = world.open_with(options).await;
        let key = key("t", 0);
        let log = manager.create(key.clone(), Durability::QuorumFsync, LogConfig::default());
        let log = log.unwrap();
        append(&log, batch(1, b"value", 5, Some((7, 0, 0)))).unwrap();
        manager.checkpoint().await.unwrap();
        log.set_log_start(Offset::new(1)).await.unwrap();
        log.start_epoch(LeaderEpoch::new(3));
        world.disk.inject("*checkpoint.tmp", Fault::ShortWrite);
        for _ in 0..3 {
            write(&log, 1, b"value");
            manager.checkpoint().await.unwrap();
        }
        world.disk.heal_all();
        if is_healed {
            manager.checkpoint().await.unwrap();
        }
        // Directory entries may reach the disk at any time, so the test syncs them before the power cut.
        world.disk.sync_dir("/data/t-0".as_ref()).await.unwrap();
        drop((manager, log));
        world.disk.crash_losing_unsynced();
        let (manager, _) = world.open().await;
        let log = manager.get(key.topic_id, key.partition).unwrap();
        assert_eq!(log.producers().len(), 1, "healed: {is_healed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_roll_leaves_the_synced_snapshot_of_its_offset_as_it_is() {
    let world = SimWorld::new();
    let options = LogManagerOptions {
        index_sync_bytes: 1,
        ..options()
    };
    let (manager, _) = world.open_with(options).await;
    let config = LogConfig {
        segment_bytes: 100,
        ..LogConfig::default()
    };
    let log = manager.create(key("t", 0), Durability::QuorumFsync, config);
    let log = log.unwrap();
    write(&log, 1, b"value");
    manager.checkpoint().await.unwrap();
    write(&log, 1, b"value");
    assert_eq!(log.segments().len(), 2);
    assert_eq!(world.disk.counters("*.snapshot").writes, 1);
    for _ in 0..5 {
        manager.checkpoint().await.unwrap();
        write(&log, 1, b"value");
    }
    let files = world.disk.list("/data/t-0".as_ref()).unwrap();
    let snapshots = files.iter().filter(|file| file.name.ends_with(".snapshot"));
    assert_eq!(snapshots.count(), log.segments().len() - 1);
}

#[tokio::test(start_paused = true)]
async fn a_batch_whose_index_entry_finds_no_space_is_not_overwritten() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let config = LogConfig {
        index_interval_bytes: 1,
        ..LogConfig::default()
    };
    let log = manager.create(key("t", 0), Durability::QuorumMemory, config);
    let log = log.unwrap();
    world.disk.inject("*.index", Fault::ShortWrite);
    let appended: usize = (0..1100).map(|_| write(&log, 1, b"value").bytes).sum();
    assert_eq!(log.size_bytes(), appended as u64);
    assert_eq!(read_all(&log).len(), appended);
}
