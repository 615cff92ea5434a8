//! Handles a heartbeat, with which a member joins, updates its metadata, reconciles its assignment or leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_protocol::Str;
use chronik_types::group_event::LEFT;
use chronik_types::{CollectBTree, ErrorCode};

use super::layout::{Layout, Problem};
use super::reconcile::HeartbeatMember;
use super::request::StreamsHeartbeat;
use super::state::{Change, Current, Member, Role, Task, Tasks, Topology};
use super::{Draft, Outcome, StreamsGroup};
use crate::clock::Now;
use crate::group::refusal::Refusal;
use crate::group::shared::Shared;
use crate::membership::current::STATIC_LEAVE_EPOCH;

impl StreamsGroup {
    /// Collects the records that a heartbeat produces. A heartbeat that fails produces no records.
    pub(crate) fn heartbeat(
        &mut self,
        shared: &mut Shared,
        now: Now,
        beat: &StreamsHeartbeat,
    ) -> Result<Outcome, Refusal> {
        let id = beat.member();
        let layout = self.layout(shared);
        let (result, mut outcome) = self.draft(shared, now, |draft| {
            if !beat.is_join() {
                draft.check_member(id, beat.request.instance_id.as_ref())?;
            }
            match beat.request.member_epoch {
                0.. => draft.update(beat, &layout)?,
                STATIC_LEAVE_EPOCH => draft.stop_member(id),
                _ => draft.remove_member(id, LEFT, &layout),
            }
            Ok(())
        });
        outcome.member = Some(id.clone());
        result.map(|()| outcome)
    }
}

impl Draft<'_> {
    /// Handles the heartbeat of a member that joins or stays in the group. `layout` is the layout of the stored
    /// topology.
    fn update(&mut self, beat: &StreamsHeartbeat, layout: &Layout) -> Result<(), Refusal> {
        let id = beat.member();
        // The member id under which the member's state is currently stored.
        let old = if beat.is_join() {
            self.admit(beat)?
        } else {
            id.clone()
        };
        let topology = self.new_topology(beat, &old)?;
        let new_layout = topology.map(|topology| Layout::of(Some(topology), &*self.shared.cluster));
        let layout = new_layout.as_ref().unwrap_or(layout);
        if let Some(Problem::Invalid(message)) = &layout.problem {
            return Err(Refusal::new(ErrorCode::StreamsInvalidTopology, message));
        }
        let before = self.state.members.get(&old);
        let member = beat.declared(before);
        match before.map(|before| affects_assignment(before, &member)) {
            None => self.note_new_member(id, &member.client_id, &member.client_host),
            Some(true) => {
                self.needs_rebalance(|| format!("member {id} changed its process id or its tags"))
            }
            Some(false) => {}
        }
        self.outcome.extra.is_first = self.state.members.is_empty();
        let (next, target) = match topology {
            Some(topology) => (
                Some(self.replace_topology(topology, &old)),
                Some(Tasks::new()),
            ),
            None => (
                self.next_current(beat, &old, &member)?,
                (old != *id).then(|| self.state.target(&old).clone()),
            ),
        };
        if old != *id {
            self.delete_replaced(&old, id);
        }
        if let Some(target) = target.filter(|tasks| tasks != self.state.target(id)) {
            self.write(Change::Target(id.clone(), Some(target)));
        }
        if self.state.members.get(id) != Some(&member) {
            self.write(Change::Member(id.clone(), Some(Box::new(member))));
        }
        self.advance_epoch(layout);
        if let Some(next) = next {
            self.reconcile_to(id, next);
        }
        Ok(())
    }

    /// Stores a new topology. Clears the assignments of the other members, which are all stopped static members,
    /// because their tasks may no longer exist. Returns the assignment of the joining member.
    fn replace_topology(&mut self, topology: &Arc<Topology>, joining: &Str) -> Current {
        self.needs_rebalance(|| "the topology changed".to_owned());
        self.write(Change::Extra((), Some(Arc::clone(topology))));
        let others = self.state.members.keys().filter(|id| *id != joining);
        for id in Vec::from_iter(others.cloned()) {
            let stopped = Current::NONE.released(STATIC_LEAVE_EPOCH);
            self.write(Change::Target(id.clone(), Some(Tasks::new())));
            self.write(Change::Current(id, Some(stopped)));
        }
        Current {
            epoch: self.state.assignment_epoch(),
            ..Current::default()
        }
    }

    /// Checks that the member may join. Returns the id of the static member that it replaces, or else its own id.
    fn admit(&self, beat: &StreamsHeartbeat) -> Result<Str, Refusal> {
        let id = beat.member();
        let instance = beat.request.instance_id.as_ref();
        let previous = instance.and_then(|instance| self.state.static_member(instance));
        let is_known = self.state.members.contains_key(id);
        match previous.filter(|old| *old != id) {
            Some(old) if self.state.is_stopped(old) && !is_known => return Ok(old.clone()),
            Some(old) => {
                let message = format!(
                    "Static member {id} cannot join the group because its instance id is owned by {old} member."
                );
                return Err(Refusal::new(ErrorCode::UnreleasedInstanceId, message));
            }
            None if !is_known => {
                self.check_capacity(self.shared.settings.streams_group_size_max)?
            }
            None => {}
        }
        Ok(id.clone())
    }

    /// Returns the member's next assignment, or `None` if it does not change. `old` is the id under which the member is
    /// stored.
    fn next_current(
        &self,
        beat: &StreamsHeartbeat,
        old: &Str,
        member: &Member,
    ) -> Result<Option<Current>, Refusal> {
        let before = self.state.members.get(old);
        let stored = self.state.current(old);
        let has_moved = before.is_some_and(|previous| previous.process_id != member.process_id);
        let released = if beat.is_join() && has_moved {
            // The member has moved to another process, where other members may already hold its tasks. So it starts
            // with an empty assignment, and reconciliation gives it only the tasks that are free.
            Some(Current::default())
        } else {
            (old != beat.member() || stored.epoch < 0).then(|| stored.released(0))
        };
        let current = released.as_ref().unwrap_or(stored);
        // Do not reconcile on a request with the member's previous epoch. It may be a delayed duplicate, whose list of
        // owned tasks is outdated.
        if !beat.is_join()
            && current.check_epoch(self.protocol, beat.request.member_epoch, || {
                owns_subset(current, beat)
            })?
        {
            return Ok(None);
        }
        let position = HeartbeatMember {
            id: old,
            process: &member.process_id,
            current,
            owned: beat.owned.as_ref(),
        };
        Ok(self.state.reconcile(&position).or(released))
    }

    /// Returns the joining member's topology if it should replace the group's topology. Unlike Kafka, this allows a
    /// replacement while no other member is running, so that an application can change its topology by stopping all
    /// instances first.
    fn new_topology<'a>(
        &self,
        beat: &'a StreamsHeartbeat,
        old: &Str,
    ) -> Result<Option<&'a Arc<Topology>>, Refusal> {
        let (Some(new), Some(stored)) = (&beat.topology, self.state.topology()) else {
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
            let message = "Topology updates are not supported while the group has members. Stop all instances first, \
                           or use another application.id.";
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        }
    }

    /// Removes a member and releases its tasks. `what` is the reason, worded to follow "member X ...".
    pub(super) fn remove_member(&mut self, id: &Str, what: &str, layout: &Layout) {
        if self.delete_member(id, what) {
            self.advance_epoch(layout);
        }
    }
}

/// Whether a member has changed its process id or its tags, on which the assignment depends.
fn affects_assignment(old: &Member, new: &Member) -> bool {
    let tags = |member: &Member| -> BTreeSet<(Str, Str)> {
        let tags = member.client_tags.iter();
        tags.map(|tag| (tag.key.clone(), tag.value.clone()))
            .collect_btree()
    };
    old != new && (old.process_id != new.process_id || tags(old) != tags(new))
}

/// Whether the member reports only tasks that are assigned to it.
fn owns_subset(current: &Current, beat: &StreamsHeartbeat) -> bool {
    let has = |(task, role): (&Task, &Role)| {
        // Accept a task that is reported as standby but assigned as active, because the member may have missed the
        // response that promoted it.
        let assigned = current.assigned.get(task);
        assigned.is_some_and(|(assigned, _)| role == assigned || *role == Role::Standby)
    };
    beat.owned
        .as_ref()
        .is_some_and(|owned| owned.iter().all(has))
}
