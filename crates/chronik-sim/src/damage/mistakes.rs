//! An operator mishandles a data directory and then follows the nodes' advice. The run checks that no further record is
//! lost (I1, I4, I8).
//!
//! Each seed is one cell of a matrix: the operator's action, how the topics are replicated, how the nodes stop, and the
//! affected node's position in the stop order. Records may be missing only if no replica and no object store still has
//! them, and only if a node has reported the loss.

use std::time::Duration;

use bytes::Bytes;
use chronik_client::NewTopic;
use chronik_io::fs::SimDisk;
use chronik_types::{NodeId, Offset};
use tracing::Level;

use super::acts::{OPERATOR_ACTIONS, OperatorAction};
use super::records::{KEYED, PLAIN, Records, connect, stored};
use super::{REMEDY, advice, replicas_of};
use crate::backup::SimStore;
use crate::machine::{machine_index, node_at};
use crate::run::Report;
use crate::steered::{self, Nodes};
use crate::watch::Watch;
use crate::world::Stuck;

const LAYOUTS: [Layout; 7] = [
    Layout::ThreeReplicas,
    Layout::MinIsrOne,
    Layout::Memory,
    Layout::TwoReplicas,
    Layout::OneReplica,
    Layout::BackedUp,
    Layout::SingleNode,
];
const STOPS: [Stop; 3] = [Stop::OnlyThatNode, Stop::OneByOne, Stop::AllDie];
/// The seeds from 1 to this number cover the whole matrix. Higher seeds repeat it with other files and timings.
pub const CELLS: u64 = (OPERATOR_ACTIONS.len() * LAYOUTS.len() * STOPS.len() * 3) as u64;
/// The distance between the cells of two consecutive seeds. It is a prime, so that even a few consecutive seeds are
/// spread over the whole matrix.
const STRIDE: u64 = 211;
const FORKED: &str = "differs from that of the controller";
/// Time for the scrub to run, and for elections that wait for log end offsets.
const SETTLE: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Layout {
    ThreeReplicas,
    MinIsrOne,
    Memory,
    TwoReplicas,
    OneReplica,
    /// One replica, and a backup of all its records in an object store.
    BackedUp,
    SingleNode,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stop {
    OnlyThatNode,
    /// The nodes stop one at a time, and a topic is created after the first has stopped. The last node restarts 6 s
    /// late.
    OneByOne,
    AllDie,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    action: OperatorAction,
    layout: Layout,
    stop: Stop,
    /// The affected node's position in the stop order, which begins with the replicas of the compacted topic.
    stop_position: usize,
}

/// Runs the matrix cell that the seed selects.
#[must_use]
pub fn run(seed: u64, level: Level) -> Report {
    let mut next = super::coordinates(seed % CELLS * STRIDE % CELLS);
    let cell = Cell {
        action: OPERATOR_ACTIONS[next(OPERATOR_ACTIONS.len())],
        layout: LAYOUTS[next(LAYOUTS.len())],
        stop: STOPS[next(STOPS.len())],
        stop_position: next(3),
    };
    let machines = if cell.layout == Layout::SingleNode {
        1
    } else {
        3
    };
    let mut has_forked = false;
    let mut report = steered::run(steered::with_defaults(seed), machines, level, |nodes| {
        let played = run_steps(nodes, cell);
        has_forked = nodes.world.recorder.has_noted(0, FORKED);
        played
    });
    // A forked metadata log causes these violations. They are tolerated if a node has reported the fork.
    let follows_from_fork = |violation: &String| {
        ["has another image of entry", "has several leaders in epoch"]
            .iter()
            .any(|words| violation.contains(words))
    };
    report.violations.retain(|violation| {
        !(has_forked && cell.restores_old_metadata() && follows_from_fork(violation))
    });
    for violation in &mut report.violations {
        *violation += &format!(" ({cell:?})");
    }
    report
}

impl Cell {
    const fn has_one_replica(self) -> bool {
        matches!(
            self.layout,
            Layout::OneReplica | Layout::BackedUp | Layout::SingleNode
        )
    }

    /// Whether the lost records must be restored from the object store. This applies if the topic has a backup and only
    /// a part of its log was lost.
    fn is_repaired_from_store(self) -> bool {
        self.layout == Layout::BackedUp
            && (self.action == OperatorAction::OldFilesDeleted || self.action.is_on_several_nodes())
    }

    const fn restores_old_metadata(self) -> bool {
        matches!(
            self.action,
            OperatorAction::OlderDirectory | OperatorAction::OldOverNew
        )
    }

    /// Whether the other replicas must take over without an operator.
    fn needs_no_election(self) -> bool {
        let has_eligible = match self.stop {
            Stop::OnlyThatNode => true,
            Stop::OneByOne => false,
            Stop::AllDie => self.layout != Layout::Memory,
        };
        has_eligible && !self.has_one_replica() && !self.action.is_on_several_nodes()
    }
}

fn run_steps(nodes: &mut Nodes<'_, '_>, cell: Cell) -> Result<(), Stuck> {
    nodes.note(&format!("{cell:?}"));
    let (mut records, order, older) = fill(nodes, cell)?;
    let victim = order[cell.stop_position % order.len()];
    let before = [stored(nodes, PLAIN)?, stored(nodes, KEYED)?];
    let stopped = stop(nodes, cell, &order, victim)?;
    let since = nodes.world.recorder.noted();
    let original = nodes.disk(victim);
    let random = usize::try_from(nodes.draw(1 << 20)).unwrap_or(0);
    for node in stopped
        .iter()
        .filter(|node| cell.action.affects(**node == victim))
    {
        let machine = &mut nodes.world.machines[machine_index(*node)];
        machine.disk_changes += 1;
        let changed = cell.action.apply(machine, &older, random);
        nodes.note(&format!("node {node}: {changed:?}"));
    }
    if cell.layout == Layout::SingleNode {
        nodes.world.machines[0].may_exit = true;
        nodes.world.watch = Watch::default();
    } else {
        order.iter().for_each(|node| {
            nodes.allow_refusal(*node, if *node == victim { REMEDY } else { FORKED })
        });
    }
    for (node, delay) in stopped.iter().zip([0, 200, 6000]) {
        if *node != victim || cell.action != OperatorAction::StaysDown {
            nodes
                .world
                .start_node_after(machine_index(*node), Duration::from_millis(delay));
        }
    }
    nodes.run_for(SETTLE * u32::try_from(stopped.len()).unwrap_or(1))?;
    if !bring_back(nodes, cell, victim, original, since)? {
        return Ok(());
    }
    let has_forked = nodes.world.recorder.has_noted(since, FORKED);
    if advice::elect_uncleanly(nodes)? && cell.needs_no_election() && !has_forked {
        return Err(Stuck(
            "I12: a partition is offline although a complete replica exists".to_owned(),
        ));
    }
    let is_advised = nodes
        .world
        .recorder
        .has_noted(since, "chronik topic salvage");
    let dropped = if is_advised {
        advice::salvage_topics(nodes)?
    } else {
        Vec::new()
    };
    nodes.until_healthy()?;
    for (topic, mut expected) in [PLAIN, KEYED].into_iter().zip(before) {
        if (cell.has_one_replica() || cell.action.is_on_several_nodes())
            && !cell.is_repaired_from_store()
        {
            expected.retain(|(offset, _)| {
                !dropped
                    .iter()
                    .any(|(of, offsets)| of == topic && offsets.contains(&offset.get()))
            });
        }
        let has_intact_replica = replicas_of(nodes, topic)?
            .iter()
            .any(|node| !cell.action.affects(*node == victim));
        let may_lack_end = !cell.is_repaired_from_store()
            && if cell.action.cuts_logs() {
                !has_intact_replica
            } else {
                may_lack_end(nodes, cell, since)
            };
        let read = stored(nodes, topic)?;
        if read != expected && !(expected.starts_with(&read) && may_lack_end) {
            let offsets = |records: &[(Offset, Bytes)]| {
                Vec::from_iter(records.iter().map(|(offset, _)| offset.get()))
            };
            return Err(Stuck(format!(
                "I1: {topic} has the offsets {:?} instead of {:?}",
                offsets(&read),
                offsets(&expected)
            )));
        }
    }
    records.write(nodes, 1)
}

/// Starts the cluster and writes records. Also returns the stop order of the nodes, and a copy of the victim's disk
/// taken halfway through the writes, while the node was either running or stopped.
fn fill(nodes: &mut Nodes<'_, '_>, cell: Cell) -> Result<(Records, Vec<NodeId>, SimDisk), Stuck> {
    nodes.set("transaction.state.log.num.partitions", "1");
    if cell.layout == Layout::BackedUp {
        let store = SimStore::draw(nodes.world.plan.seed, &nodes.world.recorder);
        store.set_healed(true);
        for machine in &nodes.world.machines {
            machine.host.set_store(store.clone());
        }
    }
    nodes.start_all()?;
    let min_isr_one = Some(("min.insync.replicas", "1"));
    let (replicas, setting) = match cell.layout {
        Layout::ThreeReplicas | Layout::SingleNode => (None, None),
        Layout::MinIsrOne => (None, min_isr_one),
        Layout::Memory => (None, Some(("chronik.durability", "quorum-memory"))),
        Layout::TwoReplicas => (Some(2), min_isr_one),
        Layout::OneReplica | Layout::BackedUp => (Some(1), None),
    };
    let mut records = Records::create(nodes, replicas, setting)?;
    records.write(nodes, 4)?;
    let mut order = replicas_of(nodes, KEYED)?;
    let others: Vec<_> = (0..nodes.world.plan.machines)
        .map(node_at)
        .filter(|node| !order.contains(node))
        .collect();
    order.extend(others);
    let victim = order[cell.stop_position % order.len()];
    if nodes.draw(2) == 0 {
        nodes.stop(victim)?;
        nodes.start(victim);
    }
    let older = nodes.world.machines[machine_index(victim)].copy_disk();
    nodes.until_ready()?;
    nodes.until_healthy()?;
    records.write(nodes, 3)?;
    // Wait until the logs are compacted and the high watermarks are checkpointed.
    nodes.run_for(Duration::from_secs(6))?;
    Ok((records, order, older))
}

/// Stops nodes as the cell specifies, and returns the stopped nodes.
fn stop(
    nodes: &mut Nodes<'_, '_>,
    cell: Cell,
    order: &[NodeId],
    victim: NodeId,
) -> Result<Vec<NodeId>, Stuck> {
    let is_alone = cell.stop == Stop::OnlyThatNode && !cell.action.is_on_several_nodes();
    let stopped = if is_alone {
        vec![victim]
    } else {
        order.to_vec()
    };
    for (at, node) in stopped.iter().enumerate() {
        if cell.stop == Stop::OneByOne && at == 1 {
            let addresses = nodes.addresses();
            let topic = NewTopic {
                name: "late".to_owned(),
                ..NewTopic::default()
            };
            let created = nodes.run_client("a topic is not created", async move {
                connect(&addresses).await.create_topic(&topic).await
            })?;
            created.map_err(|error| Stuck(error.to_string()))?;
        }
        match cell.stop {
            Stop::OnlyThatNode | Stop::OneByOne => nodes.stop(*node)?,
            Stop::AllDie if cell.layout == Layout::Memory => nodes.kill(*node),
            Stop::AllDie => nodes.cut_power(*node),
        }
    }
    Ok(stopped)
}

/// Takes the steps that get all nodes running again. Returns false if a single node has reported that it needs a
/// backup.
fn bring_back(
    nodes: &mut Nodes<'_, '_>,
    cell: Cell,
    victim: NodeId,
    original: SimDisk,
    since: usize,
) -> Result<bool, Stuck> {
    let is_single = cell.layout == Layout::SingleNode;
    if cell.action == OperatorAction::StaysDown {
        if cell.needs_no_election() {
            stored(nodes, PLAIN)?;
            stored(nodes, KEYED)?;
        }
    } else if cell.action == OperatorAction::VolumeMissing
        || (is_single && cell.action == OperatorAction::MovedAside)
    {
        nodes.until_serves(victim)?;
        nodes.stop(victim)?;
        nodes.world.machines[machine_index(victim)].put_disk(original);
        if is_single {
            nodes.world.watch = Watch::default();
        }
    } else if cell.action.cuts_logs() {
        nodes.until_ready()?;
        // An operator may try an unclean election before salvaging the logs.
        if nodes.draw(2) == 0 {
            advice::elect_uncleanly(nodes)?;
        }
        advice::salvage_offline_logs(nodes)?;
    } else if cell.has_one_replica() && nodes.world.recorder.has_noted(since, "chronik log salvage")
    {
        nodes.kill(victim);
        advice::salvage_logs(nodes, victim)?;
    }
    if nodes.world.machines[machine_index(victim)].restart_at == Some(Duration::MAX) {
        nodes.start(victim);
        nodes.run_for(SETTLE * 2)?;
    }
    if is_single
        && !nodes.world.machines[0].is_ready()
        && nodes.world.recorder.has_noted(since, "the metadata log")
        && nodes.world.recorder.has_noted(since, REMEDY)
    {
        return Ok(false);
    }
    nodes.until_ready().map(|()| true)
}

/// Whether the end of a log may be missing, because the operator has restored an older state of its only replica, or
/// because a node has reported the loss.
fn may_lack_end(nodes: &Nodes<'_, '_>, cell: Cell, since: usize) -> bool {
    let has_noted = |words| nodes.world.recorder.has_noted(since, words);
    if cell.has_one_replica() {
        return cell.restores_old_metadata() || has_noted("event=\"unclean_leader\"");
    }
    cell.layout == Layout::TwoReplicas && has_noted(FORKED)
}
