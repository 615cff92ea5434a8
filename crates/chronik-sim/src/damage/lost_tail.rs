//! All nodes lose power, and one disk loses its last synced writes without leaving a trace.
//!
//! Only the other replicas can reveal the loss, either through the log end offsets that they report in the leader
//! election, or through their checkpointed high watermarks. The seed modulo 3 selects which of this evidence is
//! available.

use std::time::Duration;

use tracing::Level;

use super::records::{PLAIN, Records};
use super::{files, replicas_of};
use crate::machine::{DATA_DIR, machine_index, node_at};
use crate::run::Report;
use crate::steered::{self, Nodes};
use crate::world::Stuck;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Evidence {
    /// Power is cut before the high watermarks are checkpointed, and only two nodes return at first.
    LogEnds,
    /// Power is cut after the high watermarks are checkpointed.
    Both,
    /// The topics have two replicas, and the intact replica returns only after the election.
    LateReplica,
}

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, level: Level) -> Report {
    let evidence = match seed % 3 {
        0 => Evidence::Both,
        1 => Evidence::LogEnds,
        _ => Evidence::LateReplica,
    };
    steered::run(steered::with_defaults(seed), 3, level, |nodes| {
        run_steps(nodes, evidence)
    })
}

fn run_steps(nodes: &mut Nodes<'_, '_>, evidence: Evidence) -> Result<(), Stuck> {
    nodes.set("transaction.state.log.num.partitions", "1");
    // Keep the cleaner idle, because a checkpoint would leave traces of the lost writes in other files.
    nodes.set("log.cleaner.backoff.ms", "3600000");
    nodes.start_all()?;
    let is_late = evidence == Evidence::LateReplica;
    let mut records = Records::create(nodes, is_late.then_some(2), None)?;
    records.write(nodes, 1)?;
    let replicas = replicas_of(nodes, PLAIN)?;
    let first = usize::from(nodes.draw(2) == 0);
    let victim = replicas[first];
    let late = replicas[1 - first];
    let earlier = nodes.world.machines[machine_index(victim)].copy_disk();
    records.write(nodes, 1)?;
    if evidence == Evidence::Both {
        nodes.run_for(Duration::from_secs(6))?;
    }
    (0..3).for_each(|at| nodes.cut_power(node_at(at)));
    let machine = &mut nodes.world.machines[machine_index(victim)];
    machine.disk_changes += 1;
    let files = files::list(&machine.disk, DATA_DIR.as_ref());
    for path in files
        .iter()
        .filter(|path| path.to_string_lossy().contains("journal"))
    {
        machine.disk.damage(path, |bytes| {
            bytes.fill(0);
            earlier.damage(path, |old| bytes.clone_from(old));
        });
    }
    nodes.note(&format!("node {victim} has lost its tail: {evidence:?}"));
    for node in (0..3).map(node_at) {
        let delay = if node == late { 8000 } else { nodes.draw(500) };
        nodes
            .world
            .start_node_after(machine_index(node), Duration::from_millis(delay));
    }
    // If the loss went unnoticed, these records would get the offsets of the lost records.
    records.write(nodes, 1)?;
    nodes.until_ready()?;
    nodes.until_healthy()?;
    records.check(nodes)
}
