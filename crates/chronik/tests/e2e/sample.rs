//! Compatibility with the data directories of earlier releases: the current node starts on each sample, and clients
//! read the same data as with that release. The scripts in `tests/samples` create the samples. An existing sample is
//! never regenerated.

use std::path::Path;
use std::process::{Command, Output};
use std::slice::from_ref;

use chronik_client::{
    Client, Fetcher, FetcherOptions, PartitionRange, Start, Stop, TransactionalProducer,
};
use chronik_testkit::Launcher;
use chronik_types::{IsolationLevel, PartitionId, TransactionVersion};
use serde_json::Value;
use tempfile::TempDir;

use crate::backup;
use crate::node::{BINARY, Node, data_dir};
use crate::registry::{self, Registry};

fn run(program: &str, arguments: &[&str], node: Option<&Node>) -> String {
    let mut command = Command::new(program);
    command.args(arguments);
    if let Some(node) = node {
        command.env("CHRONIK_BOOTSTRAP", &node.kafka);
    }
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {error}");
    String::from_utf8(output.stdout).unwrap()
}

/// Consumes the whole topic and returns its records as sorted JSON lines.
fn read(node: &Node, topic: &str) -> Vec<String> {
    let chronik = env!("CARGO_BIN_EXE_chronik");
    let arguments = ["consume", topic, "--from-beginning", "--json"];
    let mut lines: Vec<String> = run(chronik, &arguments, Some(node))
        .lines()
        .map(str::to_owned)
        .collect();
    lines.sort_unstable();
    lines
}

pub(crate) fn unpack(name: &str) -> TempDir {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples");
    let sample = samples.join(name);
    let dir = data_dir();
    let to = dir.path().to_str().unwrap();
    run("tar", &["-xzf", sample.to_str().unwrap(), "-C", to], None);
    dir
}

#[test]
fn a_directory_of_disk_format_1_is_readable_and_writable() {
    let dir = unpack("format-1.tar.gz");
    let data = dir.path().join("data");
    // Retention is disabled, because the records have timestamps from the day the sample was created.
    let settings = dir.path().join("chronik.toml");
    std::fs::write(&settings, "\"log.retention.ms\" = -1\n").unwrap();
    let start = || Node::start_with(&data, &["--config", settings.to_str().unwrap()]);
    let node = start();
    for topic in ["plain", "rolled", "memory", "gone"] {
        let expected = std::fs::read_to_string(dir.path().join(format!("{topic}.json"))).unwrap();
        let mut expected: Vec<&str> = expected.lines().collect();
        expected.sort_unstable();
        assert_eq!(read(&node, topic), expected, "{topic}");
    }
    let chronik = env!("CARGO_BIN_EXE_chronik");
    let new = dir.path().join("new");
    std::fs::write(&new, "of today").unwrap();
    let arguments = ["produce", "memory", "--file", new.to_str().unwrap()];
    run(chronik, &arguments, Some(&node));
    assert_eq!(node.terminate(), Some(0));
    run(chronik, &["log", "check", data.to_str().unwrap()], None);
    let node = start();
    assert_eq!(read(&node, "memory").len(), 51);

    // The sample predates transactions. The start has raised its level, but only the upgrade raises Kafka's.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let init = || {
        runtime.block_on(async {
            let client = Client::connect(from_ref(&node.kafka)).await.unwrap();
            let producer = TransactionalProducer::init(client, "app", Default::default());
            producer.await.map(|producer| producer.protocol())
        })
    };
    assert_eq!(init().unwrap(), TransactionVersion::V1);
    run(chronik, &["cluster", "upgrade"], Some(&node));
    assert_eq!(init().unwrap(), TransactionVersion::V2);
}

/// A node that runs on the sample created by `make_secured.py`, which is unpacked in `dir`.
struct Secured<'a> {
    node: Node,
    dir: &'a Path,
}

impl<'a> Secured<'a> {
    fn start(dir: &'a Path) -> Self {
        let mut launcher = Launcher::new(BINARY, dir.join("data"));
        launcher.listen("SASL_SSL://127.0.0.1:0");
        launcher.args([Path::new("--config"), &dir.join("chronik.toml")]);
        launcher.setting("ssl.keystore.location", dir.join("pki/node-localhost.pem"));
        launcher.setting("ssl.truststore.location", dir.join("pki/ca.pem"));
        let node = Node(launcher.start().unwrap());
        Self { node, dir }
    }

    /// Runs a command with the user's name and password, unless `line` specifies other credentials.
    fn try_as(&self, user: &str, line: &str) -> Output {
        let mut command = Command::new(BINARY);
        command.args(line.split(' ')).current_dir(self.dir);
        command.args(["-b", &self.node.kafka, "--tls-ca", "pki/ca.pem"]);
        command.env("CHRONIK_SASL_USERNAME", user);
        command.env("CHRONIK_SASL_PASSWORD_FILE", format!("{user}.secret"));
        command.output().unwrap()
    }

    /// Runs a command with `--json`, and returns the printed JSON values as an array.
    #[track_caller]
    fn json_as(&self, user: &str, line: &str) -> Value {
        let output = self.try_as(user, &format!("{line} --json"));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {error}");
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        lines.map(Result::unwrap).collect()
    }
}

/// Whether `now` equals `then`. `now` may have additional keys, because a later release may have added them. It
/// lacks `member`, which repeated the first of `members`.
fn is_unchanged(then: &Value, now: &Value) -> bool {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => then
            .iter()
            .filter(|(key, _)| *key != "member")
            .all(|(key, then)| now.get(key).is_some_and(|now| is_unchanged(then, now))),
        (Value::Array(then), Value::Array(now)) => {
            then.len() == now.len() && then.iter().zip(now).all(|(a, b)| is_unchanged(a, b))
        }
        _ => then == now,
    }
}

#[test]
fn a_directory_of_release_0_1_0_keeps_its_users_acls_quotas_and_transactions() {
    const LEDGER: &str = "consume ledger --from-beginning --isolation-level read_committed";
    let dir = unpack("release-0.1.0.tar.gz");
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    run(BINARY, &["tls", "init", "--dir", &path("pki")], None);
    let expected = std::fs::read_to_string(path("expected.json")).unwrap();
    let expected: Value = serde_json::from_str(&expected).unwrap();
    let secured = Secured::start(dir.path());

    // The sample's open transaction has normally timed out. It is aborted explicitly in case this machine's clock is
    // behind the sample's date.
    secured.try_as("alice", "txn abort ledger-open --yes");
    let read = secured.json_as(
        "alice",
        &format!("{LEDGER} --follow --count 8 --timeout 60s"),
    );
    assert_eq!(read[7]["value"], "behind", "{read}");
    for (line, then) in expected.as_object().unwrap() {
        let now = secured.json_as("admin", line);
        assert!(is_unchanged(then, &now), "{line}: {then} became {now}");
    }
    // The aborted transaction had a pending offset commit of 4 for the group. That offset must not become the committed
    // offset.
    let group = secured.json_as("alice", "group describe billing");
    assert_eq!(group[0]["partitions"][0]["offset"], 3, "{group}");

    let denied = secured.try_as("alice", "topic describe table");
    let denied = String::from_utf8_lossy(&denied.stderr);
    assert!(denied.contains("TOPIC_AUTHORIZATION_FAILED"), "{denied}");
    let token = expected["user token list"][0][0]["id"].as_str().unwrap();
    let login = format!(
        "--sasl-delegation-token --sasl-username={token} --sasl-password-file token.secret"
    );
    secured.json_as("alice", &format!("topic describe ledger {login}"));

    let written = secured.try_as("alice", "produce ledger --file alice.secret");
    assert!(written.status.success(), "{written:?}");
    assert_eq!(secured.node.terminate(), Some(0));
    run(BINARY, &["log", "check", &path("data")], None);
    let read = Secured::start(dir.path()).json_as("alice", LEDGER);
    assert_eq!(read.as_array().unwrap().len(), 9, "{read}");
}

/// Returns the values of a topic's committed records. The read fails if the Java consumer and librdkafka would not
/// return the same records.
async fn committed_values(node: &Node, topic: &str) -> Value {
    let client = Client::connect(from_ref(&node.kafka)).await.unwrap();
    let range = PartitionRange {
        topic: topic.to_owned(),
        partition: PartitionId::new(0),
        start: Start::Earliest,
        stop: Stop::HighWatermark,
    };
    let options = FetcherOptions {
        isolation: IsolationLevel::ReadCommitted,
        checks_aborted_list: true,
        ..FetcherOptions::default()
    };
    let mut fetcher = Fetcher::open(client, from_ref(&range), options)
        .await
        .unwrap();
    let mut values = Vec::new();
    while let Some(record) = fetcher.next().await.unwrap() {
        values.push(String::from_utf8(record.value.unwrap().into()).unwrap());
    }
    values.into()
}

#[tokio::test]
async fn a_directory_of_release_0_3_0_serves_its_evicted_records_and_continues_its_backup() {
    let dir = unpack("release-0.3.0.tar.gz");
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let settings = path("chronik.toml");
    let url = format!("chronik.remote.url=file://{}", path("backup"));
    let node = Node::start_with(
        &dir.path().join("data"),
        &["--config", &settings, "--set", &url],
    );
    let expected = std::fs::read_to_string(path("expected.json")).unwrap();
    let expected: Value = serde_json::from_str(&expected).unwrap();
    assert_eq!(committed_values(&node, "orders").await, expected["orders"]);

    node.run("topic alter orders --config local.retention.ms=1", "");
    backup::tiering::until_evicted(&node, "orders");
    node.run("remote status --wait 30s", "");
    let target = Node::start(&dir.path().join("target"));
    target.run(
        &format!("remote restore --all --from {}", path("backup")),
        "",
    );
    for (topic, values) in expected.as_object().unwrap() {
        assert_eq!(committed_values(&node, topic).await, *values);
        assert_eq!(committed_values(&target, topic).await, *values);
    }
    let client = Client::connect(from_ref(&target.kafka)).await.unwrap();
    assert_eq!(crate::migrate::committed(&client, "billing").await, [10]);
}

#[test]
fn a_directory_of_release_0_2_0_keeps_its_groups_of_each_type_and_its_schemas() {
    let dir = unpack("release-0.2.0.tar.gz");
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let settings = path("chronik.toml");
    let flags = [["--config", &settings], registry::FLAGS].concat();
    let start = || Node::start_with(&dir.path().join("data"), &flags);
    let json = |node: &Node, line: &str, input: &str| -> Value {
        let mut line = format!("{line} --json");
        if line.starts_with("schema ") || line.contains(" --decode") {
            line += &format!(" --registry-url http://{}", Registry::of(node).address);
        }
        let text = node.run(&line, input);
        let lines = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
        lines.map(Result::unwrap).collect()
    };
    let expected = std::fs::read_to_string(path("expected.json")).unwrap();
    let expected: Value = serde_json::from_str(&expected).unwrap();

    // The node starts twice, so that the second start reads the state that the first one recovered.
    let mut node = start();
    for _ in 0..2 {
        for (line, then) in expected.as_object().unwrap() {
            let now = json(&node, line, "");
            assert!(is_unchanged(then, &now), "{line}: {then} became {now}");
        }
        assert_eq!(node.terminate(), Some(0));
        run(BINARY, &["log", "check", &path("data")], None);
        node = start();
    }

    // In the sample, a share group member released two jobs, and accepted or rejected the others.
    node.run("produce jobs", "job-6\n");
    let jobs = node.run(
        "consume jobs --share-group share --commit --count 3 --timeout 60s",
        "",
    );
    assert_eq!(jobs, "job-1\njob-4\njob-6\n");

    let (code, refusal) = node.command(&["produce", "orders", "--file", &settings]);
    assert_eq!(code, Some(1), "{refusal}");
    assert!(refusal.contains("schema id"), "{refusal}");
    // Schema id 6 was deleted permanently, and must not be reused.
    let registered = json(&node, "schema register new - --type avro", r#""int""#);
    assert_eq!(registered[0]["id"], 7, "{registered}");
}

#[test]
fn a_directory_of_release_0_4_0_continues_its_table_and_its_backup() {
    continues_its_table_and_its_backup(&unpack("release-0.4.0.tar.gz"));
}

#[test]
fn a_directory_of_release_0_5_0_continues_its_table_and_its_backup() {
    let dir = unpack("release-0.5.0.tar.gz");
    let node = continues_its_table_and_its_backup(&dir);
    assert!(
        node.run("config describe --group workers", "")
            .contains("exponential")
    );
}

#[test]
fn a_directory_of_release_0_6_0_remembers_its_applied_files() {
    let dir = unpack("release-0.6.0.tar.gz");
    let node = continues_its_table_and_its_backup(&dir);
    let topics = node.run("topic list", "");
    assert!(
        topics.contains("declared") && !topics.contains("withdrawn"),
        "{topics}"
    );
}

#[test]
fn a_directory_of_release_0_7_0_continues_its_table_and_its_backup() {
    continues_its_table_and_its_backup(&unpack("release-0.7.0.tar.gz"));
}

fn continues_its_table_and_its_backup(dir: &TempDir) -> Node {
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    run(BINARY, &["log", "check", &path("data")], None);
    let mut launcher = Launcher::new(BINARY, path("data"));
    launcher
        .wrapper(["env", "-C", &path("")])
        .args(["--config", "chronik.toml"]);
    let node = Node(launcher.start().unwrap());
    node.run("cluster upgrade", "");
    node.run("produce orders", "102\n");
    let status: Value =
        serde_json::from_str(&node.run("table status --wait 60s --json", "")).unwrap();
    assert_eq!(status["tables"][0]["rows"], 102, "{status}");
    node.run("remote status --wait 30s", "");
    let target = Node::start(&dir.path().join("target"));
    target.run(
        &format!("remote restore --all --from {}", path("backup")),
        "",
    );
    let orders: Vec<_> = (1..=102).map(|number| format!("{number}\n")).collect();
    for node in [&node, &target] {
        assert_eq!(
            node.run("consume orders -g billing --commit -n 92", ""),
            orders[10..].concat()
        );
        assert_eq!(
            node.run("consume orders --from-beginning", ""),
            orders.concat()
        );
        assert!(
            node.run("consume latest --from-beginning", "")
                .starts_with("1\n2\n")
        );
    }
    let log = node.log.lock().unwrap().join("\n");
    assert!(
        !log.contains("table_created") && !log.contains("ERROR"),
        "{log}"
    );
    node
}
