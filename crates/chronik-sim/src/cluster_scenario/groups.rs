//! The cluster of [`super`] with a consumer group, a Streams group and a share group, whose coordinators
//! and partition leaders fail.
//!
//! ```text
//! form ─► clients at work, fault after fault ─► all faults end ─► the groups settle ─► replicas are compared
//! ```
//! Checked: a partition has one owner and a stable group owns all partitions (I10), the share group neither repeats
//! nor skips a record (I16) and finishes all records (I12), loses no failed job (I28), and the replicas are equal (I2).
//! Out of scope: cluster operations, and faults that destroy data.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tracing::Level;

use super::cluster_faults::{Fault, any, controller, links_of};
use super::schedule::Shape;
use super::{FOUNDERS, Kind, compare_replicas, ends_are_equal, is_whole, log_replica_offsets};
use crate::clients::{Clients, GroupClients, TOPIC};
use crate::machine::{Plan, Variant, machine_index};
use crate::machine_fault::{MachineFault, coin, millis, pick};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Link, Stuck, World};

/// The host of all members. A single host makes each simulation step cheaper.
const MEMBERS: &str = "members";
const BROKER_SESSION_MS: u64 = 1000;
const KINDS: [Kind; 6] = [
    Kind::Power,
    Kind::Power,
    Kind::Cut,
    Kind::Stale,
    Kind::Stall,
    Kind::Machine,
];
/// A fault waits for this many confirmed acknowledgements, but no longer than `WAIT_MAX`.
const CONFIRMATIONS_BEFORE_FAULT: usize = 10;
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Runs a seed to its end. With `only`, all faults are of that kind and the settings are fixed.
#[must_use]
pub fn run(seed: u64, only: Option<Kind>, level: Level) -> Report {
    let mut settings = only.map_or_else(|| Settings::draw(seed), |_| Settings::FIXED);
    settings.broker_session_ms = Some(BROKER_SESSION_MS);
    settings.batch_bytes_max = None;
    // Producer expiry is turned off, because the writer retries only if its producer state cannot expire.
    settings.producer_expiration_ms = None;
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
        pause_max: 160,
    };
    run_scenario(plan, level, &load, |world, clients| {
        let groups = start(world, clients)?;
        for _ in 0..2 + world.rng.below(2) {
            until_records_flow(world, &groups)?;
            inject(world, &groups, only)?;
        }
        finish(world, clients, &groups)
    })
}

fn start(world: &mut World<'_>, clients: &Clients) -> Result<GroupClients, Stuck> {
    let shards = if coin(&world.rng) { "1" } else { "3" };
    world.note(&format!("settings: offsets.topic.num.partitions={shards}"));
    for machine in world.nodes() {
        machine.host.set("offsets.topic.num.partitions", shards);
        machine.host.set("replica.lag.time.max.ms", "1500");
        for (name, value) in GroupClients::NODE_SETTINGS {
            machine.host.set(name, value);
        }
    }
    world.outage_max = BROKER_SESSION_MS * 3 / 2;
    world.defer_node_starts();
    for founder in 0..FOUNDERS {
        world.start_node_after(founder, Duration::ZERO);
    }
    world.until_ready()?;
    let groups = GroupClients::new(clients);
    world.start("admin", groups.clone().prepare());
    world.until_clients_end("the groups are not configured")?;
    world.until("not all partitions are led and in sync", is_whole)?;
    world.start(MEMBERS, groups.clone().run());
    Ok(groups)
}

/// Waits until records are being delivered, because a cluster that is still recovering from the last fault has no
/// deliveries to disturb.
fn until_records_flow(world: &mut World<'_>, groups: &GroupClients) -> Result<(), Stuck> {
    let confirmations = || groups.observed().deliveries.confirmations();
    let target = confirmations() + CONFIRMATIONS_BEFORE_FAULT;
    let deadline = world.sim.elapsed() + WAIT_MAX;
    world.until("the wait for records does not end", |world| {
        confirmations() >= target || world.sim.elapsed() > deadline
    })?;
    world.run_for(millis(&world.rng, 10, 400))?;
    if is_whole(world) {
        groups.observed().may_be_partitioned = false;
    }
    Ok(())
}

fn inject(world: &mut World<'_>, groups: &GroupClients, only: Option<Kind>) -> Result<(), Stuck> {
    let coordinator = groups.observed().share_coordinator;
    let coordinator = coordinator.unwrap_or_else(|| any(world));
    if only.is_none()
        && let Some(leader) = third_leader(world, coordinator)
        && world.rng.below(3) == 0
    {
        return replace_leader_unnoticed(world, groups, leader);
    }
    let fault = match (only, world.rng.below(6)) {
        (None, 0) => Some(Fault::Down {
            at: vec![coordinator],
            is_killed: coin(&world.rng),
        }),
        (None, 1) => Some(Fault::Cut {
            links: links_of(world, coordinator),
            lasts: millis(&world.rng, 1200, 2500),
        }),
        _ => Fault::draw(world, only.or_else(|| pick(&world.rng, &KINDS))),
    };
    let Some(mut fault) = fault else {
        return Ok(());
    };
    match &mut fault {
        Fault::Machine {
            trouble: MachineFault::Unreachable { host, .. },
            ..
        } => *host = MEMBERS,
        Fault::Down { .. } => {}
        _ => groups.observed().may_be_partitioned = true,
    }
    fault.inject(world)
}

/// Returns a machine that leads a partition and hosts neither the controller nor the coordinator.
fn third_leader(world: &World<'_>, coordinator: usize) -> Option<usize> {
    let others = [coordinator, controller(world)];
    let partitions = world.watch.newest()?.topic(TOPIC)?.partitions();
    let mut leaders = partitions.filter_map(|(_, state)| state.leader.map(machine_index));
    leaders.find(|at| others[0] != others[1] && !others.contains(at))
}

/// Cuts a leader off from the controller only, so that both the old and the new leader can reach the share group's
/// coordinator. The members pause until the new leader has taken over, so that both leaders have the same records to
/// deliver.
fn replace_leader_unnoticed(
    world: &mut World<'_>,
    groups: &GroupClients,
    leader: usize,
) -> Result<(), Stuck> {
    let [leader, controller] = [leader, controller(world)].map(|at| world.machines[at].name);
    world.note(&format!("fault: {leader} is cut off from {controller}"));
    let links: [Link; 2] = [(leader, controller), (controller, leader)];
    groups.observed().is_paused = true;
    world.run_for(Duration::from_millis(500))?;
    groups.observed().may_be_partitioned = true;
    world.cut_for(&links, Duration::from_millis(BROKER_SESSION_MS))?;
    groups.observed().is_paused = false;
    world.cut_for(&links, millis(&world.rng, 400, 900))
}

fn finish(world: &mut World<'_>, clients: &Clients, groups: &GroupClients) -> Result<(), Stuck> {
    world.note("no more trouble");
    world.until("power cuts do not end", World::is_powered)?;
    world.until_ready()?;
    // The cluster must be healthy first, because a deposed leader whose connection to the controller still hangs would
    // report a stale log end offset.
    world.until("not all partitions are in sync again", is_whole)?;
    // Let the members work for a while without faults. No leader changes any more, so a record that a member abandons
    // is redelivered only when its acquisition lock expires.
    until_records_flow(world, groups)?;
    clients.stopping.store(true, Ordering::Relaxed);
    world.until_clients_end("the clients do not end")?;
    let equal = world.until("not all replicas come to the same end", ends_are_equal);
    equal.inspect_err(|_| log_replica_offsets(world))?;
    compare_replicas(world, clients);
    Ok(())
}
