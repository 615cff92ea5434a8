//! Requests that are large but legal, and that Kafka serves.

use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::{Codec, encode_request};
use chronik_types::ErrorCode;
use m::describe_configs_request::DescribeConfigsResource;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::node::{Node, data_dir};
use crate::wire::{batch, create_topic, frame, produce};

const TOPIC: i8 = 2;

async fn start(dir: &tempfile::TempDir, budget_mib: usize) -> (Node, Connection) {
    let file = dir.path().join("chronik.toml");
    let text = format!("\"chronik.memory.budget.bytes\" = {}", budget_mib << 20);
    std::fs::write(&file, text).unwrap();
    let data = dir.path().join("data");
    let node = Node::start_with(&data, &["--config", file.to_str().unwrap()]);
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "t", &[("max.message.bytes", "104857600")]).await;
    (node, connection)
}

/// The node has a quarter of the default memory budget, so its request size limit is a quarter of Kafka's 100 MiB.
#[tokio::test]
async fn requests_of_any_api_are_served_up_to_the_size_limit() {
    const SIZE: usize = (25 << 20) - 1000;
    let dir = data_dir();
    let (node, connection) = start(&dir, 64).await;
    let written = produce(&connection, "t", batch(Codec::None, &vec![7; SIZE])).await;
    assert_eq!(written, Some((0, 0)));
    let request = encode_request(1, None, 4, &m::MetadataRequest::default()).unwrap();
    let padded = frame(&[&request.into_bytes()[4..], &vec![0; SIZE]].concat());
    let mut client = TcpStream::connect(&node.kafka).await.unwrap();
    client.write_all(&padded).await.unwrap();
    assert!(client.read_i32().await.unwrap() > 0);
}

fn describe(keys: impl Iterator<Item = Option<&'static str>>) -> m::DescribeConfigsRequest {
    let resource = |key: Option<&str>| DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: "t".into(),
        configuration_keys: key.map(|key| vec![key.into()]),
    };
    m::DescribeConfigsRequest {
        resources: keys.map(resource).collect(),
        ..Default::default()
    }
}

#[tokio::test]
async fn thousands_of_resources_and_duplicates_are_described_until_the_budget_is_used_up() {
    let dir = data_dir();
    let (_node, connection) = start(&dir, 16).await;
    let keys = std::iter::repeat_n(None, 3_200).chain([Some("retention.ms")]);
    let results = connection.call(&describe(keys), 4).await.unwrap().results;
    let (last, others) = results.split_last().unwrap();
    assert_eq!((last.error_code, last.configs.len()), (0, 1));
    assert!(others.iter().all(|result| *result == others[0]));
    assert!(others.len() * others[0].configs.len() > 100_000);

    let request = describe(std::iter::repeat_n(Some("retention.ms"), 16_000));
    let results = connection.call(&request, 2).await.unwrap().results;
    let codes = [0, 15_999].map(|at| results[at].error_code);
    assert_eq!(codes, [0, ErrorCode::InvalidRequest.code()]);
}

#[tokio::test]
async fn an_election_for_more_than_ten_thousand_partitions_has_a_result_for_each() {
    let dir = data_dir();
    let (_node, connection) = start(&dir, 64).await;
    let request = m::ElectLeadersRequest {
        topic_partitions: Some(vec![m::elect_leaders_request::TopicPartitions {
            topic: "t".into(),
            partitions: (0..10_001).rev().collect(),
        }]),
        timeout_ms: 30_000,
        ..Default::default()
    };
    let response = connection.call(&request, 2).await.unwrap();
    let [topic] = response.replica_election_results.as_slice() else {
        panic!("{} topics", response.replica_election_results.len());
    };
    let results = topic.partition_result.iter();
    let results = results.map(|result| (result.partition_id, result.error_code));
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    let expected = (1..10_001).rev().map(|id| (id, unknown));
    assert!(results.eq(expected.chain([(0, ErrorCode::ElectionNotNeeded.code())])));
}
