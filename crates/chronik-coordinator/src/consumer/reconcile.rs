//! Reconciliation: one step of a member towards its target assignment.
//!
//! ```text
//!                 it must give up partitions (its epoch stays)
//! reconciled ───────────────────────────────────────────────► revoking
//!     ▲  │ its target has partitions that others hold            │ it reports that it has none of them
//!     │  ▼ (its epoch advances)                                  ▼
//!   waiting ◄──────────────────────────────────────── a step from the newest target
//! ```
//!
//! Upholds invariant I10: a member gets only partitions that no other member holds. Partitions that stay with
//! their member are never revoked.

use chronik_protocol::Str;
use chronik_types::{CollectBTree, TopicId};
use chronik_variants::BrokenVariant;

use super::member::{Current, Held};
use super::state::State;
use crate::assignor::{Partitions, of_topic};
use crate::cluster::ClusterMetadata;

/// The partitions that a member reports as its own.
pub(super) type Owned = [(TopicId, Vec<i32>)];

impl State {
    /// Returns the member's next assignment, if it changes. If `owned` is `None`, the member is assumed to still own
    /// what it had.
    pub(super) fn reconcile(
        &self,
        cluster: &dyn ClusterMetadata,
        id: &Str,
        owned: Option<&Owned>,
    ) -> Option<Current> {
        let current = self.current(id);
        let epoch = self.assignment_epoch();
        let is_done = current.is_reconciled(epoch) && !self.is_target_stale();
        if is_done || owns_any(owned, &current.revoking) {
            return None;
        }
        let target = self.subscribed_target(cluster, id);
        let mut assigned = Held::new();
        let mut revoking = Held::new();
        for (partition, since) in &current.assigned {
            if target.contains(partition) {
                assigned.insert(*partition, *since)
            } else {
                revoking.insert(*partition, *since)
            };
        }
        if owns_any(owned, &revoking) {
            return Some(current.begin_revoking(assigned, revoking));
        }
        for partition in &target {
            if !self.is_held_by_other(current, partition)
                || BrokenVariant::AssignedBeforeRevoked.is_active()
            {
                assigned.entry(*partition).or_insert(epoch);
            }
        }
        let is_waiting =
            assigned.len() < target.len() && !BrokenVariant::WaitingMemberForgotten.is_active();
        current.advance(epoch, is_waiting, assigned)
    }

    /// The next assignment of a member of a share group, if it changes.
    pub(super) fn adopt_target(&self, cluster: &dyn ClusterMetadata, id: &Str) -> Option<Current> {
        let current = self.current(id);
        let epoch = self.assignment_epoch();
        if current.epoch == epoch && !self.is_target_stale() {
            return None;
        }
        let target = self.subscribed_target(cluster, id).into_iter();
        let assigned = target.map(|partition| (partition, 0)).collect_btree();
        current.advance(epoch, false, assigned)
    }

    /// The member's target without topics that it no longer subscribes to (KAFKA-19431).
    fn subscribed_target(&self, cluster: &dyn ClusterMetadata, id: &Str) -> Partitions {
        let target = self.target(id);
        let Some(member) = self.members.get(id).filter(|_| self.is_target_stale()) else {
            return target.clone();
        };
        let is_subscribed = |name: &str| {
            let mut lists = [&member.topics[..], self.matches_of(member)].into_iter();
            lists.any(|list| {
                list.binary_search_by(|topic| topic.as_str().cmp(name))
                    .is_ok()
            })
        };
        let target = target.iter().copied();
        let kept = target.filter(|partition| {
            cluster
                .topic_name(partition.topic)
                .is_some_and(is_subscribed)
        });
        kept.collect_btree()
    }

    /// Whether a member waits for partitions, and all of them are free now.
    pub(super) fn can_stop_waiting(&self, id: &Str) -> bool {
        let current = self.current(id);
        let mut target = self.target(id).iter();
        current.is_waiting && !target.any(|partition| self.is_held_by_other(current, partition))
    }
}

fn owns_any(owned: Option<&Owned>, held: &Held) -> bool {
    let is_held = |(topic, indexes): &(TopicId, Vec<i32>)| {
        of_topic(*topic, indexes).any(|partition| held.contains_key(&partition))
    };
    !held.is_empty() && owned.is_none_or(|owned| owned.iter().any(is_held))
}
