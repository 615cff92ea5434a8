//! `chronik consume` with several topics, the last records and groups, and `chronik topic trim`.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::node::{BINARY, Node, data_dir, ended};

fn start(dir: &tempfile::TempDir) -> Node {
    let flags = "--dev --create-topic orders:2 --create-topic payments --set offsets.topic.num.partitions=1";
    Node::start_with(dir.path(), &flags.split(' ').collect::<Vec<_>>())
}

/// Produces one record for each (partition, age in minutes). The age is also the record's value.
fn produce(node: &Node, topic: &str, records: &[(i32, u32)]) {
    let lines = records.iter().map(|(partition, age)| {
        let record =
            json!({ "partition": partition, "value": age, "timestamp": format!("-{age}m") });
        record.to_string() + "\n"
    });
    node.run(
        &format!("produce {topic} --json"),
        &lines.collect::<String>(),
    );
}

fn sorted(text: &str) -> String {
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    lines.join(" ")
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn the_newest_records_of_several_topics_are_printed_and_old_ones_trimmed() {
    let dir = data_dir();
    let node = start(&dir);
    produce(
        &node,
        "orders",
        &[(0, 90), (0, 80), (0, 20), (1, 70), (1, 60)],
    );
    produce(&node, "payments", &[(0, 50), (0, 10)]);
    let run = |line: &str| node.run(line, "");
    assert_eq!(
        run("consume orders payments --last 4 -f %t:%v,"),
        "orders:60,payments:50,orders:20,payments:10,"
    );
    assert_eq!(sorted(&run("consume orders -o -1")), "20 60");
    assert_eq!(run("consume orders -p 0 -o beginning -c 2"), "90\n80\n");
    node.run("produce payments -K : -H id=7 -z lz4 -p 0", "k:v\n");
    assert_eq!(run("consume payments --last 1 -f %k/%s/%{id}"), "k/v/7");

    for command in [
        "consume order",
        "topic trim order --all",
        "topic delete order",
    ] {
        let (code, text) = node.command(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(code, Some(1), "{command}");
        assert!(text.contains("did you mean orders?"), "{text}");
    }
    // Offset 3 is beyond the end of partition 1, which ends at 2. The command must fail without trimming partition 0.
    let (code, text) = node.command(&["topic", "trim", "orders", "-o", "3"]);
    assert_eq!(code, Some(1), "{text}");
    run("topic trim orders --all --dry-run");
    assert_eq!(run("consume orders --last 9"), "90\n80\n70\n60\n20\n");
    let trimmed = parsed(&run("topic trim orders --before -65m --json"));
    assert_eq!(
        trimmed["partitions"][0],
        json!({ "partition": 0, "previous_start_offset": 0, "start_offset": 2, "end_offset": 3 })
    );
    assert_eq!(run("consume orders --last 9"), "60\n20\n");
    run("topic trim orders --all -p 1");
    assert_eq!(run("consume orders -o -5"), "20\n");
    assert_eq!(
        parsed(&run("topic delete orders gone --if-exists --json")),
        json!([
            { "topic": "orders", "deleted": true, "error": null },
            { "topic": "gone", "deleted": false, "error": null },
        ])
    );
}

/// A `chronik consume` process in a group, which runs until it is stopped.
struct Member(Child, Lines<BufReader<ChildStdout>>);

impl Member {
    fn start(node: &Node, flags: &str) -> Self {
        let mut command = Command::new(BINARY);
        command.args([
            "consume",
            "orders",
            "-g",
            "g",
            "--commit",
            "-b",
            &node.kafka,
        ]);
        command.args(flags.split(' '));
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self(child, lines)
    }

    fn next(&mut self) -> String {
        self.1.next().unwrap().unwrap()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn wait_for_group(node: &Node, state: &str, members: usize) {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut group = Value::Null;
    while group["state"] != state || group["members"].as_array().unwrap().len() != members {
        assert!(Instant::now() < deadline, "{group}");
        std::thread::sleep(Duration::from_millis(100));
        group =
            parsed(node.get("/groups/g").split_once("\r\n\r\n").unwrap().1)["groups"][0].clone();
    }
}

#[test]
fn a_member_that_is_interrupted_before_the_requested_end_fails() {
    let dir = data_dir();
    let node = start(&dir);
    produce(&node, "orders", &[(0, 90)]);
    let paused = Member::start(&node, "--timeout=2m");
    wait_for_group(&node, "Stable", 1);
    kill_process(Pid::from_child(&paused.0), Signal::STOP).unwrap();
    let mut waiting = Member::start(&node, "--exit-at-end");
    wait_for_group(&node, "PreparingRebalance", 2);
    kill_process(Pid::from_child(&waiting.0), Signal::INT).unwrap();
    assert_eq!(ended(&mut waiting.0), Some(1));
}

#[test]
fn a_member_with_blocked_output_rejoins_its_group_stops_on_a_signal_and_skips_nothing() {
    let dir = data_dir();
    let node = start(&dir);
    let larger_than_a_pipe = format!("first line\n{}", "x".repeat(500_000));
    let record = json!({ "value": larger_than_a_pipe }).to_string();
    node.run("produce orders --json", &record);
    let mut blocked = Member::start(&node, "--from-beginning");
    assert_eq!(blocked.next(), "first line");
    let mut other = Member::start(&node, "--from-beginning");
    wait_for_group(&node, "Stable", 2);
    for member in [&blocked, &other] {
        for signal in [Signal::TERM, Signal::INT] {
            kill_process(Pid::from_child(&member.0), signal).unwrap();
        }
    }
    assert_eq!(ended(&mut blocked.0), Some(1));
    ended(&mut other.0);
    let again = node.run("consume orders -g g --commit --from-beginning -e -f %V", "");
    assert_eq!(again, larger_than_a_pipe.len().to_string());
}

#[test]
fn a_reader_that_is_slower_than_the_timeout_receives_everything_and_the_member_commits() {
    let dir = data_dir();
    let node = start(&dir);
    let larger_than_a_pipe = "x".repeat(500_000);
    let record = json!({ "value": format!("first line\n{larger_than_a_pipe}") });
    node.run("produce orders --json", &record.to_string());
    let mut member = Member::start(&node, "--from-beginning --count=1 --timeout=10s");
    assert_eq!(member.next(), "first line");
    // Sleeps longer than the command's timeout and the group's session timeout.
    std::thread::sleep(Duration::from_secs(17));
    assert!(member.next() == larger_than_a_pipe);
    assert_eq!(ended(&mut member.0), Some(0));
    assert_eq!(
        node.run("consume orders -g g --commit --from-beginning -e", ""),
        ""
    );
}

#[test]
fn a_group_continues_after_what_was_printed_and_its_members_share_the_partitions() {
    let dir = data_dir();
    let node = start(&dir);
    produce(&node, "orders", &[(0, 90), (0, 80), (0, 70)]);
    let run = |line: &str| node.run(line, "");
    assert_eq!(
        run("consume orders -g g --commit --from-beginning -n 2"),
        "90\n80\n"
    );
    assert_eq!(
        run("consume orders -g g --commit --from-beginning -e"),
        "70\n"
    );

    let mut members = [(); 2].map(|()| Member::start(&node, "--timeout=2m"));
    wait_for_group(&node, "Stable", 2);
    produce(&node, "orders", &[(0, 20), (1, 10)]);
    let printed: BTreeSet<_> = members.iter_mut().map(Member::next).collect();
    assert_eq!(printed, ["10", "20"].map(String::from).into());
    for member in &mut members {
        kill_process(Pid::from_child(&member.0), Signal::INT).unwrap();
        assert_eq!(ended(&mut member.0), Some(0));
    }
    // Both members have committed their offsets and left the group. So no record is printed again, and the group can be
    // deleted.
    assert_eq!(run("consume orders -g g --commit --from-beginning -e"), "");
    assert_eq!(parsed(&run("group delete g --json"))[0]["deleted"], true);
}
