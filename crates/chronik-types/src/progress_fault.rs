//! The types that describe slow or unreachable nodes: why a link between two nodes fails, and why a node that slows
//! down the others has stepped aside (given up its leaderships and ISR memberships).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::NodeId;
use crate::codec::{DecodeError, Reader, Writer};

/// Why one node cannot reach the internal listener of another. The numbers are sent between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFailure {
    /// Connections are refused or reset.
    Refused = 1,
    /// The peer does not respond.
    Silent = 2,
    /// The peer's name does not resolve.
    Lookup = 3,
    /// Small messages arrive, and large ones do not.
    LargePackets = 4,
    /// One side rejects the other's secret, certificate or identity.
    Handshake = 5,
}

impl LinkFailure {
    /// Every reason.
    pub const ALL: [Self; 5] = [
        Self::Refused,
        Self::Silent,
        Self::Lookup,
        Self::LargePackets,
        Self::Handshake,
    ];

    /// The name in logs, metrics and the cluster status.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Silent => "silent",
            Self::Lookup => "lookup",
            Self::LargePackets => "large_packets",
            Self::Handshake => "handshake",
        }
    }

    /// Reads one byte, which is 0 for no failure.
    pub fn read(r: &mut Reader<'_>) -> Result<Option<Self>, DecodeError> {
        read_numbered(r, &Self::ALL, "link failure")
    }
}

impl fmt::Display for LinkFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refused => "connections are refused; check the firewall and the internal listener",
            Self::Silent => "nothing responds; check the firewall and the route",
            Self::Lookup => "the name does not resolve; check DNS",
            Self::LargePackets => "small packets arrive and large ones do not; check the MTU of the path",
            Self::Handshake => "the handshake is rejected; check the address, the cluster secret and the certificates",
        })
    }
}

/// Why a node has stepped aside. Such a node gives up its leaderships and ISR memberships, except where a partition
/// needs it. The numbers are stored in the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AsideCause {
    /// Links to or from this node are failing.
    FailedLinks = 1,
    /// The node's own disk or process stalls.
    Stalls = 2,
    /// Slow replication to or from this node delays commits. Only the metadata of release 0.7.0 and earlier has this.
    SlowReplication = 3,
    /// The node is fenced repeatedly.
    Flapping = 4,
}

impl AsideCause {
    /// Every cause.
    pub const ALL: [Self; 4] = [
        Self::FailedLinks,
        Self::Stalls,
        Self::SlowReplication,
        Self::Flapping,
    ];

    /// The name in logs, metrics and the cluster status.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::FailedLinks => "failed_links",
            Self::Stalls => "stalls",
            Self::SlowReplication => "slow_replication",
            Self::Flapping => "flapping",
        }
    }

    /// Appends one byte, which is 0 for no cause.
    pub fn write(cause: Option<Self>, w: &mut Writer) {
        w.u8(cause.map_or(0, |cause| cause as u8));
    }

    /// Reads what [`Self::write`] wrote.
    pub fn read(r: &mut Reader<'_>) -> Result<Option<Self>, DecodeError> {
        read_numbered(r, &Self::ALL, "cause of stepping aside")
    }
}

impl fmt::Display for AsideCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FailedLinks => "it is one end of a link that failed",
            Self::Stalls => "its disk or its process stalled",
            Self::SlowReplication => "writes waited for replication to or from it",
            Self::Flapping => "it lost its connection to the controller repeatedly",
        })
    }
}

/// How a follower that has stepped aside (see [`AsideCause`]) affects the partitions that it replicates from one
/// leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holdup {
    /// The node slows down the commits of these partitions, or would do so.
    Slow,
    /// The node cannot replicate these partitions, so the leader would remove it from their ISRs because of its lag.
    Stopped,
}

/// The other nodes with which one slow node delays commits, either as their follower or as their leader.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Holdups {
    /// The leaders whose commits this node delays as a follower. Other leaders are unaffected.
    pub leaders: BTreeMap<NodeId, Holdup>,
    /// The followers that this node, as a leader, must wait for before it commits. Its partitions without these
    /// followers are unaffected.
    pub followers: BTreeSet<NodeId>,
}

/// Reads one byte that selects an item of `all`, numbered from 1. A 0 is read as `None`.
fn read_numbered<T: Copy>(
    r: &mut Reader<'_>,
    all: &[T],
    what: &'static str,
) -> Result<Option<T>, DecodeError> {
    let index = usize::from(r.u8()?).checked_sub(1);
    index
        .map(|index| all.get(index).copied().ok_or(DecodeError::Invalid { what }))
        .transpose()
}
