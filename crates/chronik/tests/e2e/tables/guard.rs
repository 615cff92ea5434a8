//! The warnings and confirmation prompts of commands that delete records or table rows.

use std::io::Write;
use std::process::{Command, Stdio};

use super::{attempt, caught_up, url};
use crate::backup::files;
use crate::filesystem::has_program;
use crate::node::{BINARY, Node, data_dir};

/// Starts a node with a backup and the table `t`. The table has three records: one 50 hours old, one 30 hours old, and
/// one new.
fn start() -> (Node, tempfile::TempDir) {
    let dir = data_dir();
    let settings = [
        &url("table", &dir.path().join("lake")),
        &url("remote", &dir.path().join("store")),
        "chronik.remote.upload.interval.ms=1d",
    ];
    let node = Node::start_with(
        &dir.path().join("data"),
        &settings.map(|setting| ["--set", setting]).concat(),
    );
    node.run("topic create t -p 1 -c chronik.table=append", "");
    node.run("remote status --wait 60s", "");
    node.run(
        "produce t --json",
        r#"[{"key":"k","timestamp":"-50h"},{"key":"k","timestamp":"-30h"},{"key":"k"}]"#,
    );
    caught_up(&node);
    (node, dir)
}

#[test]
fn scripts_are_warned_of_deletions_and_the_records_are_backed_up_first() {
    let (node, dir) = start();
    let assert_prints = |line: &str, part: &str| {
        let ended = attempt(&node, line);
        assert!(
            ended.code == Some(0) && (ended.stdout.contains(part) || ended.stderr.contains(part)),
            "{line}: {ended:#?}"
        );
    };
    for (change, part) in [
        (
            "--topic t retention.ms=30",
            "up to 3 of the 3 records in t: they are older than 30 ms",
        ),
        (
            "--cluster log.retention.ms=2d",
            "up to 1 of the 3 records in t: they are older than 2 d",
        ),
        (
            "--broker 1 log.retention.bytes=0",
            "up to 3 of the 3 records in t",
        ),
        (
            "--topic t chronik.table.retention.ms=1d",
            "up to 2 of its 3 rows",
        ),
        ("--topic t retention.ms=3d --json", r#""warnings":[]"#),
    ] {
        assert_prints(&format!("config set --dry-run {change}"), part);
    }
    assert_prints(
        "topic create empty -c retention.ms=604800",
        "older than about 10 min",
    );
    assert_prints(
        "topic alter t -c chronik.table=off -c chronik.table.retention.ms=7",
        "is in milliseconds",
    );
    assert_prints(
        "topic alter t --dry-run -c chronik.table=append",
        "up to 3 of its 3 rows",
    );
    assert_prints(
        "topic delete t nope --dry-run",
        "up to 3 records\nwarning: topic nope does not exist",
    );
    assert_prints(
        "topic alter t -c cleanup.policy=compact,delete --yes",
        "compaction can delete up to 3",
    );
    assert_eq!(files(dir.path(), "/chunks/").len(), 1);
    assert_prints("topic trim t --before 2200-01-01T00:30", "h in the future");
    assert_eq!(node.run("consume t --from-beginning --exit-at-end", ""), "");

    node.run("topic delete t", "");
    node.run(
        "topic create t -c chronik.table=append -c chronik.table.retention.ms=1d",
        "",
    );
    node.run("produce t", "a\n");
    crate::backup::until("the table is stopped", || super::state(&node) == "stopped");
    assert_prints("topic trim t --all --dry-run", "the table of t is stopped");
    super::assert_refused(
        &attempt(&node, "table erase t --key k"),
        "nothing was erased",
    );
    assert_prints("table resume t --yes", "up to 2 of its 3 rows");
}

#[test]
fn deletions_prompt_for_confirmation_on_a_terminal() {
    if !has_program("a terminal", "script") {
        return;
    }
    let (node, _dir) = start();
    let answer = |line: &str, answer: &str| {
        let mut script = Command::new("script");
        script.args([
            "-qec",
            &format!("'{BINARY}' {line} -b {}", node.kafka),
            "/dev/null",
        ]);
        let mut child = script
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        writeln!(child.stdin.take().unwrap(), "{answer}").unwrap();
        let output = child.wait_with_output().unwrap();
        (
            output.status.code(),
            String::from_utf8_lossy(&output.stdout).contains("Type \"yes\""),
        )
    };
    for line in [
        "topic alter t -c chronik.table.retention.ms=7",
        "config set --cluster log.cleanup.policy=compact",
        "topic trim t --all",
        "table erase t --key k",
        "topic delete t",
    ] {
        assert_eq!(answer(line, "no"), (Some(1), true), "{line}");
    }
    assert_eq!(caught_up(&node)["rows"], 3);
    assert_eq!(
        answer("topic alter t -c retention.ms=30d", "no"),
        (Some(0), false)
    );
    assert_eq!(
        answer("topic trim t --offset 1 --yes", "no"),
        (Some(0), false)
    );
    assert_eq!(answer("topic delete t", "yes"), (Some(0), true));
}
