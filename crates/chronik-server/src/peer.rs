//! The protocol between nodes. It has its own listener and API, so that no client can pose as a replica.
//!
//! ```text
//! connect ─► TLS, if set ─► handshake (caller, target, cluster id, nonce) ─► mutual proof of the cluster secret
//!   ─► requests (key, correlation, body) and responses (correlation, status, body) of one channel, with checksums
//! ```
//! Each peer has one connection per channel, so that a slow request does not delay the requests of other channels. No
//! request is read before the peer has proven that it belongs to this cluster, which protects invariants I3 and I4.
//! `chronik-raft` and the controller interpret the messages.

mod channel;
pub(crate) mod connection_limits;
mod corruption;
pub(crate) mod frame;
pub(crate) mod handshake;
pub(crate) mod link;
mod peers;
mod probe;
mod progress;
mod reachability;
pub(crate) mod repoll;
mod resolver;
mod secret;
pub(crate) mod transport;

pub(crate) use channel::Channel;
pub(crate) use handshake::Identity;
pub(crate) use peers::{LISTENER, Peers};
pub(crate) use probe::ProbeConnection;
pub(crate) use secret::Secret;

use chronik_raft::{RpcClass, RpcKind};

impl From<RpcClass> for Channel {
    fn from(channel: RpcClass) -> Self {
        match channel {
            RpcClass::Heartbeat => Self::Heartbeat,
            RpcClass::Append => Self::Append,
            RpcClass::Snapshot => Self::Snapshot,
        }
    }
}

/// The type of a peer request. The numbers are above Kafka's API keys, and are never reused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PeerApiKey {
    /// A message of the metadata log.
    Raft(RpcKind),
    /// Requests a node's identity and state, before the cluster is formed.
    Introduce,
    /// Requests that a voter with an empty directory take part in forming a cluster.
    Form,
    /// Requests the cluster's protections before a start. The response is their stored form, or empty from a node that
    /// is in no cluster yet. A node below feature level 28 refuses it.
    Protections,
    /// A request to the controller.
    Submit,
    /// A broker's heartbeat, with its broker epoch (u64).
    Heartbeat,
    /// A follower's fetch of the partitions that this node leads.
    ReplicaFetch,
    /// A node with an empty directory asks to join the cluster.
    Join,
    /// Sent before a quorum recovery. Asks a surviving node where its metadata log ends and whether it has a leader.
    Survey,
    /// Reserves a survivor for one quorum recovery, so that it refuses other recoveries for a while.
    ReserveRecovery,
    /// The quorum's state, from the leader of the metadata log.
    DescribeQuorum,
    /// Like [`Self::DescribeQuorum`], but a majority first confirms the leader. It needs feature level 28.
    ConfirmQuorum,
    /// A node's version, disk and replica sizes.
    NodeReport,
    /// Requests the state of a node's TLS files, or checks whether the node would accept a certificate.
    TlsReport,
    /// Fetches a range of a partition, to repair a corrupt segment.
    RangeFetch,
    /// Verifies that partitions are in a transaction, or adds them.
    CheckPartitions,
    /// Transaction markers for partitions that the node leads.
    WriteMarkers,
    /// Requests a voter's wall clock time.
    WallClock,
    /// Requests the log end offsets of a node's replicas of offline partitions.
    LogEnds,
    /// Requests the last leader epochs of replicas, for an election that compares log ends.
    LogTails,
    /// The latency of a node's disk.
    DiskLatency,
    /// The log start offsets and high watermarks of partitions that the node leads.
    LogBounds,
    /// A request that a node's console makes for its user.
    Console,
    /// Records, checks or ends a console session.
    Session,
    /// Loads or stores the state of a share group's partitions.
    ShareState,
    /// Appends a batch to a partition of a dead-letter topic.
    DeadLetters,
    /// A schema registry request, forwarded to the leader of `_schemas`.
    Registry,
    /// Tests the link between two nodes. The nodes also exchange health reports, which describe the waits that each
    /// node has measured.
    Probe,
}

impl PeerApiKey {
    const RAFT: u16 = 10_000;

    fn code(self) -> u16 {
        match self {
            Self::Raft(kind) => Self::RAFT + u16::from(kind.code()),
            Self::Introduce => 10_100,
            Self::Form => 10_101,
            Self::Submit => 10_102,
            Self::Heartbeat => 10_103,
            Self::ReplicaFetch => 10_104,
            Self::Join => 10_105,
            Self::Protections => 10_106,
            Self::Survey => 10_140,
            Self::ReserveRecovery => 10_141,
            Self::DescribeQuorum => 10_110,
            Self::ConfirmQuorum => 10_111,
            Self::NodeReport => 10_120,
            Self::TlsReport => 10_121,
            Self::RangeFetch => 10_130,
            Self::CheckPartitions => 10_150,
            Self::WriteMarkers => 10_151,
            Self::ShareState => 10_160,
            Self::DeadLetters => 10_161,
            Self::WallClock => 10_177,
            Self::LogEnds => 10_178,
            Self::LogBounds => 10_179,
            Self::LogTails => 10_180,
            Self::DiskLatency => 10_181,
            Self::Console => 10_190,
            Self::Session => 10_191,
            Self::Registry => 10_200,
            Self::Probe => 10_210,
        }
    }

    const OWN: [Self; 27] = [
        Self::ConfirmQuorum,
        Self::Introduce,
        Self::Form,
        Self::Submit,
        Self::Heartbeat,
        Self::ReplicaFetch,
        Self::Join,
        Self::Protections,
        Self::Survey,
        Self::ReserveRecovery,
        Self::DescribeQuorum,
        Self::NodeReport,
        Self::TlsReport,
        Self::RangeFetch,
        Self::CheckPartitions,
        Self::WriteMarkers,
        Self::WallClock,
        Self::LogEnds,
        Self::LogTails,
        Self::DiskLatency,
        Self::LogBounds,
        Self::Console,
        Self::Session,
        Self::ShareState,
        Self::DeadLetters,
        Self::Registry,
        Self::Probe,
    ];

    pub(crate) fn from_code(code: u16) -> Option<Self> {
        let raft = RpcKind::ALL.map(Self::Raft);
        Self::OWN
            .into_iter()
            .chain(raft)
            .find(|key| key.code() == code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_key_and_channel_round_trips_through_its_code() {
        for key in PeerApiKey::OWN {
            assert_eq!(PeerApiKey::from_code(key.code()), Some(key));
        }
        for kind in RpcKind::ALL {
            let key = PeerApiKey::Raft(kind);
            assert_eq!(PeerApiKey::from_code(key.code()), Some(key));
        }
        for channel in Channel::ALL {
            assert_eq!(Channel::from_code(channel.code()), Some(channel));
        }
        assert_eq!(PeerApiKey::from_code(1), None);
    }
}
