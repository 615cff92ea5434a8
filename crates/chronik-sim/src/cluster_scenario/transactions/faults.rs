//! Faults that are timed by the progress of transactions.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_server::Replica;
use chronik_types::{LeaderEpoch, Offset, PartitionId, TRANSACTION_STATE};

use super::stalls::{Stalls, Target};
use crate::clients::TransactionClients;
use crate::cluster_scenario::compacted;
use crate::machine_fault::{coin, millis, pick};
use crate::world::{Stuck, World};

/// How long a fault waits for its trigger condition.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The position of the transaction's state in Kafka's `TransactionLogValue`, and the code of PrepareCommit.
const STATE_POSITION: usize = 16;
const PREPARE_COMMIT: u8 = 2;
const RECORDS_BEFORE_FAULT: usize = 15;
const STEP: Duration = Duration::from_millis(1);

/// Each stall target with its period in milliseconds. The longest period exceeds the clients' request timeout, so that
/// a request on an old connection arrives after its retry on a new one.
const RANDOM_STALLS: [(Target, u64); 3] = [
    (Target::OneIn(3), 40),
    (Target::OneIn(6), 150),
    (Target::OneIn(8), 1200),
];
const COORDINATOR_STALLS: [(Target, u64); 2] =
    [(Target::Verification, 150), (Target::Replication, 150)];

pub(super) fn inject(world: &mut World<'_>, clients: &TransactionClients) -> Result<(), Stuck> {
    until_records_flow(world)?;
    match world.rng.below(4) {
        0 | 1 => {
            world.note("fault: the coordinator stops after each record");
            (0..=world.rng.below(4)).try_for_each(|_| stop_coordinator(world, None))
        }
        2 => {
            world.note("fault: a leader stops between data and marker");
            stop_when(world, None, |world| {
                let mut leaders = leaders(world);
                leaders.retain(|(_, leader)| leader.log.first_open_transaction().is_some());
                pick(&world.rng, &leaders).map(|(machine, _)| machine)
            })
        }
        _ => stall(world, clients, &RANDOM_STALLS),
    }
}

/// Delays the coordinators' partition verifications or the replication of their records.
pub(super) fn delay_coordinators(
    world: &mut World<'_>,
    clients: &TransactionClients,
) -> Result<(), Stuck> {
    until_records_flow(world)?;
    stall(world, clients, &COORDINATOR_STALLS)
}

/// Waits until records are being acknowledged, because a cluster that is still recovering from the last fault has no
/// transactions to disturb.
fn until_records_flow(world: &mut World<'_>) -> Result<(), Stuck> {
    let target = world.recorder.acknowledged() + RECORDS_BEFORE_FAULT;
    let has_reached = |world: &World<'_>| (world.recorder.acknowledged() >= target).then_some(0);
    run_until(world, WAIT_MAX, None, has_reached).map(drop)
}

fn stall(
    world: &mut World<'_>,
    clients: &TransactionClients,
    shapes: &[(Target, u64)],
) -> Result<(), Stuck> {
    let (target, period_ms) = pick(&world.rng, shapes).unwrap_or(shapes[0]);
    let mut stalls = Stalls::begin(world, target, period_ms);
    if target != Target::Replication {
        clients.set_racing(true);
        let lasts = millis(&world.rng, 500, 1500);
        run_until(world, lasts, Some(&mut stalls), |_| None)?;
        clients.set_racing(false);
    }
    if target == Target::Replication || coin(&world.rng) {
        stop_coordinator(world, Some(&mut stalls))?;
    }
    stalls.end(world);
    Ok(())
}

/// The leader replicas, with the indexes of their machines.
fn leaders(world: &World<'_>) -> Vec<(usize, Replica)> {
    let mut leaders = Vec::new();
    for (index, machine) in world.nodes().iter().enumerate() {
        let replicas = machine
            .inspector()
            .into_iter()
            .flat_map(|node| node.replicas());
        let led = replicas.filter(|replica| replica.status.is_some_and(|status| status.leads));
        leaders.extend(led.map(|replica| (index, replica)));
    }
    leaders
}

/// Stops the next coordinator that appends a record. If `stalls` delays the coordinators' replication, only a
/// PrepareCommit record triggers the stop.
fn stop_coordinator(world: &mut World<'_>, stalls: Option<&mut Stalls>) -> Result<(), Stuck> {
    let mut ends: BTreeMap<(PartitionId, LeaderEpoch), Offset> = BTreeMap::new();
    let takes_any = stalls
        .as_ref()
        .is_none_or(|stalls| stalls.target != Target::Replication);
    stop_when(world, stalls, |world| {
        leaders(world).into_iter().find_map(|(machine, leader)| {
            let key = leader.log.key();
            let end = leader.log.offsets().log_end;
            let epoch = leader.status?.leader_epoch;
            if key.topic.as_str() != TRANSACTION_STATE {
                return None;
            }
            let before = ends.insert((key.partition, epoch), end)?;
            (before < end && (takes_any || prepares_commit(&leader, before))).then_some(machine)
        })
    })
}

fn prepares_commit(coordinator: &Replica, from: Offset) -> bool {
    let records = compacted::records(&coordinator.log, from).unwrap_or_default();
    let mut values = records.into_values().filter_map(|record| record.value);
    values.any(|value| value.get(STATE_POSITION) == Some(&PREPARE_COMMIT))
}

/// Waits until `victim` returns a machine. Then kills that machine's node or cuts its power, immediately or a few
/// milliseconds later.
fn stop_when(
    world: &mut World<'_>,
    mut stalls: Option<&mut Stalls>,
    victim: impl FnMut(&World<'_>) -> Option<usize>,
) -> Result<(), Stuck> {
    let Some(machine) = run_until(world, WAIT_MAX, stalls.as_deref_mut(), victim)? else {
        return Ok(());
    };
    let delay = millis(&world.rng, 0, 20) * u32::from(world.rng.below(3) > 0);
    run_until(world, delay, stalls, |_| None)?;
    if coin(&world.rng) {
        world.kill(machine)
    } else {
        world.cut_power(machine)
    }
    Ok(())
}

fn run_until(
    world: &mut World<'_>,
    limit: Duration,
    mut stalls: Option<&mut Stalls>,
    mut find: impl FnMut(&World<'_>) -> Option<usize>,
) -> Result<Option<usize>, Stuck> {
    let deadline = world.sim.elapsed() + limit;
    while world.sim.elapsed() < deadline {
        if let Some(found) = find(world) {
            return Ok(Some(found));
        }
        if let Some(stalls) = &mut stalls {
            stalls.deliver(world);
        }
        world.run_for(STEP)?;
    }
    Ok(None)
}
