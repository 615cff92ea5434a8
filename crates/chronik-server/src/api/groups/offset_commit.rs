//! OffsetCommit: v2-v10. Stores a group's committed offsets.
//!
//! Behaviour: an unknown topic fails without affecting the other topics. So does an offset that was read from a deleted
//! topic of that name. The response is sent once the offsets are as durable as an acks=all write (invariant I9).
//! Version notes: v2 to v4 have a retention time; v6 adds leader epochs; v7 adds static members; v9 adds member epochs;
//! v10 uses topic ids.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::trash::Phase;
use chronik_coordinator::{OffsetCommit as Commit, Request};
use chronik_protocol::generated::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use chronik_protocol::generated::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use chronik_protocol::generated::{OffsetCommitRequest, OffsetCommitResponse};
use chronik_types::{CollectBTree, ErrorCode, Offset, PartitionId, TopicId};

use super::super::access::TopicKey;
use super::super::{Access, Context, Handled, Handler};
use super::former_offsets::{FormerOffsets, NewOffsets};
use super::{ask, expect_reply};

pub(in crate::api) struct OffsetCommit;

impl Handler for OffsetCommit {
    type Request = OffsetCommitRequest;
    const VERSIONS: RangeInclusive<i16> = 2..=10;
    const ACCESS: Access<OffsetCommitRequest> =
        Access::groups(AclOperation::Read).and_topics(AclOperation::Read);

    async fn handle(
        context: Context,
        mut request: OffsetCommitRequest,
    ) -> Handled<OffsetCommitResponse> {
        let allowed = context.authorize_group(&request.group_id);
        let requested = std::mem::take(&mut request.topics);
        let (known, mut topics) = resolve(&context, allowed, context.version >= 10, requested);
        if known.is_empty() {
            return OffsetCommitResponse {
                topics,
                ..OffsetCommitResponse::default()
            }
            .into();
        }
        let group = request.group_id.clone();
        request.topics.clone_from(&known);
        let is_from_outside = request.generation_id_or_member_epoch < 0;
        let image = context.node.image();
        let is_restoring = |asked: &OffsetCommitRequestTopic| {
            context.restores_offsets(&image, TopicKey::Name(&asked.name))
        };
        let commit = Request::OffsetCommit(Commit {
            is_restore: known.iter().all(is_restoring),
            ..Commit::from_wire(request, context.version)
        });
        let mut former = FormerOffsets::default();
        if is_from_outside {
            former = Box::pin(FormerOffsets::read(&context, std::slice::from_ref(&group))).await;
        }
        match ask(&context, &group, commit).await {
            Ok(reply) => {
                let committed = expect_reply!(reply, OffsetCommit).topics;
                if is_from_outside {
                    Box::pin(former.keep_after_commit(&context, accepted(&known, &committed)))
                        .await;
                }
                topics.extend(committed);
            }
            Err(code) => topics.extend(known.iter().map(|asked| failed(asked, code))),
        }
        OffsetCommitResponse {
            topics,
            ..OffsetCommitResponse::default()
        }
        .into()
    }
}

/// The offsets of a commit that the coordinator has stored.
fn accepted(
    asked: &[OffsetCommitRequestTopic],
    results: &[OffsetCommitResponseTopic],
) -> NewOffsets {
    let stored = asked.iter().zip(results).flat_map(|(topic, results)| {
        let partitions = topic.partitions.iter().zip(&results.partitions);
        let stored = partitions.filter(|(_, result)| result.error_code == 0);
        stored.map(|(part, _)| {
            let partition = PartitionId::new(part.partition_index);
            let key = (TopicId::new(topic.topic_id), partition);
            (key, Offset::new(part.committed_offset))
        })
    });
    stored.collect_btree()
}

/// Checks each partition of a commit. Returns the partitions that exist and are authorized, and an error for each
/// remaining partition. `allowed` is the result of the checks that apply to the whole request.
pub(super) fn resolve(
    context: &Context,
    allowed: Result<(), ErrorCode>,
    by_id: bool,
    requested: Vec<OffsetCommitRequestTopic>,
) -> (
    Vec<OffsetCommitRequestTopic>,
    Vec<OffsetCommitResponseTopic>,
) {
    let image = context.node.image();
    let is_swapped = |id| {
        image
            .merge_of(id)
            .is_some_and(|merge| merge.phase == Phase::Rejoining)
    };
    let mut known = Vec::new();
    let mut topics = Vec::new();
    for mut asked in requested {
        let key = TopicKey::new(by_id, &asked.name, asked.topic_id);
        match allowed.and_then(|()| context.resolve_topic(&image, key)) {
            // The offset is from the newer topic of a merge.
            Ok(found) if is_swapped(found.id) && !context.sees_trash() => {
                topics.push(failed(&asked, ErrorCode::RebalanceInProgress));
            }
            Ok(found) => {
                asked.name = found.name.as_str().into();
                asked.topic_id = found.id.get();
                // Only a client that was connected before the deletion is checked, because some always send epoch 0.
                let deletion = image.deletion_before(&found.name);
                let deletion = deletion
                    .filter(|deletion| context.connection.connected_after < Some(deletion.index));
                let former_epochs = 0..deletion.map_or(0, |deletion| deletion.next_epoch.get());
                let is_there = |part: &OffsetCommitRequestPartition| {
                    let partition = PartitionId::new(part.partition_index);
                    // A consumer that has noticed the truncation keeps its old epoch at offset 0, which skips nothing.
                    let is_former = part.committed_offset > 0
                        && former_epochs.contains(&part.committed_leader_epoch);
                    found.partition(partition).is_some() && !is_former
                };
                let mut absent = asked.clone();
                absent.partitions.retain(|part| !is_there(part));
                asked.partitions.retain(is_there);
                if !absent.partitions.is_empty() {
                    topics.push(failed(&absent, ErrorCode::UnknownTopicOrPartition));
                }
                if !asked.partitions.is_empty() {
                    known.push(asked);
                }
            }
            Err(code) => topics.push(failed(&asked, code)),
        }
    }
    (known, topics)
}

pub(super) fn failed(
    requested: &OffsetCommitRequestTopic,
    code: ErrorCode,
) -> OffsetCommitResponseTopic {
    let partitions = requested.partitions.iter();
    OffsetCommitResponseTopic {
        name: requested.name.clone(),
        topic_id: requested.topic_id,
        partitions: partitions
            .map(|part| OffsetCommitResponsePartition {
                partition_index: part.partition_index,
                error_code: code.code(),
            })
            .collect(),
    }
}
