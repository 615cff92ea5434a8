//! Decides which faults and operations the cluster must survive, as its size changes.
//!
//! A machine is *impaired* while it is permanently down, or while the metadata does not yet list its new data
//! directory. The scenario impairs at most one machine at a time, and only while two other nodes are certain to remain
//! voters. It destroys data on a disk only while every partition has two replicas or more.

use std::collections::BTreeSet;

use chronik_controller::{Drain, MetadataImage};
use chronik_server::Inspector;

use super::inspectors;
use crate::machine::{machine_index, node_at};
use crate::operation::Operations;
use crate::world::World;

/// The number of healthy voters that the quorum needs to keep a majority while one voter is impaired.
const HEALTHY_VOTERS_MIN: usize = 2;

/// Whether a machine's node may be killed permanently, or lose its directory.
pub(super) fn may_impair(world: &World<'_>, operations: &Operations, at: usize) -> bool {
    impaired(world).iter().all(|other| *other == at) && has_majority(world, operations, &[at])
}

/// Whether a machine's node may be removed from the voters.
pub(super) fn may_take_vote(world: &World<'_>, operations: &Operations, at: usize) -> bool {
    let mut absent = impaired(world);
    if absent.is_empty() {
        return true;
    }
    absent.push(at);
    has_majority(world, operations, &absent)
}

/// Whether every partition has more than one replica, both now and after its planned move.
pub(super) fn is_replicated(image: &MetadataImage) -> bool {
    image.topics().all(|topic| {
        topic.partitions().all(|(id, state)| {
            let afterwards = image.final_replicas(topic.id, id, state);
            state.replication_factor() > 1 && afterwards.len() > 1
        })
    })
}

/// Returns the machines that all running nodes see as voters, and that are not about to be removed from the voters.
pub(super) fn lasting_voters(world: &World<'_>, operations: &Operations) -> BTreeSet<usize> {
    let views: Vec<_> = inspectors(world).iter().map(Inspector::voters).collect();
    let (Some(image), Some(first)) = (world.watch.newest(), views.first()) else {
        return BTreeSet::new();
    };
    let lasting = first.iter().filter(|voter| {
        let intent = image.node_intent(voter.node_id);
        views.iter().all(|view| view.contains(*voter))
            && intent.vote != Some(false)
            && intent.drain != Drain::Removing
            && !operations.may_take_vote_of(voter.node_id)
    });
    lasting.map(|voter| machine_index(voter.node_id)).collect()
}

fn has_majority(world: &World<'_>, operations: &Operations, absent: &[usize]) -> bool {
    let voters = lasting_voters(world, operations);
    voters.iter().filter(|at| !absent.contains(at)).count() >= HEALTHY_VOTERS_MIN
}

/// Returns the machine whose node is registered but permanently down.
pub(super) fn dead(world: &World<'_>) -> Option<usize> {
    let registered = world.watch.newest()?.brokers();
    let mut machines = registered.map(|broker| machine_index(broker.node));
    machines.find(|at| !world.roster.contains(*at))
}

fn impaired(world: &World<'_>) -> Vec<usize> {
    let in_service = world.roster.machines().into_iter();
    let unknown = in_service.filter(|at| !is_directory_known(world, *at));
    unknown.chain(dead(world)).collect()
}

/// Whether the registration of a machine's node, and its voter entry if it has one, name the node's current directory.
pub(super) fn is_directory_known(world: &World<'_>, at: usize) -> bool {
    let machine = &world.machines[at];
    if machine.disk_changes == 0 && !machine.had_duplicate_process {
        return true;
    }
    let member = machine.inspector().and_then(|node| node.member());
    let registered = world.watch.newest().and_then(|i| i.broker(node_at(at)));
    let (Some(member), Some(registered)) = (member, registered) else {
        return false;
    };
    let nodes = inspectors(world);
    let mut voters = nodes.iter().flat_map(Inspector::voters);
    registered.directory_id == member.directory_id
        && voters.all(|voter| voter.node_id != member.node_id || voter == member)
}
