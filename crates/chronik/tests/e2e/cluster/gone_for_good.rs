//! The commands that an operator runs when a node, or the last good replica, does not come back.
//!
//! One test runs a Kafka tool. Outside CI, if Kafka's tools are not installed, that test reports that it was skipped
//! and passes.

use std::path::{Path, PathBuf};
use std::process::Command;

use chronik_client::NewTopic;
use chronik_protocol::Codec;
use chronik_protocol::generated as m;

use super::page::inline_command;
use super::status::{chronik, said};
use super::{Cluster, MetadataView, in_time, pause, topic};
use crate::filesystem::skip;
use crate::node::{Node, Reserved, data_dir};
use crate::wire::{batch, produce, read_all};

/// Returns the directory with the jars of Kafka's tools, if `cargo xtask setup` has finished installing them.
fn kafka_libs() -> Option<PathBuf> {
    let clients = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/clients");
    let folders = std::fs::read_dir(clients).ok()?;
    let whole = folders.filter_map(|folder| {
        let folder = folder.ok()?.path();
        let is_kafka = folder.file_name()?.to_str()?.starts_with("kafka-");
        let is_whole = is_kafka && folder.join("pom.xml").is_file();
        is_whole.then(|| folder.join("libs"))
    });
    whole.max()
}

/// Runs a `kafka-cluster` command line; returns whether it succeeded, and its output.
fn kafka_cluster(libs: &Path, command: &str) -> (bool, String) {
    let words = command.strip_prefix("kafka-cluster ").unwrap();
    let output = Command::new("java")
        .args(["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"])
        .args(["-cp", &format!("{}/*", libs.display())])
        .arg("org.apache.kafka.tools.ClusterTool")
        .args(words.split(' '))
        .output()
        .unwrap();
    let text = said(&output.stdout) + &said(&output.stderr);
    (output.status.success(), text)
}

/// Waits until each of the three nodes lists exactly the `wanted` nodes as registered. A registered node does not have
/// to be running.
async fn until_registered(cluster: &Cluster, wanted: &[i32]) {
    let client = cluster.client(1).await;
    let known = async |address: &str| -> Vec<i32> {
        let nodes = client.describe_nodes(Some(address)).await.unwrap();
        nodes.keys().map(|node| node.get()).collect()
    };
    let all = async {
        for id in 1..=3 {
            while known(&cluster.address(id)).await != wanted {
                pause().await;
            }
        }
    };
    in_time(&format!("nodes {wanted:?} are registered"), all).await;
}

/// Starts node 4, and waits until it has joined the cluster and is ready.
fn join(cluster: &Cluster, dir: &Path, internal: &Reserved) -> Node {
    let file = dir.join("chronik.toml");
    let secret = cluster.dir.path().join("secret");
    std::fs::write(&file, format!("chronik.cluster.secret.file = {secret:?}\n")).unwrap();
    let internal = internal.address.to_string();
    let words = [
        "--config",
        file.to_str().unwrap(),
        "--node-id",
        "4",
        "--join",
        &cluster.internal[0],
        "--internal-listen",
        &internal,
    ];
    Node::start_with(&dir.join("data"), &words)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_joined_and_left_can_be_unregistered_but_a_voter_cannot() {
    let Some(libs) = kafka_libs() else {
        let why = "Kafka's tools are not installed (`cargo xtask setup`)";
        return skip("unregistering a node", why);
    };
    let cluster = Cluster::start();
    let dir = data_dir();
    let internal = Reserved::new().unwrap();
    let joined = join(&cluster, dir.path(), &internal);
    assert_eq!(joined.terminate(), Some(0));

    until_registered(&cluster, &[1, 2, 3, 4]).await;
    let command = inline_command("kafka-cluster unregister");
    let command = command.replace("127.0.0.1:9092", &cluster.address(1));
    let (is_done, text) = kafka_cluster(&libs, &command);
    assert!(is_done, "{text}");
    assert!(text.contains("Broker 4 is no longer registered"), "{text}");
    until_registered(&cluster, &[1, 2, 3]).await;

    let (is_done, text) = kafka_cluster(&libs, &command.replace("--id 4", "--id 2"));
    let why = "Broker 2 is a voter of the metadata quorum";
    assert!(!is_done && text.contains(why), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_that_is_unregistered_exits_and_does_not_register_again() {
    let cluster = Cluster::start();
    let dir = data_dir();
    let internal = Reserved::new().unwrap();
    let joined = join(&cluster, dir.path(), &internal);
    until_registered(&cluster, &[1, 2, 3, 4]).await;
    let request = m::UnregisterBrokerRequest { broker_id: 4 };
    let response = cluster.connect(1).await.call(&request, 0).await.unwrap();
    assert_eq!(response.error_code, 0, "{response:?}");
    assert_eq!(joined.ended(), Some(7));
    until_registered(&cluster, &[1, 2, 3]).await;
}

/// Runs `chronik cluster elect-leaders`; returns its exit code and output.
fn elect_leaders(cluster: &Cluster, more: &[&str]) -> (Option<i32>, String) {
    let all = cluster.kafka.join(",");
    let output = chronik(&[&["elect-leaders", "--bootstrap", &all], more].concat());
    let text = said(&output.stdout) + &said(&output.stderr);
    (output.status.code(), text)
}

const TORN: &str = "torn";

/// Returns a topic with one partition, two replicas and `min.insync.replicas=1`.
pub(super) fn on_two_nodes(name: &str) -> NewTopic {
    NewTopic {
        replication_factor: Some(2),
        configs: vec![("min.insync.replicas".to_owned(), "1".to_owned())],
        ..topic(name, 1)
    }
}

/// Writes a record with `acks=all`.
pub(super) async fn write(cluster: &Cluster, leader: usize, name: &str, value: &[u8]) {
    let connection = cluster.connect(leader).await;
    let written = produce(&connection, name, batch(Codec::None, value));
    let written = in_time("a record is acknowledged", written).await;
    assert_eq!(written.map(|(code, _)| code), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unclean_election_elects_a_stale_replica_and_the_old_leader_truncates() {
    let mut cluster = Cluster::start();
    let client = cluster.client(1).await;
    client.create_topic(&on_two_nodes(TORN)).await.unwrap();
    let whole = |reported: &MetadataView| reported.in_sync(2);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &[TORN], whole)
        .await;
    let place = (TORN.to_owned(), 0);
    let partition = &reported.partitions[&place];
    let mut replicas = partition.replicas.iter();
    let other = replicas.find(|id| **id != partition.leader).unwrap();
    let [gone, behind] = [partition.leader, *other].map(|id| usize::try_from(id).unwrap());

    write(&cluster, gone, TORN, b"on both").await;
    cluster.kill(behind);
    let alone = |reported: &MetadataView| reported.in_sync(1);
    let others = cluster.others(behind);
    cluster.until_metadata_agrees(&others, &[TORN], alone).await;
    write(&cluster, gone, TORN, b"on the one that goes").await;
    cluster.kill(gone);
    cluster.restart(behind);
    let left = cluster.others(gone);
    let is_offline = |reported: &MetadataView| reported.partitions[&place].leader < 0;
    cluster
        .until_metadata_agrees(&left, &[TORN], is_offline)
        .await;

    // The remaining replica lacks a record, and only the operator may decide to accept that loss.
    let (code, text) = elect_leaders(&cluster, &[]);
    assert_eq!(code, Some(1), "{text}");
    let (code, text) = elect_leaders(&cluster, &["--unclean"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains(" elected"), "{text}");
    let led = |reported: &MetadataView| {
        let leader = reported.partitions[&place].leader;
        reported.in_sync(1) && usize::try_from(leader) == Ok(behind)
    };
    cluster.until_metadata_agrees(&left, &[TORN], led).await;
    write(&cluster, behind, TORN, b"after the election").await;

    // The old leader comes back after all, with a record that no other replica has.
    cluster.restart(gone);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[TORN], whole)
        .await;
    cluster.until_logged(gone, "event=\"truncating\"").await;
    let values = [&b"on both"[..], b"after the election"];
    let kept: Vec<_> = (0_i64..).zip(values.map(<[u8]>::to_vec)).collect();
    for id in [behind, gone] {
        let connection = cluster.connect(id).await;
        let same = async {
            while read_all(&connection, TORN).await != kept {
                pause().await;
            }
        };
        in_time(&format!("node {id} has what remains"), same).await;
    }
    cluster.assert_healthy();
}
