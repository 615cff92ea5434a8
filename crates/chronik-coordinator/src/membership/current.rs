//! A member's epoch and current assignment, and its steps towards its target.

use std::collections::BTreeMap;
use std::fmt::Debug;

use chronik_types::{CollectBTree, ErrorCode, GroupProtocol};

use super::GroupType;
use crate::group::refusal::Refusal;

/// The epoch of a static member that has left and whose instance may come back.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The data kept with an assigned partition or task, including the member epoch in which it was assigned.
pub(crate) trait Grant: Copy + Eq + Debug + 'static {
    /// Returns this grant as if it had been assigned in epoch 0.
    fn backdated(self) -> Self;
}

pub(crate) type CurrentOf<T> = Current<<T as GroupType>::Unit, <T as GroupType>::Grant>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Current<U, G> {
    pub(crate) epoch: i32,
    /// The epoch before the last change. The member still uses it if the response was lost.
    pub(crate) previous_epoch: i32,
    /// Whether another member still holds a part of this member's target assignment.
    pub(crate) is_waiting: bool,
    pub(crate) assigned: BTreeMap<U, G>,
    /// The partitions or tasks that the member must give up before its epoch advances.
    pub(crate) revoking: BTreeMap<U, G>,
}

impl<U: Clone + Ord + 'static, G: Grant> Default for Current<U, G> {
    fn default() -> Self {
        Self::NONE.clone()
    }
}

impl<U: Clone + Ord + 'static, G: Grant> Current<U, G> {
    pub(crate) const NONE: &'static Self = &Self {
        epoch: 0,
        previous_epoch: 0,
        is_waiting: false,
        assigned: BTreeMap::new(),
        revoking: BTreeMap::new(),
    };

    pub(crate) fn held(&self) -> impl Iterator<Item = (&U, &G)> {
        self.assigned.iter().chain(&self.revoking)
    }

    pub(crate) fn is_reconciled(&self, target_epoch: i32) -> bool {
        self.epoch == target_epoch && !self.is_waiting && self.revoking.is_empty()
    }

    /// Returns the assignment that is kept for a static member while it restarts. Its partitions or tasks are backdated
    /// to epoch 0, so that the restarted member may commit offsets for all of them, whatever its member epoch.
    pub(crate) fn released(&self, epoch: i32) -> Self {
        let assigned = self.assigned.iter();
        let assigned = assigned.map(|(unit, grant)| (unit.clone(), grant.backdated()));
        Self {
            epoch,
            assigned: assigned.collect_btree(),
            ..Self::default()
        }
    }

    /// Returns the state in which the member keeps its epoch until it has given up `revoking`.
    pub(crate) fn begin_revoking(
        &self,
        assigned: BTreeMap<U, G>,
        revoking: BTreeMap<U, G>,
    ) -> Self {
        Self {
            epoch: self.epoch,
            previous_epoch: self.epoch,
            is_waiting: false,
            assigned,
            revoking,
        }
    }

    /// Returns the member's state after it advances to `epoch`, or `None` if nothing would change.
    pub(crate) fn advance(
        &self,
        epoch: i32,
        is_waiting: bool,
        assigned: BTreeMap<U, G>,
    ) -> Option<Self> {
        let is_same = (self.epoch, self.is_waiting) == (epoch, is_waiting)
            && self.revoking.is_empty()
            && self.assigned == assigned;
        (!is_same).then(|| Self {
            epoch,
            previous_epoch: self.epoch,
            is_waiting,
            assigned,
            revoking: BTreeMap::new(),
        })
    }

    /// Checks the epoch of a heartbeat, and returns whether the member has missed the last response. `owns_subset`
    /// returns whether the member reports only partitions or tasks that are assigned to it.
    pub(crate) fn check_epoch(
        &self,
        protocol: GroupProtocol,
        sent: i32,
        owns_subset: impl FnOnce() -> bool,
    ) -> Result<bool, Refusal> {
        let known = self.epoch;
        if sent == known || (sent < known && sent == self.previous_epoch && owns_subset()) {
            return Ok(sent != known);
        }
        let kind = protocol.name();
        let relation = if sent > known { "greater" } else { "smaller" };
        let message = format!(
            "The {kind} group member has a {relation} member epoch ({sent}) than the one known by the group \
             coordinator ({known}). The member must abandon all its partitions and rejoin."
        );
        Err(Refusal::new(ErrorCode::FencedMemberEpoch, message))
    }
}
