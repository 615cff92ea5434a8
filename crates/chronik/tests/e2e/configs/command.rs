//! `chronik config describe|set|unset` against a node.

use crate::node::{Node, data_dir};

/// Runs `chronik config` and returns its exit code and what it printed.
fn config(node: &Node, args: &[&str]) -> (Option<i32>, String) {
    node.command(&[&["config"], args].concat())
}

#[test]
fn settings_are_set_described_and_unset_from_the_command_line() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    for target in [&["--broker", "1"][..], &["--cluster"]] {
        let with = |verb: &'static str, rest: &[&'static str]| [&[verb], target, rest].concat();
        let (code, text) = config(&node, &with("set", &["log.retention.ms=60000"]));
        assert_eq!(code, Some(0), "{text}");
        let (_, text) = config(&node, &with("describe", &[]));
        let line = text
            .lines()
            .find(|line| line.starts_with("log.retention.ms"));
        let source = target[0].trim_start_matches("--");
        let cells: Vec<_> = line.unwrap().split_whitespace().collect();
        assert_eq!(cells, ["log.retention.ms", "60000", source, "immediate"]);
        let (code, _) = config(&node, &with("unset", &["log.retention.ms"]));
        assert_eq!(code, Some(0));
    }
    let (code, text) = config(
        &node,
        &[
            "set",
            "--group",
            "g",
            "share.isolation.level=read_committed",
        ],
    );
    let printed = "updated the settings of group g\n";
    assert_eq!((code, text.as_str()), (Some(0), printed));
    let (_, text) = config(&node, &["describe", "--group", "g", "--json"]);
    let expected = "[{\"name\":\"share.isolation.level\",\"no_effect\":null,\"read_only\":false,\
                    \"sensitive\":false,\"source\":\"group\",\"value\":\"read_committed\"}]\n";
    assert_eq!(text, expected);
    let (_, text) = config(&node, &["describe", "--broker", "1", "--all"]);
    assert!(text.lines().count() > 300, "{text}");
    let (code, text) = config(&node, &["set", "--broker", "1", "node.id=5"]);
    assert_eq!(code, Some(1));
    assert_eq!(
        text,
        "chronik: Cannot update these configs dynamically: [node.id] (INVALID_REQUEST)\n"
    );
    let (code, text) = config(&node, &["describe", "--broker", "9"]);
    assert_eq!(
        (code, text.as_str()),
        (
            Some(1),
            "chronik: broker 9 does not exist (BROKER_ID_NOT_REGISTERED)\n"
        )
    );
}

#[test]
fn a_setting_without_effect_is_stored_and_shown_with_the_reason() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let reason = "no effect: all work shares one thread pool with a thread per CPU core";
    let (code, text) = config(&node, &["set", "--cluster", "num.io.threads=4"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains(reason), "{text}");
    let (_, text) = config(&node, &["describe", "--cluster"]);
    assert!(text.contains(reason), "{text}");
    let (code, text) = config(&node, &["set", "--cluster", "num.io.thread=5"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("did you mean num.io.threads?"), "{text}");
}

#[test]
fn a_topic_shows_static_settings_and_a_mistyped_name_does_not_suggest_creating_it() {
    let dir = data_dir();
    let file = dir.path().join("chronik.toml");
    std::fs::write(&file, "log.retention.ms = 86400000\n").unwrap();
    let node = Node::start_with(
        &dir.path().join("data"),
        &["--config", file.to_str().unwrap()],
    );
    let create = ["topic", "create", "orders", "--config", "flush.ms=5"];
    let (code, text) = node.command(&create);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("flush.ms: no effect: "), "{text}");
    let (_, text) = node.command(&["topic", "describe", "orders"]);
    assert!(
        text.contains("  retention.ms=86400000 (static)\n"),
        "{text}"
    );
    let (code, text) = config(&node, &["set", "--topic", "order", "retention.ms=5"]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("did you mean orders?"), "{text}");
    assert!(!text.contains("topic create"), "{text}");
}
