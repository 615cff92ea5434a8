//! The `cluster` scenario: three real nodes that form a cluster, their clients, and faults drawn from the seed. In half
//! of the seeds, cluster operations run meanwhile, and nodes join and leave (`schedule`).
//!
//! ```text
//! start, one by one ─► form ─► topic on all ─► clients at work, fault after fault
//!      ─► all faults end ─► operations complete
//!      ─► every partition led and in sync ─► groups stable ─► clients end
//!      ─► every partition takes a write ─► everything is read ─► replicas are compared ─► the checker
//! ```
//! In addition to the checks of `node_scenario` and `watch`, this scenario checks I12 (after the last fault, every
//! partition has a leader and all replicas in sync within bounded time, and clients succeed), I2 (all replicas hold
//! the same batches), I4 (all metadata images are equal) and I11 (every replica keeps the last record of each key).
//! Out of scope: a process that is paused while its clock keeps running. The timers of a stalled node fire on time
//! here.

pub mod absences;
pub mod backup;
mod cluster_faults;
mod compacted;
pub(crate) mod completion;
pub(crate) mod corruption;
mod disks;
pub mod flipped_bits;
pub mod groups;
mod keys;
pub mod migration;
mod redundancy;
pub mod registry;
pub(crate) mod schedule;
pub mod transactions;
mod unauthenticated;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use chronik_controller::MetadataImage;
use chronik_log::PartitionLog;
use chronik_protocol::Record;
use chronik_server::{Inspector, Replica};
use chronik_types::{Offset, PartitionId, TopicId, TopicName};
use tracing::Level;

use self::cluster_faults::Fault;
pub use self::cluster_faults::Kind;
use self::completion::voters_match;
use self::schedule::{Schedule, Shape};
use crate::clients::{CONVERTED, Clients, KEYED, RESTLESS};
use crate::machine::{Machine, Plan, Variant, machine_index};
use crate::machine_fault::millis;
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Stuck, World};

/// The number of nodes that initially form the cluster.
const FOUNDERS: usize = 3;

/// Runs a seed to its end. With `only`, all faults are of that kind, the settings are fixed and there are no cluster
/// operations.
#[must_use]
pub fn run(seed: u64, only: Option<Kind>, level: Level) -> Report {
    let shape = only.map_or_else(|| Shape::draw(seed), |_| Shape::FIXED);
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
        let schedule = shape.has_operations.then(|| Schedule::new(world, clients));
        all(world, clients, only, |world| {
            make_usual_faults(world, clients, only, schedule.as_ref())
        })
    })
}

fn make_usual_faults(
    world: &mut World<'_>,
    clients: &Clients,
    only: Option<Kind>,
    schedule: Option<&Schedule>,
) -> Result<(), Stuck> {
    match schedule {
        Some(schedule) => schedule.run(world, clients),
        None => inject_random_faults(world, only),
    }
}

fn all(
    world: &mut World<'_>,
    clients: &Clients,
    only: Option<Kind>,
    make_faults: impl FnOnce(&mut World<'_>) -> Result<(), Stuck>,
) -> Result<(), Stuck> {
    // A node may be down for longer than its session lasts.
    let session = u64::try_from(world.plan.session().as_millis()).unwrap_or(0);
    world.outage_max = session * 3 / 2;
    if only.is_none() {
        let last = world.start_staggered();
        let is_disturbed = world.rng.below(4) == 0;
        if is_disturbed {
            world.run_for(last + millis(&world.rng, 1, 400))?;
            let at = cluster_faults::any(world);
            world.cut_power(at);
        }
    }
    world.start("admin", clients.clone().create_topic());
    world.until_clients_end("the topic is not created")?;

    world.start_clients(clients);
    world.start("upkeep", clients.clone().cycle_short_lived_topics());
    world.start("keys", clients.clone().write_keys());
    world.start("operators", clients.clone().churn_topic());
    world.start("askers", clients.clone().auto_create_topics());
    if only.is_none() {
        // If this seed lets a majority form the cluster, the third node may not have joined yet. Wait for that node
        // before injecting faults. A duplicate process with its node id could otherwise register first.
        world.until_ready()?;
    }
    make_faults(world)?;
    world.until_ready()?;
    world.until(
        "not all partitions are led and in sync everywhere",
        is_whole,
    )?;
    world.note("all partitions are led and in sync");
    world.until_groups_are_stable(clients)?;
    world.end_clients(clients)?;
    let equal = world.until("not all replicas come to the same end", ends_are_equal);
    if equal.is_err() {
        log_replica_offsets(world);
    }
    equal?;
    compare_replicas(world, clients);
    keys::compare(world, clients);
    Ok(())
}

fn inject_random_faults(world: &mut World<'_>, only: Option<Kind>) -> Result<(), Stuck> {
    for _ in 0..3 + world.rng.below(8) {
        world.run_for(millis(&world.rng, 10, 1200))?;
        if let Some(fault) = Fault::draw(world, only) {
            fault.inject(world)?;
        }
    }
    world.note("no more trouble");
    // Keep running, because a scheduled power cut may not have happened yet.
    world.run_for(Duration::from_secs(1))
}

pub(crate) fn inspectors(world: &World<'_>) -> Vec<Inspector> {
    let machines = world.nodes().iter();
    machines.filter_map(Machine::inspector).collect()
}

/// Returns the metadata image of these nodes, if they all have the same one.
pub(crate) fn agreed_image(nodes: &[Inspector]) -> Option<Arc<MetadataImage>> {
    let images: Vec<_> = nodes.iter().map(Inspector::image).collect();
    let first = images.first().cloned().flatten()?;
    let is_common = images.iter().flatten().all(|image| *image == first);
    is_common.then_some(first)
}

/// Returns the metadata image if all nodes in service have the same one and no other node is registered.
fn common_image(world: &World<'_>) -> Option<Arc<MetadataImage>> {
    let nodes = inspectors(world);
    let in_service = world.roster.machines();
    let image = agreed_image(&nodes).filter(|_| nodes.len() == in_service.len())?;
    let registered = image.brokers().map(|broker| machine_index(broker.node));
    let is_complete = registered.eq(in_service);
    is_complete.then_some(image)
}

pub(crate) fn is_whole(world: &World<'_>) -> bool {
    common_image(world).is_some_and(|image| {
        image.topic_count() > 0
            && inspectors(world)
                .iter()
                .all(|node| voters_match(world, node, &image))
            && image
                .topics()
                .flat_map(|topic| topic.partitions().map(|(_, state)| state))
                .all(|state| state.leader.is_some() && state.isr.len() == state.replicas.len())
    })
}

/// The replicas of every partition, in the order of their nodes.
fn replicas(world: &World<'_>) -> Vec<Vec<Replica>> {
    let mut all: BTreeMap<(TopicId, PartitionId), Vec<Replica>> = BTreeMap::new();
    for replica in inspectors(world).iter().flat_map(Inspector::replicas) {
        let key = replica.log.key();
        let key = (key.topic_id, key.partition);
        all.entry(key).or_default().push(replica);
    }
    all.into_values().collect()
}

/// Whether all replicas of each partition have the same log end offset, and all their records are committed. Log start
/// offsets may differ, because retention deletes whole segments and segment boundaries can differ after restarts. A
/// follower may have deleted more records than its leader, but never fewer.
fn ends_are_equal(world: &World<'_>) -> bool {
    is_whole(world)
        && replicas(world).iter().all(|replicas| {
            let leads = |replica: &&Replica| replica.status.is_some_and(|now| now.leads);
            let leader = replicas.iter().find(leads);
            let start = leader.map(|leader| leader.log.offsets().log_start);
            let end = replicas[0].log.offsets().log_end;
            replicas.iter().all(|replica| {
                let offsets = replica.log.offsets();
                let committed = replica.status.map(|status| status.high_watermark);
                offsets.log_end == end && committed == Some(end) && Some(offsets.log_start) >= start
            })
        })
}

/// Logs the offsets of every replica, to help find the replica that differs.
fn log_replica_offsets(world: &World<'_>) {
    for replica in replicas(world).iter().flatten() {
        let key = replica.log.key();
        let name = name(&key.topic, key.partition);
        let offsets = replica.log.offsets();
        let standing = replica.status;
        world.note(&format!("{name} has {offsets:?}, {standing:?}"));
    }
}

/// Checks I2, starting at the highest log start offset among a partition's replicas.
fn compare_replicas(world: &World<'_>, clients: &Clients) {
    for replicas in replicas(world) {
        let key = replicas[0].log.key();
        let starts = replicas
            .iter()
            .map(|replica| replica.log.offsets().log_start);
        let start = starts.max().unwrap_or(Offset::ZERO);
        let by_records = |mut acknowledged: Vec<Record>| {
            acknowledged.retain(|record| record.offset >= start.get());
            let all = replicas
                .iter()
                .map(|replica| compacted::records(&replica.log, start));
            let all = all.collect::<Result<Vec<_>, _>>()?;
            let was_unclean = world.watch.was_led_uncleanly((key.topic_id, key.partition));
            compacted::evaluate(&all, &acknowledged, was_unclean)
        };
        let compared = match key.topic.as_str() {
            RESTLESS => by_records(clients.restless.acknowledged(key.partition)),
            topic if [KEYED, CONVERTED].contains(&topic) || key.topic.is_internal() => {
                by_records(Vec::new())
            }
            _ => by_bytes(&replicas, start),
        };
        if let Err(wrong) = compared {
            let name = name(&key.topic, key.partition);
            world
                .recorder
                .violation(format_args!("I2: {name}: {wrong}"));
        }
    }
}

fn by_bytes(replicas: &[Replica], start: Offset) -> Result<(), String> {
    let all = replicas.iter().map(|replica| contents(&replica.log, start));
    let all = all.collect::<Result<Vec<_>, _>>()?;
    if all.iter().all(|bytes| *bytes == all[0]) {
        return Ok(());
    }
    let sizes: Vec<_> = all.iter().map(Bytes::len).collect();
    Err(format!(
        "the replicas hold different batches ({sizes:?} bytes)"
    ))
}

fn name(topic: &TopicName, partition: PartitionId) -> String {
    format!("{topic}-{partition}")
}

/// Returns all batches of a log from an offset on.
fn contents(log: &PartitionLog, start: Offset) -> Result<Bytes, String> {
    let end = log.offsets().log_end;
    let mut from = start;
    let mut bytes = BytesMut::new();
    while from < end {
        let read = log.read(from, 1 << 20, Offset::new(i64::MAX), true);
        let read = read.map_err(|error| error.to_string())?;
        if read.batches.is_empty() {
            return Err(format!("nothing is found at {from}"));
        }
        bytes.extend_from_slice(&read.batches);
        from = read.next_offset;
    }
    Ok(bytes.freeze())
}
