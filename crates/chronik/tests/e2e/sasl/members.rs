//! A cluster with authentication but without a cluster secret keeps its existing members, and admits no new node until
//! it has a secret.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crc_fast::crc32_iscsi;
use ring::hmac;

use super::*;

const NEW_SECRET: &str = "the cluster's hunter2";

fn round_trip(socket: &mut TcpStream, body: &[u8]) -> Option<Vec<u8>> {
    socket.write_all(&wire::frame(body)).ok()?;
    let mut size = [0; 4];
    socket.read_exact(&mut size).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(size) as usize];
    socket.read_exact(&mut frame).ok().map(|()| frame)
}

/// Sends an empty request that claims to come from node 2, but with a different directory id and without the cluster
/// secret. Returns the error message.
fn call_as_non_member(address: &str, channel: u8, key: u16) -> String {
    let mut socket = wire::connect(address);
    let handshake: [&[u8]; 6] = [
        &[1, channel],
        &[0; 16],
        &[0, 0, 0, 2],
        &[9; 16],
        &[0xff; 4],
        b"01234567CRC2hint",
    ];
    let handshake = handshake.concat();
    let handshake_response = round_trip(&mut socket, &handshake).unwrap();
    let signed = [b"caller", &handshake[..], &handshake_response[..53]].concat();
    let proof = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b""), &signed);
    socket.write_all(&wire::frame(proof.as_ref())).unwrap();
    let message = [&key.to_be_bytes()[..], &[0; 4]].concat();
    let head = [6, 0, crc32_iscsi(&message)].map(u32::to_be_bytes).concat();
    socket
        .write_all(&[&head[..], &crc32_iscsi(&head).to_be_bytes(), &message].concat())
        .unwrap();
    let mut head = [0; 16];
    if socket.read_exact(&mut head).is_err() {
        return "closed".to_owned();
    }
    let mut response = vec![0; u32::from_be_bytes(*head.first_chunk().unwrap()) as usize];
    socket.read_exact(&mut response).unwrap();
    String::from_utf8_lossy(&response[5..]).into_owned()
}

fn has_logged(node: &Node, text: &str) -> bool {
    node.log
        .lock()
        .unwrap()
        .iter()
        .any(|line| line.contains(text))
}

#[test]
fn issue_31_a_node_joins_a_cluster_with_authentication_only_with_the_secret() {
    let dir = data_dir();
    let mut cluster =
        Cluster::of_voters(Addresses::loopback(1).unwrap(), BINARY.as_ref(), dir.path());
    for id in 1..=3 {
        secure(cluster.launcher_mut(id)).setting("chronik.log.level", "info");
    }
    cluster.start_all().unwrap();
    let internal = cluster.addresses.internal[0].clone();
    let mut joiner = Launcher::new(BINARY, dir.path().join("joiner"));
    joiner.args([
        "--node-id",
        "4",
        "--join",
        &internal,
        "--internal-listen",
        "127.0.0.1:0",
    ]);
    joiner.timeout(Duration::from_secs(20));
    let assert_refused = |joiner: &Launcher| {
        let refused = joiner.spawn().unwrap();
        refused
            .wait_for_line("start the new node with --cluster-secret-file")
            .unwrap();
        // Each pair is a channel and an API key. In order, the pairs stand for a vote, a snapshot, a metadata change, a
        // heartbeat, transaction markers and a console request.
        for (channel, key) in [
            (0, 10_001),
            (2, 10_006),
            (3, 10_102),
            (3, 10_103),
            (6, 10_151),
            (7, 10_190),
        ] {
            let error = call_as_non_member(&internal, channel, key);
            assert!(error.contains("is not a member"), "{key}: {error}");
        }
        assert_eq!(call_as_non_member(&internal, 4, 10_104), "closed");
    };
    assert_refused(&joiner);
    assert!(has_logged(cluster.node(1).unwrap(), "add a cluster secret"));

    // Simulate a likely operator mistake: one node is configured with only the new secret, but the other members have
    // no secret yet.
    cluster.take(3).unwrap().terminate().unwrap();
    cluster
        .launcher_mut(3)
        .setting("chronik.cluster.secret", NEW_SECRET);
    cluster.spawn(3).unwrap();
    cluster
        .node(3)
        .unwrap()
        .wait_for_line("also set chronik.cluster.previous.secret")
        .unwrap();
    for id in [3, 2, 1] {
        cluster.take(id).unwrap().terminate().unwrap();
        cluster
            .launcher_mut(id)
            .setting("chronik.cluster.secret", NEW_SECRET)
            .setting("chronik.cluster.previous.secret", "none");
        cluster.start(id).unwrap();
    }
    assert_refused(&joiner);
    assert!(cluster.running().all(|(_, node)| !has_logged(node, SECRET)));

    let joined = secure(&mut joiner)
        .setting("chronik.cluster.secret", NEW_SECRET)
        .start();
    assert!(log_in(&joined.unwrap(), "admin", ADMIN_PASSWORD).is_served());

    cluster.take(3).unwrap().terminate().unwrap();
    let check = std::process::Command::new(BINARY)
        .args(["security", "check", "--sasl-username", "admin", "-b"])
        .arg(cluster.addresses.kafka_of(1))
        .args(["--security-protocol", "SASL_PLAINTEXT"])
        .env("CHRONIK_SASL_PASSWORD", ADMIN_PASSWORD)
        .output();
    let text = String::from_utf8(check.unwrap().stdout).unwrap();
    assert!(
        text.contains("previous_cluster_secret (nodes 1,2)") && text.contains("not_checked (node"),
        "{text}"
    );
}
