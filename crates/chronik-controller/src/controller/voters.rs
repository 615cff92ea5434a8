//! Decides which nodes are to vote in the metadata quorum. The leader of the metadata log then changes
//! the Raft membership to match, one node at a time.

use std::collections::BTreeSet;

use chronik_types::{CollectBTree, ErrorCode, NodeId};

use super::Controller;
use super::operations::{check_known, refuse, set_intent};
use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;
use crate::intent::{Drain, NodeIntent};
use crate::record::MetadataRecord;

pub(super) fn add(
    controller: &Controller,
    image: &MetadataImage,
    node: NodeId,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<()> {
    check_known(controller, image, node)?;
    let intent = image.node_intent(node);
    if intent.drain == Drain::Removing {
        return refuse(format!(
            "Node {node} is being removed; `chronik cluster undrain {node}` cancels that."
        ));
    }
    if !controller.voters.contains(&node) && !image.is_active(node) {
        return Err(ApiError::new(
            ErrorCode::BrokerNotAvailable,
            format!("Node {node} is down; start it before it becomes a voter."),
        ));
    }
    set_vote(image, node, true, records);
    Ok(())
}

/// Makes a node a voter because its own settings list it as one, unless an operator has decided otherwise.
pub(super) fn offer(image: &MetadataImage, node: NodeId, records: &mut Vec<MetadataRecord>) {
    let intent = image.node_intent(node);
    if intent.vote.is_none() && intent.takes_replicas() && image.is_active(node) {
        set_vote(image, node, true, records);
    }
}

pub(super) fn remove(
    controller: &Controller,
    image: &MetadataImage,
    node: NodeId,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<()> {
    check_known(controller, image, node)?;
    check_quorum_without(controller, image, node)?;
    set_vote(image, node, false, records);
    Ok(())
}

/// Refuses if the quorum would have no voter, or no running majority, without this node.
pub(super) fn check_quorum_without(
    controller: &Controller,
    image: &MetadataImage,
    node: NodeId,
) -> ItemResult<()> {
    if !controller.voters.contains(&node) {
        return Ok(());
    }
    let stays = |voter: &NodeId| {
        let intent = image.node_intent(*voter);
        *voter != node && intent.vote != Some(false) && intent.drain != Drain::Removing
    };
    let remaining: BTreeSet<_> = controller
        .voters
        .iter()
        .copied()
        .filter(stays)
        .collect_btree();
    let is_down = !image.is_active(node);
    if remaining.is_empty() || (is_down && !remaining.iter().any(|v| image.is_active(*v))) {
        let cause = if remaining.is_empty() {
            format!("Node {node} is the last voter of the metadata quorum")
        } else {
            "Every running voter of the metadata quorum is giving up its vote".to_owned()
        };
        let successor = image.brokers_for_replicas().find(|b| b.node != node);
        let successor =
            successor.map_or_else(|| "NODE".to_owned(), |successor| successor.node.to_string());
        return refuse(format!(
            "{cause}; make another node a voter first with `chronik cluster add-voter {successor}`."
        ));
    }
    // A voter that is down needs no majority check, because removing it can only increase the share of running voters.
    if is_down {
        return Ok(());
    }
    let down = remaining.iter().filter(|voter| !image.is_active(**voter));
    let down: Vec<_> = down.map(ToString::to_string).collect();
    if down.len() * 2 >= remaining.len() {
        return refuse(format!(
            "Without node {node} the metadata quorum would have no running majority, because node {} \
             is down; start or remove that node first.",
            down.join(" and node ")
        ));
    }
    Ok(())
}

pub(super) fn set_vote(
    image: &MetadataImage,
    node: NodeId,
    votes: bool,
    records: &mut Vec<MetadataRecord>,
) {
    let intent = NodeIntent {
        vote: Some(votes),
        ..image.node_intent(node)
    };
    set_intent(image, node, intent, records);
}
