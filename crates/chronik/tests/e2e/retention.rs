//! Retention and DeleteRecords: which records are deleted, how `topic describe` announces a deletion, and how it is
//! logged.

use std::process::Command;

use chronik_client::{Client, Connection};
use chronik_protocol::Codec;
use chronik_types::{Offset, PartitionId};

use crate::node::{Node, data_dir};
use crate::wire::{batch, create_topic, delete_request, deleted, produce};

fn describe(node: &Node) -> serde_json::Value {
    let output = Command::new(env!("CARGO_BIN_EXE_chronik"))
        .args(["topic", "describe", "t", "--json", "--bootstrap"])
        .arg(&node.kafka)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let topics: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    topics[0]["partitions"][0].clone()
}

/// As in Kafka, an idle topic eventually becomes empty.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_empties_an_idle_topic_and_describe_announces_the_deletion() {
    let dir = data_dir();
    let file = dir.path().join("chronik.toml");
    std::fs::write(
        &file,
        "\"log.retention.check.interval.ms\" = 200\n\"chronik.trash.ms\" = 0\n",
    )
    .unwrap();
    let node = Node::start_with(
        &dir.path().join("data"),
        &["--config", file.to_str().unwrap()],
    );
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "t", &[("retention.ms", "3600000")]).await;
    let written = produce(&connection, "t", batch(Codec::None, b"value")).await;
    assert_eq!(written, Some((0, 0)));
    let partition = describe(&node);
    let next = &partition["next_deletion"];
    assert_eq!(next["up_to_offset"], 1, "{partition}");
    assert_eq!(next["bytes"], partition["size_bytes"]);
    assert!(next["due_ms"].as_i64().unwrap() > 3_600_000);
    assert_eq!(partition["compaction"], serde_json::Value::Null);

    let altered = Command::new(env!("CARGO_BIN_EXE_chronik"))
        .args([
            "topic",
            "alter",
            "t",
            "--config",
            "retention.ms=1",
            "--yes",
            "--bootstrap",
        ])
        .arg(&node.kafka)
        .status();
    assert!(altered.unwrap().success());
    node.wait_for_line("event=\"retention\"");
    let partition = describe(&node);
    assert_eq!(partition["start_offset"], 1, "{partition}");
    assert_eq!(partition["size_bytes"], 0);
}

#[tokio::test]
async fn delete_records_is_logged_once_in_one_line_with_the_client_and_the_topics() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    for topic in ["a", "b"] {
        create_topic(&connection, topic, &[]).await;
        for offset in 0..2 {
            let written = produce(&connection, topic, batch(Codec::None, b"value")).await;
            assert_eq!(written, Some((0, offset)));
        }
    }
    let request = delete_request(&[("a", 0), ("b", 0)], 30_000);
    // The second request has nothing to delete.
    for _ in 0..2 {
        let response = connection.call(&request, 2).await.unwrap();
        assert_eq!(deleted(&response), [(0, 1); 2]);
    }
    let client = Client::connect(std::slice::from_ref(&node.kafka)).await;
    let client = client.unwrap();
    let all = client.delete_records("b", PartitionId::new(0), None);
    assert_eq!(all.await.unwrap(), Offset::new(2));
    for expected in ["topics=\"a,b\" partitions=2", "topics=\"b\" partitions=1"] {
        let line = node.wait_for_line("event=\"records_deleted\"");
        let expected = format!("{expected} client=\"chronik\" peer=127.0.0.1:");
        assert!(line.contains(&expected), "{line}");
    }
}
