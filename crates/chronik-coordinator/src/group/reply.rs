//! What the shard says: answers to tickets, and from when on the shell may send them.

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

/// The answer of each kind of request, as the newest version says it. What older versions say
/// otherwise is the shell's: a null protocol name as an empty one (JoinGroup before v7), the only
/// member's error as the error of the whole (LeaveGroup before v3), a group that is not found as
/// `Dead` without an error (DescribeGroups before v6), topic ids instead of names.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// To JoinGroup.
    JoinGroup(JoinGroupResponse),
    /// To SyncGroup.
    SyncGroup(SyncGroupResponse),
    /// To Heartbeat.
    Heartbeat(HeartbeatResponse),
    /// To LeaveGroup.
    LeaveGroup(LeaveGroupResponse),
    /// To ConsumerGroupHeartbeat and ShareGroupHeartbeat.
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    /// To ConsumerGroupHeartbeat, which had no effect: the shell matches the member's regular
    /// expression against the topics, and repeats the request with the result.
    MatchPattern {
        /// The regular expression.
        pattern: Str,
        /// Whether the group has no earlier result for it.
        is_new: bool,
    },
    /// To ConsumerGroupDescribe and ShareGroupDescribe, for the groups of this shard.
    DescribeConsumerGroups(Vec<DescribedConsumerGroup>),
    /// To a description of groups of any protocol; `None` for a classic or missing group.
    DescribeAnyGroups(Vec<Option<(GroupProtocol, DescribedConsumerGroup)>>),
    /// To the operations of a leader, in their order.
    ShareResults(Result<Vec<ShareResult>, Refusal>),
    /// The offsets of a share group that were listed or deleted.
    ShareOffsets(Result<Vec<ShareOffset>, Refusal>),
    /// To StreamsGroupHeartbeat, with the internal topics that the shell creates.
    StreamsHeartbeat(Box<StreamsGroupHeartbeatResponse>, Vec<InternalTopic>),
    /// To StreamsGroupDescribe, for the groups of this shard.
    DescribeStreamsGroups(Vec<DescribedStreamsGroup>),
    /// To OffsetCommit and TxnOffsetCommit; names and topic ids as in the request.
    OffsetCommit(OffsetCommitResponse),
    /// To a marker.
    WriteMarker(ErrorCode),
    /// To OffsetFetch of one group; names always, topic ids where known.
    OffsetFetch(OffsetFetchResponseGroup),
    /// To OffsetDelete.
    OffsetDelete(OffsetDeleteResponse),
    /// To DescribeGroups, for the groups of this shard.
    DescribeGroups(Vec<DescribedGroup>),
    /// To ListGroups, this shard's.
    ListGroups(Vec<ListedGroup>),
    /// To DeleteGroups, for the groups of this shard.
    DeleteGroups(Vec<DeletableGroupResult>),
}

/// An internal topic that a Streams group needs and that does not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InternalTopic {
    /// Its name.
    pub name: Str,
    /// Its partition count.
    pub partitions: usize,
    /// `None` for the cluster's default.
    pub replication_factor: Option<i16>,
    /// Its configuration.
    pub configs: Vec<(Str, Str)>,
}
