//! A stalled request is visible to the operator.

use std::process::Command;

use chronik_client::Connection;
use chronik_protocol::Codec;

use crate::filesystem::{Filesystem, SMALL_FILES, run};
use crate::node::{Node, data_dir};
use crate::wire::{batch, create_topic, produce};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_write_shows_in_the_log_readiness_metrics_and_status_until_it_ends() {
    let Some(disk) = Filesystem::new("a stalled write") else {
        return;
    };
    let dir = data_dir();
    let data = dir.path().join("data");
    let file = dir.path().join("chronik.toml");
    std::fs::write(&file, SMALL_FILES).unwrap();
    let start = || Node::start_with(&data, &["--config", file.to_str().unwrap()]);
    assert_eq!(start().terminate(), Some(0));
    let journal = data.join("journal");
    run(Command::new("mv").args([&journal, &disk.data()]));
    std::os::unix::fs::symlink(disk.data(), journal).unwrap();
    let node = start();
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "t", &[]).await;
    let record = batch(Codec::None, b"record");
    assert_eq!(
        produce(&connection, "t", record.clone()).await,
        Some((0, 0))
    );

    let frozen = disk.freeze();
    let written = tokio::spawn(async move { produce(&connection, "t", record).await });
    let line = node.wait_for_line("event=\"stalled\"");
    let readiness = node.get("/readyz");
    let seconds = node.metric("chronik_stall_seconds");
    let (code, status) = node.command(&["cluster", "status"]);
    drop(frozen);
    assert!(line.contains("cause=journal_"), "{line}");
    assert!(readiness.starts_with("HTTP/1.1 503"), "{readiness}");
    assert!(readiness.contains(" s for journal_"), "{readiness}");
    assert!(seconds >= 4.0);
    assert!(
        status.contains("node 1 has requests that have waited"),
        "{status}"
    );
    assert_eq!(code, Some(1), "{status}");

    assert_eq!(written.await.unwrap(), Some((0, 1)));
    node.wait_for_line("event=\"stall_ended\"");
    assert!(node.get("/readyz").starts_with("HTTP/1.1 200"));
}
