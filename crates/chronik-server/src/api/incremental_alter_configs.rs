//! IncrementalAlterConfigs: v0-v1. Changes the configurations of topics, brokers, groups and client metrics. It also
//! changes this node's log levels (KIP-339, KIP-412).
//!
//! Behaviour: see `config_changes`. As in Kafka, a request cannot change the configurations of another broker. It can
//! change those of the receiving broker, or the defaults for all brokers.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{AlterConfigOp, ApiError, ConfigAlteration};
use chronik_protocol::generated::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use chronik_protocol::generated::incremental_alter_configs_response::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};

use super::config_changes::{Change, ResourceKey, apply_changes, duplicate_error, duplicates};
use super::config_resource::{Resource, authorize, invalid, resource};
use super::{Access, Context, Handled, Handler, message};
use crate::telemetry::log_levels::validate_levels;

pub(super) struct IncrementalAlterConfigs;

impl Handler for IncrementalAlterConfigs {
    type Request = IncrementalAlterConfigsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<IncrementalAlterConfigsRequest> =
        Access::topics(AclOperation::AlterConfigs);

    async fn handle(
        context: Context,
        request: IncrementalAlterConfigsRequest,
    ) -> Handled<IncrementalAlterConfigsResponse> {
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
        IncrementalAlterConfigsResponse {
            responses: responses
                .map(|(resource, outcome)| respond(resource, outcome))
                .collect(),
            ..IncrementalAlterConfigsResponse::default()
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
        Resource::Stored(resource) => Ok(Change::Stored(ConfigAlteration {
            resource,
            ops: requested.configs.iter().map(op).collect::<Result<_, _>>()?,
            replace: false,
        })),
        Resource::Loggers => {
            let mut seen = BTreeSet::new();
            if !requested
                .configs
                .iter()
                .all(|config| seen.insert(&config.name))
            {
                return Err(invalid("Error due to duplicate config keys"));
            }
            let wanted = requested
                .configs
                .iter()
                .map(level)
                .collect::<Result<_, _>>()?;
            let changes = validate_levels(&*context.node.log_levels, wanted)?;
            Ok(Change::Loggers(changes))
        }
    }
}

fn op(config: &AlterableConfig) -> Result<(String, AlterConfigOp), ApiError> {
    let value = config.value.as_ref().map(ToString::to_string);
    let op = match config.config_operation {
        0 => AlterConfigOp::Set(value),
        1 => AlterConfigOp::Delete,
        2 => AlterConfigOp::Append(value),
        3 => AlterConfigOp::Subtract(value),
        other => return Err(invalid(format!("Unknown operation type {other}"))),
    };
    Ok((config.name.to_string(), op))
}

/// Returns a logger's name and its requested level; `None` resets the level to its default.
fn level(config: &AlterableConfig) -> Result<(String, Option<String>), ApiError> {
    let (name, op) = op(config)?;
    match op {
        AlterConfigOp::Set(Some(level)) => Ok((name, Some(level))),
        AlterConfigOp::Delete => Ok((name, None)),
        AlterConfigOp::Set(None) => Err(invalid(format!("Null value not supported for : {name}"))),
        AlterConfigOp::Append(_) => Err(not_for_loggers("APPEND")),
        AlterConfigOp::Subtract(_) => Err(not_for_loggers("SUBTRACT")),
    }
}

fn not_for_loggers(op: &str) -> ApiError {
    invalid(format!(
        "{op} operation is not allowed for the BROKER_LOGGER resource"
    ))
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
