//! The in-memory state of the log, which readers use.
//!
//! Invariant: entries are consecutive, and the first follows the last purged one.

use std::collections::VecDeque;
use std::ops::{Bound, RangeBounds};

use crate::types::{Entry, LogId, Vote};

/// The maximum bytes of entries in one replication message, unless a single entry is larger.
const READ_LIMIT: usize = 1024 * 1024;

/// Everything the log holds.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// Entries with their length in bytes.
    entries: VecDeque<(Entry, usize)>,
}

impl Memory {
    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries
            .back()
            .map(|(entry, _)| entry.log_id)
            .or(self.purged)
    }

    fn first_index(&self) -> u64 {
        self.entries.front().map_or_else(
            || self.purged.map_or(0, |id| id.index + 1),
            |(entry, _)| entry.log_id.index,
        )
    }

    /// Whether `entry` directly follows the last entry.
    pub(crate) fn continues(&self, entry: &Entry) -> bool {
        match self.last() {
            Some(last) => entry.log_id.index == last.index + 1,
            // An empty log accepts any first index. Only tests start above 0.
            None => true,
        }
    }

    /// Whether the entry with this id is in the log, or its index has been purged.
    pub(crate) fn contains_or_purged(&self, id: LogId) -> bool {
        self.purged.is_some_and(|purged| purged.index >= id.index)
            || self
                .select(&(id.index..=id.index))
                .any(|(entry, _)| entry.log_id == id)
    }

    /// Whether the log has an entry of another term at this index.
    pub(crate) fn contradicts(&self, id: LogId) -> bool {
        self.select(&(id.index..=id.index))
            .any(|(entry, _)| entry.log_id != id)
    }

    pub(crate) fn push(&mut self, entry: Entry, bytes: usize) {
        assert!(
            self.continues(&entry),
            "entry {} leaves a gap in the metadata log",
            entry.log_id
        );
        self.entries.push_back((entry, bytes));
        self.check_invariants();
    }

    pub(crate) fn truncate_after(&mut self, last: Option<LogId>) {
        while self
            .entries
            .back()
            .is_some_and(|(entry, _)| last.is_none_or(|last| entry.log_id.index > last.index))
        {
            self.entries.pop_back();
        }
        self.check_invariants();
    }

    pub(crate) fn purge(&mut self, upto: LogId) {
        while self
            .entries
            .front()
            .is_some_and(|(entry, _)| entry.log_id.index <= upto.index)
        {
            self.entries.pop_front();
        }
        self.purged = self.purged.max(Some(upto));
        self.check_invariants();
    }

    /// Asserts that the entries are consecutive and that none is purged. No input can violate this, because the callers
    /// of [`Self::push`] reject an entry that is out of order.
    fn check_invariants(&self) {
        let Some(((first, _), (last, _))) = self.entries.front().zip(self.entries.back()) else {
            return;
        };
        let first = first.log_id.index;
        let last = last.log_id.index;
        assert_eq!(
            last.checked_sub(first),
            Some(self.entries.len() as u64 - 1),
            "entries {first} to {last} of the metadata log are not consecutive"
        );
        assert!(
            self.purged.is_none_or(|purged| purged.index < first),
            "entry {first} of the metadata log is kept although it was purged"
        );
    }

    pub(crate) fn range(&self, range: &impl RangeBounds<u64>) -> Vec<Entry> {
        self.select(range).map(|(entry, _)| entry.clone()).collect()
    }

    /// Like [`Self::range`], but limited to [`READ_LIMIT`] bytes. The first entry is always returned.
    pub(crate) fn limited(&self, start: u64, end: u64) -> Vec<Entry> {
        let mut bytes = 0;
        self.select(&(start..end))
            .take_while(|(_, len)| {
                let fits = bytes == 0 || bytes + len <= READ_LIMIT;
                bytes += len;
                fits
            })
            .map(|(entry, _)| entry.clone())
            .collect()
    }

    fn select(&self, range: &impl RangeBounds<u64>) -> impl Iterator<Item = &(Entry, usize)> {
        let first = self.first_index();
        let at = |index: u64| {
            usize::try_from(index.saturating_sub(first))
                .unwrap_or(usize::MAX)
                .min(self.entries.len())
        };
        let start = at(match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        });
        let end = at(match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        });
        self.entries.range(start..end.max(start))
    }
}
