//! Runs the clients and checks of the `cluster` scenario while the links between the nodes flip bits that TCP checksums
//! do not detect.
//!
//! Half of the seeds add the cluster scenario's faults, so that elections, truncations and catch-ups also use the
//! faulty links.

use chronik_io::net::faults::{self, Faults, LinkFault};
use chronik_types::ChronikVersion;
use tracing::Level;

use super::{FOUNDERS, all, inject_random_faults};
use crate::machine::{INTERNAL_PORT, Plan, Variant};
use crate::machine_fault::{coin, millis};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Stuck, World};

/// Runs a seed to its end.
#[must_use]
pub fn run(seed: u64, level: Level) -> Report {
    let plan = Plan {
        seed,
        variant: Variant::Honest,
        machines: FOUNDERS,
        founders: FOUNDERS,
        initial_level: ChronikVersion::NEWEST,
        settings: Settings::draw(seed),
    };
    let load = Load {
        replicas: 3,
        pause_max: 400,
    };
    run_scenario(plan, level, &load, |world, clients| {
        all(world, clients, None, flip_bits)
    })
}

fn flip_bits(world: &mut World<'_>) -> Result<(), Stuck> {
    let hosts: Vec<_> = world
        .nodes()
        .iter()
        .map(|machine| world.sim.lookup(machine.name))
        .collect();
    let has_other_faults = coin(&world.rng);
    // Bit flips are rarer in a run with other faults. After those faults the scenario waits for repairs and restarts,
    // which need links that mostly work.
    let one_in = if has_other_faults { 100 } else { 10 } * (1 + world.rng.below(4));
    let mut links = Vec::new();
    for from in &hosts {
        for to in hosts.iter().filter(|to| *to != from) {
            if links.is_empty() || coin(&world.rng) {
                links.push((*from, *to, LinkFault::FlipsBits(one_in)));
            }
        }
    }
    world.note(&format!(
        "{} links flip a bit in one of {one_in} writes",
        links.len()
    ));
    let flipping = Faults {
        links,
        ..Faults::default()
    };
    faults::set(INTERNAL_PORT, &world.rng, flipping);
    if has_other_faults {
        inject_random_faults(world, None)?;
    } else {
        world.run_for(millis(&world.rng, 5_000, 15_000))?;
    }
    faults::set(INTERNAL_PORT, &world.rng, Faults::default());
    world.note("the links are repaired");
    Ok(())
}
