//! The first batch of an idempotent producer for which a partition has no state.

use chronik_client::Connection;
use chronik_protocol::{BatchBuilder, Codec, ProducerStamp};
use chronik_types::ErrorCode;

use crate::node::{Node, data_dir};
use crate::wire::{create_topic, produce, read_all, recent};

/// Produces one record whose value is its sequence.
async fn send(connection: &Connection, topic: &str, producer_id: i64, sequence: u8) -> ErrorCode {
    let mut builder = BatchBuilder::new(Codec::None).producer(ProducerStamp {
        producer_id,
        producer_epoch: 0,
        base_sequence: sequence.into(),
    });
    let value = [sequence];
    builder.push(recent(), None, Some(&value), &[]).unwrap();
    let response = produce(connection, topic, builder.build().unwrap()).await;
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
