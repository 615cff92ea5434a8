//! The rules for a transactional id that was imported from another cluster.
//!
//! A stream processor that resumes from a snapshot ends its last transaction again, with the source's producer id.
//! Keeps: that succeeds exactly if it would at the source, and never ends a transaction of this cluster.

use std::collections::BTreeSet;

use chronik_types::{ErrorCode, ProducerId, Timestamp, TransactionResult, TransactionVersion};

use super::{Rules, Transition};
use crate::transaction::metadata::{Producer, TransactionMetadata, TransactionState, elapsed};
use crate::transaction::request::Reply;

impl Rules {
    /// An id of this cluster is replaced only as after a trial: by a transaction that began long after its last use.
    /// Its producer may still run otherwise.
    pub(super) fn import(
        &self,
        current: Option<&TransactionMetadata>,
        producer: Producer,
        result: Option<TransactionResult>,
        started: Option<Timestamp>,
    ) -> Transition {
        let is_in_use = |it: &TransactionMetadata| {
            !it.producer.id.is_imported()
                && (it.state.is_open()
                    || started
                        .is_none_or(|at| elapsed(it.updated, at.min(self.now)) <= self.timeout_max))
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

    /// The first producer of this cluster. Its id may equal the source's, so its epoch does not.
    pub(super) fn succeed(&self, imported: Producer) -> Result<Producer, Reply> {
        let unused = self.unused.ok_or(Reply::NeedsProducerId)?;
        let epoch = imported.bumped().epoch;
        self.usable(Producer { epoch, ..unused })
    }
}

/// In the second protocol the commit has raised the source's epoch, so a repeated one has the epoch before.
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
