//! Lists and changes the settings of a topic, a node or the cluster, and previews which records a change would delete.

mod described;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::health::ShorterWindow;
use chronik_client::{ConfigChange, ConfigSource, ConfigTarget, IfMissing};
use chronik_config::{UpdateMode, broker_config, name};
use chronik_controller::acl::{AclOperation, Resource};
use chronik_deletions::{Preview, affects_topics, topics_at_risk};
use chronik_records::time::rfc3339;
use chronik_settings::{Scope, plain_value, without_effect};
use chronik_types::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::described::{Described, describe};
use super::{Call, Items, Outcome, backup, respond};
use crate::cluster::Topics;
use crate::error::ApiError;

/// New values by name; `None` resets a setting.
pub(super) type Changes = BTreeMap<String, Option<String>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Alteration {
    configs: Changes,
}

#[derive(Serialize)]
struct Setting {
    name: String,
    value: Option<String>,
    source: &'static str,
    read_only: bool,
    sensitive: bool,
    description: Option<String>,
    default: Option<String>,
    /// The value that applies if the setting is reset.
    inherited: Option<String>,
    no_effect: Option<String>,
}

pub(super) fn config_changes(changes: &Changes) -> Vec<ConfigChange> {
    let change = |(name, value): (&String, &Option<String>)| match value {
        Some(value) => ConfigChange::Set(name.clone(), plain_value(name, value)),
        None => ConfigChange::Delete(name.clone()),
    };
    changes.iter().map(change).collect()
}

/// The node named in the query, or the cluster if the query names none.
fn node_target(call: &Call) -> Result<ConfigTarget, ApiError> {
    let node = call.number("node")?.map(NodeId::new);
    Ok(node.map_or(ConfigTarget::Cluster, ConfigTarget::Broker))
}

pub(super) async fn of_topic(call: &Call) -> Outcome {
    list(call, &ConfigTarget::Topic(call.topic.clone())).await
}

pub(super) async fn of_nodes(call: &Call) -> Outcome {
    list(call, &node_target(call)?).await
}

/// Lists the settings of `target`. Values set on the target itself come first, and defaults last.
async fn list(call: &Call, target: &ConfigTarget) -> Outcome {
    let (scope, own) = match target {
        ConfigTarget::Topic(_) | ConfigTarget::Group(_) | ConfigTarget::ClientMetrics(_) => {
            (Scope::Topic, ConfigSource::Topic)
        }
        ConfigTarget::Broker(_) => (Scope::Broker, ConfigSource::Broker),
        ConfigTarget::Cluster => (Scope::Broker, ConfigSource::Cluster),
    };
    let mut settings = describe(call, target).await?;
    if *target == ConfigTarget::Cluster {
        settings.retain(|setting| {
            let mode = broker_config(&setting.name).map(|row| row.mode);
            setting.source == own || mode == Some(UpdateMode::ClusterWide)
        });
    }
    settings.sort_by_cached_key(|Described { name, source, .. }| {
        let is_default = *source == ConfigSource::Default;
        (*source != own, is_default, name.clone())
    });
    let items = settings.into_iter().map(|setting| Setting {
        no_effect: without_effect(scope, &setting.name),
        name: setting.name,
        value: setting.value,
        source: setting.source.name(),
        read_only: setting.is_read_only,
        sensitive: setting.is_sensitive,
        description: setting.description,
        default: setting.default,
        inherited: setting.inherited,
    });
    let items = items.collect();
    respond(Items { items })
}

pub(super) async fn alter_for_nodes(call: &Call) -> Outcome {
    let changes = config_changes(&call.body::<Alteration>()?.configs);
    alter(call, &node_target(call)?, &changes).await
}

/// Applies the changes. Records that the changes may delete are uploaded to the backup first.
pub(super) async fn alter(call: &Call, target: &ConfigTarget, changes: &[ConfigChange]) -> Outcome {
    let client = &call.cluster.client;
    check_min_isr(call, changes)?;
    let mut upload = None;
    if affects_topics(target, changes) {
        client.validate_configs(target, changes).await?;
        let names = topics_at_risk(
            client,
            &affected_topics(call, target).await?,
            target,
            changes,
        )
        .await?;
        if !names.is_empty() {
            upload = backup::upload(call, &names).await;
        }
    }
    client.alter_configs(target, changes).await?;
    Ok(json!({ "backup_warning": upload.and_then(Result::err) }))
}

pub(super) async fn preview_for_topic(call: &Call) -> Outcome {
    call.cluster
        .client
        .topic(&call.topic, IfMissing::Fail)
        .await?;
    preview(call, &ConfigTarget::Topic(call.topic.clone())).await
}

pub(super) async fn preview_for_nodes(call: &Call) -> Outcome {
    preview(call, &node_target(call)?).await
}

async fn preview(call: &Call, target: &ConfigTarget) -> Outcome {
    let client = &call.cluster.client;
    let changes = config_changes(&call.body::<Alteration>()?.configs);
    check_min_isr(call, &changes)?;
    client.validate_configs(target, &changes).await?;
    let mut preview = Preview::default();
    if affects_topics(target, &changes) {
        preview = Preview::of_settings(
            client,
            &affected_topics(call, target).await?,
            target,
            &changes,
        )
        .await?;
        if !matches!(target, ConfigTarget::Topic(_))
            && !call.user.may_on_all_topics(AclOperation::DescribeConfigs)
        {
            let text = "the change also applies to topics whose settings you may not see; their records are not \
                        counted";
            preview.warnings.push(text.to_owned());
        }
    }
    if let Some(millis) = new_window(call, target, &changes).await? {
        preview
            .warnings
            .extend(window_warning(call, &millis).await?);
    }
    respond(preview)
}

/// Refuses a `min.insync.replicas` above the number of nodes. Kafka's API accepts it, and then requires every replica.
fn check_min_isr(call: &Call, changes: &[ConfigChange]) -> Result<(), ApiError> {
    let nodes = call.cluster.nodes().len();
    let too_high = changes.iter().find_map(|change| match change {
        ConfigChange::Set(name, value) if name == name::MIN_INSYNC_REPLICAS => {
            value.trim().parse().ok().filter(|min: &usize| *min > nodes)
        }
        _ => None,
    });
    too_high.map_or(Ok(()), |min| {
        Err(ApiError::invalid(format!(
            "min.insync.replicas={min} is more than the {} that the cluster runs",
            chronik_types::words::counted(nodes, "node")
        )))
    })
}

/// The topics that the settings of `target` apply to, limited to topics whose settings the user may see.
async fn affected_topics(call: &Call, target: &ConfigTarget) -> Result<Topics, ApiError> {
    if let ConfigTarget::Topic(name) = target {
        return Ok(call.cluster.topics(&[name.clone()].into()).await?);
    }
    let mut topics = call.cluster.client.all_topics().await?;
    topics.retain(|name, _| {
        call.user
            .may(AclOperation::DescribeConfigs, Resource::topic(name))
    });
    Ok(topics)
}

/// Returns the new value, in milliseconds, of the setting that controls how far back the backup can restore. Returns
/// `None` if the changes do not affect it.
async fn new_window(
    call: &Call,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Result<Option<String>, ApiError> {
    match changes
        .iter()
        .find(|change| change.name() == ShorterWindow::SETTING)
    {
        Some(ConfigChange::Delete(_)) => {
            let mut settings = describe(call, target).await?.into_iter();
            let window = settings.find(|setting| setting.name == ShorterWindow::SETTING);
            Ok(window.and_then(|setting| setting.inherited))
        }
        Some(ConfigChange::Set(_, value)) => Ok(Some(value.clone())),
        None => Ok(None),
    }
}

async fn window_warning(call: &Call, millis: &str) -> Result<Option<String>, ApiError> {
    // A value of -1 means unlimited retention and needs no warning. It returns here, because it does not parse as an
    // unsigned number.
    let Ok(requested) = millis.trim().parse().map(Duration::from_millis) else {
        return Ok(None);
    };
    let operations = call.cluster.client.describe_operations(false).await?;
    let Some(window) = ShorterWindow::of(&operations, requested) else {
        return Ok(None);
    };
    let start = window.start_ms(call.clock.wall().as_millis());
    let lost = backup::restorable_topics(call).await.ok().map(|topics| {
        let lost = topics
            .into_iter()
            .filter(|topic| topic.is_expired(Timestamp::from_millis(start)));
        lost.map(|topic| topic.name).collect()
    });
    Ok(Some(window.warning(&rfc3339(start), lost)))
}
