//! Large fetch responses are sent from the page cache, and arrive intact even if their pages are evicted or their files
//! are deleted meanwhile.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::{Codec, Limits, decode_response, encode_request};

use crate::node::{Node, data_dir};
use crate::wire::{batch, connect, create_topic, fetch_request, produce};

/// Each topic's name, number of batches, and value size in bytes. The total far exceeds the socket buffers, and the
/// first topic's segment is too large to be deleted in one step.
const TOPICS: [(&str, u8, usize); 4] = [
    ("long", 27, 700_001),
    ("empty", 0, 0),
    ("short", 2, 100),
    ("last", 10, 30_001),
];
const VERSION: i16 = 12;

fn segment(dir: &Path, topic: &str) -> PathBuf {
    dir.join(format!("{topic}-0/00000000000000000000.log"))
}

/// Starts a node and fills [`TOPICS`]. Returns the node and the contents of each topic's segment file.
async fn start_with_records(dir: &Path) -> (Node, [Vec<u8>; 4]) {
    let node = Node::start(dir);
    let connection = Connection::connect(&node.kafka).await.unwrap();
    for (topic, batches, bytes) in TOPICS {
        create_topic(&connection, topic, &[]).await;
        for n in 0..batches {
            let value: Vec<u8> = (n..251).cycle().take(bytes).collect();
            let written = produce(&connection, topic, batch(Codec::None, &value)).await;
            assert_eq!(written, Some((0, i64::from(n))));
        }
    }
    let stored = TOPICS.map(|(topic, ..)| std::fs::read(segment(dir, topic)).unwrap_or_default());
    (node, stored)
}

/// Sends a Fetch request for all topics, and reads only the size of the response.
fn begin_fetch(node: &Node) -> (TcpStream, usize) {
    let request_for = |topic| fetch_request(topic, 0, i32::MAX);
    let request = m::FetchRequest {
        topics: TOPICS.map(|(topic, ..)| request_for(topic).topics).concat(),
        ..request_for("")
    };
    begin(node, &request)
}

fn begin(node: &Node, request: &m::FetchRequest) -> (TcpStream, usize) {
    let frame = encode_request(7, None, VERSION, request).unwrap();
    let mut socket = connect(&node.kafka);
    socket.write_all(&frame.into_bytes()).unwrap();
    let mut size = [0; 4];
    socket.read_exact(&mut size).unwrap();
    (socket, u32::from_be_bytes(size) as usize)
}

/// Reads the rest of the response, and returns the records of each topic.
fn end_fetch((mut socket, size): (TcpStream, usize)) -> Vec<Vec<u8>> {
    let mut frame = vec![0; size];
    socket.read_exact(&mut frame).unwrap();
    let decoded = decode_response::<m::FetchResponse>(VERSION, &frame.into(), Limits::default());
    let topics = decoded.unwrap().1.responses.into_iter();
    let partitions = topics.flat_map(|topic| topic.partitions);
    partitions.map(|p| p.records.unwrap().to_vec()).collect()
}

#[tokio::test]
async fn a_response_is_intact_whether_its_pages_are_cached_or_evicted_before_or_during_the_send() {
    let dir = data_dir();
    let (node, stored) = start_with_records(dir.path()).await;
    let evict = || {
        let file = std::fs::File::open(segment(dir.path(), "long")).unwrap();
        file.sync_data().unwrap();
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    };
    assert!(end_fetch(begin_fetch(&node)) == stored);
    let begun = begin_fetch(&node);
    evict();
    assert!(end_fetch(begun) == stored);
    evict();
    assert!(end_fetch(begin_fetch(&node)) == stored);
}

#[tokio::test]
async fn a_response_survives_topic_deletion_and_the_node_survives_a_client_disconnect() {
    let dir = data_dir();
    let (node, stored) = start_with_records(dir.path()).await;
    drop(begin_fetch(&node));
    let begun = begin_fetch(&node);
    let (code, printed) = node.command(&["topic", "delete", "long"]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(end_fetch(begun) == stored);
}

#[tokio::test]
async fn records_that_wait_for_a_client_take_no_memory_of_the_node() {
    let dir = data_dir();
    let (node, stored) = start_with_records(dir.path()).await;
    let before = node.vm_hwm_kib();
    let waiting = [(); 4].map(|()| begin_fetch(&node));
    let grown = node.vm_hwm_kib().saturating_sub(before) << 10;
    // The bound is generous, because one or two responses are copied into memory if the machine happens to drop its
    // page cache during the test.
    assert!(grown < 3 * stored[0].len(), "{grown} bytes");
    for begun in waiting {
        assert!(end_fetch(begun) == stored);
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_fetch_from_the_disk_loads_the_next_response_of_each_partition_and_no_more() {
    const LIMIT: i32 = 1 << 20;
    let topics = ["a", "b", "c", "d"];
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    for topic in topics {
        create_topic(&connection, topic, &[]).await;
        for _ in 0..10 {
            let written = produce(&connection, topic, batch(Codec::None, &vec![7; 600_000])).await;
            assert_eq!(written.unwrap().0, 0);
        }
    }
    // After a restart no record is recent, and after a second without a commit the disk is not busy.
    assert_eq!(node.terminate(), Some(0));
    let settings = ["chronik.scrub.bytes.per.second=0"];
    let mut node = Node::spawn_with_settings("127.0.0.1:0", dir.path(), &settings);
    node.until_ready();
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    for topic in topics {
        let file = std::fs::File::open(segment(dir.path(), topic)).unwrap();
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    }
    let request_for = |topic| fetch_request(topic, 0, LIMIT);
    let request = m::FetchRequest {
        topics: topics.map(|topic| request_for(topic).topics).concat(),
        max_bytes: 4 * LIMIT,
        ..request_for("")
    };
    let records = end_fetch(begin(&node, &request));
    assert!(records.iter().all(|batches| batches.len() > 600_000));
    use chronik_io::fs::{Disk as _, OpenMode};
    let disk = chronik_io::fs::RealDisk::new();
    for topic in topics {
        let file = disk
            .open(&segment(dir.path(), topic), OpenMode::Read)
            .unwrap();
        let two_limits = 2 * LIMIT as usize;
        crate::backup::until("the read-ahead", || file.is_resident(0, two_limits));
        assert!(!file.is_resident(3 << 20, 1));
    }
}
