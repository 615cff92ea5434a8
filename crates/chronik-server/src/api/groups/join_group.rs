//! JoinGroup: v0-v9. Joins a group or starts a rebalance. The response waits until the join phase ends.
//!
//! Version notes: v1 adds the rebalance timeout; from v4 a new member must first obtain a member id (KIP-394); v5 adds
//! static members (KIP-345); v7 adds the protocol type and makes the protocol nullable; v8 adds the reason for joining;
//! v9 can tell the group leader to skip the assignment (KIP-814).

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{JoinGroup as Join, Request};
use chronik_protocol::generated::{JoinGroupRequest, JoinGroupResponse};

use super::super::{Access, Context, Handled, Handler};
use super::{client, detached, expect_reply, submit_and_park};

pub(in crate::api) struct JoinGroup;

impl Handler for JoinGroup {
    type Request = JoinGroupRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=9;
    const ACCESS: Access<JoinGroupRequest> = Access::groups(AclOperation::Read);

    async fn handle(context: Context, mut request: JoinGroupRequest) -> Handled<JoinGroupResponse> {
        request.group_id = detached(&request.group_id);
        request.member_id = detached(&request.member_id);
        request.group_instance_id = request.group_instance_id.as_ref().map(detached);
        let version = context.version;
        let group = request.group_id.clone();
        let member = request.member_id.clone();
        let new_member = context.node.env.rng.uuid();
        let join = Join::from_wire(request, version, client(&context), new_member);
        let mut response = match submit_and_park(context, &group, Request::JoinGroup(join)).await {
            Ok(reply) => expect_reply!(reply, JoinGroup),
            Err(code) => JoinGroupResponse {
                error_code: code.code(),
                member_id: member,
                ..JoinGroupResponse::default()
            },
        };
        if version < 7 {
            response.protocol_name.get_or_insert_default();
        }
        response.into()
    }
}
