//! JoinGroup: admits members, assigns their ids, and starts rebalances.
//!
//! A dynamic member without an id first gets MEMBER_ID_REQUIRED, if its client supports that (KIP-394). A static member
//! (KIP-345) is identified by its instance id. When it restarts, it replaces the old member under a new member id. In a
//! stable group, this replacement needs no rebalance unless the selected protocol changes.

use std::time::Duration;

use chronik_protocol::Str;
use chronik_protocol::generated::JoinGroupResponse;
use chronik_protocol::generated::group_metadata_value::GroupMetadataValue;
use chronik_protocol::generated::join_group_response::JoinGroupResponseMember;
use chronik_types::ErrorCode;
use chronik_types::group_event::{self, MEMBER, REMOVED, STATIC_MEMBER};

use super::{
    ClassicGroup, ClassicState, Pending, client_reason, join_error, respond_to_join,
    respond_to_sync, sync_error,
};
use crate::classic::member::{
    MEMBER_EXTRA, Member, Parked, detached, join_weight, new_id, pending_weight,
};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::decision::{After, AppendFailed, Ticket};
use crate::group::reply::Reply;
use crate::group::request::{JoinGroup, PROTOCOLS_MAX, Protocol, truncated};
use crate::group::shared::Shared;

/// A new member's session timeout until its first JoinGroup completes. It cannot send heartbeats before that.
const NEW_MEMBER_JOIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The replacement of a static member in a stable group, which takes effect once it is stored.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub(crate) join: JoinGroup,
    pub(crate) ticket: Ticket,
    old: Str,
    new: Str,
}

impl ClassicGroup {
    /// Handles JoinGroup. Returns a [`Replacement`] if a restarted static member replaces its old member without a
    /// rebalance. The group's new record is then queued, and the caller must append it before the response is sent.
    pub(crate) fn join(
        &mut self,
        shared: &mut Shared,
        now: Now,
        join: JoinGroup,
        ticket: Ticket,
    ) -> Option<Replacement> {
        if let Err(error) = self.admit(shared, now, &join) {
            // Omit the member id from the response if the group is full, because the refused member has been removed.
            let member = join.member.as_ref();
            let member = member.filter(|_| error != ErrorCode::GroupMaxSizeReached);
            let refused = join_error(error, member);
            shared.answer(ticket, Reply::JoinGroup(refused), After::Now);
            return None;
        }
        match join.member.clone() {
            None => self.join_as_new(shared, now, join, ticket),
            Some(id) => {
                if let Err(error) = self.join_as(shared, now, &id, join, ticket) {
                    let refused = join_error(error, Some(&id));
                    shared.answer(ticket, Reply::JoinGroup(refused), After::Now);
                }
                None
            }
        }
    }

    /// Checks the group's size and memory limits, and that all members have a protocol in common.
    fn admit(&mut self, shared: &mut Shared, now: Now, join: &JoinGroup) -> Result<(), ErrorCode> {
        let known = join.member.as_ref().and_then(|id| self.members.get(id));
        let (charged, is_joining) = known.map_or((0, false), |m| (m.charged, m.join.is_some()));
        let max = shared.settings.group_size_max;
        let has_capacity = match self.state {
            ClassicState::Empty => true,
            ClassicState::PreparingRebalance => is_joining || self.joining < max,
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                known.is_some() || self.members.len() < max
            }
        };
        let full = Err(ErrorCode::GroupMaxSizeReached);
        if !has_capacity {
            if let Some(id) = &join.member
                && self.drop_member(shared, id).is_some()
            {
                self.event(
                    shared,
                    now,
                    format!("{MEMBER}{id} {REMOVED}: the group has reached group.max.size"),
                );
                self.maybe_complete_join(shared, now);
            }
            return full;
        }
        let weight = join_weight(join);
        if weight > charged
            && shared.held_bytes + (weight - charged) > shared.settings.held_bytes_max
        {
            return full;
        }
        let fits = match known {
            Some(_) => weight <= charged || shared.charge.fits_for_existing(weight - charged),
            None => shared.charge.fits(weight + MEMBER_EXTRA),
        };
        if !fits {
            return full;
        }
        if !self.supports(join) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    /// Whether all members support at least one of the request's protocols.
    fn supports(&self, join: &JoinGroup) -> bool {
        if join.protocols.len() > PROTOCOLS_MAX {
            return false;
        }
        if self.members.is_empty() {
            return !join.protocol_type.is_empty() && !join.protocols.is_empty();
        }
        let all = self.members.len();
        let supported = |p: &Protocol| self.supported.get(&p.name) == Some(&all);
        self.protocol_type.as_ref() == Some(&join.protocol_type)
            && join.protocols.iter().any(supported)
    }

    fn join_as_new(
        &mut self,
        shared: &mut Shared,
        now: Now,
        join: JoinGroup,
        ticket: Ticket,
    ) -> Option<Replacement> {
        let id = new_id(&join);
        let known = join.instance.as_ref().and_then(|i| self.statics.get(i));
        if let Some(old) = known.cloned() {
            return self.take_over(shared, now, old, id, join, ticket);
        }
        if join.requires_known_member_id && join.instance.is_none() {
            let reply = self.assign_member_id(shared, now, &join, id);
            shared.answer(ticket, Reply::JoinGroup(reply), After::Now);
        } else {
            self.add(shared, now, id, &join, ticket);
        }
        None
    }

    fn assign_member_id(
        &mut self,
        shared: &mut Shared,
        now: Now,
        join: &JoinGroup,
        id: Str,
    ) -> JoinGroupResponse {
        if self.pending.len() >= shared.settings.pending_members_max {
            return join_error(ErrorCode::GroupMaxSizeReached, None);
        }
        let pending = Pending {
            ends: now.instant + join.session_timeout,
            charged: pending_weight(&id),
        };
        shared.hold(0, pending.charged);
        shared.charge.change(0, MEMBER_EXTRA);
        shared.arm(&self.id, Kind::Pending(id.clone()), pending.ends);
        let reply = join_error(ErrorCode::MemberIdRequired, Some(&id));
        self.pending.insert(id, pending);
        reply
    }

    /// Handles the JoinGroup of a member that already has an id.
    fn join_as(
        &mut self,
        shared: &mut Shared,
        now: Now,
        id: &Str,
        join: JoinGroup,
        ticket: Ticket,
    ) -> Result<(), ErrorCode> {
        if self.pending.contains_key(id) {
            if join.instance.is_some() {
                // Pending ids are issued only to dynamic members.
                return Err(ErrorCode::UnknownServerError);
            }
            self.add(shared, now, id.detached(), &join, ticket);
            return Ok(());
        }
        self.check_member(id, join.instance.as_ref())?;
        let same = self.members.get(id).map(|m| m.protocols == join.protocols) == Some(true);
        let is_leader = self.leader.as_ref() == Some(id);
        match self.state {
            ClassicState::Empty => Err(ErrorCode::UnknownMemberId),
            ClassicState::CompletingRebalance if same => {
                let reply = self.join_response(id, is_leader);
                shared.answer(ticket, Reply::JoinGroup(reply), After::Commit);
                Ok(())
            }
            ClassicState::Stable if same && !is_leader => {
                let reply = self.join_response(id, false);
                shared.answer(ticket, Reply::JoinGroup(reply), After::Commit);
                Ok(())
            }
            ClassicState::PreparingRebalance
            | ClassicState::CompletingRebalance
            | ClassicState::Stable => {
                self.update(shared, id, &join, ticket);
                let why = if is_leader && same {
                    "the leader rejoined"
                } else if same {
                    "the member rejoined"
                } else {
                    "the member's metadata changed"
                };
                let reason = format!("{why}: member {id}; client reason: {}", join_reason(&join));
                self.rebalance_or_complete(shared, now, &reason);
                Ok(())
            }
        }
    }

    /// Adds a new member, and parks its JoinGroup.
    fn add(&mut self, shared: &mut Shared, now: Now, id: Str, join: &JoinGroup, ticket: Ticket) {
        self.drop_pending(shared, &id);
        if self.is_initial() {
            self.new_member_added = true;
        }
        if self.members.is_empty() {
            self.protocol_type = Some(join.protocol_type.detached());
        }
        let mut member = Member::from_join(id.clone(), join);
        member.join = Some(park(shared, &self.id, &id, ticket));
        member.is_new = true;
        member.session_ends = now.instant + NEW_MEMBER_JOIN_TIMEOUT;
        shared.arm(&self.id, Kind::Session(id.clone()), member.session_ends);
        self.insert(shared, member);
        let host = truncated(&join.client.host, 64);
        let client = truncated(&join.client.id, 256);
        self.event(shared, now, group_event::joined(&id, client, host));
        let reason = format!("new member {id}; client reason: {}", join_reason(join));
        self.rebalance_or_complete(shared, now, &reason);
    }

    /// Updates a rejoining member's protocols and timeouts, and parks its JoinGroup.
    fn update(&mut self, shared: &mut Shared, id: &Str, join: &JoinGroup, ticket: Ticket) {
        let parked = park(shared, &self.id, id, ticket);
        self.set_protocols(shared, id, join);
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let earlier = member.join.replace(parked);
        self.joining += usize::from(earlier.is_none());
        // Fail the member's earlier JoinGroup, if any. A second JoinGroup means that the client has abandoned the
        // first.
        let reply = join_error(ErrorCode::RebalanceInProgress, Some(id));
        respond_to_join(shared, earlier, reply);
    }

    fn set_protocols(&mut self, shared: &mut Shared, id: &Str, join: &JoinGroup) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.rebalance_timeout = join.rebalance_timeout;
        member.session_timeout = join.session_timeout;
        for protocol in &member.protocols {
            super::release(&mut self.supported, &protocol.name);
        }
        member.protocols = detached(&join.protocols);
        for protocol in &member.protocols {
            *self.supported.entry(protocol.name.clone()).or_default() += 1;
        }
        self.charge(shared, id);
    }

    /// Handles the JoinGroup of a restarted static member.
    fn take_over(
        &mut self,
        shared: &mut Shared,
        now: Now,
        old: Str,
        new: Str,
        join: JoinGroup,
        ticket: Ticket,
    ) -> Option<Replacement> {
        let chosen = self.select_protocol(Some((&old, &join.protocols)));
        if self.state == ClassicState::Stable && chosen == self.protocol {
            let value = self.value_with(&old, &new, &join);
            self.store(shared, &value);
            return Some(Replacement {
                join,
                ticket,
                old,
                new,
            });
        }
        self.replace(shared, now, &old, &new, &join);
        self.update(shared, &new, &join, ticket);
        let reason = format!(
            "{STATIC_MEMBER}{new} rejoined with its group.instance.id; client reason: {}",
            join_reason(&join)
        );
        self.rebalance_or_complete(shared, now, &reason);
        None
    }

    /// The group's record with `old` replaced by `new`.
    fn value_with(&self, old: &Str, new: &Str, join: &JoinGroup) -> GroupMetadataValue {
        let mut value = self.to_value(None);
        if self.leader.as_ref() == Some(old) {
            value.leader = Some(new.clone());
        }
        let protocol = self.protocol.as_ref();
        for record in value.members.iter_mut().filter(|m| m.member_id == *old) {
            let assignment = record.assignment.clone();
            *record = Member::from_join(new.clone(), join).to_record(protocol, &assignment);
        }
        value
    }

    /// Replaces the member `old` with `new`, and fences the parked requests of `old`.
    fn replace(&mut self, shared: &mut Shared, now: Now, old: &Str, new: &Str, join: &JoinGroup) {
        let was_leader = self.leader.as_ref() == Some(old);
        let was_unsynced = self.unsynced.contains(old);
        let Some(before) = self.take(shared, old) else {
            return;
        };
        let fenced = ErrorCode::FencedInstanceId;
        respond_to_join(shared, before.join, join_error(fenced, Some(old)));
        respond_to_sync(shared, before.sync, sync_error(fenced), After::Now);
        // The new member starts without an assignment. In a stable group, the replay of the replacement's record
        // restores it.
        self.insert(shared, Member::from_join(new.clone(), join));
        if was_leader {
            self.leader = Some(new.clone());
        }
        if was_unsynced {
            self.unsynced.insert(new.clone());
        }
        self.renew_session(shared, now, new);
        self.event(
            shared,
            now,
            format!("{STATIC_MEMBER}{old} replaced by {new}"),
        );
    }

    /// Continues a replacement after its append has succeeded or failed.
    pub(crate) fn finish_replacement(
        &mut self,
        shared: &mut Shared,
        now: Now,
        replacement: &Replacement,
        stored: Result<(), AppendFailed>,
    ) {
        let Replacement {
            join,
            ticket,
            old,
            new,
        } = replacement;
        if let Err(failed) = stored {
            let refused = join_error(failed.coordinator_error(), None);
            shared.answer(*ticket, Reply::JoinGroup(refused), After::Now);
            return;
        }
        let leader_before = self.leader.clone();
        self.replace(shared, now, old, new, join);
        let is_leader = self.leader.as_ref() == Some(new);
        let skip = join.skip_assignment_allowed && is_leader;
        let mut reply = self.join_response(new, skip);
        reply.skip_assignment = skip;
        if is_leader && !skip {
            // Before JoinGroup v9, a leader cannot be instructed to skip the assignment, and a stable group would not
            // distribute a new assignment. So the response names the old member id as the leader, which makes the
            // restarted member act as a follower.
            reply.leader = leader_before.unwrap_or_default();
        }
        shared.answer(*ticket, Reply::JoinGroup(reply), After::Commit);
    }

    /// Builds the JoinGroup response. Only the response to the leader lists the members.
    pub(super) fn join_response(&self, id: &Str, with_members: bool) -> JoinGroupResponse {
        let protocol = self.protocol.clone().unwrap_or_default();
        // Listing the members in every response would make a rebalance quadratic.
        let members = with_members.then(|| self.members.values());
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: id.clone(),
            members: members
                .into_iter()
                .flatten()
                .map(|member| JoinGroupResponseMember {
                    member_id: member.id.clone(),
                    group_instance_id: member.instance.clone(),
                    metadata: member.metadata(&protocol),
                })
                .collect(),
            protocol_name: Some(protocol),
            ..JoinGroupResponse::default()
        }
    }
}

/// Parks a member's request.
pub(super) fn park(shared: &mut Shared, group: &Str, member: &Str, ticket: Ticket) -> Parked {
    shared
        .parked
        .insert(ticket, (group.clone(), member.clone()));
    Parked {
        ticket: Some(ticket),
    }
}

fn join_reason(join: &JoinGroup) -> &str {
    client_reason(join.reason.as_ref())
}
