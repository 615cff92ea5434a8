//! Restores the groups' offsets and failed jobs for the restored topics.
//!
//! Invariant: every restored group offset lies within the restored records, because a consumer would reset an offset
//! that is out of range. No offset is set after a topic's promotion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_client::{Commit, Commits, JobAction};
use chronik_controller::MetadataImage;
use chronik_protocol::FailedPage;
use chronik_records::time::rfc3339;
use chronik_remote::GroupOffsets;
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, GroupProtocol, TRANSACTION_STATE, Timestamp};

use super::{PlannedTopic, Restore, RestoreOptions, TargetState, cut, damage, explained};
use crate::error::Error;
use crate::groups;
use crate::topic_copy::TopicCopy;

/// How much older than the newest backup of a restored partition the cut may be without a message.
const CUT_AGE_MAX_MS: i64 = 600_000;

impl Restore<'_> {
    pub(super) async fn read_offsets(
        &self,
        plan: &[&PlannedTopic],
        options: &RestoreOptions,
    ) -> Result<Vec<GroupOffsets>, Error> {
        let mut all = Vec::new();
        let cuts: BTreeSet<_> = plan.iter().map(|topic| topic.cut).collect_btree();
        for cut in cuts.into_iter().filter(|_| options.brings_groups) {
            let topics = plan.iter().filter(|topic| topic.cut == cut);
            let ids: BTreeSet<_> = topics.map(|topic| topic.original.id).collect_btree();
            for mut group in self.offsets_at(cut).await? {
                group
                    .positions
                    .retain(|position| ids.contains(&position.partition_key.0));
                all.push(group);
            }
        }
        Ok(all)
    }

    /// Checks a cut that one partition's backup has made much older than the backups of the others. Fails if that could
    /// abort committed transactions, unless the operator has chosen the time.
    pub(super) fn check_cut(
        &self,
        plan: &[PlannedTopic],
        options: &RestoreOptions,
    ) -> Result<(), Error> {
        let Some(oldest) = cut::oldest(plan.iter()) else {
            return Ok(());
        };
        let points = plan
            .iter()
            .filter(|topic| topic.cut == oldest.cut)
            .flat_map(|topic| &topic.points);
        let newest = points
            .map(|point| point.manifest.covered.as_millis())
            .max()
            .unwrap_or(0);
        if newest - oldest.cut.as_millis() <= CUT_AGE_MAX_MS {
            return Ok(());
        }
        let text = format!(
            "transactions and the groups' offsets are restored as of {}, because the backup of {} is that old; \
             restoring it separately gives the others newer ones",
            rfc3339(oldest.cut.as_millis()),
            oldest.name
        );
        let image = MetadataImage::decode(&self.backup.catalog.image);
        let has_transactions = image.is_ok_and(|image| image.topic(TRANSACTION_STATE).is_some());
        let is_chosen = self.backup.at.is_some()
            || options.generation.is_some()
            || oldest.state == TargetState::Begun;
        if has_transactions && !is_chosen {
            return Err(Error::Failed(format!(
                "nothing was restored: {text}. Leave it out with --exclude, or pass --at now to have all later \
                 transactions aborted"
            )));
        }
        self.observer.warning(&text);
        Ok(())
    }

    async fn offsets_at(&self, covered: Timestamp) -> Result<Vec<GroupOffsets>, Error> {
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
        let mut commits = BTreeMap::<String, Commits>::new();
        let mut shares = BTreeSet::new();
        let mut overtaken = BTreeSet::new();
        let mut failed_jobs = Vec::new();
        for group in stored {
            let positions = group.positions.into_iter().filter_map(|position| {
                let topic = by_id.get(&position.partition_key.0)?;
                let id = position.partition_key.1;
                let point = topic.points.get(usize::try_from(id.get()).ok()?)?;
                if topic.since.is_some() && position.offset < point.manifest.log_start {
                    overtaken.insert(group.name.clone());
                }
                if !position.failed_jobs.is_empty() {
                    failed_jobs.push((
                        group.name.clone(),
                        (topic.name.clone(), id),
                        position.failed_jobs,
                    ));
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
            if !positions.is_empty() {
                commits.entry(group.name).or_default().extend(positions);
            }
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
        for (group, partition, pages) in failed_jobs {
            let mut jobs = Vec::new();
            for (name, bytes) in pages {
                let page = FailedPage::parse(name, &bytes);
                let malformed = || {
                    Error::Failed(format!(
                        "the failed jobs of share group {group} are malformed"
                    ))
                };
                jobs.extend(page.ok_or_else(malformed)?.ranges());
            }
            client
                .change_jobs(&group, &partition, JobAction::Restore, &jobs)
                .await
                .map_err(Error::Target)?;
        }
        groups::commit(client, commits)
            .await
            .map_err(Error::Target)?;
        Ok(set)
    }
}
