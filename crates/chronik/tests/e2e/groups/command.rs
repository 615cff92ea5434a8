//! `chronik group list|describe|reset-offsets|delete-offsets|delete` against a node.

use std::process::Command;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::{Codec, generated as m};
use serde_json::{Value, json};

use super::{
    Membership, commit, committed, connect, join_alone, join_request, join_with_assignment, start,
};
use crate::node::{Node, data_dir};
use crate::wire::{batch, create_topic, produce};

/// Runs `chronik group`; returns its exit code and output.
fn group(node: &Node, args: &[&str]) -> (Option<i32>, String) {
    node.command(&[&["group"], args].concat())
}

/// Runs `chronik group` with `--json`, expects success, and parses the output.
fn group_json(node: &Node, args: &[&str]) -> Value {
    let (code, text) = group(node, &[args, &["--json"]].concat());
    assert_eq!(code, Some(0), "{text}");
    // Notes on standard error may follow.
    serde_json::from_str(text.lines().next().unwrap()).unwrap()
}

/// Whether a line has these cells and no others.
fn has_row(text: &str, cells: &[&str]) -> bool {
    let mut rows = text.lines().map(|line| line.split_whitespace());
    rows.any(|row| row.eq(cells.iter().copied()))
}

/// Writes `count` records to partition 0, which must be empty.
async fn write(connection: &Connection, topic: &str, count: i64) {
    for offset in 0..count {
        let written = produce(connection, topic, batch(Codec::None, b"value")).await;
        assert_eq!(written, Some((0, offset)));
    }
}

/// Writes five records. The group's only member commits offset 3 and leaves.
async fn read_three_of_five(connection: &Connection, name: &str) {
    create_topic(connection, "read", &[]).await;
    write(connection, "read", 5).await;
    let (member, generation) = join_alone(connection, name).await;
    let membership = Membership {
        generation,
        member: &member,
    };
    assert_eq!(
        commit(connection, name, membership, "read", 3).await,
        "NONE"
    );
    leave(connection, name, &member).await;
}

async fn leave(connection: &Connection, group: &str, member: &str) {
    let leave = m::LeaveGroupRequest {
        group_id: group.into(),
        members: vec![m::leave_group_request::MemberIdentity {
            member_id: member.into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let left = connection.call(&leave, 5).await.unwrap();
    assert_eq!(left.members[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_without_members_is_listed_described_reset_and_deleted() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    let (_, text) = group(&node, &["list"]);
    assert_eq!(
        text,
        "no groups; a group is created when a consumer with a group.id connects\n"
    );
    read_three_of_five(&connection, "billing").await;

    let (_, text) = group(&node, &["list"]);
    assert!(
        has_row(&text, &["GROUP", "STATE", "TYPE", "PROTOCOL", "LAG"]),
        "{text}"
    );
    assert!(
        has_row(&text, &["billing", "Empty", "classic", "consumer", "2"]),
        "{text}"
    );
    let listed = json!({
        "group": "billing", "state": "Empty", "type": "classic", "protocol_type": "consumer",
        "lag": 2,
    });
    assert_eq!(group_json(&node, &["list"]), json!([listed]));

    let (_, text) = group(&node, &["describe", "billing"]);
    assert!(text.starts_with("group billing: Empty, "), "{text}");
    assert!(text.contains("no members\n"), "{text}");
    assert!(has_row(&text, &["read", "0", "3", "5", "2", "-"]), "{text}");
    let described = group_json(&node, &["describe", "billing"]);
    let lag_ms = described["partitions"][0]["lag_ms"].as_u64().unwrap();
    let row = json!({
        "topic": "read", "partition": 0, "offset": 3, "end": 5, "lag": 2, "lag_ms": lag_ms, "lost": 0,
        "members": [],
    });
    assert_eq!(described["partitions"], json!([row]));
    assert_eq!(described["events"], Value::Null);
    let described = group_json(&node, &["describe", "billing", "--events"]);
    let events = described["events"].as_array().unwrap();
    let first = events[0]["what"].as_str().unwrap();
    assert!(first.ends_with(" joined"), "{events:#?}");
    let (_, text) = group(&node, &["describe", "billing", "--events"]);
    assert!(text.ends_with("  the group is empty\n"), "{text}");

    let reset = |more: &[&str]| group(&node, &[&["reset-offsets", "billing"], more].concat());
    let (_, text) = reset(&["--topic", "read", "--to", "earliest"]);
    assert!(has_row(&text, &["read", "0", "3", "0"]), "{text}");
    assert!(text.contains("nothing was changed"), "{text}");
    assert_eq!(committed(&connection, "billing", "read").await, 3);
    let (code, text) = reset(&["--topic", "read:0", "--to", "earliest", "--execute"]);
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(committed(&connection, "billing", "read").await, 0);
    let all = ["reset-offsets", "billing", "--all-topics", "--execute"];
    let done = group_json(&node, &[&all[..], &["--to", "4"]].concat());
    let row = json!({"topic": "read", "partition": 0, "before": 0, "asked": 4, "after": 4});
    assert_eq!(done, json!({"executed": true, "offsets": [row]}));
    // Offsets are clamped to the start and the end of the log.
    let (_, text) = reset(&["--topic", "read", "--shift-by", "-99999"]);
    let printed = "read-0: offset -99995 is out of range; using the earliest offset, 0\n";
    assert!(text.contains(printed), "{text}");
    let done = group_json(&node, &[&all[..], &["--shift-by", "7"]].concat());
    assert_eq!(done["offsets"][0]["asked"], 11);
    assert_eq!(done["offsets"][0]["after"], 5);
    assert_eq!(committed(&connection, "billing", "read").await, 5);
    let (code, text) = reset(&["--topic", "raed:0", "--to", "earliest"]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("`chronik topic list`"), "{text}");
    assert!(!text.contains("topic create"), "{text}");

    let delete = ["topic", "delete", "__consumer_offsets"];
    let (code, text) = node.command(&delete);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("all consumer groups"), "{text}");
    assert_eq!(committed(&connection, "billing", "read").await, 5);

    let deleted = group(&node, &["delete", "billing"]);
    assert!(
        deleted.0 == Some(0) && deleted.1.starts_with("deleted group billing\n"),
        "{deleted:?}"
    );
    assert_eq!(group_json(&node, &["list"]), json!([]));
    assert_eq!(committed(&connection, "billing", "read").await, -1);
    for verb in ["describe", "delete"] {
        let (code, text) = group(&node, &[verb, "billing"]);
        assert_eq!(code, Some(1));
        assert!(text.contains("group billing does not exist"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_members_is_neither_reset_nor_deleted() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    create_topic(&connection, "read", &[]).await;
    let (member, generation) = join_alone(&connection, "living").await;
    let membership = Membership {
        generation,
        member: &member,
    };
    let reset = "reset-offsets living --all-topics --to latest --execute";
    // The group has not committed any offset yet.
    let (code, text) = group(&node, &reset.split(' ').collect::<Vec<_>>());
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("group living has active members"), "{text}");
    assert_eq!(
        commit(&connection, "living", membership, "read", 0).await,
        "NONE"
    );
    let described = group_json(&node, &["describe", "living"]);
    assert_eq!(described["state"], "Stable");
    assert_eq!(described["members"][0]["id"], member.as_str());
    for args in [reset, "delete living"] {
        let args: Vec<_> = args.split(' ').collect();
        let (code, text) = group(&node, &args);
        assert_eq!(code, Some(1), "{text}");
        assert!(text.contains("group living has active members"), "{text}");
    }
    assert_eq!(committed(&connection, "living", "read").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_beyond_the_end_of_a_recreated_topic_shows_as_negative_lag_with_advice() {
    // An assignment in version 0: partitions 0 and 1 of the topic "anew", and no user data.
    const BOTH: &[u8] = b"\0\0\0\0\0\x01\0\x04anew\0\0\0\x02\0\0\0\0\0\0\0\x01\xff\xff\xff\xff";
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    let topic = |args: &[&str]| {
        let (code, text) = node.command(&[&["topic"], args].concat());
        assert_eq!(code, Some(0), "{text}");
    };
    topic(&["create", "anew", "--partitions", "2"]);
    write(&connection, "anew", 5).await;
    let both = Bytes::from_static(BOTH);
    let (member, generation) = join_with_assignment(&connection, "late", both).await;
    let member = member.as_str();
    let membership = Membership { generation, member };
    assert_eq!(
        commit(&connection, "late", membership, "anew", 5).await,
        "NONE"
    );
    topic(&["delete", "anew"]);
    let without_end = ["anew", "1", "-", "-", "-", member];
    let (_, text) = group(&node, &["describe", "late"]);
    assert!(has_row(&text, &without_end), "{text}");

    topic(&["create", "anew", "--partitions", "1"]);
    write(&connection, "anew", 2).await;
    // The preview of the topic's deletion also sent ListOffsets, so the count does not start at zero.
    let asked_for_ends = "chronik_requests_total{api=\"ListOffsets\"}";
    let asked_before = node.metrics().value(asked_for_ends);
    // The consumer has not noticed that the topic was recreated, and commits its old offset.
    assert_eq!(
        commit(&connection, "late", membership, "anew", 5).await,
        "NONE"
    );
    for (part, printed) in [
        ("--state", "group late: Stable"),
        ("--members", member),
        ("--events", " joined"),
    ] {
        let (code, text) = group(&node, &["describe", "late", part]);
        assert_eq!(code, Some(0), "{text}");
        assert!(text.contains(printed), "{part}: {text}");
    }
    assert_eq!(node.metrics().value(asked_for_ends), asked_before);

    let (_, text) = group(&node, &["describe", "late"]);
    let beyond = ["anew", "0", "5", "2", "-3", member];
    assert!(has_row(&text, &beyond), "{text}");
    assert!(has_row(&text, &without_end), "{text}");
    let described = group_json(&node, &["describe", "late"]);
    assert_eq!(described["partitions"][0]["lag"], -3);
    assert_eq!(described["partitions"][1]["lag"], Value::Null);
    for path in ["/groups", "/groups/late"] {
        let page = node.get(path);
        let page: Value = serde_json::from_str(page.split("\r\n\r\n").nth(1).unwrap()).unwrap();
        assert_eq!(page["groups"][0]["offsets"][0]["lag"], -3, "{page}");
    }
    let metrics = node.metrics();
    assert!(metrics.value(asked_for_ends) > asked_before, "{metrics}");
    let lag = "chronik_group_lag{group=\"late\",topic=\"anew\",partition=\"0\"}";
    assert_eq!(metrics.value(lag), Some(-3.0), "{metrics}");
    let members = "chronik_group_members{group=\"late\",state=\"Stable\"}";
    assert_eq!(metrics.value(members), Some(1.0), "{metrics}");

    // The command that the output advises resets the offset.
    leave(&connection, "late", member).await;
    let advised = text.split('`').nth(1).unwrap();
    let reset = Command::new(env!("CARGO_BIN_EXE_chronik"))
        .args(advised.split(' ').skip(1))
        .output()
        .unwrap();
    assert!(reset.status.success(), "{advised}: {reset:?}");
    assert_eq!(committed(&connection, "late", "anew").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_does_not_count_records_below_the_log_start() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    read_three_of_five(&connection, "billing").await;
    let partition = m::delete_records_request::DeleteRecordsPartition {
        partition_index: 0,
        offset: 4,
    };
    let delete = m::DeleteRecordsRequest {
        topics: vec![m::delete_records_request::DeleteRecordsTopic {
            name: "read".into(),
            partitions: vec![partition],
        }],
        timeout_ms: 30_000,
    };
    let deleted = connection.call(&delete, 2).await.unwrap();
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 4);

    assert_eq!(
        group_json(&node, &["describe", "billing"])["partitions"][0]["lag"],
        1
    );
    assert!(node.get("/groups").contains("\"lag\":1"));
    let lag = "chronik_group_lag{group=\"billing\",topic=\"read\",partition=\"0\"}";
    assert_eq!(node.metrics().value(lag), Some(1.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_includes_an_assigned_partition_without_a_commit_in_the_commands_and_the_console() {
    // An assignment in version 0: partitions 0 and 1 of the topic "read", and no user data.
    const BOTH: &[u8] = b"\0\0\0\0\0\x01\0\x04read\0\0\0\x02\0\0\0\0\0\0\0\x01\xff\xff\xff\xff";
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    node.run("topic create read --partitions 2", "");
    node.run("produce read --partition 0", &"v\n".repeat(5));
    node.run("produce read --partition 1", &"v\n".repeat(40));
    node.run("topic trim read --partition 1 --offset 10", "");
    let (member, generation) =
        join_with_assignment(&connection, "g", Bytes::from_static(BOTH)).await;
    let member = member.as_str();
    let membership = Membership { generation, member };
    assert_eq!(
        commit(&connection, "g", membership, "read", 3).await,
        "NONE"
    );

    let console = |path| -> Value {
        let response = node.0.get(path).unwrap();
        serde_json::from_str(response.body()).unwrap()
    };
    for described in [
        group_json(&node, &["describe", "g"]),
        console("/api/v1/group?name=g"),
    ] {
        let lags = [0, 1].map(|id| described["partitions"][id]["lag"].clone());
        assert_eq!(lags, [2, 30], "{described}");
    }
    assert_eq!(group_json(&node, &["list"])[0]["lag"], 32);
    assert_eq!(console("/api/v1/groups")["items"][0]["lag"], 32);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_offsets_of_one_topic_are_deleted_and_the_others_stay() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    read_three_of_five(&connection, "g").await;
    create_topic(&connection, "kept", &[]).await;
    node.run("group reset-offsets g --topic kept --to 0 --execute", "");
    let delete = ["delete-offsets", "g", "--topic", "read"];
    let (_, text) = group(&node, &[&delete[..], &["--dry-run"]].concat());
    assert!(has_row(&text, &["read", "0", "3"]), "{text}");
    assert_eq!(committed(&connection, "g", "read").await, 3);

    let row = json!({"topic": "read", "partition": 0, "offset": 3});
    assert_eq!(group_json(&node, &delete)["offsets"], json!([row]));
    assert_eq!(committed(&connection, "g", "read").await, -1);
    assert_eq!(committed(&connection, "g", "kept").await, 0);
    let (code, text) = group(&node, &delete);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("no committed offsets for read"), "{text}");

    // A subscription in version 0: the topic "kept", and no user data.
    let subscription = Bytes::from_static(b"\0\0\0\0\0\x01\0\x04kept\xff\xff\xff\xff");
    let join = join_request("g", "", subscription);
    assert_eq!(connection.call(&join, 3).await.unwrap().error_code, 0);
    let (code, text) = group(&node, &["delete-offsets", "g", "--topic", "kept:0"]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("group g has active members"), "{text}");
}
