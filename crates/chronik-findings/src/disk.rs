//! Forecasts when a disk will be full, from each topic's growth and from what its retention will delete.

use std::collections::{BTreeMap, VecDeque};

use chronik_types::NodeId;

use crate::text::{argument, span};
use crate::{Finding, Now, Subject, code};

/// How far the forecast looks ahead.
pub const HORIZON_MS: i64 = 36 * 3_600_000;
/// Growth is extrapolated for at most this multiple of the time that it has already lasted, so that a short backfill
/// does not raise an alert.
const EXTRAPOLATION_FACTOR: i64 = 12;
/// The number of recent samples from which a topic's growth rate is taken, as their lower median.
const SAMPLES: usize = 6;
/// The number of samples in one period of the long-term growth rate (see `Growth::periods`).
const PERIOD_ROUNDS: i64 = 60;

/// The replicas of one topic on the disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct TopicUsage {
    pub replicas: usize,
    pub bytes: u64,
    /// The bytes that time-based retention will delete within the horizon.
    pub due_bytes: u64,
    /// How much the replicas can still grow before `retention.bytes` or compaction limits them.
    pub available_bytes: Option<u64>,
    pub retention_ms: Option<u64>,
    /// The total size of one segment per replica. The forecast allows for this much extra data, because retention
    /// deletes only whole segments.
    pub segment_bytes: u64,
}

#[derive(Debug, Default)]
struct Growth {
    usage: TopicUsage,
    /// The growth rates of the most recent samples, in bytes per millisecond.
    rates: VecDeque<f64>,
    rate: f64,
    /// The added bytes, with less weight for older samples. It still ranks the topics when none can grow any more.
    recent: f64,
    /// The bytes added in the current period of `PERIOD_ROUNDS` samples. `periods` holds the average rates of the two
    /// previous periods. They capture a producer that writes in bursts, which the median of `rates` would miss.
    added: u64,
    periods: [f64; 2],
}

impl Growth {
    /// The bytes by which the topic will have grown after `ms`.
    fn after(&self, ms: i64) -> f64 {
        let usage = &self.usage;
        let ms = ms as f64;
        let mut added = self.rate * ms - usage.due_bytes as f64 * ms / HORIZON_MS as f64;
        if let Some(retention) = usage.retention_ms {
            added = added.min(
                self.rate * retention as f64 + usage.segment_bytes as f64 - usage.bytes as f64,
            );
        }
        added
            .min(usage.available_bytes.unwrap_or(u64::MAX) as f64)
            .max(0.0)
    }
}

/// The history of one disk.
#[derive(Debug, Default)]
pub struct Forecast {
    /// The growth by topic name. The empty name stands for all files that are not logs.
    topics: BTreeMap<String, Growth>,
    sampled_ms: i64,
    rounds: i64,
    /// The time of the last sample whose forecast predicted a full disk.
    filling_ms: i64,
    filling_since_ms: Option<i64>,
    others_since_ms: Option<i64>,
}

impl Forecast {
    /// Resumes after a restart. `filling_since_ms` is the start of the finding that was open before the restart.
    pub fn resume(now: Now, filling_since_ms: Option<i64>) -> Self {
        Self {
            filling_since_ms,
            filling_ms: now.ms,
            ..Self::default()
        }
    }

    /// Adds a sample, and returns a finding if the disk is forecast to fill up. `other_bytes` is the space used by
    /// files other than logs.
    pub fn update(
        &mut self,
        now: Now,
        node: NodeId,
        usable: u64,
        other_bytes: u64,
        mut topics: BTreeMap<String, TopicUsage>,
    ) -> Option<Finding> {
        topics.insert(
            String::new(),
            TopicUsage {
                replicas: 1,
                bytes: other_bytes,
                ..TopicUsage::default()
            },
        );
        self.sample(now, topics);
        // Files other than logs are often temporary. Include them in the forecast only if their growth alone,
        // extrapolated by `EXTRAPOLATION_FACTOR`, would fill the disk.
        let others_rate = self.topics[""].rate;
        self.others_since_ms = (others_rate > 0.0).then(|| self.others_since_ms.unwrap_or(now.ms));
        let others_since = self.others_since_ms.filter(|since| {
            others_rate * (now.since(*since) * EXTRAPOLATION_FACTOR) as f64 >= usable as f64
        });
        let growing: Vec<_> = self
            .topics
            .iter()
            .filter(|(name, growth)| {
                growth.rate > 0.0 && (!name.is_empty() || others_since.is_some())
            })
            .collect();
        let is_full_after = |ms| {
            growing
                .iter()
                .map(|(_, growth)| growth.after(ms))
                .sum::<f64>()
                >= usable as f64
        };
        if usable == 0 {
            return self.culprits(node);
        }
        if !is_full_after(HORIZON_MS) {
            self.filling_since_ms
                .take_if(|_| !now.is_within(PERIOD_ROUNDS, self.filling_ms));
            return None;
        }
        self.filling_ms = now.ms;
        let mut left = HORIZON_MS;
        while left > 1000 && is_full_after(left * 19 / 20) {
            left = left * 19 / 20;
        }
        let since = *self
            .filling_since_ms
            .get_or_insert_with(|| now.ms - now.rounds(SAMPLES as i64 / 2));
        let is_doubtful = others_since.is_none() && now.since(since) * EXTRAPOLATION_FACTOR < left;
        let (topic, growth) = growing
            .iter()
            .max_by_key(|(_, growth)| growth.after(left) as u64)?;
        let largest = self.largest().filter(|(name, _)| name != topic);
        let finding = |culprit: &str| {
            let cause = format!(
                "the disk of node {node} will be full in about {}: {} MiB are left, \
                 and {culprit} by {:.0} MiB an hour{}",
                span(left),
                usable >> 20,
                growth.rate * 3_600_000.0 / f64::from(1 << 20),
                largest.map_or_else(String::new, |(name, bytes)| {
                    format!("; the largest topic is {name}, with {} MiB", bytes >> 20)
                })
            );
            let finding = Finding::new(code::DISK_FILLING, Subject::node(node), cause);
            largest
                .into_iter()
                .fold(finding, |finding, (name, _)| finding.in_topic(name))
                .since(since)
                .as_note_if(is_doubtful)
        };
        if topic.is_empty() {
            return Some(
                finding("files other than its logs grow")
                    .with_remedy("find what else writes to that file system, or enlarge it"),
            );
        }
        Some(
            finding(&format!("topic {topic} grows"))
                .with_remedy(remedy(topic))
                .in_topic(topic),
        )
    }

    fn largest(&self) -> Option<(&String, u64)> {
        let topics = self.topics.iter().filter(|(name, _)| !name.is_empty());
        let sizes = topics.map(|(name, growth)| (name, growth.usage.bytes));
        sizes
            .max_by_key(|(_, bytes)| *bytes)
            .filter(|(_, bytes)| *bytes > 0)
    }

    /// Names the topics that have filled the disk. It is a note, because another finding reports the full disk.
    fn culprits(&self, node: NodeId) -> Option<Finding> {
        let (largest, bytes) = self.largest()?;
        let grown = self
            .topics
            .iter()
            .filter(|(name, growth)| !name.is_empty() && growth.recent > 0.0);
        let fastest = grown
            .max_by(|a, b| a.1.recent.total_cmp(&b.1.recent))
            .map(|(name, _)| name);
        let cause = format!(
            "on the full disk of node {node}, the largest topic is {largest}, with {} MiB{}",
            bytes >> 20,
            fastest.map_or_else(String::new, |name| format!(
                ", and {name} has grown fastest"
            ))
        );
        let finding = Finding::new(code::DISK_FILLING, Subject::node(node), cause);
        let finding = finding
            .with_remedy(remedy(fastest.unwrap_or(largest)))
            .in_topic(largest);
        Some(
            fastest
                .into_iter()
                .fold(finding, |finding, name| finding.in_topic(name))
                .as_note_if(true),
        )
    }

    fn sample(&mut self, now: Now, topics: BTreeMap<String, TopicUsage>) {
        let elapsed = now
            .since(std::mem::replace(&mut self.sampled_ms, now.ms))
            .max(now.interval_ms);
        self.rounds += 1;
        self.topics.retain(|name, _| topics.contains_key(name));
        for (name, usage) in topics {
            let growth = self.topics.entry(name).or_default();
            let before = std::mem::replace(&mut growth.usage, usage);
            if before.replicas == usage.replicas || (before.replicas == 0 && self.rounds > 1) {
                growth.recent =
                    growth.recent * 0.9 + usage.bytes.saturating_sub(before.bytes) as f64;
            }
            if before.replicas == usage.replicas {
                growth
                    .rates
                    .push_front(usage.bytes.saturating_sub(before.bytes) as f64 / elapsed as f64);
                growth.rates.resize(SAMPLES, 0.0);
                let mut sorted = Vec::from(growth.rates.clone());
                sorted.sort_by(f64::total_cmp);
                growth.rate = sorted[SAMPLES / 2 - 1].max(growth.periods[0].min(growth.periods[1]));
                growth.added += usage.bytes.saturating_sub(before.bytes);
            }
            if self.rounds % PERIOD_ROUNDS == 0 {
                growth.periods = [
                    std::mem::take(&mut growth.added) as f64 / now.rounds(PERIOD_ROUNDS) as f64,
                    growth.periods[0],
                ];
            }
        }
    }
}

fn remedy(topic: &str) -> String {
    let name = argument(topic);
    format!(
        "enlarge the disk, limit each partition with `chronik topic alter {name} --config retention.bytes=BYTES`, or \
         let old records give way with `--config chronik.disk.full.retention.ms=1h`; `chronik client list --topic \
         {name}` shows who writes"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Severity;

    const GIB: u64 = 1 << 30;

    /// The finding after `minutes` for a topic that grows by 1 GiB an hour, on a disk that starts with 26 GiB free.
    fn after(minutes: u64, usage: TopicUsage) -> Option<Finding> {
        let mut forecast = Forecast::default();
        let mut found = None;
        for round in 0..=minutes * 2 {
            let now = Now {
                ms: round as i64 * 30_000,
                interval_ms: 30_000,
            };
            let bytes = round * GIB / 120;
            let topics = [(
                "clicks".to_owned(),
                TopicUsage {
                    replicas: 1,
                    bytes,
                    segment_bytes: GIB,
                    ..usage
                },
            )];
            found = forecast.update(now, NodeId::new(1), 26 * GIB - bytes, 0, topics.into());
        }
        found
    }

    #[test]
    fn a_lasting_growth_is_a_warning_unless_retention_bounds_it() {
        let unlimited = TopicUsage::default();
        assert_eq!(after(60, unlimited).unwrap().severity, Severity::Note);
        let found = after(180, unlimited).unwrap();
        assert_eq!(
            (found.severity, &*found.cause),
            (
                Severity::Warning,
                "the disk of node 1 will be full in about 23 h: 23552 MiB are left, and topic clicks grows by 1024 \
                 MiB an hour"
            )
        );
        assert_eq!(
            after(
                180,
                TopicUsage {
                    available_bytes: Some(20 * GIB),
                    ..unlimited
                }
            ),
            None
        );
        assert_eq!(
            after(
                180,
                TopicUsage {
                    retention_ms: Some(86_400_000),
                    ..unlimited
                }
            ),
            None
        );
        assert_eq!(
            after(
                180,
                TopicUsage {
                    due_bytes: 30 * GIB,
                    ..unlimited
                }
            ),
            None
        );
    }
}
