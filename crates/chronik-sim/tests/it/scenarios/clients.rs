//! Tests that clients can write, commit and read back through any node, whichever node is down.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{ConfigChange, Connection, GroupOffsets, IfMissing};
use chronik_controller::MetadataImage;
use chronik_protocol::generated as m;
use chronik_protocol::generated::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::{BatchBuilder, Codec};
use chronik_types::{NodeId, Offset, PartitionId, ProducerId, TopicId};
use tokio::task::JoinSet;

use super::{ALL, FIRST, RECENT, connect, ensure_topic, in_any_order, on_three, read, write};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

#[test]
fn s06_concurrent_auto_creation_through_all_nodes_creates_one_topic() {
    const CLIENTS: usize = 12;
    on_three(1..=5, |nodes| {
        nodes.start_all()?;
        let addresses = nodes.addresses();
        let written = async move {
            let mut writers = JoinSet::new();
            for number in 0..CLIENTS {
                writers.spawn(write_first(addresses[number % 3].clone(), number));
            }
            writers.join_all().await
        };
        let topics = nodes.run_client("not every client can write", written)?;
        let topics: BTreeSet<_> = topics.into_iter().collect();
        assert_eq!(topics.len(), 1, "one topic");

        let addresses = nodes.addresses();
        let stored = async move { read(connect(&addresses).await, "made").await };
        let mut stored = nodes.run_client("the topic cannot be read", stored)?;
        let mut wanted: Vec<_> = (0..CLIENTS).map(|n| Bytes::from(n.to_string())).collect();
        stored.sort_unstable();
        wanted.sort_unstable();
        assert_eq!(stored, wanted);
        Ok(())
    });
}

/// Requests the topic from one node, checks that it is usable from the first response on, and writes to it.
async fn write_first(address: String, number: usize) -> Option<TopicId> {
    let client = connect(&[address]).await;
    let made = client.topic("made", IfMissing::Create).await.unwrap();
    for partition in made.partitions.values() {
        assert!(partition.leader.is_some() && !partition.isr.is_empty());
    }
    write(client, "made", number.to_string()).await;
    made.id
}

/// The offsets that the group with this number commits.
fn committed(group: i64) -> GroupOffsets {
    let at = ("kept".to_owned(), PartitionId::new(1));
    GroupOffsets::from([(at, Offset::new(10 + group))])
}

const GROUPS: i64 = 4;
const RETENTION: (&str, &str) = ("retention.ms", "86400001");

/// Sets a topic config, commits offsets and gets a producer id, all through one node.
async fn store_state(address: String) -> ProducerId {
    let client = connect(&[address]).await;
    ensure_topic(&client, "kept", 3).await;
    let (name, value) = RETENTION;
    let change = ConfigChange::Set(name.to_owned(), value.to_owned());
    let changed = client.alter_topic_configs("kept", &[change]).await;
    changed.unwrap();
    for group in 0..GROUPS {
        let name = format!("group-{group}");
        let offsets = committed(group);
        client.set_group_offsets(&name, &offsets).await.unwrap();
    }
    client.init_producer_id().await.unwrap().id
}

/// Checks the topic config and the offsets through another node, and gets a new producer id.
async fn verify_state(address: String) -> ProducerId {
    let client = connect(&[address]).await;
    let configs = client.describe_topic_configs("kept").await.unwrap();
    let retention = configs.iter().find(|config| config.name == RETENTION.0);
    assert_eq!(retention.unwrap().value.as_deref(), Some(RETENTION.1));
    for group in 0..GROUPS {
        let found = client.group_offsets(&format!("group-{group}")).await;
        assert_eq!(found.unwrap(), committed(group), "group {group}");
    }
    client.init_producer_id().await.unwrap().id
}

#[test]
fn s09_configs_offsets_and_producer_ids_survive_the_loss_of_the_node_that_set_them() {
    on_three(1..=3, |nodes| {
        nodes.start_all()?;
        let [requested, others @ ..] = in_any_order(nodes);
        let first = nodes.run_client(
            "not everything can be set",
            store_state(nodes.address(requested)),
        )?;
        let image = nodes.until_healthy()?;
        let offsets = image.topic(OFFSETS_TOPIC).unwrap();
        assert!(offsets.partitions().all(|(_, state)| state.isr.len() == 3));
        nodes.kill(requested);
        let mut producers = BTreeSet::from([first]);
        for node in others {
            let next =
                nodes.run_client("not everything is found", verify_state(nodes.address(node)))?;
            assert!(producers.insert(next), "{next:?} is given twice");
        }
        Ok(())
    });
}

/// Whether every partition has a leader other than `gone`.
fn are_led_without(image: &MetadataImage, gone: NodeId) -> bool {
    let partitions = image.topics().flat_map(|topic| topic.partitions());
    let mut leaders = partitions.map(|(_, state)| state.leader);
    leaders.all(|leader| leader.is_some_and(|leader| leader != gone))
}

#[test]
fn s10_every_node_is_killed_in_turn_and_clients_go_on_without_it() {
    on_three(1..=3, |nodes| {
        nodes.start_all()?;
        nodes.make_topic()?;
        nodes.start_clients();
        for node in in_any_order(nodes) {
            nodes.until_written(20)?;
            nodes.kill(node);
            nodes.until_all_show("no other node becomes leader", |image| {
                are_led_without(image, node)
            })?;
            // Wait for 50 more acknowledgements, which is more than the number of records in flight when the node was
            // killed.
            nodes.until_written(50)?;
            nodes.start(node);
            nodes.until_healthy()?;
        }
        nodes.until_groups_are_stable()?;
        nodes.end_clients()
    });
}

#[test]
fn s11_members_on_different_nodes_form_one_group_that_survives_a_coordinator_failover() {
    on_three(1..=3, |nodes| {
        nodes.start_all()?;
        nodes.make_topic()?;
        nodes.start_members();
        nodes.until_groups_are_stable()?;
        // The members commit offsets meanwhile.
        nodes.run_for(Duration::from_secs(1))?;
        let image = nodes.until_healthy()?;
        let offsets = image.topic(OFFSETS_TOPIC).unwrap();
        let coordinator = offsets.partition(FIRST).unwrap().leader.unwrap();
        nodes.kill(coordinator);
        nodes.until_all_show("no other node becomes leader", |image| {
            are_led_without(image, coordinator)
        })?;
        nodes.until_groups_are_stable()?;
        nodes.start(coordinator);
        nodes.until_healthy()?;
        nodes.end_clients()
    });
}

/// An API that a node supports: its key, and its minimum and maximum version.
type Api = (i16, i16, i16);

/// Sends every version of ApiVersions and Metadata to a node, and asserts that the responses agree. Returns the
/// supported APIs, the number of brokers and the topic's leader.
async fn query_in_each_version(address: String) -> (Vec<Api>, (usize, i32)) {
    let connection = Connection::connect(&address).await.unwrap();
    let mut served = BTreeSet::new();
    let mut led = BTreeSet::new();
    for version in 0..=5 {
        let request = m::ApiVersionsRequest {
            client_software_name: "test".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        let response = connection.call(&request, version).await.unwrap();
        let apis = response.api_keys.iter();
        let apis = apis.map(|api| (api.api_key, api.min_version, api.max_version));
        served.insert(apis.collect::<Vec<Api>>());
    }
    for version in 0..=13 {
        let request = m::MetadataRequest {
            topics: Some(vec![m::metadata_request::MetadataRequestTopic {
                name: Some("aged".into()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: true,
            ..Default::default()
        };
        let response = connection.call(&request, version).await.unwrap();
        let leader = response.topics[0].partitions[0].leader_id;
        led.insert((response.brokers.len(), leader));
    }
    assert_eq!((served.len(), led.len()), (1, 1), "versions differ");
    (served.pop_first().unwrap(), led.pop_first().unwrap())
}

/// Writes a record with each version of Produce that identifies topics by name.
async fn write_in_each_version(address: String) {
    let connection = Connection::connect(&address).await.unwrap();
    for version in 3_i16..=12 {
        let mut batch = BatchBuilder::new(Codec::None);
        let value = version.to_string();
        batch
            .push(RECENT, None, Some(value.as_bytes()), &[])
            .unwrap();
        let request = m::ProduceRequest {
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![TopicProduceData {
                name: "aged".into(),
                partition_data: vec![PartitionProduceData {
                    index: 0,
                    records: Some(batch.build().unwrap()),
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = connection.call(&request, version).await.unwrap();
        let code = response.responses[0].partition_responses[0].error_code;
        assert_eq!(code, 0, "version {version}");
    }
}

#[test]
fn s12_every_api_version_gets_the_same_metadata_and_old_produce_versions_are_readable() {
    on_three(1..=3, |nodes| {
        nodes.start_all()?;
        let addresses = nodes.addresses();
        let made = async move { ensure_topic(&connect(&addresses).await, "aged", 1).await };
        nodes.run_client("the topic is not made", made)?;
        nodes.until_healthy()?;
        let mut results = Vec::new();
        for node in ALL {
            let query = query_in_each_version(nodes.address(node));
            results.push(nodes.run_client("a node does not respond", query)?);
        }
        assert!(
            results.iter().all(|other| *other == results[0]),
            "{results:?}"
        );
        let (_, (brokers, leader)) = results[0];
        assert_eq!(brokers, 3);

        let written = write_in_each_version(nodes.address(NodeId::new(leader)));
        nodes.run_client("an old client cannot write", written)?;
        let addresses = nodes.addresses();
        let stored = async move { read(connect(&addresses).await, "aged").await };
        let stored = nodes.run_client("a new client cannot read", stored)?;
        let wanted = (3..=12).map(|version| version.to_string());
        assert!(stored.into_iter().eq(wanted), "a record is missing");
        Ok(())
    });
}
