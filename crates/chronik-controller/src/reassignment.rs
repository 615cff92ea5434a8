//! The state transitions of a partition reassignment.
//!
//! ```text
//! [1,2] ──to [2,3]──► [2,3,1], where 1 and 2 are in sync ──3 is, too──► [2,3]
//!                              └──cancelled──► [1,2]
//! ```
//! A replica that is being removed stays assigned, and in the ISR, until all added replicas are in sync. If more
//! replicas are removed than added, it stays until all target replicas are in sync. A removal also waits while it would
//! leave fewer in-sync replicas than min ISR, because writes would then fail.
//!
//! Upholds invariant I1: after a reassignment, committed records are on at least min ISR in-sync replicas. If fewer
//! replicas had the records before, that number does not decrease.
//! Out of scope: validation of the request (`controller/reassignments.rs`), and the choice of the new leader
//! (`election.rs`).

use chronik_types::NodeId;

use crate::durability::effective_min_isr;
use crate::record::{PartitionRegistration, Reassignment};

impl PartitionRegistration {
    /// The number of replicas, not counting those that are still being added. Min ISR is derived from this number, so
    /// that adding a replica never blocks writes.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        match &self.reassignment {
            Some(reassignment) => reassignment.former.len(),
            None => self.established_replica_count(),
        }
    }

    /// The number of replicas that have been in the ISR at least once since they were added. The other replicas may be
    /// empty.
    pub(crate) fn established_replica_count(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding.len())
    }

    /// Returns the replicas that are being added and the replicas that are being removed, each sorted by node id.
    #[must_use]
    pub fn changing_replicas(&self) -> [Vec<NodeId>; 2] {
        match &self.reassignment {
            Some(Reassignment { former, target }) => {
                [without(target, former), without(&self.replicas, target)]
            }
            None => [self.adding.clone(), Vec::new()],
        }
    }

    /// The replicas that the partition will have once any ongoing reassignment is complete.
    #[must_use]
    pub fn target_replicas(&self) -> &[NodeId] {
        match &self.reassignment {
            Some(reassignment) => &reassignment.target,
            None => &self.replicas,
        }
    }

    /// The replicas that the partition had before any ongoing reassignment or addition began.
    #[must_use]
    pub fn former_replicas(&self) -> Vec<NodeId> {
        let had = |node: &NodeId| !self.adding.contains(node);
        match &self.reassignment {
            Some(reassignment) => reassignment.former.clone(),
            None => self.replicas.iter().copied().filter(had).collect(),
        }
    }

    /// Returns the state at the start of a reassignment to `target`. [`Self::complete_reassignment`] finishes the
    /// reassignment, possibly right away.
    pub(crate) fn reassigned(&self, target: &[NodeId]) -> Self {
        let mut after = self.clone();
        after.adding.extend(without(target, &self.replicas));
        after.replicas = target.to_vec();
        after.replicas.extend(without(&self.replicas, target));
        after.reassignment = Some(Reassignment {
            former: self.former_replicas(),
            target: target.to_vec(),
        });
        after
    }

    /// Returns the state with the original replicas restored, or `None` if the replicas are not changing. The new ISR
    /// is empty if none of the original replicas is in sync.
    pub(crate) fn reverted(&self) -> Option<Self> {
        if self.reassignment.is_none() && self.adding.is_empty() {
            return None;
        }
        let mut after = self.clone();
        after.replicas = self.former_replicas();
        after.isr.retain(|node| after.replicas.contains(node));
        after.reassignment = None;
        Some(after)
    }

    /// Completes the reassignment by dropping the removed replicas, if that is safe by now. `min_isr` is the topic's
    /// setting, if it has one. The caller must first update the ELR, so that it lists the replicas that are out of sync
    /// but still have all committed records.
    pub(crate) fn complete_reassignment(&mut self, min_isr: Option<i32>) {
        let Some(Reassignment { former, target }) = &self.reassignment else {
            return;
        };
        let is_new = |node: &&NodeId| !former.contains(node);
        let added_count = target.iter().filter(is_new).count();
        // This count includes the replicas left over from an earlier, abandoned reassignment, which are removed too.
        let removed_count = self.replicas.len() - target.len();
        let mut awaited = target
            .iter()
            .filter(|n| added_count < removed_count || is_new(n));
        if awaited.all(|node| self.isr.contains(node)) && self.is_safe_with(target, min_isr) {
            self.isr.retain(|node| target.contains(node));
            self.replicas.clone_from(target);
            self.reassignment = None;
        }
    }

    /// Completes a reassignment early, without waiting for a target replica that is down, and returns the new state.
    /// Returns `None` if that is not allowed. It is allowed only if all replicas that are being removed are down too,
    /// because keeping such replicas adds no redundancy.
    pub(crate) fn without_down_replicas(
        &self,
        is_active: &dyn Fn(NodeId) -> bool,
        min_isr: Option<i32>,
    ) -> Option<Self> {
        let Reassignment { former, target } = self.reassignment.as_ref()?;
        let mut going = self.replicas.iter().filter(|node| !target.contains(node));
        let mut new = target.iter().filter(|node| !former.contains(node));
        let may_end = self.leader.is_some()
            && target.iter().any(|node| !is_active(*node))
            && going.all(|node| !is_active(*node))
            && new.all(|node| self.isr.contains(node))
            && self.is_safe_with(target, min_isr);
        may_end.then(|| Self {
            replicas: target.clone(),
            reassignment: None,
            ..self.clone()
        })
    }

    /// Whether enough replicas stay in sync if only `replicas` remain. The required number is min ISR, or the current
    /// size of the ISR plus the ELR if that is smaller. ELR members count, because a remaining replica could lose its
    /// disk before they return.
    pub(crate) fn is_safe_with(&self, replicas: &[NodeId], min_isr: Option<i32>) -> bool {
        let stays = |node: &&NodeId| replicas.contains(node);
        let needed = effective_min_isr(min_isr, replicas.len());
        let holders = self.isr.len() + self.elr.len();
        self.isr.iter().filter(stays).count() >= needed.min(holders)
    }
}

/// Returns the nodes that are in `nodes` but not in `others`, sorted by id.
fn without(nodes: &[NodeId], others: &[NodeId]) -> Vec<NodeId> {
    let nodes = nodes.iter().copied();
    let mut left: Vec<_> = nodes.filter(|node| !others.contains(node)).collect();
    left.sort_unstable();
    left
}
