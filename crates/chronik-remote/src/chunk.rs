//! The chunk format: record batches exactly as they are in the log, followed by a footer in the object envelope.
//!
//! ```text
//! footer   list of block, list of aborted, list of (leader epoch i32, first offset i64)
//! block    first offset i64, bytes u32, max timestamp i64, CRC-32C u32
//! aborted  producer id i64, first offset i64, offset of the marker i64
//! ```
//! Blocks consist of whole batches and are contiguous from position 0, so a reader can fetch and verify part of a
//! chunk.

use bytes::Bytes;
use chronik_protocol::BatchIter;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{LeaderEpoch, Offset, ProducerId, Timestamp};

use crate::aborted::Aborted;
use crate::manifest::Entry;
use crate::object::{Object, checksum, read_time, write_time};

const BLOCK_BYTES: usize = 256 << 10;

/// The size limits of chunks and pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sizes {
    /// A chunk is full once it has this many bytes.
    pub chunk_bytes: u64,
    /// The number of chunks in a page, which is also the most that are merged at once. It must be at least 4.
    pub page_chunks: usize,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            chunk_bytes: 16 << 20,
            page_chunks: 64,
        }
    }
}

impl Sizes {
    /// The size of a probe chunk, which tests whether the store accepts writes again.
    #[must_use]
    pub const fn probe_bytes(self) -> u64 {
        self.chunk_bytes.div_ceil(256)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Block {
    pub(crate) first_offset: Offset,
    pub(crate) bytes: u32,
    pub(crate) max_timestamp: Timestamp,
    pub(crate) crc: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Footer {
    pub(crate) blocks: Vec<Block>,
    pub(crate) aborted: Vec<Aborted>,
    /// Where each leader epoch begins within the chunk.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
}

impl Object for Footer {
    const KIND: u8 = 3;

    fn write(&self, w: &mut Writer) {
        w.list(self.blocks.iter(), |w, block| {
            w.i64(block.first_offset.get());
            w.u32(block.bytes);
            write_time(w, block.max_timestamp);
            w.u32(block.crc);
        });
        w.list(self.aborted.iter(), |w, aborted| {
            w.i64(aborted.producer_id.get());
            w.i64(aborted.first_offset.get());
            w.i64(aborted.last_offset.get());
        });
        w.list(self.epochs.iter(), |w, (epoch, offset)| {
            w.i32(epoch.get());
            w.i64(offset.get());
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let blocks = r.list(|r| {
            Ok(Block {
                first_offset: Offset::new(r.i64()?),
                bytes: r.u32()?,
                max_timestamp: read_time(r)?,
                crc: r.u32()?,
            })
        })?;
        let aborted = r.list(|r| {
            Ok(Aborted {
                producer_id: ProducerId::new(r.i64()?),
                first_offset: Offset::new(r.i64()?),
                last_offset: Offset::new(r.i64()?),
            })
        })?;
        let epochs = r.list(|r| Ok((LeaderEpoch::new(r.i32()?), Offset::new(r.i64()?))))?;
        Ok(Self {
            blocks,
            aborted,
            epochs,
        })
    }
}

/// Builds a chunk from consecutive reads of a log.
#[derive(Debug)]
pub struct ChunkBuilder {
    /// Whether the chunk may become the only copy of its records. If so, sending the store a checksum is worth the
    /// cost.
    pub is_tiered: bool,
    pub(crate) entry: Entry,
    pub(crate) parts: Vec<Bytes>,
    pub(crate) footer: Footer,
}

impl ChunkBuilder {
    /// Starts a chunk at `base`, the end offset of the previous chunk. `suffix` is a random number that makes the key
    /// unique.
    #[must_use]
    pub fn new(base: Offset, suffix: u64) -> Self {
        let entry = Entry {
            base,
            end: base,
            bytes: 0,
            footer_bytes: 0,
            max_timestamp: Timestamp::from_millis(-1),
            arrived: None,
            last_epoch: LeaderEpoch::new(-1),
            suffix,
        };
        Self {
            is_tiered: false,
            entry,
            parts: Vec::new(),
            footer: Footer::default(),
        }
    }

    /// The greatest timestamp of the batches added so far.
    #[must_use]
    pub const fn max_timestamp(&self) -> Timestamp {
        self.entry.max_timestamp
    }

    /// Sets [`Entry::arrived`].
    pub const fn set_arrived(&mut self, arrived: Option<Timestamp>) {
        self.entry.arrived = arrived;
    }

    /// The total size of the batches added so far.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.entry.bytes
    }

    /// The offset after the last batch, or the base offset if the chunk is empty.
    #[must_use]
    pub const fn end(&self) -> Offset {
        self.entry.end
    }

    /// The random suffix of the chunk's key.
    #[must_use]
    pub const fn suffix(&self) -> u64 {
        self.entry.suffix
    }

    /// Adds whole, verified batches, and the aborted transactions that overlap them.
    pub fn push(&mut self, batches: Bytes, aborted: impl IntoIterator<Item = Aborted>) {
        let mut start = 0;
        let mut open = None::<(Offset, Timestamp)>;
        for (at, header) in BatchIter::new(&batches).map_while(Result::ok) {
            let end = at + header.size();
            let time = Timestamp::from_millis(header.max_timestamp);
            let offset = Offset::new(header.base_offset);
            let (first_offset, max) = open.get_or_insert((offset, time));
            *max = time.max(*max);
            if end - start >= BLOCK_BYTES || end == batches.len() {
                self.footer.blocks.push(Block {
                    first_offset: *first_offset,
                    bytes: u32::try_from(end - start).expect("a batch is below 2 GiB"),
                    max_timestamp: *max,
                    crc: checksum([&batches[start..end]]),
                });
                start = end;
                open = None;
            }
            self.entry.end = Offset::new(header.next_offset());
            let epoch = LeaderEpoch::new(header.partition_leader_epoch);
            if std::mem::replace(&mut self.entry.last_epoch, epoch) != epoch {
                self.footer.epochs.push((epoch, offset));
            }
            self.entry.max_timestamp = self.entry.max_timestamp.max(time);
        }
        assert_eq!(start, batches.len(), "a chunk takes only whole batches");
        self.entry.bytes += batches.len() as u64;
        self.parts.push(batches);
        self.footer.aborted.extend(aborted);
    }
}
