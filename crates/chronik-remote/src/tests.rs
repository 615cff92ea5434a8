//! Tests the stored formats, and which objects a restore reads or reports.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use chronik_protocol::{BatchBuilder, Codec};
use chronik_types::codec::DecodeError;
use chronik_types::{
    ClusterId, LeaderEpoch, NodeId, Offset, PartitionId, ProducerId, Timestamp, TopicId, Uuid,
};

use super::*;
use crate::aborted::tests::{aborted, batches};
use crate::chunk::{Block, Footer};
use crate::horizon::Mark;
use crate::object::{checksum, seal, unseal};

pub(crate) const PARTITION: PartitionKey =
    (TopicId::new(Uuid::from_bytes([7; 16])), PartitionId::new(2));

pub(crate) const fn time(millis: i64) -> Timestamp {
    Timestamp::from_millis(millis)
}

pub(crate) const fn second(second: u64) -> chronik_types::Instant {
    chronik_types::Instant::from_nanos(second * 1_000_000_000)
}

pub(crate) fn version(sequence: u64, millis: i64) -> Version {
    Version {
        epoch: 3,
        sequence,
        time: time(millis),
        suffix: 0xab,
    }
}

fn entry(base: i64, end: i64) -> Entry {
    Entry {
        arrived: None,
        base: Offset::new(base),
        end: Offset::new(end),
        bytes: 500,
        footer_bytes: 42,
        max_timestamp: time(99),
        last_epoch: LeaderEpoch::new(3),
        suffix: 0xcd,
    }
}

pub(crate) fn group(name: &str, offset: i64) -> GroupOffsets {
    GroupOffsets {
        name: name.to_owned(),
        group_type: "consumer".to_owned(),
        positions: vec![Position {
            failed_jobs: Vec::new(),
            partition_key: PARTITION,
            offset: Offset::new(offset),
            metadata: "m".to_owned(),
        }],
    }
}

/// Checks an object against its stored sample. The sample is never rewritten, because every later release must read it.
#[track_caller]
fn assert_stored<T: Object + PartialEq + std::fmt::Debug>(name: &str, object: &T) {
    assert_stored_in("format-1", name, object);
}

#[track_caller]
fn assert_stored_in<T: Object + PartialEq + std::fmt::Debug>(format: &str, name: &str, object: &T) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("samples")
        .join(format);
    let stored = std::fs::read(path.join(name)).unwrap();
    assert_eq!(&unseal::<T>(name, &stored).unwrap(), object);
    assert_eq!(seal(name, object), stored);
    assert!(unseal::<T>("another key", &stored).is_err());
    for at in 0..stored.len() {
        let mut flipped = stored.clone();
        flipped[at] ^= 1;
        assert!(unseal::<T>(name, &flipped).is_err());
        assert!(unseal::<T>(name, &stored[..at]).is_err());
    }
}

#[test]
fn stored_objects_of_format_1_are_read_and_damage_is_noticed() {
    let manifest = Manifest {
        covered: time(100),
        log_start: Offset::new(4),
        removal: Offset::new(6),
        may_have_evicted: true,
        earlier: vec![Generation {
            manifest: version(1, 50),
            end: Offset::new(30),
            ended: time(60),
        }],
        pages: vec![entry(0, 10)],
        chunks: vec![entry(10, 20)],
    };
    assert_stored("manifest", &manifest);
    assert_stored("page", &Page(vec![entry(0, 5), entry(5, 10)]));
    let footer = Footer {
        blocks: vec![Block {
            first_offset: Offset::new(10),
            bytes: 500,
            max_timestamp: time(99),
            crc: 0xef,
        }],
        aborted: vec![Aborted {
            first_offset: Offset::new(8),
            last_offset: Offset::new(25),
            producer_id: ProducerId::new(1),
        }],
        epochs: vec![(LeaderEpoch::new(3), Offset::new(10))],
    };
    assert_stored("footer", &footer);
    let catalog = Catalog {
        nodes: vec![NodeId::new(1)],
        topics: vec![CatalogTopic {
            id: PARTITION.0,
            name: "orders".to_owned(),
            partitions: 3,
            replication_factor: 2,
            deleted: Some(time(70)),
            settings: vec![Setting {
                name: "retention.ms".to_owned(),
                value: "-1".to_owned(),
                is_own: true,
            }],
        }],
        image: "image".into(),
    };
    assert_stored("catalog", &catalog);
    let snapshot = Snapshot {
        previous: Some(version(1, 50)),
        groups: vec![group("billing", 12)],
    };
    assert_stored("snapshot", &snapshot);
    let mut with_failed_jobs = snapshot;
    with_failed_jobs.groups[0].positions[0].failed_jobs = vec![(1, b"\x02\x02\x12\x06"[..].into())];
    assert_stored_in("format-2", "snapshot", &with_failed_jobs);
    let index = NodeIndex {
        sampled: time(100),
        base: Some(version(1, 50)),
        catalog: Some(version(2, 60)),
        groups: vec![(PartitionId::new(9), version(3, 70))],
        partitions: vec![IndexedPartition {
            partition_key: PARTITION,
            manifest: Some(version(4, 80)),
            covered: Some(time(90)),
        }],
    };
    assert_stored("index", &index);
    assert_stored("mark", &Mark);
    let name = "0000000003-0000000004-80-00000000000000ab";
    assert_eq!(name.parse(), Ok(version(4, 80)));
    assert_eq!(format!("{name} (copy)").parse::<Version>(), Err(()));
}

#[test]
fn a_later_format_and_a_gap_between_chunks_are_refused() {
    let mut bytes = seal("k", &Page(vec![entry(0, 5)])).to_vec();
    bytes.truncate(bytes.len() - 4);
    bytes[5] = 3;
    bytes.extend(checksum([&b"k"[..], &bytes]).to_be_bytes());
    let error = unseal::<Page>("k", &bytes).unwrap_err();
    assert!(matches!(error, DecodeError::UnsupportedVersion { .. }));
    let gap = seal("k", &Page(vec![entry(0, 5), entry(6, 9)]));
    assert!(unseal::<Page>("k", &gap).is_err());
}

#[test]
fn the_stored_page_and_manifest_of_format_2_have_the_arrivals() {
    let late = Entry {
        arrived: Some(time(1_000)),
        ..entry(0, 5)
    };
    let chunks = vec![late, entry(5, 9)];
    assert_stored_in("format-2", "page", &Page(chunks.clone()));
    assert_stored_in(
        "format-2",
        "manifest",
        &Manifest {
            chunks,
            ..Manifest::default()
        },
    );
}

pub(crate) async fn archive() -> (tempfile::TempDir, Archive) {
    let dir = tempfile::tempdir().unwrap();
    let store = chronik_io::store::Store::directory(dir.path().to_owned());
    let cluster = ClusterId::new(Uuid::from_bytes([1; 16]));
    let archive = Archive::new(&store, cluster, Arc::default());
    let catalog = Catalog::default();
    let stored = archive.put(Folder::Catalog, version(0, 1), &catalog).await;
    stored.unwrap();
    (dir, archive)
}

pub(crate) async fn open(archive: &Archive) -> Backup {
    Backup::open(archive.clone(), None, OnDamage::Fail)
        .await
        .unwrap()
        .unwrap()
}

#[tokio::test]
async fn a_chunk_is_read_from_any_offset_and_each_block_is_checked() {
    let (dir, archive) = archive().await;
    let batch = |offset| {
        let mut builder = BatchBuilder::new(Codec::None).base_offset(offset);
        builder
            .push(offset, None, Some(&vec![0; 100_000]), &[])
            .unwrap();
        builder.build().unwrap()
    };
    let batches: Vec<Bytes> = (0..30).map(batch).collect();
    let mut chunk = ChunkBuilder::new(Offset::ZERO, 1);
    for part in batches.chunks(10) {
        chunk.push(part.concat().into(), []);
    }
    let entry = archive.put_chunk(PARTITION, chunk).await.unwrap();
    assert_eq!((entry.end.get(), entry.max_timestamp), (30, time(29)));
    let read = async |from| {
        let mut reader = archive
            .open_chunk(PARTITION, &entry, Offset::new(from))
            .await?;
        let mut bytes = Vec::new();
        while let Some(next) = reader.next().await? {
            bytes.extend(next);
        }
        Ok::<_, ArchiveError>(bytes)
    };
    assert!(read(0).await.unwrap() == batches.concat());
    assert!(read(24).await.unwrap() == batches[23..].concat());
    let end = Offset::new(25);
    let cut = archive
        .chunk_index(PARTITION, &Entry { end, ..entry })
        .await
        .unwrap();
    let span = cut.span(Offset::new(24), 1 << 20);
    assert_eq!(span.end, end);
    assert!(archive.read_span(&cut, &span).await.unwrap() == batches[23..25].concat());

    let cluster = archive.cluster();
    let topic = PARTITION.0;
    let key = format!("{cluster}/topics/{topic}/2/chunks/{}", entry.name());
    let mut stored = std::fs::read(dir.path().join(&key)).unwrap();
    // Corrupts a base offset, which the batch's own CRC does not cover.
    stored[7] ^= 1;
    std::fs::write(dir.path().join(&key), stored).unwrap();
    let error = read(0).await.unwrap_err().to_string();
    assert!(error.contains(&format!("{key} is corrupt")), "{error}");
}

#[tokio::test]
async fn a_manifest_that_an_index_names_is_never_replaced_by_an_older_one() {
    let (_dir, archive) = archive().await;
    let folder = Folder::Manifests(PARTITION);
    let manifest = Manifest::default();
    archive
        .put(folder, version(0, 10), &manifest)
        .await
        .unwrap();
    let index = NodeIndex {
        partitions: vec![IndexedPartition {
            partition_key: PARTITION,
            manifest: Some(version(1, 20)),
            covered: None,
        }],
        ..NodeIndex::default()
    };
    let idle = NodeIndex {
        sampled: time(90),
        base: Some(version(0, 20)),
        ..NodeIndex::default()
    };
    let node = Folder::Node(NodeId::new(1));
    archive.put(node, version(0, 20), &index).await.unwrap();
    archive.put(node, version(1, 90), &idle).await.unwrap();
    let backup = open(&archive).await;
    let error = backup
        .partition(PARTITION, Choice::default())
        .await
        .unwrap_err();
    assert!(error.cause == Cause::Missing && error.url.ends_with(&version(1, 20).to_string()));
    archive
        .put(folder, version(1, 20), &manifest)
        .await
        .unwrap();
    let point = backup
        .partition(PARTITION, Choice::default())
        .await
        .unwrap();
    assert_eq!(point.manifest.covered, time(90));
}

#[tokio::test]
async fn groups_get_the_offsets_from_before_the_covered_time_or_lower_ones() {
    let (_dir, archive) = archive().await;
    let folder = Folder::Groups(PartitionId::new(0));
    let snapshots = [
        vec![group("a", 1), group("reset", 50)],
        vec![group("a", 2), group("reset", 60)],
        vec![group("a", 3), group("new", 7), group("reset", 70)],
        vec![group("a", 4), group("new", 8), group("reset", 0)],
    ];
    for (sequence, groups) in (0..).zip(snapshots).skip(1) {
        let at = |sequence: u8| version(sequence.into(), i64::from(sequence) * 10);
        let previous = Some(at(sequence - 1));
        let snapshot = Snapshot { previous, groups };
        archive.put(folder, at(sequence), &snapshot).await.unwrap();
    }
    let backup = open(&archive).await;
    let expected = [group("a", 2), group("new", 0), group("reset", 0)];
    assert_eq!(backup.offsets(time(15)).await.unwrap().groups, expected);
    assert_eq!(
        backup.offsets(time(30)).await.unwrap().groups[0],
        group("a", 4)
    );
    let error = backup.offsets(time(5)).await.unwrap_err();
    assert!(error.cause == Cause::Missing && error.url.ends_with(&version(0, 0).to_string()));
}

#[tokio::test]
async fn a_merged_chunk_has_each_abort_once_and_none_beyond_a_cut() {
    let (_dir, archive) = archive().await;
    let put = async |base, words, footer: &[Aborted]| {
        let mut chunk = ChunkBuilder::new(Offset::new(base), base.cast_unsigned());
        chunk.push(batches(base, words), footer.iter().copied());
        archive.put_chunk(PARTITION, chunk).await.unwrap()
    };
    // The second leader's log began at offset 1, and the third leader has lost the records from offset 5 on.
    let first = put(0, "1", &[aborted(1, 0, 2)]).await;
    let footer = [aborted(1, 1, 2), aborted(2, 4, 7), aborted(3, 5, 6)];
    let cut = Entry {
        end: Offset::new(5),
        ..put(1, "1 1a 1 2 3 3a 2a", &footer).await
    };
    let last = put(5, "3 2 2c 3c 1c", &[]).await;
    let merged = archive
        .merge(PARTITION, &[first, cut, last], Offset::ZERO, 9)
        .await;
    let merged = archive.put_chunk(PARTITION, merged.unwrap()).await.unwrap();
    let index = archive.chunk_index(PARTITION, &merged).await.unwrap();
    assert_eq!(
        index.aborted().entries(),
        [aborted(1, 0, 2), aborted(2, 4, 5)]
    );
}

#[tokio::test]
async fn the_sample_backup_of_level_17_is_readable_from_its_second_copies_alone() {
    let store = chronik_io::store::Store::directory(
        concat!(env!("CARGO_MANIFEST_DIR"), "/samples/copies").into(),
    );
    let cluster = crate::clusters(&store).await.unwrap()[0];
    let backup = open(&Archive::new(&store, cluster, Arc::default())).await;
    assert!(backup.catalog.topics.iter().any(|topic| topic.name == "t"));
    assert_eq!(backup.absent_nodes().count(), 0);
    assert_eq!(
        backup.offsets(backup.written).await.unwrap().groups[0].name,
        "billing"
    );
}
