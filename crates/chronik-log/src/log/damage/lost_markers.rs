//! Finds the transactions whose markers were in a corrupt range, and determines their outcomes.
//!
//! If a marker were not restored, its transaction would appear to end with the same producer's next marker. Upholds
//! invariant I8: the transaction indexes show which transactions were aborted. If the indexes cannot show the outcome
//! of a transaction, that transaction is aborted.

use std::collections::BTreeMap;
use std::ops::Range;

use chronik_types::{
    Offset, ProducerEpoch, ProducerId, TransactionMarker, TransactionResult, TransactionVersion,
};

use crate::batch::Header;
use crate::error::LogError;

/// What the log knows of the transaction that a batch belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Committed,
    /// The transaction was aborted by the marker at this offset.
    Aborted(Offset),
    Open,
    Unknown,
}

/// A transaction that is open at the current position of the scan.
#[derive(Clone, Copy, Debug)]
struct Open {
    producer: ProducerId,
    epoch: ProducerEpoch,
    first: Offset,
    last: Offset,
    /// Whether the transaction's marker may have been in a corrupt range. This is inferred only from the producer's
    /// next batch.
    may_have_ended: bool,
    /// Whether the producer's next batch is a marker other than a commit. This is tracked here because, after a
    /// compaction, the transaction index no longer lists that abort.
    precedes_abort: bool,
}

/// Follows the transactions through a log's intact batches.
#[derive(Default)]
pub(super) struct LostMarkers {
    open: BTreeMap<ProducerId, Open>,
    /// The corrupt ranges that may have held markers.
    ranges: Vec<Range<Offset>>,
    /// The transactions that were open when a corrupt range began. Each is paired with the offset of the same
    /// producer's next batch.
    interrupted: Vec<(Open, Option<Offset>)>,
}

/// A transaction marker that was lost in a corrupt range and must be written again.
#[derive(Clone, Debug)]
pub(super) struct LostMarker {
    pub(super) marker: TransactionMarker,
    /// Set if the transaction's outcome is unknown. The transaction is then aborted, although it may have been
    /// committed. The value is the offset range of the transaction's batches before the corrupt range.
    pub(super) doubtful: Option<Range<Offset>>,
    /// The original offset of an abort marker, which is known only from the index of aborted transactions.
    pub(super) abort_offset: Option<Offset>,
}

impl LostMarkers {
    pub(super) fn on_corrupt(&mut self, offsets: Range<Offset>) {
        self.ranges.push(offsets);
    }

    pub(super) fn on_batch(&mut self, header: &Header, is_commit: bool) {
        let counts = header.is_transactional() && (header.count > 0 || header.is_control());
        let Some(producer) = header.producer.filter(|_| counts) else {
            return;
        };
        let mut before = self.open.remove(&producer.id);
        if let Some(open) = before.take_if(|open| {
            self.ranges
                .last()
                .is_some_and(|range| open.last < range.start)
        }) {
            // If this batch is a marker and only one offset before it is corrupt, the marker ends the open transaction.
            // The marker could belong to a later transaction only if at least two offsets were corrupt: one for the
            // open transaction's marker, and one for a record of the later transaction.
            let hidden = self
                .ranges
                .iter()
                .rev()
                .take_while(|range| open.last < range.start);
            let is_own_marker = header.is_control()
                && hidden
                    .map(|range| range.end.get() - range.start.get())
                    .sum::<i64>()
                    == 1;
            self.interrupted.push((
                Open {
                    may_have_ended: !is_own_marker,
                    precedes_abort: header.is_control() && !is_commit,
                    ..open
                },
                Some(header.base_offset),
            ));
        }
        if !header.is_control() {
            let first = before.map_or(header.base_offset, |open| open.first);
            self.open.insert(
                producer.id,
                Open {
                    producer: producer.id,
                    epoch: producer.epoch,
                    first,
                    may_have_ended: true,
                    precedes_abort: false,
                    last: header.last_offset(),
                },
            );
        }
    }

    /// Returns the markers to write, keyed by the start of their corrupt range. A range can get more markers than it
    /// has offsets, but only if some transactions have an unknown outcome.
    pub(super) fn finish(
        self,
        outcome: impl Fn(ProducerId, Offset) -> Result<Outcome, LogError>,
    ) -> Result<BTreeMap<Offset, Vec<LostMarker>>, LogError> {
        let mut markers = BTreeMap::<_, Vec<_>>::new();
        let mut ended = Vec::new();
        for (open, next) in self
            .interrupted
            .into_iter()
            .chain(self.open.into_values().map(|open| (open, None)))
        {
            let following = next.map(|next| outcome(open.producer, next)).transpose()?;
            match (outcome(open.producer, open.last)?, following) {
                (Outcome::Open, _) => {}
                // No marker is needed, because the batches before and after the corrupt range are both committed, and
                // can be treated as one transaction.
                (Outcome::Committed, Some(Outcome::Committed)) if !open.precedes_abort => {}
                (Outcome::Unknown, _) if !open.may_have_ended => {}
                (own, _) => ended.push((open, next, own)),
            }
        }
        ended.sort_by_key(|(.., own)| !matches!(own, Outcome::Aborted(_)));
        for (open, next, own) in ended {
            let mut between = self.ranges.iter().filter(|range| {
                open.last < range.start && next.is_none_or(|next| range.end <= next)
            });
            let has_free_offset = |range: &&Range<Offset>| {
                fits(markers.get(&range.start).map_or(0, Vec::len) + 1, range)
            };
            let (range, result) = match own {
                Outcome::Aborted(marker) => (
                    between.find(|range| range.contains(&marker)),
                    TransactionResult::Abort,
                ),
                Outcome::Committed => (between.find(has_free_offset), TransactionResult::Commit),
                Outcome::Open | Outcome::Unknown => (
                    between
                        .clone()
                        .find(has_free_offset)
                        .or_else(|| between.next()),
                    TransactionResult::Abort,
                ),
            };
            let Some(range) = range else { continue };
            markers.entry(range.start).or_default().push(LostMarker {
                marker: TransactionMarker {
                    producer_id: open.producer,
                    producer_epoch: open.epoch,
                    coordinator_epoch: -1,
                    result,
                    version: TransactionVersion::V2,
                    decided_at: None,
                },
                doubtful: (own == Outcome::Unknown).then(|| open.first..open.last.next()),
                abort_offset: match own {
                    Outcome::Aborted(offset) => Some(offset),
                    Outcome::Committed | Outcome::Open | Outcome::Unknown => None,
                },
            });
        }
        Ok(markers)
    }
}

/// Whether a range has enough offsets for this number of markers.
pub(super) fn fits(markers: usize, range: &Range<Offset>) -> bool {
    i64::try_from(markers).is_ok_and(|markers| markers <= range.end.get() - range.start.get())
}
