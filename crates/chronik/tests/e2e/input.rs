//! The commands with the input that editors, pipes and people give them.

mod encodings;

use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use chronik_testkit::Signal;

use crate::node::{BINARY, Node, data_dir, ended};

/// Starts `chronik produce` and writes `input`; standard input stays open.
fn start_produce(node: &Node, args: &[&str], input: &str) -> Child {
    let mut command = Command::new(BINARY);
    command
        .arg("produce")
        .args(args)
        .args(["--bootstrap", &node.kafka]);
    let mut child = command
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .as_mut()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    child
}

fn finish(child: Child) -> (Option<i32>, String) {
    let output = child.wait_with_output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

fn produce(node: &Node, args: &[&str], input: &str) {
    assert_eq!(
        finish(start_produce(node, args, input)),
        (Some(0), String::new())
    );
}

fn consume(node: &Node, topic: &str, args: &[&str]) -> String {
    let (code, text) = node.command(&[&["consume", topic, "--from-beginning"], args].concat());
    assert_eq!(code, Some(0), "{text}");
    text
}

#[test]
fn a_byte_order_mark_and_blank_lines_are_not_part_of_the_records() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    produce(
        &node,
        &["t", "--key-separator", "="],
        "\u{feff}k=1\r\n\r\nk=2\r\n\r\n",
    );
    produce(
        &node,
        &["t", "--json"],
        "\u{feff}{\"key\":\"k\",\"value\":{\"n\":3}}\n\n",
    );
    assert_eq!(
        consume(&node, "t", &["--show-key"]),
        "k\t1\nk\t2\nk\t{\"n\":3}\n"
    );
}

#[test]
fn consumed_records_can_be_produced_to_a_topic_with_fewer_partitions() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    for (topic, count) in [("wide", "4"), ("narrow", "2")] {
        assert_eq!(
            node.command(&["topic", "create", topic, "--partitions", count])
                .0,
            Some(0)
        );
    }
    produce(&node, &["wide", "--partition", "3"], "a\nb\n");
    produce(&node, &["wide", "--partition", "2", "--key", "k"], "c\n");
    produce(
        &node,
        &["narrow", "--json"],
        &consume(&node, "wide", &["--json"]),
    );
    let copied = consume(&node, "narrow", &["--format", "%p%v "]);
    assert!(
        copied.contains("1a 1b ") || copied.contains("1a 1c 1b "),
        "{copied}"
    );
    assert_eq!(copied.split_whitespace().count(), 3, "{copied}");

    let by_hand = start_produce(&node, &["narrow", "--json"], "{\"partition\":3}\n");
    assert_eq!(finish(by_hand).0, Some(1));
}

#[test]
fn produce_gives_up_on_a_paused_node_after_its_own_timeout() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    assert_eq!(node.command(&["topic", "create", "t"]).0, Some(0));
    let mut running = start_produce(&node, &["t", "--timeout", "3s"], "a\n");
    assert_eq!(
        consume(&node, "t", &["--count", "1", "--timeout", "1m"]),
        "a\n"
    );
    node.signal(Signal::STOP);
    node.until_paused();
    let starting = start_produce(&node, &["t", "--timeout", "3s"], "");
    // The failure ends the command although its input is still open.
    let mut input = running.stdin.take().unwrap();
    let _ = input.write_all(b"b\n");
    assert_eq!(ended(&mut running), Some(1));
    for (code, text) in [finish(running), finish(starting)] {
        assert_eq!(code, Some(1), "{text}");
        assert!(text.contains("3s") || text.contains("3.0"), "{text}");
    }
}

#[test]
fn control_characters_in_a_group_id_are_escaped() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    produce(&node, &["t"], "a\n");
    let group = "a\x1b[2J\nb\u{9b}";
    let reset = [
        "group",
        "reset-offsets",
        group,
        "--topic",
        "t",
        "--to",
        "0",
        "--execute",
    ];
    assert_eq!(node.command(&reset).0, Some(0));
    for args in [
        &["group", "list"][..],
        &["group", "list", "--json"],
        &["group", "describe", group],
    ] {
        let (_, text) = node.command(args);
        assert!(text.contains(r"a\u001b[2J\nb\u009b"), "{text:?}");
    }
}

#[test]
fn a_closed_pipe_does_not_change_the_exit_code() {
    for (args, code) in [
        (&["config", "reference"][..], 0),
        (&["completions", "bash"], 0),
        (&["config", "import", "/dev/null"], 0),
        (&["config", "check", "/no/such/file"], 2),
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(BINARY);
        command
            .args(args)
            .stdout(writer.try_clone().unwrap())
            .stderr(writer);
        assert_eq!(command.status().unwrap().code(), Some(code), "{args:?}");
    }
}

#[test]
fn producing_to_a_new_topic_with_a_similar_name_prints_a_note() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &["--dev"]);
    produce(&node, &["orders"], "first\n");
    assert_eq!(
        finish(start_produce(&node, &["order"], "second\n")),
        (
            Some(0),
            "note: topic order does not exist yet; did you mean orders?\n".to_owned()
        )
    );
    produce(&node, &["order"], "third\n");
    assert_eq!(
        node.run("consume order -o beginning", ""),
        "second\nthird\n"
    );
}

#[test]
fn small_records_fit_a_topic_whose_limit_is_below_the_batch_size() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    node.run(
        "topic create t --partitions 1 -c max.message.bytes=100000",
        "",
    );
    let lines: String = (0..20_000)
        .map(|number| format!("{number:0130}\n"))
        .collect();
    let file = dir.path().join("lines");
    std::fs::write(&file, &lines).unwrap();
    let mut produce = std::process::Command::new(crate::node::BINARY);
    crate::filesystem::run(
        produce
            .args(["produce", "t", "-b", &node.kafka])
            .stdin(std::fs::File::open(file).unwrap()),
    );
    assert!(node.run("consume t --from-beginning -e", "") == lines);
}
