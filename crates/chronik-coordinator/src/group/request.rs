//! The requests to a group coordinator shard, without the protocol's sentinel values and versions.
//!
//! The sentinel values `-1` and `""` become `None`. Where request versions behave differently, an explicit field
//! selects the behaviour.

use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_protocol::generated::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest,
    OffsetDeleteRequest, SyncGroupRequest,
};
use chronik_types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId, Uuid};

use crate::group::share_state::ShareOperation;

/// A request about the state of a share group's partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareRequest {
    /// The operations that a partition leader requests, at most one for each partition.
    Operate(Vec<(TopicId, PartitionId, ShareOperation)>),
    /// List the offsets.
    Describe,
    /// Set the start offsets of a group, which need not exist. Except in a restore, it must have no members.
    Reset {
        /// The new start offsets.
        offsets: Vec<(TopicId, PartitionId, Offset)>,
        /// Whether all topics are being restored. No member reads them, so the group may have members.
        is_restore: bool,
    },
    /// Delete the delivery state of these topics from a group that has no members.
    Delete(Vec<TopicId>),
}

/// The maximum number of protocols per member; real clients have only a few. It is limited because selecting the
/// group's protocol scans the protocols of all members.
pub(crate) const PROTOCOLS_MAX: usize = 1_000;

/// The sender of a request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Client {
    /// The client id of the request's header; empty if there is none.
    pub id: Str,
    /// The address, as Kafka writes it: `/127.0.0.1`.
    pub host: Str,
}

/// A protocol that a member supports, such as an assignor.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Protocol {
    /// The protocol name.
    pub name: Str,
    /// The member's metadata, which is opaque to the coordinator. For a consumer, it is the subscription.
    pub metadata: Bytes,
}

/// JoinGroup v0-9.
#[derive(Clone, PartialEq, Debug)]
pub struct JoinGroup {
    /// The group.
    pub group: Str,
    /// The member id; `None` until one is assigned.
    pub member: Option<Str>,
    /// The instance id of a static member.
    pub instance: Option<Str>,
    /// The sender.
    pub client: Client,
    /// How long the member stays in the group without a heartbeat.
    pub session_timeout: Duration,
    /// How long a rebalance waits for the member; v0 has only the session timeout.
    pub rebalance_timeout: Duration,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: Str,
    /// The member's protocols, in order of preference.
    pub protocols: Vec<Protocol>,
    /// The client's reason for joining (v8).
    pub reason: Option<Str>,
    /// Whether a new dynamic member gets MEMBER_ID_REQUIRED and must join again with its id (v4, KIP-394).
    pub requires_known_member_id: bool,
    /// Whether the response may have `skip_assignment` (v9).
    pub skip_assignment_allowed: bool,
    /// A random UUID that makes the id of a new member unique.
    pub new_member: Uuid,
}

/// SyncGroup v0-5.
#[derive(Clone, PartialEq, Debug)]
pub struct SyncGroup {
    /// The group.
    pub group: Str,
    /// The generation of the member's last JoinGroup response.
    pub generation: i32,
    /// The member.
    pub member: Str,
    /// The instance id of a static member.
    pub instance: Option<Str>,
    /// Must match the group's protocol type (v5).
    pub protocol_type: Option<Str>,
    /// Must match the group's protocol (v5).
    pub protocol: Option<Str>,
    /// The assignments by member id. Only the group's leader sends them.
    pub assignments: Vec<(Str, Bytes)>,
}

/// Heartbeat v0-4.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    /// The group.
    pub group: Str,
    /// The generation of the member's last JoinGroup response.
    pub generation: i32,
    /// The member.
    pub member: Str,
    /// The instance id of a static member.
    pub instance: Option<Str>,
}

/// LeaveGroup v0-5.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaveGroup {
    /// The group.
    pub group: Str,
    /// The members that leave or are removed.
    pub members: Vec<Leaver>,
}

/// A member that leaves or is removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leaver {
    /// The member id; `None` removes a static member by its instance id alone.
    pub member: Option<Str>,
    /// The instance id of a static member.
    pub instance: Option<Str>,
    /// The reason for leaving (v5).
    pub reason: Option<Str>,
}

/// OffsetCommit v2-10.
#[derive(Clone, PartialEq, Debug)]
pub struct OffsetCommit {
    /// The group.
    pub group: Str,
    /// The member's generation; `None` for a consumer that assigns its partitions itself.
    pub generation: Option<i32>,
    /// The member.
    pub member: Option<Str>,
    /// The instance id of a static member.
    pub instance: Option<Str>,
    /// How long to keep the offsets (v2-4); `None` uses the broker's setting.
    pub retention: Option<Duration>,
    /// Whether the request version supports member epochs (v9). If so, a commit with a generation to a group that does
    /// not exist gets GROUP_ID_NOT_FOUND instead of ILLEGAL_GENERATION.
    pub supports_member_epochs: bool,
    /// Whether all topics are being restored. No member reads them, so a tool may set the offsets of a running group.
    pub is_restore: bool,
    /// The offsets to commit, by topic.
    pub topics: Vec<CommitTopic>,
}

/// TxnOffsetCommit v0-5. The server has verified that the shard's partition is in the transaction.
#[derive(Clone, PartialEq, Debug)]
pub struct TxnOffsetCommit {
    /// The producer of the transaction.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The offsets to commit. From v3 on, it also identifies the consumer that has read up to them (KIP-447).
    pub commit: OffsetCommit,
}

/// A topic's part of a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitTopic {
    /// The topic name. If the request has only an id, the server resolves it.
    pub name: Str,
    /// The topic id. The request has it from v10 on; the server fills it in for older versions, as Kafka does.
    pub topic_id: Option<TopicId>,
    /// The offsets of the topic's partitions.
    pub partitions: Vec<CommitPartition>,
}

/// A partition's part of a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitPartition {
    /// The partition index.
    pub partition: PartitionId,
    /// The next offset to read.
    pub offset: Offset,
    /// The leader epoch of the last record that was read.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The client's own metadata for the offset.
    pub metadata: Str,
}

/// OffsetFetch of one group, v1-10.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetFetch {
    /// The group.
    pub group: Str,
    /// The id and epoch of the member that sends the request (v9); only consumer groups check them.
    pub member: Option<(Str, i32)>,
    /// The topics to fetch; `None` for all.
    pub topics: Option<Vec<FetchTopic>>,
    /// Whether a partition with an offset in an open transaction gets UNSTABLE_OFFSET_COMMIT (v7).
    pub require_stable: bool,
}

/// A topic's part of a fetch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchTopic {
    /// The topic name. If the request has only an id, the server resolves it.
    pub name: Str,
    /// The topic id, if known. An offset that was committed for another topic with the same name is not returned.
    pub topic_id: Option<TopicId>,
    /// The partitions to fetch.
    pub partitions: Vec<PartitionId>,
}

/// OffsetDelete v0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetDelete {
    /// The group.
    pub group: Str,
    /// The partitions whose offsets are deleted, by topic.
    pub topics: Vec<DeleteTopic>,
}

/// A topic's part of a deletion.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteTopic {
    /// The topic name.
    pub name: Str,
    /// The partitions whose offsets are deleted.
    pub partitions: Vec<PartitionId>,
}

/// ListGroups v0-5. An empty filter matches all groups. Filters ignore case.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListGroups {
    /// The names of the group states to list.
    pub states: Vec<Str>,
    /// The names of the group types to list.
    pub types: Vec<Str>,
}

impl JoinGroup {
    /// Converts the wire request. `new_member` is a random UUID.
    pub fn from_wire(
        request: JoinGroupRequest,
        version: i16,
        client: Client,
        new_member: Uuid,
    ) -> Self {
        let session_timeout = millis(request.session_timeout_ms);
        let protocols = request.protocols.into_iter();
        Self {
            group: request.group_id,
            member: not_empty(request.member_id),
            requires_known_member_id: version >= 4 && request.group_instance_id.is_none(),
            instance: request.group_instance_id,
            client,
            session_timeout,
            rebalance_timeout: match request.rebalance_timeout_ms {
                ..0 => session_timeout,
                timeout => millis(timeout),
            },
            protocol_type: request.protocol_type,
            protocols: protocols
                .map(|protocol| Protocol {
                    name: protocol.name,
                    metadata: protocol.metadata,
                })
                .collect(),
            reason: request.reason,
            skip_assignment_allowed: version >= 9,
            new_member,
        }
    }
}

impl SyncGroup {
    /// Converts the wire request.
    pub fn from_wire(request: SyncGroupRequest) -> Self {
        let assignments = request.assignments.into_iter();
        Self {
            group: request.group_id,
            generation: request.generation_id,
            member: request.member_id,
            instance: request.group_instance_id,
            protocol_type: request.protocol_type,
            protocol: request.protocol_name,
            assignments: assignments
                .map(|part| (part.member_id, part.assignment))
                .collect(),
        }
    }
}

impl Heartbeat {
    /// Converts the wire request.
    pub fn from_wire(request: HeartbeatRequest) -> Self {
        Self {
            group: request.group_id,
            generation: request.generation_id,
            member: request.member_id,
            instance: request.group_instance_id,
        }
    }
}

impl LeaveGroup {
    /// Converts the wire request.
    pub fn from_wire(request: LeaveGroupRequest, version: i16) -> Self {
        let members = if version < 3 {
            vec![Leaver {
                member: not_empty(request.member_id),
                instance: None,
                reason: None,
            }]
        } else {
            let members = request.members.into_iter();
            members
                .map(|member| Leaver {
                    member: not_empty(member.member_id),
                    instance: member.group_instance_id,
                    reason: member.reason,
                })
                .collect()
        };
        Self {
            group: request.group_id,
            members,
        }
    }
}

impl OffsetCommit {
    /// Converts the wire request. The caller has filled in the topic names, and the topic ids where they are known.
    pub fn from_wire(request: OffsetCommitRequest, version: i16) -> Self {
        let topics = request.topics.into_iter().map(|topic| CommitTopic {
            name: topic.name,
            topic_id: topic_id(topic.topic_id),
            partitions: topic
                .partitions
                .into_iter()
                .map(|part| CommitPartition {
                    partition: PartitionId::new(part.partition_index),
                    offset: Offset::new(part.committed_offset),
                    leader_epoch: leader_epoch(part.committed_leader_epoch),
                    metadata: part.committed_metadata.unwrap_or_default(),
                })
                .collect(),
        });
        Self {
            group: request.group_id,
            generation: Some(request.generation_id_or_member_epoch).filter(|id| *id >= 0),
            member: not_empty(request.member_id),
            instance: request.group_instance_id,
            retention: u64::try_from(request.retention_time_ms)
                .ok()
                .map(Duration::from_millis),
            supports_member_epochs: version >= 9,
            is_restore: false,
            topics: topics.collect(),
        }
    }
}

impl OffsetDelete {
    /// Converts the wire request.
    pub fn from_wire(request: OffsetDeleteRequest) -> Self {
        let topics = request.topics.into_iter().map(|topic| DeleteTopic {
            name: topic.name,
            partitions: topic
                .partitions
                .iter()
                .map(|part| PartitionId::new(part.partition_index))
                .collect(),
        });
        Self {
            group: request.group_id,
            topics: topics.collect(),
        }
    }
}

/// Converts a timeout of the protocol; a negative one becomes zero.
pub(crate) fn millis(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
}

pub(crate) fn leader_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch >= 0).then_some(LeaderEpoch::new(epoch))
}

pub(crate) fn topic_id(id: Uuid) -> Option<TopicId> {
    (!id.is_zero()).then_some(TopicId::new(id))
}

pub(crate) fn not_empty(text: Str) -> Option<Str> {
    (!text.is_empty()).then_some(text)
}

pub(crate) fn as_millis(timeout: Duration) -> i32 {
    i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
}

/// Truncates a text to at most `max` bytes, at a character boundary.
pub(crate) fn truncated(text: &str, max: usize) -> &str {
    let mut end = max.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// The maximum length of a member, instance or rack id. It is limited because ids are part of record keys and timers.
pub(crate) const ID_BYTES_MAX: usize = 1024;

#[cfg(test)]
mod tests;
