//! Changes the quorum's members, and starts an early election after the leader's connection has closed.
//!
//! A change of voters has two steps (joint consensus). A new leader checks [`super::QuorumState::unfinished`], and
//! completes a change that its predecessor began.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use openraft::ChangeMembers;

use super::RaftNode;
use crate::types::{Address, Member};

/// Extra time to wait after the leader's lease, so that the lease has expired on every node.
const LEASE_MARGIN: Duration = Duration::from_millis(10);

/// A membership change has failed, possibly after some of its steps.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MembershipError(String);

impl MembershipError {
    pub(super) fn new(why: impl fmt::Display) -> Self {
        Self(why.to_string())
    }
}

impl fmt::Display for MembershipError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for MembershipError {}

impl RaftNode {
    /// Adds a member that replicates the log and does not vote. An existing member is left unchanged.
    pub fn add_learner(
        &self,
        member: Member,
        address: Address,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            if self.metrics().members.iter().any(|m| m.member == member) {
                return Ok(());
            }
            // Enable openraft's timer, so that the new learner gets heartbeats. The timer is off while this node is the
            // only member.
            self.inner.raft.runtime_config().tick(true);
            let added = self.inner.raft.add_learner(member, address, false);
            refused(self.seeded(added).await)
        })
    }

    /// Makes these members the voters. Any other voter becomes a learner if `retain` is set, and otherwise leaves the
    /// quorum.
    pub fn change_voters(
        &self,
        voters: BTreeSet<Member>,
        retain: bool,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let changed = self.inner.raft.change_membership(voters, retain);
            refused(self.seeded(changed).await)
        })
    }

    /// Removes a learner from the quorum.
    pub fn remove_learner(&self, member: Member) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let change = ChangeMembers::RemoveNodes(BTreeSet::from([member]));
            let changed = self.inner.raft.change_membership(change, false);
            refused(self.seeded(changed).await)
        })
    }

    /// Handles the closing of the leader's heartbeat connection. If the leadership is unchanged when the leader's lease
    /// expires, this voter starts a pre-vote without waiting for the election timeout. A pre-vote does not disturb a
    /// live leader.
    pub fn leader_lost(&self, leader: Member) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let before = *self.inner.leadership.borrow();
            let members = self.metrics().members;
            let other_voters = members.iter().filter(|m| m.voter && m.member != leader);
            let rank = other_voters
                .map(|m| m.member)
                .take_while(|m| *m < self.member());
            let rank = u32::try_from(rank.count()).unwrap_or(u32::MAX);
            let is_voter = members.iter().any(|m| m.voter && m.member == self.member());
            if before.leader != Some(leader) || !is_voter {
                return;
            }
            let lease = self.inner.timing.election_max + LEASE_MARGIN;
            // The voters start their elections this far apart, so that the vote does not split.
            let stagger = self.inner.timing.election_min / 2;
            let clock = &self.inner.env.clock;
            clock
                .sleep_until(clock.now() + lease + stagger * rank)
                .await;
            if *self.inner.leadership.borrow() == before {
                // An error means that openraft's core has stopped. It is ignored here, because the watcher task handles
                // that.
                let _ = self.seeded(self.inner.raft.trigger().elect(true)).await;
            }
        })
    }
}

fn refused<T, E: fmt::Display>(result: Result<T, E>) -> Result<(), MembershipError> {
    match result {
        Ok(_) => Ok(()),
        Err(error) => Err(MembershipError(error.to_string())),
    }
}
