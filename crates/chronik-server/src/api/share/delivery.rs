//! DescribeShareDelivery: v0, a Chronik extension. Reports this node's deliveries to share groups. It also reports
//! whether a group is losing records that should go to its dead-letter topic.
//!
//! Behaviour: a request without a group lists the groups that fail to write to their dead-letter topic. As in
//! ListGroups, a client with Describe on the cluster sees all of these groups. Any other client sees only the groups
//! that it may describe.

use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_config::name::ERRORS_DEADLETTERQUEUE_TOPIC_NAME;
use chronik_controller::ConfigResource;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_protocol::generated::{
    DescribeShareDeliveryRequest as Request, DescribeShareDeliveryResponse as Response,
};

use super::super::{Access, Context, Handled, Handler};
use crate::share::describe_delivery;

const LISTED_MAX: usize = 100;
const BARRIER_MAX: Duration = Duration::from_secs(2);

pub(in crate::api) struct DescribeShareDelivery;

impl Handler for DescribeShareDelivery {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::groups(AclOperation::Describe);

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let mut response = Response::default();
        if let Some(Err(code)) = request
            .group_id
            .as_ref()
            .map(|group| context.authorize_group(group))
        {
            response.error_code = code.code();
            return response.into();
        }
        let node = &context.node;
        if request.await_metadata {
            // If no controller responds, continue with this node's current metadata.
            let _ = tokio::time::timeout(BARRIER_MAX, node.wait_for_read_barrier()).await;
        }
        let image = node.image();
        let describe = |group| {
            describe_delivery(&node.shares, &image, group, |topic| {
                context.may_describe_topic(topic)
            })
        };
        if let Some(group) = &request.group_id {
            response.groups.push(describe(group));
            return response.into();
        }
        let may_list = context.may(AclOperation::Describe, Resource::CLUSTER);
        let groups = image.configured().filter_map(|resource| match resource {
            ConfigResource::Group(id) => image
                .config(resource, ERRORS_DEADLETTERQUEUE_TOPIC_NAME)
                .map(|_| &**id),
            _ => None,
        });
        let groups = groups
            .filter(|id| may_list || context.may(AclOperation::Describe, Resource::group(id)));
        response.groups.extend(
            groups
                .map(describe)
                .filter(|group| group.dead_letter_fault.is_some()),
        );
        response.groups.sort_by_key(|group| !group.is_dropping);
        response.groups.truncate(LISTED_MAX);
        response.into()
    }
}
