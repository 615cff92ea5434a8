//! The checks that a leader makes before it appends a transactional batch or a marker (KIP-890).
//!
//! Before the first batch of a transaction is appended, the coordinator must confirm that the partition belongs to the
//! transaction. The transaction's marker may arrive before that confirmation, and the batch would then open a
//! transaction that no marker ends. A [`VerificationGuard`] prevents this: the leader takes a guard before it sends the
//! request to the coordinator, and any later marker of the same producer invalidates the guard. A guard only records
//! how many markers the log had when it was taken, so the log keeps no state for it, and a rejected producer costs no
//! memory. Maintains I8.

use chronik_types::{ProducerEpoch, ProducerId, Sequence, TransactionMarker, TransactionVersion};
use chronik_variants::BrokenVariant;

use super::{Producer, Producers};
use crate::batch::{BatchProducer, Header};
use crate::error::AppendError;

/// A producer that is about to write to a partition in a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionalWrite {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The transaction protocol version of the producer's request.
    pub version: TransactionVersion,
}

/// Permits a producer to open a transaction on one log. It becomes invalid when a marker of that producer is appended
/// to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerificationGuard {
    write: TransactionalWrite,
    markers: u64,
}

impl Producers {
    /// Returns a new guard, or `None` if the producer's transaction is already open, so that no verification by the
    /// coordinator is needed.
    pub(crate) fn begin_verification(
        &self,
        write: TransactionalWrite,
    ) -> Result<Option<VerificationGuard>, AppendError> {
        let known = self.check_epoch(write.producer_id, write.producer_epoch)?;
        let is_open = known.is_some_and(|known| known.is_open_in(write.producer_epoch));
        let markers = self.markers;
        Ok((!is_open).then_some(VerificationGuard { write, markers }))
    }

    /// Checks two rules. A transactional batch must either continue an open transaction with the same epoch, or have a
    /// valid guard. A non-transactional batch must not come from a producer that has an open transaction.
    pub(super) fn check_transaction(
        &self,
        header: &Header,
        batch: BatchProducer,
        guard: Option<VerificationGuard>,
    ) -> Result<(), AppendError> {
        let known = self.by_id.get(&batch.id);
        let invalid = AppendError::InvalidTxnState {
            producer_id: batch.id,
            is_transactional: header.is_transactional(),
        };
        if !header.is_transactional() {
            let is_open = known.is_some_and(|known| known.txn_first_offset.is_some());
            return if is_open { Err(invalid) } else { Ok(()) };
        }
        if known.is_some_and(|known| known.is_open_in(batch.epoch)) {
            return Ok(());
        }
        let valid_from = self.guards_from(batch.id).max(self.last_forgotten_marker);
        let is_valid = |VerificationGuard { write, markers }: &VerificationGuard| {
            (write.producer_id, write.producer_epoch) == (batch.id, batch.epoch)
                && (*markers >= valid_from || BrokenVariant::NoVerificationGuard.is_active())
        };
        let guard = guard.filter(is_valid).ok_or(invalid)?;
        // In transaction version 2, each transaction has its own epoch, so it always starts at sequence 0.
        let must_be_first = known.is_none() && guard.write.version == TransactionVersion::V2;
        let expected = Sequence::new(0);
        match batch.first_sequence {
            Some(got) if must_be_first && got != expected => Err(AppendError::OutOfOrderSequence {
                producer_id: batch.id,
                expected,
                got,
            }),
            _ => Ok(()),
        }
    }

    /// Returns [`Producer::guards_from`], or 0 for an unknown producer. The producer's guards are invalid if they were
    /// taken before the marker with this number.
    pub(crate) fn guards_from(&self, id: ProducerId) -> u64 {
        self.by_id.get(&id).map_or(0, |known| known.guards_from)
    }

    /// Restores the producer's `guards_from` after a marker of transaction version 2, so that the marker invalidates no
    /// guard. This is needed because the producer's next transaction may already hold a guard. It is safe because the
    /// marker has a new epoch, which fences late batches of the ended transaction.
    pub(crate) fn keep_guards(&mut self, id: ProducerId, guards_from: u64) {
        if let Some(known) = self.get_mut(id) {
            known.guards_from = guards_from;
        }
    }

    /// Decides whether a marker may be appended. A duplicate marker is allowed, because it ends no transaction.
    pub(crate) fn check_marker(&self, marker: &TransactionMarker) -> Result<(), AppendError> {
        let producer_id = marker.producer_id;
        let Some(known) = self.check_epoch(producer_id, marker.producer_epoch)? else {
            return Ok(());
        };
        // In transaction version 2, a marker has the epoch of the producer's next transaction. If a transaction is
        // already open in that epoch, the marker is stale and must not end it.
        if marker.version == TransactionVersion::V2 && known.is_open_in(marker.producer_epoch) {
            return Err(AppendError::InvalidProducerEpoch {
                producer_id,
                current: known.epoch,
                got: marker.producer_epoch,
            });
        }
        // A negative coordinator epoch is not fenced, because an abort issued by an operator may have no coordinator
        // epoch.
        if (0..known.coordinator_epoch).contains(&marker.coordinator_epoch) {
            return Err(AppendError::CoordinatorFenced {
                producer_id,
                current: known.coordinator_epoch,
                got: marker.coordinator_epoch,
            });
        }
        Ok(())
    }
}

impl Producer {
    fn is_open_in(&self, epoch: ProducerEpoch) -> bool {
        self.txn_first_offset.is_some() && self.epoch == epoch
    }
}
