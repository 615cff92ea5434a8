//! Helpers for the tests of this crate: an environment on a simulated disk.

use std::path::PathBuf;

use chronik_io::fs::SimDisk;
use chronik_io::{Clock, Env, Exit, Rng};
use chronik_types::Timestamp;
use openraft::impls::leader_id_std::LeaderId;
use openraft::vote::{RaftLeaderId as _, RaftVote as _};

use crate::types::{Member, Vote};

pub(crate) fn env(disk: &SimDisk, exit: Exit) -> Env {
    Env {
        disk: disk.incarnation(),
        clock: Clock::simulated(Timestamp::from_millis(1_000_000)),
        rng: Rng::seeded(7),
        exit,
        waits: chronik_io::Waits::default(),
    }
}

/// An exit that fails the test.
pub(crate) fn no_exit() -> Exit {
    Exit::with(|code, reason| panic!("the node ended itself: {code:?}: {reason}"))
}

pub(crate) fn dir() -> PathBuf {
    PathBuf::from("/data/raft")
}

pub(crate) fn disk() -> SimDisk {
    SimDisk::new()
}

/// Returns a committed vote for member 2 as the leader of `term`.
pub(crate) fn vote(term: u64) -> Vote {
    Vote::from_leader_id(LeaderId::new(term, Member::from(2)), true)
}
