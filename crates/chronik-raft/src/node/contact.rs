//! The time of the last contact with the leader, and when each member was last caught up.
//!
//! Under load, a member may never reach the leader's current log end. So for each member, the watcher task remembers
//! the log end at one earlier time. Once the member reaches that log end, it counts as caught up at that time. A member
//! that keeps up under load thus always counts as recently caught up, unlike a member that has stopped. Out of scope:
//! timers; callers pass the time.

use std::collections::BTreeMap;

use chronik_types::{CollectBTree, Instant};

use crate::types::Member;

/// The contact times that the watcher records and [`super::RaftNode::metrics`] reads.
#[derive(Debug, Default)]
pub(super) struct Contact {
    /// The last message from a leader or, on the leader, the last response of a quorum.
    leader: Option<Instant>,
    /// The last other node that sent a message as the leader, and when.
    other: Option<(Member, Instant)>,
    /// Empty unless this node is the leader.
    members: BTreeMap<Member, CatchUpState>,
}

/// The leader's record of when a member was caught up.
#[derive(Clone, Copy, Debug)]
struct CatchUpState {
    caught_up: Option<Instant>,
    /// A time, and the leader's log end at that time. A member that reaches this log end counts as caught up at that
    /// time.
    goal: (Instant, Option<u64>),
}

/// A member's progress, as openraft reports it.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberSample {
    /// The last entry that the member is known to have.
    pub(super) matched: Option<u64>,
    /// When the leader sent the last request that the member responded to.
    pub(super) heard: Option<Instant>,
}

impl Contact {
    /// Records a message that another node sent as the leader.
    pub(super) fn heard_leader(&mut self, leader: Member, at: Instant) {
        self.other = Some((leader, at));
        self.leader = self.leader.max(Some(at));
    }

    /// Records that a quorum has responded to this node as its leader.
    pub(super) fn heard_quorum(&mut self, at: Instant) {
        self.leader = self.leader.max(Some(at));
    }

    pub(super) const fn other_leader(&self) -> Option<(Member, Instant)> {
        self.other
    }

    pub(super) const fn leader(&self) -> Option<Instant> {
        self.leader
    }

    /// Updates the members on the leader, and forgets those not listed. `last` is the leader's last entry.
    pub(super) fn update(
        &mut self,
        now: Instant,
        last: Option<u64>,
        members: impl Iterator<Item = (Member, MemberSample)>,
    ) {
        let before = std::mem::take(&mut self.members);
        self.members = members
            .map(|(member, sample)| {
                let track = before.get(&member).copied().unwrap_or(CatchUpState {
                    caught_up: None,
                    goal: (now, last),
                });
                (member, track.after(now, last, sample))
            })
            .collect_btree();
    }

    pub(super) fn lost_leadership(&mut self) {
        self.members.clear();
    }

    pub(super) fn caught_up(&self, member: &Member) -> Option<Instant> {
        self.members.get(member)?.caught_up
    }
}

impl CatchUpState {
    fn after(self, now: Instant, last: Option<u64>, sample: MemberSample) -> Self {
        let reached = |end: Option<u64>| sample.matched.is_some() && sample.matched >= end;
        let seen = if reached(last) {
            // The member had the whole log at its last response.
            sample.heard
        } else if reached(self.goal.1) {
            // The caught-up time is never later than the member's last response.
            sample.heard.min(Some(self.goal.0))
        } else {
            None
        };
        Self {
            caught_up: self.caught_up.max(seen),
            goal: if reached(self.goal.1) {
                (now, last)
            } else {
                self.goal
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Instant {
        Instant::from_nanos(second * 1_000_000_000)
    }

    /// Each sample has the time, the leader's last entry, the member's last entry, and the time of the member's last
    /// response.
    fn caught_up(samples: &[(u64, u64, Option<u64>, u64)]) -> Option<Instant> {
        let mut contact = Contact::default();
        let member = Member::from(2);
        for (now, last, matched, heard) in samples {
            let sample = MemberSample {
                matched: *matched,
                heard: Some(at(*heard)),
            };
            contact.update(at(*now), Some(*last), [(member, sample)].into_iter());
        }
        contact.caught_up(&member)
    }

    #[test]
    fn a_member_with_the_whole_log_is_caught_up_as_long_as_it_responds() {
        assert_eq!(caught_up(&[(1, 5, Some(5), 1)]), Some(at(1)));
        assert_eq!(
            caught_up(&[(1, 5, Some(5), 1), (9, 5, Some(5), 2)]),
            Some(at(2)),
            "the member last responded at second 2"
        );
    }

    #[test]
    fn a_member_that_keeps_up_with_much_writing_was_caught_up_a_moment_ago() {
        let samples = [
            (1, 10, Some(5), 1),
            (2, 20, Some(10), 2),
            (3, 30, Some(20), 3),
            (4, 40, Some(30), 4),
        ];
        assert_eq!(caught_up(&samples), Some(at(3)));
    }

    #[test]
    fn a_member_that_stays_behind_was_caught_up_long_ago_or_never() {
        assert_eq!(caught_up(&[(1, 5, None, 1), (2, 6, None, 2)]), None);
        let samples = [
            (1, 5, Some(5), 1),
            (2, 10, Some(6), 2),
            (50, 99, Some(7), 50),
        ];
        assert_eq!(caught_up(&samples), Some(at(1)));
    }

    #[test]
    fn losing_the_leadership_clears_member_progress_but_keeps_the_contact_times() {
        let mut contact = Contact::default();
        let sample = MemberSample {
            matched: Some(1),
            heard: Some(at(1)),
        };
        contact.update(at(1), Some(1), [(Member::from(2), sample)].into_iter());
        contact.heard_leader(Member::from(2), at(2));
        contact.heard_quorum(at(4));
        contact.heard_quorum(at(3));
        contact.lost_leadership();
        assert_eq!(contact.caught_up(&Member::from(2)), None);
        assert_eq!(contact.leader(), Some(at(4)));
        assert_eq!(contact.other_leader(), Some((Member::from(2), at(2))));
    }
}
