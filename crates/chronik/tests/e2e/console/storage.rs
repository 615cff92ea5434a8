//! The backup, settings and deletions in the console's API.

use std::time::{Duration, Instant};

use chronik_testkit::{Addresses, Cluster, Launcher, Node};
use serde_json::{Value, json};

use super::{Browser, column};
use crate::node::{BINARY, data_dir};

fn start_with_backup(dir: &std::path::Path) -> Node {
    let url = format!("file://{}", dir.join("backup").display());
    let mut launcher = Launcher::new(BINARY, dir.join("data"));
    launcher.setting("chronik.remote.url", &url);
    launcher.setting("chronik.remote.upload.interval.ms", "1000");
    launcher.setting("log.retention.ms", "3600000");
    launcher.start().unwrap()
}

fn create(browser: &Browser, name: &str, configs: &Value, records: usize) {
    browser.ok(
        "POST /topics",
        json!({ "name": name, "partitions": 1, "configs": configs }),
    );
    for _ in 0..records {
        let record = json!({ "key": { "text": "k" }, "value": { "text": "v" } });
        browser.ok(&format!("POST /topics/{name}/records"), record);
    }
}

/// Polls a path until its first item satisfies the condition, and returns that item.
#[track_caller]
fn first_item(browser: &Browser, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let response = browser.get(path);
        if holds(&response["items"][0]) {
            return response["items"][0].clone();
        }
        assert!(Instant::now() < deadline, "{response}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_preview_counts_what_a_setting_deletes_and_changes_nothing() {
    let dir = data_dir();
    let node = start_with_backup(dir.path());
    let browser = Browser::new(&node, &[]);
    let tiering = json!({
        "remote.storage.enable": "true", "remote.log.delete.on.disable": "true",
        "local.retention.ms": "1", "retention.ms": "-1",
    });
    create(&browser, "clicks", &tiering, 3);
    create(&browser, "orders", &json!({}), 4);
    first_item(&browser, "/topics", |topic| {
        topic["bytes"] == 0 && topic["remote_bytes"].as_i64() > Some(0)
    });
    let preview = |path: &str, configs: Value| {
        let preview = browser.ok(
            &format!("POST {path}/preview"),
            json!({ "configs": configs }),
        );
        let deletions = preview["deletions"].as_array().unwrap().iter();
        let deletions =
            deletions.map(|found| json!([found["topic"], found["cause"], found["records"]]));
        deletions.collect::<Value>()
    };
    let clicks = "/topics/clicks/configs";
    let orders = "/topics/orders/configs";
    assert_eq!(
        preview(clicks, json!({ "remote.storage.enable": null })),
        json!([["clicks", "untiered", 3]])
    );
    assert_eq!(
        preview(orders, json!({ "retention.ms": "1" })),
        json!([["orders", "age", 4]])
    );
    assert_eq!(preview(orders, json!({ "retention.ms": "30m" })), json!([]));
    assert_eq!(
        preview(orders, json!({ "retention.bytes": "0" })),
        json!([["orders", "size", 4]])
    );
    assert_eq!(
        preview(orders, json!({ "cleanup.policy": "compact" })),
        json!([["orders", "compaction", 4]])
    );
    assert_eq!(
        preview("/settings", json!({ "log.retention.ms": "1" })),
        json!([["orders", "age", 4]])
    );
    let invalid = json!({ "configs": { "retention.ms": "soon" } });
    assert_eq!(
        browser.error(&format!("POST {orders}/preview"), invalid),
        "400 INVALID_CONFIG"
    );
    assert_eq!(
        column(&browser.get("/topics")["items"], "records"),
        json!([3, 4])
    );

    let setting = |path: &str, name: &str| {
        let items = browser.get(path)["items"].as_array().unwrap().clone();
        let found = items.into_iter().find(|item| item["name"] == name).unwrap();
        assert!(found["description"].is_string(), "{found}");
        json!([
            found["value"],
            found["source"],
            found["inherited"],
            found["default"]
        ])
    };
    assert_eq!(
        setting(clicks, "retention.ms"),
        json!(["-1", "topic", "3600000", "604800000"])
    );
    for (path, value) in [("/settings", "2h"), ("/settings?node=1", "3h")] {
        browser.ok(
            &format!("PATCH {path}"),
            json!({ "configs": { "log.retention.ms": value } }),
        );
    }
    assert_eq!(
        setting("/settings", "log.retention.ms"),
        json!(["7200000", "cluster", "3600000", "604800000"])
    );
    assert_eq!(
        setting("/settings?node=1", "log.retention.ms"),
        json!(["10800000", "broker", "7200000", "604800000"])
    );
}

#[test]
fn a_trim_refuses_a_topic_that_was_created_again_and_the_backup_lists_the_deleted_one() {
    let dir = data_dir();
    let node = start_with_backup(dir.path());
    let browser = Browser::new(&node, &[]);
    create(&browser, "orders", &json!({}), 3);
    let plan = || {
        let request = json!({ "before": "offset", "value": 2 });
        let preview = browser.ok("POST /topics/orders/trim-preview", request);
        let offset = &preview["items"][0]["offset"];
        json!({ "topic_id": preview["topic_id"], "items": [{ "partition": 0, "offset": offset }] })
    };
    let stale = plan();
    browser.ok("DELETE /topics/orders", Value::Null);
    create(&browser, "orders", &json!({}), 5);
    assert_eq!(
        browser.error("POST /topics/orders/trim", stale.clone()),
        "400 INVALID_REQUEST"
    );
    assert_eq!(browser.get("/topics")["items"][0]["records"], 5);
    browser.ok("POST /topics/orders/trim", plan());
    assert_eq!(browser.get("/topics")["items"][0]["records"], 3);

    let deleted = first_item(&browser, "/backup/deleted-topics", Value::is_object);
    let id = stale["topic_id"].as_str().unwrap();
    let command = format!("chronik backup restore {id} --as orders-restored --bootstrap ");
    assert!(
        deleted["command"].as_str().unwrap().starts_with(&command),
        "{deleted}"
    );
    assert_eq!(browser.get("/backup")["restore_window_ms"], 432_000_000);
}

#[test]
fn a_preview_uses_the_defaults_of_every_node_and_names_what_it_cannot_see() {
    let dir = data_dir();
    let mut cluster =
        Cluster::of_voters(Addresses::loopback(1).unwrap(), BINARY.as_ref(), dir.path());
    for id in 1..=3 {
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        cluster
            .launcher_mut(id)
            .setting("authorizer.class.name", authorizer)
            .setting("allow.everyone.if.no.acl.found", "true");
    }
    cluster
        .launcher_mut(1)
        .setting("log.retention.ms", "0")
        .setting("log.retention.check.interval.ms", "3600000");
    cluster.start_all().unwrap();
    let browser = Browser::new(cluster.node(1).unwrap(), &[]);
    create(&browser, "orders", &json!({}), 2);
    let preview = |path: &str, name: &str| {
        browser.ok(&format!("POST {path}"), json!({ "configs": { name: "0" } }))
    };
    let records = |path, name| column(&preview(path, name)["deletions"], "records");
    // Waits until every node knows the topic, because a node may lag behind the controller.
    for (_, node) in cluster.running() {
        first_item(&Browser::new(node, &[]), "/topics", Value::is_object);
    }
    assert_eq!(
        records("/topics/orders/configs/preview", "retention.ms"),
        json!([2])
    );
    assert_eq!(records("/settings/preview", "log.retention.ms"), json!([2]));
    assert_eq!(
        column(
            &browser.get("/topics/orders/delete-preview")["deletions"],
            "records"
        ),
        json!([2])
    );
    assert_eq!(
        records("/settings/preview?node=2", "log.retention.ms"),
        json!([2])
    );
    // The value in node 1's own file is not in effect, because the other nodes have a safer one.
    assert_eq!(
        records("/settings/preview?node=1", "log.retention.ms"),
        json!([2])
    );

    let denial = json!({
        "principal": "User:ANONYMOUS", "host": "*", "permission": "DENY", "operation": "ALL",
        "resource_type": "TOPIC", "pattern_type": "PREFIXED", "resource": "ord",
    });
    let whole = preview("/settings/preview", "log.retention.ms");
    assert!(
        !whole["warnings"].to_string().contains("not counted"),
        "{whole}"
    );
    browser.ok("POST /acls", json!({ "items": [denial] }));
    let hidden = preview("/settings/preview", "log.retention.ms");
    assert!(!hidden.to_string().contains("orders"), "{hidden}");
    assert!(
        hidden["warnings"].to_string().contains("not counted"),
        "{hidden}"
    );
}
