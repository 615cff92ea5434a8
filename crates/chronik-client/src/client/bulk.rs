//! Calls that cover many topics in one request, used for migrating a cluster.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Str};
use chronik_types::{CollectBTree, ErrorCode, PartitionId};

use super::admin::{creatable, first};
use super::configs::{alterations, entries};
use super::{Client, ConfigChange, ConfigEntry, ConfigTarget, NewTopic};
use crate::{ClientError, Topic};

/// A replication factor, and settings by name.
type TopicDefaults = (i16, BTreeMap<String, String>);

/// The number of replicas, by topic and partition.
type ReplicaCounts = BTreeMap<(String, PartitionId), usize>;

impl Client {
    /// The newest version of an API that both this client and the first reachable node support.
    pub fn version_of(&self, api: ApiKey) -> BoxFuture<'_, Result<i16, ClientError>> {
        Box::pin(async move {
            let mut last = ClientError::Options("no bootstrap server given");
            for addr in self.candidates() {
                match self.connection(&addr).await {
                    Ok(connection) => return connection.pick(api),
                    Err(error) => last = error,
                }
            }
            Err(last)
        })
    }

    /// Returns the settings of each topic. `names` selects the settings; `None` selects all.
    pub fn configs_of_topics<'a>(
        &'a self,
        topics: &'a [String],
        names: Option<&'a [&'a str]>,
    ) -> BoxFuture<'a, Result<Vec<Vec<ConfigEntry>>, ClientError>> {
        Box::pin(async move {
            let resource = |topic: &String| m::describe_configs_request::DescribeConfigsResource {
                resource_type: ConfigTarget::Topic(String::new()).kind(),
                resource_name: topic.into(),
                configuration_keys: names
                    .map(|names| names.iter().copied().map(Str::from).collect()),
            };
            let request = m::DescribeConfigsRequest {
                resources: topics.iter().map(resource).collect(),
                ..Default::default()
            };
            self.try_any(&request, |response| {
                let results = response.results.into_iter();
                let mut by_name: BTreeMap<_, _> = results
                    .map(|result| (result.resource_name.to_string(), result))
                    .collect_btree();
                let of_topic = |topic: &String| {
                    let found = Vec::from_iter(by_name.remove(topic));
                    entries(first(ApiKey::DescribeConfigs, topic, found)?)
                };
                topics.iter().map(of_topic).collect()
            })
            .await
        })
    }

    /// Lists the groups that have group-level settings, whether or not the groups exist.
    pub fn configured_groups(&self) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request = m::ListConfigResourcesRequest {
                resource_types: vec![ConfigTarget::Group(String::new()).kind()],
            };
            self.try_any(&request, |response| {
                ClientError::check(ApiKey::ListConfigResources, "", response.error_code, None)?;
                Ok(response
                    .config_resources
                    .iter()
                    .map(|resource| resource.resource_name.to_string())
                    .collect())
            })
            .await
        })
    }

    /// For each partition that is being reassigned, returns the number of replicas that it will have afterwards.
    pub fn replicas_after_reassignments(
        &self,
    ) -> BoxFuture<'_, Result<ReplicaCounts, ClientError>> {
        Box::pin(async move {
            self.try_any(
                &m::ListPartitionReassignmentsRequest::default(),
                |response| {
                    let message = response.error_message.as_deref();
                    ClientError::check(
                        ApiKey::ListPartitionReassignments,
                        "",
                        response.error_code,
                        message,
                    )?;
                    let mut counts = ReplicaCounts::new();
                    for topic in &response.topics {
                        for partition in &topic.partitions {
                            let count = partition
                                .replicas
                                .len()
                                .saturating_sub(partition.removing_replicas.len());
                            counts.insert(
                                (
                                    topic.name.to_string(),
                                    PartitionId::new(partition.partition_index),
                                ),
                                count,
                            );
                        }
                    }
                    Ok(counts)
                },
            )
            .await
        })
    }

    /// Changes the settings of topics. Each topic gets all of its changes or none.
    pub fn alter_topics<'a>(
        &'a self,
        changes: &'a [(String, Vec<ConfigChange>)],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let resources = changes
                .iter()
                .map(|(topic, changes)| alterations(&ConfigTarget::Topic(topic.clone()), changes));
            let request = m::IncrementalAlterConfigsRequest {
                resources: resources.collect(),
                validate_only: false,
            };
            self.try_any(&request, |response| {
                response.responses.iter().try_for_each(|result| {
                    let api = ApiKey::IncrementalAlterConfigs;
                    let message = &result.error_message;
                    let topic = &result.resource_name;
                    ClientError::check(api, topic, result.error_code, message.as_deref())
                })
            })
            .await
        })
    }

    /// The replication factor and the settings that a new topic of this name would get.
    pub fn topic_defaults<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<TopicDefaults, ClientError>> {
        Box::pin(async move {
            let topic = NewTopic {
                name: name.to_owned(),
                partitions: Some(1),
                ..NewTopic::default()
            };
            let request = m::CreateTopicsRequest {
                topics: vec![creatable(&topic)],
                timeout_ms: self.server_timeout_ms(),
                validate_only: true,
            };
            self.try_any(&request, |response| {
                let api = ApiKey::CreateTopics;
                let result = first(api, name, response.topics)?;
                let message = result.error_message.as_deref();
                ClientError::check(api, name, result.error_code, message)?;
                let code = result.topic_config_error_code;
                ClientError::check(ApiKey::DescribeConfigs, name, code, None)?;
                let configs = result.configs.into_iter().flatten();
                let configs = configs.filter_map(|config| Some((config.name, config.value?)));
                let configs = configs.map(|(name, value)| (name.to_string(), value.to_string()));
                Ok((result.replication_factor, configs.collect_btree()))
            })
            .await
        })
    }

    /// Creates the given topics, and skips any that already exist.
    pub fn create_missing_topics<'a>(
        &'a self,
        topics: &'a [NewTopic],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = m::CreateTopicsRequest {
                topics: topics.iter().map(creatable).collect(),
                timeout_ms: self.server_timeout_ms(),
                validate_only: false,
            };
            self.try_any(&request, |response| {
                let results = response.topics.iter();
                let mut results = results
                    .filter(|result| result.error_code != ErrorCode::TopicAlreadyExists.code());
                results.try_for_each(|result| {
                    let code = result.error_code;
                    let message = result.error_message.as_deref();
                    ClientError::check(ApiKey::CreateTopics, &result.name, code, message)
                })
            })
            .await
        })
    }

    /// Returns the errors that creating these topics would cause, without creating them.
    pub fn validate_topics<'a>(
        &'a self,
        topics: &'a [NewTopic],
    ) -> BoxFuture<'a, Result<Vec<(String, ClientError)>, ClientError>> {
        Box::pin(async move {
            let request = m::CreateTopicsRequest {
                topics: topics.iter().map(creatable).collect(),
                timeout_ms: self.server_timeout_ms(),
                validate_only: true,
            };
            self.try_any(&request, |response| {
                let mut refused = Vec::new();
                for result in &response.topics {
                    let code = result.error_code;
                    let message = result.error_message.as_deref();
                    match ClientError::check(ApiKey::CreateTopics, "", code, message) {
                        Ok(()) => {}
                        Err(error) if error.is_retriable() => return Err(error),
                        Err(error) => refused.push((result.name.to_string(), error)),
                    }
                }
                Ok(refused)
            })
            .await
        })
    }

    /// Returns each topic's size in bytes, summed over its partition leaders. Requests are not retried. A topic is left
    /// out unless all its leaders report a size, which requires the Describe permission on the cluster.
    pub fn topic_sizes<'a>(
        &'a self,
        topics: &'a BTreeMap<String, Topic>,
    ) -> BoxFuture<'a, BTreeMap<String, u64>> {
        Box::pin(async move {
            let request = m::DescribeLogDirsRequest {
                topics: None,
                ..Default::default()
            };
            let mut found = BTreeMap::<&String, (usize, u64)>::new();
            for (node, broker) in &self.cluster().brokers {
                let requested = async { self.connection(&broker.addr).await?.ask(&request).await };
                let dirs = requested
                    .await
                    .map(|response| response.results)
                    .unwrap_or_default();
                for listed in dirs.into_iter().flat_map(|dir| dir.topics) {
                    let Some((name, topic)) = topics.get_key_value(listed.name.as_str()) else {
                        continue;
                    };
                    for log in listed.partitions.iter().filter(|log| !log.is_future_key) {
                        let partition =
                            topic.partitions.get(&PartitionId::new(log.partition_index));
                        if partition.is_some_and(|partition| partition.leader == Some(*node)) {
                            let (count, bytes) = found.entry(name).or_default();
                            *count += 1;
                            *bytes += u64::try_from(log.partition_size).unwrap_or(0);
                        }
                    }
                }
            }
            let whole = found
                .into_iter()
                .filter(|(name, (count, _))| *count == topics[*name].partitions.len());
            whole
                .map(|(name, (_, bytes))| (name.clone(), bytes))
                .collect_btree()
        })
    }
}
