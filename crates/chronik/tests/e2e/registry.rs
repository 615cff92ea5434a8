//! The schema registry on one node: its listener, and the ownership of `_schemas`.

mod damage;
pub(crate) mod validation;

use std::io;

use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_testkit::{Launcher, http};
use serde_json::{Value, json};

use crate::node::{BINARY, Node, data_dir, field};
use crate::{groups, wire};

pub(crate) const FLAGS: [&str; 2] = ["--registry", "127.0.0.1:0"];

/// A client of one node's registry, with a connection for each request.
#[derive(Clone)]
pub(crate) struct Registry {
    pub(crate) address: String,
    /// Further header lines.
    headers: String,
}

impl Registry {
    pub(crate) fn of(node: &chronik_testkit::Node) -> Self {
        let log = node.log.lock().unwrap();
        let address = log.iter().find_map(|line| field(line, "registry="));
        Self {
            address: address.unwrap(),
            headers: String::new(),
        }
    }

    pub(crate) fn with_header(&self, header: &str) -> Self {
        Self {
            address: self.address.clone(),
            headers: format!("{header}\r\n"),
        }
    }

    /// Sends a request, where `line` is the method and the path. Returns the status and the JSON body.
    pub(crate) fn try_call(&self, line: &str, body: &Value) -> io::Result<(u16, Value)> {
        let body = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let headers = format!("Host: localhost\r\n{}", self.headers);
        let response = http::send(&self.address, line, &headers, &body)?;
        Ok((
            response.status().unwrap(),
            serde_json::from_str(response.body())?,
        ))
    }

    #[track_caller]
    pub(crate) fn call(&self, line: &str) -> (u16, Value) {
        self.try_call(line, &Value::Null).unwrap()
    }

    pub(crate) fn register(&self, subject: &str, name: &str) -> io::Result<(u16, Value)> {
        let line = format!("POST /subjects/{subject}/versions");
        self.try_call(&line, &json!({ "schema": schema(name) }))
    }

    #[track_caller]
    pub(crate) fn id_of(&self, subject: &str, name: &str) -> i64 {
        let (status, body) = self.register(subject, name).unwrap();
        assert_eq!(status, 200, "{body}");
        body["id"].as_i64().unwrap()
    }
}

/// An Avro record of this name, in canonical form.
pub(crate) fn schema(name: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[]}}"#)
}

#[track_caller]
fn assert_refused(node: &Node, line: &str, reason: &str) {
    let (code, text) = node.command(&line.split(' ').collect::<Vec<_>>());
    assert!(code != Some(0) && text.contains(reason), "{line}: {text}");
}

#[tokio::test]
async fn the_registry_creates_and_protects_its_topic_and_keeps_its_ids_through_a_kill() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    let registry = Registry::of(&node);
    assert!(!node.run("topic list", "").contains("_schemas"));
    assert_eq!(registry.id_of("a-value", "A"), 1);
    assert_eq!(registry.id_of("b-value", "B"), 2);
    assert_eq!(registry.call("DELETE /subjects/b-value").0, 200);
    assert_eq!(
        registry.call("DELETE /subjects/b-value?permanent=true").0,
        200
    );

    let owns = "schema registry owns _schemas";
    assert_refused(&node, "topic delete _schemas --force", owns);
    assert_refused(&node, "topic alter _schemas --partitions 2 --yes", owns);
    assert_refused(
        &node,
        "config set --topic _schemas cleanup.policy=delete",
        owns,
    );
    assert_refused(
        &node,
        "config unset --topic _schemas chronik.durability",
        owns,
    );
    let other = "topic create t --config chronik.registry.owned=true";
    assert_refused(&node, other, "applies only to the topic _schemas");
    let produce = m::ProduceRequest {
        acks: -1,
        topic_data: vec![m::produce_request::TopicProduceData {
            name: "_schemas".into(),
            partition_data: vec![Default::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let response = connection.call(&produce, 9).await.unwrap();
    let invalid_topic = chronik_types::ErrorCode::InvalidTopicException.code();
    assert_eq!(
        response.responses[0].partition_responses[0].error_code,
        invalid_topic
    );

    node.kill();
    let node = Node::start_with(dir.path(), &FLAGS);
    let registry = Registry::of(&node);
    assert_eq!(registry.call("GET /schemas/ids/1").1["schema"], schema("A"));
    assert_eq!(registry.id_of("c-value", "C"), 3);
}

#[test]
fn the_listener_keeps_connections_and_refuses_large_bodies_and_foreign_pages() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    let registry = Registry::of(&node);
    let send = |text: &str| String::from_utf8(wire::send(&registry.address, text.as_bytes()));
    let get = "GET /subjects HTTP/1.1\r\nHost: localhost\r\n";
    let responses = send(&format!(
        "{get}\r\n{get}Accept: text/html, application/json;q=0.9\r\nConnection: close\r\n\r\n"
    ))
    .unwrap();
    assert_eq!(responses.matches("200 OK").count(), 2, "{responses}");
    for media_type in ["vnd.schemaregistry.v1+json", "json"] {
        let header = format!("content-type: application/{media_type}\r\n");
        assert_eq!(responses.matches(&header).count(), 1, "{responses}");
    }
    let large = "POST /subjects/s HTTP/1.1\r\nConnection: close\r\nContent-Length: 5000000\r\n\r\n";
    let response = send(large).unwrap();
    assert!(response.contains(r#"{"error_code":413,"#), "{response}");
    let page = registry.with_header("Origin: https://other.example");
    assert_eq!(page.register("s", "A").unwrap().0, 403);
    assert_eq!(registry.call("GET /subjects"), (200, json!([])));
}

#[test]
fn every_loopback_listener_refuses_a_rebound_name_and_every_listener_another_origin() {
    let status = |address: &str, line: &str, headers: &str| {
        let address = address.replace("0.0.0.0", "127.0.0.1");
        let request = format!("{line} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
        String::from_utf8_lossy(&wire::send(&address, request.as_bytes())[9..12]).into_owned()
    };
    let rebound = "Host: other.example\r\nOrigin: http://other.example";
    for (address, unknown_name) in [("127.0.0.1:0", "403"), ("0.0.0.0:0", "200")] {
        let dir = data_dir();
        let mut launcher = Launcher::new(BINARY, dir.path());
        let launcher = launcher.setting("chronik.console.hosts", "kafka.example");
        let node = launcher.args(["--registry", address]).start().unwrap();
        let registry = Registry::of(&node);
        registry.id_of("s", "A");
        for (address, line, unknown_name) in [
            (&registry.address, "GET /subjects", unknown_name),
            (&node.http, "GET /metrics", "403"),
            (&node.http, "GET /groups", "403"),
            (&node.http, "GET /livez", "200"),
        ] {
            for (headers, expected) in [
                ("Host: other.example", unknown_name),
                ("Host: localhost\r\nOrigin: http://other.example", "403"),
                ("Host: kafka.example", "200"),
                ("Host: host.docker.internal:1", "200"),
                ("Host: other.example\r\nX-Forwarded-For: 192.0.2.1", "200"),
            ] {
                assert_eq!(status(address, line, headers), expected, "{line} {headers}");
            }
        }
        let deleted = status(&registry.address, "DELETE /subjects/s", rebound);
        assert_eq!(deleted, unknown_name);
    }
}

#[tokio::test]
async fn the_topic_of_another_registry_is_untouched_until_it_is_handed_over() {
    let dir = data_dir();
    let few = ["--dev", "--set", "offsets.topic.num.partitions=1"];
    let node = Node::start_with(dir.path(), &[&FLAGS[..], &few].concat());
    let registry = Registry::of(&node);
    let write = |subject: &str, id: i32| {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
        let value = json!({"subject": subject, "version": 1, "id": id, "schema": schema(subject)});
        let record = json!({"key": key.to_string(), "value": value.to_string()});
        node.run("produce _schemas --json", &record.to_string());
    };
    node.run("topic create _schemas --partitions 1", "");
    write("Old", 41);
    let (status, body) = registry.call("GET /schemas/ids/41");
    let hand_over = "config set --topic _schemas chronik.registry.owned=true";
    assert_eq!(status, 500);
    assert!(body["message"].as_str().unwrap().contains(hand_over));

    let connection = groups::connect(&node).await;
    let (member, _) = groups::join_alone(&connection, "schema-registry").await;
    assert_refused(&node, hand_over, "the group schema-registry has members");
    let leave = m::LeaveGroupRequest {
        group_id: "schema-registry".into(),
        member_id: member.as_str().into(),
        ..Default::default()
    };
    assert_eq!(connection.call(&leave, 2).await.unwrap().error_code, 0);
    node.run(hand_over, "");
    assert_eq!(
        registry.call("GET /schemas/ids/41").1["schema"],
        schema("Old")
    );
    assert_eq!(registry.id_of("new", "New"), 42);
    let configs = node.run("config describe --topic _schemas", "");
    assert!(configs.contains("compact"), "{configs}");

    node.run(
        "config set --topic _schemas chronik.registry.owned=false",
        "",
    );
    assert_eq!(registry.call("GET /subjects").0, 500);
    write("Later", 50);
    node.run(hand_over, "");
    assert_eq!(registry.id_of("last", "Last"), 51);
}

#[test]
fn a_full_registry_accepts_only_deletes() {
    let dir = data_dir();
    let budget = ["--set", "chronik.memory.budget.bytes=4194304"];
    let node = Node::start_with(dir.path(), &[&FLAGS[..], &budget].concat());
    let registry = Registry::of(&node);
    let register = |number: usize| {
        let doc = format!("{number}{}", "x".repeat(900_000));
        let schema = json!({"type": "record", "name": "R", "doc": doc, "fields": []});
        let line = format!("POST /subjects/s{number}/versions");
        let body = json!({ "schema": schema.to_string() });
        registry.try_call(&line, &body).unwrap()
    };
    let stored = (0..10).take_while(|n| register(*n).0 == 200).count();
    assert!((2..=5).contains(&stored), "{stored}");
    let (status, body) = register(stored);
    assert_eq!((status, &body["error_code"]), (500, &json!(50001)));
    assert!(body.to_string().contains("memory is used up"), "{body}");
    assert_eq!(register(0).0, 200, "a stored schema needs no memory");
    assert!(node.metric("chronik_registry_memory_bytes") > 4_194_304.0);
    assert_eq!(node.metric("chronik_registry_versions"), stored as f64);
    assert_eq!(registry.call("DELETE /subjects/s0").0, 200);
    assert_eq!(registry.call("DELETE /subjects/s0?permanent=true").0, 200);
    assert_eq!(register(stored).0, 200);
}

#[test]
fn only_the_first_change_ever_creates_the_topic() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    let registry = Registry::of(&node);
    assert_eq!(registry.call("GET /subjects"), (200, json!([])));
    for line in ["GET /nothing", "GET /schemas/ids/1", "DELETE /subjects/s"] {
        assert_eq!(registry.call(line).0, 404, "{line}");
    }
    assert!(!node.run("topic list", "").contains("_schemas"));
    assert_eq!(registry.id_of("a", "A"), 1);

    let own = "config set --topic _schemas chronik.registry.owned";
    node.run(&format!("{own}=false"), "");
    assert_refused(&node, "topic delete _schemas", "--force");
    node.run("topic delete _schemas --force", "");
    node.kill();
    let node = Node::start_with(dir.path(), &FLAGS);
    let registry = Registry::of(&node);
    for (status, body) in [
        registry.call("GET /subjects"),
        registry.register("b", "B").unwrap(),
    ] {
        assert!(
            status == 500 && body.to_string().contains("was deleted"),
            "{body}"
        );
    }
    node.run("topic create _schemas --partitions 1", "");
    node.run(&format!("{own}=true"), "");
    assert_eq!(registry.id_of("b", "B"), 1);
}
