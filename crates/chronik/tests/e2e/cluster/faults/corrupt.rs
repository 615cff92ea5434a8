//! Corrupts bytes in segments. The replicas detect the damage, repair each other, and lose no records.

use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use chronik_protocol::{BatchIter, Codec};

use super::super::{Cluster, MetadataView, in_time, pause};
use super::short_sessions;
use crate::wire::{batch, create_topic, fetch_request, produce};

const NODES: [usize; 3] = [1, 2, 3];
const NO_SCRUB: &str = "chronik.scrub.bytes.per.second = 0\n";
const FAST_SCRUB: &str = "chronik.scrub.interval.ms = 100\n";
/// Byte positions within a batch.
const BASE_OFFSET: usize = 7;
const LENGTH: usize = 11;
const VALUE: usize = 100;

fn segment(cluster: &Cluster, id: usize) -> PathBuf {
    cluster.data_dir(id).join("t-0/00000000000000000000.log")
}

async fn leader(cluster: &Cluster) -> usize {
    let is_whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&NODES, &["t"], is_whole)
        .await;
    usize::try_from(reported.partitions[&("t".to_owned(), 0)].leader).unwrap()
}

/// Returns a cluster with ten batches on every replica, and the bytes of their segment.
async fn written(settings: &str) -> (Cluster, Vec<u8>) {
    let cluster = Cluster::start_with(&(short_sessions() + settings));
    create_topic(&cluster.connect(1).await, "t", &[]).await;
    let leader = leader(&cluster).await;
    let connection = cluster.connect(leader).await;
    for n in 0..10 {
        let produced = produce(&connection, "t", batch(Codec::None, &[n; 1000])).await;
        assert_eq!(produced, Some((0, i64::from(n))));
    }
    let intact = std::fs::read(segment(&cluster, leader)).unwrap();
    until_all_hold(&cluster, &intact).await;
    (cluster, intact)
}

fn flip(cluster: &Cluster, id: usize, intact: &[u8], batch: usize, byte: usize) {
    let at = BatchIter::new(intact).nth(batch).unwrap().unwrap().0 + byte;
    let file = std::fs::File::options()
        .write(true)
        .open(segment(cluster, id));
    let flipped = [intact[at] ^ 1];
    file.unwrap().write_all_at(&flipped, at as u64).unwrap();
}

async fn until_all_hold(cluster: &Cluster, intact: &[u8]) {
    let holds = |id| std::fs::read(segment(cluster, id)).is_ok_and(|bytes| bytes == intact);
    let all = async {
        while !NODES.into_iter().all(holds) {
            pause().await;
        }
    };
    in_time("every replica has the intact segment", all).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_byte_on_the_leader_does_not_block_a_new_follower() {
    let (mut cluster, intact) = written(NO_SCRUB).await;
    let damaged = leader(&cluster).await;
    let [emptied, _] = cluster.others(damaged);
    assert_eq!(cluster.take(emptied).terminate(), Some(0));
    cluster.empty(emptied);
    flip(&cluster, damaged, &intact, 4, VALUE);
    cluster.restart(emptied);
    until_all_hold(&cluster, &intact).await;
    for event in ["segment_corrupt", "segment_repaired"] {
        cluster.until_logged(damaged, event).await;
    }
    let is_handed_over = |reported: &MetadataView| {
        let leader = reported.partitions[&("t".to_owned(), 0)].leader;
        reported.in_sync(3) && usize::try_from(leader) != Ok(damaged)
    };
    cluster
        .until_metadata_agrees(&NODES, &["t"], is_handed_over)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_that_are_damaged_in_different_places_lose_nothing() {
    let (mut cluster, intact) = written(NO_SCRUB).await;
    let first = leader(&cluster).await;
    let [emptied, second] = cluster.others(first);
    assert_eq!(cluster.take(emptied).terminate(), Some(0));
    cluster.empty(emptied);
    flip(&cluster, first, &intact, 4, BASE_OFFSET);
    flip(&cluster, second, &intact, 5, LENGTH);
    cluster.restart(emptied);
    until_all_hold(&cluster, &intact).await;
    leader(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_repairs_damage_without_a_reader_and_reports_what_no_replica_has() {
    let (mut cluster, intact) = written(FAST_SCRUB).await;
    let [follower, _] = cluster.others(leader(&cluster).await);
    flip(&cluster, follower, &intact, 9, VALUE);
    cluster.until_logged(follower, "segment_repaired").await;
    until_all_hold(&cluster, &intact).await;
    let node = cluster.node(follower);
    assert_eq!(node.metric("chronik_corrupt_ranges_repaired_total"), 1.0);
    assert!(node.metric("chronik_scrub_bytes_total") > 0.0);

    // The bytes are flipped while all nodes are stopped, so that no replica repairs another in between.
    let nodes = NODES.map(|id| cluster.take(id));
    for node in &nodes {
        node.signal(chronik_testkit::Signal::TERM);
    }
    assert_eq!(nodes.map(crate::node::Node::ended), [Some(0); 3]);
    for id in NODES {
        flip(&cluster, id, &intact, 2, LENGTH);
    }
    let damaged = std::fs::read(segment(&cluster, 1)).unwrap();
    cluster.start_all();
    for id in NODES {
        cluster.until_logged(id, "no other replica has").await;
        assert_eq!(cluster.node(id).metric("chronik_corrupt_ranges"), 1.0);
    }
    let (_, status) = cluster.node(1).command(&["cluster", "status"]);
    assert!(status.contains("a corrupt segment"), "{status}");
    let served = async {
        loop {
            let connection = cluster.connect(leader(&cluster).await).await;
            let response = connection.call(&fetch_request("t", 3, 1 << 20), 11).await;
            match response.unwrap().responses[0].partitions[0].records.clone() {
                Some(records) if !records.is_empty() => break records,
                _ => pause().await,
            }
        }
    };
    let served = in_time("the records after the damage are served", served).await;
    assert_eq!(served, intact[intact.len() / 10 * 3..]);
    until_all_hold(&cluster, &damaged).await;
}
