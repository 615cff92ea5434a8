//! Admin calls for consumer groups: listing the groups, their members and their offsets.
//!
//! Every call goes to the group's coordinator, which is looked up again if it has moved. Out of scope: group
//! membership.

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

/// The last version of OffsetCommit and OffsetFetch that identifies topics by name.
pub(super) const BY_NAME_MAX: i16 = 9;
/// The last version of DescribeGroups that reports an unknown group as `Dead` rather than with an error.
pub(super) const DESCRIBE_MAX: i16 = 5;

/// A group in a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedGroup {
    /// The group's id.
    pub group: String,
    /// Kafka's name for the group's state; empty if the server does not report it.
    pub state: String,
    /// The protocol type, such as `consumer` or `connect`; empty for a group that only has offsets.
    pub protocol_type: String,
    /// The group type: `classic`, `consumer`, `share` or `streams`; empty if the server does not report it.
    pub group_type: String,
    /// The node that listed the group, which is its coordinator.
    pub coordinator: NodeId,
}

impl ListedGroup {
    /// Whether this is a share group, which has start offsets instead of committed offsets.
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
    /// The group's id.
    pub group: String,
    /// Kafka's name for the group's state; `Dead` if the group does not exist.
    pub state: String,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// `classic`, `consumer` (KIP-848), `share` or `streams`.
    pub group_type: String,
    /// The protocol that the members agreed on, such as an assignor.
    pub protocol: String,
    /// The address of the group's coordinator.
    pub coordinator: String,
    /// The group's members.
    pub members: Vec<GroupMember>,
    /// The group's recent events, oldest first; `None` if the coordinator does not report events, as in Apache Kafka.
    pub events: Option<Vec<GroupEvent>>,
}

impl DescribedGroup {
    /// Whether this is a share group. A share group has start offsets instead of committed offsets, and its members
    /// share partitions.
    pub fn is_share_group(&self) -> bool {
        self.group_type == GroupProtocol::Share.name()
    }
}

/// An event in a group's history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupEvent {
    /// The time of the event.
    pub at: Timestamp,
    /// The group's generation at the time; 0 before the first generation.
    pub generation: i32,
    /// A human-readable description.
    pub what: String,
}

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupMember {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The member's host.
    pub host: String,
    /// The member's assigned partitions; empty if the group is not a group of consumers.
    pub assigned: BTreeMap<String, Vec<PartitionId>>,
}

/// Committed offsets by topic and partition.
pub type GroupOffsets = BTreeMap<(String, PartitionId), Offset>;

impl Client {
    /// Lists the groups of all nodes.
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
        let cluster = self.cluster();
        let mut groups = Vec::new();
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

    /// Describes one group and its members. A group that does not exist has the state `Dead`.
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
                .call_coordinator(Group(group), &request, DESCRIBE_MAX, |response| {
                    let described = first(ApiKey::DescribeGroups, group, response.groups)?;
                    let code = described.error_code;
                    ClientError::check(ApiKey::DescribeGroups, group, code, None)?;
                    Ok(described)
                })
                .await?;
            // Apache Kafka's DescribeGroups reports every non-classic group as `Dead`, so try the APIs for consumer and
            // share groups. Chronik needs no such fallback, because it describes all group types when `include_events`
            // is set.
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

    /// Returns `None` if the group is not a consumer group, or if the coordinator does not support that group type.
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
        let described = self.call_coordinator(Group(group), &request, 1, |response| {
            let described = first(api, group, response.groups)?;
            let code = described.error_code;
            let message = described.error_message.as_deref();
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

    /// Returns a group's committed offsets.
    pub fn group_offsets<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<GroupOffsets, ClientError>> {
        Box::pin(async move { self.fetch_offsets(group, false).await })
    }

    /// Returns a group's committed offsets once none of them is pending in an open transaction (`require_stable`).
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
        let fetched = self.call_coordinator(Group(group), &request, BY_NAME_MAX, |response| {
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
                // GROUP_ID_NOT_FOUND means that this is a share group. It cannot mean that the group is missing,
                // because a commit without a generation creates a missing group.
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
        let committed = self.call_coordinator(Group(group), &request, BY_NAME_MAX, |response| {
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

    /// Deletes a group's offsets for some partitions of a topic. No member of the group may be subscribed to the topic.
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
            let deleted = self.call_coordinator(Group(group), &request, 0, |response| {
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
            self.call_coordinator(Group(group), &request, i16::MAX, |response| {
                let result = first(ApiKey::DeleteGroups, group, response.results)?;
                ClientError::check(ApiKey::DeleteGroups, group, result.error_code, None)
            })
            .await
            .map(|_| ())
        })
    }
}

/// Converts a group in a DescribeGroups response. `coordinator` is the address of the node that responded.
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

/// Extracts a group's committed offsets from its entry in an OffsetFetch response.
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

/// Decodes a consumer's assignment. The result is empty if the assignment cannot be decoded.
fn assigned(assignment: &bytes::Bytes) -> BTreeMap<String, Vec<PartitionId>> {
    let read = decode_assignment(assignment, Limits::default()).unwrap_or_default();
    let topics = read.assigned_partitions.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(PartitionId::new);
        (topic.topic.to_string(), partitions.collect())
    });
    topics.collect_btree()
}
