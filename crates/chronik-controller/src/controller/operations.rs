//! Validates a cluster operation and records it in the metadata. The `moves` module then carries it out step by step.
//!
//! An operation is accepted completely or not at all. The only exception is a rebalance, which skips the partitions
//! that it cannot place.

use std::collections::BTreeSet;

use chronik_types::{CollectBTree, ErrorCode, NodeId, PartitionId};

use super::drains::{Departure, drain};
use super::topics::check_replicas;
use super::{Controller, election, moves, recreation, voters};
use crate::error::{ApiError, ItemResult};
use crate::image::{MetadataImage, TopicImage};
use crate::intent::{MoveCause, NodeIntent};
use crate::operation::{Operate, Operation, Plan, Unplaced};
use crate::planner::{OFFLINE, Planner, Shrink};
use crate::record::{MetadataRecord, PartitionRegistration};

/// The limit on the topics that one error message names.
const NAMED_MAX: usize = 10;

pub(super) fn operate(
    controller: &Controller,
    image: &MetadataImage,
    request: &Operate,
    records: &mut Vec<MetadataRecord>,
) -> Plan {
    let plan = decide(controller, image, request, records).unwrap_or_else(Plan::from);
    if plan.refusal.is_some() || request.dry_run {
        records.clear();
    }
    plan
}

fn decide(
    controller: &Controller,
    image: &MetadataImage,
    request: &Operate,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Plan> {
    let limit = controller.settings.partitions_per_node_max;
    let planner = || Planner::new(image, &request.usage, limit);
    match &request.operation {
        Operation::AddVoter(node) => voters::add(controller, image, *node, records)?,
        Operation::RemoveVoter(node) => voters::remove(controller, image, *node, records)?,
        Operation::OfferVote(node) => voters::offer(image, *node, records),
        Operation::Maintenance(node, on) => {
            check_known(controller, image, *node)?;
            maintenance(image, *node, *on, records);
        }
        Operation::Drain(node) => {
            let leaving = (*node, Departure::Drain);
            return drain(controller, image, planner(), leaving, records);
        }
        Operation::RemoveNode(node) => {
            let leaving = (*node, Departure::Remove);
            return drain(controller, image, planner(), leaving, records);
        }
        Operation::RemoveNodeAndShrink(node) => {
            let leaving = (*node, Departure::RemoveAndShrink);
            return drain(controller, image, planner(), leaving, records);
        }
        Operation::RecreatePartitions { lost, topics } => {
            return recreation::recreate(controller, image, planner(), (lost, topics), records);
        }
        Operation::Undrain(node) => {
            check_known(controller, image, *node)?;
            return Ok(moves::undrain(controller, image, *node, records));
        }
        Operation::ContinueDrains => {
            let mut planner = planner();
            planner.evacuate(
                &image.draining_nodes().collect::<Vec<_>>(),
                Shrink::InternalTopics,
            );
            return Ok(queue(planner, MoveCause::Drain, records));
        }
        Operation::GrowTopics if image.has_topic_to_grow() => {
            let mut planner = planner();
            planner.grow_topics();
            return Ok(queue(planner, MoveCause::ReplicationFactor, records));
        }
        Operation::GrowTopics => {}
        Operation::SetReplicationFactor(topics) => {
            return set_replication_factor(image, planner(), topics, records);
        }
        Operation::Reassign(partitions) => return reassign(image, planner(), partitions, records),
        Operation::Rebalance { dead } => return rebalance(image, planner(), dead, records),
        Operation::CancelMoves(topics) => return moves::cancel(controller, image, topics, records),
    }
    Ok(Plan::default())
}

fn rebalance(
    image: &MetadataImage,
    mut planner: Planner<'_>,
    dead: &[NodeId],
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Plan> {
    let dead: Vec<_> = dead
        .iter()
        .copied()
        .filter(|n| !image.is_active(*n))
        .collect();
    let idle = check_idle(image);
    if dead.is_empty() {
        idle.clone()?;
    }
    // Move the replicas off dead nodes even if other moves are in progress, because those moves may be waiting for a
    // dead node.
    planner.evacuate(&dead, Shrink::NoTopic);
    if idle.is_ok() {
        planner.rebalance();
    }
    let plan = queue(planner, MoveCause::Rebalance, records);
    // Elect the preferred leaders now if the plan has no moves. Otherwise they are elected when the last move
    // completes.
    if idle.is_ok() && plan.moves.is_empty() {
        moves::elect_preferred(image, &BTreeSet::new(), records);
    }
    Ok(plan)
}

fn queue(planner: Planner<'_>, cause: MoveCause, records: &mut Vec<MetadataRecord>) -> Plan {
    let (plan, queued) = planner.finish(cause);
    records.extend(queued);
    plan
}

/// Queues the plan's moves, or refuses the plan if a partition cannot be placed.
pub(super) fn queue_whole(
    image: &MetadataImage,
    planner: Planner<'_>,
    cause: MoveCause,
    records: &mut Vec<MetadataRecord>,
) -> Plan {
    let mut plan = queue(planner, cause, records);
    let has_offline = plan.unplaced.iter().any(|item| item.reason == OFFLINE);
    refuse_unplaced(
        &mut plan,
        has_offline.then(|| image.offline_advice()).flatten(),
    );
    plan
}

/// Refuses a plan that has a partition which cannot be placed, with the next step if one is known.
pub(super) fn refuse_unplaced(plan: &mut Plan, advice: Option<String>) {
    let Some(Unplaced {
        topic,
        partition,
        reason,
    }) = plan.unplaced.first()
    else {
        return;
    };
    let more = match plan.unplaced.len() {
        1 => String::new(),
        count => format!(
            " In all, {count} partitions of {} cannot be placed.",
            names(plan.unplaced.iter().map(|unplaced| unplaced.topic.as_str()))
        ),
    };
    let advice = advice.map_or_else(String::new, |advice| format!(" First, {advice}."));
    plan.refusal = Some(ApiError::new(
        ErrorCode::InvalidReplicaAssignment,
        format!("Cannot place {topic}-{partition}: {reason}.{more}{advice}"),
    ));
}

pub(super) fn names<'a>(topics: impl Iterator<Item = &'a str>) -> String {
    let topics: BTreeSet<_> = topics.collect_btree();
    let first: Vec<_> = topics.iter().copied().take(NAMED_MAX).collect();
    match topics.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

pub(super) fn refuse<T>(message: String) -> ItemResult<T> {
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

pub(super) fn check_known(
    controller: &Controller,
    image: &MetadataImage,
    node: NodeId,
) -> ItemResult<()> {
    let is_known = image.broker(node).is_some()
        || controller.voters.contains(&node)
        || image.replica_count(node) > 0;
    if is_known {
        return Ok(());
    }
    let known: Vec<_> = image.brokers().map(|b| b.node.to_string()).collect();
    Err(ApiError::new(
        ErrorCode::BrokerIdNotRegistered,
        format!(
            "Node {node} is not part of the cluster, whose nodes are {}.",
            known.join(", ")
        ),
    ))
}

pub(super) fn set_intent(
    image: &MetadataImage,
    node: NodeId,
    intent: NodeIntent,
    records: &mut Vec<MetadataRecord>,
) {
    if image.node_intent(node) != intent {
        records.push(MetadataRecord::NodeIntentChanged { node, intent });
    }
}

fn busy<T>(what: &str) -> ItemResult<T> {
    Err(ApiError::new(
        ErrorCode::ReassignmentInProgress,
        format!(
            "Another operation is in progress: {what}. Wait for it with `chronik cluster moves \
             --wait`, or cancel it with `chronik cluster moves --cancel`."
        ),
    ))
}

/// Fails while a node is draining or any partition is moving.
pub(super) fn check_idle(image: &MetadataImage) -> ItemResult<()> {
    if let Some(node) = image
        .draining_nodes()
        .find(|n| moves::is_leaving(image, *n))
    {
        return busy(&format!("node {node} is draining"));
    }
    for topic in image.topics() {
        for (id, state) in topic.partitions() {
            check_settled(image, topic, id, state)?;
        }
    }
    Ok(())
}

fn check_settled(
    image: &MetadataImage,
    topic: &TopicImage,
    id: PartitionId,
    state: &PartitionRegistration,
) -> ItemResult<()> {
    let cause = match image.planned_move(topic.id, id) {
        Some(planned) => planned.cause.name(),
        None if state.reassignment.is_some() => moves::KAFKA_REASSIGNMENT,
        None => return Ok(()),
    };
    busy(&format!("{}-{id} is moving ({cause})", topic.name))
}

pub(super) fn topic_named<'a>(image: &'a MetadataImage, name: &str) -> ItemResult<&'a TopicImage> {
    image.topic(name).ok_or_else(|| {
        let name: String = name.chars().take(249).collect();
        ApiError::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("Topic {name} does not exist."),
        )
    })
}

pub(super) fn partition_in(
    topic: &TopicImage,
    id: PartitionId,
) -> ItemResult<&PartitionRegistration> {
    topic.partition(id).ok_or_else(|| {
        let name = &topic.name;
        let count = topic.partition_count();
        ApiError::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("Topic {name} has no partition {id}; it has {count}, numbered from 0."),
        )
    })
}

/// Starts or ends a node's maintenance. The start moves its leaderships away, and the end returns those for which it is
/// the preferred leader.
fn maintenance(image: &MetadataImage, node: NodeId, on: bool, records: &mut Vec<MetadataRecord>) {
    let intent = NodeIntent {
        maintenance: on,
        ..image.node_intent(node)
    };
    set_intent(image, node, intent, records);
    let is_active = |node| image.is_active(node);
    for topic in image.topics() {
        let mut rules = election(image, &topic.name, &is_active, None);
        rules.maintenance.retain(|other| *other != node);
        rules.maintenance.extend(on.then_some(node));
        for (partition, state) in topic.partitions() {
            if !state.isr.contains(&node) {
                continue;
            }
            let returns = !on && state.preferred_leader() == Some(node);
            let preferred = returns.then(|| rules.prefer(state)).flatten();
            let changed = preferred.or_else(|| rules.change(state, &state.isr));
            records.extend(
                changed.map(|registration| MetadataRecord::PartitionChanged {
                    topic: topic.id,
                    partition,
                    registration,
                }),
            );
        }
    }
}

fn set_replication_factor(
    image: &MetadataImage,
    mut planner: Planner<'_>,
    topics: &[(String, i16)],
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Plan> {
    let invalid = |message| Err(ApiError::new(ErrorCode::InvalidReplicationFactor, message));
    let takes_replicas = |node| image.node_intent(node).takes_replicas();
    let nodes = image.brokers().filter(|b| takes_replicas(b.node)).count();
    for (name, wanted) in topics {
        let topic = topic_named(image, name)?;
        if topic.name.is_internal() {
            return invalid(format!(
                "{name} is an internal topic: its replication factor follows the size of the \
                 cluster, up to offsets.topic.replication.factor."
            ));
        }
        let factor = usize::try_from(*wanted).unwrap_or(0);
        if !(1..=nodes).contains(&factor) {
            return invalid(format!(
                "Replication factor {wanted} is not possible: it must be at least 1, and {nodes} \
                 node(s) can take replicas."
            ));
        }
        for (id, state) in topic.partitions() {
            // A stalled move is replaced instead of causing a rejection, because it may never end and may be impossible
            // to cancel.
            let is_stalled = image.move_stall(topic, id, state).is_some();
            // So is a move with which the topic grows by itself, because the operator's choice comes first.
            let is_replaced = is_stalled || image.grows_with_cluster(topic);
            if image.final_replicas(topic.id, id, state).len() != factor && !is_replaced {
                check_settled(image, topic, id, state)?;
            }
        }
        planner.set_replication_factor(topic, factor);
        records.extend(crate::growth::stop(image, topic));
    }
    planner.spread_successors_of_moves();
    Ok(queue_whole(
        image,
        planner,
        MoveCause::ReplicationFactor,
        records,
    ))
}

fn reassign(
    image: &MetadataImage,
    mut planner: Planner<'_>,
    partitions: &[(String, PartitionId, Vec<NodeId>)],
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Plan> {
    let mut named = BTreeSet::new();
    for (name, id, replicas) in partitions {
        let topic = topic_named(image, name)?;
        let state = partition_in(topic, *id)?;
        if !named.insert((topic.id, *id)) {
            return refuse(format!("Partition {name}-{id} is named more than once."));
        }
        check_replicas(image, replicas)?;
        if image.final_replicas(topic.id, *id, state) != replicas {
            check_settled(image, topic, *id, state)?;
        }
        planner.reassign(topic, *id, replicas);
        if replicas.len() != state.replicas.len() {
            records.extend(crate::growth::stop(image, topic));
        }
    }
    Ok(queue_whole(image, planner, MoveCause::Reassign, records))
}
