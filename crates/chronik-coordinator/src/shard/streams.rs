//! Handles StreamsGroupHeartbeat and StreamsGroupDescribe: finds the group, and responds after the append.

use std::collections::BTreeSet;

use chronik_protocol::Str;
use chronik_protocol::generated::streams_group_describe_response::DescribedGroup;
use chronik_types::ErrorCode;

use super::GroupShard;
use super::group::{Group, GroupKind};
use super::step::Step;
use crate::clock::Now;
use crate::decision::{After, AppendFailed, Ticket};
use crate::group::events::Events;
use crate::group::refusal::Refusal;
use crate::group::reply::Reply;
use crate::streams::{Outcome, StreamsGroup, StreamsHeartbeat};

impl GroupShard {
    pub(super) fn streams_heartbeat(
        &mut self,
        now: Now,
        beat: StreamsHeartbeat,
        ticket: Ticket,
    ) -> Step {
        match self.decide_streams_heartbeat(now, &beat) {
            Ok(mut outcome) => {
                outcome.extra.heartbeat = Some((ticket, beat));
                outcome.into()
            }
            Err(refusal) => {
                self.shared.take_records();
                let reply = Reply::StreamsHeartbeat(Box::new(refusal.into()), Vec::new());
                self.shared.answer(ticket, reply, After::Commit);
                Step::Nothing
            }
        }
    }

    fn decide_streams_heartbeat(
        &mut self,
        now: Now,
        beat: &StreamsHeartbeat,
    ) -> Result<Outcome, Refusal> {
        let shared = &mut self.shared;
        let id = beat.group();
        if let Some(group) = self.groups.get_mut(id).and_then(Group::streams) {
            return group.heartbeat(shared, now, beat);
        }
        let not_found = |message: String| Err(Refusal::new(ErrorCode::GroupIdNotFound, message));
        match self.groups.get(id) {
            // The application used the classic protocol before. Its classic group is deleted, but its offsets are kept.
            Some(group)
                if beat.is_join()
                    && matches!(group.kind, GroupKind::Classic(_))
                    && group.is_idle() =>
            {
                for tombstone in group.tombstones().into_iter().filter(|_| group.is_stored()) {
                    shared.record(tombstone);
                }
            }
            Some(_) => return not_found(format!("Group {id} is not a streams group.")),
            None if !beat.is_join() => return not_found(format!("Streams group {id} not found.")),
            None if self.groups.len() >= shared.settings.groups_max => {
                return Err(Refusal::too_many_groups());
            }
            None => {}
        }
        // This group is temporary. The real one is created when its records are replayed.
        StreamsGroup::new(id, Events::default()).heartbeat(shared, now, beat)
    }

    pub(super) fn finish_streams(
        &mut self,
        now: Now,
        outcome: &Outcome,
        appended: Result<(), AppendFailed>,
    ) {
        let shared = &mut self.shared;
        let mut group = self.groups.get_mut(&outcome.group).and_then(Group::streams);
        if let Some(group) = &mut group {
            group.finish(shared, now, outcome, appended.is_ok());
        }
        let Some((ticket, beat)) = &outcome.extra.heartbeat else {
            return;
        };
        let ((response, missing), after) = match appended {
            Ok(()) => {
                let group = group.expect("a heartbeat that succeeds leaves its group stored");
                (group.respond(shared, now, beat, outcome), After::Commit)
            }
            Err(failed) => ((Refusal::of_append(failed).into(), Vec::new()), After::Now),
        };
        shared.answer(
            *ticket,
            Reply::StreamsHeartbeat(Box::new(response), missing),
            after,
        );
    }

    pub(super) fn describe_streams_groups(&mut self, ids: &[Str], ticket: Ticket) -> Step {
        let not_found = |id: &Str, why: &str| DescribedGroup {
            group_id: id.clone(),
            error_code: ErrorCode::GroupIdNotFound.code(),
            error_message: Some(format!("Group {id} {why}.").into()),
            ..DescribedGroup::default()
        };
        let mut seen = BTreeSet::new();
        let ids = ids.iter().filter(|id| seen.insert(*id));
        let groups = ids.map(|id| match self.groups.get_mut(id).map(Group::streams) {
            Some(Some(group)) => group.describe(&self.shared),
            Some(None) => not_found(id, "is not a streams group"),
            None => not_found(id, "not found"),
        });
        let reply = Reply::DescribeStreamsGroups(groups.collect());
        self.shared.answer(ticket, reply, After::Commit);
        Step::Nothing
    }
}
