//! Starting and stopping a node, as seen by a user or a service manager.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::node::{Node, data_dir};

fn failed_start(args: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_chronik"))
        .arg("start")
        .args(args)
        .args(["--http", "127.0.0.1:0"])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), text)
}

#[test]
fn a_second_node_on_the_same_directory_or_port_is_refused_with_advice() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let path = dir.path().to_str().unwrap();
    let (code, text) = failed_start(&["--data-dir", path, "--listen", "127.0.0.1:0"]);
    assert_eq!(code, Some(3), "{text}");
    assert!(text.contains("in use by another process"), "{text}");

    let other = data_dir();
    let other = other.path().to_str().unwrap();
    let (code, text) = failed_start(&["--data-dir", other, "--listen", &node.kafka]);
    assert_eq!(code, Some(4), "{text}");
    assert!(text.contains("Kafka-compatible broker"), "{text}");
}

#[test]
fn a_foreign_or_newer_data_directory_is_refused() {
    let foreign = data_dir();
    std::fs::write(foreign.path().join("diary.txt"), "dear diary").unwrap();
    let kafka = data_dir();
    let properties = "version=1\ncluster.id=abc\nnode.id=1\n";
    std::fs::write(kafka.path().join("meta.properties"), properties).unwrap();
    let newer = data_dir();
    let properties = "version=1\nchronik.format=99\ncluster.id=abc\nnode.id=1\ndirectory.id=x\n";
    std::fs::write(newer.path().join("meta.properties"), properties).unwrap();
    for (dir, words) in [
        (&foreign, "not a Chronik data directory"),
        (&kafka, "belongs to an Apache Kafka broker"),
        (&newer, "disk format 99"),
    ] {
        let path = dir.path().to_str().unwrap();
        let (code, text) = failed_start(&["--data-dir", path, "--listen", "127.0.0.1:0"]);
        assert_eq!(code, Some(3), "{text}");
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn files_are_private_and_the_health_endpoints_respond() {
    let dir = data_dir();
    let path = dir.path().join("node");
    let node = Node::start(&path);
    let mode =
        |path: &std::path::Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&path), 0o750);
    assert_eq!(mode(&path.join("meta.properties")), 0o640);
    assert!(node.get("/livez").starts_with("HTTP/1.1 200"));
    let ready = node.get("/readyz");
    assert!(
        ready.starts_with("HTTP/1.1 200") && ready.contains("ready"),
        "{ready}"
    );
    let metrics = node.metrics();
    assert!(metrics.has("chronik_journal_commits_total"), "{metrics}");
    assert_eq!(node.terminate(), Some(0));
}

#[test]
fn startup_logs_the_banner_first_and_readiness_once() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let log = node.log.lock().unwrap().clone();
    let at = |text: &str| log.iter().position(|line| line.contains(text));
    let banner = at("event=\"starting\"");
    let first_stage = at("event=\"stage\"");
    assert!(banner.is_some() && banner < first_stage, "{log:#?}");
    let ready = log.iter().filter(|line| line.contains("INFO ready"));
    assert_eq!(ready.count(), 1, "{log:#?}");
}

#[tokio::test]
async fn errors_in_responses_are_counted_by_api_and_name() {
    use chronik_protocol::generated as m;
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = chronik_client::Connection::connect(&node.kafka)
        .await
        .unwrap();
    let request = m::MetadataRequest {
        topics: Some(vec![m::metadata_request::MetadataRequestTopic {
            name: Some("nowhere".into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let response = connection.call(&request, 9).await.unwrap();
    assert_eq!(response.topics[0].error_code, 3);
    let errors =
        r#"chronik_request_errors_total{api="Metadata",error="UNKNOWN_TOPIC_OR_PARTITION"}"#;
    assert_eq!(node.metric(errors), 1.0);
}

#[test]
fn a_fatal_signal_leaves_a_log_line_and_still_ends_the_process() {
    use std::io::{BufRead, BufReader};
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Stdio};

    use rustix::process::{Pid, Signal, kill_process};

    for (signal, name, format) in [
        (Signal::SEGV, "SIGSEGV", "text"),
        (Signal::ABORT, "SIGABRT", "json"),
    ] {
        let dir = data_dir();
        let mut node = Command::new(crate::node::BINARY)
            .args(
                "start --stop-on-stdin-close --listen=127.0.0.1:0 --http= --data-dir=data --set"
                    .split(' '),
            )
            .arg(format!("chronik.log.format={format}"))
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(node.stderr.take().unwrap())
            .lines()
            .map(Result::unwrap);
        assert!(lines.any(|line| line.contains("\"ready\"")));
        kill_process(Pid::from_child(&node), signal).unwrap();
        let line = lines
            .find(|line| line.contains("\"fatal_signal\""))
            .unwrap();
        assert!(line.contains(name), "{line}");
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&line).is_ok(),
            format == "json",
            "{line}"
        );
        assert_eq!(node.wait().unwrap().signal(), Some(signal.as_raw()));
    }
}
