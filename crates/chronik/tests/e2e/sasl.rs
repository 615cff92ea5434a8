//! SASL logins at the protocol level: SCRAM and PLAIN, the first admin user, session expiry, and that no secret appears
//! in any output.

mod certificates;
mod client;
mod http;
mod members;
mod oauth;
mod registry;
mod revocation;
mod tokens;

use std::path::Path;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_protocol::generated as m;
use chronik_testkit::{Addresses, Cluster, Launcher, Node};

use self::client::{Client, Refusal, SHA256, SHA512};
use crate::node::{BINARY, data_dir};
use crate::wire;

/// Every secret of these tests contains this word, which must appear in no output.
const SECRET: &str = "hunter2";
const ADMIN_PASSWORD: &str = "admin-hunter2";
const JAAS: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_j="j" user_jaas="jaas-hunter2";"#;

type Login<'a> = &'a dyn Fn(&mut Client) -> Result<(), Refusal>;

fn secure(launcher: &mut Launcher) -> &mut Launcher {
    launcher
        .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .setting(
            "sasl.enabled.mechanisms",
            "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
        )
        .setting("sasl.jaas.config", JAAS)
        .setting("chronik.admin.password", ADMIN_PASSWORD)
        .setting("chronik.sasl.login.timeout.ms", "60000")
        .setting("connection.failed.authentication.delay.ms", "0")
        .setting("chronik.http.metrics.open", "true")
        .setting("chronik.log.level", "debug")
}

fn launcher(dir: &Path, settings: &[(&str, &str)]) -> Launcher {
    let mut launcher = Launcher::new(BINARY, dir.join("data"));
    secure(&mut launcher);
    for (name, value) in settings {
        launcher.setting(name, *value);
    }
    launcher
}

fn connect(node: &Node) -> Client {
    Client::connect(&node.kafka)
}

#[track_caller]
fn log_in(node: &Node, user: &str, password: &str) -> Client {
    let mut client = connect(node);
    client.scram(SHA256, user, password).unwrap();
    client
}

fn failed<T>(message: &str) -> Result<T, Refusal> {
    Err(Refusal::Error(58, message.to_owned()))
}

fn wrong_scram<T>(mechanism: &str) -> Result<T, Refusal> {
    let text = "Authentication failed during authentication due to invalid credentials with SASL";
    failed(&format!("{text} mechanism {mechanism}"))
}

#[track_caller]
fn count(node: &Node, selector: &str) -> u64 {
    node.metrics().unwrap().sum(selector).unwrap()
}

/// Stops the node, and asserts that neither its metrics nor its debug log contain any of the secrets.
#[track_caller]
fn assert_shows_none_of(node: Node, secrets: &[&str]) {
    let metrics = node.get("/metrics").unwrap().text;
    let log = node.log.clone();
    node.terminate().unwrap();
    let output = metrics + &log.lock().unwrap().join("\n");
    assert!(output.contains("audit_login") && output.contains("DEBUG"));
    for secret in secrets {
        let numbers = format!("{:?}", secret.as_bytes());
        let forms = [secret, numbers.trim_matches(['[', ']'])];
        let line = output
            .lines()
            .find(|l| forms.iter().any(|form| l.contains(form)));
        assert_eq!(line, None);
    }
}

#[test]
fn each_mechanism_logs_in_with_both_handshake_versions_and_no_secret_is_shown() {
    let dir = data_dir();
    let key = ("delegation.token.secret.key", "key-hunter2");
    let node = launcher(dir.path(), &[key]).start().unwrap();
    let mut admin = log_in(&node, "admin", ADMIN_PASSWORD);
    let odd_name = "a,b=2C \"ü\n";
    let odd_password = "pä ß,=\u{ad}hunter2";
    admin.set_password(odd_name, Some(odd_password));

    for is_raw in [false, true] {
        let logins: [Login<'_>; 6] = [
            &|client| client.scram(SHA512, "admin", ADMIN_PASSWORD).map(drop),
            &|client| client.scram(SHA256, odd_name, odd_password).map(drop),
            &|client| client.plain(odd_name, odd_password),
            &|client| client.plain("admin", ADMIN_PASSWORD),
            &|client| client.plain("jaas", "jaas-hunter2"),
            &|client| client.plain("j", "j"),
        ];
        for login in logins {
            let mut client = connect(&node);
            client.is_raw = is_raw;
            client.call(&m::ApiVersionsRequest::default(), 0).unwrap();
            assert_eq!(login(&mut client), Ok(()));
            assert!(client.is_served());
        }
    }
    assert_eq!(
        count(&node, r#"chronik_authentications_total{result="success"}"#),
        13
    );
    assert!(connect(&node).plain("admin", "wrong-hunter2").is_err());
    assert!(
        connect(&node)
            .scram(SHA256, "admin", "wrong-hunter2")
            .is_err()
    );

    let resource = m::describe_configs_request::DescribeConfigsResource {
        resource_type: 4,
        resource_name: admin
            .call(&m::MetadataRequest::default(), 9)
            .unwrap()
            .brokers[0]
            .node_id
            .to_string()
            .into(),
        configuration_keys: None,
    };
    let describe = m::DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let configs = format!("{:?}", admin.call(&describe, 4).unwrap());
    assert!(configs.contains("sasl.jaas.config") && !configs.contains(SECRET));
    assert_shows_none_of(node, &[SECRET]);
    for file in std::fs::read_dir(dir.path().join("data/metadata")).unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains(SECRET));
    }
}

#[test]
fn an_unknown_user_fails_like_a_wrong_password_after_the_delay() {
    let dir = data_dir();
    let delay = ("connection.failed.authentication.delay.ms", "200");
    let node = launcher(dir.path(), &[delay]).start().unwrap();
    for user in ["admin", "nobody", "jaas"] {
        let began = Instant::now();
        let mut client = connect(&node);
        assert_eq!(client.scram(SHA512, user, "wrong"), wrong_scram(SHA512));
        assert!(began.elapsed() >= Duration::from_millis(200));
        client.expect_close();
        let message = "Authentication failed: Invalid username or password";
        assert_eq!(connect(&node).plain(user, "wrong"), failed(message));
    }
    let line = node.wait_for_line("audit_login_failed").unwrap();
    assert!(line.contains("admin") && line.contains(SHA512), "{line}");
    let wrong = r#"chronik_authentications_total{result="invalid_credentials"}"#;
    assert_eq!(count(&node, wrong), 6);

    let salt_of = |user: &str| {
        let mut client = connect(&node);
        client.handshake(SHA512).unwrap();
        let challenge = client.step(&format!("n,,n={user},r=x")).unwrap();
        challenge.split_once(",s=").unwrap().1.to_owned()
    };
    assert_eq!(salt_of("nobody"), salt_of("nobody"));
    assert_ne!(salt_of("nobody"), salt_of("nobody2"));
    assert!(salt_of("nobody").ends_with(",i=4096"));
}

#[test]
fn nothing_is_served_before_the_login_and_a_broken_exchange_gets_kafkas_error() {
    let dir = data_dir();
    let small = ("sasl.server.max.receive.size", "1000");
    let node = launcher(dir.path(), &[small]).start().unwrap();
    let mut admin = connect(&node);
    let recorded = admin.scram(SHA256, "admin", ADMIN_PASSWORD).unwrap();
    let apis = admin.call(&m::ApiVersionsRequest::default(), 0).unwrap();
    let own = chronik_protocol::ApiKey::ALL
        .iter()
        .filter(|key| key.is_extension());
    let apis = apis
        .api_keys
        .iter()
        .map(|api| (api.api_key, api.min_version));
    for (key, version) in apis.chain(own.map(|key| (key.code(), 0))) {
        let request = wire::frame(&[wire::header(key, version), vec![0; 64]].concat());
        let response = connect(&node).round_trip(&request);
        assert_eq!(response.is_ok(), matches!(key, 17 | 18), "API {key}");
    }
    let unexpected = r#"chronik_authentications_total{result="protocol_error"}"#;
    assert!(count(&node, unexpected) > 40);

    let enabled = "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN".to_owned();
    assert_eq!(
        connect(&node).handshake("GSSAPI"),
        Err(Refusal::Error(33, enabled))
    );
    let illegal_state = Err(Refusal::Error(34, String::new()));
    assert_eq!(admin.handshake(SHA256), illegal_state);
    let after_handshake = |mechanism| {
        let mut client = connect(&node);
        client.handshake(mechanism).unwrap();
        client
    };
    assert_eq!(after_handshake(SHA256).handshake(SHA256), illegal_state);
    assert!(!after_handshake(SHA256).is_served());
    assert_eq!(
        after_handshake(SHA256).step("n,,n=a=b,r=x"),
        wrong_scram(SHA256)
    );
    let two_fields = failed("Invalid SASL/PLAIN response: expected 3 tokens, got 2");
    assert_eq!(after_handshake("PLAIN").step("a\0b"), two_fields);

    let mut replay = after_handshake(SHA256);
    replay.step(&recorded[0]).unwrap();
    assert_eq!(replay.step(&recorded[1]), wrong_scram(SHA256));
    let mut halfway = after_handshake(SHA256);
    halfway.step(&recorded[0]).unwrap();
    assert!(!halfway.is_served());

    let large = "x".repeat(2000);
    assert_eq!(after_handshake("PLAIN").step(&large), Err(Refusal::Closed));
    admin.set_password(&large, Some("frames may be large after the login"));
}

#[test]
fn a_client_that_does_not_log_in_is_disconnected_at_the_deadline() {
    let dir = data_dir();
    let deadline = ("chronik.sasl.login.timeout.ms", "100");
    let node = launcher(dir.path(), &[deadline]).start().unwrap();
    connect(&node).expect_close();
    assert_eq!(
        count(&node, r#"chronik_authentications_total{result="timeout"}"#),
        1
    );
}

#[test]
fn the_first_admin_comes_from_a_file_once_and_its_deletion_closes_its_connections() {
    let dir = data_dir();
    let file = dir.path().join("password");
    std::fs::write(&file, "from file\n").unwrap();
    let settings = [
        ("chronik.admin.user", "root"),
        ("chronik.admin.password", ""),
        ("chronik.admin.password.file", file.to_str().unwrap()),
        ("authorizer.class.name", http::AUTHORIZER),
    ];
    let launcher = launcher(dir.path(), &settings);
    let node = launcher.start().unwrap();
    let mut root = log_in(&node, "root", "from file");
    root.set_password("root", Some("changed"));
    assert!(root.is_served(), "a password change closes no connection");
    node.terminate().unwrap();

    let node = launcher.start().unwrap();
    assert_eq!(
        connect(&node).scram(SHA256, "root", "from file"),
        wrong_scram(SHA256)
    );
    let mut by_scram = log_in(&node, "root", "changed");
    let mut by_plain = connect(&node);
    by_plain.plain("root", "changed").unwrap();
    let mut other = connect(&node);
    other.scram(SHA512, "root", "from file").unwrap();
    other.set_password("root", None);
    by_scram.expect_close();
    by_plain.expect_close();
    assert!(other.is_served());
    node.terminate().unwrap();

    let node = launcher.start().unwrap();
    for password in ["from file", "changed"] {
        assert_eq!(
            connect(&node).scram(SHA256, "root", password),
            wrong_scram(SHA256)
        );
    }
}

#[test]
fn a_session_ends_unless_the_same_principal_reauthenticates() {
    let dir = data_dir();
    let lifetime = ("connections.max.reauth.ms", "3600000");
    let mut launcher = launcher(dir.path(), &[lifetime]);
    let short = "CHRONIK_LISTENER_NAME_PLAINTEXT_PLAIN_CONNECTIONS_MAX_REAUTH_MS";
    let node = launcher.envs([(short, "1")]).start().unwrap();
    let mut admin = log_in(&node, "admin", ADMIN_PASSWORD);
    assert_eq!(admin.lifetime_ms, 3_600_000);
    admin.scram(SHA256, "admin", ADMIN_PASSWORD).unwrap();
    admin.set_password("alice", Some("a"));

    let changed = |what| {
        failed(&format!(
            "Authentication failed: the {what} cannot change during re-authentication"
        ))
    };
    let alice = || log_in(&node, "alice", "a");
    assert_eq!(
        alice().scram(SHA256, "admin", ADMIN_PASSWORD).map(drop),
        changed("principal")
    );
    assert_eq!(alice().plain("alice", "a"), changed("mechanism"));
    let mut stale = alice();
    admin.set_password("alice", Some("b"));
    let Err(Refusal::Error(58, message)) = stale.scram(SHA256, "alice", "a") else {
        panic!("the old password was accepted");
    };
    assert!(message.contains("during re-authentication"), "{message}");
    stale.expect_close();

    let [mut renewed, mut expired] = [connect(&node), connect(&node)];
    for client in [&mut renewed, &mut expired] {
        client.plain("j", "j").unwrap();
        assert_eq!(client.lifetime_ms, 1);
    }
    std::thread::sleep(Duration::from_millis(2));
    assert_eq!(renewed.plain("j", "j"), Ok(()));
    assert!(!expired.is_served());
    assert_eq!(
        count(
            &node,
            r#"chronik_sasl_sessions_ended_total{reason="expired"}"#
        ),
        1
    );
    assert_eq!(
        count(
            &node,
            r#"chronik_reauthentications_total{result="success"}"#
        ),
        2
    );
}

#[test]
fn a_node_with_stale_metadata_does_not_report_valid_credentials_as_invalid() {
    let dir = data_dir();
    let mut cluster =
        Cluster::of_voters(Addresses::loopback(1).unwrap(), BINARY.as_ref(), dir.path());
    for id in 1..=3 {
        secure(cluster.launcher_mut(id));
    }
    cluster.start_all().unwrap();
    let mut admin = log_in(cluster.node(1).unwrap(), "admin", ADMIN_PASSWORD);
    admin.set_password("early", Some("e"));
    let mut early = log_in(cluster.node(2).unwrap(), "early", "e");
    admin.set_password("early", None);
    early.expect_close();

    let behind = cluster.take(3).unwrap();
    let address = behind.kafka.clone();
    behind.terminate().unwrap();
    admin.set_password("late", Some("l"));
    for id in 1..=2 {
        cluster.node(id).unwrap().pause().unwrap();
    }
    cluster.spawn(3).unwrap();
    let behind = cluster.node(3).unwrap();
    behind.wait_for_line("listening for Kafka clients").unwrap();
    let login = || {
        Client::connect(&address)
            .scram(SHA256, "late", "l")
            .map(drop)
    };
    assert_eq!(login(), Err(Refusal::Closed));
    behind.wait_for_line("cannot confirm").unwrap();

    for id in 1..=2 {
        cluster.node(id).unwrap().resume().unwrap();
    }
    let deadline = Instant::now() + wire::READ_MAX;
    while let Err(refusal) = login() {
        assert!(
            refusal == Refusal::Closed && Instant::now() < deadline,
            "{refusal:?}"
        );
    }
}
