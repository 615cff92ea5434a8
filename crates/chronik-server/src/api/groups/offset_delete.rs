//! OffsetDelete: v0. Deletes committed offsets of a group.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{OffsetDelete as Delete, Request};
use chronik_protocol::generated::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use chronik_protocol::generated::{OffsetDeleteRequest, OffsetDeleteResponse};
use chronik_types::{CollectBTree, ErrorCode, PartitionId};

use super::super::access::TopicKey;
use super::super::{Access, Context, Handled, Handler};
use super::former_offsets::FormerOffsets;
use super::{ask, expect_reply};
use chronik_controller::trash::OffsetsChange;

pub(in crate::api) struct OffsetDelete;

impl Handler for OffsetDelete {
    type Request = OffsetDeleteRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<OffsetDeleteRequest> =
        Access::groups(AclOperation::Delete).and_topics(AclOperation::Read);

    async fn handle(
        context: Context,
        mut request: OffsetDeleteRequest,
    ) -> Handled<OffsetDeleteResponse> {
        let image = context.node.image();
        let mut refused = Vec::new();
        request.topics.retain_mut(|topic| {
            let found = context.resolve_topic(&image, TopicKey::Name(&topic.name));
            let refusal = |index| match found {
                Ok(found) if found.partition(PartitionId::new(index)).is_some() => None,
                Ok(_) => Some(ErrorCode::UnknownTopicOrPartition),
                Err(code) => Some(code),
            };
            let mut partitions = Vec::new();
            topic.partitions.retain(|requested| {
                let code = refusal(requested.partition_index);
                partitions.extend(code.map(|code| OffsetDeleteResponsePartition {
                    partition_index: requested.partition_index,
                    error_code: code.code(),
                }));
                code.is_none()
            });
            if found.is_err() || !partitions.is_empty() {
                let name = topic.name.clone();
                refused.push(OffsetDeleteResponseTopic { name, partitions });
            }
            found.is_ok() && !topic.partitions.is_empty()
        });
        let group = request.group_id.clone();
        let former = FormerOffsets::read(&context, std::slice::from_ref(&group)).await;
        let delete = Request::OffsetDelete(Delete::from_wire(request));
        let mut response = match ask(&context, &group, delete).await {
            Ok(reply) => expect_reply!(reply, OffsetDelete),
            Err(code) => OffsetDeleteResponse {
                error_code: code.code(),
                ..OffsetDeleteResponse::default()
            },
        };
        if response.error_code == 0 {
            let mut deleted = std::collections::BTreeSet::new();
            for topic in &response.topics {
                let id = context.visible_topic(&image, TopicKey::Name(&topic.name));
                let done = topic.partitions.iter().filter(|part| part.error_code == 0);
                deleted.extend(
                    done.filter_map(|part| Some((id?.id, PartitionId::new(part.partition_index)))),
                );
                if topic.partitions.iter().any(|part| part.error_code == 0) {
                    let change = format!(
                        "delete offsets of group {} on topic {}",
                        group.as_str(),
                        topic.name.as_str()
                    );
                    context.audit_change(&change, Ok(()));
                }
            }
            let change = OffsetsChange::Deleted;
            Box::pin(former.keep_deleted(&context, change, |_, key| deleted.contains(key))).await;
            merge(&mut response.topics, refused);
        }
        response.into()
    }
}

/// Merges the refused partitions into the response's existing topic entries. A topic must not appear twice, because the
/// Java client keeps only one entry for each topic.
fn merge(topics: &mut Vec<OffsetDeleteResponseTopic>, refused: Vec<OffsetDeleteResponseTopic>) {
    let served = topics.iter().enumerate();
    let served: BTreeMap<_, _> = served
        .map(|(index, topic)| (topic.name.clone(), index))
        .collect_btree();
    for topic in refused {
        match served.get(&topic.name) {
            Some(index) => topics[*index].partitions.extend(topic.partitions),
            None => topics.push(topic),
        }
    }
}
