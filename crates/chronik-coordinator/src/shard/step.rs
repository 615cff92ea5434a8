//! The work that a group shard defers until the records that it produced for a request or timer have been appended.

use chronik_protocol::Str;
use chronik_protocol::generated::delete_groups_response::DeletableGroupResult;
use chronik_protocol::generated::{OffsetCommitResponse, OffsetDeleteResponse};
use chronik_types::{ProducerEpoch, ProducerId, TransactionMarker};

use crate::classic::Replacement;
use crate::consumer::Outcome;
use crate::decision::{Answer, Ticket};
use crate::group::reply::Reply;
use crate::group::request::JoinGroup;
use crate::streams;

/// The responses to send and the action to complete once the shard's records have been appended.
#[derive(Debug)]
pub struct FollowUp {
    pub(crate) answers: Vec<Answer<Reply>>,
    pub(crate) step: Step,
    /// Set if a record could not be encoded. Nothing is appended then, and the append counts as failed.
    pub(crate) unwritable: bool,
}

/// The action to complete after the append.
#[derive(Debug)]
pub(crate) enum Step {
    /// No action depends on the append.
    Nothing,
    /// The group has been created, so the member can now join it.
    Join(Box<JoinGroup>, Ticket),
    /// A static member replaces the previous member with the same instance id.
    Replace(Box<Replacement>),
    /// The leader's assignment has been stored and can be sent to the members.
    Sync { group: Str },
    /// Completes a change of a consumer group, or sends its response.
    Consumer(Box<Outcome>),
    /// Completes a change of a Streams group, or sends its response.
    Streams(Box<streams::Outcome>),
    /// Responds to a request that changed or read the state of a share group.
    Share(Str, Ticket, Box<Reply>),
    /// Completes an offset commit.
    Commit {
        group: Str,
        ticket: Ticket,
        response: OffsetCommitResponse,
        /// The producer, if the offsets are committed in a transaction.
        producer: Option<(ProducerId, ProducerEpoch)>,
    },
    /// Completes the write of a transaction marker.
    Marker(TransactionMarker, Ticket),
    /// Completes an OffsetDelete request.
    DeleteOffsets {
        ticket: Ticket,
        response: OffsetDeleteResponse,
    },
    /// Completes a DeleteGroups request.
    DeleteGroups {
        ticket: Ticket,
        results: Vec<DeletableGroupResult>,
    },
    /// Completes the removal of a group's expired offsets.
    Expire { group: Str },
    /// Completes the removal of the offsets of deleted topics.
    Expunge,
}

impl From<Outcome> for Step {
    fn from(outcome: Outcome) -> Self {
        Self::Consumer(Box::new(outcome))
    }
}

impl From<Option<Outcome>> for Step {
    fn from(outcome: Option<Outcome>) -> Self {
        outcome.map_or(Self::Nothing, Self::from)
    }
}

impl From<streams::Outcome> for Step {
    fn from(outcome: streams::Outcome) -> Self {
        Self::Streams(Box::new(outcome))
    }
}
