//! Subjects and decoded records in the console's API, with the built-in registry and an external one.

use std::path::Path;

use chronik_testkit::Launcher;
use serde_json::{Value, json};

use super::{Browser, column};
use crate::node::{BINARY, Node, data_dir};
use crate::registry::{FLAGS, Registry};

const FIELDS: &str = r#"{"name":"id","type":"long"},{"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":24,"scale":2}}"#;
/// Two orders whose ids would be equal if they were parsed as doubles.
const ORDERS: [&str; 2] = [
    r#"{"id":9007199254740993,"total":12345678901234567890.10}"#,
    r#"{"id":9007199254740992,"total":1.50}"#,
];

fn avro(fields: &str) -> Value {
    let text = format!(r#"{{"type":"record","name":"Order","fields":[{fields}]}}"#);
    json!({ "type": "AVRO", "text": text })
}

fn encoded(subject: &str, json: &str) -> Value {
    json!({ "value": { "schema": { "subject": subject, "json": json } } })
}

fn values(browser: &Browser, topic: &str) -> Value {
    let request = json!({ "direction": "forward" });
    let scan = browser.ok(&format!("POST /topics/{topic}/scan"), request);
    column(&scan["records"], "value")
}

fn has_text(value: &Value, text: &str) -> bool {
    value.as_str().is_some_and(|whole| whole.contains(text))
}

#[test]
fn records_are_encoded_found_and_exported_with_exact_values() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    let browser = Browser::new(&node, &[]);
    browser.ok("POST /topics", json!({ "name": "orders", "partitions": 1 }));
    let produce = "POST /topics/orders/records";
    browser.ok(produce, json!({ "value": { "base64": "AAAAAGP/" } }));
    assert_eq!(browser.get("/subjects")["total"], 0);
    assert!(has_text(
        &values(&browser, "orders")[0]["undecoded"],
        "no schema 99"
    ));
    let check = browser.ok("POST /subject/check?name=orders-value", avro(FIELDS));
    assert_eq!(check["compatible"], true);
    assert_eq!(
        column(&browser.get("/topics")["items"], "name"),
        json!(["orders"])
    );

    browser.ok("POST /subject/versions?name=orders-value", avro(FIELDS));
    for order in ORDERS {
        browser.ok(produce, encoded("orders-value", order));
    }
    let (status, error) = browser.call(
        produce,
        &encoded("orders-value", r#"{"id":1,"total":true}"#),
    );
    assert!(
        status == 400 && has_text(&error["message"], "total"),
        "{error}"
    );
    // Schema 1 with a payload that ends too early.
    browser.ok(produce, json!({ "value": { "base64": "AAAAAAEC" } }));
    let cut = &values(&browser, "orders")[3];
    assert!(
        has_text(&cut["undecoded"], "do not match schema 1"),
        "{cut}"
    );
    assert_eq!(
        (&cut["format"], &cut["base64"]),
        (&json!("hex"), &json!("AAAAAAEC"))
    );

    let request = json!({ "filter": "id = 9007199254740993", "columns": "id, total" });
    let scan = browser.ok("POST /topics/orders/scan", request.clone());
    assert_eq!(column(&scan["records"], "offset"), json!([1]));
    assert_eq!(scan["undecoded"]["count"], 2);
    let record = &scan["records"][0];
    assert_eq!(record["value"]["decoded"], ORDERS[0]);
    assert_eq!(
        record["fields"],
        json!(["9007199254740993", "12345678901234567890.10"])
    );
    assert_eq!(
        record["value"]["schema"],
        json!({ "id": "1", "type": "AVRO", "subject": "orders-value", "version": 1 })
    );
    let found = browser.ok(
        "POST /topics/orders/scan",
        json!({ "search": "\"total\": 1.50", "quick": true }),
    );
    assert_eq!(column(&found["records"], "offset"), json!([2]));
    for (format, text) in [
        ("csv", ",9007199254740993,12345678901234567890.10,"),
        ("json", ORDERS[0]),
    ] {
        let export = browser.ok(
            "POST /topics/orders/export",
            json!({ "scan": request, "format": format }),
        );
        assert!(has_text(&export["text"], text), "{export}");
    }
}

#[test]
fn subjects_are_paged_checked_compared_and_deleted() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    let browser = Browser::new(&node, &[]);
    let register = |subject: &str, schema| {
        browser.ok(&format!("POST /subject/versions?name={subject}"), schema)
    };
    register("a%2Fb", avro(FIELDS));
    let broken = avro(&format!(r#"{FIELDS},{{"name":"note","type":"string"}}"#));
    let check = browser.ok("POST /subject/check?name=a%2Fb", broken.clone());
    let problem = &check["problems"][0];
    assert_eq!(
        problem["rule"], "READER_FIELD_MISSING_DEFAULT_VALUE",
        "{check}"
    );
    assert!(has_text(&problem["field"], "note"), "{check}");
    assert_eq!(
        browser.error("POST /subject/versions?name=a%2Fb", broken.clone()),
        "409 INCOMPATIBLE_SCHEMA"
    );
    browser.ok(
        "PUT /subject/compatibility?name=a%2Fb",
        json!({ "level": "FORWARD" }),
    );
    assert_eq!(register("a%2Fb", broken), json!({ "id": 2, "version": 2 }));
    let comparison = browser.get("/subject/comparison?name=a%2Fb&from=1&to=2");
    let mut changed = comparison["rows"].as_array().unwrap().clone();
    changed.retain(|row| row["changed"] == true);
    assert!(
        changed.len() == 1 && has_text(&changed[0]["right"]["text"], "note"),
        "{comparison}"
    );

    let references = json!([{ "name": "Order", "subject": "a/b", "version": 2 }]);
    register(
        "orders-value",
        json!({ "type": "AVRO", "text": r#"["null","Order"]"#, "references": references }),
    );
    assert_eq!(
        browser.get("/subject/schema?name=orders-value")["references"],
        references
    );
    assert_eq!(
        browser.get("/subject/schema?name=a%2Fb")["referenced_by"],
        json!([{ "subject": "orders-value", "version": 1 }])
    );
    assert_eq!(
        browser.error("DELETE /subject?name=a%2Fb", Value::Null),
        "400 REGISTRY_REFUSED"
    );
    assert_eq!(
        browser.error("DELETE /subject?name=a%2Fb&version=", Value::Null),
        "400 INVALID_REQUEST"
    );
    browser.ok("DELETE /subject?name=a%2Fb&version=1", Value::Null);
    assert_eq!(
        browser.get("/subject?name=a%2Fb"),
        json!({
            "name": "a/b", "topic": "a/b", "versions": [2], "deleted_versions": [1],
            "compatibility": "FORWARD", "has_own_compatibility": true,
        })
    );
    // An empty name is refused, because it would address the whole registry.
    assert_eq!(
        browser.error(
            "PUT /subject/compatibility?name=",
            json!({ "level": "NONE" })
        ),
        "400 INVALID_REQUEST"
    );

    for index in 0..51 {
        register(&format!("orders-{index:02}-value"), avro(""));
    }
    let names = |query: &str| column(&browser.get(&format!("/subjects?{query}"))["items"], "name");
    assert_eq!(
        names("offset=50"),
        json!(["orders-49-value", "orders-50-value", "orders-value"])
    );
    assert_eq!(names("offset=999"), names("offset=50"));
    assert_eq!(names("search=VALUE+07"), json!(["orders-07-value"]));
    assert_eq!(names("topic=orders"), json!(["orders-value"]));
    browser.ok("DELETE /subject?name=orders-value", Value::Null);
    assert_eq!(names("topic=orders"), json!([]));
    assert_eq!(
        browser.get("/subjects?topic=orders&deleted=true")["items"][0]["deleted"],
        true
    );
    browser.ok(
        "DELETE /subject?name=orders-value&permanent=true",
        Value::Null,
    );
    assert_eq!(
        browser.error("GET /subject?name=orders-value", Value::Null),
        "404 SUBJECT_NOT_FOUND"
    );
}

#[test]
fn without_a_registry_the_console_says_so() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let browser = Browser::new(&node, &[]);
    assert_eq!(browser.get("/session")["registry"], Value::Null);
    assert_eq!(
        browser.error("GET /subjects", Value::Null),
        "404 NO_REGISTRY"
    );
    browser.ok("POST /topics", json!({ "name": "orders" }));
    browser.ok(
        "POST /topics/orders/records",
        json!({ "value": { "base64": "AAAAAAEC" } }),
    );
    assert!(has_text(
        &values(&browser, "orders")[0]["undecoded"],
        "no schema registry is configured"
    ));
}

fn secured(dir: &Path) -> Launcher {
    let mut launcher = Launcher::new(BINARY, dir);
    launcher
        .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .setting(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .setting("chronik.admin.password", "admin-secret")
        .setting("connection.failed.authentication.delay.ms", "0");
    launcher
}

/// Alice may read the topic `mine`. One record in `mine` uses a schema that belongs to the topic `theirs`.
fn assert_acls_apply(node: &chronik_testkit::Node) {
    let admin = Browser::log_in(node, "admin", "admin-secret");
    let acl = |topic| {
        json!({ "items": [{
            "principal": "User:alice", "host": "*", "permission": "ALLOW", "operation": "READ",
            "resource_type": "TOPIC", "pattern_type": "LITERAL", "resource": topic,
        }] })
    };
    admin.ok("POST /topics", json!({ "name": "mine", "partitions": 1 }));
    admin.ok("POST /acls", acl("mine"));
    admin.ok(
        "PUT /users?name=alice",
        json!({ "password": "alice-secret" }),
    );
    for (subject, field) in [("mine-value", "open"), ("theirs-value", "hidden")] {
        let schema = avro(&format!(r#"{{"name":"{field}","type":"int"}}"#));
        admin.ok(&format!("POST /subject/versions?name={subject}"), schema);
        admin.ok(
            "POST /topics/mine/records",
            encoded(subject, &format!(r#"{{"{field}":7}}"#)),
        );
    }
    let both = json!([r#"{"open":7}"#, r#"{"hidden":7}"#]);
    assert_eq!(column(&values(&admin, "mine"), "decoded"), both);

    let alice = Browser::log_in(node, "alice", "alice-secret");
    admin.ok("POST /acls", acl("theirs"));
    assert_eq!(column(&values(&alice, "mine"), "decoded"), both);
    admin.ok("DELETE /acls", acl("theirs"));
    let seen = values(&alice, "mine");
    assert_eq!(column(&seen, "decoded"), json!([both[0], null]));
    assert!(!seen.to_string().contains("theirs"), "{seen}");
    let found = alice.ok(
        "POST /topics/mine/scan",
        json!({ "filter": "hidden exists" }),
    );
    assert_eq!(found["records"], json!([]));
    assert_eq!(
        column(&alice.get("/subjects")["items"], "name"),
        json!(["mine-value"])
    );
    for (route, body) in [
        ("GET /subject?name=theirs-value", Value::Null),
        ("GET /subject/schema?name=theirs-value", Value::Null),
        ("GET /subject/comparison?name=theirs-value", Value::Null),
        ("POST /subject/check?name=theirs-value", avro("")),
        ("POST /topics/mine/records", encoded("theirs-value", "{}")),
        ("POST /subject/versions?name=mine-value", avro("")),
        (
            "PUT /subject/compatibility?name=mine-value",
            json!({ "level": "NONE" }),
        ),
        ("DELETE /subject?name=mine-value", Value::Null),
    ] {
        assert_eq!(
            alice.error(route, body),
            "403 SUBJECT_NOT_ALLOWED",
            "{route}"
        );
    }
    assert!(has_text(
        &alice.get("/rights?subject=mine-value")["register_schema"],
        "Write permission on topic mine"
    ));
}

#[test]
fn acls_apply_to_both_kinds_of_registry_and_an_outage_leaves_the_bytes() {
    let dir = data_dir();
    let registry = secured(&dir.path().join("registry"))
        .args(FLAGS)
        .start()
        .unwrap();
    assert_acls_apply(&registry);

    let password = dir.path().join("password");
    std::fs::write(&password, "\u{feff}admin-secret\r\n").unwrap();
    let url = format!("http://{}", Registry::of(&registry).address);
    let node = secured(&dir.path().join("node"))
        .setting("chronik.console.registry.url", url)
        .setting("chronik.console.registry.user", "admin")
        .setting("chronik.console.registry.password.file", &password)
        .start()
        .unwrap();
    assert_acls_apply(&node);
    let admin = Browser::log_in(&node, "admin", "admin-secret");
    assert_eq!(admin.get("/session")["registry"], "external");
    assert_eq!(
        column(&admin.get("/topics")["items"], "name"),
        json!(["mine"])
    );

    Browser::log_in(&registry, "admin", "admin-secret")
        .ok("PUT /users?name=admin", json!({ "password": "rotated" }));
    assert_eq!(
        admin.error("GET /subjects", Value::Null),
        "502 REGISTRY_LOGIN_REJECTED"
    );
    std::fs::write(&password, "rotated").unwrap();
    assert_eq!(admin.get("/subjects")["total"], 2);

    // If the registry hangs, a scan waits for it only once and still returns all records.
    for _ in 0..10 {
        admin.ok(
            "POST /topics/mine/records",
            encoded("mine-value", r#"{"open":1}"#),
        );
    }
    registry.pause().unwrap();
    let seen = values(&admin, "mine");
    assert!(has_text(&seen[11]["undecoded"], "within 4 s"), "{seen}");
    registry.kill().unwrap();
    assert!(has_text(
        &values(&admin, "mine")[0]["undecoded"],
        "cannot reach the schema registry"
    ));
    let export = |scan| {
        let body = json!({ "scan": scan, "format": "json" }).to_string();
        admin
            .send("POST", "/api/v1/topics/mine/export", &body)
            .status()
    };
    assert_eq!(export(json!({})), Some(200));
    assert_eq!(export(json!({ "filter": "open = 7" })), Some(503));
}
