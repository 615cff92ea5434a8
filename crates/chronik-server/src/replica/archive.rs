//! What the partitions of a node share to read evicted records: the store, the memory for it, and its limits.
//!
//! Absent: which records a partition has evicted (`partition/tiering.rs`).

pub(crate) mod cache;

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chronik_io::sync::Mutex;
use chronik_remote::{Archive, ArchiveError, ChunkIndex, Entry, Manifest, Page, Place};
use chronik_types::{Instant, Offset};
use tokio::sync::Semaphore;

use self::cache::{Cache, Loaded};
use crate::resources::cold_read_throttle::ColdReadThrottle;
use crate::resources::pace::Pace;

/// The footers or the pages that are kept, in their stored bytes.
const LISTS_BYTES: u64 = 1 << 20;
const PAGE_BYTES: u64 = 4 << 10;
/// ListOffsets lookups that make requests at a time.
const SEARCHES_MAX: usize = 16;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Tier {
    reader: OnceLock<ArchiveReader>,
    /// `remote.log.manager.copy.max.bytes.per.second`
    pub(crate) uploads: Pace,
    /// `remote.log.manager.fetch.max.bytes.per.second`
    pub(crate) downloads: Pace,
    /// The last reason why evicted records cannot be read, and its time.
    failure: Mutex<Option<(String, Instant)>>,
}

impl Tier {
    /// `pool` is the memory for records, in bytes.
    pub(crate) fn open(&self, archive: Archive, pool: u64, throttle: Arc<ColdReadThrottle>) {
        self.reader.get_or_init(|| ArchiveReader {
            archive,
            throttle,
            cache: Mutex::new(Cache::new(pool)),
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
            pages: Mutex::default(),
            indexes: Mutex::default(),
        });
    }

    /// `None` on a node without a store, and until it has joined its cluster.
    pub(crate) fn reader(&self) -> Option<&ArchiveReader> {
        self.reader.get()
    }

    /// Logs it, unless another failure is less than a minute old.
    pub(crate) fn note_failure(&self, error: String, now: Instant) {
        let before = self.failure.lock().replace((error.clone(), now));
        if before.is_none_or(|(_, at)| now.since(at) >= Duration::from_secs(60)) {
            tracing::error!(event = "remote_read_failed", %error, "cannot read records that have left the disks; their consumers wait");
        }
    }

    /// The last failure, if it is at most this old.
    pub(crate) fn failure(&self, now: Instant, age_max: Duration) -> Option<String> {
        let failure = self.failure.lock().clone();
        failure.and_then(|(error, at)| (now.since(at) <= age_max).then_some(error))
    }
}

/// The objects that were read last, by their entries.
struct Recent<T>(VecDeque<(Entry, Arc<T>, u64)>);

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Recent<T> {
    fn get(&self, entry: &Entry) -> Option<Arc<T>> {
        let found = self.0.iter().rfind(|(known, ..)| known == entry);
        found.map(|(_, object, _)| Arc::clone(object))
    }

    fn insert(&mut self, entry: Entry, object: T, bytes: u64) -> Arc<T> {
        let mut total: u64 = self.0.iter().map(|(.., bytes)| bytes).sum();
        while total + bytes > LISTS_BYTES
            && let Some((.., freed)) = self.0.pop_front()
        {
            total -= freed;
        }
        let object = Arc::new(object);
        self.0.push_back((entry, Arc::clone(&object), bytes));
        object
    }
}

/// The store of a node.
pub(crate) struct ArchiveReader {
    pub(crate) archive: Archive,
    pub(crate) throttle: Arc<ColdReadThrottle>,
    pub(crate) cache: Mutex<Cache<Loaded>>,
    pub(crate) searches: Arc<Semaphore>,
    pages: Mutex<Recent<Page>>,
    indexes: Mutex<Recent<ChunkIndex>>,
}

impl ArchiveReader {
    pub(crate) async fn page(
        &self,
        place: Place,
        entry: &Entry,
    ) -> Result<Arc<Page>, ArchiveError> {
        let known = self.pages.lock().get(entry);
        if let Some(page) = known {
            return Ok(page);
        }
        let page = self.archive.page(place, entry).await?;
        Ok(self.pages.lock().insert(*entry, page, PAGE_BYTES))
    }

    pub(crate) async fn index(
        &self,
        place: Place,
        chunk: &Entry,
    ) -> Result<Arc<ChunkIndex>, ArchiveError> {
        let known = self.indexes.lock().get(chunk);
        if let Some(index) = known {
            return Ok(index);
        }
        let index = self.archive.chunk_index(place, chunk).await?;
        let bytes = u64::from(chunk.footer_bytes).max(1 << 10);
        Ok(self.indexes.lock().insert(*chunk, index, bytes))
    }

    /// The first chunk that ends after `from` and is wanted. A page is read only if its entry is wanted.
    pub(crate) async fn find_chunk(
        &self,
        (place, manifest): (Place, &Manifest),
        from: Offset,
        is_wanted: impl Fn(&Entry) -> bool,
    ) -> Result<Option<Entry>, ArchiveError> {
        let fits = |entry: &Entry| entry.end > from && is_wanted(entry);
        for page in &manifest.pages {
            if fits(page)
                && let Some(chunk) = self.page(place, page).await?.0.iter().find(|it| fits(it))
            {
                return Ok(Some(*chunk));
            }
        }
        Ok(manifest.chunks.iter().find(|it| fits(it)).copied())
    }
}
