//! `chronik start --dev --demo`, and a node that exits when its standard input closes.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::node::{BINARY, data_dir};

#[test]
fn the_demo_has_live_orders_a_lagging_group_and_a_table_and_leaves_nothing() {
    let dir = data_dir();
    let programs = data_dir();
    let program = programs.path().join("it's my $chronik");
    std::os::unix::fs::symlink(BINARY, &program).unwrap();
    let mut node = Command::new(program)
        .args("start --dev --demo --stop-on-stdin-close --listen=127.0.0.1:0 --http=".split(' '))
        .arg("--registry=127.0.0.1:0")
        .env("TMPDIR", dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(node.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let mut has_notice = false;
    let commands = lines
        .inspect(|line| has_notice |= line.contains("unoptimised"))
        .filter(|line| line.contains("$chronik"));
    let run = |(command, flags)| {
        let output = Command::new("timeout")
            .args(["90", "sh", "-c", &format!("{command} {flags}")])
            .output()
            .unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let outputs: Vec<_> = commands
        .take(4)
        .zip(["| head -n 6", "--json", "", "--json --wait 1m"])
        .map(run)
        .collect();
    assert_eq!(has_notice, chronik_types::IS_DEBUG_BUILD);
    assert_eq!(
        outputs[0].matches(r#""customer":"customer-"#).count(),
        6,
        "{outputs:?}"
    );
    assert!(outputs[2].contains("client old-importer"), "{outputs:?}");
    let [group, tables] =
        [1, 3].map(|index| serde_json::from_str::<serde_json::Value>(&outputs[index]).unwrap());
    assert!(
        group["partitions"][0]["lag"].as_i64() >= Some(20),
        "{group}"
    );
    let table = &tables["tables"][0];
    assert!(
        table["rows"].as_i64() > Some(120) && table["bad_rows"] == 0,
        "{tables}"
    );

    // `wait` closes the node's standard input, which stops it.
    assert!(node.wait().unwrap().success());
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn the_demo_never_writes_to_a_directory_that_is_kept() {
    let dir = data_dir();
    let mut start = Command::new(BINARY);
    let output = start
        .args([
            "start",
            "--dev",
            "--demo",
            "--stop-on-stdin-close",
            "--data-dir",
        ])
        .arg(dir.path())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}
