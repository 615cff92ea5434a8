//! The cluster of [`super`] with transactional clients of both protocols, under the usual faults and under faults that
//! target transactions. A quarter of the seeds also have cluster operations.
//!
//! ```text
//! form ─► topics ─► clients at work, fault after fault ─► all faults end ─► a commit in each protocol
//!      ─► last stable offsets catch up ─► everything is read ─► replicas are compared ─► the checker
//! ```
//! Checked in addition to the history (I8, I9): no replica keeps an open transaction, and all replicas have the
//! same batches and the same aborted transactions. Out of scope: the removal of markers (`absences`).

mod faults;
mod stalls;

use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_server::Replica;
use chronik_types::{Offset, ProducerEpoch};
use tracing::Level;

use super::cluster_faults::Fault;
use super::schedule::{Schedule, Shape};
use super::{
    FOUNDERS, Kind, by_bytes, compacted, ends_are_equal, is_whole, log_replica_offsets, name,
    replicas,
};
use crate::clients::{CONVERTED, Clients, KEYED, TransactionClients};
use crate::machine::{Plan, Variant};
use crate::machine_fault::{coin, millis};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Stuck, World};

/// An initial producer epoch close to the maximum. With transaction protocol 2, the producer id then runs out of epochs
/// after two transactions.
const LATE_EPOCH: ProducerEpoch = ProducerEpoch::new(32765);
/// How long a replica may keep a transaction open after the clients have ended.
const OPEN_TRANSACTION_MAX: Duration = Duration::from_secs(10);

/// Runs a seed to its end. With `only`, all faults are of that kind and the settings are fixed.
#[must_use]
pub fn run(seed: u64, only: Option<Kind>, level: Level) -> Report {
    let shape = match only {
        None if seed % 2 == 1 => Shape::draw(seed),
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
        pause_max: 300,
    };
    run_scenario(plan, level, &load, |world, clients| {
        all(world, clients, only, shape)
    })
}

pub(super) fn all(
    world: &mut World<'_>,
    clients: &Clients,
    only: Option<Kind>,
    shape: Shape,
) -> Result<(), Stuck> {
    configure(world);
    let schedule = shape.has_operations.then(|| Schedule::new(world, clients));
    let transactional = start(world, clients)?;
    if let Some(schedule) = &schedule {
        schedule.run(world, clients)?;
    }
    if only.is_none() {
        faults::delay_coordinators(world, &transactional)?;
    }
    let further_faults = match schedule {
        Some(_) => 1,
        None => 3 + world.rng.below(3),
    };
    for _ in 0..further_faults {
        world.run_for(millis(&world.rng, 10, 500))?;
        if schedule.is_some() || (only.is_none() && coin(&world.rng)) {
            faults::inject(world, &transactional)?;
        } else if let Some(fault) = Fault::draw(world, only) {
            fault.inject(world)?;
        }
    }
    finish(world, clients, &transactional)
}

/// Draws the coordinator's settings. The caller must not have started any node yet.
fn configure(world: &World<'_>) {
    let shards = if coin(&world.rng) { "1" } else { "2" };
    let mut settings = vec![("transaction.state.log.num.partitions", shards)];
    if world.rng.below(5) == 0 {
        settings.extend([
            ("transactional.id.expiration.ms", "2000"),
            (
                "transaction.remove.expired.transaction.cleanup.interval.ms",
                "500",
            ),
        ]);
    }
    let first_epoch = (world.rng.below(3) == 0).then_some(LATE_EPOCH);
    world.note(&format!(
        "settings: {settings:?}, first epoch {first_epoch:?}"
    ));
    for machine in world.nodes() {
        for (name, value) in &settings {
            machine.host.set(name, value);
        }
        machine.host.set_first_epoch(first_epoch);
    }
}

/// Starts the nodes and the clients. The client hosts must have the names from which `MachineFault::Unreachable` picks
/// a host.
fn start(world: &mut World<'_>, clients: &Clients) -> Result<TransactionClients, Stuck> {
    let session = u64::try_from(world.plan.session().as_millis()).unwrap_or(0);
    world.outage_max = session * 3 / 2;
    world.defer_node_starts();
    for founder in 0..FOUNDERS {
        world.start_node_after(founder, Duration::ZERO);
    }
    let transactional = TransactionClients::new(clients);
    world.start("admin", transactional.clone().create_topics());
    world.until_clients_end("the topics are not created")?;
    world.start("writers", transactional.clone().write());
    world.start("readers", transactional.clone().read());
    world.start("members-1", transactional.clone().process(0));
    world.start("members-2", transactional.clone().process(1));
    world.start("operators", transactional.clone().clean_up());
    world.until_ready()?;
    Ok(transactional)
}

fn finish(
    world: &mut World<'_>,
    clients: &Clients,
    transactional: &TransactionClients,
) -> Result<(), Stuck> {
    world.note("no more trouble");
    world.until("power cuts do not end", World::is_powered)?;
    world.until_ready()?;
    world.until("not all partitions are led and in sync", is_whole)?;
    world.run_for(Duration::from_millis(300))?;
    clients.stopping.store(true, Ordering::Relaxed);
    world.start("evaluate", transactional.clone().finish());
    world.until_clients_end("the clients do not end")?;
    until_transactions_end(world)?;
    let equal = world.until("not all replicas come to the same end", ends_are_equal);
    equal.inspect_err(|_| log_replica_offsets(world))?;
    for replicas in replicas(world) {
        if let Err(difference) = compare(&replicas) {
            let key = replicas[0].log.key();
            let name = name(&key.topic, key.partition);
            world
                .recorder
                .violation(format_args!("I2: {name}: {difference}"));
        }
    }
    Ok(())
}

/// Waits for all transactions to end once the clients have stopped. A transaction that stays open on a replica is a
/// violation.
pub(super) fn until_transactions_end(world: &mut World<'_>) -> Result<(), Stuck> {
    let deadline = world.sim.elapsed() + OPEN_TRANSACTION_MAX;
    while !open_transactions(world).is_empty() && world.sim.elapsed() < deadline {
        world.run_for(Duration::from_millis(100))?;
    }
    for open in open_transactions(world) {
        world.recorder.violation(format_args!("I8: {open}"));
    }
    Ok(())
}

/// Describes each replica that has an open transaction.
fn open_transactions(world: &World<'_>) -> Vec<String> {
    let all = replicas(world).into_iter().flatten();
    all.filter_map(|replica| {
        let key = replica.log.key();
        let first = replica.log.first_open_transaction()?;
        let name = name(&key.topic, key.partition);
        Some(format!(
            "a replica of {name} has an open transaction from {first}"
        ))
    })
    .collect()
}

fn compare(replicas: &[Replica]) -> Result<(), String> {
    let starts = replicas
        .iter()
        .map(|replica| replica.log.offsets().log_start);
    let start = starts.max().unwrap_or(Offset::ZERO);
    let topic = &replicas[0].log.key().topic;
    if [KEYED, CONVERTED].contains(&topic.as_str()) || topic.is_internal() {
        let records = replicas
            .iter()
            .map(|replica| compacted::records(&replica.log, start));
        // Each replica removes aborted records on its own schedule, so a replica may lack a record. Only different
        // records at the same offset are a violation.
        return compacted::evaluate(&records.collect::<Result<Vec<_>, _>>()?, &[], true);
    }
    by_bytes(replicas, start)?;
    // Compare the aborted transactions only if all logs start at offset 0. A replica whose log starts in the middle of
    // a transaction does not know that transaction's first offset.
    if start > Offset::ZERO {
        return Ok(());
    }
    let aborted = replicas.iter().map(|replica| {
        let end = replica.log.offsets().log_end;
        let read = || {
            replica
                .log
                .read_aborted(start..end, replica.log.stable_view(end))
        };
        // Read again if the first read returns nothing, because the first read of a corrupt index only rebuilds the
        // index.
        let aborted = read().and_then(|first| first.map_or_else(read, |found| Ok(Some(found))));
        aborted.map_err(|error| error.to_string())
    });
    let aborted = aborted.collect::<Result<Vec<_>, _>>()?;
    match aborted.iter().find(|other| **other != aborted[0]) {
        Some(other) => Err(format!(
            "the replicas have different aborted transactions: {:?} and {other:?}",
            aborted[0]
        )),
        None => Ok(()),
    }
}
