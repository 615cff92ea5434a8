//! Tests a cluster in which several volumes are full. The nodes use the default settings for volumes of that size.

use chronik_protocol::Codec;
use chronik_testkit::finding_texts;
use chronik_types::{ErrorCode, TransactionVersion};

use super::super::status::{json, status};
use super::super::{Cluster, MetadataView, in_time, pause};
use crate::filesystem::{Filesystem, MIB};
use crate::small_volumes::keyed_batch;
use crate::transactions::{Topic, producer, until_state};
use crate::wire::{batch, create_topic, produce, read_all};

/// These settings only shorten the tests.
const SETTINGS: &str = "transaction.state.log.num.partitions = 1\nlog.cleaner.backoff.ms = 100\n";

/// Starts a cluster whose nodes each have a volume of 256 MiB. The volumes must outlive the cluster.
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

/// Fills a node's volume until 12 MiB are free, which is just below the node's disk reserve. Then waits until the node
/// has noticed.
async fn fill(cluster: &Cluster, disks: &[Filesystem], id: usize) {
    disks[id - 1].fill_but(12 * MIB);
    // Every DeleteRecords request makes the node check its free disk space.
    let request = crate::wire::delete_request(&[], 0);
    cluster.connect(id).await.call(&request, 2).await.unwrap();
    cluster.until_logged(id, "event=\"disk_full\"").await;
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

    // One follower has left the ISR because its disk is full. When the other follower is killed, the follower with the
    // full disk must rejoin the ISR.
    let is_minimal = |reported: &MetadataView| reported.in_sync(2);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["second"], is_minimal)
        .await;
    let partition = reported.partitions.values().next().unwrap();
    let follower = partition.isr.iter().find(|id| **id != partition.leader);
    cluster.kill(usize::try_from(*follower.unwrap()).unwrap());
    let (topic, writer) = &mut open[1];
    writer.commit().await.unwrap();
    until_state(&client, "second", "CompleteCommit").await;
    topic.assert_committed(&["value"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_followers_commit_accepted_records_and_the_leader_then_refuses_more() {
    let Some((disks, cluster)) = start("full followers") else {
        return;
    };
    create_topic(&cluster.connect(1).await, "t", &[]).await;
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["t"], whole)
        .await;
    let leader = usize::try_from(reported.partitions.values().next().unwrap().leader).unwrap();
    // The followers notice that their disks are full only when the next batch arrives.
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

/// The ISR needs only one of the two followers, but the tombstones must free space on the other follower too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tombstones_free_the_volumes_of_both_full_followers() {
    let Some((disks, cluster)) = start("tombstones for full followers") else {
        return;
    };
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        // Delays compaction, because the cleaner's new segments would change the free space while the volumes are being
        // filled.
        ("min.compaction.lag.ms", "1000000000"),
    ];
    create_topic(&cluster.connect(1).await, "t", &configs).await;
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["t"], whole)
        .await;
    let leader = usize::try_from(reported.partitions.values().next().unwrap().leader).unwrap();
    let connection = cluster.connect(leader).await;
    let value = vec![b'.'; 1_000_000];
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
    let is_minimal = |reported: &MetadataView| reported.in_sync(2);
    cluster
        .until_metadata_agrees(&[leader], &["t"], is_minimal)
        .await;
    let compact = "topic alter t --config min.compaction.lag.ms=0 --yes";
    cluster.node(leader).run(compact, "");

    for key in 0..24 {
        assert_eq!(write(key, None).await, 0);
    }
    // Keep writing tombstones, because each write rolls the segment that holds the previous tombstones.
    let until_freed = async {
        while !whole(&cluster.metadata_view(leader, &["t"]).await) {
            write(-1, None).await;
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    in_time("free space on both followers", until_freed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuilds_run_in_turn_and_one_that_does_not_fit_is_reported_with_advice() {
    const TOPICS: [&str; 4] = ["a", "b", "c", "d"];
    let Some(disk) = Filesystem::tmpfs("rebuilds", 128 * MIB) else {
        return;
    };
    let mut cluster = Cluster::with(SETTINGS);
    cluster.put_on(&disk, 3);
    cluster.start_all();
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "2097152"),
        ("min.compaction.lag.ms", "1000000000"),
    ];
    let whole = |told: &MetadataView| told.in_sync(3);
    let value = vec![b'.'; 1_000_000];
    for topic in TOPICS {
        create_topic(&cluster.connect(1).await, topic, &configs).await;
        let told = cluster
            .until_metadata_agrees(&[1, 2, 3], &[topic], whole)
            .await;
        let leader = usize::try_from(told.partitions.values().next().unwrap().leader).unwrap();
        let connection = cluster.connect(leader).await;
        for key in 0..20 {
            let written = produce(&connection, topic, keyed_batch(key, Some(&value))).await;
            assert_eq!(written.unwrap().0, 0);
        }
    }
    cluster.kill(3);
    cluster
        .until_metadata_agrees(&[1, 2], &TOPICS, |told: &MetadataView| told.in_sync(2))
        .await;
    for topic in TOPICS {
        cluster.node(1).run(
            &format!("topic alter {topic} --config min.compaction.lag.ms=0 --yes"),
            "",
        );
    }
    let until_all = async |name: &str, is_right: fn(f64) -> bool| {
        while !is_right(cluster.node(1).metric(name) + cluster.node(2).metric(name)) {
            pause().await;
        }
    };
    in_time(
        "compaction",
        until_all("chronik_cleaner_compactions_total", |count| count >= 8.0),
    )
    .await;
    in_time(
        "held removal offsets",
        until_all("chronik_partitions_removal_held", |count| count == 4.0),
    )
    .await;
    cluster
        .node(1)
        .run("config set --cluster chronik.replica.absence.max.ms=1", "");
    in_time(
        "the end of the wait",
        until_all("chronik_partitions_removal_held", |count| count == 0.0),
    )
    .await;

    disk.fill_but(20 * MIB);
    cluster.restart(3);
    cluster.until_logged(3, "rebuild_lacks_space").await;
    let problems =
        || finding_texts(&json(&status(&cluster.address(1), &["--json"])), "problem").to_string();
    let reported = problems();
    assert!(
        reported.contains("node 3 cannot rebuild a replica") && reported.contains("-stale"),
        "{reported}"
    );

    let entries = std::fs::read_dir(cluster.data_dir(3)).unwrap();
    let mut paths = entries.map(|entry| entry.unwrap().path());
    let old_log = paths.find(|path| path.to_string_lossy().ends_with("-stale"));
    std::fs::remove_dir_all(old_log.unwrap()).unwrap();
    cluster.until_logged(3, "replica_rebuilt").await;
    assert_eq!(cluster.node(3).metric("chronik_replicas_rebuilding"), 3.0);

    // After this call, the disk has space to rebuild one replica but not all three at once, so the rebuilds must run in
    // turn.
    disk.free();
    cluster
        .until_metadata_agrees(&[1, 2, 3], &TOPICS, whole)
        .await;
    assert!(!problems().contains("rebuild"));
    assert!(!cluster.has_logged(3, "disk_full"));
}
