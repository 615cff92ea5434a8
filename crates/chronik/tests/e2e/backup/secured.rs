//! Tests what `--all` restores besides the topics: users, ACLs, quotas and the schema registry.

use std::path::Path;
use std::process::Command;

use chronik_testkit::Launcher;
use serde_json::{Value, json};

use super::Site;
use crate::bench::Ended;
use crate::node::{BINARY, Node, data_dir};
use crate::registry::Registry;

fn start_secured(dir: &Path, name: &str) -> Node {
    let mut launcher = Launcher::new(BINARY, dir.join(name));
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    launcher
        .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
        .setting("authorizer.class.name", authorizer)
        .setting("chronik.admin.password", format!("{name}-password"))
        .setting("connection.failed.authentication.delay.ms", "0")
        .setting(
            "chronik.remote.url",
            format!("file://{}/{name}-store", dir.display()),
        )
        .setting("chronik.remote.upload.interval.ms", "200");
    Node(launcher.start().unwrap())
}

/// Runs a command as this user. If the command creates a user, that user gets the password `NAME-password`.
pub(crate) fn run_as(node: &Node, (user, password): (&str, &str), line: &str) -> Ended {
    let words: Vec<_> = line.split(' ').collect();
    let mut command = Command::new(BINARY);
    command.args(&words).args(["-b", &node.kafka]);
    command
        .env("CHRONIK_SASL_USERNAME", user)
        .env("CHRONIK_SASL_PASSWORD", password);
    command.env(
        "CHRONIK_NEW_PASSWORD",
        format!("{}-password", words[words.len() - 1]),
    );
    let output = command.output().unwrap();
    Ended {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

#[test]
fn users_log_in_with_their_old_passwords_under_their_old_acls_and_none_is_overwritten() {
    let dir = data_dir();
    let old = start_secured(dir.path(), "old");
    let new = start_secured(dir.path(), "new");
    let old_admin = ("admin", "old-password");
    let new_admin = ("admin", "new-password");
    for line in [
        "topic create orders",
        "topic create salaries",
        "user create billing",
        "user create --mechanism SCRAM-SHA-512 --iterations 5000 audit",
        "acl add --principal billing --consumer --topic orders --group billing",
        "quota set --user billing consumer_byte_rate=1000000",
        "quota set --default-user producer_byte_rate=5000",
        "config set --group billing chronik.share.order=key",
        "remote status --wait 30s",
    ] {
        let ended = run_as(&old, old_admin, line);
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    }
    let restore = format!(
        "remote restore --from {}/old-store --all --json",
        dir.path().display()
    );
    let open = Node::start(&dir.path().join("open"));
    let (code, printed) = open.command(&restore.split(' ').collect::<Vec<_>>());
    assert!(
        code == Some(1) && printed.contains("the target has no authorizer"),
        "{printed}"
    );
    assert!(!open.run("topic list", "").contains("salaries"));
    open.run(&format!("{restore} --no-security"), "");

    run_as(
        &new,
        new_admin,
        "quota set --default-user producer_byte_rate=9000 --json",
    )
    .json(0);
    let restored = run_as(&new, new_admin, &restore).json(0);
    assert_eq!(
        (&restored["users"], &restored["quotas"]),
        (&json!(["audit", "billing"]), &json!(1))
    );
    let lists = |line: &str| {
        [(&old, old_admin), (&new, new_admin)].map(|(node, user)| run_as(node, user, line).json(0))
    };
    for line in ["acl list --json", "user list --json"] {
        let [before, after] = lists(line);
        assert_eq!(before, after);
    }
    let exported = run_as(&new, new_admin, "export").stdout;
    assert!(exported.contains("chronik.share.order: key"), "{exported}");
    let quotas = run_as(&new, new_admin, "quota list").stdout;
    assert!(
        quotas.contains("billing") && !quotas.contains("5000"),
        "{quotas}"
    );
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let line = format!("topic list --sasl-mechanism {mechanism}");
        let listed = run_as(&new, ("billing", "billing-password"), &line);
        assert!(
            listed.stdout.contains("orders") && !listed.stdout.contains("salaries"),
            "{listed:?}"
        );
    }
    assert_eq!(run_as(&new, old_admin, "topic list").code, Some(1));

    // A second restore does not bring back anything that was revoked after the first restore.
    run_as(&new, new_admin, "user delete --json audit").json(0);
    assert_eq!(
        run_as(&new, new_admin, &restore).json(0)["users"],
        Value::Array(Vec::new())
    );
    let again = run_as(&new, new_admin, &format!("{restore} --security")).json(0);
    assert_eq!(again["users"], json!(["audit"]));
}

#[test]
fn a_restored_registry_keeps_its_ids_and_reuses_no_id_that_may_have_been_lost() {
    let mut site = Site::new();
    let url = format!(
        "chronik.remote.url=file://{}/registry",
        site.dir.path().display()
    );
    let listener = "chronik.registry.listener=127.0.0.1:0";
    let interval = "chronik.remote.upload.interval.ms=200";
    site.store = site.dir.path().join("registry");
    let flags = ["--set", listener, "--set", &url, "--set", interval];
    site.source = Node::start_with(&site.dir.path().join("old"), &flags);
    site.target = Node::start_with(&site.dir.path().join("new"), &flags[..2]);
    let old = Registry::of(&site.source);
    let new = Registry::of(&site.target);
    let ids = [old.id_of("a", "First"), old.id_of("b", "Second")];
    site.source.run(
        "topic create a --config confluent.value.schema.validation=true",
        "",
    );
    site.backed_up();
    site.restore("--all");
    assert_eq!([new.id_of("a", "First"), new.id_of("b", "Second")], ids);
    assert_eq!(new.id_of("c", "Third"), ids[1] + 10_001);
    assert!(
        site.target
            .run("topic describe a", "")
            .contains("schema.validation=true")
    );
}
