//! ACLs: DescribeAcls, CreateAcls and DeleteAcls.
//!
//! Out of scope: filters. The caller lists all ACLs and selects the exact ones to delete, so that it can show them to
//! the user before deleting them.

use chronik_io::task::BoxFuture;
use chronik_protocol::{ApiKey, generated as m};
use chronik_types::AclBinding;
use m::create_acls_request::AclCreation;
use m::delete_acls_request::DeleteAclsFilter;

use super::Client;
use crate::ClientError;

/// The filter value that matches any resource type, pattern type, operation or permission.
const ANY: i8 = 1;

impl Client {
    /// All ACLs.
    pub fn acls(&self) -> BoxFuture<'_, Result<Vec<AclBinding>, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeAclsRequest {
                resource_type_filter: ANY,
                resource_name_filter: None,
                pattern_type_filter: ANY,
                principal_filter: None,
                host_filter: None,
                operation: ANY,
                permission_type: ANY,
            };
            self.try_any(&request, |response| {
                let message = response.error_message.as_deref();
                ClientError::check(ApiKey::DescribeAcls, "", response.error_code, message)?;
                let acls = response.resources.iter().flat_map(|resource| {
                    resource.acls.iter().map(|acl| AclBinding {
                        resource_type: resource.resource_type,
                        pattern_type: resource.pattern_type,
                        name: resource.resource_name.to_string(),
                        principal: acl.principal.to_string(),
                        host: acl.host.to_string(),
                        operation: acl.operation,
                        permission: acl.permission_type,
                    })
                });
                Ok(acls.collect())
            })
            .await
        })
    }

    /// Creates ACLs. An ACL that already exists is not an error. After a failure, some ACLs may have been created.
    pub fn create_acls<'a>(
        &'a self,
        acls: &'a [AclBinding],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let creations = acls.iter().map(|acl| AclCreation {
                resource_type: acl.resource_type,
                resource_name: (&acl.name).into(),
                resource_pattern_type: acl.pattern_type,
                principal: (&acl.principal).into(),
                host: (&acl.host).into(),
                operation: acl.operation,
                permission_type: acl.permission,
            });
            let request = m::CreateAclsRequest {
                creations: creations.collect(),
            };
            self.try_any(&request, |response| {
                response.results.iter().try_for_each(|result| {
                    let message = result.error_message.as_deref();
                    ClientError::check(ApiKey::CreateAcls, "", result.error_code, message)
                })
            })
            .await
        })
    }

    /// Deletes exactly these ACLs. An ACL that does not exist is not an error.
    pub fn delete_acls<'a>(
        &'a self,
        acls: &'a [AclBinding],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let api = ApiKey::DeleteAcls;
            let filters = acls.iter().map(|acl| DeleteAclsFilter {
                resource_type_filter: acl.resource_type,
                resource_name_filter: Some((&acl.name).into()),
                pattern_type_filter: acl.pattern_type,
                principal_filter: Some((&acl.principal).into()),
                host_filter: Some((&acl.host).into()),
                operation: acl.operation,
                permission_type: acl.permission,
            });
            let request = m::DeleteAclsRequest {
                filters: filters.collect(),
            };
            self.try_any(&request, |response| {
                for result in &response.filter_results {
                    ClientError::check(
                        api,
                        "",
                        result.error_code,
                        result.error_message.as_deref(),
                    )?;
                    for acl in &result.matching_acls {
                        ClientError::check(api, "", acl.error_code, acl.error_message.as_deref())?;
                    }
                }
                Ok(())
            })
            .await
        })
    }
}
