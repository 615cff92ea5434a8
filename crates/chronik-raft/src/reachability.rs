//! Decides to which members a leader without a majority still sends heartbeats and entries.

use std::collections::BTreeMap;

use crate::types::Member;

/// How a voter has responded to the last probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Response {
    Missing,
    /// The voter responded, but after the heartbeat timeout.
    Late,
    Prompt,
}

/// The probe results of the other voters, for a leader whose heartbeats get no response from a majority.
#[derive(Debug)]
pub(crate) struct Reachability(pub(crate) BTreeMap<Member, Response>);

impl Reachability {
    /// Whether the leader pauses its messages to `member`, so that the member starts an election. The leader pauses
    /// them if fewer than a majority of the voters respond promptly to probes, unless the member is down.
    ///
    /// If a majority does respond, late heartbeats are caused by a slow disk. A new election would not help, because
    /// the same disk would delay it.
    pub(crate) fn pauses(&self, member: Member) -> bool {
        let prompt = self
            .0
            .values()
            .filter(|response| **response == Response::Prompt);
        let has_majority = (prompt.count() + 1) * 2 > self.0.len() + 1;
        !has_majority && self.0.get(&member) != Some(&Response::Missing)
    }
}

#[cfg(test)]
mod tests {
    use super::Response::{Late, Missing, Prompt};
    use super::*;

    /// The voters are numbered from 2, and member 9 is a learner.
    fn paused(responses: &[Response]) -> Vec<u64> {
        let voters = Reachability(
            (2..)
                .map(Member::from)
                .zip(responses.iter().copied())
                .collect(),
        );
        let members = (2..).take(responses.len()).chain([9]);
        members
            .filter(|id| voters.pauses(Member::from(*id)))
            .collect()
    }

    #[test]
    fn without_a_prompt_majority_only_voters_that_are_down_get_heartbeats() {
        assert_eq!(paused(&[Prompt, Missing]), [0; 0]);
        assert_eq!(paused(&[Missing, Missing]), [9]);
        assert_eq!(paused(&[Late, Late]), [2, 3, 9]);
        assert_eq!(paused(&[Prompt, Missing, Missing, Missing]), [2, 9]);
    }
}
