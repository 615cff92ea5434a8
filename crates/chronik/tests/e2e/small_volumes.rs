//! Small volumes with default settings. Producers or another program fill the volume, and then the node crashes.

use std::time::Duration;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::{BatchBuilder, Codec, generated as m};
use chronik_types::ErrorCode;

use crate::filesystem::{Filesystem, MIB};
use crate::node::Node;
use crate::wire::{
    READ_MAX, batch, create_topic, delete_request, deleted, fetch_request, produce,
    produce_request, recent,
};

const STORAGE_ERROR: i16 = ErrorCode::KafkaStorageError.code();

fn batch_of(bytes: u64) -> Bytes {
    batch(Codec::None, &vec![b'.'; usize::try_from(bytes).unwrap()])
}

async fn connect(node: &Node) -> Connection {
    Connection::connect(&node.kafka).await.unwrap()
}

/// Produces to `t` until the node rejects a batch because the disk is full. Returns the log end offset.
async fn produce_until_full(connection: &Connection) -> i64 {
    let request = produce_request("t", 0, batch_of(1_000_000));
    let mut end = 0;
    loop {
        let response = connection.call(&request, 9).await.unwrap();
        let result = &response.responses[0].partition_responses[0];
        if result.error_code != 0 {
            assert_eq!(result.error_code, STORAGE_ERROR);
            let message = result.error_message.as_deref().unwrap();
            assert!(message.contains("disk full"), "{message}");
            return end;
        }
        end = result.base_offset + 1;
    }
}

/// Retries a write, as a producer does, until the node has freed enough space to accept it.
async fn produce_when_freed(connection: &Connection, topic: &str) {
    let retry = async {
        loop {
            match produce(connection, topic, batch_of(1_000_000)).await {
                Some((0, _)) => return,
                refused => assert_eq!(refused, Some((STORAGE_ERROR, -1))),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let taken = tokio::time::timeout(READ_MAX, retry).await;
    taken.expect("the node takes writes again");
}

/// Kills and restarts the node. Checks that `t` still ends at `end`, and that its last record can be fetched.
async fn crash(node: Node, disk: &Filesystem, end: i64, fills_disk: bool) -> (Node, Connection) {
    node.kill();
    if fills_disk {
        disk.fill_completely();
    }
    let node = Node::start(&disk.data());
    if fills_disk {
        disk.fill_completely();
    }
    let connection = connect(&node).await;
    let request = fetch_request("t", end - 1, 1 << 20);
    let response = connection.call(&request, 11).await.unwrap();
    let data = &response.responses[0].partitions[0];
    assert_eq!((data.error_code, data.high_watermark), (0, end));
    assert!(data.records.as_ref().unwrap().len() > 1_000_000);
    (node, connection)
}

async fn delete_records(connection: &Connection, below: i64) {
    let mut request = delete_request(&[("t", 0)], 30_000);
    request.topics[0].partitions[0].offset = below;
    let response = connection.call(&request, 2).await.unwrap();
    assert_eq!(deleted(&response), [(0, below)]);
}

async fn survives_being_full(disk: &Filesystem) {
    let node = Node::start(&disk.data());
    let connection = connect(&node).await;
    create_topic(&connection, "t", &[]).await;
    create_topic(&connection, "other", &[]).await;
    let end = produce_until_full(&connection).await;
    let (free, total) = disk.space();
    let reserve = total / 20;
    assert!(
        (reserve / 2..reserve * 3).contains(&free),
        "{free} of {total} bytes are free"
    );

    let (node, connection) = crash(node, disk, end, false).await;
    delete_records(&connection, end / 4).await;
    produce_when_freed(&connection, "t").await;

    let (node, connection) = crash(node, disk, end + 1, true).await;
    delete_records(&connection, end / 2).await;
    produce_when_freed(&connection, "t").await;

    let (node, connection) = crash(node, disk, end + 2, true).await;
    let (code, output) = node.command(&["topic", "delete", "t", "--yes"]);
    assert_eq!(code, Some(0), "{output}");
    produce_when_freed(&connection, "other").await;
    assert_eq!(node.terminate(), Some(0));
}

#[tokio::test]
async fn a_full_tmpfs_of_128_mib_restarts_serves_reads_and_frees_what_is_deleted() {
    if let Some(disk) = Filesystem::tmpfs("a full tmpfs", 128 * MIB) {
        survives_being_full(&disk).await;
    }
}

#[tokio::test]
async fn a_full_ext4_of_128_mib_restarts_serves_reads_and_frees_what_is_deleted() {
    if let Some(disk) = Filesystem::sized("a full ext4", 128 * MIB) {
        survives_being_full(&disk).await;
    }
}

#[tokio::test]
async fn a_record_larger_than_the_journal_is_written_if_it_fits_the_volume() {
    let Some(disk) = Filesystem::tmpfs("a large record", 128 * MIB) else {
        return;
    };
    let node = Node::start(&disk.data());
    let connection = connect(&node).await;
    create_topic(&connection, "t", &[("max.message.bytes", "67108864")]).await;
    let large = batch_of(63 * MIB);
    assert_eq!(produce(&connection, "t", large.clone()).await, Some((0, 0)));
    let refused = produce(&connection, "t", large).await;
    assert_eq!(refused, Some((STORAGE_ERROR, -1)));
    let small = produce(&connection, "t", batch_of(1_000_000)).await;
    assert_eq!(small, Some((0, 1)));
    crash(node, &disk, 2, true).await;
}

pub(crate) fn keyed_batch(key: i64, value: Option<&[u8]>) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::None);
    let pushed = builder.push(recent(), Some(&key.to_be_bytes()), value, &[]);
    pushed.unwrap();
    builder.build().unwrap()
}

/// Most records of each segment survive compaction, so the rewritten segment is nearly as large as the old one.
#[tokio::test]
async fn tombstones_and_compaction_free_a_full_volume_of_256_mib() {
    let Some(disk) = Filesystem::tmpfs("compaction on a full volume", 256 * MIB) else {
        return;
    };
    let unthrottled = ["--set", "log.cleaner.io.max.bytes.per.second=0"];
    let node = Node::start_with(&disk.data(), &unthrottled);
    let connection = connect(&node).await;
    create_topic(&connection, "t", &[]).await;
    create_topic(&connection, "other", &[]).await;
    let value = vec![b'.'; 1_000_000];
    for key in 0..48 {
        let written = produce(&connection, "t", keyed_batch(key, Some(&value))).await;
        assert_eq!(written, Some((0, key)));
    }
    // The test fills the disk with a separate file. Produced records alone would leave space free for the journal to
    // grow, and compaction could use that space.
    disk.fill_but(12 * MIB);
    let is_full =
        async |records| produce(&connection, "t", records).await == Some((STORAGE_ERROR, -1));
    while !is_full(keyed_batch(-1, Some(b""))).await {}

    node.run("topic alter t --yes --config cleanup.policy=compact", "");
    assert!(is_full(keyed_batch(-1, Some(b""))).await);
    for key in (0..48).filter(|key| key % 4 == 0 || *key >= 24) {
        let written = produce(&connection, "t", keyed_batch(key, None)).await;
        assert_eq!(written.unwrap().0, 0);
    }
    let eager = "--config segment.ms=1 --config min.cleanable.dirty.ratio=0";
    node.run(&format!("topic alter t {eager}"), "");
    assert_eq!(
        produce(&connection, "t", keyed_batch(-1, None))
            .await
            .unwrap()
            .0,
        0
    );
    produce_when_freed(&connection, "other").await;
}

/// Builds an OffsetCommit request of 80 kB for the 20 partitions of `t`.
fn large_commit(group: usize) -> m::OffsetCommitRequest {
    let partition = |partition_index| m::offset_commit_request::OffsetCommitRequestPartition {
        partition_index,
        committed_metadata: Some(".".repeat(4000).into()),
        ..Default::default()
    };
    m::OffsetCommitRequest {
        group_id: format!("group-{group}").into(),
        generation_id_or_member_epoch: -1,
        topics: vec![m::offset_commit_request::OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: (0..20).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// No segment of `__consumer_offsets` reaches its normal size here, so the normal rules would never compact it.
#[tokio::test]
async fn offset_commits_do_not_use_up_the_reserve_of_a_full_volume() {
    let Some(disk) = Filesystem::tmpfs("offset commits on a full volume", 256 * MIB) else {
        return;
    };
    let node = Node::start(&disk.data());
    let connection = connect(&node).await;
    node.run("topic create t --partitions 20", "");
    let find = m::FindCoordinatorRequest {
        coordinator_keys: vec!["any".into()],
        ..Default::default()
    };
    connection.call(&find, 6).await.unwrap();
    disk.fill_but(12 * MIB);
    let commits = async {
        for group in (0..8).cycle().take(160) {
            // A rejected batch makes the node check its free disk space at once. Otherwise it checks only every 5 s.
            while produce(&connection, "t", batch_of(1)).await != Some((STORAGE_ERROR, -1))
                || disk.space().0 < 6 * MIB
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            let request = large_commit(group);
            loop {
                let response = connection.call(&request, 9).await.unwrap();
                match ErrorCode::from_code(response.topics[0].partitions[0].error_code) {
                    Some(ErrorCode::None) => break,
                    Some(ErrorCode::CoordinatorLoadInProgress | ErrorCode::NotCoordinator) => {}
                    code => panic!("{code:?}"),
                }
            }
        }
    };
    let done = tokio::time::timeout(READ_MAX, commits).await;
    done.expect("compaction keeps half of the reserve free");
}
