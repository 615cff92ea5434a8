//! Deletes the oldest records of a topic, following a plan that gives each partition's new log start offset.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_types::{CollectBTree, Offset, PartitionId, Timestamp};

use super::{Client, OffsetSpec};
use crate::ClientError;

/// The new start of the partitions after a trim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TrimTarget {
    /// A specific offset.
    Offset(Offset),
    /// The first record at or after this time.
    Time(Timestamp),
    /// The offset after the last record.
    End,
}

/// The change of one partition's log start offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlannedTrim {
    /// The partition.
    pub partition: PartitionId,
    /// The current log start offset.
    pub from: Offset,
    /// The new log start offset, which lies between `from` and `end`.
    pub to: Offset,
    /// The high watermark.
    pub end: Offset,
}

/// A partition that could not be trimmed.
#[derive(Debug)]
pub struct TrimFailure {
    /// The partition.
    pub partition: PartitionId,
    /// The cause.
    pub error: ClientError,
    /// The partitions that have already been trimmed.
    pub trimmed: Vec<PartitionId>,
}

impl TrimFailure {
    /// Formats the failure as a message for the user, with `cause` as the text of the error.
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
            // The end offsets are read before the lookup by time, so that a record that arrives after that lookup is
            // not deleted.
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

    /// Deletes the records before the given offset in each partition, and returns the new log start offsets.
    pub fn trim<'a>(
        &'a self,
        topic: &'a str,
        offsets: &'a [(PartitionId, Offset)],
    ) -> BoxFuture<'a, Result<BTreeMap<PartitionId, Offset>, TrimFailure>> {
        Box::pin(async move {
            // First trim all partitions concurrently, because trimming a tiered partition takes several seconds. Then
            // retry the failed partitions one by one.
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
