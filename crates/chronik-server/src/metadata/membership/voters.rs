//! Chooses the next membership change that brings the current voters closer to the voters that operators have
//! requested.
//!
//! One node is added or removed at a time, and additions come first. A change is made only if a majority of the
//! resulting voters is responding. The leader hands over its leadership in two cases: before it is removed from the
//! voters, and when it is in maintenance.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_controller::NodeIntent;
use chronik_raft::{Member, MemberProgress, QuorumState};
use chronik_types::{CollectBTree, NodeId};

use super::{BEHIND_MAX, Change};

/// A member that has been silent for longer than this does not count towards a majority.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Chooses the next leader among the voters for which the given predicate is true.
type ChooseSuccessor<'a> = &'a dyn Fn(&dyn Fn(&MemberProgress) -> bool) -> Option<Member>;

/// Returns the next change of the voters or of the leader, if one is needed. `is_serving` returns whether an active
/// broker is registered with the member's node id and data directory.
pub(super) fn next_change(
    quorum: &QuorumState,
    intent: &dyn Fn(NodeId) -> NodeIntent,
    is_serving: &dyn Fn(&Member) -> bool,
    choose_successor: ChooseSuccessor<'_>,
) -> Option<Change> {
    let leader = quorum.leadership.leader?;
    let last = quorum.last_log.map_or(0, |index| index.get());
    let is_current = |m: &&MemberProgress| {
        m.heard_ago.is_some_and(|ago| ago <= SILENCE_MAX)
            && m.matched
                .is_some_and(|index| index.get() + BEHIND_MAX >= last)
    };
    let members = || quorum.members.iter();
    let voters: BTreeSet<_> = members()
        .filter(|m| m.voter)
        .map(|m| m.member)
        .collect_btree();
    let if_safe = |voters: BTreeSet<Member>| {
        let current = members()
            .filter(|m| voters.contains(&m.member))
            .filter(is_current);
        (current.count() * 2 > voters.len()).then_some(Change::Voters(voters))
    };
    let vote = |member: &Member| intent(member.node_id).vote;
    // If a voter's node returns with a new data directory, the node is not added here as a further voter. The new
    // directory takes over the vote of the old directory instead.
    let is_new = |member: &Member| voters.iter().all(|voter| voter.node_id != member.node_id);
    let mut to_add = members()
        .filter(|m| vote(&m.member) == Some(true) && is_new(&m.member) && is_serving(&m.member))
        .peekable();
    let to_remove = || voters.iter().filter(|voter| vote(voter) == Some(false));
    let leader_leaves = vote(&leader) == Some(false);
    let should_hand_over = leader_leaves || intent(leader.node_id).maintenance;
    let is_pending = to_add.peek().is_some() || to_remove().next().is_some() || should_hand_over;

    let added = to_add
        .filter(is_current)
        .find_map(|new| if_safe(voters.iter().copied().chain([new.member]).collect_btree()));
    let removed = || {
        let mut others = to_remove().filter(|voter| **voter != leader);
        others.find_map(|old| if_safe(voters.iter().copied().filter(|v| v != old).collect_btree()))
    };
    let handed_over = || {
        let is_eligible = |m: &MemberProgress| {
            let maintenance_allows = leader_leaves || !intent(m.member.node_id).maintenance;
            let stays = vote(&m.member) != Some(false);
            should_hand_over
                && is_current(&m)
                && stays
                && maintenance_allows
                && is_serving(&m.member)
        };
        choose_successor(&is_eligible).map(Change::HandOver)
    };
    let waiting = is_pending.then_some(Change::NotYet);
    added.or_else(removed).or_else(handed_over).or(waiting)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{member, quorum};
    use super::*;

    /// Returns the next change for a quorum in which node 1 is the leader and node `maintenance` is in maintenance.
    /// Each member is a tuple of its node id, whether it is a voter, whether it responds, and whether an operator has
    /// requested it as a voter.
    fn change(members: &[(i32, bool, bool, Option<bool>)], maintenance: i32) -> Option<Change> {
        let rows: Vec<_> = members
            .iter()
            .map(|m| (m.0, m.0 as u8, m.1, 1_000))
            .collect();
        let mut state = quorum(&rows);
        state.leadership.leader = Some(member(1, 1));
        for (progress, row) in state.members.iter_mut().zip(members) {
            progress.heard_ago = row.2.then_some(Duration::ZERO);
        }
        let intent = |node: NodeId| NodeIntent {
            vote: members.iter().find(|m| m.0 == node.get()).unwrap().3,
            maintenance: node.get() == maintenance,
            ..NodeIntent::default()
        };
        next_change(&state, &intent, &|_| true, &|is_eligible| {
            let mut others = state.members[1..].iter().filter(|m| m.voter);
            others.find(|m| is_eligible(m)).map(|m| m.member)
        })
    }

    fn voters(ids: &[i32]) -> Option<Change> {
        Some(Change::Voters(
            ids.iter().map(|id| member(*id, *id as u8)).collect(),
        ))
    }

    #[test]
    fn voters_change_one_at_a_time_and_only_towards_a_responding_majority() {
        let leader = (1, true, true, None);
        let yes = Some(true);
        let no = Some(false);
        assert_eq!(change(&[leader, (2, false, true, None)], 0), None);
        let two_wanted = [leader, (2, false, false, yes), (3, false, true, yes)];
        assert_eq!(change(&two_wanted, 0), voters(&[1, 3]));
        assert_eq!(change(&two_wanted[..2], 0), Some(Change::NotYet));
        let dead_stays = [leader, (2, true, true, no), (3, true, false, None)];
        assert_eq!(change(&dead_stays, 0), Some(Change::NotYet));
        let dead_goes = [leader, (2, true, true, no), (3, true, false, no)];
        assert_eq!(change(&dead_goes, 0), voters(&[1, 2]));
    }

    #[test]
    fn the_leader_hands_over_before_it_loses_its_vote_and_in_maintenance() {
        let others = [(2, true, false, None), (3, true, true, None)];
        let to_three = Some(Change::HandOver(member(3, 3)));
        let with = |vote| [(1, true, true, vote), others[0], others[1]];
        assert_eq!(change(&with(Some(false)), 3), to_three);
        assert_eq!(change(&with(None), 1), to_three);
        assert_eq!(change(&with(None), 3), None);
    }
}
