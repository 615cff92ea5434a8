//! Replicas of compacted logs: how a follower handles the offset gaps.

use chronik_protocol::{BatchIter, without_records};
use chronik_types::{Durability, LeaderEpoch, Offset, Timestamp};

use crate::compact::{clean, compacted, fill, manual_cleaner};
use crate::support::*;

const NOW: Timestamp = Timestamp::from_millis(5);

#[tokio::test]
async fn a_replica_of_a_compacted_log_has_the_same_epoch_end_offsets() {
    let world = RealWorld::new();
    let (manager, _) = world.open_with(manual_cleaner()).await;
    let create = |name| manager.create(key(name, 0), Durability::QuorumFsync, compacted());
    let log = create("t").unwrap();
    let copy = create("copy").unwrap();
    let epochs = [0, 1, 2].map(LeaderEpoch::new);
    for epoch in epochs {
        log.start_epoch(epoch);
        fill(&log, 100, &mut Default::default());
    }
    manager.checkpoint().await.unwrap();
    let run = clean(&manager).await.unwrap();
    assert!(run.records_dropped > 600, "two epochs are gone: {run:?}");
    copy.append_as_follower(NOW, read_all(&log)).unwrap();
    for epoch in epochs {
        assert_eq!(copy.epoch_end(epoch), log.epoch_end(epoch));
    }
}

#[tokio::test]
async fn a_replica_that_begins_with_a_gap_keeps_its_start_and_can_be_truncated_in_the_gap() {
    for durability in [Durability::QuorumFsync, Durability::QuorumMemory] {
        let (world, manager, log) = RealWorld::with_log(durability, compacted()).await;
        let at = |base, epoch| placed(batch(2, b"a", 5, None), base, epoch);
        log.append_as_follower(NOW, at(100, 0)).unwrap();
        manager.close().await.unwrap();

        let (manager, log) = world.reopen().await;
        assert_eq!(log.offsets().log_start, Offset::ZERO);
        assert_eq!(read_all(&log), at(100, 0));
        log.truncate(Offset::new(50)).await.unwrap();
        log.append_as_follower(NOW, at(50, 1)).unwrap();
        manager.close().await.unwrap();

        let (manager, log) = world.reopen().await;
        assert_eq!(read_all(&log), at(50, 1));
        manager.close().await.unwrap();
    }
}

#[tokio::test]
async fn consumers_are_sent_an_empty_batch_only_alone_at_the_end_of_the_log() {
    let (_world, manager, log) = RealWorld::with_log(Durability::QuorumFsync, compacted()).await;
    let mut batches = Vec::new();
    for (n, has_records) in (0..).zip([true, false, false].repeat(3)) {
        let batch = placed(batch(2, &vec![7; 100 << 10], 5, None), n * 2, 0);
        batches.extend_from_slice(&if has_records {
            batch
        } else {
            without_records(&batch).unwrap()
        });
    }
    log.append_as_follower(NOW, batches.clone().into()).unwrap();
    let end = log.offsets().log_end;
    let bases = |bytes: &[u8]| -> Vec<i64> {
        let batches = BatchIter::new(bytes).map(Result::unwrap);
        batches.map(|(_, header)| header.base_offset).collect()
    };
    let read = |from, bytes_max| {
        let read = log.read_for_consumer(Offset::new(from), bytes_max, end, true);
        bases(&read.unwrap().batches)
    };
    assert_eq!(read(0, 1 << 20), [0, 6, 12]);
    assert_eq!(read(2, 1 << 20), [6, 12]);
    assert_eq!(read(2, 1), [6]);
    assert_eq!(read(14, 1 << 20), [16]);
    let region = log.read_zero_copy(Offset::ZERO, 1 << 20, end).unwrap();
    assert_eq!(bases(&region.clone().read(1 << 20).unwrap()), [0]);
    assert_eq!(read_all(&log), batches, "followers get every batch");
    manager.close().await.unwrap();
}
