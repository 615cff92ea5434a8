//! Damages one file of one node, and checks that no acknowledged record is lost or changed (I1, I13).
//!
//! Each seed is one cell of a matrix: the kind of file, the kind of damage, when the damage happens, and the node's
//! role. The node must repair the damage, or exit with the advice to move its data directory aside. The run then
//! follows that advice. In a single-node cluster, the node may instead refuse to start or report the damage.
//!
//! - `files`: the kinds of file and of damage.
//! - `records`: the records that a run writes and reads.
//! - `lost_tail`: damage that a node cannot detect by itself.
//! - `mistakes`: the matrix of operator mistakes. `acts` makes a mistake, and `advice` runs the commands that the nodes
//!   then recommend.

mod acts;
mod advice;
mod files;
pub mod lost_tail;
pub mod mistakes;
mod records;

use std::time::Duration;

use chronik_types::NodeId;
use tracing::Level;

use self::files::{DAMAGE_KINDS, DamageKind, TARGETS, Target};
use self::records::{KEYED, PLAIN, Records};
use crate::cluster_scenario::corruption;
use crate::machine::{machine_index, node_at};
use crate::run::Report;
use crate::steered::{self, Nodes};
use crate::world::Stuck;

const REMEDY: &str = "Move the data directory aside and restart";
const MOMENTS: [Moment; 3] = [Moment::AfterStop, Moment::AfterPowerCut, Moment::Running];
const ROLES: [Role; 3] = [Role::Leader, Role::Follower, Role::Alone];
/// The seeds from 1 to this number cover the whole matrix. Higher seeds repeat it with other timings.
pub const CELLS: u64 = (TARGETS.len() * DAMAGE_KINDS.len() * MOMENTS.len() * ROLES.len()) as u64;
/// The distance between the cells of two consecutive seeds. It is a prime above [`CELLS`], so that even a few
/// consecutive seeds are spread over the whole matrix.
const STRIDE: u64 = 5113;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Moment {
    AfterStop,
    AfterPowerCut,
    Running,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    /// The preferred leader. It stops last and starts first.
    Leader,
    Follower,
    /// The only node of a single-node cluster.
    Alone,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    target: Target,
    damage_kind: DamageKind,
    moment: Moment,
    role: Role,
}

impl Cell {
    fn of(seed: u64) -> Self {
        let mut next = coordinates(seed % CELLS * STRIDE % CELLS);
        Self {
            target: TARGETS[next(TARGETS.len())],
            damage_kind: DAMAGE_KINDS[next(DAMAGE_KINDS.len())],
            moment: MOMENTS[next(MOMENTS.len())],
            role: ROLES[next(ROLES.len())],
        }
    }
}

/// Splits a cell's number into its coordinates. Each call of the returned closure takes the size of the next dimension
/// and returns the index in it.
fn coordinates(cell: u64) -> impl FnMut(usize) -> usize {
    let mut rest = usize::try_from(cell).unwrap_or(0);
    move |count| {
        let at = rest % count;
        rest /= count;
        at
    }
}

/// Runs the matrix cell that the seed selects.
#[must_use]
pub fn run(seed: u64, level: Level) -> Report {
    let cell = Cell::of(seed);
    let machines = if cell.role == Role::Alone { 1 } else { 3 };
    let mut report = steered::run(steered::with_defaults(seed), machines, level, |nodes| {
        run_steps(nodes, cell)
    });
    for violation in &mut report.violations {
        *violation += &format!(" ({cell:?})");
    }
    report
}

fn run_steps(nodes: &mut Nodes<'_, '_>, cell: Cell) -> Result<(), Stuck> {
    nodes.note(&format!("{cell:?}"));
    let mut records = fill(nodes)?;
    let topic = if cell.target.dir.starts_with(KEYED) {
        KEYED
    } else {
        PLAIN
    };
    let mut order = replicas_of(nodes, topic)?;
    let victim = order[if cell.role == Role::Follower { 2 } else { 0 }];
    match cell.moment {
        Moment::AfterStop => order.iter().rev().try_for_each(|node| nodes.stop(*node))?,
        Moment::AfterPowerCut => order.iter().for_each(|node| nodes.cut_power(*node)),
        Moment::Running => {}
    }
    let since = nodes.world.recorder.noted();
    let machine = &mut nodes.world.machines[machine_index(victim)];
    machine.disk_changes += 1;
    machine.may_exit = true;
    machine.may_refuse = (cell.role != Role::Alone).then_some(REMEDY);
    let what = files::damage(&machine.disk, cell)?;
    nodes.note(&what);
    if cell.moment == Moment::Running {
        if cell.role != Role::Alone {
            records.check(nodes)?;
            records.write(nodes, 1)?;
        }
        nodes.run_for(Duration::from_secs(1))?;
        // Restart the node, so that it also detects any damage that it did not notice while running.
        nodes.kill(victim);
        order = vec![victim];
    }
    if cell.role == Role::Alone {
        return restart_alone(nodes, &records, since);
    }
    // The first two nodes to start form a majority. In half of the runs, the start order is changed so that this
    // majority includes the node that stopped first, which has missed the latest metadata.
    if order.len() == 3 && nodes.draw(2) == 0 {
        order.swap(1, 2);
    }
    for (node, delay) in order.iter().zip([0, 200, 3000]) {
        nodes
            .world
            .start_node_after(machine_index(*node), Duration::from_millis(delay));
    }
    records.check(nodes)?;
    records.write(nodes, 1)?;
    nodes.until_healthy()?;
    corruption::until_repaired(nodes.world, machine_index(victim))?;
    replicas_of(nodes, topic)?;
    records.check(nodes)
}

/// Writes records and restarts nodes until each node has every kind of file, an obsolete journal file, and records that
/// exist only in its journal.
fn fill(nodes: &mut Nodes<'_, '_>) -> Result<Records, Stuck> {
    nodes.set("transaction.state.log.num.partitions", "1");
    nodes.start_all()?;
    let mut records = Records::create(nodes, None, None)?;
    records.write(nodes, 6)?;
    for node in replicas_of(nodes, PLAIN)? {
        nodes.stop(node)?;
        nodes.start(node);
        nodes.until_ready()?;
        nodes.until_healthy()?;
    }
    records.write(nodes, 1)?;
    // Wait until the sync marks (the files that record how far the journal is synced) cover all records. `lost_tail`
    // tests data loss before that point.
    nodes.run_for(Duration::from_millis(1200))?;
    Ok(records)
}

/// Waits until all replicas of a topic's partition are in sync and the preferred replica leads. Returns the replicas.
fn replicas_of(nodes: &mut Nodes<'_, '_>, topic: &str) -> Result<Vec<NodeId>, Stuck> {
    let settled = |image: &chronik_controller::MetadataImage| {
        let (_, state) = image.topic(topic)?.partitions().next()?;
        let is_settled = state.isr.len() == state.replicas.len()
            && state.leader == state.replicas.first().copied();
        is_settled.then(|| state.replicas.clone())
    };
    let image = nodes.until_all_show("the preferred replica does not lead", |image| {
        settled(image).is_some()
    })?;
    Ok(settled(&image).unwrap_or_default())
}

/// Restarts a single node, which must serve every record or log why it cannot.
fn restart_alone(nodes: &mut Nodes<'_, '_>, records: &Records, since: usize) -> Result<(), Stuck> {
    nodes.start(node_at(0));
    // Give the scrub time to run.
    nodes.run_for(Duration::from_secs(4))?;
    let reports = [REMEDY, "event=\"log_offline\"", "event=\"segment_corrupt\""];
    if reports
        .iter()
        .any(|words| nodes.world.recorder.has_noted(since, words))
    {
        return Ok(());
    }
    records.check(nodes)
}
