//! Handles the heartbeat and describe requests of consumer and share groups: finds the group, and responds after the
//! append.

use std::collections::BTreeSet;

use chronik_protocol::Str;
use chronik_protocol::generated::LeaveGroupResponse;
use chronik_protocol::generated::consumer_group_describe_response::DescribedGroup;
use chronik_types::{ErrorCode, GroupProtocol};

use super::GroupShard;
use super::group::{Group, GroupKind};
use super::step::Step;
use crate::classic::join_error;
use crate::clock::Now;
use crate::consumer::{ConsumerGroup, ConsumerHeartbeat, Outcome};
use crate::decision::{After, AppendFailed, Ticket};
use crate::group::events::Events;
use crate::group::refusal::Refusal;
use crate::group::reply::Reply;
use crate::share::ShareGroup;

impl GroupShard {
    pub(super) fn consumer_heartbeat(
        &mut self,
        now: Now,
        beat: &ConsumerHeartbeat,
        ticket: Ticket,
    ) -> Step {
        if let Err(refusal) = self.check_heartbeat(beat) {
            let reply = Reply::ConsumerHeartbeat(refusal.into());
            self.shared.answer(ticket, reply, After::Commit);
            return Step::Nothing;
        }
        let shared = &mut self.shared;
        let group = self.groups.get_mut(&beat.group);
        if let Some(group) = group.and_then(|group| group.members_of(beat.protocol)) {
            return group.heartbeat(shared, now, beat, None, ticket).into();
        }
        // This group is temporary. The real one is created when its records are replayed.
        let mut group = if beat.protocol == GroupProtocol::Share {
            ShareGroup::new(&beat.group, Events::default()).members
        } else {
            ConsumerGroup::new(&beat.group, Events::default())
        };
        let replaced = self.groups.get_mut(&beat.group).and_then(Group::classic);
        group
            .heartbeat(shared, now, beat, replaced.as_deref(), ticket)
            .into()
    }

    fn check_heartbeat(&self, beat: &ConsumerHeartbeat) -> Result<(), Refusal> {
        let settings = &self.shared.settings;
        let id = &beat.group;
        let names = settings.assignors.iter().map(|assignor| assignor.name());
        if let Some(name) = &beat.assignor
            && !names.clone().any(|known| *name == known)
        {
            let known = names.collect::<Vec<_>>().join(", ");
            let message =
                format!("ServerAssignor {name} is not supported. Supported assignors: {known}.");
            return Err(Refusal::new(ErrorCode::UnsupportedAssignor, message));
        }
        let not_found = |message: String| Err(Refusal::new(ErrorCode::GroupIdNotFound, message));
        let kind = beat.protocol.name();
        match self.groups.get(id).map(Group::protocol) {
            Some(protocol) if protocol == Some(beat.protocol) => Ok(()),
            Some(None) if beat.is_join() && beat.protocol == GroupProtocol::Consumer => Ok(()),
            Some(_) => not_found(format!("Group {id} is not a {kind} group.")),
            None if beat.is_join() && self.groups.len() < settings.groups_max => Ok(()),
            None if beat.is_join() => Err(Refusal::too_many_groups()),
            None if beat.protocol == GroupProtocol::Share => {
                not_found(format!("Share group {id} not found."))
            }
            None => not_found(format!("Consumer group {id} not found.")),
        }
    }

    /// If the outcome converts a classic group to the consumer protocol, fails the group's pending requests with
    /// REBALANCE_IN_PROGRESS so that their members rejoin. Called before the conversion's records are replayed.
    pub(super) fn prepare_conversion(&mut self, outcome: &Outcome) {
        if outcome.extra.is_conversion
            && let Some(group) = self.groups.get_mut(&outcome.group).and_then(Group::classic)
        {
            group.fail_parked(&mut self.shared, ErrorCode::RebalanceInProgress);
        }
    }

    pub(super) fn finish_consumer(
        &mut self,
        now: Now,
        mut outcome: Outcome,
        appended: Result<(), AppendFailed>,
    ) {
        let shared = &mut self.shared;
        if let Some((ticket, reply)) = outcome.extra.response.take() {
            let (reply, after) = match (appended, reply) {
                (Ok(()), reply @ Reply::MatchPattern { .. }) => (reply, After::Now),
                (Ok(()), reply) => (reply, After::Commit),
                (Err(failed), reply) => (failure(&reply, failed), After::Now),
            };
            shared.answer(ticket, reply, after);
        }
        match self
            .groups
            .get_mut(&outcome.group)
            .map(|group| &mut group.kind)
        {
            Some(GroupKind::Consumer(group)) => group.finish(shared, now, outcome, appended),
            Some(GroupKind::Share(group)) => group.members.finish(shared, now, outcome, appended),
            Some(GroupKind::Classic(group)) if outcome.extra.is_conversion && appended.is_ok() => {
                for event in outcome.events {
                    group
                        .events
                        .push(shared, now, (&group.id, group.generation), event);
                }
                group.loaded(shared, now);
            }
            Some(GroupKind::Classic(_) | GroupKind::Streams(_)) | None => {}
        }
    }

    pub(super) fn describe_members(
        &mut self,
        protocol: GroupProtocol,
        ids: &[Str],
        ticket: Ticket,
    ) -> Step {
        let not_found = |id: &Str, why: &str| DescribedGroup {
            group_id: id.clone(),
            error_code: ErrorCode::GroupIdNotFound.code(),
            error_message: Some(format!("Group {id} {why}.").into()),
            ..DescribedGroup::default()
        };
        let mut seen = BTreeSet::new();
        let ids = ids.iter().filter(|id| seen.insert(*id));
        let groups = ids.map(|id| {
            match self
                .groups
                .get_mut(id)
                .map(|group| group.members_of(protocol))
            {
                Some(Some(group)) => group.describe(&self.shared),
                Some(None) => not_found(id, &format!("is not a {} group", protocol.name())),
                None => not_found(id, "not found"),
            }
        });
        let reply = Reply::DescribeConsumerGroups(groups.collect());
        self.shared.answer(ticket, reply, After::Commit);
        Step::Nothing
    }
}

/// The response that replaces `reply` when its records could not be appended.
fn failure(reply: &Reply, failed: AppendFailed) -> Reply {
    let code = failed.coordinator_error();
    match reply {
        Reply::JoinGroup(_) => Reply::JoinGroup(join_error(code, None)),
        Reply::LeaveGroup(_) => Reply::LeaveGroup(LeaveGroupResponse {
            error_code: code.code(),
            ..LeaveGroupResponse::default()
        }),
        _ => Reply::ConsumerHeartbeat(Refusal::of_append(failed).into()),
    }
}
