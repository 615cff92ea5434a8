//! Checks that the cost of an operation does not grow with a log's number of segments or producers. Some work is
//! postponed to achieve this, so the tests also check that postponing it is safe.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::sim::Fault;
use chronik_io::fs::{Disk, OpenMode};
use chronik_log::{LogConfig, LogManager, LogManagerOptions, PartitionLog};
use chronik_protocol::Codec;
use chronik_types::{Durability, Offset, Timestamp};

use crate::compact::{compacted, keyed};
use crate::paused_disk::PausedDisk;
use crate::support::*;

const NOW: i64 = 1_700_000_000_000;
const DURABILITIES: [Durability; 2] = [Durability::QuorumFsync, Durability::QuorumMemory];

/// Returns options under which a producer state counts as large if it has more than eleven producers.
fn small_limits() -> LogManagerOptions {
    LogManagerOptions {
        index_sync_bytes: 4096,
        cleaner_enable: false,
        ..options()
    }
}

fn segments_of(segment_bytes: u64) -> LogConfig {
    LogConfig {
        segment_bytes,
        ..LogConfig::default()
    }
}

/// Appends a batch of producer `id`, and returns whether it was a duplicate.
fn send(log: &Arc<PartitionLog>, id: i64, bytes: usize) -> bool {
    let batch = batch(1, &vec![7; bytes], NOW, Some((id, 0, 0)));
    append(log, batch).unwrap().duplicate
}

/// Returns a log to which each of 300 producers has written one batch. No snapshot contains these producers yet.
async fn with_many_producers(
    durability: Durability,
    config: LogConfig,
) -> (SimWorld, LogManager, Arc<PartitionLog>) {
    let world = SimWorld::new();
    let (manager, _) = world.open_with(small_limits()).await;
    let log = manager.create(key("t", 0), durability, config).unwrap();
    for id in 0..300 {
        send(&log, id, 1);
    }
    manager.flush().await;
    (world, manager, log)
}

async fn restart(world: &SimWorld, manager: LogManager) -> (LogManager, Arc<PartitionLog>) {
    manager.abort().await;
    world.disk.crash_losing_unsynced();
    let (manager, _) = world.open_with(small_limits()).await;
    let log = manager.all().pop().unwrap();
    (manager, log)
}

/// One pass of the server's retention task.
async fn apply_retention(manager: &LogManager, log: &Arc<PartitionLog>) {
    let now = Timestamp::from_millis(NOW);
    let end = log.offsets().log_end;
    if log
        .apply_retention(now, end)
        .await
        .unwrap()
        .wants_checkpoint
    {
        manager.checkpoint().await.unwrap();
        log.apply_retention(now, end).await.unwrap();
    }
}

/// Appends 31 batches, which are enough for the checkpoint to write a snapshot of 300 producers.
async fn write_until_snapshot(manager: &LogManager, log: &Arc<PartitionLog>) {
    for _ in 0..31 {
        write(log, 1, &[7; 3900]);
    }
    manager.checkpoint().await.unwrap();
}

fn files_of(world: &SimWorld, suffix: &str) -> usize {
    let files = world.disk.list(Path::new("/data/t-0")).unwrap();
    files
        .iter()
        .filter(|file| file.name.ends_with(suffix))
        .count()
}

#[tokio::test(start_paused = true)]
async fn rolls_write_no_large_snapshot_and_checkpoints_only_a_fraction_of_the_appended_bytes() {
    for durability in DURABILITIES {
        let (world, manager, log) = with_many_producers(durability, segments_of(4000)).await;
        for _ in 0..150 {
            let before = world.disk.counters("*.snapshot*").writes;
            write(&log, 1, &[7; 3000]);
            assert_eq!(world.disk.counters("*.snapshot*").writes, before);
            manager.checkpoint().await.unwrap();
        }
        let written = world.disk.counters("*.snapshot*").bytes_written;
        assert!(written > 0 && written <= log.size_bytes() / 8, "{written}");
        let (_manager, log) = restart(&world, manager).await;
        assert!(send(&log, 0, 1) && send(&log, 299, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn segments_are_deleted_only_once_a_snapshot_has_their_producers() {
    for (durability, restarts_first) in DURABILITIES
        .into_iter()
        .flat_map(|c| [(c, false), (c, true)])
    {
        let (world, mut manager, mut log) =
            with_many_producers(durability, segments_of(4000)).await;
        write(&log, 1, &[7; 3900]);
        manager.checkpoint().await.unwrap();
        if restarts_first {
            (manager, log) = restart(&world, manager).await;
        }
        let segments = log.segments().len();
        log.set_log_start(Offset::new(300)).await.unwrap();
        assert_eq!(log.segments().len(), segments);
        apply_retention(&manager, &log).await;
        assert_eq!(log.segments()[0].base_offset, Offset::new(300));
        let (_manager, log) = restart(&world, manager).await;
        assert!(send(&log, 0, 1) && send(&log, 299, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_found_at_startup_allows_segment_deletion_without_being_rewritten() {
    let (world, manager, log) = with_many_producers(DURABILITIES[0], segments_of(4000)).await;
    write(&log, 1, &[7; 3900]);
    manager.close().await.unwrap();
    let (manager, log) = restart(&world, manager).await;
    log.set_log_start(Offset::new(300)).await.unwrap();
    apply_retention(&manager, &log).await;
    assert_eq!(log.segments().len(), 1);
    assert_eq!(world.disk.counters("*.snapshot*").writes, 1);
}

#[tokio::test(start_paused = true)]
async fn segments_are_deleted_on_a_full_disk_even_if_the_snapshot_does_not_fit() {
    let (world, manager, log) = with_many_producers(DURABILITIES[0], segments_of(4000)).await;
    write(&log, 1, &[7; 3900]);
    manager.checkpoint().await.unwrap();
    world.disk.set_capacity(Some(1));
    log.set_log_start(Offset::new(300)).await.unwrap();
    apply_retention(&manager, &log).await;
    assert_eq!((log.segments().len(), files_of(&world, ".tmp")), (1, 0));
    world.disk.set_capacity(None);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let (_manager, log) = restart(&world, manager).await;
    assert!(send(&log, 0, 1), "the snapshot follows when there is space");
}

#[tokio::test(start_paused = true)]
async fn appends_continue_while_a_large_snapshot_is_written_and_a_truncation_discards_it() {
    let (world, manager, log) = with_many_producers(DURABILITIES[0], segments_of(1 << 30)).await;
    let hang = world.disk.inject("*.snapshot.tmp", Fault::HungSync);
    write(&log, 1, &vec![7; 120_000]);
    let own = manager.clone();
    let checkpoint = tokio::spawn(async move { own.checkpoint().await });
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(files_of(&world, ".snapshot.tmp"), 1);
    send(&log, 300, 1);
    manager.flush().await;
    log.truncate(Offset::new(200)).await.unwrap();
    for id in 1000..1101 {
        send(&log, id, 1);
    }
    world.disk.heal(hang);
    checkpoint.await.unwrap().unwrap();
    manager.checkpoint().await.unwrap();
    assert_eq!(files_of(&world, ".snapshot.tmp"), 0);
    let (_manager, log) = restart(&world, manager).await;
    assert!(send(&log, 199, 1) && send(&log, 1000, 1) && !send(&log, 200, 1));
}

#[tokio::test(start_paused = true)]
async fn a_compacted_log_gets_a_large_snapshot_only_when_it_is_worth_compacting() {
    for durability in DURABILITIES {
        let world = SimWorld::new();
        let options = LogManagerOptions {
            cleaner_enable: true,
            ..small_limits()
        };
        let (manager, _) = world.open_with(options).await;
        let log = manager
            .create(key("t", 0), durability, compacted())
            .unwrap();
        for id in 0..300 {
            send(&log, id, 1);
        }
        let roll = async || {
            let record = ("key".to_owned(), Some("x".repeat(3900)));
            append(&log, keyed(Codec::None, None, &[record])).unwrap();
            tokio::time::sleep(Duration::from_secs(60)).await;
            world.disk.counters("*.snapshot*").writes
        };
        let writes = roll().await;
        assert_eq!(log.compaction().cleaned_offset, Offset::new(300));
        assert_eq!((roll().await, roll().await), (writes, writes));
        let (_manager, log) = restart(&world, manager).await;
        assert!(send(&log, 0, 1) && send(&log, 299, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_a_truncation_may_remove_allows_no_segment_deletion() {
    let (_world, manager, log) = with_many_producers(DURABILITIES[0], segments_of(4000)).await;
    write(&log, 1, &[7; 3900]);
    let now = Timestamp::from_millis(NOW);
    let committed = log.offsets().log_end;
    write(&log, 1, b"uncommitted");
    log.set_log_start(Offset::new(300)).await.unwrap();
    let segments = log.segments().len();
    for _ in 0..3 {
        log.apply_retention(now, committed).await.unwrap();
        manager.checkpoint().await.unwrap();
    }
    assert_eq!(log.segments().len(), segments);
    log.truncate(committed).await.unwrap();
    apply_retention(&manager, &log).await;
    assert_eq!(log.segments()[0].base_offset, Offset::new(300));

    // Later snapshots do not replace the snapshot that allowed the segments to be deleted.
    for _ in 0..3 {
        write_until_snapshot(&manager, &log).await;
    }
    log.truncate(committed).await.unwrap();
    assert!(send(&log, 0, 1) && send(&log, 299, 1));
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_snapshot_allows_no_segment_deletion() {
    let (world, manager, log) = with_many_producers(DURABILITIES[0], segments_of(4000)).await;
    write_until_snapshot(&manager, &log).await;
    write(&log, 1, b"value");
    manager.checkpoint().await.unwrap();
    let path = format!("/data/t-0/{:020}.snapshot", 331);
    let file = world.disk.open(Path::new(&path), OpenMode::ReadWrite);
    let file = file.unwrap();
    file.set_len(100).unwrap();
    file.sync().await.unwrap();
    let (manager, log) = restart(&world, manager).await;
    log.set_log_start(Offset::new(300)).await.unwrap();
    apply_retention(&manager, &log).await;
    assert_eq!(log.segments()[0].base_offset, Offset::new(300));
    let (_manager, log) = restart(&world, manager).await;
    assert!(send(&log, 0, 1) && send(&log, 299, 1));
}

#[tokio::test(start_paused = true)]
async fn many_segments_are_deleted_with_one_journal_record() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager.create(key("t", 0), DURABILITIES[0], segments_of(100));
    let log = log.unwrap();
    for _ in 0..300 {
        write(&log, 1, b"value");
    }
    manager.checkpoint().await.unwrap();
    let before = manager.stats().records;
    log.set_log_start(Offset::new(299)).await.unwrap();
    assert_eq!(log.segments().len(), 1);
    assert_eq!(manager.stats().records - before, 1);
    assert_eq!(log.size_bytes(), log.segments()[0].bytes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_become_durable_while_a_deletion_renames_files() {
    let world = RealWorld::new();
    let disk = Arc::new(PausedDisk::at("deleted"));
    let opened = LogManager::open(&env(disk.clone()), world.path(), options()).await;
    let (manager, _) = opened.unwrap();
    let [old, live] = ["old", "live"].map(|name| {
        manager
            .create(key(name, 0), DURABILITIES[0], segments_of(100))
            .unwrap()
    });
    for _ in 0..3 {
        write(&old, 1, b"value");
    }
    manager.checkpoint().await.unwrap();
    for deletes_partition in [false, true] {
        let (paused, resume) = disk.hold_next();
        let deleter = manager.clone();
        let old = Arc::clone(&old);
        let deletion = tokio::spawn(async move {
            if deletes_partition {
                deleter
                    .delete(old.key().topic_id, old.key().partition)
                    .await
            } else {
                old.set_log_start(Offset::new(2)).await.map(drop)
            }
        });
        paused.await.unwrap();
        let durable = live.durable(write(&live, 1, b"value").last_offset.next());
        tokio::time::timeout(Duration::from_secs(30), durable)
            .await
            .unwrap();
        assert!(!deletion.is_finished());
        resume.send(()).unwrap();
        deletion.await.unwrap().unwrap();
    }
    assert!(!world.file("old-0").exists());
}

#[tokio::test(start_paused = true)]
async fn partitions_that_are_deleted_together_share_the_syncs_of_their_directory() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    for partition in 0..200 {
        let log = manager.create(key("t", partition), DURABILITIES[0], LogConfig::default());
        write(&log.unwrap(), 1, b"value");
    }
    manager.checkpoint().await.unwrap();
    let sync = Duration::from_millis(10);
    world.disk.inject(
        "/data",
        Fault::SlowSync {
            min: sync,
            max: sync,
        },
    );
    let before = world.disk.counters("/data").syncs;
    for log in manager.all() {
        manager
            .delete(log.key().topic_id, log.key().partition)
            .await
            .unwrap();
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    let entries = world.disk.list(Path::new("/data")).unwrap();
    assert!(entries.iter().all(|entry| !entry.name.starts_with("t-")));
    let syncs = world.disk.counters("/data").syncs - before;
    assert!(syncs <= 10, "{syncs}");
}

#[tokio::test(start_paused = true)]
async fn a_reset_leaves_the_freeing_of_large_segments_to_the_remover() {
    let world = SimWorld::new();
    let options = LogManagerOptions {
        delete_step_bytes: 1000,
        ..options()
    };
    let (manager, _) = world.open_with(options).await;
    let log = manager.create(key("t", 0), DURABILITIES[0], segments_of(1 << 30));
    let log = log.unwrap();
    write(&log, 1, &[7; 50_000]);
    log.reset(Offset::new(7)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(files_of(&world, ".log") + files_of(&world, ".deleted"), 0);
    assert!(world.disk.counters("*.log.deleted").bytes_written > 50_000);
}

#[tokio::test(start_paused = true)]
async fn a_start_reads_the_journal_ahead_and_little_of_each_closed_segment() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager.create(key("t", 0), DURABILITIES[0], segments_of(400_000));
    let log = log.unwrap();
    for n in 0..400 {
        manager.wait_for_journal_space().await;
        append(&log, batch(1, &[7; 4900], NOW + n, None)).unwrap();
    }
    manager.close().await.unwrap();
    let closed = format!("*/{:020}.*", log.segments()[2].base_offset.get());
    let before = world.disk.counters(&closed).reads;
    drop(restart(&world, manager).await);
    let reads = world.disk.counters(&closed).reads - before;
    assert!(reads <= 8, "{reads}");
    let ahead = world.disk.counters("*.journal").bytes_read_ahead;
    assert!(ahead >= options().journal_first_file_bytes, "{ahead}");
}

#[tokio::test(start_paused = true)]
async fn a_replay_of_small_batches_takes_far_fewer_reads_than_blocks() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = manager.create(key("t", 0), DURABILITIES[0], segments_of(1 << 30));
    let log = log.unwrap();
    for _ in 0..4000 {
        manager.wait_for_journal_space().await;
        write(&log, 1, &[7; 1000]);
    }
    manager.flush().await;
    let before = world.disk.counters("*.log").reads;
    log.truncate(Offset::new(3999)).await.unwrap();
    let reads = world.disk.counters("*.log").reads - before;
    assert!(reads < log.size_bytes() / 4096 / 4, "{reads}");
}

#[tokio::test(start_paused = true)]
async fn a_replay_reads_ahead_through_small_batches_and_skips_large_ones() {
    for (value_bytes, count, is_read_ahead) in [(60_000, 100, true), (400_000, 15, false)] {
        let world = SimWorld::new();
        let (manager, _) = world.open().await;
        let log = manager.create(key("t", 0), DURABILITIES[0], segments_of(1 << 30));
        let log = log.unwrap();
        for _ in 0..count {
            manager.wait_for_journal_space().await;
            write(&log, 1, &vec![7; value_bytes]);
        }
        manager.flush().await;
        log.truncate(Offset::new(count - 1)).await.unwrap();
        let ahead = world.disk.counters("*.log").bytes_read_ahead;
        if is_read_ahead {
            assert!(ahead > log.size_bytes() * 9 / 10, "{ahead}")
        } else {
            assert_eq!(ahead, 0)
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_checkpoint_is_reported_as_low_journal_space_before_the_journal_is_full() {
    let world = SimWorld::new();
    let options = LogManagerOptions {
        checkpoint_bytes: 32 << 10,
        ..options()
    };
    let (manager, _) = world.open_with(options).await;
    let log = manager.create(key("t", 0), DURABILITIES[0], segments_of(1 << 30));
    let log = log.unwrap();
    let commit = async || {
        write(&log, 1, &[7; 8000]);
        let flushed = tokio::time::timeout(Duration::from_secs(10), manager.flush());
        flushed.await.expect("the journal is full");
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    for _ in 0..100 {
        commit().await;
        assert!(!log.is_journal_low_on_space());
    }
    let hung = world.disk.inject("*.log", Fault::HungSync);
    while !log.is_journal_low_on_space() {
        assert!(log.size_bytes() < 2 << 20);
        commit().await;
    }
    commit().await;
    world.disk.heal(hung);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!log.is_journal_low_on_space());
}

#[tokio::test]
async fn logs_that_are_recovered_in_parallel_keep_their_records_through_the_next_start() {
    let world = RealWorld::new();
    let (manager, _) = world.open().await;
    let contents = |manager: &LogManager| {
        let logs = manager.all();
        logs.iter().map(|log| read_all(log)).collect::<Vec<_>>()
    };
    for partition in 0..40 {
        let log = manager.create(key("t", partition), DURABILITIES[0], segments_of(1024));
        let log = log.unwrap();
        // The first log gets enough segments to be recovered by several threads.
        for n in 0..if partition == 0 { 60 } else { 3 } {
            write(&log, 1, &[n + u8::try_from(partition).unwrap(); 300]);
        }
        if partition == 0 {
            manager.flush().await;
            manager.checkpoint().await.unwrap();
        }
    }
    manager.flush().await;
    let expected = contents(&manager);
    for _ in 0..2 {
        let options = LogManagerOptions {
            recovery_threads: 8,
            ..options()
        };
        let (manager, report) = world.open_with(options).await;
        assert_eq!((report.logs, contents(&manager)), (40, expected.clone()));
    }
}
