//! Tests which objects a sweep keeps. Races with uploads are tested in the simulation.

mod large;

use chronik_controller::MetadataImage;
use chronik_protocol::empty_batch;
use chronik_types::CollectBTree;

use super::*;
use crate::tests::{PARTITION, archive, group, open, time, version};
use crate::{Backup, CatalogTopic, ChunkBuilder, Generation, Page, Snapshot};

async fn sweep(archive: &Archive, horizon: i64) -> Sweep {
    let now = time(horizon + 100);
    let time = time(horizon);
    archive.mark(time, 1).await.unwrap();
    Sweep::after_mark(archive, Horizon { time, now })
}

/// Stores a chunk with a single offset, which is also used as its suffix.
async fn chunk(archive: &Archive, offset: u8) -> Entry {
    let mut chunk = ChunkBuilder::new(Offset::new(offset.into()), offset.into());
    chunk.push(empty_batch(offset.into()), []);
    archive.put_chunk(PARTITION, chunk).await.unwrap()
}

async fn examine(sweep: &Sweep, own: Option<Version>, unpublished: &[u64]) -> PartitionSweep {
    let unpublished = unpublished.iter().copied().collect_btree();
    let listing = sweep
        .list(sweep.list_pages(PARTITION).await.unwrap())
        .await
        .unwrap();
    sweep
        .examine(listing, &Claim { own, unpublished })
        .await
        .unwrap()
}

/// Formats each object as the first letter of its kind, followed by its sequence or offset.
fn short(garbage: &Garbage) -> String {
    let manifests = garbage
        .manifests
        .iter()
        .map(|version| format!("m{}", version.sequence));
    let pages = garbage.pages.iter().map(|name| format!("p{}", name.base));
    let chunks = garbage.chunks.iter().map(|name| format!("c{}", name.base));
    manifests
        .chain(pages)
        .chain(chunks)
        .collect::<Vec<_>>()
        .join(" ")
}

#[tokio::test]
async fn only_what_no_manifest_of_the_window_names_is_garbage() {
    let (dir, archive) = archive().await;
    let mut chunks = Vec::new();
    for offset in 0..7 {
        chunks.push(chunk(&archive, offset).await);
    }
    let page = Page(chunks[1..4].to_vec());
    let page = archive.put_page(PARTITION, &page, 9).await.unwrap();
    let lost = Manifest {
        chunks: vec![chunks[0]],
        ..Manifest::default()
    };
    let paged = |start, earlier: &[Generation]| Manifest {
        log_start: Offset::new(start),
        earlier: earlier.to_vec(),
        pages: vec![page],
        chunks: vec![chunks[4]],
        ..Manifest::default()
    };
    let earlier = [Generation {
        manifest: version(0, 10),
        end: lost.end(),
        ended: time(20),
    }];
    let manifests = [lost, paged(1, &earlier), paged(2, &earlier), paged(3, &[])];
    for (sequence, manifest) in (0_u8..).zip(&manifests) {
        let version = version(sequence.into(), i64::from(sequence + 1) * 10);
        archive
            .put(Folder::Manifests(PARTITION), version, manifest)
            .await
            .unwrap();
    }
    let own = Some(version(3, 40));
    let garbage = async |horizon, own| {
        short(
            &examine(&sweep(&archive, horizon).await, own, &[6])
                .await
                .garbage,
        )
    };
    assert_eq!(garbage(29, own).await, "c5");
    assert_eq!(garbage(30, own).await, "m1 c1 c5");
    assert_eq!(garbage(40, Some(version(2, 30))).await, "m1 c1 c5");
    assert_eq!(garbage(40, own).await, "m0 m1 m2 c0 c1 c2 c5");

    let sweep = sweep(&archive, 40).await;
    let partition = dir
        .path()
        .join(format!("{}/topics/{}/2", archive.cluster(), PARTITION.0));
    std::fs::remove_file(partition.join(format!("chunks/{}", chunks[3].name()))).unwrap();
    let found = examine(&sweep, own, &[]).await;
    assert_eq!(found.damage, Some(chunks[3]));
    assert!(found.garbage.is_empty());

    std::fs::write(partition.join("chunks/cut.partial"), "").unwrap();
    sweep
        .delete_partition(sweep.list_pages(PARTITION).await.unwrap())
        .await
        .unwrap();
    assert!(archive.topics().await.unwrap().is_empty());
}

#[tokio::test]
async fn a_restore_of_the_horizon_finds_its_index_and_offsets_and_an_earlier_one_is_refused() {
    let (_dir, archive) = archive().await;
    let node = Folder::Node(chronik_types::NodeId::new(1));
    let shard = Folder::Groups(PartitionId::new(0));
    let at = |sequence: u8| version(sequence.into(), i64::from(sequence) * 10);
    for sequence in 1..=8 {
        let index = NodeIndex {
            base: (sequence > 2).then(|| at(2)),
            groups: vec![(PartitionId::new(0), at(1))],
            ..NodeIndex::default()
        };
        archive.put(node, at(sequence), &index).await.unwrap();
        let previous = Some(at(sequence - 1));
        let groups = vec![group("g", sequence.into())];
        archive
            .put(shard, at(sequence), &Snapshot { previous, groups })
            .await
            .unwrap();
    }
    sweep(&archive, 15).await;
    sweep(&archive, 65).await.delete_versions(2).await.unwrap();
    let left = async |folder| Vec::from_iter(archive.versions(folder).await.unwrap());
    assert_eq!(left(node).await, [2, 6, 7, 8].map(at));
    assert_eq!(left(shard).await, [4, 5, 6, 7, 8].map(at));
    assert_eq!(left(Folder::Horizon).await.len(), 1);
    let open_at = async |at| {
        Backup::open(archive.clone(), Some(time(at)), crate::OnDamage::Fail)
            .await
            .unwrap()
    };
    assert!(open_at(64).await.is_none() && open_at(65).await.is_some());
    let backup = open(&archive).await;
    for (covered, offset, are_too_new) in [(45, 4, false), (25, 4, true), (5, 4, true)] {
        let groups = vec![group("g", offset)];
        let expected = crate::Offsets {
            groups,
            are_too_new,
            damaged: Vec::new(),
        };
        assert_eq!(backup.offsets(time(covered)).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn the_mark_of_a_clock_that_was_far_ahead_is_replaced_by_the_present() {
    let (_dir, archive) = archive().await;
    sweep(&archive, 9_000_000_000).await;
    sweep(&archive, 50).await.delete_versions(2).await.unwrap();
    assert_eq!(archive.horizon().await.unwrap(), time(150));
}

#[test]
fn a_topic_that_may_have_vanished_with_lost_metadata_never_expires() {
    let image = MetadataImage::default();
    let stored = BTreeSet::from([PARTITION.0.get()]);
    let catalog = |image, deleted| Catalog {
        topics: vec![CatalogTopic {
            deleted,
            ..CatalogTopic::unnamed(PARTITION.0, 1)
        }],
        image,
        ..Catalog::default()
    };
    let next = |catalog: Catalog, stored: &BTreeSet<_>| {
        let departed = catalog.departed(&image, stored, time(90), time(50));
        departed
            .iter()
            .map(|topic| topic.deleted.unwrap())
            .collect::<Vec<_>>()
    };
    assert_eq!(next(catalog(image.encode(), None), &stored), [time(90)]);
    assert_eq!(
        next(catalog(image.encode(), Some(time(1 << 40))), &stored),
        [time(90)]
    );
    assert_eq!(
        next(catalog("".into(), None), &stored),
        [CatalogTopic::LOST]
    );
    assert_eq!(
        next(catalog(image.encode(), Some(time(40))), &stored),
        [time(40)]
    );
    assert_eq!(
        next(catalog(image.encode(), Some(time(40))), &BTreeSet::new()),
        []
    );
    assert_eq!(
        next(catalog(image.encode(), Some(time(60))), &BTreeSet::new()),
        [time(60)]
    );
}
