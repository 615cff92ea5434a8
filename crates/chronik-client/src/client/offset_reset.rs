//! Plans the reset of a group's offsets for the CLI and the console. Nothing is committed here.
//!
//! An offset that is out of range is clamped to the partition's start or end, as in Kafka's tool.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_types::{Offset, PartitionId, Timestamp};

use super::{Client, GroupOffsets, IfMissing, OffsetSpec};
use crate::lag::NamedPartition;
use crate::{ClientError, Topic};

/// The position to reset a group's offsets to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResetTarget {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// A specific offset.
    Offset(i64),
    /// The first record at or after this time, or the end of the partition if there is none.
    Time(Timestamp),
    /// The committed offset, shifted by this amount. A partition without a committed offset is left out.
    Shift(i64),
}

/// A topic and which of its partitions to reset. `None` means all partitions.
pub type ResetScope = (String, Option<Vec<PartitionId>>);

/// The new offsets of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ResetPlan {
    /// The partitions that are reset.
    pub offsets: BTreeMap<NamedPartition, PlannedOffset>,
    /// Partitions with a committed offset that are left out, because they no longer exist.
    pub missing: Vec<NamedPartition>,
}

/// The new offset of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlannedOffset {
    /// The offset that the group has now.
    pub committed: Option<Offset>,
    /// The offset that the target resolves to, which may be out of range.
    pub requested: i64,
    /// The requested offset, clamped to the partition's range.
    pub offset: Offset,
    /// The group's lag after the reset.
    pub lag: i64,
}

impl Client {
    /// Plans a reset of the partitions in `scope`. Without a scope, it covers all partitions for which the group has a
    /// committed offset.
    pub fn plan_reset<'a>(
        &'a self,
        group: &'a str,
        scope: Option<&'a [ResetScope]>,
        target: ResetTarget,
    ) -> BoxFuture<'a, Result<ResetPlan, ClientError>> {
        Box::pin(async move {
            let described = self.describe_group(group).await?;
            let committed = self.group_positions(&described).await?.offsets;
            let mut plan = ResetPlan::default();
            let mut wanted = Partitions::new();
            match scope {
                None => (wanted, plan.missing) = existing(&committed, &self.all_topics().await?),
                Some(scope) => {
                    for (topic, ids) in scope {
                        let all = self.topic(topic, IfMissing::Fail).await?.partitions;
                        let ids = ids.clone().unwrap_or_else(|| all.into_keys().collect());
                        wanted.entry(topic.clone()).or_default().extend(ids);
                    }
                }
            }
            for (topic, mut ids) in wanted {
                ids.sort_unstable();
                ids.dedup();
                let starts = self.offsets_at(&topic, &ids, OffsetSpec::Earliest).await?;
                let found = match target {
                    ResetTarget::Time(at) => {
                        self.offsets_at(&topic, &ids, OffsetSpec::At(at)).await?
                    }
                    _ => BTreeMap::new(),
                };
                let ends = self.offsets_at(&topic, &ids, OffsetSpec::Latest).await?;
                for id in ids {
                    let partition_key = (topic.clone(), id);
                    let planned = starts.get(&id).zip(ends.get(&id)).and_then(|(start, end)| {
                        let committed = committed.get(&partition_key);
                        let found = found.get(&id);
                        target.apply(committed.copied(), found.copied(), *start..*end)
                    });
                    plan.offsets
                        .extend(planned.map(|planned| (partition_key, planned)));
                }
            }
            Ok(plan)
        })
    }

    async fn offsets_at(
        &self,
        topic: &str,
        ids: &[PartitionId],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<PartitionId, Offset>, ClientError> {
        let wanted: Vec<_> = ids.iter().map(|id| (*id, spec)).collect();
        let mut offsets = BTreeMap::new();
        for (id, found) in self.list_offsets(topic, &wanted).await? {
            offsets.extend(found.map(|found| (id, found.offset)));
        }
        Ok(offsets)
    }
}

impl ResetTarget {
    /// Resolves the target for one partition. `found` is the offset of the first record at or after the target's time,
    /// if there is such a record.
    fn apply(
        self,
        committed: Option<Offset>,
        found: Option<Offset>,
        log: std::ops::Range<Offset>,
    ) -> Option<PlannedOffset> {
        let requested = match self {
            Self::Earliest => log.start.get(),
            Self::Latest => log.end.get(),
            Self::Offset(offset) => offset,
            Self::Time(_) => found.unwrap_or(log.end).get(),
            Self::Shift(count) => committed?.get().saturating_add(count),
        };
        let offset = requested.max(log.start.get()).min(log.end.get());
        Some(PlannedOffset {
            committed,
            requested,
            offset: Offset::new(offset),
            lag: log.end.get() - offset,
        })
    }
}

type Partitions = BTreeMap<String, Vec<PartitionId>>;

/// Splits the partitions that have a committed offset into existing partitions and missing partitions. A partition is
/// missing if its topic was deleted, or was recreated with fewer partitions.
fn existing(
    committed: &GroupOffsets,
    topics: &BTreeMap<String, Topic>,
) -> (Partitions, Vec<NamedPartition>) {
    let mut existing = Partitions::new();
    let mut missing = Vec::new();
    for (topic, id) in committed.keys() {
        if topics
            .get(topic)
            .is_some_and(|found| found.partitions.contains_key(id))
        {
            existing.entry(topic.clone()).or_default().push(*id)
        } else {
            missing.push((topic.clone(), *id))
        }
    }
    (existing, missing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Partition;

    #[test]
    fn a_target_outside_the_partition_moves_to_its_nearest_end() {
        let plan = |target: ResetTarget, committed: Option<i64>| {
            let log = Offset::new(2)..Offset::new(5);
            let planned = target.apply(committed.map(Offset::new), None, log)?;
            Some((planned.requested, planned.offset.get(), planned.lag))
        };
        assert_eq!(plan(ResetTarget::Earliest, None), Some((2, 2, 3)));
        assert_eq!(plan(ResetTarget::Offset(99), None), Some((99, 5, 0)));
        assert_eq!(plan(ResetTarget::Shift(-9), Some(4)), Some((-5, 2, 3)));
        assert_eq!(plan(ResetTarget::Shift(1), None), None);
        let future = ResetTarget::Time(Timestamp::from_millis(7));
        assert_eq!(plan(future, Some(3)), Some((5, 5, 0)));
    }

    #[test]
    fn committed_partitions_that_no_longer_exist_are_left_out_and_named() {
        let partition = Partition {
            leader: None,
            leader_epoch: None,
            replicas: Vec::new(),
            isr: Vec::new(),
            offline: Vec::new(),
        };
        let smaller = Topic {
            id: None,
            internal: false,
            partitions: BTreeMap::from([(PartitionId::new(0), partition)]),
        };
        let topics = BTreeMap::from([("smaller".to_owned(), smaller)]);
        let partition_keys = [("gone", 0), ("smaller", 1), ("smaller", 0)];
        let partition_keys =
            partition_keys.map(|(topic, id)| (topic.to_owned(), PartitionId::new(id)));
        let committed = partition_keys
            .clone()
            .map(|partition_key| (partition_key, Offset::new(5)));
        let (wanted, missing) = existing(&committed.into(), &topics);
        let first = vec![PartitionId::new(0)];
        assert_eq!(wanted, Partitions::from([("smaller".to_owned(), first)]));
        assert_eq!(missing, partition_keys[..2]);
    }
}
