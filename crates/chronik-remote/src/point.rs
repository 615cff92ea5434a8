//! Chooses the objects that a restore reads.
//!
//! Invariant: if a node's index or a later offset snapshot refers to an object, that object is either read or reported
//! as damaged, and never silently skipped. The indexes are read before anything is listed, so the cluster may continue
//! writing during a restore.

mod groups;

use std::collections::{BTreeMap, BTreeSet, btree_map};

use chronik_controller::MetadataImage;
use chronik_types::{CollectBTree, NodeId, Offset, PartitionId, Timestamp, TopicId};
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};

pub use self::groups::Offsets;
use crate::archive::{Archive, ArchiveError, REQUESTS_AT_ONCE};
use crate::catalog::{Catalog, CatalogTopic};
use crate::damage::OnDamage;
use crate::manifest::{Generation, Manifest};
use crate::node_index::NodeIndex;
use crate::object::{Folder, Object, PartitionKey, Version};

/// For a deleted topic, this many of each node's indexes from before the recorded deletion time are searched. That is
/// enough, because a deletion is noticed within one upload interval, during which a node writes only a few indexes.
const INDEXES_BEFORE_DELETION: usize = 4;

/// Which of a partition's manifests to restore; by default the newest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Choice {
    /// Ignores manifests that were written after this time.
    pub until: Option<Timestamp>,
    /// Ignores manifests with a different fingerprint. The time alone is not enough, because a manifest can reach the
    /// store after one with a later time.
    pub fingerprint: Option<Fingerprint>,
    /// The generation to restore, counted from 1. For a partition with fewer generations, the newest is restored.
    pub generation: Option<usize>,
}

/// A few bits that distinguish a manifest from the manifests written shortly after it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fingerprint {
    /// The number of bits, at most 8.
    pub bits: u32,
    /// The fingerprint, in the lowest `bits` bits.
    pub value: u8,
}

impl Fingerprint {
    /// Computes the fingerprint of a version. `None` stands for a partition without a manifest.
    #[must_use]
    pub fn of(version: Option<Version>, bits: u32) -> Self {
        let number = version.map_or(0, |version| version.sequence.wrapping_add(1));
        let value = (number % (1 << bits)).to_le_bytes()[0];
        Self { bits, value }
    }
}

impl Choice {
    fn admits(self, version: Version) -> bool {
        self.until.is_none_or(|until| version.time <= until)
            && self.fingerprint.is_none_or(|fingerprint| {
                Fingerprint::of(Some(version), fingerprint.bits) == fingerprint
            })
    }
}

/// The state to which a partition is restored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionPoint {
    /// The newest version that matches the [`Choice`], even if it is damaged. `None` for a partition without records.
    pub newest: Option<Version>,
    /// When the partition's oldest manifest was written.
    pub first_upload: Option<Timestamp>,
    /// The generations before the one that `newest` belongs to.
    pub earlier: Vec<Generation>,
    /// The manifest of the chosen generation, with the latest covered time that is known for it.
    pub manifest: Manifest,
    /// False if no node has ever reported the partition, in which case it is unknown whether it had records.
    pub is_known: bool,
    /// The damaged manifests that were skipped. An older manifest is used instead, if there is one.
    pub damaged: Vec<ArchiveError>,
    /// Whether the chunks of the damaged manifests were searched for by their names.
    pub is_extended: bool,
    /// Whether the search by name found chunks, and no chunk is known to be lost.
    pub is_salvaged: bool,
}

/// A cluster's backup, as of its newest catalog or of a time.
#[derive(Debug)]
pub struct Backup {
    /// The catalog's metadata, decoded when it is first needed.
    image: std::sync::OnceLock<MetadataImage>,
    /// The access to the backup's objects.
    pub archive: Archive,
    /// The backup's topics and metadata image.
    pub catalog: Catalog,
    /// When the newest index or catalog was written.
    pub written: Timestamp,
    /// Objects that were written after this time are ignored.
    pub at: Option<Timestamp>,
    /// The start of the restore window. Earlier times, and topics that were deleted earlier, cannot be restored.
    pub horizon: Timestamp,
    /// How a damaged object of any kind is handled.
    pub on_damage: OnDamage,
    /// The damaged indexes that were skipped in favour of older ones.
    pub damaged_indexes: Vec<ArchiveError>,
    /// The damaged catalogs that were skipped. Topics that are missing from `catalog` as a result are added to it, with
    /// their ids as names.
    pub damaged_catalogs: Vec<ArchiveError>,
    catalogs: Vec<Version>,
    indexes: BTreeMap<NodeId, BTreeSet<Version>>,
    /// For each partition, the manifests that the nodes' indexes refer to, each with the time up to which it has all
    /// committed records.
    manifests: BTreeMap<PartitionKey, Vec<(Option<Version>, Timestamp)>>,
    snapshots: BTreeMap<PartitionId, Version>,
}

/// The indexes of a node.
struct Indexes {
    versions: BTreeSet<Version>,
    /// The newest intact index.
    newest: Option<NodeIndex>,
    damaged: Vec<ArchiveError>,
}

impl Backup {
    /// Reads each node's newest index, and the newest catalog. Returns `None` if there is no catalog, or if `at` is
    /// before the horizon.
    pub async fn open(
        archive: Archive,
        at: Option<Timestamp>,
        on_damage: OnDamage,
    ) -> Result<Option<Self>, ArchiveError> {
        let horizon = archive.horizon().await?;
        if at.is_some_and(|at| at < horizon) {
            return Ok(None);
        }
        let mut backup = Self {
            archive,
            horizon,
            at,
            on_damage,
            catalog: Catalog::default(),
            written: Timestamp::default(),
            catalogs: Vec::new(),
            image: std::sync::OnceLock::new(),
            damaged_indexes: Vec::new(),
            damaged_catalogs: Vec::new(),
            indexes: BTreeMap::new(),
            manifests: BTreeMap::new(),
            snapshots: BTreeMap::new(),
        };
        let nodes = backup.archive.nodes().await?;
        let mut named = None;
        let reads: Vec<_> = nodes
            .iter()
            .map(|node| backup.read_indexes(*node))
            .collect();
        for (node, found) in nodes.into_iter().zip(try_join_all(reads).await?) {
            backup.damaged_indexes.extend(found.damaged);
            if let Some(index) = found.newest {
                named = named.max(index.catalog);
                backup.note(index);
            }
            if let Some(newest) = found.versions.last() {
                backup.written = backup.written.max(newest.time);
                backup.indexes.insert(node, found.versions);
            }
        }
        let mut catalogs = backup.versions(Folder::Catalog).await?;
        catalogs.extend(named.max(catalogs.last().copied()));
        let Some(newest) = catalogs.last() else {
            return Ok(None);
        };
        backup.written = backup.written.max(newest.time);
        backup.catalogs.extend(&catalogs);
        backup.read_catalog(catalogs).await?;
        Ok(Some(backup))
    }

    async fn versions(&self, folder: Folder) -> Result<BTreeSet<Version>, ArchiveError> {
        let mut versions = self.archive.versions_with_copies(folder).await?;
        versions.retain(|version| self.at.is_none_or(|at| version.time <= at));
        Ok(versions)
    }

    /// Reads the highest of these versions that is intact.
    async fn newest_intact<T: Object>(
        &self,
        folder: Folder,
        mut versions: BTreeSet<Version>,
        damaged: &mut Vec<ArchiveError>,
    ) -> Result<Option<T>, ArchiveError> {
        while let Some(version) = versions.pop_last() {
            let read = self.archive.get(folder, version).await;
            if let Some(object) = self.on_damage.pass(read, damaged)? {
                return Ok(Some(object));
            }
        }
        Ok(None)
    }

    async fn read_catalog(&mut self, versions: BTreeSet<Version>) -> Result<(), ArchiveError> {
        let mut damaged = Vec::new();
        let read = self.newest_intact(Folder::Catalog, versions, &mut damaged);
        self.catalog = read.await?.unwrap_or_default();
        self.damaged_catalogs = damaged;
        if self.damaged_catalogs.is_empty() {
            return Ok(());
        }
        let mut counts = BTreeMap::<TopicId, i32>::new();
        for (topic, partition) in self.manifests.keys() {
            counts.insert(*topic, partition.get().saturating_add(1));
        }
        for topic in &mut self.catalog.topics {
            topic.partitions = topic.partitions.max(counts.remove(&topic.id).unwrap_or(0));
        }
        let unnamed = counts.into_iter();
        self.catalog
            .topics
            .extend(unnamed.map(|(id, count)| CatalogTopic::unnamed(id, count)));
        Ok(())
    }

    async fn read_indexes(&self, node: NodeId) -> Result<Indexes, ArchiveError> {
        let versions = self.versions(Folder::Node(node)).await?;
        let mut untried = versions.clone();
        let mut damaged = Vec::new();
        let mut newest = None;
        while let Some(version) = untried.pop_last().filter(|_| newest.is_none()) {
            let read = self.read_index(node, version).await;
            let read = read.map_err(|(version, error)| {
                // If the damaged object is the base of this index, skip all indexes after that base too, because they
                // all depend on it.
                untried.retain(|other| *other < version);
                error
            });
            newest = self.on_damage.pass(read, &mut damaged)?;
        }
        Ok(Indexes {
            versions,
            newest,
            damaged,
        })
    }

    /// Reads an index, and fills in the lists from its base. An error is returned with the version that caused it.
    async fn read_index(
        &self,
        node: NodeId,
        version: Version,
    ) -> Result<NodeIndex, (Version, ArchiveError)> {
        let get = |version| async move {
            let read = self.archive.get::<NodeIndex>(Folder::Node(node), version);
            read.await.map_err(|error| (version, error))
        };
        let mut index = get(version).await?;
        if let Some(base) = index.base {
            let base = get(base).await?;
            index.groups = base.groups;
            index.partitions = base.partitions;
        }
        Ok(index)
    }

    /// Records the objects that an index names.
    fn note(&mut self, index: NodeIndex) {
        for partition in &index.partitions {
            let covered = partition.covered.unwrap_or(index.sampled);
            let named = self.manifests.entry(partition.partition_key).or_default();
            named.push((partition.manifest, covered));
        }
        for (shard, version) in index.groups {
            let newest = self.snapshots.entry(shard).or_insert(version);
            *newest = version.max(*newest);
        }
    }

    /// For each topic, returns the time of the oldest catalog that contains it.
    pub async fn first_cataloged(
        &self,
        topics: &[CatalogTopic],
    ) -> Result<Vec<Timestamp>, ArchiveError> {
        let mut known = BTreeMap::<usize, BTreeSet<TopicId>>::new();
        let mut times = Vec::new();
        for topic in topics {
            // A binary search. The newest catalog has the topic. The oldest is tried first, because most topics are in
            // it.
            let mut low = 0;
            let mut high = self.catalogs.len() - 1;
            while low < high {
                let middle = if low == 0 { 0 } else { low.midpoint(high) };
                if let btree_map::Entry::Vacant(entry) = known.entry(middle) {
                    let read = self
                        .archive
                        .get(Folder::Catalog, self.catalogs[middle])
                        .await;
                    let catalog: Catalog = OnDamage::Skip
                        .pass(read, &mut Vec::new())?
                        .unwrap_or_default();
                    entry.insert(catalog.topics.iter().map(|topic| topic.id).collect_btree());
                }
                if known[&middle].contains(&topic.id) {
                    high = middle;
                } else {
                    low = middle + 1;
                }
            }
            times.push(self.catalogs[low].time);
        }
        Ok(times)
    }

    /// The catalog's nodes that have never written to this store.
    pub fn absent_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.catalog
            .nodes
            .iter()
            .copied()
            .filter(|node| !self.indexes.contains_key(node))
    }

    /// For each deleted topic among `topics`, reads the last indexes from before its deletion. Call this before
    /// [`Self::partition`].
    pub async fn recall(&mut self, topics: &[CatalogTopic]) -> Result<(), ArchiveError> {
        let mut wanted = BTreeMap::<(NodeId, Version), BTreeSet<TopicId>>::new();
        for (id, deleted) in topics
            .iter()
            .filter_map(|topic| Some((topic.id, topic.deleted?)))
        {
            for (node, versions) in &self.indexes {
                let before = versions
                    .iter()
                    .rev()
                    .filter(|version| version.time <= deleted);
                for version in before.take(INDEXES_BEFORE_DELETION) {
                    wanted.entry((*node, *version)).or_default().insert(id);
                    if version.time <= self.horizon {
                        break;
                    }
                }
            }
        }
        let backup = &*self;
        let reads = stream::iter(wanted).map(|((node, version), topics)| async move {
            let read = backup.read_index(node, version).await.map(|mut index| {
                index
                    .partitions
                    .retain(|partition| topics.contains(&partition.partition_key.0));
                index
            });
            Ok(read.map_err(|(_, error)| error))
        });
        let reads: Vec<_> = reads.buffered(REQUESTS_AT_ONCE).try_collect().await?;
        for read in reads {
            if let Some(index) = self.on_damage.pass(read, &mut self.damaged_indexes)? {
                self.note(index);
            }
        }
        Ok(())
    }

    /// Reads the indexes that were the newest at `time`. They are needed to detect that a manifest from that time is
    /// missing, because no other object refers to it.
    pub async fn recall_time(&mut self, time: Timestamp) -> Result<(), ArchiveError> {
        let backup = &*self;
        let reads = self.indexes.iter().filter_map(|(node, versions)| {
            let version = versions.iter().rfind(|version| version.time <= time)?;
            Some(async move {
                let read = backup.read_index(*node, *version).await;
                OnDamage::Skip.pass(read.map_err(|(_, error)| error), &mut Vec::new())
            })
        });
        for index in try_join_all(reads.collect::<Vec<_>>())
            .await?
            .into_iter()
            .flatten()
        {
            self.note(index);
        }
        Ok(())
    }

    /// The end of a partition's records that were in the trash. The backup has them for an undo, and does not restore
    /// them.
    fn trimmed_end(&self, partition_key: PartitionKey) -> Offset {
        let decode = || MetadataImage::decode(&self.catalog.image).unwrap_or_default();
        let kept = self.image.get_or_init(decode).kept_records(partition_key.0);
        let earlier = kept.filter(|(entry, _)| self.at.is_none_or(|at| entry.author.at <= at));
        let ends = earlier.filter_map(|(_, kept)| Some(kept.ranges.get(&partition_key)?.to));
        ends.max().unwrap_or_default()
    }

    /// Reads the chosen manifest of a partition.
    pub async fn partition(
        &self,
        partition_key: PartitionKey,
        choice: Choice,
    ) -> Result<PartitionPoint, ArchiveError> {
        let folder = Folder::Manifests(partition_key);
        let named = self.manifests.get(&partition_key);
        let named = named.map_or(&[][..], Vec::as_slice);
        let listed = self.versions(folder).await?;
        let versions = listed
            .iter()
            .copied()
            .chain(named.iter().filter_map(|named| named.0));
        let newest = versions.filter(|version| choice.admits(*version)).max();
        let up_to = |version: Option<Version>| {
            let mut versions = listed.clone();
            versions.retain(|other| Some(*other) < version);
            versions.extend(version);
            versions
        };
        let mut damaged = Vec::new();
        let read = self.newest_intact(folder, up_to(newest), &mut damaged);
        let mut manifest: Manifest = read.await?.unwrap_or_default();
        let earlier = manifest.earlier.clone();
        let generation = choice
            .generation
            .and_then(|number| earlier.get(number.checked_sub(1)?));
        let is_known = newest.is_some() || !named.is_empty();
        let is_lost = !damaged.is_empty() || (!is_known && self.on_damage == OnDamage::Skip);
        // Search for unlisted chunks by name only when restoring the latest state. A restore to an earlier time cannot
        // use them, because a name does not say when the chunk was uploaded.
        let is_extended = is_lost && self.at.is_none() && generation.is_none();
        let is_salvaged = is_extended && self.archive.extend(partition_key, &mut manifest).await?;
        if let Some(generation) = generation {
            let read = self.newest_intact(folder, up_to(Some(generation.manifest)), &mut damaged);
            manifest = read.await?.unwrap_or_default();
            manifest.earlier.clone_from(&earlier);
        } else if damaged.is_empty() || is_salvaged {
            let times = named
                .iter()
                .filter(|named| named.0 == newest)
                .map(|named| named.1);
            manifest.covered = times.fold(manifest.covered, Timestamp::max);
        }
        // After a data loss, other records may have the offsets of the trimmed ones.
        if earlier.is_empty() {
            let trimmed = self.trimmed_end(partition_key).min(manifest.end());
            manifest.log_start = manifest.log_start.max(trimmed);
        }
        Ok(PartitionPoint {
            is_known,
            newest,
            first_upload: listed.first().map(|version| version.time),
            earlier,
            manifest,
            damaged,
            is_extended,
            is_salvaged,
        })
    }
}
