//! `chronik consume --share-group`, `chronik group` and `chronik bench share` against a node.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::node::{BINARY, Node, data_dir};

fn json_of(node: &Node, line: &str) -> Value {
    serde_json::from_str(&node.run(&format!("{line} --json"), "")).unwrap()
}

fn take(node: &Node, count: u32) -> String {
    let line = format!("consume jobs --share-group workers --commit --count {count} --timeout 30s");
    node.run(&line, "")
}

#[test]
fn a_share_group_accepts_what_is_printed_and_is_described_reset_and_deleted() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    node.run("topic create jobs --partitions 1", "");
    node.run("produce jobs", "a\nb\nc\nd\ne\nf\ng\nh\ni\n");
    let earliest = "config set --group workers share.auto.offset.reset=earliest";
    node.run(earliest, "");

    // The number of runs exceeds the delivery count limit. A run must not acquire a record that it does not print.
    // Otherwise that record would be acquired in every run and would reach the delivery count limit.
    for expected in ["a\n", "b\n", "c\n", "d\n", "e\n", "f\n"] {
        assert_eq!(take(&node, 1), expected);
    }
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut unread = Command::new(BINARY);
    unread.args(["consume", "jobs", "--share-group", "workers", "--commit"]);
    unread.args(["--timeout", "30s", "-b", &node.kafka]);
    let unread = unread.stdin(Stdio::null()).stdout(writer).status();
    assert!(unread.unwrap().success());
    assert_eq!(take(&node, 1), "g\n");

    let listed = &json_of(&node, "group list")[0];
    assert_eq!(
        json!([listed["type"], listed["state"], listed["lag"]]),
        json!(["share", "Empty", 2])
    );
    let partition = &json_of(&node, "group describe workers")["partitions"][0];
    assert_eq!(
        json!([partition["offset"], partition["lag"]]),
        json!([7, 2])
    );

    let rewind = "group reset-offsets workers --all-topics --shift-by -6 --execute";
    node.run(rewind, "");
    assert_eq!(take(&node, 2), "b\nc\n");
    node.run("group delete-offsets workers --topic jobs", "");
    let described = json_of(&node, "group describe workers");
    assert_eq!(described["partitions"], json!([]));
    node.run("group delete workers", "");
    assert_eq!(json_of(&node, "group list"), json!([]));

    let (code, text) = node.command(&["consume", "jobs", "--share-group", "g", "--last", "1"]);
    assert_eq!(code, Some(2), "{text}");
    assert!(text.contains("share.auto.offset.reset=earliest"), "{text}");
}

#[test]
fn the_share_benchmark_reads_every_record_once_and_deletes_its_group() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let line = "bench share --records 2000 --warmup 0s --partitions 2 --consumers 3";
    let read_back = &json_of(&node, line)["read_back"];
    assert_eq!(
        json!([read_back["read"], read_back["lost"]]),
        json!([2000, 0])
    );
    assert_eq!(json_of(&node, "group list"), json!([]));
}
