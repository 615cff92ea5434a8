//! TLS between nodes: switching it on by rolling restarts, and nodes that do not fit in.

use std::path::Path;

use chronik_protocol::Codec;

use super::{Cluster, Told};
use crate::tls::{NODE, init};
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
    let (value, mut offset) = (vec![7; 400_000], 0);
    for mode in ["accept", "connect", "require"] {
        for id in 1..=3 {
            assert_eq!(cluster.take(id).terminate(), Some(0));
            configure(&mut cluster, id, mode, &pki.join(NODE), &pki);
            cluster.restart(id);
            let whole = |told: &Told| told.in_sync(3);
            let told = cluster.until_all_tell(&[1, 2, 3], &[TOPIC], whole).await;
            let leader = usize::try_from(told.partitions[&(TOPIC.to_owned(), 0)].leader).unwrap();
            let (connection, records) = (
                cluster.connect(leader).await,
                wire::batch(Codec::None, &value),
            );
            let written = wire::produce(&connection, TOPIC, records).await;
            assert_eq!(written, Some((0, offset)), "{mode} on node {id}");
            offset += 1;
        }
    }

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
