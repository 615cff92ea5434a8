//! A client that sends a request to the wrong node gets the leader and its address in the response (KIP-951). A
//! preferred leader leads again after a restart.

use std::time::{Duration, Instant};

use chronik_client::{Connection, NewTopic};
use chronik_protocol::{Codec, generated as m};
use chronik_types::{ErrorCode, Uuid};

use super::{Cluster, MetadataView, Partition, in_time, pause, topic};
use crate::wire;

/// The leader's id, the leader epoch and the leader's address.
type Hint = (i32, i32, String);

fn hint_to(partition: &Partition, cluster: &Cluster) -> Hint {
    let leader = usize::try_from(partition.leader).unwrap();
    (partition.leader, partition.epoch, cluster.address(leader))
}

/// Builds the hint from the fields of an error response. `leader` is the leader's id and epoch. `nodes` lists node ids
/// and their addresses.
fn hint(code: i16, leader: (i32, i32), nodes: Vec<(i32, String)>) -> Hint {
    assert_eq!(
        ErrorCode::from_code(code),
        Some(ErrorCode::NotLeaderOrFollower)
    );
    let [(node, address)] = &nodes[..] else {
        panic!("not one endpoint: {nodes:?}")
    };
    assert_eq!(*node, leader.0);
    (leader.0, leader.1, address.clone())
}

fn hint_of_produce(response: &m::ProduceResponse) -> Hint {
    let answer = &response.responses[0].partition_responses[0];
    let leader = &answer.current_leader;
    let nodes = response.node_endpoints.iter();
    let nodes = nodes.map(|node| (node.node_id, format!("{}:{}", node.host, node.port)));
    let leader = (leader.leader_id, leader.leader_epoch);
    hint(answer.error_code, leader, nodes.collect())
}

fn hint_of_fetch(response: &m::FetchResponse) -> Hint {
    let answer = &response.responses[0].partitions[0];
    let leader = &answer.current_leader;
    let nodes = response.node_endpoints.iter();
    let nodes = nodes.map(|node| (node.node_id, format!("{}:{}", node.host, node.port)));
    let leader = (leader.leader_id, leader.leader_epoch);
    hint(answer.error_code, leader, nodes.collect())
}

async fn produce(connection: &Connection, name: &str, id: Uuid, version: i16) -> Hint {
    let records = wire::batch(Codec::None, b"to the wrong node");
    let mut request = wire::produce_request(name, 0, records);
    request.topic_data[0].topic_id = id;
    hint_of_produce(&connection.call(&request, version).await.unwrap())
}

async fn fetch(connection: &Connection, name: &str, id: Uuid, version: i16) -> Hint {
    let mut request = wire::fetch_request(name, 0, 1 << 20);
    request.topics[0].topic_id = id;
    hint_of_fetch(&connection.call(&request, version).await.unwrap())
}

/// A node's error codes for a partition that it does not lead, by API.
async fn codes(connection: &Connection, name: &str) -> [(&'static str, Option<ErrorCode>); 4] {
    let offsets = m::ListOffsetsRequest {
        replica_id: -1,
        topics: vec![m::list_offsets_request::ListOffsetsTopic {
            name: name.into(),
            partitions: vec![m::list_offsets_request::ListOffsetsPartition {
                timestamp: -1,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    let offsets = connection.call(&offsets, 7).await.unwrap();
    let epochs = m::OffsetForLeaderEpochRequest {
        topics: vec![m::offset_for_leader_epoch_request::OffsetForLeaderTopic {
            topic: name.into(),
            partitions: vec![Default::default()],
        }],
        ..Default::default()
    };
    let epochs = connection.call(&epochs, 4).await.unwrap();
    let deletion = m::DeleteRecordsRequest {
        topics: vec![m::delete_records_request::DeleteRecordsTopic {
            name: name.into(),
            partitions: vec![Default::default()],
        }],
        timeout_ms: 30_000,
    };
    let deletion = connection.call(&deletion, 2).await.unwrap();
    let producers = m::DescribeProducersRequest {
        topics: vec![m::describe_producers_request::TopicRequest {
            name: name.into(),
            partition_indexes: vec![0],
        }],
        ..Default::default()
    };
    let producers = connection.call(&producers, 0).await.unwrap();
    [
        ("ListOffsets", offsets.topics[0].partitions[0].error_code),
        (
            "OffsetForLeaderEpoch",
            epochs.topics[0].partitions[0].error_code,
        ),
        ("DeleteRecords", deletion.topics[0].partitions[0].error_code),
        (
            "DescribeProducers",
            producers.topics[0].partitions[0].error_code,
        ),
    ]
    .map(|(api, code)| (api, ErrorCode::from_code(code)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_to_the_wrong_node_returns_the_current_leader() {
    let cluster = Cluster::start();
    let client = cluster.client(1).await;
    let lone = NewTopic {
        replication_factor: Some(1),
        ..topic("lone", 1)
    };
    client.create_topic(&lone).await.unwrap();
    client.create_topic(&topic("copied", 1)).await.unwrap();
    for (name, replicas) in [("lone", 1), ("copied", 3)] {
        let whole = |reported: &MetadataView| reported.in_sync(replicas);
        let reported = cluster
            .until_metadata_agrees(&[1, 2, 3], &[name], whole)
            .await;
        let right = hint_to(&reported.partitions[&(name.to_owned(), 0)], &cluster);
        let leader = usize::try_from(right.0).unwrap();
        let id = cluster.metadata(leader, &[name]).await.topics[0].topic_id;
        for wrong in cluster.others(leader) {
            let connection = cluster.connect(wrong).await;
            for version in 10..=13 {
                assert_eq!(produce(&connection, name, id, version).await, right);
            }
            // Every replica serves consumers, so only a node without a replica refuses a fetch.
            for version in (16..=18).filter(|_| replicas == 1) {
                assert_eq!(fetch(&connection, name, id, version).await, right);
            }
            for (api, code) in codes(&connection, name).await {
                if replicas == 1 {
                    assert_eq!(code, Some(ErrorCode::NotLeaderOrFollower), "{api}");
                } else if api == "DescribeProducers" {
                    assert_eq!(code, Some(ErrorCode::None), "a follower's {api}");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_produce_that_waits_while_leadership_moves_returns_the_new_leader() {
    // The long session timeout keeps the paused node unfenced and in the ISR.
    let mut cluster = Cluster::start_with("broker.session.timeout.ms = 60000\n");
    let controller = cluster.controller(1).await;
    let client = cluster.client(controller).await;
    client.create_topic(&topic("moved", 3)).await.unwrap();
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["moved"], whole)
        .await;
    let [next, _] = cluster.others(controller);
    let is_next = |partition: &Partition| usize::try_from(partition.leader) == Ok(next);
    let mut all = reported.partitions.iter();
    let (place, _) = all.find(|(_, partition)| is_next(partition)).unwrap();
    // After the restart, the node no longer leads the partition.
    cluster.kill(next);
    cluster.restart(next);
    let left =
        |reported: &MetadataView| reported.in_sync(3) && !is_next(&reported.partitions[place]);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["moved"], left)
        .await;
    let before = &reported.partitions[place];

    cluster.node(next).pause().unwrap();
    let leader = usize::try_from(before.leader).unwrap();
    let connection = cluster.connect(leader).await;
    let records = wire::batch(Codec::None, b"waits for the last replica");
    let request = wire::produce_request("moved", place.1, records);
    let answer = connection.send(&request, 12);
    let log = format!("moved-{}/{:020}.log", place.1, 0);
    let log = cluster.data_dir(leader).join(log);
    let written = async {
        while std::fs::metadata(&log).map_or(0, |file| file.len()) == 0 {
            pause().await;
        }
    };
    in_time("a record in its leader's log", written).await;
    let requested = m::elect_leaders_request::TopicPartitions {
        topic: "moved".into(),
        partitions: vec![place.1],
    };
    let election = m::ElectLeadersRequest {
        topic_partitions: Some(vec![requested]),
        ..Default::default()
    };
    let elected = cluster.connect(controller).await;
    let elected = elected.call(&election, 2).await.unwrap();
    let result = &elected.replica_election_results[0].partition_result[0];
    assert_eq!(result.error_code, 0, "{result:?}");

    let response = in_time("a response", answer).await.unwrap();
    let reported = hint_of_produce(&response);
    assert_eq!(usize::try_from(reported.0), Ok(next));
    assert_eq!(
        (reported.1, reported.2),
        (before.epoch + 1, cluster.address(next))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_stays_in_metadata_briefly_unless_all_topics_are_requested() {
    let mut cluster = Cluster::start();
    let client = cluster.client(1).await;
    client.create_topic(&topic("taken", 1)).await.unwrap();
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["taken"], whole)
        .await;
    let killed = reported.partitions[&("taken".to_owned(), 0)].leader;
    let at = usize::try_from(killed).unwrap();
    let [requested, _] = cluster.others(at);
    let then = Instant::now();
    cluster.kill(at);
    let is_named = |response: &m::MetadataResponse| {
        let mut brokers = response.brokers.iter();
        brokers.any(|broker| broker.node_id == killed)
    };
    let taken = async {
        loop {
            let response = cluster.metadata(requested, &["taken"]).await;
            if response.topics[0].partitions[0].leader_id != killed {
                break response;
            }
        }
    };
    let response = in_time("another leader", taken).await;
    // The killed broker briefly stays in the Metadata response. If the broker disappeared at once, librdkafka would
    // fail the records that it is still moving to the new leader.
    let is_late = then.elapsed() > Duration::from_millis(1100);
    assert!(is_late || is_named(&response), "{:?}", response.brokers);
    let everything = m::MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let connection = cluster.connect(requested).await;
    let whole = connection.call(&everything, 12).await.unwrap();
    assert!(!is_named(&whole), "{:?}", whole.brokers);
    let forgotten = async { while is_named(&cluster.metadata(requested, &["taken"]).await) {} };
    in_time("the killed node is no longer listed", forgotten).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_restarted_gets_its_leaderships_back_by_itself() {
    let mut cluster = Cluster::start_with("leader.imbalance.check.interval.seconds = 1\n");
    let client = cluster.client(1).await;
    client.create_topic(&topic("balanced", 6)).await.unwrap();
    let is_balanced = |reported: &MetadataView| {
        let mut partitions = reported.partitions.values();
        reported.in_sync(3) && partitions.all(|p| p.leader == p.replicas[0])
    };
    let topics = ["balanced"];
    let before = cluster.until_metadata_agrees(&[1, 2, 3], &topics, is_balanced);
    let led = |reported: &MetadataView| {
        reported
            .partitions
            .values()
            .filter(|p| p.leader == 2)
            .count()
    };
    assert_eq!(led(&before.await), 2);

    cluster.kill(2);
    let taken_over = |reported: &MetadataView| reported.in_sync(2) && led(reported) == 0;
    cluster
        .until_metadata_agrees(&[1, 3], &topics, taken_over)
        .await;
    cluster.restart(2);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &topics, is_balanced)
        .await;
}
