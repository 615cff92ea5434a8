//! CreateAcls: v1-v3. Adds ACLs. Adding an ACL that already exists succeeds and changes nothing.
//!
//! Behaviour: an unknown enum code fails the whole request, as in Kafka. Any other error fails only the affected ACL.
//! The response is sent once this node enforces the new ACLs.

use std::ops::RangeInclusive;

use chronik_controller::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use chronik_controller::{ApiError, ItemResult};
use chronik_protocol::generated::create_acls_request::{AclCreation, CreateAclsRequest};
use chronik_protocol::generated::create_acls_response::{AclCreationResult, CreateAclsResponse};

use super::super::{Access, Context, Handled, Handler, message};
use super::acl_requests::{code, repeated, submit};

pub(in crate::api) struct CreateAcls;

impl Handler for CreateAcls {
    type Request = CreateAclsRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=3;
    const ACCESS: Access<CreateAclsRequest> =
        Access::cluster(AclOperation::Alter, |_, request, error| {
            failed(request, &error)
        });

    async fn handle(context: Context, request: CreateAclsRequest) -> Handled<CreateAclsResponse> {
        match create(&context, &request).await {
            Ok(results) => respond(results.into_iter()),
            Err(error) => failed(&request, &error),
        }
        .into()
    }
}

async fn create(context: &Context, request: &CreateAclsRequest) -> ItemResult<Vec<ItemResult<()>>> {
    let acls = request.creations.iter().map(read);
    let acls = acls.collect::<Result<Vec<_>, _>>()?;
    super::lock_out::check(context, &acls, &[])?;
    submit(context, chronik_controller::CreateAcls(acls)).await?
}

fn read(wire: &AclCreation) -> Result<Acl, ApiError> {
    let pattern_type = wire.resource_pattern_type;
    Ok(Acl {
        resource_type: code("resource type", wire.resource_type, ResourceType::from_code)?,
        pattern_type: code("pattern type", pattern_type, PatternType::from_code)?,
        name: wire.resource_name.to_string(),
        principal: wire.principal.to_string(),
        host: wire.host.to_string(),
        operation: code("operation", wire.operation, AclOperation::from_code)?,
        permission: code("permission", wire.permission_type, Permission::from_code)?,
    })
}

fn failed(request: &CreateAclsRequest, error: &ApiError) -> CreateAclsResponse {
    respond(repeated(error, request.creations.len()).map(Err))
}

fn respond(results: impl Iterator<Item = ItemResult<()>>) -> CreateAclsResponse {
    let results = results.map(|result| match result {
        Ok(()) => AclCreationResult::default(),
        Err(error) => AclCreationResult {
            error_code: error.code.code(),
            error_message: message(error.message),
        },
    });
    CreateAclsResponse {
        results: results.collect(),
        ..CreateAclsResponse::default()
    }
}
