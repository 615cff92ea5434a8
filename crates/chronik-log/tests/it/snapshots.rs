//! The cost of producer snapshots, and the reads that they save during a truncation.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::Disk;
use chronik_io::fs::sim::Fault;
use chronik_log::{AppendError, LogConfig, LogError, LogManager, LogManagerOptions, PartitionLog};
use chronik_protocol::Codec;
use chronik_types::{Durability, Offset};

use crate::compact::{clean, compacted, keyed, manual_cleaner};
use crate::paused_disk::PausedDisk;
use crate::support::*;

const NOW: i64 = 1_700_000_000_000;
const SEGMENT_BYTES: u64 = 20_000;

fn create(manager: &LogManager, topic: &str, segment_bytes: u64) -> Arc<PartitionLog> {
    let config = LogConfig {
        segment_bytes,
        ..LogConfig::default()
    };
    manager
        .create(key(topic, 0), Durability::QuorumFsync, config)
        .unwrap()
}

fn send(log: &Arc<PartitionLog>, id: i64, sequence: i32, bytes: usize) -> bool {
    let batch = batch(1, &vec![7; bytes], NOW, Some((id, 0, sequence)));
    append(log, batch).unwrap().duplicate
}

/// Writes `count` batches as producer 1. Runs a checkpoint after every ten batches, which is half a segment.
async fn fill(manager: &LogManager, log: &Arc<PartitionLog>, count: i32) {
    for sequence in 0..count {
        send(log, 1, sequence, 900);
        if sequence % 10 == 9 {
            manager.checkpoint().await.unwrap();
        }
    }
}

fn frequent_snapshots() -> LogManagerOptions {
    LogManagerOptions {
        index_sync_bytes: 4096,
        ..options()
    }
}

fn snapshot_bytes(world: &SimWorld) -> u64 {
    let files = world.disk.list(Path::new("/data/t-0")).unwrap();
    let snapshots = files.iter().filter(|file| file.name.ends_with(".snapshot"));
    snapshots.map(|file| file.len).sum()
}

#[tokio::test(start_paused = true)]
async fn a_truncation_reads_the_same_whatever_the_size_of_the_log() {
    let mut read = Vec::new();
    for count in [110, 1110] {
        let world = SimWorld::new();
        let (manager, _) = world.open_with(frequent_snapshots()).await;
        let log = create(&manager, "t", SEGMENT_BYTES);
        fill(&manager, &log, count).await;
        let before = world.disk.counters("*.log").bytes_read;
        let end = count - 65;
        log.truncate(Offset::new(end.into())).await.unwrap();
        read.push(world.disk.counters("*.log").bytes_read - before);
        assert!(send(&log, 1, end - 5, 900));
        assert!(!send(&log, 1, end, 900));
    }
    assert_eq!(read[0], read[1]);
}

#[tokio::test(start_paused = true)]
async fn a_truncation_keeps_the_producers_whose_batches_were_deleted() {
    let world = SimWorld::new();
    let (manager, _) = world.open_with(frequent_snapshots()).await;
    let log = create(&manager, "t", SEGMENT_BYTES);
    send(&log, 2, 0, 900);
    fill(&manager, &log, 200).await;
    log.set_log_start(Offset::new(50)).await.unwrap();
    log.truncate(Offset::new(55)).await.unwrap();
    assert!(send(&log, 2, 0, 900));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_logs_commit_while_a_truncation_reads_and_a_deletion_ends_it() {
    let world = RealWorld::new();
    let disk = Arc::new(PausedDisk::at("snapshot"));
    let env = env(disk.clone());
    let (manager, _) = LogManager::open(&env, world.path(), options())
        .await
        .unwrap();
    let log = create(&manager, "t", 2000);
    let other = create(&manager, "u", 2000);
    fill(&manager, &log, 9).await;
    for (to, is_deleted) in [(7, false), (3, true)] {
        let (reads, resume) = disk.hold_next();
        let own = Arc::clone(&log);
        let truncation = tokio::spawn(async move { own.truncate(Offset::new(to)).await });
        reads.await.unwrap();
        let end = write(&other, 1, b"value").last_offset.next();
        let durable = tokio::time::timeout(Duration::from_secs(30), other.durable(end));
        durable
            .await
            .expect("the journal writer does not wait for the truncation");
        let refused = append(&log, batch(1, b"value", NOW, None));
        assert!(matches!(refused, Err(AppendError::Busy)));
        if is_deleted {
            let key = log.key();
            manager.delete(key.topic_id, key.partition).await.unwrap();
        }
        resume.send(()).unwrap();
        match truncation.await.unwrap() {
            Ok(end) => assert_eq!((end.get(), is_deleted), (to, false)),
            Err(error) => assert!(is_deleted && matches!(error, LogError::NotFound)),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncation_whose_first_reading_fails_still_rebuilds_the_producers() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = create(&manager, "t", SEGMENT_BYTES);
    fill(&manager, &log, 50).await;
    for (failures, end) in [(1, 45), (3, 30)] {
        world
            .disk
            .inject_times("*.snapshot", Fault::ReadError, failures);
        log.truncate(Offset::new(end.into())).await.unwrap();
        assert!(send(&log, 1, end - 1, 900));
        assert!(!send(&log, 1, end, 900));
    }
}

#[tokio::test(start_paused = true)]
async fn the_snapshots_of_a_growing_number_of_producers_cost_an_eighth_at_any_time() {
    let world = SimWorld::new();
    let (manager, _) = world.open_with(frequent_snapshots()).await;
    let log = create(&manager, "t", 1 << 30);
    let written = || world.disk.counters("*.snapshot*").bytes_written;
    for id in 0..300 {
        for sequence in 0..5 {
            send(&log, id, sequence, if id < 100 { 1 } else { 1500 });
        }
        if id >= 100 {
            manager.checkpoint().await.unwrap();
        }
        assert!(
            written() <= log.size_bytes() / 8,
            "{} of {}",
            written(),
            log.size_bytes()
        );
    }
    assert!(written() > 0);
}

#[tokio::test(start_paused = true)]
async fn the_snapshots_of_many_producers_cost_a_fraction_of_the_appended_bytes() {
    for bypass_bytes in [None, Some(1)] {
        let world = SimWorld::new();
        let options = LogManagerOptions {
            bypass_bytes,
            checkpoint_bytes: 32 << 10,
            ..frequent_snapshots()
        };
        let (manager, _) = world.open_with(options.clone()).await;
        let log = create(&manager, "t", 1 << 30);
        for id in 0..1000 {
            send(&log, id, 0, 1);
        }
        for sequence in 1..=100 {
            send(&log, 0, sequence, 10_000);
            manager.flush().await;
        }
        let written = world.disk.counters("*.snapshot*").bytes_written;
        assert!(written > 0 && written <= log.size_bytes() / 8, "{written}");
        drop((manager, log));
        world.disk.crash_losing_unsynced();
        let (manager, _) = world.open_with(options).await;
        let log = manager.all().pop().unwrap();
        assert!(send(&log, 999, 0, 1) && send(&log, 0, 100, 10_000));
    }
}

#[tokio::test(start_paused = true)]
async fn no_acknowledgement_waits_for_the_sync_of_a_large_snapshot() {
    let world = SimWorld::new();
    let options = LogManagerOptions {
        bypass_bytes: Some(1),
        journal_file_bytes: 4 << 20,
        ..frequent_snapshots()
    };
    let (manager, _) = world.open_with(options).await;
    let log = create(&manager, "t", 1 << 30);
    for id in 0..50 {
        send(&log, id, 0, 1);
    }
    world.disk.inject("*.snapshot*", Fault::HungSync);
    for sequence in 1..=8 {
        // Wait for the housekeeper to prepare the journal files that the bypass needs. With tokio's clock paused, the
        // sleep ends only once the housekeeper is idle.
        tokio::time::sleep(Duration::from_secs(1)).await;
        send(&log, 0, sequence, 8000);
        let durable = tokio::time::timeout(Duration::from_secs(60), manager.flush());
        durable.await.expect("the append is durable");
    }
    assert!(manager.stats().bypassed_bytes > 0);
    assert_eq!(world.disk.counters("*.snapshot*").writes, 1);
}

#[tokio::test(start_paused = true)]
async fn snapshots_that_are_larger_than_segments_take_no_more_space_than_the_log() {
    let world = SimWorld::new();
    let (manager, _) = world.open().await;
    let log = create(&manager, "t", 2000);
    for id in 2..202 {
        send(&log, id, 0, 1);
    }
    fill(&manager, &log, 300).await;
    // The limit includes extra space for the newest snapshots, because they are kept until a later snapshot is synced.
    let newest = 7 * 205 * 46;
    assert!(snapshot_bytes(&world) <= log.size_bytes() + newest);
}

#[tokio::test(start_paused = true)]
async fn a_compaction_removes_the_snapshots_of_the_segments_that_it_may_rewrite() {
    let world = SimWorld::new();
    let (manager, _) = world.open_with(manual_cleaner()).await;
    let log = manager.create(key("t", 0), Durability::QuorumFsync, compacted());
    let log = log.unwrap();
    for n in 0..100 {
        let record = (format!("key {n}"), Some("x".repeat(100)));
        append(&log, keyed(Codec::None, None, &[record])).unwrap();
    }
    manager.checkpoint().await.unwrap();
    let before = snapshot_bytes(&world);
    clean(&manager).await.unwrap();
    // A snapshot without producers has 10 bytes. Only the snapshot of the active segment remains.
    assert_eq!((before, snapshot_bytes(&world)), (40, 10));
}
