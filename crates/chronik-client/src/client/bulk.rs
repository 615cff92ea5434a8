//! Calls about many topics or groups in one request, for copying a cluster.

use std::collections::{BTreeMap, BTreeSet};

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Str};
use chronik_types::{CollectBTree, ErrorCode, NodeId, Offset, PartitionId};

use super::admin::{creatable, first};
use super::configs::{alterations, entries};
use super::groups::{BY_NAME_MAX, all_offsets_of};
use super::{Client, ConfigChange, ConfigEntry, ConfigTarget, ListedGroup, NewTopic};
use crate::ClientError;
use crate::lag::Place;

/// Bounds the response of a coordinator.
const GROUPS_PER_REQUEST: usize = 100;
/// Bounds the record batch that a coordinator writes: each offset may have 4 KiB of metadata.
const OFFSETS_PER_COMMIT: usize = 200;

/// A committed offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Commit {
    /// The next offset to read.
    pub offset: Offset,
    /// The consumer's own text; Kafka Streams keeps its stream time here.
    pub metadata: String,
}

/// The offsets of one group.
pub type Commits = BTreeMap<Place, Commit>;

/// A replication factor, and settings by name.
type TopicDefaults = (i16, BTreeMap<String, String>);

impl Client {
    /// The newest version of an API that this client shares with some node.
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

    /// The settings of each topic: those with these names, or all.
    pub fn configs_of_topics<'a>(
        &'a self,
        topics: &'a [String],
        names: Option<&'a [&'a str]>,
    ) -> BoxFuture<'a, Result<Vec<Vec<ConfigEntry>>, ClientError>> {
        Box::pin(async move {
            let resource = |topic: &String| m::describe_configs_request::DescribeConfigsResource {
                resource_type: ConfigTarget::Topic(String::new()).kind(),
                resource_name: topic.into(),
                configuration_keys: names.map(|it| it.iter().copied().map(Str::from).collect()),
            };
            let request = m::DescribeConfigsRequest {
                resources: topics.iter().map(resource).collect(),
                ..Default::default()
            };
            self.try_any(&request, |response| {
                let results = response.results.into_iter();
                let mut by_name: BTreeMap<_, _> =
                    (results.map(|it| (it.resource_name.to_string(), it))).collect_btree();
                let of_topic = |topic: &String| {
                    let found = Vec::from_iter(by_name.remove(topic));
                    entries(first(ApiKey::DescribeConfigs, topic, found)?)
                };
                topics.iter().map(of_topic).collect()
            })
            .await
        })
    }

    /// Changes the settings of topics. Each topic gets all of its changes or none.
    pub fn alter_topics<'a>(
        &'a self,
        changes: &'a [(String, Vec<ConfigChange>)],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let resources = (changes.iter())
                .map(|(topic, changes)| alterations(&ConfigTarget::Topic(topic.clone()), changes));
            let request = m::IncrementalAlterConfigsRequest {
                resources: resources.collect(),
                validate_only: false,
            };
            self.try_any(&request, |response| {
                response.responses.iter().try_for_each(|result| {
                    let (api, message) = (ApiKey::IncrementalAlterConfigs, &result.error_message);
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
                let configs = configs.filter_map(|it| Some((it.name, it.value?)));
                let configs = configs.map(|(name, value)| (name.to_string(), value.to_string()));
                Ok((result.replication_factor, configs.collect_btree()))
            })
            .await
        })
    }

    /// Creates those of these topics that do not exist.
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
                let mut results =
                    results.filter(|it| it.error_code != ErrorCode::TopicAlreadyExists.code());
                results.try_for_each(|result| {
                    let (code, message) = (result.error_code, result.error_message.as_deref());
                    ClientError::check(ApiKey::CreateTopics, &result.name, code, message)
                })
            })
            .await
        })
    }

    /// Whether this user may describe a group that no ACL names, and so probably all groups.
    pub fn may_describe_any_group(&self) -> BoxFuture<'_, Result<bool, ClientError>> {
        Box::pin(async move {
            // Any node checks the right first. FindCoordinator could create `__consumer_offsets`.
            let request = m::DescribeGroupsRequest {
                groups: vec![Str::from_static("__no_such_group")],
                ..Default::default()
            };
            let denied = ErrorCode::GroupAuthorizationFailed.code();
            self.try_any(&request, |response| {
                Ok(response.groups.iter().all(|it| it.error_code != denied))
            })
            .await
        })
    }

    /// The offsets that listed groups have of these topics; one attempt. It fails with
    /// UNSTABLE_OFFSET_COMMIT while a transaction holds one of them.
    pub fn stable_commits<'a>(
        &'a self,
        groups: &'a [ListedGroup],
        topics: &'a BTreeSet<&'a str>,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Commits>, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::OffsetFetch;
            let mut by_coordinator = BTreeMap::<NodeId, Vec<Str>>::new();
            for group in groups {
                let names = by_coordinator.entry(group.coordinator).or_default();
                names.push(Str::from(&group.group));
            }
            let mut all = BTreeMap::new();
            for (node, names) in by_coordinator {
                let addr = self.addr_of(node).ok_or_else(|| ClientError::Incomplete {
                    api: ApiKey::Metadata,
                    subject: format!("node {node}"),
                })?;
                let connection = self.connection(&addr).await?;
                let version = connection.pick_at_most(api, BY_NAME_MAX)?;
                for names in names.chunks(GROUPS_PER_REQUEST) {
                    let request = m::OffsetFetchRequest {
                        groups: names.iter().cloned().map(all_offsets_of).collect(),
                        require_stable: true,
                        ..Default::default()
                    };
                    for group in connection.send(&request, version).await?.groups {
                        let commits = commits(&group, topics)?;
                        all.extend(
                            (!commits.is_empty()).then(|| (group.group_id.to_string(), commits)),
                        );
                    }
                }
            }
            Ok(all)
        })
    }

    /// Sets offsets of a group that has no members. They carry no leader epoch, since another cluster's
    /// would make consumers reset or stall.
    pub fn commit_offsets<'a>(
        &'a self,
        group: &'a str,
        commits: &'a Commits,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let commits = commits.iter();
            let commits: Vec<_> =
                (commits.map(|(at, it)| (at, it.offset, &*it.metadata))).collect();
            for commits in commits.chunks(OFFSETS_PER_COMMIT) {
                self.commit_without_member(group, commits).await?;
            }
            Ok(())
        })
    }
}

fn commits(
    group: &m::offset_fetch_response::OffsetFetchResponseGroup,
    topics: &BTreeSet<&str>,
) -> Result<Commits, ClientError> {
    let check = |code| ClientError::check(ApiKey::OffsetFetch, &group.group_id, code, None);
    check(group.error_code)?;
    let mut commits = Commits::new();
    for topic in (group.topics.iter()).filter(|topic| topics.contains(topic.name.as_str())) {
        for partition in &topic.partitions {
            check(partition.error_code)?;
            if partition.committed_offset >= 0 {
                let commit = Commit {
                    offset: Offset::new(partition.committed_offset),
                    metadata: partition.metadata.as_deref().unwrap_or_default().to_owned(),
                };
                let id = PartitionId::new(partition.partition_index);
                commits.insert((topic.name.to_string(), id), commit);
            }
        }
    }
    Ok(commits)
}
