//! The state transitions of one transactional id: computes the next metadata from the current metadata and a request.
//!
//! These rules never see a request in a prepare state, because the shard holds requests back until the transaction is
//! complete. The table shows the outcome of EndTxn in transaction version 2. A "retry" is an EndTxn that carries the
//! previous epoch.
//!
//! | state | abort, retry | abort | commit, retry | commit |
//! |---|---|---|---|---|
//! | Empty | fenced | new epoch | fenced | invalid state |
//! | Ongoing | fenced | new epoch, markers | fenced | new epoch, markers |
//! | CompleteAbort | succeeds | new epoch | invalid state | invalid state |
//! | CompleteCommit | invalid state | new epoch | succeeds | invalid state |
//!
//! In transaction version 1, EndTxn does not bump the epoch, and a complete state accepts only the result that it
//! already has. Every epoch that a producer receives goes through [`Rules::usable`], which replaces a producer id whose
//! epochs are exhausted.

mod imported;

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_types::{ErrorCode, Timestamp, TopicPartition, TransactionResult, TransactionVersion};
use chronik_variants::BrokenVariant;

use super::eviction::Owner;
use super::metadata::{Producer, TransactionMetadata, TransactionState};
use super::request::{Operation, Reply};

/// The effect of a request that is accepted.
#[derive(Debug)]
pub(super) enum Transition {
    /// The metadata stays as it is.
    Keep(Reply),
    /// The shard writes this metadata and then sends the response.
    Write(TransactionMetadata, Reply),
    /// The shard writes this metadata to abort the ongoing transaction, and decides the request again once the markers
    /// are written.
    Fence(TransactionMetadata),
}

/// What a decision needs besides the metadata and the request.
pub(super) struct Rules {
    pub(super) now: Timestamp,
    pub(super) timeout_max: Duration,
    pub(super) owner: Owner,
    /// A new producer id with its first epoch, if the request carries one.
    pub(super) unused: Option<Producer>,
    /// Whether a lost record may have given a producer an epoch after the current one.
    pub(super) is_outdated: bool,
}

impl Rules {
    /// Computes the transition for a request. If the request is rejected, returns its response as the error.
    pub(super) fn decide(
        &self,
        current: Option<&TransactionMetadata>,
        operation: &Operation,
    ) -> Result<Transition, Reply> {
        let known = current.ok_or(Reply::Failed(ErrorCode::InvalidProducerIdMapping));
        match operation {
            Operation::Init {
                timeout_ms,
                expected,
            } => self.init(current, *timeout_ms, *expected),
            Operation::Add {
                producer,
                partitions,
                version,
            } => self.add(known?, *producer, partitions, *version),
            Operation::Verify {
                producer,
                partitions,
            } => {
                let current = known?;
                current.check_producer(*producer).map_err(Reply::Failed)?;
                let verified = partitions.iter().map(|p| current.partitions.contains(p));
                Ok(Transition::Keep(Reply::Verified(verified.collect())))
            }
            Operation::Import {
                producer,
                result,
                started,
            } => Ok(self.import(current, *producer, *result, *started)),
            Operation::End {
                producer,
                result,
                version,
            } => {
                if current.is_some_and(|metadata| metadata.producer.id.is_imported()) {
                    imported::end(known?, *producer, *result, *version)
                } else {
                    self.end(known?, *producer, *result, *version)
                }
            }
        }
    }

    /// Returns `producer` if its epoch is usable. If it has reached the last epoch, which is reserved for markers,
    /// returns a new producer id instead.
    fn usable(&self, producer: Producer) -> Result<Producer, Reply> {
        if producer.is_usable() {
            Ok(producer)
        } else {
            self.unused.ok_or(Reply::NeedsProducerId)
        }
    }

    fn init(
        &self,
        current: Option<&TransactionMetadata>,
        timeout_ms: i32,
        expected: Option<Producer>,
    ) -> Result<Transition, Reply> {
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        if timeout.is_zero() || timeout > self.timeout_max {
            return Err(Reply::Failed(ErrorCode::InvalidTransactionTimeout));
        }
        let (producer, previous) = match current {
            None => (self.unused.ok_or(Reply::NeedsProducerId)?, None),
            Some(current) if current.producer.id.is_imported() => {
                (self.first_local_producer(current.producer)?, None)
            }
            Some(current) if expected.is_some() && expected == current.previous => {
                (self.usable(current.producer)?, expected)
            }
            Some(current) => {
                if expected.is_some_and(|expected| current.check_producer(expected).is_err()) {
                    return Err(Reply::Failed(ErrorCode::ProducerFenced));
                }
                if current.state == TransactionState::Ongoing
                    && !BrokenVariant::ZombieNotFenced.is_active()
                {
                    return Ok(Transition::Fence(abort(current, expected, self.now)));
                }
                if self.is_outdated {
                    (self.unused.ok_or(Reply::NeedsProducerId)?, expected)
                } else {
                    (self.usable(current.producer.bumped())?, expected)
                }
            }
        };
        let metadata = TransactionMetadata {
            producer,
            previous,
            next: None,
            timeout,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            started: None,
            updated: self.now,
            version: TransactionVersion::V1,
            owner: self.owner,
            source_id: current.and_then(|stored| stored.source_id),
        };
        Ok(Transition::Write(metadata, Reply::Producer(producer)))
    }

    fn add(
        &self,
        current: &TransactionMetadata,
        producer: Producer,
        partitions: &[TopicPartition],
        version: TransactionVersion,
    ) -> Result<Transition, Reply> {
        current.check_producer(producer).map_err(Reply::Failed)?;
        let is_ongoing = current.state == TransactionState::Ongoing;
        if is_ongoing && partitions.iter().all(|p| current.partitions.contains(p)) {
            return Ok(Transition::Keep(Reply::Done));
        }
        let mut metadata = TransactionMetadata {
            previous: None,
            state: TransactionState::Ongoing,
            started: current.started.filter(|_| is_ongoing).or(Some(self.now)),
            updated: self.now,
            version,
            ..current.clone()
        };
        metadata.partitions.extend(partitions.iter().cloned());
        Ok(Transition::Write(metadata, Reply::Done))
    }

    fn end(
        &self,
        current: &TransactionMetadata,
        producer: Producer,
        result: TransactionResult,
        version: TransactionVersion,
    ) -> Result<Transition, Reply> {
        let bumps = version == TransactionVersion::V2;
        if bumps && current.previous == Some(producer) {
            return self.end_again(current, result);
        }
        let accepts_stale = BrokenVariant::StaleEndTxnAccepted.is_active()
            && current.state == TransactionState::Ongoing
            && producer.id == current.producer.id;
        if !accepts_stale {
            current.check_producer(producer).map_err(Reply::Failed)?;
        }
        let mut metadata = TransactionMetadata {
            previous: bumps.then_some(current.producer),
            updated: self.now,
            version,
            ..current.clone()
        };
        match current.state {
            TransactionState::Ongoing => {
                metadata.state = TransactionState::Prepare(result);
                if bumps {
                    metadata.producer = current.producer.bumped();
                }
                let continued = self.usable(metadata.producer)?;
                metadata.next = Some(continued).filter(|next| *next != metadata.producer);
                Ok(Transition::Write(metadata, Reply::Producer(continued)))
            }
            // An abort without an ongoing transaction still bumps the epoch, to fence any write of the old epoch that
            // is still in flight.
            _ if bumps && result == TransactionResult::Abort => {
                let continued = self.usable(current.producer.bumped())?;
                metadata.producer = continued;
                metadata.state = TransactionState::Complete(result);
                metadata.started = Some(self.now);
                Ok(Transition::Write(metadata, Reply::Producer(continued)))
            }
            state if !bumps && state == TransactionState::Complete(result) => {
                let metadata = TransactionMetadata {
                    updated: self.now,
                    ..current.clone()
                };
                Ok(Transition::Write(metadata, Reply::Producer(producer)))
            }
            _ => Err(Reply::Failed(ErrorCode::InvalidTxnState)),
        }
    }

    /// Handles an EndTxn that carries the previous epoch. Either the request is a retry, or the coordinator has already
    /// aborted the transaction after a timeout.
    fn end_again(
        &self,
        current: &TransactionMetadata,
        result: TransactionResult,
    ) -> Result<Transition, Reply> {
        match current.state {
            TransactionState::Complete(ended) if ended == result => {
                let producer = self.usable(current.producer)?;
                let metadata = TransactionMetadata {
                    producer,
                    updated: self.now,
                    ..current.clone()
                };
                Ok(Transition::Write(metadata, Reply::Producer(producer)))
            }
            TransactionState::Complete(_) => Err(Reply::Failed(ErrorCode::InvalidTxnState)),
            _ => Err(Reply::Failed(ErrorCode::ProducerFenced)),
        }
    }
}

/// Returns the metadata for an abort that the coordinator starts itself. If `previous` is set, that producer may
/// continue with the new epoch. Otherwise it is fenced.
///
/// The markers are written with transaction version 2, whichever version the producer uses, because they carry a bumped
/// epoch.
pub(super) fn abort(
    current: &TransactionMetadata,
    previous: Option<Producer>,
    now: Timestamp,
) -> TransactionMetadata {
    TransactionMetadata {
        producer: current.producer.bumped(),
        previous,
        state: TransactionState::Prepare(TransactionResult::Abort),
        updated: now,
        version: TransactionVersion::V2,
        ..current.clone()
    }
}

/// The metadata once a prepared transaction's markers are written; `None` in any other state.
pub(super) fn complete(
    current: &TransactionMetadata,
    now: Timestamp,
) -> Option<TransactionMetadata> {
    let TransactionState::Prepare(result) = current.state else {
        return None;
    };
    Some(TransactionMetadata {
        producer: current.next.unwrap_or(current.producer),
        next: None,
        state: TransactionState::Complete(result),
        partitions: BTreeSet::new(),
        updated: now,
        ..*current
    })
}
