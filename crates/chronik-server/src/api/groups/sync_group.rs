//! SyncGroup: v0-v5. The group's leader sends the assignments of all members, and each member receives its own
//! assignment.
//!
//! Version notes: v3 adds static members; v5 adds the protocol type and name, which must match the group's protocol.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{Request, SyncGroup as Sync};
use chronik_protocol::generated::{SyncGroupRequest, SyncGroupResponse};

use super::super::{Access, Context, Handled, Handler};
use super::{detached, expect_reply, submit_and_park};

pub(in crate::api) struct SyncGroup;

impl Handler for SyncGroup {
    type Request = SyncGroupRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const ACCESS: Access<SyncGroupRequest> = Access::groups(AclOperation::Read);

    async fn handle(context: Context, mut request: SyncGroupRequest) -> Handled<SyncGroupResponse> {
        request.group_id = detached(&request.group_id);
        request.member_id = detached(&request.member_id);
        let group = request.group_id.clone();
        let sync = Request::SyncGroup(Sync::from_wire(request));
        match submit_and_park(context, &group, sync).await {
            Ok(reply) => expect_reply!(reply, SyncGroup),
            Err(code) => SyncGroupResponse {
                error_code: code.code(),
                ..SyncGroupResponse::default()
            },
        }
        .into()
    }
}
