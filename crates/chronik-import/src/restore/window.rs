//! Rejects times and topics that have left the restore window. The window keeps advancing while the backed-up cluster
//! runs.

use std::collections::{BTreeMap, BTreeSet};

use chronik_config::name;
use chronik_records::time::rfc3339;
use chronik_remote::{CatalogTopic, Cause};
use chronik_types::{CollectBTree, Timestamp};

use super::{DamagedObject, PlannedTopic, Restore};
use crate::error::Error;

const SETTING: &str = name::REMOTE_RESTORE_WINDOW_MS;

pub(super) fn check_time(at: Option<Timestamp>, horizon: Timestamp) -> Result<(), Error> {
    match at.filter(|at| *at < horizon) {
        Some(at) => Err(Error::Failed(format!(
            "{} is before the restore window, which begins at {} ({SETTING})",
            rfc3339(at.as_millis()),
            rfc3339(horizon.as_millis())
        ))),
        None => Ok(()),
    }
}

impl Restore<'_> {
    /// Fails if the requested time or one of the topics has left the restore window. The start of the window (the
    /// horizon) is read from the store again, because the backed-up cluster may have begun to delete expired manifests.
    /// In that case the wrong manifests may have been chosen.
    pub(super) async fn check_window(&self, topics: &[CatalogTopic]) -> Result<(), Error> {
        let horizon = self.backup.archive.horizon().await?;
        check_time(self.backup.at, horizon)?;
        match topics.iter().find(|topic| topic.is_expired(horizon)) {
            Some(topic) => Err(Error::Failed(format!(
                "{} was deleted at {}, before the restore window, which begins at {} ({SETTING})",
                topic.name,
                rfc3339(topic.deleted.unwrap_or_default().as_millis()),
                rfc3339(horizon.as_millis())
            ))),
            None => Ok(()),
        }
    }

    /// After a failure or damage, checks whether the state being restored has meanwhile left the restore window. If so,
    /// the backed-up cluster may have deleted its objects as expired. The topics with missing objects are then added to
    /// `failed`, so that they do not count as restored.
    pub(super) async fn fail_if_expired(
        &self,
        plan: &[&PlannedTopic],
        failed: &mut BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let damaged = self.damaged();
        let hit = damaged
            .iter()
            .filter(|object| object.error.cause == Cause::Missing);
        let hit: BTreeSet<_> = hit.filter_map(DamagedObject::topic).collect_btree();
        if hit.is_empty() && failed.is_empty() {
            return Ok(());
        }
        let horizon = match self.backup.archive.horizon().await {
            Err(_) if hit.is_empty() => return Ok(()),
            read => read?,
        };
        let time = self.backup.at.unwrap_or(self.backup.written);
        let text = format!(
            "the backup of {} has left the restore window meanwhile; delete the unfinished topics, and restore a \
             later time or raise {SETTING}",
            rfc3339(time.as_millis())
        );
        let overtaken = plan
            .iter()
            .filter(|topic| time < horizon || topic.original.is_expired(horizon));
        if overtaken.clone().next().is_some() {
            self.observer.warning(&text);
        }
        for topic in overtaken.filter(|topic| hit.contains(&topic.original.name)) {
            failed
                .entry(topic.name.clone())
                .or_insert_with(|| text.clone());
        }
        Ok(())
    }
}
