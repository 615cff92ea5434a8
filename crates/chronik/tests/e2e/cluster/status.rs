//! A cluster's health, as its nodes report it and as `chronik cluster status` shows it.

use std::collections::BTreeSet;
use std::process::{Command, Output};
use std::time::Instant;

use chronik_client::{Client, Connection, IfMissing, NewTopic};
use chronik_protocol::Codec;
use chronik_testkit::finding_texts;
use serde_json::Value;

use super::{Cluster, DEADLINE};
use crate::filesystem::{Filesystem, MIB, SMALL_FILES};
use crate::node::{Log, Node, data_dir};
use crate::wire::{batch, produce};

/// Runs `chronik cluster`.
pub(super) fn chronik(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chronik"));
    command.arg("cluster").args(args).output().unwrap()
}

pub(super) fn status(bootstrap: &str, more: &[&str]) -> Output {
    chronik(&[&["status", "--bootstrap", bootstrap], more].concat())
}

pub(super) fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap()
}

pub(super) fn said(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

async fn create(bootstrap: &str, name: &str, replicas: i16) {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(3),
        replication_factor: Some(replicas),
        configs: Vec::new(),
    };
    let client = Client::connect(&[bootstrap.to_owned()]).await.unwrap();
    client.create_topic(&topic).await.unwrap();
}

#[tokio::test]
async fn a_lone_node_is_a_healthy_cluster() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    create(&node.kafka, "t", 1).await;
    let output = status(&node.kafka, &[]);
    let text = said(&output.stdout);
    assert!(output.status.success(), "{text}{}", said(&output.stderr));
    assert!(text.contains(": healthy\n"), "{text}");
    assert!(text.contains("topics: 1, partitions: 3\n"), "{text}");
    assert!(
        !text.contains("problem") && !text.contains("note"),
        "{text}"
    );
    let reported = json(&status(&node.kafka, &["--json"]));
    assert_eq!(reported["nodes"][0]["role"], "controller");
    assert_eq!(reported["nodes"][0]["metadata_behind"], 0);

    assert!(node.get("/readyz").contains("\r\nready, metadata index "));
    for (name, value) in [
        ("chronik_metadata_behind", 0.0),
        ("chronik_partitions_led", 3.0),
        ("chronik_partitions_under_replicated", 0.0),
        ("chronik_active_controller", 1.0),
    ] {
        assert_eq!(node.metric(name), value, "{name}");
    }

    let elect = |more: &[&str]| {
        let output = chronik(&[&["elect-leaders", "--bootstrap", &node.kafka], more].concat());
        (
            output.status.code(),
            said(&output.stdout) + &said(&output.stderr),
        )
    };
    assert_eq!(
        elect(&[]),
        (Some(0), "no partition needs an election\n".to_owned())
    );
    let (code, text) = elect(&["--topic", "t", "--partition", "1", "--unclean"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(
        text.ends_with("t              1       1  not needed\n"),
        "{text}"
    );
    let (code, text) = elect(&["--topic", "t", "--partition", "3"]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("1 of 1 elections failed"), "{text}");

    let address = node.kafka.clone();
    node.kill();
    let output = status(&address, &["--wait-healthy", "300ms"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(said(&output.stderr).contains("connection refused by"));
}

/// Polls the status until `wanted` accepts it.
fn until(what: &str, bootstrap: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let started = Instant::now();
    loop {
        let output = status(bootstrap, &["--json"]);
        let reported = json(&output);
        if wanted(&reported) {
            let code = if reported["healthy"] == true { 0 } else { 1 };
            assert_eq!(output.status.code(), Some(code), "{reported}");
            return reported;
        }
        assert!(started.elapsed() < DEADLINE, "{what}: {reported:#}");
    }
}

#[tokio::test]
async fn a_leader_whose_disk_is_full_makes_the_cluster_unhealthy() {
    let Some(disk) = Filesystem::new("the status of a full disk") else {
        return;
    };
    let file = disk.path().with_file_name("chronik.toml");
    let reserve = format!("\"chronik.disk.reserve.bytes\" = {}\n", 16 * MIB);
    std::fs::write(&file, SMALL_FILES.to_owned() + &reserve).unwrap();
    let node = Node::start_with(&disk.data(), &["--config", file.to_str().unwrap()]);
    create(&node.kafka, "t", 1).await;
    let healthy = |wanted: bool| move |reported: &Value| reported["healthy"] == wanted;
    until("the disk has free space", &node.kafka, healthy(true));
    disk.fill_but(12 * MIB);
    let reported = until("the disk is full", &node.kafka, healthy(false));
    assert_eq!(reported["nodes"][0]["disk_usable_bytes"], 0, "{reported:#}");
    let partitions = reported["unhealthy_partitions"].as_array().unwrap();
    assert_eq!(partitions.len(), 3, "{reported:#}");
    assert_eq!(partitions[0]["state"], "read-only", "{reported:#}");
    disk.free();
    until("the disk has free space again", &node.kafka, healthy(true));
}

#[tokio::test]
async fn a_damaged_log_without_another_replica_is_logged_and_shown_in_the_status() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    create(&node.kafka, "t", 1).await;
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let written = produce(&connection, "t", batch(Codec::None, b"a record")).await;
    assert_eq!(written, Some((0, 0)));
    drop(connection);
    assert_eq!(node.terminate(), Some(0));
    std::fs::write(dir.path().join("t-0/00000000000000000000.log"), b"").unwrap();

    let node = Node::start(dir.path());
    let log = node.log.lock().unwrap().clone();
    let is_unclean_leader = |line: &&String| line.contains("event=\"unclean_leader\"");
    let reported: Vec<_> = log.iter().filter(is_unclean_leader).collect();
    let is_first = reported.len() == 1 && reported[0].contains("partition=t-0 ");
    assert!(is_first, "{log:#?}");
    let reported = json(&status(&node.kafka, &["--json"]));
    assert_eq!(reported["healthy"], false, "{reported:#}");
    let partitions = reported["unhealthy_partitions"].as_array().unwrap();
    assert_eq!(partitions.len(), 1, "{reported:#}");
    assert_eq!(partitions[0]["state"], "offline", "{reported:#}");
    let missing = &partitions[0]["missing"][0];
    assert_eq!(missing["why"], "cannot use its log", "{reported:#}");
}

#[tokio::test]
async fn s03_any_node_tells_of_the_quorum_and_a_status_says_what_is_wrong() {
    let mut cluster = Cluster::start();
    let all = [1, 2, 3].map(|id| cluster.address(id)).join(",");
    create(&cluster.address(1), "copied", 3).await;
    create(&cluster.address(1), "single", 1).await;

    let output = status(&all, &["--json", "--wait-healthy", "60s"]);
    let reported = json(&output);
    assert!(output.status.success(), "{reported:#}");
    let roles = (0..3).map(|at| reported["nodes"][at]["role"].as_str().unwrap());
    let mut roles: Vec<_> = roles.collect();
    roles.sort_unstable();
    assert_eq!(roles, ["controller", "voter", "voter"], "{reported:#}");
    let notes = finding_texts(&reported, "note").to_string();
    let is_named = notes.contains("replication factor 1") && notes.contains(": single");
    assert!(is_named, "{reported:#}");
    let leader = cluster.client(1).await.describe_quorum().await;
    let leader = leader.unwrap().leader;
    for id in 1..=3 {
        let reported = cluster.client(id).await.describe_quorum().await.unwrap();
        assert_eq!(reported.leader, leader, "{reported:?}");
        let voters = reported.replicas.iter().filter(|replica| replica.voter);
        let directories: BTreeSet<_> = voters.map(|voter| voter.directory.unwrap()).collect();
        assert_eq!(directories.len(), 3, "{reported:?}");
        let page = cluster.node(id).get("/readyz");
        assert!(
            page.contains(", last contact with the controller "),
            "{page}"
        );
    }

    // Kills a node other than the controller.
    let leader = usize::try_from(leader.get()).unwrap();
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    let gone = others[0];
    cluster.kill(gone);
    let named = |reported: &Value| {
        let partitions = reported["unhealthy_partitions"].as_array().unwrap();
        let is_missed = |partition: &Value| {
            partition["topic"] == "copied" && partition["missing"][0]["node"] == gone
        };
        let problems = finding_texts(reported, "problem").to_string();
        problems.contains(&format!("node {gone} is fenced"))
            && partitions.iter().filter(|p| is_missed(p)).count() == 3
    };
    until(
        "the node that is gone is named at each partition",
        &all,
        named,
    );

    // The node rejoins, but leads again only after an election is requested.
    cluster.restart(gone);
    until("all are in sync again", &all, |reported| {
        reported["healthy"] == true
    });
    let elected = chronik(&["elect-leaders", "--topic", "copied", "--bootstrap", &all]);
    let text = said(&elected.stdout);
    assert!(elected.status.success(), "{text}{}", said(&elected.stderr));
    assert!(text.contains(" elected"), "{text}");
    let topic = cluster
        .client(leader)
        .await
        .topic("copied", IfMissing::Fail)
        .await;
    for partition in topic.unwrap().partitions.values() {
        assert_eq!(partition.leader, partition.replicas.first().copied());
    }

    // One voter of three cannot elect a quorum leader, and the status says so.
    cluster.kill(gone);
    cluster.kill(leader);
    let leaderless = |reported: &Value| {
        let problems = finding_texts(reported, "problem").to_string();
        problems.contains("the metadata quorum has no reachable leader")
    };
    let last = cluster.address(others[1]);
    let reported = until("the last node reports no quorum leader", &last, leaderless);
    assert_eq!(reported["metadata"], Value::Null);
    // The killed controller is not fenced, because no controller remains to fence it.
    assert_eq!(
        reported["nodes"][leader - 1]["state"],
        "no answer",
        "{reported:#}"
    );
}

#[tokio::test]
async fn the_status_reports_a_node_that_has_formed_a_cluster_of_its_own() {
    let mut cluster = Cluster::start();
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.data_dir(3)).unwrap();
    let address = cluster.address(3);
    let data = cluster.data_dir(3);
    let internal = cluster.internal[2].clone();
    let itself = format!("3@{internal}");
    // Without `--internal-listen`, a single node would not listen for other nodes.
    let alone = ["--voters", &itself, "--internal-listen", &internal];
    let mut apart = cluster.process(3, &address, &data, &alone);
    cluster.nodes.logs.push((3, Log::clone(&apart.log)));
    apart.until_ready();
    let reported = "node 3 is in another cluster";

    // The problem is reported regardless of which cluster the first bootstrap address belongs to.
    for [first, second] in [[1, 3], [3, 1]] {
        let both = [first, second].map(|id| cluster.address(id)).join(",");
        let other = match first {
            1 => reported.to_owned(),
            _ => format!("{} is in another cluster", cluster.address(second)),
        };
        until("both clusters are reported", &both, |reported| {
            reported["healthy"] == false
                && finding_texts(reported, "problem")
                    .to_string()
                    .contains(&other)
        });
    }
    // The status reports that fewer nodes have registered than `--nodes` expects.
    let output = status(&address, &["--nodes", "3"]);
    let text = said(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("1 of 3 nodes have registered"), "{text}");

    let refused = "event=\"peer_refused\"";
    tokio::select! {
        () = cluster.until_logged(1, refused) => {}
        () = cluster.until_logged(2, refused) => {}
    }
    let events: &[(&str, &[usize])] = &[("stranger_refused", &[3])];
    let allowed = &["peer_refused", "broker_fenced"];
    cluster.assert_events(events, allowed).await;
}

/// The test removes the quorum to hold the restarted node in one startup stage. With a quorum, that stage would be too
/// short to observe, unless the node had many partitions.
#[test]
fn a_restarted_node_is_not_ready_although_the_metadata_lists_it_as_active() {
    let mut cluster = Cluster::start();
    let all = cluster.kafka.join(",");
    assert!(status(&all, &["--wait-healthy", "60s"]).status.success());
    // Append further metadata entries, because a restarted node may not know that the last entries of its log were
    // committed.
    for name in ["a", "b", "c"] {
        cluster.node(1).run(&format!("topic create {name}"), "");
    }
    // Nodes 2 and 3 are paused before either is killed, so that neither is fenced.
    let nodes = [2, 3].map(|id| cluster.take(id));
    for node in &nodes {
        node.pause().unwrap();
    }
    nodes.into_iter().for_each(Node::kill);
    cluster.kill(1);
    cluster.launch(1);
    cluster.node(1).wait_for_line("listening for Kafka clients");
    let problems =
        finding_texts(&json(&status(&cluster.address(1), &["--json"])), "problem").to_string();
    assert!(problems.contains("node 1 is not ready ("), "{problems}");
}

#[test]
fn a_slow_start_logs_its_stage_and_progress() {
    let mut cluster = Cluster::new();
    cluster.launch(1);
    let line = cluster.node(1).wait_for_line("event=\"start_progress\"");
    assert!(line.contains("still starting; "), "{line}");
    assert!(line.contains(" logs_done=0 logs_total=0"), "{line}");
}
