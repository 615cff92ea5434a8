//! How the binary reads its flags, its environment and its configuration file.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

use chronik_testkit::Launcher;

use crate::node::{BINARY, Node, data_dir};

fn chronik(args: &[&str], environment: &[(&str, &str)]) -> (Option<i32>, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_chronik"))
        .args(args)
        .envs(environment.iter().copied())
        .output()
        .unwrap();
    (
        output.status.code(),
        String::from_utf8_lossy(&output.stdout).into_owned(),
        String::from_utf8_lossy(&output.stderr).into_owned(),
    )
}

#[test]
fn version_names_commit_protocol_and_disk_format() {
    let (code, out, _) = chronik(&["--version"], &[]);
    assert_eq!(code, Some(0));
    assert!(
        out.contains("commit") && out.contains("Kafka protocol 4.4"),
        "{out}"
    );
    assert!(out.contains("disk format 1"), "{out}");
}

#[test]
fn the_reference_names_flag_variable_and_default() {
    let (code, out, _) = chronik(&["config", "reference"], &[]);
    assert_eq!(code, Some(0));
    for text in ["node.id", "--node-id", "CHRONIK_NODE_ID", "quorum-fsync"] {
        assert!(out.contains(text), "{text}");
    }
}

#[test]
fn a_wrong_file_or_variable_is_one_line_with_the_name_and_exit_code_two() {
    let dir = data_dir();
    let file = dir.path().join("chronik.toml");
    std::fs::write(&file, "node.idd = 3\nnum.partitions = 0\n").unwrap();
    let (code, _, err) = chronik(&["config", "check", file.to_str().unwrap()], &[]);
    assert_eq!(code, Some(2));
    assert!(
        err.contains("did you mean node.id?") && err.contains("num.partitions"),
        "{err}"
    );
    assert_eq!(err.lines().count(), 1, "{err}");

    std::fs::write(&file, "[node]\nid = 3\n").unwrap();
    let (code, out, _) = chronik(&["config", "check", file.to_str().unwrap()], &[]);
    assert_eq!(code, Some(0), "{out}");

    let wrong = [("CHRONIK_NODE_ID", "three")];
    let (code, _, err) = chronik(&["config", "check", file.to_str().unwrap()], &wrong);
    assert_eq!(code, Some(2));
    assert!(err.contains("node.id (environment)"), "{err}");
}

/// Runs `config check` on a new file; returns the exit code and all output.
fn check(name: &str, text: &str, environment: &[(&str, &str)]) -> (Option<i32>, String) {
    let dir = data_dir();
    let file = dir.path().join(name);
    std::fs::write(&file, text).unwrap();
    let (code, out, err) = chronik(&["config", "check", file.to_str().unwrap()], environment);
    (code, out + &err)
}

/// The value of a broker setting on a running node.
fn value_of(node: &Node, id: &str, name: &str) -> String {
    let (_, text) = node.command(&["config", "describe", "--broker", id, "--json"]);
    let entries: Vec<serde_json::Value> = serde_json::from_str(&text).expect(&text);
    let entry = entries.iter().find(|entry| entry["name"] == name);
    entry.expect(name)["value"].as_str().unwrap().to_owned()
}

#[test]
fn settings_that_would_be_silently_misread_are_refused_with_the_cause() {
    for (text, cause) in [
        ("num.io.threads = 8", "all work shares one thread pool"),
        ("chronik.log.level = 'loud'", "the levels are"),
        ("log.dirs = ['a', 'b']", "one data directory"),
        ("log.dir = 'a, b'", "one data directory"),
        ("log.dirs = '$HOME/data'", "not expanded"),
        ("log.dirs = '~kafka/data'", "not expanded"),
        ("listeners = 'CONTROLLER://:9093'", "no listener remains"),
        (
            "listeners = 'OUT://:9092'\nlistener.security.protocol.map = 'IN:SASL_SSL'",
            "no security protocol for the listener OUT",
        ),
    ] {
        let (code, printed) = check("chronik.toml", text, &[]);
        assert_eq!(code, Some(2), "{text}: {printed}");
        assert!(printed.contains(cause), "{text}: {printed}");
    }
}

#[test]
fn a_tilde_is_the_home_directory_and_a_controller_listener_serves_no_clients() {
    let text = "log.dirs = '~/data,'\nlisteners = 'PLAINTEXT://h:9092,controller://h:9093'";
    let (code, printed) = check("chronik.toml", text, &[("HOME", "/home/ada")]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(
        printed.contains("its data in /home/ada/data.\n"),
        "{printed}"
    );
    assert_eq!(printed.matches("Client listener").count(), 1, "{printed}");
    assert!(printed.contains("h:9093 skipped"), "{printed}");
}

#[test]
fn a_data_directory_that_exists_under_a_literal_name_stays_in_use() {
    let dir = data_dir();
    let literal = dir.path().join("a,b");
    std::fs::create_dir(&literal).unwrap();
    std::fs::write(literal.join("meta.properties"), "").unwrap();
    let (code, printed) = check("chronik.toml", &format!("log.dirs = {literal:?}"), &[]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(
        printed.contains("a,b.\n") && printed.contains("literally"),
        "{printed}"
    );
}

#[test]
fn units_aliases_and_fractions_reach_the_node_in_their_plain_form() {
    let dir = data_dir();
    let file = dir.path().join("chronik.toml");
    let text = "\u{feff}log.retention.hours = 1\nlog.retention.minutes = 2\nlog.roll.ms = '1d'\n\
        log.segment.bytes = '16MiB'\nlog.cleaner.min.cleanable.ratio = 0.3\ndelete.topic.enable = 'False'\n";
    std::fs::write(&file, text).unwrap();
    let node = Node::start_with(
        &dir.path().join("data"),
        &["--config", file.to_str().unwrap()],
    );
    for (name, value) in [
        ("log.retention.ms", "120000"),
        ("log.roll.ms", "86400000"),
        ("log.segment.bytes", "16777216"),
        ("log.cleaner.min.cleanable.ratio", "0.3"),
        ("delete.topic.enable", "false"),
    ] {
        assert_eq!(value_of(&node, "1", name), value);
    }
}

#[test]
fn a_kafka_file_is_read_directly_and_means_the_same_as_its_import() {
    let text = "\u{feff}node.id=5\rprocess.roles=broker,controller\rnum.io.threads=8\r\
        listeners=PLAINTEXT://:9092,CTRL://:9093\rcontroller.listener.names=CTRL\r\
        controller.quorum.bootstrap.servers=localhost:9093\rlog.dir=/data\r";
    let dir = data_dir();
    let file = dir.path().join("server.properties");
    std::fs::write(&file, text).unwrap();
    let (code, toml, err) = chronik(&["config", "import", file.to_str().unwrap()], &[]);
    assert_eq!(code, Some(0), "{err}");
    let summary = "Node 5 stores its data in /data.\nClient listener: [::]:9092.\nConsole, probes and metrics: HTTP on \
         127.0.0.1:9080, for this machine only.\nIt runs as a single";
    for (name, text) in [
        ("server.properties", text),
        ("broker.conf", text),
        ("a.toml", &toml),
    ] {
        let (code, printed) = check(name, text, &[]);
        assert_eq!(code, Some(0), "{name}: {printed}");
        assert!(printed.contains(summary), "{name}: {printed}");
        assert_eq!(
            printed.contains("no effect: num.io.threads"),
            name != "a.toml"
        );
    }
}

#[test]
fn a_node_starts_in_the_environment_of_a_compose_file_or_a_pod() {
    let dir = data_dir();
    let mut launcher = Launcher::new(BINARY, dir.path());
    launcher.envs([
        ("KAFKA_NODE_ID", "3"),
        ("KAFKA_PROCESS_ROLES", "broker,controller"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "3@localhost:9093"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        (
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
        ),
        ("KAFKA_LOG_RETENTION_HOURS", "1"),
        ("KAFKA_NUM_PARTITIONS", "2"),
        ("CHRONIK_NUM_PARTITIONS", "4"),
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
        ("KAFKA_NUM_IO_THREADS", "1"),
        ("CHRONIK_SERVICE_HOST", "127.0.0.1"),
        ("CHRONIK_PORT", "tcp://127.0.0.1:9092"),
        ("CHRONIK_NODEID", "9"),
    ]);
    let binary = OsStr::from_bytes(b"\xff");
    launcher.envs([(OsStr::new("OTHER"), binary), (binary, binary)]);
    let mut node = Node(launcher.spawn().unwrap());
    node.wait_for_line("did you mean CHRONIK_NODE_ID?");
    node.wait_for_line("no effect: KAFKA_HEAP_OPTS, KAFKA_NUM_IO_THREADS");
    node.until_ready();
    assert_eq!(value_of(&node, "3", "log.retention.ms"), "3600000");
    assert_eq!(value_of(&node, "3", "num.partitions"), "4");

    let advertised = ("KAFKA_ADVERTISED_LISTENERS", "HOST://localhost:19092");
    let (_, printed) = check("empty.toml", "", &[advertised]);
    assert!(
        printed.contains("[::]:19092, advertised as localhost:19092"),
        "{printed}"
    );
}

#[test]
fn the_configuration_file_of_the_operations_guide_is_valid() {
    let page = chronik_testkit::repository_file("docs/operations.md");
    let (_, rest) = page.split_once("```toml\n").unwrap();
    let (text, _) = rest.split_once("```").unwrap();
    let dir = data_dir();
    let file = dir.path().join("chronik.toml");
    std::fs::write(&file, text).unwrap();
    let (code, out, err) = chronik(&["config", "check", file.to_str().unwrap()], &[]);
    assert_eq!(code, Some(0), "{err}");
    assert!(out.contains("kafka.example:9092"), "{out}");
}

#[test]
fn a_clusters_settings_are_explained_and_its_secret_is_read_and_never_repeated() {
    let dir = data_dir();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "nobody else knows it\n").unwrap();
    let file = dir.path().join("chronik.toml");
    let text = format!(
        "listeners = \"0.0.0.0:9092\"\nchronik.voters = [\"1@a:9192\", \"2@b:9192\", \"3@c:9192\"]\n\
         chronik.cluster.secret.file = {secret:?}\n"
    );
    std::fs::write(&file, text).unwrap();
    let check = |more: &[&str], environment: &[(&str, &str)]| {
        let args = [&["config", "check", file.to_str().unwrap()], more].concat();
        let (code, out, err) = chronik(&args, environment);
        assert!(!format!("{out}{err}").contains("nobody else"), "{out}{err}");
        (code, out + &err)
    };
    let (code, printed) = check(&["--node-id", "2"], &[]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("2@b:9192  this node"), "{printed}");
    assert!(printed.contains("chmod 600"), "{printed}");

    // The file lists three voters, and this node is not one of them.
    let (code, printed) = check(&[], &[("CHRONIK_NODE_ID", "4")]);
    assert_eq!(code, Some(2), "{printed}");
    assert!(
        printed.contains("node 4") && printed.contains("--node-id"),
        "{printed}"
    );

    let both = ("CHRONIK_CLUSTER_SECRET", "nobody else has it");
    let (code, printed) = check(&[], &[both]);
    assert_eq!(code, Some(2), "{printed}");
    std::fs::remove_file(&secret).unwrap();
    let (code, printed) = check(&[], &[]);
    assert_eq!(code, Some(2), "{printed}");
    assert!(printed.contains(secret.to_str().unwrap()), "{printed}");

    // An error names the line's number but does not quote the line, which may hold the secret.
    std::fs::write(&file, "\nchronik.cluster.secret = \"nobody else\n").unwrap();
    let (code, printed) = check(&[], &[]);
    assert_eq!(code, Some(2), "{printed}");
    assert!(printed.contains("line 2"), "{printed}");
    assert_eq!(printed.lines().count(), 1, "{printed}");
}

#[test]
fn completions_are_printed_for_the_usual_shells() {
    for shell in ["bash", "zsh", "fish"] {
        let (code, out, _) = chronik(&["completions", shell], &[]);
        assert_eq!(code, Some(0));
        assert!(
            out.contains("chronik") && out.contains("data-dir"),
            "{shell}"
        );
    }
}

#[test]
fn data_in_a_temporary_directory_gets_a_warning() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let warning = crate::node::Node::start(dir.path()).find_line("log.dirs: ");
    assert!(
        warning.contains("WARN") && crate::node::is_about_temporary_data(&warning),
        "{warning}"
    );
}

#[test]
fn the_version_command_prints_the_same_as_the_flag() {
    let printed = chronik(&["version"], &[]);
    assert!(printed.1.contains(env!("CARGO_PKG_VERSION")), "{printed:?}");
    assert_eq!(printed, chronik(&["--version"], &[]));
    let json: serde_json::Value =
        serde_json::from_str(&chronik(&["version", "--json"], &[]).1).unwrap();
    assert_eq!(json["version"], env!("CARGO_PKG_VERSION"));
}
