//! The scenarios of `docs/contributing/scenarios.md` that need processes to be killed.
//!
//! The simulation and `cargo xtask accept` (`start`, `form` and `failover`) check how long they take.

use std::collections::BTreeSet;

use chronik_client::{
    Client, ConfigChange, ConfigTarget, ConnectionOptions, GroupOffsets, IfMissing, Producer,
    ProducerOptions, ProducerRecord,
};
use chronik_protocol::generated as m;
use chronik_types::{Offset, PartitionId, Timestamp};
use chronik_verify::Workload;
use chronik_verify::group::{Group, Member};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::workload::{self, new_commits};
use super::{Cluster, MetadataView, in_time, pause, topic};
use crate::node::{Node, data_dir, field};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Waits until these nodes name the same controller, which is one of them.
async fn one_controller(cluster: &Cluster, nodes: &[usize]) {
    let agreed = async {
        loop {
            let mut reported = BTreeSet::new();
            for id in nodes {
                reported.insert(cluster.metadata(*id, &[]).await.controller_id);
            }
            let is_one_of = |id: &i32| nodes.contains(&(*id as usize));
            if reported.len() == 1 && reported.iter().all(is_one_of) {
                break;
            }
            pause().await;
        }
    };
    in_time("one controller", agreed).await;
}

fn ids(reported: &MetadataView) -> Vec<i32> {
    reported.brokers.keys().copied().collect()
}

/// Writes a record to all in-sync replicas of a new topic.
async fn first_record(cluster: &Cluster, name: &str) {
    let addresses: Vec<_> = (1..=3).map(|id| cluster.address(id)).collect();
    let written = async {
        let client = loop {
            match Client::connect(&addresses).await {
                Ok(client) => break client,
                Err(_) => pause().await,
            }
        };
        client.create_topic(&topic(name, 1)).await.unwrap();
        let producer = Producer::new(client, ProducerOptions::default()).await;
        let record = ProducerRecord {
            timestamp: Timestamp::from_millis(crate::wire::recent()),
            value: Some("first".into()),
            ..ProducerRecord::default()
        };
        let sent = producer.unwrap().send(name, None, record).await.unwrap();
        sent.await.unwrap();
    };
    in_time("the first record", written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s01_clients_write_after_the_last_node_and_later_after_the_second() {
    let mut cluster = Cluster::new();
    for id in [3, 1] {
        cluster.launch(id);
        cluster
            .node(id)
            .wait_for_line("waiting to form or join a cluster");
    }
    cluster.launch(2);
    first_record(&cluster, "formed").await;
    let reported = cluster.metadata_view(2, &["formed"]).await;
    let replicas = &reported.partitions[&("formed".to_owned(), 0)].replicas;
    assert_eq!(replicas.len(), 3, "{reported:?}");

    for id in 1..=3 {
        cluster.kill(id);
    }
    cluster.launch(1);
    cluster.node(1).wait_for_line("waiting for a leader");
    cluster.launch(3);
    first_record(&cluster, "again").await;
}

/// If a Metadata response has no controller id, librdkafka's admin client waits for its next periodic refresh, five
/// minutes later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_metadata_response_of_a_starting_node_names_a_controller() {
    let mut cluster = Cluster::new();
    let mut responses = JoinSet::new();
    for id in 1..=3 {
        let address = cluster.address(id);
        responses.spawn(async move {
            loop {
                if let Ok(connection) = chronik_client::Connection::connect(&address).await
                    && let Ok(response) = connection.call(&m::MetadataRequest::default(), 12).await
                {
                    return response;
                }
                pause().await;
            }
        });
        cluster.launch(id);
    }
    for response in in_time("the responses", responses.join_all()).await {
        let mut brokers = response.brokers.iter();
        assert!(
            brokers.any(|broker| broker.node_id == response.controller_id),
            "{response:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s03_all_nodes_tell_the_same_also_when_some_are_gone() {
    let mut cluster = Cluster::start();
    let through = ["first", "second", "third"];
    for (at, name) in through.into_iter().enumerate() {
        let client = cluster.client(at + 1).await;
        client.create_topic(&topic(name, 4)).await.unwrap();
        // The node that handled the request already lists the topic (read-your-writes).
        let reported = cluster.metadata_view(at + 1, &[name]).await;
        assert_eq!(reported.partitions.len(), 4, "{reported:?}");
    }
    let whole = |reported: &MetadataView| ids(reported) == [1, 2, 3] && reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &through, whole)
        .await;
    assert!(reported.cluster_id.is_some());
    for (id, address) in &reported.brokers {
        assert_eq!(*address, cluster.address(usize::try_from(*id).unwrap()));
    }
    let leaders: BTreeSet<_> = reported.partitions.values().map(|p| p.leader).collect();
    assert_eq!(leaders.len(), 3, "leaderships are spread: {reported:#?}");
    one_controller(&cluster, &[1, 2, 3]).await;

    cluster.kill(2);
    let two = |reported: &MetadataView| ids(reported) == [1, 3] && reported.in_sync(2);
    let reported = cluster.until_metadata_agrees(&[1, 3], &through, two).await;
    assert!(
        reported.partitions.values().all(|p| p.leader != 2),
        "{reported:#?}"
    );
    one_controller(&cluster, &[1, 3]).await;

    // Without a quorum, the node still serves the committed metadata, and refuses changes.
    cluster.kill(1);
    let alone = cluster.metadata_view(3, &through).await;
    assert_eq!(alone.partitions, reported.partitions);
    let request = m::CreateTopicsRequest {
        topics: vec![m::create_topics_request::CreatableTopic {
            name: "never".into(),
            num_partitions: 1,
            replication_factor: -1,
            ..Default::default()
        }],
        timeout_ms: 500,
        ..Default::default()
    };
    let refused = cluster.connect(3).await;
    let refused = in_time("a refusal", refused.call(&request, 7)).await;
    let code = refused.unwrap().topics[0].error_code;
    let code = chronik_types::ErrorCode::from_code(code).unwrap();
    assert!(code.is_retriable(), "{code:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s05_a_list_of_one_is_a_node_of_its_own() {
    let dir = data_dir();
    let data = dir.path().join("data");
    let node = Node::start_with(&data, &["--voters", "1@127.0.0.1:9192"]);
    let connection = chronik_client::Connection::connect(&node.kafka)
        .await
        .unwrap();
    crate::wire::create_topic(&connection, "own", &[]).await;
    let record = || crate::wire::batch(chronik_protocol::Codec::None, b"kept");
    let written = crate::wire::produce(&connection, "own", record()).await;
    assert_eq!(written, Some((0, 0)));
    node.kill();
    // No `--voters` is needed, because the node's metadata now records the cluster's members.
    let node = Node::start(&data);
    let connection = chronik_client::Connection::connect(&node.kafka)
        .await
        .unwrap();
    let written = crate::wire::produce(&connection, "own", record()).await;
    assert_eq!(written, Some((0, 1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s06_many_clients_ask_all_nodes_for_a_topic_that_is_not_there_and_write_to_one() {
    const CLIENTS: i32 = 12;
    let cluster = Cluster::start();
    let mut writers = JoinSet::new();
    for number in 0..CLIENTS {
        let client = cluster.client(number as usize % 3 + 1).await;
        writers.spawn(async move {
            let made = client.topic("made", IfMissing::Create).await.unwrap();
            for partition in made.partitions.values() {
                assert!(partition.leader.is_some() && !partition.isr.is_empty());
            }
            let options = ProducerOptions {
                missing: IfMissing::Create,
                ..ProducerOptions::default()
            };
            let producer = Producer::new(client, options).await.unwrap();
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(crate::wire::recent()),
                value: Some(number.to_string().into()),
                ..ProducerRecord::default()
            };
            let sent = producer.send("made", None, record).await.unwrap();
            sent.await.unwrap();
            made.id
        });
    }
    let topics = in_time("every client's first record", writers.join_all()).await;
    let topics: BTreeSet<_> = topics.into_iter().collect();
    assert_eq!(topics.len(), 1, "one topic");
    let connection = cluster.connect(1).await;
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["made"], |reported| reported.in_sync(3))
        .await;
    drop(connection);
    let leader = reported.partitions[&("made".to_owned(), 0)].leader;
    let leader = cluster.connect(usize::try_from(leader).unwrap()).await;
    let stored = crate::wire::read_all(&leader, "made").await;
    let mut stored: Vec<i32> = stored
        .into_iter()
        .map(|(_, value)| String::from_utf8(value).unwrap().parse().unwrap())
        .collect();
    stored.sort_unstable();
    assert!(stored.into_iter().eq(0..CLIENTS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s09_configurations_offsets_and_producer_ids_outlive_the_node_that_was_asked() {
    let mut cluster = Cluster::start();
    let client = cluster.client(2).await;
    client.create_topic(&topic("kept", 3)).await.unwrap();
    let target = ConfigTarget::Topic("kept".to_owned());
    let change = ConfigChange::Set("retention.ms".to_owned(), "86400001".to_owned());
    client.alter_configs(&target, &[change]).await.unwrap();
    let offsets = |number: usize| {
        let at = Offset::new(i64::try_from(number).unwrap());
        GroupOffsets::from([(("kept".to_owned(), PartitionId::new(1)), at)])
    };
    let groups: Vec<_> = (0..12).map(|number| format!("group-{number}")).collect();
    for (number, group) in groups.iter().enumerate() {
        let through = cluster.client(number % 3 + 1).await;
        let offsets = offsets(number);
        let set = through.set_group_offsets(group, &offsets);
        in_time("a commit", set).await.unwrap();
    }
    let mut producers = BTreeSet::new();
    for id in 1..=3 {
        let identity = cluster.client(id).await.init_producer_id().await.unwrap();
        assert!(producers.insert(identity.id), "producer ids are unique");
    }
    let replicated = |reported: &MetadataView| reported.in_sync(3);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[OFFSETS_TOPIC, "kept"], replicated)
        .await;
    let copies = |id: usize| -> BTreeSet<String> {
        let entries = std::fs::read_dir(cluster.data_dir(id)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with("__")).collect()
    };
    assert!(!copies(1).is_empty() && copies(1) == copies(2) && copies(2) == copies(3));

    cluster.kill(2);
    for id in [1, 3] {
        let client = cluster.client(id).await;
        for (number, group) in groups.iter().enumerate() {
            let reported = in_time("a group's offsets", client.group_offsets(group)).await;
            assert_eq!(
                reported.unwrap(),
                offsets(number),
                "{group} through node {id}"
            );
        }
        let configs = client.describe_configs(&target).await.unwrap();
        let retention = configs.iter().find(|config| config.name == "retention.ms");
        assert_eq!(retention.unwrap().value.as_deref(), Some("86400001"));
        let identity = client.init_producer_id().await.unwrap();
        assert!(producers.insert(identity.id), "producer ids are unique");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s10_every_node_is_killed_in_turn_and_nothing_acknowledged_is_lost() {
    const TOPIC: (&str, i32) = ("load", 4);
    let mut cluster = Cluster::start();
    let admin = cluster.client(1).await;
    admin.create_topic(&topic(TOPIC.0, TOPIC.1)).await.unwrap();
    let load = Workload::new(TOPIC.0, TOPIC.1);
    let stop = watch::Sender::new(false);
    // The producer has one bootstrap address, and is never restarted.
    let writer = workload::write(cluster.client(1).await, load.clone(), stop.subscribe());
    let writer = tokio::spawn(writer);
    for id in 1..=3 {
        workload::progress(&load, 200).await;
        cluster.kill(id);
        // Waits for more records than were in flight when the node was killed.
        workload::progress(&load, 1000).await;
        cluster.restart(id);
        let whole = |reported: &MetadataView| reported.brokers.len() == 3 && reported.in_sync(3);
        cluster
            .until_metadata_agrees(&[1, 2, 3], &[TOPIC.0], whole)
            .await;
    }
    stop.send_replace(true);
    in_time("every record's result", writer).await.unwrap();
    for id in 1..=3 {
        let client = cluster.client(id as usize).await;
        workload::read(client, &load, 10 + id).await;
    }
    workload::assert_no_anomalies(&load);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s11_members_behind_different_nodes_are_one_group_and_outlive_its_coordinator() {
    let mut cluster = Cluster::start();
    let client = cluster.client(1).await;
    client.create_topic(&topic("shared", 6)).await.unwrap();
    let group = Group::new("one", "shared", 6);
    let addresses = |first: usize| {
        let order = (0..3).map(|more| (first + more - 1) % 3 + 1);
        order.map(|id| cluster.address(id)).collect::<Vec<_>>()
    };
    let mut members: Vec<_> = (1..=3)
        .map(|first| Member::start(&group, addresses(first), ConnectionOptions::default()))
        .collect();
    stable(&members).await;

    let coordinator = client.describe_group("one").await.unwrap().coordinator;
    let coordinator = (1..=3).find(|id| cluster.address(*id) == coordinator);
    new_commits(&group).await;
    cluster.kill(coordinator.unwrap());
    new_commits(&group).await;
    stable(&members).await;
    // The new coordinator already had most of the log in memory.
    let next = client.describe_group("one").await.unwrap().coordinator;
    let next = (1..=3).find(|id| cluster.address(*id) == next);
    let loaded = "event=\"group_shard_loaded\"";
    let line = cluster.node(next.unwrap()).wait_for_line(loaded);
    let known = field(&line, "known=").unwrap();
    assert!(known.parse::<u64>().unwrap() > 0, "{line}");

    members.remove(0).leave().await.unwrap();
    stable(&members).await;
    new_commits(&group).await;
    for member in members {
        member.leave().await.unwrap();
    }
    group.check_offsets(&client).await.unwrap();
}

/// Waits until all members are in one generation, and each of the six partitions is assigned exactly once.
async fn stable(members: &[Member]) {
    let shared = async {
        loop {
            let owned: Vec<_> = members
                .iter()
                .map(|m| m.assignment.borrow().clone())
                .collect();
            let mut all: Vec<u8> = owned.iter().flat_map(|o| o.partitions.clone()).collect();
            all.sort_unstable();
            let is_one = owned.iter().all(|o| o.generation == owned[0].generation);
            if is_one && all == [0, 1, 2, 3, 4, 5] && owned.iter().all(|o| !o.partitions.is_empty())
            {
                break;
            }
            pause().await;
        }
    };
    in_time("a stable group of all members", shared).await;
}
