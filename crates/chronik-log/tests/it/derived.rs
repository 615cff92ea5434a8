//! Tests of the files that are derived from the log. Recovery never trusts a derived file that contradicts the log.

use chronik_log::LogConfig;
use chronik_types::{Durability, LeaderEpoch, Offset, Timestamp};

use crate::support::*;

const EPOCHS: &str = "orders-0/leader-epoch-checkpoint";

fn small_segments() -> LogConfig {
    LogConfig {
        segment_bytes: 400,
        ..LogConfig::default()
    }
}

#[tokio::test]
async fn a_missing_empty_stale_or_corrupt_epoch_checkpoint_is_rebuilt_from_the_log() {
    let damages = [
        None,
        Some(""),
        Some("0\n0\n"),
        Some("0\n2\n1 0\n3 6\n"),
        Some("0\n1\n7 12\n"),
        Some("0\n3\n2 0\n3 6\n7 12\n"),
        Some("\0\0garbage"),
    ];
    for durability in [Durability::QuorumFsync, Durability::QuorumMemory] {
        for damage in damages {
            let (world, manager, log) = RealWorld::with_log(durability, small_segments()).await;
            for (n, epoch) in (0..).zip([1, 1, 1, 3, 3, 3, 7, 7]) {
                let batch = placed(batch(2, &[1; 40], 5, None), n * 2, epoch);
                log.append_as_follower(Timestamp::from_millis(5), batch)
                    .unwrap();
            }
            let before = log.epochs();
            assert_eq!(before.len(), 3);
            manager.close().await.unwrap();
            drop((manager, log));
            let written = std::fs::read(world.file(EPOCHS)).unwrap();
            match damage {
                None => std::fs::remove_file(world.file(EPOCHS)).unwrap(),
                Some(text) => std::fs::write(world.file(EPOCHS), text).unwrap(),
            }
            let (manager, log) = world.reopen().await;
            assert_eq!(log.epochs(), before, "{damage:?}");
            let end = log.epoch_end(LeaderEpoch::new(3));
            assert_eq!(end, Some((LeaderEpoch::new(3), Offset::new(12))));
            manager.close().await.unwrap();
            assert_eq!(
                std::fs::read(world.file(EPOCHS)).unwrap(),
                written,
                "{damage:?}"
            );
        }
    }
}

#[tokio::test]
async fn the_last_five_batches_of_a_producer_are_duplicates_after_a_clean_restart() {
    let (world, manager, log) =
        RealWorld::with_log(Durability::QuorumFsync, LogConfig::default()).await;
    let nth = |n: i32| batch(2, b"a", 5, Some((9, 0, n * 2)));
    for n in 0..6 {
        append(&log, nth(n)).unwrap();
    }
    manager.close().await.unwrap();
    drop((manager, log));
    let (_manager, log) = world.reopen().await;
    for n in 1..6 {
        let again = append(&log, nth(n)).unwrap();
        assert_eq!(
            (again.duplicate, again.base_offset),
            (true, Offset::new(i64::from(n) * 2))
        );
    }
    assert!(append(&log, nth(0)).is_err(), "only five are remembered");
    assert!(!append(&log, nth(6)).unwrap().duplicate);
}

#[tokio::test]
async fn a_snapshot_below_the_log_start_does_not_make_the_next_sequence_look_out_of_order() {
    let (world, manager, log) =
        RealWorld::with_log(Durability::QuorumFsync, LogConfig::default()).await;
    let nth = |n: i32| batch(2, b"a", 5, Some((9, 0, n * 2)));
    append(&log, nth(0)).unwrap();
    // A clean stop writes a snapshot; the checkpoint below does not.
    manager.close().await.unwrap();
    drop((manager, log));
    let (manager, log) = world.reopen().await;
    append(&log, nth(1)).unwrap();
    append(&log, nth(2)).unwrap();
    manager.flush().await;
    log.set_log_start(Offset::new(6)).await.unwrap();
    manager.checkpoint().await.unwrap();
    drop((manager, log));
    let (_manager, log) = world.reopen().await;
    assert_eq!(append(&log, nth(3)).unwrap().base_offset, Offset::new(6));
}
