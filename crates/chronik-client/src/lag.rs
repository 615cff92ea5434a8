//! A consumer group's lag, as the commands and the console show it.
//!
//! A partition belongs to a group if the group has committed an offset for it, or if it is assigned to a member. If a
//! partition has no committed offset, its lag is counted from the log start offset, because the consumer's
//! `auto.offset.reset` is unknown. The lag of a share group comes from the brokers, because they know which records
//! after the group's start offset have completed delivery. Deleted records never count towards the lag. Out of scope:
//! sending the requests, which the callers do.

use std::collections::BTreeMap;

use chronik_protocol::FailedCounts;
use chronik_types::{Offset, PartitionId};

use crate::{GroupMember, GroupOffsets};

/// A topic name and a partition id.
pub type NamedPartition = (String, PartitionId);

/// The start and end offsets of a partition's log. Each offset is `None` if no leader has reported it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogBounds {
    /// The log start offset.
    pub start: Option<Offset>,
    /// The high watermark.
    pub end: Option<Offset>,
}

/// How far a group has read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Positions {
    /// The committed offsets, or the start offsets of a share group.
    pub offsets: GroupOffsets,
    /// For a share group, the lags that the brokers report.
    pub share_lags: Option<BTreeMap<NamedPartition, i64>>,
    /// A share group's failed jobs and those that are being retried, in the partitions that have any.
    pub failed_jobs: BTreeMap<NamedPartition, FailedCounts>,
}

impl From<GroupOffsets> for Positions {
    fn from(offsets: GroupOffsets) -> Self {
        Self {
            offsets,
            share_lags: None,
            failed_jobs: BTreeMap::new(),
        }
    }
}

/// How far a group has read one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Progress<'a> {
    /// The partition.
    pub partition_key: NamedPartition,
    /// The group's committed offset, or the start offset of a share group.
    pub committed: Option<Offset>,
    /// The members that read the partition. Only in a share group can several members read one partition.
    pub members: Vec<&'a GroupMember>,
    /// Whether the group is a share group.
    pub is_shared: bool,
    /// The lag of a share group, if the brokers report it.
    pub reported_lag: Option<i64>,
    /// The numbers of a share group's failed jobs.
    pub jobs: FailedCounts,
    /// The log's bounds, or `None` if the partition does not exist or the user may not describe it.
    pub bounds: Option<LogBounds>,
}

impl Progress<'_> {
    /// The high watermark, if it is known.
    pub fn end(&self) -> Option<Offset> {
        self.bounds?.end
    }

    /// The lag as Kafka's tools show it: negative if the committed offset is beyond the end.
    pub fn lag(&self) -> Option<i64> {
        if self.reported_lag.is_some() || self.is_unstarted() {
            return self.reported_lag;
        }
        let end = self.end()?;
        // Clamp the start to the end. The two offsets come from separate requests, so the start may be ahead of the
        // end.
        let start = self.bounds?.start.map(|start| start.min(end));
        let next = self.committed.max(start)?;
        Some(end.get().saturating_sub(next.get()))
    }

    /// Whether this is a share group that has not fetched from the partition yet. A share group gets its start offset
    /// on its first fetch, and has no lag until then.
    fn is_unstarted(&self) -> bool {
        self.is_shared && self.committed.is_none()
    }

    /// The records that the group has not read; never negative.
    pub fn unread(&self) -> Option<i64> {
        self.lag().map(|lag| lag.max(0))
    }
}

/// Returns the partitions that a group reads, in sorted order. Their log bounds are not filled in.
pub fn partitions<'a>(positions: &Positions, members: &'a [GroupMember]) -> Vec<Progress<'a>> {
    let Positions {
        offsets,
        share_lags,
        failed_jobs,
    } = positions;
    let mut owners = BTreeMap::new();
    owners.extend(
        offsets
            .keys()
            .map(|partition_key| (partition_key.clone(), Vec::new())),
    );
    for member in members {
        for (topic, ids) in &member.assigned {
            for id in ids {
                owners.entry((topic.clone(), *id)).or_default().push(member);
            }
        }
    }
    let progress = |(partition_key, members)| Progress {
        committed: offsets.get(&partition_key).copied(),
        is_shared: share_lags.is_some(),
        jobs: failed_jobs.get(&partition_key).copied().unwrap_or_default(),
        reported_lag: share_lags
            .as_ref()
            .and_then(|lags| lags.get(&partition_key).copied()),
        partition_key,
        members,
        bounds: None,
    };
    owners.into_iter().map(progress).collect()
}

/// Adds the bounds of the partitions that exist.
pub fn set_bounds(partitions: &mut [Progress<'_>], bounds: &BTreeMap<NamedPartition, LogBounds>) {
    for partition in partitions {
        partition.bounds = bounds.get(&partition.partition_key).copied();
    }
}

/// The total of a group's unread records, or `None` if the lag of an existing partition is unknown.
pub fn total(partitions: &[Progress<'_>]) -> Option<i64> {
    let mut existing = partitions
        .iter()
        .filter(|progress| progress.bounds.is_some() && !progress.is_unstarted());
    existing.try_fold(0_i64, |sum, progress| {
        Some(sum.saturating_add(progress.unread()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition_key(id: i32) -> NamedPartition {
        ("t".to_owned(), PartitionId::new(id))
    }

    fn bounds(start: Option<i64>, end: Option<i64>) -> LogBounds {
        LogBounds {
            start: start.map(Offset::new),
            end: end.map(Offset::new),
        }
    }

    #[test]
    fn lag_counts_from_the_commit_or_from_the_log_start_whichever_is_later() {
        for (committed, start, end, expected) in [
            (Some(4), Some(0), Some(10), Some(6)),
            (Some(4), Some(7), Some(10), Some(3)),
            (Some(4), None, Some(10), Some(6)),
            (Some(4), Some(12), Some(10), Some(0)),
            (Some(10), Some(0), Some(4), Some(-6)),
            (Some(4), Some(0), None, None),
            (None, Some(7), Some(10), Some(3)),
            (None, None, Some(10), None),
        ] {
            let progress = Progress {
                partition_key: partition_key(0),
                committed: committed.map(Offset::new),
                members: Vec::new(),
                is_shared: false,
                jobs: FailedCounts::default(),
                reported_lag: None,
                bounds: Some(bounds(start, end)),
            };
            assert_eq!(progress.lag(), expected, "{progress:?}");
        }
    }

    #[test]
    fn the_total_has_assigned_partitions_without_a_commit_and_no_deleted_ones() {
        let members = [GroupMember {
            id: "m".to_owned(),
            instance: None,
            client_id: String::new(),
            host: String::new(),
            assigned: [("t".to_owned(), [0, 1, 9].map(PartitionId::new).into())].into(),
        }];
        let offsets = [(0, 6), (2, 99)].map(|(id, at)| (partition_key(id), Offset::new(at)));
        let mut read = partitions(&GroupOffsets::from(offsets).into(), &members);
        let mut known =
            BTreeMap::from([0, 1, 2, 3].map(|id| (partition_key(id), bounds(Some(0), Some(10)))));
        set_bounds(&mut read, &known);
        assert_eq!(total(&read), Some(4 + 10));
        known.insert(partition_key(1), LogBounds::default());
        set_bounds(&mut read, &known);
        assert_eq!(total(&read), None);

        let shared = Positions {
            failed_jobs: BTreeMap::new(),
            offsets: [(partition_key(0), Offset::new(6))].into(),
            share_lags: Some([(partition_key(0), 1)].into()),
        };
        let members = [members[0].clone(), members[0].clone()];
        let mut read = partitions(&shared, &members);
        set_bounds(&mut read, &known);
        assert_eq!((total(&read), read[0].members.len()), (Some(1), 2));
    }
}
