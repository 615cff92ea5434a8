//! Peers that falsely claim to be a node or a replica.

use std::io::{Read as _, Write as _};

use chronik_protocol::Codec;
use chronik_types::ErrorCode;
use rustix::process::Signal;

use super::super::load::Load;
use super::super::{Cluster, MetadataView, in_time, pause, topic, write_secret};
use super::SMALL;
use crate::node::{Node, Reserved, data_dir};
use crate::wire::{batch, fetch_request, produce_request, read_all};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_internal_listener_refuses_unauthenticated_connections() {
    let cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let address = &cluster.internal[1];
    let api_versions = crate::wire::frame(&crate::wire::header(18, 0));
    for words in [&b"GET / HTTP/1.1\r\n\r\n"[..], &api_versions, &[0xff; 4096]] {
        let mut socket = crate::wire::connect(address);
        socket.write_all(words).unwrap();
        let mut response = Vec::new();
        // The read may fail, because closing a socket with unread bytes resets the connection.
        let _ = socket.read_to_end(&mut response);
        assert_eq!(response, b"", "an unauthenticated peer gets no response");
    }
    // A node with a different cluster secret tries to join.
    let dir = data_dir();
    let secret = dir.path().join("secret");
    let file = dir.path().join("chronik.toml");
    write_secret(&secret, "of somebody else, as long");
    std::fs::write(&file, format!("chronik.cluster.secret.file = {secret:?}\n")).unwrap();
    let words = [
        "--config",
        file.to_str().unwrap(),
        "--node-id",
        "4",
        "--join",
        address,
    ];
    let more = ["--internal-listen", "127.0.0.1:0"];
    let other = Node::spawn(
        "127.0.0.1:0",
        &dir.path().join("data"),
        &[&words[..], &more].concat(),
    );
    other.wait_for_line("the cluster secrets differ");
    drop(other);
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[("stranger_refused", &[2])];
    cluster.assert_events(events, &[]).await;
}

#[test]
fn a_dual_stack_listener_logs_a_refused_peer_by_its_ipv4_address() {
    let dir = data_dir();
    let reserved = Reserved::new().unwrap();
    let secret = dir.path().join("secret");
    write_secret(&secret, "of a test, and long enough");
    let listen = format!(":{}", reserved.address.port());
    let words = [
        "--internal-listen",
        &listen,
        "--cluster-secret-file",
        secret.to_str().unwrap(),
    ];
    let node = Node::start_with(&dir.path().join("data"), &words);
    let mut socket = crate::wire::connect(&reserved.address.to_string());
    // Sends a handshake with an unknown version.
    socket.write_all(&[0, 0, 0, 1, 0xff]).unwrap();
    let line = node.wait_for_line("event=\"stranger_refused\"");
    assert!(line.contains("peer=127.0.0.1:"), "{line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_fetches_as_a_replica_is_refused() {
    // The paused follower has to stay in the ISR.
    let cluster = Cluster::start_with(&format!("{SMALL}broker.session.timeout.ms = 60000\n"));
    let client = cluster.client(1).await;
    client.create_topic(&topic("kept", 1)).await.unwrap();
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["kept"], whole)
        .await;
    let leader = reported.partitions[&("kept".to_owned(), 0)].leader;
    let leader = usize::try_from(leader).unwrap();
    let [silent, _] = cluster.others(leader);
    cluster.node(silent).pause().unwrap();

    // The leader has the record but an in-sync follower does not, so it must not be readable yet.
    let connection = cluster.connect(leader).await;
    let mut write = produce_request("kept", 0, batch(Codec::None, b"not yet"));
    write.timeout_ms = 100;
    let written = connection.call(&write, 9).await.unwrap();
    assert_eq!(
        written.responses[0].partition_responses[0].error_code,
        ErrorCode::RequestTimedOut.code()
    );
    let id = i32::try_from(silent).unwrap();
    let mut old = fetch_request("kept", 1, 1 << 20);
    old.replica_id = id;
    let mut new = fetch_request("kept", 1, 1 << 20);
    new.replica_state.replica_id = id;
    for (request, version) in [(old, 11), (new, 15)] {
        let response = connection.call(&request, version).await.unwrap();
        let refused = ErrorCode::ClusterAuthorizationFailed.code();
        assert_eq!(response.error_code, refused, "{response:?}");
    }
    assert_eq!(read_all(&connection, "kept").await, []);

    cluster.node(silent).signal(Signal::CONT);
    let committed = async {
        while read_all(&connection, "kept").await.is_empty() {
            pause().await;
        }
    };
    in_time("the record is committed", committed).await;
    cluster.assert_healthy();
    cluster.assert_events(&[], &[]).await;
}
