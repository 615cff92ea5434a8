//! A decision: the records to append, and what follows from the append.

use chronik_protocol::Str;
use chronik_protocol::generated::delete_groups_response::DeletableGroupResult;
use chronik_protocol::generated::{OffsetCommitResponse, OffsetDeleteResponse};
use chronik_types::{ErrorCode, ProducerEpoch, ProducerId, TransactionMarker};

use crate::classic::Replacement;
use crate::consumer::Outcome;
use crate::encoding::Record;
use crate::reply::{Answer, Reply, Ticket};
use crate::request::JoinGroup;
use crate::streams;

/// What a shard decided. The shell appends [`Self::records`] as one batch, if there are any, and
/// hands the decision back to [`crate::CoordinatorShard::finish`] with the outcome, always.
#[must_use = "the shard waits for `finish`"]
#[derive(Debug)]
pub struct Decision<F> {
    /// To append, in order, all or none.
    pub records: Vec<Record>,
    /// The shard's own, until the outcome is known.
    pub follow_up: F,
}

/// The batch that the shell appends for a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchKind {
    /// The records, without a producer.
    Plain,
    /// The records, as part of this producer's transaction.
    Transactional(ProducerId, ProducerEpoch),
    /// A control batch; the decision has no records.
    Marker(TransactionMarker),
}

/// What the groups of a shard keep in a decision.
#[derive(Debug)]
pub struct FollowUp {
    pub(crate) answers: Vec<Answer<Reply>>,
    pub(crate) step: Step,
    /// A record that its format cannot say: nothing is appended, and the append counts as failed.
    pub(crate) unwritable: bool,
}

/// What follows.
#[derive(Debug)]
pub(crate) enum Step {
    /// Nothing that depends on the append.
    Nothing,
    /// The group exists now: join it.
    Join(Box<JoinGroup>, Ticket),
    /// A static member takes over an instance.
    Replace(Box<Replacement>),
    /// The leader's assignment is stored: hand it out.
    Sync { group: Str },
    /// A consumer group changes, or responds.
    Consumer(Box<Outcome>),
    /// A Streams group changes, or responds.
    Streams(Box<streams::Outcome>),
    /// The state of a share group changes, or is read.
    Share(Str, Ticket, Box<Reply>),
    /// Offsets are committed.
    Commit {
        group: Str,
        ticket: Ticket,
        response: OffsetCommitResponse,
        /// The producer in whose transaction they are.
        producer: Option<(ProducerId, ProducerEpoch)>,
    },
    /// A transaction ends.
    Marker(TransactionMarker, Ticket),
    /// Offsets are deleted.
    DeleteOffsets {
        ticket: Ticket,
        response: OffsetDeleteResponse,
    },
    /// Groups are deleted.
    DeleteGroups {
        ticket: Ticket,
        results: Vec<DeletableGroupResult>,
    },
    /// Offsets of a group have outlived their retention.
    Expire { group: Str },
    /// Offsets of deleted topics are gone.
    Expunge,
}

/// Why an append failed, as far as clients are told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendFailed {
    /// The topic that keeps the state is not there.
    UnknownTopicOrPartition,
    /// Fewer in-sync replicas than `min.insync.replicas`.
    NotEnoughReplicas,
    /// It was not replicated in time.
    TimedOut,
    /// This node does not lead the partition.
    NotLeader,
    /// The disk failed, or is full.
    Storage,
    /// The batch is larger than the partition takes.
    TooLarge,
    /// The partition's producer state rejects a transactional batch or a marker with this code.
    Rejected(ErrorCode),
    /// Anything else.
    Other,
}

impl AppendFailed {
    /// What clients are told, unless they committed offsets.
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

    /// The error of a marker: the code that any other partition would return.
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

    /// What those who commit are told.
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
