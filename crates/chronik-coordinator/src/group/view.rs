//! A snapshot of a group as plain data, for metrics and the node's web pages.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_types::PartitionId;
use chronik_types::Timestamp;
use chronik_types::{Offset, TopicId};

use crate::group::events::GroupEvent;
use crate::group::offsets::Committed;
use crate::group::request::Client;
use crate::group::share_state::ShareOffset;

/// The state of a group of any kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GroupState {
    /// The group has no members, but may have offsets.
    Empty,
    /// The members of a classic group must join again.
    PreparingRebalance,
    /// All members of a classic group have joined, and wait for the leader's assignment.
    CompletingRebalance,
    /// The topics of a Streams group are missing or wrong.
    NotReady,
    /// The group has changed since its target assignment was computed.
    Assigning,
    /// A member has not reached its target assignment.
    Reconciling,
    /// Every member has its assignment, or can fetch it.
    Stable,
}

impl GroupState {
    pub(crate) const ALL: [Self; 7] = [
        Self::Empty,
        Self::PreparingRebalance,
        Self::CompletingRebalance,
        Self::NotReady,
        Self::Assigning,
        Self::Reconciling,
        Self::Stable,
    ];

    /// The state's name in Kafka.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// A group as plain data.
#[derive(Clone, PartialEq, Debug)]
pub struct GroupView {
    /// The group id.
    pub id: Str,
    /// The group type: `classic`, or the name of the group's protocol.
    pub group_type: &'static str,
    /// The group's state.
    pub state: GroupState,
    /// The generation of a classic group (0 before the first), or else the group epoch.
    pub generation: i32,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: Option<Str>,
    /// The protocol of the generation, or the server-side assignor.
    pub protocol: Option<Str>,
    /// The id of the group leader, which computes the assignment.
    pub leader: Option<Str>,
    /// The members, sorted by id.
    pub members: Vec<MemberView>,
    /// The number of member ids that were issued but have not joined yet.
    pub pending_members: usize,
    /// Committed offsets, by topic and partition.
    pub offsets: Vec<(String, PartitionId, Committed)>,
    /// The state of a share group in the partitions of `offsets`. Empty for other groups.
    pub share_offsets: Vec<ShareOffset>,
    /// The number of committed offsets that are omitted from `offsets`.
    pub offsets_left_out: usize,
    /// The last events, the oldest first.
    pub events: Vec<GroupEvent>,
}

/// A member as plain data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberView {
    /// The member id.
    pub id: Str,
    /// The instance id of a static member.
    pub instance: Option<Str>,
    /// The member's client id and host.
    pub client: Client,
    /// The member's assignment, which is opaque to the coordinator.
    pub assignment: Bytes,
}

/// A group with its subscribed topics and its expiry time.
#[derive(Clone, PartialEq, Debug)]
pub struct GroupSubscriptionView {
    /// The group's members, offsets and events.
    pub view: GroupView,
    /// The subscribed topics. If the coordinator computes the assignment, only topics for which the group has offsets
    /// are listed.
    pub subscribed_topics: Vec<Str>,
    /// When the group's last offset expires, unless a member joins or commits before then.
    pub expires_at: Option<Timestamp>,
}

/// Where a group would resume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupPositions {
    /// Whether it is a share group, whose positions are its start offsets.
    pub is_share_group: bool,
    /// Whether the group has or has had members, and does not only store offsets.
    pub has_protocol: bool,
    /// Each offset with the consumer's metadata, in the topics that exist.
    pub offsets: BTreeMap<(TopicId, PartitionId), (Offset, String)>,
}
