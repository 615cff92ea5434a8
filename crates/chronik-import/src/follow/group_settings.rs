//! Copies the settings of groups. Without them, a share group would lose its key order and its dead-letter topic.
//!
//! The source's value applies at the start and at each change, except to a group that already has members at the
//! target. A setting that only the target has stays.

use std::collections::BTreeMap;

use chronik_client::{Client, ClientError, ConfigChange, ConfigSource, ConfigTarget};
use chronik_types::CollectBTree;

use super::may_pass;
use crate::error::Error;
use crate::groups::has_members;
use crate::migration::Migration;

type Settings = BTreeMap<String, String>;

/// The source's settings when they were last copied, by group.
#[derive(Default)]
pub(crate) struct GroupSettings(BTreeMap<String, Settings>);

async fn own_settings(client: &Client, group: &ConfigTarget) -> Result<Settings, ClientError> {
    let entries = client.describe_configs(group).await?.into_iter();
    let own = entries.filter(|entry| entry.source == ConfigSource::Group);
    Ok(own
        .filter_map(|entry| Some((entry.name, entry.value?)))
        .collect_btree())
}

impl GroupSettings {
    /// Returns a warning for each setting that a cluster refuses. The next call tries it again.
    pub(crate) async fn copy(&mut self, migration: &Migration<'_>) -> Result<Vec<String>, Error> {
        let mut groups = match migration.source.client.configured_groups().await {
            Ok(groups) => groups,
            // Kafka lists them from 4.1 on.
            Err(ClientError::Version { .. }) => return Ok(Vec::new()),
            Err(error) if may_pass(&error) => return Err(Error::Source(error)),
            Err(error) => {
                return Ok(vec![format!(
                    "the settings of groups are not copied: {error}"
                )]);
            }
        };
        groups.extend(self.0.keys().cloned());
        groups.sort();
        groups.dedup();
        let mut warnings = Vec::new();
        for group in groups {
            match self.copy_group(migration, &group, &mut warnings).await {
                Err(Error::Source(error) | Error::Target(error)) if !may_pass(&error) => {
                    warnings.push(format!(
                        "the settings of the group {group} are not copied: {error}"
                    ));
                }
                copied => copied?,
            }
        }
        self.0.retain(|_, settings| !settings.is_empty());
        Ok(warnings)
    }

    async fn copy_group(
        &mut self,
        migration: &Migration<'_>,
        name: &str,
        warnings: &mut Vec<String>,
    ) -> Result<(), Error> {
        let group = ConfigTarget::Group(name.to_owned());
        let target = &migration.target.client;
        let now = own_settings(&migration.source.client, &group)
            .await
            .map_err(Error::Source)?;
        let known = self.0.entry(name.to_owned()).or_default();
        if now == *known {
            return Ok(());
        }
        let existing = own_settings(target, &group).await.map_err(Error::Target)?;
        let is_changed =
            |(key, value): (&String, &String)| existing.get(key).is_some_and(|ours| ours != value);
        if now.iter().any(is_changed) {
            let listed = target.list_groups().await.map_err(Error::Target)?;
            if listed
                .iter()
                .any(|listed| listed.group == name && has_members(listed))
            {
                *known = now;
                return Ok(());
            }
        }
        let removed = known.keys().filter(|key| !now.contains_key(*key));
        let changed = now.iter().filter(|(key, value)| {
            known.get(*key) != Some(value) && existing.get(*key) != Some(value)
        });
        let changed = changed
            .map(|(key, value)| (key.clone(), ConfigChange::Set(key.clone(), value.clone())));
        let (keys, changes): (Vec<_>, Vec<_>) = removed
            .map(|key| (key.clone(), ConfigChange::Delete(key.clone())))
            .chain(changed)
            .unzip();
        let mut copied = now;
        // Some settings are valid only in combination, but one that is refused must not block the others.
        if !changes.is_empty() && target.alter_configs(&group, &changes).await.is_err() {
            for (key, change) in keys.iter().zip(changes.chunks(1)) {
                match target.alter_configs(&group, change).await {
                    Ok(()) => {}
                    Err(error) if may_pass(&error) => return Err(Error::Target(error)),
                    Err(error) => {
                        warnings.push(format!("{key} of the group {name} is not copied: {error}"));
                        copied.remove(key);
                        copied.extend(known.remove_entry(key));
                    }
                }
            }
        }
        *known = copied;
        Ok(())
    }
}
