//! A decision: the records to append, how the append can fail, and the responses that follow it.

use chronik_types::{ErrorCode, ProducerEpoch, ProducerId, TransactionMarker};

use crate::encoding::Record;

/// What a shard has decided. The server appends [`Self::records`] as one batch, if there are any. It must then always
/// pass the decision and the outcome to [`crate::coordinator_shard::CoordinatorShard::finish`].
#[must_use = "the shard waits for `finish`"]
#[derive(Debug)]
pub struct Decision<F> {
    /// The records to append, in order and atomically.
    pub records: Vec<Record>,
    /// The state that the shard needs to finish the decision.
    pub follow_up: F,
}

/// The kind of batch that the server appends for a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchKind {
    /// The records, without a producer.
    Plain,
    /// The records, as part of this producer's transaction.
    Transactional(ProducerId, ProducerEpoch),
    /// A control batch; the decision has no records.
    Marker(TransactionMarker),
}

/// Why an append failed, in as much detail as the error codes need.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendFailed {
    /// The coordinator's topic does not exist.
    UnknownTopicOrPartition,
    /// Fewer in-sync replicas than `min.insync.replicas`.
    NotEnoughReplicas,
    /// The batch was not replicated in time.
    TimedOut,
    /// This node does not lead the partition.
    NotLeader,
    /// The disk failed, or is full.
    Storage,
    /// The batch exceeds the partition's size limit.
    TooLarge,
    /// The partition's producer state rejects a transactional batch or a marker with this code.
    Rejected(ErrorCode),
    /// Anything else.
    Other,
}

impl AppendFailed {
    /// The error code for all requests but offset commits.
    pub const fn coordinator_error(self) -> ErrorCode {
        match self {
            Self::UnknownTopicOrPartition | Self::NotEnoughReplicas | Self::TimedOut => {
                ErrorCode::CoordinatorNotAvailable
            }
            Self::NotLeader | Self::Storage => ErrorCode::NotCoordinator,
            Self::TooLarge | Self::Other => ErrorCode::UnknownServerError,
            Self::Rejected(code) => code,
        }
    }

    /// The error code for a failed write of a transaction marker. It is the code that an ordinary partition would
    /// return for the same failure.
    pub const fn marker_error(self) -> ErrorCode {
        match self {
            Self::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
            Self::NotEnoughReplicas => ErrorCode::NotEnoughReplicas,
            Self::TimedOut => ErrorCode::RequestTimedOut,
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::Storage => ErrorCode::KafkaStorageError,
            Self::TooLarge | Self::Rejected(_) | Self::Other => self.coordinator_error(),
        }
    }

    /// The error code for an offset commit.
    pub const fn commit_error(self) -> ErrorCode {
        match self {
            Self::TooLarge => ErrorCode::InvalidCommitOffsetSize,
            Self::UnknownTopicOrPartition
            | Self::NotEnoughReplicas
            | Self::TimedOut
            | Self::NotLeader
            | Self::Storage
            | Self::Rejected(_)
            | Self::Other => self.coordinator_error(),
        }
    }
}

/// Identifies a pending request. The server never reuses a number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// When a response may be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum After {
    /// At once.
    Now,
    /// Once all records appended so far are committed, because the response depends on them.
    Commit,
}

/// The response to a request. Each ticket gets exactly one response, unless it was cancelled.
#[derive(Clone, PartialEq, Debug)]
pub struct Answer<R> {
    /// The request.
    pub ticket: Ticket,
    /// The response.
    pub reply: R,
    /// When to send the response.
    pub after: After,
}
