//! The rules for a transactional id that was imported from another cluster.
//!
//! A stream processor that resumes from a snapshot repeats EndTxn for its last transaction, with the producer id from
//! the source cluster. Invariant: this EndTxn succeeds if and only if it would succeed in the source cluster, and it
//! never ends a transaction of this cluster.

use std::collections::BTreeSet;

use chronik_types::{ErrorCode, ProducerId, Timestamp, TransactionResult, TransactionVersion};

use super::{Rules, Transition};
use crate::transaction::metadata::{Producer, TransactionMetadata, TransactionState, elapsed};
use crate::transaction::request::Reply;

impl Rules {
    /// Imports the last transaction of an id. An id that was already used in this cluster, for example in a trial run,
    /// is replaced only if the imported transaction began more than the maximum timeout after the id's last use.
    /// Otherwise the local producer may still be running.
    pub(super) fn import(
        &self,
        current: Option<&TransactionMetadata>,
        producer: Producer,
        result: Option<TransactionResult>,
        started: Option<Timestamp>,
    ) -> Transition {
        let is_in_use = |local: &TransactionMetadata| {
            !local.producer.id.is_imported()
                && (local.state.is_open()
                    || started.is_none_or(|at| {
                        elapsed(local.updated, at.min(self.now)) <= self.timeout_max
                    }))
        };
        if current.is_some_and(is_in_use) {
            return Transition::Keep(Reply::Imported(false));
        }
        let metadata = TransactionMetadata {
            producer: Producer {
                id: ProducerId::new(producer.id.get() | ProducerId::IMPORTED_BIT),
                ..producer
            },
            previous: None,
            next: None,
            timeout: self.timeout_max,
            state: result.map_or(TransactionState::Empty, TransactionState::Complete),
            partitions: BTreeSet::new(),
            started,
            updated: self.now,
            version: TransactionVersion::V1,
            owner: self.owner,
            source_id: Some(ProducerId::new(
                producer.id.get() & !ProducerId::IMPORTED_BIT,
            )),
        };
        Transition::Write(metadata, Reply::Imported(true))
    }

    /// Returns the first producer id and epoch that an imported transactional id gets in this cluster. The new producer
    /// id may happen to equal the one from the source cluster, so the epoch is set above the imported epoch to
    /// distinguish the two producers.
    pub(super) fn first_local_producer(&self, imported: Producer) -> Result<Producer, Reply> {
        let unused = self.unused.ok_or(Reply::NeedsProducerId)?;
        let epoch = imported.bumped().epoch;
        self.usable(Producer { epoch, ..unused })
    }
}

/// Handles EndTxn for an imported id. In transaction version 2, the original EndTxn bumped the epoch in the source
/// cluster, so a repeated one carries the previous epoch.
pub(super) fn end(
    current: &TransactionMetadata,
    producer: Producer,
    result: TransactionResult,
    version: TransactionVersion,
) -> Result<Transition, Reply> {
    let epoch = current.producer.epoch;
    let repeated = match version {
        TransactionVersion::V1 => producer,
        TransactionVersion::V2 => producer.bumped(),
    };
    let code = if Some(producer.id) != current.source_id {
        ErrorCode::InvalidProducerIdMapping
    } else if repeated.epoch == epoch && current.state == TransactionState::Complete(result) {
        return Ok(Transition::Keep(Reply::Producer(repeated)));
    } else if [producer.epoch, repeated.epoch].contains(&epoch) {
        ErrorCode::InvalidTxnState
    } else {
        ErrorCode::ProducerFenced
    };
    Err(Reply::Failed(code))
}
