//! Adds a backup to the `cluster` scenario (odd seeds) or the `transactions` scenario (even seeds). The object store
//! has its own faults, the restore window lasts only seconds, and restores run during the faults. In two of three
//! seeds, topics are also tiered: a client reads their evicted records, and one more topic switches between compaction
//! and tiering.
//!
//! ```text
//! the base scenario ─► a leader that is cut off still reaches the store ─► an unclean election loses
//!      backed-up records ─► the store's faults end
//!      ─► the clocks jump beyond all windows ─► uploads and sweeps end ─► a last restore ─► the checker
//! ```
//! Checked: I18 and I20 (`crate::backup`, `TieringClients`). Out of scope: quorum recoveries, and the restore of groups
//! and users.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_remote::{PartitionKey, Version};
use chronik_server::Replica;
use chronik_types::{CollectBTree, Offset, PartitionId};
use tracing::Level;

use super::schedule::{Schedule, Shape};
use super::{FOUNDERS, Kind, is_whole, replicas, transactions};
use crate::backup::{Checker, Period, SimStore};
use crate::clients::{BackupClients, DEPOSED, LOSSY, TieringClients};
use crate::machine::{Plan, Variant, machine_index};
use crate::machine_fault::{coin, millis};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Stuck, WAIT_MAX, World};

/// The final clock skew of all nodes, which exceeds every earlier skew.
const FINAL_SKEW_MS: i64 = 80_000;

/// Runs a seed to its end. With `only`, all faults are of that kind and the settings are fixed.
#[must_use]
pub fn run(seed: u64, only: Option<Kind>, level: Level) -> Report {
    let shape = match only {
        None if seed.is_multiple_of(3) => Shape::draw(seed),
        _ => Shape::FIXED,
    };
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
        pause_max: 400,
    };
    run_scenario(plan, level, &load, |world, clients| {
        let store = SimStore::draw(seed, &world.recorder);
        world.backup = Some(Checker::new(&store, &world.recorder, seed));
        // Most seeds use small clock skews. The skews of the other scenarios exceed the restore window, so a node with
        // a fast clock would delete all but the newest objects from the store.
        let has_close_clocks = world.rng.below(4) > 0;
        for machine in &world.machines {
            machine.host.set_store(store.clone());
            machine
                .host
                .set("chronik.remote.restore.window.ms", store.window_ms);
            if has_close_clocks {
                machine
                    .host
                    .set_skew(world.rng.below(600).cast_signed() - 300);
            }
        }
        let own = BackupClients::new(clients, &store, seed.is_multiple_of(2));
        let restorer = own.clone();
        world.start_in_background("restorer", move || restorer.clone().restore_repeatedly());
        let is_tiered = seed / 2 % 3 != 2;
        if is_tiered {
            let tiering = TieringClients {
                clients: clients.clone(),
                store: store.clone(),
                has_deletions: seed.is_multiple_of(2),
            };
            world.start_in_background("cold-reader", move || tiering.clone().run());
        }
        if seed.is_multiple_of(2) {
            transactions::all(world, clients, only, shape)?;
        } else {
            let schedule = shape.has_operations.then(|| Schedule::new(world, clients));
            super::all(world, clients, only, |world| {
                super::make_usual_faults(world, clients, only, schedule.as_ref())
            })?;
        }
        if !shape.has_operations && (seed / 2).is_multiple_of(3) {
            depose_leader(world, &own, &store)?;
        }
        if !shape.has_operations {
            store.set_healed(false);
            lose_records(world, &own, is_tiered)?;
        }
        finish(world, &store, own)
    })
}

/// Cuts a leader off while its backup lags. Its successor uploads some chunks, and then only the deposed leader can
/// reach the store. The deposed leader must neither evict based on its own manifest, nor delete the chunks that the
/// successor has not yet published.
fn depose_leader(
    world: &mut World<'_>,
    clients: &BackupClients,
    store: &SimStore,
) -> Result<(), Stuck> {
    let writer = clients.clone();
    world.start_in_background("deposed-writer", move || writer.clone().write_deposed());
    clients.set_writing(true);
    let state = |world: &World<'_>| {
        let topic = world.watch.newest()?.topic(DEPOSED)?;
        let id = PartitionId::new(0);
        Some(((topic.id, id), topic.partition(id)?.clone()))
    };
    let leader = |world: &World<'_>| state(world)?.1.leader.map(machine_index);
    world.until("the deposed topic is not tiered", |world| {
        let newest = state(world).and_then(|(key, _)| world.backup.as_ref()?.newest(key));
        newest.is_some_and(|manifest| manifest.may_have_evicted) && is_whole(world)
    })?;
    let deposed = leader(world).expect("the cluster is whole");
    let key = state(world).expect("it is tiered").0;
    let machines = 0..world.nodes().len();
    machines
        .clone()
        .for_each(|at| store.script(at, Some(Period::Down)));
    world.run_for(millis(&world.rng, 1_500, 3_000))?;
    clients.set_writing(false);
    let unpublished = |world: &World<'_>| world.backup.as_ref()?.unpublished(key);
    let before = unpublished(world).expect("it has a manifest");
    let name = world.machines[deposed].name;
    let links: Vec<_> = world
        .others(deposed)
        .into_iter()
        .flat_map(|other| [(name, other), (other, name)])
        .collect();
    world.while_cut(&links, |world| {
        world.until("the deposed leader has no successor", |world| {
            leader(world).is_some_and(|at| at != deposed)
        })?;
        let successor = leader(world).expect("it was just elected");
        store.script(successor, Some(Period::Slow));
        let deadline = world.sim.elapsed() + Duration::from_secs(10);
        world.until("the time does not pass", |world| {
            let has_part = |(newest, count): (Version, usize)| {
                newest.epoch > before.0.epoch && count > before.1
            };
            unpublished(world).is_some_and(has_part) || world.sim.elapsed() > deadline
        })?;
        store.script(successor, Some(Period::Down));
        store.script(deposed, Some(Period::Good));
        world.run_for(Duration::from_secs(9))
    })?;
    machines.for_each(|at| store.script(at, None));
    world.until("the deposed leader does not return", is_whole)
}

/// Loses records through an unclean election: a partition's follower is down while the backup advances, and then
/// returns as the only live replica.
fn lose_records(
    world: &mut World<'_>,
    clients: &BackupClients,
    is_tiered: bool,
) -> Result<(), Stuck> {
    let writer = clients.clone();
    world.start_in_background("lossy-writer", move || {
        writer.clone().write_lossy(is_tiered)
    });
    clients.set_writing(true);
    let state = |world: &World<'_>| {
        let topic = world.watch.newest()?.topic(LOSSY)?;
        let id = PartitionId::new(0);
        Some(((topic.id, id), topic.partition(id)?.clone()))
    };
    let last_chunk = |world: &World<'_>| {
        let newest = world.backup.as_ref()?.newest(state(world)?.0)?;
        newest.entries().next_back().copied()
    };
    world.until("the lossy topic is not backed up", |world| {
        last_chunk(world).is_some() && is_whole(world)
    })?;
    world.until("the lossy topic is not evicted", |world| {
        let mut own = replicas(world).into_iter().flatten();
        let has_all = |replica: Replica| {
            replica.log.key().topic.as_str() == LOSSY
                && replica.log.offsets().log_start == Offset::ZERO
        };
        !is_tiered || (!own.any(has_all) && is_whole(world))
    })?;
    let (lossy, before) = state(world).expect("it is backed up");
    let leader = before
        .leader
        .map(machine_index)
        .expect("the cluster is whole");
    let follower = before
        .replicas
        .iter()
        .map(|node| machine_index(*node))
        .find(|at| *at != leader);
    let follower = follower.expect("it has two replicas");
    let kept = leaders(world)
        .get(&lossy)
        .map(|replica| replica.log.offsets().log_end);
    world.kill_without_restart(follower);
    world.until("the backup does not pass the follower", |world| {
        last_chunk(world).map(|chunk| chunk.end) > kept
    })?;
    world.run_for(millis(&world.rng, 0, 1_000))?;
    let lost = last_chunk(world).expect("it is backed up");
    world.kill_without_restart(leader);
    clients.set_writing(coin(&world.rng));
    world.start_node_after(follower, Duration::ZERO);
    world.until("there is no unclean election", |world| {
        state(world).is_some_and(|(_, now)| now.leader.map(machine_index) == Some(follower))
    })?;
    world.start_node_after(leader, millis(&world.rng, 0, 1_000));
    world.run_for(millis(&world.rng, 0, 1_500))?;
    clients.set_writing(true);
    world.until("the new records are not backed up", |world| {
        last_chunk(world).is_some_and(|chunk| chunk.last_epoch > lost.last_epoch)
    })?;
    clients.set_writing(false);
    if !world
        .backup
        .as_ref()
        .is_some_and(|checker| checker.has_history_of(lossy, &lost))
    {
        let text = format!("I18: no generation has the lost records below {}", lost.end);
        world.recorder.violation(text);
    }
    let newest = world
        .backup
        .as_ref()
        .and_then(|checker| checker.newest(lossy));
    if let Some(start) = newest
        .map(|manifest| manifest.log_start)
        .filter(|log_start| *log_start > Offset::ZERO)
    {
        let text = format!("I20: the new generation has dropped the records below {start}");
        world.recorder.violation(text);
    }
    Ok(())
}

fn leaders(world: &World<'_>) -> BTreeMap<PartitionKey, Replica> {
    let all = replicas(world).into_iter().flatten();
    let led = all.filter(|replica| replica.status.is_some_and(|status| status.leads));
    led.map(|replica| {
        (
            (replica.log.key().topic_id, replica.log.key().partition),
            replica,
        )
    })
    .collect_btree()
}

fn finish(world: &mut World<'_>, store: &SimStore, clients: BackupClients) -> Result<(), Stuck> {
    store.set_healed(true);
    world.until_ready()?;
    world.until("late writes do not land", |world| {
        !store.has_late_writes(world.sim.elapsed()) && is_whole(world)
    })?;
    for machine in world.nodes() {
        machine.host.set_skew(FINAL_SKEW_MS);
    }
    let deadline = world.sim.elapsed() + WAIT_MAX;
    let unfinished = |world: &World<'_>| {
        world
            .backup
            .as_ref()?
            .unfinished(world.watch.newest()?, &leaders(world))
    };
    while let Some(text) = unfinished(world) {
        if world.sim.elapsed() > deadline {
            return Err(Stuck(format!("I18: {text}")));
        }
        world.run_for(Duration::from_millis(200))?;
    }
    world.note("the store has all records and no orphan");
    if let Some(mut checker) = world.backup.take() {
        checker.finish(&world.watch, &leaders(world));
    }
    world.start("last-restorer", clients.restore_whole());
    world.until_clients_end("the last restore does not end")
}
