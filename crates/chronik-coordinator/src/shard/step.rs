//! What a shard of groups keeps in a decision until its records are appended.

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
