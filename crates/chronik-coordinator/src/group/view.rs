//! A group as plain data, for metrics and the node's pages.

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_types::PartitionId;
use chronik_types::Timestamp;

use crate::group::events::GroupEvent;
use crate::group::offsets::Committed;
use crate::group::request::Client;

/// The state of a group of any kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GroupState {
    /// No members; perhaps offsets.
    Empty,
    /// The members of a classic group must join again.
    PreparingRebalance,
    /// All members of a classic group have joined; the leader assigns.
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

    /// Kafka's name.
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
    /// Its id.
    pub id: Str,
    /// `classic`, or the name of its protocol.
    pub group_type: &'static str,
    /// Its state.
    pub state: GroupState,
    /// Its generation, 0 before the first; or the group epoch.
    pub generation: i32,
    /// What it is about.
    pub protocol_type: Option<Str>,
    /// The protocol of the generation, or the server-side assignor.
    pub protocol: Option<Str>,
    /// The member that assigns.
    pub leader: Option<Str>,
    /// Its members, by id.
    pub members: Vec<MemberView>,
    /// Ids that were given out and not used yet.
    pub pending_members: usize,
    /// Committed offsets, by topic and partition.
    pub offsets: Vec<(String, PartitionId, Committed)>,
    /// How many more there are.
    pub offsets_left_out: usize,
    /// The last events, the oldest first.
    pub events: Vec<GroupEvent>,
}

/// A member as plain data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberView {
    /// Its id.
    pub id: Str,
    /// The instance of a static member.
    pub instance: Option<Str>,
    /// Its client.
    pub client: Client,
    /// What it was assigned; opaque.
    pub assignment: Bytes,
}

/// A group with what it is meant to read.
#[derive(Clone, PartialEq, Debug)]
pub struct GroupReading {
    /// Its members, offsets and events.
    pub view: GroupView,
    /// If the coordinator assigns, only those for which the group has offsets.
    pub subscribed_topics: Vec<Str>,
    /// When its last offset expires, unless a member joins or commits.
    pub expires_at: Option<Timestamp>,
}
