//! Derives a table's next version, and the files that it needs.
//!
//! Small files share one manifest, which each commit rewrites. Full-size files are listed in manifests of a bounded
//! size, and a commit writes at most one of those manifests. So the cost of a commit does not grow with the table,
//! except for its manifest list.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::data_file::DataFile;
use crate::manifest::{self, Entry, Listed, SMALL_FILE_BYTES, Status};
use crate::{Metadata, Snapshot, names};

const FULL_MANIFEST_ENTRIES_MAX: i64 = 1_000;

/// The parts of the current snapshot's manifests that a commit needs.
#[derive(Clone, Debug, Default)]
pub struct Current {
    pub manifests: Vec<Listed>,
    /// The live entries of [`Current::small_manifest`], from the oldest records to the newest.
    pub small_files: Vec<Entry>,
    /// The manifest of full-size files that the commit changes, with its live entries. It is the manifest from which
    /// files are removed, or else [`Current::open_manifest`]. If this is `None`, a full-size file gets a new manifest.
    pub full: Option<(Listed, Vec<Entry>)>,
}

/// How a snapshot differs from its parent.
#[derive(Debug)]
pub struct Change {
    pub adds: Option<DataFile>,
    /// The paths of the files to remove, which must be entries in [`Current`].
    pub removes: BTreeSet<String>,
}

/// A version that is not stored yet.
#[derive(Debug)]
pub struct Commit {
    /// The files to store before the metadata, each with its key relative to the table's location.
    pub files: Vec<(String, Bytes)>,
    pub metadata: Metadata,
}

impl Current {
    pub fn small_manifest(manifests: &[Listed]) -> Option<&Listed> {
        manifests.iter().find(|listed| listed.has_small_files())
    }

    /// A manifest of full-size files that can take another entry.
    pub fn open_manifest(manifests: &[Listed]) -> Option<&Listed> {
        let mut full = manifests.iter().filter(|listed| !listed.has_small_files());
        full.find(|listed| listed.live_files() < FULL_MANIFEST_ENTRIES_MAX)
    }
}

impl Change {
    pub fn append(file: DataFile) -> Self {
        Self::replace(&[], Some(file))
    }

    pub fn replace(entries: &[Entry], file: Option<DataFile>) -> Self {
        Self {
            adds: file,
            removes: entries.iter().map(|entry| entry.path.clone()).collect(),
        }
    }

    pub fn adds_full_file(&self) -> bool {
        self.adds
            .as_ref()
            .is_some_and(|file| file.bytes.len() as i64 >= SMALL_FILE_BYTES)
    }
}

impl Commit {
    /// Creates the next version, with the same rows as `base`.
    pub fn new(mut base: Metadata, now_ms: i64) -> Self {
        base.version += 1;
        base.last_updated_ms = now_ms.max(base.last_updated_ms.saturating_add(1));
        Self {
            files: Vec::new(),
            metadata: base,
        }
    }

    /// Creates the next version with a new snapshot. `random` makes the snapshot's id and its file names unique.
    pub fn with_change(
        base: Metadata,
        current: Current,
        change: Change,
        now_ms: i64,
        random: u64,
    ) -> Self {
        let mut next = NextSnapshot {
            commit: Self::new(base, now_ms),
            random,
        };
        let is_full = change.adds_full_file();
        let added = change.adds.map(|file| Entry {
            status: Status::Added,
            snapshot_id: next.id(),
            sequence_number: next.sequence_number(),
            bytes: file.bytes.len() as i64,
            statistics: file.statistics,
            path: next.add_file(names::DATA, names::DATA_FILE, file.bytes),
        });
        let Current {
            mut manifests,
            mut small_files,
            full,
        } = current;
        let (full_manifest, full_files) = full.unzip();
        let mut full_files = full_files.unwrap_or_default();
        let mut removed = Vec::new();
        for entry in small_files.iter_mut().chain(&mut full_files) {
            entry.status = Status::Existing;
            if change.removes.contains(&entry.path) {
                entry.status = Status::Deleted;
                entry.snapshot_id = next.id();
                // Clear the column bounds of a removed file, because they may contain values from erased rows.
                entry.statistics.lower_bounds.clear();
                entry.statistics.upper_bounds.clear();
                removed.push(entry.clone());
            }
        }
        assert_eq!(
            removed.len(),
            change.removes.len(),
            "the removed files are in the table"
        );
        let summary = summary(next.commit.metadata.snapshot(), added.as_slice(), &removed);
        match added {
            Some(added) if is_full => full_files.push(added),
            Some(added) if removed.is_empty() => small_files.push(added),
            // Keep the small files ordered by age. A file that replaces small files takes their position. A small file
            // that is left over from rewriting a full-size file goes first, because it has the oldest records.
            Some(added) => {
                let replaced = small_files.iter().rposition(|entry| !entry.is_live());
                small_files.insert(replaced.map_or(0, |last| last + 1), added);
            }
            None => {}
        }
        let has_changed =
            |entries: &[Entry]| entries.iter().any(|entry| entry.status != Status::Existing);
        if has_changed(&full_files) {
            manifests.retain(|listed| Some(listed) != full_manifest.as_ref());
            manifests.push(next.add_manifest(names::FULL_MANIFEST, &full_files));
        }
        if has_changed(&small_files) {
            manifests.retain(|listed| !listed.has_small_files());
            manifests.push(next.add_manifest(names::SMALL_MANIFEST, &small_files));
        }
        manifests.retain(|listed| listed.live_files() > 0 || listed.snapshot_id == next.id());
        next.finish(&manifests, summary)
    }
}

struct NextSnapshot {
    commit: Commit,
    random: u64,
}

impl NextSnapshot {
    /// The snapshot id. It is positive, and small enough to stay exact in readers that parse JSON numbers as doubles.
    fn id(&self) -> i64 {
        (self.random >> 11).cast_signed().max(1)
    }

    fn sequence_number(&self) -> i64 {
        let parent = self.commit.metadata.snapshot();
        parent.map_or(0, |parent| parent.sequence_number) + 1
    }

    /// Adds a file to the commit, and returns the file's URL.
    fn add_file(&mut self, folder: &str, ending: &str, bytes: Bytes) -> String {
        let metadata = &self.commit.metadata;
        let key = names::file(folder, metadata.version, self.random, ending);
        let url = format!("{}/{key}", metadata.location());
        self.commit.files.push((key, bytes));
        url
    }

    fn add_manifest(&mut self, ending: &str, entries: &[Entry]) -> Listed {
        let bytes = manifest::encode(self.commit.metadata.schema(), entries);
        let statuses = [Status::Added, Status::Existing, Status::Deleted];
        let with = |status| entries.iter().filter(move |entry| entry.status == status);
        let live = entries.iter().filter(|entry| entry.is_live());
        let oldest = live.map(|entry| entry.sequence_number).min();
        Listed {
            bytes: bytes.len() as i64,
            sequence_number: self.sequence_number(),
            min_sequence_number: oldest.unwrap_or_else(|| self.sequence_number()),
            snapshot_id: self.id(),
            files: statuses.map(|status| with(status).map(|_| 1).sum()),
            rows: statuses.map(|status| with(status).map(|entry| entry.statistics.rows).sum()),
            path: self.add_file(names::MANIFESTS, ending, bytes),
        }
    }

    fn finish(mut self, manifests: &[Listed], summary: BTreeMap<String, String>) -> Commit {
        let list = manifest::encode_list(manifests);
        let manifest_list = self.add_file(names::MANIFESTS, names::MANIFEST_LIST, list);
        let metadata = &self.commit.metadata;
        let snapshot = Snapshot {
            snapshot_id: self.id(),
            parent_snapshot_id: metadata.snapshot().map(|parent| parent.snapshot_id),
            sequence_number: self.sequence_number(),
            timestamp_ms: metadata.last_updated_ms,
            manifest_list,
            summary,
            schema_id: metadata.schema().id,
        };
        self.commit.metadata.snapshots.push(snapshot);
        self.commit
    }
}

/// Builds a snapshot's summary. Readers compute `count(*)` from its totals.
fn summary(
    parent: Option<&Snapshot>,
    added: &[Entry],
    removed: &[Entry],
) -> BTreeMap<String, String> {
    let rows = |entries: &[Entry]| {
        entries
            .iter()
            .map(|entry| entry.statistics.rows)
            .sum::<i64>()
    };
    let operation = match (added, removed) {
        (_, []) => "append",
        ([], _) => "delete",
        _ if rows(added) == rows(removed) => "replace",
        _ => "overwrite",
    };
    let mut summary = BTreeMap::from([("operation".to_owned(), operation.to_owned())]);
    let mut count = |subject: &str, verb: &str, of: fn(&Entry) -> i64| {
        let [added, removed] = [added, removed].map(|entries| entries.iter().map(of).sum::<i64>());
        let total = format!("total-{subject}");
        let after = parent.map_or(0, |parent| parent.count(&total)) + added - removed;
        summary.insert(total, after.to_string());
        for (verb, count) in [("added", added), (verb, removed)] {
            summary.extend((count > 0).then(|| (format!("{verb}-{subject}"), count.to_string())));
        }
    };
    count("records", "deleted", |entry| entry.statistics.rows);
    count("data-files", "deleted", |_| 1);
    count("files-size", "removed", |entry| entry.bytes);
    for subject in ["delete-files", "position-deletes", "equality-deletes"] {
        summary.insert(format!("total-{subject}"), "0".to_owned());
    }
    summary
}

#[cfg(test)]
mod tests;
