//! The schema registry requires a login, obeys the topic ACLs, and writes to the audit log.

use chronik_tls::{Store, TlsSettings};
use serde_json::json;

use super::http::{AUTHORIZER, allow, basic};
use super::oauth::{jwks, token, with_jwks};
use super::*;
use crate::registry::Registry;
use crate::tls::{NODE, init};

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
    let admin = of("admin", ADMIN_PASSWORD);
    let user = of("jaas", "jaas-hunter2");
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
    let dir = data_dir();
    let settings = [("chronik.registry.listener", "127.0.0.1:0")];
    let node = launcher(dir.path(), &settings).start().unwrap();
    let mut admin = log_in(&node, "admin", ADMIN_PASSWORD);
    admin.set_password("app", Some("app-hunter2"));
    let mut open = chronik_testkit::http::Connection::open(&Registry::of(&node).address).unwrap();
    let login = format!("Authorization: {}\r\n", basic("app", "app-hunter2"));
    let mut status = || open.send("GET /subjects", &login, "").unwrap().status();
    assert_eq!([status(), status()], [Some(200); 2]);
    admin.set_password("app", None);
    assert_eq!(status(), Some(401));
}

#[test]
fn the_registry_accepts_a_bearer_token_for_its_audience() {
    let dir = data_dir();
    let file = dir.path().join("jwks.json");
    std::fs::write(&file, jwks(1)).unwrap();
    let mut launcher = with_jwks(dir.path(), &format!("file://{}", file.display()));
    let node = launcher.args(crate::registry::FLAGS).start().unwrap();
    let of = |token| Registry::of(&node).with_header(&format!("Authorization: Bearer {token}"));
    for wrong in [token(1, "other"), token(2, "kafka")] {
        assert_eq!(of(wrong).register("s", "A").unwrap().0, 401);
    }
    assert_eq!(of(token(1, "kafka")).id_of("s", "A"), 1);
    let change = node.wait_for_line("POST /subjects/s/versions").unwrap();
    assert!(change.contains("User:service"), "{change}");
}

#[tokio::test]
async fn the_registry_serves_https_and_takes_a_client_certificate_as_login() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &["--client", "ada"]);
    let mut launcher = Launcher::new(BINARY, dir.path().join("data"));
    launcher
        .setting("listener.security.protocol.map", "PLAINTEXT:SSL")
        .setting("ssl.client.auth", "required")
        .setting("ssl.keystore.location", pki.join(NODE))
        .setting("ssl.truststore.location", pki.join("ca.pem"))
        .setting("chronik.http.tls", "true")
        .setting("listener.name.chronik.http.ssl.client.auth", "requested");
    let node = launcher.args(crate::registry::FLAGS).start().unwrap();
    let plain = Registry::of(&node);
    assert!(plain.register("s", "A").is_err());
    for (keystore, expected) in [(None, 401), (Some(pki.join("client-ada.pem")), 404)] {
        let tls = TlsSettings {
            keystore: keystore.map(Store::File),
            truststore: Some(Store::File(pki.join("ca.pem"))),
            ..TlsSettings::default()
        };
        let call = super::certificates::call(&plain.address, &tls, "DELETE /subjects/s", "");
        assert_eq!(call.await.0, expected);
    }
    let change = node.wait_for_line("DELETE /subjects/s").unwrap();
    assert!(change.contains("ada"), "{change}");
}

#[tokio::test]
async fn a_registry_that_allows_anonymous_clients_serves_old_and_new_ones_on_one_port() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &[]);
    let key_store = pki.join(NODE);
    let settings = [
        ("authorizer.class.name", AUTHORIZER),
        ("chronik.registry.listener", "127.0.0.1:0"),
        ("chronik.registry.allow.anonymous", "true"),
        ("chronik.http.tls", "true"),
        ("ssl.keystore.location", key_store.to_str().unwrap()),
    ];
    let node = launcher(dir.path(), &settings).start().unwrap();
    let old = Registry::of(&node);
    assert_eq!(old.register("orders-value", "Order").unwrap().0, 403);
    let mut client = log_in(&node, "admin", ADMIN_PASSWORD);
    allow(&mut client, "ANONYMOUS", WRITE, (2, "orders"));
    assert_eq!(old.id_of("orders-value", "Order"), 1);

    let tls = TlsSettings {
        truststore: Some(Store::File(pki.join("ca.pem"))),
        ..TlsSettings::default()
    };
    for (password, expected) in [("wrong", 401), (ADMIN_PASSWORD, 200)] {
        let login = basic("admin", password);
        let line = "DELETE /subjects/orders-value";
        let call = super::certificates::call(&old.address, &tls, line, &login);
        assert_eq!(call.await.0, expected);
    }
}
