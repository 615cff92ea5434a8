//! Reads the batches of a manifest in their order, for a restore or a check.
//!
//! Invariant: each offset up to the manifest's end is either returned or reported as lost. A damaged block loses only
//! its own batches, and a damaged footer loses the batches of its chunk.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use chronik_protocol::BatchIter;
use chronik_types::{Offset, Timestamp};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};

use crate::archive::{Archive, ArchiveError, CHUNKS, Cause};
use crate::chunk_reader::{ChunkReader, Span};
use crate::damage::{Damage, OnDamage};
use crate::manifest::{Entry, Manifest};
use crate::object::PartitionKey;

const PAGES_AHEAD: usize = 8;

/// The next part of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Piece {
    /// Whole batches with verified checksums. The first batches may end before the requested offset, or repeat batches
    /// that were already returned.
    Batches(Bytes),
    /// Records that are lost with a damaged object. This occurs only with [`OnDamage::Skip`].
    Damaged(Damage),
}

/// The output of one stage of the read pipeline.
enum Item<T> {
    Intact(T),
    Damaged(Damage),
    Failed(ArchiveError),
}

/// How to read a partition.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// Reading begins at the block that contains this offset, or the log start offset if that is higher.
    pub from: Offset,
    /// How many footers, and how many spans of about 1 MiB, are read ahead.
    pub ahead: usize,
    /// See [`OnDamage`].
    pub on_damage: OnDamage,
}

impl Reading {
    fn lose<T>(self, error: ArchiveError, first: Offset, end: Offset) -> Item<T> {
        match self.on_damage.admit(error) {
            Ok(error) => Item::Damaged(Damage {
                error,
                lost: first.max(self.from).min(end)..end,
            }),
            Err(error) => Item::Failed(error),
        }
    }
}

impl Archive {
    /// The pieces of a partition, in the order of their offsets.
    pub fn read_records<'a>(
        &'a self,
        partition_key: PartitionKey,
        manifest: &'a Manifest,
        mut reading: Reading,
    ) -> BoxStream<'a, Result<Piece, ArchiveError>> {
        reading.from = reading.from.max(manifest.log_start);
        let chunks = self.list_chunks(partition_key, manifest, reading);
        let spans = chunks.map(move |chunk| self.split_chunk(partition_key, chunk, reading));
        let spans = spans.buffered(reading.ahead).flat_map(stream::iter);
        let pieces = spans.map(move |span| read_span(span, reading));
        let pieces = pieces.buffered(reading.ahead).flat_map(stream::iter);
        let results = pieces.map(|piece| match piece {
            Item::Intact(batches) => Ok(Piece::Batches(batches)),
            Item::Damaged(damage) => Ok(Piece::Damaged(damage)),
            Item::Failed(error) => Err(error),
        });
        results.boxed()
    }

    /// Returns the chunks of a manifest that are missing from the store's listing, and the manifest's damaged pages.
    /// Reads no records.
    pub async fn missing_chunks(
        &self,
        partition_key: PartitionKey,
        manifest: &Manifest,
        on_damage: OnDamage,
    ) -> Result<Vec<Damage>, ArchiveError> {
        let mut missing = Vec::new();
        if manifest.entries().next().is_none() {
            return Ok(missing);
        }
        let reading = Reading {
            from: manifest.log_start,
            ahead: PAGES_AHEAD,
            on_damage,
        };
        let listed = self.names(partition_key, CHUNKS, 0).await?;
        let mut chunks = self.list_chunks(partition_key, manifest, reading);
        while let Some(mut item) = chunks.next().await {
            if let Item::Intact(chunk) = &item
                && listed.binary_search(&chunk.name()).is_err()
            {
                let error = self.error(
                    &self.entry_key(partition_key, CHUNKS, chunk),
                    Cause::Missing,
                );
                item = reading.lose(error, chunk.base, chunk.end);
            }
            match item {
                Item::Intact(_) => {}
                Item::Damaged(damage) => missing.push(damage),
                Item::Failed(error) => return Err(error),
            }
        }
        Ok(missing)
    }

    /// Streams the chunks of a manifest in offset order. Chunks that were found by their names may leave gaps, which
    /// are reported as damage.
    fn list_chunks<'a>(
        &'a self,
        partition_key: PartitionKey,
        manifest: &'a Manifest,
        reading: Reading,
    ) -> BoxStream<'a, Item<Entry>> {
        let mut pages = manifest.pages.clone();
        pages.retain(|page| page.end > reading.from);
        let paged = stream::iter(pages)
            .map(move |page| self.list_page(partition_key, manifest, page, reading));
        let paged = paged.buffered(PAGES_AHEAD).flat_map(stream::iter);
        let newer: Vec<_> = manifest.chunks.iter().copied().map(Item::Intact).collect();
        let items = paged.chain(stream::iter(newer)).map(Some);
        let mut position = reading.from;
        let with_gaps = items
            .chain(stream::once(ready(None)))
            .flat_map(move |item| {
                let (first, end) = match &item {
                    Some(Item::Intact(chunk)) if chunk.end <= position => {
                        return stream::iter(vec![]);
                    }
                    Some(Item::Intact(chunk)) => (chunk.base, chunk.end),
                    Some(Item::Damaged(damage)) => (damage.lost.start, damage.lost.end),
                    Some(Item::Failed(_)) => (position, position),
                    None => (manifest.end(), manifest.end()),
                };
                let gap = (position < first).then(|| {
                    reading.lose(self.missing_chunk(partition_key, position), position, first)
                });
                position = position.max(end);
                stream::iter(gap.into_iter().chain(item).collect::<Vec<_>>())
            });
        with_gaps.boxed()
    }

    async fn list_page(
        &self,
        partition_key: PartitionKey,
        manifest: &Manifest,
        page: Entry,
        reading: Reading,
    ) -> Vec<Item<Entry>> {
        let first = page.base.max(reading.from);
        let error = match self.page(partition_key, &page).await {
            Ok(chunks) => return chunks.0.into_iter().map(Item::Intact).collect(),
            Err(error) => error,
        };
        // If the page is damaged, search for its chunks by name, unless the manifest has earlier generations. Their
        // chunks hold different records at the same offsets, and the search could pick one of them.
        if reading.on_damage.admit(error.clone()).is_err() || !manifest.earlier.is_empty() {
            return vec![reading.lose(error, first, page.end)];
        }
        match self
            .find_by_name(partition_key, None, first..page.end)
            .await
        {
            Ok(found) => std::iter::once(reading.lose(error, first, first))
                .chain(found.into_iter().map(Item::Intact))
                .collect(),
            Err(error) => vec![Item::Failed(error)],
        }
    }

    async fn split_chunk(
        &self,
        partition_key: PartitionKey,
        chunk: Item<Entry>,
        reading: Reading,
    ) -> Vec<Item<(Arc<ChunkReader<'_>>, Span)>> {
        let chunk = match chunk {
            Item::Intact(chunk) => chunk,
            Item::Damaged(damage) => return vec![Item::Damaged(damage)],
            Item::Failed(error) => return vec![Item::Failed(error)],
        };
        match self.open_chunk(partition_key, &chunk, reading.from).await {
            Ok(mut reader) => {
                let spans: Vec<_> = std::iter::from_fn(|| reader.next_span()).collect();
                let reader = Arc::new(reader);
                let item = |span| Item::Intact((Arc::clone(&reader), span));
                spans.into_iter().map(item).collect()
            }
            Err(error) => vec![reading.lose(error, chunk.base, chunk.end)],
        }
    }

    /// Returns the offset of the first batch that has a record at or after `time`, or that has no timestamps. If there
    /// is none, returns the manifest's end. A damaged object is assumed to contain such a batch.
    pub async fn first_since(
        &self,
        partition_key: PartitionKey,
        manifest: &Manifest,
        time: Timestamp,
    ) -> Result<Offset, ArchiveError> {
        let is_recent = |max: Timestamp| max >= time || max < Timestamp::default();
        let has_recent =
            |entry: &&Entry| entry.end > manifest.log_start && is_recent(entry.max_timestamp);
        let Some(entry) = manifest.entries().find(has_recent) else {
            return Ok(manifest.end());
        };
        let mut offset = entry.base.max(manifest.log_start);
        let narrow = async {
            let chunk = if entry.is_page() {
                self.page(partition_key, entry)
                    .await?
                    .0
                    .iter()
                    .find(has_recent)
                    .copied()
            } else {
                Some(*entry)
            };
            let Some(chunk) = chunk else { return Ok(()) };
            offset = offset.max(chunk.base);
            let index = self.chunk_index(partition_key, &chunk).await?;
            let Some(span) = index.spans_since(offset, time).next() else {
                return Ok(());
            };
            offset = offset.max(span.first);
            let batches = self.read_span(&index, &span).await?;
            let mut headers = BatchIter::new(&batches).map_while(Result::ok);
            let first =
                headers.find(|(_, header)| is_recent(Timestamp::from_millis(header.max_timestamp)));
            offset =
                offset.max(first.map_or(span.end, |(_, header)| Offset::new(header.base_offset)));
            Ok(())
        };
        let narrowed = narrow.await;
        OnDamage::Skip.pass(narrowed, &mut Vec::new())?;
        Ok(offset)
    }
}

async fn read_span(item: Item<(Arc<ChunkReader<'_>>, Span)>, reading: Reading) -> Vec<Item<Bytes>> {
    let (reader, span) = match item {
        Item::Intact(part) => part,
        Item::Damaged(damage) => return vec![Item::Damaged(damage)],
        Item::Failed(error) => return vec![Item::Failed(error)],
    };
    let stored = match reader.fetch(&span).await {
        Ok(stored) => stored,
        Err(error) => return vec![reading.lose(error, span.first, span.end)],
    };
    if let Ok(batches) = reader.check(&span, stored.clone()) {
        return vec![Item::Intact(batches)];
    }
    let blocks = reader.blocks(&span, &stored).into_iter();
    let checked = blocks.map(|(block, bytes)| match reader.check(&block, bytes) {
        Ok(batches) => Item::Intact(batches),
        Err(error) => reading.lose(error, block.first, block.end),
    });
    checked.collect()
}
