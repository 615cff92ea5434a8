//! Validates JoinGroup, SyncGroup, Heartbeat and LeaveGroup, and passes them to their group. If a JoinGroup creates a
//! group, the group's record is appended before the member joins.

use chronik_protocol::generated::{
    HeartbeatResponse, JoinGroupResponse, LeaveGroupResponse, SyncGroupResponse,
};
use chronik_types::{ErrorCode, GroupProtocol, debug_check};

use super::GroupShard;
use super::group::{Group, GroupKind};
use super::step::Step;
use crate::classic::member::join_weight;
use crate::classic::{ClassicGroup, left};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::decision::{After, AppendFailed, Ticket};
use crate::encoding;
use crate::group::group_weight;
use crate::group::reply::Reply;
use crate::group::request::{Heartbeat, JoinGroup, LeaveGroup, PROTOCOLS_MAX, SyncGroup};
use chronik_types::group_event::OFFSETS_RESTORED;

/// The maximum length of a protocol type. It needs a limit because an empty group keeps its protocol type, and that
/// string is not charged to the memory budget (I14).
const PROTOCOL_TYPE_BYTES_MAX: usize = 255;

impl GroupShard {
    pub(super) fn join(&mut self, now: Now, join: JoinGroup, ticket: Ticket) -> Step {
        if let Err(error) = self.check_join(&join) {
            self.refuse_join(&join, ticket, error);
            return Step::Nothing;
        }
        let tombstones = match self
            .groups
            .get_mut(&join.group)
            .map(|group| &mut group.kind)
        {
            Some(GroupKind::Classic(group)) => {
                let replacement = group.join(&mut self.shared, now, join, ticket);
                return replacement.map_or(Step::Nothing, |r| Step::Replace(Box::new(r)));
            }
            Some(GroupKind::Consumer(group)) if group.members() > 0 => {
                return group
                    .classic_join(&mut self.shared, now, &join, ticket)
                    .into();
            }
            Some(GroupKind::Consumer(group)) => group.tombstones(),
            Some(GroupKind::Streams(group)) => group.tombstones(),
            Some(GroupKind::Share(_)) => unreachable!("a share group was refused"),
            None => Vec::new(),
        };
        for tombstone in tombstones {
            self.shared.record(tombstone);
        }
        let (key, value) = ClassicGroup::first_record(&join.group, now);
        self.shared.record(encoding::group(&key, Some(&value)));
        Step::Join(Box::new(join), ticket)
    }

    fn check_join(&self, join: &JoinGroup) -> Result<(), ErrorCode> {
        let settings = &self.shared.settings;
        let sessions = settings.session_timeout_min..=settings.session_timeout_max;
        if join.group.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if !sessions.contains(&join.session_timeout) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        if join.protocol_type.len() > PROTOCOL_TYPE_BYTES_MAX {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let group = self.groups.get(&join.group);
        match group.map(|group| (group.protocol(), group.members())) {
            Some((None, _) | (Some(GroupProtocol::Consumer), 1..)) => return Ok(()),
            Some((Some(GroupProtocol::Share), _) | (Some(GroupProtocol::Streams), 1..)) => {
                return Err(ErrorCode::InconsistentGroupProtocol);
            }
            Some(_) | None => {}
        }
        // This request would create a classic group. Reject it now if the join would fail, so that it does not leave an
        // empty group behind.
        if join.member.is_some() {
            Err(ErrorCode::UnknownMemberId)
        } else if join.protocol_type.is_empty()
            || !(1..=PROTOCOLS_MAX).contains(&join.protocols.len())
        {
            Err(ErrorCode::InconsistentGroupProtocol)
        } else if (group.is_none() && self.groups.len() >= settings.groups_max)
            || self.shared.held_bytes >= settings.held_bytes_max
            || !self
                .shared
                .charge
                .fits(group_weight(&join.group) + join_weight(join))
        {
            Err(ErrorCode::GroupMaxSizeReached)
        } else {
            Ok(())
        }
    }

    fn refuse_join(&mut self, join: &JoinGroup, ticket: Ticket, error: ErrorCode) {
        let reply = JoinGroupResponse {
            error_code: error.code(),
            member_id: join.member.clone().unwrap_or_default(),
            ..JoinGroupResponse::default()
        };
        let reply = Reply::JoinGroup(reply);
        self.shared.answer(ticket, reply, After::Now);
    }

    /// Continues a JoinGroup after the append of its new group's record has succeeded or failed.
    pub(super) fn finish_join(
        &mut self,
        now: Now,
        join: JoinGroup,
        ticket: Ticket,
        appended: Result<(), AppendFailed>,
    ) {
        if let Err(failed) = appended {
            self.refuse_join(&join, ticket, failed.coordinator_error());
            return;
        }
        if let Some(group) = self.groups.get_mut(&join.group).and_then(Group::classic) {
            let replacement = group.join(&mut self.shared, now, join, ticket);
            debug_check!(replacement.is_none(), "a new group has no static members");
            self.shared.schedule_retention_check(&group.id, now);
        }
    }

    pub(super) fn sync(&mut self, now: Now, sync: &SyncGroup, ticket: Ticket) -> Step {
        let error = if sync.group.is_empty() {
            ErrorCode::InvalidGroupId
        } else if let Some(group) = self.groups.get_mut(&sync.group) {
            match &mut group.kind {
                GroupKind::Classic(group) => {
                    if group.sync(&mut self.shared, now, sync, ticket) {
                        let group = sync.group.clone();
                        return Step::Sync { group };
                    }
                }
                GroupKind::Consumer(group) => {
                    let reply = Reply::SyncGroup(group.classic_sync(&mut self.shared, now, sync));
                    self.shared.answer(ticket, reply, After::Commit);
                }
                GroupKind::Share(_) | GroupKind::Streams(_) => {
                    return self.refuse_sync(ticket, ErrorCode::UnknownMemberId);
                }
            }
            return Step::Nothing;
        } else {
            ErrorCode::UnknownMemberId
        };
        self.refuse_sync(ticket, error)
    }

    fn refuse_sync(&mut self, ticket: Ticket, error: ErrorCode) -> Step {
        let reply = Reply::SyncGroup(SyncGroupResponse {
            error_code: error.code(),
            ..SyncGroupResponse::default()
        });
        self.shared.answer(ticket, reply, After::Now);
        Step::Nothing
    }

    pub(super) fn heartbeat(&mut self, now: Now, heartbeat: &Heartbeat, ticket: Ticket) -> Step {
        let error = |error: ErrorCode| HeartbeatResponse {
            error_code: error.code(),
            ..HeartbeatResponse::default()
        };
        let reply = match self
            .groups
            .get_mut(&heartbeat.group)
            .map(|group| &mut group.kind)
        {
            _ if heartbeat.group.is_empty() => error(ErrorCode::InvalidGroupId),
            None | Some(GroupKind::Share(_) | GroupKind::Streams(_)) => {
                error(ErrorCode::UnknownMemberId)
            }
            Some(GroupKind::Classic(group)) => group.heartbeat(&mut self.shared, now, heartbeat),
            Some(GroupKind::Consumer(group)) => {
                error(group.classic_heartbeat(&mut self.shared, now, heartbeat))
            }
        };
        let reply = Reply::Heartbeat(reply);
        self.shared.answer(ticket, reply, After::Now);
        Step::Nothing
    }

    pub(super) fn leave(&mut self, now: Now, leave: &LeaveGroup, ticket: Ticket) -> Step {
        let reply = match self
            .groups
            .get_mut(&leave.group)
            .map(|group| &mut group.kind)
        {
            _ if leave.group.is_empty() => LeaveGroupResponse {
                error_code: ErrorCode::InvalidGroupId.code(),
                ..LeaveGroupResponse::default()
            },
            Some(GroupKind::Streams(_))
                if leave
                    .members
                    .iter()
                    .all(|member| member.reason.as_deref() == Some(OFFSETS_RESTORED)) =>
            {
                for member in leave
                    .members
                    .iter()
                    .filter_map(|leaving| leaving.member.clone())
                {
                    let kind = Kind::Session(member);
                    self.shared.arm(&leave.group, kind, now.instant);
                }
                LeaveGroupResponse::default()
            }
            None | Some(GroupKind::Share(_) | GroupKind::Streams(_)) => {
                let members = leave.members.iter();
                LeaveGroupResponse {
                    members: members
                        .map(|leaver| left(leaver, ErrorCode::UnknownMemberId))
                        .collect(),
                    ..LeaveGroupResponse::default()
                }
            }
            Some(GroupKind::Classic(group)) => group.leave(&mut self.shared, now, leave),
            Some(GroupKind::Consumer(group)) => {
                return group
                    .classic_leave(&mut self.shared, now, leave, ticket)
                    .into();
            }
        };
        let reply = Reply::LeaveGroup(reply);
        self.shared.answer(ticket, reply, After::Now);
        self.remove_if_gone(&leave.group);
        Step::Nothing
    }
}
