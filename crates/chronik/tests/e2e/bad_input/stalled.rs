//! Clients that hold request memory and make no progress must not block other clients.

use std::time::{Duration, Instant};

use chronik_client::Connection;
use chronik_protocol::{Codec, encode_request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::{raise_open_files, start_with_budget};
use crate::node::{Node, data_dir};
use crate::wire::{READ_MAX, batch, create_topic, fetch_request, frame, header, produce, read_all};

const MIB: usize = 1 << 20;
const PRODUCE: i16 = 0;
const METADATA: i16 = 3;
const USED: &str = "chronik_memory_budget_used_bytes";

/// Opens connections that announce a request of `size` bytes, send `sent` bytes of it, and then send one byte per
/// second.
async fn stall(node: &Node, count: usize, api: i16, size: usize, sent: usize) -> JoinSet<()> {
    static ZEROS: [u8; MIB] = [0; MIB];
    let mut clients = JoinSet::new();
    for _ in 0..count {
        let mut socket = TcpStream::connect(&node.kafka).await.unwrap();
        let head = [&(size as i32).to_be_bytes()[..], &header(api, 9)[..4]].concat();
        socket.write_all(&head).await.unwrap();
        clients.spawn(async move {
            let mut written = socket.write_all(&ZEROS[..sent]).await;
            while written.is_ok() {
                tokio::time::sleep(Duration::from_secs(1)).await;
                written = socket.write_all(&[0]).await;
            }
        });
    }
    clients
}

/// Asserts that a new client can create a topic, write a small and a large record, and read them. The time limit is far
/// above the usual duration. A client that had to wait for the stalled clients would need minutes, and would exceed the
/// limit.
async fn assert_new_client_works(node: &Node, topic: &str) {
    let work = async {
        let began = Instant::now();
        let connection = Connection::connect(&node.kafka).await.unwrap();
        create_topic(&connection, topic, &[]).await;
        for (offset, size) in (0..).zip([100, 900 << 10]) {
            let written = produce(&connection, topic, batch(Codec::None, &vec![7; size])).await;
            assert_eq!(written, Some((0, offset)));
        }
        assert_eq!(read_all(&connection, topic).await.len(), 2);
        println!("{topic}: served after {:?}", began.elapsed());
    };
    let served = tokio::time::timeout(READ_MAX, work).await;
    assert!(served.is_ok(), "{topic}: a new client was not served");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_thousand_stalled_senders_of_any_claimed_size_hold_up_no_new_client() {
    raise_open_files();
    let dir = data_dir();
    let node = start_with_budget(&dir, 256 * MIB, "");
    let _heads = [
        stall(&node, 500, PRODUCE, 60 * MIB, 0).await,
        stall(&node, 500, METADATA, MIB, 0).await,
    ];
    assert_new_client_works(&node, "heads").await;
    assert!(node.metric(USED) < MIB as f64, "a claimed size is charged");
    let _beginnings = [
        stall(&node, 300, PRODUCE, 60 * MIB, 20 << 10).await,
        stall(&node, 300, METADATA, 8 * MIB, 40 << 10).await,
    ];
    assert_new_client_works(&node, "beginnings").await;
    let _nearly_whole = [
        stall(&node, 200, PRODUCE, MIB, MIB - 1000).await,
        stall(&node, 200, METADATA, 100 << 10, 99 << 10).await,
    ];
    assert_new_client_works(&node, "nearly-whole").await;
    node.wait_for_line("the request arrives too slowly while other clients wait");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_senders_give_up_their_connections_when_none_is_left() {
    let dir = data_dir();
    // A budget of 16 MiB sets the connection limit to 1,024, and the node accepts 64 more connections beyond that
    // limit. The 1,200 stalled connections exceed the sum of both.
    let node = start_with_budget(&dir, 16 * MIB, "");
    let _heads = stall(&node, 1200, METADATA, 1000, 0).await;
    node.wait_for_line("the request arrives too slowly while other clients wait");
    assert_new_client_works(&node, "no-connection-left").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parked_fetch_gives_its_memory_to_requests_that_wait() {
    let dir = data_dir();
    let node = start_with_budget(&dir, 16 * MIB, "");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "quiet", &[]).await;
    create_topic(&connection, "busy", &[("max.message.bytes", "4000000")]).await;
    let mut request = fetch_request("quiet", 0, 1 << 20);
    request.max_wait_ms = i32::MAX;
    request.min_bytes = 1;
    let request = encode_request(1, None, 11, &request).unwrap().into_bytes();
    let padded = frame(&[&request[4..], &vec![0; 3 * MIB]].concat());
    let mut consumer = TcpStream::connect(&node.kafka).await.unwrap();
    consumer.write_all(&padded).await.unwrap();
    while node.metric(USED) < (3 * MIB) as f64 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let written = produce(&connection, "busy", batch(Codec::None, &vec![7; 3 * MIB])).await;
    assert_eq!(written, Some((0, 0)));
    assert!(consumer.read_i32().await.unwrap() > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_request_does_not_wait_for_all_half_sent_ones_before_it() {
    let dir = data_dir();
    let node = start_with_budget(&dir, 32 * MIB, "");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "large", &[("max.message.bytes", "9000000")]).await;
    let mut stalled = stall(&node, 400, PRODUCE, 2 * MIB, 160 << 10).await;
    let written = produce(&connection, "large", batch(Codec::None, &vec![7; 5 * MIB])).await;
    assert_eq!(written, Some((0, 0)));
    let disconnected = std::iter::from_fn(|| stalled.try_join_next()).count();
    assert!(disconnected < 200, "it waited for {disconnected} senders");
}

#[tokio::test]
async fn the_idle_timeout_does_not_cut_off_a_request_that_is_arriving() {
    let dir = data_dir();
    let node = start_with_budget(&dir, 16 * MIB, "\"connections.max.idle.ms\" = 1000");
    let request = frame(&header(18, 0));
    let mut client = TcpStream::connect(&node.kafka).await.unwrap();
    client.write_all(&request[..9]).await.unwrap();
    let mut idle = TcpStream::connect(&node.kafka).await.unwrap();
    assert_eq!(idle.read(&mut [0]).await.unwrap(), 0);
    client.write_all(&request[9..]).await.unwrap();
    assert!(client.read_i32().await.unwrap() > 0);
}
