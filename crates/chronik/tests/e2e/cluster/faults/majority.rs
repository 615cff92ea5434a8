//! Two disks of three are lost: the cluster cannot recover by itself, but it loses no data.

use std::io::{ErrorKind, Read as _, Write as _};

use chronik_client::Client;

use super::super::load::{Load, TOPIC};
use super::super::status::{said, status};
use super::super::{Cluster, MetadataView};
use super::short_sessions;
use crate::wire;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_emptied_disks_of_three_wait_for_one_of_the_old_ones() {
    let mut cluster = Cluster::start_with(&short_sessions());
    let load = Load::start(&cluster).await;
    let before = cluster.metadata_view(1, &[TOPIC]).await;
    let kept = [2, 3].map(|id| cluster.data_dir(id).with_extension("kept"));
    for (id, kept) in [2, 3].into_iter().zip(&kept) {
        cluster.kill(id);
        std::fs::rename(cluster.data_dir(id), kept).unwrap();
    }
    for id in [2, 3] {
        cluster.launch(id);
    }
    cluster
        .until_logged(1, "restore their data directories")
        .await;
    for id in [2, 3] {
        let why = "needs a majority of the voters";
        cluster.until_logged(id, why).await;
    }

    // Node 1 still serves the committed metadata and records, and the emptied nodes do not report an empty cluster.
    let reported = cluster.metadata_view(1, &[TOPIC]).await;
    let replicas = |reported: &MetadataView| -> Vec<_> {
        let partitions = reported.partitions.iter();
        partitions
            .map(|(at, p)| (at.clone(), p.replicas.clone()))
            .collect()
    };
    assert_eq!(replicas(&reported), replicas(&before));
    for partition in 0..3 {
        let connection = cluster.connect(1).await;
        let stored = crate::wire::read_partition(&connection, TOPIC, partition).await;
        assert!(!stored.is_empty());
    }
    for id in [2, 3] {
        let requested = Client::connect(&[cluster.address(id)]).await;
        assert!(requested.is_err(), "node {id} claims to know what there is");
    }
    // The emptied node must reset the connection, because franz-go retries after a reset but gives up after an orderly
    // close.
    let mut socket = wire::connect(&cluster.address(2));
    let metadata = wire::frame(&[&wire::header(3, 1)[..], &[0; 4]].concat());
    socket.write_all(&metadata).unwrap();
    let error = socket.read(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    let waits = status(&cluster.address(1), &[]);
    assert_eq!(waits.status.code(), Some(1));
    let text = said(&waits.stdout);
    assert!(
        text.contains("the metadata quorum has no reachable leader"),
        "{text}"
    );
    let emptied = "node 2 and node 3 started with an empty data directory";
    assert!(text.contains(emptied), "{text}");

    // The connection is also reset if the node is killed while the request waits.
    let mut socket = wire::connect(&cluster.address(2));
    socket.write_all(&metadata).unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    cluster.kill(2);
    let error = socket.read(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    cluster.empty(2);
    std::fs::rename(&kept[0], cluster.data_dir(2)).unwrap();
    cluster.restart(2);
    cluster.until_ready(3);
    load.until_all_partitions_advance().await;
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[("no_leader", &[1]), ("connection_refused", &[2, 3])];
    // Group writes can fail, because the group coordinators keep writing during the moment when the remaining node is
    // alone in the ISR.
    let allowed = &["broker_fenced", "auto_create_failed", "group_append_failed"];
    cluster.assert_events(events, allowed).await;
}
