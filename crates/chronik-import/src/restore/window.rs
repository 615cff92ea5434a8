//! Refuses what has left the restore window, which moves on while the backed-up cluster runs.

use chronik_records::time::rfc3339;
use chronik_remote::CatalogTopic;
use chronik_types::Timestamp;

use super::Restore;
use crate::Error;

const SETTING: &str = "chronik.remote.restore.window.ms";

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
    /// Reads the horizon again: manifests that were chosen before a sweep began are the right ones.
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

    /// After a failure, which a sweep may have caused.
    pub(super) async fn warn_if_overtaken(&self) {
        let time = self.backup.at.unwrap_or(self.backup.written);
        if self
            .backup
            .archive
            .horizon()
            .await
            .is_ok_and(|horizon| time < horizon)
        {
            self.observer.warning(&format!(
                "the backup of {} has left the restore window meanwhile; delete the unfinished topics, and restore a later time or raise {SETTING}",
                rfc3339(time.as_millis())
            ));
        }
    }
}
