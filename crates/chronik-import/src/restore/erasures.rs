//! Restores a topic's list of erased rows, so that no table built from the topic brings them back.
//!
//! An erasure must also hold after a restore to an earlier time, so the list comes from the newest catalog.

use chronik_controller::table::{ERASURES, Erasures, MODE};
use chronik_remote::{Backup, CatalogTopic, OnDamage};

use super::{PlannedTopic, Restore};
use crate::error::Error;

impl Restore<'_> {
    /// The topics of the newest catalog, if the restore uses an earlier one.
    pub(super) async fn later_topics(&self) -> Result<Vec<CatalogTopic>, Error> {
        if self.backup.at.is_none() {
            return Ok(Vec::new());
        }
        let newest = Backup::open(self.backup.archive.clone(), None, OnDamage::Skip).await?;
        Ok(newest
            .map(|backup| backup.catalog.topics)
            .unwrap_or_default())
    }

    /// The value of `chronik.table.erasures`, if the topic needs it and the target accepts it.
    pub(super) async fn erasures_of(
        &self,
        planned: &PlannedTopic,
        later: &[CatalogTopic],
    ) -> Result<Option<String>, Error> {
        let original = &planned.original;
        let newest = later
            .iter()
            .find(|topic| topic.id == original.id)
            .unwrap_or(original);
        let mut erasures = Erasures::parse(newest.setting(ERASURES).unwrap_or_default());
        let is_noted = !erasures.0.is_empty();
        // If a topic with a table is renamed, add an entry for its original name even if no erasures are known. There
        // may still have been erasures: the backup may lack the latest ones, and release 0.6.0 did not record any.
        if planned.name != original.name
            && newest
                .setting(MODE)
                .or_else(|| original.setting(MODE))
                .is_some()
        {
            erasures.0.entry(original.name.clone()).or_default();
        }
        let value = erasures.encode();
        if value.is_empty() {
            return Ok(None);
        }
        let is_accepted = self
            .target
            .accepts(&planned.name, &[(ERASURES, &value)])
            .await?;
        if is_noted && !is_accepted {
            self.observer.warning(&format!(
                "rows of {} were erased, which the target cannot record; repeat the erasures in any table of {}",
                original.name, planned.name
            ));
        }
        Ok(is_accepted.then_some(value))
    }
}
