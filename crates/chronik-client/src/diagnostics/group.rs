//! The details that the CLI and the console show next to a group's lag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_findings::Finding;
use chronik_findings::groups::causes::{Described, Row};
use chronik_types::{Offset, group_event::REBALANCE_STARTED};

use crate::each_node::{Position, Unavailable};
use crate::lag::{NamedPartition, Progress};
use crate::{
    Client, ClientError, DescribedGroup, Fetcher, FetcherOptions, PartitionRange, Start, Stop,
    node_at,
};

/// The maximum number of partitions for which the time lag is computed. The partitions with the largest offset lag come
/// first.
const TIMED_PARTITIONS_MAX: usize = 64;
/// The timeout for each step of collecting a group's details. A step that takes longer is skipped, because the group's
/// description is still useful without it.
const STEP_MAX: Duration = Duration::from_secs(2);
/// How many offsets are read to find the oldest unread record. Reading one offset is not enough, because the committed
/// offset may point at a transaction marker.
const TIMED_OFFSETS: i64 = 8;
/// Kafka's code for the ACL operation Read.
const READ: i8 = 3;

/// A group's findings, lost records and time lag.
#[derive(Debug, Default)]
pub struct GroupInsight {
    /// The coordinator's findings, followed by the causes of the current lag.
    pub findings: Vec<Finding>,
    lost: BTreeMap<NamedPartition, (i64, i64)>,
    ages_ms: BTreeMap<NamedPartition, i64>,
}

impl GroupInsight {
    /// An upper bound on the number of records that were deleted before the group had read them.
    pub fn lost(&self, row: &Progress<'_>) -> i64 {
        let (counted, upto) = self
            .lost
            .get(&row.partition_key)
            .copied()
            .unwrap_or_default();
        let ahead = |from: i64| {
            row.committed
                .zip(start(row))
                .map_or(0, |(committed, start)| {
                    start.get().saturating_sub(committed.get().max(from)).max(0)
                })
        };
        counted.saturating_add(ahead(upto)).max(ahead(0))
    }

    /// The age of the oldest unread record, if the user may read it.
    pub fn lag_ms(&self, row: &Progress<'_>) -> Option<i64> {
        if row.unread() == Some(0) {
            Some(0)
        } else {
            self.ages_ms.get(&row.partition_key).copied()
        }
    }
}

fn start(row: &Progress<'_>) -> Option<Offset> {
    row.bounds?.start
}

impl Client {
    /// Collects the findings, lost records and time lag of a group. The log bounds of `rows` must already be filled in.
    pub async fn group_insight(
        &self,
        group: &DescribedGroup,
        rows: &[Progress<'_>],
    ) -> GroupInsight {
        let cluster = self.cluster();
        let coordinator = node_at(&group.coordinator).or_else(|| {
            cluster
                .brokers
                .iter()
                .find_map(|(id, broker)| (broker.addr == group.coordinator).then_some(*id))
        });
        let reported = self
            .findings_of(Vec::from_iter(coordinator), Some(&group.group))
            .await;
        let lost = reported.losses.into_iter().map(|loss| {
            (
                (loss.topic, chronik_types::PartitionId::new(loss.partition)),
                (loss.records, loss.upto),
            )
        });
        let mut insight = GroupInsight {
            findings: reported.findings,
            lost: lost.collect(),
            ages_ms: BTreeMap::new(),
        };
        let mut lagging: Vec<_> = rows.iter().filter(|row| row.unread() > Some(0)).collect();
        lagging.sort_by_key(|row| std::cmp::Reverse(row.unread()));
        let stable = tokio::time::timeout(STEP_MAX, Box::pin(self.stable_offsets(&lagging)))
            .await
            .unwrap_or_default();
        lagging.truncate(TIMED_PARTITIONS_MAX);
        if !lagging.is_empty() {
            let _ = tokio::time::timeout(
                STEP_MAX,
                Box::pin(self.read_ages(&lagging, &mut insight.ages_ms)),
            )
            .await;
        }
        insight.findings.extend(causes(group, rows, &stable));
        insight
    }

    /// Reads the last stable offsets. Call this only after the end offsets were read. With this order, a last stable
    /// offset below the end offset proves that a transaction is open. Records that are appended between the two reads
    /// cannot cause that difference.
    async fn stable_offsets(&self, rows: &[&Progress<'_>]) -> BTreeMap<NamedPartition, i64> {
        let wanted: BTreeSet<_> = rows
            .iter()
            .map(|row| (row.partition_key.0.as_str(), row.partition_key.1))
            .collect();
        let mut topics = self.cluster().topics.clone();
        for (name, topic) in &mut topics {
            topic
                .partitions
                .retain(|id, _| wanted.contains(&(name.as_str(), *id)));
        }
        self.offsets_of_all(&topics, Position::LastStable, &mut Unavailable::default())
            .await
    }

    async fn read_ages(
        &self,
        rows: &[&Progress<'_>],
        ages: &mut BTreeMap<NamedPartition, i64>,
    ) -> Result<(), ClientError> {
        let names = Vec::from_iter(BTreeSet::from_iter(
            rows.iter().map(|row| row.partition_key.0.clone()),
        ));
        let rights = self.topic_rights(&names).await?;
        let mut ranges = Vec::new();
        for row in rows {
            let (topic, partition) = row.partition_key.clone();
            // Start at the committed offset instead of subtracting the lag from the end offset, because a share group's
            // lag does not count records that are already finished.
            if let Some((next, end)) = row.committed.max(start(row)).zip(row.end())
                && rights.get(&topic).is_some_and(|rights| !rights.lacks(READ))
            {
                ranges.push(PartitionRange {
                    topic,
                    partition,
                    start: Start::Offset(next),
                    stop: Stop::Offset(end.min(next.plus(TIMED_OFFSETS))),
                });
            }
        }
        let options = FetcherOptions {
            max_wait: Duration::from_millis(100),
            max_bytes: 1 << 20,
            partition_max_bytes: 32 << 10,
            batch_memory_max: 32 << 20,
            headers_max: Some(10_000),
            ..FetcherOptions::default()
        };
        let mut fetcher = Fetcher::open(self.clone(), &ranges, options).await?;
        while let Some(record) = fetcher.next().await? {
            let age = self
                .clock()
                .wall()
                .as_millis()
                .saturating_sub(record.timestamp.as_millis())
                .max(0);
            ages.entry((record.topic.to_string(), record.partition))
                .or_insert(age);
        }
        Ok(())
    }
}

fn causes(
    group: &DescribedGroup,
    rows: &[Progress<'_>],
    stable: &BTreeMap<NamedPartition, i64>,
) -> Vec<Finding> {
    let rows = rows
        .iter()
        .filter(|row| row.bounds.is_some())
        .map(|row| Row {
            topic: &row.partition_key.0,
            partition: row.partition_key.1.get(),
            committed: row.committed.map(Offset::get),
            start: start(row).map(Offset::get),
            stable: stable.get(&row.partition_key).copied(),
            end: row.end().map(Offset::get),
            has_lag: row.unread() > Some(0),
            has_member: !row.members.is_empty(),
        });
    let described = Described {
        name: &group.group,
        state: &group.state,
        protocol_type: &group.protocol_type,
        has_members: !group.members.is_empty(),
        last_rebalance: group
            .events
            .iter()
            .flatten()
            .rev()
            .find_map(|event| event.what.strip_prefix(REBALANCE_STARTED)),
        rows: rows.collect(),
    };
    described.causes()
}
