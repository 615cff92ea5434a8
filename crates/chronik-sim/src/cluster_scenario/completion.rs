//! Checks that every accepted cluster operation completes once the faults have stopped.
//!
//! At that point:
//! - No planned replica move is left, a drained node has no replicas, and a removed node is gone.
//! - The set of voters matches the nodes' intents (the state that the operator requested for each node).
//! - The replication factor of the internal topics matches the cluster's size.
//! - After a rebalance, the replica counts of a topic differ by at most one between nodes.

use chronik_controller::{Drain, MetadataImage, TopicImage};
use chronik_server::Inspector;
use chronik_types::{ChronikVersion, NodeId};

use super::{inspectors, is_whole};
use crate::clients::{KEYED, TOPIC};
use crate::machine::{Entry, node_at};
use crate::operation::{Operation, Operations};
use crate::world::World;

/// The value of `offsets.topic.replication.factor`.
const OFFSETS_REPLICAS: usize = 3;

/// Whether the set of voters is as requested. Each voter's directory id must match its broker registration. A node
/// whose voting role was set by an operation must have that role. Any other node must be a voter if and only if it is
/// one of the nodes that formed the cluster, unless its removal was requested.
pub(super) fn voters_match(world: &World<'_>, node: &Inspector, image: &MetadataImage) -> bool {
    let voters = node.voters();
    let are_registered = voters.iter().all(|voter| {
        let broker = image.broker(voter.node_id);
        broker.is_some_and(|broker| broker.directory_id == voter.directory_id)
    });
    are_registered
        && world.nodes().iter().enumerate().all(|(at, machine)| {
            let votes = voters.iter().any(|voter| voter.node_id == node_at(at));
            match image.node_intent(node_at(at)).vote {
                Some(wanted) => votes == wanted,
                None if at < world.plan.founders => votes || machine.may_be_removed,
                None => !votes,
            }
        })
}

pub(crate) fn is_complete(world: &World<'_>, operations: &Operations) -> bool {
    is_whole(world) && unfinished(world, operations).is_empty()
}

/// Records why the operations are not complete.
pub(crate) fn report(world: &World<'_>, operations: &Operations) {
    for text in unfinished(world, operations) {
        world.recorder.violation(text);
    }
    for at in world.roster.machines() {
        let node = world.machines[at].inspector();
        let state = node.map(|node| (node.image().map(|i| i.applied()), node.voters()));
        world.note(&format!("node {} has {state:?}", node_at(at)));
    }
}

/// Describes the work that the cluster still has to do.
fn unfinished(world: &World<'_>, operations: &Operations) -> Vec<String> {
    let Some(image) = world.watch.newest() else {
        return vec!["there is no metadata".to_owned()];
    };
    let moves = image.planned_moves().map(|(topic, id, planned)| {
        let topic = image.topic_by_id(topic);
        let name = topic.map(|t| &t.name);
        let state = topic.and_then(|t| t.partition(id));
        format!("partition {id} of {name:?} still has {planned:?} in {state:?}")
    });
    let mut left: Vec<_> = moves.collect();
    let machines = 0..world.nodes().len();
    left.extend(machines.filter_map(|at| unfinished_on(world, image, at)));
    let wanted = OFFSETS_REPLICAS.min(image.brokers_for_replicas().count());
    for topic in image.topics().filter(|topic| topic.name.is_internal()) {
        if topic.partitions().any(|(_, s)| s.replicas.len() != wanted) {
            left.push(format!("{} does not have {wanted} replicas", topic.name));
        }
    }
    let binding = operations.binding().into_iter();
    let unmet = binding.filter(|operation| !is_in_effect(world, image, operation));
    left.extend(unmet.map(|operation| format!("{operation:?} was accepted and is not in effect")));
    left
}

fn unfinished_on(world: &World<'_>, image: &MetadataImage, at: usize) -> Option<String> {
    let node = node_at(at);
    let inspector = world.machines[at].inspector();
    let intent = image.node_intent(node);
    let holds_replicas = || {
        let held = inspector.as_ref().map(Inspector::replicas);
        image.replica_count(node) > 0 || held.is_some_and(|held| !held.is_empty())
    };
    // A cluster with a single voter adds voters only once it has three nodes, because two voters would be less
    // available than one.
    let waits_for_third_voter = || {
        let voters = inspector.as_ref().map(Inspector::voters);
        voters.is_some_and(|voters| voters.len() == 1) && image.brokers().count() < 3
    };
    let lacks_vote = || {
        world.roster.contains(at)
            && world.machines[at].host.entry() != Entry::Join
            && intent.vote.is_none()
            && !votes(world, node)
            && !waits_for_third_voter()
    };
    let what = match intent.drain {
        Drain::Removing => "is still being removed",
        Drain::Draining | Drain::Removed(_) if holds_replicas() => "still has replicas",
        Drain::Removed(_) if inspector.is_some() => "was removed and still runs",
        Drain::Off if lacks_vote() => "lists itself as a voter and has no vote",
        Drain::Off | Drain::Draining | Drain::Removed(_) => return None,
    };
    Some(format!("node {node} {what}"))
}

fn votes(world: &World<'_>, node: NodeId) -> bool {
    let nodes = inspectors(world);
    let mut voters = nodes.iter().flat_map(Inspector::voters);
    voters.any(|voter| voter.node_id == node)
}

fn is_in_effect(world: &World<'_>, image: &MetadataImage, operation: &Operation) -> bool {
    match operation {
        Operation::AddVoter(node) => votes(world, *node),
        Operation::RemoveVoter(node) => !votes(world, *node),
        Operation::Maintenance(node, on) => {
            image.node_intent(*node).maintenance == *on && !(*on && leads_needlessly(image, *node))
        }
        Operation::Drain(node) => image.node_intent(*node).drain == Drain::Draining,
        Operation::Undrain(node) => image.node_intent(*node).drain == Drain::Off,
        // Check whether the node was ever removed, because a new node with an empty directory may have reused its id
        // after the removal.
        Operation::RemoveNode(node) => world.watch.was_removed(*node),
        Operation::SetReplicationFactor(names, factor) => {
            let topics = stable_topics(image).filter(|t| names.contains(&t.name.to_string()));
            let mut partitions = topics.flat_map(TopicImage::partitions);
            partitions.all(|(_, state)| usize::try_from(*factor) == Ok(state.replicas.len()))
        }
        Operation::Reassign(name, id, replicas) => {
            let topic = stable_topics(image).find(|topic| topic.name.as_str() == name);
            let state = topic.and_then(|topic| topic.partition(*id));
            state.is_none_or(|state| state.replicas == *replicas)
        }
        Operation::Upgrade => image.has_level(ChronikVersion::NEWEST),
        Operation::Rebalance
        | Operation::Cancel(_)
        | Operation::Configure(..)
        | Operation::Describe => true,
    }
}

/// Whether the node leads a partition although another node, which is not in maintenance, could take over.
fn leads_needlessly(image: &MetadataImage, node: NodeId) -> bool {
    let could_lead = |other: &NodeId| {
        let has_space = image.broker(*other).is_some_and(|b| !b.disk_full);
        has_space && !image.node_intent(*other).maintenance
    };
    let mut partitions = image.topics().flat_map(TopicImage::partitions);
    partitions.any(|(_, state)| state.leader == Some(node) && state.isr.iter().any(could_lead))
}

/// The topics that other clients neither reassign nor delete.
fn stable_topics(image: &MetadataImage) -> impl Iterator<Item = &TopicImage> {
    image.topics().filter(|topic| {
        let name = topic.name.as_str();
        [TOPIC, KEYED].contains(&name) || name.starts_with("made-")
    })
}

/// The topics whose replica counts differ by more than one between the nodes that take replicas.
pub(super) fn uneven_topics(image: &MetadataImage) -> Vec<String> {
    let is_uneven = |topic: &&TopicImage| {
        let count = |node| {
            let partitions = topic.partitions();
            partitions
                .filter(|(_, s)| s.replicas.contains(&node))
                .count()
        };
        let counts = || image.brokers_for_replicas().map(|b| count(b.node));
        counts().max() > counts().min().map(|min| min + 1)
    };
    let uneven = stable_topics(image).filter(is_uneven);
    uneven.map(|topic| topic.name.to_string()).collect()
}
