//! Runs the commands and checks the configuration file exactly as the documentation pages about clusters show them.
//! Only the ports are replaced.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use chronik_testkit::repository_file;
use rustix::process::{Pid, Signal, kill_process_group};

use crate::node::{Reserved, data_dir};

static PAGE: LazyLock<String> = LazyLock::new(|| repository_file("docs/cluster.md"));
static SCALING: LazyLock<String> = LazyLock::new(|| repository_file("docs/scaling.md"));
static SECURITY: LazyLock<String> = LazyLock::new(|| repository_file("docs/security.md"));

/// Returns all code blocks of one language in a page, concatenated.
fn blocks(page: &str, language: &str) -> String {
    let fence = format!("```{language}\n");
    let blocks = page.split(&fence).skip(1);
    let text = |block: &str| block.split("```").next().unwrap().to_owned();
    blocks.map(text).collect()
}

/// Returns the inline command of `docs/scaling.md` that starts with these words.
pub(super) fn inline_command(begins: &str) -> &'static str {
    let mut quoted = SCALING.split('`').skip(1).step_by(2);
    let command = quoted.find(|text| text.starts_with(begins));
    command.unwrap_or_else(|| panic!("the page has no {begins:?}"))
}

/// The process group of a shell, which is killed when the test ends.
struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // The kill fails if all processes have already exited.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

#[test]
fn the_commands_about_a_cluster_work_as_written() {
    let printed = run(blocks(&PAGE, "sh"));
    assert_eq!(printed.matches(": healthy").count(), 3, "{printed}");
    assert!(printed.contains("\nrestarted 3 nodes\n"), "{printed}");
}

#[test]
fn the_commands_about_scaling_work_as_written() {
    let printed = run(blocks(&SCALING, "sh"));
    for text in [
        "\nnode 1 can be restarted\n",
        "\nnode 1 is removed\n",
        "\nquorum: 1 voter, tolerates 0 failures\n",
        "\nwritten on one node\n",
        "\nwritten without node 1\n",
    ] {
        assert!(printed.contains(text), "{text}: {printed}");
    }
}

/// A script prefix for pages that rely on the default ports. It names those ports explicitly, so that the test can
/// replace them.
const DEFAULT_PORTS: &str = "export CHRONIK_LISTENERS=127.0.0.1:9092 CHRONIK_BOOTSTRAP=127.0.0.1:9092 \
    CHRONIK_HTTP_LISTENER=127.0.0.1:9080\n";

/// The pages whose `sh` blocks need more than one node, or another program. Each has a test of its own.
const PAGES_WITH_OWN_TEST: [&str; 10] = [
    "backup",
    "cluster",
    "failover",
    "migration",
    "production",
    "scaling",
    "schema-registry",
    "security",
    "single-sign-on",
    "tables",
];

#[test]
fn the_commands_of_every_other_page_work_as_written() {
    let node = "chronik start --data-dir .node --registry 127.0.0.1:8081 2>.log &\nchronik health --wait 60s\n";
    let mut count = 0;
    for (name, page) in crate::manual::pages() {
        let script = blocks(&page, "sh");
        if script.is_empty() || PAGES_WITH_OWN_TEST.contains(&name.as_str()) {
            continue;
        }
        if script.contains("chronik cluster init") {
            let script = script.replace("127.0.0.", "$net.");
            run(OWN_LOOPBACK_NETWORK.to_owned() + &with_fixed_ports(&script));
        } else {
            run(format!("{DEFAULT_PORTS}{node}{script}"));
        }
        count += 1;
    }
    assert!(count >= 12, "only {count} pages have commands");
}

/// Writes the ports of a generated cluster in a form that [`run`] does not replace.
pub(super) fn with_fixed_ports(script: &str) -> String {
    let ports = [9092, 9080, 8081].iter();
    ports.fold(script.to_owned(), |script, port| {
        script.replace(&format!(":{port}"), &format!(":$(({port:#x}))"))
    })
}

#[test]
fn the_first_steps_of_the_tables_guide_write_a_row() {
    let page = repository_file("docs/tables.md");
    let (first_steps, _) = page.split_once("## Querying").unwrap();
    let script = blocks(first_steps, "sh").replace("--registry ", "--registry 127.0.0.1:8081 ");
    let printed = run(DEFAULT_PORTS.to_owned() + &script);
    assert!(
        printed.contains("\norders  current     1         0 "),
        "{printed}"
    );
}

#[test]
fn the_first_steps_of_the_backup_guide_restore_a_deleted_topic() {
    let page = repository_file("docs/backup.md");
    let (first_steps, _) = page.split_once("## Turning it on").unwrap();
    let printed = run(DEFAULT_PORTS.to_owned() + &blocks(first_steps, "sh"));
    for text in ["would be lost now: no records", "\nfirst order\n"] {
        assert!(printed.contains(text), "{text}: {printed}");
    }
}

#[test]
fn the_commands_about_a_lost_majority_work_as_written() {
    let (start, _) = PAGE.split_once("### Try a rolling restart").unwrap();
    let recovery = repository_file("docs/failover.md");
    let printed = run(blocks(start, "sh") + &blocks(&recovery, "sh"));
    for text in [
        "dry run: nothing",
        "\nfirst order\n",
        "\nafter the recovery\n",
    ] {
        assert!(printed.contains(text), "{text}: {printed}");
    }
}

#[test]
fn the_commands_about_the_schema_registry_work_as_written() {
    let script = blocks(&repository_file("docs/schema-registry.md"), "sh");
    let addresses = "--registry 127.0.0.1:8081 --listen 127.0.0.1:9092 --http 127.0.0.1:9080 ";
    let script = script.replace("--registry ", addresses);
    let printed = run(format!("export CHRONIK_BOOTSTRAP=127.0.0.1:9092\n{script}"));
    for text in [
        "\n{\"id\":1,\"status\":\"PAID\"}\n",
        "\nrefused, as it should be\n",
        "The record's value is not valid",
        "\"name\": \"note\"",
        "\ncompatible with orders-value",
    ] {
        assert!(printed.contains(text), "{text}: {printed}");
    }
}

/// A script prefix for generated clusters, whose ports are fixed. It sets `net` to the first three numbers of loopback
/// addresses that no other script uses.
pub(super) const OWN_LOOPBACK_NETWORK: &str = "net=127.$(($$ / 250 % 250 + 1)).$(($$ % 250))\n";

const RUNNING_CLUSTER: &str = "\n## Securing a running cluster";

#[test]
fn the_security_guide_leads_to_a_secured_cluster_on_one_machine() {
    let (new_cluster, _) = SECURITY.split_once(RUNNING_CLUSTER).unwrap();
    let script = blocks(new_cluster, "sh").replace("127.0.0.", "$net.");
    let printed = run(format!("{OWN_LOOPBACK_NETWORK}{script}"));
    for text in [
        ": healthy\n",
        "\nfirst order\n",
        "chronik: not authorized for create on topic payments",
        "\nallowed: User:alice WRITE on TOPIC orders: ALLOW",
    ] {
        assert!(printed.contains(text), "{text}: {printed}");
    }
}

#[test]
fn the_security_guide_secures_a_running_cluster_while_clients_run() {
    // The test's own commands at each heading. The cluster has no secret, and gets one in the first two restarts.
    let between = [
        (
            "### 1.",
            r#"head -c 24 /dev/urandom | base64 >cluster.secret && chmod 600 cluster.secret
            echo 'chronik.cluster.secret.file = "/etc/chronik/cluster.secret"' | edit
            echo 'chronik.cluster.previous.secret = "none"' | edit"#,
        ),
        (
            "### 2.",
            r#"echo '-chronik.cluster.previous.secret = "none"' | edit"#,
        ),
        ("### 3.", "./check"),
        (
            "### 4.",
            r#"application new --command-config shop.properties
            stop old
            password=$(sed -n 's/.*password="\(.*\)";/\1/p' shop.properties)
            curl -fsS --noproxy '*' --cacert pki/ca.pem --user "shop:$password" https://$net.1:8081/subjects"#,
        ),
        (
            "## After a lock-out",
            "./check
            chronik topic list --profile open || true
            chronik topic list --profile admin --security-protocol SSL || true
            stop new
            touch finished && kill $(cat $net.*.pid)
            for service in $services; do wait $service; done",
        ),
    ];
    let (_, page) = SECURITY.split_once(RUNNING_CLUSTER).unwrap();
    // The topics and groups of `chronik verify`, which is the application, begin with "chronik-".
    let page = page
        .replace("kafka-", "$net.")
        .replace("shop. ", "chronik- ");
    let mut script =
        OWN_LOOPBACK_NETWORK.to_owned() + &repository_file("tests/cluster/securing.sh");
    for part in page.split("```") {
        match part.split_once('\n') {
            Some(("sh", commands)) => script += commands,
            Some(("toml" | "diff", lines)) => script += &format!("edit <<'END'\n{lines}END\n"),
            _ => {
                for (_, commands) in between.iter().filter(|(heading, _)| part.contains(heading)) {
                    script += &format!("{commands}\n");
                }
            }
        }
    }
    let printed = run(script);
    // One client runs on each listener, and neither sees a failed write.
    for (text, count) in [
        ("restarted 3 nodes\n", 5),
        // At the start, before each of the 15 restarts, before the clients move, and at the end.
        (": healthy\n", 18),
        ("\nno findings\n", 1),
        (" acknowledged, 0 rejected, 0 with unknown outcome", 2),
        ("passed: no anomaly", 2),
        // The registry is read through three nodes before each of the first six restarts and after the last of them,
        // and once more with the application's login.
        ("[\"chronik-demo-value\"]", 22),
        ("chronik: cannot reach a broker", 1),
        ("the listener requires a SASL login", 1),
    ] {
        assert_eq!(printed.matches(text).count(), count, "{text}: {printed}");
    }
}

/// Runs a script that must succeed, and returns its output.
pub(super) fn run(mut script: String) -> String {
    let dir = data_dir();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_chronik"), dir.path().join("chronik")).unwrap();
    // The ports are first replaced with placeholders, because a new port number may contain one of the old ones.
    let ports = [
        9092, 9093, 9094, 9095, 8081, 8082, 8083, 9192, 9193, 9194, 9195, 9080, 9081, 9082, 9083,
        9292, 9293, 9294,
    ];
    for port in ports {
        let text = port.to_string();
        script = script.replace(&text, &format!("port-{port:x}-"));
    }
    let reserved = ports.map(|_| Reserved::new().unwrap());
    for (port, own) in ports.iter().zip(&reserved) {
        let own = own.address.port().to_string();
        script = script.replace(&format!("port-{port:x}-"), &own);
    }
    let path = format!(
        "{}:{}",
        dir.path().display(),
        std::env::var("PATH").unwrap()
    );
    let printed = std::fs::File::create(dir.path().join("said")).unwrap();
    let mut shell = Command::new("sh")
        .args(["-exc", &script])
        .current_dir(dir.path())
        .env("PATH", path)
        .env("XDG_CONFIG_HOME", dir.path().join("config"))
        .env_remove("CHRONIK_BOOTSTRAP")
        .stdin(Stdio::null())
        .stdout(printed.try_clone().unwrap())
        .stderr(printed)
        .process_group(0)
        .spawn()
        .unwrap();
    let _group = ProcessGroup(Pid::from_child(&shell));
    let ended = shell.wait().unwrap();
    let printed = std::fs::read_to_string(dir.path().join("said")).unwrap();
    // A summary of the test run shows only the first lines of a message, so the end of the output comes first.
    let end: Vec<_> = printed.lines().rev().take(8).collect();
    assert!(
        ended.success(),
        "the last lines, newest first: {end:?}\n{printed}"
    );
    printed
}

#[test]
fn the_configuration_file_of_the_cluster_guide_is_valid() {
    let dir = data_dir();
    std::fs::write(dir.path().join("secret"), "of a test, and long enough").unwrap();
    let file = dir.path().join("chronik.toml");
    let text = blocks(&PAGE, "toml").replace("/etc/chronik", dir.path().to_str().unwrap());
    std::fs::write(&file, text).unwrap();
    for node in ["1", "2", "3"] {
        let check = Command::new(env!("CARGO_BIN_EXE_chronik"))
            .args(["config", "check", file.to_str().unwrap(), "--node-id", node])
            .output()
            .unwrap();
        let printed = String::from_utf8([check.stdout, check.stderr].concat()).unwrap();
        assert!(check.status.success(), "{printed}");
        assert!(
            printed.contains("this node, listening on [::]:9192"),
            "{printed}"
        );
    }
}

#[test]
fn every_toml_example_of_the_manual_is_valid_and_has_bare_keys() {
    let mut examples = 0;
    for (name, page) in crate::manual::pages() {
        for example in page
            .split("```toml\n")
            .skip(1)
            .map(|rest| rest.split("```").next().unwrap())
        {
            assert!(example.parse::<toml::Table>().is_ok(), "{name}: {example}");
            assert!(!example.starts_with("\"chronik."), "{name}: {example}");
            examples += 1;
        }
        assert!(
            !blocks(&page, "properties").contains("\nchronik."),
            "{name}"
        );
    }
    assert!(examples > 10);
}
