//! CreatePartitions and AlterPartition.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{CollectBTree, ErrorCode, NodeId, PartitionId, TopicId};

use super::capacity::Capacity;
use super::topics::{check_assignment, excessive, new_partitions, place_checked};
use super::{Controller, check_broker_epoch, election};
use crate::election::Loss;
use crate::error::{ApiError, ItemResult};
use crate::image::{MetadataImage, TopicImage};
use crate::placement::candidates;
use crate::random::Random;
use crate::record::{MAX_RECORDS_PER_USER_REQUEST, MetadataRecord, PartitionRegistration};
use crate::request::{AlterPartition, AlterPartitionItem, CreatePartitions, CreatePartitionsTopic};
use crate::response::AlterPartitionResults;

pub(super) fn create(
    controller: &Controller,
    image: &MetadataImage,
    request: &CreatePartitions,
    random: &mut dyn Random,
    records: &mut Vec<MetadataRecord>,
) -> Vec<(String, ItemResult<()>)> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in &request.topics {
        *counts.entry(&topic.name).or_default() += 1;
    }
    let mut responded = BTreeSet::new();
    let mut capacity = controller.capacity(image);
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        if !responded.insert(topic.name.as_str()) {
            continue;
        }
        let result = if counts[topic.name.as_str()] > 1 {
            Err(ApiError::new(
                ErrorCode::InvalidRequest,
                "Duplicate topic name.",
            ))
        } else {
            create_one(controller, image, topic, random, &mut capacity, records)
        };
        results.push((topic.name.clone(), result));
    }
    if request.validate_only {
        records.clear();
    }
    results
}

fn create_one(
    controller: &Controller,
    image: &MetadataImage,
    request: &CreatePartitionsTopic,
    random: &mut dyn Random,
    capacity: &mut Capacity<'_>,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<()> {
    let topic = image
        .live_topic(&request.name)
        .ok_or_else(|| ApiError::bare(ErrorCode::UnknownTopicOrPartition))?;
    super::trash::check_not_merging(image, topic)?;
    let present = topic.partition_count();
    let wanted = usize::try_from(request.count).unwrap_or(0);
    if wanted == present {
        return Err(ApiError::new(
            ErrorCode::InvalidPartitions,
            format!("Topic already has {present} partition(s)."),
        ));
    }
    if wanted < present {
        return Err(ApiError::new(
            ErrorCode::InvalidPartitions,
            format!(
                "The topic {} currently has {present} partition(s); {} would not be an increase.",
                topic.name, request.count
            ),
        ));
    }
    if topic.name.is_internal() {
        // An internal topic cannot grow, because the number of partitions determines each group's coordinator (I9).
        return Err(ApiError::new(
            ErrorCode::InvalidPartitions,
            format!(
                "The internal topic {} must keep its {present} partition(s): with more, its coordinators could not \
                 find their records.",
                topic.name
            ),
        ));
    }
    if image.is_registry_topic(topic) {
        return Err(crate::registry_topic::refusal("it must keep one partition"));
    }
    let added = wanted - present;
    if records.len() + added > MAX_RECORDS_PER_USER_REQUEST {
        return Err(excessive());
    }
    let zero = PartitionId::new(0);
    let factor = topic
        .partition(zero)
        .map_or(1, |state| image.final_replicas(topic.id, zero, state).len());
    let first = PartitionId::new(i32::try_from(present).unwrap_or(i32::MAX));
    let placements = match &request.assignments {
        Some(assignments) => assigned(image, topic, assignments, added, factor)?,
        None => {
            let known = candidates(image, &controller.voters);
            place_checked(image, &known, added, factor, random)?
        }
    };
    capacity.take(placements.iter().flatten())?;
    let resource = crate::record::ConfigResource::Topic(topic.name.clone());
    let epoch = crate::topic_import::first_epoch(
        image.config(&resource, crate::topic_import::LEADER_EPOCH),
    );
    let epoch = image
        .deletion_before(&topic.name)
        .map_or(epoch, |deletion| deletion.next_epoch);
    records.extend(new_partitions(
        image,
        (&topic.name, topic.id, epoch),
        first,
        placements,
    ));
    Ok(())
}

fn assigned(
    image: &MetadataImage,
    topic: &TopicImage,
    assignments: &[Vec<NodeId>],
    added: usize,
    factor: usize,
) -> ItemResult<Vec<Vec<NodeId>>> {
    if assignments.len() != added {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            format!(
                "Attempted to add {added} additional partition(s), but only {} assignment(s) were \
                 specified.",
                assignments.len()
            ),
        ));
    }
    for (id, replicas) in (topic.partition_count()..).zip(assignments) {
        let id = PartitionId::new(i32::try_from(id).unwrap_or(i32::MAX));
        check_assignment(image, id, replicas, Some(factor))?;
    }
    Ok(assignments.to_vec())
}

pub(super) fn alter(
    controller: &Controller,
    image: &MetadataImage,
    request: &AlterPartition,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<AlterPartitionResults> {
    check_broker_epoch(image, request.node, request.broker_epoch)?;
    let mut results = BTreeMap::new();
    for (id, items) in &request.topics {
        let mut requested = BTreeSet::new();
        let mut response = |item: &AlterPartitionItem| {
            // A second proposal for the same partition is stale, because the first has replaced its partition epoch.
            let result = if requested.insert(item.partition) {
                alter_one(controller, image, request.node, *id, item, records)
            } else {
                Err(ApiError::bare(ErrorCode::InvalidUpdateVersion))
            };
            (item.partition, result)
        };
        let responses: Vec<_> = items.iter().map(&mut response).collect();
        results.insert(*id, responses);
    }
    Ok(results)
}

/// Whether a replica may be in the ISR. A broker with a full disk may join the ISR of a user topic only while the ISR
/// is below `min.insync.replicas`. It is admitted then so that open transactions can end. In any topic, a broker that
/// has stepped aside and would delay writes may join only while the ISR is too small.
pub(super) fn may_follow(
    controller: &Controller,
    image: &MetadataImage,
    topic: &TopicImage,
    state: &PartitionRegistration,
    node: NodeId,
) -> bool {
    let min_isr = image.min_isr(&topic.name, state);
    let least = image
        .broker(node)
        .and_then(|broker| controller.isr_min_without(broker, &topic.name, state.leader, min_isr));
    state.isr.contains(&node) || least.is_none_or(|least| state.isr.len() < least)
}

/// Decides the ISR proposal for one partition. The checks are in Kafka's order, which distinguishes a stale leader from
/// a stale controller.
fn alter_one(
    controller: &Controller,
    image: &MetadataImage,
    sender: NodeId,
    id: TopicId,
    item: &AlterPartitionItem,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<PartitionRegistration> {
    let refuse = |code| Err(ApiError::bare(code));
    let Some(topic) = image.topic_by_id(id) else {
        return refuse(ErrorCode::UnknownTopicId);
    };
    let Some(before) = topic.partition(item.partition) else {
        return refuse(ErrorCode::UnknownTopicOrPartition);
    };
    if item.leader_epoch > before.leader_epoch || item.partition_epoch > before.partition_epoch {
        return refuse(ErrorCode::NotController);
    }
    if item.leader_epoch < before.leader_epoch {
        return refuse(ErrorCode::FencedLeaderEpoch);
    }
    if before.leader != Some(sender) {
        return refuse(ErrorCode::InvalidRequest);
    }
    if item.partition_epoch < before.partition_epoch {
        return refuse(ErrorCode::InvalidUpdateVersion);
    }
    let proposed: BTreeSet<_> = item.isr.iter().map(|(node, _)| *node).collect_btree();
    let known = proposed.iter().all(|node| before.replicas.contains(node));
    if !known || proposed.len() != item.isr.len() || proposed.is_empty() {
        return refuse(ErrorCode::InvalidRequest);
    }
    // A proposal that contains no current ISR member is a handover: the leader yields to a replica that has records
    // which the ISR members lack.
    let is_yield = before.isr.iter().all(|node| !proposed.contains(node));
    let eligible = item.isr.iter().all(|(node, broker_epoch)| {
        image.broker(*node).is_some_and(|broker| {
            let is_of_this_broker_epoch =
                broker_epoch.is_none_or(|broker_epoch| broker_epoch == broker.broker_epoch);
            broker.is_active()
                && is_of_this_broker_epoch
                && (is_yield || may_follow(controller, image, topic, before, *node))
        })
    });
    if !eligible {
        return refuse(ErrorCode::IneligibleReplica);
    }
    let mut isr: Vec<_> = item.isr.iter().map(|(node, _)| *node).collect();
    drop_unneeded_unhealthy_followers(controller, image, topic, &mut isr, before);
    let is_active = |node| image.is_active(node);
    // Unlike in Kafka, a leader may propose an ISR without itself. It does so when its log is damaged.
    let lost = (!proposed.contains(&sender)).then_some((sender, Loss::Everything));
    let rules = election(image, &topic.name, &is_active, lost);
    match rules.change(before, &isr) {
        Some(mut after) => {
            if is_yield {
                after.elr.retain(|node| !before.isr.contains(node));
            }
            records.push(MetadataRecord::PartitionChanged {
                topic: id,
                partition: item.partition,
                registration: after.clone(),
            });
            Ok(after)
        }
        None => Ok(before.clone()),
    }
}

/// Removes followers with a full disk or a fault from `isr`, as long as it stays large enough. Followers that are only
/// now joining are removed first. If they stayed, the high watermark would wait for them until they are removed for
/// lagging. Once all new replicas of a reassignment are in sync, the outgoing replicas do not count towards the ISR's
/// size. Otherwise new replicas with a full disk would be dropped, and the reassignment could never complete.
fn drop_unneeded_unhealthy_followers(
    controller: &Controller,
    image: &MetadataImage,
    topic: &TopicImage,
    isr: &mut Vec<NodeId>,
    before: &PartitionRegistration,
) {
    let min_isr = image.min_isr(&topic.name, before);
    let spared = || {
        image.brokers().filter_map(|broker| {
            let least = controller.isr_min_without(broker, &topic.name, before.leader, min_isr)?;
            Some((broker.node, least))
        })
    };
    let former = before.former_replicas();
    let target = before.target_replicas();
    let is_ending = target
        .iter()
        .all(|node| former.contains(node) || isr.contains(node));
    let counts = |node: &&NodeId| !is_ending || target.contains(node);
    for is_member in [false, true] {
        for (node, least) in spared() {
            let is_chosen = before.leader != Some(node) && before.isr.contains(&node) == is_member;
            if is_chosen && isr.iter().filter(counts).count() > least {
                isr.retain(|other| *other != node);
            }
        }
    }
}
