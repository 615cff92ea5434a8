//! Restores the groups' offsets for the restored topics.
//!
//! Invariant: every restored group offset lies within the restored records, because a consumer would reset an offset
//! that is out of range. No offset is set after a topic's promotion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_client::{Commit, Commits};
use chronik_records::time::rfc3339;
use chronik_remote::GroupOffsets;
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, GroupProtocol, Timestamp};

use super::{PlannedTopic, Restore, RestoreOptions, cut, damage, explained};
use crate::error::Error;
use crate::groups;
use crate::topic_copy::TopicCopy;

/// A warning is shown if the cut is older than the newest backup among the restored topics by more than this.
const OFFSET_AGE_WARNING_MS: i64 = 600_000;

impl Restore<'_> {
    pub(super) async fn read_offsets(
        &self,
        plan: &[&PlannedTopic],
        options: &RestoreOptions,
    ) -> Result<Vec<GroupOffsets>, Error> {
        let oldest = cut::oldest(plan.iter().copied());
        let covered = oldest.map_or(self.backup.written, |topic| topic.cut);
        let newest = plan
            .iter()
            .map(|topic| topic.covered.as_millis())
            .max()
            .unwrap_or(0);
        if let Some(oldest) =
            oldest.filter(|_| newest - covered.as_millis() > OFFSET_AGE_WARNING_MS)
        {
            self.observer.warning(&format!(
                "transactions and the groups' offsets are restored as of {}, because the backup of {} is that old; \
                 restoring it separately gives the others newer ones",
                rfc3339(covered.as_millis()),
                oldest.name
            ));
        }
        if !options.brings_groups || plan.is_empty() {
            return Ok(Vec::new());
        }
        // The offsets for a deleted topic are in the snapshots from before its deletion.
        let covered = plan
            .iter()
            .map(|topic| topic.cut)
            .fold(covered, Timestamp::min);
        let offsets = self.backup.offsets(covered).await.map_err(|error| {
            Error::Failed(format!(
                "the groups' offsets: {}; --no-groups restores without them",
                explained(&error)
            ))
        })?;
        self.report(damage::of_snapshots(&offsets.damaged));
        if offsets.are_too_new {
            self.observer.warning(&format!(
                "the groups' offsets of {} have left the restore window, so some groups get the oldest that remain; \
                 what they produced in between may be missing",
                rfc3339(covered.as_millis())
            ));
        }
        Ok(offsets.groups)
    }

    /// Sets the groups' offsets, clamped to the range of restored records. Returns the groups whose offsets were set.
    pub(super) async fn set_offsets(
        &self,
        topics: &[(&PlannedTopic, Arc<TopicCopy>)],
        stored: Vec<GroupOffsets>,
    ) -> Result<Vec<String>, Error> {
        let by_id: BTreeMap<_, _> = topics
            .iter()
            .map(|(topic, _)| (topic.original.id, *topic))
            .collect_btree();
        let mut commits = BTreeMap::new();
        let mut shares = BTreeSet::new();
        let mut overtaken = BTreeSet::new();
        for group in stored {
            let positions = group.positions.into_iter().filter_map(|position| {
                let topic = by_id.get(&position.partition_key.0)?;
                let id = position.partition_key.1;
                let point = topic.points.get(usize::try_from(id.get()).ok()?)?;
                if topic.since.is_some() && position.offset < point.manifest.log_start {
                    overtaken.insert(group.name.clone());
                }
                let commit = Commit {
                    offset: position
                        .offset
                        .max(point.manifest.log_start)
                        .min(point.manifest.end()),
                    metadata: position.metadata,
                };
                Some(((topic.name.clone(), id), commit))
            });
            let positions: Commits = positions.collect_btree();
            if group.group_type == GroupProtocol::Share.name() {
                shares.insert(group.name.clone());
            }
            commits.extend((!positions.is_empty()).then_some((group.name, positions)));
        }
        if !overtaken.is_empty() {
            self.observer.warning(&format!(
                "these groups had not read all records that --since leaves out, and go on after them: {}",
                some_of(overtaken)
            ));
        }
        if commits.is_empty() {
            return Ok(Vec::new());
        }
        let client = &self.target.client;
        // Running groups get their offsets too: their members wait while a topic is being restored.
        let set = commits.keys().cloned().collect();
        for (group, starts) in shares
            .iter()
            .filter_map(|group| commits.remove_entry(group))
        {
            let starts = starts
                .into_iter()
                .map(|(partition_key, commit)| (partition_key, commit.offset))
                .collect_btree();
            client
                .set_share_group_offsets(&group, &starts)
                .await
                .map_err(Error::Target)?;
        }
        groups::commit(client, commits)
            .await
            .map_err(Error::Target)?;
        Ok(set)
    }
}
