//! Several volumes of a cluster are full, with default settings for their size.

use chronik_protocol::Codec;
use chronik_types::{ErrorCode, TransactionVersion};

use super::super::status::{json, status};
use super::super::{Cluster, Told, in_time, pause};
use crate::filesystem::{Filesystem, MIB};
use crate::small_volumes::keyed_batch;
use crate::transactions::{Topic, producer, until_state};
use crate::wire::{batch, create_topic, produce, read_all};

/// They only shorten the tests.
const SETTINGS: &str = "transaction.state.log.num.partitions = 1\nlog.cleaner.backoff.ms = 100\n";

/// A cluster whose nodes each have a volume of 256 MiB. The volumes must outlive it.
fn start(test: &str) -> Option<(Vec<Filesystem>, Cluster)> {
    let disks = (0..3).map(|_| Filesystem::tmpfs(test, 256 * MIB));
    let disks: Vec<_> = disks.collect::<Option<_>>()?;
    let mut cluster = Cluster::with(SETTINGS);
    for (disk, id) in disks.iter().zip(1..) {
        cluster.put_on(disk, id);
    }
    cluster.start_all();
    Some((disks, cluster))
}

/// Leaves a node 12 MiB, just below its reserve, and waits until it has noticed.
async fn fill(cluster: &Cluster, disks: &[Filesystem], id: usize) {
    disks[id - 1].fill_but(12 * MIB);
    // Every DeleteRecords request has the node check its disk.
    let request = crate::wire::delete_request(&[], 0);
    cluster.connect(id).await.call(&request, 2).await.unwrap();
    cluster.until_told(id, "event=\"disk_full\"").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_end_on_three_full_volumes_also_after_a_node_is_lost() {
    let Some((disks, mut cluster)) = start("transactions on full volumes") else {
        return;
    };
    let client = cluster.client(1).await;
    let mut open = Vec::new();
    for name in ["first", "second"] {
        let topic = Topic::create(&client, name, 1).await;
        let mut writer = producer(&client, name, TransactionVersion::V2).await;
        topic.write(&mut writer, "value").await;
        open.push((topic, writer));
    }
    for id in 1..=3 {
        fill(&cluster, &disks, id).await;
    }
    let (topic, writer) = &mut open[0];
    writer.commit().await.unwrap();
    topic.assert_committed(&["value"]).await;
    producer(&client, "first", TransactionVersion::V2).await;

    // The replica that left the ISR when its disk filled has to take the lost one's place.
    let is_minimal = |told: &Told| told.in_sync(2);
    let told = cluster
        .until_all_tell(&[1, 2, 3], &["second"], is_minimal)
        .await;
    let partition = told.partitions.values().next().unwrap();
    let follower = partition.isr.iter().find(|id| **id != partition.leader);
    cluster.kill(usize::try_from(*follower.unwrap()).unwrap());
    let (topic, writer) = &mut open[1];
    writer.commit().await.unwrap();
    until_state(&client, "second", "CompleteCommit").await;
    topic.assert_committed(&["value"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_followers_commit_what_their_leader_accepted_and_it_then_refuses_more() {
    let Some((disks, cluster)) = start("full followers") else {
        return;
    };
    create_topic(&cluster.connect(1).await, "t", &[]).await;
    let whole = |told: &Told| told.in_sync(3);
    let told = cluster.until_all_tell(&[1, 2, 3], &["t"], whole).await;
    let leader = usize::try_from(told.partitions.values().next().unwrap().leader).unwrap();
    // The followers notice it only when the next batch arrives.
    for id in cluster.others(leader) {
        disks[id - 1].fill_but(12 * MIB);
    }
    let connection = cluster.connect(leader).await;
    let mut acknowledged = 0;
    let until_refused = async {
        loop {
            match produce(&connection, "t", batch(Codec::None, b"value"))
                .await
                .unwrap()
            {
                (0, _) => acknowledged += 1,
                (code, _) => break code,
            }
            pause().await;
        }
    };
    let code = in_time("a refusal", until_refused).await;
    assert_eq!(code, ErrorCode::KafkaStorageError.code());
    assert_eq!(read_all(&connection, "t").await.len(), acknowledged);
    let status = json(&status(&cluster.address(leader), &["--json"]));
    assert_eq!(status["unhealthy_partitions"][0]["state"], "read-only");
}

/// Only one of the two followers is needed in the ISR; the other has to free its space too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tombstones_free_the_volumes_of_both_full_followers() {
    let Some((disks, cluster)) = start("tombstones for full followers") else {
        return;
    };
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    create_topic(&cluster.connect(1).await, "t", &configs).await;
    let whole = |told: &Told| told.in_sync(3);
    let told = cluster.until_all_tell(&[1, 2, 3], &["t"], whole).await;
    let leader = usize::try_from(told.partitions.values().next().unwrap().leader).unwrap();
    let (connection, value) = (cluster.connect(leader).await, vec![b'.'; 1_000_000]);
    let write = async |key, value| {
        let written = produce(&connection, "t", keyed_batch(key, value)).await;
        written.unwrap().0
    };
    for key in 0..24 {
        assert_eq!(write(key, Some(&value[..])).await, 0);
    }
    for id in cluster.others(leader) {
        fill(&cluster, &disks, id).await;
    }
    let until_refused = async {
        while write(-1, Some(&value[..1])).await != ErrorCode::KafkaStorageError.code() {
            pause().await;
        }
    };
    in_time("a refusal", until_refused).await;
    let is_minimal = |told: &Told| told.in_sync(2);
    cluster.until_all_tell(&[leader], &["t"], is_minimal).await;

    for key in 0..24 {
        assert_eq!(write(key, None).await, 0);
    }
    // Each further tombstone closes the segment of the previous ones.
    let until_freed = async {
        while !whole(&cluster.told(leader, &["t"]).await) {
            write(-1, None).await;
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    in_time("free space on both followers", until_freed).await;
}
