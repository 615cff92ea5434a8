//! The code that AlterConfigs and IncrementalAlterConfigs share. Each resource is validated separately and gets its own
//! result, in the request's order. Every occurrence of a duplicate resource is refused.
//!
//! Changes to configurations that are stored in the metadata log are submitted to the controller. Changes to log levels
//! apply only to this process.

use std::collections::{BTreeMap, BTreeSet};

use chronik_config::stored_value;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::{
    AlterConfigOp, ApiError, ConfigAlteration, ConfigResource, IncrementalAlterConfigs,
    MetadataImage, applied_files, registry_topic, schema_validation, table, tiering,
};
use chronik_protocol::Str;
use chronik_settings::{INTERNAL_LISTENER, Setting, advertised, check_dynamic_restriction};
use chronik_types::{CollectBTree, ErrorCode};

use super::Context;
use super::config_resource::invalid;
use crate::telemetry::log_levels::{LevelChange, LogLevel};

/// How long to wait for the controller. These requests have no timeout field, so this is the default request timeout of
/// Kafka's clients.
const TIMEOUT_MS: i32 = 30_000;

/// A requested change to one resource. The change has passed all the checks that this node can make without the
/// controller.
pub(super) enum Change {
    Stored(ConfigAlteration),
    Loggers(Vec<LevelChange>),
}

/// The type and name of a resource as the request gave them.
pub(super) type ResourceKey = (i8, Str);

/// Returns the resources that a request names more than once.
pub(super) fn duplicates(places: impl Iterator<Item = ResourceKey>) -> BTreeSet<ResourceKey> {
    let mut seen = BTreeSet::new();
    places
        .filter(|place| !seen.insert(place.clone()))
        .collect_btree()
}

pub(super) fn duplicate_error() -> ApiError {
    invalid("Each resource must appear at most once.")
}

/// Applies the valid changes, and returns the outcome of each change in order.
pub(super) async fn apply_changes(
    context: &Context,
    mut changes: Vec<Result<Change, ApiError>>,
    validate_only: bool,
) -> Vec<Result<(), ApiError>> {
    for change in &mut changes {
        if let Ok(Change::Stored(alteration)) = change {
            for (name, op) in &mut alteration.ops {
                if let AlterConfigOp::Set(Some(value)) = op {
                    *value = stored_value(name, value);
                }
            }
        }
        if let Ok(Change::Stored(alteration)) = change
            && let Err(error) = check_advertised(context, alteration).await
        {
            *change = Err(error);
        }
        if let Ok(Change::Stored(alteration)) = change
            && hands_over_schemas(alteration)
            && let Err(error) = Box::pin(context.node.registry.check_handover()).await
        {
            *change = Err(error);
        }
        if let Ok(Change::Stored(alteration)) = change
            && turns_on_validation(alteration)
            && let Err(error) = Box::pin(context.node.registry.check_can_validate()).await
        {
            *change = Err(error);
        }
        if let Ok(Change::Stored(alteration)) = change
            && let Err(error) = Box::pin(check_payload_subjects(context, alteration)).await
        {
            *change = Err(error);
        }
        if let Ok(Change::Stored(alteration)) = change
            && let Err(error) = check_table(context, alteration)
        {
            *change = Err(error);
        }
        if let Ok(Change::Stored(alteration)) = change
            && let Err(error) = check_restrictions(&context.node.image(), alteration)
        {
            *change = Err(error);
        }
    }
    let stored = changes.iter().filter_map(|change| match change {
        Ok(Change::Stored(alteration)) => Some(alteration.clone()),
        Ok(Change::Loggers(_)) | Err(_) => None,
    });
    let stored: Vec<_> = stored.collect();
    if !validate_only {
        let image = context.node.image();
        let untiered = stored
            .iter()
            .filter_map(|alteration| untiered_topic(context, &image, alteration));
        let deletions = untiered.map(|topic| (topic, None)).collect();
        Box::pin(context.node.tables.catch_up(deletions, 0)).await;
    }
    let decided = decide(context, stored, validate_only).await;
    let outcome = |change| match change {
        Err(error) => Err(error),
        Ok(Change::Stored(alteration)) => decided
            .get(&alteration.resource)
            .cloned()
            .unwrap_or_else(|| Err(ApiError::bare(ErrorCode::UnknownServerError))),
        Ok(Change::Loggers(levels)) => {
            if !validate_only {
                // Audit first, because the change may silence the audit log.
                for (logger, level) in &levels {
                    let level = level.map_or("its default", LogLevel::name);
                    context.audit_change(&format!("set logger {logger} to {level}"), Ok(()));
                }
                context.node.log_levels.change(&levels);
            }
            Ok(())
        }
    };
    changes.into_iter().map(outcome).collect()
}

/// If the change disables tiered storage for a topic, returns the topic's id. Disabling tiered storage deletes the
/// records that have been evicted from the local disk.
fn untiered_topic(
    context: &Context,
    image: &MetadataImage,
    alteration: &ConfigAlteration,
) -> Option<chronik_types::TopicId> {
    let ConfigResource::Topic(topic) = &alteration.resource else {
        return None;
    };
    image
        .config(&alteration.resource, tiering::ENABLED)
        .filter(|value| registry_topic::is_true(value))?;
    let is_turned_off = match alteration
        .ops
        .iter()
        .find(|(name, _)| name == tiering::ENABLED)
    {
        Some((_, AlterConfigOp::Set(Some(value)))) => !registry_topic::is_true(value),
        Some(_) => true,
        None => alteration.replace,
    };
    is_turned_off.then_some(context.deletable_topic(image, topic.as_str())?.id)
}

fn check_table(context: &Context, alteration: &ConfigAlteration) -> Result<(), ApiError> {
    let ConfigResource::Topic(topic) = &alteration.resource else {
        return Ok(());
    };
    let image = context.node.image();
    let mut changed = alteration.ops.iter().filter_map(|(name, op)| match op {
        AlterConfigOp::Set(Some(value))
            if image.config(&alteration.resource, name) != Some(value) =>
        {
            Some((name, value))
        }
        _ => None,
    });
    changed.try_for_each(|(name, value)| authorize_table(context, topic.as_str(), name, value))
}

/// Requires the Read permission on the topic if the setting starts or resumes a table. A table exposes the topic's
/// records to every user who can read the table's store.
pub(super) fn authorize_table(
    context: &Context,
    topic: &str,
    name: &str,
    value: &str,
) -> Result<(), ApiError> {
    if name != table::RESUME && !(name == table::MODE && table::is_on(value)) {
        return Ok(());
    }
    context
        .authorize(AclOperation::Read, Resource::topic(topic))
        .map_err(|code| ApiError::new(code, table::NEEDS_READ))
}

/// Whether the change makes the built-in schema registry the owner of the `_schemas` topic.
fn hands_over_schemas(alteration: &ConfigAlteration) -> bool {
    let sets_owned = |(name, op): &(String, AlterConfigOp)| {
        name == registry_topic::OWNED
            && matches!(op, AlterConfigOp::Set(Some(value)) if registry_topic::is_true(value))
    };
    matches!(&alteration.resource, ConfigResource::Topic(name) if name.as_str() == registry_topic::TOPIC)
        && alteration.ops.iter().any(sets_owned)
}

async fn check_payload_subjects(
    context: &Context,
    alteration: &ConfigAlteration,
) -> Result<(), ApiError> {
    let ConfigResource::Topic(topic) = &alteration.resource else {
        return Ok(());
    };
    let image = context.node.image();
    let stored = |name: &str| image.config(&alteration.resource, name);
    let config = |name: &str| match alteration.ops.iter().find(|(changed, _)| changed == name) {
        Some((_, AlterConfigOp::Set(value))) => value.as_deref(),
        Some(_) => None,
        None => stored(name).filter(|_| !alteration.replace),
    };
    // Skip the check unless a schema validation setting changes, so that a problem with the topic's schemas cannot
    // block unrelated configuration changes.
    if schema_validation::NAMES
        .iter()
        .all(|name| config(name) == stored(name))
    {
        return Ok(());
    }
    context
        .node
        .registry
        .check_payload_subjects(context.caller(), topic.as_str(), config)
        .await
}

fn turns_on_validation(alteration: &ConfigAlteration) -> bool {
    let turns_on = |(name, op): &(String, AlterConfigOp)| match op {
        AlterConfigOp::Set(Some(value)) => schema_validation::turns_on(name, value),
        _ => false,
    };
    matches!(alteration.resource, ConfigResource::Topic(_)) && alteration.ops.iter().any(turns_on)
}

/// Refuses a broker configuration that appears to restrict access but would have no effect on any node. Also refuses
/// the topic configuration `tiering::STORE`, which only the cluster itself may set.
fn check_restrictions(
    image: &MetadataImage,
    alteration: &ConfigAlteration,
) -> Result<(), ApiError> {
    if let ConfigResource::Topic(name) = &alteration.resource
        && applied_files::is_store(&alteration.resource)
    {
        return Err(ApiError::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("The topic '{name}' does not exist."),
        ));
    }
    if alteration
        .ops
        .iter()
        .any(|(name, _)| name == tiering::STORE)
    {
        return Err(tiering::store_refusal());
    }
    let (ConfigResource::Broker(_) | ConfigResource::ClusterDefault) = alteration.resource else {
        return Ok(());
    };
    let has_listener = |scope: &str| {
        let mut listeners = image.brokers().flat_map(|broker| broker.listeners.iter());
        listeners.any(|own| {
            own.name != INTERNAL_LISTENER && Setting::scope(&own.name) == Setting::scope(scope)
        })
    };
    for (name, op) in &alteration.ops {
        let (AlterConfigOp::Set(Some(value)) | AlterConfigOp::Append(Some(value))) = op else {
            continue;
        };
        let checked = match Setting::split_prefixed(name) {
            Some((scope, row))
                if row.name.starts_with("max.connection") && !has_listener(scope) =>
            {
                Err("no broker has this client listener".to_owned())
            }
            _ => check_dynamic_restriction(name, value),
        };
        checked.map_err(|why| invalid(format!("Cannot update {name} dynamically: {why}")))?;
    }
    Ok(())
}

/// Validates a change to this broker's `advertised.listeners`. The broker does this itself, because the controller
/// cannot parse the value.
async fn check_advertised(
    context: &Context,
    alteration: &ConfigAlteration,
) -> Result<(), ApiError> {
    let is_broker = matches!(alteration.resource, ConfigResource::Broker(_));
    let mut ops = alteration.ops.iter();
    let Some((name, op)) = ops.find(|(name, _)| is_broker && name == advertised::NAME) else {
        return Ok(());
    };
    advertised::check(op, &context.node.config.listeners).map_err(|why| {
        let text = format!("Invalid value for configuration {name}: {why}");
        ApiError::new(ErrorCode::InvalidConfig, text)
    })
}

async fn decide(
    context: &Context,
    resources: Vec<ConfigAlteration>,
    validate_only: bool,
) -> BTreeMap<ConfigResource, Result<(), ApiError>> {
    if resources.is_empty() {
        return BTreeMap::new();
    }
    let requested: Vec<ConfigResource> = resources
        .iter()
        .map(|alteration| alteration.resource.clone())
        .collect();
    let request = IncrementalAlterConfigs {
        author: context.author(),
        resources,
        validate_only,
    };
    match context.submit(request, TIMEOUT_MS).await {
        Ok(results) => results.into_iter().collect_btree(),
        Err(error) => requested
            .into_iter()
            .map(|resource| (resource, Err(error.clone())))
            .collect_btree(),
    }
}
