//! OffsetDelete: v0. Forgets committed offsets of a group.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{OffsetDelete as Delete, Request};
use chronik_protocol::generated::offset_delete_request::OffsetDeleteRequestTopic;
use chronik_protocol::generated::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use chronik_protocol::generated::{OffsetDeleteRequest, OffsetDeleteResponse};
use chronik_types::ErrorCode;

use super::super::access::TopicKey;
use super::super::{Access, Context, Handled, Handler};
use super::{ask, expect_reply};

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
        request.topics.retain(|topic| {
            let found = context.resolve_topic(&image, TopicKey::Name(&topic.name));
            refused.extend(found.err().map(|code| failed(topic, code)));
            found.is_ok()
        });
        let group = request.group_id.clone();
        let delete = Request::OffsetDelete(Delete::from_wire(request));
        let mut response = match ask(&context, &group, delete).await {
            Ok(reply) => expect_reply!(reply, OffsetDelete),
            Err(code) => OffsetDeleteResponse {
                error_code: code.code(),
                ..OffsetDeleteResponse::default()
            },
        };
        if response.error_code == 0 {
            for topic in &response.topics {
                if topic.partitions.iter().any(|part| part.error_code == 0) {
                    let change = format!(
                        "delete offsets of group {} on topic {}",
                        group.as_str(),
                        topic.name.as_str()
                    );
                    context.audit_change(&change, Ok(()));
                }
            }
            response.topics.extend(refused);
        }
        response.into()
    }
}

fn failed(asked: &OffsetDeleteRequestTopic, code: ErrorCode) -> OffsetDeleteResponseTopic {
    let partitions = asked.partitions.iter();
    OffsetDeleteResponseTopic {
        name: asked.name.clone(),
        partitions: partitions
            .map(|part| OffsetDeleteResponsePartition {
                partition_index: part.partition_index,
                error_code: code.code(),
            })
            .collect(),
    }
}
