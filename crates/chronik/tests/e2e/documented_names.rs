//! The names that the manual shows: none of the last release's is dropped in silence, and the metrics are complete.

use std::collections::BTreeSet;

use chronik_testkit::repository_file;

use crate::node::{Node, data_dir};

const PAGES: [&str; 5] = ["cli", "configurations", "findings", "log-events", "metrics"];

/// The names with which a page's list items begin, without labels or values. A flag follows the name of its command.
fn names(page: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut scope = page.to_owned();
    for line in repository_file(&format!("docs/{page}.md")).lines() {
        if let Some(heading) = line.strip_prefix("## ").filter(|_| page == "cli") {
            scope = heading.to_owned();
            names.insert(scope.clone());
        }
        // The other spellings of this option stand once, under "Common options".
        let line = line.replace("`--bootstrap`", "`-b --bootstrap --bootstrap-server`");
        // The names end at the description, or at the facts in parentheses before it.
        let item = line.strip_prefix("- ").unwrap_or_default();
        let start = item.split(": ").next().unwrap().split("` (").next();
        let quoted = start.unwrap_or_default().split('`').skip(1).step_by(2);
        let words =
            quoted.flat_map(|text| text.split(['{', '=']).next().unwrap().split([' ', ',']));
        let words =
            words.filter(|word| word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '-'));
        names.extend(words.map(|word| format!("{scope} {word}")));
    }
    names
}

/// `RELEASE=1` replaces the list with today's names.
#[test]
fn a_name_of_the_last_release_is_still_documented_or_has_an_upgrade_step() {
    let today: BTreeSet<_> = PAGES.into_iter().flat_map(names).collect();
    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/released-names.txt");
    if std::env::var_os("RELEASE").is_some() {
        std::fs::write(list, Vec::from_iter(today.clone()).join("\n") + "\n").unwrap();
    }
    let changelog = repository_file("CHANGELOG.md");
    let unreleased = changelog.split("\n## ").nth(1).unwrap();
    let has_step =
        |name: &str| unreleased.contains(&format!("{}`", name.rsplit(' ').next().unwrap()));
    let released = std::fs::read_to_string(list).unwrap();
    let dropped = released
        .lines()
        .filter(|name| !today.contains(*name) && !has_step(name));
    assert_eq!(dropped.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn every_metric_of_a_node_is_documented() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    node.run("topic create t", "");
    node.run("produce t", "a\n");
    node.run(
        "group reset-offsets g --topic t --to earliest --execute",
        "",
    );
    let page = repository_file("docs/metrics.md");
    let is_documented =
        |name: &str| page.contains(&format!("`{name}`")) || page.contains(&format!("`{name}{{"));
    let metrics = node.metrics();
    let served = metrics.samples().iter().map(|sample| sample.name.as_str());
    let missing = served.filter(|name| {
        let of_histogram = ["_bucket", "_count", "_sum"]
            .iter()
            .find_map(|end| name.strip_suffix(end));
        !is_documented(name) && !of_histogram.is_some_and(is_documented)
    });
    assert_eq!(missing.collect::<BTreeSet<_>>(), BTreeSet::new());
}
