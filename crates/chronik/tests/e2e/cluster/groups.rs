//! Tests what the coordinator reports about a group. The report must not depend on which nodes lead the group's
//! partitions, or on which node gets the request.

use std::collections::BTreeSet;
use std::process::Command;

use chronik_client::{ConnectionOptions, GroupOffsets};
use chronik_protocol::{Codec, generated as m};
use chronik_types::{Offset, PartitionId};
use chronik_verify::group::{Group, Member};
use rustix::process::Signal;
use serde_json::Value;

use super::status::chronik;
use super::workload::new_commits;
use super::{Cluster, MetadataView, in_time, pause, topic};
use crate::wire::{batch, produce_request};

/// Waits until the coordinator of the empty group `idle` reports a lag of one record on each of three partitions.
/// Returns the coordinator.
async fn until_lag_is_reported(cluster: &Cluster, requested: usize) -> usize {
    let client = cluster.client(requested).await;
    let coordinator = client.describe_group("idle").await.unwrap().coordinator;
    let coordinator = (1..=3).find(|id| cluster.address(*id) == coordinator);
    let coordinator = coordinator.unwrap();
    let node = cluster.node(coordinator);

    // A follower learns the high watermark a moment after its leader, so the metrics are polled.
    let series = |partition: i32| {
        let labels = format!("group=\"idle\",topic=\"read\",partition=\"{partition}\"");
        format!("chronik_group_lag{{{labels}}}")
    };
    let reported = async {
        loop {
            let metrics = node.metrics();
            if (0..3).all(|partition| metrics.value(&series(partition)) == Some(1.0)) {
                break metrics;
            }
            pause().await;
        }
    };
    let metrics = in_time("a lag of 1 on each partition", reported).await;
    assert_eq!(metrics.value("chronik_group_lag_left_out"), Some(0.0));
    let page = node.get("/groups/idle");
    let page: Value = serde_json::from_str(page.split("\r\n\r\n").nth(1).unwrap()).unwrap();
    let offsets = page["groups"][0]["offsets"].as_array().unwrap();
    assert_eq!(offsets.len(), 3, "{page}");
    assert!(offsets.iter().all(|offset| offset["lag"] == 1), "{page}");
    coordinator
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_is_reported_for_partitions_without_a_replica_on_the_coordinator() {
    let cluster = Cluster::start();
    let single = chronik_client::NewTopic {
        replication_factor: Some(1),
        ..topic("read", 3)
    };
    create_with_lag(&cluster, &single).await;
    until_lag_is_reported(&cluster, 1).await;
}

/// Creates a topic in each of whose partitions the group `idle` has one record to read.
async fn create_with_lag(cluster: &Cluster, topic: &chronik_client::NewTopic) {
    let client = cluster.client(1).await;
    client.create_topic(topic).await.unwrap();
    let replicas = usize::try_from(topic.replication_factor.unwrap_or(3)).unwrap();
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["read"], |reported| reported.in_sync(replicas))
        .await;
    let leaders: BTreeSet<_> = reported.partitions.values().map(|led| led.leader).collect();
    assert!(leaders.len() > 1, "{reported:?}");
    for ((name, partition), led) in &reported.partitions {
        let leader = cluster.connect(usize::try_from(led.leader).unwrap()).await;
        let request = produce_request(name, *partition, batch(Codec::None, b"value"));
        let written = leader.call(&request, 9).await.unwrap();
        let response = &written.responses[0].partition_responses[0];
        assert_eq!(response.error_code, 0);
    }
    let partitions = (0..3).map(|id| ("read".to_owned(), PartitionId::new(id)));
    let start: GroupOffsets = partitions.map(|at| (at, Offset::ZERO)).collect();
    client.set_group_offsets("idle", &start).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_is_reported_for_partitions_led_elsewhere_and_after_a_coordinator_failover() {
    let mut cluster = Cluster::start();
    create_with_lag(&cluster, &topic("read", 3)).await;
    let coordinator = until_lag_is_reported(&cluster, 1).await;
    // Replica fetches do not count as consumed bytes.
    for id in 1..=3 {
        let fetched = "chronik_topic_fetched_bytes_total{topic=\"read\"}";
        assert_eq!(cluster.node(id).metric(fetched), 0.0);
    }

    // Other nodes take over the partitions that the coordinator led.
    cluster.kill(coordinator);
    let [survivor, _] = cluster.others(coordinator);
    until_lag_is_reported(&cluster, survivor).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unresponsive_leader_hides_only_the_end_offsets_of_its_own_partitions() {
    // With the long session timeout, the paused node remains the leader of its partitions.
    let cluster = Cluster::start_with("broker.session.timeout.ms = 60000\n");
    let client = cluster.client(1).await;
    client.create_topic(&topic("read", 3)).await.unwrap();
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["read"], whole)
        .await;
    let partitions = (0..3).map(|id| ("read".to_owned(), PartitionId::new(id)));
    let start: GroupOffsets = partitions.map(|at| (at, Offset::ZERO)).collect();
    client.set_group_offsets("idle", &start).await.unwrap();
    let coordinator = client.describe_group("idle").await.unwrap().coordinator;
    let mut leaders = reported.partitions.values().map(|led| led.leader);
    let is_other = |id: &i32| reported.brokers[id] != coordinator;
    let paused = leaders.find(is_other).unwrap();
    let node = cluster.node(usize::try_from(paused).unwrap());
    node.signal(Signal::STOP);
    node.until_paused();

    let output = Command::new(env!("CARGO_BIN_EXE_chronik"))
        .args(["group", "describe", "idle", "--json"])
        .args(["--bootstrap", &coordinator])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let described: Value = serde_json::from_slice(&output.stdout).unwrap();
    let rows = described["partitions"].as_array().unwrap().iter();
    let ends: Vec<_> = rows.map(|row| row["end"].as_i64()).collect();
    let led = reported.partitions.values();
    let expected: Vec<_> = led.map(|led| (led.leader != paused).then_some(0)).collect();
    assert_eq!(ends, expected, "{described}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_cannot_be_added_to_the_offsets_topic() {
    let cluster = Cluster::start();
    let client = cluster.client(1).await;
    // The first request for a group creates `__consumer_offsets`.
    client.group_offsets("any").await.unwrap();
    let grown = client.create_partitions("__consumer_offsets", 51).await;
    let refused = grown.unwrap_err().to_string();
    assert!(
        refused.contains("must keep its 50 partition(s)"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_events_of_a_group_can_be_described_through_any_node() {
    let cluster = Cluster::start();
    let client = cluster.client(1).await;
    client.create_topic(&topic("shared", 1)).await.unwrap();
    let group = Group::new("one", "shared", 1);
    let addresses = (1..=3).map(|id| cluster.address(id)).collect();
    let member = Member::start(&group, addresses, ConnectionOptions::default());
    new_commits(&group).await;
    for id in 1..=3 {
        let output = Command::new(env!("CARGO_BIN_EXE_chronik"))
            .args(["group", "describe", "one", "--events", "--json"])
            .args(["--bootstrap", &cluster.address(id)])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let described: Value = serde_json::from_slice(&output.stdout).unwrap();
        let events = described["events"].to_string();
        assert!(events.contains(" joined"), "through {id}: {described}");
    }
    member.leave().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_with_a_damaged_log_hands_over_and_repairs_the_log() {
    const OFFSETS_TOPIC: &str = "__consumer_offsets";
    // Group "a" is kept in partition 47 of 50.
    const OF_A: i32 = 47;
    let mut cluster = Cluster::start();
    let client = cluster.client(1).await;
    client.create_topic(&topic("read", 1)).await.unwrap();
    let place = ("read".to_owned(), PartitionId::new(0));
    let offsets = |at| GroupOffsets::from([(place.clone(), Offset::new(at))]);
    for at in 1..=3 {
        client.set_group_offsets("a", &offsets(at)).await.unwrap();
    }
    let nodes = [1, 2, 3];
    let topics = [OFFSETS_TOPIC];
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster.until_metadata_agrees(&nodes, &topics, whole).await;
    let shard = (OFFSETS_TOPIC.to_owned(), OF_A);
    let preferred = reported.partitions[&shard].replicas[0];
    let damaged = usize::try_from(preferred).unwrap();

    // Corrupt the last offset commit. If the coordinator skipped that commit, the group would fall back to an older
    // offset.
    let stopped = cluster.take(damaged).terminate();
    assert_eq!(stopped, Some(0));
    let log = format!("{OFFSETS_TOPIC}-{OF_A}/{:020}.log", 0);
    let log = cluster.data_dir(damaged).join(log);
    let mut bytes = std::fs::read(&log).unwrap();
    let last = bytes.len() - 10;
    bytes[last] ^= 1;
    std::fs::write(&log, bytes).unwrap();
    cluster.restart(damaged);
    cluster.until_metadata_agrees(&nodes, &topics, whole).await;

    let elect = |cluster: &Cluster| {
        let address = cluster.address(damaged);
        let elected = chronik(&[
            "elect-leaders",
            "--topic",
            OFFSETS_TOPIC,
            "--bootstrap",
            &address,
        ]);
        assert!(elected.status.success(), "{elected:?}");
    };
    let is_led_by_it = |reported: &MetadataView| reported.partitions[&shard].leader == preferred;
    elect(&cluster);
    for event in ["group_shard_unusable", "segment_repaired"] {
        cluster.until_logged(damaged, event).await;
    }
    let elsewhere = |reported: &MetadataView| reported.in_sync(3) && !is_led_by_it(reported);
    cluster
        .until_metadata_agrees(&nodes, &topics, elsewhere)
        .await;
    assert_eq!(client.group_offsets("a").await.unwrap(), offsets(3));

    // The log is repaired now, so the node can be the coordinator again.
    elect(&cluster);
    let back = |reported: &MetadataView| reported.in_sync(3) && is_led_by_it(reported);
    cluster.until_metadata_agrees(&nodes, &topics, back).await;
    assert_eq!(client.group_offsets("a").await.unwrap(), offsets(3));
    let described = client.describe_group("a").await.unwrap();
    assert_eq!(described.coordinator, cluster.address(damaged));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_of_a_deleted_topic_are_removed_even_if_the_coordinator_misses_the_deletion() {
    // With the long session timeout, the paused node remains the coordinator.
    let mut cluster = Cluster::start_with("broker.session.timeout.ms = 60000\n");
    let client = cluster.client(1).await;
    let topics = ["deleted", "kept"];
    for name in topics {
        client.create_topic(&topic(name, 1)).await.unwrap();
    }
    let whole = |reported: &MetadataView| reported.partitions.len() == 2 && reported.in_sync(3);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &topics, whole)
        .await;
    let [deleted, kept] =
        topics.map(|name| ((name.to_owned(), PartitionId::new(0)), Offset::new(7)));
    let both = GroupOffsets::from([deleted, kept.clone()]);
    let controller = cluster.controller(1).await;
    let [paused, _] = cluster.others(controller);
    let mut names = (0..100).map(|number| format!("group-{number}"));
    let group = loop {
        let name = names.next().expect("every node coordinates some");
        client.set_group_offsets(&name, &both).await.unwrap();
        if client.describe_group(&name).await.unwrap().coordinator == cluster.address(paused) {
            break name;
        }
    };

    cluster.node(paused).signal(Signal::STOP);
    cluster.node(paused).until_paused();
    let delete = m::DeleteTopicsRequest {
        topic_names: vec!["deleted".into()],
        timeout_ms: 30_000,
        ..Default::default()
    };
    let response = cluster.connect(controller).await.call(&delete, 5).await;
    assert_eq!(response.unwrap().responses[0].error_code, 0);
    cluster.kill(paused);

    let client = cluster.client(controller).await;
    client.create_topic(&topic("deleted", 1)).await.unwrap();
    let others = cluster.others(paused);
    let both_known = |reported: &MetadataView| reported.partitions.len() == 2;
    cluster
        .until_metadata_agrees(&others, &topics, both_known)
        .await;
    let reported = client.group_offsets(&group).await.unwrap();
    assert_eq!(reported, GroupOffsets::from([kept]));
}
