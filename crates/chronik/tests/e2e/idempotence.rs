//! The first batch of an idempotent producer for which a partition has no state.

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::generated::ApiVersionsRequest;
use chronik_protocol::{BatchBuilder, Codec, ProducerStamp};
use chronik_types::ErrorCode;

use crate::node::{Node, data_dir};
use crate::wire::{create_topic, produce, produce_request, read_all, recent};

/// Builds a batch with one record, whose value is its sequence number.
fn sequenced(producer_id: i64, sequence: u8) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::None).producer(ProducerStamp {
        producer_id,
        producer_epoch: 0,
        base_sequence: sequence.into(),
    });
    let value = [sequence];
    builder.push(recent(), None, Some(&value), &[]).unwrap();
    builder.build().unwrap()
}

async fn send(connection: &Connection, topic: &str, producer_id: i64, sequence: u8) -> ErrorCode {
    let response = produce(connection, topic, sequenced(producer_id, sequence)).await;
    ErrorCode::from_code(response.unwrap().0).unwrap()
}

#[tokio::test]
async fn any_first_sequence_is_accepted_unless_an_earlier_batch_was_just_refused() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let send = async |producer, sequence| send(&connection, "late", producer, sequence).await;
    let unknown = ErrorCode::UnknownTopicOrPartition;
    assert_eq!(send(1, 7).await, unknown);
    create_topic(&connection, "late", &[]).await;

    assert_eq!(send(2, 40).await, ErrorCode::None);
    assert_eq!(send(2, 42).await, ErrorCode::OutOfOrderSequenceNumber);
    for (sequence, code) in [(8, unknown), (9, unknown), (7, ErrorCode::None)] {
        assert_eq!(send(1, sequence).await, code, "{sequence}");
    }
    assert_eq!(send(1, 8).await, ErrorCode::None);
    let stored = [(0, vec![40]), (1, vec![7]), (2, vec![8])];
    assert_eq!(read_all(&connection, "late").await, stored);
}

#[tokio::test]
async fn no_batch_overtakes_a_first_one_that_the_previous_leader_has_refused() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    node.run("topic create t --partitions 1", "");
    // A restart begins a new leader epoch.
    node.kill();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let retry = ErrorCode::LeaderNotAvailable;
    let stored = ErrorCode::None;
    // Producer 2 has no batch before sequence 7, as if its state had expired.
    for (producer, sequence, code) in [
        (1, 1, retry),
        (1, 2, retry),
        (1, 0, stored),
        (1, 1, stored),
        (2, 7, retry),
        (2, 8, retry),
        (2, 7, stored),
        (2, 8, stored),
    ] {
        assert_eq!(
            send(&connection, "t", producer, sequence).await,
            code,
            "{producer} {sequence}"
        );
    }
    let values = [(0, vec![0]), (1, vec![1]), (2, vec![7]), (3, vec![8])];
    assert_eq!(read_all(&connection, "t").await, values);
}

#[tokio::test]
async fn only_a_java_producer_that_can_start_over_must_begin_with_sequence_0() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let api_versions = ApiVersionsRequest {
        client_software_name: "apache-kafka-java".into(),
        client_software_version: "2.4.1".into(),
        ..ApiVersionsRequest::default()
    };
    connection.call(&api_versions, 3).await.unwrap();
    create_topic(&connection, "t", &[]).await;
    assert_eq!(
        send(&connection, "t", 1, 7).await,
        ErrorCode::OutOfOrderSequenceNumber
    );
    let old = connection
        .call(&produce_request("t", 0, sequenced(2, 7)), 8)
        .await
        .unwrap();
    assert_eq!(old.responses[0].partition_responses[0].error_code, 0);
    for (sequence, code) in [
        (7, ErrorCode::OutOfOrderSequenceNumber),
        (0, ErrorCode::None),
        (1, ErrorCode::None),
    ] {
        assert_eq!(send(&connection, "t", 3, sequence).await, code);
    }
}

#[tokio::test]
async fn a_new_producer_gets_no_id_that_a_log_knows() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "t", &[]).await;
    // The log knows producer id 0 but the metadata does not, as if the metadata had been restored from an older copy.
    assert_eq!(send(&connection, "t", 0, 0).await, ErrorCode::None);
    node.run("produce t", "new\n");
    assert_eq!(read_all(&connection, "t").await.len(), 2);
}
