//! Walks a segment, checks every batch, and finds where intact batches resume after damage.
//!
//! The CRC of a batch covers neither its base offset nor its leader epoch. The base offset is therefore checked against
//! the neighbouring batches and the segment's bounds. The leader epoch is checked against the log's list of epochs.
//!
//! The verifier runs without the log's lock, so the caller must check afterwards that the log has not changed.
//!
//! Out of scope: a corrupt base offset cannot be detected if it only moves the batch within a gap left by compaction.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{File, OpenMode};
use chronik_io::{Env, WaitCause};
use chronik_types::Offset;
use crc_fast::{CrcAlgorithm, Digest};

use super::{PartitionLog, State};
use crate::batch::{ATTRIBUTES_AT, HEADER_BYTES, Header};
use crate::epochs::LeaderEpochs;
use crate::error::FileError;
use crate::index::{Index, OffsetEntry};

/// Bytes read at a time.
pub(super) const WINDOW_BYTES: usize = 256 << 10;
/// The granularity of a device's read errors: a whole page of this size is either readable or unreadable.
const PAGE_BYTES: u64 = 4096;
/// The number of index entries that a seek tries before it falls back to the start of the segment.
const SEEK_ATTEMPTS: usize = 16;

/// A range of a segment without an intact batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The offsets between the intact batch before the damage and the intact batch after it. The range never begins
    /// below the log start offset.
    pub offsets: Range<Offset>,
    /// The offset that follows the last intact batch before the damage. This offset may be below the log start offset.
    pub(super) after: Offset,
    pub(super) segment: Offset,
    pub(super) bytes: Range<u64>,
    pub(super) path: PathBuf,
    pub(super) generations: (u64, u64),
}

/// Where the bytes are read from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Medium {
    PageCache,
    Device,
}

/// The next part of a segment.
#[derive(Debug)]
pub(super) enum Checked {
    Intact { position: u64, header: Header },
    Damaged(Damage),
}

/// A check of one segment's batches.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) file: Arc<dyn File>,
    pub(super) path: PathBuf,
    pub(super) size: u64,
    pub(super) base: Offset,
    /// The segment's end offset (exclusive). None of its batches reaches beyond it.
    pub(super) end: Offset,
    pub(super) generations: (u64, u64),
    /// The file position of the next batch or corrupt range.
    pub(super) position: u64,
    /// The offset after the last checked batch or corrupt range.
    pub(super) next: Offset,
    previous: Option<Header>,
    /// The last offset in the segment's indexes, used to detect a file that was cut short. It is set only for a log
    /// that was never compacted.
    indexed_last: Option<Offset>,
    /// Whether the last batch must end at `end`.
    pub(super) must_reach_end: bool,
    index: Index<OffsetEntry>,
    log_start: Offset,
    epochs: LeaderEpochs,
    medium: Medium,
    env: Env,
    window: Bytes,
    window_position: u64,
}

impl PartitionLog {
    /// A verifier at the start of a segment. Returns `None` for an empty active segment, which may have no file.
    pub(super) fn verifier(
        &self,
        state: &State,
        at: usize,
        medium: Medium,
    ) -> Result<Option<Verifier>, FileError> {
        let next_base = state.segments.get(at + 1).map(|next| next.base);
        let segment = state.segments.get(at);
        let Some(segment) = segment.filter(|segment| segment.size > 0 || next_base.is_some())
        else {
            return Ok(None);
        };
        // The verifier opens its own descriptor, so that a scrub does not leave every segment open.
        let open = |mode| self.shared.env.disk.open(&segment.path, mode);
        // A read from the page cache reuses the segment's file handle if it is open, because that handle tracks which
        // pages were loaded by reads.
        let shared_file = segment.open_file().filter(|_| medium == Medium::PageCache);
        let file = match shared_file.map_or_else(|| open(OpenMode::Read), Ok) {
            // If the segment file is missing, create an empty file. The segment then reads as one corrupt range, and a
            // repair fills that range.
            Err(e)
                if e.kind() == std::io::ErrorKind::NotFound
                    && next_base.is_some()
                    && state.gate == super::state::Gate::Open =>
            {
                open(OpenMode::CreateNew)
            }
            opened => opened,
        };
        let indexed = segment.offsets.last().map(|entry| entry.relative);
        let indexed = indexed.max(segment.times.last().map(|entry| entry.relative));
        let indexed = indexed.filter(|_| !state.may_have_gaps());
        Ok(Some(Verifier {
            file: file.map_err(|e| FileError::new("open", &segment.path, e))?,
            path: segment.path.clone(),
            size: segment.size,
            base: segment.base,
            end: next_base.unwrap_or(state.log_end),
            generations: state.generations(),
            position: 0,
            next: segment.base,
            previous: None,
            indexed_last: indexed.map(|relative| segment.base.plus(i64::from(relative))),
            must_reach_end: state.required_end(at).is_some(),
            index: segment.offsets.clone(),
            log_start: state.log_start,
            epochs: state.epochs.clone(),
            medium,
            env: self.shared.env.clone(),
            window: Bytes::new(),
            window_position: 0,
        }))
    }

    /// Moves a new verifier to an intact batch that ends at or before `offset`, if the index has one.
    pub(super) fn seek(&self, verifier: &mut Verifier, offset: Offset) -> Result<(), FileError> {
        let mut relative_max = offset.get() - verifier.base.get();
        for _ in 0..SEEK_ATTEMPTS {
            let is_before = |entry: &OffsetEntry| i64::from(entry.relative) <= relative_max;
            let found = verifier.index.last_where(&*self.shared.env.disk, is_before);
            let entry = match found {
                Ok(Some(entry)) => entry,
                Ok(None) => break,
                Err(error) if error.is_device_failure() => {
                    self.request_scrub(verifier.base);
                    break;
                }
                Err(error) => return Err(error),
            };
            let position = u64::from(entry.position);
            let relative = i64::from(entry.relative);
            if let Some(header) = verifier.intact_at(position)?
                && header.last_offset() == verifier.base.plus(relative)
            {
                verifier.position = position;
                verifier.next = header.base_offset;
                break;
            }
            relative_max = relative - 1;
        }
        Ok(())
    }
}

impl State {
    /// Whether compaction may have removed whole batches.
    pub(super) fn may_have_gaps(&self) -> bool {
        self.config.cleanup_compact || self.cleaned > Offset::ZERO
    }
}

impl Verifier {
    /// Makes an unused verifier read `file`, which is a rewritten version of the same segment.
    pub(super) fn of_file(self, file: Arc<dyn File>, size: u64) -> Self {
        Self { file, size, ..self }
    }

    /// The next batch or damaged range; `None` at the end of the segment.
    pub(super) fn step(&mut self) -> Result<Option<Checked>, FileError> {
        let position = self.position;
        if position >= self.size {
            let lost = self.next..self.end;
            let is_cut_short = self.indexed_last.is_some_and(|last| lost.contains(&last))
                || (self.must_reach_end && !lost.is_empty());
            return Ok(is_cut_short.then(|| self.skip_to(position, self.end)));
        }
        if let Some(header) = self.intact_at(position)? {
            self.position += header.size as u64;
            self.next = header.next_offset();
            self.previous = Some(header);
            return Ok(Some(Checked::Intact { position, header }));
        }
        let resumed = self.resume_after(position)?;
        let (position, offset) = resumed.unwrap_or((self.size, self.end));
        Ok(Some(self.skip_to(position, offset)))
    }

    fn skip_to(&mut self, position: u64, offset: Offset) -> Checked {
        let damage = Damage {
            offsets: self.next.max(self.log_start)..offset,
            after: self.next,
            segment: self.base,
            bytes: self.position..position,
            path: self.path.clone(),
            generations: self.generations,
        };
        self.position = position;
        self.next = offset;
        Checked::Damaged(damage)
    }

    /// Returns the position and base offset of the first intact batch after the file position `damaged`, where a
    /// damaged batch begins.
    fn resume_after(&mut self, damaged: u64) -> Result<Option<(u64, Offset)>, FileError> {
        let mut position = damaged + 1;
        // The damaged batch's length field is tried first, because a byte-wise search could mistake record values for
        // batches.
        if let Some(header) = self.header_at(damaged)? {
            let after = damaged + header.size as u64;
            if let Some(offset) = self.resumes_at(after)? {
                // One case is ambiguous: the damaged batch has a valid CRC, follows a gap and overlaps the next batch.
                // The corrupt base offset could then be in either batch, so the next batch is skipped too.
                let unshifted = self.next.plus(i64::from(header.last_offset_delta) + 1);
                let is_ambiguous = offset != unshifted
                    && offset < header.next_offset()
                    && header.base_offset > self.next
                    && self.checksum_matches(damaged, &header)?;
                if !is_ambiguous {
                    return Ok(Some((after, offset)));
                }
                position = after + 1;
            }
        }
        while position < self.size {
            if let Some(offset) = self.resumes_at(position)? {
                return Ok(Some((position, offset)));
            }
            position += 1;
        }
        Ok(None)
    }

    fn resumes_at(&mut self, position: u64) -> Result<Option<Offset>, FileError> {
        let base_offset = self.intact_at(position)?.map(|header| header.base_offset);
        Ok(base_offset.filter(|offset| *offset > self.next))
    }

    fn intact_at(&mut self, position: u64) -> Result<Option<Header>, FileError> {
        let Some(header) = self.header_at(position)? else {
            return Ok(None);
        };
        let is_in_range = header.base_offset >= self.next && header.last_offset() < self.end;
        if !is_in_range || !self.checksum_matches(position, &header)? {
            return Ok(None);
        }
        let follows_gap = header.base_offset > self.next;
        let has_other_epoch = !self.epochs.agree_with(&header, self.log_start);
        if !follows_gap && !has_other_epoch {
            return Ok(Some(header));
        }
        let following = self.header_at(position + header.size as u64)?;
        let overlaps = following.is_some_and(|next| next.base_offset < header.next_offset());
        // If a neighbouring batch has the same epoch, this batch is correct and the log's list of epochs is wrong.
        let mut neighbours = [self.previous, following].into_iter().flatten();
        let shares_epoch = neighbours.any(|other| other.leader_epoch == header.leader_epoch);
        let is_damaged = (follows_gap && overlaps) || (has_other_epoch && !shares_epoch);
        Ok((!is_damaged).then_some(header))
    }

    /// The header of a batch that ends within the segment.
    fn header_at(&mut self, position: u64) -> Result<Option<Header>, FileError> {
        let left = self.size.saturating_sub(position);
        if left < HEADER_BYTES as u64 {
            return Ok(None);
        }
        let header = Header::parse(self.bytes_from(position, HEADER_BYTES)?);
        Ok(header.filter(|header| header.size as u64 <= left))
    }

    /// Whether the batch matches its CRC. The CRC is computed piece by piece, because a corrupt length field may span
    /// the rest of the segment.
    fn checksum_matches(&mut self, position: u64, header: &Header) -> Result<bool, FileError> {
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        let mut done = ATTRIBUTES_AT;
        while done < header.size {
            let bytes = self.bytes_from(position + done as u64, 1)?;
            let piece = &bytes[..bytes.len().min(header.size - done)];
            digest.update(piece);
            done += piece.len();
        }
        Ok(digest.finalize() == u64::from(header.crc))
    }

    /// Returns at least `len_min` bytes from `position` on. They must lie within the segment.
    pub(super) fn bytes_from(&mut self, position: u64, len_min: usize) -> Result<&[u8], FileError> {
        let window_end = self.window_position + self.window.len() as u64;
        if position < self.window_position || position + len_min as u64 > window_end {
            let start = position - position % PAGE_BYTES;
            self.window = self.read_window(start)?;
            self.window_position = start;
        }
        let at = usize::try_from(position - self.window_position).unwrap_or(0);
        Ok(&self.window[at..])
    }

    /// Reads a window of the file from `start`. Unreadable pages, and bytes that are missing from the file, are
    /// returned as zeros.
    fn read_window(&self, start: u64) -> Result<Bytes, FileError> {
        let left = usize::try_from(self.size - start).unwrap_or(usize::MAX);
        let mut window = vec![0; left.min(WINDOW_BYTES)];
        if !self.read(&mut window, start)? {
            let positions = (start..).step_by(PAGE_BYTES as usize);
            for (page, position) in window.chunks_mut(PAGE_BYTES as usize).zip(positions) {
                if !self.read(page, position)? {
                    page.fill(0);
                }
            }
        }
        Ok(window.into())
    }

    /// Returns false after a device error.
    fn read(&self, buffer: &mut [u8], position: u64) -> Result<bool, FileError> {
        let _waiting = self.env.waiting_for(WaitCause::DiskRead);
        let read = match self.medium {
            Medium::PageCache => self.file.read_at(buffer, position),
            // An intact copy in the page cache would hide damage on the device.
            Medium::Device => self.file.read_uncached(buffer, position),
        };
        match read {
            Ok(_) => Ok(true),
            Err(error) if chronik_io::is_device_error(&error) => Ok(false),
            Err(error) => Err(FileError::new("read", &self.path, error)),
        }
    }
}
