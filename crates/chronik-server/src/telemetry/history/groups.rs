//! The lag and the offsets of groups that this node has coordinated in the last hour.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use chronik_types::{Instant, Offset, PartitionId, TopicId};
use serde_json::{Value, json};

use super::{SPAN, millis};

pub(crate) const GROUPS_MAX: usize = 500;
/// The number of samples kept per group. At one sample every 30 s, they cover an hour.
const SAMPLES_MAX: usize = 120;
const NAME_BYTES_MAX: usize = 255;
const TOPICS_MAX: usize = 100;

/// The samples of groups' lag and offsets.
#[derive(Default)]
pub(crate) struct GroupHistory(BTreeMap<String, Series>);

/// Sums over the partitions for which a group has committed an offset.
#[derive(Clone, Default, Debug)]
pub(crate) struct GroupTotals {
    topics: BTreeSet<TopicId>,
    partitions: u32,
    lag: i64,
    high_watermarks: i64,
    committed_offsets: i64,
}

#[derive(Default)]
struct Series {
    /// The topics that the samples cover, so that the caller can check that the user is authorized for all of them.
    topics: BTreeSet<TopicId>,
    /// The samples, oldest first. There is always at least one.
    samples: VecDeque<Sample>,
}

struct Sample {
    at: Instant,
    partitions: u32,
    lag: i64,
    high_watermarks: i64,
    committed_offsets: i64,
}

impl GroupHistory {
    /// Adds a sample for each of the first [`GROUPS_MAX`] groups. A known group that gets no sample keeps its older
    /// samples for an hour, because the group may be missing only briefly. Such a group is dropped earlier if the
    /// history holds too many groups.
    pub(crate) fn record(&mut self, now: Instant, groups: Vec<(String, GroupTotals)>) {
        let fits = |(name, totals): &(String, GroupTotals)| {
            name.len() <= NAME_BYTES_MAX && totals.topics.len() <= TOPICS_MAX
        };
        for (name, totals) in groups.into_iter().filter(fits).take(GROUPS_MAX) {
            self.0.entry(name).or_default().push(now, totals);
        }
        let mut excess = self.0.len().saturating_sub(GROUPS_MAX);
        self.0.retain(|_, Series { samples, .. }| {
            samples.retain(|sample| now.since(sample.at) <= SPAN);
            if excess > 0 && samples.back().is_none_or(|sample| sample.at != now) {
                excess -= 1;
                return false;
            }
            !samples.is_empty()
        });
    }

    /// A group's topics, and its samples as JSON.
    pub(crate) fn report(&self, now: Instant, group: &str) -> Option<(BTreeSet<TopicId>, Value)> {
        let series = self.0.get(group)?;
        let items = series.samples.iter().map(|sample| {
            json!({
                "age_ms": millis(now.since(sample.at)),
                "partitions": sample.partitions,
                "lag": sample.lag,
                "high_watermarks": sample.high_watermarks,
                "committed_offsets": sample.committed_offsets,
            })
        });
        Some((series.topics.clone(), items.collect()))
    }
}

impl GroupTotals {
    /// Computes the totals of a group's committed offsets. `bounds` has each partition's log start offset and high
    /// watermark. Returns `None` if `bounds` lacks a partition, because the totals would then understate the lag.
    pub(crate) fn of(
        commits: &[((TopicId, PartitionId), Offset)],
        bounds: &BTreeMap<(TopicId, PartitionId), Range<Offset>>,
    ) -> Option<Self> {
        let mut totals = Self::default();
        for (partition, committed) in commits {
            let log = bounds.get(partition)?;
            let start = log.start.get();
            let end = log.end.get();
            let committed = committed.get();
            totals.topics.insert(partition.0);
            totals.partitions += 1;
            totals.lag += end - committed.max(start).min(end);
            totals.high_watermarks += end;
            // The sum saturates, because a client can commit any offset.
            totals.committed_offsets = totals.committed_offsets.saturating_add(committed);
        }
        Some(totals)
    }
}

impl Series {
    fn push(&mut self, at: Instant, totals: GroupTotals) {
        if !self.topics.is_subset(&totals.topics) {
            self.samples.clear();
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample {
            at,
            partitions: totals.partitions,
            lag: totals.lag,
            high_watermarks: totals.high_watermarks,
            committed_offsets: totals.committed_offsets,
        });
        self.topics = totals.topics;
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    fn group(name: &str, topic: u8) -> (String, GroupTotals) {
        let totals = GroupTotals {
            topics: BTreeSet::from([TopicId::new(Uuid::from_bytes([topic; 16]))]),
            ..GroupTotals::default()
        };
        (name.to_owned(), totals)
    }

    fn samples(history: &GroupHistory, name: &str) -> usize {
        history.0.get(name).map_or(0, |series| series.samples.len())
    }

    #[test]
    fn the_lag_counts_only_records_that_exist_and_needs_every_partition() {
        let topic = TopicId::new(Uuid::from_bytes([1; 16]));
        let key = |id| (topic, PartitionId::new(id));
        let mut bounds = BTreeMap::new();
        bounds.extend((0..3).map(|id| (key(id), Offset::new(10)..Offset::new(30))));
        let commits = [(0, 25), (1, 0), (2, i64::MAX), (3, 0)];
        let commits = commits.map(|(id, offset)| (key(id), Offset::new(offset)));
        let totals = GroupTotals::of(&commits[..3], &bounds).unwrap();
        assert_eq!((totals.lag, totals.high_watermarks), (25, 90));
        assert!(GroupTotals::of(&commits, &bounds).is_none());
    }

    #[test]
    fn a_group_keeps_an_hour_of_samples_of_its_current_topics() {
        let mut history = GroupHistory::default();
        for tick in 0..200 {
            history.record(at(tick * 30), vec![group("a", 1), group("b", 1)]);
        }
        assert_eq!(samples(&history, "a"), SAMPLES_MAX);
        history.record(at(6000), vec![group("b", 2)]);
        assert_eq!(
            (samples(&history, "a"), samples(&history, "b")),
            (SAMPLES_MAX, 1)
        );
        history.record(at(9601), Vec::new());
        assert!(history.0.is_empty());
    }

    #[test]
    fn groups_that_are_gone_make_way_for_new_ones() {
        let mut history = GroupHistory::default();
        for tick in 0..3 {
            let mut groups = vec![group("steady", 1), group(&"x".repeat(256), 1)];
            groups.extend((0..1000).map(|index| group(&format!("{tick}-{index}"), 1)));
            history.record(at(tick * 30), groups);
            assert_eq!(history.0.len(), GROUPS_MAX);
        }
        let counts = ["steady", "1-0", "2-0"].map(|name| samples(&history, name));
        assert_eq!(counts, [3, 0, 1]);
    }
}
