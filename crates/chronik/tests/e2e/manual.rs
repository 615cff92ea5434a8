//! `chronik docs` has every page, every place that a message names, and finds the command for a task.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use chronik_testkit::repository_file;

use crate::node::{BINARY, Node, data_dir};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The name and the text of each page directly in `docs`, except the index.
pub(crate) fn pages() -> Vec<(String, String)> {
    let files = std::fs::read_dir(Path::new(REPOSITORY).join("docs")).unwrap();
    let files = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let pages = files.filter_map(|file| {
        let name = file.strip_suffix(".md").filter(|name| *name != "README")?;
        Some((name.to_owned(), repository_file(&format!("docs/{file}"))))
    });
    pages.collect()
}

fn docs(topic: &str) -> String {
    let mut command = Command::new(BINARY);
    let output = command.arg("docs").args(topic.split(' ')).output().unwrap();
    assert!(output.status.success(), "{topic}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn every_page_is_in_the_binary_and_in_the_index() {
    let index = docs("");
    for (name, page) in pages() {
        assert_eq!(docs(&name).lines().next(), page.lines().next(), "{name}");
        assert!(index.contains(&format!("(chronik docs {name})")), "{name}");
    }
}

#[test]
fn no_page_repeats_a_heading_because_only_the_first_would_have_an_address() {
    for (_, page) in [
        pages(),
        vec![(String::new(), repository_file("CHANGELOG.md"))],
    ]
    .concat()
    {
        let prose = page.split("```").step_by(2).flat_map(str::lines);
        let mut headings = BTreeSet::new();
        for heading in prose.filter(|line| line.starts_with('#')) {
            assert!(
                headings.insert(heading.trim_start_matches('#')),
                "{heading}"
            );
        }
    }
}

#[test]
fn every_section_that_a_message_names_exists() {
    let mut grep = Command::new("grep");
    grep.args([
        "-rhoE",
        "--include=*.rs",
        "--exclude-dir=tests",
        "--exclude=tests.rs",
    ]);
    grep.args(["docs [a-z-]+/[a-z0-9-]+", "crates"]);
    let found = String::from_utf8(grep.current_dir(REPOSITORY).output().unwrap().stdout).unwrap();
    assert!(found.lines().count() >= 10, "{found}");
    for address in found.lines().map(|line| line.trim_start_matches("docs ")) {
        // Anything else would be searched for, and the first line of a result names its address.
        let printed = docs(address);
        let heading = printed.lines().next().unwrap();
        assert!(!heading.contains("chronik docs"), "{address}: {heading}");
    }
}

#[test]
fn one_search_finds_the_command_for_a_task() {
    for (words, command) in [
        ("restore a deleted topic", "chronik undo topic"),
        (
            "reset offsets of a consumer group",
            "chronik group reset-offsets",
        ),
        ("renew certificates", "chronik tls renew"),
        ("employee leaves, remove user", "chronik user delete"),
        ("add a broker", "chronik cluster"),
        ("retry failed jobs", "chronik group retry"),
        ("GDPR erase", "chronik table erase"),
        ("debezium", "chronik user create debezium"),
        ("staging", "chronik backup restore"),
        ("retention.ms", "`retention.ms`: "),
        ("num.network.threads", "No effect"),
        ("docs/backup.md#tiered-storage", "## Tiered storage\n"),
        ("node_down", "`node_down` (problem"),
    ] {
        let printed = docs(words);
        let (in_full, _) = printed.split_once("## More").unwrap_or((&printed, ""));
        assert!(in_full.contains(command), "{words}: {printed}");
    }
    let mut unknown = Command::new(BINARY);
    let unknown = unknown.args(["docs", "xylophone"]).output().unwrap();
    assert_eq!(unknown.status.code(), Some(1));
}

#[test]
fn the_console_serves_and_searches_the_manual() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let page = node.get("/api/v1/manual?name=index");
    assert!(
        page.contains(r##"<a href=\"#/manual/backup/\">"##),
        "{page}"
    );
    let found = node.get("/api/v1/manual/search?q=retention.ms");
    assert!(found.contains(r#""anchor":"topic-settings""#), "{found}");
}
