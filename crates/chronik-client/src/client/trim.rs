//! Deletes the oldest records of a topic, after a plan that names each partition's new start.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_types::{CollectBTree, Offset, PartitionId, Timestamp};

use super::{Client, OffsetSpec};
use crate::ClientError;

/// Where the partitions should begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TrimTarget {
    /// At this offset.
    Offset(Offset),
    /// At the first record that is not older than this.
    Time(Timestamp),
    /// After the last record.
    End,
}

/// The change of one partition's log start offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlannedTrim {
    /// The partition.
    pub partition: PartitionId,
    /// Its log start offset.
    pub from: Offset,
    /// Its new log start offset, from `from` to `end`.
    pub to: Offset,
    /// Its high watermark.
    pub end: Offset,
}

/// A partition that could not be trimmed.
#[derive(Debug)]
pub struct TrimFailure {
    /// The partition.
    pub partition: PartitionId,
    /// The cause.
    pub error: ClientError,
    /// The partitions that are trimmed already.
    pub trimmed: Vec<PartitionId>,
}

impl TrimFailure {
    /// The message for a user, with `cause` as the text of the error.
    pub fn describe(&self, topic: &str, cause: &str) -> String {
        let mut text = format!("cannot trim {topic}-{}: {cause}", self.partition);
        if !self.trimmed.is_empty() {
            let trimmed: Vec<_> = self.trimmed.iter().map(ToString::to_string).collect();
            text += &format!("; already trimmed: partitions {}", trimmed.join(","));
        }
        text
    }
}

impl Client {
    /// Finds the new log start offsets of some partitions, and deletes nothing.
    pub fn plan_trim<'a>(
        &'a self,
        topic: &'a str,
        partitions: &'a [PartitionId],
        target: TrimTarget,
    ) -> BoxFuture<'a, Result<Vec<PlannedTrim>, ClientError>> {
        let find = move |spec| async move {
            let specs: Vec<_> = partitions.iter().map(|id| (*id, spec)).collect();
            let listed = self.list_offsets(topic, &specs).await?.into_iter();
            let found = listed.filter_map(|(id, found)| Some((id, found?.offset)));
            Ok::<BTreeMap<_, _>, ClientError>(found.collect_btree())
        };
        Box::pin(async move {
            let starts = find(OffsetSpec::Earliest).await?;
            // Before the lookup by time: a record that arrives after that must not be deleted.
            let ends = find(OffsetSpec::Latest).await?;
            let by_time = match target {
                TrimTarget::Time(time) => find(OffsetSpec::At(time)).await?,
                TrimTarget::Offset(_) | TrimTarget::End => BTreeMap::new(),
            };
            let plan = partitions.iter().map(|&partition| {
                let from = starts.get(&partition).copied().unwrap_or(Offset::ZERO);
                let end = ends.get(&partition).map_or(from, |end| from.max(*end));
                let to = match target {
                    TrimTarget::Offset(offset) => offset,
                    TrimTarget::Time(_) => by_time.get(&partition).copied().unwrap_or(end),
                    TrimTarget::End => end,
                };
                PlannedTrim {
                    partition,
                    from,
                    to: to.clamp(from, end),
                    end,
                }
            });
            Ok(plan.collect())
        })
    }

    /// Deletes the records of partitions before these offsets, and returns their new log start offsets.
    pub fn trim<'a>(
        &'a self,
        topic: &'a str,
        offsets: &'a [(PartitionId, Offset)],
    ) -> BoxFuture<'a, Result<BTreeMap<PartitionId, Offset>, TrimFailure>> {
        Box::pin(async move {
            // Together, because a tiered partition takes some seconds. Those that fail are repeated one by one.
            let mut starts = self.try_delete_records(topic, offsets).await;
            for &(partition, offset) in offsets {
                if starts.contains_key(&partition) {
                    continue;
                }
                let deleted = self.delete_records(topic, partition, Some(offset)).await;
                let start = deleted.map_err(|error| TrimFailure {
                    partition,
                    error,
                    trimmed: starts.keys().copied().collect(),
                })?;
                starts.insert(partition, start);
            }
            Ok(starts)
        })
    }
}
