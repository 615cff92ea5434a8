//! Reads and writes the offsets of many groups, for copying them to another cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Str};
use chronik_types::{CollectBTree, NodeId, Offset, PartitionId};
use futures_util::future::join_all;
use m::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};

use super::groups::{BY_NAME_MAX, all_offsets_of};
use super::share_groups::{offsets_request, positions};
use super::{Client, ListedGroup};
use crate::lag::{NamedPartition, Positions};
use crate::{ClientError, Connection};

/// The maximum number of groups per request, which bounds the size of a coordinator's response.
const GROUPS_PER_REQUEST: usize = 100;
/// The maximum number of offsets per commit. Each offset may have 4 KiB of metadata, so this limit keeps the
/// coordinator's record batch from growing too large.
const OFFSETS_PER_COMMIT: usize = 200;
/// The first version of OffsetFetch that reads many groups at once (Kafka 3.0).
const MANY_GROUPS_MIN: i16 = 8;
/// The first version of OffsetFetch that has `require_stable` (Kafka 2.5).
const STABLE_MIN: i16 = 7;
/// How long to wait for the end offsets of a share group's partitions.
const END_OFFSETS_TIMEOUT: Duration = Duration::from_secs(5);

/// A committed offset, or the start offset of a share group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Commit {
    /// The next offset to read.
    pub offset: Offset,
    /// The metadata string that the consumer committed; Kafka Streams keeps its stream time here.
    pub metadata: String,
}

/// The offsets of one group.
pub type Commits = BTreeMap<NamedPartition, Commit>;

type ByGroup = Vec<(String, Result<Commits, ClientError>)>;

impl Client {
    /// Returns the offsets that the listed groups have for these topics. All coordinators are queried concurrently,
    /// without retries. With `require_stable`, a group fails with UNSTABLE_OFFSET_COMMIT while one of its offsets is
    /// pending in a transaction.
    pub fn commits_of<'a>(
        &'a self,
        groups: &'a [ListedGroup],
        topics: &'a BTreeSet<&'a str>,
        require_stable: bool,
    ) -> BoxFuture<'a, BTreeMap<String, Result<Commits, ClientError>>> {
        Box::pin(async move {
            let mut requests = BTreeMap::<(NodeId, bool), Vec<Str>>::new();
            for group in groups {
                let names = requests.entry((group.coordinator, group.is_share_group()));
                names.or_default().push(Str::from(&group.group));
            }
            let reads = requests
                .into_iter()
                .map(|(key, names)| self.commits_at(key, names, topics, require_stable));
            let reads = join_all(reads.collect::<Vec<_>>()).await;
            reads.into_iter().flatten().collect_btree()
        })
    }

    async fn commits_at(
        &self,
        (node, are_shares): (NodeId, bool),
        names: Vec<Str>,
        topics: &BTreeSet<&str>,
        require_stable: bool,
    ) -> BTreeMap<String, Result<Commits, ClientError>> {
        let incomplete = |api| ClientError::Incomplete {
            api,
            subject: format!("node {node}"),
        };
        let mut all = BTreeMap::new();
        let mut failure = incomplete(ApiKey::OffsetFetch);
        for names in names.chunks(GROUPS_PER_REQUEST) {
            let found = async {
                let addr = self
                    .addr_of(node)
                    .ok_or_else(|| incomplete(ApiKey::Metadata))?;
                let connection = self.connection(&addr).await?;
                if are_shares {
                    self.start_offsets(&connection, names, topics).await
                } else {
                    committed(&connection, names, topics, require_stable).await
                }
            };
            match found.await {
                Ok(found) => all.extend(found),
                Err(error) => {
                    failure = error;
                    break;
                }
            }
        }
        for name in names {
            all.entry(name.to_string())
                .or_insert_with(|| Err(failure.clone()));
        }
        all
    }

    /// Returns the start offsets of share groups.
    ///
    /// The start offset that Kafka stores can be behind the records that the group has already accepted. To correct for
    /// this, the function reads the end offset of each partition that has no lag, and then reads the lags again. If a
    /// partition still has no lag, the group has reached that end offset. The end offset is then returned as the start
    /// offset.
    async fn start_offsets(
        &self,
        connection: &Connection,
        names: &[Str],
        topics: &BTreeSet<&str>,
    ) -> Result<ByGroup, ClientError> {
        let is_done = |found: &Positions, partition_key: &NamedPartition| {
            found
                .share_lags
                .as_ref()
                .and_then(|lags| lags.get(partition_key))
                == Some(&0)
        };
        let mut groups = share_positions(connection, names, topics).await?;
        let mut done = BTreeSet::new();
        for found in groups.iter().filter_map(|(_, found)| found.as_ref().ok()) {
            done.extend(
                found
                    .offsets
                    .keys()
                    .filter(|partition_key| is_done(found, partition_key))
                    .cloned(),
            );
        }
        let mut bounds = BTreeMap::new();
        if !done.is_empty() {
            bounds = self.log_bounds(done, END_OFFSETS_TIMEOUT).await;
            if let Some(((topic, id), _)) = bounds
                .iter()
                .find(|(_, log_bounds)| log_bounds.end.is_none())
            {
                let api = ApiKey::ListOffsets;
                let subject = format!("{topic}-{id}");
                return Err(ClientError::Incomplete { api, subject });
            }
            groups = share_positions(connection, names, topics).await?;
        }
        let commits = |found: Positions| {
            let commits = found.offsets.iter().map(|(partition_key, start)| {
                let end = bounds
                    .get(partition_key)
                    .and_then(|log_bounds| log_bounds.end)
                    .filter(|_| is_done(&found, partition_key));
                let offset = end.map_or(*start, |end| end.max(*start));
                let metadata = String::new();
                (partition_key.clone(), Commit { offset, metadata })
            });
            commits.collect_btree()
        };
        Ok(groups
            .into_iter()
            .map(|(name, found)| (name, found.map(commits)))
            .collect())
    }

    /// Sets offsets of a group that has no members. The offsets carry no leader epoch, because an epoch from another
    /// cluster would make consumers reset or stall.
    pub fn commit_offsets<'a>(
        &'a self,
        group: &'a str,
        commits: &'a Commits,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let commits = commits.iter();
            let commits: Vec<_> = commits
                .map(|(at, commit)| (at, commit.offset, &*commit.metadata))
                .collect();
            for commits in commits.chunks(OFFSETS_PER_COMMIT) {
                self.commit_without_member(group, commits).await?;
            }
            Ok(())
        })
    }
}

async fn share_positions(
    connection: &Connection,
    names: &[Str],
    topics: &BTreeSet<&str>,
) -> Result<Vec<(String, Result<Positions, ClientError>)>, ClientError> {
    let response = connection.ask(&offsets_request(names)).await?;
    let groups = response.groups.iter().map(|group| {
        let found = positions(group).map(|mut found| {
            found
                .offsets
                .retain(|(topic, _), _| topics.contains(topic.as_str()));
            found
        });
        (group.group_id.to_string(), found)
    });
    Ok(groups.collect())
}

async fn committed(
    connection: &Connection,
    names: &[Str],
    topics: &BTreeSet<&str>,
    require_stable: bool,
) -> Result<ByGroup, ClientError> {
    let version = connection.pick_at_most(ApiKey::OffsetFetch, BY_NAME_MAX)?;
    let mut groups = Vec::new();
    if version >= MANY_GROUPS_MIN {
        let request = m::OffsetFetchRequest {
            groups: names.iter().cloned().map(all_offsets_of).collect(),
            require_stable,
            ..Default::default()
        };
        groups = connection.send(&request, version).await?.groups;
    } else {
        let sent = names.iter().map(|name| {
            let request = m::OffsetFetchRequest {
                group_id: name.clone(),
                topics: None,
                groups: Vec::new(),
                require_stable: require_stable && version >= STABLE_MIN,
            };
            (name, connection.send(&request, version))
        });
        for (name, response) in sent.collect::<Vec<_>>() {
            groups.push(as_group(name, response.await?));
        }
    }
    let of_group = |group| (commits(&group, topics), group);
    let groups = groups.into_iter().map(of_group);
    Ok(groups
        .map(|(commits, group)| (group.group_id.to_string(), commits))
        .collect())
}

/// Converts a single-group OffsetFetch response to the multi-group form of the later versions.
fn as_group(name: &Str, response: m::OffsetFetchResponse) -> OffsetFetchResponseGroup {
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter();
        let partitions = partitions.map(|partition| OffsetFetchResponsePartitions {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            metadata: partition.metadata,
            error_code: partition.error_code,
        });
        OffsetFetchResponseTopics {
            name: topic.name,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    OffsetFetchResponseGroup {
        group_id: name.clone(),
        topics: topics.collect(),
        error_code: response.error_code,
    }
}

impl Client {
    /// Returns a group's commits for one topic, with their metadata.
    pub async fn group_commits(&self, group: &str, topic: &str) -> Result<Commits, ClientError> {
        let request = m::OffsetFetchRequest {
            groups: vec![all_offsets_of(group.into())],
            ..Default::default()
        };
        let fetched = self.call_coordinator(
            super::coordinator::CoordinatorKey::Group(group),
            &request,
            BY_NAME_MAX,
            |response| {
                commits(
                    &super::first(ApiKey::OffsetFetch, group, response.groups)?,
                    &BTreeSet::from([topic]),
                )
            },
        );
        Ok(fetched.await?.1)
    }
}

fn commits(
    group: &OffsetFetchResponseGroup,
    topics: &BTreeSet<&str>,
) -> Result<Commits, ClientError> {
    let check = |code| ClientError::check(ApiKey::OffsetFetch, &group.group_id, code, None);
    check(group.error_code)?;
    let mut commits = Commits::new();
    for topic in group
        .topics
        .iter()
        .filter(|topic| topics.contains(topic.name.as_str()))
    {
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
