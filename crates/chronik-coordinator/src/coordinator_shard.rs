//! The interface between a coordinator's state machine and the server task that runs it (the shell).
//!
//! The crate's documentation shows the order of the calls. Upholds invariant I9: [`finish`] applies a decision's
//! records only after they were appended, so the state never contains anything that is not in the log. The state
//! machine's only outputs are records and responses. To get other work from it, such as transaction markers to write,
//! the server submits a request that stays parked until there is such work.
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
    /// The configuration, and the resources that a node's shards share.
    type Settings: Clone + Send + Sync + 'static;
    /// The requests that the shard handles.
    type Request: Send + 'static;
    /// The shard's responses.
    type Reply: Send + 'static;
    /// The state of a decision whose append is pending.
    type FollowUp;

    /// An empty shard. Call [`Self::replay`] for every record of the log, and then [`Self::loaded`].
    fn new(settings: Self::Settings) -> Self;

    /// Applies one record of the log. An unreadable record changes nothing; the caller logs it, counts it and
    /// continues.
    fn replay(&mut self, key: Option<&Bytes>, value: Option<&Bytes>) -> Result<(), ReplayError>;

    /// Replays a record of a transactional batch. A state machine that writes no such batches ignores it.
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

    /// Whether the server refuses a batch above the topic's `max.message.bytes`. A shard that returns false limits the
    /// size of its batches itself.
    fn is_limited_by_max_message_bytes() -> bool {
        true
    }

    /// The kind of batch that the server appends for a decision.
    fn batch_kind(_decision: &Decision<Self::FollowUp>) -> BatchKind {
        BatchKind::Plain
    }

    /// Called when the whole log has been replayed, before the first request.
    fn loaded(&mut self, now: Now);

    /// Handles a request, and returns the decision. [`Self::finish`] must be called next. The response is returned by
    /// that call or by a later one. Until `finish`, only state that is not stored in the log may change, such as the
    /// parked requests.
    fn handle(
        &mut self,
        now: Now,
        request: Self::Request,
        ticket: Ticket,
    ) -> Decision<Self::FollowUp>;

    /// When to call [`Self::due`] next. This may be earlier than necessary.
    fn next_deadline(&self) -> Option<Instant>;

    /// Runs one expired timer. Call it and `finish` until it returns `None`.
    fn due(&mut self, now: Now) -> Option<Decision<Self::FollowUp>>;

    /// Takes the outcome of a decision's append, or `Ok` if it had no records. Returns the ready responses in order.
    #[must_use = "clients are waiting for these responses"]
    fn finish(
        &mut self,
        now: Now,
        decision: Decision<Self::FollowUp>,
        appended: Result<(), AppendFailed>,
    ) -> Vec<Answer<Self::Reply>>;

    /// Called when topics, their partition counts, ACLs or group configurations have changed. The server also calls it
    /// between [`Self::loaded`] and the first request. Calls may arrive out of order.
    fn metadata_changed(&mut self, _now: Now, _metadata: Arc<dyn ClusterMetadata>) {}

    /// Called when topics were deleted. [`Self::due`] later returns the tombstones for any state about them.
    fn topics_deleted(&mut self, _now: Now, _topics: &[(Str, TopicId)]) {}

    /// Called when topics have entered or left the trash, each with its former name, its id and its new name.
    fn topics_renamed(&mut self, _topics: &[(Str, TopicId, Str)]) {}

    /// Catches the renames for which the previous coordinator failed before it had moved the state.
    fn check_topic_names<'a>(&mut self, _name_of: impl Fn(TopicId) -> Option<&'a str>) {}

    /// Treats all topics except the `known` ones as deleted. This catches deletions for which the previous coordinator
    /// failed before it had cleaned up. `known` must be based on metadata that is at least as new as the log.
    fn unknown_topics(&mut self, _known: impl Fn(TopicId) -> bool) {}

    /// Whether there is enough free memory to keep this shard loaded on a node that only follows its partition.
    fn may_stay_warm(&self) -> bool;

    /// Called when this node is no longer the coordinator. Returns the responses to all parked requests.
    #[must_use = "clients are waiting for these responses"]
    fn unload(self) -> Vec<Answer<Self::Reply>>;

    /// Panics if an invariant of the state is broken. May read all of the state.
    fn check_invariants(&self);
}
