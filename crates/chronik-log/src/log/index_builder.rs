//! Builds a segment's indexes in memory from its batch headers, and compares them with stored ones.

use std::collections::VecDeque;

use chronik_types::Offset;

use crate::batch::Header;
use crate::index::{OffsetEntry, TimeEntry};

/// The number of consecutive entries that a stored index may lack. Some entries are allowed to be missing because a
/// restart shifts the positions at which entries are added.
const MISSING_MAX: usize = 2;

/// Builds the same index entries that appending the batches would have created.
#[derive(Debug)]
pub(super) struct IndexBuilder {
    base: Offset,
    interval: u64,
    pub(super) offsets: Vec<OffsetEntry>,
    pub(super) times: Vec<TimeEntry>,
    pub(super) first_timestamp: Option<i64>,
    pub(super) max_timestamp: Option<(i64, Offset)>,
    /// Bytes since the last entry.
    pub(super) since_entry: u64,
    /// The position after the last batch.
    pub(super) size: u64,
}

impl IndexBuilder {
    pub(super) fn new(base: Offset, interval: u64) -> Self {
        Self {
            base,
            interval,
            offsets: Vec::new(),
            times: Vec::new(),
            first_timestamp: None,
            max_timestamp: None,
            since_entry: 0,
            size: 0,
        }
    }

    pub(super) fn note(&mut self, position: u64, header: &Header) {
        let timestamp = header.max_timestamp;
        self.first_timestamp.get_or_insert(timestamp);
        if self.max_timestamp.is_none_or(|max| max.0 < timestamp) {
            self.max_timestamp = Some((timestamp, header.last_offset()));
        }
        if self.since_entry > self.interval {
            self.since_entry = 0;
            self.offsets.push(self.offset_entry(position, header));
            let time = self.time_entry();
            let is_new = time.as_ref() != self.times.last();
            self.times.extend(time.filter(|_| is_new));
        }
        self.since_entry += header.size as u64;
        self.size = position + header.size as u64;
    }

    fn offset_entry(&self, position: u64, header: &Header) -> OffsetEntry {
        OffsetEntry {
            relative: self.relative(header.last_offset()),
            position: u32::try_from(position).unwrap_or(u32::MAX),
        }
    }

    /// The entry for the greatest timestamp so far.
    fn time_entry(&self) -> Option<TimeEntry> {
        self.max_timestamp.map(|(timestamp, offset)| TimeEntry {
            timestamp,
            relative: self.relative(offset),
        })
    }

    fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset.get() - self.base.get()).unwrap_or(u32::MAX)
    }
}

/// The condition of a segment's stored indexes. The variants are ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum IndexState {
    Intact,
    /// Entries are missing, as after a crash.
    Incomplete,
    Wrong,
}

/// Compares stored indexes with the batches of their segment.
#[derive(Debug)]
pub(super) struct IndexCheck {
    pub(super) built: IndexBuilder,
    offsets: Unmatched<OffsetEntry>,
    times: Unmatched<TimeEntry>,
}

impl IndexCheck {
    pub(super) fn new(
        built: IndexBuilder,
        offsets: Vec<OffsetEntry>,
        times: Vec<TimeEntry>,
    ) -> Self {
        Self {
            built,
            offsets: Unmatched::new(offsets),
            times: Unmatched::new(times),
        }
    }

    pub(super) fn note(&mut self, position: u64, header: &Header) {
        let built = &mut self.built;
        built.note(position, header);
        let entry = built.offset_entry(position, header);
        self.offsets.offer(Some(entry), built.offsets.len());
        self.times.offer(built.time_entry(), built.times.len());
    }

    /// The result after the last batch.
    pub(super) fn state(&self) -> IndexState {
        let offsets = self.offsets.state(self.built.offsets.len());
        offsets.max(self.times.state(self.built.times.len()))
    }
}

/// The stored entries that no batch has confirmed yet.
#[derive(Debug)]
struct Unmatched<E> {
    entries: VecDeque<E>,
    was_empty: bool,
    /// The number of entries that had been built when a stored entry last matched a batch.
    built_at_match: usize,
    has_hole: bool,
}

impl<E: PartialEq> Unmatched<E> {
    fn new(entries: Vec<E>) -> Self {
        Self {
            was_empty: entries.is_empty(),
            entries: entries.into(),
            built_at_match: 0,
            has_hole: false,
        }
    }

    fn offer(&mut self, valid: Option<E>, built: usize) {
        if self.entries.front() == valid.as_ref() {
            self.entries.pop_front();
            self.built_at_match = built;
        }
        self.has_hole |= built - self.built_at_match > MISSING_MAX;
    }

    fn state(&self, built: usize) -> IndexState {
        if !self.entries.is_empty() {
            IndexState::Wrong
        } else if self.has_hole || (self.was_empty && built > 0) {
            IndexState::Incomplete
        } else {
            IndexState::Intact
        }
    }
}
