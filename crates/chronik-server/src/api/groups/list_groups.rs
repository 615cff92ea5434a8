//! ListGroups: v0-v5. Lists the groups that this node coordinates and that the client may describe.
//!
//! Version notes: v4 adds group states; v5 adds group types.

use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_coordinator::{ListGroups as List, Request};
use chronik_protocol::generated::{ListGroupsRequest, ListGroupsResponse};
use chronik_types::ErrorCode;

use super::super::{Access, Context, Handled, Handler};
use super::expect_reply;
use crate::broker::trash::coordinators;

pub(in crate::api) struct ListGroups;

impl Handler for ListGroups {
    type Request = ListGroupsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const ACCESS: Access<ListGroupsRequest> = Access::IN_HANDLER;

    async fn handle(context: Context, request: ListGroupsRequest) -> Handled<ListGroupsResponse> {
        let filter = List {
            states: request.states_filter,
            types: request.types_filter,
        };
        let mut response = ListGroupsResponse::default();
        let image = context.node.image();
        let mut listed = 0;
        for shard in context.node.groups.shards() {
            let requested = Request::ListGroups(filter.clone());
            match context.node.groups.submit_to_shard(shard, requested).await {
                Ok(reply) => {
                    listed += 1;
                    response.groups.extend(expect_reply!(reply, ListGroups));
                }
                // Another node has become the shard's leader, or the shard's log is unusable. This node cannot list the
                // shard's groups, so it leaves them out, as Kafka does.
                Err(ErrorCode::NotCoordinator) => {}
                // Fail the whole request, so that the client retries. The client would mistake a partial list for a
                // complete list.
                Err(code) => {
                    return ListGroupsResponse {
                        error_code: code.code(),
                        ..ListGroupsResponse::default()
                    }
                    .into();
                }
            }
        }
        // A merge must find every group, also while a coordinator is starting.
        let own = Some(context.node.config.node_id);
        let assigned = coordinators(&image)
            .into_iter()
            .filter(|(leader, _)| *leader == own);
        if context.sees_trash() && listed < assigned.count() {
            response.error_code = ErrorCode::CoordinatorLoadInProgress.code();
        }
        if !context.may(AclOperation::Describe, Resource::CLUSTER) {
            let may_describe = |id: &str| context.may(AclOperation::Describe, Resource::group(id));
            response
                .groups
                .retain(|group| may_describe(&group.group_id));
        }
        response.into()
    }
}
