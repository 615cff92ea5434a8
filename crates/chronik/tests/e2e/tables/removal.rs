//! Retention, compaction, trimming and topic deletion wait until the table has the records. Records that are removed
//! anyway are reported as a gap.

use std::path::Path;

use super::{attempt, caught_up, url};
use crate::backup::until;
use crate::filesystem::Filesystem;
use crate::node::{Node, data_dir};

const COMPACTED: &str =
    "-c cleanup.policy=compact -c min.cleanable.dirty.ratio=0 -c delete.retention.ms=0";
const EXPIRING: &str = "-c retention.ms=1";

fn start(dir: &Path, wait_max: &str) -> Node {
    let settings = [
        &url("table", &dir.join("lake")),
        &format!("chronik.table.wait.max.ms={wait_max}"),
        &url("remote", &dir.join("store")),
        "chronik.remote.upload.interval.ms=200",
        "log.cleaner.backoff.ms=100",
        "log.retention.check.interval.ms=100",
    ];
    Node::start_with(
        &dir.join("data"),
        &settings.map(|setting| ["--set", setting]).concat(),
    )
}

/// Produces four records with the same key, each in its own segment.
fn fill(node: &Node, topic: &str) {
    for value in 0..4 {
        node.run(&format!("produce {topic} -K :"), &format!("key:{value}\n"));
    }
}

fn until_removed(node: &Node, topic: &str) {
    until("old records are removed", || {
        let read = attempt(
            node,
            &format!("consume {topic} --from-beginning --exit-at-end"),
        );
        read.code == Some(0) && read.stdout.lines().count() <= 2
    });
}

#[test]
fn compaction_and_retention_wait_until_the_table_has_the_records() {
    for policy in [
        COMPACTED,
        EXPIRING,
        &format!("{EXPIRING} -c remote.storage.enable=true"),
    ] {
        let dir = data_dir();
        let node = start(dir.path(), "7d");
        node.run(
            &format!("topic create t -c segment.ms=1 {policy} -c chronik.table=append"),
            "",
        );
        node.run(&format!("topic create plain -c segment.ms=1 {policy}"), "");
        caught_up(&node);
        fill(&node, "t");
        fill(&node, "plain");
        until_removed(&node, "plain");
        let table = caught_up(&node);
        assert!(
            table["rows"] == 4 && table["gaps"][0].is_null(),
            "{policy}: {table}"
        );
        until_removed(&node, "t");
    }
}

#[test]
fn a_trim_and_the_deletion_of_the_topic_first_let_the_table_commit() {
    let dir = data_dir();
    let node = start(dir.path(), "7d");
    node.run("topic create t -c chronik.table=append", "");
    caught_up(&node);
    for (command, rows) in [("topic trim t --all", 4), ("topic delete t", 8)] {
        fill(&node, "t");
        node.run(command, "");
        let read = |name: &str| {
            std::fs::read_to_string(dir.path().join("lake/t/metadata").join(name)).unwrap()
        };
        let newest = read(&format!("v{}.metadata.json", read("version-hint.text")));
        assert!(
            newest.contains(&format!(r#""total-records":"{rows}""#)),
            "{command}: {newest}"
        );
    }
}

#[test]
fn a_folder_without_metadata_is_refused_and_records_compacted_after_the_wait_are_a_gap() {
    let dir = data_dir();
    let node = start(dir.path(), "7d");
    node.run(&format!("topic create t -c segment.ms=1 {COMPACTED}"), "");
    fill(&node, "t");
    until_removed(&node, "t");
    node.run(
        "topic alter t --config chronik.table=append --config chronik.table.interval.ms=200",
        "",
    );
    assert!(
        caught_up(&node)["gaps"][0].is_null(),
        "an earlier compaction is no gap"
    );
    assert_eq!(node.terminate(), Some(0));
    let metadata = dir.path().join("lake/t/metadata");
    let aside = dir.path().join("aside");
    std::fs::rename(&metadata, &aside).unwrap();

    let node = start(dir.path(), "1s");
    node.wait_for_line("which metadata/ lacks");
    fill(&node, "t");
    node.wait_for_line("event=\"table_not_awaited\"");
    until_removed(&node, "t");
    std::fs::rename(&aside, &metadata).unwrap();
    let table = caught_up(&node);
    assert_eq!(
        [
            &table["rows"],
            &table["gaps"][0]["from"],
            &table["gaps"][0]["to"]
        ],
        [4, 4, 6]
    );
}

#[test]
fn large_logs_stop_waiting_for_the_table_on_a_nearly_full_disk_and_all_logs_on_a_full_one() {
    let Some(volume) = Filesystem::tmpfs("a table that holds a filling disk", 256 << 20) else {
        return;
    };
    let lake = data_dir();
    let store = url("table", lake.path());
    let settings = [
        "--set",
        &store,
        "--set",
        "log.retention.check.interval.ms=100",
    ];
    let node = Node::start_with(&volume.data(), &settings);
    let topics = ["large", "small"];
    for topic in topics {
        node.run(
            &format!("topic create {topic} -c segment.ms=1 {EXPIRING} -c chronik.table=append"),
            "",
        );
        fill(&node, topic);
    }
    caught_up(&node);
    // Move the tables' metadata away, so that the tables cannot commit. With their metadata in place, the tables would
    // commit as soon as retention had to wait for them.
    assert_eq!(node.terminate(), Some(0));
    let rename = |from, to| {
        for table in topics.map(|topic| lake.path().join(topic)) {
            std::fs::rename(table.join(from), table.join(to)).unwrap();
        }
    };
    rename("metadata", "aside");

    let node = Node::start_with(&volume.data(), &settings);
    node.wait_for_line("which metadata/ lacks");
    fill(&node, "small");
    node.run(
        "produce large --compression none",
        &format!("{}\n", "x".repeat(900_000)).repeat(7),
    );
    until("the node has measured its disk again", || {
        node.metric("chronik_disk_available_bytes") as u64 == volume.space().0
    });
    let status = attempt(&node, "cluster status --json").stdout;
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    let usable = status["nodes"][0]["disk_usable_bytes"].as_u64().unwrap();
    volume.fill_but(volume.space().0 - usable + (9 << 20));
    node.wait_for_line("the disk is nearly full");
    // Expect only some of the records to be deleted. Once the log has become small, retention waits for the table
    // again.
    until("the large log loses records", || {
        let read = attempt(&node, "consume large --from-beginning --exit-at-end");
        read.code == Some(0) && read.stdout.lines().count() < 7
    });
    let kept = attempt(
        &node,
        "consume small --partition 0 --offset 4 --exit-at-end",
    );
    assert_eq!(kept.stdout.lines().count(), 4, "{kept:#?}");

    volume.fill_but(10 << 20);
    until_removed(&node, "small");
    rename("aside", "metadata");
    let status = attempt(&node, "table status --wait 60s --json").json(0);
    for table in 0..topics.len() {
        assert_eq!(status["tables"][table]["gaps"][0]["from"], 4, "{status:#}");
    }
}
