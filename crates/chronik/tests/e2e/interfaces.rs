//! The interface promise: everything that commit 67ca4b9 offered is still accepted.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use chronik_client::Connection;
use chronik_protocol::generated::ApiVersionsRequest;
use serde_json::Value;

use crate::node::{BINARY, Node, data_dir};

const STORED: &str = include_str!("../data/interfaces-67ca4b9.txt");

/// The rows of a section: what stands before the colon, and the words after it.
fn section(name: &str) -> Vec<(&'static str, Vec<&'static str>)> {
    let (_, rest) = STORED.split_once(&format!("\n[{name}]")).unwrap();
    let rows = rest.lines().skip(1).take_while(|line| !line.is_empty());
    let rows = rows.map(|row| {
        let split = row.split_once(": ");
        let (name, words) = split.unwrap_or_else(|| (row.trim_end_matches(':'), ""));
        (name, words.split_whitespace().collect())
    });
    let rows: Vec<_> = rows.collect();
    assert!(!rows.is_empty(), "{name}");
    rows
}

fn run(command: &mut Command) -> (Option<i32>, String) {
    let Output { status, stderr, .. } = command.output().unwrap();
    (status.code(), String::from_utf8(stderr).unwrap())
}

#[test]
fn every_command_and_flag_is_accepted() {
    for (command, flags) in section("commands") {
        // With `--help` the command line is parsed and nothing runs.
        let parse = |flag: &[&str]| {
            let words = command.split(' ').skip(1);
            run(Command::new(BINARY).args(words).args(flag).arg("--help"))
        };
        let is_unknown = |flag| parse(&[flag]).1.contains("unexpected argument");
        assert_eq!(parse(&[]), (Some(0), String::new()), "{command}");
        assert!(is_unknown("--no-such-flag"), "{command}");
        for flag in flags {
            assert!(!is_unknown(flag), "{command} {flag}");
        }
    }
}

#[test]
fn every_setting_is_accepted_in_a_file_and_as_a_variable() {
    let dir = data_dir();
    let (file, empty) = (dir.path().join("one.toml"), dir.path().join("empty.toml"));
    std::fs::write(&empty, "").unwrap();
    let check = |file: &Path| {
        let mut command = Command::new(BINARY);
        command.args(["config", "check"]).arg(file);
        command
    };
    for (name, words) in section("settings") {
        let (variable, value) = (words[0], words.get(1).copied().unwrap_or_default());
        std::fs::write(&file, format!("{name:?} = {value:?}\n")).unwrap();
        let accepted = (Some(0), String::new());
        assert_eq!(run(&mut check(&file)), accepted, "{name}");
        assert_eq!(
            run(check(&empty).env(variable, value)),
            accepted,
            "{variable}"
        );
    }
}

/// The paths of all keys in these JSON documents; an array adds nothing to a path.
fn json_keys(text: &str) -> BTreeSet<String> {
    fn walk(value: &Value, prefix: &str, keys: &mut BTreeSet<String>) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| walk(item, prefix, keys)),
            Value::Object(fields) => {
                for (key, value) in fields {
                    keys.insert(format!("{prefix}{key}"));
                    walk(value, &format!("{prefix}{key}."), keys);
                }
            }
            _ => {}
        }
    }
    let mut keys = BTreeSet::new();
    for document in serde_json::Deserializer::from_str(text).into_iter() {
        walk(&document.expect(text), "", &mut keys);
    }
    keys
}

#[tokio::test]
async fn every_json_key_route_metric_and_api_version_is_served() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let command = |line: &str| node.command(&line.split(' ').collect::<Vec<_>>());
    let create = "topic create t --config retention.ms=86400000";
    assert_eq!(command(create).0, Some(0));
    // It fails this time, which gives the error counter a series.
    assert_eq!(command(create).0, Some(1));
    let mut produce = Command::new(BINARY);
    produce.args(["produce", "t", "--bootstrap", &node.kafka]);
    let mut produce = produce.stdin(Stdio::piped()).spawn().unwrap();
    produce.stdin.take().unwrap().write_all(b"a\n").unwrap();
    assert!(produce.wait().unwrap().success());
    let commit = command("group reset-offsets g --topic t --to earliest --execute");
    assert_eq!(commit.0, Some(0), "{}", commit.1);

    for (line, keys) in section("json") {
        let mut json = Command::new(BINARY);
        json.args(line.split(' '))
            .args(["--bootstrap", &node.kafka]);
        let found = json_keys(std::str::from_utf8(&json.output().unwrap().stdout).unwrap());
        for key in keys {
            assert!(found.contains(key), "{line}: {key} is not in {found:?}");
        }
    }
    for (path, keys) in section("routes") {
        let body = chronik_testkit::http::get_ok(&node.http, path).unwrap();
        for key in keys {
            assert!(
                json_keys(&body).contains(key),
                "{path}: {key} is not in {body}"
            );
        }
    }
    let metrics = node.metrics();
    for (name, labels) in section("metrics") {
        let series = metrics.select(name);
        let series = series.first().expect(name);
        for label in labels {
            let mut names = series.labels.iter();
            assert!(names.any(|(name, _)| name == label), "{name}: {label}");
        }
    }
    let openmetrics = "content-type: application/openmetrics-text; version=1.0.0";
    assert!(node.get("/metrics").contains(openmetrics));

    let connection = Connection::connect(&node.kafka).await.unwrap();
    let served = connection
        .call(&ApiVersionsRequest::default(), 0)
        .await
        .unwrap();
    for (key, versions) in section("apis") {
        let [key, min, max] = [key, versions[0], versions[1]].map(|n| n.parse::<i16>().unwrap());
        let api = served.api_keys.iter().find(|api| api.api_key == key);
        let is_served = api.is_some_and(|api| api.min_version <= min && api.max_version >= max);
        assert!(is_served, "API {key}, versions {min} to {max}: {api:?}");
    }
}

/// `cargo xtask tidy` holds the page equal to the code.
#[test]
fn every_log_event_keeps_its_name_and_fields() {
    let page = chronik_testkit::repository_file("docs/log-events.md");
    for (event, fields) in section("log events") {
        let mut rows = page.lines();
        let row = rows.find(|row| row.starts_with(&format!("| `{event}` |")));
        let listed = row.expect(event).split('|').nth(3).unwrap();
        for field in fields {
            assert!(listed.contains(&format!("`{field}`")), "{event}: {field}");
        }
    }
}

/// (module path, source) of every Rust file below `folder`.
fn modules(folder: &Path, module: &str, found: &mut Vec<(String, String)>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let module = format!("{module}::{}", path.file_stem().unwrap().display());
        if path.is_dir() {
            modules(&path, &module, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push((module, std::fs::read_to_string(path).unwrap()));
        }
    }
}

#[test]
fn every_logger_name_still_covers_its_events() {
    let mut sources = Vec::new();
    for name in chronik_settings::loggers::LOGGERS
        .iter()
        .filter(|name| name.starts_with("chronik"))
    {
        let folder = format!("../{}/src", name.replace('_', "-"));
        modules(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join(folder),
            name,
            &mut sources,
        );
    }
    for (logger, events) in section("loggers") {
        let filter = chronik_settings::loggers::with_logger_aliases(logger);
        let covers = |module: &str| filter.split(',').any(|name| module.starts_with(name));
        for event in events {
            let call = format!("event = \"{event}\"");
            let mut covered = sources.iter().filter(|(module, _)| covers(module));
            assert!(
                covered.any(|(_, source)| source.contains(&call)),
                "{logger} no longer covers {event}: add a row to loggers.rs of chronik-settings"
            );
        }
    }
}

#[test]
fn a_former_logger_name_sets_the_level_of_a_running_node() {
    let dir = data_dir();
    let filter = "error,chronik_server::lifecycle=info";
    let node = Node::spawn("127.0.0.1:0", dir.path(), &["--log-level", filter]);
    node.wait_for_line("event=\"registered\"");
}
