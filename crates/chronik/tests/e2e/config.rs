//! Flags, environment and file as the binary reads them.

use std::process::Command;

use crate::node::data_dir;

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
        out.contains("commit") && out.contains("Kafka protocol 4.3"),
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

    let (code, _, err) = chronik(&["start"], &[("CHRONIK_NODEID", "3")]);
    assert_eq!(code, Some(2));
    assert!(err.contains("CHRONIK_NODEID"), "{err}");

    std::fs::write(&file, "[node]\nid = 3\n").unwrap();
    let (code, out, _) = chronik(&["config", "check", file.to_str().unwrap()], &[]);
    assert_eq!(code, Some(0), "{out}");
}

#[test]
fn a_brokers_file_and_names_that_only_kafka_has_come_with_what_to_do() {
    let dir = data_dir();
    let check = |name: &str, text: &str| {
        let file = dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        let (code, _, err) = chronik(&["config", "check", file.to_str().unwrap()], &[]);
        assert_eq!(code, Some(2), "{err}");
        err
    };
    let listens = "listeners=PLAINTEXT://:9092\n";
    for (name, text) in [
        ("server.properties", "num.partitions=3\n"),
        ("broker.conf", listens),
    ] {
        let said = check(name, text);
        assert!(said.contains("this is a Kafka properties file"), "{said}");
        assert!(said.contains("`chronik config import "), "{said}");
    }
    let said = check(
        "chronik.toml",
        "log.retention.hours = 5\nnum.io.threads = 8\n",
    );
    assert!(said.contains("use log.retention.ms"), "{said}");
    assert!(said.contains("all work shares one thread pool"), "{said}");
}

#[test]
fn the_file_of_the_page_about_a_service_is_a_good_one() {
    let page = include_str!("../../../../docs/operations.md");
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
        "listeners = \"0.0.0.0:9092\"\nchronik.voters = [\"1@a:9192\", \"2@b:9192\", \"3@c:9192\"]\nchronik.cluster.secret.file = {secret:?}\n"
    );
    std::fs::write(&file, text).unwrap();
    let check = |more: &[&str], environment: &[(&str, &str)]| {
        let args = [&["config", "check", file.to_str().unwrap()], more].concat();
        let (code, out, err) = chronik(&args, environment);
        assert!(!format!("{out}{err}").contains("nobody else"), "{out}{err}");
        (code, out + &err)
    };
    let (code, said) = check(&["--node-id", "2"], &[]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("2@b:9192  this node"), "{said}");
    assert!(said.contains("chmod 600"), "{said}");

    // A file for all three, and a node that is none of them.
    let (code, said) = check(&[], &[("CHRONIK_NODE_ID", "4")]);
    assert_eq!(code, Some(2), "{said}");
    assert!(
        said.contains("node 4") && said.contains("--node-id"),
        "{said}"
    );

    let both = ("CHRONIK_CLUSTER_SECRET", "nobody else has it");
    let (code, said) = check(&[], &[both]);
    assert_eq!(code, Some(2), "{said}");
    std::fs::remove_file(&secret).unwrap();
    let (code, said) = check(&[], &[]);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains(secret.to_str().unwrap()), "{said}");

    // What is wrong in a file is told by its line, not with it.
    std::fs::write(&file, "\nchronik.cluster.secret = \"nobody else\n").unwrap();
    let (code, said) = check(&[], &[]);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("line 2"), "{said}");
    assert_eq!(said.lines().count(), 1, "{said}");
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
