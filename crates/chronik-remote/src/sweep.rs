//! The sweep: finds and deletes the objects that are not needed to restore any time within the restore window.
//!
//! Invariants: an object is deleted before the objects that it refers to, so an interrupted sweep leaves every
//! remaining manifest complete. Objects whose names do not parse are never deleted. Sweeping a partition needs 17 bytes
//! of memory per chunk, plus a few manifests. Out of scope: deciding which node may delete a partition's objects, and
//! when (see the `schedule` module).

pub(crate) mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::future::ready;

use chronik_types::{CollectBTree, Offset, PartitionId, Timestamp, TopicId};
use chronik_variants::BrokenVariant;
use futures_util::stream::{FuturesOrdered, FuturesUnordered};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::archive::{Archive, ArchiveError, CHUNKS, Cause, PAGES, REQUESTS_AT_ONCE, prefix_of};
use crate::catalog::Catalog;
use crate::chunk::Sizes;
use crate::horizon::Horizon;
use crate::manifest::{Entry, Manifest, Name};
use crate::node_index::NodeIndex;
use crate::object::{Folder, PartitionKey, Version};
use crate::upload::Claim;

/// How many extra snapshots of group offsets are kept from before the horizon. They are needed because a restore uses
/// the offsets from one or two backup rounds before its target time.
const SNAPSHOTS_BEFORE_HORIZON: usize = 2;
/// How many manifests of one partition are read concurrently. The next constant limits the total number of pages that
/// they name.
const MANIFESTS_AT_ONCE: std::ops::RangeInclusive<usize> = 2..=16;
const MANIFEST_PAGES_AT_ONCE: usize = 32 << 10;
/// A partition with more pages than this counts as large. At this size, the listing of its chunks takes 256 KiB of
/// memory.
const LARGE_PAGES: usize = 256;
const FOLDERS_AT_ONCE: usize = 8;
/// The maximum number of chunks that are checked individually because a manifest names them but the listing lacks them.
const UNLISTED_MAX: usize = 256;

/// The pages that a partition has in the store. Their number predicts the size of the chunk listing.
#[derive(Debug)]
pub struct PageListing {
    partition_key: PartitionKey,
    pages: Vec<Name>,
}

impl PageListing {
    /// Whether the partition's chunk listing takes so much memory that only one such partition should be listed at a
    /// time.
    #[must_use]
    pub const fn is_large(&self) -> bool {
        self.pages.len() > LARGE_PAGES
    }
}

/// The pages and chunks that a partition has in the store.
#[derive(Debug)]
pub struct Listing {
    partition_key: PartitionKey,
    pages: Vec<Name>,
    chunks: Vec<Name>,
    /// The records below this offset have been evicted, so their chunks cannot be uploaded again.
    pub evicted_end: Offset,
}

/// The objects of a partition that can be deleted.
#[derive(Debug, Default)]
pub struct Garbage {
    manifests: Vec<Version>,
    pages: Vec<Name>,
    chunks: Vec<Name>,
}

impl Garbage {
    /// Whether there is nothing to delete.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.manifests.is_empty() && self.pages.is_empty() && self.chunks.is_empty()
    }
}

/// What a sweep has found in a partition.
#[derive(Debug, Default)]
pub struct PartitionSweep {
    /// The objects to pass to [`Sweep::delete`].
    pub garbage: Garbage,
    /// The highest manifest version.
    pub newest: Option<Version>,
    /// The first missing or corrupt chunk or page of the newest manifest. If there is one, `garbage` is empty.
    pub damage: Option<Entry>,
    /// The first offset of an evicted chunk that is missing.
    pub lost: Option<Offset>,
    /// No further object expires until the horizon reaches this time.
    pub next: Timestamp,
    /// Whether [`Sweep::spare_unnamed`] has left garbage for a later sweep.
    pub is_partial: bool,
}

/// The chunks and pages that are reachable from the manifests read so far.
struct Reachable<'a> {
    listing: &'a Listing,
    /// For each chunk of the listing, whether a manifest names it.
    is_named: Vec<bool>,
    /// The named pages, each with the lowest log start offset of the manifests that name it.
    pages: BTreeMap<Name, (Entry, Offset)>,
    /// Chunks that the newest manifest refers to but that are missing from the listing, up to [`UNLISTED_MAX`] per
    /// list. Index 0 has the chunks whose records are evicted, and index 1 has the others.
    unlisted: [Vec<Entry>; 2],
}

impl<'a> Reachable<'a> {
    fn new(listing: &'a Listing) -> Self {
        Self {
            listing,
            is_named: vec![false; listing.chunks.len()],
            pages: BTreeMap::new(),
            unlisted: Default::default(),
        }
    }

    /// Marks a chunk as named. Returns whether it is in the listing.
    fn add_chunk(&mut self, chunk: &Entry) -> bool {
        let found = self.listing.chunks.binary_search(&chunk.name());
        found.map(|at| self.is_named[at] = true).is_ok()
    }

    fn add_needed_chunk(&mut self, chunk: &Entry) {
        let is_local = chunk.end > self.listing.evicted_end;
        if !self.add_chunk(chunk) && self.unlisted[usize::from(is_local)].len() < UNLISTED_MAX {
            self.unlisted[usize::from(is_local)].push(*chunk);
        }
    }

    fn add(&mut self, manifest: &Manifest) {
        for chunk in &manifest.chunks {
            self.add_chunk(chunk);
        }
        for page in &manifest.pages {
            let known = self.pages.entry(page.name());
            let (_, start) = known.or_insert((*page, manifest.log_start));
            *start = manifest.log_start.min(*start);
        }
    }
}

/// Deletes the objects that have expired at one horizon.
#[derive(Debug)]
pub struct Sweep {
    archive: Archive,
    horizon: Horizon,
}

impl Sweep {
    /// Creates a sweep. The caller must first store the horizon with [`Archive::mark`], unless the store rejects that
    /// write.
    #[must_use]
    pub fn after_mark(archive: &Archive, horizon: Horizon) -> Self {
        let archive = archive.clone();
        Self { archive, horizon }
    }

    /// Deletes objects concurrently.
    async fn delete_all<T: Display>(
        &self,
        prefix: &str,
        names: impl IntoIterator<Item = T>,
    ) -> Result<(), ArchiveError> {
        let mut running = FuturesUnordered::new();
        for name in names {
            if running.len() == REQUESTS_AT_ONCE {
                running.try_next().await?;
            }
            let key = format!("{prefix}/{name}");
            running.push(async move { self.archive.delete(&key).await });
        }
        running.try_collect().await
    }

    /// Deletes the manifests, then the pages, then the chunks.
    pub async fn delete(
        &self,
        partition_key: PartitionKey,
        garbage: &Garbage,
    ) -> Result<(), ArchiveError> {
        let folder = Folder::Manifests(partition_key).to_string();
        self.delete_all(&folder, &garbage.manifests).await?;
        self.delete_all(&prefix_of(partition_key, PAGES), &garbage.pages)
            .await?;
        self.delete_all(&prefix_of(partition_key, CHUNKS), &garbage.chunks)
            .await
    }

    /// Lists a partition's pages, which is the first step of sweeping or deleting it.
    pub async fn list_pages(
        &self,
        partition_key: PartitionKey,
    ) -> Result<PageListing, ArchiveError> {
        let pages = self.archive.names(partition_key, PAGES, 0).await?;
        Ok(PageListing {
            partition_key,
            pages,
        })
    }

    /// Lists a partition's chunks. Only listed objects can become garbage, so later uploads are safe.
    pub async fn list(&self, pages: PageListing) -> Result<Listing, ArchiveError> {
        let PageListing {
            partition_key,
            pages,
        } = pages;
        let expected = (pages.len() + 2) * Sizes::default().page_chunks;
        Ok(Listing {
            partition_key,
            evicted_end: Offset::ZERO,
            pages,
            chunks: self.archive.names(partition_key, CHUNKS, expected).await?,
        })
    }

    /// Finds the garbage by comparing a listing with the manifests of the restore window. Deletes nothing. `claim`,
    /// which protects the uploads in progress, must have been taken after the listing.
    pub async fn examine(
        &self,
        mut listing: Listing,
        claim: &Claim,
    ) -> Result<PartitionSweep, ArchiveError> {
        let versions = (self
            .archive
            .versions(Folder::Manifests(listing.partition_key)))
        .await?;
        let floor = self.horizon.floor(&versions);
        let floor = claim.own.map_or(floor, |own| floor.min(Some(own)));
        let (mut expired, kept): (BTreeSet<_>, BTreeSet<_>) =
            versions.iter().partition(|version| Some(**version) < floor);
        let mut reachable = Reachable::new(&listing);
        let newest = self
            .read_manifests(&mut reachable, kept, &mut expired)
            .await?;
        let first = self.horizon.first_inside(&versions);
        let mut found = PartitionSweep {
            newest: versions.last().copied(),
            damage: self.read_pages(&mut reachable, &newest).await?,
            next: first.map_or(self.horizon.now, |version| version.time),
            ..PartitionSweep::default()
        };
        if found.damage.is_none() {
            let [evicted, local] = &reachable.unlisted;
            let lost = self.first_missing(listing.partition_key, evicted).await?;
            found.lost = lost.map(|chunk| chunk.base);
            found.damage = self.first_missing(listing.partition_key, local).await?;
        }
        if found.damage.is_none() {
            let is_free = |name: &Name| {
                !claim.unpublished.contains(&name.suffix)
                    || BrokenVariant::SweepIgnoresUploads.is_active()
            };
            let pages = reachable.pages;
            let mut is_named = reachable.is_named.into_iter();
            listing
                .pages
                .retain(|name| !pages.contains_key(name) && is_free(name));
            listing
                .chunks
                .retain(|name| is_named.next() == Some(false) && is_free(name));
            listing.chunks.shrink_to_fit();
            found.garbage = Garbage {
                manifests: Vec::from_iter(expired),
                pages: listing.pages,
                chunks: listing.chunks,
            };
        }
        Ok(found)
    }

    /// Reduces the garbage to the objects that an expired manifest names. The other objects are spared, because a
    /// delayed manifest of an earlier leader may still name them.
    pub async fn spare_unnamed(
        &self,
        partition_key: PartitionKey,
        found: &mut PartitionSweep,
    ) -> Result<(), ArchiveError> {
        let garbage = &mut found.garbage;
        let mut listing = Listing {
            partition_key,
            pages: std::mem::take(&mut garbage.pages),
            chunks: std::mem::take(&mut garbage.chunks),
            evicted_end: Offset::ZERO,
        };
        let mut reachable = Reachable::new(&listing);
        let expired = garbage.manifests.iter().copied();
        self.read_manifests(
            &mut reachable,
            expired.collect_btree(),
            &mut BTreeSet::new(),
        )
        .await?;
        self.read_pages(&mut reachable, &Manifest::default())
            .await?;
        let pages = reachable.pages;
        let mut is_named = reachable.is_named.into_iter();
        listing.pages.retain(|name| pages.contains_key(name));
        listing.chunks.retain(|_| is_named.next() == Some(true));
        garbage.pages = listing.pages;
        garbage.chunks = listing.chunks;
        found.is_partial = true;
        Ok(())
    }

    /// Marks the objects that the kept manifests and their earlier generations name. Returns the newest manifest.
    async fn read_manifests(
        &self,
        reachable: &mut Reachable<'_>,
        kept: BTreeSet<Version>,
        expired: &mut BTreeSet<Version>,
    ) -> Result<Manifest, ArchiveError> {
        let folder = Folder::Manifests(reachable.listing.partition_key);
        let at_once = (MANIFEST_PAGES_AT_ONCE / reachable.listing.pages.len().max(1))
            .clamp(*MANIFESTS_AT_ONCE.start(), *MANIFESTS_AT_ONCE.end());
        let reads = stream::iter(kept).map(|version| self.archive.get(folder, version));
        let mut reads = reads.buffered(at_once);
        let mut newest = Manifest::default();
        while let Some(manifest) = reads.next().await {
            newest = manifest?;
            reachable.add(&newest);
            for generation in &newest.earlier {
                if !BrokenVariant::SweepIgnoresGenerations.is_active()
                    && expired.remove(&generation.manifest)
                {
                    reachable.add(&self.archive.get(folder, generation.manifest).await?);
                }
            }
        }
        Ok(newest)
    }

    /// Reads the named pages and marks their chunks. Returns a page of the newest manifest that is missing or corrupt,
    /// if there is one.
    async fn read_pages(
        &self,
        reachable: &mut Reachable<'_>,
        newest: &Manifest,
    ) -> Result<Option<Entry>, ArchiveError> {
        let partition_key = reachable.listing.partition_key;
        let pages = std::mem::take(&mut reachable.pages);
        let mut unread = pages.values().copied();
        let mut reads = FuturesOrdered::new();
        loop {
            while reads.len() < REQUESTS_AT_ONCE
                && let Some((entry, start)) = unread.next()
            {
                reads.push_back(async move {
                    (entry, start, self.archive.page(partition_key, &entry).await)
                });
            }
            let Some((entry, start, read)) = reads.next().await else {
                break;
            };
            let is_current = newest
                .pages
                .binary_search_by_key(&entry.name(), Entry::name)
                .is_ok();
            let chunks = match read {
                Ok(page) => page.0,
                Err(error) => match error.cause {
                    Cause::Missing | Cause::Corrupt(_) if is_current => return Ok(Some(entry)),
                    Cause::Missing => continue,
                    Cause::Corrupt(_) | Cause::Newer(_) | Cause::Store(_) => return Err(error),
                },
            };
            for chunk in chunks.iter().filter(|chunk| chunk.end > start) {
                if is_current && chunk.end > newest.log_start {
                    reachable.add_needed_chunk(chunk)
                } else {
                    reachable.add_chunk(chunk);
                }
            }
        }
        reachable.pages = pages;
        newest
            .chunks
            .iter()
            .for_each(|chunk| reachable.add_needed_chunk(chunk));
        Ok(None)
    }

    /// Returns the first of these chunks that does not exist. Each is checked individually, because it may have been
    /// uploaded after the listing.
    async fn first_missing(
        &self,
        partition_key: PartitionKey,
        chunks: &[Entry],
    ) -> Result<Option<Entry>, ArchiveError> {
        let checks: Vec<_> = chunks
            .iter()
            .map(|chunk| self.archive.has_chunk(partition_key, chunk))
            .collect();
        let mut checks = stream::iter(checks).buffered(REQUESTS_AT_ONCE);
        for chunk in chunks {
            if checks.try_next().await? == Some(false) {
                return Ok(Some(*chunk));
            }
        }
        Ok(None)
    }

    /// Removes the leftovers of a partition's interrupted writes. With `is_final`, also removes its directories.
    pub async fn clean(
        &self,
        partition_key: PartitionKey,
        is_final: bool,
    ) -> Result<(), ArchiveError> {
        for kind in ["manifests", PAGES, CHUNKS] {
            self.archive
                .clean(&prefix_of(partition_key, kind), is_final)
                .await?;
        }
        Ok(())
    }

    /// Deletes the expired horizon marks, catalogs, indexes and group offsets. `suffix` is a random number for the key
    /// of a new mark.
    pub async fn delete_versions(&self, suffix: u64) -> Result<(), ArchiveError> {
        let mut marks = self.archive.versions(Folder::Horizon).await?;
        let horizon = self.horizon;
        let is_wrong = |version: &Version| self.horizon.is_in_future(version.time);
        if marks.iter().any(is_wrong) {
            // A mark in the future comes from a sweep whose clock was ahead. That sweep kept only the newest versions,
            // so earlier times cannot be restored. Record that with a mark for the current time.
            self.archive.mark(horizon.now, suffix).await?;
        }
        // Always keep the latest valid mark. It can be older than this sweep's horizon, if the store rejected the write
        // of the new mark.
        let latest = marks
            .iter()
            .filter(|version| !is_wrong(version))
            .map(|version| version.time)
            .max();
        let kept = if marks.iter().any(is_wrong) {
            horizon.time
        } else {
            latest.unwrap_or_default().min(horizon.time)
        };
        marks.retain(|version| version.time < kept || is_wrong(version));
        self.delete_all(&Folder::Horizon.to_string(), marks).await?;
        let nodes = self.archive.nodes().await?.into_iter();
        let shards = self.archive.list("groups").await?.into_iter();
        let folders = nodes.map(Folder::Node);
        let folders = folders.chain(shards.map(|id| Folder::Groups(PartitionId::new(id))));
        let folders: Vec<_> = folders.chain([Folder::Catalog]).collect();
        let deletions = stream::iter(folders).map(|folder| self.delete_below_floor(folder));
        // A folder that fails does not stop the others.
        let results = deletions.buffer_unordered(FOLDERS_AT_ONCE);
        results
            .fold(Ok(()), |first, result| ready(first.and(result)))
            .await
    }

    async fn delete_below_floor(&self, folder: Folder) -> Result<(), ArchiveError> {
        let mut expired = self.archive.versions_with_copies(folder).await?;
        let Some(floor) = self.horizon.floor(&expired) else {
            return Ok(());
        };
        let kept = expired.split_off(&floor);
        match folder {
            Folder::Node(_) if !BrokenVariant::SweepIgnoresIndexBase.is_active() => {
                // Keep the earlier indexes that the kept indexes use as their base. Reading only the first kept index
                // is not enough: it may be a delayed write by an earlier process, with a different base than the rest.
                // So the second and the last are read too.
                for version in kept.iter().take(2).chain(kept.last()) {
                    let index: NodeIndex = self.archive.get(folder, *version).await?;
                    expired.retain(|version| Some(*version) != index.base);
                }
            }
            Folder::Groups(_) => (0..SNAPSHOTS_BEFORE_HORIZON).for_each(|_| {
                expired.pop_last();
            }),
            Folder::Node(_) | Folder::Horizon | Folder::Catalog | Folder::Manifests(_) => {}
        }
        for prefix in folder.of_copies().into_iter().chain([folder.to_string()]) {
            self.delete_all(&prefix, &expired).await?;
            self.archive.clean(&prefix, false).await?;
        }
        Ok(())
    }

    /// The topics that have objects, and that the newest catalog records as deleted before the horizon.
    pub async fn expired_topics(&self) -> Result<Vec<TopicId>, ArchiveError> {
        let Some(newest) = self.archive.versions(Folder::Catalog).await?.pop_last() else {
            return Ok(Vec::new());
        };
        let mut catalog: Catalog = self.archive.get(Folder::Catalog, newest).await?;
        let stored = self.archive.topics().await?;
        catalog.topics.retain(|topic| {
            let is_early =
                BrokenVariant::DeletedTopicSweptEarly.is_active() && topic.deleted.is_some();
            (topic.is_expired(self.horizon.time) || is_early) && stored.contains(&topic.id.get())
        });
        Ok(catalog.topics.iter().map(|topic| topic.id).collect())
    }

    /// Deletes all objects of one partition of an expired topic. The topic's directory is removed together with its
    /// last partition.
    pub async fn delete_partition(&self, pages: PageListing) -> Result<(), ArchiveError> {
        let partition_key = pages.partition_key;
        let folder = Folder::Manifests(partition_key);
        let (topic, partition) = partition_key;
        let versions = self.archive.versions(folder).await?;
        self.delete_all(&folder.to_string(), versions).await?;
        let Listing { pages, chunks, .. } = self.list(pages).await?;
        let garbage = Garbage {
            manifests: Vec::new(),
            pages,
            chunks,
        };
        self.delete(partition_key, &garbage).await?;
        self.clean(partition_key, true).await?;
        self.archive
            .clean(&format!("topics/{topic}/{partition}"), true)
            .await?;
        self.archive.clean(&format!("topics/{topic}"), true).await
    }
}

#[cfg(test)]
mod tests;
