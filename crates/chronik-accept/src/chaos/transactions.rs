//! The chaos run with transactions: each application copies the input topic to its own output topic, exactly once,
//! while nodes and applications are killed and paused.
//!
//! ```text
//! observer ─► input ─► each application ─► its output topic ─► observer (read_committed) ─► tally
//! ```
//! The inputs are consecutive numbers, starting at 0. At the end, every application is restarted once more. If an
//! application has written outputs without committing the offsets of their inputs, this restart produces duplicates. A
//! new observer then reads all outputs again.
//!
//! Checks I7, I8 and I9. Out of scope: network partitions, disk faults and delayed requests, which the simulation
//! covers.

mod program;
mod system;
mod tally;

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use tokio::time::sleep;

pub(super) use self::program::Application;
use self::program::INSTANCES;
use self::system::System;
use super::Options;
use super::report::{self, Injected};
use super::rounds::Rounds;
use crate::Failure;
use crate::cluster::NODES;

/// No fault begins while an input older than this still lacks its output, so that a series of faults cannot starve an
/// application in a correct cluster.
const BACKLOG_AGE_MAX: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    KillNodes,
    KillApplications,
    KillBoth,
    RestartNode,
    PauseNode,
    PauseApplications,
}

/// One fault, with all the parameters that were drawn from the seed. A fault with an instance number affects the
/// instance with that number in every application.
#[derive(Debug)]
enum Fault {
    Kill {
        nodes: Vec<i32>,
        instances: Vec<usize>,
        down: Duration,
    },
    RestartNode {
        node: i32,
    },
    PauseNode {
        node: i32,
        lasts: Duration,
    },
    /// Pauses an instance for longer than its session timeout, and often longer than its transaction timeout, so that
    /// it resumes as a zombie.
    PauseApplications {
        instance: usize,
        lasts: Duration,
    },
}

pub(super) async fn run(options: &Options, seed: u64) -> Result<String, Failure> {
    let mut system = System::start(options).await?;
    let mut faults = Vec::new();
    let result = exercise(&mut system, options, seed, &mut faults).await;
    let tally = system.stop(result.err());
    if !tally.anomalies.is_empty() {
        let flags = format!("{} --seed {seed}", flags(options));
        let report = report::failure(&tally.anomalies, &faults, &flags, &options.work);
        return Err(Failure::new(report));
    }
    let faults = report::counts(&faults, &Kind::ALL);
    Ok(format!("{faults}\n{tally}"))
}

fn flags(options: &Options) -> String {
    let names = options.applications.iter().map(ToString::to_string);
    let names: Vec<String> = names.collect();
    format!("--transactions --applications {}", names.join(","))
}

async fn exercise(
    system: &mut System<'_>,
    options: &Options,
    seed: u64,
    faults: &mut Vec<Injected<Kind>>,
) -> Result<(), Failure> {
    system.wait_for_new_outputs().await?;
    let mut rng = SmallRng::seed_from_u64(seed);
    let end = system.elapsed() + Duration::from_secs(options.seconds);
    let mut rounds = Rounds::new(&Kind::ALL, end);
    while let Some(kind) = rounds.next(system.elapsed(), &mut rng) {
        let fault = kind.draw(&mut rng);
        sleep(Duration::from_millis(rng.random_range(500..3000))).await;
        let injected = Injected::now(system.elapsed(), kind, &fault);
        println!("{injected}");
        faults.push(injected);
        fault.inject(system).await?;
        system.wait_healthy().await?;
        system.wait_for_backlog(BACKLOG_AGE_MAX).await?;
    }
    let restart = Fault::Kill {
        nodes: Vec::new(),
        instances: INSTANCES.to_vec(),
        down: Duration::ZERO,
    };
    restart.inject(system).await?;
    system.wait_for_new_outputs().await?;
    system.verify_end().await
}

impl Kind {
    const ALL: [Self; 6] = [
        Self::KillNodes,
        Self::KillApplications,
        Self::KillBoth,
        Self::RestartNode,
        Self::PauseNode,
        Self::PauseApplications,
    ];

    fn draw(self, rng: &mut impl Rng) -> Fault {
        let mut nodes = NODES.to_vec();
        let mut instances = INSTANCES.to_vec();
        nodes.shuffle(rng);
        instances.shuffle(rng);
        let node = nodes[0];
        let instance = instances[0];
        nodes.truncate([1, 1, 2, 3][rng.random_range(0..4)]);
        instances.truncate(rng.random_range(1..=INSTANCES.len()));
        let down = Duration::from_millis(rng.random_range(0..2000));
        let kill = |nodes, instances| Fault::Kill {
            nodes,
            instances,
            down,
        };
        match self {
            Self::KillNodes => kill(nodes, Vec::new()),
            Self::KillApplications => kill(Vec::new(), instances),
            Self::KillBoth => kill(nodes, instances),
            Self::RestartNode => Fault::RestartNode { node },
            Self::PauseNode => Fault::PauseNode {
                node,
                lasts: Duration::from_millis(rng.random_range(300..12_000)),
            },
            Self::PauseApplications => Fault::PauseApplications {
                instance,
                lasts: Duration::from_millis(rng.random_range(7000..15_000)),
            },
        }
    }
}

impl Fault {
    /// Injects the fault. Returns once all processes are running again, without waiting for the cluster to be healthy.
    async fn inject(&self, system: &mut System<'_>) -> Result<(), Failure> {
        system.check()?;
        match self {
            Self::Kill {
                nodes,
                instances,
                down,
            } => {
                for node in nodes {
                    system.cluster.kill(*node)?;
                }
                system.kill_applications(instances);
                sleep(*down).await;
                for node in nodes {
                    system.cluster.start(*node)?;
                }
                system.start_applications(instances)
            }
            Self::RestartNode { node } => {
                system.cluster.terminate(*node)?;
                system.cluster.start(*node)
            }
            Self::PauseNode { node, lasts } => {
                system.cluster.silence(*node)?;
                sleep(*lasts).await;
                system.cluster.unsilence(*node)
            }
            Self::PauseApplications { instance, lasts } => {
                system.pause_applications(*instance, *lasts).await
            }
        }
    }
}
