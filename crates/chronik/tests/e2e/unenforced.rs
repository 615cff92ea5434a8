//! A setting that would restrict access either takes effect or is rejected, regardless of where it is set.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use crate::node::{BINARY, Node, data_dir};

/// Runs `config check` on a file with this name and text, in which ` / ` separates the lines. `more` contains
/// environment variables and flags.
fn check(dir: &Path, (name, text): (&str, &str), more: &str) -> (Option<i32>, String) {
    std::fs::write(dir.join(name), text.replace(" / ", "\n")).unwrap();
    let mut command = Command::new(BINARY);
    command.current_dir(dir).args(["config", "check", name]);
    for word in more.split_whitespace() {
        if word.starts_with("--") {
            command.arg(word)
        } else {
            command.envs(word.split_once('='))
        };
    }
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.unwrap())
}

const CLUSTER: &str = "chronik.voters=1@127.0.0.1:1,2@127.0.0.1:2";

#[test]
fn issue_31_an_ignored_restriction_is_refused_from_every_source() {
    let dir = data_dir();
    let external =
        "listeners=EXTERNAL://127.0.0.1:1 / ssl.keystore.location=k / ssl.client.auth=required";
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let mut accepted = Vec::new();
    for (file, more, remedy) in [
        (external, "", "add EXTERNAL:SSL"),
        (
            &format!("{external} / listener.security.protcol.map=EXTERNAL:SSL"),
            "",
            "mean listener.security.protocol.map?",
        ),
        (
            external,
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAPS=EXTERNAL:SSL",
            "mean listener.security.protocol.map?",
        ),
        (
            "",
            "KAFKA_LISTENERS=EXTERNAL://:1 KAFKA_SSL_KEYSTORE_LOCATION=k",
            "add EXTERNAL:SSL",
        ),
        (
            "listeners=SSL://:1 / ssl.client.auth=required",
            "--listen=127.0.0.1:1",
            "the protocol SSL",
        ),
        ("", "--set=sasl.enabled.mechanisms=PLAIN", "without a login"),
        (
            "",
            "CHRONIK_LISTENER_NAME_OUT_SSL_CLIENT_AUTH=required",
            "correct the prefix",
        ),
        (
            "",
            "CHRONIK_INTERNAL_TSL=require",
            "mean chronik.internal.tls?",
        ),
        (
            "",
            "KAFKA_CFG_AUTHORIZER_CLASS_NAME=a.B",
            "mean authorizer.class.name?",
        ),
        (authorizer, "CHRONIK_AUTHORIZER_CLASS_NAME=", "unset it"),
        ("create.topic.policy.class.name=a.B", "", "with ACLs"),
        (
            &format!("{CLUSTER} / security.inter.broker.protocol=SLL"),
            "",
            "correct the name",
        ),
        (
            &format!(
                "{CLUSTER} / inter.broker.listener.name=NI / listener.security.protocol.map=IN:SSL"
            ),
            "",
            "correct the name",
        ),
    ] {
        let (code, printed) = check(dir.path(), ("server.properties", file), more);
        if code != Some(2) || !printed.contains(remedy) {
            accepted.push(format!("{file} {more}: {printed}"));
        }
    }
    assert!(accepted.is_empty(), "{}: {accepted:#?}", accepted.len());

    let flags = [
        "--set",
        "ssl.keystore.location=k",
        "--set",
        "ssl.client.auth=required",
    ];
    let node = Node::spawn("EXTERNAL://127.0.0.1:0", &dir.path().join("data"), &flags);
    node.wait_for_line("add EXTERNAL:SSL");
    assert_eq!(node.ended(), Some(2));
}

#[test]
fn settings_that_only_kafkas_controller_listener_uses_do_not_refuse_the_start() {
    let dir = data_dir();
    let file = "listeners=PLAINTEXT://:1,CONTROLLER://:2 / listener.security.protocol.map=CONTROLLER:SASL_SSL / \
        sasl.enabled.mechanisms=PLAIN / ssl.client.auth=required";
    let (code, printed) = check(dir.path(), ("server.properties", file), "");
    assert_eq!(code, Some(0), "{printed}");
}

#[test]
fn a_dynamic_restriction_that_no_node_would_apply_is_refused() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    for (setting, is_applied) in [
        ("chronik.console.mode=off", false),
        ("chronik.cluster.secret=0123456789abcdef", false),
        ("chronik.http.listener=127.0.0.1:1", false),
        ("ssl.client.auht=required", false),
        ("listener.name.plaintext.max.connections.per.ip=5", false),
        ("listener.name.other.max.connections=5", false),
        ("listener.name.plaintext.max.connections=50", true),
    ] {
        let (code, printed) = node.command(&["config", "set", "--cluster", setting]);
        assert_eq!(code == Some(0), is_applied, "{setting}: {printed}");
    }
}

#[test]
fn an_address_with_a_connection_limit_of_zero_cannot_use_the_console() {
    let dir = data_dir();
    let flags = ["--set", "max.connections.per.ip.overrides=127.0.0.1:0"];
    let node = Node::start_with(dir.path(), &flags);
    let paths = ["/api/v1/topics", "/groups", "/readyz", "/metrics"];
    let statuses = paths.map(|path| node.0.get(path).unwrap().status().unwrap());
    assert_eq!(statuses, [403, 403, 200, 200]);
}

#[test]
fn passwords_over_plain_http_and_secrets_that_every_user_can_read_get_a_warning() {
    let dir = data_dir();
    let pki = crate::tls::init(dir.path(), "pki", &[]);
    let file = "listeners='SASL_SSL://:1' / ssl.keystore.location='pki/node-localhost.pem' / \
        chronik.admin.password.file='admin' / delegation.token.secret.key='k' / \
        chronik.cluster.secret.file='new' / chronik.cluster.previous.secret.file='old'";
    let files = ["admin", "new", "old", "chronik.toml"].map(|name| dir.path().join(name));
    for path in &files {
        std::fs::write(path, path.to_str().unwrap()).unwrap();
    }
    let plaintext =
        "--http=:2 --set=chronik.http.tls=false --set=chronik.http.allow.plaintext.logins=true";
    for (mode, flags, readable, in_clear) in [(0o644, plaintext, 5, 1), (0o640, "--http=:2", 0, 0)]
    {
        for path in files.iter().chain([&pki.join(crate::tls::NODE)]) {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
        }
        let (code, printed) = check(dir.path(), ("chronik.toml", file), flags);
        let counts = ["world-readable", "set chronik.http.tls=true"]
            .map(|text| printed.matches(text).count());
        assert_eq!((code, counts), (Some(0), [readable, in_clear]), "{printed}");
    }
    // This is the likely mistake in a secret rotation: the new secret has overwritten the old one.
    std::fs::copy(&files[1], &files[2]).unwrap();
    let (code, printed) = check(dir.path(), ("chronik.toml", file), "");
    assert!(
        code == Some(2) && printed.contains("equals the current"),
        "{printed}"
    );
}
