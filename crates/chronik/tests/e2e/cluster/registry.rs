//! The schema registry through all nodes, while the leader of `_schemas` is killed or cut off.

use std::sync::Mutex;
use std::time::Instant;

use chronik_client::ConfigChange;
use chronik_protocol::Codec;
use chronik_types::ErrorCode;

use super::links::with_links;
use super::*;
use crate::registry::validation::{ACCEPTED, assert_invalid, batch, framed, produce_to};
use crate::registry::{Registry, schema};

const WRITERS: usize = 6;
const SCHEMAS_EACH: usize = 20;

/// Registers a schema. Tries the nodes in turn, starting at index `first`, until a node responds with a schema id.
fn register(nodes: &[Registry], first: usize, name: &str) -> i64 {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut attempts = nodes.iter().cycle().skip(first);
    loop {
        match attempts.next().unwrap().register(name, name) {
            Ok((200, body)) => return body["id"].as_i64().unwrap(),
            Ok((status, body)) => assert!(status >= 500, "{status} {body}"),
            Err(_) => {}
        }
        assert!(Instant::now() < deadline, "{name} was not registered");
    }
}

/// Registers the first schema, and returns the leader once `_schemas` has this many replicas in sync.
async fn first_leader(cluster: &Cluster, nodes: &[Registry], replicas: usize) -> usize {
    assert_eq!(register(nodes, 0, "First"), 1);
    let is_replicated = |reported: &MetadataView| reported.in_sync(replicas);
    let reported = cluster.until_metadata_agrees(&[1, 2, 3], &["_schemas"], is_replicated);
    let (_, partition) = reported.await.partitions.pop_first().unwrap();
    usize::try_from(partition.leader).unwrap()
}

/// Registers schemas through all nodes at once, and injects a fault after a third of the registrations. Returns the
/// schema name of each id.
fn register_during(nodes: &[Registry], fault: impl FnOnce()) -> BTreeMap<i64, String> {
    let ids = Mutex::new(BTreeMap::from([(1, "First".to_owned())]));
    let (progress, registered) = std::sync::mpsc::sync_channel(0);
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let ids = &ids;
            let progress = progress.clone();
            scope.spawn(move || {
                for number in 0..SCHEMAS_EACH {
                    let name = format!("S{writer}_{number}");
                    let id = register(nodes, writer, &name);
                    assert_eq!(ids.lock().unwrap().insert(id, name), None, "id {id}");
                    // The send fails once the fault has begun, because the receiver is dropped then.
                    let _ = progress.send(());
                }
            });
        }
        drop(progress);
        let count = WRITERS * SCHEMAS_EACH / 3;
        assert_eq!(registered.into_iter().take(count).count(), count);
        fault();
    });
    ids.into_inner().unwrap()
}

fn assert_served(nodes: &[Registry], ids: &BTreeMap<i64, String>) {
    for registry in nodes {
        for (id, name) in ids {
            let (status, body) = registry.call(&format!("GET /schemas/ids/{id}"));
            assert_eq!((status, &body["schema"]), (200, &schema(name).into()));
        }
        assert_eq!(registry.call("GET /schemas/ids/9999").0, 404);
    }
}

#[tokio::test]
async fn concurrent_registrations_keep_their_ids_through_a_kill_of_the_leader() {
    let mut cluster = Cluster::start_with("chronik.registry.listener = \"127.0.0.1:0\"\n");
    let nodes = [1, 2, 3].map(|id| Registry::of(&cluster.node(id)));
    let leader = first_leader(&cluster, &nodes, 3).await;
    let ids = register_during(&nodes, || cluster.kill(leader));
    cluster.restart(leader);
    assert_served(&[1, 2, 3].map(|id| Registry::of(&cluster.node(id))), &ids);
}

#[test]
fn a_leader_that_is_cut_off_gives_out_no_id_and_no_404() {
    with_links("the registry in a partition", async |network| {
        let mut cluster = Cluster::linked(
            network,
            "broker.session.timeout.ms = 2000\nbroker.heartbeat.interval.ms = 250\n",
        );
        for id in 1..=3 {
            let address = format!("{}:8081", cluster.links().host(id));
            cluster
                .nodes
                .launcher_mut(id)
                .args(["--registry", &address]);
        }
        cluster.start_all();
        let nodes = [1, 2, 3].map(|id| Registry::of(&cluster.node(id)));
        let leader = first_leader(&cluster, &nodes, 3).await;
        let others = cluster.others(leader);
        let links = others
            .map(|other| [(leader, other), (other, leader)])
            .concat();
        let mut during = 0;
        let mut ids = register_during(&nodes, || {
            for (from, to) in &links {
                cluster.links().cut(*from, *to).unwrap();
            }
            during = register(&others.map(|id| nodes[id - 1].clone()), 0, "During");
            let (status, body) = nodes[leader - 1].call(&format!("GET /schemas/ids/{during}"));
            assert!(status >= 500, "{status} {body}");
            for (from, to) in &links {
                cluster.links().restore(*from, *to).unwrap();
            }
        });
        assert_eq!(ids.insert(during, "During".to_owned()), None);
        let is_replicated = |reported: &MetadataView| reported.in_sync(3);
        cluster
            .until_metadata_agrees(&[1, 2, 3], &["_schemas"], is_replicated)
            .await;
        assert_served(&nodes, &ids);
    });
}

#[tokio::test]
async fn every_node_validates_and_only_new_ids_wait_for_an_unreachable_registry() {
    let mut cluster = Cluster::with("offsets.topic.replication.factor = 1\n");
    cluster.nodes.launcher_mut(1).args(crate::registry::FLAGS);
    cluster.start_all();
    let registry = [Registry::of(&cluster.node(1))];
    let leader = first_leader(&cluster, &registry, 1).await;
    let known = registry[0].id_of("t-value", "A");
    let with_doc = schema("A").replace("[]", r#"[],"doc":"new""#);
    let body = serde_json::json!({ "schema": with_doc });
    let (_, body) = registry[0]
        .try_call("POST /subjects/t-value/versions", &body)
        .unwrap();
    let new = body["id"].as_i64().unwrap();
    cluster.node(2).run(
        "topic create t --partitions 3 --replication-factor 1 --config \
                         confluent.value.schema.validation=true",
        "",
    );
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["t"], |reported| reported.in_sync(1))
        .await;
    let mut led = BTreeMap::new();
    for ((_, index), partition) in reported.partitions {
        let id = usize::try_from(partition.leader).unwrap();
        led.insert(id, (cluster.connect(id).await, index));
    }
    let send = async |node: usize, id| {
        let (connection, partition) = &led[&node];
        produce_to(
            connection,
            "t",
            *partition,
            batch(Codec::Gzip, &[framed(id, b"")]),
        )
        .await
    };
    for node in 1..=3 {
        assert_eq!(send(node, known).await, ACCEPTED);
        assert_invalid(&send(node, 1).await, &[(0, "subject 't-value'")]);
    }

    cluster.kill(leader);
    let [other, _] = cluster.others(leader);
    assert_eq!(send(other, known).await, ACCEPTED);
    assert_eq!(send(other, new).await.0, ErrorCode::NotEnoughReplicas);
    cluster.restart(leader);
    let accepted = async {
        while send(other, new).await != ACCEPTED {
            pause().await;
        }
    };
    in_time("the new id", accepted).await;
}

#[tokio::test]
async fn every_node_reports_an_unreadable_record_before_the_handover() {
    let cluster = Cluster::start();
    let first = cluster.node(1);
    first.run("topic create _schemas --partitions 1", "");
    let key = r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#;
    let write = |value: &str| {
        let record = serde_json::json!({ "key": key, "value": value });
        first.run("produce _schemas --json", &record.to_string());
    };
    write("{");
    let is_led = |reported: &MetadataView| reported.in_sync(3);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["_schemas"], is_led)
        .await;
    let hand_over = ConfigChange::Set("chronik.registry.owned".to_owned(), "true".to_owned());
    for id in 1..=3 {
        let request = m::IncrementalAlterConfigsRequest {
            resources: vec![m::incremental_alter_configs_request::AlterConfigsResource {
                resource_type: 2,
                resource_name: "_schemas".into(),
                configs: vec![m::incremental_alter_configs_request::AlterableConfig {
                    name: "chronik.registry.owned".into(),
                    value: Some("true".into()),
                    ..Default::default()
                }],
            }],
            validate_only: false,
        };
        let response = cluster.connect(id).await.call(&request, 1).await.unwrap();
        let message = response.responses[0].error_message.as_deref();
        assert!(message.unwrap().contains("offset 0"), "{response:?}");
    }
    write("");
    let client = cluster.client(1).await;
    let changed = client.alter_topic_configs("_schemas", &[hand_over]).await;
    changed.unwrap();
}
