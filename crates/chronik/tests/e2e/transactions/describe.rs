//! DescribeProducers and DescribeLogDirs return only the requested partitions, and each of them once.

use chronik_client::Connection;
use chronik_protocol::generated as m;

use super::*;

#[tokio::test]
async fn producers_and_log_dirs_are_described_only_as_far_as_requested() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FEW_SHARDS);
    let client = connect(&node).await;
    let topic = Topic::create(&client, "t", 3).await;
    let mut done = producer(&client, "done", TransactionVersion::V2).await;
    topic.write(&mut done, "committed").await;
    done.commit().await.unwrap();
    until_state(&client, "done", "CompleteCommit").await;
    let mut open = producer(&client, "open", TransactionVersion::V2).await;
    topic.write(&mut open, "pending").await;

    let connection = Connection::connect(&node.kafka).await.unwrap();
    let [done, open] = [done, open].map(|producer| producer.identity().id.get());
    for (only_open_transactions, expected) in [(false, vec![done, open]), (true, vec![open])] {
        let request = m::DescribeProducersRequest {
            topics: vec![m::describe_producers_request::TopicRequest {
                name: "t".into(),
                partition_indexes: vec![1, 1],
            }],
            only_open_transactions,
        };
        let response = connection.call(&request, 0).await.unwrap();
        let partitions = response.topics[0].partitions.iter();
        let producers = partitions.flat_map(|partition| &partition.active_producers);
        let ids: Vec<_> = producers.map(|producer| producer.producer_id).collect();
        assert_eq!(ids, expected);
    }

    let requested = |topic: &str| m::describe_log_dirs_request::DescribableLogDirTopic {
        topic: topic.into(),
        partitions: vec![2, 0, 2, 7],
    };
    let request = m::DescribeLogDirsRequest {
        topics: Some(vec![requested("t"), requested("missing"), requested("t")]),
        ..Default::default()
    };
    let response = connection.call(&request, 4).await.unwrap();
    let topics = response.results[0].topics.iter();
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let indexes: Vec<_> = partitions
        .map(|partition| partition.partition_index)
        .collect();
    assert_eq!(indexes, [0, 2]);
}
