//! Disks that are lost: nodes that come back with empty directories.

use rustix::process::Signal;

use super::super::Cluster;
use super::super::load::Load;
use super::{SMALL, impatient, replaced};

impl Cluster {
    /// Takes away what a node that does not run has stored.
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
    replaced(&cluster, &load, emptied).await;
    let heir = cluster.controller(cluster.others(emptied)[0]).await;
    cluster.restart(emptied);
    load.finish(&cluster).await;
    let told: &[(&str, &[usize])] = &[
        ("broker_fenced", &[heir]),
        ("member_added", &[heir]),
        ("voters_changed", &[heir]),
    ];
    cluster.assert_told(told, &[]).await;
}

/// Neither the empty directory nor the old one may lead: the third has everything.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_is_emptied_while_another_node_lags() {
    let mut cluster = Cluster::start_with(&impatient());
    let load = Load::start(&cluster).await;
    let emptied = cluster.controller(1).await;
    let [lagging, whole] = cluster.others(emptied);
    cluster.node(lagging).signal(Signal::STOP);
    replaced(&cluster, &load, lagging).await;
    load.progress(200).await;
    cluster.kill(emptied);
    cluster.empty(emptied);
    cluster.launch(emptied);
    cluster.node(lagging).signal(Signal::CONT);
    cluster.until_ready(emptied);
    // Also the one that lagged: the kernel had kept for it what the others decided.
    let heir = cluster.controller(whole).await;
    load.finish(&cluster).await;
    let told: &[(&str, &[usize])] = &[
        ("broker_fenced", &[emptied, heir]),
        ("was_fenced", &[lagging]),
        ("member_added", &[heir]),
        ("voters_changed", &[heir]),
    ];
    // A commit may come while the whole one is in sync alone.
    let may = &["no_leader", "group_append_failed"];
    cluster.assert_told(told, may).await;
}
