//! Zero-copy reads: returns a range of a segment as a [`FileRegion`], so that the bytes can go from the page cache to a
//! socket without a copy (decision 0009).
//!
//! A region has the batches that a normal read would return, and each batch header is checked. Any unusual case falls
//! back to the normal read, which reports the errors.
//!
//! Two operations could remove a region's bytes from the file: deletion and truncation. The background task that
//! removes deleted files waits until a file has no regions. A truncation that reaches into a region invalidates all
//! regions of the segment, because uncommitted records may replace the truncated records (I2).
//!
//! Batches that may have been read back from the device have their CRCs verified before a region is returned. If their
//! pages are evicted from the page cache before they are sent, the batches are verified again.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use chronik_io::fs::{File, read_up_to};
use chronik_types::Offset;

use super::{Mark, ReadPosition, Start, checksums};
use crate::batch::{HEADER_BYTES, Header};
use crate::log::{PartitionLog, State};
use crate::shared::regions::Ticket;

/// The smallest region. For fewer bytes, copying costs no more than the system calls of a zero-copy read.
pub(super) const REGION_BYTES_MIN: usize = 64 << 10;
/// A region must not end within this many bytes after a recovery point. After a crash, sockets of the previous process
/// may still refer to a region's pages. Before recovery truncates the log, it must protect those pages, which costs a
/// write to the device. Because of this minimum, a log with only a short tail after its recovery point has no such
/// pages. Recovery can therefore skip the write for thousands of logs.
pub(in crate::log) const REGION_TAIL_BYTES_MIN: u64 = 256 << 10;
/// After a batch smaller than this, several headers are read at once.
const SMALL_BATCH_BYTES: usize = 4 << 10;
/// The number of bytes that are read at once after a small batch. The buffer is small enough to stay in the CPU cache.
const WINDOW_BYTES: usize = 32 << 10;

/// A range of whole batches in a file. The range shrinks from the front as its bytes are sent.
#[derive(Clone, Debug)]
pub struct FileRegion {
    file: Arc<dyn File>,
    position: u64,
    len: usize,
    next_offset: Offset,
    /// [`Self::read`] has verified the batches below this position, which is a batch boundary.
    verified_end: u64,
    has_left_page_cache: bool,
    is_invalidated: Arc<AtomicBool>,
    _ticket: Arc<Ticket>,
}

impl FileRegion {
    /// The file and the position of the region's first byte. They may be used only while the region [is
    /// valid](Self::is_valid).
    #[must_use]
    pub fn place(&self) -> (&dyn File, u64) {
        (&*self.file, self.position)
    }

    /// Bytes that are left.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// The offset after its last record.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Whether no bytes are left.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes the first `bytes`, at most [`Self::len`], from the region.
    pub fn advance(&mut self, bytes: usize) {
        self.position += bytes as u64;
        self.len -= bytes;
    }

    /// Returns false once a truncation has reached any region of this segment, because the file may now hold other
    /// records there.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.is_invalidated.load(Ordering::SeqCst)
    }

    /// Whether pages were read back from the device. If so, the rest of the region must be sent through [`Self::read`].
    #[must_use]
    pub fn has_left_page_cache(&self) -> bool {
        self.has_left_page_cache
    }

    /// Returns a verified copy of up to `bytes_max` bytes from the start of the region. Fails if they were truncated or
    /// deleted, or are corrupt. May wait for the disk.
    pub fn read(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        let len = self.len.min(bytes_max);
        self.has_left_page_cache = true;
        let rest = self.verified_end..self.position + self.len as u64;
        let upto = self.position + len as u64;
        let verified =
            checksums::verify(rest, upto, |buf, at| self.file.read_at(buf, at).map(Some));
        let bytes = read_up_to(&*self.file, self.position, len)?;
        if !self.is_valid() {
            return Err(io::Error::other("the log was truncated during the read"));
        }
        if bytes.len() < len {
            return Err(io::Error::other("the segment was deleted during the read"));
        }
        self.verified_end += verified?
            .iter()
            .map(|header| header.size as u64)
            .sum::<u64>();
        Ok(bytes)
    }
}

impl PartitionLog {
    /// Returns a region of whole batches, starting with the batch that contains `from`. The region has at most
    /// `bytes_max` bytes, and only batches that end below `upto` (exclusive). Never waits for pages to be read from the
    /// disk.
    ///
    /// Returns `None` in these cases, and the caller must then [read](Self::read_for_consumer) the batches instead:
    ///
    /// - The batches total less than 64 KiB, are not in memory, or end just after a checkpoint's recovery point.
    /// - Too many regions exist.
    /// - An error occurs.
    #[must_use]
    pub fn read_zero_copy(
        &self,
        from: Offset,
        bytes_max: usize,
        upto: Offset,
    ) -> Option<FileRegion> {
        let segment = self.find(from, upto).ok()??;
        let (position, len, next) = segment.measure(from, bytes_max, upto)?;
        let end = position + len as u64;
        let mut verified = Vec::new();
        if !segment.file.is_as_written(position) || !self.lock().findings.is_empty() {
            verified = checksums::verify(position..end, end, |buf, at| {
                segment.file.read_confirmed(buf, at)
            })
            .ok()?;
        }
        // The number of regions is limited, because each region may keep a file descriptor open. The ticket also keeps
        // the file remover from freeing the file. Take the ticket before checking the log's state below, so that the
        // file cannot be freed after that check.
        let max = self.shared.options.open_files_max / 8;
        let ticket = self
            .shared
            .remover
            .regions
            .ticket(segment.file.identity()?, max)?;
        let mut state = self.lock();
        if state.generations() != segment.generations
            || !state.are_in_place(from, verified.into_iter())
            || state.is_in_short_tail(segment.base, end)
        {
            return None;
        }
        let at = state.segment_of(segment.base)?;
        let is_invalidated = state.segments.get_mut(at)?.register_region(end);
        let mark = Mark {
            next,
            base: segment.base,
            position: end,
            generations: segment.generations,
        };
        state.mark(from, mark);
        Some(FileRegion {
            file: segment.file,
            position,
            len,
            next_offset: next,
            verified_end: position,
            has_left_page_cache: false,
            is_invalidated,
            _ticket: Arc::new(ticket),
        })
    }
}

impl State {
    /// Whether `position` lies shortly after a recovery point in the segment `base`. Recovery may truncate the segment
    /// at such a point.
    fn is_in_short_tail(&self, base: Offset, position: u64) -> bool {
        let points = [
            self.checkpoints.journaled_point,
            self.checkpoints.recovery_point,
            self.checkpoints.coming_point,
        ];
        points.iter().any(|point| {
            let behind = position.saturating_sub(point.position);
            // A truncation at position 0 splits no page, so it needs no protection.
            point.segment == Some(base)
                && point.position > 0
                && (1..REGION_TAIL_BYTES_MIN).contains(&behind)
        })
    }
}

impl ReadPosition {
    /// Returns the position and length of the region that can be served, and the offset after it.
    fn measure(
        &self,
        from: Offset,
        bytes_max: usize,
        upto: Offset,
    ) -> Option<(u64, usize, Offset)> {
        let (Start::At(mut position) | Start::Behind(mut position)) = self.start else {
            return None;
        };
        let left = usize::try_from(self.size.checked_sub(position)?).ok()?;
        let most = left.min(bytes_max);

        if most < REGION_BYTES_MIN || !self.file.is_resident(position, most) {
            return None;
        }
        let mut len = 0;
        let mut next = from;
        let mut reached = matches!(self.start, Start::At(_)).then_some(from);
        for header in self.resident_headers(position, position + most as u64) {
            if Some(header.base_offset) < reached.replace(header.next_offset()) {
                return None;
            }
            if len == 0 && header.next_offset() <= from {
                position += header.size as u64;
                continue;
            }
            // End the region before an empty batch, because consumers are not sent empty batches and a region must be
            // contiguous.
            let is_outside = len + header.size > bytes_max || header.count == 0;
            if is_outside || header.next_offset() > upto.min(self.end) {
                break;
            }
            len += header.size;
            next = header.next_offset();
        }
        (len >= REGION_BYTES_MIN).then_some((position, len, next))
    }

    /// Yields the headers of whole batches from `position` on. Stops at the first batch that is corrupt or not in
    /// memory. The caller has just checked that the bytes below `resident_end` are in memory.
    fn resident_headers(
        &self,
        mut position: u64,
        resident_end: u64,
    ) -> impl Iterator<Item = Header> {
        let mut window = Vec::new();
        let mut at = 0;
        let mut want = HEADER_BYTES;
        std::iter::from_fn(move || {
            let left = usize::try_from(self.size - position).ok()?;
            if at + HEADER_BYTES > window.len() {
                window.resize(want.min(left), 0);
                let read = if position + window.len() as u64 <= resident_end {
                    self.file.read_confirmed(&mut window, position)
                } else {
                    self.file.read_resident(&mut window, position)
                };
                let read = read.ok()??;
                window.truncate(read);
                at = 0;
            }
            let header = Header::parse(&window[at..]).filter(|header| header.size <= left)?;
            position += header.size as u64;
            at += header.size;
            want = if header.size < SMALL_BATCH_BYTES {
                WINDOW_BYTES
            } else {
                HEADER_BYTES
            };
            Some(header)
        })
    }
}
