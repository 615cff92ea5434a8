//! The settings of a topic, a node and the cluster: their values, what a change would delete, and changes.

mod deletions;
mod described;
mod retention;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::health::ShorterWindow;
use chronik_client::{ConfigChange, ConfigSource, ConfigTarget, IfMissing};
use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::broker_config::{UpdateMode, broker_config};
use chronik_controller::topic_config::topic_config;
use chronik_records::time::rfc3339;
use chronik_settings::{Scope, plain_value, without_effect};
use chronik_types::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::deletions::{Deletion, RetentionChange};
use self::described::{Described, describe, describe_topics};
use self::retention::Retention;
use super::{Call, Items, Outcome, backup, respond};
use crate::cluster::{Topics, Unavailable};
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
    /// The value after a reset.
    inherited: Option<String>,
    no_effect: Option<String>,
}

#[derive(Serialize, Default)]
struct Preview {
    deletions: Vec<Deletion>,
    warnings: Vec<String>,
    unavailable: Unavailable,
}

pub(super) fn config_changes(changes: &Changes) -> Vec<ConfigChange> {
    let change = |(name, value): (&String, &Option<String>)| match value {
        Some(value) => ConfigChange::Set(name.clone(), plain_value(name, value)),
        None => ConfigChange::Delete(name.clone()),
    };
    changes.iter().map(change).collect()
}

/// The node of the query, or else the cluster.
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

/// The target's own values come first, and defaults last.
async fn list(call: &Call, target: &ConfigTarget) -> Outcome {
    let (scope, own) = match target {
        ConfigTarget::Topic(_) | ConfigTarget::Group(_) => (Scope::Topic, ConfigSource::Topic),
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
    let target = node_target(call)?;
    call.cluster.client.alter_configs(&target, &changes).await?;
    Ok(json!({}))
}

/// Has the cluster validate the request's changes, and returns the target's settings before and after them.
async fn before_and_after(
    call: &Call,
    target: &ConfigTarget,
) -> Result<(Vec<Described>, BTreeMap<String, String>), ApiError> {
    let changes = config_changes(&call.body::<Alteration>()?.configs);
    let client = &call.cluster.client;
    client.validate_configs(target, &changes).await?;
    let before = describe(call, target).await?;
    let after = changes.into_iter().filter_map(|change| match change {
        ConfigChange::Set(name, value) => Some((name, value)),
        ConfigChange::Delete(name) => {
            let setting = before.iter().find(|setting| setting.name == name)?;
            Some((name, setting.inherited.clone()?))
        }
    });
    let after = after.collect();
    Ok((before, after))
}

pub(super) async fn preview_for_topic(call: &Call) -> Outcome {
    let name = &call.topic;
    let topic = call.cluster.client.topic(name, IfMissing::Fail).await?;
    let (settings, changed) = before_and_after(call, &ConfigTarget::Topic(name.clone())).await?;
    let change = retention_change(name, &settings, |setting| changed.get(&setting.name));
    let mut preview = Preview::default();
    let topics = Topics::from([(name.clone(), topic)]);
    preview.deletions =
        deletions::count(call, &topics, &[change], &mut preview.unavailable).await?;
    respond(preview)
}

/// A node's setting is counted as if it applied to every partition, because any replica can become the leader.
pub(super) async fn preview_for_nodes(call: &Call) -> Outcome {
    let (_, changed) = before_and_after(call, &node_target(call)?).await?;
    let mut preview = Preview::default();
    if let Some(millis) = changed.get(ShorterWindow::SETTING) {
        preview.warnings.extend(window_warning(call, millis).await?);
    }
    let inherited = |name: &str| changed.get(topic_config(name)?.broker_synonym?);
    if !Retention::NAMES
        .iter()
        .any(|name| inherited(name).is_some())
    {
        return respond(preview);
    }
    let mut topics = call.cluster.client.all_topics().await?;
    let may_describe =
        |name: &str| (call.user).may(AclOperation::DescribeConfigs, Resource::topic(name));
    topics.retain(|name, _| may_describe(name));
    if !may_describe("*") {
        let text = "the change also applies to topics whose settings you may not see; their records are not counted";
        preview.warnings.push(text.to_owned());
    }
    let described = describe_topics(call, topics.keys(), &Retention::NAMES).await?;
    let changes = described.iter().map(|(name, settings)| {
        retention_change(name, settings, |setting| {
            inherited(&setting.name).filter(|_| setting.source != ConfigSource::Topic)
        })
    });
    let changes: Vec<_> = changes.collect();
    preview.deletions = deletions::count(call, &topics, &changes, &mut preview.unavailable).await?;
    respond(preview)
}

fn retention_change<'a>(
    topic: &str,
    settings: &'a [Described],
    new_value: impl Fn(&'a Described) -> Option<&'a String>,
) -> RetentionChange {
    let find = |name: &str| settings.iter().find(|setting| setting.name == name);
    let before = Retention::read(|name| find(name)?.value.as_deref());
    let after = Retention::read(|name| {
        let setting = find(name)?;
        Some(new_value(setting).or(setting.value.as_ref())?.as_str())
    });
    RetentionChange {
        topic: topic.to_owned(),
        causes: before.causes_of_deletion(&after),
    }
}

async fn window_warning(call: &Call, millis: &str) -> Result<Option<String>, ApiError> {
    // -1 keeps everything.
    let Ok(asked) = millis.trim().parse().map(Duration::from_millis) else {
        return Ok(None);
    };
    let operations = call.cluster.client.describe_operations(false).await?;
    let Some(window) = ShorterWindow::of(&operations, asked) else {
        return Ok(None);
    };
    let start = window.start_ms(call.clock.wall().as_millis());
    let lost = backup::restorable_topics(call).await.ok().map(|topics| {
        let lost =
            (topics.into_iter()).filter(|topic| topic.is_expired(Timestamp::from_millis(start)));
        lost.map(|topic| topic.name).collect()
    });
    Ok(Some(window.warning(&rfc3339(start), lost)))
}
