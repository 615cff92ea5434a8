//! What a coordinator's state machine is to the shell that runs it, whatever it coordinates.
//!
//! The crate's documentation draws in which order it is called. Keeps I9: [`finish`] replays the
//! records of a decision only once they were appended, so the state holds nothing that the next
//! coordinator will not find in the log.
//! Absent: a way out other than records and answers: whoever does a coordinator's work elsewhere asks
//! what there is to do, and is answered when there is something.
//!
//! [`finish`]: CoordinatorShard::finish

use std::sync::Arc;

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_types::{Instant, ProducerId, TopicId, TransactionResult};

use crate::clock::Now;
use crate::cluster::ClusterMetadata;
use crate::decision::{Answer, AppendFailed, BatchKind, Decision, Ticket};
use crate::encoding::ReplayError;

/// The state of one partition of the topic in which a coordinator keeps its records.
pub trait CoordinatorShard: Sized + Send + 'static {
    /// What the operator set, and what the shards of a node share.
    type Settings: Clone + Send + Sync + 'static;
    /// What it is asked.
    type Request: Send + 'static;
    /// What it answers.
    type Reply: Send + 'static;
    /// What it keeps in a decision until the outcome of the append is known.
    type FollowUp;

    /// An empty shard: [`Self::replay`] every record of the log, then say [`Self::loaded`].
    fn new(settings: Self::Settings) -> Self;

    /// Takes over one record of the log. A record that cannot be read changes nothing and is no
    /// reason to stop: log and count it.
    fn replay(&mut self, key: Option<&Bytes>, value: Option<&Bytes>) -> Result<(), ReplayError>;

    /// Replays a record of a transactional batch. A state machine that writes none ignores it.
    fn replay_transactional(
        &mut self,
        _producer: ProducerId,
        _key: Option<&Bytes>,
        _value: Option<&Bytes>,
    ) -> Result<(), ReplayError> {
        Ok(())
    }

    /// Replays the marker that ends a producer's transaction in this log.
    fn replay_marker(&mut self, _producer: ProducerId, _result: TransactionResult) {}

    /// The kind of batch that the shell appends for a decision.
    fn batch_kind(_decision: &Decision<Self::FollowUp>) -> BatchKind {
        BatchKind::Plain
    }

    /// The log has been read, and requests may come.
    fn loaded(&mut self, now: Now);

    /// Decides a request. [`Self::finish`] has to follow, with the ticket's answer or later. Only
    /// what the log does not say may change already, such as who waits.
    fn handle(
        &mut self,
        now: Now,
        request: Self::Request,
        ticket: Ticket,
    ) -> Decision<Self::FollowUp>;

    /// When [`Self::due`] has something to do, at the earliest; perhaps it then has not.
    fn next_deadline(&self) -> Option<Instant>;

    /// Does what is due at `now`, one thing at a time: call it, and `finish`, until it is `None`.
    fn due(&mut self, now: Now) -> Option<Decision<Self::FollowUp>>;

    /// The outcome of appending a decision's records; `Ok` if there were none. Gives the answers
    /// that there are now, in the order in which they may be sent.
    #[must_use = "clients are waiting for these responses"]
    fn finish(
        &mut self,
        now: Now,
        decision: Decision<Self::FollowUp>,
        appended: Result<(), AppendFailed>,
    ) -> Vec<Answer<Self::Reply>>;

    /// Topics, their partition counts, ACLs or group configurations have changed. The shell also calls
    /// this between [`Self::loaded`] and the first request. Calls may arrive out of order.
    fn metadata_changed(&mut self, _now: Now, _metadata: Arc<dyn ClusterMetadata>) {}

    /// Topics are deleted. The records that take away what the state says of them come from
    /// [`Self::due`]. A state that says nothing of topics has nothing to do.
    fn topics_deleted(&mut self, _now: Now, _topics: &[(Str, TopicId)]) {}

    /// The same for all topics but the `known` ones: whoever coordinated before may not have lived to
    /// carry out their deletion. Only with metadata that is at least as new as everything in the log.
    fn unknown_topics(&mut self, _known: impl Fn(TopicId) -> bool) {}

    /// Whether the node can afford to hold this state while another one serves it.
    fn may_stay_warm(&self) -> bool;

    /// The shell no longer coordinates: gives the answers to everybody who waits.
    #[must_use = "clients are waiting for these responses"]
    fn unload(self) -> Vec<Answer<Self::Reply>>;

    /// Panics if an invariant of the state is broken. May read all of the state.
    fn check_invariants(&self);
}
