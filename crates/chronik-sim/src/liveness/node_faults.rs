//! The faults of the liveness scenario: their kinds, and when they are active.

use std::time::Duration;

use chronik_io::Rng;
use chronik_io::fs::sim::{Fault, FaultId};
use chronik_io::net::faults::{self, Faults, LinkFault};
use chronik_types::NodeId;

use crate::machine::{INTERNAL_PORT, machine_index};
use crate::machine_fault::millis;
use crate::world::World;

/// The kind of a node's fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Links(LinkFault, Direction),
    SlowDisk,
    StalledDisk,
    SlowResolver,
    FailingResolver,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Direction {
    Inbound,
    Outbound,
    Both,
}

/// A fault of one node.
#[derive(Clone, Debug)]
pub(super) struct NodeFault {
    pub(super) node: NodeId,
    pub(super) kind: Kind,
    /// The nodes at the other ends of the affected links.
    pub(super) peers: Vec<NodeId>,
    /// For an intermittent fault: how long it is active in each period, and the length of the period.
    pub(super) duty_cycle: Option<(Duration, Duration)>,
}

impl NodeFault {
    pub(super) fn draw(rng: &Rng, node: NodeId, all: &[NodeId]) -> Self {
        let direction =
            [Direction::Inbound, Direction::Outbound, Direction::Both][rng.below(3) as usize];
        let links = |fault| Kind::Links(fault, direction);
        let kind = match rng.below(12) {
            0 | 1 => links(LinkFault::Cut),
            2 | 3 => links(LinkFault::PortClosed),
            4 => links(LinkFault::NewConnectionsDropped),
            5 => links(LinkFault::NewConnectionsRefused),
            6 => links(LinkFault::LargePacketsDropped),
            7 => links(LinkFault::Lossy(20 + rng.below(30))),
            8 => links(LinkFault::Slow(5_000 + rng.below(5_000))),
            9 => Kind::SlowDisk,
            10 => Kind::StalledDisk,
            _ => Kind::FailingResolver,
        };
        let mut peers: Vec<_> = all.iter().copied().filter(|peer| *peer != node).collect();
        while peers.len() > 1 && rng.below(3) == 0 {
            peers.remove(rng.below(peers.len() as u64) as usize);
        }
        let active = millis(rng, 2_000, 5_000);
        let duty_cycle = (rng.below(4) == 0).then(|| (active, active + millis(rng, 2_000, 6_000)));
        Self {
            node,
            kind,
            peers,
            duty_cycle,
        }
    }

    /// Whether the fault is constant rather than intermittent. The cluster must recover from a constant fault within
    /// the shorter time limit (`BOUND`).
    pub(super) fn is_lasting(&self) -> bool {
        self.duty_cycle.is_none() && !matches!(self.kind, Kind::Links(LinkFault::Lossy(_), _))
    }

    /// Whether a link is only lossy or narrow. The cluster then need not recover by itself.
    pub(super) const fn only_slows_links(&self) -> bool {
        matches!(
            self.kind,
            Kind::Links(LinkFault::Lossy(_) | LinkFault::Slow(_), _)
        )
    }

    /// The affected links, each as source node, destination node and fault.
    pub(super) fn links(&self) -> Vec<(NodeId, NodeId, LinkFault)> {
        let Kind::Links(fault, direction) = self.kind else {
            return Vec::new();
        };
        let inbound = self
            .peers
            .iter()
            .filter(|_| direction != Direction::Outbound)
            .map(|peer| (*peer, self.node, fault));
        let outbound = self
            .peers
            .iter()
            .filter(|_| direction != Direction::Inbound)
            .map(|peer| (self.node, *peer, fault));
        inbound.chain(outbound).collect()
    }
}

/// Injects faults, and tracks the disk faults that are currently injected.
#[derive(Default)]
pub(super) struct Injector(Vec<(NodeId, Kind, FaultId)>);

impl Injector {
    /// Activates those of the given faults that are due at the current time, and ends all other faults.
    pub(super) fn apply(&mut self, world: &World<'_>, node_faults: &[NodeFault]) {
        let now = world.sim.elapsed().as_millis();
        let active: Vec<_> = node_faults
            .iter()
            .filter(|node_fault| {
                node_fault
                    .duty_cycle
                    .is_none_or(|(active, period)| now % period.as_millis() < active.as_millis())
            })
            .collect();
        let machine = |node| &world.machines[machine_index(node)];
        let host = |node| world.sim.lookup(machine(node).name);
        for (node, _, id) in self.0.extract_if(.., |(node, kind, _)| {
            !active
                .iter()
                .any(|node_fault| (node_fault.node, node_fault.kind) == (*node, *kind))
        }) {
            machine(node).disk.heal(id);
        }
        let mut network = Faults::default();
        for node_fault in active {
            let NodeFault { node, kind, .. } = *node_fault;
            let mut inject = |fault| {
                if !self
                    .0
                    .iter()
                    .any(|known| (known.0, known.1) == (node, kind))
                {
                    self.0
                        .push((node, kind, machine(node).disk.inject("*", fault)));
                }
            };
            match kind {
                Kind::Links(..) => network.links.extend(
                    node_fault
                        .links()
                        .into_iter()
                        .map(|(from, to, fault)| (host(from), host(to), fault)),
                ),
                Kind::SlowDisk => inject(Fault::SlowSync {
                    min: Duration::from_secs(1),
                    max: Duration::from_secs(2),
                }),
                Kind::StalledDisk => inject(Fault::HungSync),
                Kind::SlowResolver => network
                    .resolvers
                    .push((host(node), Some(Duration::from_secs(5)))),
                Kind::FailingResolver => network.resolvers.push((host(node), None)),
            }
        }
        faults::set(INTERNAL_PORT, &world.rng, network);
    }
}
