//! OffsetFetch: v1-v10. Returns the committed offsets of groups.
//!
//! Behaviour: a partition without a committed offset gets the offset -1 and no error. The response waits for commits in
//! progress, so it contains only committed offsets. With `require_stable`, a partition gets UNSTABLE_OFFSET_COMMIT if
//! an open transaction may replace its offset. Version notes: v2 can fetch all topics, and adds a top-level error; v5
//! adds leader epochs; v7 adds `require_stable`; v8 takes many groups (KIP-709); v9 adds member epochs; v10 uses topic
//! ids.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chronik_controller::MetadataImage;
use chronik_controller::acl::AclOperation;
use chronik_coordinator::{FetchTopic, OffsetFetch as Fetch, Request};
use chronik_protocol::Str;
use chronik_protocol::generated::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use chronik_protocol::generated::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use chronik_protocol::generated::{OffsetFetchRequest, OffsetFetchResponse};
use chronik_types::{ErrorCode, PartitionId, Uuid};

use super::super::access::TopicKey;
use super::super::{Access, Context, Handled, Handler};
use super::{ask, expect_reply};
use crate::broker::trash::is_only_in_trash;

pub(in crate::api) struct OffsetFetch;

/// The first version with topic ids instead of names.
const FIRST_VERSION_WITH_IDS: i16 = 10;

impl Handler for OffsetFetch {
    type Request = OffsetFetchRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=10;
    const ACCESS: Access<OffsetFetchRequest> =
        Access::groups(AclOperation::Describe).and_topics(AclOperation::Describe);

    async fn handle(context: Context, request: OffsetFetchRequest) -> Handled<OffsetFetchResponse> {
        let require_stable =
            if request.require_stable && !context.node.confirm_stable_offsets().await {
                Err(ErrorCode::CoordinatorNotAvailable)
            } else {
                Ok(request.require_stable)
            };
        if context.version >= 8 {
            let mut groups = Vec::new();
            let mut requested = BTreeSet::new();
            for group in request.groups {
                // A group that is named twice gets one result.
                if !requested.insert(group.group_id.clone()) {
                    continue;
                }
                groups.push(fetch(&context, group, require_stable).await);
            }
            return OffsetFetchResponse {
                groups,
                ..OffsetFetchResponse::default()
            }
            .into();
        }
        let topics = request.topics.map(|topics| {
            let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
                name: topic.name,
                topic_id: Uuid::ZERO,
                partition_indexes: topic.partition_indexes,
            });
            topics.collect()
        });
        let only = OffsetFetchRequestGroup {
            group_id: request.group_id,
            topics,
            ..OffsetFetchRequestGroup::default()
        };
        single_group_response(fetch(&context, only, require_stable).await).into()
    }
}

/// Fetches one group's offsets. `require_stable` is `Err` if the client requires stable offsets and this node cannot
/// guarantee them now.
async fn fetch(
    context: &Context,
    requested: OffsetFetchRequestGroup,
    require_stable: Result<bool, ErrorCode>,
) -> OffsetFetchResponseGroup {
    let require_stable = match context
        .authorize_group(&requested.group_id)
        .and(require_stable)
    {
        Ok(require_stable) => require_stable,
        Err(code) => return refused(context, requested, code),
    };
    let mut image = context.node.image();
    let is_in_trash = |topic: &OffsetFetchRequestTopics| is_only_in_trash(&image, &topic.name);
    // The client may know of an undo before this node does, and would reset its position if it got no offset.
    if requested.topics.iter().flatten().any(is_in_trash) {
        if !context.node.wait_for_read_barrier().await {
            return refused(context, requested, ErrorCode::CoordinatorLoadInProgress);
        }
        image = context.node.image();
    }
    let by_id = context.version >= FIRST_VERSION_WITH_IDS;
    let mut unknown = Vec::new();
    let mut awaits_restore = false;
    let topics = requested.topics.as_ref().map(|topics| {
        let known = topics.iter().filter_map(|requested| {
            let key = TopicKey::new(by_id, &requested.name, requested.topic_id);
            let found = match context.resolve_topic(&image, key) {
                // The group's offsets are not restored yet, and a consumer without offsets would reset its position.
                Ok(found) if context.must_await_offsets(&image, found) => {
                    awaits_restore = true;
                    unknown.push(failed(requested, ErrorCode::UnstableOffsetCommit));
                    return None;
                }
                Ok(found) => Some(found),
                // A topic that is requested by name need not exist, because committed offsets are kept for a while
                // after their topic is deleted.
                Err(ErrorCode::UnknownTopicOrPartition)
                    if !image.is_hidden_name(&requested.name) =>
                {
                    None
                }
                Err(code) => {
                    unknown.push(failed(requested, code));
                    return None;
                }
            };
            Some(FetchTopic {
                name: found.map_or_else(
                    || requested.name.clone(),
                    |found| found.name.as_str().into(),
                ),
                topic_id: found.map(|found| found.id),
                partitions: numbers(&requested.partition_indexes),
            })
        });
        known.collect()
    });
    if awaits_restore && context.version < 7 {
        return refused(context, requested, ErrorCode::CoordinatorLoadInProgress);
    }
    let request = Request::OffsetFetch(Fetch {
        group: requested.group_id.clone(),
        member: member(&requested),
        topics,
        require_stable,
    });
    let mut response = match ask(context, &requested.group_id, request).await {
        Ok(reply) => expect_reply!(reply, OffsetFetch),
        Err(code) => return refused(context, requested, code),
    };
    if requested.topics.is_none() {
        response
            .topics
            .retain(|topic| context.may_describe_topic(&topic.name));
    }
    if by_id {
        with_ids(context, &image, &mut response.topics);
    }
    response.topics.extend(unknown);
    if context.version < 2 && response.error_code != 0 {
        let code =
            ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        return refused(context, requested, code);
    }
    response
}

/// Returns the member id and epoch, or `None` for an admin client, which sends neither.
fn member(requested: &OffsetFetchRequestGroup) -> Option<(Str, i32)> {
    let id = requested.member_id.clone().unwrap_or_default();
    (!id.is_empty() || requested.member_epoch >= 0).then_some((id, requested.member_epoch))
}

fn numbers(indexes: &[i32]) -> Vec<PartitionId> {
    indexes
        .iter()
        .map(|index| PartitionId::new(*index))
        .collect()
}

/// Replaces topic names with ids. The offsets of deleted topics are dropped, because those topics have no id.
fn with_ids(context: &Context, image: &MetadataImage, topics: &mut Vec<OffsetFetchResponseTopics>) {
    topics.retain_mut(|response| {
        match context.visible_topic(image, TopicKey::Name(&response.name)) {
            Some(found) => {
                response.topic_id = found.id.get();
                response.name = Str::default();
                true
            }
            None => false,
        }
    });
}

fn failed(requested: &OffsetFetchRequestTopics, code: ErrorCode) -> OffsetFetchResponseTopics {
    let partitions = requested.partition_indexes.iter();
    OffsetFetchResponseTopics {
        name: requested.name.clone(),
        topic_id: requested.topic_id,
        partitions: partitions
            .map(|index| OffsetFetchResponsePartitions {
                partition_index: *index,
                committed_offset: -1,
                committed_leader_epoch: -1,
                metadata: Some(Str::default()),
                error_code: code.code(),
            })
            .collect(),
    }
}

/// Builds the response for a group-level error. v1 has no field for such an error, so in v1 every partition gets the
/// error.
fn refused(
    context: &Context,
    requested: OffsetFetchRequestGroup,
    code: ErrorCode,
) -> OffsetFetchResponseGroup {
    if context.version < 2 {
        let topics = requested.topics.iter().flatten();
        return OffsetFetchResponseGroup {
            group_id: requested.group_id,
            topics: topics.map(|topic| failed(topic, code)).collect(),
            error_code: 0,
        };
    }
    OffsetFetchResponseGroup {
        group_id: requested.group_id,
        topics: Vec::new(),
        error_code: code.code(),
    }
}

/// Converts a group's result to the single-group response of the versions before v8.
fn single_group_response(group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter();
        OffsetFetchResponseTopic {
            name: topic.name,
            partitions: partitions
                .map(|part| OffsetFetchResponsePartition {
                    partition_index: part.partition_index,
                    committed_offset: part.committed_offset,
                    committed_leader_epoch: part.committed_leader_epoch,
                    metadata: part.metadata,
                    error_code: part.error_code,
                })
                .collect(),
        }
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: group.error_code,
        ..OffsetFetchResponse::default()
    }
}
