//! Lost disks: nodes that restart with empty data directories.

use chronik_protocol::Codec;
use rustix::process::Signal;

use super::super::load::Load;
use super::super::{Cluster, MetadataView};
use super::{SMALL, short_sessions, until_failed_over};
use crate::wire::{batch, create_topic, produce};

impl Cluster {
    /// Deletes the data directory of a stopped node.
    pub(super) fn empty(&self, id: usize) {
        std::fs::remove_dir_all(self.data_dir(id)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_disk_is_filled_again() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let emptied = cluster.controller(1).await;
    cluster.kill(emptied);
    cluster.empty(emptied);
    until_failed_over(&cluster, &load, emptied).await;
    let new_controller = cluster.controller(cluster.others(emptied)[0]).await;
    cluster.restart(emptied);
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[
        ("broker_fenced", &[new_controller]),
        ("member_added", &[new_controller]),
        ("voters_changed", &[new_controller]),
    ];
    cluster.assert_events(events, &[]).await;
}

/// The record is the first write to the new journal, and is larger than the journal's first file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_disk_replicates_a_large_record() {
    let mut cluster = Cluster::start();
    let limit = [("max.message.bytes", "50000000")];
    create_topic(&cluster.connect(1).await, "large", &limit).await;
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["large"], whole)
        .await;
    let leader = reported.partitions.values().next().unwrap().leader;
    let leader = usize::try_from(leader).unwrap();
    let large = batch(Codec::None, &vec![b'.'; 20_000_000]);
    let written = produce(&cluster.connect(leader).await, "large", large).await;
    assert_eq!(written, Some((0, 0)));
    let [emptied, other] = cluster.others(leader);
    cluster.kill(emptied);
    cluster.empty(emptied);
    let without = |reported: &MetadataView| !reported.in_sync(3);
    cluster
        .until_metadata_agrees(&[leader, other], &["large"], without)
        .await;
    cluster.restart(emptied);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["large"], whole)
        .await;
}

/// Neither the emptied node nor the lagging node may lead, because only the third node has all records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_is_emptied_while_another_node_lags() {
    let mut cluster = Cluster::start_with(&short_sessions());
    let load = Load::start(&cluster).await;
    let emptied = cluster.controller(1).await;
    let [lagging, whole] = cluster.others(emptied);
    cluster.node(lagging).pause().unwrap();
    until_failed_over(&cluster, &load, lagging).await;
    load.progress(200).await;
    cluster.kill(emptied);
    cluster.empty(emptied);
    cluster.launch(emptied);
    cluster.node(lagging).signal(Signal::CONT);
    cluster.until_ready(emptied);
    // The lagging node can be the new controller too, because the kernel buffered the metadata entries that were sent
    // to it while it was paused.
    let new_controller = cluster.controller(whole).await;
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[
        ("broker_fenced", &[emptied, new_controller]),
        ("was_fenced", &[lagging]),
        ("member_added", &[new_controller]),
        ("voters_changed", &[new_controller]),
    ];
    // Two more events are allowed. An offset commit can fail while the intact node is alone in the ISR. Topic
    // auto-creation can fail if a client asks the emptied node for a topic too early, when that node has no metadata
    // and there is no controller.
    let allowed = &["no_leader", "group_append_failed", "auto_create_failed"];
    cluster.assert_events(events, allowed).await;
}
