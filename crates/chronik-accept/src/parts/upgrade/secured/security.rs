//! The security of the upgraded cluster: its settings, its users and an application that logs in.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use chronik_testkit::{Launcher, Node, Reserved, Signal};
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{Cluster, NODES, index};
use crate::parts::upgrade::TOPIC;
use crate::setup::NODE_TIMEOUT;
use crate::{Failure, Outcome, Setup, tools};

const ADMIN: &str = "admin";
const APPLICATION: &str = "app";
/// The file with the password that all users share.
const PASSWORD_FILE: &str = "password";

const SETTINGS: [(&str, &str); 5] = [
    ("chronik.cluster.secret", "known to the upgraded nodes"),
    ("chronik.internal.tls", "require"),
    ("chronik.http.metrics.open", "true"),
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:ANONYMOUS"),
];

/// A node exports this metric series once it has charged a write to the application's quota.
const QUOTA_USAGE: &str = r#"chronik_quota_usage_ratio{quota="producer_byte_rate",user="app"}"#;

/// The SASL_SSL listeners, and the users that were created so far.
pub(super) struct Security<'a> {
    /// The binary that runs the CLI commands. The old binary's commands must work with nodes of both releases.
    binary: &'a Path,
    /// The folder with the certificates and the password.
    folder: TempDir,
    /// The SASL_SSL listeners, in the order of the node ids.
    listeners: Vec<Reserved>,
    /// The users, each of which may describe [`TOPIC`] and nothing else.
    users: Vec<String>,
    /// The users, ACLs and quotas that the cluster listed after the last change.
    entries: Vec<Value>,
}

impl<'a> Security<'a> {
    /// Creates certificates and configures the nodes. The caller must not have started any node yet.
    pub(super) fn configure(
        setup: &Setup,
        old: &'a Path,
        cluster: &mut Cluster,
    ) -> Result<Self, Failure> {
        let folder = setup.folder("upgrade-secrets")?;
        let path = |name: &str| folder.path().join(name);
        std::fs::write(path(PASSWORD_FILE), "a password").map_err(Failure::io(PASSWORD_FILE))?;
        tools::run(
            Command::new(old)
                .args(["tls", "init", "--dir"])
                .arg(path("pki")),
        )?;
        let listeners = Reserved::consecutive(NODES.len())?;
        for (id, secured) in NODES.into_iter().zip(&listeners) {
            let open = cluster.address(id);
            let secured = secured.address;
            let both = format!("PLAINTEXT://{open},SASL_SSL://{secured}");
            let launcher = cluster.nodes.launcher_mut(index(id)).listen(both);
            for (name, value) in SETTINGS {
                launcher.setting(name, value);
            }
            launcher.setting("chronik.admin.password.file", path(PASSWORD_FILE));
            launcher.setting("ssl.keystore.location", path("pki/node-localhost.pem"));
            launcher.setting("ssl.truststore.location", path("pki/ca.pem"));
        }
        Ok(Self {
            binary: old,
            folder,
            listeners,
            users: Vec::new(),
            entries: Vec::new(),
        })
    }

    /// Creates the applications' user, with ACLs and a quota of its own.
    pub(super) async fn add_application_user(&mut self) -> Result<(), Failure> {
        let names = "--topic chronik- --group chronik- --transactional-id chronik- --prefixed";
        self.add_user(APPLICATION, &format!("--operation all {names}"))?;
        for listener in &self.listeners {
            eventually(|| self.json(APPLICATION, listener, "topic list")).await?;
        }
        // The quota was set last, so once it is visible, the user and the ACLs are too.
        self.entries = eventually(|| self.entries_with_quota_of(APPLICATION, 0)).await?;
        Ok(())
    }

    /// Starts `chronik verify` with these options, as the applications' user.
    pub(super) fn start_application(
        &self,
        setup: &Setup,
        name: &str,
        options: &'static str,
    ) -> Result<Application, Failure> {
        let log = setup.work.join(format!("logs/upgrade-secured-{name}.log"));
        let addresses: Vec<_> = self.listeners.iter().map(address).collect();
        let mut verify = Launcher::foreign(self.binary);
        verify.args(format!("verify {options} --duration 1h --rate 50 --json").split(' '));
        verify.args(["--bootstrap", &addresses.join(",")]);
        verify.envs(self.login(APPLICATION));
        let process = verify.log_file(&log).timeout(NODE_TIMEOUT).spawn()?;
        process.wait_for_line("cause faults now")?;
        Ok(Application {
            options,
            process,
            log,
        })
    }

    /// Adds a user, and checks through each node that all users, ACLs and quotas are in effect.
    pub(super) async fn check(
        &mut self,
        cluster: &Cluster,
        phase: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let user = format!("user-{}", self.users.len());
        self.add_user(&user, &format!("--operation describe --topic {TOPIC}"))?;
        self.users.push(user.clone());
        let mut faults = Vec::new();
        let mut entries = Vec::new();
        for (position, (id, node)) in cluster.nodes.running().enumerate() {
            entries = eventually(|| self.entries_with_quota_of(&user, position)).await?;
            let lost = self.entries.iter().filter(|old| !entries.contains(old));
            faults.extend(lost.map(|entry| format!("node {id} has lost {entry}")));
            let listener = &self.listeners[position];
            for user in &self.users {
                eventually(|| self.check_visible_topics(user, listener)).await?;
            }
            match self.json("unknown", listener, "topic list") {
                Err(refusal) if refusal.to_string().contains("was rejected") => {}
                other => faults.push(format!("an unknown user on node {id}: {other:?}")),
            }
            eventually(|| {
                if node.metrics()?.has(QUOTA_USAGE) {
                    Ok(())
                } else {
                    Err(Failure::new(format!("node {id} has no {QUOTA_USAGE}")))
                }
            })
            .await?;
        }
        self.entries = entries;
        outcome.check_target(
            format!("users, ACLs and quotas with {phase}"),
            "preserved, and in effect on every node",
            if faults.is_empty() {
                format!("{} entries", self.entries.len())
            } else {
                faults.join("; ")
            },
            faults.is_empty(),
        );
        Ok(())
    }

    /// Runs a command as the admin user, in the folder of [`Self::path`].
    pub(super) fn json_as_admin(&self, words: &str) -> Result<Value, Failure> {
        self.json(ADMIN, &self.listeners[0], words)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn add_user(&self, user: &str, rights: &str) -> Result<(), Failure> {
        for words in [
            format!("user create {user} --password-file {PASSWORD_FILE}"),
            format!("acl add --principal User:{user} {rights}"),
            format!("quota set --user {user} producer_byte_rate=10MB"),
        ] {
            self.json_as_admin(&words)?;
        }
        Ok(())
    }

    /// Lists the users, ACLs and quotas through one listener. Fails unless `user` has a quota.
    fn entries_with_quota_of(&self, user: &str, listener: usize) -> Result<Vec<Value>, Failure> {
        let mut entries = Vec::new();
        // Quotas are listed first, because a node that has this user's quota has also applied all earlier changes.
        for words in ["quota list", "acl list", "user list"] {
            let listed = self.json(ADMIN, &self.listeners[listener], words)?;
            entries.extend(listed.as_array().into_iter().flatten().cloned());
        }
        if entries.iter().any(|entry| entry["entity"]["user"] == user) {
            Ok(entries)
        } else {
            Err(Failure::new(format!("{user} has no quota: {entries:?}")))
        }
    }

    fn check_visible_topics(&self, user: &str, listener: &Reserved) -> Result<(), Failure> {
        let topics = self.json(user, listener, "topic list")?;
        match topics.as_array().map(Vec::as_slice) {
            Some([only]) if only["name"] == TOPIC => Ok(()),
            _ => Err(Failure::new(format!(
                "{user} may describe only {TOPIC}, but {} lists {topics}",
                listener.address
            ))),
        }
    }

    fn json(&self, user: &str, listener: &Reserved, words: &str) -> Result<Value, Failure> {
        let mut command = Command::new(self.binary);
        command.args(words.split(' ')).envs(self.login(user));
        command.args(["--json", "--bootstrap", &address(listener)]);
        let output = tools::run(command.current_dir(self.folder.path()))?;
        serde_json::from_str(&output)
            .map_err(|e| Failure::new(format!("`chronik {words}` printed {output}: {e}")))
    }

    /// The environment variables with which a command logs in.
    fn login(&self, user: &str) -> [(&'static str, PathBuf); 3] {
        let folder = self.folder.path();
        [
            ("CHRONIK_TLS_CA", folder.join("pki/ca.pem")),
            ("CHRONIK_SASL_USERNAME", user.into()),
            ("CHRONIK_SASL_PASSWORD_FILE", folder.join(PASSWORD_FILE)),
        ]
    }
}

/// A running `chronik verify`.
pub(super) struct Application {
    options: &'static str,
    process: Node,
    /// The log file with the progress and the verdict of the process.
    log: PathBuf,
}

impl Application {
    pub(super) fn finish(mut self, outcome: &mut Outcome) -> Result<(), Failure> {
        self.process.signal(Signal::INT)?;
        let status = self.process.wait_exit()?;
        let log = std::fs::read_to_string(&self.log).map_err(Failure::io(self.log.display()))?;
        let verdict = log.lines().find(|line| line.starts_with('{'));
        outcome.check_target(
            format!(
                "`chronik verify {}` over SASL_SSL, through all phases",
                self.options
            ),
            "passed",
            verdict.map_or_else(
                || format!("{status}; see {}", self.log.display()),
                str::to_owned,
            ),
            status.success(),
        );
        Ok(())
    }
}

fn address(listener: &Reserved) -> String {
    listener.address.to_string()
}

/// Repeats a check until it succeeds, because a node applies a change shortly after the controller.
pub(super) async fn eventually<T>(check: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    let begun = Instant::now();
    loop {
        match check() {
            Err(_) if begun.elapsed() < NODE_TIMEOUT => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
