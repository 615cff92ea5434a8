//! Ends a copy, and opens its topics for writes.
//!
//! ```text
//! observe the source ─► copy ─► verify ─► observe again ─► offsets ─► promote ─► leaders ─► check
//!          ▲────────────── it has changed ──────┘
//! ```
//! Keeps: group offsets are written only before a topic's promotion, so a second run rewinds no group.
//! Absent: fencing the source, which is only read; a write after the last observation is reported.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::ClientError;
use chronik_client::health::some_of;
use chronik_types::{CollectBTree, Instant};

use crate::endpoint::{Bounds, Partition};
use crate::groups::{self, Groups};
use crate::{Copier, Error, IfAbsent, Migration, Selection, TopicCopy, Until};

/// The shortest time between two observations of a busy source.
const BUSY_WAIT: Duration = Duration::from_millis(250);

/// How a promotion behaves.
#[derive(Clone, Copy, Debug)]
pub struct PromoteOptions {
    /// For topics that have no copy yet.
    pub replication_factor: Option<i16>,
    /// How long the source must be unchanged.
    pub idle: Duration,
    /// How long to wait for that.
    pub timeout: Duration,
    /// Whether retention settings and compacted topics are compared first. Only their copies can miss a deletion.
    pub verifies: bool,
    /// Whether the source's groups are waited for, and their offsets copied.
    pub brings_groups: bool,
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

/// The source at one moment.
struct Observation {
    at: Instant,
    bounds: Vec<Bounds>,
    /// `Err` while offsets are pending in a transaction, or a coordinator is loading.
    groups: Result<Groups, ClientError>,
    readers: Vec<String>,
}

/// The topics that are being promoted.
struct Pending {
    topics: Vec<Arc<TopicCopy>>,
    partitions: Vec<Partition>,
}

impl Pending {
    fn new(topics: Vec<Arc<TopicCopy>>) -> Self {
        let partitions = Partition::all_of(&topics);
        Self { topics, partitions }
    }

    fn names(&self) -> BTreeSet<&str> {
        (self.topics.iter().map(|topic| topic.name.as_str())).collect_btree()
    }

    fn partitions_where(&self, applies: impl Fn(usize) -> bool) -> Option<String> {
        let found = (self.partitions.iter().enumerate()).filter(|(at, _)| applies(*at));
        let mut found = found.map(|(_, partition)| partition).peekable();
        found.peek().is_some().then(|| some_of(found))
    }

    /// What keeps the source from being quiet at one moment.
    fn busy_at(&self, seen: &Observation) -> Vec<String> {
        let open = self.partitions_where(|at| seen.bounds[at].stable < seen.bounds[at].end);
        let readers = (!seen.readers.is_empty()).then(|| some_of(&seen.readers));
        let reasons = [
            open.map(|names| format!("the open transactions in {names} to end")),
            readers.map(|names| format!("the consumers of {names} to stop")),
            (seen.groups.as_ref().err()).map(|error| format!("the groups' offsets ({error})")),
        ];
        reasons.into_iter().flatten().collect()
    }

    /// What has changed between two moments.
    fn changed(&self, before: &Observation, after: &Observation) -> Vec<String> {
        let written = self.partitions_where(|at| before.bounds[at].end != after.bounds[at].end);
        let groups = before.groups.as_ref().ok().zip(after.groups.as_ref().ok());
        let committing = groups.map(|(before, after)| committing(before, after));
        let committing = committing.filter(|names| !names.is_empty() && after.readers.is_empty());
        let reasons = [
            written.map(|names| format!("the producers of {names} to stop")),
            committing.map(|names| format!("{} to stop committing offsets", some_of(names))),
        ];
        reasons.into_iter().flatten().collect()
    }
}

/// The groups whose offsets have changed.
fn committing<'a>(before: &Groups, after: &'a Groups) -> Vec<&'a String> {
    let commits = after.commits.iter();
    let changed = commits.filter(|(name, commits)| before.commits.get(*name) != Some(commits));
    changed.map(|(name, _)| name).collect()
}

/// Tells what a promotion waits for, and ends the wait at its timeout.
struct Wait {
    deadline: Instant,
    told: String,
}

impl Migration<'_> {
    /// Returns once the selected topics take writes. An error says whether they do.
    pub async fn promote(
        &self,
        selection: &Selection,
        options: PromoteOptions,
    ) -> Result<Promoted, Error> {
        let mut wait = Wait {
            deadline: self.source.clock.now() + options.timeout,
            told: String::new(),
        };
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
        let mut partitions = pending.partitions.clone();
        for partition in Partition::all_of(&earlier) {
            ends.push(partition.topic.promoted_end(partition.id.get()));
            partitions.push(partition);
        }
        let checked = async {
            self.target.await_promotion(&partitions).await?;
            self.abort_imported_transactions(&partitions).await?;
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
        if let Some((_, groups)) = quiet.filter(|_| options.brings_groups) {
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
        if !options.brings_groups {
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
        let shares = listed.iter().filter(|group| groups::is_share_group(group));
        let shares = some_of(shares.map(|group| &group.group));
        if !shares.is_empty() {
            self.observer.warning(&format!(
                "the positions of share groups are not copied; set them with `chronik group reset-offsets` before their consumers start: {shares}"
            ));
        }
        Ok(())
    }

    /// Returns once the source is quiet, and the target has its records and its groups' offsets.
    async fn finish_copy(
        &self,
        pending: &Pending,
        options: PromoteOptions,
        wait: &mut Wait,
    ) -> Result<(Vec<Bounds>, Groups), Error> {
        let mut before = self.observe(pending, options).await?;
        let (mut copied, mut verified) = (Vec::new(), None);
        loop {
            self.copy_rest(pending, &copied, &before.bounds).await?;
            copied.clone_from(&before.bounds);
            let mut reasons = pending.busy_at(&before);
            let was_quiet = reasons.is_empty();
            let pause = if was_quiet { options.idle } else { BUSY_WAIT };
            self.source.clock.sleep_until(before.at + pause).await;
            let after = self.observe(pending, options).await?;
            if was_quiet {
                reasons = pending.busy_at(&after);
            }
            reasons.splice(0..0, pending.changed(&before, &after));
            if let (true, Ok(groups)) = (reasons.is_empty(), &after.groups) {
                let ends: Vec<_> = after.bounds.iter().map(|bounds| bounds.end).collect();
                if verified.as_ref() != Some(&ends) && self.check_copy(pending, options).await? {
                    // The comparison may have taken long, so the source is observed once more.
                    verified = Some(ends);
                    continue;
                }
                reasons.extend(self.copy_offsets(pending, groups).await?);
                if reasons.is_empty() {
                    return Ok((after.bounds, groups.clone()));
                }
            }
            self.keep_waiting(wait, &reasons).await?;
            before = after;
        }
    }

    async fn keep_waiting(&self, wait: &mut Wait, reasons: &[String]) -> Result<(), Error> {
        let text = reasons.join(", and for ");
        if self.source.clock.now() >= wait.deadline {
            return Err(Error::Failed(format!(
                "nothing was promoted: timed out waiting for {text}"
            )));
        }
        if wait.told != text {
            self.observer.notice(&format!("waiting for {text}"));
            wait.told = text;
        }
        tokio::time::sleep(BUSY_WAIT).await;
        Ok(())
    }

    async fn observe(
        &self,
        pending: &Pending,
        options: PromoteOptions,
    ) -> Result<Observation, Error> {
        let (client, topics) = (&self.source.client, pending.names());
        let bounds = self.source.bounds(&pending.partitions).await?;
        let groups = match options.brings_groups {
            true => Groups::read(client, &topics).await,
            false => Ok(Groups::default()),
        };
        if let Some(error) = groups.as_ref().err().filter(|error| !error.is_retriable()) {
            return Err(Error::Source(error.clone()));
        }
        let readers = match &groups {
            Ok(groups) => (groups.readers(client, &topics).await).map_err(Error::Source)?,
            Err(_) => Vec::new(),
        };
        Ok(Observation {
            at: self.source.clock.now(),
            bounds,
            groups,
            readers,
        })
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
        if let Some(names) = pending.partitions_where(|at| bounds[at].stable < bounds[at].end) {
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

    /// Writes the groups' offsets, or returns what prevents that.
    async fn copy_offsets(
        &self,
        pending: &Pending,
        source: &Groups,
    ) -> Result<Option<String>, Error> {
        if source.commits.is_empty() {
            return Ok(None);
        }
        let client = &self.target.client;
        let target = match Groups::read(client, &pending.names()).await {
            Ok(target) => target,
            Err(error) if error.is_retriable() => {
                return Ok(Some(format!("the target's groups ({error})")));
            }
            Err(error) => return Err(Error::Target(error)),
        };
        let plan = source.plan(&target);
        if !plan.busy.is_empty() {
            return Ok(Some(format!(
                "the consumers of {} to stop at the target, where their offsets must be set",
                some_of(plan.busy)
            )));
        }
        groups::commit(client, plan.commits)
            .await
            .map_err(Error::Target)?;
        for (names, text) in [
            (
                plan.kept,
                "these groups are running at the target, and keep their later offsets",
            ),
            (
                plan.replaced,
                "the source's offsets replace later ones at the target",
            ),
        ] {
            if !names.is_empty() {
                self.observer
                    .warning(&format!("{text}: {}", some_of(names)));
            }
        }
        Ok(None)
    }

    /// A running copy may have brought a late transaction without its marker, which no coordinator would end.
    async fn abort_imported_transactions(&self, partitions: &[Partition]) -> Result<(), Error> {
        let mut partitions = partitions.to_vec();
        partitions.retain(|it| it.id.get() < it.topic.target_partitions);
        let bounds = self.target.bounds(&partitions).await?;
        let open = (partitions.iter().zip(bounds)).filter(|(_, bounds)| bounds.stable < bounds.end);
        let open: BTreeSet<_> = open
            .map(|(it, _)| (it.topic.name.clone(), it.id))
            .collect_btree();
        if open.is_empty() {
            return Ok(());
        }
        let client = &self.target.client;
        for ((topic, id), producers) in client
            .describe_producers(&open)
            .await
            .map_err(Error::Target)?
        {
            for producer in producers {
                if producer.transaction_start.is_some() && producer.identity.id.is_imported() {
                    let epoch = producer.coordinator_epoch;
                    let aborted = client.write_abort_marker(&topic, id, producer.identity, epoch);
                    aborted.await.map_err(Error::Target)?;
                }
            }
        }
        Ok(())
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
