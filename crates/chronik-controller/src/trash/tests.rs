//! Samples of every kind of entry, and the bytes that level 28 has stored for them.

use chronik_types::LogIndex;

use super::*;
use crate::{MetadataEntry, MetadataImage, MetadataRecord};

pub(crate) fn author() -> Author {
    Author {
        user: "User:alice".to_owned(),
        at: Timestamp::from_millis(1_800_000_000_000),
    }
}

fn topic(byte: u8) -> TopicId {
    TopicId::new(Uuid::from_bytes([byte; 16]))
}

fn name() -> TopicName {
    TopicName::new("orders").expect("legal")
}

fn merge() -> Merge {
    Merge {
        newer: topic(9),
        phase: Phase::Paused,
        partitioner: Some("java".to_owned()),
        sources: vec![vec![Offset::new(0)], vec![Offset::new(4)]],
        targets: vec![vec![Offset::new(7), Offset::new(8)]],
        lagging: vec!["billing".to_owned()],
    }
}

fn entries() -> Vec<Entry> {
    let partition = (topic(1), PartitionId::new(2));
    let range = HiddenRange {
        from: Offset::new(3),
        to: Offset::new(5),
        epoch: LeaderEpoch::new(6),
    };
    let items = [
        Item::Topic(KeptTopic {
            name: name(),
            merge: Some(merge()),
        }),
        Item::Records(KeptRecords {
            scope: Scope::Topic(topic(1)),
            settings: vec![("retention.ms".to_owned(), Some("-1".to_owned()))],
            ranges: BTreeMap::from([(partition, range)]),
            is_purged: false,
        }),
        Item::Offsets(KeptOffsets {
            group: "billing".to_owned(),
            is_share_group: false,
            change: OffsetsChange::GroupDeleted,
            offsets: BTreeMap::from([(partition, (Offset::new(4), "note".to_owned()))]),
        }),
    ];
    let entry = |(byte, item)| Entry {
        id: topic(byte).get(),
        author: author(),
        item,
    };
    (1..).zip(items).map(entry).collect()
}

pub(crate) fn requests() -> Vec<AlterTrash> {
    let id = topic(1);
    vec![
        AlterTrash::Add(entries()),
        AlterTrash::Undo(id.get(), true),
        AlterTrash::Purge(vec![id.get()]),
        AlterTrash::Release(id.get(), vec![(id, PartitionId::new(2))]),
        AlterTrash::Advance(id, Box::new((merge(), Some(merge())))),
    ]
}

#[test]
fn the_stored_log_entry_and_snapshot_of_level_28_are_read_whole() {
    let id = topic(1);
    let hidden = hidden_name(&name(), id);
    let mut records = vec![
        MetadataRecord::TopicCreated { id, name: name() },
        MetadataRecord::TopicRenamed { id, name: hidden },
    ];
    records.extend(
        entries()
            .into_iter()
            .map(|entry| MetadataRecord::TrashChanged {
                id: entry.id,
                entry: Some(Box::new(entry)),
            }),
    );
    let entry = MetadataEntry::decided(LogIndex::new(0), records);
    let mut image = MetadataImage::default();
    image.apply(LogIndex::new(0), &MetadataEntry::barrier());
    image.apply(LogIndex::new(1), &entry);
    assert_eq!(image.name_before_deletion(id), Some(&name()));
    assert_eq!(
        MetadataEntry::decode(include_bytes!("level-28.entry")),
        Ok(entry)
    );
    assert_eq!(
        MetadataImage::decode(include_bytes!("level-28.snapshot")),
        Ok(image)
    );
}
