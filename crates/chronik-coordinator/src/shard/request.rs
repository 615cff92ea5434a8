//! The requests to a shard of groups.

use chronik_protocol::Str;
use chronik_types::TransactionMarker;

use crate::consumer::ConsumerHeartbeat;
use crate::group::request::{
    Heartbeat, JoinGroup, LeaveGroup, ListGroups, OffsetCommit, OffsetDelete, OffsetFetch,
    ShareRequest, SyncGroup, TxnOffsetCommit,
};
use crate::streams::StreamsHeartbeat;

/// A request to the groups of one shard. A client request that names several groups is split, so that each shard gets
/// the groups that hash to it.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Join a group.
    JoinGroup(JoinGroup),
    /// Fetch a member's assignment. The group leader also submits the assignments of all members.
    SyncGroup(SyncGroup),
    /// Keep a member's session alive.
    Heartbeat(Heartbeat),
    /// Remove members.
    LeaveGroup(LeaveGroup),
    /// Join, stay in or leave a consumer or share group.
    ConsumerHeartbeat(ConsumerHeartbeat),
    /// Describe consumer groups by id.
    DescribeConsumerGroups(Vec<Str>),
    /// Describe share groups by id, in the form of consumer groups.
    DescribeShareGroups(Vec<Str>),
    /// Describe consumer, share or Streams groups, in the format of consumer groups.
    DescribeAnyGroups(Vec<Str>),
    /// Read or change the state of a share group.
    Share(Str, ShareRequest),
    /// Join, stay in or leave a Streams group.
    StreamsHeartbeat(StreamsHeartbeat),
    /// Describe Streams groups by id.
    DescribeStreamsGroups(Vec<Str>),
    /// Commit offsets.
    OffsetCommit(OffsetCommit),
    /// Commit offsets in a transaction.
    TxnOffsetCommit(TxnOffsetCommit),
    /// End a producer's transaction in this shard.
    WriteMarker(TransactionMarker),
    /// Fetch a group's offsets.
    OffsetFetch(OffsetFetch),
    /// Delete some offsets of a group.
    OffsetDelete(OffsetDelete),
    /// Describe groups by id.
    DescribeGroups(Vec<Str>),
    /// List groups.
    ListGroups(ListGroups),
    /// Delete groups by id.
    DeleteGroups(Vec<Str>),
}
