//! Disks that have lost part of their data, on one node of three.

use std::path::PathBuf;
use std::process::Command;

use super::super::Cluster;
use super::super::load::Load;
use super::disks::{corrupt_at, journal};
use super::{SMALL, until_failed_over};
use crate::filesystem::run;

/// Checks that a node whose directory lacks acknowledged entries is rejected. The node must exit with advice, the other
/// nodes must continue, and following the advice must repair the node.
async fn assert_exits_until_its_directory_is_moved(mut cluster: Cluster, load: Load, id: usize) {
    let controller = cluster.controller(cluster.others(id)[0]).await;
    cluster.launch(id);
    let help = "Move the data directory aside and restart";
    cluster.until_logged(id, help).await;
    let node = cluster.take(id);
    assert_eq!(node.ended(), Some(3));
    until_failed_over(&cluster, &load, id).await;

    let data = cluster.data_dir(id);
    std::fs::rename(&data, data.with_extension("aside")).unwrap();
    cluster.restart(id);
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[
        ("member_lost_entries", &[controller]),
        ("member_added", &[controller]),
        ("voters_changed", &[controller]),
        ("ending", &[id]),
    ];
    cluster.assert_events(events, &["broker_fenced"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_of_a_disk_is_put_back() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let [old, _] = cluster.others(cluster.controller(1).await);
    let data = cluster.data_dir(old);
    let copy = data.with_extension("copy");
    cluster.kill(old);
    run(Command::new("cp").arg("-a").args([&data, &copy]));
    cluster.restart(old);
    load.until_all_partitions_advance().await;
    cluster.kill(old);
    cluster.empty(old);
    std::fs::rename(copy, data).unwrap();
    assert_exits_until_its_directory_is_moved(cluster, load, old).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_of_a_metadata_log_is_cut_off() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let [cut, _] = cluster.others(cluster.controller(1).await);
    cluster.kill(cut);
    let entries = std::fs::read_dir(cluster.data_dir(cut).join("metadata")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let is_log = |path: &PathBuf| path.extension().is_some_and(|of| of == "raftlog");
    let log = paths.filter(is_log).max().unwrap();
    // The file is padded with zeros after its last entry.
    let bytes = std::fs::read(&log).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    std::fs::write(log, &bytes[..end / 2]).unwrap();
    // Remove the sync mark, which records how far the log was synced, so that the node starts without noticing the
    // loss. Only the controller then knows which entries the node had.
    std::fs::remove_file(cluster.data_dir(cut).join("metadata/synced")).unwrap();
    assert_exits_until_its_directory_is_moved(cluster, load, cut).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_middle_of_a_journal_is_damaged() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    load.progress(100).await;
    let damaged = cluster.controller(1).await;
    cluster.kill(damaged);
    let (file, frames) = journal(&cluster.data_dir(damaged));
    corrupt_at(file, frames[frames.len() / 2]);
    until_failed_over(&cluster, &load, damaged).await;
    cluster.restart(damaged);
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[
        ("journal_damaged", &[damaged]),
        ("log_offline", &[damaged]),
        ("damaged_log_replaced", &[damaged]),
    ];
    cluster.assert_events(events, &["broker_fenced"]).await;
}
