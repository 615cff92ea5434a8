//! Why a link between two nodes does not work, and why a node that holds up the others has stepped aside.

use std::collections::BTreeMap;
use std::fmt;

use crate::NodeId;
use crate::codec::{DecodeError, Reader, Writer};

/// Why one node cannot reach the internal listener of another. The numbers are sent between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFailure {
    /// Connections are refused or reset.
    Refused = 1,
    /// Nothing responds.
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

    /// The name in logs, metrics and the status.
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

/// Why a node leads, and is in an ISR, only where a partition needs it. The numbers are stored in the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AsideCause {
    /// It is an end of the links that fail.
    FailedLinks = 1,
    /// Its own disk or process stalls.
    Stalls = 2,
    /// It is an end of the links for which commits wait.
    SlowReplication = 3,
    /// It is fenced again and again.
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

    /// The name in logs, metrics and the status.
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

/// What a node that has stepped aside does to the partitions of one leader, as their follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holdup {
    /// Their commits are slow, or would be.
    Slow,
    /// It cannot replicate them, so the leader would remove it from their ISRs for its lag.
    Stopped,
}

/// By leader, which may be the node itself. It holds up no leader that is left out.
pub type Holdups = BTreeMap<NodeId, Holdup>;

/// `all` are numbered from 1.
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
