//! Executes and cancels planned moves, and completes the removal of drained nodes.
//!
//! ```text
//! queued ─(a slot is free, its nodes are up)─► reassignment ─(complete)─► preferred leader, entry deleted
//! Removing ─(no replicas left)─► not a voter ─(Raft agrees)─► unregistered, Removed
//! ```
//! Every step follows from the image alone, so any controller continues where another one stopped.

use std::collections::BTreeSet;

use chronik_types::{CollectBTree, NodeId, PartitionId, TopicId};

use super::operations::{partition_in, refuse, set_intent, topic_named};
use super::{Controller, election, elections, reassignments, voters};
use crate::error::ItemResult;
use crate::image::{MetadataImage, TopicImage};
use crate::intent::{Drain, MoveCause, NodeIntent, PlannedMove};
use crate::operation::{AdvanceMovesResult, Move, Plan, Unplaced};
use crate::record::{MetadataRecord, PartitionRegistration};

/// The cause that is reported for a partition move that was started through Kafka's AlterPartitionReassignments API.
pub const KAFKA_REASSIGNMENT: &str = "kafka-api";

/// The limit on the records of one step, so that leaderships move in small batches.
const RECORDS_MAX: usize = 200;

/// Whether a node's drain or removal is unfinished.
pub(super) fn is_leaving(image: &MetadataImage, node: NodeId) -> bool {
    match image.node_intent(node).drain {
        Drain::Draining => image.replica_count(node) > 0,
        Drain::Removing => true,
        Drain::Off | Drain::Removed(_) => false,
    }
}

/// Whether a node is active, has free disk space and has not stepped aside.
pub(super) fn can_replicate(image: &MetadataImage, node: NodeId) -> bool {
    let broker = image.broker(node);
    broker.is_some_and(|broker| broker.is_active() && broker.is_healthy())
}

/// Takes one step of the planned moves. Finishes the moves that are complete, and starts queued moves as long as fewer
/// than `concurrent_max` moves are replicating data.
pub(super) fn advance(
    controller: &Controller,
    image: &MetadataImage,
    concurrent_max: usize,
    records: &mut Vec<MetadataRecord>,
) -> AdvanceMovesResult {
    let mut advanced = AdvanceMovesResult::default();
    let is_active = |node| image.is_active(node);
    let mut copying = 0;
    let mut queued = Vec::new();
    let mut queued_copies = 0;
    let mut has_rebalanced = false;
    for (topic, id, planned) in image.planned_moves() {
        let Some(topic) = image.topic_by_id(topic) else {
            continue;
        };
        let Some(state) = topic.partition(id) else {
            continue;
        };
        let target = planned.target.as_slice();
        // Thousands of moves may be waiting for a slot, and every step passes them.
        if queued_copies >= concurrent_max && adds_replica(state, target) {
            continue;
        }
        let mut new = target.iter().filter(|node| !state.isr.contains(node));
        let copies = new
            .clone()
            .any(|node| !state.former_replicas().contains(node));
        // A move that waits for an unavailable node does not count towards `concurrent_max`. Otherwise it would block
        // all other moves.
        let can_run = state.leader.is_some()
            && new
                .all(|node| can_replicate(image, *node) || state.former_replicas().contains(node));
        if state.target_replicas() != target {
            queued_copies += usize::from(can_run && copies);
            queued.extend(can_run.then_some((topic, id, state, target, copies)));
        } else if state.reassignment.is_some() {
            copying += usize::from(copies && can_run);
            if !copies && records.len() < RECORDS_MAX {
                let rules = election(image, &topic.name, &is_active, None);
                let ended = state.without_down_replicas(&is_active, rules.min_isr);
                let ended = ended.and_then(|after| rules.settle(state, after));
                push_change(topic, id, ended, records);
            }
        } else if records.len() < RECORDS_MAX {
            let rules = election(image, &topic.name, &is_active, None);
            match planned.cause {
                MoveCause::Rebalance => has_rebalanced = true,
                _ => push_change(topic, id, rules.prefer(state), records),
            }
            push_end(topic, id, records);
            advanced.finished += 1;
        }
    }
    // A rebalance elects all preferred leaders together when its last move has finished, because every leader change
    // makes clients retry.
    if has_rebalanced && advanced.finished as usize == image.planned_move_count() {
        let elected = records.iter().filter_map(|record| match record {
            MetadataRecord::PartitionChanged {
                topic, partition, ..
            } => Some((*topic, *partition)),
            _ => None,
        });
        elect_preferred(image, &elected.collect_btree(), records);
    }
    for (topic, id, state, target, copies) in queued {
        if records.len() >= RECORDS_MAX {
            break;
        }
        if !copies || copying < concurrent_max {
            copying += usize::from(copies);
            let rules = election(image, &topic.name, &is_active, None);
            let started = rules.settle(state, state.reassigned(target));
            push_change(topic, id, started, records);
        }
    }
    // Complete node removals only in a step that has no other records, because a move that starts in this step may put
    // a replica on the node that is being removed.
    if records.is_empty() {
        advanced.removed = complete_removals(controller, image, records);
    }
    advanced
}

/// Whether a move has not begun and needs a copy on a node that never had one.
fn adds_replica(state: &PartitionRegistration, target: &[NodeId]) -> bool {
    state.reassignment.is_none() && target.iter().any(|node| !state.replicas.contains(node))
}

/// Moves the leadership of all partitions, other than those in `except`, to their preferred replicas. The first
/// `MOVED_AT_ONCE` leaderships move immediately. The rest become planned moves with unchanged replicas, which later
/// steps complete in batches.
pub(super) fn elect_preferred(
    image: &MetadataImage,
    except: &BTreeSet<(TopicId, PartitionId)>,
    records: &mut Vec<MetadataRecord>,
) {
    let is_active = |node| image.is_active(node);
    let mut elected = 0;
    for topic in image.topics() {
        let rules = election(image, &topic.name, &is_active, None);
        for (partition, state) in topic.partitions() {
            let stays = state.leader.is_some() && !except.contains(&(topic.id, partition));
            let Some(change) = rules.prefer(state).filter(|_| stays) else {
                continue;
            };
            elected += 1;
            if elected <= elections::MOVED_AT_ONCE {
                push_change(topic, partition, Some(change), records);
                continue;
            }
            let target = state.replicas.clone();
            let cause = MoveCause::Reassign;
            records.push(MetadataRecord::MovePlanned {
                topic: topic.id,
                partition,
                planned: Some(PlannedMove { target, cause }),
            });
        }
    }
}

/// Completes the removal of nodes that have no replicas left: first removes them from the voters, and then unregisters
/// them.
fn complete_removals(
    controller: &Controller,
    image: &MetadataImage,
    records: &mut Vec<MetadataRecord>,
) -> Vec<NodeId> {
    let mut removed = Vec::new();
    for (node, intent) in image.node_intents() {
        if intent.drain != Drain::Removing || image.replica_count(node) > 0 {
            continue;
        }
        if controller.voters.contains(&node) {
            voters::set_vote(image, node, false, records);
            continue;
        }
        let directory = image.broker(node).map(|broker| broker.directory_id);
        records.push(MetadataRecord::BrokerRemoved { node });
        records.extend(
            directory.map(|directory| MetadataRecord::NodeIntentChanged {
                node,
                intent: NodeIntent {
                    maintenance: false,
                    drain: Drain::Removed(directory),
                    vote: Some(false),
                },
            }),
        );
        removed.push(node);
    }
    removed
}

pub(super) fn push_change(
    topic: &TopicImage,
    partition: PartitionId,
    change: Option<PartitionRegistration>,
    records: &mut Vec<MetadataRecord>,
) {
    records.extend(change.map(|registration| MetadataRecord::PartitionChanged {
        topic: topic.id,
        partition,
        registration,
    }));
}

pub(super) fn push_end(
    topic: &TopicImage,
    partition: PartitionId,
    records: &mut Vec<MetadataRecord>,
) {
    records.push(MetadataRecord::MovePlanned {
        topic: topic.id,
        partition,
        planned: None,
    });
}

/// Ends a node's drain or removal. Replicas that have moved stay where they are.
pub(super) fn undrain(
    controller: &Controller,
    image: &MetadataImage,
    node: NodeId,
    records: &mut Vec<MetadataRecord>,
) -> Plan {
    stop_draining(controller, image, node, records);
    let is_meant = |topic: &TopicImage, id, state: &PartitionRegistration| {
        image.planned_move(topic.id, id).is_some_and(|planned| {
            planned.cause == MoveCause::Drain
                && state.replicas.contains(&node)
                && !planned.target.contains(&node)
        })
    };
    cancel_where(image, is_meant, records)
}

fn stop_draining(
    controller: &Controller,
    image: &MetadataImage,
    node: NodeId,
    records: &mut Vec<MetadataRecord>,
) {
    let before = image.node_intent(node);
    // A node whose removal is cancelled stays a voter if it still is one. Raft may be removing it from the voters at
    // this moment, so the node's intent must explicitly say that it votes.
    let keeps_vote = before.drain == Drain::Removing && controller.voters.contains(&node);
    let intent = NodeIntent {
        drain: Drain::Off,
        vote: before.vote.map(|votes| votes || keeps_vote),
        ..before
    };
    set_intent(image, node, intent, records);
}

/// Cancels the moves of the named partitions, or all moves together with the unfinished drains.
pub(super) fn cancel(
    controller: &Controller,
    image: &MetadataImage,
    topics: &[(String, Vec<PartitionId>)],
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Plan> {
    if topics.is_empty() {
        for node in image.draining_nodes().filter(|n| is_leaving(image, *n)) {
            stop_draining(controller, image, node, records);
        }
        return Ok(cancel_where(image, |_, _, _| true, records));
    }
    let mut named = BTreeSet::new();
    for (name, partitions) in topics {
        let topic = topic_named(image, name)?;
        let all = topic.partitions().map(|(id, _)| id);
        let all = all.take_while(|_| partitions.is_empty());
        for id in all.chain(partitions.iter().copied()) {
            partition_in(topic, id)?;
            let planned = image.planned_move(topic.id, id);
            if planned.is_some_and(|planned| planned.cause == MoveCause::Drain) {
                return refuse(format!(
                    "{name}-{id} is moving because a node is draining; `chronik cluster undrain` \
                     cancels a drain."
                ));
            }
            named.insert((topic.id, id));
        }
    }
    let is_named =
        |topic: &TopicImage, id, _: &PartitionRegistration| named.contains(&(topic.id, id));
    Ok(cancel_where(image, is_named, records))
}

fn cancel_where(
    image: &MetadataImage,
    is_meant: impl Fn(&TopicImage, PartitionId, &PartitionRegistration) -> bool,
    records: &mut Vec<MetadataRecord>,
) -> Plan {
    let mut plan = Plan::default();
    let is_active = |node| image.is_active(node);
    for topic in image.topics() {
        let mut stop_growing = crate::growth::stop(image, topic);
        for (id, state) in topic.partitions() {
            let is_planned = image.planned_move(topic.id, id).is_some();
            let is_running = state.reassignment.is_some();
            if !(is_planned || is_running) || !is_meant(topic, id, state) {
                continue;
            }
            if image.final_replicas(topic.id, id, state).len() > state.former_replicas().len() {
                records.extend(stop_growing.take());
            }
            if is_running {
                let rules = election(image, &topic.name, &is_active, None);
                let Ok(reverted) = reassignments::cancel(&rules, topic, id, state) else {
                    plan.unplaced.push(Unplaced {
                        topic: topic.name.to_string(),
                        partition: id,
                        reason: "the move goes on, because none of the former replicas is in sync"
                            .to_owned(),
                    });
                    continue;
                };
                push_change(topic, id, reverted, records);
            }
            if is_planned {
                push_end(topic, id, records);
            }
            plan.moves.push(Move {
                topic: topic.name.to_string(),
                partition: id,
                from: state.former_replicas(),
                to: image.final_replicas(topic.id, id, state).to_vec(),
                bytes: 0,
            });
        }
    }
    plan
}

/// Drops the planned moves that have not begun and would add a replica on `node`, which is being unregistered.
pub(super) fn forget_moves_to(
    image: &MetadataImage,
    node: NodeId,
    records: &mut Vec<MetadataRecord>,
) {
    for (topic, id, planned) in image.planned_moves() {
        if let Some(topic) = image.topic_by_id(topic)
            && planned.target.contains(&node)
            && topic
                .partition(id)
                .is_some_and(|s| !s.replicas.contains(&node))
        {
            push_end(topic, id, records);
        }
    }
}
