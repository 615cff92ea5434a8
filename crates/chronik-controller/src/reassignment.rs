//! How a partition gets other replicas.
//!
//! ```text
//! [1,2] ──to [2,3]──► [2,3,1], where 1 and 2 are in sync ──3 is, too──► [2,3]
//!                              └──cancelled──► [1,2]
//! ```
//! Who is to go stays, and in the ISR, until all who came are in sync; where more go than come, until all
//! who stay are. And nobody goes while writes need him: as long as fewer than min ISR would be left in sync.
//! Keeps I1: what was committed is on as many replicas in sync afterwards as a write needs, or on all that
//! had it.
//! Absent: who may ask for it (`controller/reassignments.rs`), and who leads then (`election.rs`).

use chronik_types::NodeId;

use crate::durability::effective_min_isr;
use crate::record::{PartitionRegistration, Reassignment};

impl PartitionRegistration {
    /// How many replicas it has, without those that it is only getting: what min ISR rests on, so that
    /// an addition never stops writes.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        match &self.reassignment {
            Some(reassignment) => reassignment.former.len(),
            None => self.copies(),
        }
    }

    /// How many replicas have been in sync since they were added. The others may hold nothing.
    pub(crate) fn copies(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding.len())
    }

    /// The replicas that it is getting and those that it is losing, each by number.
    #[must_use]
    pub fn changing_replicas(&self) -> [Vec<NodeId>; 2] {
        match &self.reassignment {
            Some(Reassignment { former, target }) => {
                [without(target, former), without(&self.replicas, target)]
            }
            None => [self.adding.clone(), Vec::new()],
        }
    }

    /// The replicas that it has once they do not change any more.
    #[must_use]
    pub fn target_replicas(&self) -> &[NodeId] {
        match &self.reassignment {
            Some(reassignment) => &reassignment.target,
            None => &self.replicas,
        }
    }

    /// The replicas that it had before they began to change.
    #[must_use]
    pub fn former_replicas(&self) -> Vec<NodeId> {
        let had = |node: &NodeId| !self.adding.contains(node);
        match &self.reassignment {
            Some(reassignment) => reassignment.former.clone(),
            None => self.replicas.iter().copied().filter(had).collect(),
        }
    }

    /// The state in which it begins to get the replicas `target`; [`Self::complete_reassignment`] says
    /// when it is done, which may be at once.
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

    /// The state with the replicas from before they began to change, in which nobody is in sync if none
    /// of these is; `None` if they do not change.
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

    /// Takes away who is to go, if that may be by now. `min_isr` is the topic's, where it is set, and the
    /// ELR is whoever had everything until now and is not in sync any more.
    pub(crate) fn complete_reassignment(&mut self, min_isr: Option<i32>) {
        let Some(Reassignment { former, target }) = &self.reassignment else {
            return;
        };
        let is_new = |node: &&NodeId| !former.contains(node);
        let coming = target.iter().filter(is_new).count();
        // Those of an earlier change that is given up go, too.
        let going = self.replicas.len() - target.len();
        let mut awaited = target.iter().filter(|n| coming < going || is_new(n));
        if awaited.all(|node| self.isr.contains(node)) && self.is_safe_with(target, min_isr) {
            self.isr.retain(|node| target.contains(node));
            self.replicas.clone_from(target);
            self.reassignment = None;
        }
    }

    /// The state after a reassignment that would wait for a replica that stays and is down, if all
    /// replicas that go are down too: keeping them adds no copy of any record.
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

    /// Whether enough replicas stay in sync where only `replicas` are left: as many as a write needs then,
    /// or as many as have everything now. Of these some may be away: who stays could lose his disk before
    /// they return.
    pub(crate) fn is_safe_with(&self, replicas: &[NodeId], min_isr: Option<i32>) -> bool {
        let stays = |node: &&NodeId| replicas.contains(node);
        let needed = effective_min_isr(min_isr, replicas.len());
        let holders = self.isr.len() + self.elr.len();
        self.isr.iter().filter(stays).count() >= needed.min(holders)
    }
}

/// Who is in the first list only, by number.
fn without(nodes: &[NodeId], others: &[NodeId]) -> Vec<NodeId> {
    let nodes = nodes.iter().copied();
    let mut left: Vec<_> = nodes.filter(|node| !others.contains(node)).collect();
    left.sort_unstable();
    left
}
