//! What containers and test harnesses need: `--dev`, the probe, topics at start, and advertised
//! listeners that change at run time. `tests/deploy` checks the packages themselves.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use chronik_client::{Client, IfMissing};
use chronik_testkit::{Addresses, Cluster, process};
use chronik_types::NodeId;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::node::{BINARY, Node, Reserved, data_dir, ended};

/// Runs `chronik health` with `CHRONIK_HTTP_LISTENER` set to `http`; returns the exit code and all output.
fn health(http: &str, flags: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(BINARY);
    command.arg("health").args(flags);
    let output = command.env("CHRONIK_HTTP_LISTENER", http).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

#[test]
fn a_development_node_prints_its_addresses_has_its_topics_and_leaves_no_data() {
    let dir = data_dir();
    let http = Reserved::new().unwrap();
    let address = http.address.to_string();
    let (code, text) = health(&address, &[]);
    assert_eq!(code, Some(1));
    assert!(text.contains("cannot reach the node"), "{text}");

    let mut command = process::supervised(BINARY);
    command.args([
        "start",
        "--dev",
        "--json",
        "--listen",
        "127.0.0.1:0",
        "--http",
        &address,
    ]);
    command.env("TMPDIR", dir.path());
    command.env("KAFKA_CREATE_TOPICS", "users:2:1:compact");
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().unwrap();
    let wildcard = format!(":{}", http.address.port());
    let (code, text) = health(&wildcard, &["--wait", "1m"]);
    assert!(code == Some(0) && text.starts_with("ready"), "{text}");
    // The only voter can never be restarted without an interruption.
    let (code, text) = health(&address, &["--can-restart", "--json"]);
    assert!(
        code == Some(1) && text.contains("\"healthy\":false"),
        "{text}"
    );

    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let summary: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    assert_eq!(summary["http"], format!("http://{address}"));
    assert!(Path::new(summary["data_dir"].as_str().unwrap()).starts_with(dir.path()));
    let describe = |target: [&str; 2]| {
        let mut command = Command::new(BINARY);
        command.args(["config", "describe", "--json"]).args(target);
        command.args(["-b", summary["kafka"][0].as_str().unwrap()]);
        let entries: Vec<Value> =
            serde_json::from_slice(&command.output().unwrap().stdout).unwrap();
        let pairs = entries
            .iter()
            .map(|e| format!("{}={}", e["name"], e["value"]));
        pairs.collect::<String>().replace('"', "")
    };
    assert!(describe(["--topic", "users"]).contains("cleanup.policy=compact"));
    assert!(describe(["--broker", "1"]).contains("group.initial.rebalance.delay.ms=0"));
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    assert_eq!(ended(&mut child), Some(0));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn every_node_advertises_an_address_that_was_corrected_at_run_time() {
    let dir = data_dir();
    let unreachable = Reserved::new().unwrap();
    let addresses = Addresses::loopback(1).unwrap();
    let own = addresses.kafka_of(2).to_owned();
    let mut cluster = Cluster::of_voters(addresses, Path::new(BINARY), dir.path());
    let wrong = unreachable.address.to_string();
    cluster.launcher_mut(2).args(["--advertise", &wrong]);
    cluster
        .launcher_mut(2)
        .args(["--create-topic", "t:1:3,later:1:4"]);
    cluster.start_all().unwrap();
    let first = Node(cluster.node(1).unwrap());
    let second = Node(cluster.node(2).unwrap());
    let log = second.log.lock().unwrap().join("\n");
    assert!(
        log.contains("\"startup_topic_postponed\" topic=\"later\""),
        "{log}"
    );

    let bootstrap = [first.kafka.clone()];
    let advertises = async |expected: &str| {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let client = Client::connect(&bootstrap).await.unwrap();
            let cluster = client.cluster();
            let broker = cluster.brokers.get(&NodeId::new(2));
            if broker.is_some_and(|broker| broker.addr == expected) {
                return client;
            }
            assert!(Instant::now() < deadline, "{cluster:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    advertises(&wrong).await;
    let set = [
        "config",
        "set",
        "--broker",
        "2",
        "advertised.listeners=SSL://a:1",
    ];
    let (code, text) = second.command(&set);
    assert!(
        code == Some(1) && text.contains("has no listener SSL"),
        "{text}"
    );
    second.run(
        &format!("config set --broker 2 advertised.listeners={own}"),
        "",
    );
    let client = advertises(&own).await;
    client.topic("t", IfMissing::Fail).await.unwrap();
    // Node 1 refuses to change a setting of node 2, so the command sends the request to node 2's advertised address.
    first.run("config unset --broker 2 advertised.listeners", "");
    advertises(&wrong).await;
}
