//! Restores the dynamic settings of the cluster, its groups and its client metrics subscriptions.
//!
//! Invariant: a value that is already set at the target is never replaced. A cluster default is not restored if it
//! could delete records of a topic outside this restore. Each skipped setting is reported in a warning, with its value.

use std::time::Duration;

use chronik_client::health::ShorterWindow;
use chronik_client::{ClientError, ConfigChange, ConfigEntry, ConfigSource, ConfigTarget};

use chronik_config::{Hazard, broker_config, name};
use chronik_controller::applied_files::{AppliedFiles, Items};
use chronik_controller::{ConfigResource, MetadataImage};

use super::{PlannedTopic, Restore};
use crate::error::Error;
use crate::settings::is_same;

/// The settings that the backup has and the target lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsPlan(pub(super) Vec<(ConfigTarget, Vec<(String, String)>)>);

impl SettingsPlan {
    /// Formats each setting as `NAME=VALUE for TARGET`.
    pub fn texts(&self) -> Vec<String> {
        self.0
            .iter()
            .flat_map(|(target, settings)| {
                settings
                    .iter()
                    .map(move |(name, value)| text(target, name, value))
            })
            .collect()
    }
}

fn text(target: &ConfigTarget, name: &str, value: &str) -> String {
    // Hide the values of sensitive broker settings. An unknown setting counts as sensitive, because it may be a
    // plug-in's password.
    let is_hidden = matches!(target, ConfigTarget::Cluster | ConfigTarget::Broker(_))
        && broker_config(name).is_none_or(|row| row.is_sensitive());
    format!(
        "{name}={} for {target}",
        if is_hidden { "(hidden)" } else { value }
    )
}

fn is_own(entry: &ConfigEntry) -> bool {
    matches!(
        entry.source,
        ConfigSource::Cluster | ConfigSource::Group | ConfigSource::Other(_)
    )
}

impl Restore<'_> {
    /// Decides which settings to restore. Changes nothing.
    pub async fn plan_settings(&self, topics: &[PlannedTopic]) -> Result<SettingsPlan, Error> {
        let mut plan = SettingsPlan::default();
        let Ok(image) = MetadataImage::decode(&self.backup.catalog.image) else {
            self.observer.warning(
                "the backup's settings of the cluster and the groups cannot be read, so set them \
                                   again",
            );
            return Ok(plan);
        };
        for resource in image.configured() {
            let target = match resource {
                ConfigResource::Topic(_) => continue,
                ConfigResource::ClusterDefault => ConfigTarget::Cluster,
                ConfigResource::Broker(node) => ConfigTarget::Broker(*node),
                ConfigResource::Group(name) => ConfigTarget::Group(name.clone()),
                ConfigResource::ClientMetrics(name) => ConfigTarget::ClientMetrics(name.clone()),
            };
            let existing = match target {
                ConfigTarget::Broker(_) => Err("it belongs to one machine".to_owned()),
                _ => refusal(self.target.client.describe_configs(&target).await)?,
            };
            let mut settings = Vec::new();
            for (name, value) in image.configs(resource).into_iter().flatten() {
                let own = existing.as_ref().map(|entries| {
                    entries
                        .iter()
                        .find(|entry| entry.name == *name && is_own(entry))
                });
                let skip_reason = match own {
                    Ok(Some(own)) if own.value.as_ref().is_none_or(|own| is_same(own, value)) => {
                        continue;
                    }
                    Ok(Some(_)) => Some("the target has set another value"),
                    Ok(None) if target == ConfigTarget::Cluster => {
                        self.skip_reason(name, value, topics).await?
                    }
                    Ok(None) => None,
                    Err(reason) => Some(reason.as_str()),
                };
                match skip_reason {
                    Some(reason) => self.leave_out(&target, name, value, reason),
                    None => settings.push((name.clone(), value.clone())),
                }
            }
            plan.0
                .extend((!settings.is_empty()).then_some((target, settings)));
        }
        Ok(plan)
    }

    /// Returns the reason why restoring this cluster setting would harm the target, if there is one.
    async fn skip_reason(
        &self,
        name: &str,
        value: &str,
        planned: &[PlannedTopic],
    ) -> Result<Option<&'static str>, Error> {
        let client = &self.target.client;
        let number = value.trim().parse::<u64>().ok();
        match name {
            name::MAX_CONNECTIONS_PER_IP_OVERRIDES => return Ok(Some("it names machines")),
            name::MIN_INSYNC_REPLICAS if number > Some(client.cluster().brokers.len() as u64) => {
                return Ok(Some("the target has fewer brokers"));
            }
            ShorterWindow::SETTING => {
                let operations = client
                    .describe_operations(false)
                    .await
                    .map_err(Error::Target)?;
                if number.is_none_or(|millis| {
                    ShorterWindow::of(&operations, Duration::from_millis(millis)).is_none()
                }) {
                    return Ok(None);
                }
            }
            _ if broker_config(name).is_none_or(|row| row.hazard == Hazard::Keeps) => {
                return Ok(None);
            }
            _ => {}
        }
        if !self.backup.damaged_catalogs.is_empty() {
            return Ok(Some(
                "it can delete, and may have changed since the last intact catalog",
            ));
        }
        let mut others = client.all_topics().await.map_err(Error::Target)?;
        for topic in planned
            .iter()
            .filter(|topic| topic.state != super::TargetState::Restored)
        {
            others.remove(&topic.name);
        }
        let is_in_use = others.values().any(|topic| !topic.internal)
            || client.cluster().id == Some(self.cluster());
        Ok(is_in_use.then_some(
            "it can delete, and the target is in use; `chronik config set --cluster --dry-run` \
                                shows what",
        ))
    }

    /// Applies the plan's cluster settings if `of_cluster` is set, and otherwise all its other settings. Adds the
    /// settings that the target accepted to `restored`.
    pub(super) async fn set_settings(
        &self,
        plan: &SettingsPlan,
        of_cluster: bool,
        restored: &mut SettingsPlan,
    ) -> Result<(), Error> {
        for (target, settings) in plan
            .0
            .iter()
            .filter(|(target, _)| (*target == ConfigTarget::Cluster) == of_cluster)
        {
            let changes: Vec<_> = settings
                .iter()
                .cloned()
                .map(|(name, value)| ConfigChange::Set(name, value))
                .collect();
            // The settings are sent together first, because some are valid only in combination. If that fails, they are
            // sent one by one, so that a rejected setting does not block the others.
            let are_set =
                refusal(self.target.client.alter_configs(target, &changes).await)?.is_ok();
            let mut taken = Vec::new();
            for (change, (name, value)) in changes.chunks(1).zip(settings) {
                if !are_set
                    && let Err(reason) =
                        refusal(self.target.client.alter_configs(target, change).await)?
                {
                    self.leave_out(target, name, value, &reason);
                } else {
                    taken.push((name.clone(), value.clone()));
                }
            }
            restored.0.push((target.clone(), taken));
        }
        Ok(())
    }

    /// Restores the metadata that records which items the `chronik.apply` files had declared, so that an older file
    /// does not bring back a password or a topic. A node may be waiting for the restore before it applies its files.
    /// After this call, it treats those files as applied.
    pub(super) async fn release_files(&self) {
        let image = MetadataImage::decode(&self.backup.catalog.image).unwrap_or_default();
        let mut rounds = AppliedFiles(&image).rounds();
        rounds.push(Items::new());
        let record = async {
            for items in rounds {
                self.target.client.record_restore(items).await?;
            }
            Ok(())
        };
        match record.await {
            Ok(()) | Err(ClientError::Version { .. }) => {}
            Err(error) => self.observer.warning(&format!(
                "nodes with chronik.apply still wait for this restore; run it again: {error}"
            )),
        }
    }

    fn leave_out(&self, target: &ConfigTarget, name: &str, value: &str, reason: &str) {
        self.observer.warning(&format!(
            "not restored: {}: {reason}",
            text(target, name, value)
        ));
    }
}

/// Splits the errors of a request into two kinds. A rejection by the target becomes the inner error, which holds the
/// reason. Any other failure becomes the outer error, which ends the restore.
pub(super) fn refusal<T>(result: Result<T, ClientError>) -> Result<Result<T, String>, Error> {
    match result {
        Err(error @ ClientError::Refused { .. }) if !error.is_retriable() => {
            Ok(Err(error.to_string()))
        }
        result => result.map(Ok).map_err(Error::Target),
    }
}
