//! The invariants of a classic group, which hold between any two calls.

use super::{ClassicGroup, ClassicState};
use crate::group::shared::Shared;

impl ClassicGroup {
    /// Panics if an invariant of the group does not hold. Returns the memory charged for its members, in bytes.
    pub(crate) fn check_invariants(&self, shared: &Shared) -> usize {
        let id = &self.id;
        let joining = self.members.values().filter(|m| m.join.is_some()).count();
        assert_eq!(
            joining, self.joining,
            "{id}: the count of joining members is wrong"
        );
        for (name, member) in &self.members {
            assert_eq!(
                *name, member.id,
                "{id}: a member is stored under a different id"
            );
            assert_eq!(
                member.charged,
                member.weight(),
                "{id}: {name} is charged the wrong number of bytes"
            );
            assert!(
                !self.pending.contains_key(name),
                "{id}: {name} is both a member and pending"
            );
            if let Some(instance) = &member.instance {
                assert_eq!(self.statics.get(instance), Some(name), "{id}: {instance}");
            }
            for ticket in [member.join, member.sync].into_iter().flatten() {
                if let Some(ticket) = ticket.ticket {
                    let place = (id.clone(), name.clone());
                    assert_eq!(shared.parked.get(&ticket), Some(&place), "{id}: {ticket:?}");
                }
            }
        }
        assert!(self.statics.values().all(|m| self.members.contains_key(m)));
        assert!(self.unsynced.iter().all(|m| self.members.contains_key(m)));
        for (name, count) in &self.supported {
            let of = |m: &crate::classic::member::Member| {
                m.protocols.iter().filter(|p| p.name == *name).count()
            };
            let counted: usize = self.members.values().map(of).sum();
            assert_eq!(
                counted, *count,
                "{id}: the count of members that support {name} is wrong"
            );
        }
        let leads = self.leader.as_ref().map(|l| self.members.contains_key(l));
        assert!(leads.unwrap_or(true), "{id}: the leader is not a member");
        self.check_state();
        let charged = self.members.values().map(|m| m.charged).sum::<usize>();
        charged + self.pending.values().map(|p| p.charged).sum::<usize>()
    }

    fn check_state(&self) {
        let id = &self.id;
        assert!(
            self.generation >= 0 || self.stored,
            "{id}: the generation is negative"
        );
        let prepares = self.state == ClassicState::PreparingRebalance;
        assert_eq!(
            prepares,
            self.join_phase.is_some(),
            "{id}: the join phase does not match the state"
        );
        assert!(
            prepares || self.joining == 0,
            "{id}: a JoinGroup is pending outside PreparingRebalance"
        );
        let completes = self.state == ClassicState::CompletingRebalance;
        let syncing = self.members.values().any(|m| m.sync.is_some());
        assert!(
            completes || !syncing,
            "{id}: a SyncGroup is pending outside CompletingRebalance"
        );
        match self.state {
            ClassicState::Empty => {
                assert!(self.members.is_empty(), "{id}: an empty group has members");
                assert!(
                    self.leader.is_none() && self.protocol.is_none(),
                    "{id}: an empty group has a leader or a protocol"
                );
            }
            ClassicState::PreparingRebalance => {}
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                assert!(
                    !self.members.is_empty(),
                    "{id}: the generation has no members"
                );
            }
        }
    }
}
