//! The API during an incident: operations with their dry runs, causes, rights, and a follower's lag.

use std::time::{Duration, Instant};

use chronik_testkit::{Addresses, Cluster, Launcher};
use serde_json::{Value, json};

use super::{Browser, column};
use crate::node::{BINARY, data_dir};
use crate::wire;

#[track_caller]
fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + wire::READ_MAX;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn operations_have_dry_runs_and_a_node_that_dies_is_named_as_the_cause() {
    let dir = data_dir();
    let addresses = Addresses::loopback(1).unwrap();
    let mut cluster = Cluster::of_voters(addresses, BINARY.as_ref(), dir.path());
    cluster.start_all().unwrap();
    cluster
        .wait_healthy(BINARY.as_ref(), wire::READ_MAX)
        .unwrap();
    let console = Browser::new(cluster.node(1).unwrap(), &[]);
    let create = |name: &str, replicas: i32| {
        let topic = json!({ "name": name, "partitions": 3, "replication_factor": replicas });
        console.ok("POST /topics", topic)
    };
    let operation = |name: &str, node: i32| json!({ "operation": name, "node": node });
    let preview = |name, node| console.ok("POST /operations/preview", operation(name, node));
    create("single", 1);
    let plan = preview("drain", 3);
    assert_eq!(column(&plan["moves"], "from"), json!([[3]]), "{plan}");
    assert_eq!(console.get("/cluster")["nodes"][2]["drain"], Value::Null);
    create("triple", 3);
    let refusal = preview("drain", 3)["refusal"].to_string();
    assert!(refusal.contains("more replicas: triple"), "{refusal}");
    assert_eq!(
        console.error("POST /operations", operation("drain", 3)),
        "400 INVALID_REPLICATION_FACTOR"
    );

    let effect = &preview("maintenance-on", 3)["maintenance"];
    let leaderships = [&effect["leaderships_moved"], &effect["leaderships_kept"]];
    assert_eq!(leaderships, [1, 1], "{effect}");
    console.ok("POST /operations", operation("maintenance-on", 3));
    wait_for("node 3 to lead only its unreplicated partition", || {
        (console.get("/cluster")["nodes"][2]["leaders"] == 1).then_some(())
    });

    cluster.take(3).unwrap().kill().unwrap();
    // This check comes first, because the metadata lists a fenced node only for a short time.
    let fenced = json!({ "node": 3, "reason": "the node is fenced" });
    let incomplete = json!({ "items": [], "unavailable": [fenced] });
    wait_for("a group's history to name node 3", || {
        (console.get("/group/history?name=none") == incomplete).then_some(())
    });
    let status = wait_for("node 3 to be fenced", || {
        Some(console.get("/cluster")).filter(|status| status["nodes"][2]["state"] == "fenced")
    });
    let causes = &status["partition_causes"];
    let states = column(causes, "state");
    assert_eq!(states, json!(["offline", "under-replicated"]), "{status}");
    assert_eq!(column(causes, "count"), json!([1, 3]));
    assert_eq!(
        causes[0]["missing"],
        json!([{ "node": 3, "why": "is fenced" }])
    );
    assert_eq!(causes[0]["has_no_other_replica"], true);

    for partition in [0, 1, 2, 2] {
        let record = json!({ "partition": partition, "value": { "text": "v" } });
        console.ok("POST /topics/triple/records", record);
    }
    let mut records = 0;
    let mut seconds = 0.0;
    for (_, node) in cluster.running() {
        let metrics = node.metrics().unwrap();
        assert_eq!(metrics.select("chronik_follower_lag_records").len(), 3);
        records += metrics
            .sum(r#"chronik_follower_lag_records{follower="3"}"#)
            .unwrap();
        seconds += metrics
            .value(r#"chronik_follower_lag_seconds{follower="3"}"#)
            .unwrap();
    }
    assert!(records == 4 && seconds > 0.0, "{records}, {seconds}");
    let history = console.get("/traffic/history");
    assert_eq!(column(&history["nodes"], "node"), json!([1, 2]));
}

#[test]
fn the_rights_follow_the_acls_and_cause_no_denials() {
    let dir = data_dir();
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let mut launcher = Launcher::new(BINARY, dir.path().join("data"));
    launcher
        .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .setting("authorizer.class.name", authorizer)
        .setting("offsets.topic.num.partitions", "1")
        .setting("chronik.admin.password", "admin-secret");
    let node = launcher.start().unwrap();
    let admin = Browser::log_in(&node, "admin", "admin-secret");
    admin.ok("PUT /users?name=alice", json!({ "password": "secret" }));
    let alice = Browser::log_in(&node, "alice", "secret");
    let allowed = |user: &Browser| {
        let rights = user.get("/rights?topic=team.a&name=team.g");
        let rights = rights.as_object().unwrap().iter();
        let allowed = rights.filter(|(_, refusal)| refusal.is_null());
        let mut allowed: Vec<_> = allowed.map(|(action, _)| action.clone()).collect();
        allowed.sort();
        allowed
    };
    assert_eq!((allowed(&admin).len(), allowed(&alice).len()), (14, 0));
    assert_eq!(
        alice.get("/rights")["operate"],
        "User:alice lacks the Alter permission on the cluster"
    );

    let acl = |operation, resource_type, pattern_type, resource| {
        json!({
            "principal": "User:alice", "host": "*", "permission": "ALLOW", "operation": operation,
            "resource_type": resource_type, "pattern_type": pattern_type, "resource": resource,
        })
    };
    let acls = [
        acl("CREATE", "TOPIC", "PREFIXED", "other."),
        acl("WRITE", "TOPIC", "PREFIXED", "team."),
        acl("READ", "GROUP", "LITERAL", "team.g"),
        // ALTER_CONFIGS does not imply DESCRIBE. Without DESCRIBE, Kafka's API reports no authorized operations on the
        // cluster.
        acl("ALTER_CONFIGS", "CLUSTER", "LITERAL", "kafka-cluster"),
    ];
    admin.ok("POST /acls", json!({ "items": acls }));
    assert_eq!(
        allowed(&alice),
        [
            "change_quotas",
            "configure_nodes",
            "create_topic",
            "produce",
            "reset_offsets"
        ]
    );
    assert_eq!(admin.get("/denials")["items"], json!([]));
    for route in ["POST /operations/preview", "POST /operations"] {
        let error = alice.error(route, json!({ "operation": "rebalance" }));
        assert_eq!(error, "403 CLUSTER_AUTHORIZATION_FAILED");
    }
}
