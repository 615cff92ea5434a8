//! ConsumerGroupHeartbeat and ShareGroupHeartbeat without the wire format's sentinel values, and the validation that
//! needs no group state.

use std::sync::Arc;
use std::time::Duration;

use chronik_protocol::Str;
use chronik_protocol::generated::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ShareGroupHeartbeatRequest,
};
use chronik_types::{ErrorCode, GroupProtocol, TopicId, Uuid};

use super::member::topic_list;
use crate::group::refusal::Refusal;
use crate::group::request::{Client, ID_BYTES_MAX, millis};
use crate::membership::current::STATIC_LEAVE_EPOCH;

/// ConsumerGroupHeartbeat v0-1 or ShareGroupHeartbeat v1. A field that is `None` has not changed since
/// the last heartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerHeartbeat {
    pub(crate) protocol: GroupProtocol,
    pub(crate) group: Str,
    pub(super) member: Str,
    /// The member epoch. 0 joins, -1 leaves, and -2 means that a static member leaves temporarily.
    pub(super) epoch: i32,
    pub(super) instance: Option<Str>,
    pub(super) rack: Option<Str>,
    pub(super) client: Client,
    pub(super) rebalance_timeout: Option<Duration>,
    pub(super) topics: Option<Arc<[Str]>>,
    /// The subscribed regular expression. An empty string ends that subscription.
    pub(super) pattern: Option<Str>,
    pub(crate) assignor: Option<Str>,
    pub(super) owned: Option<Vec<(TopicId, Vec<i32>)>>,
    /// The result that the server supplies after a [`crate::Reply::MatchPattern`].
    pub matched: Option<PatternMatch>,
}

/// The result of matching a member's regular expression.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PatternMatch {
    /// The regular expression.
    pub pattern: Str,
    /// The version of the metadata whose topics were matched.
    pub metadata_version: u64,
    /// The matching topics that the member may describe. `None` keeps the earlier result.
    pub topics: Option<Vec<Str>>,
}

impl From<Refusal> for ConsumerGroupHeartbeatResponse {
    fn from(refusal: Refusal) -> Self {
        Self {
            error_code: refusal.code.code(),
            error_message: refusal.text(),
            ..Self::default()
        }
    }
}

impl ConsumerHeartbeat {
    /// Validates a request. `new_member` is a random UUID, which becomes the member id if the member joins without one
    /// (v0).
    pub fn from_wire(
        request: ConsumerGroupHeartbeatRequest,
        version: i16,
        client: Client,
        new_member: Uuid,
    ) -> Result<Self, Refusal> {
        validate(&request, version).map_err(|why| Refusal::new(ErrorCode::InvalidRequest, why))?;
        let owned = request.topic_partitions.map(|topics| {
            let topics = topics.into_iter();
            let topics = topics.map(|topic| (TopicId::new(topic.topic_id), topic.partitions));
            topics.collect()
        });
        Ok(Self {
            protocol: GroupProtocol::Consumer,
            group: request.group_id,
            member: if request.member_id.is_empty() {
                new_member.to_string().into()
            } else {
                request.member_id
            },
            epoch: request.member_epoch,
            instance: request.instance_id,
            rack: request.rack_id,
            client,
            rebalance_timeout: (request.rebalance_timeout_ms != -1)
                .then(|| millis(request.rebalance_timeout_ms)),
            topics: request.subscribed_topic_names.map(topic_list),
            pattern: request.subscribed_topic_regex,
            assignor: request.server_assignor,
            owned,
            matched: None,
        })
    }

    /// Validates the request of a member of a share group, which reports no partitions.
    pub fn from_share_wire(
        request: ShareGroupHeartbeatRequest,
        client: Client,
    ) -> Result<Self, Refusal> {
        let invalid = |why| Err(Refusal::new(ErrorCode::InvalidRequest, why));
        let epoch = request.member_epoch;
        let topics = request.subscribed_topic_names;
        if epoch == 0 && topics.as_ref().is_none_or(Vec::is_empty) {
            return invalid("SubscribedTopicNames must be set in first request.");
        }
        if epoch < -1 {
            return invalid("MemberEpoch is invalid.");
        }
        let request = ConsumerGroupHeartbeatRequest {
            group_id: request.group_id,
            member_id: request.member_id,
            member_epoch: epoch,
            rack_id: request.rack_id,
            rebalance_timeout_ms: 0,
            subscribed_topic_names: topics,
            topic_partitions: Some(Vec::new()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let beat = Self::from_wire(request, 1, client, Uuid::ZERO)?;
        let protocol = GroupProtocol::Share;
        Ok(Self { protocol, ..beat })
    }

    pub(crate) fn is_join(&self) -> bool {
        self.epoch == 0
    }

    /// Whether the request has every field. Clients send such a request after an error, when they may have missed a
    /// response.
    pub(super) fn is_full(&self) -> bool {
        let has_subscription = self.topics.is_some() || self.pattern.is_some();
        self.rebalance_timeout.is_some() && has_subscription && self.owned.is_some()
    }
}

fn validate(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Result<(), &'static str> {
    let is_blank = |text: &Str| text.trim().is_empty();
    let epoch = request.member_epoch;
    let instance = request.instance_id.as_ref();
    let rack = request.rack_id.as_ref();
    let mut ids = [Some(&request.member_id), instance, rack]
        .into_iter()
        .flatten();
    let has_subscription =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let owns_nothing = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
    Err(
        if is_blank(&request.member_id) && (version > 0 || epoch != 0) {
            "MemberId can't be empty."
        } else if is_blank(&request.group_id) {
            "GroupId can't be empty."
        } else if instance.is_some_and(is_blank) {
            "InstanceId can't be empty."
        } else if rack.is_some_and(is_blank) {
            "RackId can't be empty."
        } else if ids.any(|id| id.len() > ID_BYTES_MAX) {
            "MemberId, InstanceId and RackId can't be longer than 1024 bytes."
        } else if epoch == 0 && request.rebalance_timeout_ms == -1 {
            "RebalanceTimeoutMs must be provided in first request."
        } else if epoch == 0 && !owns_nothing {
            "TopicPartitions must be empty when (re-)joining."
        } else if epoch == 0 && !has_subscription {
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining."
        } else if epoch == STATIC_LEAVE_EPOCH && instance.is_none() {
            "InstanceId can't be null."
        } else if epoch < STATIC_LEAVE_EPOCH {
            "MemberEpoch is invalid."
        } else {
            return Ok(());
        },
    )
}
