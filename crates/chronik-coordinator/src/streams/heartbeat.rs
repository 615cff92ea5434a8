//! The decision on a heartbeat: a member joins, changes what it declares, reconciles or leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_protocol::Str;
use chronik_types::{CollectBTree, ErrorCode};

use super::layout::{Layout, Problem};
use super::reconcile::Position;
use super::request::StreamsHeartbeat;
use super::state::{
    Change, Current, Member, Role, STATIC_LEAVE_EPOCH, TargetEpoch, Tasks, Topology,
};
use super::{Outcome, StreamsGroup};
use crate::clock::Now;
use crate::group::group_weight;
use crate::group::refusal::Refusal;
use crate::group::request::truncated;
use crate::group::shared::Shared;

impl StreamsGroup {
    /// Gathers the records of a heartbeat. After an error there are none.
    pub(crate) fn heartbeat(
        &mut self,
        sh: &mut Shared,
        now: Now,
        beat: &StreamsHeartbeat,
    ) -> Result<Outcome, Refusal> {
        let mut outcome = Outcome {
            group: self.id.clone(),
            ..Outcome::default()
        };
        let (id, epoch) = (beat.member(), beat.request.member_epoch);
        if !beat.is_join() {
            self.check_member(beat)?;
        }
        match epoch {
            0.. => self.update(sh, beat, &mut outcome)?,
            STATIC_LEAVE_EPOCH => {
                let current = self.state.current(id).released(epoch);
                self.write(sh, &Change::Current(id.clone(), Some(current)));
                outcome.is_reconciled = true;
                outcome.events.push(format!(
                    "static member {id} left, and keeps its tasks for its session"
                ));
            }
            _ => self.remove_member(sh, now, id, "left", &mut outcome),
        }
        Ok(outcome)
    }

    fn update(
        &mut self,
        sh: &mut Shared,
        beat: &StreamsHeartbeat,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        let id = beat.member();
        // The id under which the member's state is stored until now.
        let old = match beat.is_join() {
            true => self.admit(sh, beat)?,
            false => id.clone(),
        };
        let mut changes = Vec::new();
        let layout = match self.new_topology(beat, &old)? {
            Some(topology) => {
                outcome.rebalance = Some("the topology changed".to_owned());
                changes.push(Change::Topology(Some(Arc::clone(topology))));
                Arc::new(Layout::of(Some(topology), &*sh.cluster))
            }
            None => self.layout(sh),
        };
        if let Some(Problem::Invalid(message)) = &layout.problem {
            return Err(Refusal::new(ErrorCode::StreamsInvalidTopology, message));
        }
        let has_new_topology = !changes.is_empty();
        let topology = beat.topology.as_ref().filter(|_| has_new_topology);
        let topology = topology
            .or(self.state.topology.as_ref())
            .map(|it| it.value.epoch);
        let before = self.state.members.get(&old);
        let member = beat.declared(before);
        note_change(id, before, &member, outcome);
        outcome.is_first = self.state.members.is_empty();
        let (next, target) = match has_new_topology {
            true => {
                changes.extend(self.tasks_dropped_by_others(&old));
                let epoch = self.state.assignment_epoch();
                (
                    Some(Current {
                        epoch,
                        ..Current::default()
                    }),
                    &Tasks::new(),
                )
            }
            false => (
                self.next_current(beat, &old, &member)?,
                self.state.target(&old),
            ),
        };
        if old != *id {
            changes.extend(self.member_tombstones(&old));
            outcome
                .events
                .push(format!("static member {old} replaced by {id}"));
        }
        if target != self.state.target(id) {
            changes.push(Change::Target(id.clone(), Some(target.clone())));
        }
        if self.state.members.get(id) != Some(&member) {
            changes.push(Change::Member(id.clone(), Some(Box::new(member))));
        }
        changes.extend(
            self.next_epoch(sh, &layout, topology, outcome)
                .map(|it| Change::GroupEpoch(Some(it))),
        );
        outcome.is_reconciled = next.is_some();
        changes.extend(next.map(|next| Change::Current(id.clone(), Some(next))));
        self.check_memory(sh, &changes, before.is_none())?;
        for change in &changes {
            self.write(sh, change);
        }
        Ok(())
    }

    /// The member's next assignment, if it changes. `old` is the id under which it is stored.
    fn next_current(
        &self,
        beat: &StreamsHeartbeat,
        old: &Str,
        member: &Member,
    ) -> Result<Option<Current>, Refusal> {
        let (before, stored) = (self.state.members.get(old), self.state.current(old));
        let has_moved = before.is_some_and(|it| it.process_id != member.process_id);
        let released = match beat.is_join() && has_moved {
            // Other members of its new process may have its tasks, so it takes only those that are free.
            true => Some(Current::default()),
            false => (old != beat.member() || stored.epoch < 0).then(|| stored.released(0)),
        };
        let current = released.as_ref().unwrap_or(stored);
        // A request of the previous epoch may be a late duplicate, whose owned tasks are outdated.
        if !beat.is_join() && check_epoch(current, beat)? {
            return Ok(None);
        }
        let position = Position {
            id: old,
            process: &member.process_id,
            current,
            owned: beat.owned.as_ref(),
        };
        Ok(self.state.reconcile(&position).or(released))
    }

    /// Takes all tasks from the stopped static members, because a new topology may not have them.
    fn tasks_dropped_by_others(&self, joining: &Str) -> impl Iterator<Item = Change> {
        let others = self.state.members.keys().filter(move |id| *id != joining);
        others.flat_map(|id| {
            let current = Current::default().released(STATIC_LEAVE_EPOCH);
            [
                Change::Target(id.clone(), Some(Tasks::new())),
                Change::Current(id.clone(), Some(current)),
            ]
        })
    }

    /// Returns the id of the member whose place the joining member takes, or else its own.
    fn admit(&self, sh: &Shared, beat: &StreamsHeartbeat) -> Result<Str, Refusal> {
        let (id, instance) = (beat.member(), &beat.request.instance_id);
        let mut members = self.state.members.iter();
        let previous = members.find(|(_, it)| instance.is_some() && it.instance_id == *instance);
        let is_known = self.state.members.contains_key(id);
        let max = sh.settings.streams_group_size_max;
        match previous.map(|(old, _)| old).filter(|old| *old != id) {
            Some(old) if self.state.is_stopped(old) && !is_known => Ok(old.clone()),
            Some(old) => {
                let message = format!(
                    "Static member {id} cannot join the group because its instance id is owned by {old} member."
                );
                Err(Refusal::new(ErrorCode::UnreleasedInstanceId, message))
            }
            None if !is_known && self.members() >= max => {
                let message =
                    format!("The streams group has reached its maximum capacity of {max} members.");
                Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message))
            }
            None => Ok(id.clone()),
        }
    }

    /// The topology of a joining member, if it replaces the group's. Unlike in Kafka, that is allowed
    /// while no other member runs, so that a stopped application can be changed.
    fn new_topology<'a>(
        &self,
        beat: &'a StreamsHeartbeat,
        old: &Str,
    ) -> Result<Option<&'a Arc<Topology>>, Refusal> {
        let (Some(new), Some(stored)) = (&beat.topology, &self.state.topology) else {
            return Ok(beat.topology.as_ref());
        };
        let is_stopped = |id: &Str| id == old || self.state.is_stopped(id);
        if new.value == stored.value {
            Ok(None)
        } else if self.state.members.keys().all(is_stopped) {
            Ok(Some(new))
        } else if new.value.epoch < stored.value.epoch {
            Ok(None)
        } else {
            let message = "Topology updates are not supported while the group has members. Stop all instances first, or use another application.id.";
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        }
    }

    fn check_member(&self, beat: &StreamsHeartbeat) -> Result<(), Refusal> {
        let (id, instance) = (beat.member(), &beat.request.instance_id);
        let member = self.state.members.get(id);
        if member.is_some_and(|it| instance.is_none() || it.instance_id == *instance) {
            return Ok(());
        }
        let mut members = self.state.members.values();
        Err(
            match instance.is_some() && members.any(|it| it.instance_id == *instance) {
                true => Refusal::new(
                    ErrorCode::FencedInstanceId,
                    format!(
                        "Static member {id} was fenced by another member with its instance id."
                    ),
                ),
                false => Refusal::new(
                    ErrorCode::UnknownMemberId,
                    format!("Member {id} is not a member of group {}.", self.id),
                ),
            },
        )
    }

    /// Refuses growth beyond the budget (I14). Existing members get the larger allowance.
    pub(super) fn check_memory(
        &self,
        sh: &Shared,
        changes: &[Change],
        is_new_member: bool,
    ) -> Result<(), Refusal> {
        let own = usize::from(!self.is_stored()) * group_weight(&self.id);
        sh.check_growth(self.state.growth(changes), is_new_member.then_some(own))
    }

    fn member_tombstones(&self, id: &Str) -> Vec<Change> {
        let mut all = Vec::new();
        all.extend(
            self.state
                .currents
                .get(id)
                .map(|_| Change::Current(id.clone(), None)),
        );
        all.extend(
            self.state
                .targets
                .get(id)
                .map(|_| Change::Target(id.clone(), None)),
        );
        all.extend(
            self.state
                .members
                .get(id)
                .map(|_| Change::Member(id.clone(), None)),
        );
        all
    }

    /// Removes a member, which releases its tasks. `what` completes "member X ...".
    pub(super) fn remove_member(
        &mut self,
        sh: &mut Shared,
        now: Now,
        id: &Str,
        what: &str,
        outcome: &mut Outcome,
    ) {
        let mut changes = self.member_tombstones(id);
        if changes.is_empty() {
            return;
        }
        let event = format!("member {id} {what}");
        outcome.rebalance = Some(event.clone());
        outcome.events.push(event);
        let (layout, topology) = (self.layout(sh), self.state.topology.as_ref());
        if let Some(next) = self.next_epoch(sh, &layout, topology.map(|it| it.value.epoch), outcome)
        {
            changes.push(Change::GroupEpoch(Some(next)));
            if self.state.members.keys().all(|other| other == id) {
                // The retention of the offsets counts from this time.
                let (epoch, at) = (next.epoch, now.wall);
                changes.push(Change::TargetEpoch(Some(TargetEpoch { epoch, at })));
            }
        }
        for change in &changes {
            self.write(sh, change);
        }
    }
}

/// Notes a change of a member that the assignment depends on.
fn note_change(id: &Str, before: Option<&Member>, member: &Member, outcome: &mut Outcome) {
    let tags = |it: &Member| -> BTreeSet<(Str, Str)> {
        it.client_tags
            .iter()
            .map(|tag| (tag.key.clone(), tag.value.clone()))
            .collect_btree()
    };
    match before {
        None => {
            let (client, host) = (truncated(&member.client_id, 256), &member.client_host);
            outcome
                .events
                .push(format!("member {id} (client {client} at {host}) joined"));
            outcome.rebalance = Some(format!("new member {id}"));
        }
        Some(old) if old == member => {}
        Some(old) if old.process_id != member.process_id || tags(old) != tags(member) => {
            outcome.rebalance = Some(format!("member {id} changed its process id or its tags"));
        }
        Some(_) => {}
    }
}

/// Returns whether the member has missed the last response.
fn check_epoch(current: &Current, beat: &StreamsHeartbeat) -> Result<bool, Refusal> {
    let owns_subset = || {
        // The lost response may have made a standby active.
        let is_allowed = |role, assigned| role == assigned || role == Role::Standby;
        let has = |(task, role)| {
            current
                .assigned
                .get(task)
                .is_some_and(|it| is_allowed(role, it.0))
        };
        let owned = beat.owned.as_ref();
        owned.is_some_and(|owned| owned.iter().map(|(task, role)| (task, *role)).all(has))
    };
    let (sent, known) = (beat.request.member_epoch, current.epoch);
    if sent == known || (sent < known && sent == current.previous_epoch && owns_subset()) {
        return Ok(sent != known);
    }
    let relation = if sent > known { "greater" } else { "smaller" };
    let message = format!(
        "The streams group member has a {relation} member epoch ({sent}) than the one known by the group coordinator ({known}). The member must abandon all its partitions and rejoin."
    );
    Err(Refusal::new(ErrorCode::FencedMemberEpoch, message))
}
