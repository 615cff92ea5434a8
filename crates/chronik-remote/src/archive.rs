//! Reads and writes the objects of one cluster. Every error names the object.

mod copies;

use std::collections::BTreeSet;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{fmt, io};

use bytes::Bytes;
use chronik_io::store::{ObjectStore, Store};
use chronik_io::sync::Mutex;
use chronik_io::task;
use chronik_protocol::BatchIter;
use chronik_types::codec::DecodeError;
use chronik_types::{
    ClusterId, CollectBTree, NodeId, Offset, PartitionId, Timestamp, TopicId, Uuid,
};
use chronik_variants::BrokenVariant;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::aborted::{Aborted, AbortedSet};
use crate::chunk::ChunkBuilder;
use crate::horizon::Mark;
use crate::manifest::{Entry, Manifest, Name, Page};
use crate::object::{Folder, Object, PartitionKey, Version, seal, unseal};

pub(crate) const CHUNKS: &str = "chunks";
pub(crate) const PAGES: &str = "pages";
/// How many small objects of one partition are read or deleted concurrently.
pub(crate) const REQUESTS_AT_ONCE: usize = 32;
const MERGE_READS_AT_ONCE: usize = 8;
/// A listing with more names than this is sorted on a blocking thread.
const SORTED_INLINE_MAX: usize = 16 << 10;

/// The key prefix of a partition's [`CHUNKS`] or [`PAGES`], relative to the cluster's prefix.
pub(crate) fn prefix_of((topic, partition): PartitionKey, kind: &str) -> String {
    format!("topics/{topic}/{partition}/{kind}")
}

/// Why a request failed or an object is unusable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Cause {
    /// There is no such object.
    Missing,
    /// The object is damaged.
    Corrupt(DecodeError),
    /// A later release has written the object.
    Newer(DecodeError),
    /// The request failed, with this error message from the store.
    Store(String),
}

/// A [`Cause`], with the URL of the object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ArchiveError {
    /// The object, or the prefix that was listed.
    pub url: String,
    /// What went wrong.
    pub cause: Cause,
}

impl ArchiveError {
    /// Whether the object is missing or corrupt, so that another attempt would not help.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        matches!(self.cause, Cause::Missing | Cause::Corrupt(_))
    }
}

impl fmt::Display for ArchiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = &self.url;
        match &self.cause {
            Cause::Missing => write!(f, "{url} is missing"),
            Cause::Corrupt(error) => write!(f, "{url} is corrupt ({error})"),
            Cause::Newer(error) => write!(f, "{url}: {error}"),
            Cause::Store(error) => write!(f, "{url}: {error}"),
        }
    }
}

impl std::error::Error for ArchiveError {}

/// Counts the requests that an [`Archive`] has made.
#[derive(Debug, Default)]
pub struct Counters {
    /// Attempts to write an object.
    pub puts: AtomicU64,
    /// Writes that have succeeded.
    pub stored: AtomicU64,
    /// Objects or ranges read.
    pub gets: AtomicU64,
    /// Listings.
    pub lists: AtomicU64,
    /// Objects deleted.
    pub deletes: AtomicU64,
    /// The total size of the stored objects.
    pub put_bytes: AtomicU64,
    /// The total size of the responses to reads.
    pub get_bytes: AtomicU64,
}

/// The ids that identify a store. Normally there is one, but there are several if nodes created ids concurrently.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoreIds(BTreeSet<Uuid>);

impl StoreIds {
    /// The smallest id, which identifies the store.
    #[must_use]
    pub fn least(&self) -> Option<Uuid> {
        self.0.first().copied()
    }

    /// Fails unless `id`, the store id that a tiered topic has recorded, is an id of this store.
    pub fn check(&self, id: Uuid) -> Result<(), String> {
        self.0.contains(&id).then_some(()).ok_or_else(|| {
            format!("its evicted records are in the store with the id {id}, which is not at chronik.remote.url")
        })
    }
}

/// The clusters that have a catalog or an index in a store.
pub async fn clusters(store: &Store) -> Result<Vec<ClusterId>, ArchiveError> {
    let names = store.objects.list("").await.map_err(|error| ArchiveError {
        url: store.url.to_string(),
        cause: Cause::Store(error.to_string()),
    })?;
    let mut found = Vec::new();
    for id in names.iter().filter_map(|name| name.parse().ok()) {
        let archive = Archive::new(store, ClusterId::new(id), Arc::default());
        if archive.has_backup().await? {
            found.push(archive.cluster);
        }
    }
    found.sort();
    Ok(found)
}

/// Access to the objects of one cluster in a store.
#[derive(Clone, Debug)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    url: Arc<str>,
    cluster: ClusterId,
    counters: Arc<Counters>,
    /// The damaged copies that reads have found, if [`Self::noting_damaged_copies`] has enabled recording them.
    damaged_copies: Option<Arc<Mutex<Vec<ArchiveError>>>>,
    /// Limits how many chunks are read in full at the same time, which is necessary when their manifest is unavailable.
    /// Each such read holds one of these locks.
    pub(crate) whole_reads: Arc<[futures_util::lock::Mutex<()>; 4]>,
}

impl Archive {
    /// Creates the handle without making a request.
    #[must_use]
    pub fn new(store: &Store, cluster: ClusterId, counters: Arc<Counters>) -> Self {
        Self {
            store: Arc::clone(&store.objects),
            url: store.url.to_string().into(),
            cluster,
            counters,
            whole_reads: Arc::default(),
            damaged_copies: None,
        }
    }

    /// The cluster that is backed up.
    #[must_use]
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    fn key(&self, folder: Folder, version: Version) -> String {
        format!("{}/{folder}/{version}", self.cluster)
    }

    pub(crate) fn entry_key(
        &self,
        partition_key: PartitionKey,
        kind: &str,
        entry: &Entry,
    ) -> String {
        format!(
            "{}/{}/{}",
            self.cluster,
            prefix_of(partition_key, kind),
            entry.name()
        )
    }

    pub(crate) fn error(&self, key: &str, cause: Cause) -> ArchiveError {
        let url = format!("{}/{key}", self.url);
        ArchiveError { url, cause }
    }

    pub(crate) fn undecodable(&self, key: &str, error: DecodeError) -> ArchiveError {
        match error {
            DecodeError::UnsupportedVersion { .. } => self.error(key, Cause::Newer(error)),
            _ => self.error(key, Cause::Corrupt(error)),
        }
    }

    async fn put_parts(&self, key: &str, parts: Vec<Bytes>) -> Result<(), ArchiveError> {
        self.store_parts(key, parts, false).await
    }

    async fn store_parts(
        &self,
        key: &str,
        parts: Vec<Bytes>,
        with_checksum: bool,
    ) -> Result<(), ArchiveError> {
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        self.counters.puts.fetch_add(1, Relaxed);
        let stored = if with_checksum {
            self.store.put_with_checksum(key, parts)
        } else {
            self.store.put(key, parts)
        }
        .await;
        stored.map_err(|error| self.error(key, Cause::Store(error.to_string())))?;
        self.counters.stored.fetch_add(1, Relaxed);
        self.counters.put_bytes.fetch_add(bytes as u64, Relaxed);
        Ok(())
    }

    pub(crate) async fn get_range(
        &self,
        key: &str,
        range: Range<u64>,
    ) -> Result<Bytes, ArchiveError> {
        self.counters.gets.fetch_add(1, Relaxed);
        let read = self.store.get(key, range).await;
        let bytes = read.as_ref().map_or(0, Bytes::len);
        self.counters.get_bytes.fetch_add(bytes as u64, Relaxed);
        read.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => self.error(key, Cause::Missing),
            _ => self.error(key, Cause::Store(error.to_string())),
        })
    }

    pub(crate) async fn get_exact(
        &self,
        key: &str,
        range: Range<u64>,
    ) -> Result<Bytes, ArchiveError> {
        let bytes = self.get_range(key, range.clone()).await?;
        if bytes.len() as u64 == range.end - range.start {
            Ok(bytes)
        } else {
            Err(self.undecodable(key, DecodeError::Truncated))
        }
    }

    async fn get_object<T: Object>(&self, key: &str) -> Result<T, ArchiveError> {
        let bytes = self.get_range(key, 0..u64::MAX).await?;
        unseal(key, &bytes).map_err(|error| self.undecodable(key, error))
    }

    /// Lists and parses the names below a prefix of the cluster. Names that do not parse belong to other programs and
    /// are skipped.
    pub(crate) async fn list<T: FromStr + Ord>(
        &self,
        prefix: &str,
    ) -> Result<BTreeSet<T>, ArchiveError> {
        let prefix = format!("{}/{prefix}", self.cluster);
        self.counters.lists.fetch_add(1, Relaxed);
        let names = self.store.list(&prefix).await;
        let names = names.map_err(|error| self.error(&prefix, Cause::Store(error.to_string())))?;
        Ok(names
            .iter()
            .filter_map(|name| name.parse().ok())
            .collect_btree())
    }

    /// Lists the names of a partition's [`CHUNKS`] or [`PAGES`], sorted. Each name takes only 16 bytes of memory, even
    /// during the listing.
    pub(crate) async fn names(
        &self,
        partition_key: PartitionKey,
        kind: &str,
        expected: usize,
    ) -> Result<Vec<Name>, ArchiveError> {
        let prefix = format!("{}/{}", self.cluster, prefix_of(partition_key, kind));
        let names = Arc::new(Mutex::new(Vec::<Name>::with_capacity(expected)));
        let found = Arc::clone(&names);
        let visit = move |name: &str| {
            let mut found = found.lock();
            if found.len() == found.capacity() {
                let more = found.len() / 8 + 16;
                found.reserve_exact(more);
            }
            found.extend(name.parse::<Name>());
        };
        self.counters.lists.fetch_add(1, Relaxed);
        let scanned = self.store.scan(&prefix, Box::new(visit)).await;
        scanned.map_err(|error| self.error(&prefix, Cause::Store(error.to_string())))?;
        let mut names = std::mem::take(&mut *names.lock());
        let is_long = names.len() > SORTED_INLINE_MAX;
        let sort = move || {
            names.sort_unstable();
            names.dedup();
            names
        };
        Ok(if is_long {
            task::blocking(sort).await
        } else {
            sort()
        })
    }

    /// Whether the cluster has stored a catalog or an index.
    pub async fn has_backup(&self) -> Result<bool, ArchiveError> {
        Ok(!self.versions(Folder::Catalog).await?.is_empty() || !self.nodes().await?.is_empty())
    }

    /// The topics that have objects.
    pub async fn topics(&self) -> Result<BTreeSet<Uuid>, ArchiveError> {
        self.list("topics").await
    }

    /// The partitions of a topic that have objects.
    pub async fn partitions(&self, topic: TopicId) -> Result<Vec<PartitionId>, ArchiveError> {
        let numbers = self.list(&format!("topics/{topic}")).await?;
        Ok(numbers.into_iter().map(PartitionId::new).collect())
    }

    /// The horizon: the earliest time to which a restore is possible. It is the latest of the horizon marks, which
    /// sweeps store before they delete objects.
    pub async fn horizon(&self) -> Result<Timestamp, ArchiveError> {
        let marks = self.versions(Folder::Horizon).await?;
        Ok(marks.iter().map(|mark| mark.time).max().unwrap_or_default())
    }

    /// Stores a horizon mark, which records that times before `horizon` can no longer be restored. The mark must be
    /// stored before any object is deleted because of that horizon. `suffix` is a random number that makes the key
    /// unique.
    pub async fn mark(&self, horizon: Timestamp, suffix: u64) -> Result<(), ArchiveError> {
        let version = Version::after(None, 0, horizon, suffix);
        self.put(Folder::Horizon, version, &Mark).await
    }

    /// Deletes an object. `key` is relative to the cluster's prefix.
    pub(crate) async fn delete(&self, key: &str) -> Result<(), ArchiveError> {
        let key = format!("{}/{key}", self.cluster);
        self.counters.deletes.fetch_add(1, Relaxed);
        let deleted = self.store.delete(&key).await;
        deleted.map_err(|error| self.error(&key, Cause::Store(error.to_string())))
    }

    /// See [`ObjectStore::clean`].
    pub(crate) async fn clean(&self, prefix: &str, is_final: bool) -> Result<(), ArchiveError> {
        let prefix = format!("{}/{prefix}", self.cluster);
        let cleaned = self.store.clean(&prefix, is_final).await;
        cleaned.map_err(|error| self.error(&prefix, Cause::Store(error.to_string())))
    }

    /// All versions in a folder.
    pub async fn versions(&self, folder: Folder) -> Result<BTreeSet<Version>, ArchiveError> {
        self.list(&folder.to_string()).await
    }

    /// Stores a new version.
    pub async fn put<T: Object>(
        &self,
        folder: Folder,
        version: Version,
        object: &T,
    ) -> Result<(), ArchiveError> {
        let key = self.key(folder, version);
        self.put_parts(&key, vec![seal(&key, object)]).await
    }

    /// Reads and verifies one version of an object. If it is damaged, falls back to its second copy.
    pub async fn get<T: Object>(
        &self,
        folder: Folder,
        version: Version,
    ) -> Result<T, ArchiveError> {
        let first = self.get_object(&self.key(folder, version)).await;
        match self.key_of_copy(folder, version) {
            Some(copy) => self.or_copy(first, &copy).await,
            None => first,
        }
    }

    /// Whether a version is still there.
    pub async fn has(&self, folder: Folder, version: Version) -> Result<bool, ArchiveError> {
        self.exists(&self.key(folder, version)).await
    }

    /// Whether a chunk is there. Its contents are not read.
    pub async fn has_chunk(
        &self,
        partition_key: PartitionKey,
        chunk: &Entry,
    ) -> Result<bool, ArchiveError> {
        self.exists(&self.entry_key(partition_key, CHUNKS, chunk))
            .await
    }

    /// Whether the store's own checksum shows that a chunk is intact.
    pub async fn has_intact_chunk(&self, partition_key: PartitionKey, chunk: &Entry) -> bool {
        self.store
            .has_intact(&self.entry_key(partition_key, CHUNKS, chunk))
            .await
            .unwrap_or(false)
    }

    async fn exists(&self, key: &str) -> Result<bool, ArchiveError> {
        match self.get_range(key, 0..1).await {
            Err(error) if error.cause == Cause::Missing => Ok(false),
            read => read.map(|_| true),
        }
    }

    /// All ids of the store.
    pub async fn store_ids(&self) -> Result<StoreIds, ArchiveError> {
        self.list("id").await.map(StoreIds)
    }

    /// Reads the object that holds a store id. Fails if that object is encrypted with a different key than this client
    /// uses.
    pub async fn read_id(&self, id: Uuid) -> Result<(), ArchiveError> {
        let key = format!("{}/id/{id}", self.cluster);
        match self.get_range(&key, 0..u64::MAX).await {
            Err(error) if error.cause != Cause::Missing => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The nodes that have written an index.
    pub async fn nodes(&self) -> Result<BTreeSet<NodeId>, ArchiveError> {
        let (ids, copied) =
            futures_util::future::try_join(self.list("nodes"), self.list("nodes-copy")).await?;
        Ok(ids
            .into_iter()
            .chain(copied)
            .map(NodeId::new)
            .collect_btree())
    }

    /// Reads the partition's manifest with the highest version.
    pub async fn newest_manifest(
        &self,
        partition_key: PartitionKey,
    ) -> Result<Option<Manifest>, ArchiveError> {
        let folder = Folder::Manifests(partition_key);
        match self.versions(folder).await?.pop_last() {
            Some(version) => self.get(folder, version).await.map(Some),
            None => Ok(None),
        }
    }

    /// As [`Self::newest_manifest`], but skips damaged manifests.
    pub async fn newest_intact_manifest(
        &self,
        partition_key: PartitionKey,
    ) -> Result<Option<Manifest>, ArchiveError> {
        let folder = Folder::Manifests(partition_key);
        for version in self.versions(folder).await?.into_iter().rev() {
            match self.get(folder, version).await {
                Err(error) if error.is_damage() => {}
                read => return read.map(Some),
            }
        }
        Ok(None)
    }

    /// As [`Self::store_ids`], but first gives the store the id `random` if it has none.
    pub async fn ensure_id(&self, random: Uuid) -> Result<StoreIds, ArchiveError> {
        let ids = self.store_ids().await?;
        if !ids.0.is_empty() {
            return Ok(ids);
        }
        let key = format!("{}/id/{random}", self.cluster);
        self.put_parts(&key, Vec::new()).await?;
        let mut ids = self.store_ids().await?;
        ids.0.insert(random);
        Ok(ids)
    }

    /// Stores a chunk that is not empty, and returns its entry.
    pub async fn put_chunk(
        &self,
        partition_key: PartitionKey,
        chunk: ChunkBuilder,
    ) -> Result<Entry, ArchiveError> {
        let mut entry = chunk.entry;
        let mut parts = chunk.parts;
        let mut footer = chunk.footer;
        footer.aborted = AbortedSet::new(footer.aborted).entries().to_vec();
        footer.aborted.sort();
        let key = self.entry_key(partition_key, CHUNKS, &entry);
        let footer = seal(&key, &footer);
        entry.footer_bytes = u32::try_from(footer.len()).expect("a footer is below 4 GiB");
        parts.push(footer);
        self.store_parts(&key, parts, chunk.is_tiered)
            .await
            .map(|()| entry)
    }

    /// Stores a page, which must not be empty, and returns its entry. `suffix` is a random number that makes the key
    /// unique.
    pub async fn put_page(
        &self,
        partition_key: PartitionKey,
        page: &Page,
        suffix: u64,
    ) -> Result<Entry, ArchiveError> {
        let entry = page.entry(suffix).expect("a page has chunks");
        let key = self.entry_key(partition_key, PAGES, &entry);
        self.put_parts(&key, vec![seal(&key, page)])
            .await
            .map(|()| entry)
    }

    /// Reads and checks a page.
    pub async fn page(
        &self,
        partition_key: PartitionKey,
        entry: &Entry,
    ) -> Result<Page, ArchiveError> {
        let key = self.entry_key(partition_key, PAGES, entry);
        let page: Page = self.get_object(&key).await?;
        if page.entry(entry.suffix) == Some(*entry) {
            Ok(page)
        } else {
            Err(self.undecodable(&key, DecodeError::Invalid { what: "totals" }))
        }
    }

    /// Merges consecutive chunks into one, keeping only the batches that end after `from`. An error is returned with
    /// the chunk that caused it.
    pub async fn merge(
        &self,
        partition_key: PartitionKey,
        run: &[Entry],
        from: Offset,
        suffix: u64,
    ) -> Result<ChunkBuilder, (Entry, ArchiveError)> {
        let mut merged = ChunkBuilder::new(run[0].base, suffix);
        let reads = run
            .iter()
            .map(|chunk| self.read_chunk(partition_key, chunk, from));
        let mut reads = stream::iter(reads.collect::<Vec<_>>()).buffered(MERGE_READS_AT_ONCE);
        for chunk in run {
            let read = reads.next().await.expect("each chunk is read");
            let (parts, mut aborted) = read.map_err(|error| (*chunk, error))?;
            // Limit each aborted transaction to this chunk. If records were lost and their offsets reused, the next
            // chunk may hold different records than this footer describes, and those must not be marked as aborted.
            aborted.retain(|entry| entry.first_offset < chunk.end);
            if Some(chunk) != run.last() {
                aborted
                    .iter_mut()
                    .for_each(|entry| entry.last_offset = entry.last_offset.min(chunk.end));
            }
            if !BrokenVariant::MergeDropsAborts.is_active() {
                merged.footer.aborted.extend(aborted);
            }
            parts.into_iter().for_each(|part| merged.push(part, []));
            merged.entry.end = chunk.end;
        }
        Ok(merged)
    }

    /// The batches of a chunk that end after `from`, and its aborted transactions.
    async fn read_chunk(
        &self,
        partition_key: PartitionKey,
        chunk: &Entry,
        from: Offset,
    ) -> Result<(Vec<Bytes>, Vec<Aborted>), ArchiveError> {
        let mut reader = self.open_chunk(partition_key, chunk, from).await?;
        let mut parts = Vec::new();
        while let Some(batches) = reader.next().await? {
            let mut headers = BatchIter::new(&batches).map_while(Result::ok);
            let first = headers.find(|(_, header)| header.next_offset() > from.get());
            parts.extend(first.map(|(at, _)| batches.slice(at..)));
        }
        Ok((parts, reader.aborted().entries().to_vec()))
    }

    /// Returns the chunks of a manifest, including those in its pages, that end after both `from` and the log start
    /// offset.
    pub async fn chunks(
        &self,
        partition_key: PartitionKey,
        manifest: &Manifest,
        from: Offset,
    ) -> Result<Vec<Entry>, ArchiveError> {
        let from = from.max(manifest.log_start);
        let mut chunks = Vec::new();
        let pages = manifest.pages.iter().filter(|page| page.end > from);
        let reads: Vec<_> = pages
            .map(|page| Box::pin(self.page(partition_key, page)))
            .collect();
        let mut reads = stream::iter(reads).buffered(REQUESTS_AT_ONCE);
        while let Some(page) = reads.try_next().await? {
            chunks.extend(page.0);
        }
        chunks.extend(&manifest.chunks);
        chunks.retain(|chunk| chunk.end > from);
        Ok(chunks)
    }

    /// Returns the chunk of a manifest that contains an offset, if any.
    pub async fn chunk_at(
        &self,
        partition_key: PartitionKey,
        manifest: &Manifest,
        offset: Offset,
    ) -> Result<Option<Entry>, ArchiveError> {
        let ends_after = |entry: &&Entry| entry.end > offset;
        match manifest.pages.iter().find(ends_after) {
            Some(page) => Ok(self
                .page(partition_key, page)
                .await?
                .0
                .iter()
                .find(ends_after)
                .copied()),
            None => Ok(manifest.chunks.iter().find(ends_after).copied()),
        }
    }
}
