//! Reads parts of a chunk, and checks each block.
//!
//! Invariant: a batch that begins at or beyond the end offset in the chunk's entry is never returned.

use std::ops::Range;

use bytes::Bytes;
use chronik_protocol::BatchIter;
use chronik_types::codec::DecodeError;
use chronik_types::{Offset, Timestamp};

use crate::aborted::AbortedSet;
use crate::archive::{Archive, ArchiveError, CHUNKS};
use crate::chunk::{Block, Footer};
use crate::manifest::Entry;
use crate::object::{PartitionKey, checksum, unseal};

/// The approximate number of bytes that [`ChunkReader::next`] reads with one request.
const READ_BYTES: u64 = 1 << 20;

/// The footer of a stored chunk.
#[derive(Debug)]
pub struct ChunkIndex {
    key: String,
    entry: Entry,
    blocks: Vec<Block>,
    aborted: AbortedSet,
}

/// Consecutive blocks of a chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    blocks: Range<usize>,
    positions: Range<u64>,
    /// The first offset of the span.
    pub first: Offset,
    /// The offset with which the next span or chunk begins.
    pub end: Offset,
}

impl Span {
    /// The total size of the span's batches.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.positions.end - self.positions.start
    }
}

fn bytes_of(blocks: &[Block]) -> u64 {
    blocks.iter().map(|block| u64::from(block.bytes)).sum()
}

impl ChunkIndex {
    /// The entry of the chunk that this index describes.
    #[must_use]
    pub const fn entry(&self) -> &Entry {
        &self.entry
    }

    fn block_of(&self, offset: Offset) -> usize {
        let later = self
            .blocks
            .partition_point(|block| block.first_offset <= offset);
        later.saturating_sub(1)
    }

    fn span_of(&self, blocks: Range<usize>) -> Span {
        let all = &self.blocks;
        let start = bytes_of(&all[..blocks.start]);
        let next = all.get(blocks.end);
        Span {
            first: all
                .get(blocks.start)
                .map_or(self.entry.base, |block| block.first_offset),
            positions: start..start + bytes_of(&all[blocks.clone()]),
            end: next.map_or(self.entry.end, |block| {
                block.first_offset.min(self.entry.end)
            }),
            blocks,
        }
    }

    /// Returns a span of about `bytes` that starts at the block containing `from`. If only a small remainder of the
    /// chunk would be left, it is included, which saves a request.
    #[must_use]
    pub fn span(&self, from: Offset, bytes: u64) -> Span {
        let first = self.block_of(from);
        let all = &self.blocks;
        let mut end = first;
        let mut taken = 0;
        let rest = bytes_of(&all[first..]);
        while let Some(block) = all.get(end)
            && (taken < bytes.max(1) || rest < bytes + bytes / 2)
        {
            end += 1;
            taken += u64::from(block.bytes);
        }
        self.span_of(first..end)
    }

    /// Returns one span for each block whose maximum timestamp is at least `time`, starting at the block containing
    /// `from`.
    pub fn spans_since(&self, from: Offset, time: Timestamp) -> impl Iterator<Item = Span> {
        let blocks = self.blocks.iter().enumerate();
        blocks
            .skip(self.block_of(from))
            .filter(move |(_, block)| block.max_timestamp >= time)
            .map(|(at, _)| self.span_of(at..at + 1))
    }

    /// The aborted transactions that overlap the chunk.
    #[must_use]
    pub const fn aborted(&self) -> &AbortedSet {
        &self.aborted
    }

    fn checked(&self, span: &Span, mut bytes: Bytes) -> Result<Bytes, DecodeError> {
        let mut rest = &bytes[..];
        for block in &self.blocks[span.blocks.clone()] {
            let batches = rest.split_off(..block.bytes as usize).unwrap_or_default();
            if checksum([batches]) != block.crc {
                return Err(DecodeError::Invalid { what: "checksum" });
            }
        }
        if span.end == self.entry.end {
            let mut headers = BatchIter::new(&bytes).map_while(Result::ok);
            let beyond = headers.find(|(_, header)| header.base_offset >= span.end.get());
            bytes.truncate(beyond.map_or(usize::MAX, |(at, _)| at));
        }
        Ok(bytes)
    }
}

impl Archive {
    /// Reads a chunk from the position `start` on, and splits the footer off.
    async fn read_index(
        &self,
        partition_key: PartitionKey,
        entry: &Entry,
        start: u64,
    ) -> Result<(Bytes, ChunkIndex), ArchiveError> {
        let key = self.entry_key(partition_key, CHUNKS, entry);
        let end = entry.bytes.saturating_add(entry.footer_bytes.into());
        let mut batches = self.get_exact(&key, start..end).await?;
        let footer = batches.split_off(batches.len() - entry.footer_bytes as usize);
        let footer: Footer =
            unseal(&key, &footer).map_err(|error| self.undecodable(&key, error))?;
        if bytes_of(&footer.blocks) != entry.bytes {
            return Err(self.undecodable(&key, DecodeError::Invalid { what: "size" }));
        }
        let index = ChunkIndex {
            key,
            entry: *entry,
            blocks: footer.blocks,
            aborted: AbortedSet::new(footer.aborted),
        };
        Ok((batches, index))
    }

    /// Reads and checks a chunk's footer.
    pub async fn chunk_index(
        &self,
        partition_key: PartitionKey,
        entry: &Entry,
    ) -> Result<ChunkIndex, ArchiveError> {
        Ok(self.read_index(partition_key, entry, entry.bytes).await?.1)
    }

    /// Reads a whole chunk with one request, and checks it.
    pub async fn verify_chunk(
        &self,
        partition_key: PartitionKey,
        entry: &Entry,
    ) -> Result<(), ArchiveError> {
        let (batches, index) = self.read_index(partition_key, entry, 0).await?;
        let checked = index.checked(&index.span_of(0..index.blocks.len()), batches);
        checked
            .map(drop)
            .map_err(|error| self.undecodable(&index.key, error))
    }

    /// Reads the batches of a span and verifies their checksums.
    pub async fn read_span(&self, index: &ChunkIndex, span: &Span) -> Result<Bytes, ArchiveError> {
        let bytes = self.get_exact(&index.key, span.positions.clone()).await?;
        index
            .checked(span, bytes)
            .map_err(|error| self.undecodable(&index.key, error))
    }

    /// Reads a chunk's footer, and returns a reader that starts at the block containing `from`.
    pub async fn open_chunk(
        &self,
        partition_key: PartitionKey,
        entry: &Entry,
        from: Offset,
    ) -> Result<ChunkReader<'_>, ArchiveError> {
        let is_small = entry.bytes.saturating_add(entry.footer_bytes.into()) <= READ_BYTES;
        let start = if is_small { 0 } else { entry.bytes };
        let (batches, index) = self.read_index(partition_key, entry, start).await?;
        Ok(ChunkReader {
            archive: self,
            whole: is_small.then_some(batches),
            next: Some(from),
            index,
        })
    }
}

/// Reads the batches of one chunk in their order.
#[derive(Debug)]
pub struct ChunkReader<'a> {
    archive: &'a Archive,
    index: ChunkIndex,
    /// All batches of a small chunk, which are read in the same request as its footer.
    whole: Option<Bytes>,
    /// An offset within the next block to read, or `None` at the end.
    next: Option<Offset>,
}

impl ChunkReader<'_> {
    /// See [`ChunkIndex::aborted`].
    #[must_use]
    pub const fn aborted(&self) -> &AbortedSet {
        self.index.aborted()
    }

    /// Reads and verifies the next batches. Returns `None` at the end of the chunk.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ArchiveError> {
        match self.next_span() {
            Some(span) => self.check(&span, self.fetch(&span).await?).map(Some),
            None => Ok(None),
        }
    }

    pub(crate) fn next_span(&mut self) -> Option<Span> {
        let span = self.index.span(self.next?, READ_BYTES);
        self.next = (span.end < self.index.entry.end).then_some(span.end);
        Some(span)
    }

    /// Reads the bytes of a span without verifying them.
    pub(crate) async fn fetch(&self, span: &Span) -> Result<Bytes, ArchiveError> {
        let key = &self.index.key;
        let positions = span.positions.clone();
        match &self.whole {
            Some(whole) => Ok(part(whole, positions)),
            None => self.archive.get_exact(key, positions).await,
        }
    }

    /// Verifies the bytes of a span, and returns its batches.
    pub(crate) fn check(&self, span: &Span, bytes: Bytes) -> Result<Bytes, ArchiveError> {
        let checked = self.index.checked(span, bytes);
        checked.map_err(|error| self.archive.undecodable(&self.index.key, error))
    }

    /// The blocks of a span that lie before the chunk's end, each with its part of the span's bytes.
    pub(crate) fn blocks(&self, span: &Span, bytes: &Bytes) -> Vec<(Span, Bytes)> {
        let blocks = span.blocks.clone().map(|at| self.index.span_of(at..at + 1));
        let with_bytes = |block: Span| {
            let start = block.positions.start - span.positions.start;
            let bytes = part(bytes, start..start + block.bytes());
            (block, bytes)
        };
        blocks
            .filter(|block| block.first < block.end)
            .map(with_bytes)
            .collect()
    }
}

fn part(bytes: &Bytes, positions: Range<u64>) -> Bytes {
    let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
    bytes.slice(within(positions.start)..within(positions.end))
}
