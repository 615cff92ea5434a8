//! Applies changes of the source topics' settings to their copies.
//!
//! Invariants:
//! - A setting is changed only when it has changed at the source. Until then, a value that the operator has set at the
//!   target stays.
//! - A setting is changed only while the topic is importing. So shortening the source's retention after a promotion
//!   deletes nothing at the target.
//! - The target topic stores the source's settings, so that a change between two runs is detected too.
//! - A retention that the operator has set at the target is never shortened.

use std::collections::BTreeMap;

use chronik_client::{ConfigChange, ConfigEntry, ConfigSource};
use chronik_controller::{tiering, topic_import};

use crate::error::Error;
use crate::migration::Migration;
use crate::settings::{self, Overrides};
use crate::topic_copy::{TOPICS_PER_REQUEST, TopicCopy};
use crate::topics::replication_factor;

impl Migration<'_> {
    /// Applies the source's changed settings to the copies. Returns whether the source's settings have changed, or were
    /// not recorded before.
    pub(crate) async fn catch_up_on_settings(&self, copies: &[TopicCopy]) -> Result<bool, Error> {
        let copies: Vec<_> = copies
            .iter()
            .filter(|copy| copy.is_at_source && !copy.is_promoted())
            .collect();
        let mut has_changed = false;
        for copies in copies.chunks(TOPICS_PER_REQUEST) {
            let names: Vec<_> = copies.iter().map(|copy| copy.name.clone()).collect();
            for (copy, entries) in copies
                .iter()
                .zip(self.source.settings_of(&names, None).await?)
            {
                let before = copy.followed.as_ref();
                match self.repeat_settings(copy, before, entries, false).await {
                    Ok(now) => has_changed |= Some(&now) != before,
                    Err(Error::Target(error)) if !super::may_pass(&error) => {
                        self.warn_once(format!(
                            "the changed settings of {} are not copied: {error}",
                            copy.name
                        ));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(has_changed)
    }

    /// Applies to the copied topic those of the source's `entries` that have changed since `before`. If `before` is
    /// `None`, applies the source's topic-level settings that the operator has not replaced at the target. With
    /// `catches_up`, it then also applies the source's retention if that is longer. Returns the value of `before` for
    /// the next call.
    pub(super) async fn repeat_settings(
        &self,
        copy: &TopicCopy,
        before: Option<&Overrides>,
        mut entries: Vec<ConfigEntry>,
        catches_up: bool,
    ) -> Result<Overrides, Error> {
        let now = Overrides::of(&entries);
        let name = &copy.name;
        let target = &self.target;
        if before == Some(&now) {
            return Ok(now);
        }
        let ours = target
            .settings_of(std::slice::from_ref(name), None)
            .await?
            .concat();
        let keeps_less = settings::keeps_less(&ours, &entries);
        let keeps_more = settings::keeps_less(&entries, &ours);
        let unknown = Overrides::default();
        entries.retain(|entry| {
            let is_retention = settings::RETENTION.contains(&entry.name.as_str());
            let is_replaced = before
                .unwrap_or(&unknown)
                .is_replaced_in(&ours, &entry.name);
            let is_due = match before {
                Some(before) => before.differs(&now, &entry.name),
                None => {
                    (entry.source == ConfigSource::Topic && !is_replaced)
                        || (catches_up && is_retention && keeps_less.is_some())
                }
            };
            is_due && !(is_retention && is_replaced && keeps_more.is_some())
        });
        // Leave out `remote.storage.enable`, because only the operator turns tiering on or off. The local retention
        // settings are copied, because they must stay within the total retention.
        entries.retain(|entry| entry.name != tiering::ENABLED);
        let replicas = target
            .client
            .cluster()
            .topics
            .get(name)
            .map_or(1, replication_factor);
        let mut configs = settings::translate(&entries, &BTreeMap::new(), replicas, true).configs;
        let texts: Vec<_> = configs
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        configs.insert(topic_import::SETTINGS.to_owned(), now.encode());
        if target
            .importing(std::slice::from_ref(name))
            .await?
            .is_empty()
        {
            return Ok(now);
        }
        let changes = configs
            .into_iter()
            .map(|(key, value)| ConfigChange::Set(key, value));
        let changes = [(name.clone(), changes.collect())];
        target
            .client
            .alter_topics(&changes)
            .await
            .map_err(Error::Target)?;
        if !texts.is_empty() {
            self.observer
                .notice(&format!("{name}: set {}", texts.join(", ")));
        }
        Ok(now)
    }
}
