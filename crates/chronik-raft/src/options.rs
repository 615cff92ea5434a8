//! The options with which a [`crate::RaftNode`] is started.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::Env;
use chronik_types::ClusterId;

use crate::transport::Transport;
use crate::types::Member;

/// The configuration and dependencies of a Raft node.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// The node's disk, clock, randomness and exit handler.
    pub env: Env,
    /// The directory of the log and the snapshots, which is created if it does not exist.
    pub dir: PathBuf,
    /// This node's identity in the quorum.
    pub member: Member,
    /// The node's cluster, if it is known. Messages from other clusters are rejected.
    pub cluster_id: Option<ClusterId>,
    /// The heartbeat interval and the timeouts.
    pub timing: RaftTiming,
    /// The transport to the other members.
    pub transport: Arc<dyn Transport>,
    /// The limits for snapshots.
    pub snapshots: SnapshotLimits,
    /// The size of a log segment.
    pub segment_bytes: u64,
}

impl RaftOptions {
    /// Returns options with the default limits.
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

/// When snapshots are taken, how many log entries are kept after them, and the size of their chunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotLimits {
    /// The bytes of new log entries that trigger a snapshot.
    pub log_bytes: u64,
    /// The time after which a snapshot is taken regardless of size, if there are new entries.
    pub interval: Duration,
    /// The number of entries that are kept although a snapshot covers them, for followers that lag slightly.
    pub keep_entries: u64,
    /// How many bytes of a snapshot one message carries, at least 1.
    pub chunk_bytes: u64,
}

impl Default for SnapshotLimits {
    /// Takes a snapshot after 20 MiB or an hour, keeps 1,000 entries, and sends chunks of 1 MiB.
    fn default() -> Self {
        Self {
            log_bytes: 20 * 1024 * 1024,
            interval: Duration::from_secs(3600),
            keep_entries: 1000,
            chunk_bytes: 1024 * 1024,
        }
    }
}

/// The Raft timeouts. A failover takes at least one leader lease, which equals `election_max`. If the followers do not
/// see the leader's connection close, the failover takes an additional random part of the election timeout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RaftTiming {
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The minimum election timeout: the time without a message from the leader after which a follower requests votes.
    pub election_min: Duration,
    /// The maximum election timeout.
    pub election_max: Duration,
    /// The timeout of a vote or an append with entries, which waits for a sync on the receiver.
    pub append_timeout: Duration,
    /// The timeout of a snapshot chunk. The last chunk waits until the whole snapshot is installed.
    pub snapshot_timeout: Duration,
    /// The time after which a proposal is reported as stalled.
    pub propose_timeout: Duration,
}

impl Default for RaftTiming {
    /// Assumes voters in one region, with a round trip of at most 75 ms.
    fn default() -> Self {
        Self::for_round_trip(Duration::from_millis(75))
    }
}

impl RaftTiming {
    /// Returns the timeout of a heartbeat, which is half of the leader's lease. Only one heartbeat is in flight at a
    /// time, so its successor must be sent before the followers' election timeout ends.
    pub(crate) fn heartbeat_timeout(&self) -> Duration {
        self.election_max / 2
    }

    /// Returns the timing for voters whose round trips take at most `longest`. A failover takes five to fifteen times
    /// as long.
    #[must_use]
    pub fn for_round_trip(longest: Duration) -> Self {
        Self {
            heartbeat: longest * 2,
            election_min: longest * 8 / 3,
            election_max: longest * 16 / 3,
            append_timeout: Duration::from_secs(10),
            snapshot_timeout: Duration::from_secs(10),
            propose_timeout: Duration::from_secs(30),
        }
    }
}
