//! Tests that commit to an in-memory table and read it back through its encoded files.

use super::*;
use crate::manifest::Statistics;
use crate::{Field, Primitive, Schema};

const LOCATION: &str = "s3://lake/t";

struct Table {
    metadata: Metadata,
    files: BTreeMap<String, Bytes>,
    /// The content of every data file.
    zeros: Bytes,
}

impl Table {
    fn new() -> Self {
        let fields = vec![Field::required(1, "n", Primitive::Long)];
        Self {
            metadata: Metadata::new(LOCATION, [7; 16], Schema { id: 0, fields }),
            files: BTreeMap::new(),
            zeros: vec![0; SMALL_FILE_BYTES as usize].into(),
        }
    }

    fn entries(&self, listed: Option<&Listed>) -> Vec<Entry> {
        let entries = listed.map(|listed| manifest::decode(&self.files[&listed.path]).unwrap());
        let entries = entries.into_iter().flatten();
        entries.filter(Entry::is_live).collect()
    }

    fn current(&self) -> Current {
        let list = self
            .metadata
            .snapshot()
            .map(|snapshot| &self.files[&snapshot.manifest_list]);
        let manifests = list.map_or_else(Vec::new, |list| manifest::decode_list(list).unwrap());
        Current {
            small_files: self.entries(Current::small_manifest(&manifests)),
            full: Current::open_manifest(&manifests)
                .map(|listed| (listed.clone(), self.entries(Some(listed)))),
            manifests,
        }
    }

    fn commit(&mut self, rows: i64, bytes: i64, replaces: std::ops::Range<usize>, now_ms: i64) {
        let file = DataFile {
            bytes: self.zeros.slice(..bytes as usize),
            statistics: Statistics {
                rows,
                ..Statistics::default()
            },
        };
        let change = Change::replace(&self.current().small_files[replaces], Some(file));
        self.apply(change, now_ms);
    }

    fn apply(&mut self, change: Change, now_ms: i64) {
        let base = self.metadata.clone();
        let random = (base.version + 1) << 20;
        let commit = Commit::with_change(base, self.current(), change, now_ms, random);
        for (key, bytes) in commit.files {
            self.files.insert(format!("{LOCATION}/{key}"), bytes);
        }
        self.metadata = commit.metadata;
    }
}

#[test]
fn a_merged_file_takes_the_place_of_its_parts_and_the_others_keep_their_sequence_numbers() {
    let mut table = Table::new();
    for rows in [100, 1, 2, 4] {
        table.commit(rows, 10, 0..0, 0);
    }
    table.commit(3, 15, 1..3, 0);
    let small = table.current().small_files;
    let shown = |entry: &Entry| (entry.statistics.rows, entry.sequence_number);
    let shown: Vec<_> = small.iter().map(shown).collect();
    assert_eq!(shown, [(100, 1), (3, 5), (4, 4)]);
    let snapshot = table.metadata.snapshot().unwrap();
    assert_eq!(snapshot.summary["operation"], "replace");
    let totals = ["records", "data-files", "files-size"];
    let totals = totals.map(|subject| snapshot.count(&format!("total-{subject}")));
    assert_eq!(totals, [107, 3, 35]);

    table.commit(107, SMALL_FILE_BYTES, 0..3, 0);
    let current = table.current();
    assert_eq!(
        (current.small_files.len(), current.full.unwrap().1.len()),
        (0, 1)
    );
    assert_eq!(table.metadata.rows(), 107);
    let stored = table.metadata.encode();
    assert_eq!(Metadata::decode(&stored, 6).unwrap(), table.metadata);
    assert!(Metadata::decode(&stored, 7).is_err());
}

#[test]
fn full_files_fill_one_manifest_after_another() {
    let mut table = Table::new();
    table.commit(1, 10, 0..0, 0);
    for _ in 0..=FULL_MANIFEST_ENTRIES_MAX {
        table.commit(1, SMALL_FILE_BYTES, 0..0, 0);
        table.metadata.expire_snapshots(i64::MAX);
    }
    let manifests = table.current().manifests;
    let files: Vec<_> = manifests.iter().map(Listed::live_files).collect();
    assert_eq!(files, [1, 1_000, 1]);
    assert_eq!(table.metadata.rows(), 1_002);
}

#[test]
fn a_snapshot_expires_by_the_age_of_its_successor() {
    let mut table = Table::new();
    table.commit(1, 10, 0..0, 1_000);
    table.metadata.add_schema(table.metadata.schema().clone());
    table.commit(1, 10, 0..0, 9_000);
    // A clock that is behind does not make a snapshot look old.
    table.commit(1, 10, 0..0, 5);
    let mut metadata = table.metadata;
    let schemas = |metadata: &Metadata| {
        let stored: serde_json::Value = serde_json::from_slice(&metadata.encode()).unwrap();
        stored["schemas"].as_array().unwrap().len()
    };
    assert_eq!(
        (metadata.expire_snapshots(8_999), schemas(&metadata)),
        (0, 2)
    );
    assert_eq!(
        (metadata.expire_snapshots(9_000), schemas(&metadata)),
        (1, 1)
    );
    assert_eq!(metadata.expire_snapshots(i64::MAX), 1);
    assert_eq!(metadata.rows(), 3);
}

#[test]
fn a_manifest_without_live_files_is_dropped_by_the_next_snapshot() {
    let mut table = Table::new();
    table.commit(5, SMALL_FILE_BYTES, 0..0, 0);
    let full = table.current().full.unwrap().1;
    table.apply(Change::replace(&full, None), 0);
    let operation = &table.metadata.snapshot().unwrap().summary["operation"];
    assert_eq!((&**operation, table.metadata.rows()), ("delete", 0));
    assert_eq!(table.current().manifests[0].files, [0, 0, 1]);
    table.commit(1, 10, 0..0, 0);
    assert_eq!(
        (table.current().manifests.len(), table.metadata.rows()),
        (1, 1)
    );
}
