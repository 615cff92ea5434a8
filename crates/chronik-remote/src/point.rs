//! Chooses the objects that a restore reads.
//!
//! Keeps: an object that a node's index or a later snapshot names is read or reported, never passed over
//! for an older one. The indexes are read before any listing, so a cluster may go on writing meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{CollectBTree, NodeId, PartitionId, Timestamp};

use crate::archive::{Archive, ArchiveError, Cause};
use crate::catalog::{Catalog, CatalogTopic};
use crate::manifest::{Generation, Manifest};
use crate::node_index::NodeIndex;
use crate::object::{Folder, Place, Version};
use crate::offsets::{GroupOffsets, Snapshot};

/// A deletion is noticed within an interval, in which a node writes few indexes.
const INDEXES_BEFORE_DELETION: usize = 4;

/// Which of a partition's manifests to restore; by default the newest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Choice {
    /// Ignores those that were written later.
    pub until: Option<Timestamp>,
    /// Counted from 1. A partition with fewer generations gives its newest.
    pub generation: Option<usize>,
}

/// What a restore brings back of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionPoint {
    /// The newest version within [`Choice::until`]; `None` for a partition without records.
    pub newest: Option<Version>,
    /// The generations before that of `newest`.
    pub earlier: Vec<Generation>,
    /// That of the chosen generation, with the latest covered time that is known for it.
    pub manifest: Manifest,
    /// False if no node has ever reported the partition, so that it may have had records.
    pub is_known: bool,
}

/// What a restore brings back of the groups.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Offsets {
    /// In no order.
    pub groups: Vec<GroupOffsets>,
    /// Whether some are newer than was asked for, because the older ones have left the restore window.
    pub are_too_new: bool,
}

/// A cluster's backup, as of its newest catalog or of a time.
#[derive(Debug)]
pub struct Backup {
    /// Its objects.
    pub archive: Archive,
    /// Its topics, and the metadata image.
    pub catalog: Catalog,
    /// When the newest index or catalog was written.
    pub written: Timestamp,
    /// Objects that were written later do not count.
    pub at: Option<Timestamp>,
    /// Earlier times, and the topics that were deleted earlier, cannot be restored.
    pub horizon: Timestamp,
    indexes: BTreeMap<NodeId, BTreeSet<Version>>,
    /// The manifests that nodes name, each with its covered time.
    manifests: BTreeMap<Place, Vec<(Option<Version>, Timestamp)>>,
    snapshots: BTreeMap<PartitionId, Version>,
}

impl Backup {
    /// Reads each node's newest index, and the newest catalog. `None` if there is no catalog, or `at` is
    /// before the horizon.
    pub async fn open(
        archive: Archive,
        at: Option<Timestamp>,
    ) -> Result<Option<Self>, ArchiveError> {
        let horizon = archive.horizon().await?;
        if at.is_some_and(|at| at < horizon) {
            return Ok(None);
        }
        let mut backup = Self {
            archive,
            horizon,
            at,
            catalog: Catalog::default(),
            written: Timestamp::default(),
            indexes: BTreeMap::new(),
            manifests: BTreeMap::new(),
            snapshots: BTreeMap::new(),
        };
        let mut named = None;
        for node in backup
            .archive
            .list("nodes")
            .await?
            .into_iter()
            .map(NodeId::new)
        {
            let versions = backup.versions(Folder::Node(node)).await?;
            if let Some(&newest) = versions.last() {
                named = named.max(backup.read_index(node, newest, |_| true).await?);
                backup.written = backup.written.max(newest.time);
                backup.indexes.insert(node, versions);
            }
        }
        let listed = backup.versions(Folder::Catalog).await?.pop_last();
        let Some(version) = named.max(listed) else {
            return Ok(None);
        };
        backup.catalog = backup.archive.get(Folder::Catalog, version).await?;
        backup.written = backup.written.max(version.time);
        Ok(Some(backup))
    }

    async fn versions(&self, folder: Folder) -> Result<BTreeSet<Version>, ArchiveError> {
        let mut versions = self.archive.versions(folder).await?;
        versions.retain(|version| self.at.is_none_or(|at| version.time <= at));
        Ok(versions)
    }

    /// Notes the objects that an index names, and returns its catalog.
    async fn read_index(
        &mut self,
        node: NodeId,
        version: Version,
        is_wanted: impl Fn(Place) -> bool,
    ) -> Result<Option<Version>, ArchiveError> {
        let mut index: NodeIndex = self.archive.get(Folder::Node(node), version).await?;
        let (sampled, catalog) = (index.sampled, index.catalog);
        if let Some(base) = index.base {
            index = self.archive.get(Folder::Node(node), base).await?;
        }
        for partition in index.partitions.iter().filter(|it| is_wanted(it.place)) {
            let named = (partition.manifest, partition.covered.unwrap_or(sampled));
            self.manifests
                .entry(partition.place)
                .or_default()
                .push(named);
        }
        for (shard, version) in index.groups {
            let newest = self.snapshots.entry(shard).or_insert(version);
            *newest = version.max(*newest);
        }
        Ok(catalog)
    }

    /// The catalog's nodes that have never written to this store.
    pub fn absent_nodes(&self) -> impl Iterator<Item = NodeId> {
        (self.catalog.nodes.iter().copied()).filter(|node| !self.indexes.contains_key(node))
    }

    /// Reads the last indexes that had a deleted topic. Call it before [`Self::partition`].
    pub async fn recall(&mut self, topic: &CatalogTopic) -> Result<(), ArchiveError> {
        let Some(deleted) = topic.deleted else {
            return Ok(());
        };
        for (node, versions) in self.indexes.clone() {
            let before = versions.into_iter().rev().filter(|it| it.time <= deleted);
            for version in before.take(INDEXES_BEFORE_DELETION) {
                (self.read_index(node, version, |place| place.0 == topic.id)).await?;
                if version.time <= self.horizon {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Reads the chosen manifest of a partition.
    pub async fn partition(
        &self,
        place: Place,
        choice: Choice,
    ) -> Result<PartitionPoint, ArchiveError> {
        let (folder, named) = (Folder::Manifests(place), self.manifests.get(&place));
        let named = named.map_or(&[][..], Vec::as_slice);
        let listed = self.versions(folder).await?;
        let versions = listed.into_iter().chain(named.iter().filter_map(|it| it.0));
        let newest =
            (versions.filter(|it| choice.until.is_none_or(|until| it.time <= until))).max();
        let mut manifest = match newest {
            Some(version) => self.archive.get(folder, version).await?,
            None => Manifest::default(),
        };
        let earlier = std::mem::take(&mut manifest.earlier);
        let generation = (choice.generation).and_then(|number| earlier.get(number.checked_sub(1)?));
        match generation {
            Some(generation) => manifest = self.archive.get(folder, generation.manifest).await?,
            None => {
                let times = named.iter().filter(|it| it.0 == newest).map(|it| it.1);
                manifest.covered = times.fold(manifest.covered, Timestamp::max);
            }
        }
        Ok(PartitionPoint {
            is_known: newest.is_some() || !named.is_empty(),
            newest,
            earlier,
            manifest,
        })
    }

    /// The offsets that were committed before `covered`, so that the restored partitions have whatever the
    /// groups produced from the records before them.
    ///
    /// A later snapshot gives the offsets that a group did not have yet, and those that were set back since.
    pub async fn offsets(&self, covered: Timestamp) -> Result<Offsets, ArchiveError> {
        let listed = self.archive.list("groups").await?;
        let shards = listed.into_iter().map(PartitionId::new);
        let shards: BTreeSet<_> = shards.chain(self.snapshots.keys().copied()).collect_btree();
        let mut offsets = Offsets::default();
        for shard in shards {
            let folder = Folder::Groups(shard);
            let mut versions = self.versions(folder).await?;
            // A former coordinator's index may name one that was swept.
            let named = self.snapshots.get(&shard).copied();
            versions.extend(named.max(versions.last().copied()));
            let Some(&newest) = versions.last() else {
                continue;
            };
            let mut snapshot: Snapshot = self.archive.get(folder, newest).await?;
            let later = versions.iter().rev().take_while(|it| it.time > covered);
            if let Some(&first_later) = later.last() {
                if first_later != newest {
                    snapshot = merged(self.archive.get(folder, first_later).await?, snapshot);
                }
                if let Some(previous) = snapshot.previous {
                    match self.archive.get(folder, previous).await {
                        Err(error) if error.cause == Cause::Missing && covered < self.horizon => {
                            offsets.are_too_new = true;
                        }
                        read => snapshot = merged(read?, snapshot),
                    }
                }
            }
            offsets.groups.extend(snapshot.groups);
        }
        Ok(offsets)
    }
}

/// The earlier snapshot, with the positions that only the later one has, and its lower offsets.
fn merged(mut earlier: Snapshot, later: Snapshot) -> Snapshot {
    let mut groups = BTreeMap::<String, GroupOffsets>::new();
    for mut group in earlier.groups.drain(..).chain(later.groups) {
        let before = groups.remove(&group.name);
        group
            .positions
            .extend(before.into_iter().flat_map(|it| it.positions));
        group.positions.sort_by_key(|it| (it.place, it.offset));
        group.positions.dedup_by_key(|it| it.place);
        groups.insert(group.name.clone(), group);
    }
    earlier.groups.extend(groups.into_values());
    earlier
}
