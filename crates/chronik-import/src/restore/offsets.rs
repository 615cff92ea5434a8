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

use super::{PlannedTopic, Restore, RestoreOptions, damage, explained};
use crate::error::Error;
use crate::groups::{self, Groups};
use crate::topic_copy::TopicCopy;

/// All groups get their offsets as of the oldest backup among the restored topics. A warning is shown if that backup is
/// older than the newest by more than this.
const OFFSET_AGE_WARNING_MS: i64 = 600_000;

impl Restore<'_> {
    pub(super) async fn read_offsets(
        &self,
        plan: &[&PlannedTopic],
        options: &RestoreOptions,
    ) -> Result<Vec<GroupOffsets>, Error> {
        if !options.brings_groups || plan.is_empty() {
            return Ok(Vec::new());
        }
        // The groups' offsets are read as of the oldest backup among the topics. Topics whose backup has never been
        // complete are ignored, because they would rewind every group to its first snapshot.
        let whole = plan
            .iter()
            .filter(|topic| topic.covered > Timestamp::default());
        let oldest = whole.clone().min_by_key(|topic| topic.covered);
        let covered = oldest.map_or(self.backup.written, |topic| topic.covered);
        let newest = whole
            .map(|topic| topic.covered.as_millis())
            .max()
            .unwrap_or(0);
        if let Some(oldest) =
            oldest.filter(|_| newest - covered.as_millis() > OFFSET_AGE_WARNING_MS)
        {
            self.observer.warning(&format!(
                "all groups get their offsets of {}, because the backup of {} is that old; restoring it separately \
                 gives the others newer ones",
                rfc3339(covered.as_millis()),
                oldest.name
            ));
        }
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
        options: &RestoreOptions,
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
        let names = topics
            .iter()
            .map(|(topic, _)| topic.name.as_str())
            .collect_btree();
        let target = Groups::read(client, &names).await.map_err(Error::Target)?;
        let busy: Vec<_> = target
            .with_members
            .iter()
            .filter(|group| commits.remove(*group).is_some())
            .collect();
        if !busy.is_empty() {
            let busy = some_of(busy);
            if options.rename.is_none() {
                return Err(Error::Failed(format!(
                    "the records are restored, but the topics stay read-only, because these groups are running and \
                     cannot get their offsets: {busy}. Stop their consumers and run the command again, or pass \
                     --no-groups"
                )));
            }
            self.observer.notice(&format!(
                "these groups are running, and get no offsets: {busy}"
            ));
        }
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
