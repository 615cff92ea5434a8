//! Mistakes and their undos beside a running producer and consumer group, with a fault before and during each undo.
//!
//! I27: after an undo the topic has every acknowledged record once, an idle group has its offsets, and the running
//! group has skipped no record of a deleted topic and got no finished one again. Only a full disk purges the trash.

mod clients;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_types::NodeId;
use tracing::Level;

use self::clients::{Shop, TOPIC};
use crate::machine::{Entry, machine_index, node_at};
use crate::machine_fault::{MachineFault, millis};
use crate::operation::Operation;
use crate::run::Report;
use crate::steered::{self, Nodes};
use crate::world::Stuck;

const FOUNDERS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mistake {
    Deletion,
    /// The producer creates the topic again, with this many partitions.
    Recreation(i32),
    Trim,
    Retention,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    None,
    Failover,
    PowerCut,
    NewDisk,
    Drain,
    FullDisk,
}

const MISTAKES: [Mistake; 6] = [
    Mistake::Deletion,
    Mistake::Recreation(1),
    Mistake::Recreation(clients::PARTITIONS),
    Mistake::Recreation(5),
    Mistake::Trim,
    Mistake::Retention,
];
const FAULTS: [Fault; 6] = [
    Fault::None,
    Fault::Failover,
    Fault::PowerCut,
    Fault::NewDisk,
    Fault::Drain,
    Fault::FullDisk,
];

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, level: Level) -> Report {
    let seed = steered::with_defaults(seed);
    steered::run_with_spares(seed, FOUNDERS, FOUNDERS + 1, level, run_steps)
}

fn pick<T: Copy>(nodes: &Nodes<'_, '_>, among: &[T]) -> T {
    among[usize::try_from(nodes.draw(among.len() as u64)).unwrap_or(0)]
}

fn has_trash(image: &MetadataImage) -> bool {
    image.trash().any(|entry| entry.offsets().is_none())
}

fn run_steps(nodes: &mut Nodes<'_, '_>) -> Result<(), Stuck> {
    nodes.start_all()?;
    let shop = Rc::new(Shop::new(
        nodes.addresses()[..FOUNDERS].to_vec(),
        &nodes.world.recorder,
    ));
    nodes.begin(Rc::clone(&shop).produce());
    nodes.begin(Rc::clone(&shop).consume());
    until_more_writes(nodes, &shop, 20)?;
    let idle = nodes.run_client("I12: no commit", Rc::clone(&shop).commit_idle_group())?;
    let mut may_skip = false;
    for _ in 0..2 {
        let mistake = pick(nodes, &MISTAKES);
        let faults = [pick(nodes, &FAULTS), pick(nodes, &FAULTS)];
        nodes.note(&format!("the mistake: {mistake:?}, with {faults:?}"));
        may_skip |= matches!(mistake, Mistake::Trim | Mistake::Retention);
        if !err_and_undo(nodes, &shop, mistake, faults)? {
            // A full disk has purged the mistake, so only the recovery is left to check.
            shop.creates.set(Some(1));
            return until_more_writes(nodes, &shop, 10);
        }
    }
    shop.is_stopping.set(true);
    let expected = shop.acknowledged.borrow().clone();
    if !may_skip {
        let otherwise = "I27: the group never gets an acknowledged record";
        nodes.world.until(otherwise, |_| {
            let delivered = shop.delivered.borrow();
            expected.keys().all(|number| delivered.contains(number))
        })?;
    }
    let (stored, offsets) = nodes.run_client("I12: no read", Rc::clone(&shop).read_back())?;
    let recorder = &nodes.world.recorder;
    let mut copies = BTreeMap::<u64, usize>::new();
    for number in stored {
        *copies.entry(number).or_default() += 1;
    }
    for (number, may_be_twice) in expected {
        let count = copies.get(&number).copied().unwrap_or(0);
        if count == 0 || (count > 1 && !may_be_twice) {
            recorder.violation(format_args!(
                "I27: the topic has acknowledged record {number} {count} times"
            ));
        }
    }
    if offsets != idle {
        recorder.violation(format_args!(
            "I27: the idle group has {offsets:?} instead of {idle:?}"
        ));
    }
    if let Some(number) = shop.repeated.get()
        && !recorder.has_noted(0, "undo_repeats_records")
    {
        recorder.violation(format_args!(
            "I27: the group got finished record {number} again"
        ));
    }
    Ok(())
}

/// Returns whether the mistake was undone.
fn err_and_undo(
    nodes: &mut Nodes<'_, '_>,
    shop: &Rc<Shop>,
    mistake: Mistake,
    [before, during]: [Fault; 2],
) -> Result<bool, Stuck> {
    nodes.until_healthy()?;
    // The group stops for a moment, so that it has unread records at the mistake.
    shop.is_paused.set(nodes.draw(2) == 0);
    nodes.run_for(millis(&nodes.world.rng, 100, 1_000))?;
    shop.creates.set(None);
    shop.changes.set(shop.changes.get() + 1);
    nodes.run_client("I12: no mistake", Rc::clone(shop).make(mistake))?;
    nodes.until_all_show("I27: the trash lacks the mistake", has_trash)?;
    nodes.run_for(millis(&nodes.world.rng, 3_000, 5_000))?;
    shop.is_paused.set(false);
    if let Mistake::Recreation(partitions) = mistake {
        shop.creates.set(Some(partitions));
        until_more_writes(nodes, shop, 10)?;
        shop.creates.set(None);
    }
    inject(nodes, before)?;
    let image = nodes.until_healthy()?;
    let is_kept = image.trash().any(|entry| {
        entry.topic().is_some() || entry.records().is_some_and(|kept| !kept.is_purged)
    });
    if !is_kept && before != Fault::FullDisk {
        return Err(Stuck("I27: the trash has lost the mistake".to_owned()));
    }
    if !is_kept {
        nodes.until_all_show("I27: a purge does not end", |image| !has_trash(image))?;
        return Ok(false);
    }
    let is_undone = Rc::new(Cell::new(false));
    nodes.begin(Rc::clone(shop).undo(Rc::clone(&is_undone)));
    nodes.until_any_shows("I27: the undo does not begin", |image| {
        let topic = image.topic(TOPIC);
        !has_trash(image) || topic.is_some_and(|topic| image.merge_of(topic.id).is_some())
    })?;
    nodes.run_for(millis(&nodes.world.rng, 0, 3_000))?;
    inject(nodes, during)?;
    nodes.until_healthy()?;
    nodes.until_all_show("I27: the undo does not end", |image| !has_trash(image))?;
    is_undone.set(true);
    until_more_writes(nodes, shop, 10)?;
    Ok(true)
}

fn inject(nodes: &mut Nodes<'_, '_>, fault: Fault) -> Result<(), Stuck> {
    let founders: Vec<NodeId> = (0..FOUNDERS).map(node_at).collect();
    let any = pick(nodes, &founders);
    match fault {
        Fault::None => {}
        Fault::Failover => {
            let controller = nodes.controller()?;
            nodes.kill(controller);
            nodes.run_for(millis(&nodes.world.rng, 0, 8_000))?;
            nodes.start(controller);
        }
        Fault::PowerCut => {
            founders.iter().for_each(|node| nodes.cut_power(*node));
            nodes.run_for(Duration::from_millis(500))?;
            founders.iter().for_each(|node| nodes.start(*node));
        }
        Fault::NewDisk => {
            nodes.until_healthy()?;
            nodes.stop(any)?;
            nodes.world.machines[machine_index(any)].replace_disk();
            nodes.start(any);
        }
        Fault::Drain => {
            if nodes.until_healthy()?.brokers().count() == FOUNDERS {
                nodes.join(node_at(FOUNDERS), Entry::Join);
                nodes.until_operations_complete()?;
            }
            nodes.operate(Operation::Drain(any))?;
            nodes.until_operations_complete()?;
            nodes.operate(Operation::Undrain(any))?;
        }
        Fault::FullDisk => {
            let full = MachineFault::DiskFull {
                free_bytes: nodes.draw(3 << 20),
                lasts: millis(&nodes.world.rng, 300, 3_000),
                power_cut: false,
            };
            nodes.world.inject_fault(machine_index(any), full)?;
        }
    }
    nodes.until_ready()
}

fn until_more_writes(nodes: &mut Nodes<'_, '_>, shop: &Shop, more: usize) -> Result<(), Stuck> {
    let count = || shop.acknowledged.borrow().len();
    let wanted = count() + more;
    nodes
        .world
        .until("I12: nothing is written", |_| count() >= wanted)
}
