//! Caches the manifest pages and chunk footers that readers have used recently, and finds chunks through them.

use std::collections::VecDeque;
use std::sync::Arc;

use chronik_io::sync::Mutex;
use chronik_remote::{Archive, ArchiveError, ChunkIndex, Entry, Manifest, Page, PartitionKey};
use chronik_types::Offset;

/// The size limit of each of the two caches, for footers and for pages, measured in stored bytes.
const LISTS_BYTES: u64 = 1 << 20;
const PAGE_BYTES: u64 = 4 << 10;

#[derive(Default)]
pub(super) struct Lists {
    pages: Mutex<Recent<Page>>,
    indexes: Mutex<Recent<ChunkIndex>>,
}

/// Cached access to the objects of one partition.
#[derive(Clone, Copy)]
pub(super) struct Objects<'a> {
    pub(super) archive: &'a Archive,
    pub(super) lists: &'a Lists,
    pub(super) partition_key: PartitionKey,
}

impl Objects<'_> {
    async fn page(self, entry: &Entry) -> Result<Arc<Page>, ArchiveError> {
        let known = self.lists.pages.lock().get(entry);
        if let Some(page) = known {
            return Ok(page);
        }
        let page = self.archive.page(self.partition_key, entry).await?;
        Ok(self.lists.pages.lock().insert(*entry, page, PAGE_BYTES))
    }

    pub(super) async fn index(self, chunk: &Entry) -> Result<Arc<ChunkIndex>, ArchiveError> {
        let known = self.lists.indexes.lock().get(chunk);
        if let Some(index) = known {
            return Ok(index);
        }
        let index = self.archive.chunk_index(self.partition_key, chunk).await?;
        let bytes = u64::from(chunk.footer_bytes).max(1 << 10);
        Ok(self.lists.indexes.lock().insert(*chunk, index, bytes))
    }

    /// Finds the first chunk that ends after `from` and matches `is_wanted`. A manifest page is read only if the page's
    /// entry in the manifest meets the same two conditions.
    pub(super) async fn find_chunk(
        self,
        manifest: &Manifest,
        from: Offset,
        is_wanted: impl Fn(&Entry) -> bool,
    ) -> Result<Option<Entry>, ArchiveError> {
        let fits = |entry: &Entry| entry.end > from && is_wanted(entry);
        for page in &manifest.pages {
            if fits(page)
                && let Some(chunk) = self.page(page).await?.0.iter().find(|chunk| fits(chunk))
            {
                return Ok(Some(*chunk));
            }
        }
        Ok(manifest.chunks.iter().find(|chunk| fits(chunk)).copied())
    }
}

/// A cache of the most recently read objects. The key of an object is its `Entry` in the manifest.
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
