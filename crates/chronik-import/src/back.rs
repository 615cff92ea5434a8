//! Reverses a migration: copies the records committed since the promotion back to the source, and translates the
//! groups' offsets.
//!
//! ```text
//! wait for the target's clients ─► compare every partition ─► write the rest ─► offsets ─► check
//! ```
//! Invariant: a partition is written only if the records that the source has gained since the promotion are a prefix of
//! those that the target has gained. This lets a second run resume without stored state, and detects writes to the
//! source by other producers.
//! Out of scope: resuming after retention or compaction at the target has removed a record that was already copied
//! back.

mod deleted;
mod partition;
mod writer;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_client::ConfigTarget;
use chronik_client::lag::NamedPartition;
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, Offset};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::error::Error;
use crate::groups::Groups;
use crate::migration::Migration;
use crate::quiet::{Pending, QuietOptions, Wait};
use crate::route::{Bounds, Partition};
use crate::selection::Selection;
use crate::topic_copy::{TOPICS_PER_REQUEST, TopicCopy};
use chronik_config::name::{MAX_MESSAGE_BYTES, SHARE_ORDER};
use partition::PartitionCopyBack;
use writer::Writer;

const PARTITIONS_AT_ONCE: usize = 16;
const UNDONE: &str = "nothing was copied back";

/// The result of copying back to the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyBackReport {
    /// The topics that are now completely copied back to the source.
    pub topics: Vec<String>,
    /// The records that this run has written.
    pub records: u64,
    /// The records that earlier runs had written.
    pub earlier_records: u64,
    /// The groups that have offsets for these topics.
    pub groups: Vec<String>,
}

fn refusal(reason: impl std::fmt::Display) -> Error {
    Error::Failed(format!("{UNDONE}: {reason}"))
}

impl Migration<'_> {
    /// Copies the selected topics back, and returns once the source has the records and the groups' offsets.
    pub async fn back(
        &self,
        selection: &Selection,
        options: QuietOptions,
    ) -> Result<CopyBackReport, Error> {
        let pending = Pending::new(self.promoted_topics(selection).await?);
        self.warn_of_key_order().await;
        let mut wait = Wait::new(&self.target, self.observer, options, UNDONE);
        let mut before = wait.observe(&pending).await?;
        let (bounds, mut groups) = loop {
            let (after, reasons) = wait.observe_after(&pending, &before).await?;
            if let (true, Ok(groups)) = (reasons.is_empty(), &after.groups) {
                break (after.bounds, groups.clone());
            }
            wait.keep_waiting(&reasons).await?;
            before = after;
        };
        let failed = Box::pin(self.target.with_failed_jobs(&groups)).await?;
        if !failed.is_empty() {
            self.observer.warning(&format!(
                "the failed jobs of these share groups are not copied back, so retry or discard them first: {}",
                some_of(failed.chunk_by(|a, b| a.0 == b.0).map(|of_group| &of_group[0].0))
            ));
        }
        let mut returns = Box::pin(self.compare(&pending, &bounds, &groups)).await?;
        let earlier_records = returns
            .iter()
            .map(PartitionCopyBack::records_at_source)
            .sum();
        let records = Box::pin(self.write_rest(&pending, &mut returns))
            .await
            .map_err(|error| {
                Error::Failed(format!("{error}. Run the command again to continue"))
            })?;
        let returns: BTreeMap<_, _> = returns
            .iter()
            .map(|returned| (partition_key(&returned.partition), returned))
            .collect_btree();
        for (partition_key, commit) in groups.commits.values_mut().flatten() {
            if let Some(returned) = returns.get(partition_key) {
                commit.offset = Offset::new(returned.translate(commit.offset.get()));
            }
        }
        let names = pending.names();
        let undone = "the records are copied back, but not the groups' offsets";
        let mut wait = Wait::new(&self.source, self.observer, options, undone);
        while let Some(reason) = self
            .source
            .set_offsets(&groups, &names, self.observer)
            .await?
        {
            wait.keep_waiting(&[reason]).await?;
        }
        let now = self.target.bounds(&pending.partitions).await?;
        if let Some(names) = pending.partitions_where(|at| now[at].end != bounds[at].end) {
            return Err(Error::Failed(format!(
                "the target was written to meanwhile: {names}. Stop its producers, and run the command again"
            )));
        }
        Ok(CopyBackReport {
            topics: names.into_iter().map(str::to_owned).collect(),
            records,
            earlier_records,
            groups: groups.commits.into_keys().collect(),
        })
    }

    /// Warns of the share groups with key order, which they lose at the source.
    async fn warn_of_key_order(&self) {
        let client = &self.target.client;
        let mut ordered = Vec::new();
        for group in client.configured_groups().await.unwrap_or_default() {
            let configs = client
                .describe_configs(&ConfigTarget::Group(group.clone()))
                .await;
            let mut configs = configs.into_iter().flatten();
            if configs
                .any(|entry| entry.name == SHARE_ORDER && entry.value.as_deref() == Some("key"))
            {
                ordered.push(group);
            }
        }
        if !ordered.is_empty() {
            self.observer.warning(&format!(
                "Kafka has no {SHARE_ORDER}, so the order of each key will be lost for these share groups: {}",
                some_of(ordered)
            ));
        }
    }

    /// Returns the selected topics that were promoted. The other topics need no copying back, because the source still
    /// has all their records.
    async fn promoted_topics(&self, selection: &Selection) -> Result<Vec<Arc<TopicCopy>>, Error> {
        let originals = self
            .source
            .client
            .all_topics()
            .await
            .map_err(Error::Source)?;
        let cluster = self.check_clusters().await?;
        let existing = self
            .target
            .client
            .all_topics()
            .await
            .map_err(Error::Target)?;
        let mut names: BTreeSet<_> = selection
            .among_copies(&existing)
            .into_iter()
            .collect_btree();
        for finding in selection.findings(existing.keys().chain(originals.keys())) {
            self.observer.warning(&finding.to_string());
        }
        names.extend(selection.named().cloned());
        let survey = (self
            .target
            .survey(&cluster, &Vec::from_iter(names), &originals))
        .await?;
        let others = some_of(survey.absent.iter().chain(&survey.foreign));
        match (others.is_empty(), &selection.names) {
            (true, _) => {}
            (false, Some(_)) => {
                return Err(refusal(format!("not a copy from this source: {others}")));
            }
            (false, None) => self.observer.warning(&format!(
                "these topics did not come from this source, and are not copied back: {others}"
            )),
        }
        let mut copies = survey.copies;
        copies.retain(TopicCopy::is_promoted);
        for copy in &copies {
            let name = &copy.name;
            let count = copy.target_partitions;
            let reason = if !copy.is_at_source {
                "the source has deleted the topic that was copied. Leave it out with --exclude"
                    .to_owned()
            } else if copy.partitions != count {
                format!(
                    "it has {count} partitions at the target and {} at the source. Add the missing ones",
                    copy.partitions
                )
            } else if copy.promoted_end(0).is_none() {
                "it has too many partitions for the target to record where they were promoted. Leave it out with \
                 --exclude".to_owned()
            } else {
                continue;
            };
            return Err(refusal(format!("{name}: {reason}")));
        }
        if copies.is_empty() {
            Err(refusal(
                "none of these topics was promoted, so the source lacks nothing",
            ))
        } else {
            Ok(copies.into_iter().map(Arc::new).collect())
        }
    }

    /// Compares each partition in both clusters to find where copying back must continue. Fails for all partitions if
    /// any one cannot be continued.
    async fn compare(
        &self,
        pending: &Pending,
        bounds: &[Bounds],
        groups: &Groups,
    ) -> Result<Vec<PartitionCopyBack>, Error> {
        let originals = self.source.bounds(&pending.partitions).await?;
        if let Some(names) = pending.partitions_where(|at| originals[at].stable < originals[at].end)
        {
            return Err(refusal(format!(
                "the source has open transactions in {names}. Stop its producers, and wait until the transactions \
                 end or time out"
            )));
        }
        let mut positions = BTreeMap::<&NamedPartition, BTreeSet<i64>>::new();
        for (partition_key, commit) in groups.commits.values().flatten() {
            positions
                .entry(partition_key)
                .or_default()
                .insert(commit.offset.get());
        }
        let compared = pending.partitions.iter().zip(originals).zip(bounds);
        let compared = compared.map(|((partition, original), copy)| {
            let positions = positions
                .get(&partition_key(partition))
                .cloned()
                .unwrap_or_default();
            PartitionCopyBack::compare(self, partition, original, *copy, positions)
        });
        let compared: Vec<_> = stream::iter(compared)
            .buffered(PARTITIONS_AT_ONCE)
            .collect()
            .await;
        let mut returns = Vec::new();
        let mut refused = Vec::new();
        for (partition, result) in pending.partitions.iter().zip(compared) {
            match result {
                Ok(found) => returns.push(found),
                Err(reason) => refused.push((partition, reason)),
            }
        }
        match &refused[..] {
            [] => Ok(returns),
            [(partition, reason)] => Err(refusal(format!("{partition}: {reason}"))),
            [(partition, reason), others @ ..] => Err(refusal(format!(
                "{partition}: {reason}. Also refused: {}",
                some_of(others.iter().map(|(partition, _)| partition))
            ))),
        }
    }

    /// Writes the records that the source lacks, and returns their number.
    async fn write_rest(
        &self,
        pending: &Pending,
        returns: &mut [PartitionCopyBack],
    ) -> Result<u64, Error> {
        let trimmed = some_of(
            returns
                .iter()
                .filter(|returned| returned.is_trimmed)
                .map(|returned| &returned.partition),
        );
        if !trimmed.is_empty() {
            self.observer.warning(&format!(
                "the target has already deleted some of the records since the promotion: {trimmed}"
            ));
        }
        let client = &self.source.client;
        let mut limits = BTreeMap::new();
        let names: Vec<_> = pending.names().into_iter().map(str::to_owned).collect();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let configs = client
                .configs_of_topics(names, Some(&[MAX_MESSAGE_BYTES]))
                .await;
            for (name, configs) in names.iter().zip(configs.map_err(Error::Source)?) {
                let limit = configs
                    .first()
                    .and_then(|entry| entry.value.as_ref()?.parse::<usize>().ok());
                limits.insert(name, limit);
            }
        }
        let producer = client.init_producer_id().await.map_err(Error::Source)?;
        let total = Cell::new(0);
        let on_written = |records: u64| {
            total.set(total.get() + records);
            self.observer.returning(total.get());
        };
        let written = returns.iter_mut().map(|returned| {
            let limit = limits[&returned.partition.topic.name];
            let writer = Writer::new(
                &self.source,
                returned.partition.clone(),
                producer,
                limit,
                &on_written,
            );
            returned.write_rest(&self.target, writer)
        });
        let written = stream::iter(written).buffer_unordered(PARTITIONS_AT_ONCE);
        written.try_collect::<()>().await?;
        Ok(total.get())
    }
}

fn partition_key(partition: &Partition) -> NamedPartition {
    (partition.topic.name.clone(), partition.id)
}
