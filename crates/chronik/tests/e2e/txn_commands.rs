//! `chronik txn`, `consume --isolation-level` and `bench txn` against a node.

use std::path::Path;

use chronik_client::{
    GroupMetadata, NewTopic, ProducerRecord, TransactionErrorKind, TransactionOptions,
    TransactionalProducer,
};
use chronik_protocol::{BatchBuilder, Codec, ProducerStamp};
use chronik_types::{Offset, TRANSACTION_STATE};
use serde_json::json;

use crate::bench::{Ended, FIRST, Running, connect};
use crate::node::{Node, data_dir};

fn run(node: &Node, dir: &Path, words: &str) -> Ended {
    Running::start(dir, words, &["--bootstrap", &node.kafka]).wait()
}

#[track_caller]
fn assert_refused(ended: &Ended, code: i32, reason: &str) {
    assert!(
        ended.code == Some(code) && ended.stderr.contains(reason),
        "{ended:#?}"
    );
}

/// Consumes `orders` to its end with these options, and returns the concatenated values.
fn consume(node: &Node, dir: &Path, options: &str) -> String {
    let ended = run(node, dir, &format!("consume orders --format %v {options}"));
    assert_eq!(ended.code, Some(0), "{ended:#?}");
    ended.stdout.replace('\n', "")
}

/// Creates `orders`, and a producer with the transactional id `app`.
async fn producer(node: &Node) -> TransactionalProducer {
    let client = connect(node).await;
    let topic = NewTopic {
        name: "orders".to_owned(),
        partitions: Some(1),
        ..NewTopic::default()
    };
    client.create_topic(&topic).await.unwrap();
    let producer = TransactionalProducer::init(client, "app", TransactionOptions::default());
    producer.await.unwrap()
}

async fn write(producer: &mut TransactionalProducer, value: &'static str) {
    let record = ProducerRecord {
        timestamp: chronik_verify::content::now(),
        value: Some(value.into()),
        ..ProducerRecord::default()
    };
    let delivery = producer.send("orders", FIRST, record).await.unwrap();
    delivery.await.unwrap();
}

const COMMITTED: &str = "--from-beginning --isolation-level read_committed";

#[tokio::test]
async fn an_operator_finds_the_transaction_that_holds_consumers_back_and_aborts_it() {
    let data = data_dir();
    let dir = data_dir();
    let node = Node::start(data.path());
    let dir = dir.path();
    let mut producer = producer(&node).await;
    write(&mut producer, "a").await;
    let offsets = [(("orders".to_owned(), FIRST), Offset::new(1))].into();
    producer
        .send_offsets(&GroupMetadata::standalone("g"), &offsets)
        .await
        .unwrap();
    producer.commit().await.unwrap();
    assert_eq!(
        connect(&node)
            .await
            .stable_group_offsets("g")
            .await
            .unwrap(),
        offsets
    );
    write(&mut producer, "b").await;
    producer.abort().await.unwrap();
    write(&mut producer, "c").await;
    assert_eq!(consume(&node, dir, COMMITTED), "a");
    assert_eq!(
        consume(
            &node,
            dir,
            "--from-beginning --isolation-level read_uncommitted"
        ),
        "abc"
    );
    // Offset 5 lies between the last stable offset and the high watermark, where a `read_committed` consumer cannot
    // read yet.
    assert_eq!(
        consume(&node, dir, "--offset 5 --isolation-level read_committed"),
        ""
    );

    let id = producer.identity().id.get();
    let listed = run(&node, dir, "txn list --state ongoing --json").json(0);
    assert_eq!(
        (&listed[0]["transactional_id"], &listed[0]["producer_id"]),
        (&json!("app"), &json!(id))
    );
    assert_eq!(
        run(&node, dir, "txn list --older-than 1h --json").json(0),
        json!([])
    );
    let described = run(&node, dir, "txn describe app --json").json(0);
    assert_eq!(
        [&listed[0]["coordinator_id"], &described["coordinator_id"]],
        [1, 1]
    );
    assert_eq!(
        described["partitions"],
        json!([{"topic": "orders", "partition": 0, "start_offset": 4}])
    );
    let status = run(&node, dir, "cluster status --json").json(0);
    let open = &status["open_transactions"][0];
    assert_eq!(
        json!([
            open["producer_id"],
            open["transactional_id"],
            open["holds_last_stable_offset"],
            open["hanging"]
        ]),
        json!([id, "app", true, false])
    );

    for (words, code, reason) in [
        (
            "--topic orders --partition 0 --start-offset 4 --yes",
            1,
            "`chronik txn abort app`",
        ),
        (
            "--topic orders --partition 0 --start-offset 2 --yes",
            1,
            "no open transaction starts at offset 2",
        ),
        ("--topic orders --yes", 2, "--start-offset"),
        ("other --yes", 1, "transactional id other does not exist"),
        ("app", 2, "pass --yes"),
    ] {
        assert_refused(
            &run(&node, dir, &format!("txn abort {words}")),
            code,
            reason,
        );
    }
    run(&node, dir, "txn abort app --yes --json").json(0);
    assert_eq!(
        producer.commit().await.unwrap_err().kind,
        TransactionErrorKind::Fenced
    );
    assert_refused(
        &run(&node, dir, "txn abort app --yes"),
        1,
        "has no open transaction",
    );
    let found = run(&node, dir, "txn find-hanging --all --json").json(0);
    assert_eq!(found, json!({"transactions": [], "unchecked": []}));
    // The log now ends with a transaction marker.
    assert_eq!(consume(&node, dir, COMMITTED), "a");
    assert_eq!(
        consume(
            &node,
            dir,
            "--from-beginning --isolation-level read_uncommitted"
        ),
        "abc"
    );
}

const ABORT_FIRST: &str = "txn abort --topic orders --partition 0 --start-offset 0";

/// Deletes the files and directories in `dir` whose names contain `part`.
fn remove(dir: &Path, part: &str) {
    let entries = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().contains(part)) {
        match entry.path() {
            path if path.is_dir() => std::fs::remove_dir_all(path).unwrap(),
            path => std::fs::remove_file(path).unwrap(),
        }
    }
}

#[tokio::test]
async fn no_marker_is_written_while_the_log_of_a_coordinator_is_offline() {
    let data = data_dir();
    let dir = data_dir();
    let node = Node::start(data.path());
    let dir = dir.path();
    write(&mut producer(&node).await, "a").await;
    assert_eq!(node.terminate(), Some(0));
    remove(data.path(), TRANSACTION_STATE);
    let node = Node::start(data.path());
    let refused = run(&node, dir, &format!("{ABORT_FIRST} --yes"));
    assert_refused(&refused, 1, "orders-0 could not be checked");
    let found = run(&node, dir, "txn find-hanging --topic orders --json").json(1);
    assert_eq!(
        found,
        json!({"transactions": [], "unchecked": [{"topic": "orders", "partition": 0}]})
    );
}

#[tokio::test]
async fn a_transaction_that_no_coordinator_has_is_found_and_aborted() {
    let data = data_dir();
    let dir = data_dir();
    let node = Node::start(data.path());
    let dir = dir.path();
    write(&mut producer(&node).await, "lost").await;
    assert_eq!(node.terminate(), Some(0));
    // Replaces the log with the same batch under a producer id that was never assigned.
    let stamp = ProducerStamp {
        producer_id: 777_777,
        producer_epoch: 0,
        base_sequence: 0,
    };
    let mut batch = BatchBuilder::new(Codec::None)
        .leader_epoch(0)
        .producer(stamp)
        .transactional();
    batch
        .push(
            chronik_verify::content::now().as_millis(),
            None,
            Some(b"lost"),
            &[],
        )
        .unwrap();
    let log = data.path().join("orders-0");
    std::fs::write(log.join("00000000000000000000.log"), batch.build().unwrap()).unwrap();
    remove(&log, ".snapshot");
    let node = Node::start(data.path());
    let client = connect(&node).await;
    let next = TransactionalProducer::init(client, "next", TransactionOptions::default());
    let mut next = next.await.unwrap();
    write(&mut next, "b").await;
    next.commit().await.unwrap();
    assert_eq!(consume(&node, dir, COMMITTED), "");

    let status = run(&node, dir, "cluster status");
    assert_refused(
        &status,
        1,
        "blocks read_committed consumers of orders-0 at offset 0",
    );
    assert_refused(&run(&node, dir, "txn find-hanging"), 1, ABORT_FIRST);
    let empty = data_dir();
    let (code, plan) =
        Node::start(empty.path()).command(&["migrate", "plan", "--from", &node.kafka]);
    let blocker = "abort`: --topic orders --partition 0 --start-offset 0";
    assert!(code == Some(1) && plan.contains(blocker), "{plan}");
    assert_refused(
        &run(&node, dir, ABORT_FIRST),
        2,
        "no transactional id has this producer id",
    );
    let aborted = run(&node, dir, &format!("{ABORT_FIRST} --yes --json")).json(0);
    assert_eq!(aborted["hanging"], true);
    let options = format!("{COMMITTED} --count 1 --timeout 60s");
    assert_eq!(consume(&node, dir, &options), "b");
    assert_eq!(run(&node, dir, "txn find-hanging").code, Some(0));
}

#[test]
fn the_benchmark_reads_back_exactly_the_committed_records_in_both_protocols() {
    let data = data_dir();
    let dir = data_dir();
    let node = Node::start(data.path());
    for protocol in [1, 2] {
        let words = format!(
            "bench txn --protocol {protocol} --producers 2 --partitions 3 --transaction-partitions 3 \
             --abort-percent 25 --records 160 --warmup 0 --json"
        );
        let report = run(&node, dir.path(), &words).json(0);
        let counted = &report["transactions"];
        assert_eq!(
            json!([
                counted["protocol"],
                counted["committed"],
                counted["aborted"],
                counted["aborted_records_read"]
            ]),
            json!([protocol, 12, 4, 0])
        );
        assert!(counted["commit_latency_ms"]["p99"].as_f64().unwrap() > 0.0);
        let read_back = &report["read_back"];
        assert_eq!(
            json!([read_back["acknowledged"], read_back["read"]]),
            json!([120, 120])
        );
    }
}
