//! Ends a copy, and opens its topics for writes.
//!
//! ```text
//! observe the source ─► copy ─► verify ─► observe again ─► offsets ─► promote ─► leaders ─► check
//!          ▲────────────── it has changed ──────┘
//! ```
//! Keeps: group offsets are written only before a topic's promotion, so a second run rewinds no group.
//! Absent: fencing the source, which is only read; a write after the last observation is reported.

use std::sync::Arc;

use chronik_client::health::some_of;
use chronik_variants::BrokenVariant;

use crate::endpoint::{Bounds, Partition};
use crate::groups::Groups;
use crate::quiet::{Pending, QuietOptions, Wait, committing};
use crate::{Copier, Error, IfAbsent, Migration, Selection, TopicCopy, Until};

/// How a promotion behaves.
#[derive(Clone, Copy, Debug)]
pub struct PromoteOptions {
    /// For topics that have no copy yet.
    pub replication_factor: Option<i16>,
    /// How it waits for the source.
    pub quiet: QuietOptions,
    /// Whether retention settings and compacted topics are compared first. Only their copies can miss a deletion.
    pub verifies: bool,
}

/// What a promotion has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promoted {
    /// The topics that this run has promoted.
    pub topics: Vec<String>,
    /// The topics that were promoted before.
    pub earlier: Vec<String>,
    /// The groups that have offsets of `topics`.
    pub groups: Vec<String>,
}

impl Migration<'_> {
    /// Returns once the selected topics take writes. An error says whether they do.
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
        let (earlier, pending, quiet) = loop {
            let if_absent = IfAbsent::Create(options.replication_factor);
            let topics = self.open(selection, if_absent).await?.into_iter();
            let (earlier, pending): (Vec<_>, _) = topics.partition(|topic| topic.is_promoted());
            let pending = Pending::new(pending);
            if pending.topics.is_empty() {
                break (earlier, pending, None);
            }
            self.check_start(&pending, options).await?;
            let quiet = Box::pin(self.finish_copy(&pending, options, &mut wait)).await?;
            if !self.has_gained_partitions(&pending).await? {
                break (earlier, pending, Some(quiet));
            }
        };
        let names = |topics: &[Arc<TopicCopy>]| topics.iter().map(|it| it.name.clone()).collect();
        let mut promoted = Promoted {
            topics: names(&pending.topics),
            earlier: names(&earlier),
            groups: Vec::new(),
        };
        let mut ends = Vec::new();
        if let Some((bounds, groups)) = &quiet {
            ends.extend(bounds.iter().map(|bounds| Some(bounds.end)));
            self.target.promote(&pending.topics, bounds).await?;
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
            // A running copy may have brought a late transaction without its marker.
            self.target.abort_imported_transactions(&partitions).await?;
            self.written_since(&partitions, &ends).await
        };
        let written = checked.await.map_err(|error| {
            Error::Failed(format!(
                "the topics are promoted, but the last checks failed ({error}); run the command again"
            ))
        })?;
        if !written.is_empty() {
            return Err(Error::Failed(format!(
                "the topics are promoted, but the source was written to meanwhile: {}. Stop the source's producers. The target lacks those records, unless a running copy still brought the first of them: compare both sides from those offsets on",
                some_of(written)
            )));
        }
        let unrecorded = earlier
            .iter()
            .filter(|topic| topic.promoted_end(0).is_none());
        let unrecorded = some_of(unrecorded.map(|topic| &topic.name));
        if !unrecorded.is_empty() {
            self.observer.warning(&format!(
                "the source was not checked for later writes, because these topics have too many partitions to record their ends: {unrecorded}"
            ));
        }
        if let Some((_, groups)) = quiet.filter(|_| options.quiet.brings_groups) {
            self.warn_of_groups(&pending, &groups).await;
        }
        Ok(promoted)
    }

    /// Refuses at once what waiting cannot mend.
    async fn check_start(&self, pending: &Pending, options: PromoteOptions) -> Result<(), Error> {
        for topic in &pending.topics {
            let name = &topic.name;
            if !topic.is_at_source {
                let reason = "the source has deleted the topic that was copied";
                return Err(cannot_promote(&format!("{name}: {reason}")));
            }
            if let Some(difference) = topic.keeps_less.as_ref().filter(|_| options.verifies) {
                return Err(Error::Failed(format!(
                    "nothing was promoted: {name} would lose records, because {difference}. Change it with `chronik topic alter`, or pass --no-verify"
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
                let text = "nothing was promoted: the source's user may describe no group, so no offsets would be copied. Allow it Describe on the groups, or pass --no-groups";
                return Err(Error::Failed(text.to_owned()));
            }
            self.observer.warning("the source hides the groups that its user may not describe; their offsets are not copied");
        }
        Ok(())
    }

    /// Returns once the source is quiet, and the target has its records and its groups' offsets.
    async fn finish_copy(
        &self,
        pending: &Pending,
        options: PromoteOptions,
        wait: &mut Wait<'_>,
    ) -> Result<(Vec<Bounds>, Groups), Error> {
        let mut before = wait.observe(pending).await?;
        let (mut copied, mut verified) = (Vec::new(), None);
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
                    return Ok((after.bounds, groups.clone()));
                }
            }
            wait.keep_waiting(&reasons).await?;
            before = after;
        }
    }

    async fn has_gained_partitions(&self, pending: &Pending) -> Result<bool, Error> {
        let now = self.source.client.all_topics().await;
        let now = now.map_err(Error::Source)?;
        Ok(pending.topics.iter().any(|topic| {
            let count = now.get(&topic.name).map_or(0, |it| it.partitions.len());
            i32::try_from(count).is_ok_and(|count| count > topic.partitions)
        }))
    }

    /// Copies the topics whose offsets at the source are no longer those that were `copied`.
    async fn copy_rest(
        &self,
        pending: &Pending,
        copied: &[Bounds],
        now: &[Bounds],
    ) -> Result<(), Error> {
        let partitions = pending.partitions.iter().enumerate();
        let changed = partitions.filter(|(at, _)| copied.get(*at) != now.get(*at));
        let mut topics: Vec<_> = changed.map(|(_, it)| Arc::clone(&it.topic)).collect();
        topics.dedup_by(|a, b| Arc::ptr_eq(a, b));
        if BrokenVariant::PromotedWithoutLastRecords.is_active() {
            topics.retain(|topic| topic.tombstone_retention.is_some());
        }
        let mut copier = Copier::new(self, &topics, Until::CaughtUp);
        copier.run().await;
        let report = copier.report();
        if let Some((topic, partition, reason)) = report.stopped.first() {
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

    /// Refuses a copy that has missed a marker or a tombstone. Returns whether records were read for that.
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
        match verdicts.into_values().find_map(|it| it.difference) {
            Some(difference) => Err(cannot_promote(&difference.to_string())),
            None => Ok(true),
        }
    }

    /// The partitions that the source has beyond these ends, with the offsets.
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
        let written =
            (partitions.iter().zip(ends).zip(now)).filter(|((_, end), now)| now.end > *end);
        Ok(written
            .map(|((partition, end), now)| {
                format!("{partition} (offsets {end} to {})", now.end - 1)
            })
            .collect())
    }

    async fn warn_of_groups(&self, pending: &Pending, copied: &Groups) {
        if let Ok(now) = Groups::read(&self.source.client, &pending.names()).await
            && let moved @ [_, ..] = &committing(copied, &now)[..]
        {
            self.observer.warning(&format!(
                "{} committed at the source during the promotion, and will read some records again",
                some_of(moved)
            ));
        }
    }
}

fn cannot_promote(difference: &str) -> Error {
    Error::Failed(format!(
        "nothing was promoted: {difference}. Delete that topic at the target and run the command again, which copies it anew, or leave it out with --exclude"
    ))
}
