//! Consumer groups, seen from outside: which there are, who is in them, how far they have read.
//!
//! Every call goes to the group's coordinator; one that has moved is looked up again. Absent:
//! being a member.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Limits, Str, as_classic_description, decode_assignment};
use chronik_types::{
    CollectBTree, ErrorCode, GroupProtocol, NodeId, Offset, PartitionId, Timestamp,
};

use super::Client;
use super::admin::first;
use super::coordinator::CoordinatorKey::Group;
use crate::ClientError;

/// The last versions of OffsetCommit and OffsetFetch that say topics by name.
pub(super) const BY_NAME_MAX: i16 = 9;
/// The last version of DescribeGroups in which an unknown group is `Dead`, and no error.
pub(super) const DESCRIBE_MAX: i16 = 5;

/// A group in a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedGroup {
    /// Its name.
    pub group: String,
    /// Kafka's name of its state; empty of a server that does not say.
    pub state: String,
    /// What it is about: `consumer`, `connect`; empty of a group that only has offsets.
    pub protocol_type: String,
    /// How its members are assigned partitions: `classic`, `consumer`, `share` or `streams`; empty of a
    /// server that does not say.
    pub group_type: String,
    /// The node that listed it.
    pub coordinator: NodeId,
}

impl ListedGroup {
    /// Whether it has start offsets in place of committed offsets.
    pub fn is_share_group(&self) -> bool {
        self.group_type == GroupProtocol::Share.name()
    }

    /// The groups in a node's response to ListGroups.
    pub fn all_in(response: m::ListGroupsResponse, node: NodeId) -> Result<Vec<Self>, ClientError> {
        ClientError::check(ApiKey::ListGroups, "", response.error_code, None)?;
        let groups = response.groups.into_iter().map(|group| Self {
            group: group.group_id.to_string(),
            state: group.group_state.to_string(),
            protocol_type: group.protocol_type.to_string(),
            group_type: group.group_type.to_string(),
            coordinator: node,
        });
        Ok(groups.collect())
    }
}

/// A group with its members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedGroup {
    /// Its name.
    pub group: String,
    /// Kafka's name of its state; `Dead` of a group that does not exist.
    pub state: String,
    /// What it is about.
    pub protocol_type: String,
    /// `classic`, `consumer` (KIP-848), `share` or `streams`.
    pub group_type: String,
    /// The protocol its members agreed on, such as an assignor.
    pub protocol: String,
    /// The address of the node that coordinates it.
    pub coordinator: String,
    /// Its members.
    pub members: Vec<GroupMember>,
    /// What happened to it lately, the oldest first; `None` of a coordinator that does not tell: a
    /// Kafka's.
    pub events: Option<Vec<GroupEvent>>,
}

impl DescribedGroup {
    /// Whether it has start offsets in place of committed offsets, and members that share partitions.
    pub fn is_share_group(&self) -> bool {
        self.group_type == GroupProtocol::Share.name()
    }
}

/// Something that happened to a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupEvent {
    /// When.
    pub at: Timestamp,
    /// The generation at that moment; 0 before the first.
    pub generation: i32,
    /// What, in words.
    pub what: String,
}

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupMember {
    /// Its id.
    pub id: String,
    /// The instance of a static member.
    pub instance: Option<String>,
    /// What its client calls itself.
    pub client_id: String,
    /// Where its client is.
    pub host: String,
    /// What it owns; empty of groups that are not of consumers.
    pub assigned: BTreeMap<String, Vec<PartitionId>>,
}

/// Committed offsets by topic and partition.
pub type GroupOffsets = BTreeMap<(String, PartitionId), Offset>;

impl Client {
    /// All groups, from every node.
    pub fn list_groups(&self) -> BoxFuture<'_, Result<Vec<ListedGroup>, ClientError>> {
        Box::pin(async move {
            let mut retry = self.retry();
            loop {
                match self.list_groups_once().await {
                    Err(error) => retry.again(error).await?,
                    done => return done,
                }
            }
        })
    }

    async fn list_groups_once(&self) -> Result<Vec<ListedGroup>, ClientError> {
        self.refresh(Some(&[]), super::IfMissing::Fail).await?;
        let (cluster, mut groups) = (self.cluster(), Vec::new());
        let lists = cluster.brokers.iter().map(|(node, broker)| async move {
            let connection = self.connection(&broker.addr).await?;
            let response = connection.ask(&m::ListGroupsRequest::default()).await?;
            ListedGroup::all_in(response, *node)
        });
        for list in futures_util::future::join_all(lists.collect::<Vec<_>>()).await {
            groups.extend(list?);
        }
        groups.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(groups)
    }

    /// One group and its members; a group that does not exist is `Dead`.
    pub fn describe_group<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<DescribedGroup, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeGroupsRequest {
                groups: vec![group.into()],
                include_events: true,
                ..Default::default()
            };
            let (coordinator, found) = self
                .coordinated(Group(group), &request, DESCRIBE_MAX, |response| {
                    let described = first(ApiKey::DescribeGroups, group, response.groups)?;
                    let code = described.error_code;
                    ClientError::check(ApiKey::DescribeGroups, group, code, None)?;
                    Ok(described)
                })
                .await?;
            // Apache Kafka reports groups of other types as dead here; Chronik does not, with `include_events`.
            if found.group_state == "Dead" && found.events.is_none() {
                if let Some(found) = self.describe_consumer_group(&coordinator, group).await? {
                    return Ok(described(found, coordinator));
                }
                if let Some(found) = self.describe_share_group(&coordinator, group).await? {
                    return Ok(found);
                }
            }
            Ok(described(found, coordinator))
        })
    }

    /// `None` if the group is not a consumer group, or the coordinator has no such groups.
    async fn describe_consumer_group(
        &self,
        coordinator: &str,
        group: &str,
    ) -> Result<Option<m::describe_groups_response::DescribedGroup>, ClientError> {
        let api = ApiKey::ConsumerGroupDescribe;
        if self
            .connection(coordinator)
            .await?
            .pick_at_most(api, 1)
            .is_err()
        {
            return Ok(None);
        }
        let request = m::ConsumerGroupDescribeRequest {
            group_ids: vec![group.into()],
            include_authorized_operations: false,
        };
        let described = self.coordinated(Group(group), &request, 1, |response| {
            let described = first(api, group, response.groups)?;
            let (code, message) = (described.error_code, described.error_message.as_deref());
            if let Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion) =
                ErrorCode::from_code(code)
            {
                return Ok(None);
            }
            ClientError::check(api, group, code, message)?;
            Ok(Some(as_classic_description(
                GroupProtocol::Consumer,
                described,
                |_| true,
            )))
        });
        Ok(described.await?.1)
    }

    /// What a group has committed.
    pub fn group_offsets<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<GroupOffsets, ClientError>> {
        Box::pin(async move { self.fetch_offsets(group, false).await })
    }

    /// What a group has committed, once no open transaction holds offsets of it (`require_stable`).
    pub fn stable_group_offsets<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<GroupOffsets, ClientError>> {
        Box::pin(async move { self.fetch_offsets(group, true).await })
    }

    async fn fetch_offsets(
        &self,
        group: &str,
        require_stable: bool,
    ) -> Result<GroupOffsets, ClientError> {
        let request = m::OffsetFetchRequest {
            groups: vec![all_offsets_of(group.into())],
            require_stable,
            ..Default::default()
        };
        let fetched = self.coordinated(Group(group), &request, BY_NAME_MAX, |response| {
            committed(&first(ApiKey::OffsetFetch, group, response.groups)?)
        });
        Ok(fetched.await?.1)
    }

    /// Sets committed offsets of a group that has no members, or the start offsets of a share group.
    pub fn set_group_offsets<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a GroupOffsets,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let commits: Vec<_> = offsets
                .iter()
                .map(|(at, offset)| (at, *offset, ""))
                .collect();
            match self.commit_without_member(group, &commits).await {
                // A commit without a generation creates a missing group, so this one is a share group.
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                    self.set_share_group_offsets(group, offsets).await
                }
                done => done,
            }
        })
    }

    /// Commits offsets with their metadata, and without a leader epoch.
    pub(super) async fn commit_without_member(
        &self,
        group: &str,
        commits: &[(&(String, PartitionId), Offset, &str)],
    ) -> Result<(), ClientError> {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for ((topic, partition), offset, metadata) in commits {
            topics.entry(topic).or_default().push(
                m::offset_commit_request::OffsetCommitRequestPartition {
                    partition_index: partition.get(),
                    committed_offset: offset.get(),
                    committed_leader_epoch: -1,
                    committed_metadata: Some(Str::from(*metadata)),
                },
            );
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            m::offset_commit_request::OffsetCommitRequestTopic {
                name: name.into(),
                partitions,
                ..Default::default()
            }
        });
        let request = m::OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: -1,
            topics: topics.collect(),
            ..Default::default()
        };
        let committed = self.coordinated(Group(group), &request, BY_NAME_MAX, |response| {
            for topic in response.topics {
                for part in topic.partitions {
                    let subject = format!("{}-{}", topic.name, part.partition_index);
                    ClientError::check(ApiKey::OffsetCommit, &subject, part.error_code, None)?;
                }
            }
            Ok(())
        });
        committed.await.map(drop)
    }

    /// Deletes a group's offsets for partitions of a topic to which no member is subscribed.
    pub fn delete_group_offsets<'a>(
        &'a self,
        group: &'a str,
        topic: &'a str,
        partitions: &'a [PartitionId],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        use m::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
        Box::pin(async move {
            let partitions = partitions.iter().map(|id| OffsetDeleteRequestPartition {
                partition_index: id.get(),
            });
            let request = m::OffsetDeleteRequest {
                group_id: group.into(),
                topics: vec![OffsetDeleteRequestTopic {
                    name: topic.into(),
                    partitions: partitions.collect(),
                }],
            };
            let api = ApiKey::OffsetDelete;
            let deleted = self.coordinated(Group(group), &request, 0, |response| {
                ClientError::check(api, group, response.error_code, None)?;
                let mut results = first(api, topic, response.topics)?.partitions.into_iter();
                results
                    .try_for_each(|result| ClientError::check(api, topic, result.error_code, None))
            });
            deleted.await.map(drop)
        })
    }

    /// Deletes a group that has no members, with its offsets.
    pub fn delete_group<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = m::DeleteGroupsRequest {
                groups_names: vec![group.into()],
            };
            self.coordinated(Group(group), &request, i16::MAX, |response| {
                let result = first(ApiKey::DeleteGroups, group, response.results)?;
                ClientError::check(ApiKey::DeleteGroups, group, result.error_code, None)
            })
            .await
            .map(|_| ())
        })
    }
}

/// A group of a response from the coordinator at this address.
pub(super) fn described(
    group: m::describe_groups_response::DescribedGroup,
    coordinator: String,
) -> DescribedGroup {
    let protocol_type = group.protocol_type.as_str();
    let is_consumers = protocol_type == "consumer"
        || (protocol_type == group.group_type.as_str() && !protocol_type.is_empty());
    let members = group.members.into_iter().map(|member| GroupMember {
        id: member.member_id.to_string(),
        instance: member.group_instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assigned: if is_consumers {
            assigned(&member.member_assignment)
        } else {
            BTreeMap::new()
        },
    });
    let event = |event: m::describe_groups_response::DescribedGroupEvent| GroupEvent {
        at: Timestamp::from_millis(event.at_ms),
        generation: event.generation,
        what: event.what.to_string(),
    };
    let events = group.events;
    DescribedGroup {
        group: group.group_id.to_string(),
        state: group.group_state.to_string(),
        protocol_type: group.protocol_type.to_string(),
        group_type: match group.group_type.as_str() {
            "" => "classic".to_owned(),
            other => other.to_owned(),
        },
        protocol: group.protocol_data.to_string(),
        coordinator,
        members: members.collect(),
        events: events.map(|events| events.into_iter().map(event).collect()),
    }
}

pub(super) fn all_offsets_of(group: Str) -> m::offset_fetch_request::OffsetFetchRequestGroup {
    m::offset_fetch_request::OffsetFetchRequestGroup {
        group_id: group,
        member_epoch: -1,
        topics: None,
        ..Default::default()
    }
}

/// The offsets of a group in a response.
pub(super) fn committed(
    group: &m::offset_fetch_response::OffsetFetchResponseGroup,
) -> Result<GroupOffsets, ClientError> {
    let api = ApiKey::OffsetFetch;
    ClientError::check(api, group.group_id.as_str(), group.error_code, None)?;
    let mut offsets = GroupOffsets::new();
    for topic in &group.topics {
        for part in &topic.partitions {
            let subject = format!("{}-{}", topic.name, part.partition_index);
            ClientError::check(api, &subject, part.error_code, None)?;
            if part.committed_offset >= 0 {
                let at = PartitionId::new(part.partition_index);
                let offset = Offset::new(part.committed_offset);
                offsets.insert((topic.name.to_string(), at), offset);
            }
        }
    }
    Ok(offsets)
}

/// What a consumer's assignment says; empty where it says nothing that can be read.
fn assigned(assignment: &bytes::Bytes) -> BTreeMap<String, Vec<PartitionId>> {
    let read = decode_assignment(assignment, Limits::default()).unwrap_or_default();
    let topics = read.assigned_partitions.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(PartitionId::new);
        (topic.topic.to_string(), partitions.collect())
    });
    topics.collect_btree()
}
