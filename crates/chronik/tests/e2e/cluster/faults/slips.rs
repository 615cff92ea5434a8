//! One slip or fault in a cluster with default settings costs no record (I1, I25).

use std::time::{Duration, SystemTime};

use chronik_protocol::Codec;
use serde_json::Value;

use super::super::status::{json, status};
use super::super::{Cluster, MetadataView, in_time, pause};
use super::{SMALL, short_sessions};
use crate::kcat;
use crate::wire::{batch, produce_request};

async fn until_in_sync(cluster: &Cluster, topic: &str, replicas: usize) -> usize {
    let is_whole = |reported: &MetadataView| reported.in_sync(replicas);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &[topic], is_whole)
        .await;
    usize::try_from(reported.partitions.values().next().unwrap().leader).unwrap()
}

async fn until_status_says(cluster: &Cluster, text: &str) {
    let says = async {
        while !json(&status(&cluster.kafka.join(","), &["--json"]))
            .to_string()
            .contains(text)
        {
            pause().await;
        }
    };
    in_time(text, says).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acks_1_waits_for_every_in_sync_replica_but_not_for_min_insync_replicas() {
    let mut cluster = Cluster::start_with(SMALL);
    for (name, config) in [
        ("all", "min.insync.replicas=3"),
        ("memory", "chronik.durability=quorum-memory"),
    ] {
        cluster.node(1).run(
            &format!("topic create {name} --partitions 1 -c {config}"),
            "",
        );
    }
    let write = async |cluster: &Cluster, topic: &str, leader: usize, timeout_ms: i32| {
        let mut request = produce_request(topic, 0, batch(Codec::None, b"value"));
        (request.acks, request.timeout_ms) = (1, timeout_ms);
        let response = cluster
            .connect(leader)
            .await
            .call(&request, 9)
            .await
            .unwrap();
        response.responses[0].partition_responses[0].error_code
    };
    let leader = until_in_sync(&cluster, "all", 3).await;
    let memory_leader = until_in_sync(&cluster, "memory", 3).await;
    let follower = (1..=3)
        .find(|id| ![leader, memory_leader].contains(id))
        .unwrap();
    cluster.node(follower).pause().unwrap();
    assert_eq!(write(&cluster, "memory", memory_leader, 500).await, 0);
    assert_eq!(
        write(&cluster, "all", leader, 500).await,
        7,
        "REQUEST_TIMED_OUT"
    );
    cluster.kill(follower);
    let is_shrunk =
        |reported: &MetadataView| reported.partitions.values().all(|p| p.isr.len() == 2);
    cluster
        .until_metadata_agrees(&cluster.others(follower), &["all"], is_shrunk)
        .await;
    assert_eq!(write(&cluster, "all", leader, 30_000).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_shorter_retention_than_the_others_deletes_nothing() {
    if !kcat::is_installed("different retention") {
        return;
    }
    let mut cluster = Cluster::with(&format!("{SMALL}log.retention.check.interval.ms = 50\n"));
    for id in 1..=3 {
        cluster
            .nodes
            .launcher_mut(id)
            .setting("log.retention.ms", if id == 3 { "1" } else { "-1" });
    }
    cluster.start_all();
    until_status_says(&cluster, "log.retention.ms of node 3 is not used").await;
    cluster.node(1).run("topic create kept --partitions 3", "");
    cluster.node(1).run(
        "topic create by-size --partitions 3 -c retention.bytes=0",
        "",
    );
    for topic in ["kept", "by-size"] {
        kcat::produce(&cluster.address(1), topic, 0..900, 100);
    }
    // The records of `kept` are older, so they would have been deleted by now.
    cluster
        .until_logged(3, "event=\"retention\" topic=by-size")
        .await;
    kcat::assert_holds(&cluster.address(1), "kept", 0..900);

    cluster.node(1).run(
        "config set --cluster log.retention.ms=1 chronik.trash.ms=0 --yes",
        "",
    );
    cluster
        .until_logged(1, "event=\"retention\" topic=kept")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_replica_keeps_the_arrival_of_its_records() {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut cluster = Cluster::start_with(SMALL);
    cluster
        .node(1)
        .run("topic create old --partitions 1 --replication-factor 1", "");
    let from = until_in_sync(&cluster, "old", 1).await;
    cluster.node(1).run(
        "produce old --json",
        "{\"value\": \"a\", \"timestamp\": 1000}\n",
    );
    assert_eq!(cluster.take(from).terminate(), Some(0));
    let segment =
        |cluster: &Cluster, id| cluster.data_dir(id).join("old-0/00000000000000000000.log");
    let arrived = SystemTime::now() - 3 * DAY;
    std::fs::File::open(segment(&cluster, from))
        .unwrap()
        .set_modified(arrived)
        .unwrap();
    cluster.restart(from);
    until_in_sync(&cluster, "old", 1).await;

    let [to, _] = cluster.others(from);
    cluster
        .node(to)
        .run(&format!("cluster reassign old --replicas {to} --wait"), "");
    let stored = segment(&cluster, to)
        .metadata()
        .unwrap()
        .modified()
        .unwrap();
    assert!(arrived.duration_since(stored).unwrap() <= Duration::from_secs(1));
    let described: Value =
        serde_json::from_str(&cluster.node(to).run("topic describe old --json", "")).unwrap();
    let due_ms = described[0]["partitions"][0]["next_deletion"]["due_ms"].as_u64();
    let due = SystemTime::UNIX_EPOCH
        + Duration::from_millis(due_ms.unwrap_or_else(|| panic!("{described}")));
    assert_eq!(due, stored + 7 * DAY);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_waits_for_the_volume_with_its_only_replica() {
    let mut cluster = Cluster::start_with(&short_sessions());
    cluster.node(1).run(
        "topic create sole --partitions 1 --replication-factor 1",
        "",
    );
    let holder = until_in_sync(&cluster, "sole", 1).await;
    let [other, _] = cluster.others(holder);
    cluster.node(other).run("produce sole", "first\n");
    let directory = cluster.data_dir(holder);
    let volume = directory.with_extension("volume");
    let advice = format!("recreate-partitions --lost-nodes {holder}");

    cluster.kill(holder);
    std::fs::rename(&directory, &volume).unwrap();
    cluster.restart(holder);
    until_status_says(&cluster, "started without the data directory").await;
    until_status_says(&cluster, &advice).await;
    cluster.kill(holder);
    cluster.empty(holder);
    std::fs::rename(&volume, &directory).unwrap();
    cluster.restart(holder);
    cluster.node(other).run("produce sole", "second\n");
    assert_eq!(
        cluster.node(other).run("consume sole --from-beginning", ""),
        "first\nsecond\n"
    );

    cluster.kill(holder);
    cluster.empty(holder);
    cluster.restart(holder);
    until_status_says(&cluster, "started without the data directory").await;
    cluster
        .node(other)
        .run(&format!("cluster {advice} --yes"), "");
    cluster.node(other).run("produce sole", "anew\n");
    assert_eq!(
        cluster.node(other).run("consume sole --from-beginning", ""),
        "anew\n"
    );
}
