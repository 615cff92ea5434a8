//! AlterPartitionReassignments: starts or cancels the reassignment of partitions (KIP-455).
//!
//! `reassignment.rs` has the later steps. A reassignment completes through the leader's AlterPartition requests.

use chronik_types::{ErrorCode, NodeId, PartitionId};

use super::capacity::Capacity;
use super::topics::{check_not_draining, check_replicas, excessive};
use super::{Controller, election, moves};
use crate::election::Election;
use crate::error::{ApiError, ItemResult};
use crate::image::{MetadataImage, TopicImage};
use crate::record::{MAX_RECORDS_PER_USER_REQUEST, MetadataRecord, PartitionRegistration};
use crate::request::{AlterPartitionReassignments, PartitionReassignment};
use crate::response::PartitionResults;

pub(super) fn alter(
    controller: &Controller,
    image: &MetadataImage,
    request: &AlterPartitionReassignments,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<PartitionResults> {
    let requested: usize = request.topics.iter().map(|(_, of)| of.len()).sum();
    if requested > MAX_RECORDS_PER_USER_REQUEST {
        return Err(excessive());
    }
    let mut capacity = controller.capacity(image);
    let mut results = Vec::with_capacity(request.topics.len());
    for (name, partitions) in &request.topics {
        let mut responses = Vec::with_capacity(partitions.len());
        for requested in partitions {
            let result = alter_one(image, request, name, requested, &mut capacity);
            responses.push((requested.partition, result.map(|made| records.extend(made))));
        }
        results.push((name.clone(), responses));
    }
    Ok(results)
}

/// Returns the records for one partition. If a partition is named twice, the last request counts. The request replaces
/// any planned move of the partition.
fn alter_one(
    image: &MetadataImage,
    request: &AlterPartitionReassignments,
    name: &str,
    requested: &PartitionReassignment,
    capacity: &mut Capacity<'_>,
) -> ItemResult<Vec<MetadataRecord>> {
    let unknown = |what: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, what);
    let id = requested.partition;
    let topic = image.topic(name).ok_or_else(|| {
        // An oversized name is shortened, because the message is repeated for every partition.
        let name: String = name.chars().take(249).collect();
        unknown(format!("Unable to find a topic named {name}."))
    })?;
    let state = topic
        .partition(id)
        .ok_or_else(|| unknown(format!("Unable to find partition {name}:{id}.")))?;
    let is_active = |node| image.is_active(node);
    let rules = election(image, &topic.name, &is_active, None);
    let after = match &requested.replicas {
        Some(target) => {
            check_replicas(image, target)?;
            check_not_draining(image, target.iter().filter(|n| !state.replicas.contains(n)))?;
            check_factor(request, state, target)?;
            if !topic.name.is_internal() {
                capacity.take(target.iter().filter(|node| !state.replicas.contains(node)))?;
            }
            rules.settle(state, state.reassigned(target))
        }
        None => cancel(&rules, topic, id, state)?,
    };
    let mut records = Vec::new();
    moves::push_change(topic, id, after, &mut records);
    if requested
        .replicas
        .as_ref()
        .is_none_or(|target| target.len() != state.replicas.len())
    {
        records.extend(crate::growth::stop(image, topic));
    }
    if image.planned_move(topic.id, id).is_some() {
        moves::push_end(topic, id, &mut records);
    }
    Ok(records)
}

fn check_factor(
    request: &AlterPartitionReassignments,
    state: &PartitionRegistration,
    target: &[NodeId],
) -> ItemResult<()> {
    let before = state.target_replicas().len();
    let after = target.len();
    if before == after || request.may_change_factor {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::InvalidReplicationFactor,
        format!("The replication factor is changed from {before} to {after}"),
    ))
}

/// Cancels a reassignment by reverting to the former replicas. That takes effect at once if enough former replicas are
/// in sync. Otherwise the added replicas stay until that is the case. Fails if no former replica could lead, because
/// the added replicas then have records that the former ones lack.
pub(super) fn cancel(
    rules: &Election<'_>,
    topic: &TopicImage,
    id: PartitionId,
    state: &PartitionRegistration,
) -> ItemResult<Option<PartitionRegistration>> {
    let reverted = state
        .reverted()
        .ok_or_else(|| ApiError::bare(ErrorCode::NoReassignmentInProgress))?;
    let former = reverted.replicas.clone();
    let after = rules.settle(state, reverted);
    let is_leaderless = |after: &PartitionRegistration| after.leader.is_none();
    if after.as_ref().is_none_or(is_leaderless) {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            format!(
                "Unable to revert partition assignment for {}:{id} because it would require an \
                 unclean leader election.",
                topic.name
            ),
        ));
    }
    Ok(if state.is_safe_with(&former, rules.min_isr) {
        after
    } else {
        rules.settle(state, state.reassigned(&former))
    })
}
