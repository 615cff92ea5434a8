//! CreateTopics: v2-v7.
//!
//! Behaviour: the controller accepts or rejects each topic separately. The response is sent once this node's metadata
//! image has every created topic with its leaders. Version notes: v5 returns the partition count, replication factor
//! and configurations; v7 returns the topic id.

use std::ops::RangeInclusive;

use chronik_config::{Listing, stored_value};
use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::table;
use chronik_controller::{ApiError, CreatedTopic, ItemResult, schema_validation};
use chronik_protocol::Str;
use chronik_protocol::generated::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use chronik_protocol::generated::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use chronik_types::{ErrorCode, NodeId, PartitionId, TopicName};

use super::access::denial_error;
use super::config_changes::authorize_table;
use super::{Access, Context, Handled, Handler, message};

pub(super) struct CreateTopics;

impl Handler for CreateTopics {
    type Request = CreateTopicsRequest;
    const VERSIONS: RangeInclusive<i16> = 2..=7;
    const ACCESS: Access<CreateTopicsRequest> = Access::topics(AclOperation::Create);

    async fn handle(
        context: Context,
        request: CreateTopicsRequest,
    ) -> Handled<CreateTopicsResponse> {
        let (mut allowed, mut results) =
            split_denied(&context, &request.topics, |topic| &topic.name);
        if allowed.iter().any(|topic| validates_schemas(topic))
            && let Err(error) = Box::pin(context.node.registry.check_can_validate()).await
        {
            let refused = allowed.extract_if(.., |topic| validates_schemas(topic));
            results.extend(all_failed(refused.map(|topic| &topic.name), &error));
        }
        for topic in std::mem::take(&mut allowed) {
            let config = |name: &str| {
                topic
                    .configs
                    .iter()
                    .find(|config| config.name == name)?
                    .value
                    .as_deref()
            };
            let check =
                context
                    .node
                    .registry
                    .check_payload_subjects(context.caller(), &topic.name, config);
            let is_authorized = topic.configs.iter().try_for_each(|config| {
                let value = config.value.as_deref().unwrap_or(table::OFF);
                authorize_table(&context, &topic.name, &config.name, value)
            });
            match is_authorized.and(Box::pin(check).await) {
                Ok(()) => allowed.push(topic),
                Err(error) => results.push((topic.name.to_string(), Err(error))),
            }
        }
        if !allowed.is_empty() {
            let create = chronik_controller::CreateTopics {
                topics: allowed.iter().copied().map(read).collect(),
                validate_only: request.validate_only,
            };
            results.extend(
                match context
                    .submit_within_quota(create, request.timeout_ms)
                    .await
                {
                    Ok(results) => results,
                    Err(error) => all_failed(allowed.iter().map(|topic| &topic.name), &error),
                },
            );
        }
        CreateTopicsResponse {
            topics: results
                .into_iter()
                .map(|(name, result)| respond(&context, name, result))
                .collect(),
            ..CreateTopicsResponse::default()
        }
        .into()
    }
}

/// The result of each topic, by name.
type Results<T> = Vec<(String, ItemResult<T>)>;

/// Authorizes the topic of each item. Returns the allowed items, and an error result for each denied item.
pub(super) fn split_denied<'a, I, T>(
    context: &Context,
    items: &'a [I],
    name: impl Fn(&I) -> &Str,
) -> (Vec<&'a I>, Results<T>) {
    let mut allowed = Vec::new();
    let mut denied = Vec::new();
    for item in items {
        match context.authorize_topic(name(item)) {
            Ok(()) => allowed.push(item),
            Err(code) => denied.push((name(item).to_string(), Err(denial_error(code)))),
        }
    }
    (allowed, denied)
}

/// Gives every item the same error, for a request that failed as a whole.
pub(super) fn all_failed<'a, T>(
    names: impl Iterator<Item = &'a Str>,
    error: &ApiError,
) -> Results<T> {
    names
        .map(|name| (name.to_string(), Err(error.clone())))
        .collect()
}

fn validates_schemas(topic: &CreatableTopic) -> bool {
    topic.configs.iter().any(|config| {
        schema_validation::turns_on(&config.name, config.value.as_deref().unwrap_or_default())
    })
}

fn read(topic: &CreatableTopic) -> chronik_controller::CreatableTopic {
    chronik_controller::CreatableTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .iter()
            .map(|assignment| {
                let nodes = assignment.broker_ids.iter().map(|id| NodeId::new(*id));
                (
                    PartitionId::new(assignment.partition_index),
                    nodes.collect(),
                )
            })
            .collect(),
        configs: topic
            .configs
            .iter()
            .map(|config| {
                (
                    config.name.to_string(),
                    config
                        .value
                        .as_ref()
                        .map(|value| stored_value(&config.name, value)),
                )
            })
            .collect(),
    }
}

fn respond(
    context: &Context,
    name: String,
    result: ItemResult<CreatedTopic>,
) -> CreatableTopicResult {
    match result {
        Ok(created) if !context.may(AclOperation::DescribeConfigs, Resource::topic(&name)) => {
            CreatableTopicResult {
                name: name.into(),
                topic_id: created.id.get(),
                error_message: None,
                topic_config_error_code: ErrorCode::TopicAuthorizationFailed.code(),
                ..CreatableTopicResult::default()
            }
        }
        Ok(created) => CreatableTopicResult {
            topic_id: created.id.get(),
            num_partitions: created.partitions,
            replication_factor: created.replication_factor,
            configs: Some(configs(context, &name, &created)),
            error_message: None,
            name: name.into(),
            ..CreatableTopicResult::default()
        },
        Err(error) => CreatableTopicResult {
            name: name.into(),
            error_code: error.code.code(),
            error_message: message(error.message),
            num_partitions: -1,
            replication_factor: -1,
            // For a failed topic, Kafka sends an empty list instead of null in the versions that have this field.
            configs: Some(Vec::new()),
            ..CreatableTopicResult::default()
        },
    }
}

/// Every configuration of the new topic, as DescribeConfigs would return it.
fn configs(context: &Context, name: &str, created: &CreatedTopic) -> Vec<CreatableTopicConfigs> {
    let Ok(topic) = TopicName::new(name) else {
        return Vec::new();
    };
    let image = context.node.image();
    let in_force = context.node.in_force(&image);
    let replicas = usize::try_from(created.replication_factor).unwrap_or(1);
    chronik_config::TOPIC_CONFIGS
        .iter()
        .filter(|row| row.listing == Listing::Always || created.configs.contains_key(row.name))
        .filter_map(|row| {
            let own = created.configs.get(row.name);
            let found = in_force.topic_setting(&topic, replicas, row.name)?;
            Some(CreatableTopicConfigs {
                name: row.name.into(),
                value: Some(own.map_or(&*found.text, String::as_str).into()),
                read_only: false,
                config_source: match own {
                    Some(_) => chronik_settings::broker::Origin::Topic as i8,
                    None => found.origin as i8,
                },
                is_sensitive: false,
            })
        })
        .collect()
}
