//! A lost disk is replaced by an empty one, and the lost disk is later found again.
//!
//! The old directory is treated as empty, regardless of its contents. A node can join with the old directory only after
//! the node with the replacement directory has stopped.

use std::path::Path;

use super::super::gone_for_good::{on_two_nodes, write};
use super::super::load::Load;
use super::super::{Cluster, MetadataView, in_time, pause};
use super::{SMALL, until_failed_over};

/// Returns the id of a data directory. The cluster uses this id to distinguish a node's current directory from the
/// node's earlier directories.
fn directory_id(data: &Path) -> String {
    let text = std::fs::read_to_string(data.join("meta.properties")).unwrap();
    let mut lines = text.lines();
    let id = lines.find_map(|line| line.strip_prefix("directory.id="));
    id.unwrap().to_owned()
}

impl Cluster {
    /// Moves the data directory of a stopped node aside, under this name.
    fn move_aside(&self, id: usize, name: &str) {
        let data = self.data_dir(id);
        std::fs::rename(&data, data.with_extension(name)).unwrap();
    }

    /// Gives a stopped node back a directory that was moved aside.
    fn put_back(&self, id: usize, name: &str) {
        let data = self.data_dir(id);
        std::fs::rename(data.with_extension(name), data).unwrap();
    }

    /// Waits until the quorum lists a node as a voter with its current directory id, and with no other directory id.
    async fn until_votes(&self, id: usize) {
        let directory = directory_id(&self.data_dir(id));
        let client = self.client(self.others(id)[0]).await;
        let votes = async {
            loop {
                let quorum = client.describe_quorum().await.unwrap();
                let voters = quorum.replicas.iter().filter(|replica| replica.voter);
                let own = voters.filter(|voter| usize::try_from(voter.node.get()) == Ok(id));
                let own: Vec<_> = own.filter_map(|voter| voter.directory).collect();
                if matches!(own[..], [only] if only.to_string() == directory) {
                    break;
                }
                pause().await;
            }
        };
        in_time(&format!("node {id} votes with {directory}"), votes).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_disk_is_found_again_and_serves_once_its_successor_is_gone() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let id = cluster.controller(1).await;
    cluster.kill(id);
    cluster.move_aside(id, "lost");
    until_failed_over(&cluster, &load, id).await;
    cluster.restart(id);
    cluster.until_votes(id).await;
    load.until_all_partitions_advance().await;

    let lost = cluster.data_dir(id).with_extension("lost");
    let (second, _elsewhere) = cluster.start_duplicate(id, &lost);
    let refusal = second.wait_for_line("give one a different node.id");
    for directory in [&cluster.data_dir(id), &lost] {
        assert!(refusal.contains(&directory_id(directory)), "{refusal}");
    }
    load.until_all_partitions_advance().await;
    second.kill();

    let successor = cluster.take(id);
    assert_eq!(successor.terminate(), Some(0));
    cluster.move_aside(id, "successor");
    cluster.put_back(id, "lost");
    cluster.restart(id);
    cluster.until_votes(id).await;
    cluster.assert_healthy();
    // With another node down, the quorum needs this node's vote, and writes need its replicas.
    let [gone, _] = cluster.others(id);
    cluster.kill(gone);
    until_failed_over(&cluster, &load, gone).await;
    cluster.restart(gone);
    load.finish(&cluster).await;
    // The node with the old directory knows no quorum leader until it has asked to join (`no_leader`). The node may
    // also ask to join too early, when its replacement is still registered (`duplicate_node`).
    let allowed = &["broker_fenced", "no_leader", "duplicate_node"];
    cluster.assert_events(&[], allowed).await;
}

const KEPT: &str = "kept";

/// The last record was acknowledged, and is only on the replacement disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_found_again_does_not_lead_with_its_stale_log() {
    let mut cluster = Cluster::start_with(SMALL);
    let client = cluster.client(1).await;
    client.create_topic(&on_two_nodes(KEPT)).await.unwrap();
    let place = (KEPT.to_owned(), 0);
    let leader = |reported: &MetadataView| usize::try_from(reported.partitions[&place].leader).ok();
    let whole = |reported: &MetadataView| reported.in_sync(2);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &[KEPT], whole)
        .await;
    let id = leader(&reported).unwrap();
    let mut replicas = reported.partitions[&place].replicas.iter();
    let other = replicas.find_map(|node| usize::try_from(*node).ok().filter(|node| *node != id));
    let other = other.unwrap();
    write(&cluster, id, KEPT, b"on both").await;

    cluster.kill(id);
    cluster.move_aside(id, "lost");
    cluster.restart(id);
    cluster.until_votes(id).await;
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[KEPT], whole)
        .await;
    cluster.kill(other);
    let leads_alone = |reported: &MetadataView| reported.in_sync(1) && leader(reported) == Some(id);
    let others = cluster.others(other);
    cluster
        .until_metadata_agrees(&others, &[KEPT], leads_alone)
        .await;
    write(&cluster, id, KEPT, b"on the successor alone").await;

    cluster.kill(id);
    cluster.restart(other);
    let is_offline = |reported: &MetadataView| leader(reported).is_none();
    let left = cluster.others(id);
    cluster
        .until_metadata_agrees(&left, &[KEPT], is_offline)
        .await;
    cluster.move_aside(id, "successor");
    cluster.put_back(id, "lost");
    // The check needs no wait: if the controller wrongly considered this replica complete, it would elect the replica
    // as soon as the node rejoins.
    cluster.restart(id);
    let reported = cluster.metadata_view(id, &[KEPT]).await;
    assert!(is_offline(&reported), "{reported:?}");
}
