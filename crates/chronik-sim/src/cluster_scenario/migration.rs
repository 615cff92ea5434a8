//! Runs the `transactions` scenario while its topics are copied to a second cluster, and then promotes the copies.
//!
//! ```text
//! the base scenario, and a copy that crashes ─┬─ the clients end ─► promote ─┬─► both clusters are compared
//!                                             └─ at any time ─────► force ───┘
//! ```
//! The promotion is crashed after its first step, run again and crashed after its second step, and so on. Every third
//! seed forces the promotion. Checked: I19 (`crate::clients::MigrationClients`). Out of scope: cluster operations, and
//! `migrate back`.

use tracing::Level;

use super::schedule::Shape;
use super::{FOUNDERS, Kind, transactions};
use crate::clients::MigrationClients;
use crate::machine::{Plan, Variant};
use crate::machine_fault::coin;
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::target_cluster::{MIGRATOR, TargetCluster};
use crate::world::{Stuck, World};

/// The limit on promotion runs, which is far above the number of steps in a promotion.
const RUNS_MAX: u64 = 2_000;

/// Runs a seed to its end. With `only`, all faults are of that kind and the settings are fixed.
#[must_use]
pub fn run(seed: u64, only: Option<Kind>, level: Level) -> Report {
    let shape = Shape::FIXED;
    let plan = Plan {
        seed,
        variant: Variant::Honest,
        machines: shape.machines,
        founders: FOUNDERS,
        initial_level: shape.initial_level,
        settings: only.map_or_else(|| Settings::draw(seed), |_| Settings::FIXED),
    };
    let load = Load {
        replicas: 3,
        pause_max: 300,
    };
    run_scenario(plan, level, &load, |world, clients| {
        world.target = Some(TargetCluster::start(&mut world.sim, plan, &world.recorder));
        let own = MigrationClients::new(clients);
        let migrator = own.clone();
        world.start_in_background(MIGRATOR, move || migrator.clone().run());
        transactions::all(world, clients, only, shape)?;
        finish(world, &own)
    })
}

fn finish(world: &mut World<'_>, clients: &MigrationClients) -> Result<(), Stuck> {
    clients.end_source();
    let has_calm_target = coin(&world.rng);
    while !clients.is_done() {
        let runs = clients.runs();
        if runs > RUNS_MAX {
            return Err(Stuck("the promotion never succeeds".to_owned()));
        }
        if let Some(target) = &mut world.target
            && (has_calm_target || clients.is_promoted())
        {
            target.end_faults();
        }
        world.until("the migration hangs", |_| clients.runs() > runs)?;
    }
    Ok(())
}
