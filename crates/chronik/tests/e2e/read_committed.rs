//! Transactional writes to a partition in both protocols, and what `read_committed` consumers see.

use std::time::Duration;

use chronik_client::Connection;
use chronik_protocol::{Request, Response, generated as m};
use chronik_types::ErrorCode;

use crate::node::{Node, data_dir};
use crate::wire::{READ_MAX, create_topic, fetch_request, transactional_request};

const TOPIC: &str = "orders";
const ID: &str = "writer";

/// Repeats a request until the coordinator is ready for it, and expects success.
async fn coordinate<R: Request + 'static>(
    to: &Connection,
    request: R,
    version: i16,
) -> R::Response {
    let succeeded = async {
        loop {
            let response = to.call(&request, version).await.unwrap();
            let mut errors = Vec::new();
            response.visit_errors(&mut |code| errors.extend(ErrorCode::from_code(code)));
            errors.retain(|code| *code != ErrorCode::None);
            if errors.is_empty() {
                return response;
            }
            assert!(errors.iter().all(|code| code.is_retriable()), "{errors:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(READ_MAX, succeeded).await.unwrap()
}

async fn init_producer(connection: &Connection) -> (i64, i16) {
    let find = m::FindCoordinatorRequest {
        key: ID.into(),
        key_type: 1,
        ..Default::default()
    };
    coordinate(connection, find, 3).await;
    let init = m::InitProducerIdRequest {
        transactional_id: Some(ID.into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let init = coordinate(connection, init, 4).await;
    (init.producer_id, init.producer_epoch)
}

async fn add_partition(connection: &Connection, (id, epoch): (i64, i16)) {
    let topic = m::add_partitions_to_txn_request::AddPartitionsToTxnTopic {
        name: TOPIC.into(),
        partitions: vec![0],
    };
    let add = m::AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: ID.into(),
        v3_and_below_producer_id: id,
        v3_and_below_producer_epoch: epoch,
        v3_and_below_topics: vec![topic],
        ..Default::default()
    };
    coordinate(connection, add, 3).await;
}

async fn end(connection: &Connection, (id, epoch): (i64, i16), committed: bool, version: i16) {
    let end = m::EndTxnRequest {
        transactional_id: ID.into(),
        producer_id: id,
        producer_epoch: epoch,
        committed,
    };
    coordinate(connection, end, version).await;
}

fn outcome(response: &m::ProduceResponse) -> Result<i64, ErrorCode> {
    let partition = &response.responses[0].partition_responses[0];
    match ErrorCode::from_code(partition.error_code).unwrap() {
        ErrorCode::None => Ok(partition.base_offset),
        code => Err(code),
    }
}

/// A `read_committed` fetch that waits for at least one byte.
fn committed_fetch(offset: i64, max_wait_ms: i32) -> m::FetchRequest {
    m::FetchRequest {
        isolation_level: 1,
        min_bytes: 1,
        max_wait_ms,
        ..fetch_request(TOPIC, offset, 1 << 20)
    }
}

/// The last stable offset, the bytes of records, and the first offsets of the aborted transactions.
fn fetched(response: &m::FetchResponse) -> (i64, usize, Vec<i64>) {
    let data = &response.responses[0].partitions[0];
    let aborted = data.aborted_transactions.iter().flatten();
    (
        data.last_stable_offset,
        data.records.as_ref().unwrap().len(),
        aborted.map(|aborted| aborted.first_offset).collect(),
    )
}

async fn list_offset(connection: &Connection, timestamp: i64, isolation_level: i8) -> i64 {
    let request = m::ListOffsetsRequest {
        isolation_level,
        topics: vec![m::list_offsets_request::ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![m::list_offsets_request::ListOffsetsPartition {
                timestamp,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    let response = connection.call(&request, 7).await.unwrap();
    response.topics[0].partitions[0].offset
}

#[tokio::test]
async fn writes_are_verified_and_hidden_until_their_marker_also_after_a_kill() {
    let dir = data_dir();
    let mut node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, TOPIC, &[]).await;
    let producer = init_producer(&connection).await;
    // Each batch is large enough for a zero-copy read.
    let write = |producer, sequence| transactional_request(ID, producer, sequence, TOPIC, 300_000);
    let send = async |connection: &Connection, request, version| {
        outcome(&connection.call(&request, version).await.unwrap())
    };

    for (version, code) in [
        (10, ErrorCode::InvalidTxnState),
        (11, ErrorCode::TransactionAbortable),
    ] {
        let refused = send(&connection, write(producer, 0), version).await;
        assert_eq!(refused, Err(code));
    }
    let failures = "chronik_transaction_verification_failures_total";
    assert_eq!(node.metric(failures), 2.0);
    add_partition(&connection, producer).await;
    let anonymous = m::ProduceRequest {
        transactional_id: None,
        ..write(producer, 0)
    };
    let denied = Err(ErrorCode::TransactionalIdAuthorizationFailed);
    assert_eq!(send(&connection, anonymous, 9).await, denied);
    assert_eq!(send(&connection, write(producer, 0), 9).await, Ok(0));

    node.kill();
    node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    assert_eq!(send(&connection, write(producer, 1), 9).await, Ok(1));
    let open = connection.call(&committed_fetch(0, 0), 12).await.unwrap();
    assert_eq!(fetched(&open), (0, 0, vec![]));
    for (timestamp, isolation, offset) in [(-1, 0, 2), (-1, 1, 0), (0, 0, 0), (0, 1, -1)] {
        assert_eq!(list_offset(&connection, timestamp, isolation).await, offset);
    }
    assert_eq!(node.metric("chronik_last_stable_offset_lag_max"), 2.0);
    assert_eq!(
        node.metric("chronik_partitions_with_late_transactions"),
        0.0
    );

    let consumer = Connection::connect(&node.kafka).await.unwrap();
    let parked = consumer.send(&committed_fetch(0, 600_000), 12);
    end(&connection, producer, false, 3).await;
    let woken = tokio::time::timeout(READ_MAX, parked).await.unwrap();
    let (stable, bytes, aborted) = fetched(&woken.unwrap());
    assert_eq!((stable, aborted), (3, vec![0]));
    assert!(bytes > 600_000, "{bytes}");
    // Until the coordinator has completed the abort, it cannot verify the write, so either error is possible.
    let late = send(&connection, write(producer, 2), 9).await.unwrap_err();
    let refusals = [ErrorCode::InvalidTxnState, ErrorCode::NotEnoughReplicas];
    assert!(refusals.contains(&late), "{late}");

    // With transaction protocol v2, a Produce adds its partition to the transaction, and pipelined batches stay in
    // order.
    let producer = init_producer(&connection).await;
    let pipelined = [0, 1, 2].map(|sequence| connection.send(&write(producer, sequence), 12));
    for (response, offset) in pipelined.into_iter().zip(3..) {
        assert_eq!(outcome(&response.await.unwrap()), Ok(offset));
    }
    end(&connection, producer, true, 5).await;
    let committed = consumer.call(&committed_fetch(3, 30_000), 12).await;
    let (stable, bytes, aborted) = fetched(&committed.unwrap());
    assert_eq!((stable, aborted), (7, vec![]));
    assert!(bytes > 900_000, "{bytes}");
    let late = send(&connection, write(producer, 3), 12).await;
    assert_eq!(late, Err(ErrorCode::InvalidProducerEpoch));
}

#[tokio::test]
async fn consume_hides_aborted_records_and_names_an_open_transaction() {
    let dir = crate::node::data_dir();
    let node = crate::node::Node::start(&dir.path().join("data"));
    let client = crate::bench::connect(&node).await;
    let topic = crate::transactions::Topic::create(&client, "t", 1).await;
    let mut producer =
        crate::transactions::producer(&client, "id", chronik_types::TransactionVersion::V2).await;
    topic.write(&mut producer, "aborted").await;
    producer.abort().await.unwrap();
    topic.write(&mut producer, "committed").await;
    producer.commit().await.unwrap();
    topic.write(&mut producer, "open").await;
    let ended =
        crate::bench::Running::start(dir.path(), "consume t --from-beginning -b", &[&node.kafka])
            .wait();
    assert_eq!(ended.stdout, "committed\n");
    assert!(
        ended
            .stderr
            .contains("hides the records of t-0 from offset 4"),
        "{ended:?}"
    );
}
