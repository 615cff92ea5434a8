//! The marker queue: batches, retries and limits.

use chronik_coordinator::transaction::{Destination, MarkerBatch, MarkerKey, MarkerQueue};
use chronik_types::{
    ErrorCode, Instant, NodeId, TransactionMarker, TransactionResult, TransactionVersion,
};

use super::*;

const START: Instant = Instant::from_nanos(0);

fn key(sequence: u64) -> MarkerKey {
    MarkerKey {
        source: 1,
        sequence,
    }
}

fn add(queue: &mut MarkerQueue, sequence: u64, partitions: &[i32]) {
    let marker = TransactionMarker {
        producer_id: ProducerId::new(sequence.try_into().unwrap()),
        producer_epoch: ProducerEpoch::new(1),
        coordinator_epoch: 0,
        result: TransactionResult::Commit,
        version: TransactionVersion::V2,
        decided_at: None,
    };
    queue.add(
        key(sequence),
        marker,
        partitions.iter().copied().map(partition).collect(),
    );
}

fn leader(node: i32) -> Destination {
    Destination::Leader(NodeId::new(node))
}

/// Takes the batches to send, with node 0 as the leader of even partitions and node 1 as the leader of odd ones.
fn take(queue: &mut MarkerQueue, now: Instant) -> Vec<MarkerBatch> {
    queue.take_batches(now, |p| Some(leader(p.partition.get() % 2)))
}

#[test]
fn transactions_share_a_batch_per_leader_and_complete_with_their_last_marker() {
    let mut queue = MarkerQueue::default();
    add(&mut queue, 1, &[0, 1, 2]);
    add(&mut queue, 2, &[0]);
    add(&mut queue, 3, &[]);
    let [even, odd] = take(&mut queue, START).try_into().unwrap();
    let sizes = even
        .markers()
        .into_iter()
        .map(|(_, partitions)| partitions.len());
    assert_eq!(Vec::from_iter(sizes), [2, 1]);
    queue.finish(START, even, &[ErrorCode::None; 3]);
    assert_eq!(queue.take_written(), [key(3), key(2)]);
    assert_eq!(queue.pending(), 1);
    queue.finish(START, odd, &[ErrorCode::InvalidProducerEpoch]);
    assert_eq!(queue.take_written(), [key(1)]);
}

#[test]
fn a_failed_marker_is_retried_with_bounded_backoff_and_at_once_after_a_metadata_change() {
    let mut queue = MarkerQueue::default();
    let mut now = START;
    add(&mut queue, 1, &[0]);
    let mut waits = Vec::new();
    for _ in 0..40 {
        now = queue.next_deadline().unwrap_or(now);
        let batch = take(&mut queue, now).remove(0);
        assert_eq!(
            queue.finish(now, batch, &[ErrorCode::NotLeaderOrFollower]),
            1
        );
        assert!(take(&mut queue, now).is_empty());
        waits.push(queue.next_deadline().unwrap().since(now).as_millis());
    }
    waits.dedup();
    assert_eq!(waits, [5, 10, 20, 40, 80, 160, 320, 500]);
    queue.metadata_changed();
    let batches = queue.take_batches(now, |_| Some(leader(7)));
    assert_eq!(batches[0].destination(), leader(7));
}

#[test]
fn an_unresponsive_node_delays_only_its_own_markers() {
    let mut queue = MarkerQueue::default();
    let mut unanswered = 0;
    for sequence in 1..=100 {
        add(&mut queue, sequence, &[0]);
        unanswered += take(&mut queue, START).len();
    }
    assert_eq!(unanswered, 16);
    add(&mut queue, 101, &[1]);
    let [batch] = take(&mut queue, START).try_into().unwrap();
    assert_eq!(batch.destination(), leader(1));
    queue.metadata_changed();
    let moved = queue.take_batches(START, |_| Some(leader(2)));
    assert_eq!(moved[0].markers().len(), 84);
}

#[test]
fn a_deposed_coordinator_neither_retries_nor_completes() {
    let mut queue = MarkerQueue::default();
    add(&mut queue, 1, &[0, 2]);
    let batch = take(&mut queue, START).remove(0);
    queue.finish(
        START,
        batch,
        &[ErrorCode::TransactionCoordinatorFenced, ErrorCode::None],
    );
    add(&mut queue, 2, &[0]);
    queue.cancel(1);
    assert!(take(&mut queue, START).is_empty());
    assert_eq!((queue.pending(), queue.take_written()), (0, Vec::new()));
}
