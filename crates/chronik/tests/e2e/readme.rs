//! The README: its commands work as written, and it names the releases as the other pages do.

use std::process::Command;

use crate::node::{BINARY, Node, data_dir};

#[test]
fn readmes_commands_work_as_written() {
    let readme = chronik_testkit::repository_file("README.md");
    let is_command = |line: &&str| line.starts_with("chronik ") || line.contains("| chronik ");
    let commands = readme.lines().filter(is_command);
    let commands: Vec<&str> = commands.filter(|line| !line.contains(" start")).collect();
    assert_eq!(commands.len(), 3, "{commands:?}");
    let dir = data_dir();
    let node = Node::start(dir.path());
    let mut last = String::new();
    for command in commands {
        let script = command.replace("chronik ", &format!("{BINARY} "));
        let output = Command::new("sh")
            .args(["-c", &script])
            .env("CHRONIK_BOOTSTRAP", &node.kafka)
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command}: {error}");
        last = String::from_utf8_lossy(&output.stdout).into_owned();
    }
    assert!(last.contains("hello"), "{last}");
}

#[test]
fn the_readme_the_changelog_and_the_upgrade_guide_name_the_same_releases() {
    let version = env!("CARGO_PKG_VERSION");
    let readme = chronik_testkit::repository_file("README.md");
    let (_, section) = readme.split_once("## Releases\n\n").unwrap();
    let releases = section.lines().next().unwrap();
    assert!(releases.contains(version), "{releases}");
    for (page, text) in [
        ("CHANGELOG.md", releases),
        ("docs/operations.md", releases),
        (
            "docs/deployment.md",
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
        let found = chronik_testkit::repository_file(page).contains(text);
        assert!(found, "{page} lacks: {text}");
    }
}
