//! Share groups on real nodes: delivery through a kill, sessions, offsets, dead letters and a failover.

mod failed_jobs;
mod key_order;

use std::time::Duration;

use chronik_protocol::generated::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use chronik_protocol::{BatchIter, RecordIter};
use chronik_testkit::{Addresses, Cluster};
use chronik_types::Uuid;

use super::*;
use crate::node::BINARY;
use crate::wire::{READ_MAX, recent};

const GROUP: &str = "queue";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// Offset ranges. Each has a first offset, a last offset, and either an acknowledge type or a delivery count.
type Ranges<T> = Vec<(i64, i64, T)>;

struct Member {
    connection: Connection,
    id: &'static str,
    topic: Uuid,
    session_epoch: i32,
}

impl Member {
    /// Joins through `coordinator`, and fetches from `leader`.
    async fn join(coordinator: &Connection, leader: &str, id: &'static str) -> Self {
        // Keep sending heartbeats until the assignment arrives, because a group computes at most one assignment per
        // `share.assignment.interval.ms`.
        let assigned = async {
            let mut epoch = 0;
            loop {
                let response = heartbeat(coordinator, id, epoch).await;
                assert_eq!(name(response.error_code), "NONE");
                epoch = response.member_epoch;
                match response
                    .assignment
                    .and_then(|mut assignment| assignment.topic_partitions.pop())
                {
                    Some(topic) => return topic.topic_id,
                    None => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        };
        let topic = tokio::time::timeout(READ_MAX, assigned).await.unwrap();
        Self {
            connection: Connection::connect(leader).await.unwrap(),
            id,
            topic,
            session_epoch: 0,
        }
    }

    fn request(&self, acknowledgements: &[(i64, i64, i8)], records: i32) -> m::ShareFetchRequest {
        let batches = acknowledgements
            .iter()
            .map(|&(first_offset, last_offset, kind)| AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types: vec![kind],
                ..Default::default()
            });
        let partition = FetchPartition {
            acknowledgement_batches: batches.collect(),
            ..Default::default()
        };
        m::ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.into()),
            share_session_epoch: self.session_epoch,
            max_records: records,
            share_acquire_mode: 1,
            topics: vec![FetchTopic {
                topic_id: self.topic,
                partitions: vec![partition],
            }],
            ..Default::default()
        }
    }

    /// Sends a ShareFetch; returns the outcome of the acknowledgements, and the acquired records.
    async fn send(&mut self, request: m::ShareFetchRequest) -> (&'static str, Ranges<i16>) {
        let response = self.connection.call(&request, 2).await.unwrap();
        if response.error_code != 0 {
            return (name(response.error_code), Vec::new());
        }
        self.session_epoch += 1;
        let partition = &response.responses[0].partitions[0];
        assert_eq!(name(partition.error_code), "NONE");
        let acquired = partition.acquired_records.iter();
        let acquired =
            acquired.map(|range| (range.first_offset, range.last_offset, range.delivery_count));
        (name(partition.acknowledge_error_code), acquired.collect())
    }

    async fn acknowledge(&mut self, acknowledgements: &[(i64, i64, i8)]) -> &'static str {
        self.send(self.request(acknowledgements, 0)).await.0
    }

    /// Waits for records, and acquires at most this many.
    async fn acquire(&mut self, records: i32) -> Ranges<i16> {
        let request = m::ShareFetchRequest {
            max_wait_ms: 20_000,
            ..self.request(&[], records)
        };
        self.send(request).await.1
    }
}

/// Repeats the request while the coordinator loads.
async fn heartbeat(
    connection: &Connection,
    id: &str,
    member_epoch: i32,
) -> m::ShareGroupHeartbeatResponse {
    let request = m::ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: id.into(),
        member_epoch,
        subscribed_topic_names: Some(vec!["jobs".into()]),
        ..Default::default()
    };
    let sent = async {
        loop {
            let response = connection.call(&request, 1).await.unwrap();
            if !matches!(
                name(response.error_code),
                "COORDINATOR_LOAD_IN_PROGRESS" | "NOT_COORDINATOR"
            ) {
                return response;
            }
        }
    };
    tokio::time::timeout(READ_MAX, sent).await.unwrap()
}

/// Builds one batch in which each record's value is its index, as text.
fn jobs(count: usize) -> Bytes {
    let mut batch = BatchBuilder::new(Codec::Gzip);
    for job in 0..count {
        batch
            .push(
                recent(),
                Some(b"key"),
                Some(job.to_string().as_bytes()),
                &[],
            )
            .unwrap();
    }
    batch.build().unwrap()
}

/// Starts a node with ten records in the topic `jobs`. Configures the group to read from the earliest offset, and also
/// applies `settings` to the group.
async fn with_jobs(dir: &tempfile::TempDir, settings: &str) -> (Node, Connection) {
    let node = start(dir);
    let connection = connect(&node).await;
    create_topic(&connection, "jobs", &[]).await;
    assert_eq!(produce(&connection, "jobs", jobs(10)).await, Some((0, 0)));
    node.run(
        &format!("config set --group {GROUP} share.auto.offset.reset=earliest{settings}"),
        "",
    );
    (node, connection)
}

/// Returns the group's start offset and lag for each partition.
async fn progress(connection: &Connection) -> Vec<(i64, i64)> {
    let group = m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
        group_id: GROUP.into(),
        topics: None,
    };
    let request = m::DescribeShareGroupOffsetsRequest {
        include_failed_jobs: false,
        groups: vec![group],
    };
    let response = connection.call(&request, 1).await.unwrap();
    let partitions = response.groups[0]
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions
        .map(|partition| (partition.start_offset, partition.lag))
        .collect()
}

async fn reset(connection: &Connection, start_offset: i64) -> &'static str {
    use m::alter_share_group_offsets_request::*;
    let partitions = vec![AlterShareGroupOffsetsRequestPartition {
        partition_index: 0,
        start_offset,
    }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic {
        topic_name: "jobs".into(),
        partitions,
    }];
    let request = m::AlterShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics,
    };
    name(connection.call(&request, 0).await.unwrap().error_code)
}

#[tokio::test]
async fn only_unfinished_records_are_delivered_again_after_a_kill() {
    let dir = data_dir();
    let (node, connection) = with_jobs(&dir, "").await;
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    let mut b = Member::join(&connection, &node.kafka, "b").await;
    assert_eq!(a.acquire(4).await, [(0, 3, 1)]);
    assert_eq!(b.acquire(4).await, [(4, 7, 1)]);
    assert_eq!(
        b.acknowledge(&[(3, 4, ACCEPT)]).await,
        "INVALID_RECORD_STATE"
    );
    assert_eq!(
        b.acknowledge(&[(5, 5, ACCEPT), (4, 4, ACCEPT)]).await,
        "INVALID_REQUEST"
    );
    assert_eq!(
        b.acknowledge(&[(4, 4, RELEASE), (5, 6, ACCEPT), (7, 7, REJECT)])
            .await,
        "NONE"
    );
    assert_eq!(a.acknowledge(&[(0, 1, ACCEPT)]).await, "NONE");
    assert_eq!(progress(&connection).await, [(2, 5)]);
    assert_eq!(node.metric("chronik_group_lag"), 5.0);
    assert_eq!(node.metric("chronik_share_acquired_records"), 2.0);
    node.kill();

    let node = start(&dir);
    let connection = connect(&node).await;
    a.connection = Connection::connect(&node.kafka).await.unwrap();
    assert_eq!(
        a.acknowledge(&[(2, 3, ACCEPT)]).await,
        "SHARE_SESSION_NOT_FOUND"
    );
    a.session_epoch = 0;
    assert_eq!(a.acquire(10).await, [(2, 3, 1), (4, 4, 2), (8, 9, 1)]);
    assert_eq!(
        a.acknowledge(&[(2, 4, ACCEPT), (8, 9, ACCEPT)]).await,
        "NONE"
    );
    assert_eq!(progress(&connection).await, [(10, 0)]);
}

#[tokio::test]
async fn a_closed_connection_releases_its_records_and_a_reset_reaches_a_loaded_partition() {
    let dir = data_dir();
    let (node, connection) = with_jobs(&dir, "").await;
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    let mut b = Member::join(&connection, &node.kafka, "b").await;
    assert_eq!(a.acquire(10).await, [(0, 9, 1)]);
    let skipped = m::ShareFetchRequest {
        share_session_epoch: 5,
        ..a.request(&[], 1)
    };
    assert_eq!(a.send(skipped).await.0, "INVALID_SHARE_SESSION_EPOCH");
    let mut twice = a.request(&[(0, 0, ACCEPT)], 0);
    twice.topics.push(twice.topics[0].clone());
    assert_eq!(a.send(twice).await.0, "INVALID_REQUEST");
    drop(a);
    assert_eq!(b.acquire(10).await, [(0, 9, 2)]);
    assert_eq!(b.acknowledge(&[(0, 9, ACCEPT)]).await, "NONE");
    assert_eq!(reset(&connection, 7).await, "NON_EMPTY_GROUP");
    for member in ["a", "b"] {
        assert_eq!(heartbeat(&connection, member, -1).await.error_code, 0);
    }
    assert_eq!(reset(&connection, 7).await, "NONE");
    let mut c = Member::join(&connection, &node.kafka, "c").await;
    assert_eq!(c.acquire(10).await, [(7, 9, 1)]);
    assert_eq!(
        commit(&connection, GROUP, NO_MEMBER, "jobs", 1).await,
        "GROUP_ID_NOT_FOUND"
    );
}

#[tokio::test]
async fn letters_wait_for_a_missing_topic_and_hold_up_no_job() {
    let dir = data_dir();
    let settings = " share.delivery.count.limit=2 errors.deadletterqueue.topic.name=dlq.jobs \
                    errors.deadletterqueue.copy.record.enable=true";
    let (node, connection) = with_jobs(&dir, settings).await;
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(3).await, [(0, 2, 1)]);
    assert_eq!(a.acknowledge(&[(0, 0, REJECT)]).await, "NONE");
    node.wait_for_line("the topic does not exist");
    assert_eq!(progress(&connection).await, [(1, 9)]);
    create_topic(
        &connection,
        "dlq.jobs",
        &[("errors.deadletterqueue.group.enable", "true")],
    )
    .await;
    assert_eq!(
        a.acknowledge(&[(1, 1, REJECT), (2, 2, RELEASE)]).await,
        "NONE"
    );
    assert_eq!(a.acquire(1).await, [(2, 2, 2)]);
    assert_eq!(a.acknowledge(&[(2, 2, RELEASE)]).await, "NONE");
    assert_eq!(progress(&connection).await, [(3, 7)]);
    node.run("consume dlq.jobs -o 0 -n 3 --timeout 60s", "");
    let mut letters = Vec::new();
    for record in records_of(&connection, "dlq.jobs").await {
        let values = [record.key, record.value]
            .into_iter()
            .chain(record.headers.into_iter().map(|header| header.value));
        let texts: Vec<_> = values
            .map(|bytes| String::from_utf8(bytes.unwrap().to_vec()).unwrap())
            .collect();
        letters.push(texts.join(" "));
    }
    assert_eq!(
        letters,
        [
            "key 0 jobs 0 0 queue 1 Offset rejected by client.",
            "key 1 jobs 0 1 queue 1 Offset rejected by client.",
            "key 2 jobs 0 2 queue 2 Offset delivery count exceeded the threshold."
        ]
    );
    assert_eq!(
        node.metric("chronik_share_records_total{event=\"dead_letter_dropped\"}"),
        0.0
    );
}

async fn records_of(connection: &Connection, topic: &str) -> Vec<chronik_protocol::Record> {
    let request = crate::wire::fetch_request(topic, 0, 1 << 20);
    let response = connection.call(&request, 12).await.unwrap();
    let batches = response.responses[0].partitions[0].records.clone().unwrap();
    let mut records = Vec::new();
    let mut position = 0;
    for (_, header) in BatchIter::new(&batches).map(Result::unwrap) {
        let batch = batches.slice(position..position + header.size());
        records.extend(
            RecordIter::new(&batch, 1 << 20)
                .unwrap()
                .map(Result::unwrap),
        );
        position += header.size();
    }
    records
}

#[tokio::test]
async fn a_leader_keeps_its_acquisitions_through_the_kill_of_the_coordinator() {
    let dir = data_dir();
    let mut cluster =
        Cluster::of_voters(Addresses::loopback(1).unwrap(), BINARY.as_ref(), dir.path());
    for id in 1..=3 {
        cluster
            .launcher_mut(id)
            .setting("offsets.topic.num.partitions", "1");
    }
    cluster.start_all().unwrap();
    cluster.wait_healthy(BINARY.as_ref(), READ_MAX).unwrap();
    let first = Connection::connect(cluster.addresses.kafka_of(1))
        .await
        .unwrap();
    let request = m::FindCoordinatorRequest {
        coordinator_keys: vec![GROUP.into()],
        ..Default::default()
    };
    let found = first.call(&request, 6).await.unwrap().coordinators[0].node_id;
    let coordinator = usize::try_from(found).unwrap();
    let leader = usize::try_from(found % 3 + 1).unwrap();
    let assignment = m::create_topics_request::CreatableReplicaAssignment {
        partition_index: 0,
        broker_ids: vec![found % 3 + 1],
    };
    let topic = m::create_topics_request::CreatableTopic {
        name: "jobs".into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![assignment],
        configs: Vec::new(),
    };
    let request = m::CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 30_000,
        ..Default::default()
    };
    // The topic is created through the coordinator, so that the coordinator knows it at once.
    let to_coordinator = Connection::connect(cluster.addresses.kafka_of(coordinator))
        .await
        .unwrap();
    assert_eq!(
        to_coordinator.call(&request, 7).await.unwrap().topics[0].error_code,
        0
    );
    assert_eq!(reset(&to_coordinator, 0).await, "NONE");
    let mut a = Member::join(&to_coordinator, cluster.addresses.kafka_of(leader), "a").await;
    assert_eq!(produce(&a.connection, "jobs", jobs(10)).await, Some((0, 0)));
    assert_eq!(a.acquire(4).await, [(0, 3, 1)]);
    assert_eq!(a.acknowledge(&[(0, 1, ACCEPT)]).await, "NONE");
    cluster.take(coordinator).unwrap().kill().unwrap();
    assert_eq!(a.acquire(2).await, [(4, 5, 1)]);
    assert_eq!(a.acknowledge(&[(2, 5, ACCEPT)]).await, "NONE");
}
