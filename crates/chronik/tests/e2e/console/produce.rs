//! Produce requests over HTTP: the native ones, and those of the REST Proxy.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chronik_testkit::{Addresses, Cluster, Launcher, http};
use serde_json::{Value, json};

use super::{Browser, column};
use crate::node::{BINARY, Node, data_dir};
use crate::registry::FLAGS;

const LINES: (&str, &str) = ("Content-Type", "application/x-ndjson");
const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"cents","type":"long"},
    {"name":"note","type":["null","string"],"default":null}]}"#;

/// Sends one request, and returns the status and the body's JSON values.
fn post(browser: &Browser, path: &str, body: &str) -> (u16, Value) {
    let response = browser.send("POST", path, body);
    let values = serde_json::Deserializer::from_str(response.body()).into_iter();
    let mut values: Vec<Value> = values.map(Result::unwrap).collect();
    let value = if values.len() == 1 {
        values.remove(0)
    } else {
        values.into()
    };
    (response.status().unwrap(), value)
}

#[track_caller]
fn written(browser: &Browser, path: &str, body: &str) -> Value {
    let (status, value) = post(browser, path, body);
    assert_eq!(status, 200, "{path}: {value}");
    value
}

#[track_caller]
fn assert_refused(browser: &Browser, (path, body): (&str, &str), status: u16, text: &str) {
    let (found, value) = post(browser, path, body);
    let message = value["message"].as_str().unwrap_or_default();
    assert!(found == status && message.contains(text), "{found} {value}");
}

fn consume(node: &Node, topic: &str, format: &str) -> String {
    let line = format!("consume {topic} --from-beginning --format {format}\\n");
    node.run(&line, "")
}

#[test]
fn a_body_is_one_record_and_json_lines_are_a_batch_that_is_checked_before_it_is_written() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    node.run("topic create orders -p 1 -c max.message.bytes=2000", "");
    let single = Browser::new(&node, &[]);
    let batch = Browser::new(&node, &[LINES]);
    let path = "/topics/orders?key=4711&header=source%3Dshop";
    let first = written(&single, path, r#"{"cents": 500}"#);
    assert_eq!(first, json!({ "partition": 0, "offset": 0 }));
    let lines =
        "\u{feff}{\"key\":\"a\",\"value\":{\"n\":1.10}}\r\n\r\n{\"key\":\"a\",\"value\":null}\r\n";
    let offsets = column(
        &written(&batch, "/topics/orders", lines)["records"],
        "offset",
    );
    assert_eq!(offsets, json!([1, 2]));

    let orders = "/topics/orders";
    let misspelt = "{\"value\":\"good\"}\n{\"valeu\":1}";
    assert_refused(&batch, (orders, misspelt), 400, "line 2: unknown field");
    assert_refused(&batch, (orders, &"{}\n".repeat(10_001)), 413, "10000");
    assert_refused(&single, ("/topics/orders?kye=1", "v"), 400, "`kye`");
    let absent = "/topics/orders?partition=1";
    assert_refused(&single, (absent, "v"), 404, "partition");
    assert_refused(&single, (orders, ""), 400, "empty");
    assert_refused(&single, (orders, &"x".repeat(9 << 20)), 413, "larger than");

    let large = json!({ "value": "x".repeat(3_000) });
    let mixed = format!("{{\"value\":\"before\"}}\n{large}\n{{\"value\":\"after\"}}");
    let (status, results) = post(&batch, orders, &mixed);
    assert_eq!(
        (status, &results["error"]),
        (413, &json!("MESSAGE_TOO_LARGE"))
    );
    assert_eq!(column(&results["records"], "offset"), json!([3, null, 4]));
    assert_eq!(
        consume(&node, "orders", "%k|%v|%h"),
        "4711|{\"cents\": 500}|source=shop\na|{\"n\":1.10}|\na|null|\nnull|before|\nnull|after|\n"
    );
}

#[test]
fn without_a_login_only_this_machine_writes_and_no_web_page_or_read_only_node() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    for (header, text) in [
        (("X-Forwarded-For", "192.0.2.1"), "only on loopback"),
        (("Host", "rebound.example"), "only on loopback"),
        (("Origin", "https://other.example"), "another origin"),
    ] {
        let client = Browser::new(&node, &[header]);
        assert_refused(&client, ("/topics/new", "v"), 403, text);
    }
    assert_eq!(node.run("topic list --json", "").trim(), "[]");
    node.kill();
    for mode in ["read-only", "off"] {
        let mut launcher = Launcher::new(BINARY, dir.path());
        let node = launcher.setting("chronik.console.mode", mode).start();
        let client = Browser::new(node.as_ref().unwrap(), &[]);
        assert_refused(&client, ("/topics/new", "v"), 403, mode);
    }
}

#[test]
fn one_connection_serves_many_requests_beside_clients_that_stall() {
    let dir = data_dir();
    let node = Node::start_with(
        dir.path(),
        &["--set", "chronik.memory.budget.bytes=33554432"],
    );
    node.run("topic create orders -p 3", "");
    let head = "POST /topics/orders HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n";
    let stall = |_| {
        let mut socket = TcpStream::connect(&node.http).unwrap();
        let sent = format!("{head}{}", "x".repeat(40_000));
        socket.write_all(sent.as_bytes()).unwrap();
        socket
    };
    let _stalled: Vec<_> = (0..200).map(stall).collect();
    let mut connection = http::Connection::open(&node.http).unwrap();
    let partitions = ["v", "v", &"x".repeat(900_000)].map(|body| {
        let response = connection.send("POST /topics/orders", "", body).unwrap();
        assert_eq!(response.status(), Some(200), "{}", response.text);
        serde_json::from_str::<Value>(response.body()).unwrap()["partition"].to_string()
    });
    assert_eq!(std::collections::BTreeSet::from(partitions).len(), 3);
}

#[test]
fn json_is_encoded_with_the_topics_schema_and_an_error_names_the_field() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    let client = Browser::new(&node, &[]);
    node.run("topic create orders -p 1", "");
    let register = |subject: &str, text: &str| {
        let route = format!("POST /subject/versions?name={subject}");
        client.ok(&route, json!({ "type": "AVRO", "text": text }));
    };
    register("orders-value", ORDER);
    register("orders-key", r#""string""#);
    written(&client, "/topics/orders?key=4711", r#"{"cents":500}"#);
    let newer = ("/topics/orders", r#"{"cents":1,"vat":7}"#);
    assert_refused(&client, newer, 400, "vat");
    let field = r#",{"name":"vat","type":"int","default":0}]}"#;
    register("orders-value", &ORDER.replace("]}", field));
    written(&client, newer.0, newer.1);
    let batch = Browser::new(&node, &[LINES]);
    let wrong = "{\"value\":{\"cents\":2}}\n{\"value\":{\"cents\":\"two\"}}";
    assert_refused(
        &batch,
        ("/topics/orders", wrong),
        400,
        "line 2: value: at cents",
    );
    let raw = Browser::new(&node, &[("Content-Type", "application/octet-stream")]);
    written(&raw, "/topics/orders", "as it is");

    let scan = client.ok(
        "POST /topics/orders/scan",
        json!({ "direction": "forward" }),
    );
    let values = column(&scan["records"], "value");
    let decoded = json!([
        r#"{"cents":500,"note":null}"#,
        r#"{"cents":1,"note":null,"vat":7}"#,
        null
    ]);
    assert_eq!(column(&values, "decoded"), decoded);
    assert_eq!(values[2]["text"], "as it is");
    assert_eq!(scan["records"][0]["key"]["decoded"], r#""4711""#);
}

#[test]
fn the_requests_of_the_rest_proxy_get_its_responses() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    node.run("topic create plain -p 1", "");
    node.run("topic create orders -p 1", "");
    let v2 = |format: &str| {
        let media_type = format!("application/vnd.kafka.{format}.v2+json");
        Browser::new(&node, &[("Content-Type", &media_type)])
    };
    let records = r#"{"records": [{"key": "k", "value": {"b": 1, "a": 2}}, {"value": null}]}"#;
    let offset = |at| json!({ "partition": 0, "offset": at, "error_code": null, "error": null });
    assert_eq!(
        written(&v2("json"), "/topics/plain", records),
        json!({ "offsets": [offset(0), offset(1)], "key_schema_id": null, "value_schema_id": null })
    );
    let binary = r#"{"records":[{"value":"S2Fma2E="}]}"#;
    written(&v2("binary"), "/topics/plain/partitions/0", binary);
    let (status, error) = post(&v2("binary"), "/topics/plain/partitions/1", binary);
    assert_eq!((status, &error["error_code"]), (404, &json!(40401)));

    let value = json!([{ "value": { "cents": 5, "note": { "string": "a union" } } }]);
    let without = json!({ "records": value }).to_string();
    assert_refused(
        &v2("avro"),
        ("/topics/orders", &without),
        400,
        "value_schema",
    );
    let with_text = json!({ "value_schema": ORDER, "records": value }).to_string();
    let id = &written(&v2("avro"), "/topics/orders", &with_text)["value_schema_id"];
    let with_id = json!({ "value_schema_id": id, "records": value }).to_string();
    written(&v2("avro"), "/topics/orders", &with_id);

    let v3 = Browser::new(&node, &[("Content-Type", "application/json")]);
    let clusters: Value = serde_json::from_str(v3.send("GET", "/v3/clusters", "").body()).unwrap();
    let cluster = clusters["data"][0]["cluster_id"].as_str().unwrap();
    let record = json!({
        "headers": [{ "name": "h", "value": "dg==" }],
        "key": { "type": "STRING", "data": "k" },
        "value": { "type": "JSON", "data": [1] },
        "timestamp": "2021-02-05T19:14:42Z",
    });
    let path = |topic| format!("/kafka/v3/clusters/{cluster}/topics/{topic}/records");
    let results = written(&v3, &path("plain"), &format!("{record}{{}}"));
    assert_eq!(
        results[0],
        json!({
            "error_code": 200, "cluster_id": cluster, "topic_name": "plain", "partition_id": 0, "offset": 3,
            "timestamp": "2021-02-05T19:14:42.000Z",
            "key": { "type": "STRING", "size": 1 }, "value": { "type": "JSON", "size": 3 },
        })
    );
    assert_eq!(results[1]["offset"], 4);
    let latest = written(&v3, &path("orders"), r#"{"value":{"data":{"cents":6}}}"#);
    assert_eq!(
        latest["value"],
        json!({ "type": "AVRO", "size": 7, "subject": "orders-value", "schema_id": id, "schema_version": 1 })
    );
    assert_eq!(
        consume(&node, "plain", "%k|%v|%h"),
        "\"k\"|{\"b\":1,\"a\":2}|\nnull|null|\nnull|Kafka|\nk|[1]|h=v\nnull|null|\n"
    );
}

#[test]
fn a_user_who_may_only_write_places_keys_as_the_application_does_and_has_no_other_right() {
    let dir = data_dir();
    let mut launcher = Launcher::new(BINARY, dir.path());
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    launcher
        .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .setting("authorizer.class.name", authorizer)
        .setting("chronik.admin.password", "admin-secret")
        .setting("connection.failed.authentication.delay.ms", "0");
    let node = launcher.start().unwrap();
    let admin = Browser::with_password(&node, "admin", "admin-secret");
    admin.ok("POST /topics", json!({ "name": "orders", "partitions": 7 }));
    let acl = json!({
        "principal": "User:shop", "host": "*", "permission": "ALLOW", "operation": "WRITE",
        "resource_type": "TOPIC", "pattern_type": "LITERAL", "resource": "orders",
    });
    admin.ok("POST /acls", json!({ "items": [acl] }));
    admin.ok("PUT /users?name=shop", json!({ "password": "shop-secret" }));
    let place = |client: &Browser, query: &str| {
        let path = |key| format!("/topics/orders?key=customer-{key}{query}");
        let partitions = (0..8).map(|key| written(client, &path(key), "v")["partition"].clone());
        partitions.collect::<Vec<_>>()
    };
    let of_application = place(&admin, "&partitioner=librdkafka");
    let shop = Browser::with_password(&node, "shop", "shop-secret");
    assert_eq!(place(&shop, ""), of_application);
    assert_ne!(place(&admin, "&partitioner=java"), of_application);

    assert_refused(&shop, ("/topics/other", "v"), 403, "may not write");
    let anonymous = Browser::new(&node, &[]).send("POST", "/topics/orders", "v");
    assert_eq!(anonymous.status(), Some(401));
    assert!(anonymous.text.contains("www-authenticate: Basic"));
    let mut kept = http::Connection::open(&node.http).unwrap();
    let mut status = || {
        let response = kept.send("POST /topics/orders", &shop.headers, "v");
        response.unwrap().status().unwrap()
    };
    assert_eq!(status(), 200);
    admin.ok("DELETE /acls", json!({ "items": [acl] }));
    assert_eq!(status(), 403);
    admin.ok("DELETE /users?name=shop", json!({}));
    assert_eq!(status(), 401);
}

#[test]
fn every_acknowledged_record_is_stored_once_and_in_order_when_a_leader_is_killed() {
    const CLIENTS: usize = 6;
    let dir = data_dir();
    let addresses = Addresses::loopback(1).unwrap();
    let mut cluster = Cluster::of_voters(addresses, BINARY.as_ref(), dir.path());
    cluster.start_all().unwrap();
    let client = Browser::new(cluster.node(1).unwrap(), &[]);
    let topic = json!({ "name": "orders", "partitions": 6, "replication_factor": 3 });
    client.ok("POST /topics", topic);
    let acknowledged = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for key in 0..CLIENTS {
            let client = &client;
            let acknowledged = &acknowledged;
            scope.spawn(move || {
                for number in 0..40 {
                    let path = format!("/topics/orders?key={key}&partition={key}");
                    written(client, &path, &number.to_string());
                    acknowledged.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let deadline = std::time::Instant::now() + crate::wire::READ_MAX;
        while acknowledged.load(Ordering::Relaxed) < 60 && std::time::Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
        cluster.take(2).unwrap().kill().unwrap();
    });
    let stored =
        Node(cluster.node(1).unwrap()).run("consume orders --from-beginning --show-key", "");
    let mut by_key = BTreeMap::<&str, Vec<usize>>::new();
    for (key, number) in stored.lines().map(|line| line.split_once('\t').unwrap()) {
        by_key.entry(key).or_default().push(number.parse().unwrap());
    }
    let expected = vec![Vec::from_iter(0..40); CLIENTS];
    assert_eq!(by_key.into_values().collect::<Vec<_>>(), expected);
}
