//! Chooses the voter that takes over from this controller. The same choice is used for every kind of handover.
//!
//! The successor must respond to this node and must be able to reach a majority. Otherwise it would lose the election.
//! The healthiest such voter is chosen. Out of scope: when to hand over, and the health assessment (`health`).

use std::cmp::Reverse;
use std::sync::Arc;

use chronik_controller::MetadataImage;
use chronik_raft::{Member, MemberProgress, QuorumState, RaftNode};
use chronik_replication::health::Assessment;
use chronik_types::NodeId;
use tokio::sync::watch;

use super::quorum::LEADER_CONTACT_TIMEOUT;

/// A problem that makes a node a worse controller, in ascending order of severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum HealthPenalty {
    None,
    /// The node cannot reach another running node. As the controller, it would wrongly fence that node.
    FailedLink,
    SlowDisk,
    Aside,
    FailedDisk,
}

/// Chooses a successor for this controller. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Successors {
    raft: RaftNode,
    assessment: watch::Receiver<Assessment>,
}

impl Successors {
    pub(crate) const fn new(raft: RaftNode, assessment: watch::Receiver<Assessment>) -> Self {
        Self { raft, assessment }
    }

    /// The best of the eligible voters; `None` unless this node leads.
    pub(crate) fn best(&self, is_eligible: impl Fn(&MemberProgress) -> bool) -> Option<Member> {
        let image = Arc::clone(&self.raft.image().borrow());
        let previous = self.raft.last_other_leader().map(|(member, _)| member);
        let quorum = self.raft.metrics();
        choose(
            &quorum,
            &image,
            &self.assessment.borrow(),
            previous,
            is_eligible,
        )
    }

    /// Returns the best voter that is healthier than this controller. Voters in maintenance are skipped, because they
    /// would hand the controller role back.
    ///
    /// There is also none in these cases:
    /// - The other responding voters do not form a majority, so the successor's commits would still wait for this node.
    ///   This check is skipped if this node cannot reach a fenced node that is still running.
    /// - Every such voter fails to connect with an active node, which this node still reaches on its open connections.
    ///   This check is skipped if this node is aside for links that a controller needs.
    pub(crate) fn healthier(&self) -> Option<Member> {
        let me = self.raft.member();
        let assessment = self.assessment.borrow().clone();
        let mut voters = self.raft.metrics().members;
        voters.retain(|member| member.voter);
        let others = voters
            .iter()
            .filter(|voter| voter.member != me && responds(voter));
        let has_failed_link = assessment.partly_reachable.contains(&me.node_id);
        if others.count() * 2 <= voters.len() && !has_failed_link {
            return None;
        }
        let must_hand_over = assessment.lacks_controller_links(me.node_id);
        let image = Arc::clone(&self.raft.image().borrow());
        let best = self.best(|voter| {
            let node = voter.member.node_id;
            !image.node_intent(node).maintenance
                && (must_hand_over || !assessment.cannot_connect.contains(&node))
        })?;
        let is_healthier =
            health_penalty(&assessment, best.node_id) < health_penalty(&assessment, me.node_id);
        is_healthier.then_some(best)
    }
}

fn responds(voter: &MemberProgress) -> bool {
    voter
        .heard_ago
        .is_some_and(|ago| ago < LEADER_CONTACT_TIMEOUT)
}

fn health_penalty(assessment: &Assessment, node: NodeId) -> HealthPenalty {
    let aside = assessment.aside.get(&node).copied().unwrap_or_default();
    match assessment
        .disk_faults
        .get(&node)
        .copied()
        .or(aside.disk_fault)
    {
        Some(fault) if !fault.is_slowness() => HealthPenalty::FailedDisk,
        _ if aside.cause.is_some() => HealthPenalty::Aside,
        Some(_) => HealthPenalty::SlowDisk,
        None if assessment.partly_reachable.contains(&node) => HealthPenalty::FailedLink,
        None => HealthPenalty::None,
    }
}

/// Chooses the best eligible voter. `previous` is the previous controller. That voter ranks lower, because it may have
/// handed over because of a problem that the health assessment does not show yet.
fn choose(
    quorum: &QuorumState,
    image: &MetadataImage,
    assessment: &Assessment,
    previous: Option<Member>,
    is_eligible: impl Fn(&MemberProgress) -> bool,
) -> Option<Member> {
    let me = quorum
        .leadership
        .leader
        .filter(|_| quorum.leadership.is_local)?;
    let voters = || quorum.members.iter().filter(|member| member.voter);
    let reaches_majority = |node: NodeId| {
        let works = |link| !assessment.failed_links.contains_key(&link);
        let others = voters().map(|voter| voter.member.node_id);
        let reached = others.filter(|other| works((node, *other)) && works((*other, node)));
        reached.count() * 2 > voters().count()
    };
    let candidates = voters().filter(|voter| {
        voter.member != me
            && responds(voter)
            && image
                .broker(voter.member.node_id)
                .is_none_or(|broker| !broker.shutting_down)
            && reaches_majority(voter.member.node_id)
            && is_eligible(voter)
    });
    let best = candidates.min_by_key(|voter| {
        let node = voter.member.node_id;
        let failed_links = assessment.failed_links.keys();
        (
            health_penalty(assessment, node),
            assessment.cannot_connect.contains(&node),
            !image
                .broker(node)
                .is_some_and(|broker| broker.is_active() && broker.is_healthy()),
            image.node_intent(node).maintenance,
            failed_links
                .filter(|(from, to)| [*from, *to].contains(&node))
                .count(),
            Some(voter.member) == previous,
            Reverse(voter.matched),
        )
    });
    best.map(|voter| voter.member)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chronik_types::{DiskFault, LinkFailure};

    use super::super::membership::tests::{member, quorum};
    use super::*;

    /// Returns the successor of node 1, which is the leader. Node 2 has a longer log than node 3.
    fn successor(assessment: &Assessment) -> Option<i32> {
        let mut state = quorum(&[(1, 1, true, 1_000), (2, 2, true, 1_000), (3, 3, true, 999)]);
        state.leadership.leader = Some(member(1, 1));
        state.leadership.is_local = true;
        for voter in &mut state.members {
            voter.heard_ago = Some(Duration::ZERO);
        }
        choose(&state, &MetadataImage::default(), assessment, None, |_| {
            true
        })
        .map(|member| member.node_id.get())
    }

    #[test]
    fn the_successor_is_the_healthiest_voter_that_a_majority_reaches() {
        let [one, two, three] = [1, 2, 3].map(NodeId::new);
        let mut assessment = Assessment::default();
        assert_eq!(successor(&assessment), Some(2));
        assessment.cannot_connect.insert(two);
        assert_eq!(successor(&assessment), Some(3));
        assessment.cannot_connect.clear();
        assessment.failed_links = [((two, one), LinkFailure::Silent)].into();
        assert_eq!(successor(&assessment), Some(3));
        assessment.failed_links.clear();
        assessment.disk_faults.insert(two, DiskFault::SlowSyncs);
        assert_eq!(successor(&assessment), Some(3));
        assessment.failed_links = [
            ((one, three), LinkFailure::Silent),
            ((two, three), LinkFailure::Silent),
        ]
        .into();
        assert_eq!(successor(&assessment), Some(2));
        assessment
            .failed_links
            .insert((one, two), LinkFailure::Silent);
        assert_eq!(successor(&assessment), None);
    }
}
