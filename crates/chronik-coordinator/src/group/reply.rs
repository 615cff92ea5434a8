//! The shard's responses to requests.

use chronik_protocol::Str;
use chronik_protocol::generated::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use chronik_protocol::generated::delete_groups_response::DeletableGroupResult;
use chronik_protocol::generated::describe_groups_response::DescribedGroup;
use chronik_protocol::generated::list_groups_response::ListedGroup;
use chronik_protocol::generated::offset_fetch_response::OffsetFetchResponseGroup;
use chronik_protocol::generated::streams_group_describe_response::DescribedGroup as DescribedStreamsGroup;
use chronik_protocol::generated::{
    ConsumerGroupHeartbeatResponse, HeartbeatResponse, JoinGroupResponse, LeaveGroupResponse,
    OffsetCommitResponse, OffsetDeleteResponse, StreamsGroupHeartbeatResponse, SyncGroupResponse,
};
use chronik_types::{ErrorCode, GroupProtocol};

use crate::group::refusal::Refusal;
use crate::group::share_state::{ShareOffset, ShareResult};

/// The response to each kind of request, in the form of its newest version. The server adapts it for older versions: a
/// null protocol name becomes empty (JoinGroup before v7), the only member's error becomes the top-level error
/// (LeaveGroup before v3), and a missing group becomes `Dead` without an error (DescribeGroups before v6). The server
/// also converts between topic ids and names.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// The response to JoinGroup.
    JoinGroup(JoinGroupResponse),
    /// The response to SyncGroup.
    SyncGroup(SyncGroupResponse),
    /// The response to Heartbeat.
    Heartbeat(HeartbeatResponse),
    /// The response to LeaveGroup.
    LeaveGroup(LeaveGroupResponse),
    /// The response to ConsumerGroupHeartbeat or ShareGroupHeartbeat.
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    /// The ConsumerGroupHeartbeat was not applied. The server must match the member's regular expression against the
    /// topics, and repeat the request with the result.
    MatchPattern {
        /// The regular expression.
        pattern: Str,
        /// Whether the group has no earlier result for this expression.
        is_new: bool,
    },
    /// The response to ConsumerGroupDescribe or ShareGroupDescribe, for the groups of this shard.
    DescribeConsumerGroups(Vec<DescribedConsumerGroup>),
    /// The descriptions of groups of any protocol; `None` for a classic or missing group.
    DescribeAnyGroups(Vec<Option<(GroupProtocol, DescribedConsumerGroup)>>),
    /// The results of a partition leader's share operations, in request order.
    ShareResults(Result<Vec<ShareResult>, Refusal>),
    /// The offsets of a share group that were listed or deleted.
    ShareOffsets(Result<Vec<ShareOffset>, Refusal>),
    /// The response to StreamsGroupHeartbeat, with the internal topics that the server must create.
    StreamsHeartbeat(Box<StreamsGroupHeartbeatResponse>, Vec<InternalTopic>),
    /// The response to StreamsGroupDescribe, for the groups of this shard.
    DescribeStreamsGroups(Vec<DescribedStreamsGroup>),
    /// The response to OffsetCommit or TxnOffsetCommit, with the topic names and ids of the request.
    OffsetCommit(OffsetCommitResponse),
    /// The result of writing a transaction marker.
    WriteMarker(ErrorCode),
    /// The response to OffsetFetch for one group. It always has topic names, and topic ids where they are known.
    OffsetFetch(OffsetFetchResponseGroup),
    /// The response to OffsetDelete.
    OffsetDelete(OffsetDeleteResponse),
    /// The response to DescribeGroups, for the groups of this shard.
    DescribeGroups(Vec<DescribedGroup>),
    /// The response to ListGroups, with the groups of this shard.
    ListGroups(Vec<ListedGroup>),
    /// The response to DeleteGroups, for the groups of this shard.
    DeleteGroups(Vec<DeletableGroupResult>),
}

/// An internal topic that a Streams group needs and that does not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InternalTopic {
    /// The topic name.
    pub name: Str,
    /// The partition count.
    pub partitions: usize,
    /// The replication factor; `None` uses the cluster's default.
    pub replication_factor: Option<i16>,
    /// The topic configuration.
    pub configs: Vec<(Str, Str)>,
}
