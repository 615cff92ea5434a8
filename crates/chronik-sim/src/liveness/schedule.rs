//! The faults of a comparison, and when they begin and end. Both runs of a seed get the same schedule.
//!
//! The first seeds are known cases, and the other seeds draw random faults.

use std::ops::Range;
use std::time::Duration;

use chronik_io::Rng;
use chronik_io::net::faults::LinkFault;
use chronik_types::NodeId;

use super::node_faults::{Direction, Kind, NodeFault};
use super::workload::Load;
use crate::machine_fault::millis;

/// The number of seeds with a fixed schedule.
pub(super) const KNOWN_CASES: u64 = 22;
/// How long a run lasts after the first fault has begun.
pub(super) const LENGTH: Duration = Duration::from_secs(70);

/// A saturated outbound link. This fault affects whichever node currently leads the first partition.
const FULL_LINK: Kind = Kind::Links(LinkFault::Slow(7_000), Direction::Outbound);
const CUT: Kind = Kind::Links(LinkFault::Cut, Direction::Both);
const PORT_CLOSED: Kind = Kind::Links(LinkFault::PortClosed, Direction::Inbound);

/// A condition that the run of a known case must meet with `chronik.step.aside.enable` on. That run must also be no
/// worse than the run with the setting off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expectation {
    /// The first partition changes its leader at most this many times.
    MovesAtMost(i64),
    /// The cluster status reports a saturated link.
    FullLink,
    /// No write waits longer than this unavoidable outage plus the time allowed for a handover.
    WritesResume(Duration),
    TermsAtMost(i64),
    /// This many nodes notice that they are cut off.
    CutOff(usize),
    /// The first node stays in the ISR of all its partitions, except for partitions that also have a replica on the
    /// second node.
    KeepsIsrsWithout(NodeId, NodeId),
    NoneAsideAtTheEnd,
}

/// The kind of a schedule, which decides how its two runs are compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Class {
    /// One fault or load without random packet loss. Compared seed by seed.
    #[default]
    OneFault,
    /// One link fault that loses packets at random. Compared in sum.
    RandomLoss,
    /// Several faults. Compared in sum.
    TwoFaults,
}

/// The parameters that are fixed before the cluster starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) nodes: usize,
    pub(super) load: Load,
}

impl Layout {
    pub(super) fn of(seed: u64) -> Self {
        let (nodes, replicas) = match seed {
            5 | 10 | 13 | 21 => (5, 2),
            8 => (5, 5),
            12 | 15..=17 | 22 => (5, 3),
            ..=KNOWN_CASES => (3, 3),
            _ => [(5, 2), (3, 3), (3, 3), (5, 3), (3, 3), (3, 3)][(seed % 6) as usize],
        };
        let has_replay = [1, 14].contains(&seed) || (seed > KNOWN_CASES && seed.is_multiple_of(10));
        Self {
            nodes,
            load: Load::Writers {
                replicas,
                has_replay,
            },
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Schedule {
    faults: Vec<(Range<Duration>, NodeFault)>,
    /// A fault that affects whichever node currently leads the first partition.
    load: Option<Kind>,
    pub(super) kill: Option<(Duration, NodeId)>,
    /// Whether the other nodes' connections to the killed one fall silent, as when its machine is lost.
    pub(super) is_kill_silent: bool,
    pub(super) expectations: Vec<Expectation>,
}

fn node_fault(node: NodeId, kind: Kind, peers: &[NodeId]) -> NodeFault {
    let peers = peers.iter().copied().filter(|peer| *peer != node).collect();
    NodeFault {
        node,
        kind,
        peers,
        duty_cycle: None,
    }
}

const fn from_second(second: u64) -> Range<Duration> {
    Duration::from_secs(second)..Duration::MAX
}

impl Schedule {
    /// Returns the schedule of a seed. `all` lists the nodes, beginning with the controller. `replicas` lists the
    /// replicas of each partition.
    pub(super) fn of(seed: u64, all: &[NodeId], replicas: &[Vec<NodeId>]) -> Self {
        match seed {
            ..=17 => Self::known(seed, all, replicas),
            18..=KNOWN_CASES => Self::known_after_a_move(seed, all, replicas),
            _ => Self::draw(seed, all),
        }
    }

    fn known(seed: u64, all: &[NodeId], replicas: &[Vec<NodeId>]) -> Self {
        use Expectation::{
            CutOff, FullLink, KeepsIsrsWithout, MovesAtMost, NoneAsideAtTheEnd, TermsAtMost,
            WritesResume,
        };
        let mut schedule = Self::default();
        let mut add = |span, node, kind| schedule.faults.push((span, node_fault(node, kind, all)));
        let resume = WritesResume(Duration::ZERO);
        schedule.expectations = match seed {
            // On five nodes, the result depends on the placement, which differs from seed to seed.
            1..=3 | 15..=17 => {
                schedule.load = Some(if seed == 3 { Kind::SlowDisk } else { FULL_LINK });
                let mut expectations = vec![
                    MovesAtMost(if seed == 1 { 0 } else { 2 }),
                    NoneAsideAtTheEnd,
                ];
                expectations.extend((seed == 1).then_some(FullLink));
                expectations
            }
            4 => {
                let outage = Duration::from_secs(12);
                all.iter()
                    .for_each(|node| add(Duration::ZERO..outage, *node, CUT));
                vec![WritesResume(outage), NoneAsideAtTheEnd]
            }
            5 | 12 => {
                let has_no_controller = |replicas: &&Vec<NodeId>| !replicas.contains(&all[0]);
                let pair = replicas
                    .iter()
                    .find(has_no_controller)
                    .unwrap_or(&replicas[0]);
                let shared_partitions = |node: &&NodeId| {
                    let of_second = replicas.iter().filter(|other| other.contains(&pair[1]));
                    of_second.filter(|other| other.contains(node)).count()
                };
                let unrelated = *all[1..]
                    .iter()
                    .filter(|node| !pair.contains(node))
                    .min_by_key(shared_partitions)
                    .unwrap_or(&all[0]);
                // Only one end of the link loses its connections, so that the node at the other end steps aside.
                let closed = node_fault(pair[1], PORT_CLOSED, &[unrelated]);
                schedule.faults.push((from_second(0), closed));
                schedule.kill = (seed == 5).then_some((Duration::from_secs(25), pair[0]));
                vec![
                    resume,
                    KeepsIsrsWithout(pair[1], unrelated),
                    KeepsIsrsWithout(unrelated, pair[1]),
                ]
            }
            6 | 7 => {
                let [disk, port] = if seed == 6 { [0, 20] } else { [20, 0] };
                add(from_second(disk), all[1], Kind::SlowDisk);
                add(from_second(port), all[2], PORT_CLOSED);
                vec![resume]
            }
            8 => {
                schedule.cut_zone(from_second(0), &all[..2], &all[2..]);
                vec![resume, CutOff(2)]
            }
            9 => {
                add(from_second(0), all[1], Kind::SlowDisk);
                schedule.kill = Some((Duration::from_secs(20), all[0]));
                schedule.is_kill_silent = true;
                // Every write then waits for the slow disk, whose syncs take up to two seconds.
                vec![WritesResume(Duration::from_secs(2)), TermsAtMost(2)]
            }
            10 => {
                add(from_second(0), replicas[0][1], Kind::SlowDisk);
                vec![resume]
            }
            14 => {
                let slow = Kind::Links(LinkFault::Slow(7_000), Direction::Both);
                schedule.faults.push((
                    from_second(0),
                    node_fault(replicas[0][0], slow, &replicas[0][1..2]),
                ));
                Vec::new()
            }
            13 => {
                let kind = Kind::Links(LinkFault::NewConnectionsDropped, Direction::Both);
                add(from_second(0), all[0], kind);
                vec![resume]
            }
            _ => {
                let slow = Kind::Links(LinkFault::Slow(12_000), Direction::Inbound);
                for (node, second) in all.iter().zip([20, 0, 20]) {
                    add(from_second(second), *node, slow);
                }
                vec![resume, NoneAsideAtTheEnd]
            }
        };
        schedule
    }

    /// The known cases in which a second fault would turn the remedy for the first one into an outage.
    fn known_after_a_move(seed: u64, all: &[NodeId], replicas: &[Vec<NodeId>]) -> Self {
        let mut schedule = Self::default();
        let mut add =
            |span, node, kind, peers| schedule.faults.push((span, node_fault(node, kind, peers)));
        let until_second = |second| Duration::ZERO..Duration::from_secs(second);
        let cannot_follow = Kind::Links(LinkFault::LargePacketsDropped, Direction::Inbound);
        match seed {
            // A node can lead but not follow, and another node dies, whose partition the healthy node takes over.
            18 => {
                let of = replicas
                    .iter()
                    .find(|of| of[1] == all[0])
                    .expect("each node is second in one partition");
                add(from_second(0), of[2], cannot_follow, all);
                schedule.kill = Some((Duration::from_secs(20), of[0]));
            }
            // The controller's disk stalls, and the other two nodes cannot open a connection to each other.
            19 => {
                let kind = Kind::Links(LinkFault::NewConnectionsDropped, Direction::Both);
                add(from_second(0), all[1], kind, &all[2..]);
                add(from_second(8), all[0], Kind::StalledDisk, all);
                schedule.expectations = vec![Expectation::CutOff(0)];
            }
            // A node can lead but not follow, and then its port closes.
            20 => {
                add(from_second(0), all[1], cannot_follow, all);
                add(from_second(15), all[1], PORT_CLOSED, all);
                schedule.expectations = vec![Expectation::WritesResume(Duration::ZERO)];
            }
            // A node with narrow links leaves the ISR of one partition. It stays in the ISR of a second partition with
            // the same leader, because the third replica of that partition has a slow disk.
            22 => {
                let node = all[0];
                let followed = || replicas.iter().filter(|of| of[1..].contains(&node));
                let third = followed().find_map(|first| {
                    let second = replicas.iter().find(|other| {
                        *other != first && other.contains(&node) && other.contains(&first[0])
                    })?;
                    second.iter().find(|other| !first.contains(other))
                });
                let third = *third.expect("neighbouring partitions share two replicas");
                let narrow = Kind::Links(LinkFault::Slow(7_000), Direction::Both);
                add(from_second(0), node, narrow, all);
                add(from_second(0), third, Kind::SlowDisk, all);
            }
            // A follower's links fail briefly, and its leader dies before they recover.
            _ => {
                add(until_second(6), replicas[0][1], cannot_follow, all);
                schedule.kill = Some((Duration::from_secs(6), replicas[0][0]));
                schedule.expectations = vec![Expectation::WritesResume(Duration::ZERO)];
            }
        }
        schedule
    }

    fn draw(seed: u64, all: &[NodeId]) -> Self {
        let rng = Rng::seeded(seed ^ 0xc0_4ba2e);
        let mut nodes = all.to_vec();
        nodes.sort_by_cached_key(|_| rng.next_u64());
        let mut schedule = Self::default();
        // A third of the faults are temporary.
        let span = |begin: Duration| match rng.below(3) {
            0 => begin..begin + millis(&rng, 3_000, 30_000),
            _ => begin..Duration::MAX,
        };
        let later = || millis(&rng, 0, 30_000);
        let mut add = |begin, node| {
            schedule
                .faults
                .push((span(begin), NodeFault::draw(&rng, node, all)))
        };
        match seed % 5 {
            0 => {
                if rng.below(3) == 0 {
                    add(later(), nodes[0]);
                }
                schedule.load = Some([FULL_LINK, FULL_LINK, Kind::SlowDisk][rng.below(3) as usize]);
            }
            1 => nodes[..all.len() / 2]
                .iter()
                .for_each(|node| add(Duration::ZERO, *node)),
            2 | 3 => {
                add(Duration::ZERO, nodes[0]);
                add(later(), nodes[1]);
            }
            _ if rng.below(2) == 0 => {
                add(Duration::ZERO, nodes[0]);
                schedule.kill = Some((later(), nodes[1]));
            }
            _ => {
                let (zone, others) = nodes.split_at(all.len() / 2);
                schedule.cut_zone(span(Duration::ZERO), zone, others);
            }
        }
        schedule
    }

    fn cut_zone(&mut self, span: Range<Duration>, zone: &[NodeId], others: &[NodeId]) {
        self.faults.extend(
            zone.iter()
                .map(|node| (span.clone(), node_fault(*node, CUT, others))),
        );
    }

    pub(super) fn class(&self) -> Class {
        let others = usize::from(self.load.is_some()) + usize::from(self.kill.is_some());
        match &self.faults[..] {
            faults if faults.len() + others > 1 => Class::TwoFaults,
            [(_, fault)] if matches!(fault.kind, Kind::Links(LinkFault::Lossy(_), _)) => {
                Class::RandomLoss
            }
            _ => Class::OneFault,
        }
    }

    /// The faults that are active at `time`, given that `leader` leads the first partition.
    pub(super) fn at(
        &self,
        time: Duration,
        leader: Option<NodeId>,
        all: &[NodeId],
    ) -> Vec<NodeFault> {
        let faults = self.faults.iter().filter(|(span, _)| span.contains(&time));
        let load = self
            .load
            .zip(leader)
            .map(|(kind, leader)| node_fault(leader, kind, all));
        faults
            .map(|(_, node_fault)| node_fault.clone())
            .chain(load)
            .collect()
    }
}
