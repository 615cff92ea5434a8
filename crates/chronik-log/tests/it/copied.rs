//! Copies of compacted logs: what a follower makes of the gaps.

use chronik_types::{Durability, LeaderEpoch, Offset, Timestamp};

use crate::compact::{by_hand, clean, compacted, fill};
use crate::support::*;

const NOW: Timestamp = Timestamp::from_millis(5);

#[tokio::test]
async fn a_copy_of_a_compacted_log_knows_where_each_epoch_ends() {
    let world = RealWorld::new();
    let (manager, _) = world.open_with(by_hand()).await;
    let create = |name| manager.create(key(name, 0), Durability::QuorumFsync, compacted());
    let (log, copy) = (create("t").unwrap(), create("copy").unwrap());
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
async fn a_copy_that_begins_with_a_gap_keeps_its_start_and_can_be_cut_in_the_gap() {
    for class in [Durability::QuorumFsync, Durability::QuorumMemory] {
        let (world, manager, log) = RealWorld::with_log(class, compacted()).await;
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
