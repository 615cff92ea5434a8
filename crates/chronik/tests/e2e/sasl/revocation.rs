//! A changed or deleted password is rejected by every login method, whichever mechanisms are enabled.

use super::http::{basic, status};
use super::tokens::{KEY, create, with_token};
use super::*;

/// Opens a console session, and returns the `Authorization` header value for it. Returns `None` if the login fails.
pub(super) fn console_session(node: &Node, login: &str) -> Option<String> {
    let headers = format!("Authorization: {login}\r\n");
    let response = chronik_testkit::http::send(&node.http, "POST /api/v1/session", &headers, "{}");
    let session: serde_json::Value = serde_json::from_str(response.ok()?.body()).ok()?;
    Some(format!("Session {}", session["token"].as_str()?))
}

/// Returns the login methods that accept this password for alice.
fn accepting_login_methods(node: &Node, password: &str) -> Vec<&'static str> {
    let ways = [
        (
            SHA256,
            connect(node).scram(SHA256, "alice", password).is_ok(),
        ),
        (
            SHA512,
            connect(node).scram(SHA512, "alice", password).is_ok(),
        ),
        ("PLAIN", connect(node).plain("alice", password).is_ok()),
        (
            "page",
            status(node, "/groups", &basic("alice", password)) == 200,
        ),
        (
            "console",
            console_session(node, &basic("alice", password)).is_some(),
        ),
    ];
    ways.into_iter()
        .filter_map(|(way, is_in)| is_in.then_some(way))
        .collect()
}

fn connect_as(node: &Node, mechanism: &str, user: &str, password: &str) -> Client {
    let mut client = connect(node);
    match mechanism {
        "PLAIN" => client.plain(user, password).unwrap(),
        _ => drop(client.scram(mechanism, user, password).unwrap()),
    }
    client
}

/// Gives alice credentials for both SCRAM mechanisms. Then changes, and later deletes, only the credential for the
/// mechanism `in_use`. After each step, checks that every login method rejects the previous password.
fn check(enabled: &[&str], in_use: &str) {
    let dir = data_dir();
    let mechanisms = enabled.join(",");
    let settings = [("sasl.enabled.mechanisms", &*mechanisms), (KEY, "key")];
    let node = launcher(dir.path(), &settings).start().unwrap();
    let all_methods = [enabled, &["page", "console"]].concat();
    let mut admin = connect_as(&node, enabled[0], "admin", ADMIN_PASSWORD);
    for mechanism in [SHA256, SHA512] {
        admin.set_credential(mechanism, "alice", Some("old"));
    }
    assert_eq!(accepting_login_methods(&node, "old"), all_methods);
    let open = enabled
        .iter()
        .map(|of| connect_as(&node, of, "alice", "old"));
    let mut open: Vec<_> = open.collect();
    let token = create(&mut open[0], None, -1);
    open.extend(with_token(&node, in_use, &token));
    let is_valid = |session: &str| status(&node, "/api/v1/session", session) == 200;
    let session = console_session(&node, &basic("alice", "old")).unwrap();
    assert!(is_valid(&session));

    admin.set_credential(in_use, "alice", Some("new"));
    assert_eq!(accepting_login_methods(&node, "old"), [""; 0]);
    assert_eq!(accepting_login_methods(&node, "new"), all_methods);
    assert!(!is_valid(&session));
    assert!(open.iter_mut().all(Client::is_served), "as in Kafka");

    let session = console_session(&node, &basic("alice", "new")).unwrap();
    admin.set_credential(in_use, "alice", None);
    for password in ["old", "new"] {
        assert_eq!(accepting_login_methods(&node, password), [""; 0]);
    }
    assert!(!is_valid(&session) && with_token(&node, in_use, &token).is_err());
    open.iter_mut().for_each(Client::expect_close);
}

#[test]
fn issue_31_with_sha_512_and_plain_the_old_password_fails_everywhere() {
    check(&[SHA512, "PLAIN"], SHA512);
}

#[test]
fn with_sha_256_alone_the_old_password_fails_everywhere() {
    check(&[SHA256], SHA256);
}

#[test]
fn with_plain_alone_the_old_password_fails_everywhere() {
    check(&["PLAIN"], SHA512);
}

#[test]
fn with_plain_alone_a_change_of_the_sha_256_credential_revokes_the_old_password() {
    let dir = data_dir();
    let settings = [("sasl.enabled.mechanisms", "PLAIN")];
    let node = launcher(dir.path(), &settings).start().unwrap();
    let mut admin = connect_as(&node, "PLAIN", "admin", ADMIN_PASSWORD);
    for (user, had, password) in [
        ("changed", &[SHA256, SHA512][..], Some("new")),
        ("added", &[SHA512][..], Some("new")),
        ("deleted", &[SHA256, SHA512][..], None),
    ] {
        for mechanism in had {
            admin.set_credential(mechanism, user, Some("old"));
        }
        admin.set_credential(SHA256, user, password);
        let logins = ["old", "new"].map(|tried| connect(&node).plain(user, tried).is_ok());
        assert_eq!(logins, [false, password.is_some()], "{user}");
    }
}

#[test]
fn a_changed_password_stays_revoked_when_the_other_mechanism_is_enabled() {
    let dir = data_dir();
    let start = |mechanisms: &str| {
        let settings = [("sasl.enabled.mechanisms", mechanisms)];
        launcher(dir.path(), &settings).start().unwrap()
    };
    let node = start(SHA512);
    let mut admin = connect_as(&node, SHA512, "admin", ADMIN_PASSWORD);
    for (mechanism, password) in [(SHA256, "old"), (SHA512, "old"), (SHA512, "new")] {
        admin.set_credential(mechanism, "alice", Some(password));
    }
    drop(admin);
    node.terminate().unwrap();
    let node = start("SCRAM-SHA-256,SCRAM-SHA-512,PLAIN");
    assert_eq!(
        accepting_login_methods(&node, "new"),
        [SHA512, "PLAIN", "page", "console"]
    );
    assert_eq!(accepting_login_methods(&node, "old"), [""; 0]);
}

#[test]
fn with_plain_alone_a_user_with_only_a_sha_256_credential_logs_in() {
    let dir = data_dir();
    let settings = [("sasl.enabled.mechanisms", "PLAIN")];
    let node = launcher(dir.path(), &settings).start().unwrap();
    connect_as(&node, "PLAIN", "admin", ADMIN_PASSWORD).set_credential(SHA256, "alice", Some("a"));
    assert_eq!(
        accepting_login_methods(&node, "a"),
        ["PLAIN", "page", "console"]
    );
}

#[test]
fn where_the_listener_takes_only_oauth_tokens_http_takes_no_password() {
    let dir = data_dir();
    let keys = crate::node::Reserved::new().unwrap();
    let url = format!("http://{}/keys", keys.address);
    let settings = [
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("sasl.oauthbearer.jwks.endpoint.url", &url),
        ("sasl.oauthbearer.expected.issuer", "idp"),
        ("sasl.oauthbearer.expected.audience", "kafka"),
    ];
    let node = launcher(dir.path(), &settings).start().unwrap();
    assert_eq!(
        status(&node, "/groups", &basic("admin", ADMIN_PASSWORD)),
        401
    );
}

#[test]
fn a_changed_password_closes_its_connections_and_removes_its_tokens_on_request() {
    let dir = data_dir();
    let node = launcher(dir.path(), &[(KEY, "key")]).start().unwrap();
    let mut jaas = connect_as(&node, "PLAIN", "jaas", "jaas-hunter2");
    let mut open =
        [SHA256, SHA512, "PLAIN"].map(|of| connect_as(&node, of, "admin", ADMIN_PASSWORD));
    let token = create(&mut open[0], None, -1);
    let mut delegate = with_token(&node, SHA256, &token).unwrap();
    let set_password = |old: &str, new: &str, flags: &[&str]| {
        let output = std::process::Command::new(BINARY)
            .args([
                "user",
                "set-password",
                "admin",
                "--sasl-username",
                "admin",
                "-b",
                &node.kafka,
            ])
            .args(flags)
            .envs([
                ("CHRONIK_SASL_PASSWORD", old),
                ("CHRONIK_NEW_PASSWORD", new),
            ])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    set_password(ADMIN_PASSWORD, "second", &[]);
    assert!(open.iter_mut().all(Client::is_served) && delegate.is_served());
    set_password("second", "third", &["--disconnect"]);
    open.iter_mut().for_each(Client::expect_close);
    delegate.expect_close();
    assert!(jaas.is_served() && log_in(&node, "admin", "third").is_served());
}
