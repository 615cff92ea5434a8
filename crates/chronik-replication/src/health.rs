//! Decides which nodes step aside, and what a node that is cut off does with its clients (decision 0059).
//!
//! ```text
//! samples of the disk ─► DiskMonitor ─┐
//! samples of waits ────► WaitHistory ─┴► each node's report ─► verdict: the fewest nodes common to all stalls
//!                                                           ─► Supervisor: who is aside, and whether that has helped
//! ```
//! Keeps I22. Absent: measuring, and what the controller does with a node that steps aside.

mod backoff;
mod disk_monitor;
mod history;
mod holdups;
pub mod steering;
mod supervisor;
#[cfg(test)]
mod tests;
mod verdict;
mod waits;

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{AsideCause, BrokerEpoch, DiskFault, Holdups, LinkFailure, NodeId};

pub use disk_monitor::{DiskLatency, DiskMonitor};
pub use supervisor::Supervisor;
pub use waits::{SAMPLE_INTERVAL, WaitHistory, Waits, Window};

/// What one node has measured.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeHealth {
    /// Its waits for its own disk, or for the processor.
    pub own: Waits,
    /// Its waits for other nodes. One that it has not waited for may be left out.
    pub peers: BTreeMap<NodeId, PeerWaits>,
    /// What is wrong with its disk now.
    pub disk_fault: Option<DiskFault>,
    /// What it sends to its clients.
    pub client_bytes_per_second: u64,
}

/// What one node has waited for another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerWaits {
    /// Set once its probes have failed for longer than a broker session.
    pub failure: Option<LinkFailure>,
    /// Only new connections fail, and the old ones carry all work. A move would need new ones.
    pub is_dormant: bool,
    /// For a probe to succeed.
    pub link: Waits,
    /// As a leader, for the other node to replicate.
    pub commits: Waits,
}

impl PeerWaits {
    const fn has_failed(self) -> bool {
        self.failure.is_some() && !self.is_dormant
    }
}

/// Why a broker is aside. Both are `None` for one that serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Aside {
    /// For holding up the others.
    pub cause: Option<AsideCause>,
    /// For its disk.
    pub disk_fault: Option<DiskFault>,
}

impl Aside {
    /// Whether the broker is aside at all.
    #[must_use]
    pub const fn is_some(self) -> bool {
        self.cause.is_some() || self.disk_fault.is_some()
    }

    /// A broker whose disk fails cannot serve whatever the others do, so it takes no place in the minority.
    fn takes_place(self) -> bool {
        self.is_some() && self.disk_fault.is_none_or(DiskFault::is_slowness)
    }
}

/// A broker, as the metadata has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BrokerState {
    /// Its registration.
    pub broker_epoch: Option<BrokerEpoch>,
    /// Whether it is neither fenced nor shutting down.
    pub is_active: bool,
    /// Whether it has stepped aside.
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
    /// The recent reports, with this node's own.
    pub reports: BTreeMap<NodeId, NodeHealth>,
    /// `chronik.step.aside.enable`
    pub may_step_aside: bool,
}

impl ClusterView {
    /// Without the fenced brokers that no node reaches. They hold up nothing, and take no place in the minority.
    fn without_dead_brokers(&self) -> Self {
        let mut running = self.clone();
        running.brokers.retain(|node, broker| {
            let has_failed = |report: &NodeHealth| {
                report
                    .peers
                    .get(node)
                    .is_some_and(|waits| waits.failure.is_some() || waits.link.recent.mean_ms > 0)
            };
            broker.is_active || !self.reports.values().all(has_failed)
        });
        running
    }

    /// How many brokers may be aside at a time.
    fn minority(&self) -> usize {
        self.brokers.len().saturating_sub(1) / 2
    }

    /// Whether a node sends its clients enough to fill a narrow link, and twice as much as any other node.
    fn is_busiest(&self, node: NodeId) -> bool {
        // 6 Mbit/s.
        const CLIENT_LOAD_MIN: u64 = 750_000;
        let own = self
            .reports
            .get(&node)
            .map_or(0, |report| report.client_bytes_per_second);
        let mut others = self.reports.iter().filter(|(other, _)| **other != node);
        own >= CLIENT_LOAD_MIN && others.all(|(_, other)| other.client_bytes_per_second < own / 2)
    }

    fn disk_fault(&self, node: NodeId) -> Option<DiskFault> {
        self.reports.get(&node)?.disk_fault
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
    /// The brokers that are to be aside.
    pub aside: BTreeMap<NodeId, Aside>,
    /// The leaders that each of them holds up.
    pub holdups: BTreeMap<NodeId, Holdups>,
    /// The brokers that stall under their clients' load, and stay where they are.
    pub overloaded: BTreeSet<NodeId>,
    /// The brokers that get their leaderships back at once, because the stall has followed those.
    pub restored: BTreeSet<NodeId>,
    /// What the nodes report, whether or not they are aside for it.
    pub disk_faults: BTreeMap<NodeId, DiskFault>,
    /// From one node to another.
    pub failed_links: BTreeMap<(NodeId, NodeId), LinkFailure>,
    /// While a running node is fenced, the ends of the failed links between running nodes.
    pub partly_reachable: BTreeSet<NodeId>,
}
