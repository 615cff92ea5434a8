//! All machines lose power at once, so every node loses its unsynced writes.

use chronik_protocol::Codec;
use rustix::process::Signal;

use super::super::deletions::create;
use super::super::load::Load;
use super::super::moving::{TOPIC, reassign};
use super::super::{Cluster, MetadataView};
use super::SMALL;
use crate::filesystem::Filesystem;
use crate::wire;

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
        // Copying the disks takes time, so the nodes are paused first and acknowledge nothing meanwhile.
        for id in 1..=3 {
            cluster.node(id).signal(Signal::STOP);
        }
        for id in 1..=3 {
            cluster.node(id).until_paused();
        }
        disks.iter().for_each(Filesystem::copy);
        for id in 1..=3 {
            cluster.kill(id);
        }
        disks.iter().for_each(Filesystem::restore_copy);
        cluster.start_all();
        load.until_all_partitions_advance().await;
    }
    load.finish(&cluster).await;
    // An offset commit can arrive while the first node to start is alone in the ISR.
    let allowed = &["broker_fenced", "group_append_failed"];
    cluster.assert_events(&[], allowed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_memory_partition_survives_a_power_cut_right_after_its_move() {
    const RECORDS: usize = 20;
    let Some(disk) = Filesystem::with_power("a power cut after a move") else {
        return;
    };
    let mut cluster = Cluster::with(&format!("{SMALL}chronik.durability = \"quorum-memory\"\n"));
    cluster.put_on(&disk, 3);
    cluster.start_all();
    let old_leader = cluster.connect(1).await;
    create(&old_leader, TOPIC, [[1, 2], [2, 1]]).await;
    let whole = |reported: &MetadataView| reported.in_sync(2);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], whole)
        .await;
    for _ in 0..RECORDS {
        let written = wire::produce(&old_leader, TOPIC, wire::batch(Codec::None, b"old")).await;
        assert_eq!(written.map(|(code, _)| code), Some(0));
    }
    reassign(&old_leader, &[Some(vec![3])]).await;
    cluster.until_logged(1, "event=\"replica_deleted\"").await;

    cluster.node(3).signal(Signal::STOP);
    cluster.node(3).until_paused();
    disk.copy();
    cluster.kill(3);
    disk.restore_copy();
    cluster.restart(3);
    let is_led = |reported: &MetadataView| reported.partitions[&(TOPIC.to_owned(), 0)].leader == 3;
    cluster.until_metadata_agrees(&[3], &[TOPIC], is_led).await;
    let kept = wire::read_all(&cluster.connect(3).await, TOPIC).await;
    assert_eq!(kept.len(), RECORDS);
}
