//! After two of three nodes are lost, an operator follows the advice that the `chronik` commands print.

use chronik_protocol::Codec;
use chronik_testkit::finding_texts;

use super::super::status::{json, status};
use super::super::{Cluster, MetadataView, in_time, pause, topic};
use super::short_sessions;
use crate::wire::{batch, produce, read_all};

/// Finds the commands in a message, and returns the first command that has no placeholder to fill in.
fn command_in(message: &str) -> Option<&str> {
    let commands = message.split('`').skip(1).step_by(2);
    let mut commands = commands.filter(|command| !command.contains("TOPIC"));
    commands.next()?.strip_prefix("chronik ")
}

/// Runs a command. If it is refused, runs the command that the refusal suggests, and so on.
fn follow_advice(cluster: &Cluster, command: &str, transcript: &mut Vec<String>) {
    let mut args: Vec<_> = command.split(' ').collect();
    match args[1] {
        "remove-node" => args.extend(["--wait", "--timeout", "60s"]),
        "recreate-partitions" => {
            let (code, text) = cluster.node(1).command(&args);
            assert!(code == Some(2) && text.contains("pass --yes"), "{text}");
            args.push("--yes");
        }
        _ => {}
    }
    transcript.push(command.to_owned());
    let (code, text) = cluster.node(1).command(&args);
    if code != Some(0) {
        let next = command_in(&text).filter(|_| transcript.len() < 10);
        let next = next.unwrap_or_else(|| panic!("a dead end after {transcript:?}: {text}"));
        follow_advice(cluster, next, transcript);
    }
}

/// Runs the next step that `cluster status` advises, repeatedly, until the cluster is healthy. Returns the commands
/// that were run.
async fn follow_the_status(cluster: &Cluster) -> Vec<String> {
    let mut transcript = Vec::new();
    let healthy = async {
        loop {
            let reported = json(&status(&cluster.address(1), &["--json"]));
            if reported["healthy"] == true {
                break;
            }
            let notes = finding_texts(&reported, "note");
            let notes = notes.as_array().unwrap().iter();
            let mut notes = notes.filter_map(|note| note.as_str()?.strip_prefix("next step: "));
            match notes.next().and_then(command_in) {
                Some(command) => follow_advice(cluster, command, &mut transcript),
                None => pause().await,
            }
        }
    };
    in_time("a healthy cluster", healthy).await;
    transcript
}

pub(super) async fn create(cluster: &Cluster, name: &str, replicas: &str) {
    let mut created = topic(name, 1);
    created.replication_factor = Some(1);
    cluster
        .client(1)
        .await
        .create_topic(&created)
        .await
        .unwrap();
    let reassign = format!("cluster reassign {name} --replicas {replicas} --wait");
    cluster.node(1).run(&reassign, "");
    cluster.node(1).run(&format!("produce {name}"), "before\n");
}

/// Writes one more record to a topic that node 1 leads, and returns all values of the topic.
async fn after_a_write(cluster: &Cluster, name: &str) -> Vec<String> {
    let connection = cluster.connect(1).await;
    let written = produce(&connection, name, batch(Codec::None, b"after")).await;
    assert_eq!(written.unwrap().0, 0, "{name}");
    let records = read_all(&connection, name).await.into_iter();
    records
        .map(|(_, value)| String::from_utf8(value).unwrap())
        .collect()
}

/// Pauses nodes 2 and 3 before killing either, so that neither is fenced.
fn lose_the_majority(cluster: &mut Cluster) {
    let lost = [2, 3].map(|id| cluster.take(id));
    lost.iter().for_each(|node| node.pause().unwrap());
    lost.into_iter().for_each(crate::node::Node::kill);
}

/// Retries `cluster recover`, which is refused while node 1 still remembers a controller.
async fn recover(cluster: &Cluster) {
    let recovered = async {
        while cluster.node(1).command(&["cluster", "recover", "--yes"]).0 != Some(0) {
            pause().await;
        }
    };
    in_time("a recovery", recovered).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_printed_advice_removes_two_lost_nodes_of_three() {
    let mut cluster = Cluster::start_with(&short_sessions());
    create(&cluster, "kept", "1,2,3").await;
    create(&cluster, "lost", "2,3").await;
    lose_the_majority(&mut cluster);
    recover(&cluster).await;

    let expected = [
        "cluster recreate-partitions --lost-nodes 2,3",
        "cluster remove-node 2",
        "cluster remove-node 2 --shrink",
        "cluster remove-node 3",
        "cluster remove-node 3 --shrink",
    ];
    assert_eq!(follow_the_status(&cluster).await, expected);
    assert_eq!(after_a_write(&cluster, "kept").await, ["before", "after"]);
    assert_eq!(after_a_write(&cluster, "lost").await, ["after"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unclean_election_prefers_a_stale_survivor_to_an_empty_replacement() {
    let mut cluster = Cluster::start_with(&short_sessions());
    create(&cluster, "stale", "2,1").await;
    let whole = |reported: &MetadataView| reported.in_sync(2);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["stale"], whole)
        .await;
    // Node 1 leaves the ISR. Then node 2, the partition's leader, loses its disk.
    cluster.kill(1);
    let alone = |reported: &MetadataView| reported.in_sync(1);
    cluster
        .until_metadata_agrees(&[2, 3], &["stale"], alone)
        .await;
    cluster.kill(2);
    cluster.empty(2);
    cluster.restart(1);
    cluster.restart(2);

    // The request goes to node 2, whose log is empty. The election therefore depends on node 1 reporting the state of
    // its own log.
    cluster.node(2).run("cluster elect-leaders --unclean", "");
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["stale"], whole)
        .await;
    assert_eq!(after_a_write(&cluster, "stale").await, ["before", "after"]);
}
