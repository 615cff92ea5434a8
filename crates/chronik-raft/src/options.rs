//! What a [`crate::RaftNode`] is started with.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::Env;
use chronik_types::ClusterId;

use crate::transport::Transport;
use crate::types::Member;

/// Everything a node's Raft needs.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// Its world.
    pub env: Env,
    /// Where log and snapshots are; made if it is not there.
    pub dir: PathBuf,
    /// Who it is.
    pub member: Member,
    /// The cluster it belongs to, if that is known: messages of another are refused.
    pub cluster_id: Option<ClusterId>,
    /// Its timeouts.
    pub timing: RaftTiming,
    /// How it reaches others.
    pub transport: Arc<dyn Transport>,
    /// Its snapshots.
    pub snapshots: SnapshotLimits,
    /// The size of a log segment.
    pub segment_bytes: u64,
}

impl RaftOptions {
    /// The usual limits.
    #[must_use]
    pub fn new(env: Env, dir: PathBuf, member: Member, transport: Arc<dyn Transport>) -> Self {
        Self {
            env,
            dir,
            member,
            cluster_id: None,
            timing: RaftTiming::default(),
            transport,
            snapshots: SnapshotLimits::default(),
            segment_bytes: 4 * 1024 * 1024,
        }
    }
}

/// When snapshots are made, what they leave of the log, and in which pieces they travel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotLimits {
    /// How many bytes of log make a snapshot.
    pub log_bytes: u64,
    /// How long after the last one a snapshot is made anyway, if there is anything new.
    pub interval: Duration,
    /// How many entries stay behind a snapshot, for followers that are a little late.
    pub keep_entries: u64,
    /// How many bytes of a snapshot one message carries, at least 1.
    pub chunk_bytes: u64,
}

impl Default for SnapshotLimits {
    /// 20 MiB or an hour, 1,000 entries, and 1 MiB.
    fn default() -> Self {
        Self {
            log_bytes: 20 * 1024 * 1024,
            interval: Duration::from_secs(3600),
            keep_entries: 1000,
            chunk_bytes: 1024 * 1024,
        }
    }
}

/// Timeouts. Failover costs a lease, which is the longest election timeout, and a random part of the
/// election timeout; the latter only where the leader's connections do not tell that it is gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RaftTiming {
    /// How often a leader says that it is there.
    pub heartbeat: Duration,
    /// The shortest silence after which a follower asks for votes.
    pub election_min: Duration,
    /// The longest.
    pub election_max: Duration,
    /// How long a vote or an append with entries may take: it waits for a sync on the other side.
    pub append_timeout: Duration,
    /// How long a chunk of a snapshot may take; the last one waits until all of it is installed.
    pub snapshot_timeout: Duration,
    /// How long a proposal may take before it is called stalled.
    pub propose_timeout: Duration,
}

impl Default for RaftTiming {
    /// For voters in one region: 75 ms.
    fn default() -> Self {
        Self::for_round_trip(Duration::from_millis(75))
    }
}

impl RaftTiming {
    /// One heartbeat is in flight at a time, so only responses within half a lease keep that lease unbroken.
    pub(crate) fn heartbeat_timeout(&self) -> Duration {
        self.election_max / 2
    }

    /// For voters that answer each other within this time; failover takes five to fifteen times as long.
    #[must_use]
    pub fn for_round_trip(longest: Duration) -> Self {
        Self {
            heartbeat: longest,
            election_min: longest * 8 / 3,
            election_max: longest * 16 / 3,
            append_timeout: Duration::from_secs(10),
            snapshot_timeout: Duration::from_secs(10),
            propose_timeout: Duration::from_secs(30),
        }
    }
}
