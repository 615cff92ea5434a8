//! The transactions of a log: markers, the last stable offset, and the search for aborted transactions.
//!
//! Upholds invariant I8. A reader takes a [`StableView`], and reads records below the view's last stable offset. It
//! then searches for the aborted transactions among those records. Each view has a version, and any removal of index
//! entries makes that version outdated. The records and the aborted transactions therefore always come from the same
//! state of the log.
//!
//! - `rebuild`: derives the indexes and the open transactions from the batches.

mod rebuild;

use std::ops::Range;
use std::sync::Arc;

use chronik_io::task::blocking;
use chronik_protocol::marker_batch;
use chronik_types::{LeaderEpoch, Offset, Timestamp, TransactionMarker, TransactionVersion};
use chronik_variants::BrokenVariant;

pub(super) use rebuild::{IndexFile, MatchedIndexes, Replay};

use super::segment::file_name;
use super::{AppendAsLeader, Appended, PartitionLog, State};
use crate::error::{AppendError, ReadError};
use crate::producers::{Relation, TransactionalWrite, VerificationGuard};
use crate::transactions::{AbortedSearch, AbortedTransaction, TransactionIndex};

/// The offsets that a `read_committed` reader may see in a log at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StableView {
    /// The first offset that may be read.
    pub log_start: Offset,
    /// The last stable offset (exclusive): every transaction below it has a marker below the high watermark.
    pub last_stable_offset: Offset,
    aborted_end: Offset,
    version: u64,
}

impl StableView {
    /// Whether a read from this offset needs [`PartitionLog::aborted_transactions`].
    #[must_use]
    pub fn may_have_aborted(&self, from: Offset) -> bool {
        from < self.aborted_end
    }
}

/// The state that applies to all transaction indexes of a log.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// All aborted transactions, including their markers, lie below this offset.
    aborted_end: Offset,
    /// Changes whenever index entries are removed or replaced.
    version: u64,
    /// An offset range in which the outcomes of transactions are unknown, because the last replay found corrupt batches
    /// there. `read_committed` reads of this range fail until the range is repaired.
    unverified: Option<Range<Offset>>,
    is_rebuilding: bool,
    /// Whether a repair has replaced transactional batches since the last rebuild.
    is_rebuild_due: bool,
}

impl Transactions {
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Invalidates all existing views, so that readers that began earlier do not use the changed indexes.
    pub(super) fn invalidate_views(&mut self) {
        self.version += 1;
    }
}

impl PartitionLog {
    /// Begins the verification of a transactional write. Returns `None` if the producer's transaction is already open
    /// in this log. Otherwise the caller verifies the write with the coordinator and passes the guard to
    /// [`Self::append_verified`].
    pub fn begin_verification(
        &self,
        write: TransactionalWrite,
    ) -> Result<Option<VerificationGuard>, AppendError> {
        self.lock().producers.begin_verification(write)
    }

    /// Appends the control batch that ends a producer's transaction, as [`Self::append`] does.
    pub fn append_marker(
        self: &Arc<Self>,
        now: Timestamp,
        leader_epoch: LeaderEpoch,
        marker: &TransactionMarker,
    ) -> Result<Appended, AppendError> {
        // A coordinator whose clock is far ahead must not delay the retention of this log.
        let is_plausible =
            |time: &Timestamp| time.as_millis() <= now.as_millis().saturating_add(60_000);
        let append = AppendAsLeader {
            now,
            leader_epoch,
            batch: marker_batch(
                marker,
                marker.decided_at.filter(is_plausible).unwrap_or(now),
            ),
        };
        let state = &mut *self.lock();
        let guards_from = state.producers.guards_from(marker.producer_id);
        let appended = self.append_checked(state, append, |producers, header| {
            header.producer.ok_or(AppendError::Malformed)?;
            producers.check_marker(marker).map(|()| Relation::Next)
        })?;
        if marker.version == TransactionVersion::V2 {
            state.producers.keep_guards(marker.producer_id, guards_from);
        }
        Ok(appended)
    }

    /// Returns the view for the given high watermark. Also drops the state of the transactions that have ended below
    /// that high watermark.
    pub fn stable_view(&self, high_watermark: Offset) -> StableView {
        let mut state = self.lock();
        state.producers.release(high_watermark);
        let stable = state.producers.last_stable_offset(high_watermark);
        let unverified_end = state.unverified().map_or(Offset::ZERO, |range| range.end);
        StableView {
            log_start: state.log_start,
            last_stable_offset: stable.max(state.log_start),
            aborted_end: state.transactions.aborted_end.max(unverified_end),
            version: state.transactions.version,
        }
    }

    /// The last stable offset of [`Self::stable_view`].
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.stable_view(high_watermark).last_stable_offset
    }

    /// The first offset of the oldest open transaction, if there is one.
    #[must_use]
    pub fn first_open_transaction(&self) -> Option<Offset> {
        self.lock().producers.first_open_transaction()
    }

    /// Whether the producer of any open transaction has not written to this log since `time`.
    #[must_use]
    pub fn has_transaction_idle_since(&self, time: Timestamp) -> bool {
        let state = self.lock();
        state.producers.has_transaction_idle_since(time.as_millis())
    }

    /// Returns the aborted transactions that overlap `offsets`, sorted by first offset. `None` means that the log has
    /// changed since `view` was taken, so the caller must read the records again.
    pub async fn aborted_transactions(
        self: &Arc<Self>,
        offsets: Range<Offset>,
        view: StableView,
    ) -> Result<Option<Vec<AbortedTransaction>>, ReadError> {
        match self.search_aborted(offsets.clone(), view)? {
            None => Ok(None),
            Some(search) if search.needs_files() => {
                let log = Arc::clone(self);
                blocking(move || log.read_aborted(offsets, view)).await
            }
            Some(search) => Ok(search.finish(&*self.shared.env.disk)?),
        }
    }

    /// Like [`Self::aborted_transactions`], but for a thread that may wait for the disk. If any transaction index is
    /// corrupt, all of them are rebuilt.
    pub fn read_aborted(
        self: &Arc<Self>,
        offsets: Range<Offset>,
        view: StableView,
    ) -> Result<Option<Vec<AbortedTransaction>>, ReadError> {
        let Some(search) = self.search_aborted(offsets, view)? else {
            return Ok(None);
        };
        let found = search.finish(&*self.shared.env.disk);
        if self.lock().transactions.version != view.version {
            return Ok(None);
        }
        let found = found?;
        if found.is_none() && self.rebuild_transactions()? {
            self.report_rebuilt_transaction_index();
        }
        Ok(found)
    }

    fn search_aborted(
        &self,
        offsets: Range<Offset>,
        view: StableView,
    ) -> Result<Option<AbortedSearch>, ReadError> {
        let state = self.lock();
        if state.transactions.version != view.version {
            return Ok(None);
        }
        if let Some(unverified) = state.unverified()
            && unverified.start < offsets.end
            && offsets.start < unverified.end
        {
            let path = self.dir.clone();
            let offsets = unverified.clone();
            return Err(ReadError::UnknownOutcomes { path, offsets });
        }
        let first = state.segment_of(offsets.start).unwrap_or(0);
        let mut search = AbortedSearch::new(offsets);
        // Search the later segments too, because a transaction is indexed in the segment that holds its marker.
        for segment in state.segments.range(first..) {
            let index = segment.aborted.as_ref();
            let is_complete = index.is_some_and(|index| index.search(&mut search));
            if is_complete || BrokenVariant::AbortsOfLaterSegmentsIgnored.is_active() {
                break;
            }
        }
        Ok(Some(search))
    }

    /// Adds an aborted transaction to the transaction index of the segment that contains the abort marker.
    pub(super) fn index_aborted(&self, state: &mut State, aborted: AbortedTransaction) {
        let Some(at) = state.segment_of(aborted.last_offset) else {
            return;
        };
        state.transactions.aborted_end = aborted.last_offset.next();
        let segment = &mut state.segments[at];
        let index = segment.aborted.get_or_insert_with(|| {
            let path = self.dir.join(file_name(segment.base, ".txnindex"));
            Box::new(TransactionIndex::new(path))
        });
        index.push(aborted);
        if index.has_filled_block()
            && let Err(error) = index.flush(&*self.shared.env.disk)
        {
            tracing::warn!(
                event = "index_entry_missing",
                log = self.dir_name,
                %error,
                "cannot write a transaction index; its entries stay in memory"
            );
        }
    }
}

impl State {
    /// Returns [`Transactions::unverified`], or `None` if that whole range is below the log start offset.
    pub(super) fn unverified(&self) -> Option<&Range<Offset>> {
        let range = self.transactions.unverified.as_ref();
        range.filter(|range| range.end > self.log_start)
    }
}
