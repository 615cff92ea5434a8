//! A lane: the state of a scan in one partition. It does no I/O.
//!
//! ```text
//! forward:   start ├── scanned ──┤ edge ── remaining ──┤ end
//! backward:  start ├── remaining ── edge ├── scanned ──┤ end
//! ```
//! Invariant: every match in the range that is reported as scanned is in the response. A match that does
//! not fit moves the edge back, so the next scan finds it.

use std::collections::VecDeque;
use std::ops::Range;

use chronik_client::FetchedRecord;
use chronik_records::Decodings;
use chronik_types::PartitionId;
use serde::Deserialize;

use super::transactions::Transaction;
use crate::api::bodies;

#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(rename_all = "lowercase")]
pub(super) enum Direction {
    Forward,
    #[default]
    Backward,
}

impl Direction {
    /// Maps a timestamp to a rank, so that the record with the lowest rank is returned first.
    pub(super) const fn rank(self, timestamp_ms: i64) -> i64 {
        match self {
            Self::Forward => timestamp_ms,
            Self::Backward => timestamp_ms.saturating_neg(),
        }
    }
}

/// A matching record.
pub(super) struct Found {
    pub(super) offset: i64,
    pub(super) rank: i64,
    pub(super) kept: Kept,
    pub(super) memory: usize,
    pub(super) transaction: Option<Transaction>,
}

/// The form in which a scan keeps a match.
pub(super) enum Kept {
    /// The rendered JSON, for the record list.
    Json(Box<bodies::Record>),
    /// The whole record with its decodings, for an export or a copy.
    Record(FetchedRecord, Box<Decodings>),
}

impl Found {
    pub(super) const fn record(&self) -> Option<&FetchedRecord> {
        match &self.kept {
            Kept::Json(_) => None,
            Kept::Record(record, _) => Some(record),
        }
    }

    pub(super) fn decodings(&self) -> Option<&Decodings> {
        match &self.kept {
            Kept::Json(_) => None,
            Kept::Record(_, decodings) => Some(decodings),
        }
    }

    /// Whether a `read_committed` consumer is known to receive the record, now or later.
    pub(super) fn is_committed(&self) -> bool {
        self.transaction
            .is_none_or(|state| state == Transaction::Committed)
    }

    pub(super) fn into_json(self) -> Option<bodies::Record> {
        let Kept::Json(mut record) = self.kept else {
            return None;
        };
        record.transaction = self.transaction.map(Transaction::name);
        Some(*record)
    }
}

/// The state of a scan in one partition: the scanned offsets, the remaining offsets and the matches.
pub(super) struct Lane {
    pub(super) partition: PartitionId,
    direction: Direction,
    /// The partition's bounds; `None` if its leader did not respond.
    log: Option<Range<i64>>,
    range: Range<i64>,
    /// The partition's last stable offset. A window never spans it, because the offsets below and above it are fetched
    /// with different isolation levels.
    last_stable_offset: i64,
    /// Whether a scan of committed records ends before the requested end, because a transaction is open.
    pub(super) ends_at_open_transaction: bool,
    /// The number of requested offsets below the log start offset.
    deleted: i64,
    edge: i64,
    /// The matches, in the order of the scan.
    pub(super) found: VecDeque<Found>,
    /// The timestamp rank (see [`Direction::rank`]) of the furthest record read so far in the scan's direction.
    pub(super) frontier: Option<i64>,
    pub(super) error: Option<String>,
}

/// A range of offsets that the scanner reads from one partition in one step. It is read in ascending order, even in a
/// backward scan.
pub(super) struct Window {
    pub(super) range: Range<i64>,
    /// Whether the range is below the last stable offset.
    pub(super) is_stable: bool,
    /// How many matches the lane can still take.
    capacity: usize,
    found: VecDeque<Found>,
    /// Set if a match was dropped because it exceeded `capacity`. The lane's scanned range then ends at this offset, so
    /// that the next scan finds the dropped match.
    cut: Option<i64>,
    frontier: Option<i64>,
}

impl Lane {
    pub(super) fn new(
        partition: PartitionId,
        direction: Direction,
        log: Range<i64>,
        start: Option<i64>,
        end: Option<i64>,
    ) -> Self {
        let within = |offset: i64| offset.max(log.start).min(log.end);
        let first = within(start.unwrap_or(log.start));
        let range = first..within(end.unwrap_or(log.end)).max(first);
        let deleted_end = end.map_or(log.start, |end| end.clamp(0, log.start.max(0)));
        Self {
            partition,
            direction,
            deleted: start.map_or(0, |start| (deleted_end - start.max(0)).max(0)),
            edge: match direction {
                Direction::Forward => range.start,
                Direction::Backward => range.end,
            },
            last_stable_offset: log.end,
            ends_at_open_transaction: false,
            log: Some(log),
            range,
            found: VecDeque::new(),
            frontier: None,
            error: None,
        }
    }

    pub(super) const fn with_last_stable_offset(mut self, offset: i64) -> Self {
        self.last_stable_offset = offset;
        self
    }

    pub(super) fn unavailable(partition: PartitionId, direction: Direction) -> Self {
        Self {
            log: None,
            error: Some("the partition has no leader that responds".to_owned()),
            ..Self::new(partition, direction, 0..0, None, None)
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.error.is_none() && self.split().1.is_empty()
    }

    /// Splits the range into the scanned and the remaining offsets.
    const fn split(&self) -> (Range<i64>, Range<i64>) {
        let below = self.range.start..self.edge;
        let above = self.edge..self.range.end;
        match self.direction {
            Direction::Forward => (below, above),
            Direction::Backward => (above, below),
        }
    }

    /// Returns a window of the next `offsets` offsets, or `None` if the lane has ended or already has `limit` matches.
    pub(super) fn window(&self, offsets: i64, limit: usize) -> Option<Window> {
        let mut range = match self.direction {
            Direction::Forward => self.edge..self.range.end.min(self.edge.saturating_add(offsets)),
            Direction::Backward => self.range.start.max(self.edge - offsets)..self.edge,
        };
        let stable = self.last_stable_offset;
        if range.start < stable && stable < range.end {
            match self.direction {
                Direction::Forward => range.end = stable,
                Direction::Backward => range.start = stable,
            }
        }
        let capacity = limit.saturating_sub(self.found.len());
        (self.error.is_none() && !range.is_empty() && capacity > 0).then(|| Window {
            is_stable: range.end <= stable,
            range,
            capacity,
            found: VecDeque::new(),
            cut: None,
            frontier: None,
        })
    }

    /// Adds the results of a window that was read up to `position`. A backward scan discards a partly read window,
    /// because the part that was read is not contiguous with the scanned offsets.
    pub(super) fn absorb(&mut self, window: Window, position: i64) {
        match self.direction {
            Direction::Forward => {
                self.edge = window.cut.unwrap_or_else(|| position.min(window.range.end));
                self.found.extend(window.found);
            }
            Direction::Backward if position >= window.range.end => {
                self.edge = window.cut.unwrap_or(window.range.start);
                self.found.extend(window.found.into_iter().rev());
            }
            Direction::Backward => return,
        }
        self.frontier = window.frontier.or(self.frontier);
    }

    /// Cuts the scanned range off before the first match whose transaction outcome is unknown. The next forward scan
    /// starts at that match and searches for its commit or abort marker. If this scan already started at that match, it
    /// can make no progress, and the lane fails. Skipping the match instead could lose a committed record.
    pub(super) fn end_before_pending(&mut self) {
        let is_pending = |found: &Found| matches!(found.transaction, Some(Transaction::Pending(_)));
        let Some(index) = self.found.iter().position(is_pending) else {
            return;
        };
        self.edge = self.found[index].offset;
        self.found.truncate(index);
        if self.edge == self.range.start {
            self.error = Some(format!(
                "the outcome of the transaction at offset {} is not known yet; try again when the open transactions \
                 have ended, or read only committed records",
                self.edge
            ));
        }
    }

    pub(super) fn json(&self) -> bodies::ScannedPartition<'_> {
        let (scanned, remaining) = self.split();
        bodies::ScannedPartition {
            partition: self.partition.get(),
            log: self.log.clone(),
            scanned: self.log.is_some().then_some(scanned),
            remaining: self.log.is_some().then_some(remaining),
            deleted: self.deleted,
            open_transaction: self.ends_at_open_transaction,
            error: self.error.as_deref(),
        }
    }
}

impl Window {
    /// Records that the window's next record was read; `found` is `Some` if the record matches. If the window then
    /// exceeds its capacity, one match is dropped. Returns the memory size of the dropped match, or 0 if none was
    /// dropped.
    pub(super) fn add(&mut self, direction: Direction, rank: i64, found: Option<Found>) -> usize {
        if direction == Direction::Forward || self.frontier.is_none() {
            self.frontier = Some(rank);
        }
        self.found.extend(found);
        if self.found.len() <= self.capacity {
            return 0;
        }
        let dropped = match direction {
            Direction::Forward => self.found.pop_back(),
            Direction::Backward => self.found.pop_front(),
        };
        let dropped = dropped.expect("the window is over its capacity");
        self.cut = match direction {
            Direction::Forward => self.cut.or(Some(dropped.offset)),
            Direction::Backward => Some(dropped.offset + 1),
        };
        dropped.memory
    }
}

/// Merges the matches of all lanes by timestamp, keeping each partition's order, and returns the first `limit`. Each
/// lane's scanned range is shortened to exclude the matches that were not returned.
pub(super) fn merge(lanes: &mut [Lane], limit: usize) -> Vec<Found> {
    let mut records = Vec::new();
    while records.len() < limit {
        let heads = lanes.iter_mut().filter(|lane| !lane.found.is_empty());
        let next = heads.min_by_key(|lane| lane.found[0].rank);
        let Some(found) = next.and_then(|lane| lane.found.pop_front()) else {
            break;
        };
        records.push(found);
    }
    for lane in lanes {
        if let Some(left) = lane.found.front() {
            lane.edge = left.offset + i64::from(lane.direction == Direction::Backward);
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pages through three partitions in which every third offset matches. Every fourth window is
    /// interrupted. Returns the matches in the order of the pages.
    fn page_through(direction: Direction, limit: usize, offsets: i64) -> Vec<(i64, i64)> {
        let mut remaining = [5..40, 0..0, 0..17];
        let mut seen = Vec::new();
        let mut windows = 0;
        while remaining.iter().any(|range| !range.is_empty()) {
            let lane = |(id, range): (i32, &Range<i64>)| {
                let start = Some(range.start);
                let end = Some(range.end);
                Lane::new(PartitionId::new(id), direction, 0..40, start, end)
                    .with_last_stable_offset(13)
            };
            let mut lanes: Vec<_> = (0..).zip(&remaining).map(lane).collect();
            for lane in &mut lanes {
                let Some(mut window) = lane.window(offsets, limit) else {
                    continue;
                };
                assert_eq!(window.is_stable, window.range.start < 13);
                windows += 1;
                let position = window.range.end - i64::from(windows % 4 == 0);
                for offset in window.range.start..position {
                    let rank = direction.rank(offset * 7 % 11);
                    let found = (offset % 3 == 0).then(|| Found {
                        offset,
                        rank,
                        kept: Kept::Json(Box::new(bodies::Record {
                            partition: lane.partition.get(),
                            offset,
                            ..Default::default()
                        })),
                        transaction: None,
                        memory: 1,
                    });
                    window.add(direction, rank, found);
                }
                lane.absorb(window, position);
            }
            let page = merge(&mut lanes, limit);
            assert!(page.len() <= limit);
            seen.extend(page.into_iter().map(|v| {
                let record = v.into_json().unwrap();
                (i64::from(record.partition), record.offset)
            }));
            remaining = [0, 1, 2].map(|index| lanes[index].split().1);
        }
        seen
    }

    #[test]
    fn paging_returns_every_match_once_and_in_each_partitions_order() {
        for (limit, offsets) in [(1, 1), (1, 20), (2, 7), (3, 100), (100, 4)] {
            for direction in [Direction::Forward, Direction::Backward] {
                let mut seen = page_through(direction, limit, offsets);
                if direction == Direction::Backward {
                    seen.reverse();
                }
                seen.sort_by_key(|(partition, _)| *partition);
                let first = (6..40).step_by(3).map(|offset| (0, offset));
                let expected = first.chain((0..17).step_by(3).map(|offset| (2, offset)));
                assert_eq!(
                    seen,
                    expected.collect::<Vec<_>>(),
                    "{direction:?} {limit} {offsets}"
                );
            }
        }
    }

    #[test]
    fn a_scan_never_advances_past_a_pending_match() {
        for (start, is_stuck) in [(2, false), (4, true)] {
            let direction = Direction::Forward;
            let mut lane = Lane::new(PartitionId::new(0), direction, 0..9, Some(start), None);
            let mut window = lane.window(9, 9).unwrap();
            for offset in start..9 {
                let found = Found {
                    offset,
                    rank: 0,
                    kept: Kept::Json(Box::default()),
                    memory: 1,
                    transaction: (offset == 4).then_some(Transaction::Pending(7)),
                };
                window.add(direction, 0, Some(found));
            }
            lane.absorb(window, 9);
            lane.end_before_pending();
            assert_eq!(lane.split(), (start..4, 4..9));
            assert!(lane.found.iter().all(|found| found.offset < 4));
            assert_eq!(lane.error.is_some(), is_stuck);
        }
    }

    #[test]
    fn requested_offsets_that_were_deleted_are_counted() {
        let lane =
            |start, end| Lane::new(PartitionId::new(0), Direction::Forward, 10..20, start, end);
        assert_eq!(lane(Some(4), None).deleted, 6);
        assert_eq!(lane(Some(4), Some(7)).deleted, 3);
        assert_eq!(lane(None, None).deleted, 0);
        assert!(lane(Some(i64::MAX), Some(i64::MIN)).is_complete());
    }
}
