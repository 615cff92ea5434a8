//! `chronik verify` passes when a broker crashes and recovers, and detects records that a broker has lost.

use std::path::Path;
use std::process::Command;

use chronik_testkit::Launcher;
use serde_json::json;

use crate::bench::{Running, connect, temporary_topics, wait_for_offset};
use crate::node::{BINARY, Node, Reserved, data_dir};

/// The duration is long because the tests end the run with SIGINT.
const VERIFY: &str = "verify --duration 10m --partitions 2 --json";

fn start(address: &Reserved, data: &Path) -> Node {
    let mut launcher = Launcher::new(BINARY, data);
    launcher.listen(address.address);
    launcher.setting("group.initial.rebalance.delay.ms", "0");
    launcher.setting("offsets.topic.num.partitions", "1");
    launcher.setting("transaction.state.log.num.partitions", "1");
    Node(launcher.start().unwrap())
}

#[tokio::test]
async fn verify_passes_when_a_broker_is_killed_and_keeps_its_data() {
    let data = data_dir();
    let dir = data_dir();
    let address = Reserved::new().unwrap();
    let node = start(&address, data.path());
    let client = connect(&node).await;
    let running = Running::start(
        dir.path(),
        VERIFY,
        &["--bootstrap", &node.kafka, "--history", "history"],
    );
    wait_for_offset(&client, 30).await;
    node.kill();
    let _node = start(&address, data.path());
    let (_, end) = wait_for_offset(&client, 0).await;
    wait_for_offset(&client, end + 10).await;
    running.interrupt();

    let verdict = running.wait().json(0);
    assert_eq!(
        (&verdict["verdict"], &verdict["anomalies"]),
        (&json!("passed"), &json!([]))
    );
    let count = |name: &str| verdict["operations"][name].as_u64().unwrap();
    assert!(
        count("read") >= 3 * count("acknowledged"),
        "two groups and the final read: {verdict}"
    );
    assert!(
        count("commits") > 0 && count("assignments") >= 2,
        "{verdict}"
    );
    let history = std::fs::read_to_string(dir.path().join("history")).unwrap();
    assert!(history.lines().count() as u64 > count("read"));
    assert_eq!(temporary_topics(&client).await, [""; 0]);
    assert_eq!(client.list_groups().await.unwrap(), []);
}

#[tokio::test]
async fn verify_finds_the_acknowledged_tail_that_a_broker_lost() {
    let data = data_dir();
    let dir = data_dir();
    let address = Reserved::new().unwrap();
    let current = data.path().join("current");
    let earlier = data.path().join("earlier");
    let node = start(&address, &current);
    let client = connect(&node).await;
    let running = Running::start(
        dir.path(),
        VERIFY,
        &["--bootstrap", &node.kafka, "--groups", "0"],
    );
    wait_for_offset(&client, 10).await;
    // Copy the data directory. Restarting from this copy later simulates a power cut on a node that synced nothing
    // after this point.
    node.kill();
    let copied = Command::new("cp")
        .arg("-a")
        .args([&current, &earlier])
        .status();
    assert!(copied.unwrap().success());
    let node = start(&address, &current);
    let (_, kept) = wait_for_offset(&client, 0).await;
    let (_, end) = wait_for_offset(&client, kept + 30).await;
    wait_for_offset(&client, end + 30).await;
    node.kill();
    let _node = start(&address, &earlier);
    running.interrupt();

    let ended = running.wait();
    let verdict = ended.json(1);
    assert_eq!(verdict["verdict"], "violated");
    let lost = &verdict["anomalies"][0];
    assert_eq!(lost["name"], "lost write", "{verdict}");
    let send = &lost["evidence"][0];
    assert_eq!(
        (&send["op"], &send["outcome"]),
        (&json!("produce"), &json!("ok"))
    );
    assert!(
        ended.stderr.contains("anomalies found: lost write"),
        "{ended:#?}"
    );
}

#[tokio::test]
async fn verify_passes_with_the_consumer_protocol_and_a_share_group_when_a_broker_is_killed() {
    let data = data_dir();
    let dir = data_dir();
    let address = Reserved::new().unwrap();
    let node = start(&address, data.path());
    let client = connect(&node).await;
    let command =
        format!("{VERIFY} --group-protocol consumer --groups 1 --share-groups 1 --share-order key");
    let running = Running::start(dir.path(), &command, &["--bootstrap", &node.kafka]);
    wait_for_offset(&client, 100).await;
    node.kill();
    let _node = start(&address, data.path());
    let (_, end) = wait_for_offset(&client, 0).await;
    wait_for_offset(&client, end + 10).await;
    running.interrupt();

    let verdict = running.wait().json(0);
    assert_eq!(verdict["verdict"], "passed", "{verdict}");
    let count = |name: &str| verdict["operations"][name].as_u64().unwrap();
    assert!(count("read") >= 3 * count("acknowledged"), "{verdict}");
    assert!(
        count("assignments") >= 2 && count("accepted") > 0,
        "{verdict}"
    );
    assert_eq!(client.list_groups().await.unwrap(), []);
}

#[tokio::test]
async fn verify_passes_with_transactions_when_a_broker_is_killed() {
    let data = data_dir();
    let dir = data_dir();
    let address = Reserved::new().unwrap();
    let node = start(&address, data.path());
    let client = connect(&node).await;
    let options = [
        "--bootstrap",
        &node.kafka,
        "--transactions",
        "--groups",
        "1",
    ];
    let running = Running::start(dir.path(), VERIFY, &options);
    wait_for_offset(&client, 30).await;
    node.kill();
    let _node = start(&address, data.path());
    let (_, end) = wait_for_offset(&client, 0).await;
    wait_for_offset(&client, end + 10).await;
    running.interrupt();

    let verdict = running.wait().json(0);
    assert_eq!(verdict["verdict"], "passed", "{verdict}");
    let committed = &verdict["operations"]["transactions"]["committed"];
    assert!(committed.as_u64() > Some(2), "{verdict}");
    assert_eq!(temporary_topics(&client).await, [""; 0]);
    assert_eq!(client.list_groups().await.unwrap(), []);
}
