//! What a fetch costs, and when it stops waiting.

use std::time::Duration;

use chronik_client::Connection;
use chronik_protocol::Codec;
use chronik_protocol::generated as m;
use chronik_types::ErrorCode;

use crate::node::{Node, data_dir};
use crate::wire::{batch, fetch_partitions, fetch_request, produce, produce_request};

/// A wait longer than the client's timeout, so that a fetch that is never woken fails its test.
const FOR_EVER_MS: i32 = 300_000;

async fn connect(node: &Node) -> Connection {
    Connection::connect(&node.kafka).await.unwrap()
}

fn bytes(response: &m::FetchResponse) -> usize {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions
        .map(|partition| partition.records.as_ref().unwrap().len())
        .sum()
}

#[tokio::test]
async fn a_fetch_visits_only_the_partitions_that_have_changed_with_a_session_and_without() {
    const PARTITIONS: i32 = 200;
    const FETCHES: i32 = 100;
    let dir = data_dir();
    let node = Node::start(dir.path());
    let producer = connect(&node).await;
    let consumer = connect(&node).await;
    let visits = || node.metric("chronik_fetch_partition_visits_total");
    for (topic, has_session) in [("incremental", true), ("full", false)] {
        node.run(&format!("topic create {topic} -p {PARTITIONS}"), "");
        let mut request = fetch_partitions(topic, PARTITIONS, 1 << 20);
        request.session_epoch = if has_session { 0 } else { -1 };
        request.session_id = consumer.call(&request, 12).await.unwrap().session_id;
        request.min_bytes = 1;
        request.max_wait_ms = FOR_EVER_MS;
        let mut all = request.topics[0].partitions.clone();
        let before = visits();
        for partition in 0..FETCHES {
            // Each request rotates the partition list by one position, as librdkafka does.
            all.rotate_left(1);
            request.topics[0].partitions = all.clone();
            if has_session {
                request.session_epoch += 1;
                request.topics[0]
                    .partitions
                    .retain(|listed| listed.partition == partition - 1);
            }
            let records = batch(Codec::None, b"value");
            let append = produce_request(topic, partition, records.clone());
            let (fetched, _) = tokio::join!(consumer.call(&request, 12), producer.call(&append, 9));
            let fetched = fetched.unwrap();
            assert_eq!(
                (bytes(&fetched), fetched.responses[0].partitions.len()),
                (records.len(), if has_session { 1 } else { all.len() })
            );
            all.last_mut().unwrap().fetch_offset = 1;
        }
        // The node should visit a partition three times for each record, and only occasionally visit all partitions.
        let per_fetch = (visits() - before) / f64::from(FETCHES);
        assert!(
            (2.0..15.0).contains(&per_fetch),
            "{topic}: {per_fetch} visits"
        );
        if has_session {
            request.session_epoch += 1;
        }
        request.topics[0].partitions = all;
        let parked = consumer.send(&request, 12);
        node.run(&format!("topic delete {topic}"), "");
        let refused = parked.await.unwrap();
        assert!(
            refused.responses[0]
                .partitions
                .iter()
                .any(|partition| partition.error_code == ErrorCode::UnknownTopicOrPartition.code())
        );
    }
}

#[tokio::test]
async fn the_backlog_and_not_the_size_of_whole_batches_decides_whether_min_bytes_is_reached() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &["--create-topic", "t"]);
    let producer = connect(&node).await;
    let consumer = connect(&node).await;
    let records = batch(Codec::None, &vec![7; 300_000]);
    for _ in 0..8 {
        produce(&producer, "t", records.clone()).await.unwrap();
    }
    let request = |offset| m::FetchRequest {
        min_bytes: 1 << 20,
        max_bytes: 50 << 20,
        max_wait_ms: FOR_EVER_MS,
        ..fetch_request("t", offset, 1 << 20)
    };
    for offset in [1, 4] {
        assert_eq!(
            bytes(&consumer.call(&request(offset), 12).await.unwrap()),
            3 * records.len()
        );
    }
    let mut parked = std::pin::pin!(consumer.send(&request(6), 12));
    for _ in 0..2 {
        assert!(
            tokio::time::timeout(Duration::from_millis(200), &mut parked)
                .await
                .is_err()
        );
        produce(&producer, "t", records.clone()).await.unwrap();
    }
    assert_eq!(bytes(&parked.await.unwrap()), 3 * records.len());
}
