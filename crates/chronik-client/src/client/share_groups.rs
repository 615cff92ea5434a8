//! Share groups (KIP-932) as an administrator sees them: their start offsets and their lag.
//!
//! Out of scope: group membership, which [`crate::ShareConsumer`] implements.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, FailedCounts, Str};
use chronik_types::{CollectBTree, ErrorCode, GroupProtocol, Offset, PartitionId};

use super::admin::first;
use super::coordinator::CoordinatorKey::Group;
use super::{Client, DescribedGroup, GroupMember, GroupOffsets};
use crate::ClientError;
use crate::lag::Positions;

impl Client {
    /// How far a group of any type has read.
    pub fn group_positions<'a>(
        &'a self,
        described: &'a DescribedGroup,
    ) -> BoxFuture<'a, Result<Positions, ClientError>> {
        Box::pin(async move {
            let group = described.group.as_str();
            if !described.is_share_group() {
                return self.group_offsets(group).await.map(Positions::from);
            }
            let request = offsets_request(&[group.into()]);
            let fetched = self.call_coordinator(Group(group), &request, 1, |response| {
                let api = ApiKey::DescribeShareGroupOffsets;
                positions(&first(api, group, response.groups)?)
            });
            Ok(fetched.await?.1)
        })
    }

    /// Sets start offsets of a share group that has no members. A missing group is created.
    pub fn set_share_group_offsets<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a GroupOffsets,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        use m::alter_share_group_offsets_request::{
            AlterShareGroupOffsetsRequestPartition as Partition,
            AlterShareGroupOffsetsRequestTopic as Topic,
        };
        Box::pin(async move {
            let offsets: Vec<_> = offsets.iter().collect();
            let topics = offsets.chunk_by(|a, b| a.0.0 == b.0.0).map(|of_topic| {
                let partitions = of_topic.iter().map(|((_, id), offset)| Partition {
                    partition_index: id.get(),
                    start_offset: offset.get(),
                });
                Topic {
                    topic_name: of_topic[0].0.0.as_str().into(),
                    partitions: partitions.collect(),
                }
            });
            let request = m::AlterShareGroupOffsetsRequest {
                group_id: group.into(),
                topics: topics.collect(),
            };
            let api = ApiKey::AlterShareGroupOffsets;
            let altered = self.call_coordinator(Group(group), &request, 0, |response| {
                let message = response.error_message.as_deref();
                ClientError::check(api, group, response.error_code, message)?;
                for topic in &response.responses {
                    for part in &topic.partitions {
                        let subject = format!("{}-{}", topic.topic_name, part.partition_index);
                        let message = part.error_message.as_deref();
                        ClientError::check(api, &subject, part.error_code, message)?;
                    }
                }
                Ok(())
            });
            altered.await.map(drop)
        })
    }

    /// Deletes a share group's offsets and other state for one topic. The group must have no members.
    pub fn delete_share_group_offsets<'a>(
        &'a self,
        group: &'a str,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        use m::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as Topic;
        Box::pin(async move {
            let request = m::DeleteShareGroupOffsetsRequest {
                group_id: group.into(),
                topics: vec![Topic {
                    topic_name: topic.into(),
                }],
            };
            let api = ApiKey::DeleteShareGroupOffsets;
            let deleted = self.call_coordinator(Group(group), &request, 0, |response| {
                let message = response.error_message.as_deref();
                ClientError::check(api, group, response.error_code, message)?;
                let result = first(api, topic, response.responses)?;
                let message = result.error_message.as_deref();
                ClientError::check(api, topic, result.error_code, message)
            });
            deleted.await.map(drop)
        })
    }

    /// Returns `None` if the group is not a share group, or if the coordinator does not support share groups.
    pub(super) async fn describe_share_group(
        &self,
        coordinator: &str,
        group: &str,
    ) -> Result<Option<DescribedGroup>, ClientError> {
        let api = ApiKey::ShareGroupDescribe;
        let connection = self.connection(coordinator).await?;
        if connection.pick_at_most(api, 1).is_err() {
            return Ok(None);
        }
        let request = m::ShareGroupDescribeRequest {
            group_ids: vec![group.into()],
            include_authorized_operations: false,
        };
        let found = self.call_coordinator(Group(group), &request, 1, |response| {
            let found = first(api, group, response.groups)?;
            if let Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion) =
                ErrorCode::from_code(found.error_code)
            {
                return Ok(None);
            }
            ClientError::check(api, group, found.error_code, found.error_message.as_deref())?;
            Ok(Some(found))
        });
        let (coordinator, found) = found.await?;
        Ok(found.map(|found| DescribedGroup {
            group: group.to_owned(),
            state: found.group_state.to_string(),
            protocol_type: GroupProtocol::Share.name().to_owned(),
            group_type: GroupProtocol::Share.name().to_owned(),
            protocol: found.assignor_name.to_string(),
            coordinator,
            members: found.members.iter().map(member).collect(),
            events: None,
        }))
    }
}

fn member(member: &m::share_group_describe_response::Member) -> GroupMember {
    let topics = member.assignment.topic_partitions.iter().map(|topic| {
        let ids = topic.partitions.iter().copied().map(PartitionId::new);
        (topic.topic_name.to_string(), ids.collect())
    });
    GroupMember {
        id: member.member_id.to_string(),
        instance: None,
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assigned: topics.collect_btree(),
    }
}

pub(super) fn offsets_request(groups: &[Str]) -> m::DescribeShareGroupOffsetsRequest {
    use m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as Entry;
    let groups = groups.iter().map(|group| Entry {
        group_id: group.clone(),
        topics: None,
    });
    m::DescribeShareGroupOffsetsRequest {
        groups: groups.collect(),
        include_failed_jobs: true,
    }
}

/// Extracts a share group's start offsets and lags from its entry in a DescribeShareGroupOffsets response.
pub(super) fn positions(
    group: &m::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup,
) -> Result<Positions, ClientError> {
    let api = ApiKey::DescribeShareGroupOffsets;
    let message = group.error_message.as_deref();
    ClientError::check(api, &group.group_id, group.error_code, message)?;
    let mut offsets = GroupOffsets::new();
    let mut lags = BTreeMap::new();
    let mut failed_jobs = BTreeMap::new();
    for topic in &group.topics {
        for part in &topic.partitions {
            let id = PartitionId::new(part.partition_index);
            let partition_key = (topic.topic_name.to_string(), id);
            let subject = format!("{}-{id}", topic.topic_name);
            let message = part.error_message.as_deref();
            ClientError::check(api, &subject, part.error_code, message)?;
            if part.lag >= 0 {
                lags.insert(partition_key.clone(), part.lag);
            }
            if part.failed_jobs > 0 || part.retrying_jobs > 0 {
                let counts = FailedCounts {
                    failed: part.failed_jobs,
                    retrying: part.retrying_jobs,
                    letters: 0,
                };
                failed_jobs.insert(partition_key.clone(), counts);
            }
            if part.start_offset >= 0 {
                offsets.insert(partition_key, Offset::new(part.start_offset));
            }
        }
    }
    Ok(Positions {
        offsets,
        share_lags: Some(lags),
        failed_jobs,
    })
}
