//! DescribeAcls: v1-v3. Returns the ACLs that match a filter, grouped by resource pattern.
//!
//! Behaviour: the ACLs are read after a metadata read barrier, so that the response includes changes made through other
//! nodes. The response is charged to the memory budget.

use std::ops::RangeInclusive;

use chronik_controller::ApiError;
use chronik_controller::acl::{Acl, AclOperation};
use chronik_io::WaitCause;
use chronik_protocol::generated::delete_acls_request::DeleteAclsFilter;
use chronik_protocol::generated::describe_acls_request::DescribeAclsRequest;
use chronik_protocol::generated::describe_acls_response::{
    AclDescription, DescribeAclsResource, DescribeAclsResponse,
};

use super::super::{Access, Completed, Context, Handled, Handler, message};
use super::acl_requests::{check_authorizer, filter};

/// The memory overhead of one ACL in a response, besides its strings.
const ACL_OVERHEAD_BYTES: usize = 200;

pub(in crate::api) struct DescribeAcls;

impl Handler for DescribeAcls {
    type Request = DescribeAclsRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=3;
    const ACCESS: Access<DescribeAclsRequest> =
        Access::cluster(AclOperation::Describe, |_, _, error| failed(error));

    async fn handle(
        context: Context,
        request: DescribeAclsRequest,
    ) -> Handled<DescribeAclsResponse> {
        let wire = DeleteAclsFilter {
            resource_type_filter: request.resource_type_filter,
            resource_name_filter: request.resource_name_filter,
            pattern_type_filter: request.pattern_type_filter,
            principal_filter: request.principal_filter,
            host_filter: request.host_filter,
            operation: request.operation,
            permission_type: request.permission_type,
        };
        let filter = match check_authorizer(&context).and_then(|()| filter(&wire)) {
            Ok(filter) => filter,
            Err(error) => return failed(error).into(),
        };
        let node = &context.node;
        node.wait_for_read_barrier().await;
        let image = node.image();
        let sizes = image.acls().matching(&filter).map(Acl::text_bytes);
        let bytes: usize = sizes.map(|bytes| bytes + ACL_OVERHEAD_BYTES).sum();
        let bytes = bytes.min(node.budgets.replies.total() / 2);
        let cause = WaitCause::ResponseMemory;
        let held = node
            .budgets
            .replies
            .reserve_reported(bytes, &node.env, cause);
        let held = held.await.ok();
        let response = DescribeAclsResponse {
            resources: by_pattern(image.acls().matching(&filter)),
            ..DescribeAclsResponse::default()
        };
        Handled::Now(Completed {
            held,
            ..response.into()
        })
    }
}

/// Groups adjacent ACLs of the same resource pattern.
fn by_pattern<'a>(acls: impl Iterator<Item = &'a Acl>) -> Vec<DescribeAclsResource> {
    let mut resources: Vec<DescribeAclsResource> = Vec::new();
    for acl in acls {
        let description = AclDescription {
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        };
        let resource_type = acl.resource_type.code();
        let pattern_type = acl.pattern_type.code();
        match resources.last_mut() {
            Some(last)
                if (last.resource_type, last.pattern_type) == (resource_type, pattern_type)
                    && *last.resource_name == *acl.name =>
            {
                last.acls.push(description);
            }
            _ => resources.push(DescribeAclsResource {
                resource_type,
                resource_name: acl.name.as_str().into(),
                pattern_type,
                acls: vec![description],
            }),
        }
    }
    resources
}

fn failed(error: ApiError) -> DescribeAclsResponse {
    DescribeAclsResponse {
        error_code: error.code.code(),
        error_message: message(error.message),
        ..DescribeAclsResponse::default()
    }
}
