//! The members of a group of the classic protocol.
//!
//! ```text
//!          first member joins              all joined, or rebalance timeout
//!   Empty ──────────────────► PreparingRebalance ──────────────────► CompletingRebalance
//!     ▲                        │     ▲   ▲                              │      │
//!     └── no members ──────────┘     │   └── joins, leaves, timeouts ───┘      │ leader syncs,
//!                                    │                                         │ assignment stored
//!                                    └────── joins, leaves, timeouts ── Stable ◄┘
//! ```
//!
//! Kafka's `Dead` state corresponds to a group that is not in the shard. Upholds invariant I10: a generation has one
//! protocol and includes all members that have joined, and a request from outside the generation changes nothing. Only
//! [`ClassicGroup::apply`] applies stored metadata, on load and after an append. Out of scope: the set of groups, and
//! appending.
//!
//! A rebalance passes through these modules: `join` parks each JoinGroup request, and `rebalance` starts the next
//! generation. `sync` then stores the leader's assignment, and returns each member's part once the record is committed.
//! `sync` also handles Heartbeat. `leave` removes members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::generated::{
    ConsumerProtocolSubscription, GroupMetadataKey, GroupMetadataValue, JoinGroupResponse,
    SyncGroupResponse,
};
use chronik_protocol::{Decoder, EncodeError, Limits, Message, Str};
use chronik_types::{CollectBTree, ErrorCode, Instant, Timestamp};

use crate::classic::member::{MEMBER_EXTRA, Member, Parked};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::decision::{After, Ticket};
use crate::encoding;
use crate::encoding::Record;
use crate::group::events::Events;
use crate::group::reply::Reply;
use crate::group::request::{not_empty, truncated};
use crate::group::shared::Shared;
use crate::group::view::GroupState;

mod invariants;
mod join;
mod leave;
pub(crate) mod member;
mod rebalance;
mod renew;
mod sync;
mod view;

pub(crate) use join::Replacement;
pub(crate) use leave::left;

/// The type of group, as ListGroups names it.
pub(crate) const GROUP_TYPE: &str = "classic";
/// The protocol type of consumers, whose subscriptions the coordinator decodes.
pub(crate) const CONSUMER: &str = "consumer";
/// The maximum length of a client's reason in an event.
const REASON_BYTES_MAX: usize = 256;

/// The state of a classic group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClassicState {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl From<ClassicState> for GroupState {
    fn from(state: ClassicState) -> Self {
        match state {
            ClassicState::Empty => Self::Empty,
            ClassicState::PreparingRebalance => Self::PreparingRebalance,
            ClassicState::CompletingRebalance => Self::CompletingRebalance,
            ClassicState::Stable => Self::Stable,
        }
    }
}

/// A member id that was returned with MEMBER_ID_REQUIRED, and has not joined yet.
#[derive(Clone, Copy, Debug)]
struct Pending {
    ends: Instant,
    charged: usize,
}

/// The deadline of the join phase.
#[derive(Clone, Copy, Debug)]
struct JoinPhase {
    ends: Instant,
    /// For the initial rebalance of an empty group: how much longer it may be extended.
    initial: Option<Duration>,
}

#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(crate) id: Str,
    pub(crate) state: ClassicState,
    /// When the state last changed. Old versions of Kafka's record do not have it.
    pub(crate) state_since: Option<Timestamp>,
    /// Whether the log has a metadata record for this group.
    pub(crate) stored: bool,
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<Str>,
    pub(crate) protocol: Option<Str>,
    leader: Option<Str>,
    members: BTreeMap<Str, Member>,
    /// How many members support each protocol.
    supported: BTreeMap<Str, usize>,
    /// How many members wait in JoinGroup.
    joining: usize,
    /// Member id by instance id.
    statics: BTreeMap<Str, Str>,
    pending: BTreeMap<Str, Pending>,
    /// Members of the generation that have not synced.
    unsynced: BTreeSet<Str>,
    join_phase: Option<JoinPhase>,
    /// Whether a member has joined since the initial delay was set.
    new_member_added: bool,
    /// When the members in `unsynced` are removed.
    sync_ends: Option<Instant>,
    /// The topics that the consumers subscribe to; `None` if their subscriptions could not be decoded.
    subscribed: Option<BTreeSet<Str>>,
    pub(crate) events: Events,
}

impl ClassicGroup {
    pub(crate) fn new(id: &Str) -> Self {
        Self {
            id: id.detached(),
            state: ClassicState::Empty,
            state_since: None,
            stored: false,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            supported: BTreeMap::new(),
            joining: 0,
            statics: BTreeMap::new(),
            pending: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            join_phase: None,
            new_member_added: false,
            sync_ends: None,
            subscribed: None,
            events: Events::default(),
        }
    }

    /// Whether the group has neither members nor stored metadata.
    pub(crate) fn is_gone(&self) -> bool {
        !self.stored
            && self.members.is_empty()
            && self.pending.is_empty()
            && self.state == ClassicState::Empty
    }

    /// Whether the group has neither members nor pending member ids.
    pub(crate) fn is_idle(&self) -> bool {
        self.state == ClassicState::Empty && self.pending.is_empty()
    }

    /// Whether the topics that its members subscribe to are known and not about to change.
    pub(crate) fn has_known_subscriptions(&self) -> bool {
        self.state == ClassicState::Stable
            && self.has_consumer_protocol_type()
            && self.subscribed.is_some()
    }

    /// The memory used by the group's members and pending member ids, in bytes.
    pub(crate) fn weight(&self) -> usize {
        let members = self.members.values().map(|m| m.charged);
        let pending = self.pending.values().map(|p| p.charged);
        let each = members.chain(pending).map(|bytes| bytes + MEMBER_EXTRA);
        each.sum()
    }

    /// The group's record, optionally with new assignments.
    pub(crate) fn to_value(
        &self,
        assignments: Option<&BTreeMap<Str, Bytes>>,
    ) -> GroupMetadataValue {
        let none = Bytes::new();
        let members = self.members.values().map(|member| {
            let assignment = match assignments {
                None => &member.assignment,
                Some(assignments) => assignments.get(&member.id).unwrap_or(&none),
            };
            member.to_record(self.protocol.as_ref(), assignment)
        });
        GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            current_state_timestamp: self.state_since.map_or(-1, Timestamp::as_millis),
            members: members.collect(),
        }
    }

    /// Queues the group's metadata record, to be appended with the other records of the current request or timer.
    fn store(&self, shared: &mut Shared, value: &GroupMetadataValue) {
        let key = GroupMetadataKey {
            group: self.id.clone(),
        };
        shared.record(encoding::group(&key, Some(value)));
    }

    /// Applies a group metadata record. Existing members keep their in-memory state that the record does not contain
    /// (see `renew.rs`).
    pub(crate) fn apply(&mut self, shared: &mut Shared, value: &GroupMetadataValue) {
        self.stored = true;
        self.generation = value.generation;
        self.protocol_type = not_empty(value.protocol_type.detached());
        self.protocol = value.protocol.as_ref().map(Str::detached);
        self.state_since = (value.current_state_timestamp >= 0)
            .then_some(Timestamp::from_millis(value.current_state_timestamp));
        let named: BTreeSet<&Str> = value.members.iter().map(|m| &m.member_id).collect_btree();
        let unnamed = self.members.keys().filter(|id| !named.contains(id));
        for id in unnamed.cloned().collect::<Vec<_>>() {
            self.drop_member(shared, &id);
        }
        for record in &value.members {
            if self.members.contains_key(&record.member_id) {
                self.renew(record);
            } else {
                self.insert(shared, Member::from_record(record, self.protocol.as_ref()));
            }
            self.charge(shared, &record.member_id);
        }
        // Check that the leader is a member. The record may be inconsistent, because an admin client can write to the
        // offsets topic directly.
        let leader = value
            .leader
            .as_ref()
            .filter(|id| self.members.contains_key(*id));
        self.leader = leader.map(Str::detached);
        self.state = if self.members.is_empty() {
            self.protocol = None;
            ClassicState::Empty
        } else {
            ClassicState::Stable
        };
        self.subscribed = self.subscriptions();
    }

    /// Applies the group's tombstone. The group's offsets have separate tombstones.
    pub(crate) fn forget(&mut self, shared: &mut Shared) {
        self.drop_all_members(shared);
        let events = std::mem::take(&mut self.events);
        *self = Self {
            events,
            ..Self::new(&self.id)
        };
    }

    /// Removes all members and pending ids, and releases their memory.
    pub(crate) fn drop_all_members(&mut self, shared: &mut Shared) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.drop_member(shared, &id);
        }
        for id in self.pending.keys().cloned().collect::<Vec<_>>() {
            self.drop_pending(shared, &id);
        }
    }

    /// Starts a full session for each member after the shard has loaded.
    pub(crate) fn loaded(&mut self, shared: &mut Shared, now: Now) {
        for member in self.members.values_mut() {
            member.session_ends = now.instant + member.session_timeout;
            shared.arm(
                &self.id,
                Kind::Session(member.id.clone()),
                member.session_ends,
            );
        }
        if self.members.len() > shared.settings.group_size_max {
            self.prepare_rebalance(shared, now, "the group is larger than group.max.size");
        }
        // A group that was converted from the consumer protocol is stored without a leader, so it must rebalance to
        // elect one.
        if self.state == ClassicState::Stable && self.leader.is_none() {
            self.prepare_rebalance(shared, now, "the group has no leader");
        }
    }

    pub(crate) fn timer_is_due(&mut self, shared: &mut Shared, now: Now, kind: Kind) {
        match kind {
            Kind::Join => self.on_join_timer(shared, now),
            Kind::Sync => self.on_sync_timer(shared, now),
            Kind::Session(member) => self.on_session_timer(shared, now, &member),
            Kind::Pending(member) => self.on_pending_timer(shared, now, &member),
            Kind::Rebalance(_) | Kind::Downgrade | Kind::Assign | Kind::Expiry => {}
        }
    }

    fn set_state(&mut self, state: ClassicState, now: Now) {
        self.state = state;
        self.state_since = Some(now.wall);
    }

    fn event(&mut self, shared: &mut Shared, now: Now, what: String) {
        self.events
            .push(shared, now, (&self.id, self.generation), what);
    }

    /// Checks that the member exists and, if it is static, that it has not been replaced.
    fn check_member(&self, id: &str, instance: Option<&Str>) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            let known = self.statics.get(instance);
            let known = known.ok_or(ErrorCode::UnknownMemberId)?;
            if *known != *id {
                return Err(ErrorCode::FencedInstanceId);
            }
        }
        if self.members.contains_key(id) {
            Ok(())
        } else {
            Err(ErrorCode::UnknownMemberId)
        }
    }

    fn check_generation(&self, generation: i32) -> Result<(), ErrorCode> {
        if generation == self.generation {
            Ok(())
        } else {
            Err(ErrorCode::IllegalGeneration)
        }
    }

    fn insert(&mut self, shared: &mut Shared, member: Member) {
        let id = member.id.clone();
        for protocol in &member.protocols {
            *self.supported.entry(protocol.name.clone()).or_default() += 1;
        }
        if let Some(instance) = &member.instance {
            self.statics.insert(instance.clone(), id.clone());
        }
        self.joining += usize::from(member.join.is_some());
        self.leader.get_or_insert_with(|| id.clone());
        self.members.insert(id.clone(), member);
        shared.charge.change(0, MEMBER_EXTRA);
        self.charge(shared, &id);
    }

    /// Removes a member and releases its memory. The caller responds to its parked requests.
    fn take(&mut self, shared: &mut Shared, id: &str) -> Option<Member> {
        let member = self.members.remove(id)?;
        for protocol in &member.protocols {
            release(&mut self.supported, &protocol.name);
        }
        if let Some(instance) = &member.instance
            && self.statics.get(instance) == Some(&member.id)
        {
            self.statics.remove(instance);
        }
        self.joining -= usize::from(member.join.is_some());
        self.unsynced.remove(id);
        if self.leader.as_deref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
        shared.hold(member.charged, 0);
        shared.charge.change(MEMBER_EXTRA, 0);
        shared.disarm(&self.id, Kind::Session(member.id.clone()));
        Some(member)
    }

    /// Removes a member. Its parked requests get `UNKNOWN_MEMBER_ID`.
    fn drop_member(&mut self, shared: &mut Shared, id: &str) -> Option<Member> {
        let member = self.take(shared, id)?;
        let unknown = ErrorCode::UnknownMemberId;
        respond_to_join(shared, member.join, join_error(unknown, None));
        respond_to_sync(shared, member.sync, sync_error(unknown), After::Now);
        Some(member)
    }

    fn drop_pending(&mut self, shared: &mut Shared, id: &str) -> bool {
        let Some((id, pending)) = self.pending.remove_entry(id) else {
            return false;
        };
        shared.hold(pending.charged, 0);
        shared.charge.change(MEMBER_EXTRA, 0);
        shared.disarm(&self.id, Kind::Pending(id));
        true
    }

    /// Updates the memory charged for a member.
    fn charge(&mut self, shared: &mut Shared, id: &str) {
        if let Some(member) = self.members.get_mut(id) {
            let weight = member.weight();
            shared.hold(member.charged, weight);
            member.charged = weight;
        }
    }

    fn renew_session(&mut self, shared: &mut Shared, now: Now, id: &str) {
        if let Some(member) = self.members.get_mut(id) {
            member.session_ends = now.instant + member.session_timeout;
            shared.arm(
                &self.id,
                Kind::Session(member.id.clone()),
                member.session_ends,
            );
        }
    }

    /// Cancels a parked request by dropping its ticket, so that no response is sent. The member still counts as
    /// waiting.
    pub(crate) fn cancel(&mut self, member: &str, ticket: Ticket) {
        let Some(member) = self.members.get_mut(member) else {
            return;
        };
        for parked in [&mut member.join, &mut member.sync].into_iter().flatten() {
            if parked.ticket == Some(ticket) {
                parked.ticket = None;
            }
        }
    }

    /// Fails all parked JoinGroup and SyncGroup requests.
    pub(crate) fn fail_parked(&mut self, shared: &mut Shared, error: ErrorCode) {
        self.joining = 0;
        for member in self.members.values_mut() {
            let reply = join_error(error, Some(&member.id));
            respond_to_join(shared, member.join.take(), reply);
            respond_to_sync(shared, member.sync.take(), sync_error(error), After::Now);
        }
    }

    /// The topics that the members subscribe to; `None` if their metadata cannot be decoded.
    fn subscriptions(&self) -> Option<BTreeSet<Str>> {
        let protocol_type = self.protocol_type.as_ref()?;
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        let protocol = self.protocol.as_ref()?;
        if *protocol_type != *CONSUMER {
            return None;
        }
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            for topic in subscription(member.metadata(protocol))?.1.topics {
                topics.insert(topic.detached());
            }
        }
        Some(topics)
    }

    pub(crate) fn subscribed_topics(&self) -> impl Iterator<Item = &Str> {
        self.subscribed.iter().flatten()
    }

    /// Whether consumers of the group are subscribed to the topic.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        let topics = self.subscribed.as_ref();
        self.has_consumer_protocol_type() && topics.is_some_and(|topics| topics.contains(topic))
    }

    pub(crate) fn has_consumer_protocol_type(&self) -> bool {
        self.protocol_type.as_ref().is_some_and(|t| *t == *CONSUMER)
    }

    /// The first record of a new group.
    pub(crate) fn first_record(id: &Str, now: Now) -> (GroupMetadataKey, GroupMetadataValue) {
        let value = GroupMetadataValue {
            protocol: None,
            leader: None,
            current_state_timestamp: now.wall.as_millis(),
            ..GroupMetadataValue::default()
        };
        (GroupMetadataKey { group: id.clone() }, value)
    }

    pub(crate) fn tombstone(&self) -> Result<Record, EncodeError> {
        let group = self.id.clone();
        encoding::group(&GroupMetadataKey { group }, None)
    }
}

fn release(counts: &mut BTreeMap<Str, usize>, name: &Str) {
    if let Some(count) = counts.get_mut(name) {
        *count -= 1;
        if *count == 0 {
            counts.remove(name);
        }
    }
}

/// Decodes a consumer's metadata, and returns it with its version.
pub(crate) fn subscription(metadata: Bytes) -> Option<(i16, ConsumerProtocolSubscription)> {
    let mut d = Decoder::new(metadata, Limits::default());
    let version: i16 = d.read().ok()?;
    // A newer version only appends fields, so it can be decoded as the newest known version.
    let version = version.min(*ConsumerProtocolSubscription::VERSIONS.end());
    let subscription = ConsumerProtocolSubscription::decode(&mut d, version).ok()?;
    Some((version, subscription))
}

pub(crate) fn join_error(error: ErrorCode, member: Option<&Str>) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: error.code(),
        member_id: member.cloned().unwrap_or_default(),
        ..JoinGroupResponse::default()
    }
}

pub(crate) fn sync_error(error: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse {
        error_code: error.code(),
        ..SyncGroupResponse::default()
    }
}

fn respond_to_join(shared: &mut Shared, parked: Option<Parked>, reply: JoinGroupResponse) {
    if let Some(ticket) = parked.and_then(|parked| parked.ticket) {
        shared.answer(ticket, Reply::JoinGroup(reply), After::Now);
    }
}

fn respond_to_sync(
    shared: &mut Shared,
    parked: Option<Parked>,
    reply: SyncGroupResponse,
    after: After,
) {
    if let Some(ticket) = parked.and_then(|parked| parked.ticket) {
        shared.answer(ticket, Reply::SyncGroup(reply), after);
    }
}

/// A client's reason, shortened for an event.
pub(crate) fn client_reason(text: Option<&Str>) -> &str {
    text.map_or("not provided", |text| {
        truncated(text.as_str(), REASON_BYTES_MAX)
    })
}
