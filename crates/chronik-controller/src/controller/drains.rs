//! Validates the drain or removal of a node, and plans its moves. Every rejection names the operator's next step.

use chronik_types::{ErrorCode, NodeId};

use super::operations::{check_idle, check_known, names, queue_whole, refuse, set_intent};
use super::{Controller, moves, voters};
use crate::advice::ids;
use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;
use crate::intent::{Drain, MoveCause, NodeIntent};
use crate::operation::Plan;
use crate::planner::{OFFLINE, Planner, Shrink};
use crate::record::MetadataRecord;

/// Whether a node is only drained, or also removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Departure {
    Drain,
    Remove,
    /// Removes the node even if that leaves partitions with fewer replicas.
    RemoveAndShrink,
}

pub(super) fn drain(
    controller: &Controller,
    image: &MetadataImage,
    mut planner: Planner<'_>,
    (node, departure): (NodeId, Departure),
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Plan> {
    let intent = image.node_intent(node);
    let removes = departure != Departure::Drain;
    if removes && matches!(intent.drain, Drain::Removed(_)) {
        return Ok(Plan::default());
    }
    check_known(controller, image, node)?;
    // A node that is down or full is drained without waiting for other moves, because those may be waiting for this
    // node.
    if intent.takes_replicas() && moves::can_replicate(image, node) {
        check_idle(image)?;
    }
    let others = image.brokers_for_replicas().filter(|b| b.node != node);
    let remaining = others.count();
    if remaining == 0 {
        return refuse(match image.undrain_advice() {
            Some(advice) => format!("Node {node} cannot leave: {advice}."),
            None => format!("Node {node} is the last node that is running and takes replicas."),
        });
    }
    if removes {
        voters::check_quorum_without(controller, image, node)?;
    }
    let mut leaving: Vec<_> = image.draining_nodes().filter(|n| *n != node).collect();
    leaving.push(node);
    let shrink = match departure {
        Departure::Drain | Departure::Remove => Shrink::InternalTopics,
        Departure::RemoveAndShrink => Shrink::AllTopics,
    };
    planner.evacuate(&leaving, shrink);
    let drain = if removes || intent.drain == Drain::Removing {
        Drain::Removing
    } else {
        Drain::Draining
    };
    set_intent(image, node, NodeIntent { drain, ..intent }, records);
    let mut plan = queue_whole(image, planner, MoveCause::Drain, records);
    // Add advice only if no unplaced partition is offline, because the rejection for an offline partition already names
    // the next step.
    if plan.unplaced.iter().all(|item| item.reason != OFFLINE) {
        let may_shrink = drain == Drain::Removing && shrink != Shrink::AllTopics;
        advise(image, &mut plan, (node, remaining), may_shrink);
    }
    Ok(plan)
}

/// Adds the possible remedies to a rejection that is due to too few nodes or too little capacity on them.
fn advise(
    image: &MetadataImage,
    plan: &mut Plan,
    (node, remaining): (NodeId, usize),
    may_shrink: bool,
) {
    let Some(refusal) = &mut plan.refusal else {
        return;
    };
    let too_wide = plan.unplaced.iter().filter_map(|item| {
        let topic = image.topic(&item.topic).filter(|t| !t.name.is_internal())?;
        let state = topic.partition(item.partition)?;
        let replicas = image.final_replicas(topic.id, item.partition, state);
        (replicas.len() > remaining).then(|| topic.name.as_str())
    });
    let too_wide = names(too_wide);
    let shrink = format!("`chronik cluster remove-node {node} --shrink`");
    if too_wide.is_empty() {
        if let Some(message) = refusal.message.as_mut().filter(|_| may_shrink) {
            *message += &format!(" Make room, or leave them with fewer replicas: {shrink}.");
        }
        return;
    }
    let down = image.brokers().filter(|b| b.node != node && !b.is_active());
    let down = down.filter(|broker| image.node_intent(broker.node).takes_replicas());
    let add = match ids(down.map(|broker| &broker.node)) {
        down if down.is_empty() => "Add a node".to_owned(),
        down => format!("Start node(s) {down}, add a node"),
    };
    let at_once = if may_shrink {
        format!(" {shrink} does that for all of them.")
    } else {
        String::new()
    };
    *refusal = ApiError::new(
        ErrorCode::InvalidReplicationFactor,
        format!(
            "Without node {node}, {remaining} running node(s) would remain, and these topics have \
             more replicas: {too_wide}. {add}, or lower their replication factor with `chronik topic \
             alter TOPIC --replication-factor {remaining}`.{at_once}"
        ),
    );
}
