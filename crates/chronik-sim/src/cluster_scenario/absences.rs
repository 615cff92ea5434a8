//! The cluster of [`super`] with nodes that are absent for longer than every retention and expiry time, while
//! transactions write to a compacted topic.
//!
//! ```text
//! form ─► writers at work ─► a node leaves, and the clocks may jump by eight days ─► it returns
//!      ─► a fault while it catches up ─► (again) ─► all faults end ─► each replica is read
//! ```
//! The scenario checks that a `read_committed` read of each replica returns the records that the writers committed (I8,
//! I11). For `__consumer_offsets` and `__transaction_state`, it checks that such a read returns the same records on all
//! replicas (I2).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use chronik_log::PartitionLog;
use chronik_protocol::{BatchIter, RecordIter};
use chronik_server::Replica;
use tracing::Level;

use super::cluster_faults::{Fault, any, links_of};
use super::schedule::Shape;
use super::transactions::until_transactions_end;
use super::{
    FOUNDERS, Kind, contents, ends_are_equal, is_whole, log_replica_offsets, name, replicas,
};
use crate::clients::{Clients, KEYED, Outcomes, Table};
use crate::machine::{Plan, Variant, draw_skew};
use crate::machine_fault::{MachineFault, coin, millis};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Stuck, World};

/// The size of a clock jump. It exceeds the defaults of all retention times and of `chronik.replica.absence.max.ms`.
const JUMP_MS: i64 = 8 * 86_400_000;
/// After a clock jump, a node suspends time-based deletion until it has read the voters' clocks again.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The live keys of a compacted partition, with their values.
type Contents = BTreeMap<Bytes, Bytes>;

/// Runs a seed to its end. With `only`, all faults besides the absences are of that kind.
#[must_use]
pub fn run(seed: u64, only: Option<Kind>, level: Level) -> Report {
    let mut settings = only.map_or_else(|| Settings::draw(seed), |_| Settings::FIXED);
    // The session is short, so that the other nodes make progress for most of an absence.
    settings.broker_session_ms = Some(1000);
    settings.producer_expiration_ms = Some(1000);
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
        pause_max: 200,
    };
    run_scenario(plan, level, &load, |world, clients| {
        let table = start(world, clients)?;
        let mut jumped_ms = 0;
        for _ in 0..=world.rng.below(2) {
            world.run_for(millis(&world.rng, 800, 2000))?;
            let at = stay_away(world, &mut jumped_ms)?;
            world.run_for(millis(&world.rng, 0, 400))?;
            if coin(&world.rng) {
                world.cut_power_after(at, millis(&world.rng, 0, 600));
                world.until("power cuts do not end", World::is_powered)?;
            }
            if let Some(fault) = draw_fault(world, only) {
                fault.inject(world)?;
            }
            world.until("power cuts do not end", World::is_powered)?;
            world.until_ready()?;
        }
        finish(world, clients, &table)
    })
}

/// Runs small transactions on four keys without faults, and checks that no replica keeps growing.
#[must_use]
pub fn run_small_transactions(seed: u64, level: Level) -> Report {
    const QUARTER_STEPS: u32 = 50;
    let plan = Plan {
        seed,
        variant: Variant::Honest,
        machines: Shape::FIXED.machines,
        founders: FOUNDERS,
        initial_level: Shape::FIXED.initial_level,
        settings: Settings::FIXED,
    };
    let load = Load {
        replicas: 3,
        pause_max: 0,
    };
    run_scenario(plan, level, &load, |world, clients| {
        for machine in world.nodes() {
            machine
                .host
                .set("transaction.state.log.num.partitions", "1");
            machine.host.set("log.cleaner.backoff.ms", "100");
        }
        world.defer_node_starts();
        for founder in 0..FOUNDERS {
            world.start_node_after(founder, Duration::ZERO);
        }
        world.start("writers", Table::new(clients).write_small_transactions());
        world.until_ready()?;
        let mut peaks = [0; 4];
        for peak in &mut peaks {
            for _ in 0..QUARTER_STEPS {
                world.run_for(Duration::from_millis(200))?;
                let logs = replicas(world)
                    .into_iter()
                    .flatten()
                    .map(|replica| replica.log);
                let keyed = logs.filter(|log| log.key().topic.as_str() == KEYED);
                *peak = keyed.map(|log| log.size_bytes()).fold(*peak, u64::max);
            }
        }
        world.note(&format!(
            "the largest replica in each quarter has {peaks:?} bytes"
        ));
        if peaks[3] >= peaks[0] * 3 / 2 {
            world.recorder.violation(format!(
                "I11: a compacted log with four keys keeps growing: {peaks:?}"
            ));
        }
        clients.stopping.store(true, Ordering::Relaxed);
        world.until_clients_end("the writer does not end")
    })
}

/// Draws one of the cluster scenario's faults, adapted to this scenario's hosts and clocks.
fn draw_fault(world: &World<'_>, only: Option<Kind>) -> Option<Fault> {
    let mut fault = Fault::draw(world, only)?;
    if let Fault::Machine {
        trouble: MachineFault::Unreachable { host, .. },
        ..
    } = &mut fault
    {
        *host = "writers";
    }
    // Clock faults are skipped, because they would set a clock eight days behind the others.
    (!matches!(fault, Fault::Clock { .. })).then_some(fault)
}

fn start(world: &mut World<'_>, clients: &Clients) -> Result<Table, Stuck> {
    let mut settings = vec![
        ("transaction.state.log.num.partitions", "1"),
        ("transactional.id.expiration.ms", "1000"),
        (
            "transaction.remove.expired.transaction.cleanup.interval.ms",
            "300",
        ),
        ("offsets.retention.check.interval.ms", "300"),
        ("replica.lag.time.max.ms", "1500"),
        ("log.cleaner.backoff.ms", "100"),
    ];
    if coin(&world.rng) {
        settings.push(("chronik.replica.absence.max.ms", "500"));
    }
    let slow_cleaner = (world.rng.below(4) == 0).then(|| any(world));
    world.note(&format!(
        "settings: {settings:?}, slow cleaner {slow_cleaner:?}"
    ));
    for (at, machine) in world.nodes().iter().enumerate() {
        for (name, value) in &settings {
            machine.host.set(name, value);
        }
        if slow_cleaner == Some(at) {
            let rate = "log.cleaner.io.max.bytes.per.second";
            machine.host.set(rate, "20000");
        }
    }
    world.defer_node_starts();
    for founder in 0..FOUNDERS {
        world.start_node_after(founder, Duration::ZERO);
    }
    let table = Table::new(clients);
    world.start("admin", table.clone().create_topic());
    world.until_clients_end("the topic is not created")?;
    world.start("writers", table.clone().write());
    world.start("operators", table.clone().configure_internal_topics());
    world.until_ready()?;
    world.until("not all partitions are led and in sync", is_whole)?;
    Ok(table)
}

/// Keeps a node down or cut off, and returns its machine.
fn stay_away(world: &mut World<'_>, jumped_ms: &mut i64) -> Result<usize, Stuck> {
    let at = any(world);
    let is_cut_off = world.rng.below(3) == 0;
    let jumps = world.rng.below(4) == 0;
    let lasts = millis(&world.rng, 3500, 6000);
    let name = world.machines[at].name;
    world.note(&format!(
        "{name} is away for {lasts:?}, cut off: {is_cut_off}, clocks jump: {jumps}"
    ));
    if !is_cut_off {
        world.kill_without_restart(at);
    }
    let links = if is_cut_off {
        links_of(world, at)
    } else {
        Vec::new()
    };
    world.cut_for(&links, lasts / 2)?;
    if jumps {
        *jumped_ms += JUMP_MS;
        for machine in &world.machines {
            machine.host.set_skew(*jumped_ms + draw_skew(&world.rng));
        }
        world.cut_for(&links, CLOCK_CHECK_INTERVAL)?;
    }
    world.cut_for(&links, lasts / 2)?;
    if !is_cut_off {
        world.start_node_after(at, Duration::ZERO);
    }
    Ok(at)
}

fn finish(world: &mut World<'_>, clients: &Clients, table: &Table) -> Result<(), Stuck> {
    world.note("no more trouble");
    world.until("not all partitions are led and in sync", is_whole)?;
    clients.stopping.store(true, Ordering::Relaxed);
    world.until_clients_end("the clients do not end")?;
    until_transactions_end(world)?;
    let equal = world.until("not all replicas come to the same end", ends_are_equal);
    equal.inspect_err(|_| log_replica_offsets(world))?;
    for replicas in replicas(world) {
        if let Err(violation) = check(&replicas, &table.model()) {
            world.recorder.violation(violation);
        }
    }
    Ok(())
}

fn check(replicas: &[Replica], model: &Outcomes) -> Result<(), String> {
    let key = replicas[0].log.key();
    let name = name(&key.topic, key.partition);
    let mut first = None;
    for (at, replica) in replicas.iter().enumerate() {
        let found = read_committed(&replica.log);
        let found = found.map_err(|error| format!("I8: replica {at} of {name}: {error}"))?;
        if key.topic.as_str() == KEYED
            && let Some(wrong) = first_difference(&found, model)
        {
            return Err(format!("I11: replica {at} of {name} {wrong}"));
        }
        let first: &Contents = first.get_or_insert_with(|| found.clone());
        let mut keys = first.keys().chain(found.keys());
        if let Some(key) = keys.find(|key| first.get(*key) != found.get(*key)) {
            return Err(format!(
                "I2: replicas 0 and {at} of {name} differ in {key:?}"
            ));
        }
    }
    Ok(())
}

fn first_difference(found: &Contents, model: &Outcomes) -> Option<String> {
    if let Some(key) = found.keys().find(|key| !model.contains_key(*key)) {
        return Some(format!("has {key:?}, which was never committed"));
    }
    model.iter().find_map(|(key, outcomes)| {
        let value = found.get(key).cloned();
        (!outcomes.contains(&value)).then(|| format!("has {value:?} for {key:?}, not {outcomes:?}"))
    })
}

/// Returns the keys and values that a `read_committed` consumer would get from this replica, using the replica's own
/// transaction indexes.
fn read_committed(log: &Arc<PartitionLog>) -> Result<Contents, String> {
    let offsets = log.offsets();
    let start = offsets.log_start;
    let end = offsets.log_end;
    let read = || log.read_aborted(start..end, log.stable_view(end));
    // Read again if the first read returns nothing, because the first read of a corrupt index only rebuilds the index.
    let aborted = read().and_then(|first| first.map_or_else(read, |found| Ok(Some(found))));
    let aborted = aborted.map_err(|error| error.to_string())?;
    let aborted = aborted.ok_or("its aborted transactions cannot be read")?;
    let bytes = contents(log, start)?;
    let mut found = Contents::new();
    for batch in BatchIter::new(&bytes) {
        let (at, header) = batch.map_err(|error| error.to_string())?;
        let is_aborted = aborted.iter().any(|transaction| {
            let offsets = transaction.first_offset.get()..transaction.last_offset.get();
            transaction.producer_id.get() == header.producer_id
                && offsets.contains(&header.base_offset)
        });
        if header.is_control() || is_aborted {
            continue;
        }
        let batch = bytes.slice(at..at + header.size());
        for record in RecordIter::new(&batch, usize::MAX).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let key = record.key.ok_or("a record has no key")?;
            match record.value {
                Some(value) => found.insert(key, value),
                None => found.remove(&key),
            };
        }
    }
    Ok(found)
}
