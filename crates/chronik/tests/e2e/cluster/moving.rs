//! Partitions that an operator moves to other nodes, and between directories.

use std::slice::from_ref;

use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::generated::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use chronik_types::ErrorCode;
use chronik_verify::Workload;
use rustix::process::Signal;
use tokio::sync::watch;

use super::deletions::create;
use super::{Cluster, MetadataView, in_time, workload};

pub(super) const TOPIC: &str = "moving";
const PARTITIONS: i32 = 2;

/// Reassigns the topic's first partitions to these replicas; `None` cancels a reassignment.
pub(super) async fn reassign(connection: &Connection, replicas: &[Option<Vec<i32>>]) {
    use m::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let partitions = (0..).zip(replicas).map(|(partition_index, replicas)| {
        let replicas = replicas.clone();
        ReassignablePartition {
            partition_index,
            replicas,
        }
    });
    let topic = ReassignableTopic {
        name: TOPIC.into(),
        partitions: partitions.collect(),
    };
    let request = m::AlterPartitionReassignmentsRequest {
        timeout_ms: 30_000,
        topics: vec![topic],
        ..Default::default()
    };
    let response = connection.call(&request, 1).await.unwrap();
    let mut results = response.responses[0].partitions.iter();
    assert!(results.all(|result| result.error_code == 0), "{response:?}");
}

async fn ongoing(connection: &Connection) -> Vec<OngoingTopicReassignment> {
    let all = m::ListPartitionReassignmentsRequest::default();
    connection.call(&all, 0).await.unwrap().topics
}

/// Sends `AlterReplicaLogDirs` for partition 0 and returns the error code. Without a `path`, the target is the node's
/// own directory.
async fn alter_log_dir(connection: &Connection, path: Option<&str>) -> Option<ErrorCode> {
    use m::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
    let described = m::DescribeLogDirsRequest::default();
    let described = connection.call(&described, 4).await.unwrap();
    let topic = AlterReplicaLogDirTopic {
        name: TOPIC.into(),
        partitions: vec![0],
    };
    let dir = AlterReplicaLogDir {
        path: path.map_or_else(|| described.results[0].log_dir.clone(), Into::into),
        topics: vec![topic],
    };
    let request = m::AlterReplicaLogDirsRequest { dirs: vec![dir] };
    let response = connection.call(&request, 2).await.unwrap();
    ErrorCode::from_code(response.results[0].partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_moves_to_other_nodes_while_it_is_written_to_and_keeps_every_record() {
    let mut cluster = Cluster::start();
    create(&cluster.connect(1).await, TOPIC, [[1, 2], [2, 1]]).await;
    let whole = |reported: &MetadataView| reported.in_sync(2);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], whole)
        .await;
    let load = Workload::new(TOPIC, PARTITIONS);
    let stop = watch::Sender::new(false);
    let client = cluster.client(1).await;
    let writer = tokio::spawn(workload::write(client, load.clone(), stop.subscribe()));
    workload::new_records(&load).await;

    let requested = cluster.connect(3).await;
    reassign(&requested, &[Some(vec![2, 3]), Some(vec![3, 2])]).await;
    let has_moved = |reported: &MetadataView| {
        let partitions = reported.partitions.values();
        let replicas: Vec<_> = partitions.map(|p| p.replicas.clone()).collect();
        replicas == [[2, 3], [3, 2]] && reported.in_sync(2)
    };
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], has_moved)
        .await;
    assert_eq!(ongoing(&requested).await, []);
    workload::new_records(&load).await;
    stop.send_replace(true);
    in_time("every record's result", writer).await.unwrap();
    cluster.assert_healthy();

    let not_there = Some(ErrorCode::ReplicaNotAvailable);
    assert_eq!(
        alter_log_dir(&cluster.connect(1).await, None).await,
        not_there
    );
    assert_eq!(alter_log_dir(&requested, None).await, Some(ErrorCode::None));
    let unknown = alter_log_dir(&requested, Some("/of/another/disk")).await;
    assert_eq!(unknown, Some(ErrorCode::LogDirNotFound));

    cluster.until_logged(1, "event=\"replica_deleted\"").await;
    cluster.kill(1);
    let client = cluster.client(2).await;
    workload::read(client, &load, 2).await;
    workload::assert_no_anomalies(&load);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_to_a_paused_node_is_listed_and_can_be_cancelled() {
    // The long session timeout keeps the paused node from being fenced.
    let cluster = Cluster::start_with("broker.session.timeout.ms = 60000\n");
    let controller = cluster.controller(1).await;
    let [other, paused] = cluster.others(controller);
    let connection = cluster.connect(controller).await;
    let replicas = [[controller, other], [other, controller]];
    create(&connection, TOPIC, replicas).await;
    let whole = |reported: &MetadataView| reported.in_sync(2);
    let before = cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], whole)
        .await;
    cluster.node(paused).signal(Signal::STOP);
    cluster.node(paused).until_paused();

    let [from, stays, to] = [controller, other, paused].map(|id| i32::try_from(id).unwrap());
    reassign(&connection, &[Some(vec![stays, to])]).await;
    let moving = OngoingPartitionReassignment {
        partition_index: 0,
        replicas: vec![stays, to, from],
        adding_replicas: vec![to],
        removing_replicas: vec![from],
    };
    let moving = OngoingTopicReassignment {
        name: TOPIC.into(),
        partitions: vec![moving],
    };
    assert_eq!(ongoing(&connection).await, from_ref(&moving));
    reassign(&connection, &[None]).await;
    assert_eq!(ongoing(&connection).await, []);
    cluster.node(paused).signal(Signal::CONT);
    let is_as_before = |reported: &MetadataView| {
        let replicas = |reported: &MetadataView| -> Vec<_> {
            let partitions = reported.partitions.values();
            partitions.map(|p| p.replicas.clone()).collect()
        };
        replicas(reported) == replicas(&before) && reported.in_sync(2)
    };
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], is_as_before)
        .await;
}
