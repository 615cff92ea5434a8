//! SyncGroup and Heartbeat: distributes a generation's assignment, and renews sessions.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_protocol::generated::{HeartbeatResponse, SyncGroupResponse};
use chronik_types::group_event::{MEMBER, REMOVED};
use chronik_types::{CollectBTree, ErrorCode};

use super::join::park;
use super::{ClassicGroup, ClassicState, respond_to_sync, sync_error};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::decision::{After, AppendFailed, Ticket};
use crate::group::reply::Reply;
use crate::group::request::{Heartbeat, SyncGroup};
use crate::group::shared::Shared;

impl ClassicGroup {
    /// Handles SyncGroup. Returns true if the request carries the leader's assignment for a rebalance. The caller must
    /// then append the queued group record before any response is sent.
    pub(crate) fn sync(
        &mut self,
        shared: &mut Shared,
        now: Now,
        sync: &SyncGroup,
        ticket: Ticket,
    ) -> bool {
        let refused = match self.check_sync(sync) {
            Ok(()) => match self.state {
                ClassicState::CompletingRebalance => return self.park_sync(shared, sync, ticket),
                ClassicState::Stable => {
                    self.sync_stable_group(shared, now, sync, ticket);
                    return false;
                }
                ClassicState::Empty => ErrorCode::UnknownMemberId,
                ClassicState::PreparingRebalance => ErrorCode::RebalanceInProgress,
            },
            Err(error) => error,
        };
        let reply = Reply::SyncGroup(sync_error(refused));
        shared.answer(ticket, reply, After::Now);
        false
    }

    fn check_sync(&self, sync: &SyncGroup) -> Result<(), ErrorCode> {
        self.check_member(&sync.member, sync.instance.as_ref())?;
        self.check_generation(sync.generation)?;
        let differs = |theirs: &Option<_>, ours| theirs.is_some() && theirs != ours;
        if differs(&sync.protocol_type, &self.protocol_type)
            || differs(&sync.protocol, &self.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn park_sync(&mut self, shared: &mut Shared, sync: &SyncGroup, ticket: Ticket) -> bool {
        let parked = park(shared, &self.id, &sync.member, ticket);
        let Some(member) = self.members.get_mut(&sync.member) else {
            return false;
        };
        let earlier = member.sync.replace(parked);
        let again = sync_error(ErrorCode::RebalanceInProgress);
        respond_to_sync(shared, earlier, again, After::Now);
        self.unsynced.remove(&sync.member);
        if self.leader.as_ref() != Some(&sync.member) {
            return false;
        }
        let assignments: BTreeMap<_, _> = sync.assignments.iter().cloned().collect_btree();
        let bytes = |assignments: &BTreeMap<_, Bytes>| -> usize {
            let of_members = assignments
                .iter()
                .filter(|(id, _)| self.members.contains_key(*id));
            of_members.map(|(_, assignment)| assignment.len()).sum()
        };
        let bytes = bytes(&assignments);
        if shared.held_bytes + bytes > shared.settings.held_bytes_max
            || !shared.charge.fits_for_existing(bytes)
        {
            shared.refuse_records();
        } else {
            let value = self.to_value(Some(&assignments));
            self.store(shared, &value);
        }
        true
    }

    fn sync_stable_group(
        &mut self,
        shared: &mut Shared,
        now: Now,
        sync: &SyncGroup,
        ticket: Ticket,
    ) {
        self.unsynced.remove(&sync.member);
        self.clear_sync_deadline_if_done();
        self.renew_session(shared, now, &sync.member);
        let member = self.members.get(&sync.member);
        let assignment = member.map(|m| m.assignment.clone()).unwrap_or_default();
        let reply = Reply::SyncGroup(self.sync_response(assignment));
        shared.answer(ticket, reply, After::Commit);
    }

    fn clear_sync_deadline_if_done(&mut self) {
        if self.unsynced.is_empty() {
            self.sync_ends = None;
        }
    }

    fn sync_response(&self, assignment: Bytes) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment,
            ..SyncGroupResponse::default()
        }
    }

    /// Distributes the stored assignment, or starts another rebalance if its append has failed.
    pub(crate) fn finish_sync(
        &mut self,
        shared: &mut Shared,
        now: Now,
        stored: Result<(), AppendFailed>,
    ) {
        if let Err(failed) = stored {
            self.reset_assignments(shared, now, failed.coordinator_error());
            let error = failed.coordinator_error();
            let reason = format!("the assignment could not be stored: {error}");
            self.prepare_rebalance(shared, now, &reason);
            return;
        }
        self.event(
            shared,
            now,
            "stable: the leader's assignment is stored".to_owned(),
        );
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            let waits = member.sync.take();
            let assignment = member.assignment.clone();
            if waits.is_some() {
                let reply = self.sync_response(assignment);
                respond_to_sync(shared, waits, reply, After::Commit);
                self.renew_session(shared, now, &id);
            }
        }
        self.clear_sync_deadline_if_done();
    }

    /// Removes the members that have not sent SyncGroup in time.
    pub(crate) fn on_sync_timer(&mut self, shared: &mut Shared, now: Now) {
        match self.sync_ends {
            None => return,
            Some(ends) if ends > now.instant => {
                shared.arm(&self.id, Kind::Sync, ends);
                return;
            }
            Some(_) => self.sync_ends = None,
        }
        let late = std::mem::take(&mut self.unsynced);
        if late.is_empty() {
            return;
        }
        for id in &late {
            self.drop_member(shared, id);
            self.event(
                shared,
                now,
                format!("{MEMBER}{id} {REMOVED}: it did not send SyncGroup in time"),
            );
        }
        let reason = format!("{} members did not send SyncGroup in time", late.len());
        self.rebalance_or_complete(shared, now, &reason);
    }

    pub(crate) fn heartbeat(
        &mut self,
        shared: &mut Shared,
        now: Now,
        heartbeat: &Heartbeat,
    ) -> HeartbeatResponse {
        let checked = self
            .check_member(&heartbeat.member, heartbeat.instance.as_ref())
            .and_then(|()| self.check_generation(heartbeat.generation));
        let error = match (checked, self.state) {
            (Err(error), _) => error,
            (Ok(()), ClassicState::Empty) => ErrorCode::UnknownMemberId,
            (Ok(()), ClassicState::PreparingRebalance) => {
                self.renew_session(shared, now, &heartbeat.member);
                ErrorCode::RebalanceInProgress
            }
            // A member belongs to the generation from its JoinGroup response on, even before its SyncGroup completes.
            (Ok(()), ClassicState::CompletingRebalance | ClassicState::Stable) => {
                self.renew_session(shared, now, &heartbeat.member);
                ErrorCode::None
            }
        };
        HeartbeatResponse {
            error_code: error.code(),
            ..HeartbeatResponse::default()
        }
    }
}
