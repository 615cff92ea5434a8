//! Ends a copy, and opens its topics for writes.
//!
//! ```text
//! observe the source ─► copy ─► verify ─► observe again ─► offsets ─► ids ─► promote ─► compare
//!          ▲────────────── it has changed ──────┘
//! ```
//! Invariant: group offsets are written only before a topic's promotion, so a second run does not rewind any group.
//! Out of scope: fencing the source. A promotion only reads from the source, so it cannot prevent writes there after
//! the last observation. It only reports them.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_types::CollectBTree;
use chronik_types::words::some_of;
use chronik_variants::BrokenVariant;

use crate::comparison::{Scope, compare};
use crate::copy::{Copier, StoppedPartition, Until};
use crate::error::Error;
use crate::finding::Finding;
use crate::follow::GroupSettings;
use crate::groups::Groups;
use crate::migration::Migration;
use crate::quiet::{Pending, QuietOptions, Wait};
use crate::route::{Bounds, Partition};
use crate::selection::Selection;
use crate::topic_copy::TopicCopy;
use crate::topics::IfAbsent;

/// How a promotion behaves.
#[derive(Clone, Copy, Debug)]
pub struct PromoteOptions {
    /// The replication factor for topics that have no copy yet.
    pub replication_factor: Option<i16>,
    /// How to wait for the source's clients to stop.
    pub quiet: QuietOptions,
    /// Whether to compare the clusters before the promotion. This covers the retention settings and the records of
    /// compacted topics. Other topics' records are not compared, because only the copy of a compacted topic can miss a
    /// deletion.
    pub verifies: bool,
    /// Whether the transactional ids are copied, with the outcomes of their last transactions.
    pub brings_transactions: bool,
}

/// What a promotion has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promoted {
    /// The topics that this run has promoted.
    pub topics: Vec<String>,
    /// The topics that were promoted before.
    pub earlier: Vec<String>,
    /// The groups that have offsets for `topics`.
    pub groups: Vec<String>,
    /// How many transactional ids were copied.
    pub transactions: usize,
    /// The differences that remain between the clusters. None of them is a blocker.
    pub findings: Vec<Finding>,
}

impl Migration<'_> {
    /// Promotes the selected topics, and returns once they accept writes. An error's message says whether they were
    /// promoted.
    pub async fn promote(
        &self,
        selection: &Selection,
        options: PromoteOptions,
    ) -> Result<Promoted, Error> {
        let mut wait = Wait::new(
            &self.source,
            self.observer,
            options.quiet,
            "nothing was promoted",
        );
        if let Some(blocker) = self.check_selection(selection, false).await? {
            return Err(Error::Failed(format!("nothing was promoted: {blocker}")));
        }
        let mut copied: Option<(Pending, (Vec<Bounds>, Groups))> = None;
        let (earlier, pending, quiet) = loop {
            // The topics are opened again in each iteration, to pick up the topics, partitions and settings that were
            // added at the source during the wait.
            let topics = self
                .open(selection, IfAbsent::Create(options.replication_factor))
                .await?;
            let (earlier, pending): (Vec<_>, _) =
                topics.into_iter().partition(|topic| topic.is_promoted());
            let pending = Pending::new(pending);
            if pending.topics.is_empty() {
                break (earlier, pending, None);
            }
            self.check_start(&pending, options).await?;
            if let Some((_, quiet)) =
                copied.filter(|(before, _)| before.has_same_partitions(&pending))
            {
                break (earlier, pending, Some(quiet));
            }
            let quiet = Box::pin(self.finish_copy(&pending, options, &mut wait)).await?;
            copied = Some((pending, quiet));
        };
        let names =
            |topics: &[Arc<TopicCopy>]| topics.iter().map(|copy| copy.name.clone()).collect();
        let mut promoted = Promoted {
            topics: names(&pending.topics),
            earlier: names(&earlier),
            ..Promoted::default()
        };
        let mut ends = Vec::new();
        if let Some((bounds, groups)) = &quiet {
            ends.extend(bounds.iter().map(|bounds| Some(bounds.end)));
            if options.quiet.brings_groups {
                Box::pin(self.delete_vanished_offsets(&pending.topics, &groups.commits)).await?;
                self.warn_of_share_groups(&pending, bounds, groups);
                Box::pin(self.target.copy_failed_jobs(&self.source, groups)).await?;
                let refused = Box::pin(GroupSettings::default().copy(self)).await?;
                refused.into_iter().for_each(|text| self.warn_once(text));
            }
            if options.brings_transactions {
                promoted.transactions = Box::pin(self.copy_transactions()).await.map_err(|error| {
                    Error::Failed(format!("nothing was promoted: the transactional ids were not copied ({error}). \
                                           Run the command again, or pass --no-transactions"))
                })?;
            }
            assert_eq!(
                bounds.len(),
                pending.partitions.len(),
                "I19: a partition would be promoted without its final offsets"
            );
            self.target.promote(&pending.topics, bounds, false).await?;
            promoted.groups.extend(groups.commits.keys().cloned());
        }
        if BrokenVariant::PromotionRewindsGroups.is_active()
            || (BrokenVariant::PromotedBeforeOffsets.is_active() && quiet.is_some())
        {
            let all = Pending::new([&earlier[..], &pending.topics].concat());
            let groups = Groups::read(&self.source.client, &all.names()).await;
            let groups = groups.map_err(Error::Source)?;
            (self
                .target
                .set_offsets(&groups, &all.names(), self.observer))
            .await?;
        }
        let mut partitions = pending.partitions.clone();
        for partition in Partition::all_of(&earlier) {
            ends.push(partition.topic.promoted_end(partition.id.get()));
            partitions.push(partition);
        }
        let checked = async {
            self.target.await_promotion(&partitions).await?;
            // Abort any transaction that is still open. A concurrent `migrate copy` may have imported a late
            // transaction without its end marker.
            self.target.abort_imported_transactions(&partitions).await?;
            let scope = Scope {
                has_groups: options.quiet.brings_groups,
                promoted: Some(&promoted.topics),
            };
            let compared = Box::pin(compare(&self.source, &self.target, selection, scope)).await?;
            Ok::<_, Error>((
                self.written_since(&partitions, &ends).await?,
                compared.findings,
            ))
        };
        let (written, findings) = checked.await.map_err(|error| {
            Error::Failed(format!(
                "the topics are promoted, but the last checks failed ({error}); run the command again"
            ))
        })?;
        let blockers = self.warn_of(&findings);
        if !written.is_empty() {
            return Err(Error::Failed(format!(
                "the topics are promoted, but the source was written to meanwhile: {}. Stop the source's producers. \
                 The target lacks those records, unless `chronik migrate back` wrote them, or a running copy still \
                 brought the first of them: compare both sides from those offsets on",
                some_of(written)
            )));
        }
        if let Some(blockers) = blockers {
            return Err(Error::Failed(format!(
                "the topics are promoted, but the move is not complete: {blockers}"
            )));
        }
        if options.brings_transactions && quiet.is_none() {
            // The topics were promoted by an earlier run. Copy the transactional ids anyway, because that run may have
            // lacked the permission or the feature level to do so.
            promoted.transactions = Box::pin(self.copy_transactions()).await?;
        }
        let unrecorded = earlier
            .iter()
            .filter(|topic| topic.promoted_end(0).is_none());
        let unrecorded = some_of(unrecorded.map(|topic| &topic.name));
        if !unrecorded.is_empty() {
            self.observer.warning(&format!(
                "the source was not checked for later writes, because these topics have too many partitions to \
                 record their ends: {unrecorded}"
            ));
        }
        promoted.findings = findings;
        Ok(promoted)
    }

    fn warn_of_share_groups(&self, pending: &Pending, bounds: &[Bounds], groups: &Groups) {
        let ends = pending.partitions.iter().zip(bounds);
        let ends: BTreeMap<_, _> = ends
            .map(|(partition, bounds)| ((partition.topic.name.clone(), partition.id), bounds.end))
            .collect_btree();
        let has_lag = |name: &&String| {
            let mut starts = groups.commits.get(*name).into_iter().flatten();
            starts.any(|(key, start)| ends.get(key).is_some_and(|end| start.offset.get() < *end))
        };
        let text = "these share groups have a lag, and get all records from their stored start offsets on, also some \
                    that they have accepted";
        self.warn_of(
            Finding::note("groups", text, groups.shares.iter().filter(has_lag)).as_slice(),
        );
    }

    /// Fails immediately on problems that waiting cannot fix.
    async fn check_start(&self, pending: &Pending, options: PromoteOptions) -> Result<(), Error> {
        for topic in &pending.topics {
            let name = &topic.name;
            if !topic.is_at_source {
                let reason = "the source has deleted the topic that was copied";
                return Err(cannot_promote(&format!("{name}: {reason}")));
            }
            if let Some(difference) = topic.keeps_less.as_ref().filter(|_| options.verifies) {
                return Err(Error::Failed(format!(
                    "nothing was promoted: {name} would lose records, because {difference}. Change it with `chronik \
                     topic alter`, or pass --no-verify"
                )));
            }
        }
        if !options.quiet.brings_groups {
            return Ok(());
        }
        let client = &self.source.client;
        let listed = client.list_groups().await.map_err(Error::Source)?;
        if !client
            .may_describe_any_group()
            .await
            .map_err(Error::Source)?
        {
            if listed.is_empty() {
                let text = "nothing was promoted: the source's user may describe no group, so no offsets would be \
                            copied. Allow it Describe on the groups, or pass --no-groups";
                return Err(Error::Failed(text.to_owned()));
            }
            self.warn_once("the source hides the groups that its user may not describe; their offsets are not \
                            copied".to_owned());
        }
        Ok(())
    }

    /// Waits until the source's clients have stopped, and copies the remaining records and the groups' offsets to the
    /// target.
    async fn finish_copy(
        &self,
        pending: &Pending,
        options: PromoteOptions,
        wait: &mut Wait<'_>,
    ) -> Result<(Vec<Bounds>, Groups), Error> {
        let mut before = wait.observe(pending).await?;
        let mut copied = Vec::new();
        let mut verified = None;
        loop {
            self.copy_rest(pending, &copied, &before.bounds).await?;
            copied.clone_from(&before.bounds);
            let (after, mut reasons) = wait.observe_after(pending, &before).await?;
            if let (true, Ok(groups)) = (reasons.is_empty(), &after.groups) {
                let ends: Vec<_> = after.bounds.iter().map(|bounds| bounds.end).collect();
                if verified.as_ref() != Some(&ends) && self.check_copy(pending, options).await? {
                    // The comparison may have taken long, so the source is observed once more.
                    verified = Some(ends);
                    continue;
                }
                let topics = pending.names();
                if !BrokenVariant::PromotedBeforeOffsets.is_active() {
                    let set = self.target.set_offsets(groups, &topics, self.observer);
                    reasons.extend(set.await?);
                }
                if reasons.is_empty() {
                    assert!(
                        copied
                            .iter()
                            .map(|bounds| bounds.end)
                            .eq(after.bounds.iter().map(|bounds| bounds.end)),
                        "I19: the source has records beyond the last copy"
                    );
                    return Ok((after.bounds, groups.clone()));
                }
            }
            wait.keep_waiting(&reasons).await?;
            before = after;
        }
    }

    /// Copies the topics whose current offsets at the source differ from `copied`.
    async fn copy_rest(
        &self,
        pending: &Pending,
        copied: &[Bounds],
        now: &[Bounds],
    ) -> Result<(), Error> {
        let partitions = pending.partitions.iter().enumerate();
        let changed = partitions.filter(|(at, _)| copied.get(*at) != now.get(*at));
        let mut topics: Vec<_> = changed
            .map(|(_, partition)| Arc::clone(&partition.topic))
            .collect();
        topics.dedup_by(|a, b| Arc::ptr_eq(a, b));
        if BrokenVariant::PromotedWithoutLastRecords.is_active() {
            topics.retain(|topic| topic.tombstone_retention.is_some());
        }
        let mut copier = Copier::new(self, &topics, Until::CaughtUp);
        copier.run().await;
        let report = copier.report();
        if let Some(StoppedPartition {
            topic,
            partition,
            reason,
        }) = report.stopped.first()
        {
            return Err(Error::Failed(format!(
                "nothing was promoted: {topic}-{partition} cannot be copied: {reason}"
            )));
        }
        if report.promoted > 0 {
            let text = "another command is promoting these topics; run this one again";
            return Err(Error::Failed(text.to_owned()));
        }
        Ok(())
    }

    /// Fails if the copy has missed a transaction marker or a tombstone. Returns whether the check had to read records.
    ///
    /// Such a topic is never copied again automatically, because that would delete what may be the only other copy.
    async fn check_copy(&self, pending: &Pending, options: PromoteOptions) -> Result<bool, Error> {
        let bounds = self.target.bounds(&pending.partitions).await?;
        if let Some(names) = pending.partitions_where(|at| bounds[at].stable < bounds[at].end)
            && !BrokenVariant::PromotedWithoutLastRecords.is_active()
        {
            let reason = "the source removed the end of a transaction before it was copied";
            return Err(cannot_promote(&format!("{names}: {reason}")));
        }
        let mut compacted = pending.topics.clone();
        compacted.retain(|topic| options.verifies && topic.tombstone_retention.is_some());
        if compacted.is_empty() {
            return Ok(false);
        }
        let verdicts = self.verify(&compacted).await?;
        match verdicts
            .into_values()
            .find_map(|verdict| verdict.difference)
        {
            Some(difference) => Err(cannot_promote(&difference.to_string())),
            None => Ok(true),
        }
    }

    /// Lists the partitions in which the source has records beyond these end offsets, each with the range of new
    /// offsets.
    async fn written_since(
        &self,
        partitions: &[Partition],
        ends: &[Option<i64>],
    ) -> Result<Vec<String>, Error> {
        let known = partitions.iter().zip(ends).filter_map(|(partition, end)| {
            let end = end.filter(|_| partition.topic.is_at_source)?;
            Some((partition.clone(), end))
        });
        let (partitions, ends): (Vec<_>, Vec<_>) = known.unzip();
        let now = self.source.bounds(&partitions).await?;
        let written = partitions
            .iter()
            .zip(ends)
            .zip(now)
            .filter(|((_, end), now)| now.end > *end);
        Ok(written
            .map(|((partition, end), now)| {
                format!("{partition} (offsets {end} to {})", now.end - 1)
            })
            .collect())
    }
}

fn cannot_promote(difference: &str) -> Error {
    Error::Failed(format!(
        "nothing was promoted: {difference}. Delete that topic at the target and run the command again, which copies \
         it anew, or leave it out with --exclude"
    ))
}
