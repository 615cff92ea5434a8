//! Topics: creation and deletion.
//!
//! A topic has its partitions, with leaders and ISRs, as soon as it exists, because all metadata records of its
//! creation are in one log entry.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{
    CONSUMER_OFFSETS, ErrorCode, NodeId, PartitionId, TRANSACTION_STATE, TopicId, TopicName,
};

use super::Controller;
use super::configs::check_sizes;
use crate::error::{ApiError, ItemResult};
use crate::growth;
use crate::image::{MetadataImage, TopicImage};
use crate::placement::{candidates, place};
use crate::random::Random;
use crate::record::{
    ConfigResource, MAX_RECORDS_PER_USER_REQUEST, MetadataRecord, PartitionRegistration,
};
use crate::registry_topic;
use crate::registry_topic::CLUSTER_METADATA;
use crate::request::{CreatableTopic, CreateTopics, DeleteTopics, TopicRef};
use crate::response::{CreatedTopic, DeletedTopic};
use crate::topic_config::validate_topic;

pub(super) fn create(
    controller: &Controller,
    image: &MetadataImage,
    request: &CreateTopics,
    random: &mut dyn Random,
    records: &mut Vec<MetadataRecord>,
) -> Vec<(String, ItemResult<CreatedTopic>)> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in &request.topics {
        *counts.entry(&topic.name).or_default() += 1;
    }
    let total: i64 = request
        .topics
        .iter()
        .map(|topic| wanted_partitions(controller, topic).max(0))
        .sum();
    let too_many = total > i64::try_from(MAX_RECORDS_PER_USER_REQUEST).unwrap_or(i64::MAX);
    let mut scratch = image.clone();
    let mut responded = BTreeSet::new();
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
        } else if topic.name == CLUSTER_METADATA {
            Err(ApiError::new(
                ErrorCode::InvalidRequest,
                "Creation of internal topic __cluster_metadata is prohibited.",
            ))
        } else if too_many {
            Err(excessive())
        } else {
            create_one(controller, &scratch, topic, random).and_then(|(made, created)| {
                if records.len() + made.len() > MAX_RECORDS_PER_USER_REQUEST {
                    return Err(excessive());
                }
                let mut delta = crate::image::delta::MetadataDelta::default();
                for record in &made {
                    scratch.replay(super::assumed_index(image), record, &mut delta);
                }
                records.extend(made);
                Ok(created)
            })
        };
        results.push((topic.name.clone(), result));
    }
    if request.validate_only {
        records.clear();
    }
    results
}

pub(super) fn excessive() -> ApiError {
    ApiError::new(
        ErrorCode::PolicyViolation,
        "Excessively large number of partitions per request.",
    )
}

fn wanted_partitions(controller: &Controller, topic: &CreatableTopic) -> i64 {
    match topic.partitions {
        _ if !topic.assignments.is_empty() => {
            i64::try_from(topic.assignments.len()).unwrap_or(i64::MAX)
        }
        -1 => i64::from(controller.settings.default_partitions),
        count => i64::from(count),
    }
}

fn create_one(
    controller: &Controller,
    image: &MetadataImage,
    topic: &CreatableTopic,
    random: &mut dyn Random,
) -> ItemResult<(Vec<MetadataRecord>, CreatedTopic)> {
    let name = TopicName::new(&topic.name)
        .map_err(|why| ApiError::new(ErrorCode::InvalidTopicException, why.to_string()))?;
    if crate::trash::has_hidden_form(name.as_str()) {
        let text = "Names that end in '.deleted.' and a topic id are reserved for deleted topics.";
        return Err(ApiError::new(ErrorCode::InvalidTopicException, text));
    }
    if image.topic(name.as_str()).is_some() {
        return Err(ApiError::new(
            ErrorCode::TopicAlreadyExists,
            format!("Topic '{name}' already exists."),
        ));
    }
    if let Some(existing) = image.colliding_topic(&name) {
        return Err(ApiError::new(
            ErrorCode::InvalidTopicException,
            format!("Topic '{name}' collides with existing topic: {existing}"),
        ));
    }
    if controller.settings.ignores_case
        && let Some(existing) = image
            .topics()
            .find(|other| other.name.as_str().eq_ignore_ascii_case(name.as_str()))
    {
        return Err(ApiError::new(
            ErrorCode::InvalidTopicException,
            format!(
                "Topic '{name}' collides with existing topic: {}, because the filesystem of node {} ignores case",
                existing.name, controller.settings.node
            ),
        ));
    }
    let mut configs = creation_configs(topic)?;
    let replicas = if topic.assignments.is_empty() {
        placed(controller, image, topic, random)?
    } else {
        assigned(image, topic)?
    };
    registry_topic::complete(image, name.as_str(), replicas.len(), &mut configs)?;
    crate::schema_validation::check(&configs)?;
    super::configs::check_levels(image, &configs)?;
    crate::topic_import::check_creation(&name, &configs)?;
    super::tiering::complete(
        &controller.settings,
        image,
        &name,
        &BTreeMap::new(),
        &mut configs,
    )?;
    let has_store = controller.settings.has_table_store;
    crate::table::check(has_store, &name, [&BTreeMap::new(), &configs])?;
    if !name.is_internal() {
        controller.capacity(image).take(replicas.iter().flatten())?;
    }
    let id = TopicId::new(random.uuid());
    let created = CreatedTopic {
        id,
        partitions: i32::try_from(replicas.len()).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(replicas[0].len()).unwrap_or(i16::MAX),
        configs,
    };
    let mut records = vec![MetadataRecord::TopicCreated {
        id,
        name: name.clone(),
    }];
    for (key, value) in &created.configs {
        records.push(MetadataRecord::ConfigChanged {
            resource: ConfigResource::Topic(name.clone()),
            name: key.clone(),
            value: Some(value.clone()),
        });
    }
    records.extend(registry_topic::first_ownership(image, &created.configs));
    let has_no_factor = topic.replication_factor == -1
        && topic.assignments.is_empty()
        && controller.settings.default_replication_factor.is_none();
    // The topics of the coordinators and of the schema registry grow in their own way (`raising`).
    let is_users = !name.is_internal() && !registry_topic::is_owned(&created.configs);
    if has_no_factor
        && is_users
        && replicas[0].len() < growth::DEFAULT_FACTOR
        && image.has_level(chronik_types::ChronikVersion::SafeDefaults)
    {
        records.push(MetadataRecord::ConfigChanged {
            resource: ConfigResource::Topic(name.clone()),
            name: growth::MARK.to_owned(),
            value: Some("1".to_owned()),
        });
    }
    let epoch = created.configs.get(crate::topic_import::LEADER_EPOCH);
    // An imported topic continues its original, so the offsets of that stay valid.
    let deletion = image
        .last_deletion(&name)
        .filter(|_| !created.configs.contains_key(crate::topic_import::SOURCE));
    records.extend(deletion.map(|deletion| deletion.mark(&name)));
    let epoch = deletion.map_or_else(
        || crate::topic_import::first_epoch(epoch.map(String::as_str)),
        |deletion| deletion.next_epoch,
    );
    let new = new_partitions(image, (&name, id, epoch), PartitionId::new(0), replicas);
    records.extend(new);
    Ok((records, created))
}

fn creation_configs(topic: &CreatableTopic) -> ItemResult<BTreeMap<String, String>> {
    let mut configs = BTreeMap::new();
    let mut nulls = Vec::new();
    for (name, value) in &topic.configs {
        match value {
            Some(value) => {
                configs.insert(name.clone(), value.clone());
            }
            None => nulls.push(name.as_str()),
        }
    }
    if !nulls.is_empty() {
        return Err(null_configs(&nulls));
    }
    check_sizes(&configs)?;
    validate_topic(configs.iter().map(|(n, v)| (n.as_str(), v.as_str())))?;
    Ok(configs)
}

fn null_configs(names: &[&str]) -> ApiError {
    ApiError::new(
        ErrorCode::InvalidConfig,
        format!(
            "Null value not supported for topic configs: {}",
            names.join(",")
        ),
    )
}

fn placed(
    controller: &Controller,
    image: &MetadataImage,
    topic: &CreatableTopic,
    random: &mut dyn Random,
) -> ItemResult<Vec<Vec<NodeId>>> {
    if topic.replication_factor < -1 || topic.replication_factor == 0 {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicationFactor,
            "Replication factor must be larger than 0, or -1 to use the default value.",
        ));
    }
    if topic.partitions < -1 || topic.partitions == 0 {
        return Err(ApiError::new(
            ErrorCode::InvalidPartitions,
            "Number of partitions was set to an invalid non-positive value.",
        ));
    }
    let known = candidates(image, &controller.voters);
    let settings = &controller.settings;
    let exactly = |wanted: i16| usize::try_from(wanted).unwrap_or(1);
    let up_to = |wanted: i16| known.len().min(exactly(wanted));
    let is_owned = |(name, value): &(String, Option<String>)| {
        name == registry_topic::OWNED && value.as_deref().is_some_and(registry_topic::is_true)
    };
    let factor = match topic.replication_factor {
        // The replication factor of a coordinator's internal topic is capped at the number of known brokers. The topic
        // gains replicas later, as more brokers join.
        -1 if topic.name == CONSUMER_OFFSETS => up_to(settings.offsets_replication_factor),
        -1 if topic.name == TRANSACTION_STATE => up_to(settings.transactions_replication_factor),
        -1 if topic.name == registry_topic::TOPIC && topic.configs.iter().any(is_owned) => {
            up_to(settings.offsets_replication_factor)
        }
        -1 => match settings.default_replication_factor {
            Some(set) => exactly(set),
            None => known.len().min(growth::DEFAULT_FACTOR),
        },
        set => exactly(set),
    };
    let partitions = usize::try_from(wanted_partitions(controller, topic)).unwrap_or(1);
    place_checked(image, &known, partitions, factor.max(1), random)
}

/// Appends a note to `why`, the reason for a failed placement, that names the draining brokers which were not counted.
fn with_draining(image: &MetadataImage, why: String) -> String {
    let draining: Vec<_> = image.draining_nodes().map(|n| n.to_string()).collect();
    if draining.is_empty() {
        why
    } else {
        format!(
            "{why} Draining brokers do not count: {}.",
            draining.join(", ")
        )
    }
}

/// Places the replicas of new partitions, unless there are too few brokers.
pub(super) fn place_checked(
    image: &MetadataImage,
    known: &[crate::placement::Candidate<'_>],
    partitions: usize,
    factor: usize,
    random: &mut dyn Random,
) -> ItemResult<Vec<Vec<NodeId>>> {
    let why = if !known.iter().any(|candidate| candidate.active) {
        "All brokers are currently fenced or in controlled shutdown.".to_owned()
    } else if factor > known.len() {
        format!(
            "The target replication factor of {factor} cannot be reached because only {} broker(s) are registered.",
            known.len()
        )
    } else {
        return Ok(place(known, partitions, factor, random));
    };
    Err(ApiError::new(
        ErrorCode::InvalidReplicationFactor,
        format!(
            "Unable to replicate the partition {factor} time(s): {}",
            with_draining(image, why)
        ),
    ))
}

fn assigned(image: &MetadataImage, topic: &CreatableTopic) -> ItemResult<Vec<Vec<NodeId>>> {
    let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    if topic.replication_factor != -1 {
        return invalid(
            "A manual partition assignment was specified, but replication factor was not set to -1.",
        );
    }
    if topic.partitions != -1 {
        return invalid(
            "A manual partition assignment was specified, but numPartitions was not set to -1.",
        );
    }
    let mut by_id = BTreeMap::new();
    let mut factor = None;
    for (id, replicas) in &topic.assignments {
        if by_id.insert(*id, replicas.clone()).is_some() {
            return Err(ApiError::new(
                ErrorCode::InvalidReplicaAssignment,
                format!("Found multiple manual partition assignments for partition {id}"),
            ));
        }
        check_assignment(image, *id, replicas, factor)?;
        factor = Some(replicas.len());
    }
    let consecutive = by_id
        .keys()
        .copied()
        .eq((0..).map(PartitionId::new).take(by_id.len()));
    if !consecutive {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            "partitions should be a consecutive 0-based integer sequence",
        ));
    }
    Ok(by_id.into_values().collect())
}

/// Validates the replicas that a client chose for a new partition.
pub(super) fn check_assignment(
    image: &MetadataImage,
    id: PartitionId,
    replicas: &[NodeId],
    factor: Option<usize>,
) -> ItemResult<()> {
    check_replicas(image, replicas)?;
    check_not_draining(image, replicas.iter())?;
    let refuse = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    if let Some(factor) = factor.filter(|factor| *factor != replicas.len()) {
        return refuse(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is \
             not consistent with previous partitions, which have {factor} replica(s).",
            replicas.len()
        ));
    }
    if !replicas.iter().any(|node| image.is_active(*node)) {
        return refuse(format!(
            "All brokers specified in the manual partition assignment for partition {id} are \
             fenced or in controlled shutdown."
        ));
    }
    Ok(())
}

/// Refuses new replicas on a draining node.
pub(super) fn check_not_draining<'a>(
    image: &MetadataImage,
    mut new: impl Iterator<Item = &'a NodeId>,
) -> ItemResult<()> {
    match new.find(|node| !image.node_intent(**node).takes_replicas()) {
        None => Ok(()),
        Some(node) => Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            format!("The manual partition assignment includes broker {node}, which is draining."),
        )),
    }
}

/// Checks that the replica list is not empty, and names only registered brokers, each once.
pub(super) fn check_replicas(image: &MetadataImage, replicas: &[NodeId]) -> ItemResult<()> {
    let refuse = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return refuse(
            "The manual partition assignment includes an empty replica list.".to_owned(),
        );
    }
    // The list is sorted so that the error names the lowest broker id, as in Kafka.
    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    let mut last = None;
    for node in sorted {
        if image.broker(node).is_none() {
            return refuse(format!(
                "The manual partition assignment includes broker {node}, but no such broker is registered."
            ));
        }
        if last.replace(node) == Some(node) {
            return refuse(format!(
                "The manual partition assignment includes the broker {node} more than once."
            ));
        }
    }
    Ok(())
}

/// The records for new partitions, numbered from `first`. The ISR starts with the active replicas, and a healthy one is
/// preferred as the leader.
pub(super) fn new_partitions(
    image: &MetadataImage,
    (name, topic, leader_epoch): (&TopicName, TopicId, chronik_types::LeaderEpoch),
    first: PartitionId,
    placements: Vec<Vec<NodeId>>,
) -> impl Iterator<Item = MetadataRecord> {
    let rules = super::election(image, name, &|_| true, None);
    (first.get()..).zip(placements).map(move |(id, replicas)| {
        let isr: Vec<_> = replicas
            .iter()
            .copied()
            .filter(|node| image.is_active(*node))
            .collect();
        MetadataRecord::PartitionCreated {
            topic,
            partition: PartitionId::new(id),
            registration: PartitionRegistration {
                leader: isr
                    .iter()
                    .copied()
                    .min_by_key(|node| rules.candidate_rank(*node)),
                replicas,
                isr,
                leader_epoch,
                ..PartitionRegistration::default()
            },
        }
    })
}

/// Deletes topics. As in Kafka, a topic that the request names twice is not deleted, and gets a single error response.
/// That applies to a duplicate name, a duplicate id, and the name and id of the same topic.
pub(super) fn delete(
    image: &MetadataImage,
    request: &DeleteTopics,
    records: &mut Vec<MetadataRecord>,
) -> Vec<(TopicRef, ItemResult<DeletedTopic>)> {
    let mut counts: BTreeMap<&TopicRef, usize> = BTreeMap::new();
    for topic in &request.topics {
        *counts.entry(topic).or_default() += 1;
    }
    let mut responded = BTreeSet::new();
    let mut deleted = Vec::new();
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        if !responded.insert(topic) {
            continue;
        }
        let Some(found) = deletable(image, topic, &counts) else {
            continue;
        };
        let result = found.and_then(|found| {
            if image.is_registry_topic(found) {
                return Err(registry_topic::refusal("it cannot be deleted"));
            }
            if deleted.len() >= MAX_RECORDS_PER_USER_REQUEST {
                return Err(ApiError::new(
                    ErrorCode::PolicyViolation,
                    "Excessively large number of topics per request.",
                ));
            }
            super::trash::check_not_merging(image, found)?;
            match request
                .author
                .as_ref()
                .filter(|_| !found.name.is_internal())
            {
                Some(author) => records.extend(super::trash::hide(found, author)),
                None => records.extend(super::trash::destroy(image, found.id)),
            }
            deleted.push(found);
            Ok(DeletedTopic {
                id: found.id,
                name: found.name.clone(),
            })
        });
        results.push((topic.clone(), result));
    }
    let index = super::assumed_index(image);
    records.extend(crate::deleted_topics::remember(image, &deleted, index));
    results
}

/// Resolves a reference to the topic to delete, or to an error. Returns `None` for an id whose topic is also requested
/// by name, because the response for the name covers both.
fn deletable<'a>(
    image: &'a MetadataImage,
    topic: &TopicRef,
    counts: &BTreeMap<&TopicRef, usize>,
) -> Option<ItemResult<&'a TopicImage>> {
    let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let is_duplicate = counts.get(topic).is_some_and(|count| *count > 1);
    Some(match topic {
        TopicRef::Name(_) if is_duplicate => invalid("Duplicate topic name."),
        TopicRef::Id(_) if is_duplicate => invalid("Duplicate topic id."),
        TopicRef::Name(name) => match image.live_topic(name) {
            None => Err(ApiError::new(
                ErrorCode::UnknownTopicOrPartition,
                "This server does not host this topic-partition.",
            )),
            Some(found) if counts.contains_key(&TopicRef::Id(found.id)) => {
                invalid("The provided topic name maps to an ID that was already supplied.")
            }
            Some(found) => Ok(found),
        },
        TopicRef::Id(id) => match image.topic_by_id(*id).filter(|_| !image.is_trashed(*id)) {
            None => Err(ApiError::new(
                ErrorCode::UnknownTopicId,
                "This server does not host this topic ID.",
            )),
            Some(found) => {
                let name = TopicRef::Name(found.name.to_string());
                match counts.get(&name) {
                    Some(1) => return None,
                    // If the name is a duplicate, it is rejected for that reason, and the id is handled on its own.
                    _ => Ok(found),
                }
            }
        },
    })
}
