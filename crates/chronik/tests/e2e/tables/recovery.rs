//! A secured node with every feature enabled is lost, and is restored with the steps of `docs/failover.md`.

use std::path::Path;

use chronik_testkit::Launcher;
use serde_json::{Value, json};

use super::assert_refused;
use crate::backup::files;
use crate::backup::secured::run_as;
use crate::bench::Ended;
use crate::node::{BINARY, Node, data_dir};
use crate::registry::Registry;

fn start(dir: &Path, name: &str) -> Node {
    let mut launcher = Launcher::new(BINARY, dir.join(name));
    launcher
        .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .setting(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .setting("chronik.admin.password", "admin-password")
        .setting("chronik.registry.listener", "127.0.0.1:0")
        .setting(
            "chronik.remote.url",
            format!("file://{}/store", dir.display()),
        )
        .setting(
            "chronik.table.url",
            format!("file://{}/lake", dir.display()),
        );
    Node(launcher.start().unwrap())
}

fn attempt(node: &Node, line: &str) -> Ended {
    let registry = format!(
        "--registry-kafka-login --registry-url http://{}",
        Registry::of(node).address
    );
    run_as(
        node,
        ("admin", "admin-password"),
        &line.replace("REGISTRY", &registry),
    )
}

#[track_caller]
fn run(node: &Node, line: &str) -> String {
    let ended = attempt(node, line);
    assert_eq!(ended.code, Some(0), "{line}: {ended:#?}");
    ended.stdout
}

fn described(node: &Node) -> Vec<Value> {
    let targets = [
        "--cluster",
        "--group workers",
        "--topic orders",
        "--topic clicks",
        "--topic dlq.orders",
        "--topic _schemas",
    ];
    let settings = targets.map(|target| format!("config describe {target}"));
    let lines = settings
        .iter()
        .map(String::as_str)
        .chain(["acl list", "user list", "quota list"]);
    lines
        .map(|line| attempt(node, &format!("{line} --json")).json(0))
        .collect()
}

#[test]
fn a_lost_cluster_returns_healthy_with_the_same_settings_although_its_schemas_come_late() {
    let dir = data_dir();
    let root = dir.path().display();
    std::fs::write(
        dir.path().join("schema"),
        r#"{"type":"record","name":"O","fields":[{"name":"cents","type":"long"}]}"#,
    )
    .unwrap();
    std::fs::write(dir.path().join("record"), r#"{"cents":1}"#).unwrap();
    let produce = format!("produce orders --file {root}/record");
    let old = start(dir.path(), "old");
    for line in [
        "config set --cluster chronik.remote.restore.window.ms=7d log.retention.ms=3d message.max.bytes=2000000",
        "config set --broker 1 log.cleaner.backoff.ms=4711",
        &format!("schema register orders-value {root}/schema REGISTRY"),
        "topic create orders -c chronik.table=append -c confluent.value.schema.validation=true",
        "topic create clicks -c remote.storage.enable=true -c local.retention.ms=1",
        "topic create dlq.orders -c errors.deadletterqueue.group.enable=true",
        "config set --group workers share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.orders",
        "user create billing",
        "acl add --principal billing --consumer --topic orders --group billing",
        "quota set --user billing consumer_byte_rate=1000000",
        &format!("{produce} --encode REGISTRY"),
        "table status --wait 60s",
        "remote status --wait 60s",
    ] {
        run(&old, line);
    }
    let before = described(&old);
    let id = attempt(&old, "topic describe _schemas --json").json(0)[0]["id"].take();
    old.kill();
    let chunk = files(dir.path(), &format!("{}/0/chunks/", id.as_str().unwrap())).remove(0);
    std::fs::rename(&chunk, dir.path().join("aside")).unwrap();

    let new = start(dir.path(), "new");
    let restore = format!("remote restore --from {root}/store");
    let ended = attempt(&new, &format!("{restore} --all"));
    assert_refused(
        &ended,
        "read-only until the command is run again: _schemas, orders",
    );
    assert_refused(
        &ended,
        "not restored: log.cleaner.backoff.ms=4711 for broker 1",
    );
    assert_refused(
        &attempt(&new, &format!("{restore} orders")),
        "orders waits for _schemas",
    );
    std::fs::rename(dir.path().join("aside"), &chunk).unwrap();
    assert!(run(&new, &format!("{restore} --all")).contains("chronik table resume --all"));
    assert_eq!(described(&new), before);

    run(&new, "table resume --all");
    assert_refused(&attempt(&new, &produce), "schema");
    run(&new, &format!("{produce} --encode REGISTRY"));
    let table = attempt(&new, "table status --wait 60s --json").json(0)["tables"][0].take();
    assert_eq!(
        json!([table["rows"], table["bad_rows"], table["gaps"]]),
        json!([2, 0, []])
    );
    run(&new, "remote status --wait 60s");
    run(&new, "cluster status --wait-healthy 30s");
}
