//! Kafka's transaction index, `%020d.txnindex`. Each file lists the aborted transactions whose markers are in one
//! segment, in the order of the markers.
//!
//! ```text
//! version i16 = 0 | producer id i64 | first offset i64 | last offset i64 | last stable offset i64
//! ```
//!
//! The format has no checksum, and a missing entry would expose aborted records to consumers. Two checks detect such
//! damage. First, a checksum of each block of entries is kept in memory and verified on every read. Second, the
//! producer snapshot stores an [`IndexDigest`] of the file. The entries after the last full block are kept in memory.

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes};
use chronik_io::fs::{Disk, OpenMode, read_up_to};
use chronik_types::{Offset, ProducerId};

use crate::batch::{checksum, checksum_of};
use crate::error::FileError;
use crate::index::open_if_exists;

/// Bytes of one entry.
pub(crate) const ENTRY_BYTES: usize = 34;
const BLOCK_ENTRIES: usize = 128;
const BLOCK_BYTES: usize = BLOCK_ENTRIES * ENTRY_BYTES;
/// Bytes read at a time when a file is loaded.
const LOAD_BYTES: usize = 64 * BLOCK_BYTES;

/// A transaction that wrote records to a partition and was aborted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTransaction {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The offset of the transaction's marker.
    pub last_offset: Offset,
    /// The last stable offset after the marker: no transaction that ends later began below this offset.
    pub last_stable_offset: Offset,
}

impl AbortedTransaction {
    fn encode(&self) -> [u8; ENTRY_BYTES] {
        let mut bytes = [0; ENTRY_BYTES];
        let mut out = &mut bytes[2..];
        out.put_i64(self.producer_id.get());
        out.put_i64(self.first_offset.get());
        out.put_i64(self.last_offset.get());
        out.put_i64(self.last_stable_offset.get());
        bytes
    }

    /// Returns `None` unless the bytes are exactly one plausible entry.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.len() != ENTRY_BYTES || bytes.get_i16() != 0 {
            return None;
        }
        let [id, first, last, stable] = [(); 4].map(|()| bytes.get_i64());
        (id >= 0 && (0..last).contains(&first) && last < i64::MAX).then(|| Self {
            producer_id: ProducerId::new(id),
            first_offset: Offset::new(first),
            last_offset: Offset::new(last),
            last_stable_offset: Offset::new(stable),
        })
    }

    fn overlaps(&self, offsets: &Range<Offset>) -> bool {
        self.last_offset >= offsets.start && self.first_offset < offsets.end
    }
}

/// A digest of an index's entries, used to detect a changed or incomplete file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct IndexDigest {
    pub(crate) entries: u32,
    /// The offset of the last entry's marker.
    pub(crate) last_offset: Offset,
    /// A chained checksum that starts at 0. For each entry, the new value is the CRC-32C of the previous value and the
    /// entry.
    pub(crate) crc: u32,
}

/// The in-memory summary of [`BLOCK_ENTRIES`] entries that are in the file.
#[derive(Clone, Copy, Debug)]
struct Block {
    first_offset_min: Offset,
    last_offset: Offset,
    last_stable_offset: Offset,
    crc: u32,
}

/// The index of one segment. Only a segment with an aborted transaction has one.
#[derive(Debug)]
pub(crate) struct TransactionIndex {
    path: PathBuf,
    blocks: Vec<Block>,
    /// The entries after the blocks.
    tail: Vec<AbortedTransaction>,
    /// The number of entries of `tail` that are in the file.
    tail_written: usize,
    digest: IndexDigest,
    /// Whether the file was written since its last sync.
    is_dirty: bool,
}

impl TransactionIndex {
    /// An index without entries. Its first flush replaces any file at `path`.
    pub(crate) fn new(path: PathBuf) -> Self {
        Self {
            path,
            blocks: Vec::new(),
            tail: Vec::new(),
            tail_written: 0,
            digest: IndexDigest::default(),
            is_dirty: false,
        }
    }

    /// Loads entries from the start of the file for as long as their marker offsets ascend and lie within `offsets`.
    /// The caller must compare the resulting digest with a trusted digest, and call [`Self::truncate_file`] before it
    /// adds entries.
    pub(crate) fn load(
        disk: &dyn Disk,
        path: PathBuf,
        mut offsets: Range<Offset>,
    ) -> Result<Self, FileError> {
        let mut index = Self::new(path);
        let Some(file) = open_if_exists(disk, &index.path, OpenMode::Read)? else {
            return Ok(index);
        };
        let len = file.len();
        let len = len.map_err(|e| FileError::new("get the size of", &index.path, e))?;
        loop {
            let position = index.written_bytes();
            let left = usize::try_from(len - position).unwrap_or(usize::MAX);
            let bytes = read_up_to(&*file, position, left.min(LOAD_BYTES));
            let bytes = bytes.map_err(|e| FileError::new("read", &index.path, e))?;
            for entry in decode_all(&bytes) {
                if !offsets.contains(&entry.last_offset) {
                    break;
                }
                offsets.start = entry.last_offset.next();
                index.push(entry);
            }
            index.note_written();
            if index.written_bytes() < position + LOAD_BYTES as u64 {
                break;
            }
        }
        Ok(index)
    }

    /// Truncates the file after the entries that were loaded.
    pub(crate) fn truncate_file(&self, disk: &dyn Disk) -> Result<(), FileError> {
        let Some(file) = open_if_exists(disk, &self.path, OpenMode::ReadWrite)? else {
            return Ok(());
        };
        let failed = |e| FileError::new("truncate", &self.path, e);
        if file.len().map_err(failed)? > self.written_bytes() {
            file.set_len(self.written_bytes()).map_err(failed)?;
        }
        Ok(())
    }

    pub(crate) fn digest(&self) -> IndexDigest {
        self.digest
    }

    /// Adds an entry in memory.
    pub(crate) fn push(&mut self, entry: AbortedTransaction) {
        self.digest = IndexDigest {
            entries: self.digest.entries + 1,
            last_offset: entry.last_offset,
            crc: checksum_of(&[&self.digest.crc.to_be_bytes(), &entry.encode()]),
        };
        self.tail.push(entry);
    }

    /// Whether the last push has completed a block. The next flush drops the entries of that block from memory.
    pub(crate) fn has_filled_block(&self) -> bool {
        self.tail.len().is_multiple_of(BLOCK_ENTRIES)
    }

    /// Writes the new entries to the page cache. After an error they stay in memory.
    pub(crate) fn flush(&mut self, disk: &dyn Disk) -> Result<(), FileError> {
        let unwritten = &self.tail[self.tail_written..];
        if unwritten.is_empty() {
            return Ok(());
        }
        let failed = |e| FileError::new("write", &self.path, e);
        let file = disk.open(&self.path, OpenMode::CreateOrOpen);
        let file = file.map_err(failed)?;
        let position = self.written_bytes();
        if position == 0 {
            file.set_len(0).map_err(failed)?;
        }
        let bytes = Bytes::from(encode_all(unwritten));
        file.write_at(&[bytes], position).map_err(failed)?;
        self.is_dirty = true;
        self.note_written();
        Ok(())
    }

    /// Whether the file needs a sync.
    pub(crate) fn is_dirty(&self) -> bool {
        self.is_dirty
    }

    /// Whether every entry is in the file, and synced.
    pub(crate) fn is_synced(&self) -> bool {
        !self.is_dirty && self.tail_written == self.tail.len()
    }

    /// The file, if it needs a sync.
    pub(crate) fn dirty_path(&self) -> Option<PathBuf> {
        self.is_dirty.then(|| self.path.clone())
    }

    /// Marks the file as synced. The caller must then sync the file, and must end the process if the sync fails.
    pub(crate) fn set_clean(&mut self) {
        self.is_dirty = false;
    }

    /// Adds this index's matching entries and blocks to `search`. Returns true if later segments cannot have further
    /// matches.
    pub(crate) fn search(&self, search: &mut AbortedSearch) -> bool {
        let offsets = &search.offsets;
        let first = self
            .blocks
            .partition_point(|block| block.last_offset < offsets.start);
        for (at, block) in self.blocks.iter().enumerate().skip(first) {
            if block.first_offset_min < offsets.end {
                let position = (at * BLOCK_BYTES) as u64;
                search.unread.push((self.path.clone(), position, block.crc));
            }
            if block.last_stable_offset >= offsets.end {
                return true;
            }
        }
        let found = self.tail.iter().filter(|entry| entry.overlaps(offsets));
        search.found.extend(found);
        self.tail
            .last()
            .is_some_and(|last| last.last_stable_offset >= offsets.end)
    }

    fn written_bytes(&self) -> u64 {
        (self.blocks.len() * BLOCK_BYTES + self.tail_written * ENTRY_BYTES) as u64
    }

    /// Records that all entries of `tail` are in the file. In memory, each full block of entries is then replaced by a
    /// summary.
    fn note_written(&mut self) {
        let whole = self.tail.len() - self.tail.len() % BLOCK_ENTRIES;
        for entries in self.tail[..whole].chunks(BLOCK_ENTRIES) {
            let last = entries[BLOCK_ENTRIES - 1];
            let firsts = entries.iter().map(|entry| entry.first_offset);
            self.blocks.push(Block {
                first_offset_min: firsts.fold(last.first_offset, Offset::min),
                last_offset: last.last_offset,
                last_stable_offset: last.last_stable_offset,
                crc: checksum(&encode_all(entries)),
            });
        }
        self.tail.drain(..whole);
        self.tail.shrink_to(BLOCK_ENTRIES);
        self.tail_written = self.tail.len();
    }
}

/// A search for the aborted transactions that overlap a range of offsets. The in-memory part runs under the log's lock,
/// and the index files are read after the lock is released.
#[derive(Debug)]
pub(crate) struct AbortedSearch {
    offsets: Range<Offset>,
    found: Vec<AbortedTransaction>,
    /// The blocks to read: file, position and checksum.
    unread: Vec<(PathBuf, u64, u32)>,
}

impl AbortedSearch {
    pub(crate) fn new(offsets: Range<Offset>) -> Self {
        Self {
            offsets,
            found: Vec::new(),
            unread: Vec::new(),
        }
    }

    /// Whether [`Self::finish`] may wait for the disk.
    pub(crate) fn needs_files(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Returns the transactions in the order of their first offsets, or `None` if a file is missing or corrupt.
    pub(crate) fn finish(
        mut self,
        disk: &dyn Disk,
    ) -> Result<Option<Vec<AbortedTransaction>>, FileError> {
        for (path, position, crc) in &self.unread {
            let bytes = match read_block(disk, path, *position) {
                Err(error) if error.is_device_failure() => return Ok(None),
                read => read?,
            };
            if bytes.len() < BLOCK_BYTES || checksum(&bytes) != *crc {
                return Ok(None);
            }
            let found = decode_all(&bytes).filter(|entry| entry.overlaps(&self.offsets));
            self.found.extend(found);
        }
        self.found.sort_unstable_by_key(|entry| entry.first_offset);
        Ok(Some(self.found))
    }
}

fn read_block(disk: &dyn Disk, path: &Path, position: u64) -> Result<Bytes, FileError> {
    let Some(file) = open_if_exists(disk, path, OpenMode::Read)? else {
        return Ok(Bytes::new());
    };
    read_up_to(&*file, position, BLOCK_BYTES).map_err(|e| FileError::new("read", path, e))
}

fn encode_all(entries: &[AbortedTransaction]) -> Vec<u8> {
    entries
        .iter()
        .flat_map(AbortedTransaction::encode)
        .collect()
}

/// The entries up to the first invalid one.
fn decode_all(bytes: &[u8]) -> impl Iterator<Item = AbortedTransaction> {
    bytes
        .chunks(ENTRY_BYTES)
        .map_while(AbortedTransaction::decode)
}
