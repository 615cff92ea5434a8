//! Configurations of topics, brokers, groups and client metrics: set, delete, append, subtract,
//! replace.

use std::collections::{BTreeMap, BTreeSet};

use chronik_config::name::MIN_INSYNC_REPLICAS;
use chronik_config::{
    ConfigType, Setting, broker_config, client_metrics_config, group_config, list, topic_config,
};
use chronik_types::ChronikVersion;
use chronik_types::{CollectBTree, ErrorCode, TopicName};

use super::ControllerSettings;
use super::elections::update_partitions_for_configs;
use crate::applied_files::{self, AppliedFiles};
use crate::broker_config::validate_broker;
use crate::error::{ApiError, ItemResult};
use crate::group_config::{validate_client_metrics, validate_group};
use crate::image::MetadataImage;
use crate::random::Random;
use crate::record::{ConfigResource, MAX_RECORDS_PER_USER_REQUEST, MetadataRecord};
use crate::request::{AlterConfigOp, ConfigAlteration, IncrementalAlterConfigs};
use crate::topic_config::validate_topic;
use crate::{record_losses, registry_topic};

/// The longest name or value of a configuration, in bytes: what Kafka's own records can hold.
const TEXT_BYTES_MAX: usize = 32_767;
/// The limit on the name of a group or a client metrics subscription, in bytes. It is checked only when the resource
/// gets its first configuration.
const RESOURCE_NAME_BYTES_MAX: usize = 255;
/// The limits on the number and the total size of one resource's configurations.
const CONFIGS_MAX: usize = 1_000;
const CONFIGS_BYTES_MAX: usize = 1 << 20;
/// The limit on the number of groups and client metrics subscriptions that have configurations. It is needed because,
/// unlike topics and brokers, they can be configured without existing.
pub(super) const NAMED_RESOURCES_MAX: usize = 100_000;

pub(super) fn alter(
    settings: &ControllerSettings,
    image: &MetadataImage,
    request: &IncrementalAlterConfigs,
    random: &mut dyn Random,
    records: &mut Vec<MetadataRecord>,
) -> Vec<(ConfigResource, ItemResult<()>)> {
    let mut counts: BTreeMap<&ConfigResource, usize> = BTreeMap::new();
    for alteration in &request.resources {
        *counts.entry(&alteration.resource).or_default() += 1;
    }
    let mut responded = BTreeSet::new();
    let mut results = Vec::with_capacity(request.resources.len());
    for alteration in &request.resources {
        let resource = &alteration.resource;
        if !responded.insert(resource) {
            continue;
        }
        let result = if counts[resource] > 1 {
            Err(ApiError::new(
                ErrorCode::InvalidRequest,
                "Each resource must appear at most once.",
            ))
        } else {
            alter_one(settings, image, alteration).and_then(|made| {
                if records.len() + made.len() > MAX_RECORDS_PER_USER_REQUEST {
                    return Err(ApiError::new(
                        ErrorCode::PolicyViolation,
                        "Excessively large number of configurations per request.",
                    ));
                }
                let former = request.author.as_ref().and_then(|author| {
                    super::trash::former_retention(image, (random.uuid(), author), resource, &made)
                });
                records.extend(made.into_iter().chain(former));
                Ok(())
            })
        };
        results.push((resource.clone(), result));
    }
    if request.validate_only {
        records.clear();
    }
    update_partitions_for_configs(image, records);
    results
}

fn alter_one(
    settings: &ControllerSettings,
    image: &MetadataImage,
    alteration: &ConfigAlteration,
) -> ItemResult<Vec<MetadataRecord>> {
    let resource = &alteration.resource;
    check_ops(&alteration.ops)?;
    if let Some(records) = record_losses::decide(image, alteration) {
        return records;
    }
    let record =
        stored_as_given(alteration).or_else(|| crate::disconnects::decide(image, alteration));
    if let Some(record) = record {
        return Ok(vec![record]);
    }
    if let Some(records) = crate::protections::decide(image, alteration) {
        return Ok(records);
    }
    if applied_files::is_recording(alteration) {
        return AppliedFiles(image).records(alteration);
    }
    check_resource(image, resource)?;
    let mut before = image.configs(resource).cloned().unwrap_or_default();
    // No client sees these marks, so no change of the configurations removes them.
    before.remove(crate::growth::MARK);
    before.remove(crate::deleted_topics::MARK);
    before.remove(crate::image::RESTORED);
    let mut after = if alteration.replace {
        BTreeMap::new()
    } else {
        before.clone()
    };
    for (name, op) in &alteration.ops {
        apply_op(resource, name, op, &mut after)?;
    }
    if let ConfigResource::Topic(name) = resource {
        // Reject an AlterConfigs request that omits the schema registry's ownership flag. AlterConfigs removes every
        // configuration that it does not name, so it could end the registry's ownership of the topic by accident.
        let is_dropped = alteration.replace && !after.contains_key(registry_topic::OWNED);
        if is_dropped && registry_topic::is_owned(&before) {
            return Err(registry_topic::refusal(
                "its configuration cannot be replaced",
            ));
        }
        crate::topic_import::check_change(&before, &mut after, alteration.replace)?;
        let topic = image.topic(name.as_str());
        let partitions = topic.map_or(0, crate::image::TopicImage::partition_count);
        registry_topic::complete(image, name.as_str(), partitions, &mut after)?;
        crate::schema_validation::check(&after)?;
        check_levels(image, &after)?;
    }
    check_sizes(&after)?;
    check_min_isr_is_kept(resource, &before, &after)?;
    validate(settings, image, resource, &after)?;
    if let ConfigResource::Topic(name) = resource {
        super::tiering::complete(settings, image, name, &before, &mut after)?;
        crate::table::check(settings.has_table_store, name, [&before, &after])?;
    }
    let mut records = differences(resource, &before, &after);
    if let ConfigResource::Topic(_) = resource {
        records.extend(registry_topic::first_ownership(image, &after));
    }
    Ok(records)
}

/// Checks that the resource exists, or that it may get its first configuration.
fn check_resource(image: &MetadataImage, resource: &ConfigResource) -> ItemResult<()> {
    match resource {
        ConfigResource::Topic(name) => check_topic(image, name),
        ConfigResource::Broker(node) if image.broker(*node).is_none() => Err(ApiError::new(
            ErrorCode::BrokerIdNotRegistered,
            format!("Broker {node} is not registered."),
        )),
        ConfigResource::Group(name) | ConfigResource::ClientMetrics(name) => {
            let is_new = image.configs(resource).is_none();
            if is_new && name.len() > RESOURCE_NAME_BYTES_MAX {
                return Err(too_much("The resource name is too long."));
            }
            if is_new && image.configs.len() >= NAMED_RESOURCES_MAX {
                return Err(too_much("Too many resources have configurations."));
            }
            Ok(())
        }
        ConfigResource::Broker(_) | ConfigResource::ClusterDefault => Ok(()),
    }
}

fn too_much(why: &str) -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, why)
}

/// Limits the number and size of a resource's configurations, so that a client cannot fill the metadata log.
pub(super) fn check_sizes(configs: &BTreeMap<String, String>) -> ItemResult<()> {
    let texts = configs.iter().flat_map(|(name, value)| [name, value]);
    let is_long = texts.clone().any(|text| text.len() > TEXT_BYTES_MAX);
    let bytes: usize = texts.map(String::len).sum();
    // `min.insync.replicas` is exempt from the count, because leaders and the controller depend on it and it must
    // always be possible to set.
    let count = configs
        .keys()
        .filter(|name| *name != MIN_INSYNC_REPLICAS)
        .count();
    if is_long || count > CONFIGS_MAX || bytes > CONFIGS_BYTES_MAX {
        return Err(too_much(
            "The resource has too many configurations, or they are too long.",
        ));
    }
    Ok(())
}

/// Rejects the removal of the cluster-wide `min.insync.replicas`. Once set, it can only be changed.
fn check_min_isr_is_kept(
    resource: &ConfigResource,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> ItemResult<()> {
    let is_gone =
        before.contains_key(MIN_INSYNC_REPLICAS) && !after.contains_key(MIN_INSYNC_REPLICAS);
    if *resource == ConfigResource::ClusterDefault && is_gone {
        return Err(ApiError::new(
            ErrorCode::InvalidConfig,
            "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.",
        ));
    }
    Ok(())
}

fn validate(
    settings: &ControllerSettings,
    image: &MetadataImage,
    resource: &ConfigResource,
    after: &BTreeMap<String, String>,
) -> ItemResult<()> {
    let all = after.iter().map(|(n, v)| (n.as_str(), v.as_str()));
    let cluster = |name: &str| {
        let set = image.config(&ConfigResource::ClusterDefault, name);
        let of_node = || settings.group_limits.get(name).map(u64::to_string);
        set.map(str::to_owned).or_else(of_node)
    };
    match resource {
        ConfigResource::Topic(_) => validate_topic(all),
        ConfigResource::Broker(_) if after.contains_key(MIN_INSYNC_REPLICAS) => Err(ApiError::new(
            ErrorCode::InvalidConfig,
            "Broker-level min.insync.replicas cannot be altered while ELR is enabled.",
        )),
        ConfigResource::Broker(_) => validate_broker(all, true),
        ConfigResource::ClusterDefault => validate_broker(all, false),
        ConfigResource::Group(_) => validate_group(all, &cluster),
        ConfigResource::ClientMetrics(_) => validate_client_metrics(all),
    }
}

/// Returns the record for a node's shared settings or a migration's copied ACLs, or `None` for any other change.
fn stored_as_given(alteration: &ConfigAlteration) -> Option<MetadataRecord> {
    let [(name, AlterConfigOp::Set(value))] = &alteration.ops[..] else {
        return None;
    };
    let resource = crate::registry_topic::metadata_log();
    let prefixes = [crate::node_settings::PREFIX, crate::copied_acls::PREFIX];
    let is_known = prefixes.iter().any(|prefix| name.starts_with(prefix));
    (alteration.resource == resource && is_known).then(|| MetadataRecord::ConfigChanged {
        resource,
        name: name.clone(),
        value: value.clone(),
    })
}

/// Rejects duplicate keys and null values, which are invalid for any resource.
fn check_ops(ops: &[(String, AlterConfigOp)]) -> ItemResult<()> {
    let mut touched = BTreeSet::new();
    if !ops.iter().all(|(name, _)| touched.insert(name)) {
        return Err(ApiError::new(
            ErrorCode::InvalidRequest,
            "Error due to duplicate config keys",
        ));
    }
    let nulls: Vec<&str> = ops
        .iter()
        .filter(|(_, op)| op.is_without_value())
        .map(|(name, _)| name.as_str())
        .collect();
    if nulls.is_empty() {
        Ok(())
    } else {
        Err(null_values(&nulls))
    }
}

fn null_values(names: &[&str]) -> ApiError {
    ApiError::new(
        ErrorCode::InvalidRequest,
        format!("Null value not supported for : {}", names.join(", ")),
    )
}

fn check_topic(image: &MetadataImage, name: &TopicName) -> ItemResult<()> {
    if image.live_topic(name.as_str()).is_some() {
        Ok(())
    } else {
        Err(ApiError::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("The topic '{name}' does not exist."),
        ))
    }
}

/// Looks up a configuration in the resource's table.
fn row(resource: &ConfigResource, name: &str) -> Option<&'static Setting> {
    match resource {
        ConfigResource::Topic(_) => topic_config(name),
        ConfigResource::Broker(_) | ConfigResource::ClusterDefault => broker_config(name),
        ConfigResource::Group(_) => group_config(name),
        ConfigResource::ClientMetrics(_) => client_metrics_config(name),
    }
}

fn apply_op(
    resource: &ConfigResource,
    name: &str,
    op: &AlterConfigOp,
    configs: &mut BTreeMap<String, String>,
) -> ItemResult<()> {
    let (verb, value) = match op {
        AlterConfigOp::Delete => {
            configs.remove(name);
            return Ok(());
        }
        AlterConfigOp::Set(value) => ("SET", value),
        AlterConfigOp::Append(value) => ("APPEND", value),
        AlterConfigOp::Subtract(value) => ("SUBTRACT", value),
    };
    let value = value.as_deref().ok_or_else(|| null_values(&[name]))?;
    if matches!(op, AlterConfigOp::Set(_)) {
        configs.insert(name.to_owned(), value.to_owned());
        return Ok(());
    }
    let config = row(resource, name);
    if config.map(|row| row.config_type) != Some(ConfigType::List) {
        return Err(ApiError::new(
            ErrorCode::InvalidConfig,
            not_a_list(resource, verb, name, config.is_some()),
        ));
    }
    let default = config.map_or("", |row| row.default);
    let present = configs.get(name).map_or(default, String::as_str);
    let mut items: Vec<_> = list(present).collect();
    // An empty value counts as one empty item, which the validation of most lists then rejects.
    let empty = value.trim().is_empty().then_some("");
    for item in list(value).chain(empty) {
        match op {
            AlterConfigOp::Append(_) if !items.contains(&item) => items.push(item),
            AlterConfigOp::Subtract(_) => items.retain(|present| *present != item),
            _ => {}
        }
    }
    let joined = items.join(",");
    configs.insert(name.to_owned(), joined);
    Ok(())
}

/// The message for APPEND or SUBTRACT on a configuration that is not a list. It differs for brokers, because Kafka's
/// broker validates its own configurations before the controller does.
fn not_a_list(resource: &ConfigResource, verb: &str, name: &str, is_known: bool) -> String {
    let is_broker = matches!(
        resource,
        ConfigResource::Broker(_) | ConfigResource::ClusterDefault
    );
    match (is_broker, is_known) {
        (true, true) => format!(
            "Config value {} is not allowed for config key: {name}",
            verb.to_lowercase()
        ),
        (true, false) => format!("Unknown config name: {name}"),
        (false, _) => format!("Can't {verb} to key {name} because its type is not LIST."),
    }
}

fn differences(
    resource: &ConfigResource,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Vec<MetadataRecord> {
    let names: BTreeSet<_> = before.keys().chain(after.keys()).collect_btree();
    names
        .into_iter()
        .filter(|name| before.get(*name) != after.get(*name))
        .map(|name| MetadataRecord::ConfigChanged {
            resource: resource.clone(),
            name: name.clone(),
            value: after.get(name).cloned(),
        })
        .collect()
}

/// Checks that the cluster has the feature levels that these configurations need. Without this check, an older
/// controller that does not know a stored configuration would reject every later change of the topic.
pub(super) fn check_levels(
    image: &MetadataImage,
    configs: &BTreeMap<String, String>,
) -> ItemResult<()> {
    let mut used = configs.keys().filter_map(|name| topic_config(name));
    let is_early =
        |row: &&Setting| row.level > ChronikVersion::Baseline && !image.has_level(row.level);
    let Some(Setting { name, level, .. }) = used.find(is_early) else {
        return Ok(());
    };
    let text = format!(
        "{name} needs level {} of chronik.version. Upgrade all nodes, then run `chronik cluster upgrade`.",
        *level as i16
    );
    Err(ApiError::new(ErrorCode::UnsupportedVersion, text))
}
