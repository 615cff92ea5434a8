//! Iceberg tables on one node: rejected settings, permissions, a full store, and a restore.
//!
//! The client tests `tables.*` cover the main path, with three nodes and the query engines that read the files.

mod erasure;
mod guard;
mod order;
mod recovery;
mod removal;

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_testkit::{Launcher, http};
use serde_json::{Value, json};

use crate::backup::secured::run_as;
use crate::backup::until;
use crate::bench::{Ended, Running};
use crate::filesystem::Filesystem;
use crate::node::{BINARY, Node, data_dir};
use crate::registry::Registry;

fn url(setting: &str, path: &Path) -> String {
    format!("chronik.{setting}.url=file://{}", path.display())
}

fn attempt(node: &Node, line: &str) -> Ended {
    Running::start(data_dir().path(), line, &["-b", &node.kafka]).wait()
}

#[track_caller]
fn assert_refused(ended: &Ended, cause: &str) {
    assert!(
        ended.code != Some(0) && ended.stderr.contains(cause),
        "{ended:#?}"
    );
}

/// Waits until the only table has all records, and returns its status.
#[track_caller]
fn caught_up(node: &Node) -> Value {
    attempt(node, "table status --wait 60s --json").json(0)["tables"][0].take()
}

fn state(node: &Node) -> Value {
    let status: Value = serde_json::from_str(&attempt(node, "table status --json").stdout).unwrap();
    status["tables"][0]["state"].clone()
}

#[test]
fn a_table_needs_a_store_of_its_own_and_an_ordinary_topic() {
    let dir = data_dir();
    let [data, store, lake] = ["data", "store", "lake"].map(|name| dir.path().join(name));
    let start = format!(
        "start --data-dir {} --set {}",
        data.display(),
        url("remote", &store)
    );
    for (path, cause) in [
        (store.join("tables"), "must not overlap chronik.remote.url"),
        (data.join("tables"), "outside the data directory"),
        (dir.path().join("a#b"), "must not contain #"),
    ] {
        let ended = Running::start(dir.path(), &start, &["--set", &url("table", &path)]).wait();
        assert_refused(&ended, cause);
    }

    let node = Node::start(&data);
    let create = "topic create orders --config chronik.table=append";
    assert_refused(&attempt(&node, create), "Set chronik.table.url");
    assert_refused(&attempt(&node, "table status"), "no topic");
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
    let mut names = threads
        .flatten()
        .flat_map(|thread| std::fs::read_to_string(thread.path().join("comm")));
    assert!(!names.any(|name| name.contains("tables")));
    node.kill();

    let node = Node::start_with(&data, &["--dev", "--set", &url("table", &lake)]);
    node.run(create, "");
    node.run("produce orders", "a\n");
    node.run("consume orders -g g --commit --from-beginning -n 1", "");
    for (line, cause) in [
        (
            "topic alter __consumer_offsets --config chronik.table=append",
            "is internal",
        ),
        (
            "topic alter orders --config chronik.table=upsert",
            "off, append",
        ),
        (
            "topic alter orders --config chronik.table.resume=yes",
            "chronik table resume",
        ),
        ("table status orders missing", "\"missing\" is no table"),
        ("table resume orders", "is not stopped"),
    ] {
        assert_refused(&attempt(&node, line), cause);
    }
    assert_eq!(caught_up(&node)["rows"], 1);
    node.kill();

    let node = Node::start(&data);
    assert_refused(
        &attempt(&node, "table status"),
        "its writer has no chronik.table.url",
    );
    assert_eq!(node.metric("chronik_table_failing{topic=\"orders\"}"), 1.0);
    node.run("topic alter orders --config retention.ms=100000", "");
}

#[test]
fn the_catalog_and_the_setting_follow_the_acls_and_no_acl_or_quota_stops_the_writer() {
    let dir = data_dir();
    let mut launcher = Launcher::new(BINARY, dir.path().join("data"));
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    launcher
        .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .setting("authorizer.class.name", authorizer)
        .setting("chronik.admin.password", "admin-password")
        .setting("connection.failed.authentication.delay.ms", "0")
        .setting("chronik.registry.listener", "127.0.0.1:0")
        .setting(
            "chronik.table.url",
            format!("file://{}/lake", dir.path().display()),
        );
    let node = Node(launcher.start().unwrap());
    let run = |user: &str, line: &str| run_as(&node, (user, &format!("{user}-password")), line);
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let registry = format!(
        "--registry-kafka-login --registry-url http://{}",
        Registry::of(&node).address
    );
    let schema =
        r#"{"type": "record", "name": "O", "fields": [{"name": "cents", "type": "long"}]}"#;
    for line in [
        "topic create orders",
        &format!(
            "schema register orders-value {} {registry}",
            file("schema", schema)
        ),
        &format!(
            "produce orders --encode --file {} {registry}",
            file("records", "{\"cents\": 1}\n")
        ),
        "topic create salaries --config chronik.table=append",
        "user create analyst",
        "user create operator",
        "acl add --principal analyst --topic orders --operation Read",
        "acl add --principal operator --topic * --operation Describe --operation AlterConfigs --operation Create",
        "acl add --principal Chronik:tables --topic * --operation All --deny",
        "quota set --default-user consumer_byte_rate=1",
    ] {
        let ended = run("admin", line);
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    }
    for line in ["topic alter orders", "topic create other"] {
        let line = format!("{line} --config chronik.table=append");
        assert_refused(&run("operator", &line), "not authorized for read on topic");
    }
    assert_eq!(
        run("admin", "topic alter orders --config chronik.table=append").code,
        Some(0)
    );
    assert_eq!(
        run(
            "operator",
            "topic alter orders --config chronik.table.interval.ms=500"
        )
        .code,
        Some(0)
    );
    let tables = run("analyst", "table status --wait 60s --json").json(0)["tables"].take();
    assert_eq!(tables.as_array().unwrap().len(), 1, "{tables}");
    assert_eq!([&tables[0]["rows"], &tables[0]["bad_rows"]], [1, 0]);

    assert_refused(
        &run("analyst", "table erase orders --key a"),
        "not authorized for delete",
    );
    let tables = "/iceberg/v1/namespaces/topics/tables";
    for (login, request, status, part) in [
        ("analyst", "GET /orders", 200, "\"name\":\"cents\""),
        (
            "analyst",
            "GET ",
            200,
            "[{\"name\":\"orders\",\"namespace\":[\"topics\"]}]",
        ),
        ("analyst", "GET /salaries", 404, "NoSuchTableException"),
        ("operator", "GET /orders", 403, "Read permission"),
        ("admin", "DELETE /orders", 403, "read-only"),
        ("nobody", "GET /orders", 401, "needs a login"),
        ("", "GET ", 401, "needs a login"),
    ] {
        let basic = STANDARD.encode(format!("{login}:{login}-password"));
        let header = (!login.is_empty()).then(|| format!("Authorization: Basic {basic}\r\n"));
        let line = request.replace(' ', &format!(" {tables}"));
        let response = http::send(&node.http, &line, &header.unwrap_or_default(), "").unwrap();
        let is_expected = response.status() == Some(status) && response.body().contains(part);
        assert!(is_expected, "{login} {line}: {}", response.text);
    }
}

#[test]
fn a_full_store_delays_only_the_table_and_an_emptied_one_is_reported() {
    let Some(volume) = Filesystem::tmpfs("a full table store", 8 << 20) else {
        return;
    };
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &["--set", &url("table", &volume.data())]);
    node.run("topic create orders --config chronik.table=append", "");
    node.run("produce orders", "a\nb\n");
    assert_eq!(caught_up(&node)["rows"], 2);
    volume.fill_completely();
    node.run("produce orders", "c\n");
    until("the status names the cause", || {
        attempt(&node, "table status --wait 1s")
            .stderr
            .contains("No space left")
    });
    assert_refused(&attempt(&node, "cluster status"), "");
    node.run("produce orders", "d\n");
    volume.free();
    assert_eq!(caught_up(&node)["rows"], 4);

    std::fs::remove_dir_all(volume.data().join("orders")).unwrap();
    until("the status names the loss", || {
        attempt(&node, "table status --wait 1s")
            .stderr
            .contains("its folder is gone")
    });
    node.run("topic alter orders --config chronik.table=off", "");
    until("the table is off", || {
        !node.metrics().has("chronik_table_rows")
    });
    node.run("topic alter orders --config chronik.table=append", "");
    assert_eq!(caught_up(&node)["rows"], 4);
}

#[test]
fn a_restored_topic_continues_its_table_only_after_resume_and_skips_no_new_record() {
    let dir = data_dir();
    let [store, lake] = ["store", "lake"].map(|name| dir.path().join(name));
    let tables = ["--set", &url("table", &lake)];
    let source = dir.path().join("source");
    let node = Node::start_with(
        &source,
        &[&tables[..], &["--set", &url("remote", &store)]].concat(),
    );
    node.run(
        "topic create orders --partitions 1 --config chronik.table=append",
        "",
    );
    node.run("produce orders", "a\nb\n");
    node.run("remote status --wait 60s", "");
    node.run("produce orders", "lost\nlost\n");
    assert_eq!(caught_up(&node)["rows"], 4);
    node.kill();

    let restore = format!("remote restore --from {} orders", store.display());
    let plain = Node::start(&dir.path().join("plain"));
    let ended = attempt(&plain, &restore);
    assert!(
        ended.code == Some(0) && ended.stderr.contains("chronik.table=append is left out"),
        "{ended:#?}"
    );

    let node = Node::start_with(&dir.path().join("target"), &tables);
    node.run(&format!("{restore} --as copy"), "");
    assert_refused(&attempt(&node, "table status copy"), "is no table");
    node.run(&restore, "");
    node.run("produce orders", "c\nd\ne\n");
    until("the table is stopped", || state(&node) == "stopped");
    assert_eq!(
        attempt(&node, "table resume orders --json").json(0)["from_beginning"],
        false
    );
    let table = caught_up(&node);
    assert_eq!([&table["rows"], &table["gaps"]], [&json!(7), &json!([])]);
}

#[test]
fn a_typed_table_waits_for_its_registry_and_is_not_restored_without_it() {
    let dir = data_dir();
    let [data, store, lake] = ["data", "store", "lake"].map(|name| dir.path().join(name));
    let tables = url("table", &lake);
    let backup = url("remote", &store);
    let registry = "chronik.registry.listener=127.0.0.1:0";
    let schemas = Node::start_with(
        &dir.path().join("schemas"),
        &["--set", registry, "--set", &tables, "--set", &backup],
    );
    let address = format!("http://{}", Registry::of(&schemas).address);
    let schema = r#"{"type": "object", "properties": {"cents": {"type": "integer"}}}"#;
    schemas.run(
        &format!("schema register orders-value - --type json --registry-url {address}"),
        schema,
    );
    schemas.run("topic create salaries --config chronik.table=append", "");
    schemas.run("remote status --wait 60s", "");

    let external = format!("chronik.console.registry.url={address}");
    let node = Node::start_with(&data, &["--set", &tables, "--set", &external]);
    let ended = attempt(
        &node,
        &format!("remote restore --from {} salaries", store.display()),
    );
    assert!(
        ended.code == Some(0) && ended.stderr.contains("chronik.table=append is left out"),
        "{ended:#?}"
    );
    node.run("topic create orders --config chronik.table=append", "");
    node.run("produce orders", "{\"cents\": 1}\n");
    assert_eq!(caught_up(&node)["rows"], 1);
    node.kill();

    let node = Node::start_with(&data, &["--set", &tables]);
    until("the table fails", || state(&node) == "failing");
    assert_refused(
        &attempt(&node, "table status"),
        "its writer has no schema registry",
    );
}

#[test]
fn a_damaged_batch_blocks_only_its_partition_until_it_is_trimmed() {
    let dir = data_dir();
    let data = dir.path().join("data");
    let tables = url("table", &dir.path().join("lake"));
    let flags = [
        "--set",
        &tables,
        "--set",
        "chronik.scrub.bytes.per.second=0",
    ];
    let node = Node::start_with(&data, &flags);
    node.run("topic create orders --partitions 2", "");
    for (partition, value) in [
        (0, "before\n"),
        (0, "damaged\n"),
        (0, "after\n"),
        (1, "other\n"),
    ] {
        node.run(
            &format!("produce orders --partition {partition} --compression none"),
            value,
        );
    }
    assert_eq!(node.terminate(), Some(0));
    let segment = data.join("orders-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes
        .windows(7)
        .position(|part| part == b"damaged")
        .unwrap();
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).unwrap();

    let node = Node::start_with(&data, &flags);
    node.run("topic alter orders --config chronik.table=append", "");
    until("the table fails with the readable rows", || {
        let status = attempt(&node, "table status --json");
        let table = ["\"failing\"", "\"rows\":2"];
        table.iter().all(|part| status.stdout.contains(part))
    });
    node.run("topic trim orders --partition 0 --offset 2", "");
    let table = caught_up(&node);
    assert_eq!(
        [
            &table["rows"],
            &table["gaps"][0]["from"],
            &table["gaps"][0]["to"]
        ],
        [3, 1, 2]
    );
}
