//! Thousands of connections that begin a request and never go on.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::raise_open_files;
use crate::node::{Node, data_dir};
use crate::wire::{READ_MAX, assert_serves, connect};

/// More than the default memory budget alone has space for.
const CONNECTIONS: usize = 7_000;

#[tokio::test]
async fn seven_thousand_half_open_connections_are_cheap_and_end_and_a_new_client_is_served() {
    raise_open_files();
    let dir = data_dir();
    let node = Node::start(dir.path());
    let before = node.vm_hwm_kib();
    let half_open: Vec<TcpStream> = (0..CONNECTIONS)
        .map(|_| {
            let mut socket = TcpStream::connect(&node.kafka).unwrap();
            socket.write_all(&[0, 0]).unwrap();
            socket
        })
        .collect();
    let served = tokio::time::timeout(READ_MAX, assert_serves(&node.kafka)).await;
    assert!(served.is_ok(), "a new client was not served");
    assert!(
        node.metric("chronik_connections") >= CONNECTIONS as f64,
        "the new client had to wait until others were closed"
    );
    let each = (node.vm_hwm_kib() - before) as f64 / half_open.len() as f64;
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

#[test]
fn stalled_http_clients_make_way_for_a_health_check() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let stalled: Vec<TcpStream> = (0..200).map(|_| connect(&node.http)).collect();
    assert!(node.get("/livez").starts_with("HTTP/1.1 200"));
    assert_eq!((&stalled[0]).read(&mut [0]).unwrap(), 0);
    // Before the timeout for a request, which closes all of them.
    let mut newest = &stalled[199];
    newest.write_all(b"GET /livez HTTP/1.1\r\n\r\n").unwrap();
    let mut response = String::new();
    newest.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}
