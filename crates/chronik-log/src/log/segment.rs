//! One segment of a log: the file of batches and its indexes.
//!
//! Invariant: a file that was written stays open until its sync has succeeded. Files are opened lazily. A file that is
//! only being read stays open only if at most half of the allowed file descriptors are in use.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_io::fs::{File, OpenMode};
use chronik_io::page_bytes;
use chronik_types::{Offset, Timestamp};

use super::index_builder::IndexBuilder;
use super::read::tail::Tail;
use super::scan::SegmentScan;
use crate::batch::{Batches, Header};
use crate::error::{FileError, is_immutable};
use crate::index::{Index, OffsetEntry, TimeEntry};
use crate::log::Shared;
use crate::transactions::TransactionIndex;

/// A summary of a segment, for tools.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentInfo {
    /// The first offset it may hold.
    pub base_offset: Offset,
    /// Bytes of batches.
    pub bytes: u64,
    /// The greatest timestamp in it.
    pub max_timestamp: Option<Timestamp>,
}

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) base: Offset,
    pub(super) path: PathBuf,
    pub(super) size: u64,
    /// A token that identifies the segment's contents. A truncation replaces the token, so a running scrub can detect
    /// that the bytes have changed.
    pub(super) contents: Arc<()>,
    file: Option<Arc<dyn File>>,
    /// Whether the file was written since the last sync began.
    pub(super) dirty: bool,
    pub(super) offsets: Index<OffsetEntry>,
    pub(super) times: Index<TimeEntry>,
    pub(super) tail: Tail,
    /// The transaction index. `None` unless the segment has the marker of an aborted transaction.
    pub(super) aborted: Option<Box<TransactionIndex>>,
    /// The greatest timestamp and the last offset of the first batch that has it.
    pub(super) max_timestamp: Option<(i64, Offset)>,
    /// The greatest timestamp of the first batch, from which the segment's age is measured.
    pub(super) first_timestamp: Option<i64>,
    /// The segment's creation time, in wall-clock ms. For a recovered segment, this is the modification time that its
    /// file had at startup.
    pub(super) begun: i64,
    /// The time of the last append on this node, in wall-clock ms. It equals `begun` if nothing was appended since
    /// startup.
    pub(super) written_at: i64,
    /// When the newest record reached the cluster, in wall-clock ms. It is earlier than `written_at` if the records
    /// were replicated or imported later. The file's modification time stores it.
    pub(super) arrived_at: i64,
    /// Bytes since the last index entry.
    since_index: u64,
    /// The position up to which writeback was started.
    written_back: u64,
    /// The position up to which sockets may refer to the file's pages, because of zero-copy reads.
    regions_end: u64,
    /// A flag shared with the segment's file regions. A truncation below `regions_end` sets it.
    is_invalidated: Option<Arc<AtomicBool>>,
}

/// While a segment grows, writeback is started each time this many bytes have accumulated. A checkpoint would otherwise
/// write everything at once, and delay the journal's syncs.
const WRITEBACK_BYTES: u64 = 256 << 10;

/// The name of a file of the segment at `base`.
pub(super) fn file_name(base: Offset, suffix: &str) -> String {
    format!("{:020}{suffix}", base.get())
}

impl Segment {
    /// Creates a segment without files. The first write creates them.
    pub(super) fn new(dir: &Path, base: Offset, begun: i64) -> Self {
        Self {
            base,
            path: dir.join(file_name(base, ".log")),
            size: 0,
            contents: Arc::default(),
            file: None,
            dirty: false,
            offsets: Index::empty(dir.join(file_name(base, ".index"))),
            times: Index::empty(dir.join(file_name(base, ".timeindex"))),
            tail: Tail::default(),
            aborted: None,
            max_timestamp: None,
            first_timestamp: None,
            begun,
            written_at: begun,
            arrived_at: begun,
            since_index: 0,
            written_back: 0,
            regions_end: 0,
            is_invalidated: None,
        }
    }

    /// Like [`Self::new`], with `.cleaned` file names, for a segment that is written to replace others.
    pub(super) fn new_cleaned(dir: &Path, base: Offset, begun: i64) -> Self {
        let name = |suffix: &str| dir.join(file_name(base, &format!("{suffix}.cleaned")));
        Self {
            path: name(".log"),
            offsets: Index::empty(name(".index")),
            times: Index::empty(name(".timeindex")),
            ..Self::new(dir, base, begun)
        }
    }

    pub(super) fn info(&self) -> SegmentInfo {
        SegmentInfo {
            base_offset: self.base,
            bytes: self.size,
            max_timestamp: self.max_timestamp.map(|max| Timestamp::from_millis(max.0)),
        }
    }

    /// The open file, for writing.
    pub(super) fn file_to_write(&mut self, shared: &Shared) -> Result<Arc<dyn File>, FileError> {
        if let Some(file) = &self.file {
            return Ok(Arc::clone(file));
        }
        let file = shared
            .env
            .disk
            .open(&self.path, OpenMode::CreateOrOpen)
            .map_err(|e| FileError::new("open", &self.path, e))?;
        file.track_appends();
        shared.descriptors.note_opened();
        if shared.descriptors.is_near_limit() {
            shared.housekeeper.wake();
        }
        self.file = Some(Arc::clone(&file));
        Ok(file)
    }

    /// The file for reading. It is kept open unless too many descriptors are in use.
    pub(super) fn file_to_read(&mut self, shared: &Shared) -> Result<Arc<dyn File>, FileError> {
        if !shared.descriptors.is_over_half_of_limit() || self.file.is_some() {
            match self.file_to_write(shared) {
                Err(error) if is_immutable(&error.source) => {}
                opened => return opened,
            }
        }
        shared
            .env
            .disk
            .open(&self.path, OpenMode::Read)
            .map_err(|e| FileError::new("open", &self.path, e))
    }

    pub(super) fn open_file(&self) -> Option<Arc<dyn File>> {
        self.file.clone()
    }

    /// Whether its file can be written without opening it.
    pub(super) fn is_open(&self) -> bool {
        self.file.is_some()
    }

    /// Whether the segment and its indexes have no unsynced changes.
    pub(super) fn is_synced(&self) -> bool {
        !self.dirty && !self.offsets.is_dirty() && !self.times.is_dirty()
    }

    /// Closes the file unless it has unsynced bytes.
    pub(super) fn close_if_clean(&mut self, shared: &Shared) {
        if !self.dirty && self.file.take().is_some() {
            shared.descriptors.note_closed();
        }
    }

    /// Writes whole batches at the end of the file, into the page cache. If the write fails, the file is truncated back
    /// to its previous size. If the truncation fails too, its error is returned instead of the write error.
    /// [`FileError::is_full`] is false for the truncation's error.
    pub(super) fn write(&mut self, shared: &Shared, batches: &Batches) -> Result<(), FileError> {
        let file = self.file_to_write(shared)?;
        self.dirty = true;
        if let Err(error) = file.write_at(batches.pieces(), self.size) {
            file.set_len(self.size)
                .map_err(|e| FileError::new("truncate", &self.path, e))?;
            return Err(FileError::new("write", &self.path, error));
        }
        Ok(())
    }

    /// Stores [`Self::arrived_at`] in the file. Call it after writing records that arrived earlier.
    pub(super) fn store_arrival(&mut self, shared: &Shared) {
        if let Ok(file) = self.file_to_read(shared) {
            file.set_modified(Timestamp::from_millis(self.arrived_at));
        }
    }

    /// Starts writeback once enough pages have accumulated, without waiting for it.
    pub(super) fn write_back_early(&mut self) {
        let whole = self.whole_pages();
        if whole < self.written_back + WRITEBACK_BYTES {
            return;
        }
        if let Some(file) = &self.file {
            file.start_writeback(self.written_back, whole - self.written_back);
        }
        self.written_back = whole;
    }

    /// Marks the segment as clean, because a sync of everything written so far is starting.
    pub(super) fn set_clean(&mut self) {
        self.dirty = false;
        self.written_back = self.whole_pages();
    }

    /// The segment's size in bytes, rounded down to whole pages. The partial last page is left out of writeback,
    /// because the next append to that page would have to wait for the writeback to finish.
    fn whole_pages(&self) -> u64 {
        self.size / page_bytes() * page_bytes()
    }

    /// Updates the size, timestamps and indexes for a batch that was written at the end.
    pub(super) fn note(
        &mut self,
        shared: &Shared,
        header: &Header,
        interval: u64,
    ) -> Result<(), FileError> {
        let disk = &*shared.env.disk;
        let last = header.last_offset();
        if self.first_timestamp.is_none() {
            self.first_timestamp = Some(header.max_timestamp);
        }
        if self
            .max_timestamp
            .is_none_or(|max| max.0 < header.max_timestamp)
        {
            self.max_timestamp = Some((header.max_timestamp, last));
        }
        let position = u32::try_from(self.size).unwrap_or(u32::MAX);
        // The size is updated first, because the batch is in the file even if its index entries fail on a full disk.
        self.size += header.size as u64;
        if self.since_index <= interval {
            self.since_index += header.size as u64;
            return Ok(());
        }
        self.since_index = header.size as u64;
        let relative = self.relative(last);
        let pushed = self.offsets.push(disk, OffsetEntry { relative, position });
        let time_pushed = self.push_time(shared);
        pushed.and(time_pushed)
    }

    fn push_time(&mut self, shared: &Shared) -> Result<(), FileError> {
        let Some((timestamp, offset)) = self.max_timestamp else {
            return Ok(());
        };
        let relative = self.relative(offset);
        self.times.push(
            &*shared.env.disk,
            TimeEntry {
                timestamp,
                relative,
            },
        )
    }

    /// Completes the indexes of a segment that receives no more appends, and writes them to the page cache.
    pub(super) fn finish(&mut self, shared: &Shared) -> Result<(), FileError> {
        self.tail = Tail::default();
        self.push_time(shared)?;
        self.flush_indexes(shared)
    }

    /// Replaces the indexes and timestamps; the entries are written by the next flush.
    pub(super) fn set_indexes(
        &mut self,
        shared: &Shared,
        built: IndexBuilder,
    ) -> Result<(), FileError> {
        self.first_timestamp = built.first_timestamp;
        self.max_timestamp = built.max_timestamp;
        self.since_index = built.since_entry;
        self.offsets.replace(&*shared.env.disk, built.offsets)?;
        self.times.replace(&*shared.env.disk, built.times)
    }

    pub(super) fn flush_indexes(&mut self, shared: &Shared) -> Result<(), FileError> {
        if let Some(aborted) = &mut self.aborted {
            aborted.flush(&*shared.env.disk)?;
        }
        self.offsets.flush(&*shared.env.disk)?;
        self.times.flush(&*shared.env.disk)
    }

    fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset.get() - self.base.get()).unwrap_or(u32::MAX)
    }

    /// Whether the indexes can store `last_offset` relative to the base offset.
    pub(super) fn can_hold(&self, last_offset: Offset) -> bool {
        i32::try_from(last_offset.get() - self.base.get()).is_ok()
    }

    /// Registers a file region that ends at `upto`. The returned flag is set if a truncation removes bytes of any
    /// registered region.
    pub(super) fn register_region(&mut self, upto: u64) -> Arc<AtomicBool> {
        self.regions_end = self.regions_end.max(upto);
        Arc::clone(self.is_invalidated.get_or_insert_default())
    }

    /// Assumes that the previous process sent the whole segment with zero-copy reads, so that sockets may still refer
    /// to its pages.
    pub(super) fn assume_sent_zero_copy(&mut self) {
        self.regions_end = self.size;
    }

    /// Truncates what the file has beyond the segment, after a recovery has overwritten it. Sockets of the previous
    /// process may still be sending its pages.
    pub(super) fn drop_leftover(&mut self, shared: &Shared) -> Result<(), FileError> {
        let file = self.file_to_write(shared)?;
        self.assume_sent_zero_copy();
        self.written_back = self.written_back.min(self.size);
        file.truncate_preserving_sent(self.size)
            .map_err(|e| FileError::new("truncate", &self.path, e))
    }

    /// Truncates the file and everything derived from it to `size`. The caller must then update the greatest timestamp.
    pub(super) fn cut(&mut self, shared: &Shared, size: u64, end: Offset) -> Result<(), FileError> {
        let file = self.file_to_write(shared)?;
        self.tail = Tail::default();
        // If the truncation reaches into a zero-copy region, invalidate the regions and preserve the pages that sockets
        // still refer to. Regions hold only committed records, so this happens only after an unclean election or during
        // recovery.
        let cut = if size < self.regions_end {
            self.regions_end = size;
            if let Some(is_invalidated) = self.is_invalidated.take() {
                is_invalidated.store(true, Ordering::SeqCst);
            }
            file.truncate_preserving_sent(size)
        } else {
            file.set_len(size)
        };
        cut.map_err(|e| FileError::new("truncate", &self.path, e))?;
        self.dirty = true;
        self.size = size;
        self.contents = Arc::default();
        let disk = &*shared.env.disk;
        self.offsets
            .retain_prefix(disk, |entry| u64::from(entry.position) < size)?;
        let relative = self.relative(end);
        self.times
            .retain_prefix(disk, |entry| entry.relative < relative)?;
        self.since_index = 0;
        self.written_back = self.written_back.min(size);
        Ok(())
    }

    /// Opens a segment's existing files. The size and the index entries are taken as found, without verification.
    pub(super) fn open(
        shared: &Shared,
        dir: &Path,
        base: Offset,
        begun: i64,
    ) -> Result<Self, FileError> {
        let mut segment = Self::new(dir, base, begun);
        let disk = &*shared.env.disk;
        segment.offsets = Index::open(disk, dir.join(file_name(base, ".index")))?;
        segment.times = Index::open(disk, dir.join(file_name(base, ".timeindex")))?;
        let file = disk
            .open(&segment.path, OpenMode::Read)
            .map_err(|e| FileError::new("open", &segment.path, e))?;
        segment.size = file
            .len()
            .map_err(|e| FileError::new("get the size of", &segment.path, e))?;
        segment.written_back = segment.whole_pages();
        segment.begun = file.modified().map_or(begun, |time| time.as_millis());
        segment.written_at = segment.begun;
        segment.arrived_at = segment.begun;
        Ok(segment)
    }

    /// Reads the timestamp of the first batch, from which the segment's age is measured.
    pub(super) fn load_first_timestamp(&mut self, shared: &Shared) -> Result<(), FileError> {
        self.first_timestamp = None;
        if self.size > 0 {
            let file = self.file_to_read(shared)?;
            let bytes = chronik_io::fs::read_up_to(&*file, 0, crate::batch::HEADER_BYTES)
                .map_err(|e| FileError::new("read", &self.path, e))?;
            self.first_timestamp = Header::parse(&bytes).map(|header| header.max_timestamp);
        }
        Ok(())
    }

    /// Returns the file position in the last offset index entry that satisfies `holds`. The position is checked against
    /// the log file.
    pub(super) fn seek(
        &mut self,
        shared: &Shared,
        holds: impl Fn(&OffsetEntry) -> bool,
    ) -> Result<u64, FileError> {
        let entry = self.offsets.last_where(&*shared.env.disk, holds)?;
        self.scan(shared)?.position_of(self.base, entry)
    }

    /// Returns a scan of the segment's current batches, which can be read without the log's lock.
    pub(super) fn scan(&mut self, shared: &Shared) -> Result<SegmentScan, FileError> {
        Ok(SegmentScan {
            file: self.file_to_read(shared)?,
            path: self.path.clone(),
            size: self.size,
        })
    }
}
