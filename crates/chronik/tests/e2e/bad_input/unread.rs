//! Tests with clients that send requests and never read the responses.

use std::time::Duration;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::{Codec, encode_request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use super::{assert_bounded, start_with_budget};
use crate::node::{Node, data_dir};
use crate::wire::{
    assert_serves, batch, create_topic, fetch_partitions, fetch_request, produce, produce_request,
    read_all,
};

/// The memory budget. The response pool is five sixteenths of it, and one fetch takes at most a quarter of that pool.
const BUDGET: usize = 16 << 20;

/// The resource type of a group's configuration.
const GROUP: i8 = 32;

const TOO_SLOW: &str = "of its response in 1 s while other requests wait for memory";

/// Opens a connection with a small receive buffer.
async fn connect(address: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4 << 10).unwrap();
    socket.connect(address.parse().unwrap()).await.unwrap()
}

/// Runs a client with a small receive buffer that writes requests for as long as it can and reads nothing. It ends when
/// the node disconnects it or the test ends.
async fn never_reading(address: String, request: Bytes) {
    let mut stream = connect(&address).await;
    while stream.write_all(&request).await.is_ok() {}
}

/// Creates a topic of `count` batches with a value of `size` bytes each.
async fn fill(node: &Node, topic: &str, count: i64, size: usize) -> Connection {
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, topic, &[]).await;
    for offset in 0..count {
        let records = batch(Codec::None, &vec![7; size]);
        let written = produce(&connection, topic, records).await;
        assert_eq!(written, Some((0, offset)));
    }
    connection
}

fn fetch(topic: &str, max_bytes: i32) -> Bytes {
    let request = fetch_request(topic, 0, max_bytes);
    encode_request(1, None, 11, &request).unwrap().into_bytes()
}

/// In this test, the response pool can hold only 22 fetch responses that are copied into memory. A new consumer must
/// not have to wait until each earlier client has been served and then disconnected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_do_not_block_other_consumers() {
    const CLIENTS: usize = 120;
    let dir = data_dir();
    let node = start_with_budget(&dir, 4 * BUDGET, "");
    let connection = fill(&node, "unread", 4, 900 << 10).await;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = connect(&node.kafka).await;
        // A batch that exceeds the fetch's size limit is copied into memory. Other batches are sent zero-copy from
        // their file.
        let requests = fetch("unread", 800 << 10).repeat(8);
        client.write_all(&requests).await.unwrap();
        clients.push(client);
    }
    for client in &clients {
        client.readable().await.unwrap();
    }
    assert_eq!(read_all(&connection, "unread").await.len(), 4);
    let open = node.metric("chronik_connections");
    assert!(open > (CLIENTS / 2) as f64, "only {open} clients are left");
    assert_bounded(&node, 4 * BUDGET);
}

/// Real consumers pause like this: kafka-go stops reading a response for as long as the application takes no messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_consumer_stays_connected_while_clients_that_hold_the_memory_are_disconnected() {
    const FETCHES: usize = 8;
    let dir = data_dir();
    let node = start_with_budget(&dir, BUDGET, "");
    let producer = fill(&node, "zero-copy", 4, 900 << 10).await;
    node.run("topic create copied -p 20", "");
    for partition in 0..20 {
        producer
            .call(
                &produce_request("copied", partition, batch(Codec::None, &vec![7; 60 << 10])),
                9,
            )
            .await
            .unwrap();
    }
    let mut paused = connect(&node.kafka).await;
    let requests = fetch("zero-copy", 1 << 20).repeat(FETCHES);
    paused.write_all(&requests).await.unwrap();
    paused.readable().await.unwrap();
    // Each response holds 20 copied batches, because the batches are too small for a zero-copy read.
    let request = fetch_partitions("copied", 20, 2 << 20);
    let request = encode_request(1, None, 11, &request).unwrap().into_bytes();
    let address = node.kafka.clone();
    // Keep adding clients, because a fixed number of them might never exhaust the pool.
    let arrivals = tokio::spawn(async move {
        let mut others = JoinSet::new();
        loop {
            others.spawn(never_reading(address.clone(), request.clone()));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    node.wait_for_line(TOO_SLOW);
    arrivals.abort();
    for _ in 0..FETCHES {
        let size = usize::try_from(paused.read_i32().await.unwrap()).unwrap();
        paused.read_exact(&mut vec![0; size]).await.unwrap();
    }
    assert_bounded(&node, BUDGET);
}

#[tokio::test]
async fn a_client_that_does_not_read_is_disconnected_at_the_idle_timeout() {
    let dir = data_dir();
    let node = start_with_budget(&dir, BUDGET, "\"connections.max.idle.ms\" = 2000");
    fill(&node, "unread", 1, 900 << 10).await;
    never_reading(node.kafka.clone(), fetch("unread", 1 << 20)).await;
    node.wait_for_line("the client read nothing of its response for 2 s");
}

/// Only Fetch responses have a memory reservation of their own. Any other response is charged to the memory pool for
/// connections until the client has read it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_of_any_api_are_charged_and_new_clients_are_served() {
    let dir = data_dir();
    let node = start_with_budget(&dir, BUDGET, "");
    // The request is small, so that no request has to wait for memory. A waiting request would make the node disconnect
    // the clients sooner.
    let groups = (0..190).map(|i| m::describe_configs_request::DescribeConfigsResource {
        resource_type: GROUP,
        resource_name: i.to_string().into(),
        configuration_keys: None,
    });
    let request = m::DescribeConfigsRequest {
        resources: groups.collect(),
        ..Default::default()
    };
    let request = encode_request(1, None, 3, &request).unwrap().into_bytes();
    // Each client leaves a response of more than 100 KiB unread, and the connections' pool is 3 MiB.
    for _ in 0..32 {
        tokio::spawn(never_reading(node.kafka.clone(), request.clone()));
    }
    // A client is disconnected either for being slow or because the pool is full.
    node.wait_for_line("bytes of its response");
    assert_serves(&node.kafka).await;
    assert_bounded(&node, BUDGET);
}

#[tokio::test]
async fn paused_consumers_queue_little_in_the_sockets_of_the_node() {
    const CLIENTS: usize = 20;
    let dir = data_dir();
    let node = start_with_budget(&dir, 8 * BUDGET, "");
    fill(&node, "t", 5, 900 << 10).await;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = TcpStream::connect(&node.kafka).await.unwrap();
        client.write_all(&fetch("t", 8 << 20)).await.unwrap();
        client.readable().await.unwrap();
        clients.push(client);
    }
    let local = format!(":{:04X}", clients[0].peer_addr().unwrap().port());
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let rows = table
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>());
    let queued = rows
        .filter(|row| row[1].ends_with(&local))
        .map(|row| usize::from_str_radix(&row[4][..8], 16).unwrap())
        .max()
        .unwrap();
    assert!(
        (1..600 << 10).contains(&queued),
        "a socket holds {queued} bytes"
    );
    for client in &mut clients {
        let size = usize::try_from(client.read_i32().await.unwrap()).unwrap();
        client.read_exact(&mut vec![0; size]).await.unwrap();
    }
}
