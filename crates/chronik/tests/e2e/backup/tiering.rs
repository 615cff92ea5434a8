//! Tiered storage on one node: eviction, reads and deletions, and a store that is damaged or replaced.
//!
//! The client test `tiering.outgrows` covers the main path, with three nodes and real clients.

use chronik_client::{Client, OffsetSpec};
use chronik_protocol::generated as m;
use chronik_types::{ErrorCode, Timestamp};

use super::*;
use crate::bench::FIRST;

pub(crate) const TIERED: &str =
    "--partitions 1 --config remote.storage.enable=true --config local.retention.ms=1";

fn described(node: &Node, topic: &str) -> Value {
    let text = node.run(&format!("topic describe {topic} --json"), "");
    serde_json::from_str::<Value>(&text).unwrap()[0]["partitions"][0].clone()
}

#[track_caller]
pub(crate) fn until_evicted(node: &Node, topic: &str) {
    until("all records leave the disk", || {
        let partition = described(node, topic);
        partition["size_bytes"] == 0 && partition["local_start_offset"] == partition["end_offset"]
    });
}

impl Site {
    /// Creates a site with the topic `orders`, whose records `a` to `c` are only in the store.
    pub(super) fn tiered() -> Self {
        let site = Self::new();
        site.source
            .run(&format!("topic create orders {TIERED}"), "");
        for line in ["a\n", "b\n", "c\n"] {
            site.source.run("produce orders", line);
        }
        until_evicted(&site.source, "orders");
        site
    }

    fn restart_with(&mut self, store: &Path) {
        self.source.signal(chronik_testkit::Signal::KILL);
        until("the node ends", || !self.source.is_alive());
        self.source = start_backed_up(&self.dir.path().join("source"), store);
    }

    /// Asserts that a fetch from offset 0 fails with a retriable error, and that the status gives the reason.
    async fn assert_unreadable(&self, reason: &str) {
        let mut request = wire::fetch_request("orders", 0, 1 << 20);
        request.max_wait_ms = 5_000;
        request.min_bytes = 1;
        let client = connect(&self.source).await;
        let connection = client.connection(&self.source.kafka).await.unwrap();
        let id = client.all_topics().await.unwrap()["orders"].id.unwrap();
        request.topics[0].topic_id = id.get();
        let response = connection.ask(&request).await.unwrap();
        let code = response.responses[0].partitions[0].error_code;
        assert_eq!(code, ErrorCode::KafkaStorageError.code());
        let (code, status) = self.source.command(&["remote", "status"]);
        assert!(code == Some(1) && status.contains(reason), "{status}");
        assert_eq!(self.source.metric("chronik_remote_failing"), 1.0);
    }
}

async fn listed(client: &Client, spec: OffsetSpec) -> Option<(i64, Option<Timestamp>)> {
    let found = client.list_offsets("orders", &[(FIRST, spec)]).await;
    found.unwrap()[&FIRST].map(|listed| (listed.offset.get(), listed.timestamp))
}

/// Sends ListOffsets with a special timestamp that [`OffsetSpec`] does not support.
async fn listed_raw(client: &Client, node: &Node, timestamp: i64) -> i64 {
    use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    let request = m::ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: "orders".into(),
            partitions: vec![ListOffsetsPartition {
                timestamp,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    let connection = client.connection(&node.kafka).await.unwrap();
    let partition = &connection.ask(&request).await.unwrap().topics[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    partition.offset
}

#[tokio::test]
async fn evicted_records_are_found_by_offset_and_time_also_after_a_restart_and_in_a_restore() {
    let mut site = Site::tiered();
    site.fill("plain", "x\n");
    site.source
        .run("topic alter plain --config local.retention.ms=1", "");
    let client = connect(&site.source).await;
    let topic = Topic::create(&client, "paid", 1).await;
    let mut producer = producer(&client, "1", TransactionVersion::V2).await;
    topic.write(&mut producer, "aborted").await;
    producer.abort().await.unwrap();
    topic.write(&mut producer, "committed").await;
    producer.commit().await.unwrap();
    let enable = "--config remote.storage.enable=true --config local.retention.bytes=0";
    site.source.run(&format!("topic alter paid {enable}"), "");
    until_evicted(&site.source, "paid");
    site.source
        .run("topic alter orders --config local.retention.ms=600000", "");
    site.source.run("produce orders", "d\n");
    site.backed_up();

    site.restart_with(&site.store.clone());
    let client = connect(&site.source).await;
    assert_eq!(listed(&client, OffsetSpec::Earliest).await, Some((0, None)));
    assert_eq!(read(&site.source, "orders"), "0=a 1=b 2=c 3=d");
    assert_eq!(read(&site.source, "paid"), "2=committed");
    let mut time = Timestamp::default();
    for offset in 0..4 {
        let (found, at) = listed(&client, OffsetSpec::At(time)).await.unwrap();
        assert_eq!(found, offset);
        time = Timestamp::from_millis(at.unwrap().as_millis() + 1);
    }
    assert_eq!(listed(&client, OffsetSpec::At(time)).await, None);
    assert_eq!(
        listed(&client, OffsetSpec::MaxTimestamp).await.unwrap().0,
        3
    );
    site.backed_up();
    for (timestamp, offset) in [(-4, 3), (-5, 3), (-6, -1)] {
        assert_eq!(listed_raw(&client, &site.source, timestamp).await, offset);
    }
    let orders = described(&site.source, "orders");
    let plain = described(&site.source, "plain");
    assert!(orders["remote_bytes"].as_u64() > orders["size_bytes"].as_u64());
    let metric = site
        .source
        .metric("chronik_topic_remote_bytes{topic=\"orders\"}");
    assert_eq!(Some(metric), orders["remote_bytes"].as_f64());
    assert!(plain["size_bytes"].as_u64() > Some(0) && plain["remote_bytes"].is_null());

    // A restore into a cluster without a store warns that the restored topic is not tiered. A restore into a cluster
    // with a store keeps the topic tiered.
    let restored = site.restore("paid");
    let warnings = restored["warnings"].to_string();
    assert!(
        warnings.contains("remote.storage.enable=true is left out"),
        "{warnings}"
    );
    site.restore_into(&site.source, "paid --as again").json(0);
    until_evicted(&site.source, "again");
    assert_eq!(
        listed(&client, OffsetSpec::MaxTimestamp).await.unwrap().0,
        3
    );
    assert_eq!(read(&site.source, "again"), "2=committed");
}

#[test]
fn trimming_retention_and_disabling_tiering_delete_evicted_records_permanently() {
    let mut site = Site::tiered();
    site.source.run("topic trim orders --offset 1", "");
    site.restart_with(&site.store.clone());
    assert_eq!(read(&site.source, "orders"), "1=b 2=c");
    site.source
        .run("topic alter orders --config retention.ms=1 --yes", "");
    until("retention deletes them", || {
        described(&site.source, "orders")["start_offset"] == 3
    });
    site.source
        .run("topic alter orders --config retention.ms=-1", "");
    site.source.run("produce orders", "d\n");
    until_evicted(&site.source, "orders");
    assert_eq!(read(&site.source, "orders"), "3=d");

    for (change, reason) in [
        (
            "remote.storage.enable=false",
            "without deleting remote data",
        ),
        (
            "cleanup.policy=compact",
            "only supports topics with cleanup.policy=delete",
        ),
        (
            "chronik.remote.backup=false",
            "needs chronik.remote.backup=true",
        ),
        ("chronik.remote.store.id=x", "Only the cluster sets"),
    ] {
        let (code, text) = site
            .source
            .command(&["topic", "alter", "orders", "--config", change]);
        assert!(code == Some(1) && text.contains(reason), "{text}");
    }
    let off = "--config remote.storage.enable=false --config remote.log.delete.on.disable=true";
    site.source
        .run(&format!("topic alter orders {off} --yes"), "");
    site.source
        .run("topic alter orders --config remote.storage.enable=true", "");
    site.source.run("produce orders", "e\n");
    until_evicted(&site.source, "orders");
    assert_eq!(read(&site.source, "orders"), "4=e");
}

/// The first read caches a chunk that spans both evicted records and records that are still in the local log.
#[tokio::test]
async fn a_topic_that_is_compacted_and_tiered_again_returns_no_removed_value() {
    let site = Site::new();
    let alter = |configs: &str| {
        let configs = configs.replace(' ', " --config ");
        site.source
            .run(&format!("topic alter orders --yes --config {configs}"), "");
    };
    let connection = chronik_client::Connection::connect(&site.source.kafka)
        .await
        .unwrap();
    let configs = [("chronik.remote.backup", "false"), ("segment.ms", "1")];
    wire::create_topic(&connection, "orders", &configs).await;
    for (key, value) in [(0, "one"), (1, "old"), (1, "new"), (2, "end")] {
        let batch = crate::small_volumes::keyed_batch(key, Some(value.as_bytes()));
        let written = wire::produce(&connection, "orders", batch).await;
        assert_eq!(written.unwrap().0, 0);
        // Each batch gets a segment of its own.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let size = described(&site.source, "orders")["size_bytes"].as_u64();
    alter(&format!(
        "chronik.remote.backup=true remote.storage.enable=true local.retention.bytes={}",
        size.unwrap() * 3 / 4
    ));
    until("the first record leaves the disk", || {
        described(&site.source, "orders")["local_start_offset"] == 1
    });
    assert_eq!(read(&site.source, "orders"), "0=one 1=old 2=new 3=end");

    alter("remote.storage.enable=false remote.log.delete.on.disable=true");
    alter("cleanup.policy=compact min.cleanable.dirty.ratio=0");
    until("compaction removes the old value", || {
        read(&site.source, "orders") == "2=new 3=end"
    });
    alter("cleanup.policy=delete");
    alter("remote.storage.enable=true local.retention.ms=1");
    until_evicted(&site.source, "orders");
    assert_eq!(read(&site.source, "orders"), "2=new 3=end");
}

#[tokio::test]
async fn a_damaged_or_replaced_store_blocks_consumers_until_it_is_repaired() {
    let mut site = Site::tiered();
    let store = site.store.clone();
    let chunk = files(&site.store, "/chunks/").remove(0);
    let intact = std::fs::read(&chunk).unwrap();
    let mut flipped = intact.clone();
    flipped[30] ^= 1;
    std::fs::write(&chunk, flipped).unwrap();
    site.assert_unreadable("is corrupt").await;
    std::fs::write(&chunk, intact).unwrap();
    assert_eq!(read(&site.source, "orders"), "0=a 1=b 2=c");

    site.restart_with(&site.dir.path().join("other"));
    site.assert_unreadable("which is not at chronik.remote.url")
        .await;
    site.source.run("produce orders", "d\n");
    site.restart_with(&store);
    assert_eq!(read(&site.source, "orders"), "0=a 1=b 2=c 3=d");
    until_evicted(&site.source, "orders");

    let partition = chunk.ancestors().nth(2).unwrap();
    let aside = site.dir.path().join("aside");
    std::fs::rename(partition, &aside).unwrap();
    site.restart_with(&store);
    site.assert_unreadable("orders-0: the store ").await;
    std::fs::rename(&aside, partition).unwrap();
    assert_eq!(read(&site.source, "orders"), "0=a 1=b 2=c 3=d");

    std::fs::remove_dir_all(partition).unwrap();
    site.restart_with(&store);
    site.source.run("produce orders", "e\n");
    until("the status gives the remedy", || {
        let status = site.source.command(&["remote", "status"]).1;
        status.contains("delete the records before offset 4")
    });
    site.source
        .run("topic trim orders --offset 4 --permanently --yes", "");
    until_evicted(&site.source, "orders");
    assert_eq!(read(&site.source, "orders"), "4=e");
}

#[tokio::test]
async fn a_fetch_that_finds_local_records_waits_for_the_evicted_ones_too() {
    let site = Site::tiered();
    site.fill("plain", "x\n");
    let client = connect(&site.source).await;
    let topics = client.all_topics().await.unwrap();
    let mut request = wire::fetch_request("plain", 0, 1 << 20);
    request
        .topics
        .extend(wire::fetch_request("orders", 0, 1 << 20).topics);
    for (requested, name) in request.topics.iter_mut().zip(["plain", "orders"]) {
        requested.topic_id = topics[name].id.unwrap().get();
    }
    let connection = client.connection(&site.source.kafka).await.unwrap();
    let began = Instant::now();
    let response = connection.ask(&request).await.unwrap();
    let has_records = |at: usize| response.responses[at].partitions[0].records != Some("".into());
    // On a busy machine, loading the evicted records may take longer than the fetch waits.
    assert!(has_records(0) && (has_records(1) || began.elapsed() >= Duration::from_millis(500)));
}

#[test]
fn a_migration_copies_and_verifies_evicted_records() {
    let site = Site::tiered();
    for (step, expected) in [("copy --once", "orders"), ("verify", "3")] {
        let line = format!("migrate {step} orders --from {} --json", site.source.kafka);
        let output = site.target.run(&line, "");
        assert!(output.contains(expected), "{output}");
    }
    assert_eq!(read(&site.target, "orders"), "0=a 1=b 2=c");
}

#[test]
fn a_filling_disk_evicts_what_the_local_retention_would_keep() {
    const NAME: &str = "a_filling_disk_evicts_what_the_local_retention_would_keep";
    let Some(disk) = filesystem::Filesystem::tmpfs(NAME, 256 << 20) else {
        return;
    };
    let dir = data_dir();
    let node = start_backed_up(&disk.data(), &dir.path().join("store"));
    node.run(
        "topic create orders --partitions 1 --config remote.storage.enable=true",
        "",
    );
    let lines = format!("{}\n", "x".repeat(20_000)).repeat(100);
    node.run("produce orders", &lines);
    node.run("remote status --wait 30s", "");
    // Wait, because the controller records the topic's store only after the first upload.
    let local_start = || described(&node, "orders")["local_start_offset"].clone();
    until("the topic is tiered", || !local_start().is_null());
    assert_eq!(local_start(), 0);
    disk.fill_but(30 << 20);
    until_evicted(&node, "orders");
    node.run("produce orders", &lines);
    assert_eq!(read(&node, "orders").split(' ').count(), 200);
}

#[test]
fn a_corrupt_chunk_is_uploaded_again_before_its_records_are_evicted() {
    let site = Site::new();
    site.fill("orders", "a\n");
    site.backed_up();
    let chunk = &files(&site.store, "/chunks/")[0];
    let mut bytes = std::fs::read(chunk).unwrap();
    bytes[65] ^= 1;
    std::fs::write(chunk, bytes).unwrap();
    site.source.run(
        "topic alter orders --config remote.storage.enable=true --config local.retention.ms=1",
        "",
    );
    until_evicted(&site.source, "orders");
    assert_eq!(read(&site.source, "orders"), "0=a");
}
