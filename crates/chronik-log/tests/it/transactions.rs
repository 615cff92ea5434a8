//! Transactions in one log: the leader's rules, the last stable offset, and `read_committed` reads.

mod fixture;
mod index_files;
mod random;
mod salvage;

use chronik_log::{AppendError, LogConfig, LogManagerOptions, MaintenanceOptions};
use chronik_types::TransactionResult::{Abort, Commit};
use chronik_types::TransactionVersion::{V1, V2};
use chronik_types::{Offset, TransactionMarker};

use crate::compact::{compacted, manual_cleaner};
use crate::support::{append, batch};
use fixture::*;

fn is_outside_transaction<T>(result: Result<T, AppendError>) -> bool {
    matches!(result, Err(AppendError::InvalidTxnState { .. }))
}

fn is_fenced<T>(result: Result<T, AppendError>) -> bool {
    matches!(result, Err(AppendError::InvalidProducerEpoch { .. }))
}

#[tokio::test(start_paused = true)]
async fn a_marker_invalidates_the_guards_of_its_producer_for_good() {
    let node = Node::new(LogConfig::default()).await;
    assert!(is_outside_transaction(node.send((1, 0, 0), None)));
    let overtaken = node.guard(1, 0, V1);
    let other = node.guard(2, 0, V1);
    assert!(is_outside_transaction(node.send((1, 0, 0), other)));
    node.mark(marker(1, 0, Abort, V1)).unwrap();
    let next = node.guard(1, 0, V1);
    assert!(is_outside_transaction(node.send((1, 0, 0), overtaken)));
    assert_eq!(node.log.first_open_transaction(), None);
    node.send((2, 0, 0), other).unwrap();
    node.send((1, 0, 0), next).unwrap();
    assert_eq!(node.guard(1, 0, V1), None, "the transaction is open");
    node.send((1, 0, 1), None).unwrap();
    let plain = batch(1, b"v", 0, Some((1, 0, 2)));
    assert!(is_outside_transaction(append(&node.log, plain)));
    assert!(is_outside_transaction(node.send((1, 1, 0), None)));
    node.mark(marker(1, 0, Commit, V1)).unwrap();
    assert!(is_outside_transaction(node.send((1, 0, 2), next)));
    assert!(node.send((1, 0, 1), None).unwrap().duplicate);
    // In transaction version 1, sequences continue after a marker.
    node.send((1, 0, 2), node.guard(1, 0, V1)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_import_aborts_the_transactions_whose_markers_an_emptied_source_has_deleted() {
    for end in 4..=6 {
        let node = Node::new(LogConfig::default()).await;
        node.write(1, "a", Abort);
        node.write(2, "b", Abort);
        let import = chronik_log::AppendImported {
            expired_before: chronik_types::Timestamp::default(),
            now: Default::default(),
            leader_epoch: chronik_types::LeaderEpoch::new(9),
            expected_end: Some(Offset::new(2)),
            source_start: Offset::new(end),
            batches: chronik_protocol::empty_batch(end - 1).into(),
        };
        node.log.append_imported(import).unwrap();
        assert_eq!(node.log.offsets().log_end, Offset::new(end));
        assert_eq!(node.log.first_open_transaction(), None, "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncation_invalidates_every_guard() {
    let node = Node::new(LogConfig::default()).await;
    let guard = node.guard(1, 0, V1);
    node.mark(marker(1, 0, Abort, V1)).unwrap();
    node.log.truncate(Offset::ZERO).await.unwrap();
    assert!(is_outside_transaction(node.send((1, 0, 0), guard)));
    node.send((1, 0, 0), node.guard(1, 0, V1)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_v2_marker_fences_its_own_transaction_but_not_the_next() {
    let node = Node::new(LogConfig::default()).await;
    let late = node.guard(1, 4, V2);
    let gap = node.send((1, 4, 1), late);
    assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { .. })));
    node.send((1, 4, 0), late).unwrap();
    assert!(is_fenced(node.mark(marker(1, 4, Commit, V2))));
    let next = node.guard(1, 5, V2);
    for _ in 0..2 {
        node.mark(marker(1, 5, Commit, V2)).unwrap();
    }
    assert!(is_fenced(node.send((1, 4, 1), late)));
    assert!(is_fenced(node.log.begin_verification(write(1, 4, V2))));
    let gap = node.send((1, 5, 1), next);
    assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { .. })));
    let open = node.send((1, 5, 0), next).unwrap().base_offset;
    assert!(is_fenced(node.mark(marker(1, 5, Commit, V2))));
    assert_eq!(node.log.first_open_transaction(), Some(open));
}

#[tokio::test(start_paused = true)]
async fn an_old_coordinator_is_fenced_after_a_restart_too_and_an_operator_is_not() {
    let of = |coordinator_epoch| TransactionMarker {
        coordinator_epoch,
        ..marker(1, 3, Abort, V1)
    };
    let node = Node::new(LogConfig::default()).await;
    node.mark(of(7)).unwrap();
    node.mark(of(-1)).unwrap();
    let node = node.restart().await;
    let fenced = node.mark(of(6));
    assert!(matches!(fenced, Err(AppendError::CoordinatorFenced { .. })));
    assert!(is_fenced(node.mark(marker(1, 2, Abort, V1))));
    node.mark(of(7)).unwrap();
    assert_eq!(node.aborted(0..3), [], "no marker had records");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_stable_once_the_high_watermark_has_passed_its_marker() {
    let node = Node::new(LogConfig::default()).await;
    node.plain("a");
    node.write(1, "b", Commit);
    node.write(2, "c", Abort);
    node.end(1, Commit);
    node.plain("d");
    node.end(2, Abort);
    node.write(3, "e", Commit);
    let node = node.restart().await;
    let stable = |at| node.log.last_stable_offset(Offset::new(at)).get();
    assert_eq!(
        [0, 1, 2, 3, 4, 5, 6, 7].map(stable),
        [0, 1, 1, 1, 2, 2, 6, 6]
    );
    node.log.truncate(Offset::new(5)).await.unwrap();
    assert_eq!(stable(5), 2, "the marker is gone");
    assert_eq!(node.aborted(0..5), []);
    node.log.set_log_start(Offset::new(4)).await.unwrap();
    assert_eq!(stable(5), 4, "it is never below the log start offset");
    node.log.reset(Offset::new(20)).await.unwrap();
    node.plain("f");
    assert_eq!(stable(21), 21);
}

#[tokio::test(start_paused = true)]
async fn a_producer_with_an_open_transaction_never_expires() {
    let options = LogManagerOptions {
        maintenance: MaintenanceOptions {
            producer_expiration_ms: 1000,
            ..MaintenanceOptions::default()
        },
        ..manual_cleaner()
    };
    let node = Node::with_options(LogConfig::default(), options).await;
    node.write(1, "a", Commit);
    let overtaken = node.guard(2, 0, V1);
    node.end(2, Abort);
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    node.plain("b");
    assert!(node.log.flush_to_disk().await.unwrap());
    let ids: Vec<_> = node.log.producers().iter().map(|p| p.id.get()).collect();
    assert_eq!(ids, [1]);
    assert!(is_outside_transaction(node.send((2, 0, 0), overtaken)));
}

#[tokio::test(start_paused = true)]
async fn a_read_learns_of_an_abort_in_a_later_segment_and_of_no_unrelated_one() {
    let node = Node::new(small_segments()).await;
    node.write(1, "long", Abort);
    node.abort_many(2, 300);
    node.end(1, Abort);
    assert!(node.log.segments().len() > 2);
    assert_eq!(node.aborted(0..2), [(1, 0), (2, 1)]);
    assert_eq!(node.aborted(301..303), [(1, 0), (2, 301)]);
    assert_eq!(node.aborted(601..602), [(1, 0)]);
}

#[tokio::test(start_paused = true)]
async fn compaction_removes_aborted_records_and_then_their_markers_and_ends_earlier_views() {
    let config = LogConfig {
        delete_retention_ms: 0,
        ..compacted()
    };
    let node = Node::new(config).await;
    node.write(1, "kept", Commit);
    node.end(1, Commit);
    node.write(1, "kept", Abort);
    node.end(1, Abort);
    node.write(1, "later", Commit);
    node.end(1, Commit);
    let view = node.log.stable_view(Offset::new(6));
    for _ in 0..3 {
        for _ in 0..80 {
            node.plain("filler");
        }
        node.compact().await;
    }
    let stale = node.log.read_aborted(Offset::ZERO..Offset::new(6), view);
    assert_eq!(stale.unwrap(), None);
    let node = node.restart().await;
    let stored = stored_batches(&node.log).into_iter();
    let offsets: Vec<_> = stored.map(|(header, _)| header.base_offset).collect();
    assert_eq!(offsets[..4], [0, 1, 4, 5]);
    assert_eq!(node.aborted(0..6), []);
    assert_eq!(node.rebuilds(), 0);
    node.check();
}

/// The batches of `__consumer_offsets` have no sequence, and in transaction version 1 the producer keeps its epoch.
#[tokio::test(start_paused = true)]
async fn compaction_removes_the_old_markers_of_a_producer_without_sequences() {
    let config = LogConfig {
        delete_retention_ms: 0,
        ..compacted()
    };
    let node = Node::new(config).await;
    node.plain("first");
    for _ in 0..10 {
        node.send((1, 0, -1), node.guard(1, 0, V1)).unwrap();
        node.end(1, Commit);
    }
    for _ in 0..4 {
        for _ in 0..80 {
            node.plain("filler");
        }
        node.compact().await;
    }
    let stored = stored_batches(&node.log).into_iter();
    let of_producer = stored.filter(|(header, _)| header.is_transactional());
    let offsets: Vec<_> = of_producer.map(|(header, _)| header.base_offset).collect();
    assert_eq!(offsets, [19, 20]);
    node.check();
}
