//! The lag of the groups that this node coordinates, whichever nodes have the replicas.
//!
//! The number of series is limited. Beyond the limit, lags are summed into series with fewer labels, so that a sum over
//! the metric still includes every partition.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use chronik_controller::MetadataImage;
use chronik_metrics::{Family, Scrape};
use chronik_types::{CollectBTree, Offset, PartitionId};
use prometheus_client::metrics::MetricType;
use tokio::task::coop::consume_budget;

use super::GroupCoordinator;
use super::report::{LABEL_MAX, SERIES_MAX};
use crate::replica::replication::TopicIdPartition;

/// Finds the log start offset and the high watermark of any partition in the cluster.
pub(crate) trait BoundsSource: Sync {
    /// Leaves out the partitions whose offsets cannot be found.
    fn bounds(
        &self,
        partitions: BTreeSet<TopicIdPartition>,
    ) -> impl Future<Output = BTreeMap<TopicIdPartition, Range<Offset>>> + Send;
}

pub(super) type AllBounds = BTreeMap<TopicIdPartition, LogBounds>;

/// The start and end offsets of an in-sync replica's log.
#[derive(Clone, Copy)]
pub(super) struct LogBounds {
    log_start: Offset,
    high_watermark: Offset,
    log_end: Offset,
}

impl LogBounds {
    /// Returns the end offset from which a group's lag is computed. This is normally the high watermark. A follower's
    /// high watermark trails that of the leader, so the group's committed offset may be above it. In that case the
    /// committed offset is returned instead, so that the lag is 0 rather than negative. The result never exceeds the
    /// log end offset.
    pub(super) fn end(self, committed: Offset) -> Offset {
        self.high_watermark.max(committed.min(self.log_end))
    }

    /// The number of unread records that are still in the log. As in Kafka's tools, the number is negative if the
    /// committed offset is beyond the log end offset. That happens after the topic is deleted and re-created.
    pub(super) fn lag(self, committed: Offset) -> i64 {
        let next = committed.max(self.log_start);
        self.end(next).get().saturating_sub(next.get())
    }
}

impl GroupCoordinator {
    /// Adds the metric of consumer lag. Groups with members get the most detailed series.
    pub(crate) async fn add_lags(
        &self,
        scrape: &mut Scrape,
        image: &Arc<MetadataImage>,
        source: &impl BoundsSource,
    ) {
        let _alone = self.page.lock().await;
        let groups = self.commits(image, usize::MAX).await;
        let mut partitions = BTreeSet::new();
        for commits in &groups {
            consume_budget().await;
            partitions.extend(commits.offsets.iter().map(|(key, _)| *key));
        }
        let bounds = self.bounds(partitions, source).await;
        let help = "High watermark minus committed offset, or minus the log start if that is later; negative if the \
                    group is beyond the end.";
        let mut series = LagSeries::new(
            scrape.family(MetricType::Gauge, "group_lag", help),
            SERIES_MAX,
        );
        let mut left_out = 0;
        for commits in &groups {
            consume_budget().await;
            let lags = commits.offsets.iter().filter_map(|(key, committed)| {
                let topic = image
                    .topic_by_id(key.0)
                    .filter(|_| !image.is_trashed(key.0))?
                    .name
                    .as_str();
                Some((topic, key.1, bounds.get(key)?.lag(*committed)))
            });
            left_out +=
                commits.offsets.len() - series.add(&commits.group, &lags.collect::<Vec<_>>());
        }
        series.finish();
        let help = "Committed offsets without a lag series of their own: summed with others, or the partition's \
                    leader did not respond.";
        scrape.gauge("group_lag_left_out", help, left_out);
    }

    /// Finds the bounds of partitions. Call this after reading the committed offsets, because a later commit could lie
    /// beyond the bounds.
    pub(super) async fn bounds(
        &self,
        partitions: BTreeSet<TopicIdPartition>,
        source: &impl BoundsSource,
    ) -> AllBounds {
        let found = source.bounds(partitions).await.into_iter();
        let bounds = found.map(|(key, range)| {
            let local = self.runtime.replicas.get(key.0, key.1).ok();
            let bounds = LogBounds {
                log_start: range.start,
                high_watermark: range.end,
                log_end: local.map_or(range.end, |replica| replica.log_offsets().log_end),
            };
            (key, bounds)
        });
        bounds.collect_btree()
    }
}

/// A partition's topic and index, and a group's lag in it.
type Lag<'a> = (&'a str, PartitionId, i64);

/// Writes each group's lag by partition, by topic or as one sum, whichever still fits.
struct LagSeries<'a> {
    family: &'a mut Family,
    partitions_left: usize,
    topics_left: usize,
    groups_left: usize,
    /// The lag of the groups that have no series.
    rest: Option<i64>,
}

impl<'a> LagSeries<'a> {
    const fn new(family: &'a mut Family, series_max: usize) -> Self {
        Self {
            family,
            partitions_left: series_max,
            topics_left: series_max,
            groups_left: series_max,
            rest: None,
        }
    }

    /// Adds a group, and returns how many of its partitions got a series of their own.
    fn add(&mut self, group: &str, lags: &[Lag<'_>]) -> usize {
        let sum = |lags: &[Lag<'_>]| lags.iter().map(|lag| lag.2).fold(0, i64::saturating_add);
        let topics = || lags.chunk_by(|previous, next| previous.0 == next.0);
        let take = |left: &mut usize, count| {
            let after = left.checked_sub(count).filter(|_| group.len() <= LABEL_MAX);
            after.map(|after| *left = after).is_some()
        };
        if take(&mut self.partitions_left, lags.len()) {
            for (topic, partition, lag) in lags {
                let partition = partition.to_string();
                self.family.add(
                    &[
                        ("group", group),
                        ("topic", topic),
                        ("partition", &partition),
                    ],
                    *lag,
                );
            }
            return lags.len();
        }
        if take(&mut self.topics_left, topics().count()) {
            for lags in topics() {
                self.family
                    .add(&[("group", group), ("topic", lags[0].0)], sum(lags));
            }
        } else if take(&mut self.groups_left, 1) {
            self.family.add(&[("group", group)], sum(lags));
        } else {
            self.rest = Some(self.rest.unwrap_or(0).saturating_add(sum(lags)));
        }
        0
    }

    fn finish(self) {
        if let Some(rest) = self.rest {
            self.family.add(&[], rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::scraped;

    #[test]
    fn only_a_group_that_committed_more_than_the_log_holds_has_a_lag_below_zero() {
        let bounds = LogBounds {
            log_start: Offset::new(4),
            high_watermark: Offset::new(10),
            log_end: Offset::new(12),
        };
        let lags = [0, 7, 10, 11, 12, 15].map(|committed| bounds.lag(Offset::new(committed)));
        assert_eq!(lags, [6, 3, 0, 0, 0, -3]);
    }

    #[test]
    fn lags_beyond_the_limit_are_summed_into_series_with_fewer_labels() {
        let lags = [("a", 0, 1), ("a", 1, 2), ("b", 0, 4)]
            .map(|(topic, id, lag)| (topic, PartitionId::new(id), lag));
        let page = scraped(|scrape| {
            let mut series = LagSeries::new(scrape.family(MetricType::Gauge, "lag", ""), 3);
            assert_eq!(series.add(&"x".repeat(LABEL_MAX + 1), &lags), 0);
            let own = ["g", "h", "i", "j", "k", "l"].map(|group| series.add(group, &lags));
            assert_eq!(own, [3, 0, 0, 0, 0, 0]);
            series.finish();
        });
        let series: Vec<_> = page
            .lines()
            .filter_map(|line| line.strip_prefix("chronik_lag"))
            .collect();
        let expected = [
            r#"{group="g",topic="a",partition="0"} 1"#,
            r#"{group="g",topic="a",partition="1"} 2"#,
            r#"{group="g",topic="b",partition="0"} 4"#,
            r#"{group="h",topic="a"} 3"#,
            r#"{group="h",topic="b"} 4"#,
            r#"{group="i"} 7"#,
            r#"{group="j"} 7"#,
            r#"{group="k"} 7"#,
            " 14",
        ];
        assert_eq!(series, expected);
    }
}
