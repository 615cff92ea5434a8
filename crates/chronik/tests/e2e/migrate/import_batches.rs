//! Tests ImportBatches at the protocol level. Also tests logs that only this API can create: logs with long offset
//! gaps, and logs that are compacted in a way that the test chooses.

use bytes::Bytes;
use chronik_client::{ConfigChange, Connection, IfMissing};
use chronik_controller::topic_import::{PROMOTED, SOURCE};
use chronik_protocol::generated::ImportBatchesRequest;
use chronik_protocol::generated::import_batches_request::ImportedPartition;
use chronik_protocol::{BatchBuilder, ProducerStamp, empty_batch};
use chronik_testkit::{Addresses, Cluster};
use chronik_types::{ErrorCode, TopicId};

use super::*;

/// The only partition of an importing topic.
struct Importing {
    connection: Connection,
    id: TopicId,
}

impl Importing {
    async fn create(node: &Node, name: &str, policy: &str) -> Self {
        let connection = Connection::connect(&node.kafka).await.unwrap();
        let configs = [(SOURCE, "x"), ("cleanup.policy", policy)];
        wire::create_topic(&connection, name, &configs).await;
        Self::open(node, name).await
    }

    async fn open(node: &Node, name: &str) -> Self {
        let topic = connect(node).await.topic(name, IfMissing::Fail).await;
        Self {
            connection: Connection::connect(&node.kafka).await.unwrap(),
            id: topic.unwrap().id.unwrap(),
        }
    }

    /// Imports batches; returns the log's start and end offsets, or the error.
    async fn import(&self, end: i64, start: i64, batches: &[Bytes]) -> Result<(i64, i64), String> {
        let request = ImportBatchesRequest {
            timeout_ms: 30_000,
            partitions: vec![ImportedPartition {
                topic_id: self.id.get(),
                partition_index: 0,
                expected_end_offset: end,
                log_start_offset: start,
                records: Some(batches.concat().into()),
            }],
        };
        let result = &self.connection.call(&request, 0).await.unwrap().results[0];
        match ErrorCode::from_code(result.error_code).unwrap() {
            ErrorCode::None => Ok((result.log_start_offset, result.log_end_offset)),
            code => Err(format!("{code} {:?}", result.error_message)),
        }
    }
}

fn record(offset: i64, key: &str, value: Option<&str>) -> Bytes {
    build(
        BatchBuilder::new(Codec::None).base_offset(offset),
        key,
        value,
    )
}

fn build(mut builder: BatchBuilder, key: &str, value: Option<&str>) -> Bytes {
    let key = Some(key.as_bytes());
    let value = value.map(str::as_bytes);
    builder.push(wire::recent(), key, value, &[]).unwrap();
    builder.build().unwrap()
}

/// Returns a batch with `bytes` written at a position, and with a matching CRC.
fn altered(batch: &Bytes, at: usize, bytes: &[u8]) -> Bytes {
    let mut batch = batch.to_vec();
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    let crc = crc_fast::crc32_iscsi(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

#[tokio::test]
async fn malformed_batches_are_refused_and_nothing_of_their_request_is_stored() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let topic = Importing::create(&node, "t", "delete").await;
    let good = record(0, "k", Some("v"));
    let next = record(1, "k", Some("v"));
    let mut flipped = next.to_vec();
    *flipped.last_mut().unwrap() ^= 1;
    let builder = |codec| BatchBuilder::new(codec).base_offset(1);
    let producer = ProducerStamp {
        producer_id: 1,
        producer_epoch: 0,
        base_sequence: -1,
    };
    let control = builder(Codec::None).producer(producer).transactional();
    let gzip = build(builder(Codec::Gzip), "k", Some("v"));
    for (bad, reason) in [
        (flipped.into(), "CRC"),
        (next.slice(..next.len() - 1), "incomplete"),
        (good.clone(), "begins before"),
        (record(i64::MAX, "k", None), "out of range"),
        (altered(&next, 16, &[1]), "old magic"),
        (altered(&next, 57, &[0, 0, 0, 2]), "record count"),
        (altered(&next, 57, &[255; 4]), "record count"),
        (altered(&next, 57, &[0; 4]), "trailing bytes"),
        (altered(&next, 64, &[8]), "offset delta"),
        (altered(&next, 22, &[7]), "codec"),
        (altered(&gzip, 61, &[0; 8]), "gzip"),
        (altered(&next, 22, &[0x10]), "no producer id"),
        (build(control.control(), "k", None), "no transaction marker"),
    ] {
        let refused = topic.import(0, 0, &[good.clone(), bad]).await.unwrap_err();
        let is_named = refused.contains("INVALID_RECORD") && refused.contains(reason);
        assert!(is_named, "{reason}: {refused}");
    }
    assert_eq!(topic.import(-1, -1, &[]).await, Ok((0, 0)));
    let batches = [good, gzip];
    assert_eq!(topic.import(0, 0, &batches).await, Ok((0, 2)));
    let repeated = topic.import(0, 0, &batches).await.unwrap_err();
    assert!(
        repeated.contains("ends at offset 2, not at 0"),
        "{repeated}"
    );

    node.run("topic create ordinary", "");
    let ordinary = Importing::open(&node, "ordinary").await;
    let refused = ordinary.import(0, 0, &batches).await.unwrap_err();
    assert!(refused.contains("POLICY_VIOLATION"), "{refused}");
}

#[tokio::test]
async fn the_densest_request_fits_its_memory() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let topic = Importing::create(&node, "t", "delete").await;
    let probe = ImportedPartition {
        topic_id: topic.id.get(),
        ..ImportedPartition::default()
    };
    let request = ImportBatchesRequest {
        timeout_ms: 30_000,
        partitions: vec![probe; 20_000],
    };
    let results = topic.connection.call(&request, 0).await.unwrap().results;
    let served = results.iter().filter(|result| result.log_end_offset == 0);
    assert_eq!(served.count(), 20_000);
}

#[tokio::test]
async fn a_promotion_aborts_the_transaction_that_a_running_copy_has_left_open() {
    let pair = Pair::new();
    pair.fill("orders", "a\n");
    pair.succeeds("copy orders --once");
    let producer = ProducerStamp {
        producer_id: 0,
        producer_epoch: 0,
        base_sequence: 0,
    };
    let late = BatchBuilder::new(Codec::None)
        .base_offset(1)
        .producer(producer);
    let copy = Importing::open(&pair.target, "orders").await;
    let imported = copy
        .import(1, 0, &[build(late.transactional(), "k", Some("late"))])
        .await;
    assert_eq!(imported, Ok((0, 2)));
    // Simulate a promotion that was killed right after it changed the topic's settings.
    let client = connect(&pair.target).await;
    let configs = client.describe_topic_configs("orders").await.unwrap();
    let source = configs
        .into_iter()
        .find(|config| config.name == SOURCE)
        .unwrap();
    let switch = [
        ConfigChange::Delete(SOURCE.to_owned()),
        ConfigChange::Set(
            PROMOTED.to_owned(),
            format!("1;1;{}", source.value.unwrap()),
        ),
    ];
    client.alter_topic_configs("orders", &switch).await.unwrap();
    pair.succeeds("promote orders");
    pair.target.run("produce orders", "b\n");
    assert_eq!(read(&pair.target, "orders"), "0=a 3=b");
}

#[tokio::test]
async fn gaps_beyond_a_segments_index_reach_the_followers_and_survive_a_kill() {
    const FAR: i64 = 5_000_000_000;
    let dirs = [(); 3].map(|()| data_dir());
    let source = Node::start(dirs[0].path());
    let topic = Importing::create(&source, "t", "delete").await;
    let imported = topic.import(0, FAR, &[empty_batch(FAR - 1)]).await;
    assert_eq!(imported, Ok((FAR, FAR)));
    let addresses = Addresses::loopback(1).unwrap();
    let mut cluster = Cluster::of_voters(addresses, Path::new(BINARY), dirs[1].path());
    cluster.start_all().unwrap();
    cluster.wait_healthy(Path::new(BINARY), DEADLINE).unwrap();
    let bootstrap = cluster.bootstrap();
    let migrate = |words| {
        let addresses = ["--from", &source.kafka, "-b", &bootstrap, "--json"];
        Running::start(dirs[2].path(), words, &addresses).wait()
    };
    migrate("migrate copy t --once").json(0);
    let batches = [2 * FAR, 3 * FAR, 3 * FAR + 2].map(|at| record(at, "k", Some("v")));
    assert_eq!(
        topic.import(FAR, FAR, &batches).await,
        Ok((FAR, 3 * FAR + 3))
    );
    migrate("migrate copy t --once").json(0);
    // Each node is killed once, so every node is the leader at some point and every node recovers from its journal.
    for id in 1..=3 {
        cluster.take(id).unwrap().kill().unwrap();
        let verified = migrate("migrate verify t").json(0);
        let expected = json!({ "topic": "t", "records": 3, "lag": 0, "difference": null });
        assert_eq!(verified["topics"], json!([expected]));
        cluster.start(id).unwrap();
        cluster.wait_healthy(Path::new(BINARY), DEADLINE).unwrap();
    }
}

#[tokio::test]
async fn compacted_topics_are_compared_by_last_values_and_a_missed_tombstone_stops_a_promotion() {
    let pair = Pair::new();
    let original = Importing::create(&pair.source, "t", "compact").await;
    pair.succeeds("copy t --once");
    let copy = Importing::open(&pair.target, "t").await;
    let log = [
        record(0, "replaced", Some("1")),
        record(1, "deleted", Some("1")),
        record(2, "replaced", Some("2")),
        record(3, "deleted", None),
        record(4, "kept", Some("1")),
        record(5, "missed", Some("1")),
        record(7, "last", Some("1")),
    ];
    // The source is fully compacted, and the target is not compacted at all.
    let compacted = [2, 4].map(|at| log[at].clone());
    original.import(0, 0, &compacted).await.unwrap();
    copy.import(0, 0, &log[..5]).await.unwrap();
    let verified = pair.run("verify t --json").json(0);
    assert_eq!(verified["topics"][0]["records"], 2);

    // The tombstone at offset 6 was written and compacted away while no copy was running.
    copy.import(5, 0, &log[5..6]).await.unwrap();
    original.import(5, 0, &log[6..]).await.unwrap();
    let reason = "t-0 at offset 5: the key \"missed\" is deleted at the source";
    pair.fails("promote t --idle 0", reason);
    pair.fails("verify t", reason);
    pair.target.run("topic delete t", "");
    pair.succeeds("promote t --idle 0");
    assert_eq!(read(&pair.target, "t"), "2=2 4=1 7=1");
}
