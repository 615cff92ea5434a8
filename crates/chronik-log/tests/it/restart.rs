//! Logs on a real disk, across restarts.

use std::path::Path;

use chronik_io::fs::Disk;
use chronik_io::fs::sim::Fault;
use chronik_log::{AppendError, LogConfig, LogManagerOptions, ReadError};
use chronik_types::{BrokerEpoch, Durability, LeaderEpoch, Offset, Timestamp};

use crate::support::*;

const FSYNC: Durability = Durability::QuorumFsync;

#[tokio::test]
async fn durable_records_survive_an_unclean_stop() {
    let (world, manager, log) = RealWorld::with_log(FSYNC, LogConfig::default()).await;
    for n in 0..50 {
        write(&log, 3, format!("value {n}").as_bytes());
    }
    log.durable(Offset::new(150)).await;
    let before = read_all(&log);
    drop((manager, log));

    let (manager, report) = world.open().await;
    assert_eq!(
        (report.logs, report.offline.len(), report.clean),
        (1, 0, false)
    );
    let key = key("orders", 0);
    let log = manager.get(key.topic_id, key.partition).unwrap();
    assert_eq!(log.offsets().log_end, Offset::new(150));
    assert_eq!(log.offsets().durable_end, Offset::new(150));
    assert_eq!(read_all(&log), before);
    write(&log, 1, b"more");
    manager.close().await.unwrap();

    let (manager, report) = world.open().await;
    assert!(report.clean);
    let log = manager.get(key.topic_id, key.partition).unwrap();
    assert_eq!(log.offsets().log_end, Offset::new(151));
    let metadata = std::fs::read_to_string(world.file("orders-0/partition.metadata")).unwrap();
    assert_eq!(
        metadata,
        format!("version: 0\ntopic_id: {}\n", key.topic_id)
    );
}

#[tokio::test(start_paused = true)]
async fn a_log_that_becomes_a_stray_keeps_its_records_through_a_power_cut_at_any_point() {
    let key = key("orders", 0);
    let dir = Path::new(DIR);
    for ops in 1.. {
        let world = SimWorld::new();
        let (manager, _) = world.open().await;
        let log = manager.create(key.clone(), FSYNC, LogConfig::default());
        let log = log.unwrap();
        write(&log, 3, b"kept");
        log.durable(Offset::new(3)).await;
        let records = read_all(&log).to_vec();
        world.disk.crash_after_ops(ops);
        tokio::select! {
            _ = manager.set_aside(key.topic_id, key.partition) => {}
            () = world.disk.stopped() => {}
        }
        let is_done = !world.disk.is_stopped();
        drop((manager, log));
        world.disk.crash_losing_unsynced();

        let (manager, _) = world.open().await;
        let entries = world.disk.list(dir).unwrap();
        let aside = entries.iter().find(|entry| entry.name.ends_with("-stray"));
        let found = match aside {
            Some(aside) => {
                let file = dir.join(&aside.name).join("00000000000000000000.log");
                read_file(&world.disk, &file)
            }
            None => {
                let log = manager.get(key.topic_id, key.partition);
                read_all(&log.expect("the log was not moved")).to_vec()
            }
        };
        assert_eq!(found, records, "after {ops} operations");
        if is_done {
            assert!(aside.is_some() && manager.all().is_empty());
            return;
        }
    }
}

#[tokio::test]
async fn only_the_next_start_reports_the_broker_epoch_of_a_clean_shutdown() {
    let world = RealWorld::new();
    let (manager, report) = world.open().await;
    assert_eq!(report.closed_with_broker_epoch, None);
    let broker_epoch = Some(BrokerEpoch::new(7));
    manager.close_with_broker_epoch(broker_epoch).await.unwrap();

    let (manager, report) = world.open().await;
    assert_eq!(
        (report.clean, report.closed_with_broker_epoch),
        (true, broker_epoch)
    );
    // The manager is dropped without any write and without a clean shutdown.
    drop(manager);
    let (manager, report) = world.open().await;
    assert_eq!(
        (report.clean, report.closed_with_broker_epoch),
        (false, None)
    );
    manager.close().await.unwrap();
    let (_, report) = world.open().await;
    assert_eq!(
        (report.clean, report.closed_with_broker_epoch),
        (true, None)
    );
}

#[tokio::test]
async fn a_read_returns_whole_batches_below_the_requested_end() {
    let config = LogConfig {
        segment_bytes: 4096,
        index_interval_bytes: 256,
        ..LogConfig::default()
    };
    let (_world, manager, log) = RealWorld::with_log(FSYNC, config).await;
    for _ in 0..100 {
        write(&log, 5, &[7; 40]);
    }
    assert!(log.segments().len() > 5);
    let read = log
        .read(Offset::new(237), 1, Offset::new(500), true)
        .unwrap();
    assert_eq!(
        i64::from_be_bytes(read.batches[..8].try_into().unwrap()),
        235
    );
    assert_eq!(read.next_offset, Offset::new(240));
    let read = log
        .read(Offset::new(237), 1, Offset::new(500), false)
        .unwrap();
    assert!(read.batches.is_empty());
    let read = log
        .read(Offset::new(235), 1 << 20, Offset::new(239), true)
        .unwrap();
    assert!(read.batches.is_empty(), "the batch ends at 240");
    assert!(
        log.read(Offset::new(501), 1, Offset::new(500), true)
            .is_err()
    );
    for from in 0..500 {
        let all = read_from(&log, Offset::new(from));
        assert_eq!(
            i64::from_be_bytes(all[..8].try_into().unwrap()),
            from / 5 * 5
        );
    }
    manager.close().await.unwrap();
}

#[tokio::test]
async fn reading_resumes_at_the_next_index_entry_after_a_corrupt_header() {
    let world = RealWorld::new();
    let (manager, _) = world.open().await;
    let config = LogConfig {
        segment_bytes: 4096,
        index_interval_bytes: 1000,
        ..LogConfig::default()
    };
    let log = manager
        .create(key("orders", 0), Durability::QuorumFsync, config)
        .unwrap();
    for _ in 0..100 {
        write(&log, 5, &[7; 40]);
    }
    let end = log.offsets().log_end;
    let path = world.file("orders-0/00000000000000000000.log");
    let whole = std::fs::read(&path).unwrap();
    let size = 12 + i32::from_be_bytes(whole[8..12].try_into().unwrap()) as usize;
    let damaged = Offset::new(30);
    // Corrupts the batch's magic byte, its length, and its base offset in turn.
    for (at, value) in [(16, 9), (8, 0x40), (0, 0x40)] {
        let mut bytes = whole.clone();
        bytes[6 * size + at] = value;
        std::fs::write(&path, bytes).unwrap();
        let read = log.read(damaged, 1, end, true);
        assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
        let next = log.next_indexed(damaged).unwrap();
        assert!(damaged < next && next < Offset::new(55), "{next}");
        let read = log.read(next, 1, end, true).unwrap();
        assert!(read.next_offset > next, "{read:?}");
    }
    let second = log.segments()[1].base_offset;
    let before = Offset::new(second.get() - 1);
    assert_eq!(log.next_indexed(before).unwrap(), second);
    assert_eq!(log.next_indexed(Offset::new(499)).unwrap(), end);
    std::fs::write(&path, whole).unwrap();
    manager.close().await.unwrap();
}

#[tokio::test]
async fn a_former_leader_keeps_the_epochs_of_later_leaders_after_a_crash() {
    let (world, manager, log) = RealWorld::with_log(FSYNC, LogConfig::default()).await;
    log.start_epoch(LeaderEpoch::new(1));
    for epoch in 1..4 {
        let base = i64::from(epoch - 1) * 2;
        let batch = placed(batch(2, b"a", 5, None), base, epoch);
        log.append_as_follower(Timestamp::from_millis(5), batch)
            .unwrap();
    }
    log.start_epoch(LeaderEpoch::new(4));
    manager.flush().await;
    let before = log.epochs();
    assert_eq!(before.len(), 4);
    drop((manager, log));

    let (manager, log) = world.reopen().await;
    assert_eq!(log.epochs(), before);
    manager.close().await.unwrap();
}

#[tokio::test]
async fn producers_and_epochs_survive_a_restart() {
    let (world, manager, log) = RealWorld::with_log(FSYNC, LogConfig::default()).await;
    log.start_epoch(LeaderEpoch::new(4));
    append(&log, batch(3, b"a", 5, Some((9, 0, 0)))).unwrap();
    manager.checkpoint().await.unwrap();
    append(&log, batch(2, b"b", 6, Some((9, 0, 3)))).unwrap();
    log.start_epoch(LeaderEpoch::new(6));
    manager.flush().await;
    drop((manager, log));

    let (manager, log) = world.reopen().await;
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(6)));
    assert_eq!(
        log.epoch_end(LeaderEpoch::new(5)),
        Some((LeaderEpoch::new(4), Offset::new(5)))
    );
    let again = append(&log, batch(2, b"b", 6, Some((9, 0, 3)))).unwrap();
    assert!(again.duplicate);
    assert_eq!(again.base_offset, Offset::new(3));
    let first = append(&log, batch(3, b"a", 5, Some((9, 0, 0)))).unwrap();
    assert!(
        first.duplicate,
        "batches since the last snapshot are remembered"
    );
    assert!(matches!(
        append(&log, batch(1, b"c", 7, Some((9, 0, 6)))),
        Err(AppendError::OutOfOrderSequence { .. })
    ));
    assert!(
        !append(&log, batch(1, b"c", 7, Some((9, 0, 5))))
            .unwrap()
            .duplicate
    );
    manager.close().await.unwrap();
}

#[tokio::test]
async fn a_truncation_and_a_reset_survive_a_restart() {
    let config = LogConfig {
        segment_bytes: 2048,
        ..LogConfig::default()
    };
    let (world, manager, one) = RealWorld::with_log(FSYNC, config.clone()).await;
    let two = manager.create(key("orders", 1), FSYNC, config).unwrap();
    for n in 0..60 {
        write(&one, 2, format!("old {n}").as_bytes());
        write(&two, 2, &[9; 30]);
    }
    manager.checkpoint().await.unwrap();
    assert_eq!(
        one.truncate(Offset::new(51)).await.unwrap(),
        Offset::new(50)
    );
    two.reset(Offset::new(1000)).await.unwrap();
    for n in 0..20 {
        write(&one, 1, format!("new {n}").as_bytes());
        write(&two, 1, b"after");
    }
    manager.flush().await;
    let before_one = read_all(&one);
    let before_two = read_all(&two);
    drop((manager, one, two));

    let (manager, report) = world.open().await;
    assert_eq!(report.offline, []);
    let id = key("orders", 0).topic_id;
    let one = manager.get(id, key("orders", 0).partition).unwrap();
    let two = manager.get(id, key("orders", 1).partition).unwrap();
    assert_eq!(one.offsets().log_end, Offset::new(70));
    assert_eq!(
        (two.offsets().log_start, two.offsets().log_end),
        (Offset::new(1000), Offset::new(1020))
    );
    assert_eq!(read_all(&one), before_one);
    assert_eq!(read_all(&two), before_two);
    manager.close().await.unwrap();
}

#[tokio::test]
async fn a_deleted_topic_is_gone_and_its_name_can_be_taken_at_once() {
    let (world, manager, log) = RealWorld::with_log(FSYNC, LogConfig::default()).await;
    let old = key("orders", 0);
    let new = key_of("orders", 2, 0);
    write(&log, 1, b"old");
    manager.checkpoint().await.unwrap();
    let deletion = tokio::spawn({
        let manager = manager.clone();
        let old = old.clone();
        async move { manager.delete(old.topic_id, old.partition).await }
    });
    while manager.get(old.topic_id, old.partition).is_some() {
        tokio::task::yield_now().await;
    }
    let log = manager
        .create(new.clone(), FSYNC, LogConfig::default())
        .unwrap();
    deletion.await.unwrap().unwrap();
    write(&log, 2, b"new");
    manager.flush().await;
    drop((manager, log));

    let (manager, _) = world.open().await;
    assert!(manager.get(old.topic_id, old.partition).is_none());
    let log = manager.get(new.topic_id, new.partition).unwrap();
    assert_eq!(log.offsets().log_end, Offset::new(2));
    manager.close().await.unwrap();
}

#[tokio::test]
async fn a_quorum_memory_log_is_durable_at_once_and_scanned_after_a_stop() {
    let in_memory = Durability::QuorumMemory;
    let (world, manager, log) = RealWorld::with_log(in_memory, LogConfig::default()).await;
    manager.flush().await;
    let journal_commits = manager.stats().journal_commits;
    write(&log, 4, b"value");
    assert_eq!(log.offsets().durable_end, Offset::new(4));
    assert_eq!(manager.stats().journal_commits, journal_commits);
    manager.checkpoint().await.unwrap();
    write(&log, 4, b"value");
    let before = read_all(&log);
    drop((manager, log));
    let (manager, log) = world.reopen().await;
    assert_eq!(read_all(&log), before);
    log.set_durability(FSYNC).await.unwrap();
    write(&log, 1, b"strong");
    log.durable(Offset::new(9)).await;
    manager.close().await.unwrap();
}

/// Recovery skips the part of the journal that a checkpoint covers, even if that part ends in the middle of a journal
/// file.
#[tokio::test(start_paused = true)]
async fn recovery_reads_what_no_checkpoint_covers_and_not_the_journal_before_it() {
    let world = SimWorld::new();
    let few = LogManagerOptions {
        journal_file_bytes: 4 << 20,
        checkpoint_bytes: 1 << 20,
        journal_frame_bytes_max: 256 << 10,
        index_sync_bytes: 128 << 10,
        ..options()
    };
    let (manager, _) = world.open_with(few.clone()).await;
    let create = |n| manager.create(key("t", n), FSYNC, LogConfig::default());
    let logs: Vec<_> = (0..3).map(|n| create(n).unwrap()).collect();
    let mut written = 0;
    while written <= 2 * 64 || manager.stats().checkpoint_lag_bytes > 64 << 10 {
        manager.wait_for_journal_space().await;
        write(&logs[written % 3], 1, &[1; 16 << 10]);
        written += 1;
        manager.flush().await;
        // Yielding lets the checkpoint task finish, because the simulated disk has no latency here.
        for _ in 0..200 {
            tokio::task::yield_now().await;
        }
    }
    assert!(manager.stats().checkpoints >= 3, "{written} x 16 KiB");
    for log in &logs {
        write(log, 4, &[2; 16 << 10]);
    }
    manager.flush().await;
    let uncovered = manager.stats().checkpoint_lag_bytes;
    let before: Vec<_> = logs.iter().map(|log| read_all(log)).collect();
    drop((manager, logs));
    world.disk.crash_losing_unsynced();
    let before_opening = world.disk.counters("*").bytes_read;
    let (manager, report) = world.open_with(few).await;
    let read = world.disk.counters("*").bytes_read - before_opening;
    let after: Vec<_> = manager.all().iter().map(|log| read_all(log)).collect();
    assert!(after == before, "the logs differ");
    assert!(
        report.journal_bytes < uncovered + (64 << 10),
        "{report:?} with {uncovered} bytes since the last checkpoint"
    );
    // Recovery reads the uncovered part twice: once to find the operations, and once to redo them.
    assert!(read < 2 * uncovered + (256 << 10), "{read} bytes read");
}

/// `quorum-memory` guarantees nothing after a power cut, but its files survive a crash of the process.
#[tokio::test(start_paused = true)]
async fn a_memory_log_keeps_every_segment_its_process_wrote() {
    for checkpoint_after in [None, Some(10), Some(25)] {
        let world = SimWorld::new();
        let (manager, _) = world.open().await;
        let small = LogConfig {
            segment_bytes: 4096,
            ..LogConfig::default()
        };
        let log = manager
            .create(key("clicks", 0), Durability::QuorumMemory, small)
            .unwrap();
        for n in 0..40 {
            if checkpoint_after == Some(n) {
                manager.checkpoint().await.unwrap();
            }
            if checkpoint_after.unwrap_or(0) == n {
                // Make the background syncs of closed segments hang from here on, so that the later segments stay
                // unsynced.
                world.disk.inject("*/clicks-0*", Fault::HungSync);
            }
            write(&log, 2, &[n as u8; 300]);
        }
        manager.flush().await;
        let before = read_all(&log);
        assert!(log.segments().len() > 5, "it has rolled");
        drop((log, manager));
        // The first restart must recover every batch. A batch is then corrupted, and the second restart must drop it
        // and all later batches.
        for damaged in [false, true] {
            world.disk.heal_all();
            world.disk.kill();
            let (manager, report) = world.open().await;
            assert!(report.offline.is_empty(), "{report:?}");
            let log = manager.all().remove(0);
            let after = read_all(&log);
            if damaged {
                assert!(before.starts_with(&after) && after.len() < before.len());
            } else {
                assert_eq!(after, before, "checkpoint after {checkpoint_after:?}");
                let bases: Vec<_> = log.segments().iter().map(|s| s.base_offset).collect();
                let name = format!("clicks-0/{:020}.log", bases[4].get());
                let path = Path::new(DIR).join(name);
                let mut bytes = read_file(&world.disk, &path);
                bytes[700] ^= 1;
                write_file(&world.disk, &path, bytes).await;
            }
        }
    }
}

#[tokio::test]
async fn records_with_old_timestamps_or_none_are_kept_for_the_retention_from_their_arrival() {
    const WEEK_MS: i64 = 7 * 24 * 3_600_000;
    let world = RealWorld::new();
    let (manager, _) = world.open().await;
    for (topic, timestamp) in [("untimed", -1), ("old", 1_000)] {
        let small = LogConfig {
            segment_bytes: 4096,
            ..LogConfig::default()
        };
        let log = manager.create(key(topic, 0), FSYNC, small).unwrap();
        for _ in 0..20 {
            append(&log, batch(1, &[7; 900], timestamp, None)).unwrap();
        }
        manager.checkpoint().await.unwrap();
        let end = log.offsets().log_end;
        for (age_ms, stays) in [(WEEK_MS, true), (WEEK_MS + 1, false)] {
            let now = Timestamp::from_millis(1_700_000_000_000 + age_ms);
            let freed = log.apply_retention(now, end).await.unwrap().freed;
            assert_eq!(freed == 0, stays, "{topic}: {freed} bytes freed");
            assert_eq!(log.offsets().log_start == Offset::ZERO, stays, "{topic}");
        }
        assert_eq!(log.offsets().log_end, end);
    }
}

/// A producer does not expire as long as it writes, however old the timestamps of its records are.
#[tokio::test]
async fn a_producer_of_old_records_is_known_across_rolls_checkpoints_and_restarts() {
    let small = LogConfig {
        segment_bytes: 4096,
        ..LogConfig::default()
    };
    let (world, manager, log) = RealWorld::with_log(FSYNC, small).await;
    for n in 0..20 {
        let old = batch(1, &[7; 900], 1_000, Some((9, 0, n)));
        append(&log, old).unwrap();
        if n % 7 == 0 {
            manager.checkpoint().await.unwrap();
        }
    }
    manager.close().await.unwrap();
    drop((manager, log));
    let (_manager, log) = world.reopen().await;
    let again = append(&log, batch(1, &[7; 900], 1_000, Some((9, 0, 19)))).unwrap();
    assert!(again.duplicate);
    append(&log, batch(1, &[7; 900], 1_000, Some((9, 0, 20)))).unwrap();
}

#[tokio::test]
async fn records_without_timestamps_age_by_their_files_time_after_a_restart() {
    const HOUR_MS: u64 = 3_600_000;
    let written = std::time::Duration::from_secs(1_600_000_000);
    let small = LogConfig {
        segment_bytes: 4096,
        retention_ms: Some(HOUR_MS),
        ..LogConfig::default()
    };
    let (world, manager, log) = RealWorld::with_log(FSYNC, small.clone()).await;
    for _ in 0..40 {
        append(&log, batch(1, &[7; 400], -1, None)).unwrap();
    }
    manager.close().await.unwrap();
    for entry in std::fs::read_dir(world.file("orders-0")).unwrap() {
        let path = entry.unwrap().path();
        let file = std::fs::File::options().append(true).open(path).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + written).unwrap();
    }
    let (_manager, log) = world.reopen().await;
    log.set_config(small);
    let end = log.offsets().log_end;
    for (age, is_deleted) in [(HOUR_MS, false), (HOUR_MS + 1, true)] {
        let now = i64::try_from(written.as_millis() as u64 + age).unwrap();
        let now = Timestamp::from_millis(now);
        let freed = log.apply_retention(now, end).await.unwrap().freed;
        assert_eq!(freed > 0, is_deleted, "{freed} bytes after {age} ms");
    }
}

#[tokio::test]
async fn a_log_whose_directory_is_gone_is_offline_and_keeps_no_other_from_starting() {
    let (world, manager, log) = RealWorld::with_log(FSYNC, LogConfig::default()).await;
    write(&log, 3, b"cut off again");
    log.truncate(Offset::ZERO).await.unwrap();
    manager.close().await.unwrap();
    std::fs::remove_dir_all(world.file("orders-0")).unwrap();
    let (_, report) = world.open().await;
    assert_eq!(report.offline.len(), 1, "{report:?}");
}
