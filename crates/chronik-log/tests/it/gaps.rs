//! Tests of missing segments. A missing segment is detected and does not block retention. Its repair fetches only the
//! missing bytes.

use std::sync::Arc;

use chronik_log::{LogConfig, LogManager, PartitionLog, ReadError};
use chronik_types::{Durability, Offset, Timestamp};

use crate::support::{RealWorld, read_all, write};

const END: Offset = Offset::new(100);

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 2500,
        retention_ms: Some(1000),
        ..LogConfig::default()
    }
}

/// Returns a log whose start offset is 2. The log is written as ten segments of two batches each. The segments whose
/// base offsets are listed in `missing` are then removed.
async fn without(missing: &[i64]) -> (RealWorld, LogManager, Arc<PartitionLog>) {
    let (world, manager, log) = RealWorld::with_log(Durability::QuorumFsync, config()).await;
    for fill in 0..20 {
        write(&log, 5, &[fill; 200]);
    }
    manager.flush().await;
    log.set_log_start(Offset::new(2)).await.unwrap();
    manager.close().await.unwrap();
    for base in missing {
        for suffix in ["log", "index", "timeindex"] {
            let _ = std::fs::remove_file(world.file(&format!("orders-0/{base:020}.{suffix}")));
        }
    }
    let (manager, log) = world.reopen().await;
    log.set_config(config());
    (world, manager, log)
}

#[tokio::test]
async fn missing_segments_are_corrupt_ranges_until_they_are_refilled() {
    let (_other_world, _other_manager, other) = without(&[]).await;
    let (world, manager, log) = without(&[0, 40, 50, 60]).await;
    let ranges: Vec<_> = log
        .findings()
        .iter()
        .map(|finding| (finding.from.get(), finding.upto.get()))
        .collect();
    assert_eq!(ranges, [(2, 10), (40, 70)]);
    assert!(matches!(
        log.read(Offset::new(45), 1 << 20, END, true),
        Err(ReadError::Corrupt { .. })
    ));
    while let Some(finding) = log.findings().first() {
        let damage = log.locate_damage(finding.from).unwrap().unwrap();
        log.repair(
            damage,
            other.read_verified(finding.from, 1, finding.upto).unwrap(),
        )
        .await
        .unwrap();
    }
    manager.close().await.unwrap();
    let (_manager, log) = world.reopen().await;
    log.set_config(config());
    assert_eq!(log.findings(), []);
    assert_eq!(log.segments(), other.segments());
    assert_eq!(read_all(&log), read_all(&other));
}

#[tokio::test]
async fn a_missing_first_segment_expires_with_its_successor() {
    let (world, manager, _) = without(&[0]).await;
    manager.close().await.unwrap();
    let (_manager, log) = world.reopen().await;
    log.set_config(config());
    log.apply_retention(Timestamp::from_millis(1_700_000_002_000), END)
        .await
        .unwrap();
    assert!(log.offsets().log_start >= Offset::new(90));
}

#[tokio::test]
async fn the_unsynced_segments_of_a_quorum_memory_log_are_kept_up_to_the_first_lost_one() {
    for (is_checkpointed, is_first_lost, end) in
        [(true, false, 30), (false, false, 30), (false, true, 0)]
    {
        let (world, manager, log) = RealWorld::with_log(Durability::QuorumMemory, config()).await;
        manager.flush().await;
        for fill in 0..6 {
            write(&log, 5, &[fill; 200]);
            if fill == 0 && is_checkpointed {
                assert!(log.flush_to_disk().await.unwrap());
            }
        }
        // Copies the files as a killed process would leave them: no task has run since the last write.
        let killed = RealWorld::new();
        let copy = std::process::Command::new("cp")
            .arg("-R")
            .arg(world.path().join("."))
            .arg(killed.path())
            .status();
        assert!(copy.unwrap().success());
        if is_first_lost {
            std::fs::remove_file(killed.file(&format!("orders-0/{:020}.log", 0))).unwrap();
        }
        let (_manager, log) = killed.reopen().await;
        log.set_config(config());
        assert_eq!(
            (log.offsets().log_end.get(), log.findings().len()),
            (end, 0)
        );
    }
}
