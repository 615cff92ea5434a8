//! Leader election: computes a partition's leader, ISR and eligible leader replicas (ELR, KIP-966).
//!
//! ```text
//! leader: keep the current leader if it is in the ISR and active
//!         else the first active ISR member, in assignment order
//!         else, if the ISR is empty, the first active ELR member: the ISR becomes [leader]
//!         else, if the ELR is empty too, the last leader, if active: unclean
//!         else, if unclean election is enabled, the first active replica that has been in sync since it
//!         was added: unclean
//!         else, if an operator requests it, a replica that was just added and may be empty: unclean
//!         else none
//!         (a preferred election chooses the first replica, if it is in the ISR and active)
//!         Within the ISR or ELR, the order is: healthy, in maintenance, stepped aside, full disk.
//!         This order also applies to the current leader, unless it is in `keeps_leading` and not in maintenance.
//!         From level 16 on, a partition with an empty ISR waits, and its replicas' log ends decide
//!         (`log_ends/choice.rs`).
//! unclean: the ISR becomes [leader], and `unclean_epoch` is set, because committed records may be missing.
//!         It is cleared once all replicas are in sync, because none can have diverging records then.
//! ELR:    empty if the election was unclean, or if the ISR meets the min ISR of the old or the new replica list;
//!         else (old ISR ∪ old ELR) without the new ISR and without brokers that have lost data or
//!         are no longer replicas
//! ```
//! A reassignment that can complete does so before a leader is chosen (`reassignment.rs`). Upholds invariant I3: the
//! leader epoch rises whenever the leader changes, also to none, or a replica is removed. Upholds invariant I5: no
//! inactive broker leads or is in an ISR, because the caller removes it from the target ISR.

use chronik_types::NodeId;
use chronik_variants::BrokenVariant;

use crate::durability::effective_min_isr;
use crate::record::PartitionRegistration;

/// The inputs of an election, besides the partition's registration.
pub(crate) struct Election<'a> {
    /// Whether a broker may lead and be in an ISR.
    pub(crate) is_active: &'a dyn Fn(NodeId) -> bool,
    /// The topic's `min.insync.replicas`, if it is set.
    pub(crate) min_isr: Option<i32>,
    pub(crate) unclean: Unclean,
    /// The brokers with a full disk.
    pub(crate) full: Vec<NodeId>,
    /// The brokers that have stepped aside, because they have a disk fault or delay other brokers.
    pub(crate) stepped_aside: Vec<NodeId>,
    /// The brokers that have stepped aside, but whose disks are neither faulty nor full. Such a broker may lead well
    /// and yet be unable to follow, so a change of the ISR does not move its leaderships.
    pub(crate) keeps_leading: Vec<NodeId>,
    /// The brokers in maintenance mode.
    pub(crate) maintenance: Vec<NodeId>,
    /// A broker that may have lost data since it was in the ISR or ELR, and how much it may have lost.
    pub(crate) lost: Option<(NodeId, Loss)>,
    pub(crate) pick: Pick,
}

/// Which replica leads when the ISR is empty and an election is possible.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Pick {
    /// The first eligible replica.
    First,
    /// No replica leads until the log end offsets are collected, unless there is only one candidate. The nodes in
    /// `lost_voters` are not candidates, because a quorum recovery has declared their logs lost.
    AfterLogEnds { lost_voters: Vec<NodeId> },
    /// The replica that was chosen by the log end offsets.
    Chosen(NodeId),
}

/// Which replicas may be elected if none has all committed records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unclean {
    /// No replica.
    Off,
    /// The replicas that have been in sync at some time since they were added: `unclean.leader.election.enable`.
    Enabled,
    /// Any replica, for an operator's ElectLeaders request.
    ByOperator,
}

/// How much of a partition's log a broker may have lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    /// The newest records.
    Tail,
    /// The whole log.
    Everything,
}

impl Election<'_> {
    /// The registration after changing the ISR to `target_isr`. Returns `None` if nothing changes.
    pub(crate) fn change(
        &self,
        before: &PartitionRegistration,
        target_isr: &[NodeId],
    ) -> Option<PartitionRegistration> {
        let mut after = before.clone();
        after.isr = target_isr.to_vec();
        self.settle(before, after)
    }

    /// Fills in the rest of `after`, in which the caller has changed only the replicas and the ISR of `before`. Ends a
    /// finished reassignment, and sets the leader, the ELR and the epochs. Returns `None` if nothing changes.
    pub(crate) fn settle(
        &self,
        before: &PartitionRegistration,
        mut after: PartitionRegistration,
    ) -> Option<PartitionRegistration> {
        if BrokenVariant::LeaderOutsideIsr.is_active()
            && !after.isr.iter().any(|node| before.leader == Some(*node))
        {
            after.isr.clone_from(&after.replicas);
            after.isr.retain(|node| (self.is_active)(*node));
        }
        let mut is_unclean = false;
        if after.isr.is_empty() {
            let has_all_committed =
                |node: &NodeId| self.has_all_committed(before, *node) && (self.is_active)(*node);
            let mut leader = self.first(after.replicas.iter().copied(), has_all_committed);
            if leader.is_none() {
                leader = self.elect_uncleanly(before, &after);
                is_unclean = leader.is_some();
            }
            let leader = match &self.pick {
                Pick::First => leader,
                Pick::AfterLogEnds { lost_voters } => {
                    let has_log = |node: &&NodeId| {
                        !after.adding.contains(node) && !lost_voters.contains(node)
                    };
                    leader.filter(|_| after.replicas.iter().filter(has_log).count() <= 1)
                }
                Pick::Chosen(node) => leader.and(Some(*node)),
            };
            is_unclean &= leader.is_some();
            after.isr.extend(leader);
        }
        let has_left =
            |node: &NodeId| self.has_all_committed(before, *node) && !after.isr.contains(node);
        after.elr = after.replicas.iter().copied().filter(has_left).collect();
        after.complete_reassignment(self.min_isr);
        let in_order = || after.replicas.iter().copied();
        let is_in_sync = |node: &NodeId| after.isr.contains(node);
        let may_lead = |node: &NodeId| is_in_sync(node) && (self.is_active)(*node);
        let kept = before.leader.filter(|leader| {
            !BrokenVariant::GoodLeaderDisplaced.is_active()
                && may_lead(leader)
                && self.keeps_leading.contains(leader)
                && !self.maintenance.contains(leader)
        });
        after.leader =
            kept.or_else(|| self.first(before.leader.into_iter().chain(in_order()), may_lead));
        after.last_leader = match after.leader {
            Some(_) => None,
            None => {
                let last = self.last_leader(before);
                last.filter(|node| after.replicas.contains(node))
            }
        };
        let adding = |node: &NodeId| after.replicas.contains(node) && !is_in_sync(node);
        after.adding.retain(adding);
        let needed = |state: &PartitionRegistration| {
            effective_min_isr(self.min_isr, state.replication_factor())
        };
        // The leader may commit once the ISR meets the lower of the old and the new min ISR. That is because it learns
        // of its new ISR before it learns of a higher effective `min.insync.replicas`, and may commit in between.
        let may_commit = after.isr.len() >= needed(before).min(needed(&after));
        if is_unclean || may_commit {
            after.elr.clear();
        } else {
            after.elr.retain(|node| after.replicas.contains(node));
        }
        let mut earlier = before.replicas.iter();
        let has_lost_one = earlier.any(|node| !after.replicas.contains(node));
        let keeps_epoch = BrokenVariant::LeaderEpochNotRaised.is_active();
        if (after.leader != before.leader && !keeps_epoch) || has_lost_one {
            after.leader_epoch = before.leader_epoch.next();
        }
        if is_unclean {
            after.unclean_epoch = Some(after.leader_epoch);
        } else if in_order().all(|node| is_in_sync(&node)) {
            after.unclean_epoch = None;
        }
        if after == *before {
            return None;
        }
        after.partition_epoch = before.partition_epoch.next();
        Some(after)
    }

    /// The first eligible node, preferring healthy brokers outside maintenance mode.
    fn first(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        may_lead: impl Fn(&NodeId) -> bool,
    ) -> Option<NodeId> {
        let able = nodes.filter(may_lead);
        able.min_by_key(|node| self.candidate_rank(*node))
    }

    /// A sort key for candidates. The lowest is elected.
    pub(crate) fn candidate_rank(&self, node: NodeId) -> impl Ord + use<> {
        (
            self.full.contains(&node),
            self.stepped_aside.contains(&node),
            self.maintenance.contains(&node),
        )
    }

    /// Whether a replica has everything that was committed.
    fn has_all_committed(&self, state: &PartitionRegistration, node: NodeId) -> bool {
        let is_lost = self.lost.is_some_and(|(lost, _)| lost == node);
        (state.isr.contains(&node) || state.elr.contains(&node)) && !is_lost
    }

    /// The last leader, which probably has the longest log. Returns `None` if it has lost that log.
    fn last_leader(&self, state: &PartitionRegistration) -> Option<NodeId> {
        let last = state.leader.or(state.last_leader).or_else(|| {
            state
                .awaited_node()
                .filter(|_| BrokenVariant::EmptyReplicaElected.is_active())
        });
        last.filter(|node| self.lost != Some((*node, Loss::Everything)))
    }

    /// Chooses among the replicas of `after` a leader that may lack committed records.
    fn elect_uncleanly(
        &self,
        before: &PartitionRegistration,
        after: &PartitionRegistration,
    ) -> Option<NodeId> {
        let may_return = before
            .replicas
            .iter()
            .any(|node| self.has_all_committed(before, *node));
        let is_available = |node: &NodeId| after.replicas.contains(node) && (self.is_active)(*node);
        let last = self.last_leader(before).filter(is_available);
        if last.is_some() && !may_return {
            return last;
        }
        let was_in_sync = |node: &NodeId| !after.adding.contains(node);
        let active = || {
            let replicas = after.replicas.iter().copied();
            replicas.filter(|node| (self.is_active)(*node))
        };
        match self.unclean {
            Unclean::Off => None,
            Unclean::Enabled => active().find(was_in_sync),
            Unclean::ByOperator => active().find(was_in_sync).or_else(|| active().next()),
        }
    }

    /// Runs a preferred leader election. A partition without a leader gets any eligible replica. Returns `None` if
    /// nothing changes.
    pub(crate) fn prefer(&self, before: &PartitionRegistration) -> Option<PartitionRegistration> {
        if before.leader.is_none() {
            return self.change(before, &before.isr);
        }
        let preferred = before.preferred_leader();
        let may_lead = |node: NodeId| {
            let is_spared = self.full.contains(&node)
                || self.stepped_aside.contains(&node)
                || self.maintenance.contains(&node);
            before.isr.contains(&node) && (self.is_active)(node) && !is_spared
        };
        if before.leader == preferred || !preferred.is_some_and(may_lead) {
            return None;
        }
        let mut after = before.clone();
        after.leader = preferred;
        after.leader_epoch = before.leader_epoch.next();
        after.partition_epoch = before.partition_epoch.next();
        Some(after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[i32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    fn show(state: &PartitionRegistration) -> String {
        let ids = |nodes: &[NodeId]| {
            let ids: Vec<_> = nodes.iter().map(ToString::to_string).collect();
            ids.join(",")
        };
        let unclean = state
            .unclean_epoch
            .map_or_else(String::new, |epoch| format!(", {epoch} unclean"));
        format!(
            "leader {} isr [{}] elr [{}] epochs {}/{}{unclean}",
            state
                .leader
                .map_or_else(|| "none".to_owned(), |l| l.to_string()),
            ids(&state.isr),
            ids(&state.elr),
            state.leader_epoch,
            state.partition_epoch
        )
    }

    /// Runs steps of (active brokers, target ISR) on a partition with replicas 1, 2 and 3, and returns the state after
    /// each.
    fn check(min_isr: i32, unclean: Unclean, steps: &[(&[i32], &[i32])]) -> String {
        let mut state = PartitionRegistration {
            replicas: nodes(&[1, 2, 3]),
            isr: nodes(&[1, 2, 3]),
            leader: Some(NodeId::new(1)),
            ..PartitionRegistration::default()
        };
        let mut lines = vec![];
        for (active, target) in steps {
            let active = nodes(active);
            let election = Election {
                is_active: &|node| active.contains(&node),
                min_isr: Some(min_isr),
                unclean,
                full: Vec::new(),
                stepped_aside: Vec::new(),
                keeps_leading: Vec::new(),
                maintenance: Vec::new(),
                lost: None,
                pick: Pick::First,
            };
            if let Some(next) = election.change(&state, &nodes(target)) {
                state = next;
            }
            lines.push(show(&state));
        }
        lines.join("\n")
    }

    #[test]
    fn a_shrinking_isr_keeps_the_leader_and_its_epoch_until_the_leader_leaves() {
        expect_test::expect![[r#"
            leader 1 isr [1,2] elr [] epochs 0/1
            leader 2 isr [2] elr [1] epochs 1/2
            leader none isr [] elr [1,2] epochs 2/3
            leader 1 isr [1] elr [2] epochs 3/4
            leader 1 isr [1,2] elr [] epochs 3/5"#]]
        .assert_eq(&check(
            2,
            Unclean::Off,
            &[
                (&[1, 2], &[1, 2]),
                (&[2], &[2]),
                (&[], &[]),
                (&[1], &[]),
                (&[1, 2], &[1, 2]),
            ],
        ));
    }

    #[test]
    fn an_unclean_election_records_its_epoch_and_discards_the_earlier_elr() {
        let steps: &[(&[i32], &[i32])] = &[
            (&[1, 2], &[1, 2]),
            (&[1], &[1]),
            (&[], &[]),
            (&[3], &[]),
            (&[2, 3], &[2, 3]),
            (&[2], &[2]),
        ];
        expect_test::expect![[r#"
            leader 1 isr [1,2] elr [] epochs 0/1
            leader 1 isr [1] elr [2] epochs 0/2
            leader none isr [] elr [1,2] epochs 1/3
            leader 3 isr [3] elr [] epochs 2/4, 2 unclean
            leader 3 isr [2,3] elr [] epochs 2/5, 2 unclean
            leader 2 isr [2] elr [3] epochs 3/6, 2 unclean"#]]
        .assert_eq(&check(2, Unclean::Enabled, steps));
    }

    #[test]
    fn an_unclean_epoch_is_forgotten_once_all_replicas_follow_its_history() {
        let steps: &[(&[i32], &[i32])] = &[
            (&[1, 2], &[1, 2]),
            (&[3], &[]),
            (&[1, 3], &[1, 3]),
            (&[1, 2, 3], &[1, 2, 3]),
        ];
        expect_test::expect![[r#"
            leader 1 isr [1,2] elr [] epochs 0/1
            leader 3 isr [3] elr [] epochs 1/2, 1 unclean
            leader 3 isr [1,3] elr [] epochs 1/3, 1 unclean
            leader 3 isr [1,2,3] elr [] epochs 1/4"#]]
        .assert_eq(&check(2, Unclean::Enabled, steps));
    }

    #[test]
    fn a_replica_that_was_just_added_is_elected_only_at_an_operators_request() {
        let state = PartitionRegistration {
            replicas: nodes(&[1, 2, 3]),
            adding: nodes(&[2]),
            ..PartitionRegistration::default()
        };
        let elected = |active: &[i32], unclean| {
            let active = nodes(active);
            let election = Election {
                is_active: &|node| active.contains(&node),
                min_isr: None,
                unclean,
                full: Vec::new(),
                stepped_aside: Vec::new(),
                keeps_leading: Vec::new(),
                maintenance: Vec::new(),
                lost: None,
                pick: Pick::First,
            };
            let after = election.change(&state, &[])?;
            assert_eq!(
                after.adding.contains(&NodeId::new(2)),
                after.leader != Some(NodeId::new(2))
            );
            after.leader
        };
        for unclean in [Unclean::Enabled, Unclean::ByOperator] {
            assert_eq!(elected(&[2, 3], unclean), Some(NodeId::new(3)));
        }
        assert_eq!(elected(&[2], Unclean::Enabled), None);
        assert_eq!(elected(&[2], Unclean::ByOperator), Some(NodeId::new(2)));
    }

    #[test]
    fn the_elr_is_cleared_once_the_isr_meets_the_old_min_isr() {
        // Replica 3 is being added, so the effective min ISR rises from 2 to 3 once it is in sync.
        let before = PartitionRegistration {
            replicas: nodes(&[1, 2, 3]),
            isr: nodes(&[1]),
            elr: nodes(&[2]),
            adding: nodes(&[3]),
            leader: Some(NodeId::new(1)),
            ..PartitionRegistration::default()
        };
        let election = Election {
            is_active: &|_| true,
            min_isr: Some(3),
            unclean: Unclean::Off,
            full: Vec::new(),
            stepped_aside: Vec::new(),
            keeps_leading: Vec::new(),
            maintenance: Vec::new(),
            lost: None,
            pick: Pick::First,
        };
        let after = election.change(&before, &nodes(&[1, 3]));
        let after = after.expect("3 is in sync");
        assert_eq!(show(&after), "leader 1 isr [1,3] elr [] epochs 0/1");
    }

    #[test]
    fn a_replica_that_left_the_isr_earlier_is_not_elected_unless_unclean_election_is_on() {
        let steps: &[(&[i32], &[i32])] = &[(&[1], &[1]), (&[], &[]), (&[3], &[])];
        expect_test::expect![[r#"
            leader 1 isr [1] elr [] epochs 0/1
            leader none isr [] elr [1] epochs 1/2
            leader none isr [] elr [1] epochs 1/2"#]]
        .assert_eq(&check(1, Unclean::Off, steps));
        expect_test::expect![[r#"
            leader 1 isr [1] elr [] epochs 0/1
            leader none isr [] elr [1] epochs 1/2
            leader 3 isr [3] elr [] epochs 2/3, 2 unclean"#]]
        .assert_eq(&check(1, Unclean::Enabled, steps));
    }
}
