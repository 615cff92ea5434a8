//! Why a change of settings makes topics keep less.
//!
//! Each node has its own defaults, and any replica can become the leader. So the change is applied to the
//! settings of each node, and the strongest cause counts.

use std::collections::BTreeMap;

use chronik_client::{ClientError, ConfigTarget};
use chronik_controller::topic_config::topic_config;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::DescribeConfigsRequest;
use chronik_protocol::generated::describe_configs_request::DescribeConfigsResource;
use chronik_protocol::generated::describe_configs_response::DescribeConfigsResult;
use chronik_settings::broker::Origin;
use chronik_types::ErrorCode;

use super::Changes;
use super::retention::{Cause, Retention};
use crate::api::Call;
use crate::cluster::{Topics, Unavailable};
use crate::error::ApiError;

/// Keeps a response far below a node's memory budget.
const TOPICS_PER_REQUEST: usize = 500;
const TOPIC_RESOURCE: i8 = 2;

/// The name under which `target` has a topic's setting.
fn name_at(target: &ConfigTarget, name: &'static str) -> Option<&'static str> {
    match target {
        ConfigTarget::Topic(_) | ConfigTarget::Group(_) => Some(name),
        ConfigTarget::Broker(_) | ConfigTarget::Cluster => topic_config(name)?.broker_synonym,
    }
}

pub(super) fn affects_retention(target: &ConfigTarget, changes: &Changes) -> bool {
    let mut names = Retention::NAMES
        .into_iter()
        .filter_map(|name| name_at(target, name));
    names.any(|name| changes.contains_key(name))
}

/// By topic, with at most one cause of each kind.
pub(super) async fn causes(
    call: &Call,
    topics: &Topics,
    target: &ConfigTarget,
    changes: &Changes,
    unavailable: &mut Unavailable,
) -> Result<BTreeMap<String, Vec<Cause>>, ApiError> {
    let nodes = match target {
        ConfigTarget::Broker(node) => vec![*node],
        _ => call.cluster.nodes(),
    };
    let mut found = BTreeMap::<String, Vec<Cause>>::new();
    for names in topics.keys().collect::<Vec<_>>().chunks(TOPICS_PER_REQUEST) {
        let responding = nodes.iter().filter(|node| !unavailable.contains(**node));
        let requests = responding.map(|node| (*node, request(names))).collect();
        for (_, response) in call.cluster.ask_each(requests, 4, unavailable).await {
            for topic in &response.results {
                // It was deleted meanwhile, or is too new for this node.
                if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
                    continue;
                }
                let (name, message) = (&topic.resource_name, topic.error_message.as_deref());
                ClientError::check(ApiKey::DescribeConfigs, name, topic.error_code, message)?;
                let before = Retention::read(|name| value(topic, name, target, &Changes::new()));
                let after = Retention::read(|name| value(topic, name, target, changes));
                let causes = found.entry(name.to_string()).or_default();
                causes.extend(before.causes_of_deletion(&after));
            }
        }
    }
    for causes in found.values_mut() {
        causes.sort();
        causes.dedup_by_key(|cause| std::mem::discriminant(cause));
    }
    Ok(found)
}

fn request(topics: &[&String]) -> DescribeConfigsRequest {
    let resources = topics.iter().map(|topic| DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: (*topic).into(),
        configuration_keys: Some(Retention::NAMES.map(Into::into).to_vec()),
    });
    DescribeConfigsRequest {
        resources: resources.collect(),
        include_synonyms: true,
        include_documentation: false,
    }
}

/// The value of a topic's setting on one node, after the changes.
fn value(
    topic: &DescribeConfigsResult,
    name: &'static str,
    target: &ConfigTarget,
    changes: &Changes,
) -> Option<String> {
    let row = topic_config(name)?;
    let config = topic
        .configs
        .iter()
        .find(|config| config.name.as_str() == name)?;
    // Synonyms of other names, such as `log.retention.hours`, have other units.
    let synonyms = config.synonyms.iter().filter(|synonym| {
        synonym.name.as_str() == name || Some(synonym.name.as_str()) == row.broker_synonym
    });
    // The source with the lowest number applies.
    let by_source = synonyms.map(|synonym| (synonym.source, synonym.value.as_deref()));
    let mut by_source: BTreeMap<_, _> = by_source.collect();
    if let Some(changed) = name_at(target, name).and_then(|name| changes.get(name)) {
        let origin = match target {
            ConfigTarget::Topic(_) | ConfigTarget::Group(_) => Origin::Topic,
            ConfigTarget::Broker(_) => Origin::Broker,
            ConfigTarget::Cluster => Origin::Cluster,
        };
        by_source.insert(origin as i8, changed.as_deref());
    }
    Some(
        by_source
            .into_values()
            .flatten()
            .next()
            .unwrap_or(row.default)
            .to_owned(),
    )
}
