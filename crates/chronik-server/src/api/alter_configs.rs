//! AlterConfigs: v0-v2. Replaces all configurations of a topic, broker, group or client metrics subscription.
//! Configurations that the request omits are removed.
//!
//! Behaviour: see `config_changes`. Log levels cannot be replaced, only changed one by one.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{AlterConfigOp, ApiError, ConfigAlteration};
use chronik_protocol::generated::alter_configs_request::{
    AlterConfigsRequest, AlterConfigsResource,
};
use chronik_protocol::generated::alter_configs_response::{
    AlterConfigsResourceResponse, AlterConfigsResponse,
};

use super::config_changes::{Change, ResourceKey, apply_changes, duplicate_error, duplicates};
use super::config_resource::{Resource, authorize, invalid, resource};
use super::{Access, Context, Handled, Handler, message};

pub(super) struct AlterConfigs;

impl Handler for AlterConfigs {
    type Request = AlterConfigsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const ACCESS: Access<AlterConfigsRequest> = Access::topics(AclOperation::AlterConfigs);

    async fn handle(
        context: Context,
        request: AlterConfigsRequest,
    ) -> Handled<AlterConfigsResponse> {
        let key_of = |resource: &AlterConfigsResource| -> ResourceKey {
            (resource.resource_type, resource.resource_name.clone())
        };
        let duplicates = duplicates(request.resources.iter().map(key_of));
        let changes = request.resources.iter().map(|resource| {
            if duplicates.contains(&key_of(resource)) {
                Err(duplicate_error())
            } else {
                change(&context, resource)
            }
        });
        let changes = changes.collect();
        let outcomes = apply_changes(&context, changes, request.validate_only).await;
        let responses = request.resources.into_iter().zip(outcomes);
        AlterConfigsResponse {
            responses: responses
                .map(|(resource, outcome)| respond(resource, outcome))
                .collect(),
            ..AlterConfigsResponse::default()
        }
        .into()
    }
}

fn change(context: &Context, requested: &AlterConfigsResource) -> Result<Change, ApiError> {
    let kind = requested.resource_type;
    let name = &requested.resource_name;
    authorize(context, AclOperation::AlterConfigs, kind, name)?;
    let own = context.node.config.node_id;
    match resource(kind, name, own)? {
        Resource::Stored(resource) => {
            let set = requested.configs.iter().map(|config| {
                let value = config.value.as_ref().map(ToString::to_string);
                (config.name.to_string(), AlterConfigOp::Set(value))
            });
            Ok(Change::Stored(ConfigAlteration {
                resource,
                ops: set.collect(),
                replace: true,
            }))
        }
        Resource::Loggers => Err(invalid(format!(
            "Unknown resource type {}",
            requested.resource_type
        ))),
    }
}

fn respond(
    requested: AlterConfigsResource,
    outcome: Result<(), ApiError>,
) -> AlterConfigsResourceResponse {
    let mut response = AlterConfigsResourceResponse {
        resource_type: requested.resource_type,
        resource_name: requested.resource_name,
        error_message: None,
        ..AlterConfigsResourceResponse::default()
    };
    if let Err(error) = outcome {
        response.error_code = error.code.code();
        response.error_message = message(error.message);
    }
    response
}
