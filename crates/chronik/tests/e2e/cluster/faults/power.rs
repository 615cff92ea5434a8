//! The power of all machines at once: what nobody had synced is gone everywhere.

use rustix::process::Signal;

use super::super::Cluster;
use super::super::load::Load;
use super::SMALL;
use crate::filesystem::Filesystem;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_power_of_all_three_is_cut_again_and_again() {
    let disks = (1..=3).map(|_| Filesystem::with_power("a power cut of a cluster"));
    let Some(disks) = disks.collect::<Option<Vec<_>>>() else {
        return;
    };
    let mut cluster = Cluster::with(SMALL);
    for (disk, id) in disks.iter().zip(1..) {
        cluster.put_on(disk, id);
    }
    cluster.start_all();
    let load = Load::start(&cluster).await;
    for _ in 0..2 {
        load.progress(300).await;
        // Copies take their time. Whoever stands still acknowledges nothing meanwhile.
        for id in 1..=3 {
            cluster.node(id).signal(Signal::STOP);
        }
        for id in 1..=3 {
            cluster.node(id).until_still();
        }
        disks.iter().for_each(Filesystem::copy);
        for id in 1..=3 {
            cluster.kill(id);
        }
        disks.iter().for_each(Filesystem::go_on_from_the_copy);
        cluster.start_all();
        load.goes_on().await;
    }
    load.finish(&cluster).await;
    // A snapshot of producers is written without haste; an older one serves as well. A commit may come
    // while the first node is in sync alone.
    let may = &[
        "broker_fenced",
        "group_append_failed",
        "producer_snapshot_damaged",
    ];
    cluster.assert_told(&[], may).await;
}
