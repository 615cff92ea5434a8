//! Tests transactional offset commits when the group coordinator and the transaction coordinator are on different
//! nodes.

use chronik_protocol::{Request, Response, generated as m};
use chronik_types::{CONSUMER_OFFSETS, ErrorCode};

use super::links::with_links;
use super::{Cluster, in_time, pause, topic};
use crate::wire::{marker_request, txn_offset_request};

const GROUP: &str = "group";
const TOPIC: &str = "input";
const SETTINGS: &str =
    "offsets.topic.num.partitions = 1\ntransaction.state.log.num.partitions = 3\n";

/// The first error of a response.
fn error_of(response: &impl Response) -> ErrorCode {
    let mut first = ErrorCode::None;
    response.visit_errors(&mut |code| {
        if first == ErrorCode::None {
            first = ErrorCode::from_code(code).unwrap();
        }
    });
    first
}

/// A coordinator's key and key type.
type Key<'a> = (&'a str, i8);

/// The running node that coordinates a key.
async fn coordinator(cluster: &Cluster, live: &[usize], (key, key_type): Key<'_>) -> usize {
    let request = m::FindCoordinatorRequest {
        key: key.into(),
        key_type,
        ..Default::default()
    };
    let connection = cluster.connect(live[0]).await;
    let found = async {
        loop {
            let node = connection.call(&request, 3).await.unwrap().node_id;
            match usize::try_from(node) {
                Ok(node) if live.contains(&node) => break node,
                _ => pause().await,
            }
        }
    };
    in_time("a coordinator", found).await
}

/// Sends a request to a key's coordinator until the coordinator is ready for it.
async fn call<R: Request + 'static>(
    cluster: &Cluster,
    live: &[usize],
    key: Key<'_>,
    (request, version): (&R, i16),
) -> R::Response {
    let responded = async {
        loop {
            let connection = cluster.connect(coordinator(cluster, live, key).await).await;
            let response = connection.call(request, version).await.unwrap();
            match error_of(&response) {
                ErrorCode::NotCoordinator
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::ConcurrentTransactions => pause().await,
                _ => break response,
            }
        }
    };
    in_time(R::KEY.name(), responded).await
}

fn fetch_request(require_stable: bool) -> m::OffsetFetchRequest {
    m::OffsetFetchRequest {
        group_id: GROUP.into(),
        topics: Some(vec![m::offset_fetch_request::OffsetFetchRequestTopic {
            name: TOPIC.into(),
            partition_indexes: vec![0],
        }]),
        require_stable,
        ..Default::default()
    }
}

async fn fetch(cluster: &Cluster, live: &[usize], require_stable: bool) -> Result<i64, ErrorCode> {
    let request = fetch_request(require_stable);
    let response = call(cluster, live, (GROUP, 0), (&request, 7)).await;
    match error_of(&response) {
        ErrorCode::None => Ok(response.topics[0].partitions[0].committed_offset),
        code => Err(code),
    }
}

/// Returns the group's coordinator, a transactional id that a different node coordinates, and the producer id and epoch
/// for that transactional id.
async fn prepare(cluster: &Cluster) -> (usize, String, (i64, i16)) {
    let all = &[1, 2, 3];
    let client = cluster.client(1).await;
    client.create_topic(&topic(TOPIC, 1)).await.unwrap();
    let first = coordinator(cluster, all, (GROUP, 0)).await;
    let topics = [TOPIC, CONSUMER_OFFSETS];
    cluster
        .until_metadata_agrees(all, &topics, |reported| reported.in_sync(3))
        .await;
    let mut id = "t".to_owned();
    while coordinator(cluster, all, (&id, 1)).await == first {
        id.push('1');
    }
    let init = m::InitProducerIdRequest {
        transactional_id: Some(id.as_str().into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let init = call(cluster, all, (&id, 1), (&init, 4)).await;
    let producer = (init.producer_id, init.producer_epoch);
    (first, id, producer)
}

#[test]
fn a_coordinator_that_was_replaced_while_cut_off_returns_no_stable_offset() {
    with_links("a group coordinator that is cut off", async |links| {
        let mut cluster = Cluster::linked(links, SETTINGS);
        cluster.start_all();
        let (stale, id, producer) = prepare(&cluster).await;
        assert_eq!(fetch(&cluster, &[1, 2, 3], true).await, Ok(-1));
        let live = &cluster.others(stale);
        for other in live {
            cluster.links().cut(stale, *other).unwrap();
            cluster.links().cut(*other, stale).unwrap();
        }
        let request = txn_offset_request(&id, producer, GROUP, (TOPIC, 5));
        let response = call(&cluster, live, (GROUP, 0), (&request, 5)).await;
        assert_eq!(error_of(&response), ErrorCode::None);
        let connection = cluster.connect(stale).await;
        let response = connection.call(&fetch_request(true), 7).await.unwrap();
        assert_eq!(
            error_of(&response),
            ErrorCode::CoordinatorNotAvailable,
            "{response:?}"
        );
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_unstable_through_a_failover_until_their_marker() {
    let mut cluster = Cluster::start_with(SETTINGS);
    let all = &[1, 2, 3];
    let (first, id, producer) = prepare(&cluster).await;
    let commit = async |cluster: &Cluster, live: &[usize], producer, offset, version| {
        let request = txn_offset_request(&id, producer, GROUP, (TOPIC, offset));
        error_of(&call(cluster, live, (GROUP, 0), (&request, version)).await)
    };

    // Only TxnOffsetCommit v5 adds the offsets partition to the transaction implicitly, so v3 and v4 fail here.
    assert_eq!(
        commit(&cluster, all, producer, 1, 3).await,
        ErrorCode::InvalidTxnState
    );
    assert_eq!(
        commit(&cluster, all, producer, 1, 4).await,
        ErrorCode::TransactionAbortable
    );
    assert_eq!(fetch(&cluster, all, true).await, Ok(-1));
    assert_eq!(commit(&cluster, all, producer, 5, 5).await, ErrorCode::None);
    assert_eq!(
        cluster.node(first).metric("chronik_group_pending_offsets"),
        1.0
    );

    cluster.kill(first);
    let live = &cluster.others(first);
    let unstable = Err(ErrorCode::UnstableOffsetCommit);
    assert_eq!(fetch(&cluster, live, true).await, unstable);
    assert_eq!(fetch(&cluster, live, false).await, Ok(-1));
    let end = m::EndTxnRequest {
        transactional_id: id.as_str().into(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        committed: true,
    };
    let ended = call(&cluster, live, (&id, 1), (&end, 5)).await;
    let next = (ended.producer_id, ended.producer_epoch);
    // The next transaction may start before the marker of the previous transaction has arrived.
    assert_eq!(commit(&cluster, live, next, 9, 5).await, ErrorCode::None);
    assert_eq!(fetch(&cluster, live, false).await, Ok(5));
    assert_eq!(
        commit(&cluster, live, producer, 7, 5).await,
        ErrorCode::InvalidProducerEpoch
    );

    // An operator aborts the open transaction.
    assert_eq!(fetch(&cluster, live, true).await, unstable);
    for (producer, expected) in [
        ((-1, 0), ErrorCode::InvalidRequest),
        (producer, ErrorCode::InvalidProducerEpoch),
        (next, ErrorCode::None),
    ] {
        let abort = marker_request(CONSUMER_OFFSETS, 0, producer, false);
        assert_eq!(
            error_of(&call(&cluster, live, (GROUP, 0), (&abort, 1)).await),
            expected
        );
    }
    assert_eq!(fetch(&cluster, live, true).await, Ok(5));
}
