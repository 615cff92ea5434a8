//! Tests with thousands of connections that begin a request and never complete it.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::raise_open_files;
use crate::node::{Node, data_dir};
use crate::wire::{READ_MAX, assert_serves, connect};

/// The number of connections to open. It is higher than the default memory budget alone would allow.
const CONNECTIONS: usize = 7_000;
/// The number of connections opened at once. A burst must fit into the listen backlog, because each overflow would
/// delay the test by a second. Delays matter because the node closes the first connection after 30 s, and all
/// connections must be open by then.
const BURST: usize = 500;

#[tokio::test]
async fn seven_thousand_half_open_connections_use_little_memory_time_out_and_block_no_client() {
    raise_open_files();
    let dir = data_dir();
    let node = Node::start(dir.path());
    let before = node.peak_memory_kib();
    let mut half_open = Vec::new();
    while half_open.len() < CONNECTIONS {
        half_open.extend((0..BURST).map(|_| {
            let mut socket = TcpStream::connect(&node.kafka).unwrap();
            socket.write_all(&[0, 0]).unwrap();
            socket
        }));
        // The node accepts connections in order. So once this new client is served, the node has accepted the whole
        // burst.
        let served = tokio::time::timeout(READ_MAX, assert_serves(&node.kafka)).await;
        assert!(served.is_ok(), "a new client was not served");
    }
    let each = (node.peak_memory_kib() - before) as f64 / half_open.len() as f64;
    let open = node.metric("chronik_connections");
    assert!(
        open >= CONNECTIONS as f64,
        "the new client had to wait until only {open} were open"
    );
    println!("{each:.2} KiB a connection");
    assert!(each < 10.0, "{each:.2} KiB a connection");
    for mut socket in &half_open {
        socket.set_read_timeout(Some(READ_MAX)).unwrap();
        assert_eq!(socket.read(&mut [0]).unwrap(), 0, "the node closes it");
    }
    let line = node.wait_for_line("event=\"connection_refused\"");
    let reason = "closing a client connection: no more bytes of the request arrived for 30 s";
    assert!(line.contains(reason), "{line}");
}

/// A burst of connections occurs after a restart, when all clients reconnect at once. The test is Linux-only, because
/// macOS limits every backlog to 128.
#[test]
#[cfg(target_os = "linux")]
fn a_burst_of_connections_fits_into_the_listen_backlog() {
    raise_open_files();
    let dir = data_dir();
    let node = Node::start(dir.path());
    node.signal(rustix::process::Signal::STOP);
    node.until_paused();
    let address = node.kafka.parse().unwrap();
    let connected = (0..BURST).map_while(|_| TcpStream::connect_timeout(&address, READ_MAX).ok());
    assert_eq!(connected.count(), BURST);
}

#[test]
fn stalled_http_clients_are_disconnected_to_admit_a_health_check() {
    raise_open_files();
    let dir = data_dir();
    let node = Node::start(dir.path());
    let stalled: Vec<TcpStream> = (0..1100).map(|_| connect(&node.http)).collect();
    assert!(node.get("/livez").starts_with("HTTP/1.1 200"));
    assert_eq!((&stalled[0]).read(&mut [0]).unwrap(), 0);
    // Send the request before the request timeout closes all the stalled connections.
    let mut newest = &stalled[1099];
    newest.write_all(b"GET /livez HTTP/1.1\r\n\r\n").unwrap();
    let mut response = String::new();
    newest.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}
