//! The trash on one node: what comes back, what a script must confirm, and when the trash gives way.
//!
//! The client test `undo.under_running_clients` covers the main path, with three nodes and real clients.

use std::time::Duration;

use chronik_client::Connection;
use chronik_protocol::Codec;
use chronik_testkit::Launcher;
use chronik_types::TransactionVersion;
use serde_json::Value;

use crate::backup::tiering::{TIERED, until_evicted};
use crate::backup::{files, start_backed_up, until};
use crate::bench::connect;
use crate::faketime::Faketime;
use crate::filesystem::{Filesystem, MIB};
use crate::node::{BINARY, Node, data_dir};
use crate::transactions::{Topic, producer};
use crate::wire::{batch, create_topic, produce, recent};

/// Waits until retention has removed all records. It reads them only afterwards, because a consumer fails if the
/// records are removed while it starts.
pub(crate) fn until_empty(node: &Node, topic: &str) {
    until("the records are gone", || {
        let described = node.run(&format!("topic describe {topic} --json"), "");
        let described: serde_json::Value = serde_json::from_str(&described).unwrap();
        let mut partitions = described[0]["partitions"].as_array().unwrap().iter();
        partitions.all(|partition| partition["start_offset"] == partition["end_offset"])
    });
    assert_eq!(records(node, topic), "");
}

fn records(node: &Node, topic: &str) -> String {
    node.run(
        &format!("consume {topic} --from-beginning --exit-at-end"),
        "",
    )
}

fn json(node: &Node, line: &str) -> Value {
    serde_json::from_str(&node.run(&format!("{line} --json"), "")).unwrap()
}

/// The names in the trash, the newest first.
fn kept(node: &Node) -> Vec<String> {
    let list = json(node, "undo");
    let changes = list["changes"].as_array().unwrap().iter();
    changes
        .map(|change| change["name"].as_str().unwrap().to_owned())
        .collect()
}

/// What the group would read next. It commits that.
fn read_as_group(node: &Node, limit: &str) -> String {
    node.run(
        &format!("consume orders -g billing --commit --from-beginning {limit}"),
        "",
    )
}

/// A node whose topic `orders` has `a` to `c`, of which the group `billing` has read `a`.
fn shop(node: Node) -> Node {
    node.run(
        "topic create orders --partitions 1 --config max.message.bytes=5000",
        "",
    );
    node.run("produce orders", "a\nb\nc\n");
    assert_eq!(read_as_group(&node, "-n 1"), "a\n");
    node
}

#[track_caller]
fn assert_needs_yes(node: &Node, line: &str, cause: &str) {
    let (code, text) = node.command(&line.split(' ').collect::<Vec<_>>());
    assert!(
        code != Some(0) && text.contains(cause) && text.contains("--yes"),
        "{line}: {text}"
    );
}

#[test]
fn a_deleted_topic_survives_a_crash_and_comes_back_with_its_settings_and_groups() {
    let dir = data_dir();
    let node = shop(Node::start(dir.path()));
    node.run("topic delete orders", "");
    assert!(!node.run("topic list", "").contains("orders"));
    assert!(!node.run("group list", "").contains("orders"));
    node.kill();

    let node = Node::start(dir.path());
    assert_eq!(json(&node, "undo")["changes"][0]["user"], "User:ANONYMOUS");
    node.run("undo topic orders", "");
    assert!(
        node.run("topic describe orders", "")
            .contains("max.message.bytes")
    );
    node.run("produce orders", "d\n");
    assert_eq!(read_as_group(&node, "--exit-at-end"), "b\nc\nd\n");
    assert_eq!(node.run("undo", ""), "nothing to undo\n");
}

#[test]
fn the_records_of_a_newer_topic_follow_the_old_ones_also_after_a_restart() {
    let dir = data_dir();
    let node = shop(Node::start(dir.path()));
    read_as_group(&node, "--exit-at-end");
    node.run("topic delete orders", "");
    node.run("topic create orders --partitions 1", "");
    node.run("produce orders", "d\ne\n");
    assert_eq!(read_as_group(&node, "-n 1"), "d\n");
    let (code, text) = node.command(&["undo", "topic", "orders"]);
    assert!(
        code == Some(0) && text.contains("3 in partition 0"),
        "{text}"
    );
    node.kill();

    let node = Node::start(dir.path());
    assert_eq!(records(&node, "orders"), "a\nb\nc\nd\ne\n");
    assert_eq!(read_as_group(&node, "--exit-at-end"), "e\n");
    assert!(kept(&node).is_empty());
}

#[tokio::test]
async fn a_transaction_that_was_open_at_the_deletion_ends_in_the_trash() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let client = connect(&node).await;
    let topic = Topic::create(&client, "paid", 1).await;
    let mut producer = producer(&client, "1", TransactionVersion::V2).await;
    topic.write(&mut producer, "first").await;
    producer.commit().await.unwrap();
    topic.write(&mut producer, "open").await;
    node.run("topic delete paid", "");
    producer.abort().await.unwrap();
    node.run("undo topic paid", "");
    node.run("produce paid", "last\n");
    let line = "consume paid --from-beginning -n 2 --isolation-level read_committed";
    assert_eq!(node.run(line, ""), "first\nlast\n");
}

#[test]
fn a_trim_and_a_short_retention_are_undone_in_place() {
    let dir = data_dir();
    let checks = ["--set", "log.retention.check.interval.ms=100"];
    let node = shop(Node::start_with(dir.path(), &checks));
    node.run("topic trim orders --all", "");
    assert_eq!(records(&node, "orders"), "");
    node.run("undo topic orders", "");
    assert_eq!(records(&node, "orders"), "a\nb\nc\n");

    let alter = "topic alter orders --config retention.ms=7";
    assert_needs_yes(&node, alter, "retention.ms is in milliseconds");
    node.run(&format!("{alter} --yes"), "");
    until_empty(&node, "orders");
    node.kill();
    let node = Node::start_with(dir.path(), &checks);
    assert_eq!(records(&node, "orders"), "");
    node.run("undo topic orders", "");
    assert!(
        !node
            .run("topic describe orders", "")
            .contains("retention.ms")
    );
    assert_eq!(records(&node, "orders"), "a\nb\nc\n");
}

#[test]
fn an_offset_reset_and_a_deleted_group_are_events_and_can_be_undone() {
    let dir = data_dir();
    let node = shop(Node::start(dir.path()));
    node.run(
        "group reset-offsets billing --all-topics --to latest --execute",
        "",
    );
    let event = node.find_line("offsets_reset");
    assert!(
        event.contains("User:ANONYMOUS") && event.contains("orders-0"),
        "{event}"
    );
    node.run("undo group billing", "");
    assert_eq!(read_as_group(&node, "-n 1"), "b\n");
    node.run("group delete billing", "");
    node.run("undo group billing", "");
    assert_eq!(read_as_group(&node, "--exit-at-end"), "c\n");
}

#[test]
fn a_reset_to_an_earlier_entrys_offsets_and_a_first_commit_are_undone_too() {
    let dir = data_dir();
    let node = shop(Node::start(dir.path()));
    node.run("topic alter orders --partitions 2", "");
    node.run("produce orders --partition 1", "x\n");
    for target in ["orders:0 --to latest", "orders:0 --to 1"] {
        node.run(
            &format!("group reset-offsets billing --execute --topic {target}"),
            "",
        );
    }
    assert_eq!(kept(&node), ["billing"; 2]);
    node.run(
        "group reset-offsets billing --execute --topic orders --to latest",
        "",
    );
    for _ in 0..2 {
        node.run("undo group billing", "");
    }
    assert_eq!(kept(&node), ["billing"]);
    assert_eq!(read_as_group(&node, "--exit-at-end"), "x\n");
}

#[test]
fn an_undo_neither_shortens_a_retention_nor_compacts_newer_records_unasked() {
    let dir = data_dir();
    let node = shop(Node::start_with(
        dir.path(),
        &["--set", "log.retention.check.interval.ms=100"],
    ));
    node.run("topic alter orders --config retention.ms=1 --yes", "");
    until_empty(&node, "orders");
    node.run("topic alter orders --config retention.ms=-1", "");
    node.run("undo topic orders", "");
    assert!(
        node.run("topic describe orders", "")
            .contains("retention.ms")
    );
    assert_eq!(records(&node, "orders"), "a\nb\nc\n");

    node.run("topic create keys --config cleanup.policy=compact", "");
    node.run("produce keys --key k", "v\n");
    node.run("topic delete keys", "");
    node.run("topic create keys", "");
    assert_needs_yes(&node, "undo topic keys", "none without a key");
    let id = json(&node, "undo")["changes"][0]["id"].take();
    let (_, text) = node.command(&[
        "topic",
        "create",
        &format!("x.deleted.{}", id.as_str().unwrap()),
    ]);
    assert!(text.contains("reserved"), "{text}");
}

#[test]
fn a_script_must_confirm_a_final_loss_and_the_data_leaves_the_disk() {
    let dir = data_dir();
    let node = shop(Node::start(dir.path()));
    node.run(
        "topic create keys --partitions 1 --config cleanup.policy=compact",
        "",
    );
    node.run("produce keys --key k", "v\n");
    assert_needs_yes(&node, "topic alter keys --partitions 2", "its keys move");
    assert_needs_yes(
        &node,
        "topic delete orders --permanently",
        "cannot be undone",
    );
    assert_needs_yes(
        &node,
        "topic trim orders --all --permanently",
        "cannot be undone",
    );
    node.run("topic trim orders --offset 1", "");
    node.run("topic trim orders --offset 1 --permanently --yes", "");
    assert!(kept(&node).is_empty());
    node.run("topic delete orders --permanently --yes", "");
    node.run("topic delete keys", "");
    assert_eq!(kept(&node), ["keys"]);
    assert_needs_yes(&node, "undo purge keys", "for good");
    node.run("undo purge keys --yes", "");
    until("the logs are deleted", || {
        ["/orders-0", "/keys-0"]
            .iter()
            .all(|name| files(dir.path(), name).is_empty())
    });
}

#[test]
fn changes_expire_and_empty_topics_and_repartition_trims_are_not_kept() {
    let dir = data_dir();
    let node = shop(Node::start(dir.path()));
    node.run("topic create empty", "");
    node.run("topic create app-repartition", "");
    node.run("produce app-repartition", "x\n");
    node.run("topic trim app-repartition --all --yes", "");
    node.run("bench produce --records 10 --warmup 0s", "");
    node.run("topic delete empty orders", "");
    until("only the topic with records is kept", || {
        kept(&node) == ["orders"]
    });
    let shorten = "config set --cluster chronik.trash.ms=1s";
    until("the change is old enough to be lost", || {
        node.command(&[
            "config",
            "set",
            "--cluster",
            "chronik.trash.ms=1s",
            "--dry-run",
        ])
        .1
        .contains("no longer")
    });
    assert_needs_yes(&node, shorten, "can no longer be undone");
    node.run(&format!("{shorten} --yes"), "");
    until("the log is deleted", || {
        files(dir.path(), "/orders-0").is_empty()
    });
    assert!(kept(&node).is_empty());
}

#[test]
fn tiered_records_and_the_table_come_back_and_the_backup_finishes_a_deleted_topic() {
    let dir = data_dir();
    let [data, store] = ["data", "store"].map(|name| dir.path().join(name));
    let node = start_backed_up(&data, &store);
    node.run(&format!("topic create orders {TIERED}"), "");
    node.run("produce orders", "a\nb\n");
    until_evicted(&node, "orders");
    for mistake in ["topic trim orders --all", "topic delete orders"] {
        node.run(mistake, "");
        node.run("remote status --wait 30s", "");
        node.run("undo topic orders", "");
        assert_eq!(records(&node, "orders"), "a\nb\n");
    }
    node.kill();

    let remote = format!("chronik.remote.url=file://{}", store.display());
    let lake = format!("chronik.table.url=file://{}/lake", dir.path().display());
    let rarely = "chronik.remote.upload.interval.ms=600000";
    let node = Node::start_with(&data, &["--set", &remote, "--set", &lake, "--set", rarely]);
    node.run(
        "topic create paid --partitions 1 --config chronik.table=append",
        "",
    );
    node.run("produce paid", "1\n");
    let table = || json(&node, "table status --wait 60s")["tables"][0].take();
    let before = table();
    node.run("produce paid", "2\n");
    node.run("topic delete paid", "");
    node.run("undo topic paid", "");
    node.run("produce paid", "3\n");
    let after = table();
    assert_eq!(
        (&after["location"], &after["rows"]),
        (&before["location"], &3.into()),
        "{after}"
    );
}

#[tokio::test]
async fn the_backup_finishes_a_topic_that_a_kafka_client_has_deleted() {
    let dir = data_dir();
    let url = format!("file://{}/store", dir.path().display());
    let remote = format!("chronik.remote.url={url}");
    let rarely = "chronik.remote.upload.interval.ms=600000";
    let node = shop(Node::start_with(
        &dir.path().join("data"),
        &["--set", &remote, "--set", rarely],
    ));
    connect(&node).await.delete_topic("orders").await.unwrap();
    node.run("remote status --wait 30s", "");
    let target = Node::start(&dir.path().join("target"));
    target.run(&format!("remote restore orders --from {url}"), "");
    assert_eq!(records(&target, "orders"), "a\nb\nc\n");
}

#[tokio::test]
async fn deleting_a_topic_in_use_is_a_warning_whose_remedy_ends_it() {
    let dir = data_dir();
    let node = shop(Node::start_with(
        dir.path(),
        &["--set", "chronik.findings.interval.ms=200"],
    ));
    let connection = Connection::connect(&node.kafka).await.unwrap();
    produce(&connection, "orders", batch(Codec::None, b"d")).await;
    node.run("topic delete orders", "");
    let warning = || {
        let status = node.run("cluster status", "");
        let mut lines = status.lines();
        lines
            .find(|line| line.starts_with("warning") && line.contains("topic_deleted_in_use"))
            .map(str::to_owned)
    };
    until("the status warns", || warning().is_some());
    node.run(
        &warning().unwrap().split('`').nth(1).unwrap()["chronik ".len()..],
        "",
    );
    assert_eq!(records(&node, "orders"), "a\nb\nc\nd\n");
    until("the warning ends", || warning().is_none());
}

#[test]
fn a_value_that_compaction_has_removed_leaves_the_store_on_wednesday() {
    const DAY: i64 = 86_400;
    let Some(faketime) = Faketime::find("the weekly erasure") else {
        return;
    };
    let dir = data_dir();
    let [data, store] = ["data", "store"].map(|name| dir.path().join(name));
    let mut launcher = Launcher::new(BINARY, &data);
    launcher.setting("chronik.remote.url", format!("file://{}", store.display()));
    launcher.setting("chronik.remote.upload.interval.ms", "200");
    launcher.setting("chronik.remote.restore.window.ms", "1000");
    launcher.setting("log.cleaner.backoff.ms", "50");
    // 1970 began on a Thursday. The shifts go back, because a node whose clock is days ahead of the file system's would
    // take the store's files for abandoned while they are being written.
    let to_last_week = -7 * DAY - recent() / 1000 % (7 * DAY);
    let mut start_on = |day: i64| {
        faketime.shift(&mut launcher, to_last_week + day * DAY + DAY / 2);
        Node(launcher.start().unwrap())
    };
    let has_secret = || {
        let mut contents = files(&store, "/chunks/")
            .into_iter()
            .flat_map(std::fs::read);
        contents.any(|bytes| bytes.windows(6).any(|word| word == b"secret"))
    };
    let tuesday = start_on(5);
    tuesday.run("topic create keys -p 1 -c cleanup.policy=compact -c segment.ms=50 -c min.cleanable.dirty.ratio=0", "");
    tuesday.run(
        "topic alter keys -c message.timestamp.type=LogAppendTime",
        "",
    );
    let others: String = (0..100).map(|key| format!("{key}:value\n")).collect();
    tuesday.run("produce keys -K : -z none", &format!("{others}k:secret\n"));
    tuesday.run("remote status --wait 30s", "");
    until("compaction removes the value", || {
        tuesday.run("produce keys -K :", "k:new\n");
        !records(&tuesday, "keys").contains("secret")
    });
    tuesday.run("remote status --wait 30s", "");
    assert_eq!(tuesday.terminate(), Some(0));
    assert!(has_secret());

    // Without this file the node accepts the new time at once, as if it had run all along.
    std::fs::remove_file(data.join("clock")).unwrap();
    let _wednesday = start_on(6);
    until("the value leaves the store", || !has_secret());
}

async fn fill(connection: &Connection, topic: &str, megabytes: usize) {
    let records = batch(Codec::None, &vec![b'.'; 1_000_000]);
    for _ in 0..megabytes {
        let written = produce(connection, topic, records.clone()).await;
        assert_eq!(
            written.map(|(code, _)| code),
            Some(0),
            "a write to {topic} is refused"
        );
    }
}

async fn cycle(test: &str, count: usize) {
    let Some(disk) = Filesystem::tmpfs(test, 256 * MIB) else {
        return;
    };
    let node = Node::start(&disk.data());
    let client = connect(&node).await;
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let mut early_kib = 0;
    for number in 0..count {
        // Every second topic reuses its name, and every tenth is large.
        let name = format!("t{}", number * (number % 2));
        create_topic(&connection, &name, &[]).await;
        fill(&connection, &name, if number % 10 == 0 { 60 } else { 2 }).await;
        client.delete_topic(&name).await.unwrap();
        if number == count / 3 {
            early_kib = node.peak_memory_kib();
        }
    }
    let late_kib = node.peak_memory_kib();
    eprintln!("peak memory: {early_kib} KiB after a third, and {late_kib} KiB at the end");
    assert!(late_kib < early_kib + (16 << 10));
    assert_eq!(kept(&node)[0], format!("t{}", count - 1));
    let log = node.log.lock().unwrap().join("\n");
    assert!(!log.contains("disk_f"), "{log}");
}

#[tokio::test]
async fn the_trash_gives_way_before_a_small_volume_refuses_a_write() {
    cycle("the trash on a small volume", 60).await;
}

#[tokio::test]
async fn a_thousand_deleted_topics_refuse_no_write_and_leave_memory_flat() {
    cycle("a thousand deleted topics", 1_000).await;
}

#[tokio::test]
async fn a_runaway_topic_gives_way_only_with_the_setting_and_never_below_its_age() {
    let Some(disk) = Filesystem::tmpfs("a runaway topic", 256 * MIB) else {
        return;
    };
    let node = shop(Node::start_with(
        &disk.data(),
        &["--set", "chronik.findings.interval.ms=200"],
    ));
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(
        &connection,
        "runaway",
        &[("chronik.disk.full.retention.ms", "3600000")],
    )
    .await;
    let large = batch(Codec::None, &vec![b'.'; 1_000_000]);
    let is_written = async || {
        produce(&connection, "runaway", large.clone())
            .await
            .unwrap()
            .0
            == 0
    };
    while is_written().await {}
    until("the status names the topic", || {
        let status = node.command(&["cluster", "status"]).1;
        status
            .lines()
            .any(|line| line.contains("largest") && line.contains("runaway"))
    });
    assert_eq!(
        json(&node, "topic describe runaway")[0]["partitions"][0]["start_offset"],
        0
    );

    node.run(
        "topic alter runaway --config chronik.disk.full.retention.ms=0 --yes",
        "",
    );
    node.find_line("records_gave_way");
    while !is_written().await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // At 20 MB/s, more than the whole volume.
    for _ in 0..300 {
        fill(&connection, "runaway", 1).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(records(&node, "orders"), "a\nb\nc\n");
}
