//! The code that the three ACL APIs share: their preconditions, and the decoding of Kafka's codes in filters.

use chronik_controller::acl::{AclFilter, AclOperation, PatternFilter, Permission, ResourceType};
use chronik_controller::{ApiError, TypedRequest};
use chronik_protocol::generated::delete_acls_request::DeleteAclsFilter;
use chronik_types::ErrorCode;

use super::super::Context;

/// How long to wait for the controller. The requests have no timeout field, so this is the default request timeout of
/// Kafka's clients.
const TIMEOUT_MS: i32 = 30_000;

pub(super) fn check_authorizer(context: &Context) -> Result<(), ApiError> {
    let text = "No authorizer is configured on this node; set authorizer.class.name.";
    let authorizer = context.node.config.authorizer.as_ref();
    authorizer
        .map(drop)
        .ok_or_else(|| ApiError::new(ErrorCode::SecurityDisabled, text))
}

pub(super) async fn submit<R: TypedRequest>(
    context: &Context,
    request: R,
) -> Result<R::Response, ApiError> {
    check_authorizer(context)?;
    context.submit(request, TIMEOUT_MS).await
}

/// Reads one of Kafka's enum codes.
pub(super) fn code<T>(what: &str, code: i8, read: fn(i8) -> Option<T>) -> Result<T, ApiError> {
    let invalid = || ApiError::new(ErrorCode::InvalidRequest, format!("Invalid {what} {code}."));
    read(code).ok_or_else(invalid)
}

pub(super) fn filter(wire: &DeleteAclsFilter) -> Result<AclFilter, ApiError> {
    fn or_any<T>(what: &str, raw: i8, read: fn(i8) -> Option<T>) -> Result<Option<T>, ApiError> {
        let specific = (raw != AclFilter::ANY_CODE).then(|| code(what, raw, read));
        specific.transpose()
    }
    let resource_type = wire.resource_type_filter;
    let pattern = wire.pattern_type_filter;
    Ok(AclFilter {
        resource_type: or_any("resource type", resource_type, ResourceType::from_code)?,
        pattern: code("pattern type", pattern, PatternFilter::from_code)?,
        name: wire.resource_name_filter.as_deref().map(str::to_owned),
        principal: wire.principal_filter.as_deref().map(str::to_owned),
        host: wire.host_filter.as_deref().map(str::to_owned),
        operation: or_any("operation", wire.operation, AclOperation::from_code)?,
        permission: or_any("permission", wire.permission_type, Permission::from_code)?,
    })
}

/// Repeats a request-level error for each of the request's items. Only the first few copies have the message, so that
/// the response is not much larger than the request.
pub(super) fn repeated(error: &ApiError, count: usize) -> impl Iterator<Item = ApiError> {
    const MESSAGES_MAX: usize = 100;
    (0..count).map(|index| {
        if index < MESSAGES_MAX {
            error.clone()
        } else {
            ApiError::bare(error.code)
        }
    })
}
