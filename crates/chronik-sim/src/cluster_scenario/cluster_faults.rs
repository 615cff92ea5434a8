//! The faults of a cluster: on one machine, on several at once, and in the network between them.

use std::str::FromStr;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_io::Rng;
use chronik_types::PartitionId;

use super::completion::voters_match;
use super::disks::{self, Damage};
use super::redundancy::is_directory_known;
use super::{inspectors, is_whole, unauthenticated};
use crate::clients::TOPIC;
use crate::machine::{Machine, draw_skew, machine_index};
use crate::machine_fault::{MachineFault, coin, millis, pick};
use crate::world::{Link, Stuck, World};

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// No fault.
    Nothing,
    /// One machine has a fault of its power, its process, its disk or its clients' connections.
    Machine,
    /// A process kill or power cut hits a partition leader, the controller, a random node or all nodes.
    Power,
    /// Links between nodes are cut, in one or both directions.
    Cut,
    /// A leader is cut off from all nodes for longer than its broker session, but its clients can still reach it.
    Stale,
    /// A machine's network and disk I/O stall, and then all delayed I/O completes at once.
    Stall,
    /// A wall clock jumps.
    Clock,
    /// A second process claims the identity of a running node.
    Double,
    /// An unauthenticated peer connects to the internal listener, or a client claims to be a replica.
    Unauthenticated,
    /// A machine comes back with an empty disk.
    Loss,
    /// Two of three disks are lost, and found again.
    Majority,
    /// A machine comes back with an old copy of its disk.
    Copy,
    /// A node's metadata log is truncated.
    Metadata,
    /// The end of a node's journal cannot be read.
    Tail,
    /// A part of a node's journal cannot be read.
    Hole,
    /// Files that are derived from a log are missing, empty, stale or garbage.
    Derived,
    /// Bytes of one node's segments are flipped.
    Flip,
}

/// Each kind with its name and its weight in the random draw.
const KINDS: [(&str, Kind, u64); 17] = [
    ("nothing", Kind::Nothing, 0),
    ("machine", Kind::Machine, 8),
    ("power", Kind::Power, 6),
    ("cut", Kind::Cut, 4),
    ("stale", Kind::Stale, 2),
    ("stall", Kind::Stall, 3),
    ("clock", Kind::Clock, 2),
    ("double", Kind::Double, 1),
    ("stranger", Kind::Unauthenticated, 2),
    ("loss", Kind::Loss, 3),
    ("majority", Kind::Majority, 1),
    ("copy", Kind::Copy, 1),
    ("metadata", Kind::Metadata, 1),
    ("tail", Kind::Tail, 1),
    ("hole", Kind::Hole, 1),
    ("derived", Kind::Derived, 1),
    ("flip", Kind::Flip, 1),
];

impl Kind {
    /// The names of all kinds.
    pub fn names() -> impl Iterator<Item = &'static str> {
        KINDS.iter().map(|(name, ..)| *name)
    }

    fn draw(rng: &Rng) -> Self {
        let mut left = rng.below(KINDS.iter().map(|(.., weight)| weight).sum());
        for (_, kind, weight) in KINDS {
            match left.checked_sub(weight) {
                Some(rest) => left = rest,
                None => return kind,
            }
        }
        Self::Nothing
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = KINDS.iter().find(|(name, ..)| *name == text);
        let (_, kind, _) = known.ok_or_else(|| format!("{text:?} is not a kind of fault"))?;
        Ok(*kind)
    }
}

/// One fault, with its duration if it has one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    Machine {
        at: usize,
        trouble: MachineFault,
    },
    /// These machines lose power, or their processes are killed.
    Down {
        at: Vec<usize>,
        is_killed: bool,
    },
    /// Connections over these links are refused.
    Cut {
        links: Vec<Link>,
        lasts: Duration,
    },
    /// These links silently drop all traffic in both directions.
    Silence {
        links: Vec<Link>,
        lasts: Duration,
    },
    Stall {
        at: usize,
        lasts: Duration,
    },
    Clock {
        at: usize,
        skew_ms: i64,
    },
    Double {
        at: usize,
        lasts: Duration,
    },
    /// An unauthenticated peer connects to a machine while these links are cut.
    Unauthenticated {
        at: usize,
        links: Vec<Link>,
        lasts: Duration,
    },
    Loss {
        at: usize,
    },
    Majority,
    Damage {
        at: usize,
        damage: Damage,
    },
}

impl Fault {
    pub(super) fn draw(world: &World<'_>, only: Option<Kind>) -> Option<Self> {
        let kind = only.unwrap_or_else(|| Kind::draw(&world.rng));
        let damage = |damage| Self::Damage {
            at: draw_target(world),
            damage,
        };
        Some(match kind {
            Kind::Nothing => return None,
            Kind::Machine => Self::Machine {
                at: draw_target(world),
                trouble: match world.rng.below(6) {
                    0 => MachineFault::Stop,
                    _ => MachineFault::draw(&world.rng),
                },
            },
            Kind::Power => {
                let mut at = match world.rng.below(5) {
                    0 => world.roster.machines(),
                    1 => vec![leader(world)],
                    2 => vec![controller(world)],
                    3 => vec![leader(world), controller(world)],
                    _ => vec![any(world)],
                };
                at.sort_unstable();
                at.dedup();
                let is_killed = coin(&world.rng);
                Self::Down { at, is_killed }
            }
            Kind::Cut => Self::cut(world),
            Kind::Stale => Self::Cut {
                links: links_of(world, leader(world)),
                lasts: longer_than_session(world),
            },
            Kind::Stall => Self::Stall {
                at: draw_target(world),
                lasts: long_or_short(world),
            },
            Kind::Clock => Self::Clock {
                at: draw_target(world),
                skew_ms: draw_skew(&world.rng),
            },
            Kind::Double => Self::Double {
                at: draw_target(world),
                lasts: millis(&world.rng, 500, 6_000),
            },
            Kind::Unauthenticated => {
                // Half of these faults target a leader and cut it off from its followers. The leader then waits for
                // their fetches, so a peer that poses as a follower could mislead it.
                let (at, links) = if coin(&world.rng) {
                    let at = leader(world);
                    (at, links_of(world, at))
                } else {
                    (draw_target(world), Vec::new())
                };
                let lasts = millis(&world.rng, 500, 6_000);
                Self::Unauthenticated { at, links, lasts }
            }
            Kind::Loss => {
                let at = draw_target(world);
                let may_lose = if world.plan.keeps_two_copies() {
                    may_lose_disk(world, at)
                } else {
                    is_whole(world) && world.is_powered()
                };
                return may_lose.then_some(Self::Loss { at });
            }
            Kind::Majority => Self::Majority,
            Kind::Copy => damage(Damage::OldCopy {
                age: millis(&world.rng, 50, 4_000),
            }),
            Kind::Metadata => damage(Damage::ShortMetadata),
            Kind::Tail => damage(Damage::JournalTail),
            Kind::Hole => damage(Damage::JournalHole),
            Kind::Derived => damage(Damage::DerivedFiles {
                age: millis(&world.rng, 50, 2_000),
            }),
            Kind::Flip => damage(Damage::FlippedBytes),
        })
    }

    /// Draws a fault that cuts one machine off from all others or from one other, in one or both directions.
    fn cut(world: &World<'_>) -> Self {
        let at = draw_target(world);
        let mut others = world.roster.machines();
        others.retain(|other| *other != at);
        if coin(&world.rng) {
            others = Vec::from_iter(pick(&world.rng, &others));
        }
        let name = |at: usize| world.machines[at].name;
        let out = others.iter().map(|other| (name(at), name(*other)));
        let back = others.iter().map(|other| (name(*other), name(at)));
        let lasts = long_or_short(world);
        let links = match world.rng.below(6) {
            0 => out.collect(),
            1 => back.collect(),
            2 | 3 => out.chain(back).collect(),
            _ => {
                let links = out.collect();
                return Self::Silence { links, lasts };
            }
        };
        Self::Cut { links, lasts }
    }

    /// Returns the period after the start of this fault in which another machine may lose power, or `None` if the other
    /// machines must stay up.
    fn concurrent_power_cut_period(&self, world: &World<'_>) -> Option<Duration> {
        match self {
            Self::Loss { .. } if !world.plan.keeps_two_copies() => None,
            Self::Cut { lasts, .. }
            | Self::Silence { lasts, .. }
            | Self::Stall { lasts, .. }
            | Self::Double { lasts, .. }
            | Self::Unauthenticated { lasts, .. } => Some(*lasts),
            Self::Machine { .. } | Self::Down { .. } | Self::Clock { .. } | Self::Loss { .. } => {
                Some(Duration::from_secs(1))
            }
            Self::Majority | Self::Damage { .. } => None,
        }
    }

    pub(super) fn inject(self, world: &mut World<'_>) -> Result<(), Stuck> {
        world.note(&format!("fault: {self:?}"));
        if let Some(lasts) = self.concurrent_power_cut_period(world)
            && world.rng.below(3) == 0
        {
            let most = u64::try_from(lasts.as_millis()).unwrap_or(0);
            let at = draw_target(world);
            let wait = millis(&world.rng, 0, most);
            world.cut_power_after(at, wait);
        }
        match self {
            Self::Machine { at, trouble } => world.inject_fault(at, trouble),
            Self::Down { at, is_killed } => {
                for at in at {
                    if is_killed {
                        world.kill(at)
                    } else {
                        world.cut_power(at)
                    }
                }
                Ok(())
            }
            Self::Cut { links, lasts } => world.cut_for(&links, lasts),
            Self::Silence { links, lasts } => world.hold_for(&links, lasts, true),
            Self::Stall { at, lasts } => world.pause_machine(at, lasts),
            Self::Clock { at, skew_ms } => {
                world.machines[at].host.set_skew(skew_ms);
                Ok(())
            }
            Self::Double { at, lasts } => world.double(at, lasts),
            Self::Unauthenticated { at, links, lasts } => {
                unauthenticated::start_peer(world, at, lasts);
                world.cut_for(&links, lasts)
            }
            Self::Loss { at } => {
                world.lose_disk(at);
                if world.plan.keeps_two_copies() {
                    return Ok(());
                }
                // Wait until the nodes notice the lost disk. The last intact replica must not fail while the replica on
                // the lost disk still counts as in sync.
                world.until("a lost disk is not noticed", |world| {
                    is_disk_loss_known(world, at)
                })
            }
            Self::Majority => disks::lose_majority(world),
            Self::Damage { at, damage } => disks::damage(world, at, damage),
        }
    }
}

/// Returns all links between a machine and the others, in both directions.
pub(super) fn links_of(world: &World<'_>, at: usize) -> Vec<Link> {
    let name = |at: usize| world.machines[at].name;
    let others = (0..world.nodes().len()).filter(|other| *other != at);
    let both = others.flat_map(|other| [(name(at), name(other)), (name(other), name(at))]);
    both.collect()
}

/// Whether this machine may lose its disk. That requires that all acknowledged records and all metadata also exist on
/// the other machines.
fn may_lose_disk(world: &World<'_>, at: usize) -> bool {
    let others_have_all = |image: &MetadataImage| {
        let mut partitions = image
            .topics()
            .flat_map(|topic| topic.partitions().map(|(_, state)| state));
        partitions.all(|state| {
            let mut holders = state.isr.iter().chain(&state.elr);
            holders.any(|node| machine_index(*node) != at)
        })
    };
    let nodes = inspectors(world);
    let all_know = nodes.iter().all(|node| {
        let image = node.image();
        image.is_some_and(|image| others_have_all(&image) && voters_match(world, node, &image))
    });
    let mut machines = world.roster.machines().into_iter();
    let are_known = machines.all(|other| other == at || is_directory_known(world, other));
    !nodes.is_empty() && all_know && are_known
}

/// Whether every node knows that this machine's node is fenced, or has re-registered with its new directory.
fn is_disk_loss_known(world: &World<'_>, at: usize) -> bool {
    let present = world.machines[at]
        .inspector()
        .and_then(|node| node.member());
    inspectors(world).iter().all(|node| {
        let image = node.image();
        let known = image.as_ref().and_then(|image| {
            let mut brokers = image.brokers();
            brokers.find(|broker| machine_index(broker.node) == at)
        });
        let is_new = |directory| present.is_some_and(|now| now.directory_id == directory);
        known.is_none_or(|known| known.fenced || is_new(known.directory_id))
    })
}

/// Draws a duration that is either shorter or longer than a broker session.
fn long_or_short(world: &World<'_>) -> Duration {
    let session = u64::try_from(world.plan.session().as_millis()).unwrap_or(0);
    if coin(&world.rng) {
        millis(&world.rng, 50, session / 2)
    } else {
        longer_than_session(world)
    }
}

fn longer_than_session(world: &World<'_>) -> Duration {
    let session = u64::try_from(world.plan.session().as_millis()).unwrap_or(0);
    millis(&world.rng, session, session * 3 / 2)
}

pub(super) fn draw_target(world: &World<'_>) -> usize {
    match world.rng.below(3) {
        0 => leader(world),
        1 => controller(world),
        _ => any(world),
    }
}

pub(super) fn any(world: &World<'_>) -> usize {
    pick(&world.rng, &world.roster.machines()).unwrap_or(0)
}

/// Returns the machine that leads the first partition according to some node's metadata, or else a random machine.
fn leader(world: &World<'_>) -> usize {
    let fallback = any(world);
    let image = inspectors(world).into_iter().find_map(|node| node.image());
    let leader = image.and_then(|image| {
        let topic = image.topic(TOPIC)?;
        topic.partition(PartitionId::new(0))?.leader
    });
    let leader = leader
        .map(machine_index)
        .filter(|at| world.roster.contains(*at));
    leader.unwrap_or(fallback)
}

pub(super) fn controller(world: &World<'_>) -> usize {
    let fallback = any(world);
    let leads = |machine: &Machine| machine.inspector().is_some_and(|node| node.is_controller());
    let found = world.nodes().iter().position(leads);
    found.unwrap_or(fallback)
}
