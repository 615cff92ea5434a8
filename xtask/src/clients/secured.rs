//! The broker of the `security.` client tests: one node with ACLs, a SASL_SSL and a mutual TLS listener.
//!
//! Chronik and Kafka get the same security settings, and the built `chronik` creates the certificates and the user for
//! both. The tests administer the broker through a plaintext listener, whose anonymous principal is a super user.

use super::{
    BUILD_MAX, Broker, Endpoints, Options, SETTINGS, binary, configure, drive_python, scratch, stop,
};
use crate::kafka;
use crate::process::{build_tested, command, create_dir, run_logged};
use chronik_testkit::{Launcher, Reserved};
use std::path::Path;
use std::time::Duration;

const PREFIX: &str = "security.";
const USER: &str = "alice";
const PASSWORD: &str = "correct horse, battery=staple";
const COMMAND_MAX: Duration = Duration::from_secs(60);

/// Whether the test with this name runs only against the secured broker.
pub(super) fn owns(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Whether a run includes the security tests. They take too long for `verify` without `--full`.
pub(super) fn is_chosen(options: &Options) -> bool {
    let mut names = options.only.iter();
    matches!(options.broker, Broker::Built | Broker::Kafka { nodes: 1 })
        && !options.single_node_only
        && (options.only.is_empty() || names.any(|name| owns(name)))
}

pub(super) fn run(options: &Options, log: &Path) -> Result<(), String> {
    run_logged(&mut build_tested(), log, BUILD_MAX)?;
    let dir = scratch("secured", log);
    create_dir(&dir)?;
    let result = run_in(&dir, options, log);
    let _ = std::fs::remove_dir_all(&dir);
    result
}

fn run_in(dir: &Path, options: &Options, log: &Path) -> Result<(), String> {
    let chronik = |words: &[&str]| {
        let mut chronik = command(binary());
        chronik.args(words).current_dir(dir);
        run_logged(
            chronik.env("CHRONIK_NEW_PASSWORD", PASSWORD),
            log,
            COMMAND_MAX,
        )
    };
    chronik(&["tls", "init", "--dir", "tls", "--client", "bob"])?;
    let file = |name: &str| dir.join("tls").join(name).display().to_string();
    let sasl_ssl = Reserved::new()?;
    let ssl = Reserved::new()?;
    let listeners = format!("SASL_SSL://{},SSL://{}", sasl_ssl.address, ssl.address);
    let settings = settings(&file("node-localhost.pem"), &file("ca.pem"));
    let secured = serde_json::json!({
        "chronik": binary(),
        "sasl_ssl": sasl_ssl.address.to_string(),
        "ssl": ssl.address.to_string(),
        "user": USER,
        "password": PASSWORD,
        "ca": file("ca.pem"),
        "certificate": file("client-bob.pem"),
        "key": file("client-bob.pem"),
        "subject": "CN=bob",
    });
    let drive = |bootstrap: &str| {
        chronik(&["user", "create", USER, "--bootstrap", bootstrap])?;
        let endpoints = Endpoints::at(bootstrap);
        drive_python(&endpoints, Some(&secured.to_string()), options, log)
    };
    if matches!(options.broker, Broker::Kafka { .. }) {
        let common = SETTINGS.map(|(name, value)| format!("{name}={value}"));
        let set = [common.to_vec(), settings].concat();
        return drive(&kafka::Running::start_with_listeners(1, Some(listeners), set)?.bootstrap());
    }
    let properties = dir.join("server.properties");
    std::fs::write(&properties, settings.join("\n"))
        .map_err(|e| format!("cannot write {}: {e}", properties.display()))?;
    let plaintext = Reserved::new()?;
    let listeners = format!("PLAINTEXT://{},{listeners}", plaintext.address);
    let mut launcher = Launcher::new(binary(), dir.join("data"));
    configure(&mut launcher, log, "secured-node");
    launcher
        .listen(&listeners)
        .args(["--config".as_ref(), properties.as_os_str()]);
    let node = launcher
        .setting("advertised.listeners", listeners)
        .start()?;
    let driven = drive(&plaintext.address.to_string());
    let stopped = stop(node);
    driven.and(stopped)
}

/// The security section of a `server.properties`.
fn settings(keystore: &str, truststore: &str) -> Vec<String> {
    let login = |mechanism: &str, module: &str, options: &str| {
        format!(
            "listener.name.sasl_ssl.{mechanism}.sasl.jaas.config=\
             org.apache.kafka.common.security.{module}LoginModule required {options};"
        )
    };
    let fixed = [
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL",
        "ssl.keystore.type=PEM",
        "ssl.truststore.type=PEM",
        "ssl.client.auth=required",
        "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
        "delegation.token.secret.key=only for tests",
    ];
    let varying = [
        format!("ssl.keystore.location={keystore}"),
        format!("ssl.truststore.location={truststore}"),
        login("scram-sha-256", "scram.Scram", ""),
        login("scram-sha-512", "scram.Scram", ""),
        login(
            "plain",
            "plain.Plain",
            &format!("user_{USER}=\"{PASSWORD}\""),
        ),
    ];
    fixed
        .map(str::to_owned)
        .into_iter()
        .chain(varying)
        .collect()
}
