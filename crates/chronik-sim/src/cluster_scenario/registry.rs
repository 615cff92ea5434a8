//! The cluster of [`super`] with concurrent registrations of schemas through all nodes, while the leader
//! of `_schemas` and the controller fail.
//!
//! ```text
//! form ─► clients at work, fault after fault ─► all faults end ─► all ids are read ─► replicas are compared
//! ```
//! Checked: an acknowledged id is never lost, given to another schema or reported as missing (I17),
//! registrations succeed again (I12), and the replicas are equal (I2).
//! Out of scope: cluster operations, and faults that destroy data.

use std::time::Duration;

use chronik_types::PartitionId;
use tracing::Level;

use super::cluster_faults::{Fault, any, links_of};
use super::schedule::Shape;
use super::{FOUNDERS, Kind, compare_replicas, ends_are_equal, is_whole, log_replica_offsets};
use crate::machine::{Plan, Variant, machine_index};
use crate::machine_fault::{MachineFault, coin, millis, pick};
use crate::registry::{Phase, RegistryClients};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Stuck, World};

const BROKER_SESSION_MS: u64 = 1000;
const KINDS: [Kind; 3] = [Kind::Power, Kind::Cut, Kind::Stall];
/// The number of new ids to wait for before each fault, and after the last one.
const IDS_BETWEEN_FAULTS: usize = 5;

/// Runs a seed to its end. With `only`, all faults are of that kind and the settings are fixed.
#[must_use]
pub fn run(seed: u64, only: Option<Kind>, level: Level) -> Report {
    let mut settings = only.map_or_else(|| Settings::draw(seed), |_| Settings::FIXED);
    settings.broker_session_ms = Some(BROKER_SESSION_MS);
    let plan = Plan {
        seed,
        variant: Variant::Honest,
        machines: Shape::FIXED.machines,
        founders: FOUNDERS,
        initial_level: Shape::FIXED.initial_level,
        settings,
    };
    let load = Load {
        replicas: 3,
        pause_max: 0,
    };
    run_scenario(plan, level, &load, |world, clients| {
        let registry = start(world)?;
        for _ in 0..2 + world.rng.below(2) {
            until_ids_are_acknowledged(world, &registry)?;
            inject(world, only)?;
        }
        finish(world, &registry)?;
        compare_replicas(world, clients);
        Ok(())
    })
}

fn start(world: &mut World<'_>) -> Result<RegistryClients, Stuck> {
    let registry = RegistryClients::new(world.plan.seed, &world.recorder);
    for machine in world.nodes() {
        machine.host.set("replica.lag.time.max.ms", "1500");
        machine.host.set_registry(registry.clone());
    }
    world.outage_max = BROKER_SESSION_MS * 3 / 2;
    world.defer_node_starts();
    for founder in 0..FOUNDERS {
        world.start_node_after(founder, Duration::ZERO);
    }
    world.until_ready()?;
    registry.enter(Phase::Working);
    world.until("_schemas is not led and in sync", is_whole)?;
    Ok(registry)
}

fn until_ids_are_acknowledged(
    world: &mut World<'_>,
    registry: &RegistryClients,
) -> Result<(), Stuck> {
    let target = registry.acknowledged() + IDS_BETWEEN_FAULTS;
    world.until("no schema is registered", |_| {
        registry.acknowledged() >= target
    })?;
    world.run_for(millis(&world.rng, 1, 100))
}

fn inject(world: &mut World<'_>, only: Option<Kind>) -> Result<(), Stuck> {
    let leader = leader(world).unwrap_or_else(|| any(world));
    let fault = match (only, world.rng.below(4)) {
        (None, 0) => Some(Fault::Down {
            at: vec![leader],
            is_killed: coin(&world.rng),
        }),
        (None, 1 | 2) => Some(Fault::Cut {
            links: links_of(world, leader),
            lasts: millis(&world.rng, 1500, 3000),
        }),
        _ => Fault::draw(world, only.or_else(|| pick(&world.rng, &KINDS))),
    };
    match fault {
        // A fault that makes a client host unreachable is skipped, because these clients have no host of their own.
        None
        | Some(Fault::Machine {
            trouble: MachineFault::Unreachable { .. },
            ..
        }) => Ok(()),
        Some(fault) => fault.inject(world),
    }
}

/// The machine that leads `_schemas`.
fn leader(world: &World<'_>) -> Option<usize> {
    let topic = world.watch.newest()?.registry_topic()?;
    topic
        .partition(PartitionId::new(0))?
        .leader
        .map(machine_index)
}

fn finish(world: &mut World<'_>, registry: &RegistryClients) -> Result<(), Stuck> {
    world.note("no more trouble");
    world.until("power cuts do not end", World::is_powered)?;
    world.until_ready()?;
    world.until("_schemas is not in sync again", is_whole)?;
    until_ids_are_acknowledged(world, registry)?;
    registry.enter(Phase::Comparing);
    world.until("not all nodes serve the schemas", |_| {
        registry.compared() == FOUNDERS
    })?;
    let equal = world.until("not all replicas come to the same end", ends_are_equal);
    equal.inspect_err(|_| log_replica_offsets(world))
}
