//! Clients that ask and never read their answers.

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::{Codec, encode_request};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

use super::{assert_bounded, start_with_budget};
use crate::node::data_dir;
use crate::wire::{assert_serves, batch, create_topic, fetch_request, produce, read_all};

/// The pool of replies is five sixteenths of it, and one fetch takes a quarter of that at most.
const BUDGET: usize = 16 << 20;

/// The resource type of a group's configuration.
const GROUP: i8 = 32;

const TOO_SLOW: &str = "of its response in 1 s while other requests wait for memory";

/// A client with little room in its kernel that writes requests for as long as it can, and reads
/// nothing; it ends when it is cut off, or with its test.
async fn never_reading(address: String, request: Bytes) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4 << 10).unwrap();
    let mut stream = socket.connect(address.parse().unwrap()).await.unwrap();
    while stream.write_all(&request).await.is_ok() {}
}

/// Six unread fetches take the whole pool of replies. A consumer that waits for memory gets it
/// within seconds, not after the half minute that an unread reply may otherwise stay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replies_nobody_reads_keep_no_other_consumer_waiting() {
    let dir = data_dir();
    let node = start_with_budget(&dir, BUDGET, "");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "unread", &[]).await;
    let value = vec![7_u8; 900 << 10];
    for offset in 0..4 {
        let records = batch(Codec::None, &value);
        let answer = produce(&connection, "unread", records).await;
        assert_eq!(answer, Some((0, offset)));
    }
    // A batch above the limit of its fetch is copied; others are sent from their file.
    let fetch = encode_request(1, None, 11, &fetch_request("unread", 0, 800 << 10))
        .unwrap()
        .into_bytes();
    for _ in 0..9 {
        tokio::spawn(never_reading(node.kafka.clone(), fetch.clone()));
    }
    // Three of them wait for memory already.
    node.wait_for_line(TOO_SLOW);
    for _ in 0..3 {
        assert_eq!(read_all(&connection, "unread").await.len(), 4);
    }
    node.wait_for_line(TOO_SLOW);
    assert_bounded(&node, BUDGET);
}

/// A reply that is not a fetch brings no room of its own: unread, it takes that of connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_replies_of_any_api_are_charged_and_new_clients_are_served() {
    let dir = data_dir();
    let node = start_with_budget(&dir, BUDGET, "");
    // A small request, so that nothing waits for memory: that would disconnect the clients sooner.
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
    // Each leaves a reply of more than 100 KiB unread, and the connections' pool is 3 MiB.
    for _ in 0..32 {
        tokio::spawn(never_reading(node.kafka.clone(), request.clone()));
    }
    node.wait_for_line("bytes of its response, and the memory budget cannot hold them");
    assert_serves(&node.kafka).await;
    assert_bounded(&node, BUDGET);
}
