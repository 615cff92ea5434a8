//! Decides which nodes step aside (give up their leaderships because they slow down the others), and how a node that is
//! cut off treats its clients (decision 0059).
//!
//! ```text
//! disk samples ─► DiskMonitor ─┐
//! wait samples ─► WaitHistory ─┴► each node's report ─► Supervisor: which brokers are aside ─► holdups: which ISRs
//! ```
//! Upholds invariant I22. Out of scope: measuring, and what the controller does with a node that steps aside.

mod cover;
mod disk_monitor;
mod history;
mod holdups;
pub mod steering;
mod supervisor;
#[cfg(test)]
mod tests;
mod waits;

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{AsideCause, BrokerEpoch, DiskFault, Holdups, LinkFailure, NodeId};

pub use disk_monitor::{DiskLatency, DiskMonitor};
pub use supervisor::Supervisor;
pub use waits::{SAMPLE_INTERVAL, WaitHistory, Waits, Window};

/// What one node has measured.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeHealth {
    /// How long the node waits for its own disk, or for the CPU.
    pub own: Waits,
    /// How long the node waits for each other node. A peer without any waits may be omitted.
    pub peers: BTreeMap<NodeId, PeerWaits>,
    /// The current fault of the node's disk.
    pub disk_fault: Option<DiskFault>,
}

/// How long one node has waited for one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerWaits {
    /// Set once the probes to the peer have failed for longer than a broker session.
    pub failure: Option<LinkFailure>,
    /// Whether only new connections to the peer fail, while the existing ones still carry all traffic. Leaderships are
    /// not moved in that case, because moving them would require new connections.
    pub is_dormant: bool,
    /// The waits for a probe to succeed.
    pub link: Waits,
    /// The node's waits, as a leader, for the peer to replicate. They make no node step aside.
    pub commits: Waits,
}

impl PeerWaits {
    const fn has_failed(self) -> bool {
        self.failure.is_some() && !self.is_dormant
    }

    /// Whether the link has failed, or fails again and again.
    const fn is_faulty(self) -> bool {
        self.has_failed() || self.link.minute.is_stalled
    }
}

/// Why a broker has stepped aside. Both fields are `None` for a broker that serves normally.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Aside {
    /// Set if the broker is aside because it delays other nodes.
    pub cause: Option<AsideCause>,
    /// Set if the broker is aside because of its disk.
    pub disk_fault: Option<DiskFault>,
}

impl Aside {
    /// Whether the broker is aside at all.
    #[must_use]
    pub const fn is_some(self) -> bool {
        self.cause.is_some() || self.disk_fault.is_some()
    }

    /// Whether the broker counts against the limit that only a minority may be aside. A broker with a failed disk does
    /// not count, because it cannot serve in any case.
    fn counts_toward_minority(self) -> bool {
        self.is_some() && self.disk_fault.is_none_or(DiskFault::is_slowness)
    }
}

/// A broker's state in the metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BrokerState {
    /// The epoch of the broker's registration.
    pub broker_epoch: Option<BrokerEpoch>,
    /// Whether the broker is neither fenced nor shutting down.
    pub is_active: bool,
    /// Whether the broker has stepped aside, and why.
    pub aside: Aside,
}

impl BrokerState {
    const fn serves(self) -> bool {
        self.is_active && !self.aside.is_some()
    }
}

/// What a node knows of its cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// All registered brokers.
    pub brokers: BTreeMap<NodeId, BrokerState>,
    /// The controller, while this node has contact with one.
    pub controller: Option<NodeId>,
    /// The recent health reports, including this node's own.
    pub reports: BTreeMap<NodeId, NodeHealth>,
    /// `chronik.step.aside.enable`
    pub may_step_aside: bool,
}

impl ClusterView {
    /// How many brokers may be aside at a time.
    fn minority(&self) -> usize {
        self.brokers.len().saturating_sub(1) / 2
    }

    fn is_active(&self, node: NodeId) -> bool {
        self.brokers
            .get(&node)
            .is_some_and(|broker| broker.is_active)
    }

    fn active_peers(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        self.brokers
            .keys()
            .copied()
            .filter(move |peer| *peer != node && self.is_active(*peer))
    }

    /// The links between registered brokers that have any waits.
    fn links(&self) -> impl Iterator<Item = (cover::Link, PeerWaits)> {
        let links = self.reports.iter().flat_map(|(from, report)| {
            report
                .peers
                .iter()
                .map(|(to, waits)| ([*from, *to], *waits))
        });
        links.filter(|(ends, _)| ends.iter().all(|end| self.brokers.contains_key(end)))
    }

    fn waits(&self, from: NodeId, to: NodeId) -> PeerWaits {
        let waits = self
            .reports
            .get(&from)
            .and_then(|report| report.peers.get(&to));
        waits.copied().unwrap_or_default()
    }
}

/// What the [`Supervisor`] concludes from one sample. Only the controller acts on it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Assessment {
    /// The brokers that should be aside.
    pub aside: BTreeMap<NodeId, Aside>,
    /// For each broker that should be aside, the leaders whose commits it delays.
    pub holdups: BTreeMap<NodeId, Holdups>,
    /// The disk faults that the nodes report, whether or not they have stepped aside for them.
    pub disk_faults: BTreeMap<NodeId, DiskFault>,
    /// The failed links, keyed by source and destination node.
    pub failed_links: BTreeMap<(NodeId, NodeId), LinkFailure>,
    /// The nodes at either end of a failed link with a node that is fenced although it is running.
    pub partly_reachable: BTreeSet<NodeId>,
    /// The active nodes that cannot open a connection to, or accept one from, another active node. As the new
    /// controller, such a node would fence the other or send it no metadata.
    pub cannot_connect: BTreeSet<NodeId>,
}

impl Assessment {
    /// Whether `node` should be aside for failed links that a controller needs. It needs all its links, except that the
    /// responses and heartbeats that it receives are small.
    #[must_use]
    pub fn lacks_controller_links(&self, node: NodeId) -> bool {
        let is_needed = |(&(from, to), failure): (&(NodeId, NodeId), &LinkFailure)| {
            from == node || (to == node && *failure != LinkFailure::LargePackets)
        };
        let cause = self.aside.get(&node).and_then(|aside| aside.cause);
        cause == Some(AsideCause::FailedLinks) && self.failed_links.iter().any(is_needed)
    }
}
