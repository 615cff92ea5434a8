//! Reconciliation: one step of a member towards its target assignment, as in a consumer group.
//!
//! Upholds invariant I10: a member gets an active task only when no other member has it as active. It gets a task in
//! any role only when no other member of its process has that task, because the members of a process share a state
//! directory. When only the role of a task changes, the member keeps the task, so that the client keeps its stores
//! open. On promotion, the task remains a standby until its previous active member releases it. On demotion, the task
//! is assigned as a standby while its active role is being revoked.

use chronik_protocol::Str;

use super::state::{Current, Held, Role, State, Task, Tasks};

/// The state of a member at the time of its heartbeat.
pub(super) struct HeartbeatMember<'a> {
    /// The id under which the member's target and current assignments are stored.
    pub(super) id: &'a Str,
    pub(super) process: &'a Str,
    pub(super) current: &'a Current,
    /// The tasks that the heartbeat reports as owned. `None` means that they have not changed.
    pub(super) owned: Option<&'a Tasks>,
}

impl State {
    /// Returns the member's next assignment, or `None` if it does not change.
    pub(super) fn reconcile(&self, member: &HeartbeatMember<'_>) -> Option<Current> {
        let current = member.current;
        let epoch = self.assignment_epoch();
        if current.is_reconciled(epoch)
            || owns_any(member.owned, &current.revoking, &current.assigned)
        {
            return None;
        }
        let target = self.target(member.id);
        let mut assigned = Held::new();
        let mut revoking = Held::new();
        for (task, held) in &current.assigned {
            match (held.0, target.get(task)) {
                (Role::Active, Some(Role::Standby)) => {
                    assigned.insert(task.clone(), (Role::Standby, current.epoch));
                    revoking.insert(task.clone(), *held)
                }
                (_, Some(_)) => assigned.insert(task.clone(), *held),
                (_, None) => revoking.insert(task.clone(), *held),
            };
        }
        if owns_any(member.owned, &revoking, &assigned) {
            return Some(current.begin_revoking(assigned, revoking));
        }
        for (task, role) in target {
            if role_of(&assigned, task) != Some(*role) && self.is_free(member, task, *role) {
                assigned.insert(task.clone(), (*role, epoch));
            }
        }
        let is_missing = |(task, role): (&Task, &Role)| role_of(&assigned, task) != Some(*role);
        let is_waiting = target.iter().any(is_missing);
        current.advance(epoch, is_waiting, assigned)
    }

    fn is_free(&self, member: &HeartbeatMember<'_>, task: &Task, role: Role) -> bool {
        let mut others = self.holders(task).filter(|(id, _)| *id != member.id);
        !others.any(|(id, held)| {
            let is_local = self
                .members
                .get(id)
                .is_some_and(|holder| holder.process_id == *member.process);
            is_local || (role, held) == (Role::Active, Role::Active)
        })
    }
}

fn role_of(held: &Held, task: &Task) -> Option<Role> {
    held.get(task).map(|(role, _)| *role)
}

/// Whether the member still owns any task in `revoking`. A demoted task counts as revoked once the member reports it
/// with the role that it has in `assigned`.
fn owns_any(owned: Option<&Tasks>, revoking: &Held, assigned: &Held) -> bool {
    let owns = |task| {
        let role = owned.map(|owned| owned.get(task).copied());
        role.is_none_or(|role| role.is_some() && role != role_of(assigned, task))
    };
    revoking.keys().any(owns)
}
