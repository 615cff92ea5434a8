//! Tests DeleteRecords while one replica is paused.

use chronik_client::Connection;
use chronik_protocol::Codec;
use chronik_protocol::generated as m;
use chronik_types::ErrorCode;
use rustix::process::Signal;

use super::{Cluster, MetadataView, in_time, pause};
use crate::wire;

const TOPIC: &str = "trimmed";

/// Creates a topic whose partitions have these replicas. The first replica of each is its leader.
pub(super) async fn create(connection: &Connection, name: &str, replicas: [[usize; 2]; 2]) {
    use m::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
    let assignments = (0..).zip(replicas).map(|(partition_index, nodes)| {
        let broker_ids = nodes.map(|id| i32::try_from(id).unwrap()).into();
        CreatableReplicaAssignment {
            partition_index,
            broker_ids,
        }
    });
    let request = m::CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            ..Default::default()
        }],
        timeout_ms: 30_000,
        ..Default::default()
    };
    let response = connection.call(&request, 7).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0]);
}

/// Waits until the node's own replica of the second partition has deleted its first record.
async fn until_deleted_on(connection: &Connection) {
    let mut fetch = wire::fetch_request(TOPIC, 0, 1 << 20);
    fetch.topics[0].partitions[0].partition = 1;
    let deleted = async {
        loop {
            let response = connection.call(&fetch, 11).await.unwrap();
            let code = response.responses[0].partitions[0].error_code;
            if code == ErrorCode::OffsetOutOfRange.code() {
                break;
            }
            pause().await;
        }
    };
    in_time("a record is deleted on a follower", deleted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn success_of_a_deletion_waits_for_slow_replicas_and_other_partitions_do_not() {
    // The long session timeout keeps the paused broker from being fenced.
    let cluster = Cluster::start_with("broker.session.timeout.ms = 60000\nchronik.trash.ms = 0\n");
    let leader = cluster.controller(1).await;
    let [paused, other] = cluster.others(leader);
    let connection = cluster.connect(leader).await;
    create(&connection, TOPIC, [[leader, paused], [leader, other]]).await;
    let has_full_isr = |view: &MetadataView| view.in_sync(2);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], has_full_isr)
        .await;
    for partition in 0..2 {
        let records = wire::batch(Codec::None, b"to be deleted");
        let request = wire::produce_request(TOPIC, partition, records);
        let response = connection.call(&request, 9).await.unwrap();
        let answer = &response.responses[0].partition_responses[0];
        assert_eq!(answer.error_code, 0, "{answer:?}");
    }
    cluster.node(paused).signal(Signal::STOP);
    cluster.node(paused).until_paused();

    // A retry must time out too, because the paused replica has still not deleted the records.
    for _ in 0..2 {
        let slow = wire::delete_request(&[(TOPIC, 0)], 0);
        let response = connection.call(&slow, 2).await.unwrap();
        let expected = [(ErrorCode::RequestTimedOut.code(), -1)];
        assert_eq!(wire::deleted(&response), expected);
    }

    let both = wire::delete_request(&[(TOPIC, 0), (TOPIC, 1)], 600_000);
    let answer = connection.send(&both, 2);
    until_deleted_on(&cluster.connect(other).await).await;
    cluster.node(paused).signal(Signal::CONT);
    let response = in_time("a response", answer).await.unwrap();
    assert_eq!(wire::deleted(&response), [(0, 1); 2]);
}
