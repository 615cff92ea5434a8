//! DescribeShareGroupOffsets: v0-v1, AlterShareGroupOffsets: v0, and DeleteShareGroupOffsets: v0.
//!
//! Behaviour: a group gets an offset for a partition when a member first fetches from the partition. The group also
//! gets an offset when a partition is added to a topic that the group already consumes. Offsets can be changed only if
//! the group has no members. Altering the offsets of a missing group creates the group. Version notes: v1 adds the lag
//! (KIP-1226). Records whose delivery is complete do not count towards the lag, even if they are after the start
//! offset. Failed jobs count again while they are retried.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{Refusal, Request, ShareOffset, ShareRequest};
use chronik_protocol::Str;
use chronik_protocol::generated::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use chronik_protocol::generated::delete_share_group_offsets_response as delete_response;
use chronik_protocol::generated::describe_share_group_offsets_request as describe_request;
use chronik_protocol::generated::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use chronik_protocol::generated::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
};
use chronik_types::{CollectBTree, ErrorCode, GroupProtocol, Offset, PartitionId, TopicId, Uuid};

use super::super::access::TopicKey;
use super::super::{Access, Context, Handled, Handler};
use super::former_offsets::FormerOffsets;
use super::{ask, check_protocol, expect_reply};
use chronik_controller::trash::OffsetsChange;

type DeletedTopic = delete_response::DeleteShareGroupOffsetsResponseTopic;
type WantedGroup = describe_request::DescribeShareGroupOffsetsRequestGroup;

async fn submit(
    context: &Context,
    group: &Str,
    request: ShareRequest,
) -> Result<Vec<ShareOffset>, Refusal> {
    check_protocol(context, GroupProtocol::Share).await?;
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let reply = ask(context, group, Request::Share(group.clone(), request)).await?;
    expect_reply!(reply, ShareOffsets)
}

pub(in crate::api) struct DescribeShareGroupOffsets;

impl Handler for DescribeShareGroupOffsets {
    type Request = DescribeShareGroupOffsetsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Describe).and_topics(AclOperation::Describe);

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<DescribeShareGroupOffsetsResponse> {
        let mut groups = Vec::new();
        let mut seen = BTreeSet::new();
        // Describe each group only once. A request could name one group a million times, and the response must not
        // contain a million copies of the group's offsets.
        for wanted in request
            .groups
            .iter()
            .filter(|group| seen.insert(&group.group_id))
        {
            let described = describe(&context, wanted, request.include_failed_jobs).await;
            let refusal = described.as_ref().err();
            groups.push(DescribedGroup {
                group_id: wanted.group_id.clone(),
                error_code: refusal.map_or(0, |refusal| refusal.code.code()),
                error_message: refusal.and_then(Refusal::text),
                topics: described.unwrap_or_default(),
            });
        }
        DescribeShareGroupOffsetsResponse {
            throttle_time_ms: 0,
            groups,
        }
        .into()
    }
}

async fn describe(
    context: &Context,
    wanted: &WantedGroup,
    includes_failed_jobs: bool,
) -> Result<Vec<DescribedTopic>, Refusal> {
    let offsets = submit(context, &wanted.group_id, ShareRequest::Describe).await?;
    let offsets: BTreeMap<_, _> = offsets
        .into_iter()
        .map(|offset| ((offset.topic, offset.partition), offset))
        .collect_btree();
    let bounds = context
        .node
        .log_bounds(offsets.keys().copied().collect_btree())
        .await;
    let partition = |topic: TopicId, partition_index: i32| {
        let key = (topic, PartitionId::new(partition_index));
        let offset = offsets.get(&key);
        let lag = offset.zip(bounds.get(&key)).map(|(offset, bounds)| {
            let next = offset
                .start
                .get()
                .saturating_add(offset.finished)
                .max(bounds.start.get());
            // Retried jobs from `next` on are already counted.
            let retrying = offset.failed.counts_from(bounds.start.get()).retrying
                - offset.failed.counts_from(next).retrying;
            bounds.end.get().saturating_sub(next).max(0) + retrying
        });
        let log_start = bounds.get(&key).map_or(0, |bounds| bounds.start.get());
        let jobs = offset
            .filter(|_| includes_failed_jobs)
            .map(|offset| offset.failed.counts_from(log_start))
            .unwrap_or_default();
        DescribedPartition {
            partition_index,
            start_offset: offset.map_or(-1, |offset| offset.start.get()),
            leader_epoch: offset.map_or(0, |offset| offset.leader_epoch),
            lag: lag.unwrap_or(-1),
            failed_jobs: jobs.failed,
            retrying_jobs: jobs.retrying,
            ..DescribedPartition::default()
        }
    };
    let image = context.node.image();
    let Some(topics) = &wanted.topics else {
        let keys: Vec<_> = offsets.keys().collect();
        let topics = keys.chunk_by(|a, b| a.0 == b.0).filter_map(|keys| {
            let topic = context.visible_topic(&image, TopicKey::Id(keys[0].0.get()))?;
            Some(DescribedTopic {
                topic_name: topic.name.as_str().into(),
                topic_id: topic.id.get(),
                partitions: keys
                    .iter()
                    .map(|(_, index)| partition(topic.id, index.get()))
                    .collect(),
            })
        });
        return Ok(topics.collect());
    };
    let topics = topics.iter().map(|topic| {
        let found = context.resolve_topic(&image, TopicKey::Name(&topic.topic_name));
        let id = found.map_or(Uuid::ZERO, |topic| topic.id.get());
        // An unknown topic has no offsets, which is not an error.
        let denial = found
            .err()
            .filter(|code| *code == ErrorCode::TopicAuthorizationFailed);
        let partitions = topic.partitions.iter().map(|index| DescribedPartition {
            error_code: denial.map_or(0, ErrorCode::code),
            ..partition(TopicId::new(id), *index)
        });
        DescribedTopic {
            topic_name: topic.topic_name.clone(),
            topic_id: id,
            partitions: partitions.collect(),
        }
    });
    Ok(topics.collect())
}

pub(in crate::api) struct AlterShareGroupOffsets;

impl Handler for AlterShareGroupOffsets {
    type Request = AlterShareGroupOffsetsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Read).and_topics(AclOperation::Read);

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<AlterShareGroupOffsetsResponse> {
        let image = context.node.image();
        let mut offsets = BTreeMap::new();
        let topics = request.topics.iter().map(|topic| {
            let found = context.resolve_topic(&image, TopicKey::Name(&topic.topic_name));
            let partitions = topic.partitions.iter().map(|partition| {
                let index = PartitionId::new(partition.partition_index);
                let start = partition.start_offset;
                let code = match found {
                    Err(code) => code,
                    Ok(found) if found.partition(index).is_none() => {
                        ErrorCode::UnknownTopicOrPartition
                    }
                    Ok(_) if start < 0 => ErrorCode::InvalidRequest,
                    Ok(found) => {
                        offsets.insert((found.id, index), Offset::new(start));
                        ErrorCode::None
                    }
                };
                AlteredPartition {
                    partition_index: index.get(),
                    error_code: code.code(),
                    error_message: None,
                }
            });
            AlteredTopic {
                partitions: partitions.collect(),
                topic_name: topic.topic_name.clone(),
                topic_id: found.map_or(Uuid::ZERO, |topic| topic.id.get()),
            }
        });
        let responses = topics.collect();
        let is_restoring = |id: TopicId| context.restores_offsets(&image, TopicKey::Id(id.get()));
        let is_restore = !offsets.is_empty() && offsets.keys().all(|(id, _)| is_restoring(*id));
        let former = FormerOffsets::read(&context, std::slice::from_ref(&request.group_id)).await;
        let new = offsets.clone();
        let offsets = offsets
            .into_iter()
            .map(|((topic, index), start)| (topic, index, start));
        let outcome = submit(
            &context,
            &request.group_id,
            ShareRequest::Reset {
                offsets: offsets.collect(),
                is_restore,
            },
        )
        .await;
        let mut response = AlterShareGroupOffsetsResponse::default();
        match outcome {
            Ok(_) => {
                context.audit_change(
                    &format!("reset offsets of share group {}", request.group_id),
                    Ok(()),
                );
                Box::pin(former.keep_after_commit(&context, new)).await;
                response.responses = responses;
            }
            Err(refusal) => {
                (response.error_code, response.error_message) =
                    (refusal.code.code(), refusal.text())
            }
        }
        response.into()
    }
}

pub(in crate::api) struct DeleteShareGroupOffsets;

impl Handler for DeleteShareGroupOffsets {
    type Request = DeleteShareGroupOffsetsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Delete).and_topics(AclOperation::Read);

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<DeleteShareGroupOffsetsResponse> {
        let image = context.node.image();
        let found = request.topics.iter().map(|topic| {
            context
                .resolve_topic(&image, TopicKey::Name(&topic.topic_name))
                .map(|topic| topic.id)
        });
        let found: Vec<_> = found.collect();
        let delete = ShareRequest::Delete(found.iter().flatten().copied().collect());
        let mut response = DeleteShareGroupOffsetsResponse::default();
        let former = FormerOffsets::read(&context, std::slice::from_ref(&request.group_id)).await;
        let deleted: BTreeSet<TopicId> = match submit(&context, &request.group_id, delete).await {
            Ok(deleted) => deleted.iter().map(|offset| offset.topic).collect_btree(),
            Err(refusal) => {
                response.error_code = refusal.code.code();
                response.error_message = refusal.text();
                return response.into();
            }
        };
        context.audit_change(
            &format!("delete offsets of share group {}", request.group_id),
            Ok(()),
        );
        let change = OffsetsChange::Deleted;
        Box::pin(former.keep_deleted(&context, change, |_, key| deleted.contains(&key.0))).await;
        let topics = request.topics.into_iter().zip(found).map(|(topic, found)| {
            let refusal = match found {
                Ok(id) if deleted.contains(&id) => None,
                Ok(_) => Some(Refusal::new(
                    ErrorCode::UnknownTopicOrPartition,
                    "There is no offset information to delete.",
                )),
                Err(code) => Some(code.into()),
            };
            DeletedTopic {
                topic_name: topic.topic_name,
                topic_id: found.map_or(Uuid::ZERO, TopicId::get),
                error_code: refusal.as_ref().map_or(0, |refusal| refusal.code.code()),
                error_message: refusal.as_ref().and_then(Refusal::text),
            }
        });
        response.responses = topics.collect();
        response.into()
    }
}
