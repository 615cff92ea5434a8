//! The console checks users and ACLs as the commands do.

use chronik_testkit::Launcher;
use serde_json::{Value, json};

use super::{Browser, column};
use crate::node::{BINARY, data_dir};

#[test]
fn users_and_acls_are_checked_and_a_deleted_user_leaves_no_rights() {
    let dir = data_dir();
    let mut launcher = Launcher::new(BINARY, dir.path().join("data"));
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    launcher
        .listen("SASL_PLAINTEXT://127.0.0.1:0")
        .setting("authorizer.class.name", authorizer)
        .setting("chronik.admin.password", "admin-secret");
    let node = launcher.start().unwrap();
    let admin = Browser::log_in(&node, "admin", "admin-secret");

    let create = |route: &str, password| admin.error(route, json!({ "password": password }));
    assert_eq!(create("POST /users?name=shop", "first"), "200 none");
    assert_eq!(
        create("POST /users?name=shop", "second"),
        "409 DUPLICATE_RESOURCE"
    );
    Browser::log_in(&node, "shop", "first");
    for route in [
        "POST /users?name=app%20",
        "PUT /users?name=app%20",
        "POST /users?name=User:app",
    ] {
        assert_eq!(create(route, "secret"), "400 INVALID_REQUEST", "{route}");
    }

    for (principal, topic, outcome) in [
        ("User:shop", "orders*", "400 INVALID_REQUEST"),
        ("user:shop", "orders", "400 INVALID_REQUEST"),
        ("User: shop", "orders", "400 INVALID_REQUEST"),
        ("User:shop", "orders", "200 none"),
    ] {
        let preset = json!({ "principal": principal, "preset": "producer", "topic": topic });
        assert_eq!(
            admin.error("POST /acls/preset", preset),
            outcome,
            "{principal} {topic}"
        );
        let deny = json!({
            "principal": principal, "host": "*", "permission": "DENY", "operation": "READ",
            "resource_type": "TOPIC", "pattern_type": "LITERAL", "resource": topic,
        });
        assert_eq!(
            admin.error("POST /acls", json!({ "items": [deny] })),
            outcome,
            "{principal} {topic}"
        );
    }

    let quota = json!({ "entity": { "user": "shop" }, "limits": { "producer_byte_rate": 1000 } });
    admin.ok("PUT /quotas", quota);
    let deleted = admin.ok("DELETE /users?name=shop", Value::Null);
    assert_eq!(deleted, json!({ "acls": 3, "quotas": 1, "warnings": [] }));
    assert_eq!(
        column(&admin.get("/acls")["items"], "permission"),
        json!(["DENY"])
    );
    assert_eq!(admin.get("/quotas")["items"], json!([]));
    assert_eq!(
        admin.error("DELETE /users?name=admin", Value::Null),
        "400 INVALID_REQUEST"
    );
    assert_eq!(
        column(&admin.get("/users")["items"], "name"),
        json!(["admin"])
    );
}
