//! TLS between nodes: enabling it by rolling restarts, refusing nodes with other TLS settings, and renewing
//! certificates.

use std::path::{Path, PathBuf};

use chronik_protocol::Codec;

use super::{Cluster, MetadataView, in_time, pause};
use crate::tls::{NODE, init, replace};
use crate::wire;

const TOPIC: &str = "t";

/// Sets a node's mode and key store for its next start.
fn configure(cluster: &mut Cluster, id: usize, mode: &str, keystore: &Path, pki: &Path) {
    let launcher = cluster.nodes.launcher_mut(id);
    launcher.setting("chronik.internal.tls", mode);
    launcher.setting("ssl.keystore.location", keystore);
    launcher.setting("ssl.truststore.location", pki.join("ca.pem"));
    let client_auth = if mode == "off" { "none" } else { "required" };
    launcher.setting("ssl.client.auth", client_auth);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_switches_to_tls_and_then_refuses_plaintext_and_foreign_nodes() {
    let mut cluster = Cluster::start();
    let pki = init(cluster.dir.path(), "pki", &[]);
    let all_three = [("min.insync.replicas", "3")];
    wire::create_topic(&cluster.connect(1).await, TOPIC, &all_three).await;
    let value = vec![7; 400_000];
    let mut offset = 0;
    for mode in ["accept", "connect", "require"] {
        for id in 1..=3 {
            assert_eq!(cluster.take(id).terminate(), Some(0));
            configure(&mut cluster, id, mode, &pki.join(NODE), &pki);
            cluster.restart(id);
            let whole = |reported: &MetadataView| reported.in_sync(3);
            let reported = cluster
                .until_metadata_agrees(&[1, 2, 3], &[TOPIC], whole)
                .await;
            let leader =
                usize::try_from(reported.partitions[&(TOPIC.to_owned(), 0)].leader).unwrap();
            let connection = cluster.connect(leader).await;
            let records = wire::batch(Codec::None, &value);
            let written = wire::produce(&connection, TOPIC, records).await;
            assert_eq!(written, Some((0, offset)), "{mode} on node {id}");
            offset += 1;
        }
    }

    // Otherwise node 3 would refuse to start without TLS, and never contact the others.
    cluster
        .node(1)
        .run("security disable internal-tls --yes", "");
    let foreign = init(cluster.dir.path(), "foreign", &[]);
    for (mode, keystore, on_the_others) in [
        ("off", &pki, "plaintext to a node that requires TLS"),
        ("require", &foreign, "not signed by a CA in the trust store"),
    ] {
        cluster.kill(3);
        configure(&mut cluster, 3, mode, &keystore.join(NODE), &pki);
        cluster.launch(3);
        cluster.node(1).wait_for_line(on_the_others);
        cluster.node(3).wait_for_line("rejected");
    }
}

/// A node's key store and trust store.
fn files(cluster: &Cluster, id: usize) -> [PathBuf; 2] {
    ["keys", "trusted"].map(|name| cluster.dir.path().join(format!("{name}-{id}")))
}

/// Runs a `chronik cluster` command through node 2 until its output contains `text`; returns the exit code.
async fn until_output(cluster: &Cluster, args: &[&str], text: &str) -> Option<i32> {
    let printed = async {
        loop {
            match cluster.node(2).command(&[&["cluster"], args].concat()) {
                (code, output) if output.contains(text) => break code,
                _ => pause().await,
            }
        }
    };
    in_time(text, printed).await
}

/// Restarts a node once the cluster allows it, waits until all replicas are in sync, and writes a record.
async fn restart_and_write(cluster: &mut Cluster, id: usize) {
    let allowed = "can be restarted";
    until_output(cluster, &["can-restart", &id.to_string()], allowed).await;
    assert_eq!(cluster.take(id).terminate(), Some(0));
    cluster.restart(id);
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], whole)
        .await;
    let leader = usize::try_from(reported.partitions[&(TOPIC.to_owned(), 0)].leader).unwrap();
    let connection = cluster.connect(leader).await;
    let records = wire::batch(Codec::None, b"v");
    let written = wire::produce(&connection, TOPIC, records).await;
    assert_eq!(written.map(|(error, _)| error), Some(0));
}

/// Without client certificates, only the connecting node verifies a certificate. So a node cannot learn from its
/// outgoing connections whether the other nodes would accept its own certificate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_that_would_cut_off_a_node_is_rejected_and_the_ca_rotates_without_downtime() {
    let mut cluster = Cluster::new();
    let hosts = ["--host", "localhost,127.0.0.1", "--host", "elsewhere"];
    let [old, new] = ["old", "new"].map(|name| init(cluster.dir.path(), name, &hosts));
    let cas = [old.join("ca.pem"), new.join("ca.pem")];
    for id in 1..=3 {
        let [keys, trusted] = files(&cluster, id);
        replace(&keys, &[old.join(NODE)]);
        replace(&trusted, &cas[..1]);
        let launcher = cluster.nodes.launcher_mut(id);
        launcher.setting("chronik.internal.tls", "require");
        launcher.setting("ssl.keystore.location", keys);
        launcher.setting("ssl.truststore.location", trusted);
    }
    cluster.start_all();
    wire::create_topic(&cluster.connect(1).await, TOPIC, &[]).await;

    let [keys, trusted] = files(&cluster, 1);
    for (key, trust, fault) in [
        (
            old.join("node-elsewhere.pem"),
            &cas[..1],
            "does not name the host 127.0.0.1",
        ),
        (
            old.join(NODE),
            &cas[1..],
            "with the new trust store, the certificate of node 2 is not signed",
        ),
        (
            new.join(NODE),
            &cas[..],
            "for node 2, the new certificate is not signed",
        ),
    ] {
        replace(&keys, &[old.join(NODE)]);
        replace(&trusted, &cas[..1]);
        until_output(&cluster, &["can-restart", "1"], "can be restarted").await;
        replace(&trusted, trust);
        replace(&keys, &[key]);
        let at_once = cluster.node(2).command(&["cluster", "can-restart", "1"]);
        assert_eq!(at_once.0, Some(1), "{}", at_once.1);
        for args in [&["can-restart", "1"][..], &["status"]] {
            assert_eq!(until_output(&cluster, args, fault).await, Some(1));
        }
        assert!(
            cluster
                .node(1)
                .wait_for_line(fault)
                .contains("tls_reload_failed")
        );
        assert_eq!(cluster.node(1).metric("chronik_tls_reload_failed"), 1.0);
    }
    // Node 1 still presents its old certificate.
    restart_and_write(&mut cluster, 3).await;

    // The rejected certificate comes into use as soon as all nodes trust its CA.
    for id in 2..=3 {
        let [keys, trusted] = files(&cluster, id);
        replace(&trusted, &cas);
        replace(&keys, &[new.join(NODE)]);
    }
    restart_and_write(&mut cluster, 1).await;
    for id in 1..=3 {
        replace(&files(&cluster, id)[1], &cas[1..]);
    }
    restart_and_write(&mut cluster, 3).await;
    let status = ["cluster", "status", "--wait-healthy", "60s"];
    let (code, output) = cluster.node(2).command(&status);
    assert_eq!(code, Some(0), "{output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_defect_that_the_current_certificate_shares_does_not_block_its_renewal() {
    let mut cluster = Cluster::new();
    let pki = init(
        cluster.dir.path(),
        "pki",
        &["--host", "a,public", "--host", "b,public"],
    );
    for id in 1..=3 {
        let [keys, _] = files(&cluster, id);
        replace(&keys, &[pki.join("node-a.pem")]);
        configure(&mut cluster, id, "accept", &keys, &pki);
    }
    cluster.start_all();
    let allowed = "can be restarted";
    until_output(&cluster, &["can-restart", "1"], allowed).await;
    replace(&files(&cluster, 1)[0], &[pki.join("node-b.pem")]);
    until_output(&cluster, &["can-restart", "1"], allowed).await;
    cluster.node(1).wait_for_line("tls_reloaded");
}
