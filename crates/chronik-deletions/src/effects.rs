//! Determines, for each topic, why a change of settings would delete records.
//!
//! Each node has its own defaults, and any replica can become the leader. So the change is evaluated against the
//! settings of each node, and the cause that deletes the most records is reported.

use std::collections::BTreeMap;

use chronik_client::each_node::Topics;
use chronik_client::{Client, ClientError, ConfigChange, ConfigTarget};
use chronik_config::topic_config;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::DescribeConfigsRequest;
use chronik_protocol::generated::describe_configs_request::DescribeConfigsResource;
use chronik_protocol::generated::describe_configs_response::DescribeConfigsResult;
use chronik_settings::broker::Origin;
use chronik_types::ErrorCode;
use chronik_types::words::some_of;

use crate::Preview;
use crate::retention::{Cause, Retention};

/// The number of topics per DescribeConfigs request. This limit keeps each response far below a node's memory budget.
const TOPICS_PER_REQUEST: usize = 500;
const TOPIC_RESOURCE: i8 = 2;

/// Returns the name under which `target` configures the topic setting `name`. For a broker or the cluster, this is the
/// setting's broker synonym.
fn name_at(target: &ConfigTarget, name: &'static str) -> Option<&'static str> {
    match target {
        ConfigTarget::Topic(_) => Some(name),
        ConfigTarget::Group(_) | ConfigTarget::ClientMetrics(_) => None,
        ConfigTarget::Broker(_) | ConfigTarget::Cluster => topic_config(name)?.broker_synonym,
    }
}

/// Returns the last of `changes` that affects the topic setting `name`, if any.
fn change_of<'a>(
    name: &'static str,
    target: &ConfigTarget,
    changes: &'a [ConfigChange],
) -> Option<&'a ConfigChange> {
    let wanted = name_at(target, name)?;
    changes.iter().rfind(|change| change.name() == wanted)
}

/// Whether a changed setting can delete records or rows.
pub fn affects_topics(target: &ConfigTarget, changes: &[ConfigChange]) -> bool {
    Retention::names().any(|name| change_of(name, target, changes).is_some())
}

/// Returns the causes of deletion for each topic, with at most one cause of each kind.
pub(crate) async fn causes(
    client: &Client,
    topics: &Topics,
    target: &ConfigTarget,
    changes: &[ConfigChange],
    of_topics: &BTreeMap<String, Vec<ConfigChange>>,
    preview: &mut Preview,
) -> Result<BTreeMap<String, Vec<Cause>>, ClientError> {
    let nodes = match target {
        ConfigTarget::Broker(node) => vec![*node],
        _ => client.cluster().brokers.keys().copied().collect(),
    };
    let unavailable = &mut preview.unavailable;
    let mut hidden = std::collections::BTreeSet::new();
    let mut found = BTreeMap::<String, Vec<Cause>>::new();
    for names in topics.keys().collect::<Vec<_>>().chunks(TOPICS_PER_REQUEST) {
        let responding = nodes.iter().filter(|node| !unavailable.contains(**node));
        let requests = responding.map(|node| (*node, request(names))).collect();
        for (_, response) in client.request_from_each(requests, 4, unavailable).await {
            for topic in &response.results {
                // The topic was deleted meanwhile, or this node does not know it yet.
                if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
                    continue;
                }
                if topic.error_code == ErrorCode::TopicAuthorizationFailed.code() {
                    hidden.insert(topic.resource_name.to_string());
                    continue;
                }
                let name = &topic.resource_name;
                let message = topic.error_message.as_deref();
                ClientError::check(ApiKey::DescribeConfigs, name, topic.error_code, message)?;
                let own = of_topics.get(name.as_str()).map_or(&[][..], Vec::as_slice);
                let all = [
                    (target, changes),
                    (&ConfigTarget::Topic(name.to_string()), own),
                ];
                let before = Retention::read(|name| value(topic, name, &[]));
                let after = Retention::read(|name| value(topic, name, &all));
                let causes = found.entry(name.to_string()).or_default();
                causes.extend(before.causes_of_deletion(&after));
            }
        }
    }
    for node in unavailable.nodes() {
        preview.silent_nodes += 1;
        preview.warnings.push(format!(
            "node {node} did not respond, so what its own defaults make it delete is not counted"
        ));
    }
    if !hidden.is_empty() {
        preview.warnings.push(format!(
            "not counted, because this user may not see their settings: {}",
            some_of(hidden)
        ));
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
        configuration_keys: Some(Retention::names().map(Into::into).collect()),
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
    all: &[(&ConfigTarget, &[ConfigChange])],
) -> Option<String> {
    let row = topic_config(name)?;
    // Some settings are listed only if they are set.
    let listed = topic
        .configs
        .iter()
        .filter(|config| config.name.as_str() == name);
    // If no change affects the setting, its effective value is returned. The synonyms are not enough, because Kafka can
    // derive the effective value from `log.retention.hours` without listing that setting as a synonym.
    let in_force = listed.clone().find_map(|config| config.value.as_deref());
    if in_force.is_some()
        && all
            .iter()
            .all(|(target, changes)| change_of(name, target, changes).is_none())
    {
        return in_force.map(str::to_owned);
    }
    // Synonyms with other names, such as `log.retention.hours`, are skipped because they have other units.
    let synonyms = listed
        .flat_map(|config| &config.synonyms)
        .filter(|synonym| {
            synonym.name.as_str() == name || Some(synonym.name.as_str()) == row.broker_synonym
        });
    // The config source with the lowest number takes precedence.
    let by_source = synonyms.map(|synonym| (synonym.source, synonym.value.as_deref()));
    let mut by_source: BTreeMap<_, _> = by_source.collect();
    for (target, changes) in all {
        let Some(changed) = change_of(name, target, changes) else {
            continue;
        };
        let origin = match target {
            ConfigTarget::Topic(_) | ConfigTarget::Group(_) | ConfigTarget::ClientMetrics(_) => {
                Origin::Topic
            }
            ConfigTarget::Broker(_) => Origin::Broker,
            ConfigTarget::Cluster => Origin::Cluster,
        };
        match changed {
            ConfigChange::Set(_, value) => by_source.insert(origin as i8, Some(value)),
            ConfigChange::Delete(_) => by_source.remove(&(origin as i8)),
        };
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
