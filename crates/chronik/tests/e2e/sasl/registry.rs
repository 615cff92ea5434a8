//! The schema registry needs a login, obeys the ACLs of topics, and is audited.

use serde_json::json;

use super::http::{AUTHORIZER, allow, basic};
use super::*;
use crate::registry::Registry;

const WRITE: i8 = 4;

#[test]
fn the_registry_needs_a_login_and_the_permissions_of_the_subjects_topic() {
    let dir = data_dir();
    let settings = [
        ("authorizer.class.name", AUTHORIZER),
        ("chronik.registry.listener", "127.0.0.1:0"),
    ];
    let node = launcher(dir.path(), &settings).start().unwrap();
    let anonymous = Registry::of(&node);
    let of = |user, password| {
        anonymous.with_header(&format!("Authorization: {}", basic(user, password)))
    };
    for refused in [&anonymous, &of("admin", "wrong")] {
        let (status, body) = refused.call("GET /subjects");
        assert_eq!((status, &body["error_code"]), (401, &json!(40101)));
    }
    let (admin, user) = (of("admin", ADMIN_PASSWORD), of("jaas", "jaas-hunter2"));
    assert_eq!(admin.id_of("payroll-value", "Salary"), 1);
    assert_eq!(user.register("orders-value", "Order").unwrap().0, 403);

    let mut client = log_in(&node, "admin", ADMIN_PASSWORD);
    allow(&mut client, "jaas", WRITE, (2, "orders"));
    assert_eq!(user.id_of("orders-value", "Order"), 2);
    assert_eq!(user.call("GET /subjects"), (200, json!(["orders-value"])));
    assert_eq!(user.call("GET /schemas/ids/2").0, 200);
    assert_ne!(user.call("GET /schemas/ids/1").0, 200);
    for line in [
        "GET /subjects/payroll-value/versions/1",
        "DELETE /subjects/orders-value",
        "PUT /config",
    ] {
        assert_eq!(user.call(line).0, 403, "{line}");
    }

    let change = node.wait_for_line("POST /subjects/orders-value/versions");
    let change = change.unwrap();
    assert!(change.contains("audit_change") && change.contains("User:jaas"));
    let log = node.log.lock().unwrap().clone();
    let is_denial =
        |line: &String| line.contains("audit_denied") && line.contains("chronik.registry");
    assert!(log.iter().any(is_denial));
    assert_shows_none_of(node, &[SECRET]);
}

#[test]
fn a_login_on_an_open_connection_ends_when_its_user_is_deleted() {
    use std::io::{BufRead, BufReader, Write};

    let dir = data_dir();
    let settings = [("chronik.registry.listener", "127.0.0.1:0")];
    let node = launcher(dir.path(), &settings).start().unwrap();
    let mut admin = log_in(&node, "admin", ADMIN_PASSWORD);
    admin.set_password("app", Some("app-hunter2"));
    let socket = wire::connect(&Registry::of(&node).address);
    let mut lines = BufReader::new(&socket).lines().map(Result::unwrap);
    let mut status = || {
        let login = basic("app", "app-hunter2");
        write!(
            &socket,
            "GET /subjects HTTP/1.1\r\nAuthorization: {login}\r\n\r\n"
        )
        .unwrap();
        lines.find(|line| line.contains("HTTP/1.1")).unwrap()
    };
    assert!(status().ends_with("200 OK") && status().ends_with("200 OK"));
    admin.set_password("app", None);
    assert!(status().ends_with("401 Unauthorized"));
}
