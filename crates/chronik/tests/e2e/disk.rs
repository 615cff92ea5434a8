//! Tests disks that are full, hang or are read-only. Each of these tests mounts a small filesystem. Also tests a data
//! directory that has lost a folder.

use std::path::Path;
use std::process::Command;

use chronik_client::Connection;
use chronik_protocol::Codec;
use chronik_types::ErrorCode;

use crate::filesystem::{Filesystem, MIB, SMALL_FILES};
use crate::node::Node;
use crate::wire::{batch, create_topic, delete_request, deleted, produce, read_all};

const STORAGE_ERROR: i16 = ErrorCode::KafkaStorageError.code();

impl Filesystem {
    /// Starts a node with its data on this filesystem, and with small journal files so that the disk fills quickly.
    fn start(&self, settings: &str) -> Node {
        let file = self.path().with_file_name("chronik.toml");
        std::fs::write(&file, format!("{SMALL_FILES}{settings}\n")).unwrap();
        Node::start_with(&self.data(), &["--config", file.to_str().unwrap()])
    }
}

fn value(number: usize) -> Vec<u8> {
    let mut value = format!("value {number} ").into_bytes();
    value.resize(32 << 10, b'.');
    value
}

/// Produces until a write fails, and adds the acknowledged records to `acknowledged`. Returns the error code, or `None`
/// if the connection closed.
async fn produce_until_failure(
    connection: &Connection,
    acknowledged: &mut Vec<(i64, Vec<u8>)>,
    at_most: usize,
) -> Option<i16> {
    for _ in 0..at_most {
        let value = value(acknowledged.len());
        match produce(connection, "full", batch(Codec::None, &value)).await {
            Some((0, offset)) => acknowledged.push((offset, value)),
            Some((code, _)) => return Some(code),
            None => return None,
        }
    }
    panic!("{at_most} batches were accepted");
}

#[tokio::test]
async fn below_the_disk_reserve_reads_work_and_produce_is_refused_until_space_is_freed() {
    let Some(disk) = Filesystem::new("a disk below its reserve") else {
        return;
    };
    let node = disk.start(&format!("\"chronik.disk.reserve.bytes\" = {}", 16 * MIB));
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "full", &[]).await;
    let mut acknowledged = Vec::new();
    for number in 0..10 {
        let value = value(number);
        let response = produce(&connection, "full", batch(Codec::None, &value)).await;
        assert_eq!(response, Some((0, number as i64)));
        acknowledged.push((number as i64, value));
    }
    disk.fill_but(12 * MIB);
    let line = node.wait_for_line("event=\"disk_full\"");
    assert!(
        line.contains("ERROR") && line.contains("available="),
        "{line}"
    );
    let end = produce_until_failure(&connection, &mut acknowledged, 1).await;
    assert_eq!(end, Some(STORAGE_ERROR));
    assert_eq!(read_all(&connection, "full").await, acknowledged);
    // Metadata writes still succeed, because the reserve is kept for them.
    create_topic(&connection, "made-while-full", &[]).await;
    disk.free();
    node.wait_for_line("event=\"disk_freed\"");
    let value = value(10);
    let response = produce(&connection, "full", batch(Codec::None, &value)).await;
    assert_eq!(response, Some((0, 10)));
    acknowledged.push((10, value));
    assert_eq!(read_all(&connection, "full").await, acknowledged);
    assert_eq!(node.terminate(), Some(0));
}

/// Without a reserve, the disk fills up in the middle of a write. Either the write is refused, or the node exits
/// because its journal cannot continue. No acknowledged record is lost in either case.
#[tokio::test]
async fn a_disk_filled_to_its_last_byte_loses_nothing_that_was_acknowledged() {
    let Some(disk) = Filesystem::new("a disk without a free byte") else {
        return;
    };
    let node = disk.start("\"chronik.disk.reserve.bytes\" = 1");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "full", &[]).await;
    disk.fill_but(3 * MIB);
    let mut acknowledged = Vec::new();
    let end = produce_until_failure(&connection, &mut acknowledged, 4_000).await;
    assert!(matches!(end, Some(STORAGE_ERROR) | None), "{end:?}");
    println!("{} acknowledged, then {end:?}", acknowledged.len());
    disk.free();
    drop(node);
    let node = disk.start("");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let stored = read_all(&connection, "full").await;
    assert_eq!(stored[..acknowledged.len()], acknowledged);
    let response = produce(&connection, "full", batch(Codec::None, b"again")).await;
    assert_eq!(response.map(|(code, _)| code), Some(0));
}

#[tokio::test]
async fn a_deletion_times_out_while_the_disk_hangs_and_succeeds_once_it_is_durable() {
    let Some(disk) = Filesystem::new("a deletion on a hung disk") else {
        return;
    };
    let node = disk.start("");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "t", &[]).await;
    let written = produce(&connection, "t", batch(Codec::None, b"value")).await;
    assert_eq!(written, Some((0, 0)));
    let request = delete_request(&[("t", 0)], 0);
    let frozen = disk.freeze();
    // Neither the first request nor its retry may report success, because the deletion is not durable yet.
    for _ in 0..2 {
        let response = connection.call(&request, 2).await.unwrap();
        let timed_out = (ErrorCode::RequestTimedOut.code(), -1);
        assert_eq!(deleted(&response), [timed_out]);
    }
    drop(frozen);
    node.wait_for_line("event=\"stall_ended\"");
    let response = connection.call(&request, 2).await.unwrap();
    assert_eq!(deleted(&response), [(0, 1)]);
}

fn failed_start(data: &Path) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_chronik"))
        .args(["start", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"])
        .arg("--data-dir")
        .arg(data)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), text)
}

#[test]
fn a_read_only_data_directory_is_refused_in_one_line_that_says_what_to_do() {
    let Some(disk) = Filesystem::new("a read-only directory") else {
        return;
    };
    let used = disk.data();
    drop(disk.start(""));
    disk.remount("ro");
    for dir in [used, disk.path().join("new")] {
        let (code, text) = failed_start(&dir);
        assert_eq!(code, Some(3), "{text}");
        let line = text.lines().last().unwrap();
        let path = dir.display().to_string();
        for part in [&path, "Read-only file system", "another --data-dir"] {
            assert!(line.contains(part), "{line}");
        }
    }
}

#[tokio::test]
async fn partitions_without_their_journal_or_metadata_are_refused_and_left_alone() {
    for part in ["journal", "metadata"] {
        let dir = crate::node::data_dir();
        let data = dir.path().join("data");
        let aside = dir.path().join("aside");
        let node = Node::start(&data);
        let connection = Connection::connect(&node.kafka).await.unwrap();
        create_topic(&connection, "t", &[]).await;
        let written = produce(&connection, "t", batch(Codec::None, b"value")).await;
        assert_eq!(written, Some((0, 0)));
        assert_eq!(node.terminate(), Some(0));

        std::fs::rename(data.join(part), &aside).unwrap();
        // The second start must be refused too, despite the files that the first one leaves behind.
        for _ in 0..2 {
            let node = Node::spawn("127.0.0.1:0", &data, &[]);
            let line = node.wait_for_line("Move the data directory aside");
            assert!(line.contains(part), "{line}");
            assert_eq!(node.ended(), Some(3));
        }

        std::fs::remove_dir_all(data.join(part)).unwrap();
        std::fs::rename(aside, data.join(part)).unwrap();
        let node = Node::start(&data);
        let connection = Connection::connect(&node.kafka).await.unwrap();
        assert_eq!(read_all(&connection, "t").await, [(0, b"value".to_vec())]);
    }
}
