//! The console's API over HTTP: its guards, the login, ACLs across nodes, and records.

mod dead_letters;
mod incidents;
mod produce;
mod records;
mod schemas;
mod sessions;
mod storage;
mod users;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_testkit::http::Response;
use chronik_testkit::{Addresses, Cluster, Launcher, Node, http};
use serde_json::{Value, json};

use crate::node::{BINARY, data_dir};
use crate::wire;

/// A client of one node's console, with the headers of its requests.
struct Browser {
    address: String,
    headers: String,
}

impl Browser {
    fn new(node: &Node, headers: &[(&str, &str)]) -> Self {
        let lines = headers.iter().map(|(k, v)| format!("{k}: {v}\r\n"));
        let address = node.http.clone();
        let headers = lines.collect();
        Self { address, headers }
    }

    fn with_password(node: &Node, user: &str, password: &str) -> Self {
        let basic = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        Self::new(node, &[("Authorization", &basic)])
    }

    fn log_in(node: &Node, user: &str, password: &str) -> Self {
        let session = Self::with_password(node, user, password).ok("POST /session", json!({}));
        let token = format!("Session {}", session["token"].as_str().unwrap());
        Self::new(node, &[("Authorization", &token)])
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Response {
        http::send(
            &self.address,
            &format!("{method} {path}"),
            &self.headers,
            body,
        )
        .unwrap()
    }

    /// Sends a request, and repeats it while the response is 503.
    fn call(&self, route: &str, body: &Value) -> (u16, Value) {
        let (method, path) = route.split_once(' ').unwrap();
        let deadline = std::time::Instant::now() + wire::READ_MAX;
        loop {
            let response = self.send(method, &format!("/api/v1{path}"), &body.to_string());
            let status = response.status().unwrap();
            if status != 503 || std::time::Instant::now() > deadline {
                return (status, serde_json::from_str(response.body()).unwrap());
            }
        }
    }

    #[track_caller]
    fn ok(&self, route: &str, body: Value) -> Value {
        let (status, value) = self.call(route, &body);
        assert_eq!(status, 200, "{route}: {value}");
        value
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.ok(&format!("GET {path}"), Value::Null)
    }

    /// Sends a request; returns the HTTP status and the error code.
    fn error(&self, route: &str, body: Value) -> String {
        let (status, value) = self.call(route, &body);
        format!("{status} {}", value["error"].as_str().unwrap_or("none"))
    }
}

fn column(list: &Value, key: &str) -> Value {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item[key].clone()).collect()
}

#[test]
fn an_open_kafka_listener_opens_the_console_to_other_machines_only_in_development() {
    for (flags, reading) in [
        (&[][..], "403 REMOTE_NOT_ALLOWED"),
        (&["--dev"], "200 none"),
    ] {
        let dir = data_dir();
        let mut launcher = Launcher::new(BINARY, dir.path().join("data"));
        launcher.listen("0.0.0.0:0").args(flags);
        launcher.args(["--advertise", "127.0.0.1:1", "--create-topic", "orders"]);
        let node = launcher.start().unwrap();
        let remote = Browser::new(&node, &[("X-Forwarded-For", "192.0.2.1")]);
        assert_eq!(remote.error("POST /topics/orders/scan", json!({})), reading);
        assert!(
            remote
                .error("DELETE /topics/orders", Value::Null)
                .starts_with("403 ")
        );
        assert_eq!(remote.send("GET", "/metrics", "").status(), Some(200));
    }
}

#[test]
fn without_a_login_the_console_is_guarded_and_writable_only_on_loopback() {
    let dir = data_dir();
    let mut launcher = Launcher::new(BINARY, dir.path().join("data"));
    launcher.setting("chronik.console.hosts", "kafka.example");
    launcher.setting("offsets.topic.num.partitions", "1");
    // Advertise an address at which nothing listens, to check that the console does not depend on the advertised
    // address.
    launcher.args(["--advertise", "127.0.0.1:1"]);
    let node = launcher.start().unwrap();
    let local = Browser::new(&node, &[]);
    let page = local.send("GET", "/", "");
    assert_eq!(page.status(), Some(200));
    assert!(page.text.contains(
        "content-security-policy: default-src 'none'; script-src 'self' \
                       'sha256-WbQE3Eel2DROsFJqqLfkLTi1tN/W2Sk+oXMwUIYvoDU=';"
    ));
    assert_eq!(local.send("GET", "/nothing", "").status(), Some(404));
    let proxied = Browser::new(&node, &[("Origin", "https://kafka.example")]);
    assert_eq!(
        proxied.send("GET", "/console/app.js", "").status(),
        Some(200)
    );

    let topic = json!({ "name": "orders", "partitions": 2 });
    let create = |headers| Browser::new(&node, headers).error("POST /topics", topic.clone());
    assert_eq!(create(&[("Host", "other.example")]), "403 HOST_NOT_ALLOWED");
    assert_eq!(
        create(&[("Origin", "http://other.example")]),
        "403 ORIGIN_NOT_ALLOWED"
    );
    assert_eq!(
        create(&[("Host", "kafka.example")]),
        "403 REMOTE_NOT_ALLOWED"
    );
    let remote = Browser::new(&node, &[("X-Forwarded-For", "192.0.2.1")]);
    assert_eq!(
        remote.error("POST /topics/orders/scan", json!({})),
        "403 REMOTE_NOT_ALLOWED"
    );
    let (_, refusal) = local.call("POST /topics", &json!("x".repeat(64 << 10)));
    assert!(refusal.to_string().contains("larger than 65536 bytes"));
    assert_eq!(create(&[]), "200 none");
    assert_eq!(create(&[]), "409 TOPIC_ALREADY_EXISTS");
    assert_eq!(
        local.error("POST /topics", json!({ "nmae": "a" })),
        "400 INVALID_REQUEST"
    );
    assert_eq!(
        local.error("GET /topics/none", Value::Null),
        "404 UNKNOWN_TOPIC_OR_PARTITION"
    );

    for index in 0..6 {
        let header =
            json!({ "key": { "text": "kind" }, "value": { "text": format!("k{}", index % 3) } });
        let record = json!({ "partition": index % 2, "value": { "text": format!("v{index}") }, "headers": [header] });
        assert_eq!(
            local.ok("POST /topics/orders/records", record)["offset"],
            index / 2
        );
    }
    let scan = |request| local.ok("POST /topics/orders/scan", request);
    let newest = scan(json!({ "limit": 2, "ranges": [{ "partition": 1 }] }));
    assert_eq!(column(&newest["records"], "offset"), json!([2, 1]));
    assert_eq!(newest["complete"], false);
    assert_eq!(
        newest["partitions"][0]["remaining"],
        json!({ "start": 0, "end": 1 })
    );
    let found = scan(json!({ "search": "KIND=k1", "direction": "forward" }));
    let values = column(&column(&found["records"], "value"), "text");
    assert_eq!(
        (values, &found["complete"]),
        (json!(["v1", "v4"]), &json!(true))
    );

    let reset = json!({ "topic": "orders", "to": "offset", "value": 99 });
    let preview = local.ok("POST /group/reset-preview?name=a%2Fb", reset);
    assert_eq!(column(&preview["items"], "offset"), json!([3, 3]));
    let offset = json!({ "topic": "orders", "partition": 0, "offset": 1 });
    local.ok(
        "PUT /group/offsets?name=a%2Fb",
        json!({ "items": [offset] }),
    );
    let listed = &local.get("/groups")["items"][0];
    assert_eq!(
        (&listed["name"], &listed["lag"]),
        (&json!("a/b"), &json!(2))
    );
    let group = local.get("/group?name=a%2Fb");
    assert_eq!(column(&group["findings"], "code"), json!(["no_members"]));
    assert!(group["partitions"][0]["lag_ms"].is_i64(), "{group}");

    let cluster = local.get("/cluster");
    assert_eq!(cluster["healthy"], true, "{cluster}");
    assert_eq!(cluster["nodes"][0]["address"], "127.0.0.1:1");
    let traffic = &local.get("/traffic")["nodes"][0];
    let last_bucket = traffic["produce_latency"].as_array().unwrap().last();
    assert_eq!(last_bucket, Some(&json!([null, 6])), "{traffic}");

    for (name, codec) in [("plain", "producer"), ("packed", "gzip")] {
        let configs = json!({ "compression.type": codec });
        local.ok(
            "POST /topics",
            json!({ "name": name, "partitions": 1, "configs": configs }),
        );
        for count in [10_000, 10_001] {
            let headers = vec![json!({ "key": { "text": "" } }); count];
            local.ok(
                &format!("POST /topics/{name}/records"),
                json!({ "headers": headers }),
            );
        }
        let scan = local.ok(
            &format!("POST /topics/{name}/scan"),
            json!({ "direction": "forward" }),
        );
        assert_eq!(column(&scan["records"], "offset"), json!([0]), "{scan}");
        let error = scan["partitions"][0]["error"].to_string();
        assert!(error.contains("more than 10000 headers"), "{error}");
    }
}

#[test]
fn a_user_has_exactly_its_own_rights_on_every_node_until_it_is_deleted() {
    let dir = data_dir();
    let addresses = Addresses::loopback(1).unwrap();
    let mut cluster = Cluster::of_voters(addresses, BINARY.as_ref(), dir.path());
    for id in 1..=3 {
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        cluster
            .launcher_mut(id)
            .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
            .setting("authorizer.class.name", authorizer)
            .setting("chronik.admin.password", "admin-secret")
            .setting("connection.failed.authentication.delay.ms", "0");
    }
    cluster.start_all().unwrap();
    let node = cluster.node(1).unwrap();
    assert_eq!(node.get("/").unwrap().status(), Some(200));
    assert_eq!(node.get("/metrics").unwrap().status(), Some(401));
    let list = |browser: &Browser| browser.error("GET /topics", Value::Null);
    assert_eq!(list(&Browser::new(node, &[])), "401 LOGIN_REQUIRED");
    assert_eq!(
        list(&Browser::with_password(node, "admin", "wrong")),
        "401 LOGIN_REJECTED"
    );

    let admin = Browser::log_in(node, "admin", "admin-secret");
    for name in ["mine", "theirs"] {
        let topic = json!({ "name": name, "partitions": 3, "replication_factor": 3 });
        admin.ok("POST /topics", topic);
    }
    let acl = |operation, host| {
        json!({
            "principal": "User:alice", "host": host, "permission": "ALLOW", "operation": operation,
            "resource_type": "TOPIC", "pattern_type": "LITERAL", "resource": "mine",
        })
    };
    // The second ACL is for an address other than the browser's.
    let acls = json!({ "items": [acl("READ", "127.0.0.1"), acl("DELETE", "192.0.2.1")] });
    admin.ok("POST /acls", acls);
    admin.ok(
        "PUT /users?name=alice",
        json!({ "password": "alice-secret" }),
    );
    // Each node leads one partition, so every node must have applied the new ACLs. To wait for that, send each node an
    // administrative request. A node has applied the ACLs by the time it responds to such a request.
    for (id, other) in cluster.running() {
        let browser = Browser::with_password(other, "alice", "alice-secret");
        assert_eq!(
            browser.error("DELETE /topics/mine", Value::Null),
            "403 TOPIC_AUTHORIZATION_FAILED"
        );
        let record = json!({ "partition": id - 1, "value": { "text": "v" } });
        admin.ok("POST /topics/mine/records", record);
    }

    let alice = Browser::log_in(node, "alice", "alice-secret");
    assert_eq!(
        column(&alice.get("/topics")["items"], "name"),
        json!(["mine"])
    );
    let scan = alice.ok("POST /topics/mine/scan", json!({}));
    assert_eq!(scan["records"].as_array().unwrap().len(), 3, "{scan}");
    for route in [
        "POST /topics/theirs/scan",
        "POST /topics/mine/records",
        "GET /cluster",
        "GET /traffic",
        "GET /traffic/history",
        "GET /backup",
        "GET /backup/deleted-topics",
        "GET /settings",
        "GET /topics/theirs/import",
        "GET /topics/theirs/table",
        "GET /clients",
        "GET /acls",
        "GET /users",
        "GET /quotas",
    ] {
        let error = alice.error(route, json!({}));
        assert!(
            error.starts_with("403 ") && error.ends_with("_AUTHORIZATION_FAILED"),
            "{route}: {error}"
        );
    }
    admin.ok(
        "POST /topics/theirs/records",
        json!({ "value": { "text": "v" } }),
    );
    let counted = |browser: &Browser| browser.get("/traffic/topics").to_string();
    assert!(counted(&admin).contains("theirs"));
    assert!(counted(&alice).contains("mine") && !counted(&alice).contains("theirs"));
    let trim = json!({ "items": [{ "partition": 0, "offset": 1 }] });
    assert_eq!(
        alice.error("POST /topics/mine/trim", trim),
        "403 TOPIC_AUTHORIZATION_FAILED"
    );
    // If the user may only describe a topic, polling for open transactions must not record an authorization denial for
    // that topic.
    let mut describe = acl("DESCRIBE", "*");
    describe["resource"] = json!("theirs");
    admin.ok("POST /acls", json!({ "items": [describe] }));
    let unchecked = alice.get("/transactions");
    assert_eq!(
        unchecked["unchecked_reason"],
        "this user may not read the topic"
    );
    let denials = admin.get("/denials");
    assert!(
        !denials.to_string().contains("DescribeProducers"),
        "{denials}"
    );
    let mut deletions = denials["items"].as_array().unwrap().clone();
    deletions.retain(|denial| denial["request"] == "DeleteTopics");
    assert_eq!(
        column(&json!(deletions), "node"),
        json!([1, 2, 3]),
        "{denials}"
    );
    assert_eq!(deletions[0]["rule"], "no ACL allows it");
    assert_eq!(alice.get("/denials")["items"][0]["rule"], Value::Null);
    // Node 2 has checked and logged the request that node 1 made for the user.
    let logged = cluster.node(2).unwrap().wait_for_line("/api/v1").unwrap();
    assert!(
        logged.contains("audit_denied") && logged.contains("User:alice"),
        "{logged}"
    );

    admin.ok("PUT /users?name=alice", json!({ "password": "new-secret" }));
    assert_eq!(list(&alice), "401 LOGIN_REQUIRED");
    let alice = Browser::log_in(node, "alice", "new-secret");
    assert_eq!(list(&alice), "200 none");
    admin.ok("DELETE /users?name=alice", Value::Null);
    assert_eq!(list(&alice), "401 LOGIN_REQUIRED");
    admin.ok("DELETE /session", Value::Null);
    assert_eq!(list(&admin), "401 LOGIN_REQUIRED");

    // Node 3 restarts without authentication. The other nodes must refuse the requests that node 3 makes on behalf of
    // its anonymous users.
    let mut disable = std::process::Command::new(BINARY);
    disable.args("security disable logins --yes --sasl-username admin --bootstrap".split(' '));
    disable.arg(&node.kafka);
    let disabled = disable
        .env("CHRONIK_SASL_PASSWORD", "admin-secret")
        .output();
    assert!(disabled.unwrap().status.success());
    drop(cluster.take(3).unwrap());
    cluster
        .launcher_mut(3)
        .setting("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT");
    cluster.start(3).unwrap();
    let denials = Browser::new(cluster.node(3).unwrap(), &[]).get("/denials");
    let refusals = denials["unavailable"].to_string();
    assert!(refusals.contains("requires a login"), "{denials}");
}

#[test]
fn an_internal_topic_is_deleted_only_by_force() {
    let dir = data_dir();
    let node = crate::node::Node::start_with(dir.path(), &["--dev"]);
    node.run("topic create t", "");
    node.run("consume t --group g --commit --exit-at-end", "");
    let browser = Browser::new(&node, &[]);
    let (status, refusal) = browser.call("DELETE /topics/__consumer_offsets", &json!({}));
    assert!(
        status == 400 && refusal.to_string().contains("committed offsets"),
        "{refusal}"
    );
    browser.ok("DELETE /topics/__consumer_offsets?force=true", json!({}));
}
