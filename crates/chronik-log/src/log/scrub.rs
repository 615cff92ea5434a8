//! Scrubs one segment: verifies its batches on the device, and rebuilds its indexes if they are wrong.
//!
//! Out of scope: when to scrub and how fast, which the server decides.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_types::Offset;

use super::index_builder::{IndexBuilder, IndexCheck, IndexState};
use super::scan::SegmentScan;
use super::verifier::{Checked, Medium, Verifier, WINDOW_BYTES};
use super::{Gate, PartitionLog, State};
use crate::error::{FileError, ReadError, unless_out_of_space};

/// A scrub of one segment. It covers the bytes that the segment had when the scrub began. All methods may wait for the
/// disk.
#[derive(Debug)]
pub struct SegmentScrub {
    log: Arc<PartitionLog>,
    /// Identifies the segment's contents; see `Segment::contents`.
    contents: Arc<()>,
    verifier: Verifier,
    /// `None` after damage, because indexes cannot be built from a corrupt segment.
    indexes: Option<IndexCheck>,
    /// The greatest timestamp that the log has recorded for the scrubbed bytes.
    max_timestamp: Option<(i64, Offset)>,
    /// Whether an index is already known to be wrong. An index is wrong if it is unreadable. The time index of a closed
    /// segment is also wrong if it does not end with `max_timestamp`.
    has_wrong_index: bool,
}

impl PartitionLog {
    /// Begins to scrub the segment with this base offset; `None` if it is gone or empty.
    pub fn scrub(self: &Arc<Self>, base: Offset) -> Result<Option<SegmentScrub>, ReadError> {
        let state = self.lock();
        let at = state.segment_of(base).filter(|_| state.gate == Gate::Open);
        let Some(at) = at.filter(|at| state.segments[*at].base == base) else {
            return Ok(None);
        };
        let Some(verifier) = self.verifier(&state, at, Medium::Device)? else {
            return Ok(None);
        };
        let segment = &state.segments[at];
        let contents = Arc::clone(&segment.contents);
        let max_timestamp = segment.max_timestamp;
        let offsets = segment.offsets.clone();
        let times = segment.times.clone();
        let is_closed = at + 1 < state.segments.len();
        let built = IndexBuilder::new(base, state.config.index_interval_bytes);
        drop(state);
        let disk = &*self.shared.env.disk;
        let last_time = times.last().map(|entry| entry.timestamp);
        let entries = match offsets
            .entries(disk)
            .and_then(|offsets| Ok((offsets, times.entries(disk)?)))
        {
            Err(error) if error.is_device_failure() => None,
            entries => Some(entries?),
        };
        let is_unreadable = entries.is_none();
        let (offsets, times) = entries.unwrap_or_default();
        let indexes = IndexCheck::new(built, offsets, times);
        Ok(Some(SegmentScrub {
            log: Arc::clone(self),
            contents,
            verifier,
            indexes: Some(indexes),
            max_timestamp,
            has_wrong_index: is_unreadable
                || (is_closed && last_time != max_timestamp.map(|max| max.0)),
        }))
    }

    /// Requests a scrub of a segment ahead of its regular turn.
    pub(super) fn request_scrub(&self, base: Offset) {
        self.shared.integrity.request_scrub(self.id(), base);
    }
}

impl SegmentScrub {
    /// Verifies about 256 KiB, and returns the number of bytes verified. Returns `None` once the scrub is over.
    pub fn step(&mut self) -> Result<Option<u64>, ReadError> {
        if self.find_segment(&self.log.lock()).is_none() {
            return Ok(None);
        }
        let start = self.verifier.position;
        while self.verifier.position - start < WINDOW_BYTES as u64 {
            match self.verifier.step()? {
                Some(Checked::Intact { position, header }) => {
                    if let Some(indexes) = &mut self.indexes {
                        indexes.note(position, &header);
                    }
                }
                Some(Checked::Damaged(damage)) => {
                    self.indexes = None;
                    // The range is verified again, because a truncation or a repair may have changed it meanwhile.
                    self.log.locate_damage(damage.offsets.start)?;
                }
                None if self.verifier.position > start => break,
                None => return Ok(self.finish().map(|()| None)?),
            }
        }
        let bytes = self.verifier.position - start;
        let scrubbed = &self.log.shared.integrity.scrubbed_bytes;
        scrubbed.fetch_add(bytes, Ordering::Relaxed);
        Ok(Some(bytes))
    }

    fn find_segment(&self, state: &State) -> Option<usize> {
        let at = state.segment_of(self.verifier.base)?;
        let is_same = Arc::ptr_eq(&state.segments[at].contents, &self.contents);
        let is_closing = self.log.shared.is_closing.load(Ordering::Relaxed);
        (is_same && state.gate == Gate::Open && !is_closing).then_some(at)
    }

    fn finish(&mut self) -> Result<(), FileError> {
        let Some(indexes) = self.indexes.take() else {
            return Ok(());
        };
        let is_wrong = self.has_wrong_index || self.max_timestamp != indexes.built.max_timestamp;
        let found = if is_wrong {
            IndexState::Wrong
        } else {
            indexes.state()
        };
        if found == IndexState::Intact || !self.rebuild(indexes.built)? {
            return Ok(());
        }
        let rebuilt = &self.log.shared.integrity.indexes_rebuilt;
        rebuilt.fetch_add(1, Ordering::Relaxed);
        let path = self.verifier.path.display();
        if found == IndexState::Wrong {
            tracing::warn!(
                event = "index_rebuilt",
                %path,
                "rebuilt the segment's indexes, which were corrupt or stale"
            );
        } else {
            tracing::info!(
                event = "index_rebuilt",
                %path,
                "rebuilt the segment's indexes, which were missing or incomplete"
            );
        }
        Ok(())
    }

    /// Replaces the indexes. Returns false if the segment has changed.
    fn rebuild(&self, mut built: IndexBuilder) -> Result<bool, FileError> {
        let log = &self.log;
        let shared = &*self.log.shared;
        // Index the batches that were appended during the scrub in two steps: most of them without the lock, and then
        // the rest under the lock.
        let appended = {
            let mut state = log.lock();
            let Some(at) = self.find_segment(&state) else {
                return Ok(false);
            };
            state.segments[at].scan(shared)?
        };
        extend(&mut built, &appended)?;
        let mut state = log.lock();
        let Some(at) = self
            .find_segment(&state)
            .filter(|_| !state.changes.swapping)
        else {
            return Ok(false);
        };
        let is_closed = at + 1 < state.segments.len();
        extend(&mut built, &state.segments[at].scan(shared)?)?;
        if built.size != state.segments[at].size {
            return Ok(false);
        }
        state.changes.rewrites += 1;
        state.directory.names_dirty = true;
        log.list_dirty(&mut state);
        let segment = &mut state.segments[at];
        segment.set_indexes(shared, built)?;
        // On a full disk the entries stay in memory until a checkpoint can write them.
        unless_out_of_space(if is_closed {
            segment.finish(shared)
        } else {
            segment.flush_indexes(shared)
        })?;
        Ok(true)
    }
}

fn extend(built: &mut IndexBuilder, scan: &SegmentScan) -> Result<(), FileError> {
    let noted = scan.headers(built.size, |header, _| {
        built.note(built.size, header);
        true
    });
    noted.map(drop)
}
