//! The commands of the README and of the guide to share groups work as written, and all files name the same version.

use std::path::Path;
use std::process::Command;

use chronik_testkit::repository_file;

use crate::node::{BINARY, Node, data_dir};

/// Runs the `chronik` and `curl` lines of a page's shell blocks against a new node, and returns their outputs.
fn run_commands(page: &str) -> Vec<String> {
    let page = repository_file(page);
    let blocks = page.split("```sh\n").skip(1);
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "```"));
    let is_command = |line: &&str| {
        line.starts_with("chronik ")
            || line.contains("| chronik ")
            || line.contains(".jsonl")
            || line.starts_with("curl ")
    };
    let commands = lines
        .filter(is_command)
        .filter(|line| !line.contains("chronik start"));
    let dir = data_dir();
    let node = Node::start(&dir.path().join("data"));
    let folder = Path::new(BINARY).parent().unwrap().display();
    let path = format!("{folder}:{}", std::env::var("PATH").unwrap());
    let run = |command: &str| {
        let command = command.replace("localhost:9080", &node.http);
        let mut shell = Command::new("timeout");
        shell.args(["60", "sh", "-c", &command]).env("PATH", &path);
        shell.current_dir(dir.path()).env("no_proxy", "*");
        let output = shell
            .env("CHRONIK_BOOTSTRAP", &node.kafka)
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command}: {error}");
        String::from_utf8(output.stdout).unwrap()
    };
    commands.map(run).collect()
}

#[test]
fn readmes_commands_work_as_written() {
    let outputs = run_commands("README.md");
    assert_eq!(outputs.len(), 3, "{outputs:?}");
    assert_eq!(outputs[2], "hello\n");
}

#[test]
fn the_commands_of_the_guide_to_undoing_mistakes_work_as_written() {
    let outputs = run_commands("docs/undo.md");
    assert_eq!(outputs.last().unwrap(), "first order\n", "{outputs:?}");
}

#[test]
fn the_commands_of_the_guide_to_share_groups_work_as_written() {
    let outputs = run_commands("docs/share-groups.md");
    let consumed: Vec<_> = outputs
        .iter()
        .filter(|output| output.starts_with('{'))
        .collect();
    let jobs = "{\"country\":\"CH\"}\n{\"country\":\"DE\"}\n";
    assert_eq!(consumed, [jobs, jobs], "{outputs:?}");
}

#[test]
fn the_commands_of_the_guide_to_http_work_as_written() {
    let outputs = run_commands("docs/http.md");
    assert_eq!(outputs[2], r#"{"cents": 500}"#, "{outputs:?}");
    assert_eq!(outputs[4].matches("offset").count(), 2, "{outputs:?}");
}

#[test]
fn the_changelog_the_chart_and_the_compose_files_name_this_version() {
    let version = env!("CARGO_PKG_VERSION");
    for (page, text) in [
        ("CHANGELOG.md", &format!("\n## {version}")),
        (
            "docs/containers.md",
            &format!("localhost/chronik:{version}"),
        ),
        (
            "deploy/compose/backup.yaml",
            &format!("localhost/chronik:{version}"),
        ),
        (
            "deploy/compose/one-node.yaml",
            &format!("localhost/chronik:{version}"),
        ),
        (
            "deploy/compose/three-nodes.yaml",
            &format!("localhost/chronik:{version}"),
        ),
        (
            "deploy/helm/chronik/Chart.yaml",
            &format!("appVersion: {version}"),
        ),
    ] {
        let found = repository_file(page).contains(text);
        assert!(found, "{page} lacks: {text}");
    }
}
