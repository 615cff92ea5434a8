//! Finds and deletes the objects that no restore within the window reads.
//!
//! Keeps: an object goes before those that it names, so an interrupted sweep leaves every manifest whole.
//! Names that do not parse are never deleted. Absent: which node may delete a partition's objects, and when.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use chronik_types::{CollectBTree, Offset, PartitionId, Timestamp, TopicId};
use chronik_variants::BrokenVariant;
use futures_util::{StreamExt, stream};

use crate::archive::{Archive, ArchiveError, CHUNKS, Cause, PAGES, prefix_of};
use crate::catalog::Catalog;
use crate::horizon::{Horizon, Mark};
use crate::manifest::{Entry, Manifest, Name};
use crate::node_index::NodeIndex;
use crate::object::{Folder, Place, Version};

/// A restore reads the offsets of a round or two before its time.
const SNAPSHOTS_BEFORE_HORIZON: usize = 2;
/// Of the manifests of one partition.
const READS_AT_ONCE: usize = 4;

/// The pages and chunks that a partition has in the store.
#[derive(Debug)]
pub struct Listing {
    place: Place,
    pages: BTreeSet<Name>,
    chunks: BTreeSet<Name>,
    /// The chunks below this offset cannot be uploaded again.
    pub evicted_end: Offset,
}

/// What a sweep has found in a partition.
#[derive(Debug, Default)]
pub struct PartitionSweep {
    /// The keys that can go, in the order for [`Sweep::delete`].
    pub garbage: Vec<String>,
    /// The greatest manifest.
    pub newest: Option<Version>,
    /// The first offset of that manifest whose chunk or page is missing or corrupt. There is no garbage then.
    pub damage: Option<Offset>,
    /// The first offset of an evicted chunk that is missing.
    pub lost: Option<Offset>,
    /// Nothing more expires before the horizon reaches this time.
    pub next: Timestamp,
}

/// What manifests name.
#[derive(Default)]
struct Reach {
    chunks: BTreeSet<Name>,
    /// Each with the least log start of the manifests that have it.
    pages: BTreeMap<Name, (Entry, Offset)>,
}

impl Reach {
    fn add(&mut self, manifest: &Manifest) {
        self.chunks.extend(manifest.chunks.iter().map(Entry::name));
        for page in &manifest.pages {
            let known = self.pages.entry(page.name());
            let (_, start) = known.or_insert((*page, manifest.log_start));
            *start = manifest.log_start.min(*start);
        }
    }
}

fn keys<T: Display>(prefix: impl Display, names: impl IntoIterator<Item = T>) -> Vec<String> {
    let names = names.into_iter();
    names.map(|name| format!("{prefix}/{name}")).collect()
}

/// Deletes by one horizon, whose mark is stored.
#[derive(Debug)]
pub struct Sweep {
    archive: Archive,
    horizon: Horizon,
}

impl Sweep {
    /// Stores the mark, unless the caller's `previous` sweep had the same horizon. `suffix` is random.
    pub async fn begin(
        archive: &Archive,
        horizon: Horizon,
        previous: Option<Timestamp>,
        suffix: u64,
    ) -> Result<Self, ArchiveError> {
        let archive = archive.clone();
        let sweep = Self { archive, horizon };
        if previous != Some(horizon.time) {
            sweep.mark(horizon.time, suffix).await?;
        }
        Ok(sweep)
    }

    async fn mark(&self, time: Timestamp, suffix: u64) -> Result<(), ArchiveError> {
        let version = Version::after(None, 0, time, suffix);
        self.archive.put(Folder::Horizon, version, &Mark).await
    }

    /// See [`Horizon::time`].
    #[must_use]
    pub const fn horizon(&self) -> Timestamp {
        self.horizon.time
    }

    /// Deletes one key after the other.
    pub async fn delete(&self, keys: Vec<String>) -> Result<(), ArchiveError> {
        for key in keys {
            self.archive.delete(&key).await?;
        }
        Ok(())
    }

    /// Only these objects can be garbage, so later uploads are safe.
    pub async fn list(&self, place: Place) -> Result<Listing, ArchiveError> {
        Ok(Listing {
            place,
            evicted_end: Offset::ZERO,
            pages: self.archive.list(&prefix_of(place, PAGES)).await?,
            chunks: self.archive.list(&prefix_of(place, CHUNKS)).await?,
        })
    }

    /// Compares a listing with the manifests of the window. Changes nothing.
    ///
    /// The leader gives the last manifest that it has stored, and the suffixes of its uploads since then, both
    /// as of a moment after the listing.
    pub async fn examine(
        &self,
        listing: Listing,
        (own, unpublished): (Option<Version>, &BTreeSet<u64>),
    ) -> Result<PartitionSweep, ArchiveError> {
        let folder = Folder::Manifests(listing.place);
        let versions = self.archive.versions(folder).await?;
        let floor = self.horizon.floor(&versions);
        let floor = own.map_or(floor, |own| floor.min(Some(own)));
        let (mut reach, mut newest) = (Reach::default(), Manifest::default());
        let (mut expired, kept): (BTreeSet<_>, BTreeSet<_>) =
            versions.iter().partition(|it| Some(**it) < floor);
        let kept = stream::iter(kept).map(|version| self.archive.get(folder, version));
        let mut kept = kept.buffered(READS_AT_ONCE);
        while let Some(manifest) = kept.next().await {
            newest = manifest?;
            reach.add(&newest);
            for generation in &newest.earlier {
                if !BrokenVariant::SweepIgnoresGenerations.is_active()
                    && expired.remove(&generation.manifest)
                {
                    reach.add(&self.archive.get(folder, generation.manifest).await?);
                }
            }
        }
        let first = self.horizon.first_inside(&versions);
        let mut lost = None;
        let mut found = PartitionSweep {
            garbage: Vec::new(),
            newest: versions.last().copied(),
            damage: (self.read_pages(&listing, &mut reach, &newest, &mut lost)).await?,
            lost,
            next: first.map_or(self.horizon.now, |it| it.time),
        };
        if found.damage.is_none() {
            let is_free = |name: &&Name| {
                !unpublished.contains(&name.suffix)
                    || BrokenVariant::SweepIgnoresUploads.is_active()
            };
            let pages = (listing.pages.iter()).filter(|it| !reach.pages.contains_key(it));
            let chunks = listing.chunks.difference(&reach.chunks);
            found.garbage = [
                keys(folder, expired),
                keys(prefix_of(listing.place, PAGES), pages.filter(is_free)),
                keys(prefix_of(listing.place, CHUNKS), chunks.filter(is_free)),
            ]
            .concat();
        }
        Ok(found)
    }

    /// Adds the chunks of the pages. Returns where the newest manifest is damaged.
    async fn read_pages(
        &self,
        listing: &Listing,
        reach: &mut Reach,
        newest: &Manifest,
        lost: &mut Option<Offset>,
    ) -> Result<Option<Offset>, ArchiveError> {
        let current: BTreeSet<_> = newest.pages.iter().map(Entry::name).collect_btree();
        let mut needed = Vec::new();
        for (name, (entry, start)) in &reach.pages {
            let chunks = match self.archive.page(listing.place, entry).await {
                Ok(page) => page.0,
                Err(error) => match error.cause {
                    Cause::Missing | Cause::Corrupt(_) if current.contains(name) => {
                        return Ok(Some(entry.base));
                    }
                    Cause::Missing => continue,
                    Cause::Corrupt(_) | Cause::Newer(_) | Cause::Store(_) => return Err(error),
                },
            };
            let kept = chunks.iter().filter(|it| it.end > *start);
            reach.chunks.extend(kept.map(Entry::name));
            if current.contains(name) {
                needed.extend(chunks.iter().filter(|it| it.end > newest.log_start));
            }
        }
        for chunk in needed.iter().chain(&newest.chunks) {
            // It may be newer than the listing.
            if !listing.chunks.contains(&chunk.name())
                && !self.archive.has_chunk(listing.place, chunk).await?
            {
                if chunk.end > listing.evicted_end {
                    return Ok(Some(chunk.base));
                }
                lost.get_or_insert(chunk.base);
            }
        }
        Ok(None)
    }

    /// Removes what interrupted writes have left of a partition, and with `is_final` its directories.
    pub async fn clean(&self, place: Place, is_final: bool) -> Result<(), ArchiveError> {
        for kind in ["manifests", PAGES, CHUNKS] {
            self.archive
                .clean(&prefix_of(place, kind), is_final)
                .await?;
        }
        Ok(())
    }

    /// Deletes the expired marks, catalogs, indexes and group offsets. `suffix` is random.
    pub async fn delete_versions(&self, suffix: u64) -> Result<(), ArchiveError> {
        let mut marks = self.archive.versions(Folder::Horizon).await?;
        let (horizon, is_wrong) = (self.horizon, |it: &Version| {
            self.horizon.is_in_future(it.time)
        });
        if marks.iter().any(is_wrong) {
            // A sweep with a wrong clock has kept only what was then the newest.
            self.mark(horizon.now, suffix).await?;
        }
        marks.retain(|it| it.time < horizon.time || is_wrong(it));
        self.delete(keys(Folder::Horizon, marks)).await?;
        let nodes = self.archive.nodes().await?.into_iter();
        let shards = self.archive.list("groups").await?.into_iter();
        let folders = nodes.map(Folder::Node);
        let folders = folders.chain(shards.map(|id| Folder::Groups(PartitionId::new(id))));
        let mut outcome = Ok(());
        for folder in folders.chain([Folder::Catalog]) {
            outcome = outcome.and(self.delete_below_floor(folder).await);
        }
        outcome
    }

    async fn delete_below_floor(&self, folder: Folder) -> Result<(), ArchiveError> {
        let mut expired = self.archive.versions(folder).await?;
        let Some(floor) = self.horizon.floor(&expired) else {
            return Ok(());
        };
        let kept = expired.split_off(&floor);
        match folder {
            Folder::Node(_) if !BrokenVariant::SweepIgnoresIndexBase.is_active() => {
                // The first may be a late write of an earlier process, which the others do not follow.
                for version in kept.iter().take(2).chain(kept.last()) {
                    let index: NodeIndex = self.archive.get(folder, *version).await?;
                    expired.retain(|it| Some(*it) != index.base);
                }
            }
            Folder::Groups(_) => (0..SNAPSHOTS_BEFORE_HORIZON).for_each(|_| {
                expired.pop_last();
            }),
            Folder::Node(_) | Folder::Horizon | Folder::Catalog | Folder::Manifests(_) => {}
        }
        self.delete(keys(folder, expired)).await?;
        self.archive.clean(&folder.to_string(), false).await
    }

    /// The topics that have objects, and that the newest catalog records as deleted before the horizon.
    pub async fn expired_topics(&self) -> Result<Vec<TopicId>, ArchiveError> {
        let Some(newest) = self.archive.versions(Folder::Catalog).await?.pop_last() else {
            return Ok(Vec::new());
        };
        let mut catalog: Catalog = self.archive.get(Folder::Catalog, newest).await?;
        let stored = self.archive.topics().await?;
        catalog.topics.retain(|it| {
            let is_early =
                BrokenVariant::DeletedTopicSweptEarly.is_active() && it.deleted.is_some();
            (it.is_expired(self.horizon.time) || is_early) && stored.contains(&it.id.get())
        });
        Ok(catalog.topics.iter().map(|it| it.id).collect())
    }

    /// Deletes all objects of a partition of an expired topic. Its topic's directory goes with the last.
    pub async fn delete_partition(&self, place: Place) -> Result<(), ArchiveError> {
        let (folder, (topic, partition)) = (Folder::Manifests(place), place);
        let versions = self.archive.versions(folder).await?;
        self.delete(keys(folder, versions)).await?;
        let listing = self.list(place).await?;
        self.delete(keys(prefix_of(place, PAGES), listing.pages))
            .await?;
        self.delete(keys(prefix_of(place, CHUNKS), listing.chunks))
            .await?;
        self.clean(place, true).await?;
        self.archive
            .clean(&format!("topics/{topic}/{partition}"), true)
            .await?;
        self.archive.clean(&format!("topics/{topic}"), true).await
    }
}

#[cfg(test)]
mod tests;
