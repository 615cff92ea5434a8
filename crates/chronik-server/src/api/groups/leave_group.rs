//! LeaveGroup: v0-v5. Removes members from a group. Either the member itself or an administrator sends the request.
//!
//! Version notes: v3 supports static members, and several members per request with a separate error for each; v5 adds
//! the reason for leaving.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{LeaveGroup as Leave, Request};
use chronik_protocol::generated::{LeaveGroupRequest, LeaveGroupResponse};

use super::super::{Access, Context, Handled, Handler};
use super::{ask, expect_reply};

pub(in crate::api) struct LeaveGroup;

impl Handler for LeaveGroup {
    type Request = LeaveGroupRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const ACCESS: Access<LeaveGroupRequest> = Access::groups(AclOperation::Read);

    async fn handle(context: Context, request: LeaveGroupRequest) -> Handled<LeaveGroupResponse> {
        let group = request.group_id.clone();
        let leave = Request::LeaveGroup(Leave::from_wire(request, context.version));
        let mut response = match ask(&context, &group, leave).await {
            Ok(reply) => expect_reply!(reply, LeaveGroup),
            Err(code) => LeaveGroupResponse {
                error_code: code.code(),
                ..LeaveGroupResponse::default()
            },
        };
        if context.version < 3
            && let Some(only) = std::mem::take(&mut response.members).pop()
            && response.error_code == 0
        {
            response.error_code = only.error_code;
        }
        response.into()
    }
}
