//! Tests backward compatibility: every interface that an earlier release offered is still accepted.
//!
//! `tests/data/list_interfaces.py` writes the list of a release's interfaces. The script prepares its nodes in the same
//! way as these tests.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};
use std::slice::from_ref;

use chronik_client::{
    Client, Connection, ProducerRecord, TransactionOptions, TransactionalProducer,
};
use chronik_protocol::generated::ApiVersionsRequest;
use chronik_testkit::http::get_ok;
use chronik_types::{PartitionId, TransactionVersion};
use serde_json::Value;

use crate::backup;
use crate::node::{BINARY, Node, data_dir};
use crate::registry::{self, Registry};

/// The interface lists of the preview and of every release.
const LISTS: [&str; 7] = [
    include_str!("../data/interfaces-67ca4b9.txt"),
    include_str!("../data/interfaces-58fd2c22.txt"),
    include_str!("../data/interfaces-bbbae4e2.txt"),
    include_str!("../data/interfaces-1dbe90f2.txt"),
    include_str!("../data/interfaces-b7d436e7.txt"),
    include_str!("../data/interfaces-214bbd4f.txt"),
    include_str!("../data/interfaces-d1b79259.txt"),
];

/// A line of a list: the name before the colon, and the words after it.
type Row = (&'static str, Vec<&'static str>);

/// The rows of a section in all lists, in their order and without repetitions.
fn section(name: &str) -> Vec<Row> {
    let header = format!("\n[{name}]");
    let sections = LISTS.iter().filter_map(|list| list.split_once(&header));
    let lines = sections.flat_map(|(_, rest)| rest.lines().skip(1).take_while(|l| !l.is_empty()));
    let mut seen = BTreeSet::new();
    let rows = lines.filter(|line| seen.insert(*line)).map(|row| {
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

/// The flags and variables that a command's help lists.
fn listed_options(help: &str) -> BTreeSet<&str> {
    // A description that wraps is indented further than a flag.
    let lines = help.lines().filter(|line| !line.starts_with("       "));
    let flags = lines.flat_map(|line| {
        let words = line.split([' ', ',']).filter(|word| !word.is_empty());
        words.take_while(|word| word.starts_with('-'))
    });
    let variables = help.split("[env:").skip(1);
    let variables = variables.filter_map(|rest| rest.trim_start().split(['=', ']']).next());
    flags.chain(variables).collect()
}

#[test]
fn every_command_flag_and_variable_is_accepted() {
    for (command, options) in section("commands") {
        // With `--help` the command line is parsed and nothing runs.
        let parse = |flag: &[&str]| {
            let mut parse = Command::new(BINARY);
            parse.args(command.split(' ').skip(1)).args(flag);
            parse.arg("--help").output().unwrap()
        };
        let is_unknown =
            |flag| String::from_utf8_lossy(&parse(&[flag]).stderr).contains("unexpected argument");
        let help = parse(&[]);
        assert!(help.status.success(), "{command}");
        let help = String::from_utf8(help.stdout).unwrap();
        let listed = listed_options(&help);
        // An option that is missing from the help must still be accepted as an alias. The help does not list aliases.
        for option in options
            .into_iter()
            .filter(|option| !listed.contains(option))
        {
            let is_alias = option.starts_with('-') && !is_unknown(option);
            assert!(is_alias, "{command} {option}");
            assert!(is_unknown("--no-such-flag"), "{command}");
        }
    }
}

#[test]
fn every_setting_is_accepted_in_a_file_and_as_a_variable() {
    let dir = data_dir();
    let file = dir.path().join("one.toml");
    let empty = dir.path().join("empty.toml");
    std::fs::write(&empty, "").unwrap();
    let check = |file: &Path| {
        let mut command = Command::new(BINARY);
        command.args(["config", "check"]).arg(file);
        command
    };
    for (name, words) in section("settings") {
        let variable = words[0];
        let value = words.get(1).copied().unwrap_or_default();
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

/// Returns the paths of all keys in these JSON documents. Array indexes are not part of a path.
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

/// Runs the commands of a section in `dir`, and checks the keys of their output.
fn check_json(name: &str, dir: &Path, variables: &[(&str, &str)]) {
    std::fs::write(
        dir.join("cluster.yaml"),
        "topics: {applied: {partitions: 1}}",
    )
    .unwrap();
    // Commands depend on earlier commands, so each runs only once. Its output is checked for the keys of all releases
    // together.
    let mut rows: Vec<Row> = Vec::new();
    for (line, keys) in section(name) {
        match rows.iter_mut().find(|(known, _)| *known == line) {
            Some((_, known)) => known.extend(keys),
            None => rows.push((line, keys)),
        }
    }
    for (line, keys) in rows {
        let mut command = Command::new(BINARY);
        let value = |word: &'static str| {
            let found = variables
                .iter()
                .find(|(name, _)| word.strip_prefix('$') == Some(name));
            found.map_or(word, |(_, value)| value)
        };
        command.args(line.split(' ').map(value)).current_dir(dir);
        command.env("XDG_CONFIG_HOME", dir);
        let output = command.envs(variables.iter().copied()).output().unwrap();
        let found = json_keys(std::str::from_utf8(&output.stdout).unwrap());
        let error = String::from_utf8_lossy(&output.stderr);
        for key in keys {
            assert!(found.contains(key), "{line}: no {key} in {found:?} {error}");
        }
    }
}

fn check_metrics(name: &str, node: &Node) {
    let metrics = node.metrics();
    for (name, labels) in section(name) {
        let series = metrics.select(name);
        let series = series.first().expect(name);
        for label in labels {
            let mut names = series.labels.iter();
            assert!(names.any(|(name, _)| name == label), "{name}: {label}");
        }
    }
}

fn check_routes(name: &str, address: &str) {
    for (path, keys) in section(name) {
        let body = get_ok(address, path).unwrap();
        for key in keys {
            assert!(json_keys(&body).contains(key), "{path}: no {key} in {body}");
        }
    }
}

fn check_console_methods(node: &Node) {
    let description = get_ok(&node.http, "/api/v1/openapi.json").unwrap();
    let description: Value = serde_json::from_str(&description).unwrap();
    for (path, methods) in section("console") {
        for method in methods {
            let operation = &description["paths"][path][method];
            assert!(operation.is_object(), "{method} {path}");
        }
    }
}

/// Opens the transaction `x` on topic `t`. Uses transaction protocol V1, in which the partition leader verifies each
/// transactional write.
async fn open_transaction(node: &Node) -> TransactionalProducer {
    let client = Client::connect(from_ref(&node.kafka)).await.unwrap();
    let options = TransactionOptions {
        protocol: Some(TransactionVersion::V1),
        ..TransactionOptions::default()
    };
    let producer = TransactionalProducer::init(client, "x", options);
    let mut producer = producer.await.unwrap();
    let record = ProducerRecord {
        timestamp: chronik_verify::content::now(),
        ..ProducerRecord::default()
    };
    let delivery = producer.send("t", PartitionId::new(0), record).await;
    delivery.unwrap().await.unwrap();
    producer
}

#[tokio::test]
async fn every_json_key_route_metric_and_api_version_is_served() {
    let dir = data_dir();
    let no_delay = ["--set", "group.initial.rebalance.delay.ms=0"];
    let node = Node::start_with(&dir.path().join("data"), &no_delay);
    let create = "topic create t --config retention.ms=86400000";
    node.run(create, "");
    // Creating the topic again fails, which gives the error counter a series.
    let again = node.command(&create.split(' ').collect::<Vec<_>>());
    assert_eq!(again.0, Some(1));
    node.run("produce t", "a\n");
    node.run(
        "group reset-offsets g --topic t --to earliest --execute",
        "",
    );
    let _producer = open_transaction(&node).await;

    check_routes("routes", &node.http);
    check_console_methods(&node);
    let addresses = [
        ("CHRONIK_BOOTSTRAP", node.kafka.as_str()),
        ("CHRONIK_HTTP_LISTENER", node.http.as_str()),
    ];
    check_json("json", dir.path(), &addresses);
    check_metrics("metrics", &node);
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

    drop(connection);
    assert_eq!(node.terminate(), Some(0));
    std::fs::write(dir.path().join("empty"), "").unwrap();
    check_json("stopped json", dir.path(), &[]);
}

#[test]
fn every_json_key_and_metric_of_a_secured_node_is_served() {
    let dir = data_dir();
    let password = dir.path().join("password");
    std::fs::write(&password, "a password").unwrap();
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        &format!("chronik.admin.password.file={}", password.display()),
        "chronik.http.metrics.open=true",
        "delegation.token.secret.key=the-key-of-the-tokens",
    ];
    let data = dir.path().join("data");
    let mut node = Node::spawn_with_settings("SASL_PLAINTEXT://127.0.0.1:0", &data, &settings);
    node.until_ready();
    let login = [
        ("CHRONIK_BOOTSTRAP", node.kafka.as_str()),
        ("CHRONIK_SASL_USERNAME", "admin"),
        ("CHRONIK_SASL_PASSWORD_FILE", "password"),
    ];
    check_json("secured json", dir.path(), &login);
    check_metrics("secured metrics", &node);
}

#[test]
fn every_json_key_and_route_of_the_registry_and_of_share_groups_is_served() {
    let dir = data_dir();
    let no_delay = ["--set", "group.initial.rebalance.delay.ms=0"];
    let flags = [registry::FLAGS, no_delay].concat();
    let node = Node::start_with(&dir.path().join("data"), &flags);
    let address = Registry::of(&node).address;
    let url = format!("http://{address}");
    let schema = r#"{"type": "record", "name": "A", "fields": []}"#;
    std::fs::write(dir.path().join("new.avsc"), schema).unwrap();
    let first = schema.replace(r#""fields""#, r#""doc": "a", "fields""#);
    node.run(
        &format!("schema register t-value - --registry-url {url}"),
        &first,
    );
    node.run(&format!("produce t --encode --registry-url {url}"), "{}\n");
    node.run("config set --group s share.auto.offset.reset=earliest", "");
    node.run("consume t --share-group s --count 1 --format %o", "");

    check_routes("registry routes", &address);
    check_routes("registry console", &node.http);
    let addresses = [
        ("CHRONIK_BOOTSTRAP", node.kafka.as_str()),
        ("CHRONIK_REGISTRY_URL", url.as_str()),
    ];
    check_json("registry json", dir.path(), &addresses);
}

#[test]
fn every_json_key_and_metric_of_the_backup_and_of_a_migration_is_served() {
    let dir = data_dir();
    let store = dir.path().join("store");
    let node = backup::start_backed_up(&dir.path().join("data"), &store);
    let target = Node::start(&dir.path().join("target"));
    node.run(&format!("topic create t {}", backup::tiering::TIERED), "");
    node.run("produce t", "a\n");
    node.run(
        "group reset-offsets g --topic t --to earliest --execute",
        "",
    );
    backup::tiering::until_evicted(&node, "t");
    let url = format!("file://{}", store.display());
    let variables = [
        ("CHRONIK_BOOTSTRAP", node.kafka.as_str()),
        ("STORE", url.as_str()),
        ("TARGET", target.kafka.as_str()),
    ];
    check_json("backup json", dir.path(), &variables);
    check_metrics("backup metrics", &node);
}

#[test]
fn every_json_key_and_metric_of_tables_is_served() {
    let dir = data_dir();
    let url = format!(
        "chronik.table.url=file://{}",
        dir.path().join("lake").display()
    );
    let node = Node::start_with(&dir.path().join("data"), &["--set", &url]);
    node.run(
        "topic create t --partitions 1 -c chronik.table=append -c chronik.table.interval.ms=1000",
        "",
    );
    node.run("produce t", "a\n");
    check_json(
        "table json",
        dir.path(),
        &[("CHRONIK_BOOTSTRAP", node.kafka.as_str())],
    );
    check_metrics("table metrics", &node);
}

/// These metrics are only looked up in `docs/metrics.md`, because the nodes of the other tests have no series for them.
#[test]
fn every_other_metric_is_still_documented_with_its_labels() {
    let page = chronik_testkit::repository_file("docs/metrics.md");
    for (name, labels) in section("documented metrics") {
        let (_, rest) = page.split_once(&format!("`{name}{{")).expect(name);
        let (listed, _) = rest.split_once('}').unwrap();
        for label in labels {
            assert!(
                listed.split(',').any(|listed_label| listed_label == label),
                "{name}: {label}"
            );
        }
    }
}

/// Checking `docs/log-events.md` is enough, because `cargo xtask tidy` checks that the page matches the code.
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

/// Collects the module path and the source of every Rust file below `folder`.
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
    let mut security = Vec::new();
    modules(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../chronik-security/src"),
        "chronik_server::security",
        &mut security,
    );
    for (module, source) in &security {
        for call in source.split("tracing::").skip(1) {
            let target = call.split(',').next().unwrap();
            assert!(
                target.ends_with(&format!("target: {module:?}"))
                    || target.ends_with("target: AUDIT_LOGGER"),
                "{module}: {target}"
            );
        }
    }
    sources.extend(security);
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
