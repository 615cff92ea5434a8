//! Dropping a corrupt batch loses only its own records, and changes no known outcome of a transaction.

use chronik_io::fs::Disk as _;
use chronik_log::{LogConfig, LogError};
use chronik_types::Offset;
use chronik_types::TransactionResult::{Abort, Commit};

use super::fixture::*;

const BATCHES: usize = 16;

/// Returns a log with four pairs of overlapping transactions from two producers. The pairs have various combinations of
/// commit and abort. The batch with the index `batch` has a flipped bit.
async fn damaged(batch: usize, loses_snapshot: bool) -> Node {
    let node = Node::new(LogConfig::default()).await;
    for (one, other) in [
        (Abort, Commit),
        (Commit, Commit),
        (Abort, Abort),
        (Abort, Commit),
    ] {
        node.write(1, "a key that makes the batch larger than a marker", one);
        node.write(2, "key", other);
        node.end(1, one);
        node.end(2, other);
    }
    let end: usize = stored_batches(&node.log)[..=batch]
        .iter()
        .map(|(_, bytes)| bytes.len())
        .sum();
    node.restart_after(|world| {
        assert!(world.disk.flip_bit(&file(0, "log"), end as u64 - 2, 0));
        if loses_snapshot {
            world.disk.remove_file(&file(16, "snapshot")).unwrap();
        }
    })
    .await
}

/// Drops the corrupt range. Returns how many transactions were aborted because their outcome was lost.
async fn salvage(node: &Node) -> Result<usize, LogError> {
    let [range] = &node.log.survey_damage()?[..] else {
        panic!("not one range")
    };
    loop {
        match node.log.drop_range(range.clone()).await {
            Err(LogError::Busy) => node.manager.checkpoint().await.unwrap(),
            copy => {
                assert!(
                    node.world
                        .disk
                        .damage(&copy?.unwrap(), |bytes| assert_eq!(*bytes, range.sample))
                );
                return Ok(range.doubtful_transactions().count());
            }
        }
    }
}

fn committed(node: &Node) -> Vec<i64> {
    node.consume(Offset::ZERO, 1 << 20).into_keys().collect()
}

#[tokio::test(start_paused = true)]
async fn a_dropped_batch_or_marker_exposes_no_aborted_record_and_hides_no_committed_one() {
    for (batch, offset) in (0..BATCHES).zip(0..) {
        let node = damaged(batch, false).await;
        assert_eq!(salvage(&node).await.unwrap(), 0);
        let expected = Vec::from_iter([1, 4, 5, 13].into_iter().filter(|kept| *kept != offset));
        assert_eq!(committed(&node), expected, "{batch}");
        let node = node.restart().await;
        node.check();
        assert_eq!(node.log.first_open_transaction(), None, "{batch}");
        assert_eq!(committed(&node), expected, "{batch}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_with_an_unknown_outcome_is_aborted_and_reported() {
    for (marker, expected) in [
        (2, &[1, 4, 5, 13][..]),
        (3, &[4, 5, 13]),
        (11, &[1, 4, 5, 13]),
    ] {
        let node = damaged(marker, true).await;
        assert_eq!(salvage(&node).await.unwrap(), 1);
        assert_eq!(committed(&node), expected, "{marker}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_kept_before_an_abort_marker_that_no_index_lists() {
    let node = Node::new(LogConfig::default()).await;
    node.write(1, "key", Commit);
    node.end(1, Commit);
    let end: usize = stored_batches(&node.log)
        .iter()
        .map(|(_, bytes)| bytes.len())
        .sum();
    // Append an abort marker whose transaction has no records in the log. Compaction leaves such markers behind.
    node.end(1, Abort);
    let node = node
        .restart_after(|world| assert!(world.disk.flip_bit(&file(0, "log"), end as u64 - 2, 0)))
        .await;
    assert_eq!(salvage(&node).await.unwrap(), 0);
    assert_eq!(committed(&node), [0]);
}
